//! Updates the map after a salvage, which may have undone writes and fences that the map relied on (docs/design/copies.md#salvage).

use crate::snapshots::{self, mark_doubtful};
use crate::{BackupJob, BackupWork, ClusterMap, Task, TaskId, TaskWork, UnixSeconds, tasks};
use alloc::{collections::BTreeSet, format, vec::Vec};
use holdfast_types::{SnapshotId, SnapshotNumber, VolumeId};

/// Adapts the map to the salvage of a volume. `goes_back` is true if a segment has returned to an older state.
pub(super) fn follow_salvage(map: &mut ClusterMap, volume: VolumeId, goes_back: bool, now: UnixSeconds) {
    // The owners restore the fences of a volume whose lineage counts a salvage.
    map.lineages.entry(volume).or_default();
    let mut changed = map.descendants(volume, SnapshotNumber::NONE);
    changed.insert(volume);
    changed.iter().for_each(|volume| mark_doubtful(map, *volume));

    start_generation(map, volume);

    let vm = map.vm_with_disk(volume).map(|vm| vm.id).filter(|_| goes_back);
    if let Some(vm) = vm.and_then(|vm| map.vms.get_mut(&vm)) {
        vm.make_mut().renew_generation_id(map.version + 1);
    }

    crate::vms::imports::forget_progress(map, volume);

    // This comes last, because a failed task deletes the volume that it was creating.
    end_tasks(map, volume, &changed, now);
}

/// Makes the gateways judge all earlier requests again, because the fences against them may be lost.
fn start_generation(map: &mut ClusterMap, volume: VolumeId) {
    // Some segments may have lost the boundary of the pending snapshot, and a later generation would pass that boundary
    // (replication.md P7).
    if let Some(number) = map.lineages[&volume].pending().map(|snapshot| snapshot.number) {
        snapshots::delete(map, &[SnapshotId { volume, number }]);
    }
    if !map.volumes.contains_key(&volume) {
        return;
    }

    let generation = map.next_generation(volume);
    let writer = map.writers.entry(volume).or_default().make_mut();
    // The generation of a process already excludes all other clients.
    if writer.process.is_none() {
        writer.generation = generation;
    }
}

/// Fails the tasks that would report success although their earlier writes or reads no longer hold.
fn end_tasks(map: &mut ClusterMap, volume: VolumeId, changed: &BTreeSet<VolumeId>, now: UnixSeconds) {
    let Some(name) = map.volumes.get(&volume).map(|volume| volume.name.clone()) else { return };
    let is_affected = |task: &Task| {
        let volumes = match &task.work {
            TaskWork::Backup(BackupJob { work: BackupWork::Store { subject, .. }, .. }) => {
                map.volumes_of(*subject)
            }
            _ => map.volumes_written_by(task),
        };
        volumes.iter().any(|volume| changed.contains(volume))
    };
    let running = map.tasks.values().filter(|task| task.ended.is_none());
    let affected: Vec<TaskId> = running.filter(|task| is_affected(task)).map(|task| task.id).collect();

    for task in affected {
        // Ignore the error: it only means that ending another task has already removed this task.
        _ = tasks::end(
            map,
            task,
            Some(format!("volume {name} was salvaged meanwhile; start the task again")),
            now,
        );
    }
}
