//! Scans systemd journal entries (`export`, `json` or `json-pretty`) like log lines.
//!
//! An entry yields the same facts in every format, and the same as the equivalent syslog line. The location
//! of an entry is that of its message field.

use holdfast_evidence::format::{JournalEntry, JournalExport, JournalPart};
use holdfast_evidence::read::Block;

use super::{Hits, Scanner};

/// Parser state for a journal export, including the current entry.
#[derive(Default)]
pub(super) struct Export {
    reader: JournalExport,
    entry: JournalEntry,
    /// Line and offset of the entry's message.
    place: (u64, u64),
    /// Number of entries so far, reported as the file's line count.
    entries: u64,
}

/// Maximum size of a `journalctl -o json-pretty` entry, in bytes. It is generous, because this format may
/// print a binary field with one line per byte.
const MAX_PRETTY: usize = 1 << 20;

/// The current entry of a `json-pretty` journal.
#[derive(Default)]
pub(super) struct Pretty {
    text: Vec<u8>,
    /// Line and offset of the entry's message.
    place: (u64, u64),
}

impl Scanner<'_> {
    /// Processes a line of a `json-pretty` journal. An entry extends from a `{` line to a `}` line.
    pub(super) fn pretty_line(&mut self, mut pretty: Pretty, line: &[u8], place: (u64, u64)) {
        if line == b"{" {
            pretty = Pretty { text: Vec::new(), place };
        }
        if line.starts_with(b"\t\"MESSAGE\"") {
            pretty.place = place;
        }
        if pretty.text.len() + line.len() < MAX_PRETTY {
            pretty.text.extend_from_slice(line);
            pretty.text.push(b'\n');
        }
        if line == b"}"
            && let Some(entry) = JournalEntry::from_json(&pretty.text)
        {
            self.journal_entry(&entry, pretty.place);
        }
        self.pretty = Some(pretty);
    }

    pub(super) fn export_block(&mut self, block: Block<'_>) {
        let Some(mut export) = self.export.take() else { return };
        let Export { reader, entry, place, entries } = &mut export;
        reader.feed(block.bytes, block.offset, block.first_line, |part| match part {
            JournalPart::Field { name, value, line, offset } => {
                entry.set(name, value);
                if name == b"MESSAGE" {
                    *place = (line, offset);
                }
            }
            JournalPart::End => {
                *entries += 1;
                self.journal_entry(&std::mem::take(entry), *place);
            }
        });
        self.report.lines = export.entries;
        self.export = Some(export);
    }

    /// Processes the last entry if the export does not end with an empty line.
    pub(super) fn export_end(&mut self) {
        if let Some(export) = self.export.take()
            && export.entry.record().is_some()
        {
            self.report.lines += 1;
            self.journal_entry(&export.entry, export.place);
        }
    }

    /// Processes an entry located at the given line number and offset.
    pub(super) fn journal_entry(&mut self, entry: &JournalEntry, (number, offset): (u64, u64)) {
        let Some(record) = entry.record() else { return };
        let line = entry.line();
        self.take_record(&record, b"", number, offset);
        let mut hits = Hits::default();
        let mut found = Vec::new();
        self.rules.candidates(&line, &mut found);
        found.iter().for_each(|candidate| hits.add(self.rules, candidate, &line));
        self.match_line(&line, Some(&record), (number, offset), &hits);
    }
}
