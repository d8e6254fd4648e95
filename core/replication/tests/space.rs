//! Tests space reservations, using a real owner and three scripted copies.

use bytes::Bytes;
use holdfast_replication::{
    Body, Envelope, Owner, OwnerConfig, OwnerOutput, SealState, SegmentOp, SegmentRequest, SegmentResult,
};
use holdfast_types::*;
use std::collections::{BTreeMap, BTreeSet};

const EXTENT: u64 = EXTENT_BYTES as u64;

/// A copy's scripted reply to a space reservation.
#[derive(Clone, Copy, PartialEq)]
enum SpaceReply {
    Reserved,
    Full,
    Later,
    Nothing,
}

struct Scene {
    owner: Owner,
    now: Time,
    space_replies: BTreeMap<u16, SpaceReply>,
    /// The last position in each copy's log.
    last: BTreeMap<u16, LogPosition>,
    records: Vec<Record>,
    replies: BTreeMap<u64, SegmentResult>,
    asked: Vec<u32>,
    /// Number of free extents that each copy reports.
    spare: u64,
    /// The largest range for whose versions the copies have space.
    version_blocks: u32,
    /// The credit that copy 1 grants. The others grant more.
    credit: u32,
    credits_asked: u32,
    generation: Generation,
    seq: u64,
}

fn copy(host: u16) -> ReplicaRef {
    ReplicaRef { host: HostId(host), disk: DiskId(host.into()), ..ReplicaRef::default() }
}

fn gateway() -> GatewayId {
    GatewayId { host: HostId(1), incarnation: ProcessIncarnation(1) }
}

impl Scene {
    /// Creates an active owner on host 1.
    fn new() -> Self {
        let set: Vec<ReplicaRef> = (1..=3).map(copy).collect();
        let info = SegmentInfo {
            active: ActiveConfig { set: set.clone(), ..ActiveConfig::default() },
            granted: Grant {
                epoch: Epoch(1),
                owner: HostId(1),
                owner_incarnation: ProcessIncarnation(1),
                set: set.clone(),
            },
            members: set,
            min_copies: 2,
            ..SegmentInfo::default()
        };
        let links: BTreeSet<HostId> = (1..=3).map(HostId).collect();
        let mut out = Vec::new();
        let owner = Owner::new(Time(0), HostId(1), &info, &links, OwnerConfig::default(), &mut out);
        let mut scene = Self {
            owner,
            now: Time(0),
            space_replies: (1..=3).map(|n| (n, SpaceReply::Reserved)).collect(),
            last: (1..=3).map(|n| (n, LogPosition::ZERO)).collect(),
            records: Vec::new(),
            replies: BTreeMap::new(),
            asked: Vec::new(),
            spare: 2,
            version_blocks: EXTENT_BLOCKS,
            credit: 4,
            credits_asked: 0,
            generation: Generation::NONE,
            seq: 0,
        };
        scene.process_outputs(out);
        assert_eq!(scene.owner.status().phase, "active");
        scene
    }

    fn process_outputs(&mut self, mut out: Vec<OwnerOutput>) {
        while !out.is_empty() {
            let mut next = Vec::new();
            for output in out {
                match output {
                    OwnerOutput::Send { to, message } => self.answer(to, message, &mut next),
                    OwnerOutput::Reply { reply, .. } => {
                        self.replies.insert(reply.id.seq, reply.result);
                    }
                    OwnerOutput::Propose { number, .. } => {
                        self.owner.control(self.now, number, SegmentCommandResult::Done, &mut next);
                    }
                    OwnerOutput::Store { number, order } => {
                        let StoreOrder::Read { range } = order else { panic!("{order:?}") };
                        let data = vec![Bytes::from(vec![0; range.bytes()])];
                        self.owner.stored(self.now, number, StoreOutcome::Read { data }, &mut next);
                    }
                    _ => {}
                }
            }
            if next.is_empty() {
                self.owner.pump(self.now, &mut next);
            }
            out = next;
        }
    }

    fn answer(&mut self, to: HostId, message: Envelope, out: &mut Vec<OwnerOutput>) {
        let reply = match message.body {
            Body::Seal { with_dedup: repeats, .. } => Body::SealReply(SealState {
                index: Default::default(),
                applied: Lsn(0),
                lease_left: Duration::ZERO,
                incomplete_since: None,
                dedup: repeats.then(Default::default),
            }),
            Body::Append { records, commit, .. } => {
                if let Some(last) = records.last() {
                    self.last.insert(to.0, last.position);
                }
                if to == HostId(1) {
                    self.records.extend(records);
                }
                Body::Appended { matched: self.last[&to.0].lsn, committed: commit }
            }
            Body::Lease { number, .. } => Body::LeaseReply { number, granted: true },
            Body::ReserveSpace { number, wanted: WantedSpace::Versions { range, .. }, .. } => {
                self.credits_asked += u32::from(to == HostId(1));
                assert!(self.credits_asked < 100, "the owner asks without end");
                let refusal = (range.count > self.version_blocks).then_some(StoreRefusal::Full);
                Body::ReserveSpaceReply {
                    number,
                    refusal,
                    spare: self.spare,
                    credit: self.credit * u32::from(to.0),
                }
            }
            Body::ReserveSpace { number, wanted: WantedSpace::Extent(extent), .. } => {
                if to == HostId(1) {
                    self.asked.push(extent.0);
                }
                let (refusal, spare) = match self.space_replies[&to.0] {
                    SpaceReply::Reserved => (None, self.spare),
                    SpaceReply::Full => (Some(StoreRefusal::Full), 0),
                    SpaceReply::Later => (Some(StoreRefusal::Later), 0),
                    SpaceReply::Nothing => return,
                };
                Body::ReserveSpaceReply { number, refusal, spare, credit: 0 }
            }
            body => panic!("{body:?}"),
        };
        self.owner.receive(self.now, to, Envelope { body: reply, ..message }, out);
    }

    fn request(&mut self, seq: u64, low: u64, op: SegmentOp) {
        let id = RequestId { gateway: gateway(), seq };
        let request = SegmentRequest {
            id,
            session: SessionId(1),
            generation: self.generation,
            low,
            segment: SegmentKey::default(),
            op,
        };
        let mut out = Vec::new();
        self.owner.request(self.now, HostId(1), request, &mut out);
        self.owner.pump(self.now, &mut out);
        self.process_outputs(out);
    }

    /// Submits a request with the next sequence number, and returns that number.
    fn submit(&mut self, op: SegmentOp) -> u64 {
        self.seq += 1;
        self.request(self.seq, 1, op);
        self.seq
    }
    fn take_snapshot(&mut self, number: u32) {
        self.generation = Generation::new(number.into(), SnapshotNumber(number));
        let mut out = Vec::new();
        self.owner.fence(self.now, self.generation.fence(), None, number.into(), &mut out);
        self.owner.pump(self.now, &mut out);
        self.process_outputs(out);
    }
    fn write(&mut self, extent: u64) -> u64 {
        self.submit(write(extent))
    }
    fn reply(&self, seq: u64) -> &'static str {
        match self.replies.get(&seq) {
            None => "waits",
            Some(SegmentResult::Ok(_)) => "done",
            Some(SegmentResult::Failed(BlockError::NoSpace)) => "no space",
            Some(other) => panic!("{other:?}"),
        }
    }
    /// Advances the clock, firing each timer that becomes due.
    fn wait(&mut self, time: Duration) {
        let end = self.now + time;
        while let Some(at) = self.owner.next_timer().filter(|at| *at <= end) {
            self.now = self.now.max(at);
            let mut out = Vec::new();
            self.owner.timer(self.now, &mut out);
            self.process_outputs(out);
            self.now += Duration::from_micros(1);
        }
        self.now = self.now.max(end);
    }
    /// Returns the number of log records that carry this request's tag.
    fn logged(&self, seq: u64) -> usize {
        self.records.iter().filter(|r| r.request.is_some_and(|t| t.seq == seq)).count()
    }
}

fn write(extent: u64) -> SegmentOp {
    SegmentOp::Write { offset: extent * EXTENT, data: vec![Bytes::from(vec![7; BLOCK_BYTES])] }
}

#[test]
fn space_is_reserved_once_per_extent_and_again_after_a_discard() {
    let mut scene = Scene::new();
    for _ in 0..3 {
        let seq = scene.write(5);
        assert_eq!(scene.reply(seq), "done");
    }
    assert_eq!(scene.asked, [5]);
    scene.submit(SegmentOp::Zero { offset: 5 * EXTENT, len: EXTENT });
    scene.write(5);
    assert_eq!(scene.asked, [5, 5]);
    // A write that spans two extents needs both reserved.
    let across = SegmentOp::Write {
        offset: 8 * EXTENT - BLOCK_BYTES as u64,
        data: vec![Bytes::from(vec![7; 2 * BLOCK_BYTES])],
    };
    let seq = scene.submit(across);
    assert_eq!((scene.reply(seq), &scene.asked[2..]), ("done", &[7, 8][..]));
}

#[test]
fn the_next_extent_is_reserved_ahead_of_sequential_writes_while_space_is_plentiful() {
    let mut scene = Scene::new();
    scene.spare = 1000;
    [0, 2, 4].into_iter().for_each(|extent| _ = scene.write(extent));
    assert_eq!(std::mem::take(&mut scene.asked), [0, 2, 4], "scattered writes reserve nothing ahead");
    scene.write(5);
    scene.write(5);
    assert_eq!(scene.asked, [5, 6]);
    scene.spare = 10;
    scene.write(6);
    assert_eq!(scene.asked, [5, 6, 7], "the last answer said that there was plenty");
    scene.write(7);
    assert_eq!(scene.asked, [5, 6, 7]);
    // An old unused reservation is requested again, because the copies may have released it.
    scene.wait(Duration::from_secs(6));
    scene.spare = 1000;
    scene.write(8);
    scene.wait(Duration::from_secs(6));
    scene.write(9);
    assert_eq!(scene.asked, [5, 6, 7, 8, 9, 9, 10]);
}

#[test]
fn one_full_copy_refuses_new_data_at_once_and_nothing_else() {
    let mut scene = Scene::new();
    scene.write(0);
    scene.space_replies.insert(3, SpaceReply::Full);
    let seq = scene.write(1);
    assert_eq!((scene.reply(seq), scene.logged(seq)), ("no space", 0));
    assert!(scene.owner.status().copies[2].full);
    // Overwrites, reads and discards still succeed.
    let overwrite = scene.write(0);
    let read = scene.submit(SegmentOp::Read { offset: EXTENT, len: 512 });
    let discard = scene.submit(SegmentOp::Zero { offset: 512, len: 2 * EXTENT });
    for seq in [overwrite, read, discard] {
        assert_eq!(scene.reply(seq), "done");
    }
    scene.space_replies.insert(3, SpaceReply::Reserved);
    let seq = scene.write(1);
    assert_eq!(scene.reply(seq), "done");
    assert!(!scene.owner.status().copies[2].full);
}

#[test]
fn later_requests_overtake_a_write_that_waits_for_space() {
    let mut scene = Scene::new();
    scene.write(0);
    scene.space_replies.insert(2, SpaceReply::Later);
    let waits = scene.write(1);
    for op in [
        write(0),
        SegmentOp::Read { offset: EXTENT, len: 512 },
        SegmentOp::Zero { offset: 7 * EXTENT, len: EXTENT },
    ] {
        let seq = scene.submit(op);
        assert_eq!(scene.reply(seq), "done");
    }
    assert_eq!(scene.reply(waits), "waits");
    // Copy 2 now has free space, as if the discard above had freed it. The waiting write must complete.
    scene.space_replies.insert(2, SpaceReply::Reserved);
    scene.wait(Duration::from_millis(200));
    assert_eq!(scene.reply(waits), "done");
}

#[test]
fn a_write_waits_two_seconds_for_space_and_then_fails() {
    let mut scene = Scene::new();
    scene.space_replies.insert(2, SpaceReply::Later);
    let seq = scene.write(1);
    scene.wait(Duration::from_millis(1900));
    assert_eq!(scene.reply(seq), "waits");
    scene.wait(Duration::from_millis(500));
    assert_eq!((scene.reply(seq), scene.logged(seq)), ("no space", 0));
}

#[test]
fn a_copy_that_does_not_answer_is_waited_for_briefly_and_once() {
    let mut scene = Scene::new();
    scene.space_replies.insert(3, SpaceReply::Nothing);
    let first = scene.write(1);
    assert_eq!(scene.reply(first), "waits");
    scene.wait(Duration::from_millis(60));
    assert_eq!(scene.reply(first), "done");
    let second = scene.write(2);
    assert_eq!(scene.reply(second), "done");
    // Without a quorum, the write waits indefinitely.
    scene.space_replies.insert(2, SpaceReply::Nothing);
    let third = scene.write(3);
    scene.wait(Duration::from_secs(60));
    assert_eq!(scene.reply(third), "waits");
    scene.space_replies.insert(2, SpaceReply::Reserved);
    scene.wait(Duration::from_secs(1));
    assert_eq!(scene.reply(third), "done");
}

#[test]
fn a_late_duplicate_of_a_failed_write_fails_but_a_new_request_succeeds() {
    let mut scene = Scene::new();
    scene.space_replies.insert(3, SpaceReply::Full);
    let failed = scene.write(1);
    assert_eq!(scene.reply(failed), "no space");
    scene.space_replies.insert(3, SpaceReply::Reserved);
    // A late duplicate of the failed write must fail too, although there is space now.
    scene.replies.clear();
    scene.request(failed, 1, write(1));
    assert_eq!((scene.reply(failed), scene.logged(failed)), ("no space", 0));
    let retry = scene.write(1);
    assert_eq!((scene.reply(retry), scene.logged(retry)), ("done", 1));
    // A duplicate of the successful write is answered from the log and is not applied again.
    scene.replies.clear();
    scene.request(retry, 1, write(1));
    assert_eq!((scene.reply(retry), scene.logged(retry)), ("done", 1));
}

#[test]
fn a_new_grant_redirects_writes_that_wait_for_space() {
    let mut scene = Scene::new();
    scene.space_replies.insert(2, SpaceReply::Later);
    let seq = scene.write(1);
    let mut info = SegmentInfo::default();
    info.granted.epoch = Epoch(2);
    let mut out = Vec::new();
    scene.owner.info_changed(scene.now, &info, &mut out);
    scene.process_outputs(out);
    assert_eq!(scene.replies.get(&seq), Some(&SegmentResult::NotOwner));
}

#[test]
fn a_discard_beyond_the_space_for_versions_is_refused_before_it_is_logged() {
    let mut scene = Scene::new();
    scene.take_snapshot(1);
    let discards = [1, 2].map(|extents| scene.submit(SegmentOp::Zero { offset: 0, len: extents * EXTENT }));
    let write = scene.write(0);
    assert_eq!(discards.map(|seq| (scene.reply(seq), scene.logged(seq))), [("done", 1), ("no space", 0)]);
    assert_eq!(scene.reply(write), "done");
}

#[test]
fn the_smallest_credit_of_the_copies_counts_and_a_snapshot_voids_it() {
    let mut scene = Scene::new();
    scene.take_snapshot(1);
    let write = |scene: &mut Scene| {
        let seq = scene.write(0);
        (scene.reply(seq), scene.credits_asked)
    };
    // The credit is four blocks, and is renewed when half of it is used.
    assert_eq!([(); 3].map(|()| write(&mut scene)), [("done", 1), ("done", 1), ("done", 2)]);
    scene.version_blocks = 0;
    scene.take_snapshot(2);
    assert_eq!(write(&mut scene), ("no space", 3));
}

#[test]
fn writes_that_wait_for_extents_do_not_compete_for_the_last_credit() {
    let mut scene = Scene::new();
    scene.take_snapshot(1);
    scene.credit = 0;
    scene.space_replies.insert(2, SpaceReply::Later);
    let writes = [scene.write(0), scene.write(1)];
    scene.space_replies.insert(2, SpaceReply::Reserved);
    scene.wait(Duration::from_secs(1));
    assert_eq!(writes.map(|seq| scene.reply(seq)), ["done"; 2]);
}
