//! A status snapshot of the node for operators, built on request.

use crate::Engine;
use crate::gateway::traffic::VolumeTraffic;
use crate::route::copies::CopyTimes;
use crate::route::disks::DiskPhase;
use crate::route::sessions::SessionStatus;
use alloc::vec::Vec;
use holdfast_cluster::SingleCommand;
use holdfast_replication::{OwnerStatus, ReplicaStatus};
use holdfast_store::Usage;
use holdfast_types::{DiskId, EXTENT_BYTES, NodeId, ProcessIncarnation, SegmentId, SegmentKey, VolumeId};

/// A snapshot of the engine's state.
#[derive(Clone, Debug)]
pub struct EngineStatus {
    /// This node.
    pub node: NodeId,
    /// The daemon incarnation, or `None` until the control plane has assigned it.
    pub incarnation: Option<ProcessIncarnation>,
    /// Peers whose link is up.
    pub links: Vec<NodeId>,
    pub disks: Vec<(DiskId, DiskPhase, Usage)>,
    /// Segments that this node owns.
    pub owned: Vec<(SegmentKey, OwnerStatus)>,
    /// Copies on this node's disks.
    pub replicas: Vec<(SegmentKey, DiskId, ReplicaStatus)>,
    /// Latency counters of the owners and replicas.
    pub times: CopyTimes,
    pub sessions: Vec<SessionStatus>,
    /// Number of unanswered requests at the gateway.
    pub waiting: usize,
    /// Initiator I/O through this node, by volume.
    pub traffic: Vec<(VolumeId, VolumeTraffic)>,
    /// Reads of snapshots, and of the origins of clones, that this node's copies have served.
    pub snapshot_reads: u64,
}

/// The facts that a node reports to the control plane about its disks.
#[derive(Clone, Debug)]
pub struct DiskStatus {
    pub disks: Vec<(DiskId, DiskPhase, Usage)>,
    /// See [`Engine::copy_reports`].
    pub copy_reports: Vec<SingleCommand>,
    /// The sizes of owned segments that the cluster map lacks.
    pub size_report: Option<SingleCommand>,
}

impl Engine {
    /// Returns the state of the disks. Unlike [`Engine::status`], it builds no entry for each segment.
    pub fn disk_status(&self) -> DiskStatus {
        let sizes = self.owned_extents().map(|(segment, extents)| (segment, extents * EXTENT_BYTES as u64));
        DiskStatus {
            disks: self.disk_usage(),
            copy_reports: self.copy_reports(),
            size_report: self.map.size_report(sizes),
        }
    }

    /// Returns the extents that the local copy of each owned segment holds. Skips copies that lack data.
    pub fn owned_extents(&self) -> impl Iterator<Item = (SegmentId, u64)> {
        self.copies.owners.iter().filter_map(|(key, owned)| {
            let replica = self.copies.replicas.get(&(*key, owned.disk))?;
            let store = &self.disks.slots.get(&owned.disk)?.store;
            let is_whole = store.is_open() && replica.status().incomplete_since.is_none();
            is_whole.then(|| (key.segment, store.extents_of(*key)))
        })
    }

    pub fn status(&self) -> EngineStatus {
        EngineStatus {
            node: self.config.node,
            incarnation: self.incarnation,
            links: self.links.iter().copied().filter(|n| *n != self.config.node).collect(),
            disks: self.disk_usage(),
            owned: self.copies.owners.iter().map(|(key, o)| (*key, o.owner.status())).collect(),
            replicas: self.copies.replicas.iter().map(|((key, disk), r)| (*key, *disk, r.status())).collect(),
            times: self.copies.times(),
            sessions: self.session_status(),
            waiting: self.gateway.in_flight(),
            traffic: self.gateway.traffic().collect(),
            snapshot_reads: self.reader.reads_served,
        }
    }

    /// Returns the number of segments that this node owns.
    pub fn owned(&self) -> usize {
        self.copies.owners.len()
    }
}
