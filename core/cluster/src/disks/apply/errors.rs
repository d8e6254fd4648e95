//! Command handlers for the failure of a disk, and for its return to service.

use super::{find, find_of_member, set_state, start_next_incarnation, state_by_free_space};
use crate::apply::{Changed, Outcome, set};
use crate::segments::loss::{NO_DISKS, disown, last_copies_on, remaining};
use crate::{ClusterMap, CommandError, DiskState, Format, SingleResult, segments_needing_disk};
use alloc::vec::Vec;
use holdfast_types::{DiskId, DiskIncarnation, SegmentInfo};

pub(crate) fn failed(map: &mut ClusterMap, disk: DiskId, incarnation: DiskIncarnation) -> Outcome {
    let (result, changed) = set_state(map, disk, incarnation, DiskState::Failed)?;
    if changed == Changed::Yes && map.format >= Format::V0_2 {
        find(map, disk)?.errors.may_return = true;
    }
    Ok((result, changed))
}

/// Puts a failed disk into service after it has opened: with its data, or empty if it is lost.
///
/// The other copies may look reachable and yet be gone, as just after a power cut. They never justify emptying a disk that
/// nobody has given up.
pub(super) fn reopened(map: &mut ClusterMap, disk: DiskId, is_outdated: bool) -> Result<(), CommandError> {
    let entry = &map.disks[&disk];
    let keeps_data = !is_outdated && entry.errors.may_return;
    let segments = match map.format >= Format::V0_2 {
        true => segments_needing_disk(map, disk),
        false => last_copies_on(map, entry),
    };
    if !keeps_data && segments > 0 {
        return Err(CommandError::WouldLose { segments });
    }

    if map.format >= Format::V0_2 {
        withdraw_grants(map, disk);
    }
    if !keeps_data {
        start_next_incarnation(map, disk);
        return Ok(());
    }

    let entry = find(map, disk)?;
    entry.state = state_by_free_space(entry);
    entry.wear.make_mut().is_kept = false;
    let errors = &mut entry.errors;
    errors.may_return = false;
    errors.is_unchecked = true;
    errors.returns = errors.returns.saturating_add(1);
    Ok(())
}

/// Makes each segment whose grant lists the disk begin a new epoch. Its owner may rely on records that the disk no
/// longer has (replication.md H4), and a late activation could shrink the in-sync set to an emptied disk.
fn withdraw_grants(map: &mut ClusterMap, disk: DiskId) {
    let on_host = map.segments.on_host(map.disks[&disk].host);
    let granted = on_host.filter(|info| info.granted.set.iter().any(|copy| copy.disk == disk));
    for segment in granted.map(|info| info.key.segment).collect::<Vec<_>>() {
        disown(map, segment, 1);
    }
}

pub(crate) fn take_back(map: &mut ClusterMap, disk: DiskId) -> Outcome {
    let entry = find_of_member(map, disk)?;
    if !entry.is_lost() {
        return Ok((SingleResult::Done, Changed::No));
    }
    entry.errors.may_return = true;
    let copy = entry.copy();

    // A salvage in the first format left no tombstone for a lost copy, whose log may conflict with the segment's.
    // Only a copy that has left S since then has a record of its departure.
    let is_superseded = |info: &SegmentInfo| {
        let set = &info.active.set;
        let is_listed = set.contains(&copy) || info.granted.set.contains(&copy);
        let is_stale = map.departure(info.key.segment, disk).is_some();
        let has_successor = remaining(&map.disks, set, &NO_DISKS).next().is_some();
        info.members.contains(&copy) && !is_listed && !is_stale && has_successor
    };
    let superseded = map.segments.on_host(copy.host).filter(|info| is_superseded(info));
    for segment in superseded.map(|info| info.key).collect::<Vec<_>>() {
        map.add_tombstone(segment, copy);
    }
    Ok((SingleResult::Done, Changed::Yes))
}

pub(crate) fn checked(map: &mut ClusterMap, disk: DiskId, boot_nonce: u64) -> Outcome {
    let entry = find(map, disk)?;
    if entry.boot_nonce != boot_nonce {
        return Err(CommandError::MapChanged);
    }
    set(&mut entry.errors.is_unchecked, false)
}
