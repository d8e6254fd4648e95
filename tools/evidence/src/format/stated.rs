//! The levels and times that a line states outside a syslog header: in logfmt, JSON or klog, or after a prefix.
//!
//! Sources: RFC 5424 6.2.1; the header of k8s.io/klog; the default keys of logrus, zap, slog and the Elastic Common Schema.

use super::{Record, parse_line, record, word};
use crate::stamp::{self, Stamp};

/// A time without a key counts only if it begins within this many bytes.
const MAX_PREFIX_BYTES: usize = 80;
const TIME_KEYS: [&[u8]; 5] = [b"time", b"ts", b"timestamp", b"@timestamp", b"t"];
const LEVEL_KEYS: [&[u8]; 4] = [b"level", b"lvl", b"severity", b"log.level"];

/// The importance that a program gave to its own line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Level {
    /// Any level below a warning.
    Info,
    Warning,
    Error,
    /// Any level above an error.
    Critical,
}

impl Level {
    /// Returns the level of a syslog priority, which may include a facility.
    pub(super) fn of_priority(priority: u32) -> Level {
        match priority % 8 {
            0..=2 => Level::Critical,
            3 => Level::Error,
            4 => Level::Warning,
            _ => Level::Info,
        }
    }

    /// Returns the level whose name a text begins with.
    pub(super) fn of_name(text: &[u8]) -> Option<Level> {
        const NAMES: [(Level, &[&str]); 4] = [
            (Level::Info, &["info", "debug", "trace", "notice"]),
            (Level::Warning, &["warn", "warning"]),
            (Level::Error, &["err", "eror", "error"]),
            (Level::Critical, &["crit", "critical", "alert", "emerg", "fatal", "panic", "dpanic"]),
        ];
        let name = text.split(|byte| !byte.is_ascii_alphabetic()).next()?;
        let is_named = |names: &[&str]| names.iter().any(|known| name.eq_ignore_ascii_case(known.as_bytes()));
        NAMES.iter().find(|(_, names)| is_named(names)).map(|(level, _)| *level)
    }

    /// Returns the level that a message states in klog, logfmt or JSON, or with its first word.
    pub fn of_message(message: &[u8]) -> Option<Level> {
        klog(message)
            .map(|(level, _)| level)
            .or_else(|| {
                field(message, &LEVEL_KEYS, |value| Level::of_name(value).or_else(|| Level::of_number(value)))
            })
            .or_else(|| Level::of_mongodb(message))
            .or_else(|| Level::of_first_word(message))
    }

    /// Reads the numeric levels of pino and bunyan. Ignores smaller numbers, because programs disagree on their order.
    fn of_number(text: &[u8]) -> Option<Level> {
        match stamp::digits(text).0 {
            10 | 20 | 30 => Some(Level::Info),
            40 => Some(Level::Warning),
            50 => Some(Level::Error),
            60 => Some(Level::Critical),
            _ => None,
        }
    }

    fn of_letter(text: &[u8]) -> Option<Level> {
        match text {
            b"I" => Some(Level::Info),
            b"W" => Some(Level::Warning),
            b"E" => Some(Level::Error),
            b"F" => Some(Level::Critical),
            _ => None,
        }
    }

    fn of_mongodb(message: &[u8]) -> Option<Level> {
        message.starts_with(b"{\"t\":").then(|| field(message, &[b"s"], Level::of_letter))?
    }

    /// Reads `WARN text` or `[warn] text`. A word before a colon does not count: the kernel reports a hang as `INFO:`.
    fn of_first_word(message: &[u8]) -> Option<Level> {
        let first = message.trim_ascii_start().split(u8::is_ascii_whitespace).next()?;
        match first {
            [b'[', name @ .., b']'] if name.iter().all(u8::is_ascii_alphabetic) => Level::of_name(name),
            _ if first.iter().all(u8::is_ascii_uppercase) => Level::of_name(first),
            _ => None,
        }
    }
}

/// Parses a line in klog, logfmt or JSON that states its time. The whole line is the message.
pub(super) fn structured(line: &[u8]) -> Option<Record<'_>> {
    let time = |value: &[u8]| stamp::iso(value).map(|(stamp, _)| stamp).or_else(|| stamp::unix(value));
    Some(record(klog(line).map(|(_, stamp)| stamp).or_else(|| field(line, &TIME_KEYS, time))?, line))
}

/// Parses a line whose time follows a counter or a level: `106: TIME`, `-4> TIME` or `[ERROR] TIME`.
///
/// The prefix may have no lower-case letter, because a sentence can mention any date.
pub fn parse_prefixed(line: &[u8]) -> Option<Record<'_>> {
    let prefix =
        line.iter().take(MAX_PREFIX_BYTES).take_while(|byte| !byte.is_ascii_lowercase() && **byte != b'#');
    let (at, stamp) = (1..prefix.count())
        .find_map(|at| Some((at, stamp::iso(&line[at..]).or_else(|| stamp::bsd(&line[at..]))?.0)))?;
    let has_words = line[..at].iter().any(u8::is_ascii_alphabetic);
    if has_words { Some(record(stamp, line)) } else { parse_line(&line[at..]) }
}

/// Dates a line by a full date and time near its start, or by a Unix time in its text: `restart at 1452161689.790394`.
///
/// The caller must know that the lines of this log are dated in that way.
pub fn parse_inner_time(line: &[u8]) -> Option<Record<'_>> {
    let after = |mark: &[u8]| {
        memchr::memmem::find_iter(line, mark).find_map(|at| stamp::epoch(&line[at + mark.len()..]))
    };
    let date = || (0..line.len().min(MAX_PREFIX_BYTES)).find_map(|at| stamp::iso(&line[at..]));
    let (stamp, _) = [&b" at "[..], b"time=", b"ts="].into_iter().find_map(after).or_else(date)?;
    Some(record(stamp, line))
}

/// Parses the start of `E0310 03:12:00.123456    812 file.go:12] text`.
fn klog(text: &[u8]) -> Option<(Level, Stamp)> {
    Some((Level::of_letter(text.get(..1)?)?, stamp::klog(&text[1..])?))
}

/// Returns the first value of one of `keys` that `parse` accepts, in a JSON object or a logfmt line. Keys inside a quoted
/// text or a nested object do not count.
fn field<T>(text: &[u8], keys: &[&[u8]], parse: impl Fn(&[u8]) -> Option<T>) -> Option<T> {
    let (text, assigns, separates) = match text.strip_prefix(b"{") {
        Some(members) => (members, b':', b','),
        None if word(text).0.contains(&b'=') => (text, b'=', b' '),
        None => return None,
    };

    let mut is_quoted = false;
    let mut is_escaped = false;
    let mut depth = 0;
    let mut pairs = text.split(|byte| {
        match byte {
            _ if is_escaped => is_escaped = false,
            b'\\' => is_escaped = true,
            b'"' => is_quoted = !is_quoted,
            b'{' if !is_quoted => depth += 1,
            b'}' if !is_quoted => depth -= 1,
            _ => {}
        }
        *byte == separates && !is_quoted && depth == 0
    });

    pairs.find_map(|pair| {
        let at = memchr::memchr(assigns, pair)?;
        keys.contains(&unquote(&pair[..at])).then(|| parse(unquote(&pair[at + 1..])))?
    })
}

fn unquote(text: &[u8]) -> &[u8] {
    let text = text.trim_ascii();
    text.strip_prefix(b"\"").map_or(text, |rest| rest.strip_suffix(b"\"").unwrap_or(rest))
}
