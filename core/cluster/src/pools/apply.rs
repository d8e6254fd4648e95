//! Command handlers for pools.

use crate::apply::{Changed, Outcome, check_limit, check_name};
use crate::{ClusterMap, CommandError, MAX_POOLS, Pool, SingleResult};
use alloc::string::String;

pub(crate) fn create_pool(map: &mut ClusterMap, name: String) -> Outcome {
    check_name("pool", &name)?;
    if map.pools.contains_key(&name) {
        return Err(CommandError::NameTaken { what: "pool".into(), name });
    }
    check_limit("pools", map.pools.len(), MAX_POOLS)?;
    map.pools.insert(name.clone(), Pool { name, reclaim_after_seconds: None });
    Ok((SingleResult::Done, Changed::Yes))
}

pub(crate) fn pause_balancing(map: &mut ClusterMap, pool: String, paused: bool) -> Outcome {
    if !map.pools.contains_key(&pool) {
        return Err(CommandError::NoSuchName { what: "pool".into(), name: pool });
    }
    let changed = if paused { map.paused_pools.insert(pool) } else { map.paused_pools.remove(&pool) };
    Ok((SingleResult::Done, if changed { Changed::Yes } else { Changed::No }))
}

pub(crate) fn set_reclaim(map: &mut ClusterMap, pool: String, after_seconds: Option<u32>) -> Outcome {
    let Some(pool) = map.pools.get_mut(&pool) else {
        return Err(CommandError::NoSuchName { what: "pool".into(), name: pool });
    };
    let before = core::mem::replace(&mut pool.reclaim_after_seconds, after_seconds);
    Ok((SingleResult::Done, if before == after_seconds { Changed::No } else { Changed::Yes }))
}
