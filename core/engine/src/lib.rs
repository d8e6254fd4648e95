//! The engine: a deterministic state machine. A host runs one, or several as [`shards`].
//!
//! The engine routes between initiator sessions (iSCSI, NBD), the gateway, the owners and replicas of
//! segments, and the disk stores. Inputs and the current time enter through [`Engine::handle`], and the shell
//! executes the outputs. The engine never blocks, generates random numbers or reads the clock. The simulator
//! therefore runs the same engine as the daemon.
//!
//! Each kind of input has its own module:
//!
//! - [`route::sessions`] handles initiator sessions
//! - [`route::early`] handles connections that arrive before the cluster map
//! - [`route::lookup`] handles queries for volumes that the local map lacks
//! - [`route::messages`] handles peers
//! - [`route::copies`] handles owners and replicas
//! - [`route::disks`] handles stores
//! - [`route::map`] handles updates from the control plane
//! - [`route::fences`] logs a fence in many segments
//! - [`route::resyncs`] gives the resyncs their turns
//! - [`route::follow`] moves ownership to the source of the I/O
//! - `reader` reads snapshots, and the blocks that clones inherit from them
//!
//! The path of a write is: session → gateway → owner → local and remote replicas → owner → gateway → session.
//! Each burst of inputs ends with [`Engine::pump`], which sends one append to each copy and flushes one batch
//! on each disk.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

mod buffers;
pub mod gateway;
pub mod io;
mod reader;
pub mod route;
pub mod shards;
pub mod status;
pub mod timers;

use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::sync::Arc;
use gateway::Gateway;
use holdfast_cluster::{ClusterMap, Format};
use holdfast_replication::{Message, OwnerConfig, ReplicaConfig, SegmentOp};
use holdfast_store::StoreConfig;
use holdfast_types::{
    BlockResult, ConnectionId, Epoch, Exports, Generation, HostId, ProcessIncarnation, SegmentKey, SessionId,
    Time, earliest,
};
pub use io::{
    ClientKind, ConnectionInfo, DiskOpen, EngineEvent, FrontEndKind, Input, Lane, Output, Outputs,
    PeerConnection, Registration, SnapshotQuery,
};
use route::activations::Activations;
use route::copies::Copies;
use route::disks::Disks;
use route::early::EarlyConnections;
use route::fences::Fences;
use route::follow::IoSourceTracker;
use route::lookup::VolumeLookups;
use route::sessions::Sessions;
use shards::{Layout, ShardId};
use timers::{TimerKey, Timers};

/// Configuration of a host's engines. They divide its limits among them.
#[derive(Clone, Debug)]
pub struct EngineConfig {
    /// This host.
    pub host: HostId,
    /// Number of engines, from 1 to [`shards::MAX_SHARDS`].
    pub shards: u8,
    pub owner: OwnerConfig,
    pub replica: ReplicaConfig,
    pub store: StoreConfig,
    /// True if iSCSI is reachable from other hosts. All logins are then refused until a CHAP account is set.
    pub iscsi_needs_chap: bool,
}

/// The deterministic state machine that connects all storage components of a host.
pub struct Engine {
    config: EngineConfig,
    shard: ShardId,
    layout: Arc<Layout>,
    incarnation: Option<ProcessIncarnation>,
    map: Arc<ClusterMap>,
    exports: Exports,
    links: BTreeSet<HostId>,
    /// The number of the latest connection that has brought a message, for each shard and lane of a peer.
    latest_connections: BTreeMap<(HostId, ShardId, Lane), u64>,
    /// The latest format that a peer's message has needed. The cluster has confirmed it, even if this host's map lags.
    format_of_peers: Format,
    disks: Disks,
    copies: Copies,
    fences: Fences,
    activations: Activations,
    gateway: Gateway,
    reader: reader::Reader,
    sessions: Sessions,
    early: EarlyConnections,
    lookups: VolumeLookups,
    follow: IoSourceTracker,
    timers: Timers,
    buffers: buffers::Buffers,
    /// Queue of work between local components. Empty between calls.
    work: VecDeque<Work>,
    /// Proposals in flight to the control plane, by the engine's proposal number. Each value holds the
    /// proposing owner's segment and epoch, and the number that the owner chose.
    proposals: BTreeMap<u64, (SegmentKey, Epoch, u64)>,
    next_proposal: u64,
}

/// A work item that one local component passes to another.
#[derive(Debug)]
enum Work {
    /// A message from this engine to itself.
    Message(Message),
    /// A session's initiator has failed over to another gateway.
    Moved(SessionId),
    /// A request was rejected because of a later generation.
    ReviewSuperseded,
    /// A session's request has completed.
    Complete { session: SessionId, tag: u64, result: BlockResult },
}

impl Engine {
    /// Creates an engine without a cluster map. Incoming connections wait until it has a current map.
    pub fn new(mut config: EngineConfig, shard: ShardId) -> Self {
        assert!(shard.0 < config.shards && config.shards <= shards::MAX_SHARDS, "the host has this shard");
        config.owner = config.owner.divided_by(usize::from(config.shards));

        Self {
            shard,
            layout: Arc::new(Layout::new(config.host, config.shards)),
            latest_connections: BTreeMap::new(),
            format_of_peers: Format::OLDEST_SERVED,
            incarnation: None,
            map: Arc::new(ClusterMap::default()),
            exports: Exports::default(),
            links: BTreeSet::from([config.host]),
            disks: Disks::default(),
            copies: Copies::default(),
            fences: Fences::default(),
            activations: Activations::default(),
            gateway: Gateway::new(config.host),
            reader: reader::Reader::default(),
            sessions: Sessions::default(),
            early: EarlyConnections::default(),
            lookups: VolumeLookups::default(),
            follow: IoSourceTracker::default(),
            timers: Timers::default(),
            buffers: buffers::Buffers::default(),
            work: VecDeque::new(),
            proposals: BTreeMap::new(),
            next_proposal: 1,
            config,
        }
    }

    /// Handles one input and appends the resulting actions to `out`. Call [`Engine::pump`] after the last
    /// input of a burst.
    pub fn handle(&mut self, now: Time, input: Input, out: &mut Outputs) {
        match input {
            Input::Started(incarnation) => self.started(now, incarnation, out),
            Input::GatewayRenewed(run) => self.gateway_renewed(now, run, out),
            Input::NotJoined => self.not_joined(now, out),
            Input::Map(map) => self.map_changed(now, map, out),
            Input::Layout { layout, map } => self.layout_changed(now, layout, map, out),
            Input::Local(message) => self.shard_message(now, message, out),
            Input::SessionTransferred { connection, session } => {
                self.adopt_session(now, connection, *session, out)
            }
            Input::MapRefreshDone { found, .. } => self.map_refresh_done(now, found, out),
            Input::Proposed { number, result } => self.proposed(now, number, result, out),
            Input::DiskAttached { disk, size, is_rotational, open } => {
                self.disk_attached(now, disk, size, is_rotational, open, out)
            }
            Input::DiskDone { disk, done } => self.disk_done(now, disk, done, out),
            Input::LinkUp(host) => self.link_changed(now, host, true, out),
            Input::LinkDown(host) => self.link_changed(now, host, false, out),
            Input::PeerUp(host) => self.peer_up(now, host, out),
            Input::Frame { from, header, payload } => self.frame(now, from, &header, payload, out),
            Input::SessionOpened { connection, opening } => {
                self.session_opened(now, connection, opening, out);
            }
            Input::SessionBytes { connection, bytes } => self.session_bytes(now, connection, bytes, out),
            Input::SessionWritable { connection, takes } => {
                self.session_writable(now, connection, takes, out)
            }
            Input::SessionClosed(connection) => self.session_closed(now, connection, out),
            Input::SessionRegistered { connection, registration } => {
                self.session_registered(now, connection, registration, out)
            }
            Input::PingInitiator(connection) => self.ping_initiator(now, connection, out),
            Input::RegistrationDelayed(connection) => self.answer_login(connection, out),
            Input::SessionMoved(connection) => self.session_moved(now, connection, out),
            Input::Fence { number, target, segments } => self.fence_segments(now, number, target, &segments),
            Input::ReservationsServed { connection, tag, request, result } => {
                self.reservations_served(now, connection, tag, request, result, out)
            }
            Input::UnitReset { sender, cold } => self.unit_reset(now, &sender, cold, out),
            Input::HandOver => self.hand_over(now, out),
            Input::Check { number, segment, pace } => self.check(now, number, segment, pace, out),
            Input::QuerySnapshots { number, segment, query } => {
                self.query_snapshots(now, number, segment, query, out)
            }
            Input::Rewrite { number, segment, range } => {
                let op = SegmentOp::Rewrite { offset: range.start.byte_offset(), len: range.bytes() as u32 };
                self.send_own(now, number, segment, op, Generation::NONE, out)
            }
            Input::Unwrite { number, segment, range, generation } => {
                let op = SegmentOp::Unwrite { offset: range.start.byte_offset(), len: range.bytes() as u64 };
                self.send_own(now, number, segment, op, generation, out)
            }
            Input::Checkpoint => self.checkpoint(now, out),
            Input::Timer => self.timer(now, out),
        }

        self.drain_work(now, out);
    }

    /// Ends a burst of inputs. Sends the owners' accumulated records to the copies, and the stores' batches
    /// to the disks, and updates [`Self::next_timer`].
    pub fn pump(&mut self, now: Time, out: &mut Outputs) {
        self.pump_fences(now, out);
        self.begin_activations(now, out);
        loop {
            self.pump_resyncs(now, out);
            while let Some(segment) = self.copies.touched.first() {
                self.pump_owner(now, segment, out);
            }
            self.drain_work(now, out);
            if self.copies.touched.is_empty() && !self.copies.resyncs.is_due {
                break;
            }
        }
        self.pump_disks(now, out);
        self.drain_work(now, out);
        // The work that was just processed may have called owners and stores again.
        for segment in self.copies.touched.iter() {
            self.timers.set(TimerKey::Owner(*segment), self.copies.owner_timer(*segment));
        }
        for disk in self.disks.touched.iter() {
            self.timers.set(TimerKey::Store(*disk), self.disks.store_timer(*disk));
        }
        self.finish_transfers(out);
    }

    /// Returns the time when the next [`Input::Timer`] is due.
    pub fn next_timer(&self) -> Option<Time> {
        earliest([
            self.timers.next(),
            self.activations.next_timer(),
            self.gateway.next_timer(),
            self.fences.next_timer(),
            self.copies.resyncs.is_due.then_some(Time(0)),
            self.follow.next_timer(),
            self.reader.next_timer(),
        ])
    }

    /// Processes the local work queue until it is empty.
    fn drain_work(&mut self, now: Time, out: &mut Outputs) {
        while let Some(work) = self.work.pop_front() {
            match work {
                Work::Message(message) => self.deliver(now, self.config.host, message, out),
                Work::Moved(session) => self.session_moved(now, ConnectionId(session.0), out),
                Work::ReviewSuperseded => self.review_superseded(now, out),
                Work::Complete { session: gateway::OWN_SESSION, tag, result } => {
                    out.push(Output::Rewritten { number: tag, result: result.map(drop) })
                }
                Work::Complete { session, tag, result } => {
                    self.session_completed(now, session, tag, result, out)
                }
            }
        }
    }

    fn timer(&mut self, now: Time, out: &mut Outputs) {
        for machine in self.timers.take_due(now) {
            match machine {
                TimerKey::Owner(segment) => {
                    self.with_owner(now, segment, out, |owner, o| owner.timer(now, o))
                }
                TimerKey::Store(disk) => self.with_store(now, disk, out, |store, o| store.timer(now, o)),
                TimerKey::Reopen(disk) => self.reopen_timer(now, disk, out),
                TimerKey::Session(connection) => self.session_timer(now, connection, out),
            }
        }
        let is_due = |at: Option<Time>| at.is_some_and(|at| at <= now);
        if is_due(self.gateway.next_timer()) {
            self.with_gateway(out, |gateway, o| gateway.timer(now, o));
        }
        if is_due(self.follow.next_timer()) {
            self.follow_timer(now, out);
        }
        if is_due(self.reader.next_timer()) {
            self.reader_timer(now, out);
        }
    }
}
