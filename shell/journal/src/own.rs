//! The journal that a guard writes.
//!
//! The guard does not judge its own journal. It continues from the last entry that is still part of the chain. A power
//! cut tears only entries that nobody has fetched, and any other damage removes an entry that the witnesses have.

use crate::{decode, encode, open};
use holdfast_atomic::{self as atomic, PRIVATE};
use holdfast_guard_core::{Entry, PAGE_ENTRIES, Record};
use std::fs::{self, Metadata};
use std::io::{self, Read, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

const NAME: &str = "journal.jsonl";
/// The file that receives the lines that did not belong to the chain of entries.
const REJECTED: &str = "journal.rejected";
/// Size at which the oldest entries are dropped, and the minimum size that remains afterwards.
const MAX_BYTES: u64 = 4 << 20;
const KEPT_BYTES: usize = 2 << 20;

/// The flushed entries of a guard, the oldest first.
#[derive(Clone, Debug)]
pub struct Journal {
    folder: PathBuf,
    entries: Arc<Vec<Entry>>,
    /// The file's identity after the last write of this guard.
    stamp: Option<(u64, u64, i64, i64)>,
}

fn stamp(about: &Metadata) -> (u64, u64, i64, i64) {
    (about.ino(), about.len(), about.ctime(), about.ctime_nsec())
}

impl Journal {
    /// Opens or creates the journal in a folder.
    ///
    /// Any bytes after the valid entries are moved to the file `REJECTED`.
    pub fn open(folder: &Path) -> io::Result<Journal> {
        let file = open(folder, NAME)?;
        let mut bytes = Vec::new();
        (&file).take(2 * MAX_BYTES).read_to_end(&mut bytes)?;

        // Keep the entries up to the first line that is incomplete, invalid or out of sequence.
        let mut entries = Vec::<Entry>::new();
        let mut length = 0;
        for line in bytes.split_inclusive(|byte| *byte == b'\n') {
            let entry = line.strip_suffix(b"\n").and_then(decode);
            let Some(entry) = entry.filter(|entry| entries.last().is_none_or(|last| entry.follows(last)))
            else {
                break;
            };
            entries.push(entry);
            length += line.len();
        }

        // The journal drops its oldest entries only when it is long, so a short one must begin with entry 1.
        if entries.first().is_some_and(|first| first.number > 1) && length < KEPT_BYTES {
            // Somebody else has cut off the beginning.
            entries = Vec::new();
            length = 0;
        }

        if file.metadata()?.len() > length as u64 {
            // A full disk must not keep the journal closed.
            _ = atomic::write(&folder.join(REJECTED), &bytes[length..], PRIVATE);
            file.set_len(length as u64)?;
        }

        // A guard that was killed may not have flushed its last entries.
        file.sync_all()?;
        Ok(Journal { folder: folder.into(), entries: entries.into(), stamp: Some(stamp(&file.metadata()?)) })
    }

    pub fn entries(&self) -> &[Entry] {
        &self.entries
    }

    /// Returns the entries that a witness gets when it asks for the entries starting at number `from`.
    pub fn page(&self, from: u64) -> &[Entry] {
        let rest = &self.entries[self.entries.partition_point(|entry| entry.number < from)..];
        &rest[..rest.len().min(PAGE_ENTRIES)]
    }

    /// Returns true if the file must be opened again: another program has touched it, or a write has failed.
    pub fn is_stale(&self) -> bool {
        self.stamp.is_none()
            || fs::metadata(self.folder.join(NAME)).ok().map(|about| stamp(&about)) != self.stamp
    }

    /// Appends records, and flushes them.
    pub fn append(&mut self, records: &[Record]) -> io::Result<()> {
        let mut new: Vec<Entry> = Vec::new();
        for record in records {
            new.push(Entry::after(new.last().or(self.entries.last()), record.clone()));
        }
        let mut file = open(&self.folder, NAME)?;
        let before = file.metadata()?;
        if self.stamp.take() != Some(stamp(&before)) {
            return Err(io::Error::other("another program has changed the journal"));
        }
        let written = file.write_all(&encode(&new)?).and_then(|()| file.sync_data());
        written.inspect_err(|_| _ = file.set_len(before.len()))?;
        Arc::make_mut(&mut self.entries).extend(new);
        if before.len() > MAX_BYTES {
            // Ignore the error. The new entries are stored, and the next call tries again to drop the oldest.
            _ = self.drop_oldest();
        }
        self.stamp = fs::metadata(self.folder.join(NAME)).ok().map(|about| stamp(&about));
        Ok(())
    }

    fn drop_oldest(&mut self) -> io::Result<()> {
        let mut first = self.entries.len();
        let mut length = 0;
        while length < KEPT_BYTES && first > 0 {
            first -= 1;
            length += encode(&self.entries[first..=first])?.len();
        }
        atomic::write(&self.folder.join(NAME), &encode(&self.entries[first..])?, PRIVATE)?;
        self.entries = self.entries[first..].to_vec().into();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_guard_core::RecordKind;
    use holdfast_types::UnixSeconds;

    fn records(count: u64) -> Vec<Record> {
        (0..count)
            .map(|at| Record::new(RecordKind::Change, UnixSeconds(at), "/etc/a", &"x".repeat(800)))
            .collect()
    }

    #[test]
    fn a_torn_end_keeps_the_chain_and_any_edit_removes_the_newest_entry() {
        let folder = tempfile::tempdir().unwrap();
        let mut journal = Journal::open(folder.path()).unwrap();
        let file = folder.path().join(NAME);
        journal.append(&records(5)).unwrap();
        let text = fs::read_to_string(&file).unwrap();
        let head = journal.entries()[4].clone();
        let lines = Vec::from_iter(text.split_inclusive('\n'));
        let has_head = |content: String| {
            fs::write(&file, content).unwrap();
            assert!(journal.is_stale());
            let mut reopened = Journal::open(folder.path()).unwrap();
            reopened.append(&records(1)).unwrap();
            assert_eq!(Journal::open(folder.path()).unwrap().entries(), reopened.entries());
            reopened.page(5).first() == Some(&head)
        };
        assert!(has_head(format!("{text}{{\"number\":6,")));
        assert!(has_head(format!("{text}\0\0\0\n{}", lines[0])));
        assert!(!has_head(text.replacen("/etc/a", "/etc/b", 1)));
        for gone in 0..lines.len() {
            assert!(!has_head([&lines[..gone], &lines[gone + 1..]].concat().concat()), "line {gone}");
        }
    }

    #[test]
    fn a_long_journal_drops_its_oldest_entries_and_stays_one_chain() {
        let folder = tempfile::tempdir().unwrap();
        let mut journal = Journal::open(folder.path()).unwrap();
        (0..12).for_each(|_| journal.append(&records(500)).unwrap());
        assert!(journal.entries()[0].number > 1 && !journal.is_stale());
        assert_eq!(Journal::open(folder.path()).unwrap().entries(), journal.entries());
        assert_eq!(journal.entries().last().unwrap().number, 6000);
    }
}
