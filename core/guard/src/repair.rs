//! Decides what the repair at boot may write. The repair cannot ask an operator, so it leaves doubtful files alone.

use crate::{ExaminedFile, Fact, FileState, FindingCode, Judge, Version};
use alloc::collections::BTreeSet;
use alloc::string::String;
use alloc::vec::Vec;
use holdfast_types::UnixSeconds;

/// The longest time that a watching guard takes to record a change.
const RECORDING_SECONDS: u64 = 60;

/// The reason why a damaged file is left as it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doubt {
    /// The file became empty or all zeros by a write that the guard has not recorded, perhaps from a rescue system.
    EmptiedUnseen,
    /// The guard has no copy of the last whole version, or that version was empty or removed.
    NoVersion,
    /// The file was edited after its last whole version.
    LaterEdits,
    /// The last whole version has an open finding that cannot be left out.
    OpenFinding,
    /// The file grants access.
    GrantsAccess,
    /// The file is watched only because a job uses it.
    UnknownKind,
}

impl core::fmt::Display for Doubt {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str(match self {
            Doubt::EmptiedUnseen => "somebody may have emptied it on purpose while the host was off",
            Doubt::NoVersion => "the guard has no content of its last whole version",
            Doubt::LaterEdits => "it was edited after its last whole version",
            Doubt::OpenFinding => "its last whole version has an open finding",
            Doubt::GrantsAccess => "an old version may give access back",
            Doubt::UnknownKind => "the guard does not know what kind of file it is",
        })
    }
}

pub(crate) fn is_empty(file: Option<&FileState>) -> bool {
    file.is_some_and(|state| state.size == 0)
}

fn has_text(content: &[u8]) -> bool {
    content.iter().any(|byte| *byte != 0)
}

impl ExaminedFile {
    /// Returns the version from which a repair starts. `changed` is the change time of the file's inode, and `present`
    /// is its content.
    pub fn repair_version(&self, changed: UnixSeconds, present: &[u8]) -> Result<&Version, Doubt> {
        let size = |version: &Version| version.file.as_ref().map_or(0, |state| state.size);
        // A power cut loses the data of a write, but keeps its timestamp. shred(1) pads the file to a whole block.
        let is_explained = |last: &Version| {
            (changed.0..=changed.0.saturating_add(RECORDING_SECONDS)).contains(&last.at.0)
                || (1..=size(last)).contains(&(present.len() as u64))
        };
        if !has_text(present) && !self.history.versions().last().is_some_and(is_explained) {
            return Err(Doubt::EmptiedUnseen);
        }
        self.history.last_whole().filter(|whole| size(whole) > 0).ok_or(Doubt::NoVersion)
    }
}

/// Returns true if the `later` contents of a file show an edit, and not only the loss of parts of `whole`.
pub fn has_later_edit(whole: &[u8], later: &[Vec<u8>]) -> bool {
    let whole = String::from_utf8_lossy(whole);
    later
        .iter()
        .any(|content| String::from_utf8_lossy(content).split('\0').any(|part| !whole.contains(part.trim())))
}

/// Returns true if somebody has deleted a line of `repaired` from a damaged crontab. New lines do not count, because
/// writers that collide leave such lines, and cron has never run them.
pub fn has_later_deletion(repaired: &[u8], later: &[Vec<u8>]) -> bool {
    fn lines(content: &[u8]) -> BTreeSet<&[u8]> {
        content.split(|byte| [0, b'\n'].contains(byte)).collect()
    }
    let zeros = |content: &[u8]| content.iter().filter(|byte| **byte == 0).count();
    let Some((present, earlier)) = later.split_last().filter(|(present, _)| has_text(present)) else {
        return false;
    };
    let missing = &lines(repaired) - &lines(present);
    earlier.iter().any(|content| zeros(content) >= zeros(present) && !lines(content).is_disjoint(&missing))
}

impl Judge<'_> {
    /// Returns true if the file has NUL bytes, or has become empty around a crash.
    pub fn needs_repair(&self, file: &ExaminedFile, after_crash: bool) -> bool {
        if is_empty(file.file.as_ref()) {
            // The file was emptied on purpose if the guard saw a writer leave it empty.
            let had_content =
                |last: &Version| last.is_partial || last.file.as_ref().is_some_and(|state| state.size > 0);
            return after_crash && file.history.versions().last().is_some_and(had_content);
        }
        let is_open_damage = |fact: &Fact| {
            fact.code == FindingCode::FileDamaged && self.is_open(file, &fact.fingerprint, fact.code)
        };
        file.facts.iter().any(is_open_damage)
    }

    /// Returns the lines that a repair leaves out. `whole` is the file as if it had the version to restore.
    pub fn lines_to_leave_out(&self, whole: &ExaminedFile) -> Result<Vec<u64>, Doubt> {
        let open = whole.facts.iter().filter(|fact| self.is_open(whole, &fact.fingerprint, fact.code));
        open.map(|fact| fact.line.filter(|_| fact.stands_alone).ok_or(Doubt::OpenFinding)).collect()
    }
}
