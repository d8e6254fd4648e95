//! The cluster as the API shows it: made from the map, from consensus, and from what nodes say of their engines.

use super::Shared;
use crate::config::Ports;
use holdfast_alarm::Problem;
use holdfast_api::cluster::{Cluster, SegmentCounts, Status};
use holdfast_api::token::to_hex;
use holdfast_api::volumes::{CopyState, VolumeUrls};
use holdfast_api::{disks, nodes as api_nodes, pools as api_pools, volumes};
use holdfast_cluster::{ClusterMap, DiskState, NodeState};
use holdfast_health::{Health, health, segment_health};
use holdfast_net::pin::sha256;
use holdfast_types::{NodeId, ReplicaRef, SegmentInfo};
use serde::Serialize;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// A node that was not heard for so long is silent. Ten heartbeats, as for the failure detector.
const SILENT_AFTER: Duration = Duration::from_secs(1);

fn node_state(state: NodeState) -> api_nodes::NodeState {
    match state {
        NodeState::Up => api_nodes::NodeState::Up,
        NodeState::Down => api_nodes::NodeState::Down,
        NodeState::Stopping => api_nodes::NodeState::Stopping,
        NodeState::Stopped => api_nodes::NodeState::Stopped,
    }
}

/// Every node.
pub fn nodes(map: &ClusterMap, leader: Option<NodeId>) -> Vec<api_nodes::Node> {
    map.nodes.values().map(|n| node(map, n, leader)).collect()
}

/// One node.
pub fn node(map: &ClusterMap, node: &holdfast_cluster::Node, leader: Option<NodeId>) -> api_nodes::Node {
    let owned = map.segments.values().filter(|s| s.granted.owner == node.id).count();
    let copies = map.segments.values().flat_map(|s| &s.members).filter(|r| r.node == node.id).count();
    api_nodes::Node {
        id: node.id.0,
        name: node.name.clone(),
        address: node.address.clone(),
        state: node_state(node.state),
        leader: leader == Some(node.id) && node.state.is_responsive(),
        incarnation: node.incarnation.0,
        disks: map.disks_of(node.id).count() as u32,
        owned_segments: owned as u64,
        copies: copies as u64,
        maintenance: map.maintenance.contains_key(&node.id),
    }
}

/// One disk.
pub fn disk(map: &ClusterMap, disk: &holdfast_cluster::Disk) -> disks::Disk {
    let copies = map.segments.values().flat_map(|s| &s.members).filter(|r| r.disk == disk.id).count();
    disks::Disk {
        id: disk.id.to_string(),
        node: disk.node.0,
        path: disk.path.clone(),
        state: match disk.state {
            DiskState::Ok if disk.slow => disks::DiskState::Slow,
            DiskState::Ok => disks::DiskState::Ok,
            DiskState::Full if disk.free == 0 => disks::DiskState::Full,
            DiskState::Full => disks::DiskState::NearlyFull,
            DiskState::Failed => disks::DiskState::Failed,
            DiskState::Missing => disks::DiskState::Missing,
            DiskState::Silent => disks::DiskState::Silent,
        },
        incarnation: disk.incarnation.0,
        pool: disk.pool.clone(),
        size: disk.size,
        free: disk.free,
        copies: copies as u64,
    }
}

/// Every pool.
pub fn pools(map: &ClusterMap) -> Vec<api_pools::Pool> {
    let pool = |name: &String| {
        let disks = || map.disks.values().filter(|d| d.pool == *name);
        let volumes = || map.volumes.values().filter(|v| v.pool == *name);
        api_pools::Pool {
            name: name.clone(),
            disks: disks().count() as u32,
            size: disks().map(|d| d.size).sum(),
            free: disks().map(|d| d.free).sum(),
            promised: volumes().map(|v| v.size * u64::from(v.copies)).sum(),
            volumes: volumes().count() as u32,
        }
    };
    map.pools.keys().map(pool).collect()
}

fn copy_state(map: &ClusterMap, info: &SegmentInfo, copy: &ReplicaRef) -> CopyState {
    let in_set = info.active.set.contains(copy);
    match (in_set, map.reachable(copy)) {
        (true, true) => CopyState::InSync,
        (true, false) => CopyState::Away,
        (false, true) => CopyState::Resyncing,
        (false, false) => CopyState::Behind,
    }
}

/// One segment, without the progress of resyncs.
pub fn segment(map: &ClusterMap, info: &SegmentInfo) -> volumes::Segment {
    let copy = |r: &ReplicaRef| volumes::SegmentCopy {
        node: r.node.0,
        disk: r.disk.to_string(),
        state: copy_state(map, info, r),
        resync: None,
    };
    volumes::Segment {
        index: info.key.segment.index,
        owner: info.granted.owner.0,
        granted_epoch: info.granted.epoch.0,
        active_epoch: info.active.epoch.0,
        copies: info.members.iter().map(copy).collect(),
    }
}

/// One volume.
pub fn volume(map: &ClusterMap, volume: &holdfast_cluster::Volume) -> volumes::Volume {
    let health =
        map.segments_of(volume.id).map(|s| segment_health(map, s, volume.copies)).max().unwrap_or_default();
    volumes::Volume {
        id: volume.id.0,
        name: volume.name.clone(),
        size: volume.size,
        pool: volume.pool.clone(),
        copies: volume.copies,
        health,
        created_ms: volume.created.as_millis(),
        iqn: format!("{}{}", holdfast_iscsi::IQN_PREFIX, volume.name),
        revision: volume_revision(volume),
    }
}

/// Where each node serves a volume. A node on another host serves on that host's loopback.
pub fn urls(map: &ClusterMap, name: &str, ports: Ports) -> Vec<VolumeUrls> {
    let host = |address: &str| {
        let ip = address.parse::<SocketAddr>().map(|a| a.ip()).ok();
        ip.filter(IpAddr::is_loopback).map_or_else(|| "127.0.0.1".to_owned(), |ip| ip.to_string())
    };
    let url = |n: &holdfast_cluster::Node| VolumeUrls {
        node: n.id.0,
        iscsi: format!("iscsi://{}:{}/{}{name}/0", host(&n.address), ports.iscsi, holdfast_iscsi::IQN_PREFIX),
        nbd: format!("nbd://{}:{}/{name}", host(&n.address), ports.nbd),
    };
    map.nodes.values().map(url).collect()
}

/// What a node knows that can reach no majority.
pub struct Connectivity {
    /// For how long it has heard none. None: never in this run.
    pub age: Option<Duration>,
    /// The nodes that it does not hear.
    pub silent: Vec<NodeId>,
    /// How many voters it hears, itself included, of how many.
    pub voters: (usize, usize),
}

/// The map as this node knows it, and, when it hears no majority of the voters any more, in it who is not heard now as
/// away: who is away cannot be recorded then, and that must not make it look well.
pub fn observed_map(shared: &Shared) -> Arc<ClusterMap> {
    let alone = Connectivity::now(shared);
    if alone.lost_majority() { map_with_silent_down(shared, &alone) } else { shared.map() }
}

/// The same for a node that hears no majority.
pub fn map_with_silent_down(shared: &Shared, alone: &Connectivity) -> Arc<ClusterMap> {
    Arc::new(mark_down(&shared.map(), &alone.silent))
}

impl Connectivity {
    /// Whom this node hears now.
    pub fn now(shared: &Shared) -> Self {
        let (map, control) = (shared.map(), shared.control.metrics());
        let heard = shared.heartbeats.last_received();
        let now = Instant::now();
        let hears = |n: &NodeId| {
            *n == shared.node || heard.get(n).is_some_and(|at| now.duration_since(*at) < SILENT_AFTER)
        };
        let silent: Vec<NodeId> = map.nodes.keys().filter(|n| !hears(n)).copied().collect();
        let voters = (control.voters.iter().filter(|n| hears(n)).count(), control.voters.len());
        let age =
            last_majority_contact(&control.voters, shared.node, &heard, now).map(|at| now.duration_since(at));
        Self { age, silent, voters }
    }

    /// Whether this node heard a majority of the voters and does not any more: it need not be asked.
    pub fn lost_majority(&self) -> bool {
        self.age.is_some_and(|age| age >= SILENT_AFTER)
    }
}

fn mark_down(map: &ClusterMap, silent: &[NodeId]) -> ClusterMap {
    let mut map = map.clone();
    for node in silent {
        if let Some(node) = map.nodes.get_mut(node).filter(|n| n.state.is_responsive()) {
            node.state = NodeState::Down;
        }
    }
    map
}

/// When a majority of the voters was heard last.
fn last_majority_contact(
    voters: &[NodeId],
    me: NodeId,
    heard: &BTreeMap<NodeId, Instant>,
    now: Instant,
) -> Option<Instant> {
    let at = |n: &NodeId| if *n == me { Some(now) } else { heard.get(n).copied() };
    let mut times: Vec<Instant> = voters.iter().filter_map(at).collect();
    times.sort_unstable_by(|a, b| b.cmp(a));
    times.get(voters.len() / 2).copied()
}

/// The cluster itself. `alone`: this node can reach no majority.
pub fn cluster_summary(
    map: &ClusterMap,
    leader: Option<NodeId>,
    alone: Option<&Connectivity>,
    answered_by: NodeId,
    problems: Vec<Problem>,
) -> Cluster {
    Cluster {
        cluster: map.cluster.to_string(),
        name: map.name.clone(),
        answered_by: answered_by.0,
        version: env!("CARGO_PKG_VERSION").into(),
        leader: leader.filter(|_| alone.is_none()).map(|n| n.0),
        control_quorum: alone.is_none(),
        map_version: map.version,
        map_age_ms: alone.and_then(|a| a.age).map(|age| age.as_millis() as u64),
        silent: alone.map_or_else(Vec::new, |a| a.silent.iter().map(|n| n.0).collect()),
        health: health(&problems),
        problems,
        segments: segment_counts(map),
    }
}

/// The same with everything that storage is made of.
pub fn status(
    map: &ClusterMap,
    leader: Option<NodeId>,
    alone: Option<&Connectivity>,
    answered_by: NodeId,
    problems: Vec<Problem>,
) -> Status {
    Status {
        whole: cluster_summary(map, leader, alone, answered_by, problems),
        nodes: nodes(map, leader.filter(|_| alone.is_none())),
        pools: pools(map),
        volumes: map.volumes.values().map(|v| volume(map, v)).collect(),
    }
}

fn segment_counts(map: &ClusterMap) -> SegmentCounts {
    let mut counts = SegmentCounts::default();
    for info in map.segments.values() {
        let volume = map.volumes.get(&info.key.segment.volume);
        counts.total += 1;
        match segment_health(map, info, volume.map_or(0, |v| v.copies)) {
            Health::Healthy => counts.healthy += 1,
            Health::Degraded => counts.degraded += 1,
            Health::Stalled => counts.stalled += 1,
        }
        let resyncing = info.members.iter().any(|r| copy_state(map, info, r) == CopyState::Resyncing);
        counts.resyncing += u64::from(resyncing);
    }
    counts
}

/// What tells a volume from the one that it was before a change.
pub fn volume_revision(volume: &holdfast_cluster::Volume) -> String {
    revision(&(&volume.name, volume.size, volume.copies, &volume.pool))
}

/// What tells something from what it was before a change.
pub fn revision(of: &impl Serialize) -> String {
    // Plain fields: it can be written.
    let hash = sha256(&serde_json::to_vec(of).unwrap_or_default());
    to_hex(&hash[..4])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_majority_was_last_heard_when_its_last_member_was() {
        let now = Instant::now();
        let ago = |s| now.checked_sub(Duration::from_secs(s)).expect("the machine runs for longer");
        let voters: Vec<NodeId> = (1..=5).map(NodeId).collect();
        let heard = BTreeMap::from([(2, 7), (3, 0), (4, 9)].map(|(n, s)| (NodeId(n), ago(s))));
        assert_eq!(last_majority_contact(&voters, NodeId(1), &heard, now), Some(ago(7)));
        // This node has no vote: three others are needed, and the third was heard nine seconds ago.
        assert_eq!(last_majority_contact(&voters, NodeId(9), &heard, now), Some(ago(9)));
        assert_eq!(last_majority_contact(&voters, NodeId(1), &BTreeMap::new(), now), None);
        assert_eq!(last_majority_contact(&[NodeId(1)], NodeId(1), &BTreeMap::new(), now), Some(now));
    }
}
