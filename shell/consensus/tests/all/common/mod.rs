//! A test harness that runs a Raft group in one process. Each host has its own runtime, so dropping the
//! runtime kills the host. The harness also provides an in-memory network that can be partitioned, and a
//! clock for the directors.
//!
//! A failure with `[timeout]` in its message can be caused by a busy host, and permits a retry (docs/design/build.md#timeouts).
#![allow(dead_code, reason = "each test file uses its part")]

use bytes::Bytes;
use futures::future::{BoxFuture, FutureExt};
use holdfast_cluster::{ClusterMap, Command, CommandResult, DiskCommand, Format, HostCommand, NewHost};
use holdfast_consensus::*;
use holdfast_director::LeaderTimeouts;
use holdfast_liveness::{DetectorConfig, PathConfig};
use holdfast_types::*;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::runtime::{Handle, Runtime};
use tokio::sync::mpsc;

type Beats = mpsc::UnboundedSender<HeartbeatEvent>;

struct Line {
    control: Control,
    handle: Handle,
    beats: Beats,
}

/// The in-memory network: the running hosts, and the links that are cut.
#[derive(Default)]
pub struct Net {
    lines: Mutex<BTreeMap<HostId, Line>>,
    cut: Mutex<BTreeSet<(HostId, HostId)>>,
    /// Hosts that receive only the responses to their own requests.
    deaf: Mutex<BTreeSet<HostId>>,
}

impl Net {
    fn open(&self, from: HostId, to: HostId) -> bool {
        !self.cut.lock().contains(&(from.min(to), from.max(to))) && !self.deaf.lock().contains(&to)
    }
}

struct Wire {
    net: Arc<Net>,
    me: HostId,
    heard: tokio::sync::Mutex<mpsc::UnboundedReceiver<HeartbeatEvent>>,
    beats: Beats,
    /// Hosts whose heartbeat was accepted since this set was last cleared.
    believed: Mutex<BTreeSet<HostId>>,
}

impl Transport for Wire {
    fn call(
        &self,
        to: HostId,
        _: String,
        request: Bytes,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let net = Arc::clone(&self.net);
        let me = self.me;
        async move {
            let fault = |why: &str| TransportFault::NotSent { why: why.into() };
            if !net.open(me, to) {
                // A cut link drops requests silently.
                std::future::pending::<()>().await;
            }
            let line = net.lines.lock().get(&to).map(|l| (l.control.clone(), l.handle.clone()));
            let Some((control, handle)) = line else {
                return Err(TransportError { host: to, fault: fault("refused") });
            };
            // Serve the request in the receiver's runtime, so that killing the receiver aborts it.
            let served = handle.spawn(async move { control.serve(me, request).await }).await;
            let lost = TransportFault::NoAnswer { why: "connection lost".into() };
            served.map_err(|_| TransportError { host: to, fault: lost })
        }
        .boxed()
    }
}

impl HeartbeatNetwork for Wire {
    fn send(&self, to: HostId, _: &str, path: PeerPath, beat: Bytes) {
        // The test network has no relays.
        if path == PeerPath::Relayed || !self.net.open(self.me, to) {
            return;
        }
        let _ = match self.net.lines.lock().get(&to) {
            Some(line) => line.beats.send(HeartbeatEvent::Beat { from: self.me, path, beat }),
            None => self.beats.send(HeartbeatEvent::Refused { host: to }),
        };
    }
    fn keep_paths(&self, _: &BTreeSet<HostId>) {}
    fn use_path(&self, _: HostId, _: Option<PeerPath>) {}
    fn broken(&self) -> Vec<HostId> {
        Vec::new()
    }
    fn record_status(&self, from: HostId, _: HeartbeatStatus, _: holdfast_cluster::FormatSupport) {
        self.believed.lock().insert(from);
    }
    fn receive(&self) -> BoxFuture<'_, HeartbeatEvent> {
        async {
            match self.heard.lock().await.recv().await {
                Some(fact) => fact,
                None => std::future::pending().await,
            }
        }
        .boxed()
    }
}

pub struct Host {
    pub control: Control,
    pub runtime: Runtime,
    wire: Arc<Wire>,
}

pub struct Cluster {
    pub net: Arc<Net>,
    pub dir: tempfile::TempDir,
    pub hosts: BTreeMap<HostId, Host>,
    pub timings: Timings,
    /// Hosts that have been started before.
    ran: BTreeSet<u16>,
}

/// Returns timeouts longer than the defaults, because the test host may be busy.
pub fn timings() -> Timings {
    Timings {
        heartbeat: Duration::from_millis(100),
        election_min: Duration::from_millis(400),
        election_max: Duration::from_millis(800),
        propose: Duration::from_secs(6),
        ..Timings::default()
    }
}

fn now() -> Time {
    static START: std::sync::OnceLock<Instant> = std::sync::OnceLock::new();
    Time(START.get_or_init(Instant::now).elapsed().as_nanos() as u64 + 1)
}

/// Returns the number of threads that write a database. Each test has its own process.
fn writer_threads() -> usize {
    let names = std::fs::read_dir("/proc/self/task")
        .unwrap()
        .flatten()
        .map(|it| std::fs::read(it.path().join("comm")));
    names.flatten().filter(|name| name == b"control-db\n").count()
}

pub fn new_host(n: u16) -> NewHost {
    NewHost { name: format!("n{n}"), address: format!("10.0.0.{n}"), key: KeyHash([n as u8; 32]) }
}

impl Cluster {
    /// Starts `count` hosts, bootstraps host 1, and adds the others to its Raft group.
    pub fn new(count: u16, timings: Timings) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut cluster =
            Cluster { net: Arc::default(), dir, hosts: BTreeMap::new(), timings, ran: BTreeSet::new() };
        cluster.start(1);
        let first = &cluster.hosts[&HostId(1)];
        let created = first.control.bootstrap(ClusterId(7), "test".into(), new_host(1));
        assert_eq!(first.runtime.block_on(created), Ok(()));
        for n in 2..=count {
            let add = Command::Host(HostCommand::Add(new_host(n)));
            assert_eq!(cluster.propose(1, add), Ok(CommandResult::Host(HostId(n))));
            cluster.start(n);
            let first = &cluster.hosts[&HostId(1)];
            first.runtime.block_on(first.control.add_voter(HostId(n), format!("10.0.0.{n}"))).unwrap();
        }
        cluster
    }

    pub fn start(&mut self, n: u16) {
        let host = HostId(n);
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let (beats, heard) = mpsc::unbounded_channel();
        let net = Arc::clone(&self.net);
        let heard = tokio::sync::Mutex::new(heard);
        let wire = Arc::new(Wire { net, me: host, heard, beats: beats.clone(), believed: Mutex::default() });
        let dir = self.host_dir(n);
        let returning = (!self.ran.insert(n)).then(|| now().0);
        let config = ControlConfig { host, dir, timings: self.timings, returning };
        let control = runtime.block_on(Control::start(config, wire.clone()));
        let control = control.unwrap_or_else(|e| panic!("host {n}: {e}"));
        let line = Line { control: control.clone(), handle: runtime.handle().clone(), beats };
        self.net.lines.lock().insert(host, line);
        self.hosts.insert(host, Host { control, runtime, wire });
    }

    /// Returns the directory of a host's database.
    pub fn host_dir(&self, n: u16) -> PathBuf {
        self.dir.path().join(format!("host{n}"))
    }

    /// Returns the paths of a host's two database files. The first is the main file, which is closed last.
    pub fn database(&self, n: u16) -> [PathBuf; 2] {
        ["control.redb", "control.copy.redb"].map(|file| self.host_dir(n).join(file))
    }

    /// Kills the host without notifying its peers, and waits until its database is closed.
    pub fn kill(&mut self, n: u16) {
        self.net.lines.lock().remove(&HostId(n));
        let host = self.hosts.remove(&HostId(n)).unwrap();
        drop(host.control);
        drop(host.wire);
        host.runtime.shutdown_timeout(Duration::from_secs(2));
        // The writer thread holds the file lock until the host's last task is dropped.
        self.wait("the database is closed", |c| (writer_threads() == c.hosts.len()).then_some(()));
    }

    /// Waits until host `n` accepts a new heartbeat from host `from`.
    pub fn wait_beat(&self, n: u16, from: u16) {
        let believed = &self.hosts[&HostId(n)].wire.believed;
        believed.lock().clear();
        self.wait("a beat", |_| believed.lock().contains(&HostId(from)).then_some(()));
    }

    pub fn cut(&self, a: u16, b: u16) {
        self.net.cut.lock().insert((HostId(a.min(b)), HostId(a.max(b))));
    }

    pub fn deafen(&self, n: u16) {
        self.net.deaf.lock().insert(HostId(n));
    }

    pub fn heal(&self) {
        self.net.deaf.lock().clear();
        self.net.cut.lock().clear();
    }

    pub fn propose(&self, n: u16, command: Command) -> Result<CommandResult, ProposeError> {
        let host = &self.hosts[&HostId(n)];
        host.runtime.block_on(host.control.propose(command))
    }

    pub fn map(&self, n: u16) -> Arc<ClusterMap> {
        self.hosts[&HostId(n)].control.map().borrow().clone()
    }

    /// Returns a map that holds every change that was answered before the call.
    pub fn linearizable_map(&self, n: u16) -> Arc<ClusterMap> {
        let host = &self.hosts[&HostId(n)];
        self.wait("a linearizable read", |_| host.runtime.block_on(host.control.linearizable_map()))
    }

    /// Polls `seen` until it returns `Some`. Panics on timeout.
    pub fn wait<T>(&self, what: &str, mut seen: impl FnMut(&Self) -> Option<T>) -> T {
        let deadline = Instant::now() + Duration::from_secs(120);
        loop {
            if let Some(found) = seen(self) {
                return found;
            }
            if Instant::now() > deadline {
                let state = |n: &Host| format!("{:?}", n.control.metrics());
                panic!(
                    "[timeout] {what} is not seen: {:#?}",
                    self.hosts.values().map(state).collect::<Vec<_>>()
                );
            }
            std::thread::sleep(Duration::from_millis(5));
        }
    }

    /// Waits for a host that considers itself the leader and is recognised by a majority. Returns its ID.
    pub fn leader(&self) -> u16 {
        self.wait("a leader", |c| {
            let sure = c.hosts.values().find(|n| n.control.is_leader())?;
            let host = sure.control.host();
            let agree = c.hosts.values().filter(|n| n.control.leader() == Some(host)).count();
            (agree * 2 > sure.control.metrics().voters.len()).then_some(host.0)
        })
    }

    /// Registers a new daemon incarnation and a disk for host `n`, and starts its director.
    pub fn run_host(&mut self, n: u16, nonce: u64) -> mpsc::Receiver<DirectorEvent> {
        let host = HostId(n);
        let started =
            Command::Host(HostCommand::Started { host, boot_nonce: nonce, address: format!("10.0.0.{n}") });
        let CommandResult::Incarnation(incarnation) = self.propose(n, started).unwrap() else {
            panic!("host {n} is not started");
        };

        let disk = Command::Disk(DiskCommand::Add {
            disk: DiskId(u128::from(n)),
            host,
            size: 6 << 30,
            path: format!("/disks/{n}"),
            pool: "default".into(),
            boot_nonce: nonce,
        });
        self.propose(n, disk).unwrap();

        let (events, receiver) = mpsc::channel(1024);
        let running = &self.hosts[&host];
        let config = DirectorConfig {
            clients: tokio::sync::watch::channel(Default::default()).1,
            detector: DetectorConfig::default(),
            paths: PathConfig::default(),
            incarnation,
            max_format: Format::KNOWN,
            service: tokio::sync::watch::channel(Default::default()).1,
            terms: LeaderTimeouts {
                stuck_after: holdfast_types::Duration::from_secs(2),
                replace_after: holdfast_types::Duration::from_secs(600),
                ..LeaderTimeouts::default()
            },
            now,
        };
        let director = Director::new(running.control.clone(), running.wire.clone(), config, events);
        running.runtime.spawn(director.run());
        receiver
    }
}
