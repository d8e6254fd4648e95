//! Decides when snapshots and the bin are deleted without a request.

use crate::Decision;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{format, string::String, vec, vec::Vec};
use holdfast_cluster::{
    BIN_SECONDS, BackupWork, ClusterMap, Disk, SingleCommand, SnapshotCommand, UnixSeconds,
};
use holdfast_types::{DiskId, Duration, SnapshotId, SnapshotKind, Time, VolumeId};

/// Time for which a pending snapshot may hold up the writes of ordinary clients.
pub const HOLD_LIMIT: Duration = Duration::from_secs(10);
/// Time after which a snapshot that holds up nobody is given up, and an origin that no clone uses is deleted.
pub const PENDING_LIMIT: Duration = Duration::from_secs(120);
/// Interval between two checks of the bin and the free space. A deletion shows its effect in this time.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(5);
/// Share of a disk, in percent, below which the bin and older scheduled snapshots are deleted.
pub const RECLAIM_PERCENT: u64 = 8;
/// Share below which the last scheduled snapshots and the snapshots of backups are deleted too.
const RECLAIM_ALL_PERCENT: u64 = 5;
/// Divisor for the share of a disk's candidates that one check deletes.
const RECLAIM_DIVISOR: usize = 16;
/// Maximum number of expired entries, and of candidates, that one check deletes.
const MAX_DELETIONS: usize = 64;

/// The leader's timers for snapshots.
#[derive(Clone, Debug, Default)]
pub(crate) struct SnapshotKeeper {
    /// The time when each pending snapshot was first seen.
    pending: BTreeMap<SnapshotId, Time>,
    /// The same for nameless origins without a clone.
    unused: BTreeMap<SnapshotId, Time>,
    next_cleanup: Time,
}

impl SnapshotKeeper {
    pub fn plan(&mut self, now: Time, clock: UnixSeconds, map: &ClusterMap, decision: &mut Decision) {
        let mut commands = self.abandoned(now, map);
        if now >= self.next_cleanup {
            self.next_cleanup = now + CLEANUP_INTERVAL;
            commands.extend(self.unused_origins(now, map));
            let expired = map.bin.iter().filter(|(_, entry)| clock.0 >= entry.deleted.0 + BIN_SECONDS);
            commands.extend(
                expired
                    .take(MAX_DELETIONS)
                    .map(|(entry, _)| SnapshotCommand::DeleteFromBin { entry: *entry }),
            );
            decision.reclaimed = reclaim(map);
            commands.extend(decision.reclaimed.iter().map(|(command, _)| command.clone()));
        }
        decision.commands.extend(commands.into_iter().map(SingleCommand::Snapshot));
    }

    /// Aborts the snapshots whose proposer has not finished them in time.
    fn abandoned(&mut self, now: Time, map: &ClusterMap) -> Vec<SnapshotCommand> {
        let pending = map.lineages.iter().filter_map(|(volume, lineage)| {
            Some(SnapshotId { volume: *volume, number: lineage.pending()?.number })
        });
        self.pending = first_seen(&self.pending, pending, now);
        let is_late = |(id, since): &(&SnapshotId, &Time)| now.since(**since) >= time_limit(map, **id);
        let snapshots: Vec<SnapshotId> = self.pending.iter().filter(is_late).map(|(id, _)| *id).collect();
        if snapshots.is_empty() { Vec::new() } else { vec![SnapshotCommand::Abort { snapshots }] }
    }

    /// Deletes the snapshots that were taken for a clone which was never created.
    fn unused_origins(&mut self, now: Time, map: &ClusterMap) -> Option<SnapshotCommand> {
        let used: BTreeSet<SnapshotId> = map.clones().map(|(_, origin)| origin).collect();
        let origins = map.lineages.iter().flat_map(|(volume, lineage)| {
            let origins =
                lineage.snapshots.iter().filter(|s| s.kind == SnapshotKind::Origin && !s.is_pending);
            origins.map(|snapshot| SnapshotId { volume: *volume, number: snapshot.number })
        });
        self.unused = first_seen(&self.unused, origins.filter(|id| !used.contains(id)), now);
        let old = self.unused.iter().filter(|(_, since)| now.since(**since) >= PENDING_LIMIT);
        let snapshots: Vec<SnapshotId> = old.map(|(id, _)| *id).collect();
        (!snapshots.is_empty()).then_some(SnapshotCommand::Delete { snapshots })
    }
}

fn first_seen(
    known: &BTreeMap<SnapshotId, Time>,
    ids: impl Iterator<Item = SnapshotId>,
    now: Time,
) -> BTreeMap<SnapshotId, Time> {
    ids.map(|id| (id, known.get(&id).copied().unwrap_or(now))).collect()
}

/// Returns the time for which a snapshot may be pending.
pub fn time_limit(map: &ClusterMap, id: SnapshotId) -> Duration {
    let generation = map.writers.get(&id.volume).map(|writer| writer.generation);
    if generation < map.snapshot(id).map(|snapshot| snapshot.generation) { HOLD_LIMIT } else { PENDING_LIMIT }
}

/// A bin entry or an automatic snapshot that may be deleted to free space.
struct Candidate {
    /// True for the last scheduled snapshot and for those of backups.
    is_valuable: bool,
    created: UnixSeconds,
    volumes: Vec<VolumeId>,
    command: SnapshotCommand,
}

/// Chooses the oldest candidates that have a copy on a nearly full disk. Returns each command with a description.
fn reclaim(map: &ClusterMap) -> Vec<(SnapshotCommand, String)> {
    let percent = |disk: &Disk| disk.free / (disk.size / 100).max(1);
    let is_reported =
        |disk: &&Disk| disk.serves() && map.nodes.get(&disk.node).is_some_and(|n| n.state.is_responsive());
    let short: BTreeSet<DiskId> = map
        .disks
        .values()
        .filter(is_reported)
        .filter(|d| percent(d) < RECLAIM_PERCENT)
        .map(|d| d.id)
        .collect();
    if short.is_empty() {
        return Vec::new();
    }
    let (candidates, mut disks_of) = (candidates(map), BTreeMap::new());
    let mut on_disk: BTreeMap<DiskId, Vec<usize>> = BTreeMap::new();
    for (position, candidate) in candidates.iter().enumerate() {
        for volume in &candidate.volumes {
            let disks: &BTreeSet<DiskId> = disks_of.entry(*volume).or_insert_with(|| {
                let members = map.segments_of(*volume).flat_map(|segment| &segment.members);
                members.map(|copy| copy.disk).filter(|disk| short.contains(disk)).collect()
            });
            let is_needy =
                |disk: &&DiskId| !candidate.is_valuable || percent(&map.disks[*disk]) < RECLAIM_ALL_PERCENT;
            disks.iter().filter(is_needy).for_each(|disk| on_disk.entry(*disk).or_default().push(position));
        }
    }
    let chosen = on_disk.iter().flat_map(|(disk, all)| {
        all.iter().take(all.len().div_ceil(RECLAIM_DIVISOR)).map(move |n| (*n, disk))
    });
    let chosen: BTreeMap<usize, &DiskId> = chosen.collect();
    let describe = |(position, disk): (usize, &DiskId)| {
        let (command, disk) = (candidates[position].command.clone(), &map.disks[disk]);
        let what = match &command {
            SnapshotCommand::Delete { snapshots } => {
                format!("snapshot {} was deleted", map.export_name(snapshots.first()?.export_id())?)
            }
            SnapshotCommand::DeleteFromBin { entry } => {
                format!("{} was deleted from the bin", map.bin[entry].name)
            }
            _ => return None,
        };
        Some((command, format!("{what}, because disk {} of node {} is nearly full", disk.path, disk.node)))
    };
    chosen.into_iter().take(MAX_DELETIONS).filter_map(describe).collect()
}

/// Returns all candidates in the order of their deletion. Snapshots that were taken by hand, have clones, or are in
/// use are never among them. The parts of a VM's snapshot form one candidate.
fn candidates(map: &ClusterMap) -> Vec<Candidate> {
    let origins: BTreeSet<SnapshotId> = map.clones().map(|(_, origin)| origin).collect();
    let being_stored = map.backup_jobs.values().filter_map(|job| match job.work {
        BackupWork::Store { subject, .. } => Some(map.volumes_of(subject)),
        _ => None,
    });
    let being_stored: BTreeSet<VolumeId> = being_stored.flatten().collect();
    // The parts of a snapshot have the same map version.
    let mut groups: BTreeMap<u64, (bool, UnixSeconds, Vec<SnapshotId>)> = BTreeMap::new();
    let mut in_use = BTreeSet::new();
    for (&volume, lineage) in &map.lineages {
        let newest = lineage.listed().rfind(|s| s.kind == SnapshotKind::Scheduled).map(|s| s.number);
        for snapshot in
            lineage.listed().filter(|s| matches!(s.kind, SnapshotKind::Scheduled | SnapshotKind::Backup))
        {
            let (id, version) =
                (SnapshotId { volume, number: snapshot.number }, snapshot.generation.version());
            let is_backup = snapshot.kind == SnapshotKind::Backup;
            if origins.contains(&id) || map.rollback_needs(id) || is_backup && being_stored.contains(&volume)
            {
                in_use.insert(version);
            }
            let group = groups.entry(version).or_insert((false, snapshot.created, Vec::new()));
            group.0 |= is_backup || Some(id.number) == newest;
            group.2.push(id);
        }
    }
    let snapshots = groups.into_iter().filter(|(version, _)| !in_use.contains(version));
    let snapshots = snapshots.map(|(_, (is_valuable, created, snapshots))| {
        let volumes = snapshots.iter().map(|id| id.volume).collect();
        Candidate { is_valuable, created, volumes, command: SnapshotCommand::Delete { snapshots } }
    });
    let bin = map.bin.iter().map(|(&entry, deleted)| Candidate {
        is_valuable: false,
        created: deleted.deleted,
        volumes: deleted.volumes.clone(),
        command: SnapshotCommand::DeleteFromBin { entry },
    });
    let mut all: Vec<Candidate> = bin.chain(snapshots).collect();
    all.sort_by_key(|candidate| (candidate.is_valuable, candidate.created));
    all
}
