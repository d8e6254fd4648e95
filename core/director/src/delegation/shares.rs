//! Stops delegates well before each limit of the cluster, so that admins, policies and the leader can still work.
//!
//! Only growth is refused. A request that takes nothing more passes, however much is in use.

use super::{Denial, Resource, is_admin, is_cluster_operator, require};
use crate::fit::endangers;
use alloc::collections::BTreeMap;
use holdfast_cluster::{
    ClusterMap, DesiredState, JOURNAL_WARNING_PERCENT, MAX_SNAPSHOTS, MAX_TASKS, MAX_VOLUME_COUNT,
    OVERCOMMIT, Rights, Role, Subject, Task, UnixSeconds, Vm,
};
use holdfast_types::{DiskId, SnapshotKind, SnapshotNumber, VmId, VolumeId};

/// Ratio of a pool's provisioned size to its raw size up to which delegates may add space.
pub const DELEGATED_OVERCOMMIT: u64 = 5;
/// Number of volumes in the cluster up to which delegates may add one.
pub const DELEGATED_VOLUMES: usize = 32_768;
/// Number of running tasks that somebody has requested, up to which delegates may start one.
pub const DELEGATED_TASKS: usize = 64;
/// Number of a volume's snapshots that delegates leave to backups and admins, beyond those that its schedules keep.
pub const SNAPSHOT_RESERVE: usize = 100;
/// Share of a host's memory up to which delegates may add copies to it.
const DELEGATED_COPY_MEMORY_PERCENT: u64 = 20;

const _: () = assert!(2 * DELEGATED_OVERCOMMIT <= OVERCOMMIT && 2 * DELEGATED_VOLUMES <= MAX_VOLUME_COUNT);
// Scheduled backups may take half of the tasks.
const _: () = assert!(DELEGATED_TASKS < MAX_TASKS / 2);

/// Checks that a delegate's change from `before` to `after` exceeds no share.
pub(super) fn check_growth(
    before: &ClusterMap,
    after: &ClusterMap,
    rights: &Rights,
    now: UnixSeconds,
) -> Result<(), Denial> {
    let exceeded = exceeded_space(before, after)
        .or_else(|| exceeded_copies(before, after))
        .or_else(|| exceeded_tasks(before, after))
        .or_else(|| {
            takes_failover_capacity(before, after, rights, now).then_some(Resource::FailoverCapacity)
        });
    exceeded.map_or(Ok(()), |resource| Err(Denial::Share(resource)))
}

/// Returns true if an amount has grown, and is now beyond its share.
fn outgrows<T: Ord>(before: T, after: T, share: T) -> bool {
    after > before && after > share
}

fn exceeded_space(before: &ClusterMap, after: &ClusterMap) -> Option<Resource> {
    if outgrows(before.volumes.len(), after.volumes.len(), DELEGATED_VOLUMES) {
        return Some(Resource::Volumes);
    }

    let earlier = provisioned(before);
    provisioned(after).into_iter().find_map(|(pool, bytes)| {
        let usable = after.usable_bytes(pool, after.copies_in_pool(pool), |disk| disk.size);
        let share = u128::from(usable) * u128::from(DELEGATED_OVERCOMMIT);
        outgrows(earlier.get(pool).copied().unwrap_or(0), bytes, share).then(|| Resource::Pool(pool.into()))
    })
}

/// Returns the provisioned bytes of each pool. They are counted as for [`OVERCOMMIT`]: with all copies, and without
/// deleted volumes and the bytes that clones inherit.
fn provisioned(map: &ClusterMap) -> BTreeMap<&str, u128> {
    let mut sums = BTreeMap::new();
    for volume in map.volumes.values().filter(|volume| !volume.is_hidden()) {
        let own = volume.size.saturating_sub(map.uncounted_bytes(volume));
        *sums.entry(volume.pool.as_str()).or_default() += u128::from(own) * u128::from(volume.copies);
    }
    sums
}

fn exceeded_copies(before: &ClusterMap, after: &ClusterMap) -> Option<Resource> {
    let fill =
        |map: &ClusterMap, id| map.disks.get(id).and_then(|disk| map.journal_percent(disk)).unwrap_or(0);
    if after.disks.keys().any(|id| outgrows(fill(before, id), fill(after, id), JOURNAL_WARNING_PERCENT - 1)) {
        return Some(Resource::Journal);
    }

    let lacks_memory = after.hosts.keys().any(|&host| {
        let share = after.copies_in_memory(host, DELEGATED_COPY_MEMORY_PERCENT).unwrap_or(u64::MAX);
        outgrows(before.copies_on_host(host), after.copies_on_host(host), share)
    });
    lacks_memory.then_some(Resource::CopyMemory)
}

fn exceeded_tasks(before: &ClusterMap, after: &ClusterMap) -> Option<Resource> {
    let is_requested = |task: &Task| task.ended.is_none() && task.actor.is_some();
    let tasks = |map: &ClusterMap| map.tasks.values().filter(|task| is_requested(task)).count();
    if outgrows(tasks(before), tasks(after), DELEGATED_TASKS) {
        return Some(Resource::Tasks);
    }

    // Scheduled backups wait while their target has no free slot.
    let jobs = |map: &ClusterMap, target: &str| {
        map.backup_jobs().filter(|(id, job)| job.target == target && is_requested(&map.tasks[*id])).count()
    };
    let mut targets = after.backup_targets.keys();
    let crowded = targets.find(|it| outgrows(jobs(before, it), jobs(after, it), after.backup_slots() / 2));
    crowded.cloned().map(Resource::BackupJobs)
}

/// Returns true if a role on a tag starts or enlarges a VM at the expense of the VMs that it does not operate.
///
/// An operator of the whole cluster weighs that risk for everybody, as in an outage.
fn takes_failover_capacity(
    before: &ClusterMap,
    after: &ClusterMap,
    rights: &Rights,
    now: UnixSeconds,
) -> bool {
    let memory = |vm: &Vm| if vm.wanted == DesiredState::Running { vm.settings_at_start().memory } else { 0 };
    let needs_more = |vm: &Vm| memory(vm) > before.vms.get(&vm.id).map_or(0, |earlier| memory(earlier));
    let is_foreign = |id: VmId| after.vms.get(&id).is_some_and(|vm| !rights.allow(Role::Operator, vm));

    !is_cluster_operator(rights)
        && after.vms.values().any(|vm| needs_more(vm))
        && endangers(before, after, is_foreign, now)
}

/// Checks that the caller may cause one more snapshot of a subject. A rollback and a restore in place take one too.
pub fn check_snapshot(map: &ClusterMap, rights: &Rights, subject: Subject) -> Result<(), Denial> {
    if is_admin(rights) {
        return Ok(());
    }

    let volumes = map.volumes_of(subject);
    if let Some(full) = volumes.iter().find(|volume| !has_spare_snapshot(map, **volume)) {
        return Err(Denial::Share(Resource::Snapshots(map.volumes[full].name.clone())));
    }

    let mut copies = BTreeMap::<DiskId, u64>::new();
    for member in volumes.iter().flat_map(|volume| map.segments_of(*volume)).flat_map(|info| &info.members) {
        *copies.entry(member.disk).or_default() += 1;
    }
    let fill_after = |(id, copies): (DiskId, u64)| {
        let disk = map.disks.get(&id).filter(|disk| disk.serves())?;
        let journal = disk.journal.as_ref()?;
        let added = copies.saturating_mul(journal.per_snapshot).saturating_mul(100) / journal.limit.max(1);
        Some(map.journal_percent(disk)?.saturating_add(added))
    };
    let has_room = copies.into_iter().filter_map(fill_after).all(|fill| fill < JOURNAL_WARNING_PERCENT);
    require(has_room, Denial::Share(Resource::Journal))
}

fn has_spare_snapshot(map: &ClusterMap, volume: VolumeId) -> bool {
    let lineage = map.lineages.get(&volume);
    let existing = lineage.map_or(&[][..], |lineage| &lineage.snapshots[..]);
    let scheduled = existing.iter().filter(|snapshot| snapshot.kind == SnapshotKind::Scheduled).count();

    // Count the snapshots that the schedules of the volume and of its VM have yet to take.
    let subjects =
        map.vm_with_disk(volume).map(|vm| Subject::Vm(vm.id)).into_iter().chain([Subject::Volume(volume)]);
    let schedules = subjects.filter_map(|subject| map.snapshot_schedules.get(&subject));
    let awaited =
        schedules.map(|schedule| schedule.retention.most()).sum::<usize>().saturating_sub(scheduled);

    // The numbers of deleted snapshots are never reused.
    let has_numbers = lineage.is_none_or(|lineage| lineage.last.0 < SnapshotNumber::LIVE.0 / 2);
    has_numbers && existing.len() + awaited + SNAPSHOT_RESERVE < MAX_SNAPSHOTS
}
