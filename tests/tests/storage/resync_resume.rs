//! Interrupts a resync twice, by killing first the learner's host and then the owner's. The resync must
//! resume without copying completed extents again.

use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{succeed, wait_for};

const MIB: u64 = 1 << 20;
/// Number of 1 MiB extents written while one replica is down. This is most of the volume.
const MISSED: u64 = 640;
/// Number of extents that a resumed resync may copy again. It covers extents that were written but not yet
/// acknowledged or checked when a daemon was killed.
const IN_FLIGHT_EXTENTS: u64 = 64;

fn cluster() -> Cluster {
    let mut options = Options::new(3);
    options.disk = "2G".to_owned();
    options.volume = "1G".to_owned();
    Cluster::with(options)
}

/// Waits until the resync of a host's copy has completed `at_least` extents. Returns the completed and total
/// counts.
fn wait_resync_progress(cluster: &Cluster, host: usize, at_least: u64) -> (u64, u64) {
    wait_for(&format!("the copy on host {host} has {at_least} extents"), LIMIT, || {
        let detail = cluster.query_any(&["volume", "show", VOLUME]);
        let copies = detail["segments"][0]["copies"].as_array()?.clone();
        let copy = copies.into_iter().find(|c| c["host"] == host)?;
        let extents = |field: &str| Some(copy["resync"][field].as_u64()? / MIB);
        let done = extents("done_bytes")?;
        let total = extents("total_bytes")?;
        (total >= MISSED && done >= at_least).then_some((done, total))
    })
}

/// The host `away` misses many writes. Its resync is interrupted twice: by its own death after a quarter, and by the
/// owner's death after half. `first` and `second` are the extents done by then. The last attempt may copy only the rest,
/// and what was in flight.
#[test]
fn a_resync_that_was_interrupted_continues_from_what_is_there() {
    let mut cluster = cluster();
    let owner = cluster.owner(0);
    let away = owner % 3 + 1;

    cluster.kill(away);
    let uri = format!("--uri={}", cluster.nbd(owner));
    let size = format!("--size={MISSED}M");
    let job = ["--name=missed", "--ioengine=nbd", "--rw=write", "--bs=1M", "--iodepth=4", &size, &uri];
    succeed("fio", &job);

    cluster.start_host(away);
    let (first, _) = wait_resync_progress(&cluster, away, MISSED / 4);
    cluster.kill(away);
    cluster.start_host(away);
    let (second, total) = wait_resync_progress(&cluster, away, MISSED / 2);

    cluster.kill(owner);
    let named = format!("resync of the copy on host-{away} done");
    let said = wait_for("the resync ends under another owner", LIMIT, || {
        cluster.replication_events(&named).into_iter().next()
    });

    let bytes = said.split(", ").find_map(|part| part.strip_suffix(" bytes")?.parse::<u64>().ok());
    let bytes = bytes.expect("the event says how many bytes were copied");
    println!("killed at {first} and at {second} of {total} extents; the last attempt copied {bytes} bytes");
    assert!(second > first, "it began anew");
    assert!(bytes <= (total - second + IN_FLIGHT_EXTENTS) * MIB, "{said}");

    cluster.start_host(owner);
    cluster.wait_healthy();
    cluster.assert_copies_equal();
}
