//! Command handlers for pools.

use crate::apply::{Changed, Outcome, check_limit, check_name, set};
use crate::{ClusterMap, CommandError, MAX_POOLS, Pool, SingleResult};
use alloc::string::String;

pub(crate) fn create_pool(map: &mut ClusterMap, name: String) -> Outcome {
    check_name("pool", &name)?;
    if map.pools.contains_key(&name) {
        return Err(CommandError::NameTaken { what: "pool".into(), name });
    }
    check_limit("pools", map.pools.len(), MAX_POOLS)?;
    map.pools.insert(name.clone(), Pool::new(name));
    Ok((SingleResult::Done, Changed::Yes))
}

pub(crate) fn pause_balancing(map: &mut ClusterMap, pool: String, paused: bool) -> Outcome {
    set(&mut find(map, pool)?.is_balancing_paused, paused)
}

pub(crate) fn set_reclaim(map: &mut ClusterMap, pool: String, after_seconds: Option<u32>) -> Outcome {
    set(&mut find(map, pool)?.reclaim_after_seconds, after_seconds)
}

fn find(map: &mut ClusterMap, name: String) -> Result<&mut Pool, CommandError> {
    map.pools.get_mut(&name).ok_or_else(|| CommandError::NoSuchName { what: "pool".into(), name })
}
