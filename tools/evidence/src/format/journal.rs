//! Parsers for systemd journals written by `journalctl -o export`, `-o json` and `-o json-pretty`.
//!
//! An entry is read completely before it is evaluated, because its fields may come in any order. Binary
//! fields are read by their length prefix, and each value is limited in size. JSON escapes are decoded, so a
//! message appears as it was logged. Source: systemd, docs/JOURNAL_EXPORT_FORMATS.md, src/shared/logs-show.c.

use serde::Deserialize;

use super::{Level, Record, number};
use crate::stamp::Stamp;

/// The limit of plausible times, in microseconds since 1970.
const YEAR_9000: i64 = 221_845_392_000_000_000;

/// Maximum length of a field value in bytes. Longer values are truncated.
const MAX_FIELD: usize = 16 * 1024;

/// The fields of a journal entry that the analysis needs.
#[derive(Debug, Default, Clone)]
pub struct JournalEntry {
    realtime: Option<i64>,
    /// Time since boot in microseconds. Only used for kernel messages.
    uptime: Option<i64>,
    host: Vec<u8>,
    identifier: Vec<u8>,
    command: Vec<u8>,
    pid: Option<u32>,
    priority: Option<Level>,
    message: Vec<u8>,
}

impl JournalEntry {
    /// Stores a field. Unknown fields are ignored.
    pub fn set(&mut self, name: &[u8], value: &[u8]) {
        let count = || std::str::from_utf8(value).ok().and_then(|t| t.parse().ok());
        match name {
            b"__REALTIME_TIMESTAMP" => {
                self.realtime = count().filter(|micros| (0..YEAR_9000).contains(micros))
            }
            b"_SOURCE_MONOTONIC_TIMESTAMP" => self.uptime = count(),
            b"_HOSTNAME" => self.host = value.to_vec(),
            b"SYSLOG_IDENTIFIER" => self.identifier = value.to_vec(),
            b"_COMM" => self.command = value.to_vec(),
            b"_PID" => self.pid = number(value),
            b"PRIORITY" => self.priority = number(value).map(Level::of_priority),
            b"MESSAGE" => self.message = value.to_vec(),
            _ => {}
        }
    }

    /// Returns true if the line is a field in the style of `journalctl -o json-pretty`. Used to detect the
    /// file format.
    pub fn is_pretty(line: &[u8]) -> bool {
        let field = line.strip_prefix(b"\t\"__").unwrap_or_default();
        field.starts_with(b"CURSOR\" : \"") || field.starts_with(b"REALTIME_TIMESTAMP\" : \"")
    }

    /// Parses one entry of `journalctl -o json` or `-o json-pretty`. Returns `None` for any other text.
    pub fn from_json(line: &[u8]) -> Option<JournalEntry> {
        memchr::memmem::find(line, b"\"__REALTIME_TIMESTAMP\"")?;
        let fields: JsonFields = serde_json::from_slice(line).ok()?;
        let mut entry = JournalEntry::default();
        for (name, value) in [
            (&b"__REALTIME_TIMESTAMP"[..], fields.realtime),
            (b"_SOURCE_MONOTONIC_TIMESTAMP", fields.monotonic),
            (b"_HOSTNAME", fields.host),
            (b"SYSLOG_IDENTIFIER", fields.identifier),
            (b"_COMM", fields.command),
            (b"_PID", fields.pid),
            (b"PRIORITY", fields.priority),
            (b"MESSAGE", fields.message),
        ] {
            if let Some(value) = value.and_then(JsonValue::bytes) {
                entry.set(name, &value[..value.len().min(MAX_FIELD)]);
            }
        }
        Some(entry)
    }

    fn program(&self) -> &[u8] {
        if self.identifier.is_empty() { &self.command } else { &self.identifier }
    }

    /// Returns the entry as a record, or `None` if it lacks a time or a message.
    pub fn record(&self) -> Option<Record<'_>> {
        let stamp = Stamp::from_epoch_micros(self.realtime?);
        (!self.message.is_empty()).then_some(Record {
            stamp: Some(stamp),
            uptime: self.uptime.filter(|_| self.program() == b"kernel"),
            host: &self.host,
            program: self.program(),
            pid: self.pid,
            priority: self.priority,
            message: &self.message,
        })
    }

    /// Formats the entry like a syslog line without the timestamp: `host program[pid]: message`.
    pub fn line(&self) -> Vec<u8> {
        let mut out = self.host.clone();
        if !out.is_empty() {
            out.push(b' ');
        }
        out.extend_from_slice(self.program());
        if let Some(pid) = self.pid {
            out.extend_from_slice(format!("[{pid}]").as_bytes());
        }
        out.extend_from_slice(b": ");
        if let Some(uptime) = self.record().and_then(|r| r.uptime) {
            out.extend_from_slice(
                format!("[{:5}.{:06}] ", uptime / 1_000_000, uptime % 1_000_000).as_bytes(),
            );
        }
        out.extend(self.message.iter().map(|b| if *b == b'\n' { b' ' } else { *b }));
        out
    }
}

/// A field value in `journalctl -o json`. Unprintable text is a byte array, a repeated field is a string
/// array, and a long value is null.
#[derive(Deserialize)]
#[serde(untagged)]
enum JsonValue {
    Text(String),
    Bytes(Vec<u8>),
    Several(Vec<String>),
    Other(serde::de::IgnoredAny),
}

impl JsonValue {
    fn bytes(self) -> Option<Vec<u8>> {
        match self {
            JsonValue::Text(text) => Some(text.into_bytes()),
            JsonValue::Bytes(bytes) => Some(bytes),
            JsonValue::Several(texts) => texts.into_iter().next().map(String::into_bytes),
            JsonValue::Other(_) => None,
        }
    }
}

#[derive(Deserialize)]
struct JsonFields {
    #[serde(rename = "__REALTIME_TIMESTAMP")]
    realtime: Option<JsonValue>,
    #[serde(rename = "_SOURCE_MONOTONIC_TIMESTAMP")]
    monotonic: Option<JsonValue>,
    #[serde(rename = "_HOSTNAME")]
    host: Option<JsonValue>,
    #[serde(rename = "SYSLOG_IDENTIFIER")]
    identifier: Option<JsonValue>,
    #[serde(rename = "_COMM")]
    command: Option<JsonValue>,
    #[serde(rename = "_PID")]
    pid: Option<JsonValue>,
    #[serde(rename = "PRIORITY")]
    priority: Option<JsonValue>,
    #[serde(rename = "MESSAGE")]
    message: Option<JsonValue>,
}

/// An item produced by the journal export parser.
#[derive(Debug, PartialEq, Eq)]
pub enum Part<'a> {
    /// A field of the current entry, with its location.
    Field {
        name: &'a [u8],
        /// The value, truncated to `MAX_FIELD` bytes.
        value: &'a [u8],
        /// Line number of the field name, starting at 1.
        line: u64,
        /// Byte offset of the field name.
        offset: u64,
    },
    /// The end of the current entry.
    End,
}

#[derive(Debug, Default)]
enum State {
    #[default]
    Name,
    Length,
    Data,
    Newline,
}

/// Incremental parser for `journalctl -o export`.
#[derive(Debug, Default)]
pub struct JournalExport {
    state: State,
    /// File offset of the next expected byte.
    at: u64,
    name: Vec<u8>,
    value: Vec<u8>,
    place: (u64, u64),
    length: Vec<u8>,
    left: u64,
}

impl JournalExport {
    /// Returns true if the line is a field that only occurs in a journal export. Used to detect the file
    /// format.
    pub fn is_start(line: &[u8]) -> bool {
        line.starts_with(b"__CURSOR=") || line.starts_with(b"__REALTIME_TIMESTAMP=")
    }

    /// Parses the next `piece` of the file and calls `on` for each field and each end of an entry.
    ///
    /// The piece starts at byte `offset`, in line `line`. The caller may have skipped the rest of an overlong
    /// line since the previous piece. Skipped bytes count towards the length of the current binary field.
    ///
    /// In the journal's export format, a text field is a line `NAME=value`. A binary field is a line with its name, a
    /// length of 8 bytes, the data and a newline. Each state consumes one of these parts and yields the number of bytes
    /// that it took.
    pub fn feed(&mut self, piece: &[u8], offset: u64, mut line: u64, mut on: impl FnMut(Part<'_>)) {
        let skipped = offset.saturating_sub(self.at);
        if skipped > 0 {
            match self.state {
                State::Data if self.left >= skipped => self.left -= skipped,
                _ => self.state = State::Name,
            }
        }

        let mut from = 0;
        while from < piece.len() {
            let rest = &piece[from..];
            from += match self.state {
                State::Name => {
                    let end = memchr::memchr(b'\n', rest).unwrap_or(rest.len());
                    self.place = (line, offset + from as u64);
                    line += 1;
                    self.line(&rest[..end], &mut on);
                    end + 1
                }
                State::Length => {
                    let n = rest.len().min(8 - self.length.len());
                    self.length.extend_from_slice(&rest[..n]);
                    line += memchr::memchr_iter(b'\n', &rest[..n]).count() as u64;
                    if let Ok(length) = <[u8; 8]>::try_from(&self.length[..]) {
                        self.left = u64::from_le_bytes(length);
                        self.state = State::Data;
                    }
                    n
                }
                State::Data => {
                    let n = usize::try_from(self.left).unwrap_or(usize::MAX).min(rest.len());
                    let room = MAX_FIELD - self.value.len();
                    self.value.extend_from_slice(&rest[..n.min(room)]);
                    line += memchr::memchr_iter(b'\n', &rest[..n]).count() as u64;
                    self.left -= n as u64;

                    if self.left == 0 {
                        let (line, offset) = self.place;
                        on(Part::Field { name: &self.name, value: &self.value, line, offset });
                        self.state = State::Newline;
                    }
                    n
                }
                State::Newline => {
                    // A newline must follow the data. If it is missing, the input is malformed; resume
                    // line-based parsing.
                    line += u64::from(rest[0] == b'\n');
                    self.state = State::Name;
                    usize::from(rest[0] == b'\n')
                }
            };
        }

        self.at = offset + piece.len() as u64;
    }

    fn line(&mut self, line: &[u8], on: &mut impl FnMut(Part<'_>)) {
        if line.is_empty() {
            return on(Part::End);
        }
        match memchr::memchr(b'=', line) {
            Some(eq) => {
                let value = &line[eq + 1..];
                let value = &value[..value.len().min(MAX_FIELD)];
                let (number, offset) = self.place;
                on(Part::Field { name: &line[..eq], value, line: number, offset });
            }
            None if line.iter().all(|b| matches!(b, b'A'..=b'Z' | b'0'..=b'9' | b'_')) => {
                self.name = line.to_vec();
                self.value.clear();
                self.length.clear();
                self.state = State::Length;
            }
            None => {}
        }
    }
}
