//! Tests a move of ownership between two disks of a host, with real owners and real replicas (replication.md H9).
//! The old owner never learns of the move, like an owner on a shard whose map is late.

use crate::script::{GATEWAY, block, copy, key, milliseconds, read, write};
use crate::store::Store;
use holdfast_replication::*;
use holdfast_types::*;
use std::collections::BTreeMap;

const HOST: HostId = HostId(1);
const NEW_DISK: ReplicaRef = ReplicaRef { host: HOST, disk: DiskId(11), incarnation: DiskIncarnation(1) };
const SPARE_DISK: ReplicaRef = ReplicaRef { disk: DiskId(12), ..NEW_DISK };
const OLD: Epoch = Epoch(1);
const NEW: Epoch = Epoch(2);

/// A segment whose messages, stores and activations take no time.
struct Segment {
    now: Time,
    info: SegmentInfo,
    owners: BTreeMap<Epoch, Owner>,
    copies: BTreeMap<ReplicaRef, (Replica, Store)>,
    loses_releases: bool,
    /// The number and the set of the last grant that an owner proposed.
    proposed: Option<(u64, Vec<ReplicaRef>)>,
    replies: BTreeMap<u64, SegmentResult>,
}

impl Segment {
    /// Returns a segment whose owner has written a block of ones, and has just read it under new leases.
    fn leased(copies: u16) -> Self {
        let now = Time(1_000_000_000);
        let set = (1..=copies).map(copy).collect::<Vec<_>>();
        let open = |me: &ReplicaRef| {
            let replica = Replica::new(now, key(), *me, ReplicaState::default(), ReplicaConfig::default());
            (*me, (replica, Store::default()))
        };

        let active = ActiveConfig { epoch: Epoch(0), set: set.clone(), tail: LogPosition::ZERO };
        let granted =
            Grant { epoch: OLD, owner: HOST, owner_incarnation: ProcessIncarnation(1), set: set.clone() };
        let mut segment = Self {
            now,
            info: SegmentInfo { key: key(), active, granted, members: set.clone(), min_copies: 1 },
            owners: BTreeMap::new(),
            copies: set.iter().chain([&NEW_DISK, &SPARE_DISK]).map(open).collect(),
            loses_releases: false,
            proposed: None,
            replies: BTreeMap::new(),
        };

        segment.grant(OLD, set);
        assert_eq!(segment.ask(OLD, write(1, 1)), Some(SegmentResult::Ok(BlockReply::Done)));
        assert_eq!(segment.ask(OLD, read(2)), Some(data(1)));
        segment
    }

    fn grant(&mut self, epoch: Epoch, set: Vec<ReplicaRef>) {
        self.info.granted.epoch = epoch;
        self.info.granted.set = set;
        let links = self.copies.keys().map(|copy| copy.host).collect();
        self.owners.insert(epoch, Owner::new(self.now, HOST, &self.info, &links, OwnerConfig::default()));
        self.call(epoch, |owner, now, out| owner.begin(now, out));
    }

    /// Lets the old owner resync the new disk, and returns the set that it then proposes.
    fn resync(&mut self) -> Vec<ReplicaRef> {
        self.info.members.push(NEW_DISK);
        let info = self.info.clone();
        self.call(OLD, |owner, now, out| owner.info_changed(now, &info, out));
        let limit = self.now + milliseconds(500);
        while self.proposed.is_none() && self.now < limit {
            self.pass(milliseconds(10));
        }
        self.proposed.take().expect("the resync ends long before the leases").1
    }

    fn pass(&mut self, time: Duration) {
        self.now += time;
        for epoch in self.owners.keys().copied().collect::<Vec<_>>() {
            self.call(epoch, Owner::timer);
        }
    }

    fn ask(&mut self, epoch: Epoch, request: SegmentRequest) -> Option<SegmentResult> {
        let seq = request.id.seq;
        self.call(epoch, |owner, now, out| owner.request(now, GATEWAY.host, request, out));
        self.replies.remove(&seq)
    }

    /// Calls an owner, and executes its outputs until nothing more happens.
    fn call(&mut self, epoch: Epoch, call: impl FnOnce(&mut Owner, Time, &mut Vec<OwnerOutput>)) {
        let now = self.now;
        let owner = self.owners.get_mut(&epoch).unwrap();
        let mut out = Vec::new();
        call(owner, now, &mut out);
        owner.pump(now, &mut out);

        while !out.is_empty() {
            match out.remove(0) {
                OwnerOutput::Send { message, .. }
                    if self.loses_releases && matches!(message.body, Body::Release { .. }) => {}
                OwnerOutput::Send { to, message } => {
                    let (replica, store) = self.copies.get_mut(&message.replica).unwrap();
                    for reply in deliver(now, replica, store, message) {
                        owner.receive(now, to, reply, &mut out);
                    }
                }
                OwnerOutput::Store { number, order } => {
                    let has_moved = epoch == NEW && self.info.granted.set.contains(&NEW_DISK);
                    let owners_copy = if has_moved { NEW_DISK } else { copy(1) };
                    let (_, store) = self.copies.get_mut(&owners_copy).unwrap();
                    owner.stored(now, number, store.order(order, &mut Vec::new()).unwrap(), &mut out);
                }
                OwnerOutput::Propose { number, command: SegmentCommand::Activated { tail, .. } } => {
                    self.info.active = ActiveConfig { epoch, set: self.info.granted.set.clone(), tail };
                    owner.control(now, number, SegmentCommandResult::Done, &mut out);
                }
                OwnerOutput::Propose { number, command: SegmentCommand::Grant { set, .. } } => {
                    self.proposed = Some((number, set))
                }
                OwnerOutput::Reply { reply, .. } => drop(self.replies.insert(reply.id.seq, reply.result)),
                _ => {}
            }
            owner.pump(now, &mut out);
        }
    }

    /// Asserts that the new owner overwrites the block, and that the old owner returns it no more.
    #[track_caller]
    fn assert_only_the_new_owner_serves(&mut self) {
        assert_eq!(self.ask(NEW, write(10, 2)), Some(SegmentResult::Ok(BlockReply::Done)));
        assert_eq!(self.ask(NEW, read(11)), Some(data(2)));
        assert_eq!(self.ask(OLD, read(12)), None);
        self.pass(milliseconds(300));
        assert_eq!(self.replies.get(&12), None, "the sealed copies grant the old owner no new lease");
    }
}

/// Returns a replica's replies to a message.
fn deliver(now: Time, replica: &mut Replica, store: &mut Store, message: Envelope) -> Vec<Envelope> {
    let mut out = Vec::new();
    let mut replies = Vec::new();
    replica.receive(now, HOST, message, &mut out);
    while !out.is_empty() {
        match out.remove(0) {
            ReplicaOutput::Send { message, .. } => replies.push(message),
            ReplicaOutput::Store { number, order } => {
                if let Some(outcome) = store.order(order, &mut Vec::new()) {
                    replica.stored(now, number, outcome, &mut out);
                }
            }
            ReplicaOutput::Event(_) => {}
        }
    }
    replies
}

fn data(byte: u8) -> SegmentResult {
    SegmentResult::Ok(BlockReply::Data(vec![block(byte)]))
}

#[test]
fn an_owner_on_another_disk_does_not_wait_after_the_release() {
    for copies in 1..=3 {
        let mut segment = Segment::leased(copies);
        let set = segment.resync();
        segment.grant(NEW, set);
        assert_eq!(segment.info.active.epoch, NEW);
        segment.assert_only_the_new_owner_serves();
    }
}

#[test]
fn an_owner_on_another_disk_waits_if_the_release_is_lost() {
    let mut segment = Segment { loses_releases: true, ..Segment::leased(3) };
    let set = segment.resync();
    segment.grant(NEW, set);
    assert_eq!(segment.info.active.epoch, OLD);
    segment.pass(milliseconds(1010));
    segment.assert_only_the_new_owner_serves();
}

/// The old owner resumes its reads if the grant is slow. The release alone therefore cannot make the move safe.
#[test]
fn an_owner_on_another_disk_waits_while_the_old_owner_reads_under_new_leases() {
    for copies in 1..=3 {
        let mut segment = Segment::leased(copies);
        let set = segment.resync();
        assert_eq!(segment.ask(OLD, read(3)), None);
        segment.pass(milliseconds(300));
        assert_eq!(segment.replies.get(&3), Some(&data(1)));

        segment.grant(NEW, set);
        segment.pass(milliseconds(980));
        assert_eq!(segment.ask(OLD, read(4)), Some(data(1)));
        assert_eq!(segment.info.active.epoch, OLD);
        segment.pass(milliseconds(30));
        segment.assert_only_the_new_owner_serves();
    }
}

#[test]
fn an_owner_on_the_same_disk_needs_no_release() {
    let mut segment = Segment::leased(3);
    segment.owners.remove(&OLD);
    segment.grant(NEW, vec![copy(1), copy(2)]);
    assert_eq!(segment.ask(NEW, read(3)), Some(data(1)));
}

#[test]
fn reads_do_not_pause_when_the_displaced_copy_has_caught_up() {
    let mut segment = Segment::leased(3);
    let set = segment.resync();
    segment.grant(NEW, set);
    assert!(segment.proposed.take().is_some_and(|(_, set)| set.contains(&copy(1))));
    assert_eq!(segment.ask(NEW, read(3)), Some(data(1)));
}

/// The control plane refuses a learner for ever if its disk was declared lost. Writes may wait for the other learner.
#[test]
fn a_refused_learner_leaves_a_turn_to_the_other_one() {
    for answer_ticks in [1, 30] {
        let mut segment = Segment::leased(1);
        segment.info.members.extend([NEW_DISK, SPARE_DISK]);
        let info = segment.info.clone();
        let mut proposed = Vec::new();
        segment.call(OLD, |owner, now, out| owner.info_changed(now, &info, out));
        for _ in 0..100 {
            segment.pass(milliseconds(100));
            if segment.proposed.is_some() {
                (0..answer_ticks).for_each(|_| segment.pass(milliseconds(100)));
                let (number, set) = segment.proposed.take().unwrap();
                segment.call(OLD, |owner, now, out| {
                    owner.control(now, number, SegmentCommandResult::Refused, out)
                });
                proposed.extend(set);
            }
        }
        assert_ne!(proposed[0], proposed[1], "with an answer after {answer_ticks} ticks");
    }
}

/// With failure domains, the control plane may accept two learners only together.
#[test]
fn an_owner_offers_all_complete_learners_only_if_it_is_told_to() {
    for (offers_all, size) in [(false, 2), (true, 3)] {
        let mut segment = Segment::leased(3);
        segment.owners.clear();
        segment.grant(NEW, vec![copy(1)]);
        segment.owners.get_mut(&NEW).unwrap().offer_all_learners(offers_all);

        let mut largest = 0;
        for _ in 0..50 {
            if let Some((number, set)) = segment.proposed.take() {
                largest = set.len().max(largest);
                segment.call(NEW, |owner, now, out| {
                    owner.control(now, number, SegmentCommandResult::Refused, out)
                });
            }
            segment.pass(milliseconds(100));
        }
        assert_eq!(largest, size);
    }
}
