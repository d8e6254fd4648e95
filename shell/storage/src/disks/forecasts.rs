//! Keeps the recent use of the pools, from which this host predicts when they are full.

use holdfast_api::pools::Pool;
use holdfast_cluster::{ClusterMap, UnixSeconds};
use holdfast_health::SpaceHistory;
use holdfast_host::unix_seconds;
use parking_lot::Mutex;

/// The history of each pool's space, from which the day on which it fills is estimated.
#[derive(Default)]
pub struct PoolForecasts(Mutex<SpaceHistory>);

impl PoolForecasts {
    pub fn sample(&self, now: UnixSeconds, map: &ClusterMap) {
        self.0.lock().sample(now, map);
    }

    pub fn history(&self) -> SpaceHistory {
        self.0.lock().clone()
    }

    /// Sets the time at which each pool will be full.
    pub fn add_to(&self, map: &ClusterMap, pools: &mut [Pool]) {
        let history = self.history();
        for pool in pools {
            pool.full_ms = history.pool_full_at(unix_seconds(), map, &pool.name).map(|at| at.as_millis());
        }
    }
}
