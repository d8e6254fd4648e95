//! Command handlers for pools.

use crate::apply::{Changed, Outcome, check_limit, check_name, set};
use crate::{ClusterMap, CommandError, DEFAULT_POOL, MAX_POOLS, ObjectType, Pool, SingleResult};
use alloc::string::String;

pub(crate) fn create_pool(map: &mut ClusterMap, name: String) -> Outcome {
    check_name("pool", &name)?;
    if map.pools.contains_key(&name) {
        return Err(CommandError::NameTaken { what: ObjectType::Pool, name });
    }
    check_limit("pools", map.pools.len(), MAX_POOLS)?;
    map.pools.insert(name.clone(), Pool::new(name));
    Ok((SingleResult::Done, Changed::Yes))
}

pub(crate) fn delete_pool(map: &mut ClusterMap, name: String) -> Outcome {
    find(map, name.clone())?;
    if name == DEFAULT_POOL {
        return Err(CommandError::DefaultPool);
    }
    // Hidden volumes count too, because the bin or a clone still needs their data.
    if let Some(volume) = map.volumes.values().find(|volume| volume.pool == name) {
        return Err(CommandError::PoolHasVolume { name, volume: volume.name.clone() });
    }
    if let Some(disk) = map.disks.values().find(|disk| disk.pool == name) {
        return Err(CommandError::PoolHasDisk { name, disk: disk.id, host: map.host_name(disk.host) });
    }
    map.pools.remove(&name);
    Ok((SingleResult::Done, Changed::Yes))
}

pub(crate) fn pause_balancing(map: &mut ClusterMap, pool: String, paused: bool) -> Outcome {
    set(&mut find(map, pool)?.is_balancing_paused, paused)
}

pub(crate) fn set_reclaim(map: &mut ClusterMap, pool: String, after_seconds: Option<u32>) -> Outcome {
    set(&mut find(map, pool)?.reclaim_after_seconds, after_seconds)
}

fn find(map: &mut ClusterMap, name: String) -> Result<&mut Pool, CommandError> {
    map.pools.get_mut(&name).ok_or(CommandError::NoSuchName { what: ObjectType::Pool, name })
}
