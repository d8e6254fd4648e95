//! Extracts the facts from a file: its damage and its effects.
//!
//! The bytes are checked first, because validators accept a file of only NUL bytes.

mod cron;

use crate::path::HostPath;
use crate::places::{Grammar, Place, Shape};
use crate::tree::HostFile;
use holdfast_evidence::NulMap;
use holdfast_guard_core::{Fact, FileHistory, FileState, FindingCode, Fingerprint, Level};

/// Returns the facts about a file, or about its absence.
pub fn of(path: &HostPath, file: Option<&HostFile>, history: &FileHistory) -> Vec<Fact> {
    let Some(place) = Place::of(path).filter(|place| place.is_read(path.split().1)) else {
        return Vec::new();
    };
    let is_needed = place.shape == Shape::RequiredFile && history.states().any(|state| state.size > 0);
    let Some(file) = file.filter(|file| file.state.size > 0) else {
        let text = if file.is_some() { "the file has lost all its content" } else { "the file is gone" };
        return Vec::from_iter(is_needed.then(|| damage(path, FindingCode::FileDamaged, text.into())));
    };
    let nuls = file.content.as_deref().and_then(|content| nuls(place, path, content));
    // A syntax error beside NUL bytes is no finding of its own.
    let effects =
        effects(place, path, file).into_iter().filter(|fact| nuls.is_none() || !fact.code.is_damage());
    nuls.clone().into_iter().chain(loosened(place, path, &file.state, history)).chain(effects).collect()
}

fn effects(place: &Place, path: &HostPath, file: &HostFile) -> Vec<Fact> {
    let whole_file = |level, text: String| {
        let fingerprint = Fingerprint::of(&[path.as_str().as_bytes(), file.state.sha256.as_bytes()]);
        vec![Fact {
            programs: vec![path.to_string()],
            ..Fact::new(FindingCode::AutostartUnexplained, fingerprint, level, text)
        }]
    };
    match place.grammar {
        Grammar::Text | Grammar::Credentials => Vec::new(),
        Grammar::Job if file.state.mode & 0o111 == 0 => {
            whole_file(Level::Note, "cron will run this file as root once it is executable".into())
        }
        Grammar::Job => {
            let period = place.path.trim_start_matches("/etc/cron.");
            whole_file(Level::Warning, format!("cron runs this program as root, {period}"))
        }
        Grammar::SystemCrontab | Grammar::UserCrontab => {
            let user = (place.grammar == Grammar::UserCrontab).then(|| path.split().1);
            let facts = file.content.as_deref().and_then(|content| cron::facts(path, user, content));
            // Length must not be a way to hide a critical job.
            facts.unwrap_or_else(|| {
                whole_file(Level::Critical, "this crontab is too long to list its jobs".into())
            })
        }
    }
}

fn damage(path: &HostPath, code: FindingCode, text: String) -> Fact {
    Fact::new(code, Fingerprint::of(&[path.as_str().as_bytes(), text.as_bytes()]), Level::Critical, text)
}

fn nuls(place: &Place, path: &HostPath, content: &[u8]) -> Option<Fact> {
    let mut nuls = NulMap::default();
    nuls.feed(0, content);
    let first = nuls.runs.first()?;
    // A folder may also hold programs and archives.
    let is_text =
        str::from_utf8(content).is_ok() && !content.starts_with(b"\x7fELF") && !has_archive(content);
    if place.shape == Shape::Folder && !place.grammar.is_crontab() && !is_text {
        return None;
    }
    let line = content[..first.offset as usize].iter().filter(|byte| **byte == b'\n').count() as u64 + 1;
    let consequence = if place.grammar.is_crontab() { "; cron may ignore the whole file" } else { "" };
    let text = format!("{} NUL byte{}{consequence}", nuls.total, if nuls.total == 1 { "" } else { "s" });
    Some(Fact { line: Some(line), ..damage(path, FindingCode::FileDamaged, text) })
}

/// Reports a file that others may write since some earlier version. The modes in an unpacked bundle tell nothing.
fn loosened(place: &Place, path: &HostPath, now: &FileState, history: &FileHistory) -> Option<Fact> {
    let is_loose = |file: &FileState| match place.grammar {
        Grammar::SystemCrontab => file.mode & 0o022 != 0 || file.uid != 0,
        Grammar::UserCrontab => file.mode & 0o022 != 0,
        Grammar::Job | Grammar::Text | Grammar::Credentials => file.mode & 0o002 != 0,
    };
    let consequence = if place.grammar.is_crontab() { ", so cron ignores it" } else { "" };
    (is_loose(now) && !history.states().all(is_loose)).then(|| {
        damage(path, FindingCode::FileInvalid, format!("other users may now write the file{consequence}"))
    })
}

/// Returns true for a script that carries an uncompressed tar archive, whose headers are padded with NUL bytes.
fn has_archive(content: &[u8]) -> bool {
    content.windows(6).any(|window| window == b"\0ustar")
}
