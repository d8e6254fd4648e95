//! The queue in which the resyncs of a shard wait, the most urgent first (docs/decisions/0148).
//!
//! A segment first waits for its *turn*, which it keeps until its learners are complete. It counts only against segments
//! that are no more urgent, so it never delays a more urgent one. Segments with a turn then share the transfers and
//! comparisons that may be in flight. Nothing polls: the end of a turn or an operation resumes the next segment.

use crate::Engine;
use crate::io::Outputs;
use alloc::collections::{BTreeMap, BTreeSet};
use holdfast_replication::{ResyncDemand, ResyncShare, ResyncUrgency};
use holdfast_types::{SegmentKey, Time};

/// The segments of a shard whose resyncs wait or run.
#[derive(Default)]
pub(crate) struct ResyncQueue {
    places: BTreeMap<SegmentKey, Place>,
    /// The segments that wait for their turn.
    waiting: BTreeSet<Rank>,
    /// The number of segments that have their turn and are not stuck.
    turns: BTreeMap<ResyncUrgency, usize>,
    /// The segments that have their turn, and wait for an operation of another to end.
    blocked: BTreeSet<Rank>,
    ops_in_flight: usize,
    last_ticket: u64,
    /// True if a waiting or blocked segment may be able to continue.
    pub(crate) is_due: bool,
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
    ticket: u64,
    segment: SegmentKey,
}

impl Place {
    fn rank(&self, segment: SegmentKey) -> Rank {
        Rank { urgency: self.demand.urgency, ticket: self.ticket, segment }
    }
}

impl ResyncQueue {
    /// Returns the share of a segment, if at most `max_ops` operations may be in flight.
    pub(crate) fn share(&self, segment: SegmentKey, max_ops: usize) -> ResyncShare {
        let Some(place) = self.places.get(&segment).filter(|place| place.has_turn) else {
            return ResyncShare { has_turn: false, other_ops: self.ops_in_flight };
        };

        let ahead = self.blocked.range(..place.rank(segment)).take(max_ops).count();
        ResyncShare { has_turn: true, other_ops: self.ops_in_flight - place.ops_in_flight + ahead }
    }

    /// Records the state of a segment after a call of its owner. Without a demand, it leaves the queue.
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

    /// Gives the first waiting segment its turn, unless `max_turns` segments that are as urgent have theirs.
    fn grant_turn(&mut self, max_turns: usize) -> Option<SegmentKey> {
        let Rank { urgency, segment, .. } = *self.waiting.first()?;
        let taken: usize = self.turns.range(..=urgency).map(|(_, count)| count).sum();
        if taken >= max_turns {
            return None;
        }

        let place = self.remove(segment)?;
        self.insert(segment, Place { has_turn: true, ..place });
        Some(segment)
    }

    fn insert(&mut self, segment: SegmentKey, place: Place) {
        self.places.insert(segment, place);
        self.ops_in_flight += place.ops_in_flight;
        if !place.has_turn {
            self.waiting.insert(place.rank(segment));
            return;
        }

        *self.turns.entry(place.demand.urgency).or_default() += usize::from(!place.demand.is_stuck);
        self.blocked.extend(place.demand.is_blocked.then_some(place.rank(segment)));
    }

    fn remove(&mut self, segment: SegmentKey) -> Option<Place> {
        let place = self.places.remove(&segment)?;
        self.ops_in_flight -= place.ops_in_flight;
        self.waiting.remove(&place.rank(segment));
        self.blocked.remove(&place.rank(segment));
        if place.has_turn && !place.demand.is_stuck {
            self.turns.entry(place.demand.urgency).and_modify(|count| *count -= 1);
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

            // If the first can start an operation or must pause, its place changes and the next round follows.
            if let Some(first) = self.copies.resyncs.blocked.first().copied() {
                self.with_owner(now, first.segment, out, |owner, o| owner.resume_resyncs(now, o));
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
        ResyncDemand { urgency, is_stuck: false, is_blocked: false }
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
        assert_eq!([0, 1].map(|index| queue.share(key(index), 4).other_ops), [1, 3]);
    }
}
