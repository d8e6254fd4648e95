//! Tests reads at an active owner.

use crate::script::*;
use bytes::Bytes;
use holdfast_replication::{Body, OwnerConfig, ReadCheck, SegmentOp, SegmentResult};
use holdfast_types::*;

fn data(byte: u8) -> SegmentResult {
    SegmentResult::Ok(BlockReply::Data(vec![block(byte)]))
}

/// A read is answered only with leases from two of the three copies. A single lease is not enough, because a
/// newer owner may have sealed the other two copies (replication.md H9).
#[test]
fn a_read_needs_the_leases_of_a_write_quorum() {
    let mut setting = Setting::new(&[1, 2, 3], &[1, 2, 3]);
    setting.fake(2).ignores_leases = true;
    setting.fake(3).ignores_leases = true;
    let mut script = setting.active();
    script.request(read(1));
    script.store_reads(7);
    script.advance(milliseconds(300));
    assert!(!script.answered(1), "only the own copy granted one");
    script.fakes.get_mut(&3).expect("copy 3").ignores_leases = false;
    script.advance(milliseconds(300));
    assert_eq!(script.replies, [(1, data(7))]);
}

/// The owner checks its leases after reading the data. If they expired during the read, it must withhold the
/// reply, because the data may be stale (replication.md H10).
#[test]
fn data_that_arrives_after_the_lease_expired_is_not_returned_under_it() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();
    script.request(read(1));
    script.store_reads(7);
    assert!(script.answered(1));
    script.request(read(2));
    script.fakes.values_mut().for_each(|f| f.silent = true);
    script.now += milliseconds(995);
    script.store_reads(7);
    assert!(!script.answered(2), "a second after they were asked for, less the drift, the leases are void");
}

/// A lease counts from the time of its request. If it is granted too late, it has already expired and must
/// not allow a new read to be answered (replication.md H10).
#[test]
fn a_lease_that_is_granted_late_counts_from_when_it_was_asked_for() {
    let mut setting = Setting::new(&[1, 2, 3], &[1, 2, 3]);
    setting.fakes.values_mut().for_each(|f| f.ignores_leases = true);
    let mut script = setting.active();
    script.request(read(1));
    let Some(Body::Lease { number, .. }) = script.fakes[&2].received.last().cloned() else {
        panic!("a lease is asked for")
    };
    script.now += milliseconds(995);
    script.request(read(2));
    for host in [1, 2, 3] {
        script.reply_from(host, Body::LeaseReply { number, granted: true });
    }
    script.store_reads(7);
    script.store_reads(7);
    assert!(!script.answered(2), "that question was asked before this read came");
}

/// With `ReadCheck::Quorum`, a read is answered only when a quorum has replied to a probe sent after the read
/// arrived. This mode is for hosts whose clock may stop (replication.md H10).
#[test]
fn a_quorum_read_ignores_replies_to_older_probes() {
    let mut setting = Setting::new(&[1, 2, 3], &[1, 2, 3]);
    setting.config = OwnerConfig { reads: ReadCheck::Quorum, ..OwnerConfig::default() };
    let mut script = setting.active();
    script.request(read(1));
    script.store_reads(7);
    assert_eq!(script.replies, [(1, data(7))]);
    script.fakes.values_mut().for_each(|f| f.silent = true);
    script.request(read(2));
    script.store_reads(7);
    script.advance(milliseconds(300));
    assert!(!script.answered(2));
    script.unmute(2);
    assert!(!script.answered(2), "one of three");
    script.unmute(3);
    assert!(script.answered(2));
}

/// If the two remote copies alone acknowledged a write, a later read waits until the local copy has that
/// write too (replication.md H11).
#[test]
fn a_read_waits_until_the_own_copy_has_what_is_committed() {
    let mut setting = Setting::new(&[1, 2, 3], &[1, 2, 3]);
    setting.fake(1).lags = true;
    let mut script = setting.active();
    script.request(write(1, 7));
    assert!(script.done(1));
    script.request(read(2));
    assert!(script.orders.is_empty(), "the own copy would answer from before the write");
    script.reply_from(1, Body::Appended { matched: Lsn(2), committed: Lsn(2) });
    script.store_reads(7);
    assert_eq!(script.replies.last(), Some(&(2, data(7))));
}

/// A replaced owner must answer a pending read with `NotOwner`. The gateway may have sent the read after it
/// saw the new grant, so the grant alone does not trigger a resend.
#[test]
fn a_read_in_progress_is_redirected_after_a_new_grant() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();
    script.request(read(1));
    let mut info = script.info.clone();
    info.granted.epoch = Epoch(10);
    script.call(|o, now, out| o.info_changed(now, &info, out));
    assert_eq!(script.replies, [(1, SegmentResult::NotOwner)]);
    script.store_reads(7);
    assert_eq!(script.replies.len(), 1, "what comes of it after that is of an owner that has ended");
}

/// While the owner cannot obtain leases, it must ignore retries of pending reads and limit the read data that
/// it holds. An outage may last for hours, during which the gateway retries every few seconds and initiators
/// reconnect.
#[test]
fn unproved_reads_are_deduplicated_and_bounded() {
    let mut setting = Setting::new(&[1, 2, 3], &[1, 2, 3]);
    setting.fakes.values_mut().for_each(|f| f.ignores_leases = true);
    let mut script = setting.active();
    let long = |seq| request(seq, SegmentOp::Read { offset: 0, len: MAX_RECORD_BYTES as u32 });

    for seq in 1..=8 {
        script.request(long(seq));
        assert!(script.orders.len() == 1 && !script.answered(seq));
        script.request(long(seq));
        script.store(StoreOutcome::Read { data: vec![block(7); MAX_RECORD_BYTES / BLOCK_BYTES] });
        script.request(long(seq));
        assert!(script.orders.is_empty(), "it is read again");
    }

    (0..2).for_each(|_| script.request(read(9)));
    assert!(script.orders.is_empty(), "no more is read");

    script
        .request(request(10, SegmentOp::Write { offset: 0, data: vec![Bytes::from(vec![5; SECTOR_BYTES])] }));
    script.store_reads(7);
    assert!(script.done(10), "what a write needs is read all the same");

    script.fakes.values_mut().for_each(|f| f.ignores_leases = false);
    script.advance(milliseconds(200));
    assert_eq!(script.replies.len(), 9, "each is answered once");
    script.store_reads(7);
    assert_eq!(script.replies.last(), Some(&(9, data(7))));
}
