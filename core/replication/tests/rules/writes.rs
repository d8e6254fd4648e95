//! Tests writes at an active owner.

use crate::script::*;
use bytes::Bytes;
use holdfast_replication::dedup::MAX_FENCED_SESSIONS;
use holdfast_replication::index::LogIndex;
use holdfast_replication::{Body, SegmentOp, SegmentRequest, SegmentResult};
use holdfast_types::*;

/// A learner gets every write and its acknowledgement never counts (replication.md H6).
#[test]
fn a_learners_acknowledgement_does_not_count() {
    let mut setting = Setting::new(&[1, 2], &[1, 2]);
    setting.members.push(3);
    setting.fake(3).incomplete_since = Some(Lsn(0));
    let mut script = setting.active();
    let learn = script.fakes[&3].received.iter().find_map(|body| match body {
        Body::Learn { base } => Some(*base),
        _ => None,
    });
    let base = learn.expect("its log is to start anew");
    script.fakes.get_mut(&3).expect("copy 3").index = LogIndex::starting_at(base);
    script.reply_from(3, Body::LearnReply { base, since: Lsn(0) });
    script.fakes.get_mut(&2).expect("copy 2").silent = true;
    script.request(write(1, 7));
    assert_eq!(script.writes(3), [1], "it gets the write, and has acknowledged it");
    assert!(!script.done(1), "of the two copies of S one has it");
    script.reply_from(2, Body::Appended { matched: Lsn(2), committed: Lsn(0) });
    assert!(script.done(1));
}

/// A retry is answered from the log and creates no second record (replication.md H12).
#[test]
fn a_repeated_write_is_answered_and_not_applied_again() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();
    script.request(write(1, 7));
    script.request(write(2, 8));
    script.request(write(1, 7));
    assert_eq!(script.writes(2), [1, 2]);
    assert_eq!(script.replies.iter().filter(|(seq, _)| *seq == 1).count(), 2);
}

/// The first write of a new gateway incarnation makes the owner drop the deduplication state of the earlier
/// incarnations. Their late retries are ignored.
#[test]
fn only_the_last_incarnation_of_a_gateway_is_remembered() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();
    let run = |n, byte| {
        let mut request = write(1, byte);
        request.id.gateway.incarnation = ProcessIncarnation(n);
        request
    };
    for n in 1..=50 {
        script.request(run(n, 7));
    }
    assert_eq!(script.writes(2).len(), 50);
    assert_eq!(script.owner.unfenced(|_| true).len(), 1);
    script.replies.clear();
    script.request(run(49, 8));
    assert!(script.writes(2).len() == 50 && script.replies.is_empty(), "{:?}", script.replies);
}

fn compare_and_write(seq: u64, compare: u8, data: u8) -> SegmentRequest {
    let sector = |byte| Bytes::from(vec![byte; SECTOR_BYTES]);
    request(seq, SegmentOp::CompareAndWrite { offset: 512, compare: sector(compare), data: sector(data) })
}

/// The retry of a successful COMPARE AND WRITE must succeed without comparing again. A second comparison
/// would find the newly written data and report a miscompare (replication.md H12).
#[test]
fn a_repeated_compare_and_write_that_had_succeeded_is_not_compared_again() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();
    script.request(compare_and_write(1, 7, 8));
    script.store_reads(7);
    assert!(script.done(1));
    script.replies.clear();
    script.request(compare_and_write(1, 7, 8));
    assert!(script.orders.is_empty(), "it is not read again");
    assert_eq!(script.replies, [(1, SegmentResult::Ok(BlockReply::Done))]);
}

/// A compare reads committed state, so it waits for overlapping writes in flight (replication.md H18).
#[test]
fn a_compare_waits_for_the_write_before_it() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();
    for host in [2, 3] {
        script.fakes.get_mut(&host).expect("a copy").silent = true;
    }
    script.request(write(1, 7));
    script.request(compare_and_write(2, 7, 8));
    assert!(script.orders.is_empty(), "write 1 is not committed");
    script.reply_from(2, Body::Appended { matched: Lsn(2), committed: Lsn(0) });
    script.reply_from(1, Body::Appended { matched: Lsn(2), committed: Lsn(2) });
    assert!(script.done(1));
    assert_eq!(script.orders.len(), 1, "now it is read");
}

/// A miscompare is reported only if no newer owner can have written the expected data (replication.md H12,
/// H18).
#[test]
fn a_miscompare_is_answered_only_under_a_lease() {
    let mut setting = Setting::new(&[1, 2, 3], &[1, 2, 3]);
    setting.fakes.values_mut().for_each(|f| f.ignores_leases = true);
    let mut script = setting.active();
    script.request(compare_and_write(1, 9, 8));
    script.store_reads(7);
    assert!(!script.answered(1));
    script.fakes.values_mut().for_each(|f| f.ignores_leases = false);
    script.advance(milliseconds(200));
    assert_eq!(script.replies, [(1, SegmentResult::Failed(BlockError::Miscompare { at: 0 }))]);
    assert_eq!(script.writes(1), []);
}

/// A duplicate of a failed COMPARE AND WRITE must fail too, without comparing again. The content may match by
/// then, but the initiator has been told that nothing was written (replication.md H12).
#[test]
fn a_repeated_compare_and_write_that_had_miscompared_is_not_compared_again() {
    let mut setting = Setting::new(&[1, 2, 3], &[1, 2, 3]);
    setting.fakes.values_mut().for_each(|f| f.ignores_leases = true);
    let mut script = setting.active();
    let miscompare = (1, SegmentResult::Failed(BlockError::Miscompare { at: 0 }));
    script.request(compare_and_write(1, 9, 8));
    script.store_reads(7);
    script.request(compare_and_write(1, 9, 8));
    assert!(script.orders.is_empty(), "it is not read again");
    assert!(!script.answered(1), "neither is proved");
    script.fakes.values_mut().for_each(|f| f.ignores_leases = false);
    script.advance(milliseconds(200));
    assert_eq!(script.replies, [miscompare.clone(), miscompare]);
    assert_eq!(script.writes(2), []);
}

/// A write that arrives after its session's fence is refused and never logged (replication.md H13).
#[test]
fn a_write_that_comes_after_its_sessions_fence_is_refused() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();
    script.call(|o, now, out| o.fence(now, GATEWAY, Some(SESSION), out));
    assert_eq!(script.fenced, [Some(SESSION)], "the fence is committed");
    script.request(write(1, 7));
    assert_eq!(script.replies, [(1, SegmentResult::Failed(BlockError::Fenced))]);
    let other = SegmentRequest { session: SessionId(6), ..write(2, 8) };
    script.request(other);
    assert!(script.done(2), "another session of that gateway goes on");
    assert_eq!(script.writes(2), [2]);
}

/// Beyond `MAX_FENCED_SESSIONS` session fences, the owner fences the whole gateway with a single record. The
/// gateway's other sessions then get `Fenced`, and must continue under its next incarnation.
#[test]
fn too_many_session_fences_fence_the_whole_gateway() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();
    let most = MAX_FENCED_SESSIONS as u64;
    let fence = |script: &mut Script, n| {
        script.call(|o, now, out| o.fence(now, GATEWAY, Some(SessionId(100 + n)), out));
        assert_eq!(script.fenced.last(), Some(&Some(SessionId(100 + n))), "the fence is committed");
    };
    (1..=most).for_each(|n| fence(&mut script, n));
    script.request(write(1, 7));
    assert!(script.done(1), "up to there the others go on");
    let records = script.records(2).len();
    (most + 1..=2 * most).for_each(|n| fence(&mut script, n));
    assert_eq!(script.records(2).len(), records + 1, "all by one fence");
    script.request(write(2, 7));
    assert_eq!(script.replies.last(), Some(&(2, SegmentResult::Fenced)));
}

/// A write that is queued when its gateway is fenced must be refused and never logged (replication.md H13).
#[test]
fn a_write_that_waits_when_its_gateway_is_fenced_is_refused() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).start();
    script.request(write(1, 7));
    assert_eq!(script.owner.unfenced(|g| g == GATEWAY).len(), 1, "it is known, for it waits");
    script.call(|o, now, out| o.fence(now, GATEWAY, None, out));
    script.activate();
    assert_eq!(script.replies, [(1, SegmentResult::Fenced)]);
    assert_eq!(script.writes(2), []);
    assert!(script.owner.unfenced(|g| g == GATEWAY).is_empty(), "once is enough");
}

/// A partial-block write must be refused if its session is fenced while the owner reads the rest of the block
/// (replication.md H13).
#[test]
fn a_write_that_is_being_merged_when_its_session_is_fenced_is_refused() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();
    let sector = Bytes::from(vec![7; SECTOR_BYTES]);
    script.request(request(1, SegmentOp::Write { offset: 512, data: vec![sector] }));
    script.call(|o, now, out| o.fence(now, GATEWAY, Some(SESSION), out));
    assert_eq!(script.fenced, [Some(SESSION)]);
    script.store_reads(0);
    assert_eq!(script.replies, [(1, SegmentResult::Failed(BlockError::Fenced))]);
    assert_eq!(script.writes(2), []);
}

/// Before a partial write is merged into a damaged block, the block is repaired from another copy and read
/// again (replication.md H17).
#[test]
fn nothing_is_merged_into_a_damaged_block_before_it_is_healed() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();
    let sector = Bytes::from(vec![7; SECTOR_BYTES]);
    script.request(request(1, SegmentOp::Write { offset: 512, data: vec![sector] }));
    script.store(StoreOutcome::BadBlocks { blocks: vec![BlockIndex(0)] });
    assert_eq!(script.writes(1), [], "nothing is merged into it");
    let Some(Body::Read { number, .. }) = script.fakes[&2].received.last().cloned() else {
        panic!("another copy is asked: {:?}", script.fakes[&2].received)
    };
    let good = ImageBlock { block: BlockIndex(0), lsn: Lsn(1), checksum: 0, data: Some(block(3)) };
    script.reply_from(2, Body::ReadReply { number, block: Some(good) });
    let Some(Body::Heal { number, .. }) = script.fakes[&1].received.last().cloned() else {
        panic!("the own copy is healed: {:?}", script.fakes[&1].received)
    };
    script.reply_from(1, Body::HealReply { number, replaced: true });
    script.store_reads(3);
    assert!(script.done(1));
    let RecordBody::Write(data) = &script.records(2).last().expect("the write").body else {
        panic!("a write")
    };
    assert!(data.data[..512].iter().all(|b| *b == 3) && data.data[512..1024].iter().all(|b| *b == 7));
}

/// A copy cannot serve a repair before it has the latest commit LSN. The owner sends the commit LSN first,
/// instead of declaring the block unreadable.
#[test]
fn a_repair_source_learns_the_commit_point_before_it_is_read() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();
    script.request(write(1, 7));
    assert!(script.done(1));
    script.request(read(2));
    script.store(StoreOutcome::BadBlocks { blocks: vec![BlockIndex(0)] });
    script.advance(milliseconds(100));
    assert!(!script.answered(2), "{:?}", script.replies);
    let told = [2, 3].map(|n| script.fakes[&n].received.clone());
    let asked = told.iter().find_map(|told| {
        let at = told.iter().position(|b| matches!(b, Body::Read { .. }))?;
        Some((&told[..at], told[at].clone()))
    });
    let Some((before, Body::Read { min_lsn, .. })) = asked else { panic!("a copy is asked: {told:?}") };
    let heard = |b: &Body| matches!(b, Body::Append { commit, .. } if *commit >= min_lsn);
    assert!(min_lsn >= Lsn(2) && before.iter().any(heard), "{before:?}");
}

/// If the local block is damaged and the other copy is unreachable, a read waits for that copy instead of
/// failing.
#[test]
fn a_damaged_block_waits_for_a_copy_that_is_out_of_reach() {
    let mut script = Setting::new(&[1, 2], &[1, 2]).active();
    script.request(read(1));
    script.call(|o, now, out| o.link(now, HostId(2), false, out));
    script.store(StoreOutcome::BadBlocks { blocks: vec![BlockIndex(0)] });
    script.advance(milliseconds(100));
    assert!(!script.answered(1), "{:?}", script.replies);
    script.call(|o, now, out| o.link(now, HostId(2), true, out));
    script.advance(milliseconds(100));
    let is_asked = script.fakes[&2].received.iter().any(|b| matches!(b, Body::Read { .. }));
    assert!(is_asked, "{:?}", script.fakes[&2].received);
}

/// With fewer than `min_copies` in-sync copies, reads continue and writes wait (replication.md H22).
#[test]
fn below_min_copies_writes_wait_and_reads_continue() {
    let mut setting = Setting::new(&[1, 2, 3], &[1]);
    setting.min_copies = 2;
    setting.config.queued_requests = 1;
    let mut script = setting.start();
    script.request(write(1, 7));
    script.request(read(2));
    script.activate();
    script.store_reads(0);
    assert!(matches!(script.replies[..], [(2, SegmentResult::Ok(_))]), "{:?}", script.replies);
    assert!(!script.answered(1) && script.writes(1).is_empty());
    script.advance(milliseconds(100));
    assert!(!script.answered(1));
    let info = SegmentInfo { min_copies: 1, ..script.info.clone() };
    script.call(|o, now, out| o.info_changed(now, &info, out));
    script.advance(milliseconds(100));
    assert!(script.done(1), "an operator said that one is enough");
}

/// Writes continue while the control plane does not respond to the owner's proposals (replication.md H23).
#[test]
fn writes_continue_while_the_control_plane_is_silent() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();
    script.fakes.get_mut(&3).expect("copy 3").silent = true;
    for seq in 1..=20 {
        script.request(write(seq, seq as u8));
        assert!(script.done(seq));
        script.advance(milliseconds(1000));
    }
    assert!(!script.proposals.is_empty(), "it asked to drop the copy that is silent, and got no answer");
}

/// No write waits for one unresponsive copy out of three, and a grant drops that copy (replication.md H24).
#[test]
fn one_silent_copy_of_three_stalls_nothing_and_is_dropped_by_a_grant() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();
    script.fakes.get_mut(&3).expect("copy 3").silent = true;
    script.request(write(1, 7));
    assert!(script.done(1), "before any time has passed");
    script.advance(milliseconds(11_000));
    let Some((_, SegmentCommand::Grant { expect, set, reason, owner_incarnation, .. })) =
        script.proposals.first()
    else {
        panic!("a drop is proposed: {:?}", script.proposals)
    };
    assert_eq!((*expect, *reason), (Epoch(9), GrantReason::Drop));
    assert_eq!(*set, [copy(1), copy(2)]);
    assert_eq!(*owner_incarnation, ProcessIncarnation(1), "H4: to this run of the process");
}

/// A partial write must not use a block that was read for an earlier write, because it may be stale
/// (replication.md H17). Here, the earlier write reads two blocks and fails on the first, so the second
/// arrives late.
#[test]
fn a_block_that_was_read_for_an_earlier_write_is_not_merged() {
    let mut script = Setting::new(&[1], &[1]).active();
    let ragged = |seq, offset: usize, len| {
        let data = vec![Bytes::from(vec![5; len])];
        request(seq, SegmentOp::Write { offset: offset as u64, data })
    };
    script.request(ragged(1, SECTOR_BYTES, BLOCK_BYTES));
    script.store(StoreOutcome::BadBlocks { blocks: vec![BlockIndex(0)] });
    assert_eq!(script.replies, [(1, SegmentResult::Failed(BlockError::Unreadable))]);
    script.request(ragged(2, BLOCK_BYTES, SECTOR_BYTES));
    script.store_reads(8);
    assert!(!script.answered(2), "its own read is still under way");
    script.store_reads(9);
    let written = script.records(1).into_iter().find_map(|r| match &r.body {
        RecordBody::Write(write) => Some(write.data.clone()),
        _ => None,
    });
    assert_eq!(written.and_then(|data| data.last().copied()), Some(9));
}

#[test]
fn a_write_does_not_overtake_an_overlapping_write_that_waits_for_space() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();
    let last_of = |extent: u64| ((extent + 1) * EXTENT_BYTES as u64) - BLOCK_BYTES as u64;
    let write = |seq, offset, blocks| request(seq, SegmentOp::Write { offset, data: vec![block(7); blocks] });
    // This reserves extent 0, and extent 1 in advance.
    script.request(write(1, 0, 1));
    script.call(|o, now, out| {
        for request in [write(2, last_of(1), 2), write(3, last_of(1), 1), write(4, 0, 1)] {
            o.request(now, GATEWAY.host, request, out);
        }
    });
    assert_eq!(script.writes(1), [1, 4, 2, 3]);
}

#[test]
fn a_copy_that_lost_a_page_is_dropped_although_another_is_unreachable() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();
    script.call(|o, now, out| o.link(now, HostId(3), false, out));
    script.now += milliseconds(60_000);
    script.reply_from(2, Body::Refused { reason: StoreRefusal::Incomplete });
    assert!(matches!(&script.proposals[..], [(_, SegmentCommand::Grant { set, .. })] if *set == [copy(1)]));
}

#[test]
fn copies_learn_the_commit_of_small_writes_in_batches_unless_something_waits() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();
    let lag = |script: &Script, host: u16| {
        let fake = &script.fakes[&host];
        let commit = |body: &Body| if let Body::Append { commit, .. } = body { commit.0 } else { 0 };
        fake.index.last().lsn.0 - fake.received.iter().map(commit).max().unwrap_or(0)
    };
    (1..=20).for_each(|seq| script.request(write(seq, 7)));
    assert!(script.done(20));
    assert_eq!([lag(&script, 1), lag(&script, 2)], [4, 4]);
    script.request(read(100));
    script.store_reads(7);
    assert_eq!([lag(&script, 1), lag(&script, 2)], [0, 4], "a read needs only the local copy");
    script.request(write(21, 7));
    script.advance(milliseconds(50));
    assert_eq!([lag(&script, 1), lag(&script, 2)], [0, 0]);
    script.request(request(22, SegmentOp::Zero { offset: 0, len: BLOCK_BYTES as u64 }));
    assert_eq!(lag(&script, 1), 0, "other writes may wait for the space of a discard");
}

/// The copies forget the requests below a logged `low`. Late retries of these are ignored (replication.md H12).
#[test]
fn a_gateways_notice_logs_its_low_and_no_retry_is_applied_afterwards() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();
    let session = holdfast_replication::dedup::RETIRE_SESSION;
    let status = request(1 << 63, SegmentOp::Status { offset: 0, len: SECTOR_BYTES as u64 });
    (1..=8).for_each(|seq| script.request(write(seq, 7)));
    script.request(SegmentRequest { session, low: 9, ..status });
    script.request(write(3, 7));

    let last = script.records(2).pop().expect("a record");
    assert_eq!(last.body, RecordBody::Start);
    assert_eq!(last.request, Some(RequestTag { gateway: GATEWAY, session, seq: 0, low: 9 }));
}
