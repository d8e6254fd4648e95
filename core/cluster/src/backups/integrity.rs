//! The knowledge of which backups in a target can be trusted (docs/design/backups.md#damage).
//!
//! Any job may report damage. A check then finds the affected backups, and only a check can clear the damage.

use crate::apply::{Changed, Outcome, set};
use crate::{BackupWork, ClusterMap, Moment, SingleResult, Subject};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{string::String, vec::Vec};
use holdfast_types::Growing;
use serde::{Deserialize, Serialize};

/// Number of daily checks that together read all data. The remaining days of a month allow for slow checks and retries.
pub const CHECK_SLICES: u64 = 24;
/// Maximum number of bad packs, and of affected backups, that a target remembers. At the limit, all backups are in doubt.
pub const MAX_FINDINGS: usize = 1000;

/// The results of the checks of a target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Integrity {
    /// The number of slices that checks have read. This count, not the date, selects the next slice, so a wrong clock
    /// skips none.
    pub slices_read: u64,
    /// The position in the next slice at which a check stopped, because it had reached the target's download limit.
    pub unread_from: u32,
    /// The packs that have wrong content. No job trusts them. An append-only target keeps them after the damage has ended.
    pub bad_packs: BTreeSet<String>,
    /// The ID of the newest task at the time when a bad pack was last found.
    last_task_at_finding: u64,
    /// The newest backup of each subject that has passed the last check, or was read back since.
    passed: BTreeMap<Subject, PassedBackup>,
    /// The IDs in `passed` that retention has deleted since.
    expired: BTreeSet<String>,
    /// A sentence that names the damaged files of the last check, even if no backup needs them.
    pub damaged_files: Option<String>,
}

impl Integrity {
    /// Returns the first format that can store the record.
    pub(super) fn format(&self) -> crate::Format {
        self.passed.keys().map(|subject| subject.format()).max().unwrap_or_default()
    }

    pub(super) fn withdraw_all(&mut self) {
        self.passed.clear();
    }
}

/// A backup that has passed a check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PassedBackup {
    /// The first digits of its ID.
    pub id: String,
    pub created: Moment,
}

/// The result of a check that has examined the structure of all backups in a target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CheckResult {
    /// The map version when the check began. The check knew of all damage recorded up to this version.
    pub begun: u64,
    /// The slice of the data that the check has read.
    pub slice: Option<u64>,
    /// The place at which the next check continues that slice. `None` if the slice is finished.
    pub unread_from: Option<u32>,
    pub has_read_all: bool,
    /// The description of the damage that remains.
    pub reason: Option<String>,
    pub affected: BTreeSet<String>,
    /// The bad packs that are gone, or intact again.
    pub cleared_packs: BTreeSet<String>,
    pub bad_packs: BTreeSet<String>,
    pub passed: Vec<(Subject, PassedBackup)>,
    /// See [`Integrity::damaged_files`].
    pub damaged_files: Option<String>,
}

impl ClusterMap {
    /// Returns the time of the subject's newest backup that a check has passed, and that no known damage affects.
    pub fn last_verified_backup(&self, subject: Subject, target: &str) -> Option<Moment> {
        let expired = &self.backup_targets.get(target)?.integrity.expired;
        self.passed_backup(subject, target).filter(|it| !expired.contains(&it.id)).map(|it| it.created)
    }

    /// Returns the subject's newest backup that a check has passed, even if retention has replaced it since.
    pub fn passed_backup(&self, subject: Subject, target: &str) -> Option<&PassedBackup> {
        if self.backup_damage(target).is_some_and(|damage| !damage.is_located) {
            return None;
        }
        self.backup_targets.get(target)?.integrity.passed.get(&subject)
    }

    /// Returns the reason why a backup may not restore to its snapshot.
    pub fn backup_warning(&self, target: &str, backup: &str) -> Option<&'static str> {
        let damage = self.backup_damage(target)?;
        if damage.differing.contains(backup) {
            Some("differs from its snapshot")
        } else if damage.affected.contains(backup) {
            Some("needs data from a damaged or missing file")
        } else {
            let is_in_doubt = !damage.is_located || damage.affected.len() >= MAX_FINDINGS;
            is_in_doubt.then_some("may share the target's damage")
        }
    }
}

/// Remembers bad packs. Returns true if any was not known.
pub(super) fn add_bad_packs(map: &mut ClusterMap, name: &str, mut packs: BTreeSet<String>) -> bool {
    let Some(target) = map.backup_targets.get_mut(name) else { return false };
    packs.retain(|pack| !target.integrity.bad_packs.contains(pack));
    if packs.is_empty() {
        return false;
    }
    let integrity = target.make_mut().integrity.make_mut();
    let room = MAX_FINDINGS.saturating_sub(integrity.bad_packs.len());
    integrity.bad_packs.extend(packs.into_iter().take(room));
    integrity.last_task_at_finding = map.last_task;
    true
}

pub(super) fn passed(
    map: &mut ClusterMap,
    name: &str,
    id: &str,
    subject: Subject,
    backup: PassedBackup,
) -> Outcome {
    let is_trusted = map.backup_warning(name, id).is_none();
    match map.backup_targets.get_mut(name).filter(|_| is_trusted) {
        Some(target) => {
            set(target.make_mut().integrity.make_mut().passed.entry(subject).or_default(), backup)
        }
        None => Ok((SingleResult::Done, Changed::No)),
    }
}

pub(super) fn expired(map: &mut ClusterMap, name: &str, backup: String) -> Outcome {
    let Some(target) = map.backup_targets.get_mut(name) else { return Ok((SingleResult::Done, Changed::No)) };
    let Integrity { passed, expired, .. } = target.make_mut().integrity.make_mut();
    expired.insert(backup);
    *expired = passed.values().filter_map(|it| expired.take(&it.id)).collect();
    Ok((SingleResult::Done, Changed::Yes))
}

/// Stops counting a backup as verified.
pub(super) fn withdraw(map: &mut ClusterMap, backup: &str) {
    let is_it = |passed: &PassedBackup| backup.starts_with(&passed.id);
    for target in map.backup_targets.values_mut().filter(|target| target.integrity.passed.values().any(is_it))
    {
        target.make_mut().integrity.make_mut().passed.retain(|_, passed| !is_it(passed));
    }
}

/// Asks for another check if the backup that was just stored began before a bad pack was found. The backup may have reused
/// that pack.
pub(super) fn backup_stored(map: &mut ClusterMap, subject: Subject, name: &str) {
    let Some(last) = map.backup_targets.get(name).map(|t| t.integrity.last_task_at_finding) else { return };
    let was_unaware = map.backup_jobs().any(|(task, job)| {
        task.0 <= last
            && job.target == name
            && matches!(job.work, BackupWork::Store { subject: s, .. } if s == subject)
    });
    if let Some(target) = map.backup_targets.get_mut(name).filter(|_| was_unaware) {
        let damage = target.make_mut().damage.get_or_insert_default().make_mut();
        damage.is_located = false;
        damage.version = map.version + 1;
        if damage.reason.is_empty() {
            damage.reason = "a damaged file was found while a backup ran".into();
        }
    }
}

pub(super) fn checked(map: &mut ClusterMap, name: &str, result: &Growing<CheckResult>) -> Outcome {
    add_bad_packs(map, name, result.bad_packs.clone());
    let Some(target) = map.backup_targets.get_mut(name) else { return Ok((SingleResult::Done, Changed::No)) };
    let target = target.make_mut();

    let integrity = target.integrity.make_mut();
    let has_overflowed = integrity.bad_packs.len() >= MAX_FINDINGS;
    integrity.bad_packs.retain(|pack| !result.cleared_packs.contains(pack));
    if result.slice == Some(integrity.slices_read) {
        integrity.slices_read += u64::from(result.unread_from.is_none());
        integrity.unread_from = result.unread_from.unwrap_or(0);
    }
    integrity.damaged_files =
        result.damaged_files.as_ref().map(|text| text.chars().take(super::MAX_REASON_CHARS).collect());
    integrity.passed = result.passed.iter().cloned().collect();

    let damage = target.damage.get_or_insert_default().make_mut();
    let knew_all = damage.version <= result.begun;
    damage.needs_full_read = has_overflowed || (damage.needs_full_read && !(knew_all && result.has_read_all));
    damage.is_located = (knew_all || damage.is_located) && !damage.needs_full_read;
    damage.affected = result.affected.iter().take(MAX_FINDINGS).cloned().collect();

    match &result.reason {
        Some(reason) => damage.reason = reason.chars().take(super::MAX_REASON_CHARS).collect(),
        None if has_overflowed => damage.reason = "too many files are damaged; use another target".into(),
        None if knew_all && damage.is_located => target.damage = None,
        None => {}
    }
    Ok((SingleResult::Done, Changed::Yes))
}
