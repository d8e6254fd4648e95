//! Links to peers. Each shard dials two connections to every other host, one for client I/O and one for bulk
//! copies. Neither kind of traffic can then delay the other in a queue or a socket.
//!
//! A host sends only on connections that it dialled, and receives only on connections that peers dialled. A
//! link is up while both of its connections are up. The link is re-established when the heartbeats select a
//! different route to the peer.
//!
//! The main loop writes to the sockets itself. A link's task dials, sends what a full socket has refused, and notices
//! the end of a connection.

use crate::inbox::Inbox;
use holdfast_engine::shards::ShardId;
use holdfast_engine::{Input, Lane};
use holdfast_net::{Dialled, FrameWriter, HostStream, Identity, Purpose, Route, dial, outdated};
use holdfast_replication::wire::Frame;
use holdfast_types::HostId;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::task::JoinHandle;

/// Initial delay after a failed connection attempt. The delay doubles up to [`MAX_RETRY_DELAY`].
const MIN_RETRY_DELAY: Duration = Duration::from_millis(20);
const MAX_RETRY_DELAY: Duration = Duration::from_millis(500);
/// Time that a restarted host needs for the handshakes of one link. Further shards delay their retries by multiples of
/// this time, so that the shards' handshakes do not compete.
const HANDSHAKE_TIME: Duration = Duration::from_millis(2);
/// Maximum bytes queued on a connection before the link counts as lost. Each owner already limits its
/// in-flight data per copy. This limit covers a peer that reads nothing at all, such as a stopped process.
const MAX_QUEUED_BYTES: usize = 48 << 20;

/// The links that one shard dials.
pub struct Links {
    /// This shard, and the number of shards.
    shard: (ShardId, u8),
    identity: Identity,
    inbox: Rc<Inbox>,
    peers: BTreeMap<HostId, Peer>,
    /// The connections that have got frames in this burst.
    unflushed: Vec<LaneSlot>,
}

struct Peer {
    address: SocketAddr,
    lanes: [LaneSlot; 2],
    task: JoinHandle<()>,
}

/// A lane's connection, or `None` while the link is down.
type LaneSlot = Rc<RefCell<Option<Connection>>>;

struct Connection {
    writer: FrameWriter<WriteHalf<HostStream>>,
    reader: ReadHalf<HostStream>,
    /// True if a frame was lost. No later frame may be sent on this connection.
    has_failed: bool,
    /// The waker of the link's task.
    task: Waker,
}

const PURPOSES: [Purpose; 2] = [Purpose::Data, Purpose::Bulk];

fn lane_index(lane: Lane) -> usize {
    match lane {
        Lane::Io => 0,
        Lane::Bulk => 1,
    }
}

impl Links {
    pub fn new(identity: Identity, shard: (ShardId, u8), inbox: Rc<Inbox>) -> Self {
        Self { shard, identity, inbox, peers: BTreeMap::new(), unflushed: Vec::new() }
    }

    /// Dials new peers and peers with a changed address, and disconnects from peers that are no longer
    /// listed.
    ///
    /// Each peer has two lanes, which are separate connections.
    pub fn set_peers(&mut self, mut peers: BTreeMap<HostId, SocketAddr>) {
        peers.remove(&self.identity.host());
        self.peers.retain(|host, peer| {
            let keep = peers.get(host) == Some(&peer.address);
            if !keep {
                peer.task.abort();
                if peer.lanes.iter().any(|lane| lane.borrow().is_some()) {
                    self.inbox.put(Input::LinkDown(*host));
                }
            }
            keep
        });

        // Higher shards wait longer after a failed dial, which spreads the handshakes over time.
        let (ShardId(shard), shards) = self.shard;
        let extra_delay = MAX_RETRY_DELAY.min(HANDSHAKE_TIME * u32::from(shard) * peers.len() as u32);
        for (host, address) in peers {
            self.peers.entry(host).or_insert_with(|| {
                let lanes = [LaneSlot::default(), LaneSlot::default()];
                let dial = Dial {
                    greeting: [shard, shards],
                    extra_delay,
                    identity: self.identity.clone(),
                    host,
                    address,
                    inbox: self.inbox.clone(),
                    lanes: lanes.clone(),
                };
                Peer { address, lanes, task: tokio::task::spawn_local(dial.run()) }
            });
        }
    }

    /// Queues a frame. If the link is down, the frame is dropped; the engine is notified of the link state
    /// and resends.
    pub fn send(&mut self, to: HostId, lane: Lane, frame: Frame) {
        let Some(peer) = self.peers.get(&to) else { return };
        let slot = &peer.lanes[lane_index(lane)];
        let Some(connection) = &mut *slot.borrow_mut() else { return };
        if connection.writer.queued_bytes() == 0 {
            self.unflushed.push(slot.clone());
        }
        connection.has_failed |= connection.writer.queue(frame.header, frame.payload).is_err()
            || connection.writer.queued_bytes() > MAX_QUEUED_BYTES;
        if connection.has_failed {
            connection.task.wake_by_ref();
        }
    }

    /// Sends the frames of this burst, as far as the sockets take them.
    pub fn flush(&mut self) {
        for slot in self.unflushed.drain(..) {
            let Some(connection) = &mut *slot.borrow_mut() else { continue };
            if !connection.send_queued(&mut Context::from_waker(Waker::noop())) {
                connection.task.wake_by_ref();
            }
        }
    }
}

impl Connection {
    /// Returns true if the socket has taken all frames.
    fn send_queued(&mut self, cx: &mut Context<'_>) -> bool {
        if !self.has_failed {
            let Poll::Ready(sent) = pin!(self.writer.flush()).poll(cx) else { return false };
            self.has_failed = sent.is_err();
        }
        !self.has_failed
    }

    /// Sends the frames that the main loop has left in the queue. Returns true if the connection has ended. The peer never
    /// sends on this connection.
    fn drive(&mut self, cx: &mut Context<'_>) -> bool {
        self.task.clone_from(cx.waker());
        self.send_queued(cx);
        self.has_failed || pin!(self.reader.read_u8()).poll(cx).is_ready()
    }
}

struct Dial {
    /// The first bytes of each connection: this shard, and the number of shards.
    greeting: [u8; 2],
    extra_delay: Duration,
    identity: Identity,
    host: HostId,
    address: SocketAddr,
    inbox: Rc<Inbox>,
    lanes: [LaneSlot; 2],
}

impl Dial {
    async fn run(self) {
        let mut pause = MIN_RETRY_DELAY;
        loop {
            match self.dial().await {
                Ok([(data, data_route), (bulk, bulk_route)]) => {
                    pause = MIN_RETRY_DELAY;
                    self.set_connections([Some(data), Some(bulk)]);
                    tokio::select! {
                        () = poll_fn(|cx| self.poll_ended(cx)) => {}
                        () = self.outdated(data_route, Purpose::Data) => {}
                        () = self.outdated(bulk_route, Purpose::Bulk) => {}
                    }
                    self.set_connections([None, None]);
                }
                Err(error) => {
                    tracing::debug!(host = self.host.0, %error, "no link");
                    tokio::time::sleep(self.extra_delay).await;
                }
            }
            tokio::time::sleep(pause).await;
            pause = (pause * 2).min(MAX_RETRY_DELAY);
        }
    }

    async fn dial(&self) -> anyhow::Result<[(Connection, Route); 2]> {
        let [data, bulk] = PURPOSES.map(|purpose| dial(&self.identity, self.host, self.address, purpose));
        let (data, bulk) = tokio::try_join!(data, bulk)?;
        Ok([self.greet(data).await?, self.greet(bulk).await?])
    }

    /// Sends the greeting, which also tells the peer that all further replies use this connection.
    async fn greet(&self, dialled: Dialled) -> std::io::Result<(Connection, Route)> {
        let (reader, mut writer) = dialled.stream.into_split();
        writer.write_all(&self.greeting).await?;
        let writer = FrameWriter::new(writer);
        let task = Waker::noop().clone();
        Ok((Connection { writer, reader, has_failed: false, task }, dialled.route))
    }

    fn poll_ended(&self, cx: &mut Context<'_>) -> Poll<()> {
        let has_ended = |lane: &LaneSlot| lane.borrow_mut().as_mut().is_none_or(|open| open.drive(cx));
        if self.lanes.iter().any(has_ended) { Poll::Ready(()) } else { Poll::Pending }
    }

    async fn outdated(&self, route: Route, purpose: Purpose) {
        outdated(&self.identity, route, self.host, self.address, purpose).await;
    }

    fn set_connections(&self, connections: [Option<Connection>; 2]) {
        let up = connections[0].is_some();
        tracing::debug!(host = self.host.0, up, "link");
        for (lane, connection) in self.lanes.iter().zip(connections) {
            lane.replace(connection);
        }
        self.inbox.put(if up { Input::LinkUp(self.host) } else { Input::LinkDown(self.host) });
    }
}
