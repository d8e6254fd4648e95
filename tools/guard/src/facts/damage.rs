//! Finds the damage of a file in its bytes, its mode and its last version.

use super::{Context, fingerprint, programs};
use crate::path::HostPath;
use crate::places::{Grammar, Place, is_required};
use crate::tree::{ACCESS_ACL, HostFile};
use holdfast_evidence::NulMap;
use holdfast_guard_core::{Fact, FileHistory, FileState, FindingCode, Level, Source};

/// The files that are needed only while a program is installed.
const READERS: [(&str, &str); 5] = [
    ("/etc/crontab", "cron"),
    ("/etc/iscsi/initiatorname.iscsi", "iscsid"),
    ("/etc/network/interfaces", "ifup"),
    ("/etc/ssh/sshd_config", "sshd"),
    ("/etc/sudoers", "sudo"),
];

pub fn of(
    host: Context<'_>,
    place: &Place,
    path: &HostPath,
    file: Option<&HostFile>,
    history: &FileHistory,
) -> Vec<Fact> {
    let has_reader = READERS
        .iter()
        .find(|(file, _)| *file == path.as_str())
        .is_none_or(|(_, program)| host.database.packages.is_empty() || host.database.has_program(program));
    let is_needed = is_required(path) && has_reader && history.states().any(|state| state.size > 0);
    let Some(file) = file.filter(|file| file.state.size > 0) else {
        let text = if file.is_some() { "the file has lost all its content" } else { "the file is gone" };
        let loose = file.and_then(|file| loosened(host, place, path, &file.state, history));
        // An administrator may have moved the file away on purpose.
        let remedy = file
            .is_none()
            .then(|| format!("run `holdfast guard restore {}`", holdfast_text::shell_word(path.as_str())));
        let lost = is_needed.then(|| Fact { remedy, ..damage(path, FindingCode::FileDamaged, text.into()) });
        return Vec::from_iter(lost.or(loose));
    };
    let bytes = file
        .content
        .as_deref()
        .and_then(|content| nuls(place, path, content).or_else(|| cut(host, path, content, history)));
    bytes.into_iter().chain(loosened(host, place, path, &file.state, history)).collect()
}

fn damage(path: &HostPath, code: FindingCode, text: String) -> Fact {
    Fact::new(code, fingerprint(path, &text), Level::Critical, text)
}

fn nuls(place: &Place, path: &HostPath, content: &[u8]) -> Option<Fact> {
    let mut nuls = NulMap::default();
    nuls.feed(0, content);
    let first = nuls.runs.first()?;
    // NUL bytes are normal in programs and archives, which a watched folder may also hold.
    let is_text =
        str::from_utf8(content).is_ok() && !content.starts_with(b"\x7fELF") && !has_archive(content);
    if !is_required(path) && !place.grammar.is_crontab() && !is_text {
        return None;
    }
    let line = content[..first.offset as usize].iter().filter(|byte| **byte == b'\n').count() as u64 + 1;
    let consequence = if place.grammar.is_crontab() { "; cron may ignore the whole file" } else { "" };
    let text = format!("{} NUL byte{}{consequence}", nuls.total, if nuls.total == 1 { "" } else { "s" });
    Some(Fact { line: Some(line), ..damage(path, FindingCode::FileDamaged, text) })
}

/// Reports a needed file that ends in the middle of a line of an earlier version.
fn cut(host: Context<'_>, path: &HostPath, content: &[u8], history: &FileHistory) -> Option<Fact> {
    let state = host.state.filter(|_| is_required(path) && !content.ends_with(b"\n"))?;
    let longer = history.states().filter(|earlier| earlier.size > content.len() as u64 + 1).last()?;
    let rest = state.content(path, longer)?.strip_prefix(content)?.to_vec();
    // A shorter host name is no damage.
    (content.contains(&b'\n') && !rest.starts_with(b"\n"))
        .then(|| damage(path, FindingCode::FileInvalid, "the file is cut off in the middle of a line".into()))
}

/// Reports a file whose mode gives other users more rights than an earlier version did. The modes in an unpacked bundle
/// are unreliable.
fn loosened(
    host: Context<'_>,
    place: &Place,
    path: &HostPath,
    now: &FileState,
    history: &FileHistory,
) -> Option<Fact> {
    // The bits 0o020 and 0o002 let the group and all others write, and 0o004 lets all others read.
    let in_home = host.homes.of(path).is_some_and(|home| home.as_str() != "/");
    let is_loose = |file: &FileState| match place.grammar {
        Grammar::SystemCrontab => file.mode & 0o022 != 0 || file.uid != 0,
        Grammar::UserCrontab => file.mode & 0o022 != 0,
        _ if in_home => file.mode & 0o002 != 0,
        _ => {
            file.uid != 0
                || programs::is_loose(file.mode, 0, file.gid, 0)
                || file.mode & 0o020 != 0 && file.xattrs.contains_key(ACCESS_ACL)
        }
    };

    let is_public =
        |file: &FileState| ["/etc/shadow", "/etc/gshadow"].contains(&path.as_str()) && file.mode & 0o004 != 0;

    // A property is new if the file has it now, and some earlier version with content lacked it.
    let is_new = |test: &dyn Fn(&FileState) -> bool| {
        test(now) && history.states().any(|state| state.size > 0 && !test(state))
    };

    let consequence = if place.grammar.is_crontab() { ", so cron ignores it" } else { "" };
    let was_there = host.is_first_look
        || history.versions().first().is_some_and(|first| first.source == Source::Baseline);
    // A file that has appeared since the first look needs no earlier version if everyone may write it.
    let appeared_world_writable = now.mode & 0o002 != 0 && !was_there;
    let text = if is_new(&is_loose) || appeared_world_writable {
        format!("other users may now write the file{consequence}")
    } else if is_new(&is_public) {
        "other users may now read the passwords' hashes".into()
    } else {
        return None;
    };
    Some(damage(path, FindingCode::FileInvalid, text))
}

/// Returns true for a script that carries an uncompressed tar archive, whose headers are padded with NUL bytes.
fn has_archive(content: &[u8]) -> bool {
    content.windows(6).any(|window| window == b"\0ustar")
}
