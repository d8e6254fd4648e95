//! Tests that a rewrite never changes what a client reads (docs/design/snapshots.md#flattening).

use crate::script::*;
use holdfast_replication::{Body, SegmentOp, SegmentRequest};
use holdfast_types::*;

fn rewrite(seq: u64, blocks: u32) -> SegmentRequest {
    request(seq, SegmentOp::Rewrite { offset: 0, len: blocks * BLOCK_BYTES as u32 })
}

/// Returns the first block, the block count and the first byte of each write in the log.
fn written(script: &Script) -> Vec<(u32, u32, u8)> {
    let of = |record: &Record| match &record.body {
        RecordBody::Write(write) => Some((write.range.start.0, write.range.count, write.data[0])),
        _ => None,
    };
    script.records(2).into_iter().filter_map(of).collect()
}

#[test]
fn a_rewrite_reads_after_earlier_writes_and_holds_back_later_ones() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();
    for host in [2, 3] {
        script.fakes.get_mut(&host).expect("a copy").silent = true;
    }
    script.request(write(1, 7));
    script.request(rewrite(2, 1));
    assert!(script.orders.is_empty(), "write 1 is not committed");
    script.reply_from(2, Body::Appended { matched: Lsn(2), committed: Lsn(0) });
    script.reply_from(1, Body::Appended { matched: Lsn(2), committed: Lsn(2) });
    script.request(write(3, 8));
    assert_eq!(script.writes(1), [1], "write 3 must not come between the read and its record");
    script.store_reads(7);
    assert_eq!(script.writes(1), [1, 2, 3]);
}

#[test]
fn a_rewrite_leaves_blocks_of_zeros_absent() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();
    script.request(rewrite(1, 5));
    script.store(StoreOutcome::Read { data: [0, 4, 5, 0, 6].map(block).into() });
    script.request(rewrite(2, 1));
    script.store_reads(0);
    assert_eq!(written(&script), [(1, 2, 4), (4, 1, 6)]);
    assert!(script.done(1) && script.done(2));
}

#[test]
fn a_rewrite_runs_beside_the_process_of_a_vm() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();
    script.request(SegmentRequest { generation: Generation(5), ..write(1, 7) });
    script.request(rewrite(2, 1));
    script.store_reads(7);
    assert!(script.done(2));
    assert_eq!(written(&script), [(0, 1, 7), (0, 1, 7)]);
}
