//! The simulated cluster (hosts, network, control plane, clients and clock) and its event loop.

use crate::client::{Client, InitiatorPort};
use crate::control::{Control, OnReply};
use crate::disk::{Disk, disk_id, host_of};
use crate::event::{Event, Queue};
use crate::failure::{Checker, Failure, Trace};
use crate::faults::Faults;
use crate::flood::Flood;
use crate::history::History;
use crate::host::{Clock, Host, MAX_DRIFT_PPM, Process};
use crate::layout::Layout;
use crate::machine::SimVm;
use crate::net::Net;
use crate::operator::Operator;
use crate::options::{FaultKind, FormatPlan, Options};
use crate::procedures::ControlThread;
use crate::reservations::SharedVolume;
use crate::rollbacks::Rollbacks;
use crate::shards::{Shard, ShardRef};
use crate::snapshots::Snapshots;
use crate::watch::Watch;
use holdfast_cluster::{
    AccessCommand, ClusterMap, Command, DiskCommand, Format, HostCommand, NewHost, TokenHash, UnixSeconds,
    VolumeCommand,
};
use holdfast_director::{ACTIVATION_TIMEOUT, Leader, LeaderTimeouts};
use holdfast_engine::shards::{Dispatcher, ShardId};
use holdfast_engine::{EngineConfig, FrontEndKind};
use holdfast_replication::{OwnerConfig, ReadCheck, ReplicaConfig};
use holdfast_store::testing::{Cut, Rng};
use holdfast_store::{DiskIdentity, StoreConfig};
use holdfast_types::{ClusterId, ConnectionId, DiskId, DiskIncarnation, Duration, HostId, KeyHash, Time};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Name of the main volume, which exists for the whole run.
pub const VOLUME: &str = "vol";
const CLUSTER: ClusterId = ClusterId(0x51);
const DISK_BYTES: u64 = 64 << 20;
/// Size of a disk that also has room for snapshots and for chains of clones.
const SNAPSHOT_DISK_BYTES: u64 = 256 << 20;
pub(crate) const JOURNAL_BYTES: u64 = 16 << 20;
pub(crate) const POOL: &str = "default";
/// Share of iSCSI clients: one in this many. With the `move` fault, all of the ordinary clients use iSCSI.
const ISCSI_ONE_IN: usize = 4;
pub(crate) const VOLUME_BYTES: u64 = 2 << 30;
/// Timeout for each step of the cluster's startup.
const SET_UP_WITHIN: Duration = Duration::from_secs(10);
const CLIENTS_PER_HOST: usize = 2;

/// The complete state of a simulation run.
pub struct World {
    pub options: Options,
    /// The event queue and the simulated clock.
    pub queue: Queue,
    /// The source of all randomness in the run.
    pub rng: Rng,
    pub hosts: BTreeMap<HostId, Host>,
    pub net: Net,
    pub control: Control,
    pub clients: Vec<Client>,
    pub layout: Layout,
    /// All client operations and their results.
    pub history: History,
    pub faults: Faults,
    pub trace: Trace,
    /// Counters and continuous checks.
    pub watch: Watch,
    /// The client index and the host of each open connection.
    pub connections: BTreeMap<ConnectionId, (usize, HostId)>,
    /// The map version that each running daemon last received by polling.
    pub(crate) seen: BTreeMap<HostId, u64>,
    /// Arrival time of the latest bytes on each connection, per direction (true: towards the client).
    pub(crate) last_bytes: BTreeMap<(ConnectionId, bool), Time>,
    /// Counter for the numbers of procedures and fences.
    pub(crate) last_number: u64,
    /// The simulated operator, who creates and deletes volumes.
    pub(crate) operator: Operator,
    pub(crate) machine: SimVm,
    pub(crate) snapshots: Snapshots,
    pub(crate) rollbacks: Rollbacks,
    pub(crate) shared: SharedVolume,
    pub(crate) flood: Flood,
    pub(crate) next_connection: u64,
    pub(crate) timers: u64,
    /// Number of inputs that the engines have handled.
    pub(crate) inputs: u64,
}

impl World {
    /// Creates a running cluster with one volume and idle clients.
    pub fn new(options: &Options) -> Result<World, Failure> {
        let mut world = World {
            queue: Queue::default(),
            rng: Rng(options.seed.wrapping_mul(0x9E37_79B9_7F4A_7C15)),
            hosts: BTreeMap::new(),
            net: Net::default(),
            control: Control::default(),
            clients: Vec::new(),
            layout: match (options.nearly_full, options.wide) {
                (true, _) => Layout::dense(),
                (false, true) => Layout::wide(),
                (false, false) => Layout::default(),
            },
            history: History::default(),
            faults: Faults::default(),
            trace: Trace::new(options.verbose),
            watch: Watch::default(),
            connections: BTreeMap::new(),
            seen: BTreeMap::new(),
            last_bytes: BTreeMap::new(),
            last_number: 0,
            operator: Operator::default(),
            machine: SimVm::default(),
            snapshots: Snapshots::default(),
            rollbacks: Rollbacks::default(),
            shared: SharedVolume::default(),
            flood: Flood::default(),
            next_connection: 1,
            timers: 0,
            inputs: 0,
            options: options.clone(),
        };

        world.bootstrap()?;
        world.set_up()?;

        if options.disks_lie {
            // Start faking flushes only after the disks are formatted. Otherwise a power cut could undo the
            // formatting, and the run would fail on a rejected disk instead of on lost writes.
            world.disks().for_each(|(_, disk)| disk.fake_flushes());
        }
        Ok(world)
    }

    /// Creates the hosts and registers the cluster with the control plane.
    fn bootstrap(&mut self) -> Result<(), Failure> {
        let mut commands = Vec::new();
        // Choose a random delay before an absent host's copies are replaced. It can be shorter than a fault,
        // so some runs replace the copies of a host that later returns.
        let replace_after = Duration::from_secs(2 + self.rng.below(8));
        let balances = self.options.faults.contains(&FaultKind::Balance);
        self.control.leader = Leader::new(LeaderTimeouts {
            stuck_after: ACTIVATION_TIMEOUT,
            replace_after,
            balance_pause: balances.then_some(Duration::from_millis(200)),
            evacuate_after: balances.then_some(Duration::from_secs(1)),
            localize_after: balances.then_some(Duration::from_secs(1)),
        });

        // Choose a random timeout for declaring a host down. It can be shorter than a read lease, so some
        // runs have a host that is declared down but still serves reads.
        self.control.down_after = Duration::from_millis(200 + self.rng.below(1000));

        // `extents` gives the capacity of a disk size, and `holding` finds the smallest size with a given capacity.
        let config = self.engine_config();
        let extents =
            |size: &u64| holdfast_store::layout(*size, &config.store).map_or(0, |l| l.extent_count());
        let holding = |count| (0..SNAPSHOT_DISK_BYTES).step_by(1 << 20).find(|size| extents(size) == count);
        for n in 1..=self.options.hosts {
            let host = HostId(n);
            let small = self.extents_of_small_disk(n).and_then(holding);
            let is_roomy =
                self.options.has_any(&[FaultKind::Snapshots, FaultKind::Flood]) && !self.options.wide;
            let disk_bytes = self.options.disk_bytes.or(small).unwrap_or(if is_roomy {
                SNAPSHOT_DISK_BYTES
            } else {
                DISK_BYTES
            });
            let size = u64::from(extents(&disk_bytes)) * self.claimed_extent_bytes();

            let name = format!("host{n}");
            let address = format!("10.0.0.{n}:1");
            let admitted = NewHost { name, address, key: KeyHash::default() };
            let is_tie_breaker = n > self.options.data_hosts();
            commands.extend(admission(host, admitted, is_tie_breaker));
            if n == 1 {
                let is_newest = self.options.format == FormatPlan::Newest;
                commands
                    .push(Command::RaiseFormat { to: if is_newest { Format::KNOWN } else { Format::V0_2 } });
            }

            let mut disks = BTreeMap::new();
            for number in (0..self.options.disks).filter(|_| !is_tie_breaker) {
                let (identity, command) = self.blank_disk(disk_id(host, number), size);
                commands.push(command);
                disks.insert(identity.disk, Disk::new(disk_bytes, self.rng.draw(), identity));
            }

            let mut config = EngineConfig { host, ..config.clone() };
            if self.options.quorum_reads && host.0 % 2 == 1 {
                config.owner.reads = ReadCheck::Quorum;
            }

            self.hosts.insert(
                host,
                Host { id: host, config, disks, process: None, run: 0, stopping: false, paused: None },
            );
        }

        if self.has_rooms() {
            commands.extend(self.room_commands());
        }

        for command in commands {
            let error = |e| Failure::new(Checker::NoError, format!("the cluster cannot be made: {e}"));
            self.control.apply(command).map_err(error)?;
        }
        Ok(())
    }

    /// Returns the identity for formatting a new disk, and the command that registers it with the control
    /// plane.
    pub(crate) fn blank_disk(&mut self, disk: DiskId, size: u64) -> (DiskIdentity, Command) {
        let host = host_of(disk);
        let incarnation = DiskIncarnation(1);
        let boot_nonce = self.rng.draw().max(1);
        let path = disk.to_string();
        let pool = POOL.to_owned();
        let command = Command::Disk(DiskCommand::Add { disk, host, size, path, pool, boot_nonce });
        (DiskIdentity { cluster: CLUSTER, host, disk, incarnation, boot_nonce }, command)
    }

    /// Returns a configuration with small limits, so that a short run reaches them. Some limits vary with the
    /// seed.
    fn engine_config(&mut self) -> EngineConfig {
        let depth = if self.options.faults.contains(&FaultKind::Flood) { 8 } else { 1 };
        let owner = OwnerConfig {
            // A run has only a few segments, which wait for each other only under such a limit.
            resync_ops: if self.options.seed % 3 == 2 { 1 } else { OwnerConfig::default().resync_ops },
            in_flight_bytes: depth * (256 << 10),
            in_flight_records: 32,
            copy_in_flight_bytes: depth * (128 << 10),
            retained_bytes: if self.rng.one_in(2) { 64 << 10 } else { 1 << 20 },
            drop_after: Duration::from_secs(1 + self.rng.below(4)),
            ..OwnerConfig::default()
        };

        let store = StoreConfig {
            journal_bytes: self.options.journal_bytes.or(Some(JOURNAL_BYTES)),
            dirty_limit_bytes: 256 << 10,
            page_cache_bytes: 1 << 20,
            log_memory_bytes: 256 << 10,
            log_retain_bytes: if self.rng.one_in(2) { 64 << 10 } else { 4 << 20 },
            direct_from_blocks: 1 + self.rng.below(4) as u32,
            idle_writeback: Duration::from_millis(50 + self.rng.below(1000)),
            ..StoreConfig::default()
        };

        EngineConfig {
            host: HostId(0),
            shards: 1,
            owner,
            replica: ReplicaConfig::default(),
            store,
            iscsi_needs_chap: false,
        }
    }

    /// Starts all hosts, creates the volume, its clients and whatever the enabled faults need, and waits until every
    /// segment is active.
    fn set_up(&mut self) -> Result<(), Failure> {
        let hosts: Vec<HostId> = self.hosts.keys().copied().collect();
        hosts.iter().for_each(|n| self.start(*n));
        self.queue.after(Duration::from_millis(100), Event::RunDirector);
        let formatted =
            |w: &World| w.hosts.values().flat_map(|n| n.disks.values()).all(|d| d.format.is_none());
        self.run_until(SET_UP_WITHIN, "every disk is formatted", formatted)?;

        // A run that loses a disk or host for good needs spare hosts, so it never uses five copies.
        let needs_spare = self.options.has_any(&[FaultKind::Gone, FaultKind::Lost, FaultKind::Fail]);
        let has_five_copies = self.options.hosts == 5 && !needs_spare && self.rng.one_in(2);
        let most = if self.options.has_any(&[FaultKind::LastCopy, FaultKind::Rooms]) {
            2
        } else if has_five_copies {
            5
        } else {
            3
        };
        let copies = self.options.data_hosts().min(most) as u8;

        let name = VOLUME.to_owned();
        let pool = POOL.to_owned();
        let volume = Command::Volume(VolumeCommand::Create {
            name,
            size: VOLUME_BYTES,
            copies,
            pool,
            created: UnixSeconds(0),
        });
        let error = |e| Failure::new(Checker::NoError, format!("the volume cannot be made: {e}"));
        self.control.apply(volume).map_err(error)?;

        for _ in 0..hosts.len() * CLIENTS_PER_HOST {
            let client = self.add_client();
            self.queue.after(Duration::from_millis(self.rng.below(50)), Event::ClientTurn { client });
        }

        self.add_operators_clients();
        self.create_vm();
        if self.options.faults.contains(&FaultKind::Reservations) {
            self.create_shared_volume(copies);
        }
        if self.options.faults.contains(&FaultKind::Snapshots) {
            self.queue.after(Duration::ZERO, Event::SnapshotTurn);
        }

        self.run_until(SET_UP_WITHIN, "every segment is active", World::all_copies_in_set)
    }

    /// Adds a client and returns its index.
    pub(crate) fn add_client(&mut self) -> usize {
        let client = self.clients.len();
        let moves = self.options.faults.contains(&FaultKind::Move);
        let is_iscsi = moves || client.is_multiple_of(ISCSI_ONE_IN);
        let kind = if is_iscsi { FrontEndKind::Iscsi } else { FrontEndKind::Nbd };
        let home = HostId((client % self.hosts.len()) as u16 + 1);
        // Half of the clients use a new iSCSI initiator port (ISID) for each login, as libiscsi does.
        let port = if client.is_multiple_of(2) {
            InitiatorPort::Fixed(client as u64)
        } else {
            InitiatorPort::PerLogin
        };
        self.clients.push(Client::new(home, kind, moves.then_some(port)));
        client
    }

    /// Returns true if every segment is active with all its copies in the in-sync set S, and no copy is lost.
    pub fn all_copies_in_set(&self) -> bool {
        let settled = |s: &holdfast_types::SegmentInfo| {
            let lost = s.members.iter().any(|m| self.lost_copies(m.disk));
            s.active.epoch == s.granted.epoch && s.active.set.len() == s.members.len() && !lost
        };
        let mut segments = self.control.map.segments.values();
        segments.all(|s| settled(s))
    }

    /// Adds a line to the trace.
    pub fn note(&mut self, line: impl FnOnce() -> String) {
        let now = self.queue.now().0 as f64 / 1e9;
        self.trace.note(format!("{now:10.6} {}", line()));
    }

    pub(crate) fn host(&mut self, host: HostId) -> &mut Host {
        // Hosts are created once and never removed.
        self.hosts.get_mut(&host).expect("every host is there from the start")
    }

    pub fn disk(&mut self, disk: DiskId) -> &mut Disk {
        // Disks are never removed.
        self.host(host_of(disk)).disks.get_mut(&disk).expect("every disk is there from the start")
    }

    /// Returns the disks of all hosts.
    pub(crate) fn disks(&mut self) -> impl Iterator<Item = (DiskId, &mut Disk)> {
        self.hosts.values_mut().flat_map(|n| &mut n.disks).map(|(id, disk)| (*id, disk))
    }

    /// Starts a host's daemon with a new host clock. Does nothing if the daemon is up or the host is
    /// permanently lost.
    pub fn start(&mut self, host: HostId) {
        let clock = Clock {
            started: self.queue.now(),
            initial: self.rng.below(1 << 40),
            pace: self.rng.below(2 * MAX_DRIFT_PPM),
        };
        let shards = self.draw_shard_count();
        let gone = self.is_gone(host);
        let this = self.host(host);
        if gone || this.process.is_some() {
            return;
        }

        this.run += 1;
        this.config.shards = shards;
        // Clear injected write and flush errors, as if a failed disk had been replaced before the restart.
        this.disks.values_mut().for_each(|disk| disk.fail(false, false));

        let process = this.run;
        this.process = Some(Process {
            shards: ShardId::all(shards).map(|id| Shard::new(this.config.clone(), id)).collect(),
            dispatcher: Dispatcher::new(host, shards),
            sockets: BTreeMap::new(),
            clock,
            control: ControlThread::default(),
            incarnation: None,
            connections: BTreeSet::new(),
            checks: BTreeMap::new(),
        });
        self.seen.remove(&host);

        let boot_nonce = self.rng.draw().max(1);
        let address = format!("10.0.0.{host}:1");
        self.call(host, Command::Host(HostCommand::Started { host, boot_nonce, address }), OnReply::Start);
        self.queue.after(Duration::from_millis(1), Event::PollMap { host, process });

        let peers: Vec<HostId> = self.hosts.keys().copied().filter(|n| *n != host).collect();
        for to in peers {
            self.shards_of(host).into_iter().for_each(|from| self.dial_later(from, to));
        }
    }

    pub(crate) fn dial_later(&mut self, from: ShardRef, to: HostId) {
        let process = self.hosts[&from.host].run;
        let pause = Duration::from_millis(1 + self.rng.below(100));
        self.queue.after(pause, Event::Dial { from, process, to });
    }

    /// Kills a host's daemon. `cut` determines which unflushed writes its disks lose.
    pub fn crash(&mut self, host: HostId, cut: Cut) {
        let of_disks = if self.options.one_checksum { Cut::KeepAll } else { cut };
        let this = self.host(host);
        this.paused = None;
        this.stopping = false;
        let Some(process) = this.process.take() else { return };
        this.disks.values_mut().for_each(|disk| disk.power_cut(of_disks));
        self.note(|| format!("fault: host {host} dies ({cut:?})"));
        self.net.died(&mut self.queue, &mut self.rng, host, cut != Cut::KeepAll);
        for connection in process.connections {
            self.queue.after(Duration::from_millis(1), Event::Hangup(connection));
        }
    }

    /// Pauses a daemon and holds back its events.
    pub fn pause(&mut self, host: HostId) {
        if self.hosts[&host].is_running() {
            self.note(|| format!("fault: host {host} is stopped"));
            self.faults.delayed_io = true;
            self.host(host).paused = Some(Vec::new());
        }
    }

    /// Resumes a paused daemon and delivers its held events.
    pub fn resume(&mut self, host: HostId) {
        if let Some(held) = self.host(host).paused.take() {
            self.note(|| format!("host {host} goes on"));
            held.into_iter().for_each(|event| self.queue.at(Time(0), event));
        }
    }

    /// Makes a disk hang, so that it completes no operations.
    pub fn hang(&mut self, disk: DiskId) {
        self.note(|| format!("fault: disk {disk} hangs"));
        self.faults.delayed_io = true;
        self.disk(disk).hung.get_or_insert_default();
    }

    /// Adds latency to all subsequent operations of a disk.
    pub fn slow_down(&mut self, disk: DiskId) {
        self.note(|| format!("fault: disk {disk} is slow"));
        self.faults.delayed_io = true;
        self.disk(disk).slow = true;
    }

    /// Resumes a hanging disk, which then executes its queued operations.
    pub fn resume_disk(&mut self, disk: DiskId) {
        if let Some(held) = self.disk(disk).hung.take() {
            self.note(|| format!("disk {disk} answers"));
            held.into_iter().for_each(|event| self.queue.at(Time(0), event));
        }
    }

    /// Processes events for the given simulated duration.
    pub fn run_for(&mut self, duration: Duration) -> Result<(), Failure> {
        let until = self.queue.now() + duration;
        while let Some(event) = self.queue.next(until) {
            self.handle_event(event)?;
        }
        Ok(())
    }

    /// Processes events until the condition holds. Fails the progress check if `limit` passes first.
    pub fn run_until(
        &mut self,
        limit: Duration,
        what: &str,
        is_so: impl Fn(&World) -> bool,
    ) -> Result<(), Failure> {
        if self.comes_true(limit, is_so)? {
            return Ok(());
        }
        let waiting: usize = self.clients.iter().map(Client::outstanding).sum();
        let detail = format!(
            "after {:.1} s it is not so that {what}; {waiting} requests wait; {}",
            limit.as_secs_f64(),
            self.describe()
        );
        Err(Failure::new(Checker::Progress, detail))
    }

    /// Processes events until the condition holds. Returns false if `limit` passes first.
    pub(crate) fn comes_true(
        &mut self,
        limit: Duration,
        is_so: impl Fn(&World) -> bool,
    ) -> Result<bool, Failure> {
        let until = self.queue.now() + limit;
        while !is_so(self) {
            let Some(event) = self.queue.next(until) else { return Ok(false) };
            self.handle_event(event)?;
        }
        Ok(true)
    }

    pub(crate) fn describe(&self) -> String {
        let mut text = String::new();
        for info in self.control.map.segments.values() {
            text += &format!("\n  {info:?}");
        }
        for host in self.hosts.values() {
            text += &format!("\n  host {} paused {}", host.id, host.paused.is_some());
            for engine in host.engines() {
                text += &format!(" {:?}", engine.status());
            }
        }
        text
    }

    /// Connects a client to a host's gateway. Returns `None` if the daemon is down or paused.
    pub(crate) fn connect(&mut self, client: usize, host: HostId) -> Result<Option<ConnectionId>, Failure> {
        if !self.hosts[&host].is_running() {
            return Ok(None);
        }
        let connection = ConnectionId(self.next_connection);
        self.next_connection += 1;
        self.connections.insert(connection, (client, host));
        if let Some(process) = self.host(host).process.as_mut() {
            process.connections.insert(connection);
        }
        self.accept(host, connection, self.clients[client].kind())?;
        Ok(Some(connection))
    }

    /// Returns the committed cluster map.
    pub fn map(&self) -> Arc<ClusterMap> {
        self.control.map.clone()
    }
}

/// Returns the commands that make a host a member. Host 1 creates the cluster.
pub(crate) fn admission(id: HostId, host: NewHost, is_tie_breaker: bool) -> Vec<Command> {
    let hash = TokenHash([0; 32]);
    let now = UnixSeconds(0);
    match id.0 {
        1 => vec![Command::Bootstrap { cluster: CLUSTER, name: "sim".into(), first: host }],
        _ if is_tie_breaker => vec![
            Command::Access(AccessCommand::CreateJoinToken { hash, expires: UnixSeconds(1) }),
            Command::Host(HostCommand::Join { hash, now, host, is_tie_breaker }),
        ],
        _ => vec![Command::Host(HostCommand::Add(host))],
    }
}
