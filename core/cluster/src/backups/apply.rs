//! Command handlers for backups.

use super::integrity;
use super::ledger::{self, BackupKey};
use super::planning::{remove_policy, set_policy};
use crate::apply::{Changed, Outcome, check_limit, check_name, check_text};
use crate::{
    Attempt, BackupCommand, BackupDamage, BackupJob, BackupTarget, BackupWork, ClusterMap, CommandError,
    HostState, MAX_VANISHED_BACKUPS, NewImage, NewTask, NewVm, ObjectType, Restored, SingleResult,
    StoredBackup, Subject, TaskId, TaskWork, UnixSeconds, images, snapshots, tasks, vms, volumes,
};
use alloc::{collections::BTreeMap, format, string::String, sync::Arc, vec, vec::Vec};
use core::mem::take;
use holdfast_types::{Growing, SnapshotId, SnapshotKind, VolumeId};

const MAX_TARGETS: usize = 32;
/// Maximum length of a location, a password or a credential.
const MAX_TEXT_BYTES: usize = 1024;
const MAX_CREDENTIALS: usize = 8;
/// Length to which the description of damage is cut.
pub(super) const MAX_REASON_CHARS: usize = 2000;

/// Applies a command that concerns backup targets, policies, jobs or restores.
pub(crate) fn apply(map: &mut ClusterMap, command: BackupCommand) -> Outcome {
    match command {
        BackupCommand::AddTarget { name, target, last_sequence } => {
            add_target(map, name, target, last_sequence)
        }
        BackupCommand::SetTarget { name, new } => set_target(map, name, &new),
        BackupCommand::Measured { target, used_bytes } => {
            map.backup_targets.entry(target).and_modify(|its| its.make_mut().used_bytes = Some(used_bytes));
            Ok((SingleResult::Done, Changed::Yes))
        }
        BackupCommand::RemoveTarget { name } => remove_target(map, name),
        BackupCommand::ConfirmPassword { target } => confirm_password(map, target),
        BackupCommand::SetPolicy { name, policy, is_new } => set_policy(map, name, policy, is_new),
        BackupCommand::RemovePolicy { name } => remove_policy(map, name),
        BackupCommand::Prepare { subject, target, snapshot } => prepare(map, subject, target, snapshot),
        BackupCommand::Begin { job, task, now } => begin(map, job, &task, now),
        BackupCommand::Passed { target, id, subject, backup } => {
            integrity::passed(map, &target, &id, subject, backup)
        }
        BackupCommand::Expired { target, backup } => integrity::expired(map, &target, backup),
        BackupCommand::Restoring(command) => command.apply(map),
        BackupCommand::Site(command) => command.apply(map),
        BackupCommand::Rehearsal(command) => command.apply(map),
        BackupCommand::Restore { target, backup, new, accept_loss, task, now } => {
            let state = crate::RestoreState::new(accept_loss, None);
            check_target(map, &target)?;

            // A refused creation must leave the map unchanged, so keep a copy to return to.
            let before = map.clone();
            let work = |volumes| {
                TaskWork::Backup(BackupJob { target, work: BackupWork::Restore { backup, volumes, state } })
            };
            let task = create(map, new, task, work, now).inspect_err(|_| *map = before)?;
            Ok((SingleResult::Task(task), Changed::Yes))
        }
        BackupCommand::Stored { subject, backup, plans } => stored(map, subject, backup, plans),
        BackupCommand::Damaged { target, reason, differing, vanished, bad_packs, has_spread, now } => {
            let has_spread = integrity::add_bad_packs(map, &target, bad_packs) || has_spread;
            damaged(map, &target, &reason, differing, vanished, has_spread, now)
        }
        BackupCommand::Listed { target, begun, new, gone } => ledger::listed(map, &target, begun, new, gone),
        BackupCommand::Release { target, backups } => ledger::release(map, &target, &backups),
        BackupCommand::AcceptLoss { target } => accept_loss(map, &target),
        BackupCommand::Checked { target, result } => integrity::checked(map, &target, &result),
        BackupCommand::Forget { backup } => {
            if let Some(task) = map.restore_from(&backup) {
                return Err(CommandError::BackupIsRead(task));
            }
            integrity::withdraw(map, &backup);
            forget(map, |last| last.id == backup)
        }
    }
}

pub(super) fn check_target(map: &ClusterMap, name: &str) -> Result<(), CommandError> {
    match map.backup_targets.contains_key(name) {
        true => Ok(()),
        false => Err(CommandError::NoSuchName { what: ObjectType::BackupTarget, name: name.into() }),
    }
}

fn add_target(
    map: &mut ClusterMap,
    name: String,
    mut target: Growing<BackupTarget>,
    last_sequence: u64,
) -> Outcome {
    check_name("backup target", &name)?;
    if map.backup_targets.contains_key(&name) {
        return Err(CommandError::NameTaken { what: ObjectType::BackupTarget, name });
    }
    // Damage and running jobs are recorded by target, so a repository must have only one.
    let is_same = |other: &BackupTarget| {
        other.location == target.location
            || !other.repository.is_empty() && other.repository == target.repository
    };
    if let Some((other, _)) = map.backup_targets.iter().find(|(_, other)| is_same(other)) {
        return Err(CommandError::RepositoryTaken { target: other.clone() });
    }
    check_limit("backup targets", map.backup_targets.len(), MAX_TARGETS)?;
    check_settings(&target)?;
    target.make_mut().had_backups = last_sequence > 0;
    map.backup_targets.insert(name, target);
    map.last_backup_sequence = map.last_backup_sequence.max(last_sequence);
    Ok((SingleResult::Done, Changed::Yes))
}

fn check_settings(target: &BackupTarget) -> Result<(), CommandError> {
    check_limit("credentials", target.credentials.len(), MAX_CREDENTIALS)?;
    let credentials = target.credentials.iter().flat_map(|(key, value)| [key, value]);
    let mut texts = [&target.location, &target.password, &target.repository].into_iter().chain(credentials);
    texts.try_for_each(|text| check_text("setting of a backup target", text, MAX_TEXT_BYTES))
}

/// Replaces the settings of the backup target `name`. The new settings must refer to the same repository.
fn set_target(map: &mut ClusterMap, name: String, new: &BackupTarget) -> Outcome {
    check_settings(new)?;
    let conflicting_task = map.conflicting_task(&BackupJob { target: name.clone(), work: BackupWork::Check });
    let Some(target) = map.backup_targets.get_mut(&name).filter(|old| old.repository == new.repository)
    else {
        return Err(CommandError::NoSuchName { what: ObjectType::BackupTarget, name });
    };

    let target = target.make_mut();
    let new = new.clone();
    if target.location != new.location {
        // The new location may hold an incomplete copy, so the checks of the old location no longer count.
        if let Some(task) = conflicting_task {
            return Err(CommandError::TaskRuns(task));
        }
        target.verified = None;
        target.described = None;
        target.integrity.make_mut().withdraw_all();
        if let Some(damage) = &mut target.damage {
            damage.make_mut().is_located = false;
        }
    }

    // The ledger lists the backups that the target should hold. An append-only target keeps none.
    if new.is_append_only {
        target.ledger = Growing::default();
    }

    target.location = new.location;
    target.password = new.password;
    target.credentials = new.credentials;
    target.is_append_only = new.is_append_only;
    target.bytes_per_second = new.bytes_per_second;
    target.check_bytes = new.check_bytes;
    Ok((SingleResult::Done, Changed::Yes))
}

fn confirm_password(map: &mut ClusterMap, name: String) -> Outcome {
    check_target(map, &name)?;
    map.backup_targets.entry(name).and_modify(|target| target.make_mut().is_password_unconfirmed = false);
    Ok((SingleResult::Done, Changed::Yes))
}

fn remove_target(map: &mut ClusterMap, name: String) -> Outcome {
    check_target(map, &name)?;

    let exists = |subject: &Subject| map.has_subject(*subject);
    let policies = || map.backup_policies.iter().filter(|(_, policy)| policy.target == name);
    let policy = policies().find(|(_, it)| it.covers_future_vms() || it.subjects.iter().any(exists));
    let policy = policy.map(|(policy, _)| format!("policy {policy}"));
    let job = map.backup_jobs().find(|(_, job)| job.target == name).map(|(id, _)| format!("task {}", id.0));
    if let Some(used_by) = policy.or(job) {
        return Err(CommandError::BackupTargetUsed { name, used_by });
    }

    for idle in Vec::from_iter(policies().map(|(policy, _)| policy.clone())) {
        remove_policy(map, idle)?;
    }

    map.backup_targets.remove(&name);
    let subjects = map.backups.keys().filter(|(_, target)| *target == name);
    let unfinished = subjects.flat_map(|(subject, _)| map.unfinished_backup(*subject, &name)).collect();
    delete_snapshots(map, unfinished);

    let outcome = forget(map, |last| last.target == name);
    map.backups.retain(|(_, target), _| *target != name);
    outcome
}

/// Drops the record and the snapshots of each subject's last backup for which `is_gone` returns true.
fn forget(map: &mut ClusterMap, is_gone: impl Fn(&StoredBackup) -> bool) -> Outcome {
    map.forget_backups_in_bin(&is_gone);
    let mut unneeded = Vec::new();
    for state in
        map.backups.values_mut().filter(|state| state.last.as_ref().is_some_and(|last| is_gone(last)))
    {
        unneeded.extend(state.make_mut().last.take().iter().flat_map(|last| &last.snapshots));
    }
    delete_snapshots(map, unneeded);
    Ok((SingleResult::Done, Changed::Yes))
}

/// Deletes snapshots, except those that a rollback needs.
fn delete_snapshots(map: &mut ClusterMap, mut ids: Vec<SnapshotId>) {
    ids.retain(|id| !map.rollback_needs(*id));
    snapshots::delete(map, &ids);
}

fn prepare(map: &mut ClusterMap, subject: Subject, target: String, snapshot: String) -> Outcome {
    snapshots::check_exists(map, subject)?;
    check_target(map, &target)?;
    check_name("snapshot", &snapshot)?;
    let abandoned = map.unfinished_backup(subject, &target);
    let state = map.backups.entry((subject, target)).or_default().make_mut();
    if state.unfinished.replace(snapshot) == state.unfinished {
        return Ok((SingleResult::Done, Changed::No));
    }
    delete_snapshots(map, abandoned);
    Ok((SingleResult::Done, Changed::Yes))
}

pub(super) fn begin(map: &mut ClusterMap, job: BackupJob, task: &NewTask, now: UnixSeconds) -> Outcome {
    check_target(map, &job.target)?;
    if let BackupWork::Store { subject, is_scheduled } = job.work {
        snapshots::check_lasts(map, subject)?;
        if is_scheduled {
            let running = map.backup_jobs().filter(|(_, other)| other.target == job.target).count();
            check_limit("jobs in a backup target", running, map.backup_slots())?;
        }
    }
    if job.work.prunes() && map.backup_damage(&job.target).is_some() {
        return Err(CommandError::BackupTargetDamaged { name: job.target });
    }
    if let Some(task) = map.conflicting_task(&job) {
        return Err(CommandError::TaskRuns(task));
    }
    let task = tasks::begin(map, task, TaskWork::Backup(job.clone()), now)?;
    if let BackupWork::RestoreSite { request, .. } = job.work {
        super::site::begun(map, &job.target, request);
    }
    Ok((SingleResult::Task(task), Changed::Yes))
}

/// Creates the object of a restore. Returns its task, whose `work` depends on the volumes to fill.
fn create(
    map: &mut ClusterMap,
    new: Restored,
    task: Growing<NewTask>,
    work: impl FnOnce(Vec<(VolumeId, u16)>) -> TaskWork,
    now: UnixSeconds,
) -> Result<TaskId, CommandError> {
    let restored = match new {
        Restored::FormerClone(.., uncounted_bytes) => Some(uncounted_bytes),
        _ => (map.format >= crate::Format::V0_3).then_some(0),
    };
    let (new, positions, hardware, identities) = match new {
        Restored::Vm(new, positions, hardware, identities) => {
            (NewVm { task: Some(task), ..NewVm::clone(&new) }, positions, hardware, identities)
        }
        Restored::Volume(disk, position) | Restored::FormerClone(disk, position, _) => {
            let volume = vms::add_volume(map, crate::volumes::NewVolume { restored, ..disk.volume(now) })?;
            vms::reserve_for_task(map, volume);
            return tasks::begin(map, &task, work(vec![(volume, position)]), now);
        }
        Restored::Image(new) => {
            images::check_new(map, &new.name)?;
            let volumes = images::make(map, &NewImage { task, ..NewImage::clone(&new) }, restored)?;
            return Ok(give_last_task(map, work(volumes.into_iter().zip(0..).collect())));
        }
    };
    let taken = || CommandError::NameTaken { what: ObjectType::Vm, name: new.name.clone() };
    let (SingleResult::Vm(vm), Changed::Yes) = vms::create(map, &new)? else { return Err(taken()) };
    let volumes = map.volumes_of(Subject::Vm(vm)).into_iter().zip(positions);
    let volumes: Vec<_> = volumes.filter_map(|(volume, position)| Some((volume, position?))).collect();
    let kept = map.volumes_of(Subject::Vm(vm)).into_iter().zip(identities);
    vms::change(map, vm, |vm| (vm.hardware, vm.restored_disks) = (hardware, kept.collect()));
    map.resume_backup_plans(vm);
    Ok(give_last_task(map, work(volumes)))
}

/// Replaces the work of the task that the creation of a VM or an image has just begun, and returns that task.
fn give_last_task(map: &mut ClusterMap, work: TaskWork) -> TaskId {
    let task = TaskId(map.last_task);
    map.tasks.entry(task).and_modify(|task| task.make_mut().work = work);
    task
}

/// Records `backup` as the last one of `subject` in its target, and deletes the snapshots that only earlier backups
/// needed. `plans` names the policies whose run this backup counts as.
fn stored(
    map: &mut ClusterMap,
    subject: Subject,
    backup: Growing<StoredBackup>,
    plans: Vec<String>,
) -> Outcome {
    snapshots::check_exists(map, subject)?;
    check_target(map, &backup.target)?;
    let key = (subject, backup.target.clone());

    // A VM and one of its volumes can both have backups, in several targets. Each keeps its own snapshots.
    let mut needed_by_others: Vec<SnapshotId> = Vec::new();
    for ((other, target), state) in map.backups.iter().filter(|(other, _)| **other != key) {
        needed_by_others.extend(state.last.iter().flat_map(|last| &last.snapshots));
        needed_by_others.extend(state.unfinished.iter().flat_map(|_| map.unfinished_backup(*other, target)));
    }

    // The new backup supersedes the snapshots of earlier backups.
    let earlier_snapshots = |new: &SnapshotId| {
        let all = map.lineages.get(&new.volume).into_iter().flat_map(|lineage| lineage.listed());
        let earlier_snapshots = all.filter(|s| s.kind == SnapshotKind::Backup && s.number < new.number);
        earlier_snapshots.map(|s| SnapshotId { volume: new.volume, number: s.number }).collect::<Vec<_>>()
    };
    let mut unneeded: Vec<SnapshotId> = backup.snapshots.iter().flat_map(earlier_snapshots).collect();
    // The previous backup may include a disk that was detached since.
    let previous =
        map.backups.get(&key).into_iter().flat_map(|state| &state.last).flat_map(|last| &last.snapshots);
    let is_detached = |old: &&SnapshotId| backup.snapshots.iter().all(|new| new.volume != old.volume);
    unneeded.extend(previous.filter(is_detached));
    unneeded.retain(|id| !needed_by_others.contains(id));
    delete_snapshots(map, unneeded);

    // The record of an unfinished attempt ends only if this backup was made from that attempt's snapshots.
    let is_finished = map.unfinished_backup(subject, &backup.target) == backup.snapshots;
    let state = map.backups.entry(key).or_default().make_mut();
    if is_finished {
        state.unfinished = None;
    }
    let plans = plans.into_iter().filter(|plan| map.backup_policies.contains_key(plan));
    state.last_runs.extend(plans.map(|plan| (plan, backup.created)));

    map.backup_targets.entry(backup.target.clone()).and_modify(|target| {
        target.make_mut().is_used = true;
        target.make_mut().enter(BackupKey::of(&backup.id));
    });
    map.last_backup_sequence = map.last_backup_sequence.max(backup.sequence);
    state.last = Some(backup.clone());

    integrity::backup_stored(map, subject, &backup.target);
    super::rehearsal::note_plans(map, Some(subject));
    Ok((SingleResult::Done, Changed::Yes))
}

/// Records damage in the backup target `name`, and stops a pruning that runs there. The backups in `differing` and
/// `vanished` no longer count as verified.
///
/// `differing` is a backup that differs from its snapshots, and `vanished` describes missing backups by their IDs. If
/// `has_spread` is true, it is no longer known which backups are affected. A pack is a file of data chunks.
fn damaged(
    map: &mut ClusterMap,
    name: &str,
    reason: &str,
    differing: Option<String>,
    vanished: BTreeMap<String, String>,
    has_spread: bool,
    now: UnixSeconds,
) -> Outcome {
    for backup in differing.iter().chain(vanished.keys()) {
        integrity::withdraw(map, backup);
    }

    let pruning =
        map.backup_jobs().find(|(_, job)| job.target == name && job.work.prunes()).map(|(task, _)| *task);

    let Some(target) = map.backup_targets.get_mut(name) else { return Ok((SingleResult::Done, Changed::No)) };
    let damage: &mut BackupDamage = target.make_mut().damage.get_or_insert_default().make_mut();
    damage.reason = reason.chars().take(MAX_REASON_CHARS).collect();
    damage.version = map.version + 1;
    if has_spread {
        damage.is_located = false;
    }
    // Pruning copies chunks between packs, so it cannot tell which pack was damaged.
    if pruning.is_some() && vanished.is_empty() {
        damage.needs_full_read = true;
    }
    // Only a subject's last backup has snapshots to differ from, and it loses them here. The set thus stays small.
    damage.differing.extend(differing.clone());
    let free_entries = MAX_VANISHED_BACKUPS.saturating_sub(damage.vanished.len());
    damage.vanished.extend(vanished.into_iter().take(free_entries));

    // A backup that differs from its snapshots must not be the base of the next backup.
    map.forget_backups_in_bin(|last| Some(&last.id) == differing.as_ref());
    let mut bases = Vec::new();
    for state in map.backups.values_mut() {
        if state.last.as_ref().is_some_and(|last| Some(&last.id) == differing.as_ref()) {
            bases.extend(state.make_mut().last.iter_mut().flat_map(|l| take(&mut l.make_mut().snapshots)));
        }
    }
    delete_snapshots(map, bases);

    if let Some(task) = pruning {
        tasks::end(map, task, Some(format!("stopped, because {reason}")), now)?;
    }
    Ok((SingleResult::Done, Changed::Yes))
}

fn accept_loss(map: &mut ClusterMap, name: &str) -> Outcome {
    check_target(map, name)?;
    let damage = map.backup_targets.get_mut(name).and_then(|target| target.make_mut().damage.as_mut());
    let vanished = damage.map(|damage| take(&mut damage.make_mut().vanished)).unwrap_or_default();
    if let Some(target) = map.backup_targets.get_mut(name) {
        target
            .make_mut()
            .ledger
            .make_mut()
            .drop_all(vanished.keys().filter_map(|id| BackupKey::of(id)), map.version + 1);
    }
    // The ledger knows a backup only by its key.
    map.forget_backups_in_bin(|last| vanished.keys().any(|id| last.id.starts_with(id.as_str())));
    forget(map, |last| vanished.contains_key(&last.id))
}

/// Records the outcome of a task's job. A restored volume is released, or deleted after a failure.
pub(crate) fn task_ended(map: &mut ClusterMap, task: TaskId, now: UnixSeconds) {
    let Some(task) = map.tasks.get(&task).cloned() else { return };
    let TaskWork::Backup(BackupJob { target, work }) = task.work.clone() else { return };
    let attempt = Some(Attempt { ended: now, error: task.error.clone() }.into());

    // A task was cut short if it failed because its daemon or the whole cluster stopped.
    let daemon_runs = map
        .hosts
        .get(&task.host)
        .is_some_and(|host| host.incarnation == task.run && host.state == HostState::Up);
    let was_cut_short = task.error.is_some() && (!daemon_runs || map.is_shut_down());

    // The job may have marked data in the repository for deletion. Record which tasks had begun by then.
    if let Some(marked) = map.backup_targets.get_mut(&target).filter(|_| work.may_mark()) {
        marked.make_mut().last_task_at_marking = map.last_task;
    }

    match work {
        // A stopped daemon says nothing about the repository. The job stays due, and another host starts it.
        BackupWork::Verify { .. } | BackupWork::Check | BackupWork::Prune | BackupWork::PruneNow
            if was_cut_short => {}
        // The subject has no volumes left, so no state of its backups is kept.
        BackupWork::Store { subject, .. } if map.volumes_of(subject).is_empty() => {}
        BackupWork::Store { subject, .. } => {
            map.backups.entry((subject, target)).or_default().make_mut().attempt = attempt
        }
        // Verifying one backup says nothing about the other backups, and must not delay their check.
        BackupWork::Verify { backup: Some(_) } => {}
        BackupWork::Verify { .. } | BackupWork::Check => {
            if let Some(target) = map.backup_targets.get_mut(&target) {
                target.make_mut().verified = attempt;
            }
        }
        BackupWork::Prune | BackupWork::PruneNow => {
            if let Some(target) = map.backup_targets.get_mut(&target) {
                target.make_mut().pruned = attempt;
            }
        }
        BackupWork::Restore { state, .. } if state.rehearsal.is_some() => {
            super::rehearsal::task_ended(map, &task)
        }
        // A restore in place holds its volumes like a rollback, and `rollback::task_ended` has dealt with them.
        BackupWork::Restore { state, .. } if state.in_place.is_some() => {
            if let Some(Subject::Vm(vm)) = state.in_place
                && task.error.is_none()
            {
                for &(volume, bus) in &state.buses {
                    snapshots::apply::rollback::restore_bus(map, vm, volume, bus);
                }
            }
        }
        BackupWork::RestoreSite { .. } => super::site::end_parts(map, now),
        // The job has recorded its attempt itself.
        BackupWork::Describe => {}
        // An heir is a VM or volume that the restore of a whole cluster has created.
        BackupWork::Restore { volumes, .. } if task.error.is_some() => {
            Arc::make_mut(&mut map.heirs).retain(|_, heir| heir.task != task.id);
            for (volume, _) in volumes {
                // Ignore the error: the volumes of a VM were deleted with it.
                let _ = volumes::delete_unused(map, volume);
            }
        }
        BackupWork::Restore { volumes, .. } => {
            for (volume, _) in volumes {
                vms::set_writer(map, volume, None);
            }
        }
    }
}
