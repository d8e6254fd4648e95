//! Initiator sockets: the listeners, one reader task per connection, and writes from the main loop. A
//! connection is read only while its session wants input. This bounds both an initiator's in-flight requests
//! and the responses that it has not read.

use crate::inbox::Inbox;
use crate::quota::{Permit, Quota};
use crate::refuse::Refused;
use crate::stream::{Acceptor, Stream, UnregisteredStream};
use crate::{DataOptions, Portal, PortalSocket};
use bytes::{Buf, Bytes, BytesMut};
use holdfast_engine::route::sessions::SessionTransfer;
use holdfast_engine::{ClientKind, ConnectionInfo, FrontEndKind, Input};
use holdfast_net::{LocalUsers, RefusalReason, Refusals};
use holdfast_types::{ClientOrigin, CloseReason, ConnectionId, ProcessId};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::io::{self, IoSlice};
use std::os::unix::net::UnixListener;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::task::JoinHandle;

/// Size of a read buffer. Several reads share one buffer.
const READ_BYTES: usize = 128 << 10;
/// Maximum number of buffers that one connection adds to a burst. Large writes in one burst share appends and flushes.
const BUFFERS_PER_BURST: usize = 4;
/// Minimum free space in the read buffer. With less space, the next read gets a new buffer.
const MIN_READ_BYTES: usize = 16 << 10;
/// Timeout for probing whether an initiator is alive. After the timeout the result is "unknown".
const PROBE_TIMEOUT: Duration = Duration::from_millis(200);
/// Interval between socket checks while probing an initiator.
const PROBE_INTERVAL: Duration = Duration::from_millis(1);
/// Maximum number of buffers in one vectored write.
const WRITE_SLICES: usize = 64;
/// Maximum unsent bytes per initiator. Above this limit, the connection is not read and none of its commands
/// is started. The session bounds the commands that are already in flight.
const MAX_SESSION_OUTPUT_BYTES: usize = 8 << 20;

/// A shard's initiator connections and their listeners.
pub struct InitiatorSockets {
    shared: Rc<Shared>,
    paused: Vec<ConnectionId>,
}

struct Shared {
    inbox: Rc<Inbox>,
    refusals: Refusals,
    quota: Arc<Quota>,
    local_users: LocalUsers,
    connections: RefCell<BTreeMap<ConnectionId, Rc<Connection>>>,

    /// Connections with something to write since the last burst.
    dirty: RefCell<Vec<ConnectionId>>,
    /// Connections that were read from since the last burst.
    fed: RefCell<Vec<ConnectionId>>,
}

struct Connection {
    stream: Stream,
    permit: Cell<Option<Permit>>,
    queue: RefCell<VecDeque<Bytes>>,
    queued_bytes: Cell<usize>,
    /// Total number of bytes written to the socket.
    written: Cell<u64>,
    /// The task that waits for the socket to become writable.
    writer: RefCell<Option<JoinHandle<()>>>,
    closing: Cell<bool>,
    /// True if the engine was notified that the initiator is not reading its responses.
    stalled: Cell<bool>,
    paused: Cell<bool>,
    resume: Notify,
    reader: RefCell<Option<JoinHandle<()>>>,
}

/// A connection on its way to another shard.
pub(crate) struct ReleasedSocket {
    stream: UnregisteredStream,
    permit: Permit,
    unsent: VecDeque<Bytes>,
    written: u64,
}

impl InitiatorSockets {
    /// Starts accepting initiators on all portals.
    pub fn start(options: &DataOptions, quota: Arc<Quota>, inbox: Rc<Inbox>) -> io::Result<Self> {
        let shared = Rc::new(Shared {
            inbox,
            refusals: options.refusals.clone(),
            quota,
            local_users: options.local_users.clone(),
            connections: RefCell::default(),
            dirty: RefCell::default(),
            fed: RefCell::default(),
        });
        for &Portal { kind, ref listener, this_host_only } in &options.front_ends {
            let client = match listener {
                PortalSocket::Tcp(_) => ClientKind::Initiator,
                PortalSocket::Unix(_) => ClientKind::Trusted,
            };
            let listener = Acceptor::new(listener)?;
            tokio::task::spawn_local(accept((kind, client), listener, this_host_only, shared.clone()));
        }
        Ok(Self { shared, paused: Vec::new() })
    }

    /// Accepts the connections of a VM's process until the sender of `closed` is dropped.
    pub fn serve_vm(&self, process: ProcessId, listener: UnixListener, closed: oneshot::Receiver<()>) {
        let listener = match Acceptor::new(&PortalSocket::Unix(listener)) {
            Ok(listener) => listener,
            Err(error) => return tracing::error!(process = process.0, %error, "cannot serve a VM's disks"),
        };
        let accepting =
            accept((FrontEndKind::Nbd, ClientKind::Vm(process)), listener, true, self.shared.clone());
        tokio::task::spawn_local(async move {
            tokio::select! {
                () = accepting => {}
                _ = closed => {}
            }
        });
    }

    /// Gives up a connection for another shard. Returns `None` if it is lost, or no file descriptor is left.
    pub(crate) fn release(&self, connection: ConnectionId) -> Option<ReleasedSocket> {
        let open = self.shared.connections.borrow().get(&connection).cloned()?;
        let permit = open.permit.take()?;
        self.shared.forget(connection);
        if let Some(writer) = open.writer.take() {
            writer.abort();
        }
        let stream = open.stream.duplicate().ok()?;
        Some(ReleasedSocket { stream, permit, unsent: open.queue.take(), written: open.written.get() })
    }

    /// Continues a connection of another shard, and adds what the engine must know to `inputs`.
    pub(crate) fn adopt(
        &mut self,
        socket: ReleasedSocket,
        session: Box<SessionTransfer>,
        inputs: &mut Vec<Input>,
    ) {
        let Ok(stream) = socket.stream.register() else { return };
        let connection = socket.permit.id();
        self.shared.add(stream, socket.permit).written.set(socket.written);
        inputs.push(Input::SessionTransferred { connection, session });
        inputs.push(Input::SessionWritable { connection, takes: true });
        socket.unsent.into_iter().for_each(|bytes| self.send(connection, bytes));
    }

    /// Queues bytes for an initiator.
    pub fn send(&mut self, connection: ConnectionId, bytes: Bytes) {
        let connections = self.shared.connections.borrow();
        let Some(open) = connections.get(&connection) else { return };
        let mut queue = open.queue.borrow_mut();
        if queue.is_empty() {
            self.shared.dirty.borrow_mut().push(connection);
        }
        open.queued_bytes.set(open.queued_bytes.get() + bytes.len());
        queue.push_back(bytes);
        if open.queued_bytes.get() > MAX_SESSION_OUTPUT_BYTES && !open.stalled.replace(true) {
            self.shared.inbox.put(Input::SessionWritable { connection, takes: false });
        }
    }

    /// Closes a connection after its queued data has been written.
    pub fn close(&mut self, connection: ConnectionId, reason: CloseReason) {
        let Some(open) = self.shared.connections.borrow().get(&connection).cloned() else { return };
        tracing::debug!(connection = connection.0, %reason, "session ended");
        let refusal = match reason {
            CloseReason::AuthenticationFailed => Some(RefusalReason::ChapFailed),
            CloseReason::NoSecret => Some(RefusalReason::ChapNotSet),
            CloseReason::NotAClient => Some(RefusalReason::NotAClient),
            _ => None,
        };
        if let (Some(refusal), Ok((from, _))) = (refusal, open.stream.addresses()) {
            self.shared.refusals.count(refusal, from);
        }
        open.closing.set(true);
        if let Some(reader) = open.reader.take() {
            reader.abort();
        }
        self.shared.dirty.borrow_mut().push(connection);
    }

    /// Probes whether an initiator is alive. Sends `Some(true)` to `answer` once the initiator's host
    /// acknowledges data written after this call. Sends `Some(false)` if the connection is closed, and `None`
    /// on timeout.
    pub fn watch(&self, connection: ConnectionId, answer: mpsc::UnboundedSender<Option<bool>>) {
        let Some(open) = self.shared.connections.borrow().get(&connection).cloned() else {
            let _ = answer.send(Some(false));
            return;
        };
        let written = open.written.get();
        let shared = self.shared.clone();
        tokio::task::spawn_local(async move {
            let acknowledged = acknowledges_more(&open, written);
            let is_there = tokio::time::timeout(PROBE_TIMEOUT, acknowledged).await.ok();
            if is_there == Some(false) {
                shared.lost(connection);
            }
            let _ = answer.send(is_there);
        });
    }

    /// Removes and returns the connections whose initiators have disconnected, including paused connections.
    pub fn take_hung_up(&mut self) -> Vec<ConnectionId> {
        let connections = self.shared.connections.borrow();
        let gone: Vec<_> =
            connections.iter().filter(|(_, open)| open.stream.hung_up()).map(|(id, _)| *id).collect();
        drop(connections);
        gone.iter().for_each(|id| self.shared.forget(*id));
        gone
    }

    /// Writes the data queued during the burst, and pauses or resumes reading as each session requires.
    ///
    /// A burst is one round of the shard's main loop. `wants_input` says whether the engine accepts more input from a
    /// connection.
    pub fn end_of_burst(&mut self, wants_input: impl Fn(ConnectionId) -> bool) {
        // Write to each connection with new output, unless a task is already writing to it. If the socket does not take
        // everything, a task writes the rest.
        for id in self.shared.dirty.borrow_mut().drain(..) {
            let connection = self.shared.connections.borrow().get(&id).cloned();
            let Some(connection) = connection else { continue };
            if connection.writer.borrow().is_some() {
                continue;
            }

            let written = connection.write_some();
            self.shared.notify_if_drained(id, &connection);
            // `Ok(true)` means that the socket has taken everything.
            match written {
                Ok(true) if connection.closing.get() => self.shared.forget(id),
                Ok(true) => {}
                Ok(false) => {
                    let writer =
                        tokio::task::spawn_local(write_rest(id, connection.clone(), self.shared.clone()));
                    connection.writer.replace(Some(writer));
                }
                Err(_) => self.shared.lost(id),
            }
        }

        // Resume the paused sessions that may be read again.
        let connections = self.shared.connections.borrow();
        self.paused.retain(|id| {
            let Some(connection) = connections.get(id) else { return false };
            let may_read = wants_input(*id) && connection.queued_bytes.get() <= MAX_SESSION_OUTPUT_BYTES;
            if may_read {
                connection.paused.set(false);
                connection.resume.notify_one();
            }
            !may_read
        });

        // Pause the sessions that were read in this burst and may not be read further.
        for id in self.shared.fed.borrow_mut().drain(..) {
            let Some(connection) = connections.get(&id) else { continue };
            let may_read = wants_input(id) && connection.queued_bytes.get() <= MAX_SESSION_OUTPUT_BYTES;
            if !connection.paused.get() && !may_read {
                connection.paused.set(true);
                self.paused.push(id);
            }
        }
    }
}

impl Shared {
    /// Starts to read a connection.
    fn add(self: &Rc<Self>, stream: Stream, permit: Permit) -> Rc<Connection> {
        let id = permit.id();
        let open = Rc::new(Connection {
            stream,
            permit: Cell::new(Some(permit)),
            queue: RefCell::default(),
            queued_bytes: Cell::new(0),
            written: Cell::new(0),
            writer: RefCell::new(None),
            closing: Cell::new(false),
            stalled: Cell::new(false),
            paused: Cell::new(false),
            resume: Notify::new(),
            reader: RefCell::new(None),
        });
        self.connections.borrow_mut().insert(id, open.clone());
        open.reader.replace(Some(tokio::task::spawn_local(read(id, open.clone(), self.clone()))));
        open
    }

    fn forget(&self, id: ConnectionId) {
        let Some(open) = self.connections.borrow_mut().remove(&id) else { return };
        open.permit.take();
        if let Some(reader) = open.reader.take() {
            reader.abort();
        }
    }

    /// Notifies the engine when a stalled initiator has read enough of its queued responses.
    fn notify_if_drained(&self, connection: ConnectionId, open: &Connection) {
        if open.queued_bytes.get() <= MAX_SESSION_OUTPUT_BYTES / 2 && open.stalled.replace(false) {
            self.inbox.put(Input::SessionWritable { connection, takes: true });
        }
    }

    /// Removes a lost connection and notifies the engine.
    fn lost(&self, id: ConnectionId) {
        self.forget(id);
        self.inbox.put(Input::SessionClosed(id));
    }
}

impl Connection {
    /// Writes as much as the socket accepts. Returns true if the queue is empty afterwards.
    fn write_some(&self) -> io::Result<bool> {
        let mut queue = self.queue.borrow_mut();
        while !queue.is_empty() {
            let mut slices = [IoSlice::new(&[]); WRITE_SLICES];
            let mut count = 0;
            for (slice, bytes) in slices.iter_mut().zip(queue.iter()) {
                *slice = IoSlice::new(bytes);
                count += 1;
            }

            let mut written = match self.stream.try_write_vectored(&slices[..count]) {
                Ok(written) => written,
                Err(e) if e.kind() == io::ErrorKind::WouldBlock => return Ok(false),
                Err(e) => return Err(e),
            };

            self.queued_bytes.set(self.queued_bytes.get() - written);
            self.written.set(self.written.get() + written as u64);
            while let Some(front) = queue.front_mut() {
                if front.len() > written {
                    front.advance(written);
                    break;
                }
                written -= front.len();
                queue.pop_front();
            }
        }
        Ok(true)
    }
}

/// Returns true once the peer has acknowledged more than `than` bytes, or false if it disconnects. This must
/// poll, because the kernel signals neither event while the connection is not being read.
async fn acknowledges_more(open: &Connection, than: u64) -> bool {
    loop {
        if open.stream.hung_up() {
            return false;
        }
        if open.stream.acknowledges_more(than) {
            return true;
        }
        tokio::time::sleep(PROBE_INTERVAL).await;
    }
}

async fn write_rest(id: ConnectionId, open: Rc<Connection>, shared: Rc<Shared>) {
    let result = loop {
        if let Err(error) = open.stream.writable().await {
            break Err(error);
        }
        let written = open.write_some();
        shared.notify_if_drained(id, &open);
        match written {
            Ok(false) => {}
            other => break other,
        }
    };
    open.writer.take();
    // Wake the main loop, so that it resumes reading if the connection was paused for too much unsent data.
    shared.inbox.wake();
    match result {
        Ok(_) if open.closing.get() => shared.forget(id),
        Ok(_) => {}
        Err(_) => shared.lost(id),
    }
}

/// Accepts the connections of initiators on one listener, and announces each to the engine. It drops those of forbidden
/// local users, those over the quota and, with `this_host_only`, those that were not made to a loopback address.
async fn accept(
    (kind, client): (FrontEndKind, ClientKind),
    listener: Acceptor,
    this_host_only: bool,
    shared: Rc<Shared>,
) {
    let mut refused = Refused::default();
    loop {
        // A flood of connections must not delay the I/O of the open ones.
        tokio::task::yield_now().await;
        let stream = match listener.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                // The usual cause is a lack of file descriptors. Wait for some to be closed.
                tracing::warn!(%error, "cannot accept an initiator");
                tokio::time::sleep(std::time::Duration::from_millis(50)).await;
                continue;
            }
        };

        let Ok((from, portal)) = stream.addresses() else { continue };
        let (stream, origin) = match stream {
            Stream::Tcp(stream) => match shared.local_users.check(&stream) {
                Ok(origin) => (Stream::Tcp(stream), origin),
                Err(refusal) => {
                    shared.refusals.count(refusal.reason(), from);
                    refused.answer(kind, stream, refusal.explain("local_users"));
                    continue;
                }
            },
            unix @ Stream::Unix(_) => (unix, ClientOrigin::Privileged),
        };

        let Some(permit) = shared.quota.admit(client) else {
            shared.refusals.count(RefusalReason::TooMany, from);
            continue;
        };
        if stream.configure().is_err() {
            continue;
        }
        if this_host_only && !portal.ip().is_loopback() {
            continue;
        }

        let mut entropy = [0; 32];
        holdfast_net::pin::random(&mut entropy);
        let opening = ConnectionInfo { kind, client, origin, portal: portal.to_string(), entropy };
        shared.inbox.put(Input::SessionOpened { connection: permit.id(), opening });
        shared.add(stream, permit);
    }
}

/// Passes the bytes from an initiator's connection to the engine's inbox, until the connection ends. It reads nothing
/// while the main loop has paused the connection.
async fn read(id: ConnectionId, open: Rc<Connection>, shared: Rc<Shared>) {
    let mut buffer = BytesMut::with_capacity(MIN_READ_BYTES);
    let mut received_bytes = 0;
    let mut full_buffers = 0;
    loop {
        if open.stream.readable().await.is_err() {
            break;
        }
        while open.paused.get() {
            open.resume.notified().await;
        }

        if buffer.capacity() < MIN_READ_BYTES {
            // Allocate a full-size buffer only after the client has sent a significant amount of data.
            buffer.reserve(if received_bytes < MIN_READ_BYTES { MIN_READ_BYTES } else { READ_BYTES });
        }

        match open.stream.try_read_buf(&mut buffer) {
            Ok(0) => break,
            Ok(count) => {
                received_bytes = received_bytes.saturating_add(count);
                shared.fed.borrow_mut().push(id);
                shared.inbox.put(Input::SessionBytes { connection: id, bytes: buffer.split().freeze() });
            }
            Err(e) if e.kind() == io::ErrorKind::WouldBlock => continue,
            Err(_) => break,
        }

        // A buffer with room left means that the socket is empty. After a few full buffers in a row, yield, so that the
        // main loop can pause this connection.
        full_buffers += 1;
        if buffer.capacity() > 0 {
            full_buffers = 0;
            open.stream.mark_drained();
        } else if full_buffers == BUFFERS_PER_BURST {
            full_buffers = 0;
            tokio::task::yield_now().await;
        }
    }

    open.reader.take();
    shared.lost(id);
}
