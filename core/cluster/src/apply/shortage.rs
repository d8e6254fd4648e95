//! Command handlers for disks that are short of space (decision 0064).

use super::{Changed, Outcome};
use crate::{ClusterMap, CommandError, MAX_RECLAIMABLE, Reclaimable, SingleResult};
use alloc::{string::String, vec::Vec};
use holdfast_types::DiskId;

pub(super) fn report(map: &mut ClusterMap, disk: DiskId, mut items: Vec<Reclaimable>) -> Outcome {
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

pub(super) fn set_reclaim(map: &mut ClusterMap, pool: String, after_seconds: Option<u32>) -> Outcome {
    let Some(pool) = map.pools.get_mut(&pool) else {
        return Err(CommandError::NoSuchName { what: "pool".into(), name: pool });
    };
    let before = core::mem::replace(&mut pool.reclaim_after_seconds, after_seconds);
    Ok((SingleResult::Done, if before == after_seconds { Changed::No } else { Changed::Yes }))
}
