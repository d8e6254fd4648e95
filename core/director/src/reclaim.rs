//! Deletes recovery points early, on a disk that is short of space, if its pool allows that (docs/design/snapshots.md#reclaiming-space).

use alloc::collections::BTreeMap;
use alloc::{format, string::String, vec::Vec};
use holdfast_cluster::{BinCommand, ClusterMap, Disk, RecoveryPoint, SingleCommand, SnapshotCommand};
use holdfast_types::{DiskId, Duration, SnapshotId, SnapshotKind, Time, VolumeId};

/// Minimum time between two rounds of deletions for one disk. The disk frees the space in the background.
const FREEING_TIME: Duration = Duration::from_secs(300);
/// Longest time between two plans of one leader. After a longer gap, it cannot know that a shortage has lasted.
const MAX_GAP: Duration = Duration::from_secs(30);

/// The leader's timers for disks that are short of space.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reclaimer {
    /// For each such disk, the start of its current wait, and the minimum length of that wait.
    waits: BTreeMap<DiskId, (Time, Duration)>,
    planned_at: Time,
}

impl Reclaimer {
    /// Returns the deletions that are due, each with a description for the event log.
    pub fn plan(&mut self, now: Time, map: &ClusterMap) -> Vec<(SingleCommand, String)> {
        if now.since(core::mem::replace(&mut self.planned_at, now)) > MAX_GAP {
            self.waits.clear();
        }
        let before = core::mem::take(&mut self.waits);
        let mut chosen: BTreeMap<&RecoveryPoint, &Disk> = BTreeMap::new();
        for disk in map.disks.values().filter(|disk| !disk.reclaimable.is_empty()) {
            let is_current = map.is_responsive(disk.host);
            let Some(seconds) = reclaim_after(map, &disk.pool).filter(|_| is_current) else { continue };
            let points = choose(map, disk);
            if points.is_empty() {
                continue;
            }
            let mut wait = before.get(&disk.id).copied().unwrap_or((now, Duration::default()));
            if now.since(wait.0) >= wait.1.max(Duration::from_secs(seconds.into())) {
                chosen.extend(points.into_iter().map(|point| (point, disk)));
                wait = (now, FREEING_TIME);
            }
            self.waits.insert(disk.id, wait);
        }
        chosen.into_iter().filter_map(|(point, disk)| deletion(map, point, disk)).collect()
    }
}

fn reclaim_after(map: &ClusterMap, pool: &str) -> Option<u32> {
    map.pools.get(pool)?.reclaim_after_seconds
}

/// Returns the oldest recovery points that may be deleted, but only as many as are needed to end the disk's shortage.
fn choose<'a>(map: &ClusterMap, disk: &'a Disk) -> Vec<&'a RecoveryPoint> {
    let mut items = map.reclaimable_on(disk);
    items.retain(|item| is_expendable(map, &item.point));
    // Order by map version, which no clock can change.
    items.sort_by_key(|item| match &item.point {
        RecoveryPoint::BinEntry(version) => Some(*version),
        RecoveryPoint::Snapshot(ids) | RecoveryPoint::SnapshotsUpTo(ids) => {
            map.snapshot(*ids.first()?).map(|s| s.generation.version())
        }
    });
    let mut free = disk.free;
    let needed = items.into_iter().take_while(|item| {
        let is_needed = disk.shortfall(free) > 0;
        free = free.saturating_add(item.bytes);
        is_needed
    });
    needed.map(|item| &item.point).collect()
}

/// Returns true for an entry of the bin, and for a scheduled snapshot that is not the latest one. The pools of all
/// its volumes must allow the deletion.
fn is_expendable(map: &ClusterMap, point: &RecoveryPoint) -> bool {
    let allows = |id: &VolumeId| map.volumes.get(id).is_some_and(|v| reclaim_after(map, &v.pool).is_some());
    let has_successor = |id: &SnapshotId| {
        let listed = map.lineages.get(&id.volume).into_iter().flat_map(|lineage| lineage.listed());
        let mut scheduled = listed.filter(|snapshot| snapshot.kind == SnapshotKind::Scheduled);
        scheduled.any(|snapshot| snapshot.number == id.number) && scheduled.next().is_some()
    };
    map.volumes_in(point).iter().all(allows) && map.snapshots_in(point).iter().all(has_successor)
}

fn deletion(map: &ClusterMap, point: &RecoveryPoint, disk: &Disk) -> Option<(SingleCommand, String)> {
    let command = match point {
        RecoveryPoint::BinEntry(entry) => SingleCommand::Bin(BinCommand::Delete { entry: *entry }),
        _ => SingleCommand::Snapshot(SnapshotCommand::Delete { snapshots: map.snapshots_in(point) }),
    };
    let what = map.describe_point(point)?;
    let path = &disk.path;
    let host = map.host_name(disk.host);
    Some((command, format!("{what} was deleted, because disk {path} of {host} is short of space")))
}
