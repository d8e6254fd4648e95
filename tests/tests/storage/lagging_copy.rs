//! An owner keeps log records in memory for a copy that is unreachable. This test checks that the total
//! memory for them is bounded, regardless of the number of segments.

use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::nbd::Client;
use holdfast_tests::until;
use holdfast_tests::wait::LIMIT;

const GIB: u64 = 1 << 30;
const SEGMENTS: u64 = 4;
const PIECE: usize = 1 << 20;
/// Number of 1 MiB writes per segment. The writes to one segment alone exceed what an owner may retain for an
/// unreachable copy.
const PIECES: u64 = 40;
/// Maximum growth of a daemon's memory while another host is down: the `retained_bytes` limit plus allocator
/// overhead. The test writes about three times as much in that time.
const MAX_MEMORY_GROWTH: u64 = 56 << 20;

fn write_to_each(cluster: &Cluster, byte: u8) {
    let mut client = Client::connect(cluster.address(1), VOLUME, LIMIT).expect("the export opens");
    let data = vec![byte; PIECE];
    for piece in 0..PIECES {
        for segment in 0..SEGMENTS {
            client.write(segment * GIB + piece * PIECE as u64, &data).expect("a write");
        }
    }
}

/// Makes `host` the owner of every segment by reading through it. Ownership moves to the host that issues a
/// segment's I/O.
fn own_all(cluster: &Cluster, host: usize) {
    let mut client = Client::connect(cluster.address(host), VOLUME, LIMIT).expect("the export opens");
    until("the host owns every segment", LIMIT, || {
        for at in (0..SEGMENTS).map(|segment| segment * GIB) {
            (0..40).for_each(|_| _ = client.read(at, 4096).expect("a read"));
        }
        (0..SEGMENTS as usize).all(|segment| cluster.owner(segment) == host)
    });
}

#[test]
fn memory_retained_for_a_down_host_is_bounded_across_segments() {
    let options = Options { volume: format!("{SEGMENTS}G"), ..Options::new(3) };
    let mut cluster = Cluster::with(options.without_huge_pages());
    own_all(&cluster, 1);
    write_to_each(&cluster, 1);
    write_to_each(&cluster, 2);
    let before = cluster.usage().1;
    cluster.kill(3);
    write_to_each(&cluster, 3);
    let after = cluster.usage().1;
    println!("a copy of {SEGMENTS} segments is away: {} KiB", after.saturating_sub(before) >> 10);
    assert!(after <= before + MAX_MEMORY_GROWTH, "{} MiB are kept for it", (after - before) >> 20);
    cluster.start_host(3);
    cluster.wait_healthy();
    cluster.assert_copies_equal();
}
