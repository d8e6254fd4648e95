//! The commands that can be proposed to the control plane, and their results.
//!
//! Most commands are safe to propose twice; see [`Command::is_idempotent`]. A retry either finds its effect
//! in the map and returns the same result, or fails as a stale compare-and-set.
//!
//! The order of variants is part of the log format: append, never insert.

use crate::{
    AddedDisk, ApiToken, BackupCommand, Chap, CopyReport, DesiredState, Format, HostCapabilities,
    IdempotentRequest, Interface, InterfaceChange, Network, NewImage, NewTask, NewVm, RequestKey,
    SnapshotCommand, TaskId, TokenHash, UnixSeconds, VmChange, VmDevice, VmExit,
};
use alloc::{string::String, vec::Vec};
use holdfast_types::{
    ClusterId, DiskId, DiskIncarnation, Epoch, ExtentIndex, GatewayId, Growing, KeyHash, NodeId, ProcessId,
    ProcessIncarnation, ReplicaRef, SegmentCommand, SegmentCommandResult, SegmentId, SegmentKey, SessionId,
    SnapshotId, VmId, VolumeId,
};
use serde::{Deserialize, Serialize};

/// A change to the cluster map, or a batch of changes.
pub type Command = CommandOf<Vec<SingleCommand>>;
/// A command that is not a batch. Batches contain only this type, which bounds the recursion depth of
/// decoding.
pub type SingleCommand = CommandOf<NoBatch>;
/// The result of a command or a batch.
pub type CommandResult = ResultOf<Vec<Result<SingleResult, crate::CommandError>>>;
/// The result of a command that is not a batch.
pub type SingleResult = ResultOf<NoBatch>;

/// An uninhabited type that prevents nested batches from being constructed or decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NoBatch {}

impl AsRef<[SingleCommand]> for NoBatch {
    fn as_ref(&self) -> &[SingleCommand] {
        match *self {}
    }
}

impl From<NoBatch> for Vec<SingleCommand> {
    fn from(never: NoBatch) -> Self {
        match never {}
    }
}

/// A node to be admitted to the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewNode {
    pub name: String,
    pub address: String,
    pub key: KeyHash,
}

/// The control plane's commands. `B` is the payload type of a batch.
///
/// In the docs of a variant, "Returns" names the [`ResultOf`] variant that it produces.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommandOf<B> {
    /// Names the cluster, admits its first node and creates the pool `default`. Returns `Node`.
    Bootstrap {
        cluster: ClusterId,
        name: String,
        first: NewNode,
    },
    /// Admits a node without a token. A retry with the same name, address and key gets the same node. Returns
    /// `Node`.
    AddNode(NewNode),
    /// Registers a new daemon incarnation. A retry with the same nonce gets the same incarnation. Returns
    /// `Incarnation`.
    NodeStarted {
        node: NodeId,
        boot_nonce: u64,
        address: String,
    },
    /// Assigns a new incarnation to a node's gateway after the previous one was fenced. Returns
    /// `Incarnation`.
    GatewayRenewed {
        node: NodeId,
        incarnation: ProcessIncarnation,
    },
    /// Reports that this daemon incarnation is unresponsive or is about to exit.
    NodeDown {
        node: NodeId,
        incarnation: ProcessIncarnation,
    },
    /// Reports that this daemon incarnation responds again.
    NodeUp {
        node: NodeId,
        incarnation: ProcessIncarnation,
    },
    /// Reports that this daemon incarnation is shutting down.
    NodeStopping {
        node: NodeId,
        incarnation: ProcessIncarnation,
    },
    /// Removes a node permanently. Fails while the node responds or its disks hold copies. A retry succeeds.
    RemoveNode {
        node: NodeId,
    },
    /// Adds a formatted disk to a pool. Returns `DiskIncarnation`.
    AddDisk {
        disk: DiskId,
        node: NodeId,
        size: u64,
        path: String,
        pool: String,
        boot_nonce: u64,
    },
    /// Reports that a disk was opened and contained `expect_nonce`. If the map has a different nonce, the
    /// disk's content is outdated and the disk gets a new incarnation. Returns `DiskIncarnation`.
    DiskOpened {
        disk: DiskId,
        expect_nonce: u64,
        new_nonce: u64,
    },
    /// Reports that a disk failed a flush or had too many other errors.
    DiskFailed {
        disk: DiskId,
        incarnation: DiskIncarnation,
    },
    /// Reports that a running node cannot find its disk.
    DiskMissing {
        disk: DiskId,
        incarnation: DiskIncarnation,
    },
    /// Reports that a disk was wiped or has regressed to an older state, and starts empty. Returns
    /// `DiskIncarnation`.
    NewDiskIncarnation {
        disk: DiskId,
        expect: DiskIncarnation,
        boot_nonce: u64,
    },
    /// Reports a disk's size and free space, in bytes.
    DiskFree {
        disk: DiskId,
        size: u64,
        free: u64,
    },
    CreatePool {
        name: String,
    },
    /// Creates a volume. Its copies are placed when the command is applied. Returns `Volume`.
    CreateVolume {
        name: String,
        size: u64,
        copies: u8,
        pool: String,
        created: UnixSeconds,
    },
    /// Grows a volume.
    ResizeVolume {
        volume: VolumeId,
        size: u64,
    },
    /// Deletes a volume and leaves tombstones for its segments.
    DeleteVolume {
        volume: VolumeId,
    },
    /// Reports that a disk has freed a copy that is listed in a tombstone.
    SegmentFreed {
        segment: SegmentKey,
        disk: DiskId,
    },
    /// Changes a segment's ownership or membership. Returns `Segment`.
    Segment(SegmentCommand),
    /// Registers a join token.
    CreateToken {
        hash: TokenHash,
        expires: UnixSeconds,
    },
    /// Admits a node with a join token. Until the node first starts, a retry with the same name and address
    /// gets the same node. A retried join may present a new key. Returns `Node`.
    UseToken {
        hash: TokenHash,
        now: UnixSeconds,
        node: NewNode,
    },
    /// Records that an initiator's nexus writes to a volume through `gateway`. `seen` is the map version that
    /// the gateway knew at login. Returns `Fence` with the earlier sessions to fence.
    RegisterSession {
        nexus: String,
        gateway: GatewayId,
        session: SessionId,
        volume: VolumeId,
        seen: u64,
    },
    /// Reports that the earlier sessions returned by `RegisterSession` are fenced in the segment logs.
    SessionFenced {
        nexus: String,
        gateway: GatewayId,
        session: SessionId,
        volume: VolumeId,
    },
    /// Reports that an initiator's session has ended and has no requests in flight.
    EndSession {
        nexus: String,
        gateway: GatewayId,
        session: SessionId,
        volume: VolumeId,
    },
    /// Sets or clears the CHAP account.
    SetChap {
        chap: Option<Chap>,
    },
    /// Applies several commands. Each succeeds or fails independently. Returns `Batch`.
    Batch(B),
    /// Moves a session from the gateway incarnation `was` to a later one. Used when a node was declared dead
    /// but the initiator stayed connected. Returns `Fence`.
    RenewSession {
        nexus: String,
        gateway: GatewayId,
        session: SessionId,
        volume: VolumeId,
        was: GatewayId,
    },
    /// Replaces the member `from` with the learner `to`, which must then be resynced. `from` must not be in
    /// the active or granted in-sync set. This is a compare-and-set on the granted epoch. Returns `Segment`.
    ReplaceCopy {
        segment: SegmentKey,
        expect: Epoch,
        from: ReplicaRef,
        to: ReplicaRef,
    },
    /// Removes a disk permanently. Fails while the disk holds copies, or serves I/O and is not evacuating.
    RemoveDisk {
        disk: DiskId,
    },
    /// Declares a node permanently lost and marks its disks as failed. Fails while the node responds. Without
    /// `accept_loss`, also fails if a segment would keep too few in-sync copies. A retry succeeds.
    NodeLost {
        node: NodeId,
        accept_loss: bool,
    },
    /// Shrinks the in-sync set S to the surviving copies, in each of the volume's segments that has too few
    /// survivors for an activation. Acknowledged writes may be lost.
    Salvage {
        volume: VolumeId,
    },
    /// Declares a disk permanently lost and marks it as failed. Fails while the disk serves I/O, unless it is
    /// slow or has a damaged copy. `accept_loss` works as in `NodeLost`.
    DiskLost {
        disk: DiskId,
        accept_loss: bool,
    },
    /// Replaces the hash of the API's admin token and revokes unused join tokens.
    RotateAdminToken {
        hash: TokenHash,
    },
    /// Reports that a disk has stopped completing I/O requests, or has resumed.
    DiskSilent {
        disk: DiskId,
        incarnation: DiskIncarnation,
        silent: bool,
    },
    /// Reports that a disk has become slow, or has recovered.
    DiskSlow {
        disk: DiskId,
        incarnation: DiskIncarnation,
        slow: bool,
    },
    /// Records that every node supports the format version `to`. The commands that this version adds may then
    /// be proposed.
    RaiseFormat {
        to: Format,
    },
    /// Reports a host's capabilities for running VMs.
    SetHostCapabilities {
        node: NodeId,
        facts: Growing<HostCapabilities>,
    },
    /// Creates a VM, its disks, and the task that fills them. A retry with the same UUID gets the same VM.
    /// Returns `Vm`.
    CreateVm(Growing<NewVm>),
    /// Deletes a stopped VM and its disks, except those that existed before they were attached.
    DeleteVm {
        vm: VmId,
    },
    /// Sets the desired state of a VM.
    SetVmDesiredState {
        vm: VmId,
        wanted: DesiredState,
        now: UnixSeconds,
    },
    /// Assigns the VM a new process on `node`. This is a compare-and-set: `expect` must be the VM's current
    /// process.
    StartVm {
        vm: VmId,
        expect: Option<ProcessId>,
        node: NodeId,
        now: UnixSeconds,
    },
    /// Reports that a VM process has exited.
    VmEnded {
        vm: VmId,
        process: ProcessId,
        ended: Growing<VmExit>,
    },
    /// Creates an image, its volume, and the task that fills the volume. Returns `Task`.
    CreateImage(Growing<NewImage>),
    DeleteImage {
        name: String,
    },
    /// Ends a task. If `error` is not empty, the VM or image that the task was creating is deleted.
    EndTask {
        task: TaskId,
        error: String,
        now: UnixSeconds,
    },
    /// Starts a live migration to `node`. `expect` must be the VM's current process. Returns `Task`.
    MigrateVm {
        vm: VmId,
        expect: ProcessId,
        node: NodeId,
        task: Growing<NewTask>,
        now: UnixSeconds,
    },
    /// Passes ownership of the VM's disks to the migration target `process` while the guest is paused.
    SwitchVm {
        vm: VmId,
        process: ProcessId,
    },
    /// Reports that the migration target has loaded all memory. The guest then resumes on the target, and can
    /// no longer resume on the source.
    VmLoaded {
        vm: VmId,
        process: ProcessId,
        now: UnixSeconds,
    },
    /// Turns maintenance mode on or off. A node in maintenance should run no VMs.
    SetMaintenance {
        node: NodeId,
        on: bool,
        now: UnixSeconds,
    },
    /// Suspends HA until the given time: the VMs of an unresponsive host are not restarted elsewhere.
    DisarmHa {
        until: UnixSeconds,
    },
    /// Creates a VM network. If the network has an uplink, the control plane chooses the bridge name.
    CreateNetwork(Growing<Network>),
    /// Deletes a network that no VM uses.
    DeleteNetwork {
        name: String,
    },
    /// Changes a VM's settings. For a running VM, hardware changes take effect at the next start.
    ChangeVm {
        vm: VmId,
        change: Growing<VmChange>,
    },
    /// Adds a disk to a VM, which may be running. Returns `Volume`.
    AddVmDisk {
        vm: VmId,
        disk: Growing<AddedDisk>,
    },
    /// Adds a network interface to a VM, which may be running.
    AddVmInterface {
        vm: VmId,
        interface: Growing<Interface>,
    },
    /// Removes a device from a VM: immediately if the VM is stopped, otherwise when the guest releases the
    /// device.
    RemoveVmDevice {
        vm: VmId,
        device: VmDevice,
    },
    /// Reports that the guest in `process` has released the device.
    VmDeviceGone {
        vm: VmId,
        device: VmDevice,
        process: ProcessId,
    },
    CreateApiToken(Growing<ApiToken>),
    DeleteApiToken {
        name: String,
    },
    /// Records the time of an API token's last use.
    ApiTokenUsed {
        name: String,
        at: UnixSeconds,
    },
    /// Starts a task that creates no VM or image. Returns `Task`.
    BeginTask {
        task: Growing<NewTask>,
        now: UnixSeconds,
    },
    /// Records the success and the result of a task.
    TaskDone {
        task: TaskId,
        result: String,
        now: UnixSeconds,
    },
    /// Claims an idempotency key before the request is executed. Fails if another attempt has claimed the
    /// key.
    BeginRequest {
        key: RequestKey,
        request: Growing<IdempotentRequest>,
    },
    /// Stores the response to a request under its idempotency key.
    EndRequest {
        key: RequestKey,
        answer: Growing<IdempotentRequest>,
    },
    /// Releases the idempotency key of a request that was not executed, so that it can be retried.
    ForgetRequest {
        key: RequestKey,
        attempt: u64,
    },
    /// Applies a batch only if the map is still at `version`. Returns `Batch`.
    AtVersion {
        version: u64,
        commands: B,
    },
    /// Changes the alarm registry.
    Alarm(Growing<holdfast_alarm::AlarmChange>),
    /// Reports the state of an in-sync copy. Ignored unless `epoch` is the segment's active epoch.
    ReportCopy {
        segment: SegmentKey,
        epoch: Epoch,
        copy: ReplicaRef,
        report: Growing<CopyReport>,
    },
    /// Reports whether a segment has a block that no copy can read.
    ReportUnreadable {
        segment: SegmentId,
        unreadable: bool,
    },
    /// Starts or cancels the evacuation of a disk. After a cancellation, a failing disk is never evacuated
    /// automatically.
    EvacuateDisk {
        disk: DiskId,
        on: bool,
    },
    /// Adds the learner `to` as an extra member, to succeed the member `from` on an evacuating disk. This is a
    /// compare-and-set on the granted epoch. Returns `Segment`.
    MoveCopy {
        segment: SegmentKey,
        expect: Epoch,
        from: ReplicaRef,
        to: ReplicaRef,
    },
    /// Frees a copy of a segment that has an extra member. The copy must not be in the active or granted
    /// in-sync set. This is a compare-and-set on the granted epoch. Returns `Segment`.
    RemoveCopy {
        segment: SegmentKey,
        expect: Epoch,
        copy: ReplicaRef,
    },
    /// Works like `MoveCopy` for a copy on a disk that is not evacuating. All members must be in sync, and the
    /// pool must not be paused. Returns `Segment`.
    BalanceCopy {
        segment: SegmentKey,
        expect: Epoch,
        from: ReplicaRef,
        to: ReplicaRef,
    },
    /// Pauses or resumes the balancing of a pool. Moves in progress continue.
    PauseBalancing {
        pool: String,
        paused: bool,
    },
    /// Reports that a disk has returned damaged data from an extent.
    ReportDamage {
        disk: DiskId,
        segment: SegmentId,
        extent: ExtentIndex,
        now: UnixSeconds,
    },
    /// Starts the evacuation of a damaged or slow disk. Ignored if an operator keeps the disk, or if another
    /// failing disk of its pool is evacuating.
    EvacuateFailingDisk {
        disk: DiskId,
    },
    /// Changes snapshots, clones, schedules or the bin.
    Snapshot(SnapshotCommand),
    /// Changes the records of backups.
    Backup(BackupCommand),
    /// Reports that a process has stalled, or that it makes progress again. Ignored unless it is the VM's current one.
    VmStalled {
        vm: VmId,
        process: ProcessId,
        stall: Option<crate::VmStall>,
    },
    /// Reports the extents that the owners' copies of segments hold. See [`crate::ClusterMap::size_report`].
    ReportSizes(Vec<(SegmentId, u32)>),
    /// Sets space aside for a running task until it ends, or fails with `NoSpace`. A task claims each volume
    /// once; later claims for that volume are ignored.
    ClaimSpace {
        task: TaskId,
        need: crate::SpaceNeed,
    },
    /// Replaces the summary of a host's guard.
    ReportGuard {
        node: NodeId,
        summary: Growing<holdfast_alarm::GuardSummary>,
    },
    /// Replaces a node's report as a witness of other hosts.
    ReportWitness {
        node: NodeId,
        report: Growing<holdfast_alarm::WitnessReport>,
    },
    /// Records the leader's verdict on this daemon incarnation.
    SetNodeService {
        node: NodeId,
        incarnation: ProcessIncarnation,
        service: crate::NodeService,
    },
    /// Puts a node into a failure domain. An empty name takes it out.
    SetFailureDomain {
        node: NodeId,
        name: String,
    },
    /// Changes a network interface of a VM, which may be running.
    ChangeVmInterface {
        vm: VmId,
        change: Growing<InterfaceChange>,
    },
    /// Installs or removes the certificate of the console and the API.
    SetConsoleCertificate {
        certificate: Option<Growing<crate::ConsoleCertificate>>,
    },
}

impl<B: AsRef<[SingleCommand]>> CommandOf<B> {
    /// Returns true if the command can be retried after a lost response: the retry gets the same result or is
    /// harmless. For other commands, the retry of a successful attempt would report an error.
    pub fn is_idempotent(&self) -> bool {
        match self {
            CommandOf::DeleteVm { .. }
            | CommandOf::StartVm { .. }
            | CommandOf::MigrateVm { .. }
            | CommandOf::CreateImage(_)
            | CommandOf::DeleteImage { .. }
            | CommandOf::CreateNetwork(_)
            | CommandOf::DeleteNetwork { .. }
            | CommandOf::AddVmDisk { .. }
            | CommandOf::AddVmInterface { .. }
            | CommandOf::ChangeVmInterface { .. }
            | CommandOf::RemoveVmDevice { .. }
            | CommandOf::DeleteApiToken { .. }
            | CommandOf::BeginTask { .. }
            | CommandOf::AtVersion { .. }
            | CommandOf::RemoveDisk { .. }
            | CommandOf::Salvage { .. }
            | CommandOf::CreatePool { .. }
            | CommandOf::CreateVolume { .. }
            | CommandOf::DeleteVolume { .. } => false,
            CommandOf::Snapshot(command) => command.is_idempotent(),
            CommandOf::Backup(command) => command.is_idempotent(),
            CommandOf::Batch(commands) => commands.as_ref().iter().all(SingleCommand::is_idempotent),
            _ => true,
        }
    }

    /// Returns the first format that supports this command. Builds with an older format must not read it.
    pub fn format(&self) -> Format {
        match self {
            // An older build could decode this one, but would then apply later commands by its own rules.
            CommandOf::RaiseFormat { to } => *to,
            CommandOf::Batch(commands) | CommandOf::AtVersion { commands, .. } => {
                commands.as_ref().iter().map(SingleCommand::format).max().unwrap_or_default()
            }
            _ => Format::FIRST,
        }
    }
}

/// A session whose requests must be fenced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FenceTarget {
    pub gateway: GatewayId,
    pub session: SessionId,
}

/// The result of a successful command. `B` is the result type of a batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResultOf<B> {
    /// The change was applied, or was already in effect.
    Done,
    /// ID of the admitted node.
    Node(NodeId),
    /// The incarnation assigned to the daemon or gateway.
    Incarnation(ProcessIncarnation),
    /// The disk's current incarnation.
    DiskIncarnation(DiskIncarnation),
    /// ID of the created or attached volume.
    Volume(VolumeId),
    Segment(SegmentCommandResult),
    /// Earlier sessions that must be fenced before this session writes.
    Fence(Vec<FenceTarget>),
    /// The result of each command in a batch.
    Batch(B),
    /// ID of the created VM.
    Vm(VmId),
    /// ID of the started task.
    Task(TaskId),
    /// The snapshots that were begun, one for each volume.
    Snapshots(Vec<SnapshotId>),
}

impl From<SingleResult> for CommandResult {
    fn from(result: SingleResult) -> Self {
        match result {
            SingleResult::Done => Self::Done,
            SingleResult::Node(node) => Self::Node(node),
            SingleResult::Incarnation(run) => Self::Incarnation(run),
            SingleResult::DiskIncarnation(incarnation) => Self::DiskIncarnation(incarnation),
            SingleResult::Volume(volume) => Self::Volume(volume),
            SingleResult::Segment(result) => Self::Segment(result),
            SingleResult::Fence(targets) => Self::Fence(targets),
            SingleResult::Vm(vm) => Self::Vm(vm),
            SingleResult::Task(task) => Self::Task(task),
            SingleResult::Snapshots(snapshots) => Self::Snapshots(snapshots),
            SingleResult::Batch(never) => match never {},
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    #[test]
    fn a_nested_batch_is_not_decoded() {
        let done = SingleResult::Done;
        let batch = Command::Batch(vec![SingleCommand::RemoveNode { node: NodeId(1) }]);
        let bytes = postcard::to_allocvec(&batch).expect("it can be written");
        assert_eq!(postcard::from_bytes::<Command>(&bytes), Ok(batch));
        // Deeply nested batches must fail to decode. Build them by repeating a batch's first two bytes: the
        // variant index and a length of one.
        let nested = bytes[..2].repeat(1 << 20);
        assert!(postcard::from_bytes::<Command>(&nested).is_err());
        let result = CommandResult::Batch(vec![Ok(done)]);
        let bytes = postcard::to_allocvec(&result).expect("it can be written");
        assert_eq!(postcard::from_bytes::<CommandResult>(&bytes), Ok(result));
        // Deeply nested batch results must fail to decode too. Each level has three bytes: the variant index,
        // a length of one and the `Ok` tag.
        let nested = bytes[..3].repeat(1 << 20);
        assert!(postcard::from_bytes::<CommandResult>(&nested).is_err());
    }
}
