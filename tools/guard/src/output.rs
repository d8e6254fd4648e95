//! Prints results for people and for programs.

use crate::error::Error;
use crate::path::HostPath;
use crate::places::{Place, is_vendor};
use holdfast_evidence::text::printable;
use holdfast_guard_core::{FileState, Source, Version};
use holdfast_types::UnixSeconds;
use serde::Serialize;
use serde_json::json;
use std::io::{IsTerminal, Write};
use std::time::Duration;

const MAX_LINE_CHARS: usize = 2000;
/// Time after which the search for the shortest difference settles for a longer one.
const DIFF_TIMEOUT: Duration = Duration::from_secs(1);

/// Prints a line. The reader may close the pipe early, as `head` does.
pub fn line(text: impl AsRef<str>) {
    _ = writeln!(std::io::stdout(), "{}", text.as_ref());
}

pub fn json(value: &impl Serialize) {
    line(serde_json::to_string_pretty(value).unwrap_or_default());
}

/// Prints a line on standard error, which is the journal for the service.
pub fn log(text: impl AsRef<str>) {
    _ = writeln!(std::io::stderr(), "{}", printable(text.as_ref().as_bytes(), MAX_LINE_CHARS));
}

/// Shows the progress of long work in place, if standard error is a terminal. An empty text erases it.
pub fn progress(text: &str) {
    if std::io::stderr().is_terminal() {
        _ = write!(std::io::stderr(), "\r\x1b[K{text}");
    }
}

pub fn failure(error: &Error, as_json: bool) {
    match as_json {
        true => {
            _ = writeln!(std::io::stderr(), "{}", json!({ "kind": "refused", "message": error.to_string() }))
        }
        false => log(format!("holdfast: {error}")),
    }
}

/// Formats a time as in RFC 3339, in UTC.
pub fn time(at: UnixSeconds) -> String {
    jiff::Timestamp::from_second(at.0 as i64).map_or_else(|_| at.0.to_string(), |time| time.to_string())
}

/// Returns the name that an enum value has in JSON.
pub fn name(value: impl Serialize) -> String {
    json!(value).as_str().unwrap_or_default().to_owned()
}

/// Returns a count with its noun, such as "1 file" or "2 files".
pub fn count(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

/// Describes how a version came about.
pub fn change(path: &HostPath, before: Option<&Version>, version: &Version) -> String {
    let mut text = match (version.source, before.and_then(|before| before.file.as_ref()), &version.file) {
        (Source::Baseline, ..) => "first seen".into(),
        (Source::Restored(number), ..) => format!("restored from version {number}"),
        (Source::Repaired(number), ..) => format!("repaired at boot from version {number}"),
        (Source::Unrepaired, ..) => "found so at boot, and not repaired".into(),
        (Source::Installed, _, None) => "removed by a package".into(),
        (Source::Installed, ..) => "written by a package".into(),
        (Source::Changed, _, None) => "removed".into(),
        // A program has no history before its first finding.
        (Source::Changed, None, _) if before.is_none() && is_vendor(path) => "created or changed".into(),
        (Source::Changed, None, _) => "created".into(),
        (Source::Changed, Some(old), Some(new)) if old.sha256 == new.sha256 && old.link == new.link => {
            "attributes changed".into()
        }
        (Source::Changed, ..) => "changed".into(),
    };

    for (is_so, remark) in [
        (version.is_damaged(), ", damaged"),
        (version.is_partial, ", read while it was being written"),
        (version.source == Source::Changed && version.authors.is_empty(), ", author not seen"),
    ] {
        if is_so {
            text += remark;
        }
    }
    text
}

/// A state of a file with its content, as far as they exist.
pub type Side<'a> = (Option<&'a FileState>, Option<&'a [u8]>);

/// Returns the lines that describe how a file differs. The content of credentials is never shown.
pub fn difference(
    path: &HostPath,
    (old, old_content): Side<'_>,
    (new, new_content): Side<'_>,
) -> Vec<String> {
    let attributes = |file: &FileState| {
        let link = file.link.iter().map(|target| format!(", a link to {target}"));
        let xattrs = file.xattrs.iter().map(|(name, value)| format!(", {name}={}", hex::encode(value)));
        format!(
            "mode {:04o}, owner {}:{}{}",
            file.mode,
            file.uid,
            file.gid,
            String::from_iter(link.chain(xattrs))
        )
    };
    let mut lines = match (old.map(attributes), new.map(attributes)) {
        (old, new) if old == new => Vec::new(),
        (old, new) => {
            vec![format!("{} -> {}", old.unwrap_or("no file".into()), new.unwrap_or("no file".into()))]
        }
    };

    // A missing file counts as empty text. `None` means that the file exists, but its content is unknown.
    let text = |file: Option<&FileState>, content: Option<&[u8]>| {
        file.map_or(Some(String::new()), |_| Some(String::from_utf8_lossy(content?).into_owned()))
    };

    // Treat links and the private files that jobs use as secret, because both may lead to credentials.
    let place = Place::of(path);
    let is_private = |file: &FileState| file.link.is_some() || place.is_none() && file.mode & 0o004 == 0;
    let is_secret = Place::in_any_home(path).is_some_and(|place| place.is_secret)
        || old.into_iter().chain(new).any(is_private);

    match text(old, old_content).zip(text(new, new_content)) {
        _ if old.map(|file| &file.sha256) == new.map(|file| &file.sha256) => {}
        _ if is_secret => {
            lines.push("(the content differs; it is not shown, because it may be secret)".into());
        }
        None => lines.push("(the content differs; the guard has no copy of one side)".into()),
        Some((old, new)) => {
            let diff = similar::TextDiff::configure().timeout(DIFF_TIMEOUT).diff_lines(&old, &new);
            lines.extend(
                diff.unified_diff().context_radius(2).to_string().split_terminator('\n').map(str::to_owned),
            );
        }
    }

    lines.iter().map(|line| printable(line.as_bytes(), MAX_LINE_CHARS)).collect()
}
