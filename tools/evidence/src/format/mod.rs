//! Parses a log line into a record with its origin, timestamp and message.
//!
//! [`parse_line`] borrows from the line and does not allocate on the hot path. It returns `None` only for a
//! line without a timestamp, such as a continuation line or plain text. The format is detected per line from
//! the first bytes, so a file may mix formats. systemd journals are not line-based and are parsed by
//! [`JournalEntry`]. Messages are not interpreted here.

mod daemon;
mod holdfast;
mod journal;
mod stated;
mod syslog;

pub use holdfast::{event_host, event_text};
pub use journal::{JournalEntry, JournalExport, Part as JournalPart};
pub use stated::{Level, parse_inner_time, parse_prefixed};
pub use syslog::repeat_count;

use crate::stamp::{self, Stamp};

/// A parsed log line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Record<'a> {
    /// The line's timestamp. `None` if the line only has a kernel uptime.
    pub stamp: Option<Stamp>,
    /// Kernel uptime in microseconds, if the line has one.
    pub uptime: Option<i64>,
    /// Host name, or empty if the line has none.
    pub host: &'a [u8],
    /// Program name, or empty if the line has none.
    pub program: &'a [u8],
    pub pid: Option<u32>,
    /// The level in the header of the line. [`Level::of_message`] finds a level in the message.
    pub priority: Option<Level>,
    /// The rest of the line.
    pub message: &'a [u8],
}

/// Parses a line, given without its trailing newline.
pub fn parse_line(line: &[u8]) -> Option<Record<'_>> {
    let line = strip_leading_nuls(line);
    let first = *line.first()?;
    match first {
        b'<' => syslog::with_priority(line),
        b'[' => daemon::bracketed(line),
        b'0'..=b'9' => daemon::numeric(line)
            .or_else(|| holdfast::event(line))
            .or_else(|| syslog::cjk(line))
            .or_else(|| syslog::year_first(line)),
        b'A'..=b'Z' | b'a'..=b'z' => syslog::bsd(line)
            .or_else(|| holdfast::event(line))
            .or_else(|| daemon::ctime_line(line))
            .or_else(|| daemon::audit(line))
            .or_else(|| daemon::weekday(line))
            .or_else(|| daemon::dmesg_decoded(line))
            .or_else(|| daemon::ceph_container(line))
            .or_else(|| syslog::translated(line)),
        b'{' => holdfast::json(line).or_else(|| holdfast::guard_entry(line)),
        b' ' => syslog::cjk(line),
        _ => None,
    }
    .or_else(|| stated::structured(line))
}

/// Parses the `program[pid]: message` that follows the timestamp and host of a syslog line.
pub fn parse_tagged(text: &[u8]) -> Record<'_> {
    let mut out = Record {
        stamp: None,
        uptime: None,
        host: b"",
        program: b"",
        pid: None,
        priority: None,
        message: text,
    };
    syslog::split_tag(&mut out, skip_spaces(text));
    out
}

/// Strips leading NULs. A log that was open during a crash often has them before the next line.
fn strip_leading_nuls(line: &[u8]) -> &[u8] {
    let skip = line.iter().take_while(|b| **b == 0).count();
    &line[skip..]
}

pub(crate) fn record(stamp: Stamp, message: &[u8]) -> Record<'_> {
    Record { stamp: Some(stamp), uptime: None, host: b"", program: b"", pid: None, priority: None, message }
}

pub(crate) fn skip_spaces(text: &[u8]) -> &[u8] {
    let skip = text.iter().take_while(|b| **b == b' ').count();
    &text[skip..]
}

/// Splits `text` into its first space-delimited word and the rest.
pub(crate) fn word(text: &[u8]) -> (&[u8], &[u8]) {
    let end = memchr::memchr(b' ', text).unwrap_or(text.len());
    (&text[..end], skip_spaces(&text[end..]))
}

pub(crate) fn number(text: &[u8]) -> Option<u32> {
    let (value, n) = stamp::digits(text);
    (n > 0 && n == text.len()).then_some(value)
}

#[cfg(test)]
mod tests;
