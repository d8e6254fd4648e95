//! Tests the scrub's rate limit and its warning when it cannot keep its schedule. `bitrot.rs` tests what the
//! scrub finds and repairs.

use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::nbd::Client;
use holdfast_tests::pattern::{BLOCK, content};
use holdfast_tests::until;
use holdfast_tests::wait::LIMIT;
use std::time::{Duration, Instant};

const MIB: u64 = 1 << 20;
/// The rate limit that docs/manual/volumes.md gives, in extents of 1 MiB.
const EXTENTS_PER_SECOND: u64 = 20;
const EXTENTS: u64 = 100;

/// Returns a time span that contains a whole pass of the scrub.
fn time_a_pass(cluster: &Cluster) -> Duration {
    let passes = || cluster.metric(1, "holdfast_scrubbed_segments_total");
    let mut start = Instant::now();
    let mut first = None;
    // Set `start` to the last poll that still shows the first count. The next pass begins after that poll.
    until("a pass ends", LIMIT, || {
        let now = Instant::now();
        let count = passes();
        let has_ended = count > *first.get_or_insert(count);
        start = if has_ended { start } else { now };
        has_ended
    });
    until("the next pass ends", LIMIT, || first.is_some_and(|first| passes() >= first + 2.0));
    start.elapsed()
}

#[test]
fn the_scrub_keeps_its_rate_limit_and_warns_when_that_is_too_slow_for_its_period() {
    let environment = vec![("HOLDFAST_SCRUB_EVERY".to_owned(), "1".to_owned())];
    let cluster = Cluster::with(Options { environment, ..Options::new(1) });
    let mut client = Client::connect(cluster.address(1), VOLUME, LIMIT).expect("the export opens");
    for offset in (0..EXTENTS).map(|extent| extent * MIB) {
        client.write(offset, &content(offset / BLOCK as u64, 1)).expect("a write");
    }
    // A busy host only makes a pass longer. A pass may exceed the rate limit if it begins just as it becomes overdue, so
    // the test then measures a second pass.
    let least = Duration::from_secs(EXTENTS / EXTENTS_PER_SECOND);
    let is_paced = |_| {
        let took = time_a_pass(&cluster);
        println!("a pass over {EXTENTS} extents took at most {took:.1?}");
        took >= least
    };
    assert!((0..2).any(is_paced), "the scrub reads more than {EXTENTS_PER_SECOND} extents a second");
    cluster.wait_event("scrub-behind", "the scrub is behind", "more data than it can read");
}
