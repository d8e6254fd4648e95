//! Links to peers. Each shard dials two connections to every other host, one for client I/O and one for bulk
//! copies. Neither kind of traffic can then delay the other in a queue or a socket.
//!
//! A host sends only on connections that it dialled, and receives only on connections that peers dialled. A
//! link is up while both of its connections are up. The link is re-established when the heartbeats select a
//! different route to the peer.

use crate::inbox::Inbox;
use bytes::Bytes;
use holdfast_engine::shards::ShardId;
use holdfast_engine::{Input, Lane};
use holdfast_net::{Dialled, FrameWriter, HostStream, Identity, Purpose, Route, dial, outdated};
use holdfast_replication::wire::Frame;
use holdfast_types::HostId;
use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf};
use tokio::sync::Notify;
use tokio::task::{JoinHandle, JoinSet};

/// Initial delay after a failed connection attempt. The delay doubles up to [`MAX_RETRY_DELAY`].
const MIN_RETRY_DELAY: Duration = Duration::from_millis(20);
const MAX_RETRY_DELAY: Duration = Duration::from_millis(500);
/// Time that a restarted host needs for the handshakes of one link. Further shards delay their retries by it, so that
/// they do not crowd each other out.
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
    /// True if a writer task was woken since the last [`Self::take_woken`].
    has_woken: bool,
}

struct Peer {
    address: SocketAddr,
    lanes: [Rc<LaneQueue>; 2],
    task: JoinHandle<()>,
}

#[derive(Default)]
struct LaneQueue {
    frames: RefCell<VecDeque<Frame>>,
    bytes: std::cell::Cell<usize>,
    up: std::cell::Cell<bool>,
    wake: Notify,
    overflow: Notify,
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
        Self { shard, identity, inbox, peers: BTreeMap::new(), has_woken: false }
    }

    /// Dials new peers and peers with a changed address, and disconnects from peers that are no longer
    /// listed.
    pub fn set_peers(&mut self, mut peers: BTreeMap<HostId, SocketAddr>) {
        peers.remove(&self.identity.host());
        self.peers.retain(|host, peer| {
            let keep = peers.get(host) == Some(&peer.address);
            if !keep {
                peer.task.abort();
                if peer.lanes[0].up.get() {
                    self.inbox.put(Input::LinkDown(*host));
                }
            }
            keep
        });
        let (ShardId(shard), shards) = self.shard;
        let extra_delay = MAX_RETRY_DELAY.min(HANDSHAKE_TIME * u32::from(shard) * peers.len() as u32);
        for (host, address) in peers {
            self.peers.entry(host).or_insert_with(|| {
                let lanes = [Rc::new(LaneQueue::default()), Rc::new(LaneQueue::default())];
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
        let queue = &peer.lanes[lane_index(lane)];
        if !queue.up.get() {
            return;
        }
        queue.bytes.set(queue.bytes.get() + size(&frame));
        if queue.bytes.get() > MAX_QUEUED_BYTES {
            queue.overflow.notify_one();
        }
        let mut frames = queue.frames.borrow_mut();
        if frames.is_empty() {
            queue.wake.notify_one();
            self.has_woken = true;
        }
        frames.push_back(frame);
    }

    /// Returns true if a writer task has got frames since the last call.
    pub fn take_woken(&mut self) -> bool {
        std::mem::take(&mut self.has_woken)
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
    lanes: [Rc<LaneQueue>; 2],
}

impl Dial {
    async fn run(self) {
        let mut pause = MIN_RETRY_DELAY;
        loop {
            match self.dial().await {
                Ok([data, bulk]) => {
                    pause = MIN_RETRY_DELAY;
                    self.set_up(true);
                    // Each half has its own task, so that a frame wakes nothing but its writer.
                    let mut halves = JoinSet::new();
                    for (stream, queue) in [data.stream, bulk.stream].into_iter().zip(&self.lanes) {
                        let (reading, writing) = stream.into_split();
                        halves.spawn_local(write(writing, self.greeting, queue.clone()));
                        halves.spawn_local(watch(reading, queue.clone()));
                    }
                    tokio::select! {
                        _ = halves.join_next() => {}
                        () = self.outdated(data.route, Purpose::Data) => {}
                        () = self.outdated(bulk.route, Purpose::Bulk) => {}
                    }
                    self.set_up(false);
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

    async fn dial(&self) -> Result<[Dialled; 2], holdfast_net::ConnectError> {
        let to = |purpose| dial(&self.identity, self.host, self.address, purpose);
        let [data, bulk] = PURPOSES.map(to);
        let (data, bulk) = tokio::try_join!(data, bulk)?;
        Ok([data, bulk])
    }

    async fn outdated(&self, route: Route, purpose: Purpose) {
        outdated(&self.identity, route, self.host, self.address, purpose).await;
    }

    fn set_up(&self, up: bool) {
        tracing::debug!(host = self.host.0, up, "link");
        for queue in &self.lanes {
            queue.up.set(up);
            queue.bytes.set(0);
            queue.frames.borrow_mut().clear();
        }
        self.inbox.put(if up { Input::LinkUp(self.host) } else { Input::LinkDown(self.host) });
    }
}

/// Writes queued frames until the connection fails.
async fn write(mut stream: WriteHalf<HostStream>, greeting: [u8; 2], queue: Rc<LaneQueue>) {
    // The greeting also tells the peer that all further replies use this connection.
    if stream.write_all(&greeting).await.is_err() {
        return;
    }
    let mut writer = FrameWriter::new(stream);
    let mut bytes = 0;
    while writer.flush().await.is_ok() {
        queue.bytes.set(queue.bytes.get().saturating_sub(std::mem::take(&mut bytes)));
        while queue.frames.borrow().is_empty() {
            queue.wake.notified().await;
        }
        for frame in queue.frames.borrow_mut().drain(..) {
            bytes += size(&frame);
            if writer.queue(frame.header, frame.payload).is_err() {
                return;
            }
        }
    }
}

/// Waits until the connection ends or the queue overflows. The peer never sends on a connection that this host dialled.
async fn watch(mut stream: ReadHalf<HostStream>, queue: Rc<LaneQueue>) {
    tokio::select! {
        () = queue.overflow.notified() => {}
        _ = stream.read_u8() => {}
    }
}

fn size(frame: &Frame) -> usize {
    frame.header.len() + frame.payload.iter().map(Bytes::len).sum::<usize>()
}
