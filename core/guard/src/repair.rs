//! Decides what the repair at boot may write. Nobody is there to ask, so in doubt it changes nothing.

use crate::{ExaminedFile, Fact, FileState, FindingCode, Judge, Version};
use alloc::vec::Vec;
use holdfast_types::UnixSeconds;

/// The longest time that a watching guard takes to record a change.
const RECORDING_SECONDS: u64 = 60;

/// The reason why a damaged file is left as it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Doubt {
    /// The file became empty by a write that the guard has not recorded, perhaps from a rescue system.
    EmptiedUnseen,
    /// The guard has no copy of the last whole version, or that version was empty or removed.
    NoVersion,
    /// The file was edited after its last whole version.
    LaterEdits,
    /// The last whole version has an open finding that cannot be left out.
    OpenFinding,
    /// The file grants access.
    GrantsAccess,
}

impl core::fmt::Display for Doubt {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str(match self {
            Doubt::EmptiedUnseen => "somebody may have emptied it on purpose while the host was off",
            Doubt::NoVersion => "the guard has no content of its last whole version",
            Doubt::LaterEdits => "it was edited after its last whole version",
            Doubt::OpenFinding => "its last whole version has an open finding",
            Doubt::GrantsAccess => "an old version may give access back",
        })
    }
}

pub(crate) fn is_empty(file: Option<&FileState>) -> bool {
    file.is_some_and(|state| state.size == 0)
}

impl ExaminedFile {
    /// Returns the version from which a repair starts. `changed` is the change time of the file's inode, and
    /// `is_crontab` says that the file's reader has ignored the damaged versions.
    pub fn repair_version(&self, changed: UnixSeconds, is_crontab: bool) -> Result<&Version, Doubt> {
        let versions = self.history.versions();
        // A power cut loses the data of a write, and keeps its time. The guard has recorded that write.
        let is_recorded =
            |last: &Version| (changed.0..=changed.0.saturating_add(RECORDING_SECONDS)).contains(&last.at.0);
        if is_empty(self.file.as_ref()) && !versions.last().is_some_and(is_recorded) {
            return Err(Doubt::EmptiedUnseen);
        }
        let has_content = |version: &&Version| version.file.as_ref().is_some_and(|state| state.size > 0);
        let whole = self.history.last_whole().filter(has_content).ok_or(Doubt::NoVersion)?;
        let is_later_edit = |it: &Version| it.number > whole.number && !it.is_partial && it.file != self.file;
        if !is_crontab && versions.iter().any(is_later_edit) { Err(Doubt::LaterEdits) } else { Ok(whole) }
    }
}

impl Judge<'_> {
    /// Returns true if the file has NUL bytes, or has become empty around a crash.
    pub fn needs_repair(&self, file: &ExaminedFile, after_crash: bool) -> bool {
        if is_empty(file.file.as_ref()) {
            // Somebody meant it if the guard saw a writer leave the file empty.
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
