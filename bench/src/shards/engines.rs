//! `--in-process`: the engines of one host, each on a thread that also runs its clients and its disks.
//!
//! The loop follows that of shell/data, without sockets and io_uring. A lock stands in for the control plane.

use super::client::Client;
use super::null_disk::{DISK_BYTES, NullDisk};
use super::report::{Comparison, Round};
use super::{Plan, Subject, Volumes, thread_time};
use crate::error::BenchError;
use crate::row::{Row, row};
use holdfast_cluster::{
    ClusterMap, Command, DiskCommand, HostCommand, NewHost, UnixSeconds, VolumeCommand, apply,
};
use holdfast_engine::shards::{Dispatcher, ShardId, ShardMessage};
use holdfast_engine::{
    ClientKind, ConnectionInfo, DiskOpen, Engine, EngineConfig, FrontEndKind, Input, Output,
};
use holdfast_store::DiskIdentity;
use holdfast_types::{ClusterId, ConnectionId, DiskId, HostId, KeyHash, SegmentCommandResult, Time};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

const HOST: HostId = HostId(1);
const POOL: &str = "default";
const FILL: Row = row("fill", "1 MiB seq. write, depth 1", true, false, 1024, 1);
/// Longest sleep of an idle shard, after which it checks its timer and the end of the round.
const IDLE_WAIT: Duration = Duration::from_millis(1);
/// Time limit for filling the volumes, and for the last replies of a round.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Compares a host that has the planned number of shards with a host that has one shard.
pub fn measure(plan: Plan) -> Result<Vec<Comparison>, BenchError> {
    plan.compare("in process", [Host::start(Plan { shards: 1, ..plan })?, Host::start(plan)?])
}

enum Mail {
    Input(Box<Input>),
    /// The messages of another shard's burst.
    Messages(Vec<ShardMessage>),
}

struct Control {
    map: ClusterMap,
    dispatcher: Dispatcher,
    mailboxes: Vec<Sender<Mail>>,
}

impl Control {
    fn commit(&mut self, command: Command) -> Result<(), BenchError> {
        apply(&mut self.map, command).map_err(|error| BenchError::Command(Box::new(error)))?;
        self.dispatch(Input::Map(Arc::new(self.map.clone())));
        Ok(())
    }

    fn dispatch(&mut self, input: Input) {
        self.dispatcher.dispatch(input).into_iter().for_each(|(to, input)| self.post(to, input));
    }

    fn post(&self, to: ShardId, input: Input) {
        self.mailboxes[to.index()].send(Mail::Input(Box::new(input))).expect("the host keeps its shards");
    }
}

struct Host {
    control: Mutex<Control>,
    shards: Vec<Shard>,
}

impl Host {
    /// Builds one host from bare engines, with the shards, disks and volumes of `plan`, and fills the volumes.
    fn start(plan: Plan) -> Result<Self, BenchError> {
        let (mailboxes, mail): (Vec<_>, Vec<_>) = (0..plan.shards).map(|_| channel()).unzip();
        let boot = Instant::now();
        let mut shards: Vec<_> = ShardId::all(plan.shards)
            .zip(mail)
            .map(|(id, mail)| Shard::new(id, boot, mail, &mailboxes))
            .collect();

        let dispatcher = Dispatcher::new(HOST, plan.shards);
        let mut control = Control { map: ClusterMap::default(), dispatcher, mailboxes };

        // Create a cluster whose only member is this host.
        let cluster = ClusterId(1);
        let host = HOST;
        let boot_nonce = 1;
        let address = "192.0.2.1:7400".to_owned();
        let first = NewHost { name: "host".into(), address: address.clone(), key: KeyHash([1; 32]) };
        control.commit(Command::Bootstrap { cluster, name: "bench".into(), first })?;
        control.commit(Command::Host(HostCommand::Started { host, boot_nonce, address }))?;
        control.dispatch(Input::Started(control.map.hosts[&host].incarnation));

        // Add each disk to the map, and attach it to its shard.
        for disk in (1..=plan.disks.into()).map(DiskId) {
            let size = DISK_BYTES;
            let path = format!("/dev/null{}", disk.0);
            let pool = POOL.into();

            control.commit(Command::Disk(DiskCommand::Add { disk, host, size, path, pool, boot_nonce }))?;
            let incarnation = control.map.disks[&disk].incarnation;
            let open = DiskOpen::Format(DiskIdentity { cluster, host, disk, incarnation, boot_nonce });
            let shard = control.dispatcher.assign_disk(disk);
            control.post(shard, Input::DiskAttached { disk, size, is_rotational: false, open });
        }

        // Create each volume with one connected client.
        let all =
            plan.volumes().into_iter().flat_map(|volumes| volumes.names().map(move |name| (volumes, name)));
        for ((volumes, name), connection) in all.zip((1..).map(ConnectionId)) {
            let shard = create_and_connect(&mut control, volumes, name, connection)?;
            shards[shard.index()].clients.insert(connection, Client::new(volumes));
        }

        let mut host = Self { control: Mutex::new(control), shards };
        for volumes in plan.volumes() {
            host.round(volumes, FILL, Duration::ZERO)?;
        }
        Ok(host)
    }
}

/// Creates a volume, and logs a client in on the volume's shard. Returns that shard.
fn create_and_connect(
    control: &mut Control,
    volumes: Volumes,
    name: String,
    connection: ConnectionId,
) -> Result<ShardId, BenchError> {
    let size = volumes.size();
    let pool = POOL.into();
    let created = UnixSeconds(0);
    control.commit(Command::Volume(VolumeCommand::Create {
        name: name.clone(),
        size,
        copies: 1,
        pool,
        created,
    }))?;

    let volume = control.map.volumes.values().find(|volume| volume.name == name).expect("it was created").id;
    let disks: BTreeSet<_> =
        control.map.segments_of(volume).flat_map(|info| &info.members).map(|copy| copy.disk).collect();
    let found = disks.len();
    let wanted = volumes.segments as usize;
    if found != wanted {
        return Err(BenchError::Placement { volume: name, found, wanted });
    }

    let shard = control.dispatcher.layout().of_volume(volume).expect("the map was dispatched");
    let kind = FrontEndKind::Nbd;
    let client = ClientKind::Initiator;
    let opening = ConnectionInfo {
        kind,
        client,
        origin: holdfast_types::ClientOrigin::Privileged,
        portal: String::new(),
        entropy: [0; 32],
    };

    control.post(shard, Input::SessionOpened { connection, opening });
    control.post(shard, Input::SessionBytes { connection, bytes: Client::login(&name) });
    Ok(shard)
}

impl Subject for Host {
    fn round(&mut self, volumes: Volumes, row: Row, time: Duration) -> Result<Round, BenchError> {
        let start = Instant::now();
        let busy = AtomicUsize::new(self.shards.len());
        let load = &Load { volumes, row, end: start + time, busy, control: &self.control };
        let results: Result<Vec<_>, _> = std::thread::scope(|scope| {
            let run = |shard: &mut Shard| shard.run(load).inspect_err(|_| load.busy.store(0, Relaxed));
            let threads: Vec<_> =
                self.shards.iter_mut().map(|shard| scope.spawn(move || run(shard))).collect();
            threads.into_iter().map(|thread| thread.join().expect("no engine panics")).collect()
        });
        let (replies, threads): (Vec<u64>, Vec<Duration>) = results?.into_iter().unzip();
        let requests = replies.iter().sum();
        let iops = requests as f64 / start.elapsed().as_secs_f64();
        Ok(Round { requests, iops, total: threads.iter().sum(), threads })
    }
}

/// The state that the threads of a round share.
struct Load<'a> {
    volumes: Volumes,
    row: Row,
    /// The time at which a random workload stops sending requests.
    end: Instant,
    /// Number of shards whose clients have not finished. Shards that have finished must keep serving those clients.
    busy: AtomicUsize,
    control: &'a Mutex<Control>,
}

/// The state of one shard's thread. It is aligned so that two shards never share a cache line.
#[repr(align(128))]
struct Shard {
    engine: Engine,
    boot: Instant,
    disks: BTreeMap<DiskId, NullDisk>,
    clients: BTreeMap<ConnectionId, Client>,
    mail: Receiver<Mail>,
    /// Each shard's mailbox, with this burst's messages for it.
    outbox: Vec<(Sender<Mail>, Vec<ShardMessage>)>,
    /// The inputs of the next burst.
    inputs: Vec<Input>,
    replies: u64,
}

impl Shard {
    fn new(id: ShardId, boot: Instant, mail: Receiver<Mail>, mailboxes: &[Sender<Mail>]) -> Self {
        let (owner, replica, store) = Default::default();
        let shards = mailboxes.len() as u8;
        Self {
            engine: Engine::new(
                EngineConfig { host: HOST, shards, owner, replica, store, iscsi_needs_chap: false },
                id,
            ),
            boot,
            disks: BTreeMap::new(),
            clients: BTreeMap::new(),
            mail,
            outbox: mailboxes.iter().map(|mailbox| (mailbox.clone(), Vec::new())).collect(),
            inputs: Vec::new(),
            replies: 0,
        }
    }

    /// Runs a round on a new thread. Returns the number of replies and the thread's CPU time.
    ///
    /// `load.busy` counts the shards whose clients still work. Every shard runs until that count is zero, because its
    /// disks may serve the clients of other shards.
    fn run(&mut self, load: &Load) -> Result<(u64, Duration), BenchError> {
        let mut outputs = Vec::new();
        let mut is_busy = true;
        while load.busy.load(Relaxed) > 0 {
            let clock = Instant::now();
            if clock > load.end + TIMEOUT {
                return Err(BenchError::Timeout {
                    what: "every request is answered".into(),
                    seconds: TIMEOUT.as_secs(),
                });
            }

            // A random load ends with the round's time. A sequential one continues until its clients have finished.
            let is_time_over = clock >= load.end;
            if !is_time_over || !load.row.random {
                self.send_requests(load);
            }

            let has_just_finished = is_busy && is_time_over && self.clients.values().all(Client::is_idle);
            if has_just_finished {
                is_busy = false;
                // Avoid an underflow, because a shard that failed may have set the count to zero already.
                let _ = load.busy.try_update(Relaxed, Relaxed, |busy| busy.checked_sub(1));
            }

            self.take_mail();
            let now = self.now();
            if self.is_timer_due(now) {
                self.inputs.push(Input::Timer);
            }
            self.inputs.drain(..).for_each(|input| self.engine.handle(now, input, &mut outputs));
            self.engine.pump(now, &mut outputs);

            // Execute the engine's outputs, and pass the resulting messages to the other shards.
            outputs.drain(..).try_for_each(|output| self.execute(output, load))?;
            for (mailbox, batch) in self.outbox.iter_mut().filter(|(_, batch)| !batch.is_empty()) {
                mailbox.send(Mail::Messages(std::mem::take(batch))).expect("the host keeps its shards");
            }
        }

        Ok((std::mem::take(&mut self.replies), thread_time(Path::new("/proc/thread-self"))?))
    }

    fn now(&self) -> Time {
        Time(self.boot.elapsed().as_nanos() as u64)
    }

    fn is_timer_due(&self, now: Time) -> bool {
        self.engine.next_timer().is_some_and(|at| at <= now)
    }

    fn send_requests(&mut self, load: &Load) {
        for (&connection, client) in &mut self.clients {
            if self.engine.wants_input(connection)
                && let Some(bytes) = client.requests(load.volumes, load.row)
            {
                self.inputs.push(Input::SessionBytes { connection, bytes });
            }
        }
    }

    /// Adds the messages in the mailbox to the next burst. Waits briefly for a message if the shard is idle.
    fn take_mail(&mut self) {
        let is_idle = self.inputs.is_empty() && !self.is_timer_due(self.now());
        let first = if is_idle { self.mail.recv_timeout(IDLE_WAIT).ok() } else { None };
        for mail in first.into_iter().chain(self.mail.try_iter()) {
            match mail {
                Mail::Input(input) => self.inputs.push(*input),
                Mail::Messages(messages) => self.inputs.extend(messages.into_iter().map(Input::Local)),
            }
        }
    }

    fn execute(&mut self, output: Output, load: &Load) -> Result<(), BenchError> {
        match output {
            Output::Disk { disk, order } => {
                let done = self.disks.entry(disk).or_insert_with(NullDisk::new).execute(order);
                self.inputs.push(Input::DiskDone { disk, done });
            }
            Output::Local { to, message } => self.outbox[to.index()].1.push(message),
            Output::SessionSend { connection, bytes } => {
                let client = self.clients.get_mut(&connection).expect("each connection has a client");
                self.replies += client.receive(&bytes, load.row)?;
            }
            Output::Propose { number, command } => {
                let mut control = load.control.lock();
                control.commit(Command::Segment(command))?;
                control.dispatch(Input::Proposed { number, result: SegmentCommandResult::Done });
            }
            Output::DiskOpened { .. } | Output::Event(_) => {}
            other => {
                return Err(BenchError::Failed { program: "an engine".into(), said: format!("{other:?}") });
            }
        }
        Ok(())
    }
}
