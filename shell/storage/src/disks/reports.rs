//! Reports the health and free space of this host's disks to the control plane, for placement,
//! `holdfast status` and the event log.
//!
//! A disk that hangs, becomes slow or recovers is reported immediately. Free space is reported less often, to
//! keep the Raft log small. A report is sent when a disk becomes full, stops being full, or its free space
//! changes by 1% of its size. The fill of journals, the sizes of owned segments,
//! damaged copies, damaged extents and unreadable
//! blocks are reported too.

use holdfast_cluster::{
    Command, CopyCommand, Disk, DiskCommand, DiskState, FAILING_EXTENTS, MAX_BATCH, SingleCommand,
};
use holdfast_engine::EngineEvent;
use holdfast_engine::route::disks::DiskPhase;
use holdfast_host::{Shared, unix_seconds};
use holdfast_replication::ReplicationEvent;
use holdfast_store::{StoreEvent, Usage};
use holdfast_types::{DiskId, EXTENT_BYTES, ExtentIndex, SegmentId, SnapshotId};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// Interval between polls of the disks.
const POLL_INTERVAL: Duration = Duration::from_secs(2);

/// The findings about disks that are not reported yet.
#[derive(Default)]
pub struct DiskReports {
    /// Notified when a local disk hangs, becomes slow or recovers.
    disk_health_changed: Notify,
    /// Segments in which no copy could read a block, until they are reported to the control plane.
    unreadable: Mutex<BTreeSet<SegmentId>>,
    /// Damaged extents of each disk, until they are reported to the control plane.
    damage: Mutex<BTreeMap<DiskId, BTreeSet<(SegmentId, ExtentIndex)>>>,
}

impl DiskReports {
    pub fn note_health_change(&self) {
        self.disk_health_changed.notify_one();
    }

    pub fn note_unreadable(&self, segment: SegmentId) {
        self.unreadable.lock().insert(segment);
    }
}

/// Reports disk changes. Never returns.
///
/// Each round compares the engine's view of this host's disks with the map, and proposes the differences. It then reports
/// the damage that waits in `pending`, and the state of the copies.
pub async fn report(shared: Arc<Shared>, pending: Arc<DiskReports>) -> anyhow::Result<()> {
    loop {
        let _ = tokio::time::timeout(POLL_INTERVAL, pending.disk_health_changed.notified()).await;
        let Some(status) = shared.data.partial_disk_status().await else { continue };

        // Report sizes first, so that no plan explains the used space by copies that seem smaller than they are.
        for report in status.size_reports {
            try_propose(&shared, Command::Batch(vec![report])).await;
        }

        let map = shared.map();
        for (id, phase, usage) in &status.disks {
            let Some(disk) = map.disks.get(id).filter(|d| in_use(d, *phase)) else { continue };
            let incarnation = disk.incarnation;

            // A disk that is still being opened can be reported only as silent.
            let is_open = *phase != DiskPhase::Opening;
            let is_silent_in_map = disk.state == DiskState::Silent;
            let has_fallen_silent = usage.is_silent && !is_silent_in_map;
            let responds_again = is_open && !usage.is_silent && is_silent_in_map;
            if has_fallen_silent || responds_again {
                let command =
                    Command::Disk(DiskCommand::Silent { disk: *id, incarnation, silent: usage.is_silent });
                try_propose(&shared, command).await;
                continue;
            }

            if !is_open {
                continue;
            }

            if usage.is_slow != disk.slow {
                try_propose(
                    &shared,
                    Command::Disk(DiskCommand::Slow { disk: *id, incarnation, slow: usage.is_slow }),
                )
                .await;
            }

            // Report the journal's fill before the disk's size, because the new size of a grown disk admits larger
            // volumes.
            if let Some(report) = map.journal_report(disk, usage.journal_fill) {
                try_propose(&shared, Command::Disk(report)).await;
            }

            let Some(free) = free_space_to_report(disk, usage) else { continue };
            shared.events.disk_space_changed(disk, free);
            let command =
                Command::Disk(DiskCommand::Free { disk: *id, size: disk.size.max(usage.disk_bytes), free });
            try_propose(&shared, command).await;
        }

        let found = std::mem::take(&mut *pending.unreadable.lock());
        for segment in found {
            report_unreadable(&shared, segment, true).await;
        }
        report_damage(&shared, &pending).await;

        if !status.copy_reports.is_empty() {
            try_propose(&shared, Command::Batch(status.copy_reports.into_iter().take(MAX_BATCH).collect()))
                .await;
        }
    }
}

/// Waits until every disk that answers has replayed its journal.
pub async fn wait_until_opened(shared: &Shared) {
    let is_opening =
        |(_, phase, usage): &(_, DiskPhase, Usage)| *phase == DiskPhase::Opening && !usage.is_silent;
    loop {
        tokio::time::sleep(holdfast_host::RETRY_DELAY).await;
        if shared.data.disk_status().await.is_some_and(|status| !status.disks.iter().any(is_opening)) {
            return;
        }
    }
}

/// Remembers the damaged extent that an event reveals, if any. The disk may belong to another host, because
/// owners repair the blocks of all copies.
pub fn note_damage(pending: &DiskReports, event: &EngineEvent) {
    let (disk, segment, extent) = match event {
        EngineEvent::Replication { segment, event: ReplicationEvent::Healed { replica, block, .. } } => {
            (replica.disk, segment, block.extent())
        }
        EngineEvent::Store { disk, event: StoreEvent::DamagedContent { segment, block } } => {
            (*disk, segment, block.extent())
        }
        EngineEvent::Store {
            disk,
            event:
                StoreEvent::PageDamaged { segment, extent, .. }
                | StoreEvent::PageRecovered { segment, extent, .. },
        } => (*disk, segment, *extent),
        EngineEvent::Store { disk, event: StoreEvent::PagesMissing { segment, extents } } => {
            let Some(first) = extents.first() else { return };
            (*disk, segment, ExtentIndex(first.start))
        }
        _ => return,
    };

    let mut damage = pending.damage.lock();
    let extents = damage.entry(disk).or_default();
    if extents.len() < FAILING_EXTENTS {
        extents.insert((segment.segment, extent));
    }
}

/// Reports the remembered damage. A report that fails is dropped, because a failing disk will have more.
async fn report_damage(shared: &Shared, pending: &DiskReports) {
    let found = std::mem::take(&mut *pending.damage.lock());
    let map = shared.map();
    let now = unix_seconds();
    for (disk, extents) in found {
        if map.wants_damage_reports(disk) {
            let report = |(segment, extent)| {
                SingleCommand::Disk(DiskCommand::ReportDamage { disk, segment, extent, now })
            };
            try_propose(shared, Command::Batch(extents.into_iter().map(report).collect())).await;
        }
    }
}

/// Tells the control plane whether a segment has a block that no copy can read, unless it knows that already.
pub async fn report_unreadable(shared: &Shared, segment: SegmentId, unreadable: bool) {
    let unreadable = unreadable || has_lost_blocks(shared, segment).await;
    if shared.map().unreadable_segments.contains(&segment) != unreadable {
        try_propose(shared, Command::Copy(CopyCommand::ReportUnreadable { segment, unreadable })).await;
    }
}

/// Returns true if the segment has or inherits lost blocks, or if no copy can tell.
async fn has_lost_blocks(shared: &Shared, segment: SegmentId) -> bool {
    let live = SnapshotId::live(segment.volume);
    crate::volumes::losses::lost_ranges(shared, live, segment.index).await.is_none_or(|lost| !lost.is_empty())
}

/// Proposes a disk update without retrying. If the proposal fails, the next poll of the disks proposes their
/// current state.
async fn try_propose(shared: &Shared, command: Command) {
    if let Err(error) = shared.control.propose(command).await {
        tracing::debug!(%error, "cannot report a disk's state to the control plane");
    }
}

fn in_use(disk: &Disk, phase: DiskPhase) -> bool {
    let is_there = match phase {
        DiskPhase::Opened { incarnation, .. } => incarnation == disk.incarnation,
        DiskPhase::Opening => true,
        DiskPhase::Refused => false,
    };
    is_there && (disk.serves() || disk.state == DiskState::Silent)
}

/// Returns the disk's free bytes if they changed enough to be reported, or if the disk was enlarged.
fn free_space_to_report(disk: &Disk, usage: &Usage) -> Option<u64> {
    let free = (usage.extents_for_new_data * EXTENT_BYTES as u64).min(disk.size.max(usage.disk_bytes));
    (usage.disk_bytes > disk.size || disk.should_report_free(free)).then_some(free)
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::{DiskId, DiskIncarnation, HostId};

    fn disk(size: u64, free: u64) -> Disk {
        Disk {
            id: DiskId(1),
            host: HostId(1),
            incarnation: DiskIncarnation(1),
            state: DiskState::Ok,
            size,
            free,
            path: "/d".into(),
            boot_nonce: 1,
            pool: "default".into(),
            slow: false,
            is_evacuating: false,
            wear: Default::default(),
            reclaimable: Default::default(),
            journal: None,
            errors: Default::default(),
            encryption: None,
        }
    }
    fn usage(extents: u64) -> Usage {
        Usage { extents_for_new_data: extents, ..Usage::default() }
    }

    #[test]
    fn free_space_is_reported_on_a_one_percent_change_and_when_full() {
        let mib = EXTENT_BYTES as u64;
        let known = |free: u64| disk(1000 * mib, free * mib);
        assert_eq!(free_space_to_report(&known(500), &usage(500)), None);
        assert_eq!(free_space_to_report(&known(500), &usage(495)), None);
        assert_eq!(free_space_to_report(&known(500), &usage(490)), Some(490 * mib));
        assert_eq!(free_space_to_report(&known(500), &usage(510)), Some(510 * mib));
        assert_eq!(free_space_to_report(&known(5), &usage(0)), Some(0), "full is told at once");
        assert_eq!(free_space_to_report(&known(0), &usage(1)), Some(mib), "and that it is not any more");
        assert_eq!(free_space_to_report(&known(0), &usage(0)), None);
    }
}
