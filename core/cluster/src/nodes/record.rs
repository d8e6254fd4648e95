//! The record of a node, and the queries about nodes.

use crate::{ClusterMap, DiskState, NewNode, Volume};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{string::String, vec::Vec};
use holdfast_alarm::{GuardSummary, WitnessReport};
use holdfast_types::{Growing, KeyHash, NodeId, ProcessIncarnation, UnixSeconds, write_quorum};
use serde::{Deserialize, Serialize};

/// Number of unexpected reboots within [`QUARANTINE_SECONDS`] that make a host the last choice for VMs.
pub const QUARANTINE_RESETS: usize = 3;
pub const QUARANTINE_SECONDS: u64 = 30 * 60;

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    pub id: NodeId,
    /// The node's name, unique in the cluster.
    pub name: String,
    /// The node's IP address. Never used to identify the node.
    pub address: String,
    /// The current daemon incarnation. Zero before the first start.
    pub incarnation: ProcessIncarnation,
    pub state: NodeState,
    /// Random value that the daemon chose at startup. It identifies a retried `NodeCommand::Started` command.
    pub boot_nonce: u64,
    /// The highest incarnation assigned so far to the daemon or its gateway.
    pub highest_incarnation: u64,
    /// Hash of the node's key. A certificate for this node with any other key is rejected.
    pub key: KeyHash,
    pub service: crate::NodeService,
    /// Number of times that the node has stopped being responsive. It tells two outages apart.
    pub outages: u64,
    /// The rack or room with which the host may fail. Hosts without one count as one domain.
    pub failure_domain: Option<String>,
    /// The time when the node entered maintenance mode, in which it should run no VMs.
    pub maintenance_since: Option<UnixSeconds>,
    /// `None` until the daemon has first reported them.
    pub capabilities: Option<Growing<HostCapabilities>>,
    /// The last summary of the host's guard. `None` if the guard has never run.
    pub guard: Option<Growing<GuardSummary>>,
    /// The node's last report as a witness of other hosts.
    pub witness: Growing<WitnessReport>,
    /// True if the node was expelled. It never becomes responsive again, and only its copies keep it in the map.
    pub is_expelled: bool,
    /// `None` if the host's leases are no longer than the map allows.
    pub former_leases: Option<crate::FormerLeases>,
    /// True from an operator's word that the host is off until the node is heard again.
    pub is_confirmed_off: bool,
    /// The resets that no longer count, because an operator has ended the quarantine.
    pub forgiven_resets: Vec<UnixSeconds>,
}

impl Node {
    /// Returns the record of a node that has never started.
    pub fn new(id: NodeId, NewNode { name, address, key }: NewNode) -> Self {
        Self {
            id,
            name,
            address,
            key,
            incarnation: ProcessIncarnation(0),
            state: NodeState::Down,
            boot_nonce: 0,
            highest_incarnation: 0,
            service: Default::default(),
            outages: 0,
            failure_domain: None,
            maintenance_since: None,
            is_expelled: false,
            former_leases: None,
            is_confirmed_off: false,
            forgiven_resets: Vec::new(),
            capabilities: None,
            guard: None,
            witness: Growing::default(),
        }
    }
}

/// The state of a node according to the control plane.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeState {
    /// The node responds.
    Up,
    /// The node does not respond, does not serve, or has never started.
    Down,
    /// The node responds but is shutting down. It hands over its segments and receives no new ones.
    Stopping,
    /// The node was shut down on request.
    Stopped,
}

impl NodeState {
    /// Returns true if the control plane considers the node responsive.
    pub fn is_responsive(self) -> bool {
        match self {
            NodeState::Up | NodeState::Stopping => true,
            NodeState::Down | NodeState::Stopped => false,
        }
    }
}

/// A host's self-reported resources and features for running VMs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostCapabilities {
    pub cpus: u32,
    pub memory_mib: u32,
    /// The installed QEMU version, which is `unknown` if QEMU does not start. Empty without QEMU.
    pub qemu: String,
    /// True if KVM is available. Otherwise QEMU emulates the CPU.
    pub kvm: bool,
    /// The reason why the host cannot run VMs. Empty if it can.
    pub lacks: String,
    /// The times of the host's unexpected reboots within the last [`QUARANTINE_SECONDS`].
    pub resets: Vec<UnixSeconds>,
    pub cpu: crate::HostCpu,
    /// False in a demo, where emulation is no fault.
    pub expects_kvm: bool,
    /// The IDs of the networks that guests can connect to on this host.
    pub networks: Vec<u64>,
    /// The reason why each other network is unavailable, by its ID.
    pub network_errors: BTreeMap<u64, String>,
    /// True if UEFI firmware for guests is installed.
    pub uefi: bool,
    /// The host's addresses, such as `192.0.2.1/24`. Guests on the built-in network cannot reach their subnets.
    pub addresses: Vec<String>,
}

impl ClusterMap {
    /// Returns the capabilities of a node's host, if it has reported them.
    pub fn host(&self, node: NodeId) -> Option<&Growing<HostCapabilities>> {
        self.nodes.get(&node)?.capabilities.as_ref()
    }

    /// Returns the hosts that have reported their capabilities.
    pub fn hosts(&self) -> impl Iterator<Item = (&NodeId, &Growing<HostCapabilities>)> {
        self.nodes.iter().filter_map(|(id, node)| Some((id, node.capabilities.as_ref()?)))
    }

    pub fn guard(&self, node: NodeId) -> Option<&Growing<GuardSummary>> {
        self.nodes.get(&node)?.guard.as_ref()
    }

    /// Returns the last summary of each guard that has ever run.
    pub fn guards(&self) -> impl Iterator<Item = (&NodeId, &Growing<GuardSummary>)> {
        self.nodes.iter().filter_map(|(id, node)| Some((id, node.guard.as_ref()?)))
    }

    /// Returns true if the node exists, and the control plane considers it responsive.
    pub fn is_responsive(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.state.is_responsive())
    }

    pub fn maintenance_since(&self, node: NodeId) -> Option<UnixSeconds> {
        self.nodes.get(&node)?.maintenance_since
    }

    pub fn is_in_maintenance(&self, node: NodeId) -> bool {
        self.maintenance_since(node).is_some()
    }

    /// Returns the nodes that are in maintenance mode.
    pub fn in_maintenance(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.values().filter(|node| node.maintenance_since.is_some()).map(|node| node.id)
    }

    pub fn node_named(&self, name: &str) -> Option<&Node> {
        self.nodes.values().find(|n| n.name == name)
    }

    /// Returns true if the node is not running and all its disks have failed, as after `holdfast node lost`.
    pub fn is_lost(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|n| !n.state.is_responsive())
            && self.disks_of(node).next().is_some()
            && self.disks_of(node).all(|disk| disk.state == DiskState::Failed)
    }

    /// Returns a volume whose copies cannot leave `node`, because too few other nodes have disks in its pool.
    pub fn volume_needing_node(&self, node: NodeId) -> Option<&Volume> {
        let usable = self.disks.values().filter(|disk| disk.node != node && disk.state != DiskState::Failed);
        let mut others: BTreeMap<&str, BTreeSet<NodeId>> = BTreeMap::new();
        for disk in usable {
            others.entry(&disk.pool).or_default().insert(disk.node);
        }
        self.volumes.values().find(|volume| {
            others.get(volume.pool.as_str()).map_or(0, BTreeSet::len) < usize::from(volume.copies)
                && self.segments.nodes_of_volume(volume.id).any(|holder| holder == node)
        })
    }

    /// Returns a host's name for messages, or its ID if it has left the cluster.
    pub fn host_name(&self, node: NodeId) -> String {
        self.nodes.get(&node).map_or_else(|| alloc::format!("node {node}"), |node| node.name.clone())
    }

    /// Returns the reason why a running node is the last choice for VMs after repeated resets of its host.
    pub fn quarantine_reason(&self, node: NodeId) -> Option<String> {
        let node = self.nodes.get(&node).filter(|n| n.state.is_responsive())?;
        let resets =
            node.capabilities.as_ref()?.resets.iter().filter(|at| !node.forgiven_resets.contains(at)).count();
        (resets >= QUARANTINE_RESETS)
            .then(|| alloc::format!("it was reset {resets} times within {} minutes", QUARANTINE_SECONDS / 60))
    }

    /// Returns true if this ID belonged to a removed node. The ID never becomes valid again.
    pub fn was_removed(&self, node: NodeId) -> bool {
        (1..self.next_node).contains(&node.0) && !self.nodes.contains_key(&node)
    }

    pub fn is_expelled(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|node| node.is_expelled)
    }

    /// Returns true if the node was expelled or removed. Other nodes neither tell it nor believe it anything.
    pub fn is_former_member(&self, node: NodeId) -> bool {
        self.is_expelled(node) || self.was_removed(node)
    }

    /// Returns the nodes that are not expelled.
    pub fn members(&self) -> impl Iterator<Item = &Node> + Clone {
        self.nodes.values().filter(|node| !node.is_expelled)
    }

    /// Returns the number of segments that each node owns.
    pub fn owned_by_node(&self) -> BTreeMap<NodeId, u64> {
        let mut owned = BTreeMap::new();
        for ((node, _), count) in self.segments.count_by_owner() {
            *owned.entry(*node).or_default() += count;
        }
        owned
    }

    /// Returns true if some segment would lose its write quorum without `node`, but has another reachable
    /// in-sync copy. Dropping the node from the in-sync set lets such a segment continue.
    pub fn is_needed(&self, node: NodeId) -> bool {
        self.segments.on_node(node).any(|segment| {
            let set = &segment.active.set;
            let mine = set.iter().any(|r| r.node == node);
            let others = set.iter().filter(|r| r.node != node && self.reachable(r)).count();
            mine && others > 0 && others < write_quorum(set.len())
        })
    }
}
