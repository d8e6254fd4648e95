//! Marks nodes as down or up. A node is down if it is silent, and also if it answers but does not serve
//! (docs/decisions/0072).

use crate::Decision;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use holdfast_cluster::{
    ClusterMap, Format, Node, NodeCommand, NodeFault, NodeService, NodeState, ServicePhase, ServiceReport,
    SingleCommand,
};
use holdfast_liveness::Liveness;
use holdfast_types::{Duration, NodeId, ProcessIncarnation, Time, UnixSeconds};

/// Time for which a node's map may stand still behind the leader's. It covers the transfer of a large map.
const OUTDATED_AFTER: Duration = Duration::from_secs(20);

/// The leader's local view of a node, which may be the leader itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeObservation {
    pub liveness: Liveness,
    /// The daemon incarnation in the node's last heartbeat. Zero if no heartbeat was received.
    pub run: ProcessIncarnation,
    /// The latest format that this daemon incarnation supports.
    pub max_format: Format,
    pub service: ServiceReport,
    /// The version of the node's map.
    pub map_version: u64,
    /// See [`crate::MajorityClock::awaited_since`].
    pub awaited_since: Option<Time>,
}

impl NodeObservation {
    /// Returns the observation of a daemon of this build that has no fault.
    pub fn new(liveness: Liveness, run: ProcessIncarnation) -> Self {
        let service = ServiceReport { fault: None, phase: ServicePhase::Stable };
        Self { liveness, run, max_format: Format::KNOWN, service, map_version: u64::MAX, awaited_since: None }
    }
}

/// The leader's memory of the nodes whose maps lag.
#[derive(Clone, Debug, Default)]
pub(crate) struct NodeJudge {
    /// The version at which each map stands, and the time at which it counts as outdated.
    behind: BTreeMap<NodeId, (u64, Time)>,
}

impl NodeJudge {
    /// Gives each lagging node its full time again. A node that is already outdated stays so.
    pub fn restart_timers(&mut self) {
        self.behind.clear();
    }

    pub fn judge(
        &mut self,
        now: Time,
        clock: UnixSeconds,
        map: &ClusterMap,
        seen: &BTreeMap<NodeId, NodeObservation>,
    ) -> Decision {
        let started = map.members().filter(|node| node.incarnation.0 > 0);
        let nodes = Vec::from_iter(started.map(|node| (node, self.service(now, map, node, seen))));
        let liveness = |node: &Node| seen.get(&node.id).map(|it| it.liveness);
        let serves = |(node, service): &&(&Node, NodeService)| {
            liveness(node) != Some(Liveness::Dead) && service.fault.is_none_or(NodeFault::is_minor)
        };
        let most_serve = 2 * nodes.iter().filter(serves).count() > nodes.len();
        let mut decision = Decision::default();
        for (node, service) in nodes {
            let (id, incarnation) = (node.id, node.incarnation);
            if service != node.service {
                decision.commands.push(SingleCommand::Node(NodeCommand::SetService {
                    node: id,
                    incarnation,
                    service,
                }));
            }
            let has_failed = match service.fault {
                Some(NodeFault::CrashLoop | NodeFault::DataThreadStuck | NodeFault::LeaseThreadStuck) => true,
                // A node with these faults still serves its copies. The cluster keeps them if it has few others, or
                // would not restart its VMs.
                Some(NodeFault::ControlThreadStuck | NodeFault::MapOutdated) => {
                    most_serve && clock >= map.disarmed_until
                }
                Some(NodeFault::CannotWrite | NodeFault::WatchdogMissing) | None => false,
            };
            let is_alive = current(node, seen).is_some_and(|it| it.liveness == Liveness::Alive);
            if node.state.is_responsive() && (has_failed || liveness(node) == Some(Liveness::Dead)) {
                decision.down.push(id);
                decision.silent.extend((!has_failed).then_some(id));
                decision.commands.push(SingleCommand::Node(NodeCommand::Down { node: id, incarnation }));
            } else if node.state == NodeState::Down && is_alive && !has_failed {
                decision.up.push(id);
                decision.commands.push(SingleCommand::Node(NodeCommand::Up { node: id, incarnation }));
            }
        }
        decision
    }

    fn service(
        &mut self,
        now: Time,
        map: &ClusterMap,
        node: &Node,
        seen: &BTreeMap<NodeId, NodeObservation>,
    ) -> NodeService {
        let (known, behind) = (node.service, self.behind.remove(&node.id));
        let crash_loop = known.fault.filter(|fault| *fault == NodeFault::CrashLoop);
        if seen.get(&node.id).is_some_and(|it| it.liveness == Liveness::Dead) {
            return NodeService { fault: crash_loop, ..known };
        }
        let Some(NodeObservation { service: report, map_version, .. }) = current(node, seen).copied() else {
            return known;
        };
        let mut outdated = None;
        if map_version < map.version {
            let at = match behind {
                Some((version, at)) if version == map_version => at,
                // A new leader keeps the verdict of the last one.
                None if known.fault == Some(NodeFault::MapOutdated) => now,
                _ => now + OUTDATED_AFTER,
            };
            self.behind.insert(node.id, (map_version, at));
            outdated = (now >= at).then_some(NodeFault::MapOutdated);
        }
        let fault = report.fault.filter(|fault| !fault.is_minor()).or(outdated).or(report.fault);
        match report.phase {
            ServicePhase::Starting => NodeService { fault: crash_loop.or(fault), ..known },
            ServicePhase::Serving => NodeService { fault, failed_starts: 0, ..known },
            ServicePhase::Stable => NodeService { fault, ..NodeService::default() },
        }
    }
}

/// Returns the observation of the node, if it refers to the node's current daemon incarnation.
fn current<'a>(node: &Node, seen: &'a BTreeMap<NodeId, NodeObservation>) -> Option<&'a NodeObservation> {
    seen.get(&node.id).filter(|s| s.run == node.incarnation && s.run.0 > 0)
}

/// Returns the latest format that every node supports. A node without a heartbeat is assumed to run the
/// oldest build.
pub(crate) fn known_to_all(map: &ClusterMap, seen: &BTreeMap<NodeId, NodeObservation>) -> Format {
    let known = map.members().map(|node| current(node, seen).map_or(Format::FIRST, |s| s.max_format));
    known.min().unwrap_or_default()
}
