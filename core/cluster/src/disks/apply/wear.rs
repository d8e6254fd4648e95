//! Command handlers for the evidence that a disk is about to fail, and for its automatic evacuation.

use super::find;
use crate::apply::{Changed, Outcome};
use crate::{ClusterMap, CommandError, DAMAGE_MEMORY_DAYS, SingleResult, Smart, UnixSeconds};
use holdfast_types::{DiskId, ExtentIndex, SegmentId};

pub(crate) fn report_damage(
    map: &mut ClusterMap,
    disk: DiskId,
    place: (SegmentId, ExtentIndex),
    now: UnixSeconds,
) -> Outcome {
    if !map.disks.contains_key(&disk) {
        return Err(CommandError::NoSuchDisk(disk));
    }
    if !map.wants_damage_reports(disk) {
        return Ok((SingleResult::Done, Changed::No));
    }
    let damaged = &mut find(map, disk)?.wear.make_mut().damaged;
    let before = damaged.clone();
    damaged.retain(|_, found| now.0.saturating_sub(found.0) < DAMAGE_MEMORY_DAYS * 24 * 3600);
    damaged.entry(place).or_insert(now);
    Ok((SingleResult::Done, if *damaged == before { Changed::No } else { Changed::Yes }))
}

pub(crate) fn report_smart(map: &mut ClusterMap, disk: DiskId, report: Smart) -> Outcome {
    let wear = &mut find(map, disk)?.wear;
    let Some(report) = report.news_after(wear) else {
        return Ok((SingleResult::Done, Changed::No));
    };
    let wear = wear.make_mut();
    wear.is_kept &= report.warnings.is_subset(&wear.smart.take().unwrap_or_default().warnings);
    wear.smart = Some(report);
    Ok((SingleResult::Done, Changed::Yes))
}

/// Starts the evacuation. Checks the rules again, because an operator may have acted since the leader decided.
pub(crate) fn evacuate(map: &mut ClusterMap, disk: DiskId) -> Outcome {
    let d = map.disks.get(&disk).ok_or(CommandError::NoSuchDisk(disk))?;
    let is_damaged = map.symptom(disk).is_some();
    if !(is_damaged || d.slow) || !map.allows_automatic_evacuation(d) {
        return Ok((SingleResult::Done, Changed::No));
    }
    let d = find(map, disk)?;
    d.wear.make_mut().stayed_slow = !is_damaged;
    d.is_evacuating = true;
    Ok((SingleResult::Done, Changed::Yes))
}
