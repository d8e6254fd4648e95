//! Command handlers for disks that are short of space (decision 0064).

use crate::apply::{Changed, Outcome};
use crate::{ClusterMap, CommandError, MAX_RECLAIMABLE, Reclaimable, SingleResult};
use alloc::vec::Vec;
use holdfast_types::DiskId;

pub(crate) fn report(map: &mut ClusterMap, disk: DiskId, mut items: Vec<Reclaimable>) -> Outcome {
    if !map.disks.contains_key(&disk) {
        return Err(CommandError::NoSuchDisk(disk));
    }
    items.truncate(MAX_RECLAIMABLE);
    if map.reclaimable.get(&disk).map_or(&[][..], Vec::as_slice) == items {
        return Ok((SingleResult::Done, Changed::No));
    }
    match items.is_empty() {
        true => map.reclaimable.remove(&disk),
        false => map.reclaimable.insert(disk, items),
    };
    Ok((SingleResult::Done, Changed::Yes))
}
