//! Paces the moves that no fault forces: misplaced copies, balancing, and the evacuation of failing disks
//! (docs/design/copies.md#balancing).

use crate::stays::Stays;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use holdfast_cluster::{
    ClusterMap, CopyKey, Disk, DiskCommand, Replacement, SingleCommand, Slots, start_balancing,
    start_localizing, start_spreading,
};
use holdfast_types::{DiskId, Duration, SegmentKey, Time};

/// Pause between two rounds of balancing. Disks report their new usage in this time.
pub const BALANCE_PAUSE: Duration = Duration::from_secs(10);
/// Interval at which misplaced copies take the slots that have become free. A search may read every segment's summary.
const REFILL_INTERVAL: Duration = Duration::from_millis(500);
/// Interval between checks whether a failing disk can be evacuated. A check may read many segments.
const FAILING_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The state of the rounds in which pools are balanced.
#[derive(Clone, Debug, Default)]
pub(crate) struct Balancer {
    /// Segments with a copy that is moving, or whose old copy is not freed yet.
    moving: BTreeSet<SegmentKey>,
    /// Segments whose move may be stuck. No round waits for them.
    overdue: BTreeSet<SegmentKey>,
    /// The time when the last round ended. `None` before the first map.
    idle_since: Option<Time>,
    /// The time of the next search for misplaced copies, while some are moving.
    next_refill: Option<Time>,
    turn: u64,
    stays: Stays,
}

impl Balancer {
    pub fn observe_map(&mut self, now: Time, map: &ClusterMap) {
        if self.is_moving() || self.idle_since.is_none() {
            self.idle_since = Some(now);
        }
        let is_unfreed = |key: &SegmentKey| {
            map.tombstones.get(key).is_some_and(|t| t.copies.iter().any(|copy| map.reachable(copy)))
        };
        self.moving.retain(is_unfreed);
        self.moving.extend(map.balancing.keys().filter_map(|id| Some(map.segments.get(id)?.key)));
    }

    fn is_moving(&self) -> bool {
        !self.moving.is_subset(&self.overdue)
    }

    /// Returns the moves of the next round, if it is due. Pools take turns. Copies follow their VMs only in a round
    /// that balancing does not need. Misplaced copies go before both, and do not wait for the end of their round.
    pub fn plan(
        &mut self,
        now: Time,
        map: &ClusterMap,
        pause: Duration,
        localize_after: Option<Duration>,
        overdue: &BTreeSet<CopyKey>,
    ) -> Vec<Replacement> {
        self.overdue = overdue.iter().map(|(segment, _)| *segment).collect();
        let is_due = !self.is_moving() && self.idle_since.is_some_and(|since| now.since(since) >= pause);
        if !is_due && self.next_refill.is_none_or(|refill| now < refill) {
            return Vec::new();
        }
        if is_due {
            self.idle_since = Some(now);
        }

        self.turn += 1;
        let first = self.turn as usize % map.pools.len().max(1);
        let pools = map.pools.keys().cycle().skip(first).take(map.pools.len());
        let mut slots = Slots::new(map, overdue);
        let mut plans = pools.clone().map(|pool| start_spreading(map, pool, self.turn, &mut slots));
        let moves = plans.find(|moves| !moves.is_empty()).unwrap_or_default();
        self.next_refill = (!is_due || !moves.is_empty()).then(|| now + REFILL_INTERVAL);
        if self.next_refill.is_some() {
            return moves;
        }

        let mut plans = pools.clone().map(|pool| start_balancing(map, pool, self.turn, &mut slots));
        if let Some(moves) = plans.find(|moves| !moves.is_empty()) {
            return moves;
        }
        // An overdue move may still change the fill of its disks.
        let Some(after) = localize_after.filter(|_| self.moving.is_empty()) else { return Vec::new() };
        let vms = self.stays.lasting(now, map, after);
        let mut plans = pools.map(|pool| start_localizing(map, pool, &vms, self.turn, &mut slots));
        plans.find(|moves| !moves.is_empty()).unwrap_or_default()
    }
}

/// The timers that decide when a failing disk is evacuated.
#[derive(Clone, Debug, Default)]
pub(crate) struct FailingDisks {
    slow_since: BTreeMap<DiskId, Time>,
    next_check: Time,
}

impl FailingDisks {
    pub fn observe_map(&mut self, now: Time, map: &ClusterMap) {
        // A host that is down cannot report that its disk has recovered.
        let is_reported = |d: &Disk| map.is_responsive(d.host);
        let slow = map.disks.values().filter(|d| d.slow && is_reported(d) && map.is_slow(d.id));
        self.slow_since = slow.map(|d| (d.id, self.slow_since.get(&d.id).copied().unwrap_or(now))).collect();
    }

    /// Returns the command that evacuates one disk which is damaged, or has been slow for `after`.
    pub fn plan(&mut self, now: Time, map: &ClusterMap, after: Duration) -> Option<SingleCommand> {
        if now < self.next_check {
            return None;
        }
        let damaged = map.disks.keys().filter(|disk| map.symptom(**disk).is_some());
        let slow = self.slow_since.iter().filter(|(_, since)| now.since(**since) >= after);
        let failing = damaged.chain(slow.map(|(disk, _)| disk)).filter_map(|disk| map.disks.get(disk));
        let mut failing = failing.peekable();
        failing.peek()?;
        self.next_check = now + FAILING_CHECK_INTERVAL;
        let disk = failing.find(|disk| map.may_evacuate_failing(disk))?.id;
        Some(SingleCommand::Disk(DiskCommand::EvacuateFailing { disk }))
    }
}
