//! Decides when snapshots and the bin are deleted without a request.

use crate::Decision;
use crate::reclaim::Reclaimer;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{vec, vec::Vec};
use holdfast_cluster::{BinCommand, ClusterMap, SingleCommand, SnapshotCommand};
use holdfast_types::{Duration, SnapshotId, SnapshotKind, Time};

/// Time for which a pending snapshot without progress may hold up the writes of ordinary clients.
pub const HOLD_LIMIT: Duration = Duration::from_secs(10);
/// Time for which a pending snapshot that blocks no writes may make no progress. An origin that no clone uses is also
/// deleted after this time.
pub const PENDING_LIMIT: Duration = Duration::from_secs(120);
/// Interval between two checks of the bin and the free space.
const CLEANUP_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of expired entries that one check deletes.
const MAX_DELETIONS: usize = 64;

/// The leader's timers for snapshots.
#[derive(Clone, Debug, Default)]
pub(crate) struct SnapshotKeeper {
    /// The time when each pending snapshot was first seen with its current progress.
    pending: BTreeMap<(SnapshotId, u32), Time>,
    /// The time when each nameless origin was first seen without a clone.
    unused: BTreeMap<SnapshotId, Time>,
    reclaimer: Reclaimer,
    next_cleanup: Time,
}

impl SnapshotKeeper {
    pub fn plan(&mut self, now: Time, map: &ClusterMap, decision: &mut Decision) {
        let commands = &mut decision.commands;
        commands.extend(self.abandoned(now, map).into_iter().map(SingleCommand::Snapshot));
        if now >= self.next_cleanup {
            self.next_cleanup = now + CLEANUP_INTERVAL;
            commands.extend(self.unused_origins(now, map).map(SingleCommand::Snapshot));
            let expired = map.bin.iter().filter(|(_, entry)| entry.seconds_left(map.uptime) == 0);
            commands.extend(
                expired
                    .take(MAX_DELETIONS)
                    .map(|(entry, _)| SingleCommand::Bin(BinCommand::Delete { entry: *entry })),
            );
            decision.reclaimed = self.reclaimer.plan(now, map);
            commands.extend(decision.reclaimed.iter().map(|(command, _)| command.clone()));
        }
    }

    /// Aborts the snapshots whose proposer has neither finished them nor reported progress in time.
    fn abandoned(&mut self, now: Time, map: &ClusterMap) -> Vec<SnapshotCommand> {
        let pending = map.lineages.iter().filter_map(|(volume, lineage)| {
            let snapshot = lineage.pending()?;
            Some((SnapshotId { volume: *volume, number: snapshot.number }, snapshot.progress))
        });
        self.pending = first_seen(&self.pending, pending, now);

        let late = self.pending.iter().filter(|((id, _), since)| now.since(**since) >= time_limit(map, *id));
        let snapshots: Vec<SnapshotId> = late.map(|((id, _), _)| *id).collect();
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

fn first_seen<K: Copy + Ord>(
    known: &BTreeMap<K, Time>,
    ids: impl Iterator<Item = K>,
    now: Time,
) -> BTreeMap<K, Time> {
    ids.map(|id| (id, known.get(&id).copied().unwrap_or(now))).collect()
}

/// Returns the time for which a snapshot may be pending without progress.
pub fn time_limit(map: &ClusterMap, id: SnapshotId) -> Duration {
    let generation = map.writers.get(&id.volume).map(|writer| writer.generation);
    if generation < map.snapshot(id).map(|snapshot| snapshot.generation) { HOLD_LIMIT } else { PENDING_LIMIT }
}
