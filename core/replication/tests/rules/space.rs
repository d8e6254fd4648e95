//! Tests space reservations, using a real owner and three scripted copies.

use crate::script::{Script, Setting, Space, at, request};
use bytes::Bytes;
use holdfast_replication::index::LogIndex;
use holdfast_replication::*;
use holdfast_types::*;

const EXTENT: u64 = EXTENT_BYTES as u64;

/// A client that numbers its requests, and the owner that it uses.
struct Scene {
    script: Script,
    generation: Generation,
    seq: u64,
}

impl Scene {
    fn new() -> Self {
        let mut setting = Setting { min_copies: 2, ..Setting::new(&[1, 2, 3], &[1, 2, 3]) };
        for (host, credit) in [(1, 4), (2, 8), (3, 12)] {
            setting.fake(host).space =
                Space { spare: 2, version_blocks: EXTENT_BLOCKS, credit, ..Space::default() };
        }
        Self { script: setting.active(), generation: Generation::NONE, seq: 0 }
    }
    fn space(&mut self, host: u16) -> &mut Space {
        &mut self.script.fakes.get_mut(&host).expect("a copy").space
    }
    fn everywhere(&mut self, change: fn(&mut Space)) {
        (1..=3).for_each(|host| change(self.space(host)));
    }
    /// Returns the extents that the owner has asked for.
    fn asked(&self) -> Vec<u32> {
        let extent = |body: &Body| match body {
            Body::ReserveSpace { wanted: WantedSpace::Extent(extent), .. } => Some(extent.0),
            _ => None,
        };
        self.script.fakes[&1].received.iter().filter_map(extent).collect()
    }
    fn credits_asked(&self, host: u16) -> usize {
        let asks =
            |body: &&Body| matches!(body, Body::ReserveSpace { wanted: WantedSpace::Versions { .. }, .. });
        self.script.fakes[&host].received.iter().filter(asks).count()
    }
    fn request(&mut self, seq: u64, low: u64, op: SegmentOp) {
        self.script.request(SegmentRequest { generation: self.generation, low, ..request(seq, op) });
        while !self.script.orders.is_empty() {
            self.script.store_reads(0);
        }
    }
    /// Submits a request with the next sequence number, and returns that number.
    fn submit(&mut self, op: SegmentOp) -> u64 {
        self.seq += 1;
        self.request(self.seq, 1, op);
        self.seq
    }
    fn take_snapshot(&mut self, number: u32) {
        self.generation = Generation::new(number.into(), SnapshotNumber(number));
        self.script.call(|owner, now, out| owner.fence(now, self.generation.fence(), None, out));
    }
    /// Lets a copy report a log that has nothing in common with the owner's.
    fn report_foreign_log(&mut self, host: u16) {
        self.script.reply_from(host, Body::Need { index: LogIndex::starting_at(at(1, 1000)) });
        assert!(!self.script.proposals.is_empty(), "the owner wants to drop the copy");
    }
    fn write(&mut self, extent: u64) -> u64 {
        self.submit(write(extent))
    }
    fn reply(&self, seq: u64) -> &'static str {
        match self.script.replies.iter().rfind(|(of, _)| *of == seq).map(|(_, result)| result) {
            None => "waits",
            Some(SegmentResult::Ok(_)) => "done",
            Some(SegmentResult::Failed(BlockError::NoSpace)) => "no space",
            Some(other) => panic!("{other:?}"),
        }
    }
    /// Returns the number of log records that carry this request's tag.
    fn logged(&self, seq: u64) -> usize {
        self.script.writes(1).into_iter().filter(|of| *of == seq).count()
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
    assert_eq!(scene.asked(), [5]);
    scene.submit(SegmentOp::Zero { offset: 5 * EXTENT, len: EXTENT });
    scene.write(5);
    assert_eq!(scene.asked(), [5, 5]);
    // A write that spans two extents needs both reserved.
    let across = SegmentOp::Write {
        offset: 8 * EXTENT - BLOCK_BYTES as u64,
        data: vec![Bytes::from(vec![7; 2 * BLOCK_BYTES])],
    };
    let seq = scene.submit(across);
    assert_eq!((scene.reply(seq), &scene.asked()[2..]), ("done", &[7, 8][..]));
}

#[test]
fn the_next_extent_is_reserved_ahead_of_sequential_writes_while_space_is_plentiful() {
    let mut scene = Scene::new();
    scene.everywhere(|space| space.spare = 1000);
    [0, 2, 4].into_iter().for_each(|extent| _ = scene.write(extent));
    assert_eq!(scene.asked(), [0, 2, 4], "scattered writes reserve nothing ahead");
    scene.write(5);
    scene.write(5);
    assert_eq!(scene.asked()[3..], [5, 6]);
    scene.everywhere(|space| space.spare = 10);
    scene.write(6);
    assert_eq!(scene.asked()[3..], [5, 6, 7], "the last answer said that there was plenty");
    scene.write(7);
    assert_eq!(scene.asked()[3..], [5, 6, 7]);
    // An old unused reservation is requested again, because the copies may have released it.
    scene.script.advance(Duration::from_secs(6));
    scene.everywhere(|space| space.spare = 1000);
    scene.write(8);
    scene.script.advance(Duration::from_secs(6));
    scene.write(9);
    assert_eq!(scene.asked()[3..], [5, 6, 7, 8, 9, 9, 10]);
}

#[test]
fn one_full_copy_refuses_new_data_at_once_and_nothing_else() {
    let mut scene = Scene::new();
    scene.write(0);
    scene.space(3).extent = Some(Err(StoreRefusal::Full));
    let seq = scene.write(1);
    assert_eq!((scene.reply(seq), scene.logged(seq)), ("no space", 0));
    assert!(scene.script.owner.status().copies[2].full);
    // Overwrites, reads and discards still succeed.
    let overwrite = scene.write(0);
    let read = scene.submit(SegmentOp::Read { offset: EXTENT, len: 512 });
    let discard = scene.submit(SegmentOp::Zero { offset: 512, len: 2 * EXTENT });
    for seq in [overwrite, read, discard] {
        assert_eq!(scene.reply(seq), "done");
    }
    scene.space(3).extent = Some(Ok(()));
    let seq = scene.write(1);
    assert_eq!(scene.reply(seq), "done");
    assert!(!scene.script.owner.status().copies[2].full);
}

#[test]
fn later_requests_overtake_a_write_that_waits_for_space() {
    let mut scene = Scene::new();
    scene.write(0);
    scene.space(2).extent = Some(Err(StoreRefusal::Later));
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
    scene.space(2).extent = Some(Ok(()));
    scene.script.advance(Duration::from_millis(200));
    assert_eq!(scene.reply(waits), "done");
}

#[test]
fn a_write_waits_two_seconds_for_space_and_then_fails() {
    let mut scene = Scene::new();
    scene.space(2).extent = Some(Err(StoreRefusal::Later));
    let seq = scene.write(1);
    scene.script.advance(Duration::from_millis(1900));
    assert_eq!(scene.reply(seq), "waits");
    scene.script.advance(Duration::from_millis(500));
    assert_eq!((scene.reply(seq), scene.logged(seq)), ("no space", 0));
}

#[test]
fn a_copy_that_does_not_answer_is_waited_for_briefly_and_once() {
    let mut scene = Scene::new();
    scene.space(3).extent = None;
    let first = scene.write(1);
    assert_eq!(scene.reply(first), "waits");
    scene.script.advance(Duration::from_millis(60));
    assert_eq!(scene.reply(first), "done");
    let second = scene.write(2);
    assert_eq!(scene.reply(second), "done");
    // Without a quorum, the write waits indefinitely.
    scene.space(2).extent = None;
    let third = scene.write(3);
    scene.script.advance(Duration::from_secs(60));
    assert_eq!(scene.reply(third), "waits");
    scene.space(2).extent = Some(Ok(()));
    scene.script.advance(Duration::from_secs(1));
    assert_eq!(scene.reply(third), "done");
}

#[test]
fn a_late_duplicate_of_a_failed_write_fails_but_a_new_request_succeeds() {
    let mut scene = Scene::new();
    scene.space(3).extent = Some(Err(StoreRefusal::Full));
    let failed = scene.write(1);
    assert_eq!(scene.reply(failed), "no space");
    scene.space(3).extent = Some(Ok(()));
    // A late duplicate of the failed write must fail too, although there is space now.
    scene.script.replies.clear();
    scene.request(failed, 1, write(1));
    assert_eq!((scene.reply(failed), scene.logged(failed)), ("no space", 0));
    let retry = scene.write(1);
    assert_eq!((scene.reply(retry), scene.logged(retry)), ("done", 1));
    // A duplicate of the successful write is answered from the log and is not applied again.
    scene.script.replies.clear();
    scene.request(retry, 1, write(1));
    assert_eq!((scene.reply(retry), scene.logged(retry)), ("done", 1));
}

#[test]
fn a_new_grant_redirects_writes_that_wait_for_space() {
    let mut scene = Scene::new();
    scene.space(2).extent = Some(Err(StoreRefusal::Later));
    let seq = scene.write(1);
    let mut info = SegmentInfo::default();
    info.granted.epoch = Epoch(2);
    scene.script.call(|owner, now, out| owner.info_changed(now, &info, out));
    assert_eq!(scene.script.replies, [(seq, SegmentResult::NotOwner)]);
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
        (scene.reply(seq), scene.credits_asked(1))
    };
    // The credit is four blocks, and is renewed when half of it is used.
    assert_eq!([(); 3].map(|()| write(&mut scene)), [("done", 1), ("done", 1), ("done", 2)]);
    scene.everywhere(|space| space.version_blocks = 0);
    scene.take_snapshot(2);
    assert_eq!(write(&mut scene), ("no space", 3));
}

#[test]
fn writes_that_wait_for_extents_do_not_compete_for_the_last_credit() {
    let mut scene = Scene::new();
    scene.take_snapshot(1);
    scene.everywhere(|space| space.credit = 0);
    scene.space(2).extent = Some(Err(StoreRefusal::Later));
    let writes = [scene.write(0), scene.write(1)];
    scene.space(2).extent = Some(Ok(()));
    scene.script.advance(Duration::from_secs(1));
    assert_eq!(writes.map(|seq| scene.reply(seq)), ["done"; 2]);
}

/// The copy stays in S for as long as the control plane does not answer.
#[test]
fn a_copy_that_is_too_far_behind_is_not_asked_for_space_and_fails_no_write() {
    let mut scene = Scene::new();
    scene.take_snapshot(1);
    scene.script.fakes.get_mut(&3).expect("a copy").silent = true;
    scene.write(0);
    scene.report_foreign_log(3);

    let asked = scene.credits_asked(3);
    *scene.space(3) = Space { extent: Some(Err(StoreRefusal::Full)), version_blocks: 0, ..Space::default() };
    for extent in 0..10 {
        let seq = scene.write(extent);
        assert_eq!(scene.reply(seq), "done");
    }
    assert_eq!(scene.credits_asked(3), asked);
}

#[test]
fn a_copy_that_only_seemed_too_far_behind_still_completes_the_quorum_for_space() {
    let mut scene = Scene::new();
    scene.take_snapshot(1);
    scene.report_foreign_log(3);
    scene.script.call(|owner, now, out| owner.link(now, HostId(2), false, out));

    let seq = scene.write(0);
    assert_eq!(scene.reply(seq), "done");
}
