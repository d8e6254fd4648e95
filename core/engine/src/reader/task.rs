//! The questions that the reader answers, each as a sequence of requests to copies.

use super::layers::{Assembled, LayeredRead, expand};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use bytes::Bytes;
use holdfast_cluster::ClusterMap;
use holdfast_types::{
    BLOCK_BYTES, BlockIndex, BlockRange, DISCARD_EXTENT, EXTENT_BLOCKS, ExtentIndex, HostId, ReplicaRef,
    SEGMENT_BLOCKS, SEGMENT_EXTENTS, SegmentId, SnapshotAnswer, SnapshotId, SnapshotNumber, SnapshotOp,
};

#[derive(Debug)]
pub(super) enum Task {
    Read(LayeredRead),
    Changes(Changes),
    /// A request whose answer is the result.
    Single(SegmentId, SnapshotOp),
    Poll(Poll),
}

/// The wait until all copies of a segment have committed a snapshot's boundary.
#[derive(Debug)]
pub(super) struct Poll {
    segment: SegmentId,
    snapshot: SnapshotNumber,
    /// The hosts that have answered.
    reached: BTreeSet<HostId>,
}

/// The search for the extents in which two snapshots differ.
#[derive(Debug)]
pub(super) struct Changes {
    segment: SegmentId,
    since: SnapshotNumber,
    until: SnapshotNumber,
    /// The extents that the store listed.
    extents: Option<BTreeSet<ExtentIndex>>,
    /// The discard bits of `since`. They are needed because a clone's discard of inherited blocks changes only these bits.
    bits: Option<Vec<Bytes>>,
}

/// The result of a task.
pub(super) enum Done {
    Read(Assembled),
    Query(SnapshotAnswer),
}

impl Task {
    pub fn changes(segment: SegmentId, since: SnapshotNumber, until: SnapshotNumber) -> Task {
        Task::Changes(Changes { segment, since, until, extents: None, bits: None })
    }

    pub fn poll(segment: SegmentId, snapshot: SnapshotNumber) -> Task {
        Task::Poll(Poll { segment, snapshot, reached: BTreeSet::new() })
    }

    /// Returns the result if no copy must be asked for it.
    pub fn finish_from_map(&mut self, map: &ClusterMap) -> Option<Done> {
        match self {
            Task::Read(read) => read.finish_if_lost(map).map(Done::Read),
            Task::Changes(Changes { segment, since, .. }) => {
                let since = SnapshotId { volume: segment.volume, number: *since };
                map.lost_blocks(since, segment.index).filter(|lost| lost.is_final)?;
                Some(Done::Query(SnapshotAnswer::Changed((0..SEGMENT_EXTENTS).map(ExtentIndex).collect())))
            }
            Task::Poll(poll) => {
                let info = map.segments.get(&poll.segment)?;
                let has_it =
                    |copy: &ReplicaRef| info.active.set.contains(copy) && poll.reached.contains(&copy.host);
                let is_done = map.salvageable_copies(info).iter().all(has_it);
                is_done.then(|| Done::Query(SnapshotAnswer::Boundaries(Vec::new())))
            }
            Task::Single(..) => None,
        }
    }

    /// Returns true if an answer of this host can advance the task.
    pub fn needs_answer_of(&self, host: HostId) -> bool {
        !matches!(self, Task::Poll(poll) if poll.reached.contains(&host))
    }

    /// Returns the segment to ask next, and the request.
    pub fn request(&self) -> (SegmentId, SnapshotOp) {
        match self {
            Task::Read(read) => (SegmentId { volume: read.layer.volume, index: read.index }, read.request()),
            Task::Single(segment, op) => (*segment, op.clone()),
            Task::Changes(changes) => (changes.segment, changes.request()),
            // A copy answers for a snapshot only after its boundary (replication.md N6).
            Task::Poll(poll) => {
                let range = BlockRange::new(BlockIndex(0), 1);
                (poll.segment, SnapshotOp::Status { snapshot: poll.snapshot, range })
            }
        }
    }

    /// Returns true if the task reads a snapshot that the map lacks.
    pub fn is_gone(&self, map: &ClusterMap) -> bool {
        let lacks = |volume, number| {
            number != SnapshotNumber::LIVE && map.snapshot(SnapshotId { volume, number }).is_none()
        };
        match self {
            Task::Read(read) => lacks(read.layer.volume, read.layer.number),
            Task::Changes(c) => lacks(c.segment.volume, c.since) || lacks(c.segment.volume, c.until),
            Task::Poll(poll) => lacks(poll.segment.volume, poll.snapshot),
            Task::Single(..) => false,
        }
    }

    /// See [`LayeredRead::restart_if_flattened`].
    pub fn restart_if_flattened(&mut self, map: &ClusterMap) -> bool {
        if let Task::Read(read) = self { read.restart_if_flattened(map) } else { false }
    }

    /// Returns true if `answer` has the kind and the size that the request demands.
    pub fn accepts(&self, answer: &SnapshotAnswer) -> bool {
        let (_, op) = self.request();
        match (&op, answer) {
            (
                SnapshotOp::Read { range, .. } | SnapshotOp::Status { range, .. },
                SnapshotAnswer::Blocks { runs, data },
            ) => {
                let count = |all: bool| runs.iter().filter(|run| all || run.1).map(|run| run.0).sum::<u32>();
                let blocks = if matches!(op, SnapshotOp::Read { .. }) { count(false) as usize } else { 0 };
                count(true) == range.count
                    && data.iter().map(Bytes::len).sum::<usize>() == blocks * BLOCK_BYTES
            }
            (SnapshotOp::Changed { .. }, SnapshotAnswer::Changed(_))
            | (SnapshotOp::Usage, SnapshotAnswer::Usage(_)) => true,
            _ => false,
        }
    }

    /// Takes an answer that the task accepts. Returns `None` if another request is needed.
    pub fn answered(&mut self, from: HostId, answer: SnapshotAnswer, map: &ClusterMap) -> Option<Done> {
        match (self, answer) {
            (Task::Read(read), SnapshotAnswer::Blocks { runs, data }) => {
                read.answered(&runs, data, map).map(Done::Read)
            }
            (Task::Changes(changes), answer) => {
                changes.answered(answer).map(SnapshotAnswer::Changed).map(Done::Query)
            }
            (Task::Poll(poll), _) => {
                poll.reached.insert(from);
                None
            }
            (_, answer) => Some(Done::Query(answer)),
        }
    }
}

impl Changes {
    fn request(&self) -> SnapshotOp {
        let range = BlockRange::new(BlockIndex(0), SEGMENT_BLOCKS).discard_bits();
        match (&self.extents, &self.bits) {
            (None, _) => SnapshotOp::Changed { since: self.since, until: self.until },
            (Some(_), None) => SnapshotOp::Read { snapshot: self.since, range },
            (Some(_), Some(_)) => SnapshotOp::Read { snapshot: self.until, range },
        }
    }

    fn answered(&mut self, answer: SnapshotAnswer) -> Option<Vec<ExtentIndex>> {
        let extents = self.extents.get_or_insert_default();
        match (answer, &self.bits) {
            (SnapshotAnswer::Changed(listed), _) => extents.extend(listed),
            (SnapshotAnswer::Blocks { runs, data }, None) => self.bits = Some(expand(&runs, data)),
            (SnapshotAnswer::Blocks { runs, data }, Some(before)) => {
                let before = before.concat();
                let after = expand(&runs, data).concat();
                let pairs =
                    before.chunks(EXTENT_BLOCKS as usize / 8).zip(after.chunks(EXTENT_BLOCKS as usize / 8));
                extents.extend((0..).zip(pairs).filter(|(_, (a, b))| a != b).map(|(i, _)| ExtentIndex(i)));
                extents.remove(&DISCARD_EXTENT);
            }
            _ => {}
        }
        (!extents.contains(&DISCARD_EXTENT)).then(|| extents.iter().copied().collect())
    }
}
