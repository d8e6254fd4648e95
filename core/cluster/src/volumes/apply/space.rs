//! Command handlers for the sizes of copies, and for the space that tasks claim (docs/design/copies.md#space-for-large-jobs).

use crate::apply::{Changed, Outcome};
use crate::snapshots::apply::rollback;
use crate::{ClusterMap, CommandError, SingleResult, SpaceNeed, TaskId, Volume};
use alloc::vec::Vec;
use holdfast_types::{DiskId, SegmentId};

pub(crate) fn report_sizes(map: &mut ClusterMap, sizes: Vec<(SegmentId, u32)>) -> Outcome {
    let mut changed = Changed::No;
    for (segment, extents) in sizes {
        if map.segments.contains_key(&segment)
            && extents != map.copy_extents(segment)
            && let Some(volume) = map.volumes.get_mut(&segment.volume)
        {
            let known = &mut volume.space.make_mut().extents;
            match extents {
                0 => known.remove(&segment.index),
                _ => known.insert(segment.index, extents),
            };
            changed = Changed::Yes;
        }
    }
    Ok((SingleResult::Done, changed))
}

pub(crate) fn claim(map: &mut ClusterMap, task: TaskId, mut need: SpaceNeed) -> Outcome {
    let running =
        map.tasks.get(&task).filter(|task| task.ended.is_none()).ok_or(CommandError::NoSuchTask(task))?;
    if let Some(claim) = &running.claim {
        need.extents.retain(|volume, _| !claim.extents.contains_key(volume));
        if need.extents.is_empty() {
            return Ok((SingleResult::Done, Changed::No));
        }
    }

    if let Some(reason) = map.rehearsal_shortage(task, &need) {
        // A refusal would fail the restore, and count against the backup. The task has only just begun.
        return crate::backups::rehearsal::postpone(map, task, &reason, running.started);
    }
    map.check_space(&need).map_err(|shortage| CommandError::NoSpace(shortage.into()))?;

    // Record the sizes that the segments will reach. The claim then shrinks as their owners report the growth.
    for (&volume, list) in &mut need.extents {
        for (index, extents) in (0..).zip(list).filter(|(_, extents)| **extents > 0) {
            *extents = extents.saturating_add(map.copy_extents(SegmentId { volume, index }));
        }
    }

    if let Some(running) = map.tasks.get_mut(&task) {
        running.make_mut().claim.get_or_insert_default().make_mut().extents.extend(need.extents);
    }
    rollback::task_has_space(map, task);
    Ok((SingleResult::Done, Changed::Yes))
}

/// Records that a member of the segment begins empty, so that it will need the space of a whole copy.
pub(crate) fn copy_begun(map: &mut ClusterMap, segment: SegmentId, disk: DiskId) {
    if let Some(volume) = map.volumes.get_mut(&segment.volume) {
        volume.space.make_mut().new_copies.insert((segment.index, disk));
    }
}

/// Forgets the segment's new copies that are in sync now, or are no members any more.
pub(crate) fn members_changed(map: &mut ClusterMap, segment: SegmentId) {
    let (Some(Volume { space, .. }), Some(info)) =
        (map.volumes.get_mut(&segment.volume), map.segments.get(&segment))
    else {
        return;
    };
    let is_learner =
        |disk: DiskId| info.members.iter().any(|m| m.disk == disk && !info.active.set.contains(m));
    let of_segment = space.new_copies.range((segment.index, DiskId(0))..=(segment.index, DiskId(u128::MAX)));
    for ended in of_segment.filter(|(_, disk)| !is_learner(*disk)).copied().collect::<Vec<_>>() {
        space.make_mut().new_copies.remove(&ended);
    }
}

/// Records that all copies of the segment are empty.
pub(crate) fn forget_size(map: &mut ClusterMap, segment: SegmentId) {
    if let Some(volume) = map.volumes.get_mut(&segment.volume) {
        volume.space.make_mut().extents.remove(&segment.index);
    }
}
