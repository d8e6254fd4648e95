//! A status snapshot of the host for operators, built on request.

use crate::Engine;
use crate::gateway::traffic::VolumeTraffic;
use crate::route::copies::CopyTimes;
use crate::route::disks::DiskPhase;
use crate::route::sessions::SessionStatus;
use alloc::vec::Vec;
use holdfast_cluster::SingleCommand;
use holdfast_replication::{OwnerStatus, ReplicaStatus};
use holdfast_store::Usage;
use holdfast_types::{
    DiskId, EXTENT_BYTES, HostId, ProcessIncarnation, SegmentId, SegmentKey, Time, VolumeId,
};

/// A snapshot of the engine's state.
#[derive(Clone, Debug)]
pub struct EngineStatus {
    /// This host.
    pub host: HostId,
    /// The daemon incarnation, or `None` until the control plane has assigned it.
    pub incarnation: Option<ProcessIncarnation>,
    /// Peers whose link is up.
    pub links: Vec<HostId>,
    pub disks: Vec<(DiskId, DiskPhase, Usage)>,
    /// Segments that this host owns.
    pub owned: Vec<(SegmentKey, OwnerStatus)>,
    /// Copies on this host's disks.
    pub replicas: Vec<(SegmentKey, DiskId, ReplicaStatus)>,
    /// Latency counters of the owners and replicas.
    pub times: CopyTimes,
    pub sessions: Vec<SessionStatus>,
    /// Number of unanswered requests at the gateway.
    pub waiting: usize,
    /// Initiator I/O through this host, by volume.
    pub traffic: Vec<(VolumeId, VolumeTraffic)>,
    /// Reads of snapshots, and of the origins of clones, that this host's copies have served.
    pub snapshot_reads: u64,
}

/// The facts that a host reports to the control plane about its disks.
#[derive(Clone, Debug)]
pub struct DiskStatus {
    pub disks: Vec<(DiskId, DiskPhase, Usage)>,
    /// See [`Engine::copy_reports`].
    pub copy_reports: Vec<SingleCommand>,
    /// The sizes of owned segments that the cluster map lacks, at most one report for each shard.
    pub size_reports: Vec<SingleCommand>,
}

impl EngineStatus {
    /// Adds the status of another shard. A link counts as up if it is up for both.
    #[must_use]
    pub fn merge(mut self, other: Self) -> Self {
        self.incarnation = self.incarnation.min(other.incarnation);
        self.links.retain(|host| other.links.contains(host));
        merge_sorted(&mut self.disks, other.disks, |disk| disk.0);
        merge_sorted(&mut self.owned, other.owned, |owned| owned.0);
        merge_sorted(&mut self.replicas, other.replicas, |copy| (copy.0, copy.1));
        merge_sorted(&mut self.sessions, other.sessions, |open| open.session);
        merge_sorted(&mut self.traffic, other.traffic, |volume| volume.0);
        self.times.writes.add(&other.times.writes);
        self.times.records.add(&other.times.records);
        self.waiting += other.waiting;
        self.snapshot_reads += other.snapshot_reads;
        self
    }
}

impl DiskStatus {
    /// Adds the status of another shard.
    #[must_use]
    pub fn merge(mut self, other: Self) -> Self {
        merge_sorted(&mut self.disks, other.disks, |disk| disk.0);
        self.copy_reports.extend(other.copy_reports);
        self.size_reports.extend(other.size_reports);
        self
    }
}

fn merge_sorted<T, K: Ord>(list: &mut Vec<T>, more: Vec<T>, key: impl Fn(&T) -> K) {
    list.extend(more);
    list.sort_by_key(key);
}

impl Engine {
    /// Returns the start of each volume's oldest request that this host's gateway has not answered.
    pub fn oldest_requests(&self) -> Vec<(VolumeId, Time)> {
        self.gateway.oldest_requests().into_iter().collect()
    }

    /// Returns the state of the disks. Unlike [`Engine::status`], it builds no entry for each segment.
    pub fn disk_status(&self) -> DiskStatus {
        let sizes = self.owned_extents().map(|(segment, extents)| (segment, extents * EXTENT_BYTES as u64));
        DiskStatus {
            disks: self.disk_usage(),
            copy_reports: self.copy_reports(),
            size_reports: Vec::from_iter(self.map.size_report(sizes)),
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
            host: self.config.host,
            incarnation: self.incarnation,
            links: self.links.iter().copied().filter(|n| *n != self.config.host).collect(),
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

    /// Returns the number of segments that this host owns.
    pub fn owned(&self) -> usize {
        self.copies.owners.len()
    }
}
