//! The queue in which the resyncs of a shard wait, the most urgent first (docs/design/copies.md#resyncs).
//!
//! A segment first waits for its *turn*, which it keeps until its learners are complete. It counts only against segments
//! that are no more urgent, so it never delays a more urgent one. Segments with a turn then share the transfers and
//! comparisons that may be in flight. Nothing polls: the end of a turn or an operation resumes the next segment.
//!
//! Among equally urgent segments, the learner disk that has the fewest turns or operations gets the next one.

use crate::Engine;
use crate::io::Outputs;
use alloc::collections::{BTreeMap, BTreeSet};
use holdfast_replication::{ResyncDemand, ResyncShare, ResyncUrgency};
use holdfast_types::{DiskId, SegmentKey, Time};

/// The segments of a shard whose resyncs wait or run.
#[derive(Default)]
pub(crate) struct ResyncQueue {
    places: BTreeMap<SegmentKey, Place>,
    lanes: BTreeMap<DiskId, Lane>,
    /// The number of segments that have their turn and are not stuck.
    turns: BTreeMap<ResyncUrgency, usize>,
    ops_in_flight: BTreeMap<Tier, usize>,
    last_ticket: u64,
    /// True if a waiting or blocked segment may be able to continue.
    pub(crate) is_due: bool,
}

/// The segments whose learners are on one disk.
#[derive(Default, PartialEq, Eq)]
struct Lane {
    /// The segments that wait for their turn.
    waiting: BTreeSet<Rank>,
    /// The segments that have their turn, but wait for another segment's operation to end.
    blocked: BTreeSet<Rank>,
    /// The number of segments that have their turn and are not stuck.
    turns: usize,
    ops_in_flight: usize,
}

/// A priority class of segments. A class does not count the operations of lower classes, because those may last until
/// their timeout. The order agrees with that of [`Rank`], so no blocked segment can continue unless the first one can.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Tier {
    WritesWait,
    Usual,
    Stuck,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct Place {
    /// A number that orders segments of equal urgency by their arrival.
    ticket: u64,
    demand: ResyncDemand,
    has_turn: bool,
    ops_in_flight: usize,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    urgency: ResyncUrgency,
    is_stuck: bool,
    /// The turns or operations that the learner's disk has already. It is zero within a [`Lane`].
    load: usize,
    ticket: u64,
    segment: SegmentKey,
}

impl Rank {
    fn with_load(self, load: usize) -> Self {
        Self { load, ..self }
    }
}

impl Place {
    fn rank(&self, segment: SegmentKey) -> Rank {
        let ResyncDemand { urgency, is_stuck, .. } = self.demand;
        Rank { urgency, is_stuck, load: 0, ticket: self.ticket, segment }
    }

    fn tier(&self) -> Tier {
        match self.demand.urgency {
            ResyncUrgency::WritesWait if !self.demand.is_stuck => Tier::WritesWait,
            ResyncUrgency::WritesWait | ResyncUrgency::Copies(_) => Tier::Usual,
            ResyncUrgency::Stuck => Tier::Stuck,
        }
    }

    fn counted_turns(&self) -> usize {
        usize::from(self.has_turn && !self.demand.is_stuck)
    }
}

impl Lane {
    fn blocked_ranks(&self) -> impl Iterator<Item = Rank> {
        self.blocked.iter().map(|rank| rank.with_load(self.ops_in_flight))
    }
}

impl ResyncQueue {
    /// Returns the share of a segment, if at most `max_ops` operations may be in flight.
    pub(crate) fn share(&self, segment: SegmentKey, max_ops: usize) -> ResyncShare {
        let Some(place) = self.places.get(&segment).filter(|place| place.has_turn) else {
            return ResyncShare { has_turn: false, other_ops: self.ops_in_flight.values().sum() };
        };

        let load = self.lanes.get(&place.demand.disk).map_or(0, |lane| lane.ops_in_flight);
        let own = place.rank(segment).with_load(load);
        let ahead =
            self.lanes.values().flat_map(|lane| lane.blocked_ranks().take_while(move |rank| *rank < own));
        let ahead = ahead.take(max_ops).count();

        let in_flight: usize = self.ops_in_flight.range(..=place.tier()).map(|(_, count)| count).sum();
        ResyncShare { has_turn: true, other_ops: in_flight - place.ops_in_flight + ahead }
    }

    /// Records the state of a segment after its owner was called. If `demand` is `None`, removes the segment from the
    /// queue.
    pub(crate) fn update(&mut self, segment: SegmentKey, demand: Option<ResyncDemand>, ops_in_flight: usize) {
        let before = self.places.get(&segment).copied();
        let after = demand.map(|demand| match before {
            Some(before) => Place { demand, ops_in_flight, ..before },
            None => {
                self.last_ticket += 1;
                Place { ticket: self.last_ticket, demand, has_turn: false, ops_in_flight }
            }
        });

        if after != before {
            self.remove(segment);
            after.into_iter().for_each(|place| self.insert(segment, place));
            self.is_due = true;
        }
    }

    /// Gives the first waiting segment its turn, unless `max_turns` segments of at least its urgency already have a turn.
    fn grant_turn(&mut self, max_turns: usize) -> Option<SegmentKey> {
        let firsts = self.lanes.values().filter_map(|lane| Some(lane.waiting.first()?.with_load(lane.turns)));
        let Rank { urgency, segment, .. } = firsts.min()?;
        let taken: usize = self.turns.range(..=urgency).map(|(_, count)| count).sum();
        if taken >= max_turns {
            return None;
        }

        let place = self.remove(segment)?;
        self.insert(segment, Place { has_turn: true, ..place });
        Some(segment)
    }

    /// Returns the segment that gets the next operation.
    fn first_blocked(&self) -> Option<SegmentKey> {
        self.lanes.values().filter_map(|lane| lane.blocked_ranks().next()).min().map(|rank| rank.segment)
    }

    fn insert(&mut self, segment: SegmentKey, place: Place) {
        self.places.insert(segment, place);
        *self.turns.entry(place.demand.urgency).or_default() += place.counted_turns();
        *self.ops_in_flight.entry(place.tier()).or_default() += place.ops_in_flight;

        let lane = self.lanes.entry(place.demand.disk).or_default();
        lane.turns += place.counted_turns();
        lane.ops_in_flight += place.ops_in_flight;
        if !place.has_turn {
            lane.waiting.insert(place.rank(segment));
        } else if place.demand.is_blocked {
            lane.blocked.insert(place.rank(segment));
        }
    }

    fn remove(&mut self, segment: SegmentKey) -> Option<Place> {
        let place = self.places.remove(&segment)?;
        *self.turns.entry(place.demand.urgency).or_default() -= place.counted_turns();
        *self.ops_in_flight.entry(place.tier()).or_default() -= place.ops_in_flight;

        let lane = self.lanes.entry(place.demand.disk).or_default();
        lane.turns -= place.counted_turns();
        lane.ops_in_flight -= place.ops_in_flight;
        lane.waiting.remove(&place.rank(segment));
        lane.blocked.remove(&place.rank(segment));
        if *lane == Lane::default() {
            self.lanes.remove(&place.demand.disk);
        }
        Some(place)
    }
}

impl Engine {
    /// Resumes the segments that may continue, in the order of their ranks.
    pub(crate) fn pump_resyncs(&mut self, now: Time, out: &mut Outputs) {
        while core::mem::take(&mut self.copies.resyncs.is_due) {
            while let Some(segment) = self.copies.resyncs.grant_turn(self.config.owner.resync_ops) {
                self.with_owner(now, segment, out, |owner, o| owner.resume_resyncs(now, o));
            }

            // Resume only the first blocked segment. If it starts an operation or must pause, the queue changes and the
            // loop runs again.
            if let Some(first) = self.copies.resyncs.first_blocked() {
                self.with_owner(now, first, out, |owner, o| owner.resume_resyncs(now, o));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;
    use holdfast_types::{SegmentId, SegmentIncarnation, VolumeId};

    const TURNS: usize = 2;

    fn key(index: u32) -> SegmentKey {
        SegmentKey { segment: SegmentId { volume: VolumeId(1), index }, incarnation: SegmentIncarnation(1) }
    }

    fn demand(urgency: ResyncUrgency) -> ResyncDemand {
        ResyncDemand { urgency, disk: DiskId(1), is_stuck: false, is_blocked: false }
    }

    fn granted(queue: &mut ResyncQueue) -> Vec<u32> {
        core::iter::from_fn(|| queue.grant_turn(TURNS)).map(|key| key.segment.index).collect()
    }

    #[test]
    fn turns_go_to_the_most_urgent_and_neither_less_urgent_nor_stuck_segments_delay_them() {
        let mut queue = ResyncQueue::default();
        for (index, copies) in [(0, 2), (1, 1), (2, 2), (3, 1), (4, 1), (5, 1)] {
            queue.update(key(index), Some(demand(ResyncUrgency::Copies(copies))), 0);
        }
        assert_eq!(granted(&mut queue), [1, 3]);

        queue.update(key(5), Some(demand(ResyncUrgency::WritesWait)), 0);
        assert_eq!(granted(&mut queue), [5]);

        queue.update(key(5), None, 0);
        assert!(granted(&mut queue).is_empty());

        queue.update(key(1), Some(ResyncDemand { is_stuck: true, ..demand(ResyncUrgency::Stuck) }), 0);
        queue.update(key(3), None, 0);
        assert_eq!(granted(&mut queue), [4, 0]);
    }

    #[test]
    fn an_operation_that_ends_is_kept_for_a_more_urgent_segment() {
        let mut queue = ResyncQueue::default();
        let usual = demand(ResyncUrgency::Copies(2));
        let urgent = ResyncDemand { is_blocked: true, ..demand(ResyncUrgency::WritesWait) };
        queue.update(key(0), Some(usual), 0);
        queue.update(key(1), Some(urgent), 0);
        assert_eq!(granted(&mut queue), [1, 0]);

        queue.update(key(0), Some(usual), 3);
        assert_eq!([0, 1].map(|index| queue.share(key(index), 4).other_ops), [1, 0]);
    }

    #[test]
    fn a_disk_with_a_backlog_shares_the_turns_and_the_operations() {
        let mut queue = ResyncQueue::default();
        let slow = ResyncDemand { is_blocked: true, ..demand(ResyncUrgency::Copies(2)) };
        let fast = ResyncDemand { disk: DiskId(2), ..slow };
        for index in 0..4 {
            queue.update(key(index), Some(slow), 0);
        }
        assert_eq!(granted(&mut queue), [0, 1]);

        queue.update(key(4), Some(fast), 0);
        queue.update(key(0), None, 0);
        assert_eq!(granted(&mut queue), [4]);

        queue.update(key(1), Some(slow), 3);
        assert_eq!(queue.first_blocked(), Some(key(4)));
        assert_eq!([1, 4].map(|index| queue.share(key(index), 4).other_ops), [1, 3]);
    }

    #[test]
    fn the_operations_of_stuck_resyncs_delay_no_other() {
        let mut queue = ResyncQueue::default();
        let stuck = ResyncDemand { is_stuck: true, ..demand(ResyncUrgency::Stuck) };
        queue.update(key(0), Some(demand(ResyncUrgency::WritesWait)), 1);
        queue.update(key(1), Some(demand(ResyncUrgency::Copies(2))), 2);
        queue.update(key(2), Some(stuck), 0);
        queue.update(key(3), Some(stuck), 4);
        assert_eq!(core::iter::from_fn(|| queue.grant_turn(4)).count(), 4);

        assert_eq!([0, 1, 2, 3].map(|index| queue.share(key(index), 4).other_ops), [0, 1, 7, 3]);
    }
}
