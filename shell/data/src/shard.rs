//! A data thread. A current-thread runtime owns its disks and its sockets of initiators and peers. Tasks put
//! incoming events into one inbox. The main loop passes them to the engine in bursts and executes the engine's outputs.
//!
//! The loop makes no decisions and never waits for an operation to finish. The engine enforces ordering by
//! emitting an output only after its prerequisites have completed.

use crate::clock::{Timer, boot_time};
use crate::handle::LatestMap;
use crate::inbox::Inbox;
use crate::links::Links;
use crate::mail::{Mail, Mailboxes, Outbox, Query};
use crate::polling::{CONTENDED_YIELD, Polling, WaitFor};
use crate::quota::Quota;
use crate::receivers::Receivers;
use crate::sessions::InitiatorSockets;
use crate::{DataOptions, Report};
use holdfast_disk::{DiskSlot, Disks};
use holdfast_engine::shards::ShardId;
use holdfast_engine::{Engine, Input, Output};
use holdfast_net::Listener;
use holdfast_types::{DiskId, Duration, Time};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot, watch};

/// The parts from which all shards start. Each shard accepts on every listening socket, so that no shard depends on
/// another for new connections.
pub(crate) struct Setup {
    pub(crate) options: DataOptions,
    pub(crate) peer_socket: std::net::TcpListener,
    pub(crate) quota: Arc<Quota>,
    pub(crate) mailboxes: Mailboxes,
    pub(crate) latest_map: watch::Receiver<LatestMap>,
    pub(crate) reports: mpsc::UnboundedSender<Report>,
}

/// Starts the thread `data-ID`, and waits until it is ready.
pub(crate) async fn start(
    id: ShardId,
    setup: Arc<Setup>,
    mail: mpsc::UnboundedReceiver<Mail>,
) -> anyhow::Result<()> {
    let (started, wait_started) = oneshot::channel();
    std::thread::Builder::new().name(format!("data-{}", id.0)).spawn(move || {
        let runtime = match tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build_local(Default::default())
        {
            Ok(runtime) => runtime,
            Err(error) => return drop(started.send(Err(error.into()))),
        };

        let reports = setup.reports.clone();
        // The loop is a task, because the runtime makes a system call before each poll of its main future.
        let main = runtime.spawn_local(async move {
            match Shard::new(id, &setup, mail) {
                Ok(shard) => {
                    let _ = started.send(Ok(()));
                    shard.run().await;
                }
                Err(error) => drop(started.send(Err(error))),
            }
        });

        // A panic of the task has been printed already.
        let _ = runtime.block_on(main);
        let _ = reports.send(Report::Ended(id));
    })?;

    wait_started.await?
}

struct Shard {
    id: ShardId,
    engine: Engine,
    disks: Disks,
    polling: Polling,
    timer: Timer,
    /// The engine's next deadline, which only a burst changes.
    next_timer: Option<Time>,
    slots: BTreeMap<DiskId, DiskSlot>,
    disk_of: BTreeMap<DiskSlot, DiskId>,
    inbox: Rc<Inbox>,
    listening: InitiatorSockets,
    links: Links,
    receivers: Receivers,
    mail: mpsc::UnboundedReceiver<Mail>,
    mailboxes: Mailboxes,
    outbox: Outbox,
    latest_map: watch::Receiver<LatestMap>,
    /// Queries that wait for the end of this burst.
    queries: Vec<Query>,
    is_stopped: bool,
    reports: mpsc::UnboundedSender<Report>,
    checkpoints: Vec<mpsc::UnboundedSender<()>>,
    /// Closed disks that still have I/O in flight, each with the channel to notify when that I/O completes.
    detaching: Vec<(DiskSlot, oneshot::Sender<()>)>,
}

impl Shard {
    /// Creates the engine of a shard, and starts the tasks that accept its peers and initiators.
    fn new(id: ShardId, setup: &Setup, mail: mpsc::UnboundedReceiver<Mail>) -> anyhow::Result<Self> {
        let Setup { options, peer_socket, quota, mailboxes, reports, latest_map } = setup;
        let inbox = Rc::new(Inbox::default());
        let listener = Listener::new(peer_socket.try_clone()?, &options.identity, &options.refusals)?;
        let receivers = Receivers::start(id, listener, mailboxes.clone(), inbox.clone());
        let links = Links::new(options.identity.clone(), (id, options.engine.shards), inbox.clone());
        let listening = InitiatorSockets::start(options, quota.clone(), inbox.clone())?;
        let engine = Engine::new(options.engine.clone(), id);

        Ok(Self {
            id,
            next_timer: engine.next_timer(),
            engine,
            disks: Disks::new(options.backend)?,
            polling: Polling::new(options.busy_poll),
            timer: Timer::new(),
            slots: BTreeMap::new(),
            disk_of: BTreeMap::new(),
            links,
            listening,
            inbox,
            receivers,
            mail,
            mailboxes: mailboxes.clone(),
            outbox: Outbox::new(mailboxes.clone()),
            latest_map: latest_map.clone(),
            queries: Vec::new(),
            is_stopped: false,
            reports: reports.clone(),
            checkpoints: Vec::new(),
            detaching: Vec::new(),
        })
    }

    /// Runs until the control thread drops its handle.
    ///
    /// Each round is a burst: it collects all inputs, passes them to the engine, executes the outputs, and flushes the I/O
    /// that they have queued. A slot is the place of an attached disk in `self.disks`.
    async fn run(mut self) {
        let mut inputs = Vec::new();
        let mut outputs = Vec::new();
        let mut done = Vec::new();
        while !self.is_stopped {
            self.inbox.take(&mut inputs);
            self.disks.poll(&mut done);
            for (slot, done) in done.drain(..) {
                if let Some(disk) = self.disk_of.get(&slot) {
                    inputs.push(Input::DiskDone { disk: *disk, done });
                }
            }

            // Confirm the detaching of each disk whose I/O has ended.
            for (_, answer) in self.detaching.extract_if(.., |(slot, _)| self.disks.is_free(*slot)) {
                let _ = answer.send(());
            }

            self.take_mail(&mut inputs);
            self.insert_latest_map(&mut inputs);

            let now = boot_time();
            if self.next_timer.is_some_and(|at| at <= now) {
                inputs.push(Input::Timer);
            }

            let is_woken = self.inbox.take_woken();
            if !is_woken && inputs.is_empty() {
                self.wait(now).await;
                continue;
            }

            for input in inputs.drain(..) {
                self.engine.handle(now, input, &mut outputs);
            }
            // The disks' orders are timed from here. After a long burst, the earlier time would make a disk seem hung.
            self.engine.pump(boot_time(), &mut outputs);
            self.next_timer = self.engine.next_timer();
            for output in outputs.drain(..) {
                self.execute(output);
            }

            self.outbox.flush();
            // Frames go out before local disk I/O starts, because replication takes longer.
            self.links.flush();
            self.disks.kick();
            self.listening.end_of_burst(|connection| self.engine.wants_input(connection));

            // Answer those who wait for the engine's state, or for a checkpoint.
            self.queries.drain(..).for_each(|query| query(&self.engine));
            if !self.checkpoints.is_empty() && self.engine.is_checkpointed() {
                for answer in self.checkpoints.drain(..) {
                    let _ = answer.send(());
                }
            }

            let began = now;
            let now = boot_time();
            self.engine.note_burst(now.since(began));

            // Both branches let the tasks of ready sockets add their inputs to the next burst.
            if self.has_work() || self.next_timer.is_some_and(|at| at <= now) {
                tokio::task::yield_now().await;
            } else {
                self.wait(now).await;
            }
        }
    }

    fn take_mail(&mut self, inputs: &mut Vec<Input>) {
        // Mail that arrives meanwhile belongs to the next burst.
        for _ in 0..self.mail.len() {
            let Ok(mail) = self.mail.try_recv() else { break };
            self.open_mail(mail, inputs);
        }
    }

    /// Inserts a changed map before the first bytes from an initiator. See `Dispatcher::latest`.
    fn insert_latest_map(&mut self, inputs: &mut Vec<Input>) {
        if self.latest_map.has_changed().unwrap_or(false)
            && let Some(first) = inputs.iter().position(|input| matches!(input, Input::SessionBytes { .. }))
        {
            let (layout, map) = self.latest_map.borrow_and_update().clone();
            inputs.insert(first, Input::Layout { layout, map });
        }
    }

    fn has_work(&mut self) -> bool {
        self.is_stopped || !self.inbox.is_empty() || self.disks.has_done() || !self.mail.is_empty()
    }

    async fn wait(&mut self, now: Time) {
        let kind = if self.disks.in_flight() > 0 { WaitFor::Disk } else { WaitFor::Network };
        let window = self.polling.window(kind);
        if window > Duration::ZERO {
            let found = self.poll(now, window).await;
            self.polling.polled(kind, found);
            if !found {
                self.sleep().await;
            }
        } else {
            self.sleep().await;
            self.polling.slept(kind, boot_time().since(now));
        }
    }

    /// Busy-polls for up to `window`, stopping early if another thread needs the CPU. Returns true if there
    /// is work.
    async fn poll(&mut self, start: Time, window: Duration) -> bool {
        let until = start + window;
        let until = self.next_timer.map_or(until, |timer| timer.min(until));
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

    async fn sleep(&mut self) {
        let mail = tokio::select! {
            biased;
            () = self.inbox.filled() => None,
            () = self.disks.wait() => None,
            mail = self.mail.recv() => mail,
            () = self.timer.until(self.next_timer) => None,
        };
        if let Some(mail) = mail {
            let mut inputs = Vec::new();
            self.open_mail(mail, &mut inputs);
            inputs.into_iter().for_each(|input| self.inbox.put(input));
        }
    }

    /// Handles a message from the control thread or from another shard, and adds what the engine must see to `inputs`. A
    /// slot is the place of an attached disk in `self.disks`, and is free once the disk's I/O has ended.
    fn open_mail(&mut self, mail: Mail, inputs: &mut Vec<Input>) {
        self.mailboxes.note_taken(self.id, &mail);
        match mail {
            Mail::Messages(messages) => inputs.extend(messages.into_iter().map(Input::Local)),
            Mail::Peer(incoming) => self.receivers.adopt(*incoming),
            Mail::Session { socket, session } => self.listening.adopt(*socket, session, inputs),
            Mail::Input(input) => {
                // Close the sessions of disconnected clients before the gateway gets its new ID. They may
                // have left while this host was considered down, and their leftover requests must not
                // continue under the new ID.
                if matches!(input, Input::GatewayRenewed(_)) {
                    inputs.extend(self.listening.take_hung_up().into_iter().map(Input::SessionClosed));
                }
                inputs.push(input);
            }
            Mail::Detach { disk, answer } => {
                let slot = self.slots.get(&disk).copied();
                self.close_disk(disk);
                match slot.filter(|slot| !self.disks.is_free(*slot)) {
                    Some(slot) => self.detaching.push((slot, answer)),
                    None => drop(answer.send(())),
                }
            }
            Mail::PingInitiator { connection, answer } => {
                match self.engine.is_in_use(connection) {
                    Some(true) => {
                        self.listening.watch(connection, answer);
                        inputs.push(Input::PingInitiator(connection));
                    }
                    // Report the initiator as alive without a ping. It is still waiting for its login
                    // response, so it has sent no request that could arrive late.
                    Some(false) => _ = answer.send(Some(true)),
                    None => {}
                }
            }
            Mail::ServeVm { process, listener, closed } => self.listening.serve_vm(process, listener, closed),
            Mail::Probe => self.mailboxes.note_answer(self.id),
            Mail::Peers(peers) => self.links.set_peers(peers),
            Mail::Query(query) => {
                self.queries.push(query);
                self.inbox.wake();
            }
            Mail::Stop => {
                self.is_stopped = true;
                self.inbox.wake();
            }
            // The loop checks the pending checkpoints only after an input.
            Mail::Checkpoint(answer) => {
                inputs.push(Input::Checkpoint);
                self.checkpoints.push(answer);
            }
            Mail::Attach { disk, file, open } => {
                self.close_disk(disk);
                let is_rotational = file.is_rotational();
                let (slot, size) = self.disks.add(file);
                self.slots.insert(disk, slot);
                self.disk_of.insert(slot, disk);
                inputs.push(Input::DiskAttached { disk, size, is_rotational, open });
            }
        }
    }

    fn close_disk(&mut self, disk: DiskId) {
        if let Some(slot) = self.slots.remove(&disk) {
            self.disk_of.remove(&slot);
            self.disks.close(slot);
        }
    }

    /// Executes an output of the engine. This thread handles I/O, messages to other shards, transfers of sessions and the
    /// closing of disks and connections. The other outputs become reports to the control thread.
    fn execute(&mut self, output: Output) {
        let report = match output {
            Output::Disk { disk, order } => {
                if let Some(slot) = self.slots.get(&disk) {
                    self.disks.submit(*slot, order);
                }
                return;
            }
            Output::Send { to, lane, frame } => return self.links.send(to, lane, frame),
            Output::Local { to, message } => return self.outbox.push(to, message),
            Output::TransferSession { to, connection, session } => {
                if let Some(socket) = self.listening.release(connection) {
                    self.mailboxes.post(to, Mail::Session { socket: Box::new(socket), session });
                }
                return;
            }
            Output::SessionSend { connection, bytes } => return self.listening.send(connection, bytes),
            Output::SessionClose { connection, reason } => return self.listening.close(connection, reason),
            Output::Propose { number, command } => Report::Propose { number, command },
            Output::RefreshMap => Report::RefreshMap(self.id),
            Output::RenewGateway { ended } => Report::RenewGateway { ended },
            Output::RegisterSession { connection, registration } => {
                Report::RegisterSession { connection, registration }
            }
            Output::EndSession(registration) => Report::EndSession(registration),
            Output::ServeReservations { from, request } => Report::ServeReservations { from, request },
            Output::Fenced { number, asked, committed } => Report::Fenced { number, asked, committed },
            Output::Freed { segment, disk, map_version } => Report::Freed { segment, disk, map_version },
            Output::DiskOpened { disk, report } => Report::DiskOpened { disk, report },
            Output::DiskRefused { disk, error } => {
                // Release the device, so that an operator can add it as a new disk.
                self.close_disk(disk);
                Report::DiskRefused { disk, error }
            }
            Output::ReopenDisk(disk) => Report::ReopenDisk(disk),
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
