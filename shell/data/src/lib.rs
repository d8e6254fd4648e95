//! The data thread, which runs one engine and its I/O. A current-thread runtime owns the disks and the
//! sockets of initiators and peers. Tasks put incoming events into one inbox. The main loop passes them to
//! the engine in bursts and executes the engine's outputs.
//!
//! The loop makes no decisions and never waits for an operation to finish. The engine enforces ordering by
//! emitting an output only after its prerequisites have completed.
//!
//! The control thread sends commands through [`DataHandle`] and receives [`Report`]s.

mod clock;
mod inbox;
mod links;
mod polling;
mod refuse;
mod sessions;
mod stream;

pub use clock::boot_time;
pub use polling::MAX_BUSY_POLL;

use crate::clock::Timer;
use crate::inbox::Inbox;
use crate::links::Links;
use crate::polling::{CONTENDED_YIELD, Polling, WaitFor};
use crate::sessions::InitiatorSockets;
use anyhow::Context;
use holdfast_disk::{Backend, DiskSlot, Disks, OpenDisk};
use holdfast_engine::status::{DiskStatus, EngineStatus};
use holdfast_engine::{
    DiskOpen, Engine, EngineConfig, EngineEvent, FrontEndKind, Input, Output, Registration,
};
use holdfast_net::{Identity, Listener, LocalUsers, Refusals};
use holdfast_store::{OpenError, OpenReport};
use holdfast_types::{
    ConnectionId, DiskId, Duration, NodeId, ProcessId, SegmentCommand, SegmentKey, SessionId, Time,
};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::rc::Rc;
use std::task::Poll;
use tokio::sync::{mpsc, oneshot};

/// A message from the data thread to the control thread.
#[derive(Debug)]
pub enum Report {
    /// An owner proposes a command to the control plane. The reply is [`Input::Proposed`].
    Propose {
        /// The request ID, echoed in the reply.
        number: u64,
        command: SegmentCommand,
    },
    /// The engine needs the latest cluster map. The reply is [`Input::MapRefreshDone`].
    RefreshMap,
    /// This node's gateway needs a new ID.
    RenewGateway,
    /// A session must be registered. The reply is [`Input::SessionRegistered`] or [`Input::SessionMoved`].
    RegisterSession { connection: ConnectionId, registration: Registration },
    /// A session ended with no requests outstanding.
    EndSession(Registration),
    /// The reply to [`Input::FenceSession`].
    SessionFenced {
        /// The request ID.
        number: u64,
        /// True if the fence is committed.
        done: bool,
    },
    /// A deleted segment's copy is freed.
    Freed { segment: SegmentKey, disk: DiskId },
    /// A disk was opened.
    DiskOpened { disk: DiskId, report: OpenReport },
    /// A disk was refused.
    DiskRefused { disk: DiskId, error: OpenError },
    /// A segment check has finished.
    Checked {
        /// The request ID.
        number: u64,
        /// The result, or `None` if another node has become the segment's owner.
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
}

/// A command from the control thread to the data thread.
pub enum Order {
    /// An input for the engine.
    Input(Input),
    /// Attaches a disk to the engine.
    Attach {
        disk: DiskId,
        /// The file or device.
        file: OpenDisk,
        /// The mode in which the engine opens the disk.
        open: DiskOpen,
    },
    /// Closes a disk. The engine receives no more completions from it.
    Detach {
        disk: DiskId,
        /// Signalled when the disk has no I/O in flight and can be opened again.
        answer: oneshot::Sender<()>,
    },
    /// Serves a VM's disks on the socket of its process.
    ServeVm {
        process: ProcessId,
        listener: std::os::unix::net::UnixListener,
        /// Stops the listener when its sender is dropped.
        closed: oneshot::Receiver<()>,
    },
    /// Replaces the set of peers.
    Peers(BTreeMap<NodeId, SocketAddr>),
    /// Answers at once, which shows that the thread works.
    Probe(oneshot::Sender<()>),
    /// Asks for [`Engine::is_logged_in`].
    IsLoggedIn(ConnectionId, oneshot::Sender<Option<bool>>),
    /// Checks whether the initiator of a session is still alive.
    PingInitiator {
        session: SessionId,
        /// Receives the result within a short timeout. `None` means that the result is not known yet.
        answer: oneshot::Sender<Option<bool>>,
    },
    /// Queries the engine's status.
    Status(oneshot::Sender<EngineStatus>),
    /// Queries the state of the disks.
    DiskStatus(oneshot::Sender<DiskStatus>),
    /// Makes the engine write back all committed data, and replies when it has.
    Checkpoint(oneshot::Sender<()>),
}

/// A handle for sending commands to the data thread. The queue is unbounded, because commands are rare and
/// carry no block data.
#[derive(Clone)]
pub struct DataHandle {
    orders: mpsc::UnboundedSender<Order>,
}

impl DataHandle {
    /// Sends a command. If the data thread has exited, the command is dropped, because the process is about
    /// to exit too.
    pub fn order(&self, order: Order) {
        let _ = self.orders.send(order);
    }
    /// Sends an input to the engine.
    pub fn input(&self, input: Input) {
        self.order(Order::Input(input));
    }
    /// Returns the engine's status, or `None` if the data thread has exited.
    pub async fn status(&self) -> Option<EngineStatus> {
        let (answer, wait) = oneshot::channel();
        self.order(Order::Status(answer));
        wait.await.ok()
    }
    /// Returns the state of the disks, or `None` if the data thread has exited.
    pub async fn disk_status(&self) -> Option<DiskStatus> {
        let (answer, wait) = oneshot::channel();
        self.order(Order::DiskStatus(answer));
        wait.await.ok()
    }
    /// Returns whether the initiator of a session is still alive. `None` means unknown; the caller should
    /// retry.
    pub async fn initiator_is_alive(&self, session: SessionId) -> Option<bool> {
        let (answer, wait) = oneshot::channel();
        self.order(Order::PingInitiator { session, answer });
        wait.await.ok().flatten()
    }
    /// See [`Engine::is_logged_in`].
    pub async fn is_logged_in(&self, connection: ConnectionId) -> Option<bool> {
        let (answer, wait) = oneshot::channel();
        self.order(Order::IsLoggedIn(connection, answer));
        wait.await.ok().flatten()
    }
    /// Opens a disk on a blocking thread and attaches it to the engine.
    pub async fn attach(&self, disk: DiskId, path: PathBuf, open: DiskOpen) -> anyhow::Result<()> {
        let open_it = move || OpenDisk::open(&path).with_context(|| format!("disk {}", path.display()));
        let file = tokio::task::spawn_blocking(open_it).await??;
        self.order(Order::Attach { disk, file, open });
        Ok(())
    }
    /// Closes a disk and waits until it can be opened again.
    pub async fn detach(&self, disk: DiskId) {
        let (answer, wait) = oneshot::channel();
        self.order(Order::Detach { disk, answer });
        let _ = wait.await;
    }
    /// Writes all currently committed data back to the extents.
    pub async fn checkpoint(&self) {
        let (answer, wait) = oneshot::channel();
        self.order(Order::Checkpoint(answer));
        let _ = wait.await;
    }
}

/// Options for starting the data thread. The caller binds the listeners for initiators beforehand, so that a
/// wrong address is detected before anything runs.
pub struct DataOptions {
    pub engine: EngineConfig,
    /// This node's certificate.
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

/// Starts the data thread and returns its handle and a channel of its reports. The channel is unbounded,
/// which is safe: most reports belong to the engine's limited in-flight operations, and events are rare.
pub fn start(options: DataOptions) -> anyhow::Result<(DataHandle, mpsc::UnboundedReceiver<Report>)> {
    let (orders, receive_orders) = mpsc::unbounded_channel();
    let (reports, receive_reports) = mpsc::unbounded_channel();
    let (started, wait_started) = std::sync::mpsc::channel();
    std::thread::Builder::new().name("data".into()).spawn(move || {
        let runtime = match tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build_local(Default::default())
        {
            Ok(runtime) => runtime,
            Err(error) => return drop(started.send(Err(error.into()))),
        };
        // The loop is a task, because the runtime makes a system call before each poll of its main future.
        let main = runtime.spawn_local(async move {
            match DataThread::new(options, receive_orders, reports).await {
                Ok(thread) => {
                    let _ = started.send(Ok(()));
                    thread.run().await;
                }
                Err(error) => drop(started.send(Err(error))),
            }
        });
        if let Err(error) = runtime.block_on(main) {
            std::panic::resume_unwind(error.into_panic());
        }
    })?;
    wait_started.recv()??;
    Ok((DataHandle { orders }, receive_reports))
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

/// Moves this task behind those that are already woken. Unlike `yield_now`, this makes no system call.
async fn run_woken_tasks() {
    let mut has_yielded = false;
    std::future::poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await
}

struct DataThread {
    engine: Engine,
    disks: Disks,
    polling: Polling,
    timer: Timer,
    slots: BTreeMap<DiskId, DiskSlot>,
    disk_of: BTreeMap<DiskSlot, DiskId>,
    inbox: Rc<Inbox>,
    listening: InitiatorSockets,
    links: Links,
    orders: mpsc::UnboundedReceiver<Order>,
    reports: mpsc::UnboundedSender<Report>,
    checkpoints: Vec<oneshot::Sender<()>>,
    /// Closed disks that still have I/O in flight, each with the channel to notify when that I/O completes.
    detaching: Vec<(DiskSlot, oneshot::Sender<()>)>,
}

impl DataThread {
    async fn new(
        options: DataOptions,
        orders: mpsc::UnboundedReceiver<Order>,
        reports: mpsc::UnboundedSender<Report>,
    ) -> anyhow::Result<Self> {
        let inbox = Rc::new(Inbox::default());
        let listener = Listener::bind(options.peer_address, &options.identity, &options.refusals).await?;
        let links = Links::new(options.identity, inbox.clone());
        links.serve(listener);
        let (front_ends, most) = (options.front_ends, options.max_initiators);
        let listening =
            InitiatorSockets::start(front_ends, most, options.local_users, inbox.clone(), options.refusals)?;
        Ok(Self {
            engine: Engine::new(options.engine),
            disks: Disks::new(options.backend)?,
            polling: Polling::new(options.busy_poll),
            timer: Timer::new(),
            slots: BTreeMap::new(),
            disk_of: BTreeMap::new(),
            links,
            listening,
            inbox,
            orders,
            reports,
            checkpoints: Vec::new(),
            detaching: Vec::new(),
        })
    }

    /// Runs until the control thread drops its handle.
    async fn run(mut self) {
        let mut inputs = Vec::new();
        let mut outputs = Vec::new();
        let mut done = Vec::new();
        loop {
            self.inbox.take(&mut inputs);
            self.disks.poll(&mut done);
            for (slot, done) in done.drain(..) {
                if let Some(disk) = self.disk_of.get(&slot) {
                    inputs.push(Input::DiskDone { disk: *disk, done });
                }
            }
            for (_, answer) in self.detaching.extract_if(.., |(slot, _)| self.disks.is_free(*slot)) {
                let _ = answer.send(());
            }
            loop {
                match self.orders.try_recv() {
                    Ok(order) => self.order(order, &mut inputs),
                    Err(mpsc::error::TryRecvError::Empty) => break,
                    Err(mpsc::error::TryRecvError::Disconnected) => return,
                }
            }
            let now = boot_time();
            if self.engine.next_timer().is_some_and(|at| at <= now) {
                inputs.push(Input::Timer);
            }
            if inputs.is_empty() && !self.inbox.take_woken() {
                self.wait(now).await;
                continue;
            }
            for input in inputs.drain(..) {
                self.engine.handle(now, input, &mut outputs);
            }
            self.engine.pump(now, &mut outputs);
            for output in outputs.drain(..) {
                self.execute(output);
            }
            // Yield so that the writer tasks send frames to peers before local disk I/O starts, because
            // replication takes longer. With nothing to send, the journal write starts immediately.
            if self.links.take_woken() {
                run_woken_tasks().await;
            }
            self.disks.kick();
            self.listening.end_of_burst(|connection| self.engine.wants_input(connection));
            if !self.checkpoints.is_empty() && self.engine.is_checkpointed() {
                for answer in self.checkpoints.drain(..) {
                    let _ = answer.send(());
                }
            }
            // Both branches let the tasks of ready sockets add their inputs to the next burst.
            let now = boot_time();
            if self.has_work() || self.engine.next_timer().is_some_and(|at| at <= now) {
                tokio::task::yield_now().await;
            } else {
                self.wait(now).await;
            }
        }
    }

    fn has_work(&mut self) -> bool {
        !self.inbox.is_empty() || self.disks.has_done() || !self.orders.is_empty()
    }

    async fn wait(&mut self, now: Time) {
        let kind = if self.disks.in_flight() > 0 { WaitFor::Disk } else { WaitFor::Network };
        let window = self.polling.window(kind);
        if window > Duration::ZERO {
            let found = self.poll(now, window).await;
            self.polling.polled(kind, found);
            if !found {
                self.sleep(now).await;
            }
        } else {
            self.sleep(now).await;
            self.polling.slept(kind, boot_time().since(now));
        }
    }

    /// Busy-polls for up to `window`, stopping early if another thread needs the CPU. Returns true if there
    /// is work.
    async fn poll(&mut self, start: Time, window: Duration) -> bool {
        let until = start + window;
        let until = self.engine.next_timer().map_or(until, |timer| timer.min(until));
        let mut now = start;
        while now < until {
            // Yield so that the runtime polls the kernel for ready sockets and runs their tasks.
            tokio::task::yield_now().await;
            if self.has_work() {
                return true;
            }
            let before = boot_time();
            std::thread::yield_now();
            now = boot_time();
            if now.since(before) > CONTENDED_YIELD {
                return false;
            }
        }
        false
    }

    async fn sleep(&mut self, now: Time) {
        let timer = self.engine.next_timer().map(|at| std::time::Duration::from_nanos(at.since(now).0));
        let order = tokio::select! {
            biased;
            () = self.inbox.filled() => None,
            () = self.disks.wait() => None,
            // `None` means that the handle was dropped, which the main loop also detects.
            order = self.orders.recv() => order,
            () = self.timer.at_most(timer) => None,
        };
        if let Some(order) = order {
            let mut inputs = Vec::new();
            self.order(order, &mut inputs);
            inputs.into_iter().for_each(|input| self.inbox.put(input));
        }
    }

    fn order(&mut self, order: Order, inputs: &mut Vec<Input>) {
        match order {
            Order::Input(input) => {
                // Close the sessions of disconnected clients before the gateway gets its new ID. They may
                // have left while this node was considered down, and their leftover requests must not
                // continue under the new ID.
                if matches!(input, Input::GatewayRenewed(_)) {
                    inputs.extend(self.listening.take_hung_up().into_iter().map(Input::SessionClosed));
                }
                inputs.push(input);
            }
            Order::Detach { disk, answer } => {
                let slot = self.slots.get(&disk).copied();
                self.close_disk(disk);
                match slot.filter(|slot| !self.disks.is_free(*slot)) {
                    Some(slot) => self.detaching.push((slot, answer)),
                    None => drop(answer.send(())),
                }
            }
            Order::PingInitiator { session, answer } => {
                let connection = ConnectionId(session.0);
                match self.engine.is_in_use(connection) {
                    Some(true) => {
                        self.listening.watch(connection, answer);
                        inputs.push(Input::PingInitiator(connection));
                    }
                    // Report the initiator as alive without a ping. It is still waiting for its login
                    // response, so it has sent no request that could arrive late.
                    Some(false) => _ = answer.send(Some(true)),
                    None => _ = answer.send(Some(false)),
                }
            }
            Order::ServeVm { process, listener, closed } => {
                self.listening.serve_vm(process, listener, closed)
            }
            Order::Probe(answer) => _ = answer.send(()),
            Order::IsLoggedIn(connection, answer) => _ = answer.send(self.engine.is_logged_in(connection)),
            Order::Peers(peers) => self.links.set_peers(peers),
            Order::Status(answer) => drop(answer.send(self.engine.status())),
            Order::DiskStatus(answer) => drop(answer.send(self.engine.disk_status())),
            // The loop looks at the waiters only after an input.
            Order::Checkpoint(answer) => {
                inputs.push(Input::Checkpoint);
                self.checkpoints.push(answer);
            }
            Order::Attach { disk, file, open } => {
                self.close_disk(disk);
                let (slot, size) = self.disks.add(file);
                self.slots.insert(disk, slot);
                self.disk_of.insert(slot, disk);
                inputs.push(Input::DiskAttached { disk, size, open });
            }
        }
    }

    fn close_disk(&mut self, disk: DiskId) {
        if let Some(slot) = self.slots.remove(&disk) {
            self.disk_of.remove(&slot);
            self.disks.close(slot);
        }
    }

    fn execute(&mut self, output: Output) {
        let report = match output {
            Output::Disk { disk, order } => {
                if let Some(slot) = self.slots.get(&disk) {
                    self.disks.submit(*slot, order);
                }
                return;
            }
            Output::Send { to, lane, frame } => return self.links.send(to, lane, frame),
            Output::SessionSend { connection, bytes } => return self.listening.send(connection, bytes),
            Output::SessionClose { connection, reason } => return self.listening.close(connection, reason),
            Output::Propose { number, command } => Report::Propose { number, command },
            Output::RefreshMap => Report::RefreshMap,
            Output::RenewGateway => Report::RenewGateway,
            Output::RegisterSession { connection, registration } => {
                Report::RegisterSession { connection, registration }
            }
            Output::EndSession(registration) => Report::EndSession(registration),
            Output::SessionFenced { number, done } => Report::SessionFenced { number, done },
            Output::Freed { segment, disk } => Report::Freed { segment, disk },
            Output::DiskOpened { disk, report } => Report::DiskOpened { disk, report },
            Output::DiskRefused { disk, error } => {
                // Release the device, so that an operator can add it as a new disk.
                self.close_disk(disk);
                Report::DiskRefused { disk, error }
            }
            Output::CloseDisk(disk) => return self.close_disk(disk),
            Output::Checked { number, report } => Report::Checked { number, report },
            Output::SnapshotsQueried { number, answer } => Report::SnapshotsQueried { number, answer },
            Output::Rewritten { number, result } => Report::Rewritten { number, result },
            Output::Event(event) => Report::Event(event),
        };
        // If the control thread has exited, the process is exiting too; ignore the error.
        let _ = self.reports.send(report);
    }
}
