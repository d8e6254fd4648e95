//! Finds out when a guest is ready for the VMs that start after it (docs/design/failover.md#start-order).

use crate::Action;
use holdfast_cluster::{ClusterMap, Readiness, StartGraph, Vm};
use holdfast_types::{Duration, Time};

/// The times at which this daemon first saw the signs of a guest's readiness.
#[derive(Debug, Default)]
pub(crate) struct Signs {
    ran: Option<Time>,
    pub answered: Option<Time>,
}

impl Signs {
    /// Returns the next action for the start order. Call it only while the guest runs.
    pub fn action(&mut self, now: Time, map: &ClusterMap, graph: &StartGraph, vm: &Vm) -> Option<Action> {
        let ran = *self.ran.get_or_insert(now);
        let progress = &vm.start_progress;
        let stamp @ (_, daemon) = map.readiness_stamp(vm.run?)?;
        if progress.wait.is_some() {
            return Some(Action::ReportSurvived);
        }
        if graph.followers(vm).is_empty() || progress.ready == Some(stamp) {
            return None;
        }
        let since = match (vm.start_order.ready, self.answered) {
            // The guest has stayed ready through a migration or a restart of the daemon.
            _ if progress.ready.is_some() => return Some(Action::ReportReady(daemon)),
            (Readiness::Running, _) => ran,
            (Readiness::Agent, Some(answered)) => answered,
            (Readiness::Agent, None) => return Some(Action::PingAgent),
        };
        let delay = Duration::from_secs(vm.start_order.ready_delay_seconds.into());
        (now >= since + delay).then_some(Action::ReportReady(daemon))
    }
}
