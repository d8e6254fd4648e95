//! Chooses which of the wanted copies start now, and on which disks (docs/design/copies.md#rebuilds).
//!
//! Segments with the fewest copies go first. Among equals, the work is spread so that all disks finish together: the
//! least busy source goes next, and sends to the disk with the least work ahead.

use crate::disks::headroom::{JOURNAL_COPIES_PERCENT, JOURNAL_REBUILD_PERCENT};
use crate::segments::replace::{Targets, admits, first_place, fits};
use crate::segments::slots::{MAX_STARTS, Slots, Urgency, source, working_copies};
use crate::volumes::space::Room;
use crate::{ClusterMap, CopyCommand, Replacement, ReplacementReason, SingleCommand};
use alloc::collections::{BTreeMap, BinaryHeap, VecDeque};
use alloc::vec::Vec;
use core::cmp::Reverse;
use holdfast_placement::replacement;
use holdfast_types::{DiskId, ReplicaRef, SegmentInfo};

/// Maximum number of disks that one plan examines as targets, summed over its searches.
pub(crate) const MAX_EXAMINED: usize = 100_000;

/// A copy that must be replaced, and for which some disk has room.
pub(crate) struct Wanted<'a> {
    pub info: &'a SegmentInfo,
    pub pool: &'a str,
    pub from: ReplicaRef,
    pub reason: ReplacementReason,
}

/// Wanted copies by their source.
type Queues<'a> = BTreeMap<ReplicaRef, VecDeque<Wanted<'a>>>;

struct Scheduler<'a> {
    map: &'a ClusterMap,
    slots: Slots,
    room: Room<'a>,
    pools: BTreeMap<&'a str, Targets>,
    /// The number of wanted copies that each disk has yet to send.
    backlog: BTreeMap<DiskId, usize>,
    examined: usize,
    started: Vec<Replacement>,
}

/// Returns the replacements for which there are slots. `wanted` lists a segment at most once.
pub(crate) fn schedule<'a>(map: &'a ClusterMap, slots: Slots, wanted: Vec<Wanted<'a>>) -> Vec<Replacement> {
    let mut ranks = BTreeMap::<_, Queues>::new();
    let mut backlog = BTreeMap::new();
    for copy in wanted {
        let urgency = Urgency::of(map, copy.info);
        let source = source(copy.info);
        *backlog.entry(source.disk).or_default() += 1;
        let queues = ranks.entry((urgency, working_copies(map, copy.info))).or_default();
        queues.entry(source).or_default().push_back(copy);
    }
    let room = Room::new(map);
    let pools = BTreeMap::new();
    let mut scheduler = Scheduler { map, slots, room, pools, backlog, examined: 0, started: Vec::new() };
    ranks.into_iter().for_each(|((urgency, _), queues)| scheduler.serve(urgency, queues));
    scheduler.started
}

impl<'a> Scheduler<'a> {
    /// Starts copies of equal rank, until their sources are busy or the plan has reached a limit.
    fn serve(&mut self, urgency: Urgency, mut queues: Queues<'a>) {
        let mut turns: BinaryHeap<_> =
            queues.iter().map(|(source, queue)| (Reverse(0), queue.len(), *source)).collect();
        while self.started.len() < MAX_STARTS
            && self.examined < MAX_EXAMINED
            && let Some((Reverse(assumed), _, source)) = turns.pop()
        {
            let (Some(load), Some(queue)) = (self.slots.load(source, urgency), queues.get_mut(&source))
            else {
                continue;
            };
            // A source that is busier than its place in the heap assumed must queue again.
            if load == assumed {
                let Some(copy) = queue.pop_front() else { continue };
                let replacement = self.start(urgency, &copy);
                self.started.extend(replacement);
            }
            turns.push((Reverse(load), queue.len(), source));
        }
    }

    /// Chooses the target disk for a wanted copy, and books the resync. Returns `None` if the copy cannot start now.
    /// `self.slots` limits the resyncs that run at once, and `self.backlog` counts those that wait for each source disk.
    fn start(&mut self, urgency: Urgency, copy: &Wanted<'a>) -> Option<Replacement> {
        let map = self.map;
        let &Wanted { info, pool, from, reason } = copy;

        // Move one copy at a time off a disk without room: the space that it frees may suffice for the next copy.
        if reason == ReplacementReason::NoRoom
            && self.started.iter().any(|other| other.from.disk == from.disk)
        {
            return None;
        }

        let targets = self.pools.entry(pool).or_insert_with(|| Targets::new(map, pool));
        self.examined += targets.disks.len();
        let workload =
            |to: ReplicaRef| Some(self.slots.load(to, urgency)? + self.backlog.get(&to.disk).unwrap_or(&0));
        // A rebuild uses the journal space reserved for snapshots only if no other disk can take the copy.
        let has_choice = reason == ReplacementReason::Evacuating
            || first_place(map, info, &from, targets, &self.room, JOURNAL_COPIES_PERCENT).is_some();
        let journal_percent = if has_choice { JOURNAL_COPIES_PERCENT } else { JOURNAL_REBUILD_PERCENT };
        let roomy = targets.disks.iter().filter(fits(map, info, &self.room, journal_percent));
        let is_urgent = urgency != Urgency::Move;
        let to = replacement(roomy, &from, admits(map, &targets.spread, info, &from), is_urgent, workload)?;

        // Book the resync, so that the later choices of this plan see its slot, its copy and its space.
        self.slots.take(map, info, to).ok()?;
        targets.disks.iter_mut().filter(|disk| disk.replica == to).for_each(|disk| disk.copies += 1);
        self.room.promise(to.disk, map.max_copy_bytes(info.key.segment));
        self.backlog.entry(source(info).disk).and_modify(|count| *count -= 1);

        let segment = info.key;
        let expect = info.granted.epoch;
        let command = SingleCommand::Copy(match reason {
            ReplacementReason::Evacuating => CopyCommand::Move { segment, expect, from, to },
            _ => CopyCommand::Replace { segment, expect, from, to },
        });
        Some(Replacement { command, segment, from, to, reason })
    }
}
