//! Machines of a host that is cut off. Others may have started them anew by then. The storage takes nothing more from these here; but their
//! guests would still be seen on the network, two of each. So they are paused before that can be, and go on if nobody did.

use super::Shared;
use holdfast_cluster::ClusterMap;
use holdfast_director::ha::may_run_elsewhere;
use holdfast_director::vms::TAKEOVER_AFTER;
use holdfast_types::VmId;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// A node that was not heard for so long is out of reach.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(2);
/// Short losses pause nothing.
const PAUSE_GRACE: Duration = Duration::from_secs(3);

/// Since when each machine may have been lost.
#[derive(Default)]
pub struct IsolationTracker(Mutex<BTreeMap<VmId, Instant>>);

impl IsolationTracker {
    /// The machines of this host that are not to run now.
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
