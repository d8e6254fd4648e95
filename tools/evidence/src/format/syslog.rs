//! Syslog lines: RFC 3164 with its quirks, and RFC 5424.
//!
//! Handles lines without a host (`Jan  7 18:14:30  iscsid: ...`), an optional PRI, and a kernel uptime in the
//! message. Also handles the similar log files of Corosync and Pacemaker. Sources: RFC 3164, RFC 5424,
//! sysklogd, rsyslog.

use super::{Level, Record, number, record, skip_spaces, word};
use crate::stamp;

/// Parses a line that starts with a syslog priority: `<13>Jan  7 ...`, `<13>1 2016-...` or
/// `<4>[   12.345678] ...`.
pub(super) fn with_priority(line: &[u8]) -> Option<Record<'_>> {
    let close = line.iter().take(6).position(|b| *b == b'>')?;
    let priority = number(&line[1..close]).map(Level::of_priority);
    Some(Record { priority, ..after_priority(&line[close + 1..])? })
}

fn after_priority(rest: &[u8]) -> Option<Record<'_>> {
    if let Some(after) = rest.strip_prefix(b"1 ")
        && let Some(record) = rfc5424(after)
    {
        return Some(record);
    }
    match rest.first()? {
        b'[' => super::daemon::bracketed(rest),
        b'0'..=b'9' => super::daemon::numeric(rest),
        _ => bsd(rest),
    }
}

/// Parses the part of an RFC 5424 line after `<PRI>1 `.
fn rfc5424(text: &[u8]) -> Option<Record<'_>> {
    let (when, rest) = word(text);
    let (stamp, _) = stamp::iso(when)?;
    let (host, rest) = word(rest);
    let (program, rest) = word(rest);
    let (pid, rest) = word(rest);
    let (_message_id, rest) = word(rest);
    let message = skip_structured_data(rest);
    let nil = |field: &'_ [u8]| -> bool { field == b"-" };
    let mut out = record(stamp, message);
    out.host = if nil(host) { b"" } else { host };
    out.program = if nil(program) { b"" } else { program };
    out.pid = number(pid);
    out.uptime = stamp::kernel_seconds(message).map(|(uptime, n)| {
        out.message = skip_spaces(&message[n..]);
        uptime
    });
    Some(out)
}

/// Skips the structured data of an RFC 5424 line (`-` or `[id key="value"]...`), honouring escapes. Returns
/// the message after it.
fn skip_structured_data(text: &[u8]) -> &[u8] {
    if let Some(rest) = text.strip_prefix(b"-") {
        return strip_bom(skip_spaces(rest));
    }
    let mut at = 0;
    let mut inside = false;
    let mut quoted = false;
    while at < text.len() {
        match text[at] {
            b'\\' if quoted => at += 1,
            b'"' if inside => quoted = !quoted,
            b'[' if !quoted => inside = true,
            b']' if !quoted => inside = false,
            b' ' if !inside => break,
            _ => {}
        }
        at += 1;
    }
    strip_bom(skip_spaces(&text[at.min(text.len())..]))
}

fn strip_bom(text: &[u8]) -> &[u8] {
    text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(text)
}

/// Parses a line in RFC 3164 or a similar format.
pub(super) fn bsd(line: &[u8]) -> Option<Record<'_>> {
    let (mut stamp, mut len) = stamp::bsd(line)?;
    // Accept a year after the time, as some syslog configurations write it:
    // `Jan  7 18:14:30 2016 host tag: text`.
    if let Some([b' ', digits @ .., b' ']) = line.get(len..len + 6)
        && let Some(year @ 1970..2100) = number(digits)
    {
        stamp.civil.year = year as i32;
        len += 5;
    }
    after_stamp(stamp, &line[len..])
}

/// Parses an RFC 3164 line whose month is written in Chinese or Japanese.
pub(super) fn cjk(line: &[u8]) -> Option<Record<'_>> {
    let (stamp, len) = stamp::cjk(line)?;
    after_stamp(stamp, &line[len..])
}

/// Parses an RFC 3164 line that begins with the year: `2025 Jul  2 06:56:56.907166 host ERR tag: text`. The level
/// is optional. SONiC and NX-OS write this.
pub(super) fn year_first(line: &[u8]) -> Option<Record<'_>> {
    let (year, rest) = word(line);
    let year = number(year).filter(|year| (1970..2100).contains(year))?;
    let mut out = bsd(rest)?;
    out.stamp.as_mut()?.civil.year = year as i32;
    let (level, tagged) = word(out.message);
    if out.program.is_empty() && level.iter().all(u8::is_ascii_uppercase) {
        out.priority = Level::of_name(level);
        split_tag(&mut out, tagged);
    }
    out.stamp?.civil.is_valid().then_some(out)
}

/// Parses an RFC 3164 line whose month is in a European language, as journalctl writes it in that locale.
pub(super) fn translated(line: &[u8]) -> Option<Record<'_>> {
    let (stamp, len) = stamp::translated(line)?;
    after_stamp(stamp, &line[len..])
}

/// Parses the `rest` of a syslog line after its timestamp. That is normally ` host program[pid]: message`, but the
/// exceptions are tried first.
fn after_stamp(stamp: stamp::Stamp, rest: &[u8]) -> Option<Record<'_>> {
    let rest = rest.strip_prefix(b" ")?;
    let mut out = record(stamp, rest);

    if rest.first() == Some(&b' ') {
        // Two spaces after the timestamp mean that the host name is missing. Some syslog relays write
        // sysklogd's "message repeated" lines this way.
        split_tag(&mut out, skip_spaces(rest));
        return Some(out);
    }

    if rest.first() == Some(&b'[') {
        // Old Corosync format: `Jan 07 18:13:11 [1234] host corosync notice  [TOTEM ] text`.
        let close = memchr::memchr(b']', rest)?;
        out.pid = number(&rest[1..close]);
        let (host, after) = word(skip_spaces(&rest[close + 1..]));
        let (program, after) = word(after);
        out.host = host;
        out.program = program.strip_suffix(b":").unwrap_or(program);
        out.message = after;
        return Some(out);
    }

    let (first, after) = word(rest);
    if first.ends_with(b":") || first == b"last" || first == b"message" {
        // The line has no host name. Its first word is the tag (program name) or the start of a "message
        // repeated" line.
        split_tag(&mut out, rest);
        return Some(out);
    }

    out.host = first;
    split_tag(&mut out, after);
    Some(out)
}

/// Parses the `host tag: message` that follows a timestamp, as in high-precision rsyslog files.
pub(super) fn host_and_tag<'a>(out: &mut Record<'a>, rest: &'a [u8]) {
    let (host, after) = word(rest);
    out.host = host;
    split_tag(out, after);
}

/// Splits `program[pid]: message`. Moves a leading kernel uptime from the message to `uptime`.
pub(super) fn split_tag<'a>(out: &mut Record<'a>, text: &'a [u8]) {
    out.message = text;

    // The program's name ends at the first colon, bracket or space within 80 bytes. That character tells the form.
    let limit = text.len().min(80);
    let mut end = 0;
    while end < limit && !matches!(text[end], b':' | b'[' | b' ') {
        end += 1;
    }

    match text.get(end) {
        Some(b':') => {
            out.program = &text[..end];
            out.message = skip_spaces(&text[end + 1..]);
        }
        Some(b'[') if end > 0 => {
            let Some(close) = memchr::memchr(b']', &text[end..]) else { return };
            out.program = &text[..end];
            out.pid = number(&text[end + 1..end + close]);
            let after = &text[end + close + 1..];
            out.message = skip_spaces(after.strip_prefix(b":").unwrap_or(after));
        }
        Some(b' ') => {
            // Pacemaker 2: `pacemaker-controld  [1234] (function) notice: text`.
            let after = skip_spaces(&text[end..]);
            if after.first() == Some(&b'[')
                && let Some(close) = memchr::memchr(b']', after)
                && let Some(pid) = number(&after[1..close])
            {
                out.program = &text[..end];
                out.pid = Some(pid);
                out.message = skip_spaces(&after[close + 1..]);
            }
        }
        _ => {}
    }

    if out.message.first() == Some(&b'[')
        && let Some((uptime, n)) = stamp::kernel_seconds(out.message)
    {
        out.uptime = Some(uptime);
        out.message = skip_spaces(&out.message[n..]);
        if out.program.is_empty() {
            out.program = b"kernel";
        }
    }
}

/// Returns the count in `last message repeated 3 times` or rsyslog's `message repeated 3 times: [ ...]`.
pub fn repeat_count(message: &[u8]) -> Option<u32> {
    const MARK: &[u8] = b"message repeated ";
    let head = &message[..message.len().min(24)];
    let at = head.windows(MARK.len()).position(|w| w == MARK)?;
    let rest = &message[at + MARK.len()..];
    let (count, n) = stamp::digits(rest);
    (n > 0 && rest[n..].starts_with(b" time")).then_some(count)
}
