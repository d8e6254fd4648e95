//! The engine's interface: the events that it receives ([`Input`]) and the actions that it requests
//! ([`Output`]).
//!
//! The shell translates between these types and sockets, disks, timers and consensus, and makes no decisions.
//! Outputs appear in the order in which the engine produced them. A send that depends on a disk operation is
//! emitted only after that operation completes, so the shell may execute all outputs concurrently.

use crate::route::sessions::SessionTransfer;
use crate::shards::{Layout, ShardId, ShardMessage};
use alloc::{boxed::Box, string::String, sync::Arc, vec::Vec};
use bytes::Bytes;
use holdfast_cluster::{ClusterMap, FenceTarget, Requester, SessionKey};
use holdfast_replication::wire::Frame;
use holdfast_replication::{CheckReport, ReplicationEvent};
use holdfast_store::{DiskIdentity, OpenError, OpenReport, StoreEvent};
use holdfast_types::{
    BlockError, BlockRange, CloseReason, ConnectionId, DiskDone, DiskId, DiskOrder, Duration, GatewayId,
    Generation, HostId, ProcessId, ProcessIncarnation, ReservationError, ReservationRequest, SegmentCommand,
    SegmentCommandResult, SegmentId, SegmentKey, SessionId, SnapshotAnswer, SnapshotNumber, VolumeId,
};

/// A protocol that initiators speak.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrontEndKind {
    /// iSCSI, RFC 7143.
    Iscsi,
    /// NBD, fixed newstyle.
    Nbd,
}

/// The choice between opening an existing disk and formatting a new one.
#[derive(Clone, Debug)]
pub enum DiskOpen {
    /// The disk holds a store of this cluster and host.
    Existing {
        /// Random value that identifies this opening of the disk (replication.md H20).
        boot_nonce: u64,
    },
    /// The disk is new, and its existing content is overwritten.
    Format(DiskIdentity),
}

/// An event that the shell passes to the engine.
#[derive(Debug)]
pub enum Input {
    /// The control plane has registered this daemon incarnation.
    Started(ProcessIncarnation),
    /// The control plane assigned a new gateway incarnation, in response to [`Output::RenewGateway`].
    GatewayRenewed(ProcessIncarnation),
    /// This host has never been admitted to its cluster, so it has no Raft log.
    NotJoined,
    /// A newer cluster map.
    Map(Arc<ClusterMap>),
    /// A cluster map with the shards of its disks and volumes, which the dispatcher makes of [`Input::Map`].
    Layout { layout: Arc<Layout>, map: Arc<ClusterMap> },
    /// A message from another shard's [`Output::Local`].
    Local(ShardMessage),
    /// A session from another shard's [`Output::TransferSession`].
    SessionTransferred { connection: ConnectionId, session: Box<SessionTransfer> },
    /// The refresh requested by [`Output::RefreshMap`] has finished.
    MapRefreshDone {
        /// The shard that requested it.
        shard: ShardId,
        /// True if the engine's map now includes every change that was acknowledged before the refresh was
        /// requested. False if no majority of the control plane is reachable.
        found: bool,
    },
    /// The control plane's response to a proposal.
    Proposed {
        /// The number from [`Output::Propose`].
        number: u64,
        result: SegmentCommandResult,
    },
    /// A disk has become available.
    DiskAttached {
        disk: DiskId,
        /// Disk size in bytes.
        size: u64,
        /// True for a hard disk.
        is_rotational: bool,
        open: DiskOpen,
    },
    /// A disk operation has completed.
    DiskDone { disk: DiskId, done: DiskDone },
    /// The outgoing link to a peer is up.
    LinkUp(HostId),
    /// The outgoing link to a peer is down. Frames sent earlier may be lost.
    LinkDown(HostId),
    /// The peer's frames arrive over a new connection. Frames that it sent earlier may be lost.
    PeerUp(HostId),
    /// A frame from an authenticated peer.
    Frame {
        from: PeerConnection,
        /// The encoded message without its bulk data (see `wire::decode`).
        header: Bytes,
        /// The message's bulk data (see `wire::decode`).
        payload: Bytes,
    },
    /// An initiator connected.
    SessionOpened { connection: ConnectionId, opening: ConnectionInfo },
    /// An initiator sent bytes.
    SessionBytes {
        connection: ConnectionId,
        /// The next chunk of the byte stream, of any size.
        bytes: Bytes,
    },
    /// The back-pressure state of an initiator's connection has changed.
    SessionWritable {
        connection: ConnectionId,
        /// False when too much output is queued for the initiator, and true once it has drained.
        takes: bool,
    },
    /// An initiator's connection was closed.
    SessionClosed(ConnectionId),
    /// Sends a ping to an initiator to find out whether it is still alive.
    PingInitiator(ConnectionId),
    /// The control plane has registered a session, and the initiator's earlier sessions are fenced. The
    /// session may write.
    SessionRegistered {
        connection: ConnectionId,
        /// The registration from [`Output::RegisterSession`].
        registration: Registration,
    },
    /// The session's initiator has since logged in through another gateway, so this session must be closed.
    SessionMoved(ConnectionId),
    /// The session's registration is taking too long, so the engine should answer the login without waiting for it.
    RegistrationDelayed(ConnectionId),
    /// The response to an [`Output::ServeReservations`]. The engine already has the resulting map.
    ReservationsServed {
        connection: ConnectionId,
        tag: u64,
        request: ReservationRequest,
        result: Result<(), ReservationError>,
    },
    /// A session on any host has reset its volume. A cold reset ends the volume's other iSCSI sessions.
    UnitReset { sender: SessionKey, cold: bool },
    /// Appends a fence to the logs of those segments of one volume that this host owns.
    Fence {
        /// Number that is returned in [`Output::Fenced`].
        number: u64,
        target: FenceTarget,
        segments: Vec<SegmentKey>,
    },
    /// Transfers every segment that this host owns to another host that holds a copy.
    HandOver,
    /// Compares all copies of a segment that this host owns.
    Check {
        /// Number that is returned in [`Output::Checked`].
        number: u64,
        segment: SegmentKey,
        /// Minimum pause between extents. Zero for an interactive check.
        pace: Duration,
    },
    /// Asks any copy of a segment about its snapshots.
    QuerySnapshots {
        /// Number that is returned in [`Output::SnapshotsQueried`].
        number: u64,
        segment: SegmentId,
        query: SnapshotQuery,
    },
    /// Copies the blocks of a range that a clone inherits into the clone. Waits for the owner, like any write.
    Rewrite {
        /// Number that is returned in [`Output::Rewritten`].
        number: u64,
        segment: SegmentId,
        /// Blocks within one extent.
        range: BlockRange,
    },
    /// Makes blocks unreadable again that were lost, and have been written or discarded since.
    Unwrite {
        /// Number that is returned in [`Output::Rewritten`].
        number: u64,
        segment: SegmentId,
        range: BlockRange,
        /// The generation of the volume's writer, for which the host acts.
        generation: Generation,
    },
    /// Writes all currently committed data back to the extents.
    Checkpoint,
    /// The deadline returned by `next_timer` has been reached.
    Timer,
}

/// A question about the snapshots of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotQuery {
    /// Lists at least the extents in which two snapshots differ. Answer: [`SnapshotAnswer::Changed`].
    Changed { since: SnapshotNumber, until: SnapshotNumber },
    /// Counts the blocks that the snapshots use. Answer: [`SnapshotAnswer::Usage`].
    Usage,
    /// Finds the blocks that the volume itself has. Answer: [`SnapshotAnswer::Blocks`], without data.
    Own,
    /// Finds at least the blocks that the volume reads from its origin. Answer: as for `Own`.
    Inherited,
    /// Finds the blocks that a state cannot read because their segment was lost. Answer: as for `Own`.
    Lost(SnapshotNumber),
    /// Finds the blocks of a state that may not read as zeros, as an initiator's status request does. Answer: as for
    /// `Own`.
    Allocated(SnapshotNumber),
    /// Waits until every copy with which a salvage could continue has committed a snapshot's boundary. Answer:
    /// [`SnapshotAnswer::Boundaries`].
    OnAllCopies(SnapshotNumber),
}

/// The send queue for a frame to a peer. Separate queues keep bulk transfers from delaying client I/O.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Lane {
    /// Client I/O and everything that it waits for.
    Io,
    /// Extent data and checksums for resyncs and checks.
    Bulk,
}

/// A connection on which a peer's frames arrive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PeerConnection {
    pub host: HostId,
    /// The peer's shard that opened the connection.
    pub shard: ShardId,
    pub lane: Lane,
    /// A number that is higher than the number of the connection that this connection replaces.
    pub number: u64,
}

/// The registration of a session with the control plane.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    /// The initiator's identity, which is the same on every gateway.
    pub nexus: String,
    pub volume: VolumeId,
    /// This host's gateway.
    pub gateway: GatewayId,
    pub session: SessionId,
    /// This host's cluster map version at the time of the login. It keeps a delayed registration from
    /// superseding sessions that were registered after that version.
    pub seen: u64,
    /// For a renewal, the gateway incarnation under which the session is already registered.
    pub renews: Option<GatewayId>,
}

/// The clients that can reach a listening socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ClientKind {
    /// Any initiator. Its origin decides which volumes it can open. It cannot act as a VM's process.
    Initiator,
    /// The daemon's own helpers, and QEMU processes that were started without a socket of their own. They can
    /// open every volume, and name their process in the export name.
    Trusted,
    /// The QEMU process with this ID. It can open only the disks and CD-ROMs of its VM (docs/design/vms.md#disk-sockets).
    Vm(ProcessId),
}

/// The parameters of a new initiator connection.
#[derive(Clone, Debug)]
pub struct ConnectionInfo {
    pub kind: FrontEndKind,
    pub client: ClientKind,
    pub origin: holdfast_types::ClientOrigin,
    /// The local address that the initiator connected to, used for discovery.
    pub portal: String,
    /// Random bytes for CHAP challenges.
    pub entropy: [u8; 32],
}

/// An action that the shell must execute for the engine.
#[derive(Debug)]
pub enum Output {
    /// Submits an operation to a disk.
    Disk { disk: DiskId, order: DiskOrder },
    /// Sends a frame to a peer.
    Send { to: HostId, lane: Lane, frame: Frame },
    /// Sends a message to another shard, in output order. It may be dropped if that shard hangs, because requests are repeated.
    Local { to: ShardId, message: ShardMessage },
    /// Gives a connection, with its unsent output, to the shard of its volume. Only [`crate::Engine::pump`] emits this.
    /// The other shard gets [`Input::SessionTransferred`], and then all later inputs of the connection.
    TransferSession { to: ShardId, connection: ConnectionId, session: Box<SessionTransfer> },
    /// Sends bytes to an initiator, in output order.
    SessionSend { connection: ConnectionId, bytes: Bytes },
    /// Closes an initiator's connection after all earlier output has been sent.
    SessionClose {
        connection: ConnectionId,
        /// The reason to log.
        reason: CloseReason,
    },
    /// Fetches the newest cluster map, because initiators have made queries that the local map cannot answer.
    /// The shell delivers the newer map, if any, and then [`Input::MapRefreshDone`]. At most one refresh is
    /// in flight.
    RefreshMap,
    /// Proposes a command to the control plane. The response is [`Input::Proposed`].
    Propose {
        /// Number to pass back with the response.
        number: u64,
        command: SegmentCommand,
    },
    /// Registers or renews a session with the control plane. The initiator's earlier sessions are fenced
    /// before this session may write (replication.md R9). The response is [`Input::SessionRegistered`] or
    /// [`Input::SessionMoved`].
    RegisterSession { connection: ConnectionId, registration: Registration },
    /// The session ended with no request in flight, so the control plane may forget it.
    EndSession(Registration),
    /// Reads or changes a volume's reservations. The response is [`Input::ReservationsServed`] or
    /// [`Input::SessionMoved`].
    ServeReservations { from: Requester, request: ReservationRequest },
    /// A shard's response to its part of an [`Input::Fence`].
    Fenced {
        number: u64,
        /// The number of segments in this part.
        asked: usize,
        /// The indexes of the segments that have committed the fence. The caller must ask again for the others.
        committed: Vec<u32>,
    },
    /// Requests a new gateway incarnation from the control plane, because the gateway was fenced while the
    /// host was unresponsive. The response is [`Input::GatewayRenewed`]. See [`crate::shards::Dispatcher::begins_renewal`].
    RenewGateway { ended: ProcessIncarnation },
    /// A copy no longer uses any space on this disk. `map_version` is the version of the engine's map.
    Freed { segment: SegmentKey, disk: DiskId, map_version: u64 },
    /// A disk is ready.
    DiskOpened { disk: DiskId, report: OpenReport },
    /// A disk could not be opened.
    DiskRefused {
        disk: DiskId,
        /// The cause, and advice for the operator.
        error: OpenError,
    },
    /// The disk was removed from the cluster. The shell closes it, so that it can be unplugged or reused.
    CloseDisk(DiskId),
    /// A segment waits for this failed disk. The shell closes it, waits for its requests to end, and attaches it again.
    ReopenDisk(DiskId),
    /// A check has finished.
    Checked {
        /// The number from [`Input::Check`].
        number: u64,
        /// `None` if this host does not own the segment.
        report: Option<CheckReport>,
    },
    /// The response to an [`Input::QuerySnapshots`].
    SnapshotsQueried {
        number: u64,
        /// `None` if the snapshots are gone, or no copy answered in time.
        answer: Option<SnapshotAnswer>,
    },
    /// The response to an [`Input::Rewrite`] or an [`Input::Unwrite`].
    Rewritten { number: u64, result: Result<(), BlockError> },
    /// An entry for the event log.
    Event(EngineEvent),
}

/// An engine event that may be of interest to an operator.
#[derive(Debug)]
pub enum EngineEvent {
    /// An event from a segment's owner or replica.
    Replication { segment: SegmentKey, event: ReplicationEvent },
    /// An event from a disk's store.
    Store { disk: DiskId, event: StoreEvent },
    /// An initiator logged in.
    LoggedIn {
        session: SessionId,
        kind: FrontEndKind,
        /// The initiator's name, if the protocol provides one.
        initiator: String,
        /// The volume's name, or `None` for a discovery session.
        volume: Option<String>,
    },
    /// A peer sent a frame that cannot be decoded.
    BadFrame { from: HostId, error: String },
}

/// The outputs of one engine call, in order.
pub type Outputs = Vec<Output>;
