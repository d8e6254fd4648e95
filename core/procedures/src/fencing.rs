//! Logs fences in all segments of a volume (replication.md H13, W2). Sessions, reservations, snapshots and migrations
//! share this step.
//!
//! Each owner gets one request for many segments, and paces them itself (docs/design/clients.md#fences). It soon answers with
//! those that are committed, and is asked again for the rest.

use crate::{Context, Order};
use alloc::{collections::BTreeMap, vec::Vec};
use core::task::{Poll, ready};
use holdfast_cluster::{ClusterMap, FenceTarget};
use holdfast_types::{Duration, HostId, SegmentKey, Time, VolumeId};

/// Maximum number of segments in a request. It bounds the size of the message, and the work of repeating it.
const MAX_SEGMENTS_PER_REQUEST: usize = 8192;
/// Maximum number of targets that are fenced at a time. An initiator that reconnects throughout a long outage can
/// leave hundreds of sessions, and the work for each answer grows with the open requests.
const MAX_TARGETS_AT_ONCE: usize = 32;

/// The fences of one volume that are not committed yet.
pub(crate) struct Fences {
    targets: Vec<FenceTarget>,
    /// The segments that each owner is asked for. No list is empty.
    groups: BTreeMap<Group, Vec<SegmentKey>>,
    committed: usize,
    /// The time of the start, or of the last answer that reported a committed fence.
    last_progress: Option<Time>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Group {
    /// The position in `Fences::targets`.
    target: usize,
    owner: HostId,
}

impl Fences {
    pub(crate) fn of_volume(map: &ClusterMap, volume: VolumeId, targets: &[FenceTarget]) -> Self {
        let mut fences =
            Self { targets: targets.to_vec(), groups: BTreeMap::new(), committed: 0, last_progress: None };
        for target in 0..targets.len() {
            fences.assign(map, target, map.segments_of(volume).map(|info| info.key));
        }
        fences
    }

    /// Waits until every fence is committed, or its segment is deleted.
    pub(crate) fn advance<A: Clone + PartialEq>(&mut self, cx: &mut Context<'_, A>) -> Poll<()> {
        self.last_progress.get_or_insert(cx.now);

        let mut due = self.due_groups();
        while let Some(group) = due.pop() {
            if let Poll::Ready(rest) = self.ask(cx, group) {
                self.assign(cx.map, group.target, rest);
                due = self.due_groups();
            }
        }

        if self.groups.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    }

    /// Returns true if no fence was committed for `limit`. Otherwise sets the timer.
    pub(crate) fn is_stuck<A: Clone + PartialEq>(&self, cx: &mut Context<'_, A>, limit: Duration) -> bool {
        self.last_progress.is_some_and(|at| cx.has_passed(at + limit))
    }

    pub(crate) fn committed(&self) -> usize {
        self.committed
    }

    pub(crate) fn uncommitted(&self) -> usize {
        self.groups.values().map(Vec::len).sum()
    }

    /// Returns the groups of the first targets that are not fenced yet.
    fn due_groups(&self) -> Vec<Group> {
        let first = self.groups.first_key_value().map_or(0, |(group, _)| group.target);
        self.groups.keys().copied().take_while(|group| group.target < first + MAX_TARGETS_AT_ONCE).collect()
    }

    /// Adds each segment that still exists to the group of its owner.
    fn assign(&mut self, map: &ClusterMap, target: usize, segments: impl IntoIterator<Item = SegmentKey>) {
        for segment in segments {
            if let Some(owner) = owner_of(map, segment) {
                self.groups.entry(Group { target, owner }).or_default().push(segment);
            }
        }
    }

    /// Asks an owner until some fences are committed. Then removes the group, and returns its other segments.
    fn ask<A: Clone + PartialEq>(&mut self, cx: &mut Context<'_, A>, group: Group) -> Poll<Vec<SegmentKey>> {
        let segments = &self.groups[&group];
        let owner = group.owner;
        let target = self.targets[group.target];

        // Watch only the owner of the first segment. That segment must be fenced anyway, so a new owner of a later segment
        // can be found afterwards.
        let mut committed = Vec::new();
        if owner_of(cx.map, segments[0]) == Some(owner) {
            let asked = &segments[..segments.len().min(MAX_SEGMENTS_PER_REQUEST)];
            let order = |reply| Order::Fence { owner, target, segments: asked.to_vec(), reply };
            committed = ready!(cx.ask_until(order, |indexes| (!indexes.is_empty()).then_some(indexes)));
            committed.sort_unstable();

            self.committed += committed.len();
            self.last_progress = Some(cx.now);
        }

        let mut rest = self.groups.remove(&group).unwrap_or_default();
        rest.retain(|key| committed.binary_search(&key.segment.index).is_err());
        Poll::Ready(rest)
    }
}

/// Returns the segment's owner, or `None` for a deleted segment.
fn owner_of(map: &ClusterMap, segment: SegmentKey) -> Option<HostId> {
    let info = map.segments.get(&segment.segment).filter(|info| info.key == segment)?;
    Some(info.granted.owner)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{HOST, VOLUME, cluster};
    use crate::{Output, Procedure, Running};
    use holdfast_types::{GatewayId, ProcessIncarnation, SessionId};

    impl Procedure for Fences {
        type Action = ();
        type Outcome = usize;

        fn advance(&mut self, cx: &mut Context<'_, ()>) -> Poll<usize> {
            Fences::advance(self, cx).map(|()| self.committed())
        }
    }

    #[test]
    fn a_thousand_sessions_are_fenced_with_few_open_requests() {
        let map = cluster();
        let gateway = GatewayId { host: HOST, incarnation: ProcessIncarnation(1) };
        let targets: Vec<_> = (0..1000).map(|id| FenceTarget { gateway, session: SessionId(id) }).collect();
        let mut running = Running::new(Fences::of_volume(&map, VOLUME, &targets));

        let mut open = Vec::new();
        let mut outcome = running.handle(Time(0), &map, None, &mut open);
        while outcome.is_none() {
            assert!(open.len() <= MAX_TARGETS_AT_ONCE, "{} requests are open", open.len());
            let Some(Output::Start(_, Order::Fence { reply, .. })) = open.pop() else { panic!("{open:?}") };
            outcome = running.handle(Time(0), &map, Some(reply.with(alloc::vec![0])), &mut open);
        }

        assert_eq!(outcome, Some(targets.len()));
    }
}
