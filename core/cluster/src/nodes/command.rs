//! The commands for nodes.

use super::leases;
use crate::access::apply::tokens;
use crate::apply::{Outcome, set};
use crate::segments::apply::lost;
use crate::{ClusterMap, HostCapabilities, NodeService, TokenHash, nodes};
use alloc::string::String;
use holdfast_alarm::{GuardSummary, WitnessReport};
use holdfast_types::{Growing, KeyHash, NodeId, ProcessIncarnation, UnixSeconds};
use serde::{Deserialize, Serialize};

/// A node to be admitted to the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewNode {
    pub name: String,
    pub address: String,
    pub key: KeyHash,
}

/// A change to nodes. The order of variants is part of the log format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeCommand {
    /// Admits a node without a token. A retry with the same name, address and key gets the same node. Returns
    /// `Node`.
    Add(NewNode),
    /// Admits a node with a join token. Until the node first starts, a retry with the same name and address
    /// gets the same node. A retried join may present a new key. Returns `Node`.
    Join { hash: TokenHash, now: UnixSeconds, node: NewNode },
    /// Registers a new daemon incarnation. A retry with the same nonce gets the same incarnation. Returns
    /// `Incarnation`.
    Started { node: NodeId, boot_nonce: u64, address: String },
    /// Assigns a new incarnation to a node's gateway after the previous one was fenced. Returns
    /// `Incarnation`.
    GatewayRenewed { node: NodeId, incarnation: ProcessIncarnation },
    /// Reports that this daemon incarnation is unresponsive or is about to exit.
    Down { node: NodeId, incarnation: ProcessIncarnation },
    /// Reports that this daemon incarnation responds again.
    Up { node: NodeId, incarnation: ProcessIncarnation },
    /// Reports that this daemon incarnation is shutting down.
    Stopping { node: NodeId, incarnation: ProcessIncarnation },
    /// Records the leader's verdict on this daemon incarnation.
    SetService { node: NodeId, incarnation: ProcessIncarnation, service: NodeService },
    /// Reports a host's capabilities for running VMs.
    SetCapabilities { node: NodeId, facts: Growing<HostCapabilities> },
    /// Changes a node's name. Everything else refers to a node by its ID.
    Rename { node: NodeId, name: String },
    /// Puts a node into a failure domain. `None` takes it out.
    SetFailureDomain { node: NodeId, name: Option<String> },
    /// Turns maintenance mode on or off. A node in maintenance should run no VMs.
    SetMaintenance { node: NodeId, on: bool, now: UnixSeconds },
    /// Replaces the summary of a host's guard.
    ReportGuard { node: NodeId, summary: Growing<GuardSummary> },
    /// Replaces a node's report as a witness of other hosts.
    ReportWitness { node: NodeId, report: Growing<WitnessReport> },
    /// Declares a node permanently lost and marks its disks as failed. Fails while the node responds. Without
    /// `accept_loss`, also fails if a segment would keep too few in-sync copies. A retry succeeds.
    Lost { node: NodeId, accept_loss: bool },
    /// Removes a node permanently. Fails while the node responds or its disks hold copies. A retry succeeds.
    Remove { node: NodeId },
    /// Revokes a node's key, whether it responds or not, and fails its disks as `Lost` does. Also revokes every token
    /// that can change the cluster. A retry succeeds.
    Expel { node: NodeId, accept_loss: bool, now: UnixSeconds },
    /// Reports that the node's watchdog has no longer leases than this version of the map allows.
    ConfirmLeases { node: NodeId, map_version: u64 },
    /// Records an operator's word that the host is off, so that its VMs need not wait. Fails while the node responds.
    ConfirmOff { node: NodeId },
    /// Lets the host's resets so far count no more.
    EndQuarantine { node: NodeId },
    /// Sets the CPU baselines to the best that all hosts can run now.
    UpdateCpuBaselines,
}

impl NodeCommand {
    pub(crate) fn apply(self, map: &mut ClusterMap) -> Outcome {
        match self {
            Self::Add(node) => nodes::add(map, node),
            Self::Join { hash, now, node } => tokens::spend(map, hash, now, node),
            Self::Started { node, boot_nonce, address } => {
                leases::shortening(map, .., ClusterMap::allows_endless_lease, |map| {
                    nodes::started(map, node, boot_nonce, address)
                })
            }
            Self::GatewayRenewed { node, incarnation } => nodes::gateway_renewed(map, node, incarnation),
            Self::Down { node, incarnation } => nodes::down(map, node, incarnation),
            Self::Up { node, incarnation } => nodes::up(map, node, incarnation),
            Self::Stopping { node, incarnation } => nodes::stopping(map, node, incarnation),
            Self::SetService { node, incarnation, service } => {
                nodes::set_service(map, node, incarnation, service)
            }
            Self::SetCapabilities { node, facts } => {
                set(&mut nodes::find(map, node)?.capabilities, Some(facts))
            }
            Self::Rename { node, name } => nodes::rename(map, node, name),
            Self::SetFailureDomain { node, name } => nodes::set_failure_domain(map, node, name),
            Self::SetMaintenance { node, on, now } => nodes::maintain(map, node, on, now),
            Self::ReportGuard { node, summary } => set(&mut nodes::find(map, node)?.guard, Some(summary)),
            Self::ReportWitness { node, report } => set(&mut nodes::find(map, node)?.witness, report),
            Self::Lost { node, accept_loss } => {
                leases::shortening(map, .., leases::may_run_on, |map| lost::node(map, node, accept_loss))
            }
            Self::Expel { node, accept_loss, now } => {
                leases::shortening(map, .., leases::may_run_on, |map| {
                    nodes::expel::expel(map, node, accept_loss, now)
                })
            }
            Self::ConfirmLeases { node, map_version } => leases::confirm(map, node, map_version),
            Self::ConfirmOff { node } => leases::confirm_off(map, node),
            Self::EndQuarantine { node } => {
                let resets = map.host(node).map(|host| host.resets.clone()).unwrap_or_default();
                set(&mut nodes::find(map, node)?.forgiven_resets, resets)
            }
            Self::UpdateCpuBaselines => {
                let common = map.common_cpus();
                set(&mut map.cpu_baselines, common)
            }
            Self::Remove { node } => nodes::remove(map, node),
        }
    }
}
