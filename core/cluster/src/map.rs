//! The cluster map, which is the entire state of the control plane. It is a plain value that only
//! [`crate::apply`] changes.

use crate::{
    ApiToken, BackupJob, BackupState, BackupTarget, BinEntry, CopyReport, DiskWear,
    FREE_SPACE_REPORT_FRACTION, FULL_FRACTION, Format, HostCapabilities, IdempotentRequest, Image, Network,
    RequestKey, Rollback, Schedule, Segments, Subject, Task, TaskId, Vm, VolumeWriter,
};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{format, string::String, sync::Arc, vec::Vec};
use core::fmt;
use holdfast_alarm::AlarmRegistry;
use holdfast_types::{
    ChapSecret, ClusterId, DiskId, DiskIncarnation, Export, Exports, GatewayId, Growing, KeyHash, Lineage,
    NodeId, ProcessId, ProcessIncarnation, ReplicaRef, SegmentId, SegmentInfo, SegmentKey, SessionId,
    UnixSeconds, Uptime, VmId, VolumeId, write_quorum,
};
use serde::{Deserialize, Serialize};

/// The entire state of the control plane. Clones of the map share their segments, so the cost of cloning
/// depends on the number of volumes and not on their size.
///
/// Fields are serialised in declaration order, so a new field must go at the end. Its default must encode as
/// zeros (0, false, `None`, empty), because fields missing from an older map are read as zeros. Other values
/// may be proposed only after the cluster has agreed on the [`Format`] that adds the field. Nested records
/// such as [`Node`] and [`Disk`] cannot gain fields in this way.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterMap {
    /// The cluster ID. Zero before [`crate::Command::Bootstrap`].
    pub cluster: ClusterId,
    pub name: String,
    /// Number of applied commands that changed the map.
    pub version: u64,
    /// Every node that was admitted and not removed.
    pub nodes: BTreeMap<NodeId, Node>,
    /// Every disk that was added and not removed.
    pub disks: BTreeMap<DiskId, Disk>,
    /// Pools by name.
    pub pools: BTreeMap<String, Pool>,
    pub volumes: BTreeMap<VolumeId, Volume>,
    pub segments: Segments,
    /// Copies to be freed: all copies of deleted segments, and replaced copies of live segments. A copy is
    /// freed because it is listed here, never because it is absent from the map (replication.md H19). A listed
    /// copy that is still a member starts again empty once it has been freed.
    pub tombstones: BTreeMap<SegmentKey, Tombstone>,
    /// Join tokens by the SHA-256 of their secret.
    pub tokens: BTreeMap<TokenHash, Token>,
    /// The current initiator session for each pair of nexus and volume.
    pub sessions: BTreeMap<SessionKey, Session>,
    /// The map version up to which registrations may have been evicted from `sessions`. A login of an unknown
    /// nexus is rejected if it saw only an earlier map, because an evicted session may have superseded it.
    pub sessions_forgotten: u64,
    /// The CHAP account that iSCSI logins must authenticate with, if set.
    pub chap: Option<Chap>,
    /// ID of the next node to be admitted. IDs are never reused.
    pub next_node: u16,
    /// ID of the next volume to be created. IDs are never reused.
    pub next_volume: u64,
    /// Hash of the API's admin token after a rotation. `None` means that the token created by `init` is still
    /// valid.
    pub admin_token: Option<TokenHash>,
    /// The format version of commands and map that the cluster has agreed on. Every node supports it.
    pub format: Format,
    /// The process that may write to each volume that backs a VM disk or an image.
    pub writers: BTreeMap<VolumeId, Growing<VolumeWriter>>,
    pub vms: BTreeMap<VmId, Growing<Vm>>,
    /// The last VM ID that was assigned.
    pub last_vm: u64,
    /// Images by name.
    pub images: BTreeMap<String, Growing<Image>>,
    /// Tasks in progress, and the most recent tasks that have ended.
    pub tasks: BTreeMap<TaskId, Growing<Task>>,
    /// The last task ID that was assigned.
    pub last_task: u64,
    /// Each host's capabilities for running VMs.
    pub hosts: BTreeMap<NodeId, Growing<HostCapabilities>>,
    /// Nodes in maintenance mode, with the time when they entered it. These nodes should run no VMs.
    pub maintenance: BTreeMap<NodeId, UnixSeconds>,
    /// The time until which HA is suspended: the VMs of an unresponsive host are not restarted elsewhere.
    pub disarmed_until: UnixSeconds,
    /// VM networks by name.
    pub networks: BTreeMap<String, Growing<Network>>,
    /// API tokens by name. The admin token has no name and is not listed.
    pub api_tokens: BTreeMap<String, Growing<ApiToken>>,
    /// Recent API requests by idempotency key.
    pub requests: BTreeMap<RequestKey, Growing<IdempotentRequest>>,
    /// Alarms and their notification targets. `None` until the registry is first changed.
    pub alarms: Option<Growing<AlarmRegistry>>,
    /// Reports of the in-sync copies, for each segment that has a damaged in-sync copy.
    pub copy_reports: BTreeMap<SegmentId, BTreeMap<DiskId, Growing<CopyReport>>>,
    /// Segments with a block that no copy can read.
    pub unreadable_segments: BTreeSet<SegmentId>,
    /// Disks that receive no new copies, and whose copies move to other disks.
    pub evacuating: BTreeSet<DiskId>,
    /// Segments with a copy that is moving to balance its pool, each with the disk that the copy leaves.
    pub balancing: BTreeMap<SegmentId, DiskId>,
    /// Pools in which an operator has paused balancing.
    pub paused_pools: BTreeSet<String>,
    /// Evidence against the disks that have shown signs of failing.
    pub wear: BTreeMap<DiskId, Growing<DiskWear>>,
    /// The largest recovery points on each disk that is short of space. Use [`ClusterMap::reclaimable_on`].
    pub reclaimable: BTreeMap<DiskId, Vec<crate::Reclaimable>>,
    /// The origin and the snapshots of each volume that is a clone or has had a snapshot.
    pub lineages: BTreeMap<VolumeId, Growing<Lineage>>,
    /// Rollbacks that are in progress or were interrupted.
    pub rollbacks: BTreeMap<VolumeId, Growing<Rollback>>,
    pub snapshot_schedules: BTreeMap<Subject, Growing<Schedule>>,
    /// Deleted volumes and VMs that can be restored, by the map version of their deletion.
    pub bin: BTreeMap<u64, Growing<BinEntry>>,
    /// Backup targets by name.
    pub backup_targets: BTreeMap<String, Growing<BackupTarget>>,
    pub backups: BTreeMap<Subject, Growing<BackupState>>,
    /// The work of the running tasks that use a backup target.
    pub backup_jobs: BTreeMap<TaskId, BackupJob>,
    /// The highest sequence number of the backups that this cluster has stored, or has found in a new target.
    pub last_backup_sequence: u64,
    pub uptime: Uptime,
    /// The sizes of each volume's copies. Use [`ClusterMap::copy_bytes`].
    pub volume_space: BTreeMap<VolumeId, Growing<crate::VolumeSpace>>,
    /// The sizes to which running tasks will make the copies of segments grow.
    pub space_claims: BTreeMap<TaskId, Growing<crate::SpaceNeed>>,
    /// The last summary of each host's guard. A host whose guard has never run has none.
    pub guards: BTreeMap<NodeId, Growing<holdfast_alarm::GuardSummary>>,
    /// The last report of each node as a witness of other hosts. An empty report is not stored.
    pub witnesses: BTreeMap<NodeId, Growing<holdfast_alarm::WitnessReport>>,
    pub console_certificate: Option<Growing<crate::ConsoleCertificate>>,
}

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
    /// Random value that the daemon chose at startup. It identifies a retried `NodeStarted` command.
    pub boot_nonce: u64,
    /// The highest incarnation assigned so far to the daemon or its gateway.
    pub highest_incarnation: u64,
    /// Hash of the node's key. A certificate for this node with any other key is rejected.
    pub key: KeyHash,
    pub service: crate::NodeService,
    /// Number of times that the node has stopped being responsive. It tells two outages apart.
    pub outages: u64,
    /// The rack or room with which the host may fail. Hosts without one share the empty name.
    pub failure_domain: String,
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

/// A disk of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Disk {
    pub id: DiskId,
    pub node: NodeId,
    /// The incarnation of the disk's content. It increases each time the disk restarts empty.
    pub incarnation: DiskIncarnation,
    pub state: DiskState,
    /// Size in bytes.
    pub size: u64,
    /// Free space in bytes, as last reported.
    pub free: u64,
    /// Path of the device or file on the disk's node.
    pub path: String,
    /// Random value chosen when the disk was last opened. An outdated image of the disk has a different value
    /// (replication.md H20).
    pub boot_nonce: u64,
    pub pool: String,
    /// True if the node reports the disk as slow. For decisions, use [`ClusterMap::is_slow`].
    pub slow: bool,
}

impl Disk {
    /// Returns true if the disk serves reads and writes.
    pub fn serves(&self) -> bool {
        matches!(self.state, DiskState::Ok | DiskState::Full)
    }
    /// Returns the bytes that new data cannot use, including the journal and metadata.
    pub fn used(&self) -> u64 {
        self.size.saturating_sub(self.free)
    }
    /// Returns true if `free` bytes are too few for this disk to accept new segments.
    pub const fn is_nearly_full(&self, free: u64) -> bool {
        free < self.size / FULL_FRACTION
    }
    /// Returns true if `free` differs enough from the recorded value to be reported. The threshold keeps the
    /// reports from filling the Raft log.
    pub fn should_report_free(&self, free: u64) -> bool {
        let is_far = free.abs_diff(self.free) >= self.report_step();
        is_far || (free == 0) != (self.free == 0)
    }
    /// Returns the smallest change of the free space that is reported.
    pub(crate) fn report_step(&self) -> u64 {
        (self.size / FREE_SPACE_REPORT_FRACTION).max(1)
    }
}

/// The state of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DiskState {
    /// The disk serves I/O.
    Ok,
    /// The disk serves I/O but accepts no new segments.
    Full,
    /// The disk has failed and can return only in a new incarnation (replication.md H21).
    Failed,
    /// The node is running but cannot find the disk.
    Missing,
    /// The disk has stopped completing I/O requests. Its data is intact but unreachable.
    Silent,
}

/// A group of disks on which volumes are placed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pool {
    pub name: String,
    /// Time for which a disk must be short of space before recovery points are deleted. `None` means never.
    pub reclaim_after_seconds: Option<u32>,
}

/// A virtual disk.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Volume {
    pub id: VolumeId,
    /// The volume's name, unique in the cluster. See [`Volume::is_hidden`].
    pub name: String,
    /// Size in bytes, a multiple of the block size.
    pub size: u64,
    pub pool: String,
    /// Number of copies of each segment.
    pub copies: u8,
    /// Immutable ID from which the SCSI serial number and NAA identifier are derived.
    pub unique_id: u64,
    pub created: UnixSeconds,
}

impl Volume {
    /// Returns true if the volume was deleted, but is in the bin or is the origin of clones. Its name is then
    /// `NAME~ID`, which no other volume can have.
    pub fn is_hidden(&self) -> bool {
        self.name.contains('~')
    }

    /// Returns the name that the volume has, or had before it was deleted.
    pub fn plain_name(&self) -> &str {
        self.name.split_once('~').map_or(&self.name, |(name, _)| name)
    }

    fn export(&self) -> (String, Export) {
        (self.name.clone(), Export { volume: self.id, size: self.size, unique_id: self.unique_id })
    }
}

/// The copies of a segment that must be freed, because the segment was deleted or the copies were replaced.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tombstone {
    /// The copies that have not been freed yet.
    pub copies: Vec<ReplicaRef>,
}

/// The SHA-256 of a token's secret.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TokenHash(pub [u8; 32]);

impl fmt::Debug for TokenHash {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TokenHash({:02x}{:02x}..)", self.0[0], self.0[1])
    }
}

/// A join token. The cluster map stores only the hash of its secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    /// The time from which the token is rejected.
    pub expires: UnixSeconds,
    /// The node that joined with this token. `None` while the token is unused.
    pub used: Option<NodeId>,
}

/// An initiator's nexus and the volume that it writes to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SessionKey {
    /// The name by which the initiator identifies itself; for iSCSI, its initiator name and ISID. It is the
    /// same on every gateway.
    pub nexus: String,
    pub volume: VolumeId,
}

impl SessionKey {
    /// Returns the initiator name: the `NAME` part of the nexus `NAME,i,0xISID` (RFC 7143 4.2.7.1).
    pub fn initiator(&self) -> &str {
        self.nexus.rsplit_once(",i,").map_or(&self.nexus, |(name, _)| name)
    }
}

/// The current session of a nexus, and its predecessors that are not fenced yet (replication.md H13).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    pub gateway: GatewayId,
    pub session: SessionId,
    /// The map version at which this session was registered. Another login of the nexus is rejected as
    /// outdated if its gateway knew only an earlier version.
    pub registered: u64,
    /// True if the session logged out with no requests in flight. The record is kept only to reject older
    /// logins.
    pub ended: bool,
    /// Earlier sessions that must be fenced in a segment's log before this session writes to that segment.
    pub unfenced: Vec<crate::FenceTarget>,
}

/// The CHAP account of the cluster. Its secret is never printed.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chap {
    pub user: String,
    pub secret: String,
}

impl fmt::Debug for Chap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Chap({})", self.user)
    }
}

impl ClusterMap {
    pub fn volume_named(&self, name: &str) -> Option<&Volume> {
        self.volumes.values().find(|v| v.name == name && !v.is_hidden())
    }
    pub fn node_named(&self, name: &str) -> Option<&Node> {
        self.nodes.values().find(|n| n.name == name)
    }
    pub fn vm_named(&self, name: &str) -> Option<&Growing<Vm>> {
        self.vms.values().find(|vm| vm.name == name)
    }
    /// Describes the VM or image that uses the volume, for error messages. Returns `None` for a standalone
    /// volume.
    pub fn used_by(&self, volume: VolumeId) -> Option<String> {
        let is_disk = |vm: &&Growing<Vm>| vm.definition.volumes().any(|its| its == volume);
        let vm = self.vms.values().find(is_disk).map(|vm| format!("the disk of virtual machine {}", vm.name));
        let image = self.images.values().find(|image| image.volume == volume);
        let restore = || self.restoring(volume).map(|task| format!("being restored by task {}", task.0));
        vm.or_else(|| image.map(|image| format!("the image {}", image.name))).or_else(restore)
    }
    /// Returns the volume's segments in index order.
    pub fn segments_of(&self, volume: VolumeId) -> impl Iterator<Item = &Arc<SegmentInfo>> {
        self.segments.of_volume(volume).iter()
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
    /// Returns the reason why a running node receives no VMs after repeated resets of its host.
    pub fn quarantine_reason(&self, node: NodeId) -> Option<&str> {
        self.nodes.get(&node).filter(|n| n.state.is_responsive())?;
        let reason = self.hosts.get(&node)?.lacks.as_str();
        reason.starts_with(HostCapabilities::QUARANTINE_PREFIX).then_some(reason)
    }
    /// Returns true if this ID belonged to a removed node. The ID never becomes valid again.
    pub fn was_removed(&self, node: NodeId) -> bool {
        (1..self.next_node).contains(&node.0) && !self.nodes.contains_key(&node)
    }
    /// Returns the IDs of all removed nodes.
    pub fn removed_nodes(&self) -> impl Iterator<Item = NodeId> {
        (1..self.next_node).map(NodeId).filter(|node| self.was_removed(*node))
    }
    pub fn disks_of(&self, node: NodeId) -> impl Iterator<Item = &Disk> {
        self.disks.values().filter(move |d| d.node == node)
    }
    /// Returns the number of segments that each node owns.
    pub fn owned_by_node(&self) -> BTreeMap<NodeId, u64> {
        let mut owned = BTreeMap::new();
        for ((node, _), count) in self.segments.count_by_owner() {
            *owned.entry(*node).or_default() += count;
        }
        owned
    }
    /// Returns the number of segment copies on the disk.
    pub fn copies_on_disk(&self, disk: &Disk) -> u64 {
        let member = ReplicaRef { node: disk.node, disk: disk.id, incarnation: disk.incarnation };
        self.segments.count_by_member().get(&member).copied().unwrap_or(0)
    }
    /// Returns the volumes and the CHAP account that every gateway serves.
    pub fn exports(&self) -> Exports {
        Exports {
            volumes: self.volumes.values().filter(|v| !v.is_hidden()).map(Volume::export).collect(),
            lineages: self.lineages.clone(),
            chap: self.chap.as_ref().map(|c| ChapSecret { user: c.user.clone(), secret: c.secret.clone() }),
            not_joined: false,
        }
    }
    /// Returns the disks and CD-ROMs of the VM that `process` runs or migrates. Returns no volumes for any
    /// other process.
    pub fn exports_for(&self, process: ProcessId) -> Exports {
        let has_it = |vm: &&Growing<Vm>| {
            vm.run.is_some_and(|run| run.process == process)
                || vm.migration.is_some_and(|m| m.process == process)
        };
        let Some(vm) = self.vms.values().find(has_it) else { return Exports::default() };
        let cdroms = vm.definition.cdroms.iter().filter_map(|name| Some(self.images.get(name)?.volume));
        let all = vm.definition.disks.iter().map(|disk| disk.volume).chain(cdroms);
        let volumes = all.filter_map(|volume| self.volumes.get(&volume)).map(Volume::export).collect();
        Exports { volumes, ..Exports::default() }
    }
    /// Returns true if, according to the map, the copy is intact, its node responds, and its disk is not
    /// silent.
    pub fn reachable(&self, copy: &ReplicaRef) -> bool {
        let node_up = self.nodes.get(&copy.node).is_some_and(|n| n.state.is_responsive());
        let answers = self.disks.get(&copy.disk).is_some_and(|d| d.state != DiskState::Silent);
        node_up && answers && self.intact(copy)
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
    /// Returns true if the disk serves I/O but is slow compared with its pool, so its segments should be
    /// owned elsewhere.
    ///
    /// Returns false if most of the pool is slow. The disks are then overloaded or share a device, and moving
    /// ownership would not help.
    pub fn is_slow(&self, disk: DiskId) -> bool {
        let Some(disk) = self.disks.get(&disk).filter(|d| d.slow && d.serves()) else { return false };
        let serving = || self.disks.values().filter(|d| d.serves() && d.pool == disk.pool);
        2 * serving().filter(|d| d.slow).count() <= serving().count()
    }
    /// Returns true if the copy must be freed before its disk may hold this segment again.
    pub fn has_tombstone(&self, segment: SegmentKey, copy: &ReplicaRef) -> bool {
        self.tombstones.get(&segment).is_some_and(|tombstone| tombstone.copies.contains(copy))
    }
    /// Returns true if the copy's data exists: its disk is in the same incarnation and is neither failed nor
    /// missing. The node may be down, and the disk may be silent.
    pub fn intact(&self, copy: &ReplicaRef) -> bool {
        self.disks.get(&copy.disk).is_some_and(|d| {
            d.node == copy.node
                && d.incarnation == copy.incarnation
                && matches!(d.state, DiskState::Ok | DiskState::Full | DiskState::Silent)
        })
    }
}
