//! A seeded simulation of three hosts and one client, with real owners and replicas on in-memory stores.
//!
//! The network delays, drops, duplicates and reorders messages, and crashes and takeovers occur at random.
//! The control plane is a single register. Assertions use the invariant names of replication.md §2.

use crate::store::Store;
use bytes::Bytes;
use holdfast_replication::*;
use holdfast_types::*;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

const CLIENT: HostId = HostId(9);
const BLOCKS: u32 = 6;

pub struct Rng(u64);

impl Rng {
    fn below(&mut self, n: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        (self.0.wrapping_mul(0x2545_F491_4F6C_DD1D) >> 33) % n
    }
    fn chance(&mut self, per_mille: u64) -> bool {
        self.below(1000) < per_mille
    }
}

enum Event {
    Message { from: HostId, to: HostId, message: Message },
    Store { host: usize, life: u64 },
    Info { host: usize, info: SegmentInfo },
    Proposed { host: usize, life: u64, epoch: Epoch, number: u64, result: SegmentCommandResult },
    Restart(usize),
    Tick,
}

struct Host {
    up: bool,
    life: u64,
    store: Store,
    replica: Option<Replica>,
    owner: Option<Owner>,
    info: SegmentInfo,
    orders: VecDeque<(bool, u64, Epoch, StoreOrder)>,
}

struct Pending {
    request: SegmentRequest,
    value: u64,
    sent: Time,
}

pub struct World {
    pub rng: Rng,
    now: Time,
    events: BTreeMap<(Time, u64), Event>,
    next_event: u64,
    hosts: Vec<Host>,
    info: SegmentInfo,
    pub faults: bool,
    // The client has at most one request per block in flight, so each read has exactly one correct result.
    pending: BTreeMap<u32, Pending>,
    values: BTreeMap<u32, u64>,
    next_seq: u64,
    pub acknowledged: u64,
    pub activations: u64,
    pub resyncs: u64,
    granted_at: Time,
    // The history of commits, used to check that a committed record never changes and that no request commits
    // twice.
    committed: BTreeMap<Lsn, (LogPosition, RecordBody)>,
    applied_requests: BTreeMap<(GatewayId, u64), Lsn>,
}

fn key() -> SegmentKey {
    SegmentKey { segment: SegmentId { volume: VolumeId(1), index: 0 }, incarnation: SegmentIncarnation(0) }
}
fn replica(host: usize) -> ReplicaRef {
    ReplicaRef {
        host: HostId(host as u16 + 1),
        disk: DiskId(host as u128 + 1),
        incarnation: DiskIncarnation(1),
    }
}
fn content(value: u64) -> Bytes {
    Bytes::from(value.to_le_bytes().repeat(BLOCK_BYTES / 8))
}

impl World {
    /// Creates a simulation with one running host per copy and with faults enabled. Epoch 1 is granted to host 1.
    pub fn new(seed: u64, copies: usize) -> Self {
        let members: Vec<ReplicaRef> = (0..copies).map(replica).collect();
        let granted = Grant {
            epoch: Epoch(1),
            owner: HostId(1),
            owner_incarnation: ProcessIncarnation(0),
            set: members.clone(),
        };
        let active = ActiveConfig { epoch: Epoch(0), set: members.clone(), tail: LogPosition::ZERO };
        let info = SegmentInfo { key: key(), active, granted, members, min_copies: 1 };

        let host = || Host {
            up: false,
            life: 0,
            store: Store::default(),
            replica: None,
            owner: None,
            info: info.clone(),
            orders: VecDeque::new(),
        };

        // The multiplication spreads small seeds over all bits, and `| 1` avoids a state of zero.
        let mut world = Self {
            rng: Rng(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1),
            now: Time(1),
            events: BTreeMap::new(),
            next_event: 0,
            hosts: (0..copies).map(|_| host()).collect(),
            info: info.clone(),
            faults: true,
            pending: BTreeMap::new(),
            values: BTreeMap::new(),
            next_seq: 1,
            acknowledged: 0,
            activations: 0,
            resyncs: 0,
            granted_at: Time(1),
            committed: BTreeMap::new(),
            applied_requests: BTreeMap::new(),
        };

        (0..copies).for_each(|n| world.start(n));
        world.at(Duration::from_millis(1), Event::Tick);
        world
    }

    fn at(&mut self, after: Duration, event: Event) {
        self.next_event += 1;
        self.events.insert((self.now + after, self.next_event), event);
    }

    fn start(&mut self, n: usize) {
        let now = self.now;
        let host = &mut self.hosts[n];
        host.up = true;
        host.life += 1;
        host.info = self.info.clone();
        host.replica =
            Some(Replica::new(now, key(), replica(n), host.store.state(), ReplicaConfig::default()));
        self.links(n, true);
        let first =
            self.info.granted.epoch == Epoch(1) && self.info.active.epoch == Epoch(0) && self.now == Time(1);
        if first && n == 0 {
            self.info.granted.owner_incarnation = ProcessIncarnation(1);
        }
        self.learn(n);
    }

    fn links(&mut self, n: usize, up: bool) {
        let now = self.now;
        let id = HostId(n as u16 + 1);
        for other in 0..self.hosts.len() {
            if other != n && self.hosts[other].up {
                self.owner(other, |o, out| o.link(now, id, up, out));
            }
        }
    }

    fn crash(&mut self, n: usize) {
        let host = &mut self.hosts[n];
        if !host.up {
            return;
        }
        host.up = false;
        host.replica = None;
        host.owner = None;
        host.orders.clear();
        self.links(n, false);
        let down = Duration::from_millis(50 + self.rng.below(6000));
        self.at(down, Event::Restart(n));
    }

    /// Delivers the control plane's current segment state to host `n` after a random delay.
    fn learn(&mut self, n: usize) {
        let info = self.info.clone();
        let after = Duration::from_micros(200 + self.rng.below(5000));
        self.at(after, Event::Info { host: n, info });
    }

    fn take_info(&mut self, n: usize, info: SegmentInfo) {
        let now = self.now;
        if !self.hosts[n].up || info.granted.epoch < self.hosts[n].info.granted.epoch {
            return;
        }
        let fresh = info.granted.epoch > self.hosts[n].info.granted.epoch || self.hosts[n].owner.is_none();
        self.hosts[n].info = info.clone();
        self.owner(n, |o, out| o.info_changed(now, &info, out));
        let id = HostId(n as u16 + 1);
        let mine = info.granted.owner == id && info.granted.owner_incarnation.0 == self.hosts[n].life;
        if fresh {
            self.hosts[n].owner = None;
        }
        if mine && self.hosts[n].owner.is_none() {
            let up = |(i, host): (usize, &Host)| host.up.then_some(HostId(i as u16 + 1));
            let links: BTreeSet<HostId> = self.hosts.iter().enumerate().filter_map(up).collect();
            let mut out = Vec::new();
            let mut owner = Owner::new(now, id, &info, &links, OwnerConfig::default());
            owner.begin(now, &mut out);
            self.hosts[n].owner = Some(owner);
            self.owner_out(n, out);
        }
    }

    fn owner(&mut self, n: usize, call: impl FnOnce(&mut Owner, &mut Vec<OwnerOutput>)) {
        let now = self.now;
        let Some(owner) = &mut self.hosts[n].owner else { return };
        let mut out = Vec::new();
        call(owner, &mut out);
        owner.pump(now, &mut out);
        self.owner_out(n, out);
    }

    fn owner_out(&mut self, n: usize, outputs: Vec<OwnerOutput>) {
        let id = HostId(n as u16 + 1);
        let epoch = self.hosts[n].info.granted.epoch;
        for output in outputs {
            match output {
                OwnerOutput::Send { to, message } => self.send(id, to, Message::Replication(message)),
                OwnerOutput::Store { number, order } => self.store(n, (true, number, epoch, order)),
                OwnerOutput::Reply { to, reply } => self.send(id, to, Message::Reply(reply)),
                OwnerOutput::Propose { number, command } => self.propose(n, number, command),
                OwnerOutput::Event(ReplicationEvent::ResyncFinished { .. }) => self.resyncs += 1,
                OwnerOutput::Event(ReplicationEvent::Breached { breach, .. }) => panic!("{breach}"),
                _ => {}
            }
        }
    }

    fn replica(&mut self, n: usize, call: impl FnOnce(&mut Replica, &mut Vec<ReplicaOutput>)) {
        let Some(replica) = &mut self.hosts[n].replica else { return };
        let mut out = Vec::new();
        call(replica, &mut out);
        for output in out {
            match output {
                ReplicaOutput::Send { to, message } => {
                    self.send(HostId(n as u16 + 1), to, Message::Replication(message));
                }
                ReplicaOutput::Store { number, order } => self.store(n, (false, number, Epoch(0), order)),
                ReplicaOutput::Event(ReplicationEvent::Breached { breach, .. }) => {
                    panic!("host {}: {breach}", n + 1)
                }
                ReplicaOutput::Event(_) => {}
            }
        }
    }

    fn store(&mut self, n: usize, order: (bool, u64, Epoch, StoreOrder)) {
        self.hosts[n].orders.push_back(order);
        let life = self.hosts[n].life;
        let after = Duration::from_micros(100 + self.rng.below(2000));
        self.at(after, Event::Store { host: n, life });
    }

    fn send(&mut self, from: HostId, to: HostId, message: Message) {
        let local = from == to;
        if !local && self.faults && self.rng.chance(20) {
            return;
        }
        let times = if !local && self.faults && self.rng.chance(20) { 2 } else { 1 };
        for _ in 0..times {
            // Delay remote messages randomly while faults are enabled, which reorders them. Otherwise the
            // delay is constant, so links keep their order, as TCP does.
            let spread = if local {
                0
            } else if self.faults {
                self.rng.below(4000)
            } else {
                100
            };
            let message = message.clone();
            self.at(Duration::from_micros(1 + spread), Event::Message { from, to, message });
        }
    }

    fn propose(&mut self, n: usize, number: u64, command: SegmentCommand) {
        let granted = self.info.granted.epoch;
        let result = match command {
            SegmentCommand::Activated { epoch, tail, .. } if epoch == granted => {
                if self.info.active.epoch != epoch {
                    self.activations += 1;
                }
                self.info.active = ActiveConfig { epoch, set: self.info.granted.set.clone(), tail };
                SegmentCommandResult::Done
            }
            SegmentCommand::Grant { expect, owner, owner_incarnation, set, .. } if expect == granted => {
                self.info.granted = Grant { epoch: Epoch(expect.0 + 1), owner, owner_incarnation, set };
                self.granted_at = self.now;
                SegmentCommandResult::Done
            }
            _ => SegmentCommandResult::Stale { granted },
        };

        (0..self.hosts.len()).for_each(|n| self.learn(n));

        let result = if self.faults && self.rng.chance(100) { SegmentCommandResult::Unknown } else { result };
        let life = self.hosts[n].life;
        let epoch = self.hosts[n].info.granted.epoch;
        let after = Duration::from_micros(500 + self.rng.below(5000));
        self.at(after, Event::Proposed { host: n, life, epoch, number, result });
    }

    /// Simulates the failure detector. Grants a new owner if the current owner is dead, or at random while
    /// faults are enabled.
    fn takeover(&mut self) {
        let owner = usize::from(self.info.granted.owner.0) - 1;
        let dead = !self.hosts[owner].up || self.hosts[owner].life != self.info.granted.owner_incarnation.0;
        // Also replace an owner that does not activate in time, as the real control plane does.
        let late = self.now.since(self.granted_at) > Duration::from_secs(3);
        let stuck = late && self.info.active.epoch != self.info.granted.epoch;
        let is_detected = (dead || stuck) && self.rng.chance(30);
        let takes_over = is_detected || (self.faults && self.rng.chance(1));
        if !takes_over {
            return;
        }

        let up = |r: &&ReplicaRef| self.hosts[usize::from(r.host.0) - 1].up;
        let reachable: Vec<ReplicaRef> = self.info.active.set.iter().filter(up).copied().collect();
        if reachable.len() < seal_quorum(self.info.active.set.len()) {
            return;
        }

        self.granted_at = self.now;
        let whole = reachable.len() >= write_quorum(self.info.active.set.len());
        let owner = reachable[self.rng.below(reachable.len() as u64) as usize].host;
        self.info.granted = Grant {
            epoch: Epoch(self.info.granted.epoch.0 + 1),
            owner,
            owner_incarnation: ProcessIncarnation(self.hosts[usize::from(owner.0) - 1].life),
            set: if whole { self.info.active.set.clone() } else { reachable },
        };

        (0..self.hosts.len()).for_each(|n| self.learn(n));
    }

    /// Occasionally makes the owner release its leases and hand the segment over to a random host.
    fn hand_over(&mut self) {
        if !(self.faults && self.rng.chance(3)) {
            return;
        }
        let now = self.now;
        let from = usize::from(self.info.granted.owner.0) - 1;
        let to = self.rng.below(self.hosts.len() as u64);
        let run = ProcessIncarnation(self.hosts[to as usize].life);
        let to = HostId(to as u16 + 1);
        self.owner(from, |o, out| o.propose_owner(now, to, run, GrantReason::Handover, out));
    }

    fn stored(&mut self, n: usize) {
        let now = self.now;
        let Some((own, number, epoch, order)) = self.hosts[n].orders.pop_front() else { return };
        let mut commits = Vec::new();
        let outcome = self.hosts[n].store.order(order, &mut commits);
        commits.into_iter().for_each(|record| self.check_commit(record));
        if self.rng.chance(20) {
            self.hosts[n].store.trim();
        }
        let Some(outcome) = outcome else { return };
        if !own {
            self.replica(n, |r, out| r.stored(now, number, outcome, out));
        } else if self.hosts[n].info.granted.epoch == epoch {
            self.owner(n, |o, out| o.stored(now, number, outcome, out));
        }
    }

    fn check_commit(&mut self, record: Record) {
        let lsn = record.position.lsn;
        let entry = (record.position, record.body);
        if let Some(before) = self.committed.get(&lsn) {
            assert_eq!(before.0, entry.0, "I1: committed record {lsn} changed");
            assert!(before.1 == entry.1, "I4: two records at {}", entry.0);
        }
        self.committed.insert(lsn, entry);
        if let Some(tag) = record.request {
            let at = *self.applied_requests.entry((tag.gateway, tag.seq)).or_insert(lsn);
            assert_eq!(at, lsn, "I9: request {} committed twice", tag.seq);
        }
    }

    /// Runs one step of the client. While faults are enabled, it starts a request for a random idle block, and 60 % of
    /// these are writes. It then sends each request that is new, or unanswered for 100 ms.
    fn client(&mut self) {
        let now = self.now;
        let gateway = GatewayId { host: CLIENT, incarnation: ProcessIncarnation(1) };
        let block = self.rng.below(u64::from(BLOCKS)) as u32;

        if !self.pending.contains_key(&block) && self.faults {
            let seq = self.next_seq;
            self.next_seq += 1;
            let offset = BlockIndex(block).byte_offset();
            let write = self.rng.chance(600);
            let op = if write {
                SegmentOp::Write { offset, data: vec![content(seq)] }
            } else {
                SegmentOp::Read { offset, len: BLOCK_BYTES as u32 }
            };

            let id = RequestId { gateway, seq };
            let request = SegmentRequest {
                id,
                session: SessionId(1),
                generation: Generation::NONE,
                low: 0,
                segment: key(),
                op,
            };
            let value = if write { seq } else { 0 };
            self.pending.insert(block, Pending { request, value, sent: Time(0) });
        }

        // `low` tells the owner the oldest request for which the client still waits.
        let low = self.pending.values().map(|p| p.request.id.seq).min().unwrap_or(self.next_seq);
        let to = self.info.granted.owner;
        let mut due = Vec::new();
        for pending in self.pending.values_mut() {
            if pending.sent == Time(0) || now.since(pending.sent) > Duration::from_millis(100) {
                pending.sent = now;
                pending.request.low = low;
                due.push(pending.request.clone());
            }
        }

        for request in due {
            self.send(CLIENT, to, Message::Request(request));
        }
    }

    fn reply(&mut self, reply: SegmentReply) {
        let mine = |(_, p): &(&u32, &Pending)| p.request.id == reply.id;
        let Some(block) = self.pending.iter().find(mine).map(|(b, _)| *b) else { return };
        match reply.result {
            SegmentResult::Ok(BlockReply::Data(data)) => {
                let expected = self.values.get(&block).copied().unwrap_or(0);
                assert!(
                    data.concat() == content(expected),
                    "block {block}: not what was acknowledged ({expected})"
                );
            }
            SegmentResult::Ok(_) => {
                self.values.insert(block, self.pending[&block].value);
            }
            SegmentResult::NotOwner | SegmentResult::Busy => return,
            other => panic!("a request failed: {other:?}"),
        }
        self.acknowledged += 1;
        self.pending.remove(&block);
    }

    fn tick(&mut self) {
        let now = self.now;
        for n in 0..self.hosts.len() {
            let due = |o: &Owner| o.next_timer().is_some_and(|at| at <= now);
            if self.hosts[n].owner.as_ref().is_some_and(due) {
                self.owner(n, |o, out| o.timer(now, out));
            }
        }
        self.takeover();
        self.hand_over();
        self.client();
        if self.faults && self.rng.chance(2) {
            let n = self.rng.below(self.hosts.len() as u64) as usize;
            self.crash(n);
        }
        self.at(Duration::from_millis(1), Event::Tick);
    }

    pub fn run(&mut self, span: Duration) {
        let end = self.now + span;
        while self.now < end {
            let Some(((at, _), event)) = self.events.pop_first() else { return };
            self.now = self.now.max(at);
            let now = self.now;
            match event {
                Event::Tick => self.tick(),
                Event::Restart(n) => self.start(n),
                Event::Info { host, info } => self.take_info(host, info),
                Event::Store { host, life } if self.hosts[host].life == life => self.stored(host),
                Event::Proposed { host, life, epoch, number, result }
                    if self.hosts[host].life == life && self.hosts[host].info.granted.epoch == epoch =>
                {
                    self.owner(host, |o, out| o.control(now, number, result, out));
                }
                Event::Message { to: CLIENT, message: Message::Reply(reply), .. } => self.reply(reply),
                Event::Message { from, to, message } => self.deliver(from, to, message),
                Event::Store { .. } | Event::Proposed { .. } => {}
            }
        }
    }

    fn deliver(&mut self, from: HostId, to: HostId, message: Message) {
        let now = self.now;
        let n = usize::from(to.0) - 1;
        if !self.hosts[n].up {
            return;
        }
        match message {
            Message::Request(request) => self.owner(n, |o, out| o.request(now, from, request, out)),
            Message::Replication(e) if e.body.is_for_owner() => {
                self.owner(n, |o, out| o.receive(now, from, e, out))
            }
            Message::Replication(e) => self.replica(n, |r, out| r.receive(now, from, e, out)),
            Message::Reply(_) | Message::SnapshotRequest { .. } | Message::SnapshotReply { .. } => {}
        }
    }

    /// Stops injecting faults, then checks that all requests complete and that all in-sync copies are equal.
    pub fn finish(&mut self) {
        self.faults = false;
        self.run(Duration::from_secs(40));
        let status = |n: &Host| n.owner.as_ref().map(Owner::status);
        assert!(
            self.pending.is_empty(),
            "no progress after healing: {} wait; {:?}; active {:?}, granted {:?}",
            self.pending.len(),
            self.hosts.iter().map(status).collect::<Vec<_>>(),
            self.info.active,
            self.info.granted
        );
        let all: Vec<&Host> =
            self.info.active.set.iter().map(|r| &self.hosts[usize::from(r.host.0) - 1]).collect();
        for host in &all[1..] {
            assert!(host.store.blocks == all[0].store.blocks, "I12: copies of S differ");
        }
        assert_eq!(all.len(), self.hosts.len(), "a copy did not come back into S");
    }
}
