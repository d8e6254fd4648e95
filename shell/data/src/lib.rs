//! The data threads. Each is a shard: it runs one engine with its own disks, ring and sockets (docs/design/store.md#shards).
//!
//! The control thread sends commands through [`DataHandle`] and receives [`Report`]s.

mod clock;
mod handle;
mod inbox;
mod links;
mod mail;
mod polling;
mod quota;
mod receivers;
mod refuse;
mod sessions;
mod shard;
mod stream;

pub use clock::boot_time;
pub use handle::DataHandle;
pub use polling::MAX_BUSY_POLL;

use crate::mail::Mailboxes;
use crate::quota::Quota;
use holdfast_cluster::Requester;
use holdfast_disk::Backend;
use holdfast_engine::shards::{Dispatcher, ShardId};
use holdfast_engine::{EngineConfig, EngineEvent, FrontEndKind, Registration};
use holdfast_net::{Identity, Listener, LocalUsers, Refusals};
use holdfast_store::{OpenError, OpenReport};
use holdfast_types::{
    ConnectionId, DiskId, Duration, ProcessIncarnation, ReservationRequest, SegmentCommand, SegmentKey,
};
use std::net::SocketAddr;
use std::sync::Arc;
use tokio::sync::mpsc;

/// A message from a shard to the control thread.
#[derive(Debug)]
pub enum Report {
    /// An owner proposes a command to the control plane. The reply is [`Input::Proposed`].
    Propose {
        /// The request ID, echoed in the reply.
        number: u64,
        command: SegmentCommand,
    },
    /// The engine needs the latest cluster map. The reply is [`Input::MapRefreshDone`].
    RefreshMap(ShardId),
    /// This host's gateway needs a new ID. See [`DataHandle::begins_renewal`].
    RenewGateway { ended: ProcessIncarnation },
    /// A session must be registered. The reply is [`Input::SessionRegistered`] or [`Input::SessionMoved`].
    RegisterSession { connection: ConnectionId, registration: Registration },
    /// A session ended with no requests outstanding.
    EndSession(Registration),
    /// A session reads or changes reservations. The reply is [`Input::ReservationsServed`] or [`Input::SessionMoved`].
    ServeReservations { from: Requester, request: ReservationRequest },
    /// A shard's reply to its part of an [`Input::Fence`].
    Fenced {
        /// The request ID.
        number: u64,
        /// The number of segments in this part.
        asked: usize,
        /// The indexes of the segments that have committed the fence.
        committed: Vec<u32>,
    },
    /// A deleted segment's copy is freed.
    Freed { segment: SegmentKey, disk: DiskId, map_version: u64 },
    /// A disk was opened.
    DiskOpened { disk: DiskId, report: OpenReport },
    /// A disk was refused.
    DiskRefused { disk: DiskId, error: OpenError },
    /// A failed disk is to be opened again.
    ReopenDisk(DiskId),
    /// A segment check has finished.
    Checked {
        /// The request ID.
        number: u64,
        /// The result, or `None` if another host has become the segment's owner.
        report: Option<holdfast_replication::CheckReport>,
    },
    /// The answer to a query about a segment's snapshots.
    SnapshotsQueried {
        /// The request ID.
        number: u64,
        answer: Option<holdfast_types::SnapshotAnswer>,
    },
    /// The result of a rewrite of a clone's blocks.
    Rewritten {
        /// The request ID.
        number: u64,
        result: Result<(), holdfast_types::BlockError>,
    },
    /// An event for the event log.
    Event(EngineEvent),
    /// The shard's thread has ended, so the daemon must end too.
    Ended(ShardId),
}

/// Options for starting the data threads. The caller binds the listeners for initiators beforehand, so that a
/// wrong address is detected before anything runs.
pub struct DataOptions {
    pub engine: EngineConfig,
    /// This host's certificate.
    pub identity: Identity,
    /// The listen address for data connections from peers.
    pub peer_address: SocketAddr,
    /// Counters for the connections that the listeners reject.
    pub refusals: Refusals,
    /// The listeners for initiators.
    pub front_ends: Vec<Portal>,
    /// The accounts of this host that may connect over TCP.
    pub local_users: LocalUsers,
    /// Maximum number of concurrent initiator connections across all listeners.
    pub max_initiators: usize,
    /// The disk I/O backend.
    pub backend: Backend,
    /// Maximum time to busy-poll before sleeping, at most [`MAX_BUSY_POLL`]. Zero disables polling.
    pub busy_poll: Duration,
}

/// Starts the data threads and returns their handle and a channel of their reports. The channel is unbounded,
/// which is safe: most reports belong to the engines' limited in-flight operations, and events are rare.
pub async fn start(options: DataOptions) -> anyhow::Result<(DataHandle, mpsc::UnboundedReceiver<Report>)> {
    let host = options.engine.host;
    let shards = options.engine.shards;
    let (mailboxes, mail) = Mailboxes::new(shards);
    let (reports, receive_reports) = mpsc::unbounded_channel();
    let handle = DataHandle::new(Dispatcher::new(host, shards), mailboxes.clone());
    let peer_socket = Listener::bind_socket(options.peer_address)?;
    let quota = Quota::new(options.max_initiators);
    let setup = Arc::new(shard::Setup {
        options,
        peer_socket,
        quota,
        mailboxes,
        reports,
        latest_map: handle.latest_map(),
    });
    for (id, mail) in ShardId::all(shards).zip(mail) {
        shard::start(id, setup.clone(), mail).await?;
    }
    Ok((handle, receive_reports))
}

/// The socket of a listener for initiators.
#[derive(Debug)]
pub enum PortalSocket {
    /// A TCP socket for any initiator. A socket inherited from systemd may listen on more addresses than
    /// intended.
    Tcp(std::net::TcpListener),
    /// A Unix socket. The permissions of its directory decide who can reach it.
    Unix(std::os::unix::net::UnixListener),
}

/// A listener for initiators.
#[derive(Debug)]
pub struct Portal {
    /// The protocol served on this listener.
    pub kind: FrontEndKind,
    pub listener: PortalSocket,
    /// True if initiators on other hosts are rejected.
    pub this_host_only: bool,
}
