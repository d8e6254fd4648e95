//! A test harness with a real owner on host 1 and scripted copies. By default a copy behaves like an empty,
//! healthy replica. Messages are recorded even if the copy is silent.

use bytes::Bytes;
use holdfast_replication::index::LogIndex;
use holdfast_replication::*;
use holdfast_types::*;
use std::collections::{BTreeMap, BTreeSet};

/// The gateway that sends all test requests. Its host holds no copy.
pub const GATEWAY: GatewayId = GatewayId { host: HostId(9), incarnation: ProcessIncarnation(1) };
pub const SESSION: SessionId = SessionId(5);

pub fn key() -> SegmentKey {
    SegmentKey { segment: SegmentId { volume: VolumeId(1), index: 0 }, incarnation: SegmentIncarnation(0) }
}
pub fn copy(host: u16) -> ReplicaRef {
    ReplicaRef { host: HostId(host), disk: DiskId(host.into()), incarnation: DiskIncarnation(1) }
}
pub fn at(epoch: u64, lsn: u64) -> LogPosition {
    LogPosition::new(Epoch(epoch), Lsn(lsn))
}
pub fn milliseconds(n: u64) -> Duration {
    Duration::from_millis(n)
}
pub fn block(byte: u8) -> Bytes {
    Bytes::from(vec![byte; BLOCK_BYTES])
}
/// Builds a log index from `(epoch, LSN)` pairs.
pub fn log(positions: &[(u64, u64)]) -> LogIndex {
    let mut index = LogIndex::default();
    positions.iter().for_each(|(epoch, lsn)| index.push(at(*epoch, *lsn)));
    index
}
pub fn empty_record(position: LogPosition) -> Record {
    Record { position, body: RecordBody::Start, request: None }
}
pub fn request(seq: u64, op: SegmentOp) -> SegmentRequest {
    let id = RequestId { gateway: GATEWAY, seq };
    SegmentRequest { id, session: SESSION, generation: Generation::NONE, low: 0, segment: key(), op }
}
pub fn write(seq: u64, byte: u8) -> SegmentRequest {
    request(seq, SegmentOp::Write { offset: 0, data: vec![block(byte)] })
}
pub fn read(seq: u64) -> SegmentRequest {
    request(seq, SegmentOp::Read { offset: 0, len: BLOCK_BYTES as u32 })
}

/// The way in which a scripted copy answers reservations of space.
pub struct Space {
    /// The answer for an extent. `None` means that the copy does not answer.
    pub extent: Option<Result<(), StoreRefusal>>,
    /// Number of free extents that the copy reports.
    pub spare: u64,
    /// The largest range for whose versions the copy has space.
    pub version_blocks: u32,
    pub credit: u32,
}

impl Default for Space {
    fn default() -> Self {
        Self { extent: Some(Ok(())), spare: 1 << 20, version_blocks: u32::MAX, credit: 256 }
    }
}

/// A scripted copy.
#[derive(Default)]
pub struct Fake {
    pub index: LogIndex,
    pub records: BTreeMap<Lsn, Record>,
    pub lease_left: Duration,
    pub incomplete_since: Option<Lsn>,
    /// True if the copy replies to nothing except space reservations.
    pub silent: bool,
    /// True if the copy acknowledges appends but reports none as committed.
    pub lags: bool,
    /// True if the copy ignores lease requests.
    pub ignores_leases: bool,
    pub space: Space,
    /// All messages that the copy has received.
    pub received: Vec<Body>,
}

impl Fake {
    /// Returns the copy's reply to a seal.
    pub fn sealed(&self) -> Body {
        Body::SealReply(SealState {
            index: self.index.clone(),
            applied: Lsn(0),
            lease_left: self.lease_left,
            incomplete_since: self.incomplete_since,
            dedup: Some(Default::default()),
        })
    }
}

/// An owner under test, its scripted copies, and the outputs collected so far.
pub struct Script {
    pub owner: Owner,
    pub now: Time,
    pub epoch: u64,
    pub info: SegmentInfo,
    pub fakes: BTreeMap<u16, Fake>,
    /// Replies to the gateway in order, with their sequence numbers.
    pub replies: Vec<(u64, SegmentResult)>,
    /// Pending proposals to the control plane.
    pub proposals: Vec<(u64, SegmentCommand)>,
    /// Pending operations on the local store.
    pub orders: Vec<(u64, StoreOrder)>,
    /// The sessions of the committed fences.
    pub fenced: Vec<Option<SessionId>>,
    /// The candidate hosts of the owner's last takeover request.
    pub takeover_candidates: Vec<HostId>,
    /// Reports of finished checks.
    pub checks: Vec<CheckReport>,
    pub events: Vec<ReplicationEvent>,
}

/// The initial configuration of a [`Script`]. The active and granted sets are given as host IDs.
pub struct Setting {
    /// The position of the last activation.
    pub tail: LogPosition,
    pub active: Vec<u16>,
    pub granted: Vec<u16>,
    pub members: Vec<u16>,
    pub min_copies: u8,
    pub config: OwnerConfig,
    pub fakes: BTreeMap<u16, Fake>,
}

impl Setting {
    pub fn new(active: &[u16], granted: &[u16]) -> Self {
        let members = active.to_vec();
        let fakes = members.iter().map(|n| (*n, Fake::default())).collect();
        let config = OwnerConfig::default();
        let active = active.to_vec();
        let granted = granted.to_vec();
        Self { tail: LogPosition::ZERO, active, granted, members, min_copies: 1, config, fakes }
    }
    /// Gives every member a record of the previous epoch, so that a learner can catch up from the log.
    pub fn share_first_record(&mut self) {
        for host in self.members.clone() {
            self.fake(host).index = log(&[(8, 1)]);
            self.fake(host).records = [(Lsn(1), empty_record(at(8, 1)))].into();
        }
    }
    pub fn fake(&mut self, host: u16) -> &mut Fake {
        self.fakes.entry(host).or_default()
    }
    /// Starts the owner, with epoch 8 active and epoch 9 granted to host 1.
    pub fn start(self) -> Script {
        let refs = |hosts: &[u16]| hosts.iter().map(|n| copy(*n)).collect::<Vec<_>>();
        let granted = Grant {
            epoch: Epoch(9),
            owner: HostId(1),
            owner_incarnation: ProcessIncarnation(1),
            set: refs(&self.granted),
        };
        let active = ActiveConfig { epoch: Epoch(8), set: refs(&self.active), tail: self.tail };
        let members = refs(&self.members);
        let min_copies = self.min_copies;
        let info = SegmentInfo { key: key(), active, granted, members, min_copies };

        let now = Time(1_000_000_000);
        let mut out = Vec::new();
        let links: BTreeSet<HostId> = self.fakes.keys().map(|n| HostId(*n)).collect();
        let mut owner = Owner::new(now, HostId(1), &info, &links, self.config);
        owner.begin(now, &mut out);

        let (replies, proposals, orders, fenced, events) = Default::default();
        let (passed_on, checks) = Default::default();
        let mut script = Script {
            owner,
            now,
            epoch: 9,
            info,
            fakes: self.fakes,
            replies,
            proposals,
            orders,
            fenced,
            takeover_candidates: passed_on,
            checks,
            events,
        };

        script.take(out);
        script
    }
    /// Starts and activates the owner.
    pub fn active(self) -> Script {
        let mut script = self.start();
        script.activate();
        script
    }
}

impl Script {
    /// Calls the owner, and lets the copies answer until nothing more happens.
    pub fn call(&mut self, call: impl FnOnce(&mut Owner, Time, &mut Vec<OwnerOutput>)) {
        let mut out = Vec::new();
        call(&mut self.owner, self.now, &mut out);
        self.owner.pump(self.now, &mut out);
        self.take(out);
    }

    fn take(&mut self, out: Vec<OwnerOutput>) {
        let mut answers = Vec::new();
        for output in out {
            match output {
                OwnerOutput::Send { to, message } => answers.extend(self.deliver(to, message)),
                OwnerOutput::Reply { reply, .. } => self.replies.push((reply.id.seq, reply.result)),
                OwnerOutput::Propose { number, command } => self.proposals.push((number, command)),
                OwnerOutput::Store { number, order } => self.orders.push((number, order)),
                OwnerOutput::Fenced { session, .. } => self.fenced.push(session),
                OwnerOutput::Event(event) => self.events.push(event),
                OwnerOutput::RequestTakeover { hosts } => self.takeover_candidates = hosts,
                OwnerOutput::CheckDone(report) => self.checks.push(report),
            }
        }
        for (from, body) in answers {
            self.reply_from(from, body);
        }
    }

    /// Delivers a message to a copy and returns its reply, if any.
    fn deliver(&mut self, to: HostId, message: Envelope) -> Option<(u16, Body)> {
        let fake = self.fakes.get_mut(&to.0)?;
        fake.received.push(message.body.clone());

        // Even a silent copy answers reservations, because most tests cover the steps that follow them.
        if let Body::ReserveSpace { number, wanted, .. } = &message.body {
            let Space { extent, spare, version_blocks, credit } = fake.space;
            let refusal = match wanted {
                WantedSpace::Extent(_) => extent?.err(),
                WantedSpace::Versions { range, .. } => {
                    (range.count > version_blocks).then_some(StoreRefusal::Full)
                }
            };
            return Some((to.0, Body::ReserveSpaceReply { number: *number, refusal, spare, credit }));
        }

        if fake.silent {
            return None;
        }
        let answer = match message.body {
            Body::Seal { .. } => fake.sealed(),
            Body::Append { prev, records, commit } => {
                if !fake.index.has(prev) {
                    return Some((to.0, Body::Need { index: fake.index.clone() }));
                }

                let matched = records.last().map_or(prev.lsn, |r| r.position.lsn);
                for record in records {
                    if !fake.index.has(record.position) {
                        fake.index.cut_after(Lsn(record.position.lsn.0 - 1));
                        fake.index.push(record.position);
                        fake.records.insert(record.position.lsn, record);
                    }
                }
                let committed = if fake.lags { Lsn(0) } else { commit.min(matched) };
                Body::Appended { matched, committed }
            }
            Body::Lease { .. } if fake.ignores_leases => return None,
            Body::Lease { number, .. } => Body::LeaseReply { number, granted: true },
            Body::Probe { number } => Body::ProbeReply { number },
            Body::Fetch { number, after, .. } => {
                let records = fake.records.range(after.next()..).map(|(_, r)| r.clone()).collect();
                Body::FetchReply { number, records }
            }
            _ => return None,
        };
        Some((to.0, answer))
    }

    /// Delivers a message from a copy to the owner, in the owner's epoch.
    pub fn reply_from(&mut self, from: u16, body: Body) {
        let message = Envelope { segment: key(), epoch: Epoch(self.epoch), replica: copy(from), body };
        self.call(|o, now, out| o.receive(now, HostId(from), message, out));
    }

    /// Makes a silent copy responsive again, and waits long enough for the owner's resends.
    pub fn unmute(&mut self, host: u16) {
        self.fakes.get_mut(&host).expect("a copy of the script").silent = false;
        self.advance(milliseconds(1500));
    }

    /// Advances the clock, firing each timer that becomes due.
    pub fn advance(&mut self, time: Duration) {
        let end = self.now + time;
        while let Some(next) = self.owner.next_timer().filter(|at| *at <= end) {
            self.now = next.max(self.now + Duration(1));
            self.call(|o, now, out| o.timer(now, out));
        }
        self.now = end;
        self.call(|o, now, out| o.timer(now, out));
    }

    /// Accepts the pending activation proposal on behalf of the control plane.
    pub fn activate(&mut self) {
        assert!(self.asks_for_activation(), "the owner is {}", self.phase());
        let (number, _) = self.proposals.remove(0);
        self.call(|o, now, out| o.control(now, number, SegmentCommandResult::Done, out));
    }

    pub fn asks_for_activation(&self) -> bool {
        matches!(self.proposals.first(), Some((_, SegmentCommand::Activated { .. })))
    }

    pub fn phase(&self) -> String {
        let mut phases = self.events.iter().rev().filter_map(|e| match e {
            ReplicationEvent::Phase { phase, .. } => Some(*phase),
            _ => None,
        });
        phases.next().unwrap_or("nowhere").to_owned()
    }

    pub fn request(&mut self, request: SegmentRequest) {
        self.call(|o, now, out| o.request(now, GATEWAY.host, request, out));
    }

    /// Completes the oldest pending operation on the local store.
    pub fn store(&mut self, outcome: StoreOutcome) {
        let (number, _) = self.orders.remove(0);
        self.call(|o, now, out| o.stored(now, number, outcome, out));
    }

    pub fn store_reads(&mut self, byte: u8) {
        assert!(matches!(self.orders.first(), Some((_, StoreOrder::Read { .. }))), "{:?}", self.orders);
        self.store(StoreOutcome::Read { data: vec![block(byte)] });
    }

    /// Returns all records that a copy has received.
    pub fn records(&self, host: u16) -> Vec<&Record> {
        self.fakes[&host].records.values().collect()
    }

    /// Returns the sequence numbers of the writes that a copy has received.
    pub fn writes(&self, host: u16) -> Vec<u64> {
        self.records(host).iter().filter_map(|r| r.request.map(|tag| tag.seq)).collect()
    }

    pub fn done(&self, seq: u64) -> bool {
        self.replies.contains(&(seq, SegmentResult::Ok(BlockReply::Done)))
    }

    pub fn answered(&self, seq: u64) -> bool {
        self.replies.iter().any(|(s, _)| *s == seq)
    }
}
