//! Lets owners change the epochs of their segments in turns (docs/design/copies.md#activations).
//!
//! A large volume or the death of a host brings thousands of grants at once. Their messages and journal entries would
//! queue ahead of all writes, and their uncommitted records could fill the journals. Only a window of them is therefore
//! under way, and the volumes take turns. An owner for which a client waits begins without a turn.
//!
//! The drop of a dead host's copies and their return lead to as many grants, so they use the same window.

use crate::Engine;
use crate::io::Outputs;
use alloc::collections::BTreeMap;
use alloc::collections::btree_map::Entry;
use holdfast_cluster::ACTIVATION_WINDOW;
use holdfast_replication::QueuedWork;
use holdfast_types::{Duration, SegmentKey, Time, VolumeId};

/// Time after which an activation leaves the window, because it may be waiting for an absent host.
const TURN: Duration = Duration::from_secs(1);

/// A position in a volume's queue. An owner that is queued again goes behind the others, so that it cannot starve them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    work: QueuedWork,
    ticket: u64,
}

/// The owners that wait for their turn, and those that have it.
#[derive(Debug, Default)]
pub(crate) struct Activations {
    queued: BTreeMap<VolumeId, BTreeMap<Rank, SegmentKey>>,
    ranks: BTreeMap<SegmentKey, Rank>,
    last_ticket: u64,
    /// The end of each current turn.
    turns: BTreeMap<SegmentKey, Time>,
    /// The volume whose segment had the last turn.
    last: VolumeId,
}

impl Activations {
    /// Queues a segment, unless it has a place already.
    pub(crate) fn push(&mut self, segment: SegmentKey, work: QueuedWork) {
        let Entry::Vacant(place) = self.ranks.entry(segment) else { return };
        self.last_ticket += 1;
        let rank = *place.insert(Rank { work, ticket: self.last_ticket });
        self.queued.entry(segment.segment.volume).or_default().insert(rank, segment);
    }

    pub(crate) fn forget(&mut self, segment: SegmentKey) {
        self.turns.remove(&segment);
        self.leave_queue(segment);
    }

    pub(crate) fn leave_queue(&mut self, segment: SegmentKey) {
        let Some(rank) = self.ranks.remove(&segment) else { return };
        let Some(of_volume) = self.queued.get_mut(&segment.segment.volume) else { return };
        of_volume.remove(&rank);
        if of_volume.is_empty() {
            self.queued.remove(&segment.segment.volume);
        }
    }

    pub(crate) fn has_turn(&self, segment: SegmentKey) -> bool {
        self.turns.contains_key(&segment)
    }

    /// Returns the time at which the next turns may begin, if an owner waits for one.
    pub(crate) fn next_timer(&self) -> Option<Time> {
        if self.queued.is_empty() {
            None
        } else if self.has_room() {
            Some(Time(0))
        } else {
            self.turns.values().min().copied()
        }
    }

    fn has_room(&self) -> bool {
        self.turns.len() <= ACTIVATION_WINDOW / 2
    }

    /// Ends the turns that are over, and returns how many new turns may begin. New turns begin together, so that they
    /// share their flushes and their change of the cluster map.
    fn free_turns(&mut self, now: Time, uses_turn: impl Fn(&SegmentKey) -> bool) -> usize {
        if self.queued.is_empty() {
            return 0;
        }
        self.turns.retain(|segment, until| now < *until && uses_turn(segment));
        if self.has_room() { ACTIVATION_WINDOW - self.turns.len() } else { 0 }
    }

    /// Gives a turn to the first segment of the next volume.
    fn next_turn(&mut self, now: Time) -> Option<SegmentKey> {
        let mut later = self.queued.range(VolumeId(self.last.0 + 1)..);
        let (volume, of_volume) = later.next().or(self.queued.first_key_value())?;
        let segment = *of_volume.values().next()?;

        self.last = *volume;
        self.leave_queue(segment);
        self.turns.insert(segment, now + TURN);
        Some(segment)
    }
}

impl Engine {
    /// Starts the turns for which the window has room.
    pub(crate) fn begin_activations(&mut self, now: Time, out: &mut Outputs) {
        let uses_turn = |key: &SegmentKey| self.copies.owners.get(key).is_some_and(|it| it.owner.uses_turn());
        for _ in 0..self.activations.free_turns(now, uses_turn) {
            let Some(segment) = self.activations.next_turn(now) else { break };
            self.with_owner(now, segment, out, |owner, o| owner.begin(now, o));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec::Vec;
    use holdfast_types::SegmentId;

    fn key(volume: u64, index: u32) -> SegmentKey {
        SegmentKey { segment: SegmentId { volume: VolumeId(volume), index }, ..SegmentKey::default() }
    }

    fn begin(activations: &mut Activations, now: Time, are_done: bool) -> Vec<SegmentKey> {
        let count = activations.free_turns(now, |_| !are_done);
        (0..count).map_while(|_| activations.next_turn(now)).collect()
    }

    #[test]
    fn activations_come_first_and_an_owner_that_comes_again_goes_behind_the_others() {
        let mut activations = Activations::default();
        let grant = |copies| QueuedWork::Grant { copies };
        activations.push(key(1, 0), grant(2));
        activations.push(key(1, 1), grant(2));
        assert_eq!(activations.next_turn(Time(0)), Some(key(1, 0)));

        activations.push(key(1, 0), grant(2));
        activations.push(key(1, 1), grant(2));
        activations.push(key(1, 2), grant(1));
        activations.push(key(1, 3), QueuedWork::Activation);
        activations.push(key(1, 4), QueuedWork::Activation);
        activations.leave_queue(key(1, 4));

        assert_eq!(begin(&mut activations, Time(0), false), [3, 2, 1, 0].map(|index| key(1, index)));
    }

    #[test]
    fn a_small_volume_waits_neither_for_a_large_one_nor_for_blocked_segments() {
        let mut activations = Activations::default();
        (0..10_000).for_each(|index| activations.push(key(1, index), QueuedWork::Activation));
        assert_eq!(begin(&mut activations, Time(0), false).len(), ACTIVATION_WINDOW);

        activations.push(key(2, 0), QueuedWork::Activation);
        assert_eq!(begin(&mut activations, Time(1), false), []);
        assert_eq!(begin(&mut activations, Time(1), true)[0], key(2, 0));

        let end = activations.next_timer().expect("owners are waiting");
        assert_eq!(begin(&mut activations, end, false).len(), ACTIVATION_WINDOW);
    }
}
