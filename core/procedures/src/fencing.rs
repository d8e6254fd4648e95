//! Logs fences in many segments (replication.md H13, W2). Sessions, reservations, snapshots and migrations share this step.

use crate::{Context, Order};
use alloc::{collections::VecDeque, vec::Vec};
use core::task::Poll;
use holdfast_cluster::{ClusterMap, FenceTarget};
use holdfast_types::{SegmentKey, VolumeId};

/// Maximum number of concurrent fences in a volume. The limit keeps fencing fast on large volumes without crowding
/// out other requests.
const MAX_CONCURRENT_FENCES: usize = 32;

/// The fences of one volume that are not committed yet.
pub(crate) struct Fences(VecDeque<(SegmentKey, FenceTarget)>);

impl Fences {
    pub(crate) fn new(segments: &[SegmentKey], targets: &[FenceTarget]) -> Self {
        Self(targets.iter().flat_map(|target| segments.iter().map(|segment| (*segment, *target))).collect())
    }

    pub(crate) fn of_volume(map: &ClusterMap, volume: VolumeId, targets: &[FenceTarget]) -> Self {
        Self::new(&Vec::from_iter(map.segments_of(volume).map(|segment| segment.key)), targets)
    }

    /// Waits until every fence is committed.
    pub(crate) fn advance<A: Clone + PartialEq>(&mut self, cx: &mut Context<'_, A>) -> Poll<()> {
        let mut open = 0;
        while open < MAX_CONCURRENT_FENCES
            && let Some(&(segment, target)) = self.0.get(open)
        {
            match fence(cx, segment, target) {
                Poll::Ready(()) => _ = self.0.remove(open),
                Poll::Pending => open += 1,
            }
        }
        if self.0.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    }
}

/// Asks a segment's current owner until the fence is committed or the segment is deleted.
pub(crate) fn fence<A: Clone + PartialEq>(
    cx: &mut Context<'_, A>,
    segment: SegmentKey,
    target: FenceTarget,
) -> Poll<()> {
    let Some(info) = cx.map.segments.get(&segment.segment).filter(|info| info.key == segment) else {
        return Poll::Ready(());
    };
    let owner = info.granted.owner;
    cx.ask_until(|reply| Order::Fence { owner, segment, target, reply }, |is_done| is_done.then_some(()))
}
