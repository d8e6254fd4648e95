//! Command handlers for copies that differ. See [`crate::segments::differences`].

use super::members::{DONE, REPEATED, at_epoch};
use crate::apply::{Changed, Outcome};
use crate::segments::evacuate::is_available;
use crate::volumes::apply::space;
use crate::{ClusterMap, CommandError, Difference, SingleResult};
use alloc::vec::Vec;
use holdfast_types::{
    DiskId, Epoch, Grant, GrantReason, Growing, HostId, ReplicaRef, SegmentCommand, SegmentId, SegmentKey,
    VolumeId,
};

pub(crate) fn report(
    map: &mut ClusterMap,
    segment: SegmentKey,
    expect: Epoch,
    difference: Growing<Difference>,
) -> (SingleResult, Changed) {
    if let Err(result) = at_epoch(map, segment, expect) {
        return (SingleResult::Segment(result), Changed::No);
    }
    // Only a decided report replaces a difference, and only an undecided one. A second undecided report could omit
    // a copy that the earlier check has compared.
    if map
        .differences
        .get(&segment.segment)
        .is_some_and(|known| known.wrong.is_some() || difference.wrong.is_none())
    {
        return REPEATED;
    }
    map.differences.insert(segment.segment, difference);
    DONE
}

pub(crate) fn report_equal(map: &mut ClusterMap, segment: SegmentId, copies: &[ReplicaRef]) -> Outcome {
    let is_refuted = |known: &Growing<Difference>| {
        known.wrong.is_none() && known.copies.iter().all(|copy| copies.contains(copy))
    };
    let is_gone = map.differences.extract_if(segment..=segment, |_, known| is_refuted(known)).count() > 0;
    Ok((SingleResult::Done, if is_gone { Changed::Yes } else { Changed::No }))
}

pub(crate) fn resolve(map: &mut ClusterMap, volume: VolumeId, host: HostId) -> Outcome {
    let name = map.volumes.get(&volume).ok_or(CommandError::NoSuchVolume(volume))?.name.clone();
    if !map.has_difference(volume) {
        return Err(CommandError::CopiesAreEqual { name });
    }
    let mut result = Err(CommandError::NothingToResolve { name, host: map.host_name(host) });
    for info in map.segments_of(volume).cloned().collect::<Vec<_>>() {
        let is_chosen = |copy: &&ReplicaRef| {
            copy.host == host && is_available(map, &info, copy) && info.granted.set.contains(copy)
        };
        let Some(kept) = info.active.set.iter().find(is_chosen) else { continue };
        let Some(difference) = map.differences.get_mut(&info.key.segment) else { continue };
        let others = info.members.iter().map(|member| member.disk).filter(|disk| *disk != kept.disk);
        difference.make_mut().wrong = Some(others.collect());
        settle(map, info.key.segment);
        result = Ok((SingleResult::Done, Changed::Yes));
    }
    result
}

/// Ends a decided difference once its wrong copies have left the in-sync set. They start again empty, and so do the
/// new copies, which may have been built from them.
pub(crate) fn settle(map: &mut ClusterMap, segment: SegmentId) {
    let (Some(difference), Some(info)) = (map.differences.get(&segment), map.segments.get(&segment)) else {
        return;
    };
    let tainted: Vec<_> = info.members.iter().filter(|m| difference.taints(map, info, m)).copied().collect();
    let is_in_set =
        |copy: &ReplicaRef| info.active.set.iter().chain(&info.granted.set).any(|r| r.disk == copy.disk);
    if difference.wrong.is_none() || tainted.iter().any(is_in_set) {
        return;
    }
    let key = info.key;
    for copy in tainted {
        map.add_tombstone(key, copy);
        space::copy_begun(map, segment, copy.disk);
    }
    map.differences.remove(&segment);
}

/// Starts a new epoch if a member was emptied. The owner may have resynced that member just before, and would add it
/// to the in-sync set without its data.
pub(crate) fn copy_emptied(map: &mut ClusterMap, segment: SegmentKey, disk: DiskId) {
    let Some(info) = map.segments.get(&segment.segment) else { return };
    // An owner begins no resync before its activation.
    if info.granted.epoch == info.active.epoch && info.members.iter().any(|member| member.disk == disk) {
        let Grant { epoch: expect, owner, owner_incarnation, set } = info.granted.clone();
        let reason = GrantReason::Takeover;
        // The grant is refused only if the owner could not add a copy either.
        super::apply(map, SegmentCommand::Grant { segment, expect, owner, owner_incarnation, set, reason });
    }
}
