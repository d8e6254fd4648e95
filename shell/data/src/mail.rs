//! The queues through which other threads reach a shard. Posting never waits.
//!
//! Messages and logins can fill a queue. While any queue is full, all shards stop reading from peers. A shard that hangs
//! must not stop the other shards. Further messages and logins for it are therefore dropped, and its peers' connections
//! are closed.

use crate::receivers::Incoming;
use crate::sessions::ReleasedSocket;
use holdfast_disk::OpenDisk;
use holdfast_engine::route::sessions::SessionTransfer;
use holdfast_engine::shards::{ShardId, ShardMessage};
use holdfast_engine::{DiskOpen, Engine, Input};
use holdfast_types::{ConnectionId, DiskId, HostId, ProcessId};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use tokio::sync::{mpsc, oneshot};

/// Bytes of messages from which a shard's queue counts as full.
const MAX_MAIL_BYTES: usize = 32 << 20;
/// The share of a queue that a login takes. Logins that wait for a hung shard must not use up the host's connections.
const LOGIN_BYTES: usize = MAX_MAIL_BYTES / 64;
/// Number of probes in a row that a shard must miss to count as hung.
const HUNG_AFTER_PROBES: u32 = 2;

/// A function that reads an engine, after it has handled all earlier mail.
pub(crate) type Query = Box<dyn FnOnce(&Engine) + Send>;

pub(crate) enum Mail {
    Input(Input),
    /// The messages of another shard's burst.
    Messages(Vec<ShardMessage>),
    /// A peer's connection, to be read by this shard.
    Peer(Box<Incoming>),
    Session {
        socket: Box<ReleasedSocket>,
        session: Box<SessionTransfer>,
    },
    Attach {
        disk: DiskId,
        file: OpenDisk,
        open: DiskOpen,
    },
    /// Closes a disk, and answers when it has no I/O in flight. The engine receives no more completions from it.
    Detach {
        disk: DiskId,
        answer: oneshot::Sender<()>,
    },
    ServeVm {
        process: ProcessId,
        listener: std::os::unix::net::UnixListener,
        closed: oneshot::Receiver<()>,
    },
    Peers(BTreeMap<HostId, SocketAddr>),
    Probe,
    /// Only the shard that has the connection answers.
    PingInitiator {
        connection: ConnectionId,
        answer: mpsc::UnboundedSender<Option<bool>>,
    },
    Query(Query),
    /// Writes back all committed data, and then answers.
    Checkpoint(mpsc::UnboundedSender<()>),
    Stop,
}

impl Mail {
    /// Returns the share of the queue that this mail takes. Mail without a share is never dropped.
    fn bytes(&self) -> usize {
        match self {
            Mail::Messages(messages) => messages.iter().map(ShardMessage::bytes).sum(),
            Mail::Session { .. } => LOGIN_BYTES,
            _ => 0,
        }
    }
}

/// The mailboxes of all shards.
#[derive(Clone)]
pub(crate) struct Mailboxes(Arc<[Mailbox]>);

/// The alignment keeps the counters of two shards out of one cache line.
#[repr(align(128))]
struct Mailbox {
    sender: mpsc::UnboundedSender<Mail>,
    queued_bytes: AtomicUsize,
    /// Number of probes since the shard's last answer, including the current one.
    open_probes: AtomicU32,
    /// The sockets on which the shard receives from peers.
    sockets: Mutex<Vec<Weak<TcpStream>>>,
}

impl Mailbox {
    fn is_full(&self) -> bool {
        self.queued_bytes.load(Relaxed) >= MAX_MAIL_BYTES
    }

    fn hangs(&self) -> bool {
        self.open_probes.load(Relaxed) > HUNG_AFTER_PROBES
    }
}

impl Mailboxes {
    pub(crate) fn new(shards: u8) -> (Self, Vec<mpsc::UnboundedReceiver<Mail>>) {
        let (senders, receivers): (Vec<_>, _) = (0..shards).map(|_| mpsc::unbounded_channel()).unzip();
        let mailbox = |sender| Mailbox {
            sender,
            queued_bytes: 0.into(),
            open_probes: 0.into(),
            sockets: Mutex::default(),
        };
        (Self(senders.into_iter().map(mailbox).collect()), receivers)
    }

    pub(crate) fn shards(&self) -> impl Iterator<Item = ShardId> + Clone + use<> {
        ShardId::all(self.0.len() as u8)
    }

    /// Mail to a shard that has ended is dropped, because the process is about to exit.
    pub(crate) fn post(&self, to: ShardId, mail: Mail) {
        let mailbox = &self.0[to.index()];
        let bytes = mail.bytes();
        if bytes == 0 || !(mailbox.is_full() && mailbox.hangs()) {
            mailbox.queued_bytes.fetch_add(bytes, Relaxed);
            let _ = mailbox.sender.send(mail);
        }
    }

    pub(crate) fn post_to_all(&self, mail: impl Fn() -> Mail) {
        self.shards().for_each(|to| self.post(to, mail()));
    }

    pub(crate) fn note_taken(&self, by: ShardId, mail: &Mail) {
        self.0[by.index()].queued_bytes.fetch_sub(mail.bytes(), Relaxed);
    }

    pub(crate) fn hangs(&self, shard: ShardId) -> bool {
        self.0[shard.index()].hangs()
    }

    /// Returns true while no more should be read from peers.
    pub(crate) fn is_congested(&self) -> bool {
        self.0.iter().any(|mailbox| mailbox.is_full() && !mailbox.hangs())
    }

    /// Returns the shard `preferred`, modulo their number, or the next one that does not hang.
    pub(crate) fn working_shard(&self, preferred: usize) -> ShardId {
        let first = preferred % self.0.len();
        let mut in_turn = self.shards().cycle().skip(first).take(self.0.len());
        in_turn.find(|shard| !self.hangs(*shard)).unwrap_or(ShardId(first as u8))
    }

    /// Lets [`Self::probe`] close a socket if `reader` hangs.
    pub(crate) fn watch_socket(&self, reader: ShardId, socket: &Arc<TcpStream>) {
        let mut sockets = self.0[reader.index()].sockets.lock();
        sockets.retain(|socket| socket.strong_count() > 0);
        sockets.push(Arc::downgrade(socket));
    }

    /// Returns true if all shards have answered the last probe, and begins the next probe.
    pub(crate) fn probe(&self) -> bool {
        let mut answered = 0;
        for shard in self.shards() {
            match self.0[shard.index()].open_probes.fetch_add(1, Relaxed) {
                0 => {
                    answered += 1;
                    self.post(shard, Mail::Probe);
                }
                HUNG_AFTER_PROBES => tracing::warn!(shard = shard.0, "a data thread does not answer"),
                _ => {}
            }
        }
        // The peers dial again, and reach a shard that works.
        for hung in self.0.iter().filter(|mailbox| answered > 0 && mailbox.hangs()) {
            let Some(mut sockets) = hung.sockets.try_lock() else { continue };
            for socket in sockets.drain(..).filter_map(|socket| socket.upgrade()) {
                let _ = socket.shutdown(Shutdown::Both);
            }
        }
        answered == self.0.len()
    }

    pub(crate) fn note_answer(&self, by: ShardId) {
        self.0[by.index()].open_probes.store(0, Relaxed);
    }
}

/// Collects a burst's messages, so that each other shard is woken once.
pub(crate) struct Outbox {
    mailboxes: Mailboxes,
    batches: Vec<Vec<ShardMessage>>,
}

impl Outbox {
    pub(crate) fn new(mailboxes: Mailboxes) -> Self {
        Self { batches: mailboxes.shards().map(|_| Vec::new()).collect(), mailboxes }
    }

    pub(crate) fn push(&mut self, to: ShardId, message: ShardMessage) {
        self.batches[to.index()].push(message);
    }

    pub(crate) fn flush(&mut self) {
        for (to, batch) in
            self.mailboxes.shards().zip(&mut self.batches).filter(|(_, batch)| !batch.is_empty())
        {
            self.mailboxes.post(to, Mail::Messages(std::mem::take(batch)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_full_queue_pauses_the_peers_only_until_its_shard_counts_as_hung() {
        let (mailboxes, _mail) = Mailboxes::new(2);
        mailboxes.0[1].queued_bytes.store(MAX_MAIL_BYTES, Relaxed);
        for round in 0..=HUNG_AFTER_PROBES {
            assert_eq!((mailboxes.is_congested(), mailboxes.working_shard(3)), (true, ShardId(1)));
            assert_eq!(mailboxes.probe(), round == 0);
            mailboxes.note_answer(ShardId(0));
        }
        assert_eq!((mailboxes.is_congested(), mailboxes.working_shard(3)), (false, ShardId(0)));
        mailboxes.note_answer(ShardId(1));
        assert!(mailboxes.probe() && mailboxes.is_congested());
    }
}
