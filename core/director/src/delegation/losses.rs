//! Finds the protections of data that a change of the map undoes, whichever command has made it.
//!
//! A removal that waits for a guest counts as done, because nobody checks the command that later completes it. A VM in
//! the recycle bin keeps its backup policies: retention spares its backups, and a restore resumes them.

use super::Denial;
use alloc::borrow::Cow;
use alloc::collections::BTreeSet;
use alloc::{string::String, vec::Vec};
use holdfast_cluster::{
    BackupPolicy, ClusterMap, Command, Reach, Rights, Role, Subject, UnixSeconds, Vm, VmCommand, VmExit,
    apply,
};
use holdfast_types::{SnapshotId, SnapshotKind, VolumeId};

/// An effect that only an admin of the whole cluster may cause. A denial names the first in this order.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Loss<'a> {
    /// The object is gone, and the recycle bin does not have it.
    Destroyed(Subject),
    /// The schedule of the subject no longer covers the volume as it did.
    Schedule(Subject, VolumeId),
    /// The named policy no longer covers the volume as it did.
    Policy(&'a str, VolumeId),
    ScheduledSnapshot(SnapshotId),
    BackupSnapshot(SnapshotId),
    /// The volume still takes its share of space, but the caller can no longer delete it.
    Abandoned(VolumeId),
}

/// Checks that a delegate's change from `before` to `after` causes no loss that was not under way already.
pub(super) fn check_losses(
    before: &ClusterMap,
    after: &ClusterMap,
    rights: &Rights,
    now: UnixSeconds,
) -> Result<(), Denial> {
    let eventual = losses(before, &settled(after, now), rights);
    if eventual.is_empty() {
        return Ok(());
    }

    let under_way = losses(before, &settled(before, now), rights);
    eventual.difference(&under_way).next().map_or(Ok(()), |loss| Err(denial(before, *loss)))
}

/// Returns the map as it will be when the guests for which a removal waits have exited.
fn settled(map: &ClusterMap, now: UnixSeconds) -> Cow<'_, ClusterMap> {
    let waits = |vm: &Vm| vm.deletion.is_some() || vm.spec.disks.iter().any(|disk| disk.detaching);
    let mut settled = Cow::Borrowed(map);
    for vm in map.vms.values().filter(|vm| waits(vm)) {
        let Some(run) = vm.run else { continue };
        let ended = VmExit { host: run.host, at: now, ..VmExit::default() };

        // The exit of a migration's destination may hand the VM back to the source.
        for process in [run.process].into_iter().chain(vm.migration.map(|other| other.process)) {
            let exit = VmCommand::Ended { vm: vm.id, process, ended: ended.clone().into() };
            // The map never rejects an exit.
            let _ = apply(settled.to_mut(), Command::Vm(exit));
        }
    }
    settled
}

fn losses<'a>(before: &'a ClusterMap, after: &ClusterMap, rights: &Rights) -> BTreeSet<Loss<'a>> {
    let mut all = BTreeSet::from_iter(destroyed(before, after));
    all.extend(left_schedules(before, after));
    all.extend(left_policies(before, after));
    all.extend(deleted_snapshots(before, after));
    all.extend(abandoned(before, after, rights));
    all
}

fn destroyed(before: &ClusterMap, after: &ClusterMap) -> Vec<Loss<'static>> {
    let mut gone = &recoverable(before) - &recoverable(after);

    // Temporary objects end with their task, which a delegate may be allowed to cancel.
    let temporary_vms = before.vms.values().filter(|vm| vm.is_temporary || vm.is_rehearsal);
    let of_tasks = before.tasks.values().flat_map(|task| task.temporary.iter().copied());
    for subject in temporary_vms.map(|vm| Subject::Vm(vm.id)).chain(of_tasks) {
        gone.remove(&subject);
        for volume in before.volumes_of(subject) {
            gone.remove(&Subject::Volume(volume));
        }
    }
    gone.into_iter().map(Loss::Destroyed).collect()
}

/// Returns the VMs and volumes that exist, or are in the recycle bin.
fn recoverable(map: &ClusterMap) -> BTreeSet<Subject> {
    let binned = map.bin.values().flat_map(|entry| entry.volumes.iter().copied());
    let volumes = live_volumes(map).chain(binned).map(Subject::Volume);
    volumes.chain(map.deleted_and_live_vms().map(|vm| Subject::Vm(vm.id))).collect()
}

fn live_volumes(map: &ClusterMap) -> impl Iterator<Item = VolumeId> {
    map.volumes.values().filter(|volume| !volume.is_hidden()).map(|volume| volume.id)
}

fn left_schedules(before: &ClusterMap, after: &ClusterMap) -> Vec<Loss<'static>> {
    let mut losses = Vec::new();
    for (&subject, schedule) in &before.snapshot_schedules {
        let is_unchanged = after.snapshot_schedules.get(&subject) == Some(schedule);
        let covered = if is_unchanged { after.volumes_of(subject) } else { Vec::new() };
        let left = before.volumes_of(subject).into_iter().filter(|volume| !covered.contains(volume));
        losses.extend(left.map(|volume| Loss::Schedule(subject, volume)));
    }
    losses
}

fn left_policies<'a>(before: &'a ClusterMap, after: &ClusterMap) -> Vec<Loss<'a>> {
    let with_vms = after.bin.values().filter(|entry| entry.vm.is_some());
    let binned_with_vm = BTreeSet::from_iter(with_vms.flat_map(|entry| entry.volumes.iter().copied()));

    let remaining = BTreeSet::from_iter(after.all_backup_plans().map(|(subject, plan)| (subject, plan.name)));

    let mut losses = Vec::new();
    for (subject, plan) in before.all_backup_plans() {
        let old = &before.backup_policies[plan.name];
        let unchanged = after.backup_policies.get(plan.name).filter(|new| {
            remaining.contains(&(subject, plan.name))
                && (&new.target, &new.schedule, &new.rehearsal)
                    == (&old.target, &old.schedule, &old.rehearsal)
        });
        let covered = unchanged.map(|new| backed_up(after, new, subject)).unwrap_or_default();
        let stays = |volume: &VolumeId| covered.contains(volume) || binned_with_vm.contains(volume);
        let left = backed_up(before, old, subject).into_iter().filter(|volume| !stays(volume));
        losses.extend(left.map(|volume| Loss::Policy(plan.name, volume)));
    }
    losses
}

/// Returns the volumes that a policy backs up of a subject which it covers.
fn backed_up(map: &ClusterMap, policy: &BackupPolicy, subject: Subject) -> Vec<VolumeId> {
    let mut volumes = map.volumes_of(subject);
    if matches!(subject, Subject::Vm(_)) {
        volumes.retain(|volume| !policy.excluded_disks.contains(volume));
    }
    volumes
}

fn deleted_snapshots(before: &ClusterMap, after: &ClusterMap) -> Vec<Loss<'static>> {
    let mut losses = Vec::new();
    let changed = before.lineages.iter().filter(|(volume, old)| after.lineages.get(volume) != Some(old));
    for (&volume, lineage) in changed {
        for snapshot in lineage.listed() {
            let id = SnapshotId { volume, number: snapshot.number };
            // A deleted snapshot that has clones stays as their origin.
            if after.snapshot(id).is_some_and(|it| it.kind == snapshot.kind) {
                continue;
            }
            match snapshot.kind {
                SnapshotKind::Scheduled => losses.push(Loss::ScheduledSnapshot(id)),
                SnapshotKind::Backup => losses.push(Loss::BackupSnapshot(id)),
                SnapshotKind::Manual | SnapshotKind::Rollback | SnapshotKind::Origin => {}
            }
        }
    }
    losses
}

fn abandoned(before: &ClusterMap, after: &ClusterMap, rights: &Rights) -> Vec<Loss<'static>> {
    let [earlier, later] = [before, after].map(|map| Reach::new(map, rights, Role::Admin));
    let has_left = |id: &VolumeId| earlier.has(Subject::Volume(*id)) && !later.has(Subject::Volume(*id));
    live_volumes(after).filter(has_left).map(Loss::Abandoned).collect()
}

fn denial(before: &ClusterMap, loss: Loss) -> Denial {
    let name = |volume| String::from(before.name_of(Subject::Volume(volume)).unwrap_or_default());
    match loss {
        Loss::Destroyed(_) => Denial::PermanentDeletion,
        Loss::Schedule(_, volume) => Denial::LeavesSchedule { volume: name(volume) },
        Loss::Policy(policy, volume) => Denial::LeavesPolicy { volume: name(volume), policy: policy.into() },
        Loss::ScheduledSnapshot(_) => Denial::ScheduledSnapshot,
        Loss::BackupSnapshot(_) => Denial::BackupSnapshot,
        Loss::Abandoned(volume) => Denial::AbandonsVolume { volume: name(volume) },
    }
}
