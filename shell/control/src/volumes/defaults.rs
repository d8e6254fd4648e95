//! The pool and the number of copies that a new volume gets unless its request says otherwise.

use holdfast_cluster::{ClusterMap, DEFAULT_POOL};

/// Returns the default number of copies for a volume. Hosts count even while they are down.
pub fn default_copies(map: &ClusterMap) -> u8 {
    map.hosts.len().clamp(1, crate::defaults::COPIES.into()) as u8
}

/// Returns the pool and the copies of a new disk. What the request leaves open follows a `related` disk.
///
/// In the default pool the copies follow the size of the cluster, which may have changed.
pub fn pool_and_copies(
    map: &ClusterMap,
    pool: Option<String>,
    copies: Option<u8>,
    related: Option<(String, u8)>,
) -> (String, u8) {
    match related {
        Some((its_pool, its_copies))
            if its_pool != DEFAULT_POOL && pool.as_ref().is_none_or(|pool| *pool == its_pool) =>
        {
            (its_pool, copies.unwrap_or(its_copies))
        }
        _ => (pool.unwrap_or_else(|| DEFAULT_POOL.into()), copies.unwrap_or_else(|| default_copies(map))),
    }
}
