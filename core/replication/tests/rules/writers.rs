//! Tests that only the latest process of a VM is served.

use crate::script::*;
use bytes::Bytes;
use holdfast_replication::{SegmentOp, SegmentRequest, SegmentResult};
use holdfast_types::*;

const OLD: Generation = Generation(5);
const NEW: Generation = Generation(9);

fn by(generation: Generation, request: SegmentRequest) -> SegmentRequest {
    SegmentRequest { generation, ..request }
}

fn superseded(seq: u64) -> (u64, SegmentResult) {
    (seq, SegmentResult::Superseded { by: NEW })
}

fn fences(script: &Script) -> Vec<Generation> {
    let of = |record: &&Record| match record.body {
        RecordBody::Fence { gateway, .. } => Generation::from_fence(gateway),
        _ => None,
    };
    script.records(2).iter().filter_map(of).collect()
}

/// The first reservation of a volume must stop the reads of a gateway that does not know it (replication.md P1).
#[test]
fn a_read_of_the_initial_generation_logs_no_fence_and_obeys_every_fence() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();
    script.request(by(Generation::INITIAL, read(1)));
    script.request(by(NEW, write(2, 7)));
    assert_eq!(fences(&script), [NEW]);
    script.request(by(Generation::INITIAL, read(3)));
    assert_eq!(script.replies.last(), Some(&superseded(3)));
}

/// Once a VM boots from a disk, its previous process can no longer write to that disk (replication.md W1,
/// W3).
#[test]
fn the_first_read_of_a_newer_process_fences_the_older_one() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();
    script.request(by(OLD, write(1, 7)));
    assert!(script.done(1));
    script.request(by(NEW, read(2)));
    assert_eq!(fences(&script), [OLD, NEW]);
    script.request(by(OLD, write(3, 8)));
    assert_eq!(script.replies.last(), Some(&superseded(3)));
    script.request(by(OLD, read(4)));
    assert_eq!(script.replies.last(), Some(&superseded(4)), "nor is it read for");
    script.request(by(OLD, write(1, 7)));
    assert!(script.replies.last() == Some(&(1, SegmentResult::Ok(BlockReply::Done))), "that was done before");
    script.request(by(NEW, write(5, 9)));
    assert!(script.done(5));
    assert_eq!(script.writes(2), [1, 5]);
}

/// A VM migration fences the source process even in segments that the target process has not accessed
/// (replication.md W2).
#[test]
fn a_segment_is_fenced_even_if_the_newer_process_never_uses_it() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();
    script.request(by(OLD, write(1, 7)));
    script.call(|o, now, out| o.fence(now, NEW.fence(), Some(SessionId(0)), out));
    assert_eq!(fences(&script), [OLD, NEW]);
    script.request(by(OLD, write(2, 8)));
    assert_eq!(script.replies.last(), Some(&superseded(2)));
}

/// The first read of a new VM process waits until its fence is committed (replication.md W1). An uncommitted
/// fence could be lost in a takeover, which would let the old process write again.
#[test]
fn a_read_waits_until_the_fence_before_it_is_committed() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();
    for host in [2, 3] {
        script.fakes.get_mut(&host).expect("a copy").silent = true;
    }
    script.request(by(NEW, read(1)));
    script.request(by(OLD, write(2, 8)));
    assert!(script.orders.is_empty() && script.replies.is_empty(), "{:?}", script.replies);
    [2, 3].into_iter().for_each(|host| script.unmute(host));
    assert_eq!(script.orders.len(), 1, "now it is read");
    assert_eq!(script.replies, [superseded(2)]);
    assert_eq!(script.writes(2), []);
}

/// A partial-block write must be refused if its VM process is fenced while the owner reads the rest of the
/// block (replication.md W3).
#[test]
fn a_write_that_is_being_merged_when_a_later_process_comes_is_refused() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();
    let sector = Bytes::from(vec![7; SECTOR_BYTES]);
    script.request(by(OLD, request(1, SegmentOp::Write { offset: 512, data: vec![sector] })));
    script.request(by(NEW, read(2)));
    script.store_reads(0);
    script.store_reads(0);
    assert!(script.replies.contains(&superseded(1)), "{:?}", script.replies);
    assert_eq!(script.writes(2), []);
}

/// A client without a generation may read a VM's disk, and does not fence the VM by doing so.
#[test]
fn a_client_without_a_generation_reads_and_fences_nobody() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();
    script.request(by(NEW, write(1, 7)));
    script.request(read(2));
    assert_eq!((script.orders.len(), fences(&script)), (1, vec![NEW]));
    script.request(write(3, 8));
    assert_eq!(script.replies.last(), Some(&superseded(3)), "it does not write");
}
