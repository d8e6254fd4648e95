//! Holdfast's own log formats: a host's event log, and the daemon's text and JSON logs.
//!
//! The program name is `holdfast`. Rules match against the message. For an event, the message is the
//! unmodified JSON, including `kind`, `message` and `reason`. Sources: shell/host/src/events/log/files.rs (a checksum
//! of eight hex digits, a space, JSON), and the tracing-subscriber formats configured in bin/holdfast/src/log.rs.

use super::{Level, Record, record, word};
use crate::stamp::{self, Stamp};

const PROGRAM: &[u8] = b"holdfast";

/// Parses an event log line: `9a583239 {"seq":1,"time_ms":1795559988523,...}`.
pub(super) fn event(line: &[u8]) -> Option<Record<'_>> {
    let (sum, rest) = line.split_at_checked(8)?;
    let body = rest.strip_prefix(b" ")?;
    if !body.starts_with(b"{\"seq\":") || !sum.iter().all(u8::is_ascii_hexdigit) {
        return None;
    }
    event_body(body)
}

fn event_body(body: &[u8]) -> Option<Record<'_>> {
    const MARK: &[u8] = b"\"time_ms\":";
    let at = memchr::memmem::find(body, MARK)? + MARK.len();
    let len = body[at..].iter().take(15).take_while(|b| b.is_ascii_digit()).count();
    let millis: i64 = std::str::from_utf8(&body[at..at + len]).ok()?.parse().ok()?;
    let mut out = record(Stamp::from_epoch_micros(millis * 1000), body);
    out.program = PROGRAM;
    Some(out)
}

/// Parses an entry of the guard's journal (core/guard/src/journal.rs). The message is the JSON from `kind` on.
pub(super) fn guard_entry(line: &[u8]) -> Option<Record<'_>> {
    const RECORD: &[u8] = b",\"record\":";
    const AT: &[u8] = b",\"at\":";
    let rest = line.strip_prefix(b"{\"number\":")?;
    let body = &rest[memchr::memmem::find(rest, RECORD)? + RECORD.len()..];
    let seconds = &body[memchr::memmem::find(body, AT)? + AT.len()..];
    let len = seconds.iter().take(11).take_while(|b| b.is_ascii_digit()).count();
    let seconds: i64 = std::str::from_utf8(&seconds[..len]).ok()?.parse().ok()?;
    let mut out = record(Stamp::from_epoch_micros(seconds * 1_000_000), body);
    out.program = b"guard";
    Some(out)
}

/// Returns the part of an event or of a guard's entry that is written for people. The JSON may be cut off.
pub fn event_text(json: &str) -> Option<String> {
    let field = |name: &str| {
        let rest = json.split_once(&format!(",\"{name}\":"))?.1;
        let whole = serde_json::Deserializer::from_str(rest).into_iter::<String>().next()?;
        Some(crate::text::printable(
            whole.as_deref().unwrap_or(rest.strip_prefix('"')?).as_bytes(),
            json.len(),
        ))
    };
    if json.starts_with("{\"kind\":") {
        return Some(format!("{}: {}", field("path")?, field("text")?));
    }
    let message = field("message").filter(|_| json.starts_with("{\"seq\":"))?;
    Some(message + &field("reason").map(|reason| format!(" ({reason})")).unwrap_or_default())
}

/// Extracts the ID of the logging host from an event's JSON.
pub fn event_host(message: &[u8]) -> Option<u32> {
    const MARK: &[u8] = b",\"host\":";
    let rest = message.strip_prefix(b"{\"seq\":")?;
    let value = &rest[memchr::memmem::find(rest, MARK)? + MARK.len()..];
    let (host, digits) = stamp::digits(value);
    (digits > 0).then_some(host)
}

/// Parses an event as returned by the API, or a JSON log line:
/// `{"timestamp":"...","level":"INFO","fields":{...},"target":"holdfast_daemon::control"}`. If a library in the
/// daemon logged the line, its crate name becomes the program name.
pub(super) fn json(line: &[u8]) -> Option<Record<'_>> {
    if line.starts_with(b"{\"seq\":") {
        return event_body(line);
    }
    const TARGET: &[u8] = b"\"target\":\"";
    let rest = line.strip_prefix(b"{\"timestamp\":\"")?;
    let (stamp, _) = stamp::iso(rest)?;
    // Search for the `target` key from the end of the line. The message comes earlier and could contain the
    // same text.
    let target = &line[memchr::memmem::rfind(line, TARGET)? + TARGET.len()..];
    let len = target.iter().take_while(|b| b.is_ascii_alphanumeric() || **b == b'_').count();
    let mut out = record(stamp, line);
    out.program = if target.starts_with(PROGRAM) { PROGRAM } else { &target[..len] };
    Some(out)
}

impl Record<'_> {
    /// Returns the level of an event of Holdfast or of a line of its daemon. In a journal, a time may precede the level.
    pub fn holdfast_level(&self) -> Option<Level> {
        let message = (self.program == PROGRAM).then_some(self.message)?;
        let words = message.split(|byte| *byte == b' ').filter(|word| !word.is_empty());
        let of_text = words.clone().zip(words.skip(1)).take(2).find(|(level, after)| is_text(level, after));
        of_text.map_or_else(|| Level::of_message(message), |(level, _)| Level::of_name(level))
    }
}

/// Returns true if the text after the timestamp has the form `LEVEL holdfast_daemon::control: text`.
pub(super) fn is_text(level: &[u8], after: &[u8]) -> bool {
    matches!(level, b"TRACE" | b"DEBUG" | b"INFO" | b"WARN" | b"ERROR") && word(after).0.starts_with(PROGRAM)
}

/// Builds the record for a line that `is_text` accepted.
pub(super) fn text(stamp: Stamp, body: &[u8]) -> Record<'_> {
    let mut out = record(stamp, body);
    out.program = PROGRAM;
    out
}
