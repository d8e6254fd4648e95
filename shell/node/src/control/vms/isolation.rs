//! Pauses the VMs of an isolated host before other hosts can restart them.
//!
//! The storage layer already rejects I/O from a VM's old process. Without the pause, however, the old and the
//! restarted guest would both be visible on the network. When the isolation ends, a paused VM resumes unless
//! another host has restarted it.

use super::Shared;
use holdfast_cluster::ClusterMap;
use holdfast_director::ha::may_run_elsewhere;
use holdfast_director::vms::TAKEOVER_AFTER;
use holdfast_types::VmId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// Time without a heartbeat after which a node counts as unreachable.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(2);
/// Grace period before a VM is paused, so that short outages have no effect.
const PAUSE_GRACE: Duration = Duration::from_secs(3);

/// The time since which each local VM is at risk of being restarted elsewhere.
#[derive(Default)]
pub struct IsolationTracker(Mutex<BTreeMap<VmId, Instant>>);

impl IsolationTracker {
    /// Updates the tracker and returns the local VMs that must be paused.
    pub(super) fn vms_to_pause(&self, shared: &Shared, map: &ClusterMap) -> BTreeSet<VmId> {
        let heard = shared.heartbeats.last_received();
        let hears =
            |node| heard.get(&node).is_some_and(|at: &tokio::time::Instant| at.elapsed() < HEARTBEAT_TIMEOUT);
        let here = map.vms.values().filter(|vm| vm.run.is_some_and(|run| run.node == shared.node));
        let lost = here.filter(|vm| may_run_elsewhere(map, shared.node, hears, vm)).map(|vm| vm.id);
        let mut since = self.0.lock().unwrap_or_else(|e| e.into_inner());
        *since = lost.map(|vm| (vm, since.get(&vm).copied().unwrap_or_else(Instant::now))).collect();
        since.iter().filter(|(_, since)| since.elapsed() >= PAUSE_GRACE).map(|(vm, _)| *vm).collect()
    }
}

const _: () = assert!(
    HEARTBEAT_TIMEOUT.as_secs() + PAUSE_GRACE.as_secs() + super::RECONCILE_INTERVAL.as_secs()
        < TAKEOVER_AFTER.0 / 1_000_000_000,
    "a machine stands still before another host starts it"
);
