//! Tests a slow disk that takes 300 ms longer for every request but never fails or hangs. Other hosts take
//! over its segments, and every host reports the disk until it recovers.

use holdfast_tests::cluster::{Cluster, Options};
use holdfast_tests::powered::FaultyDisks;
use holdfast_tests::preload::FlushFaults;
use holdfast_tests::wait::{LIMIT, assert_in_time};
use holdfast_tests::writer::{WritePlan, Writer};
use holdfast_tests::{record_measurement, until};
use std::time::{Duration, Instant};

/// Latency added to each read, write and flush.
const ADDED_LATENCY: Duration = Duration::from_millis(300);
/// Goal for the time until every host reports the slow disk.
const DETECTION_GOAL: Duration = Duration::from_secs(10);
/// Number of requests per writer that are measured after ownership has moved.
const MEASURED_REQUESTS: u64 = 1_000;

/// Returns true if every host reports the disk of `victim` as slow.
fn is_reported(cluster: &Cluster, victim: usize) -> bool {
    let line = format!("of host-{victim} is slow");
    cluster.all_report_problem(&line)
}

/// The disk of the segment's owner (`victim`) gets a high latency. Every host must report it, and ownership must move, so
/// that writes no longer wait for that disk.
#[test]
fn while_an_owners_disk_is_slow_other_hosts_serve() {
    let powered = FaultyDisks::new();
    let cluster = Cluster::with(powered.options());
    let victim = cluster.owner(0);
    let writers = Writer::through_each(&cluster);
    let wait_more = |count| Writer::wait_each(&writers, count);
    wait_more(500);

    let moment = Instant::now();
    powered.slow_down(victim, ADDED_LATENCY);
    until("every host names the disk", LIMIT, || is_reported(&cluster, victim));
    let named = moment.elapsed();
    until("another host owns the segment", LIMIT, || cluster.owner(0) != victim);
    let moved = moment.elapsed();

    // Measure the writers while the disk is still slow, but its host no longer owns the segment.
    let begun = Instant::now();
    let before = writers.each_ref().map(|(_, writer)| writer.done());
    wait_more(MEASURED_REQUESTS);
    let ended = Instant::now();
    let done = writers.each_ref().map(|(_, writer)| writer.done());
    let answered = done.iter().zip(before).map(|(after, before)| after - before).sum::<u64>();

    let disks = cluster.json(victim % 3 + 1, &["disk", "ls"]);
    for disk in disks.as_array().expect("a list") {
        let is_victims = disk["host"] == victim;
        assert_in_time((disk["state"] == "slow") == is_victims, format!("only one is slow: {disks:#}"));
    }
    let status = cluster.json(victim, &["status"]);
    assert_in_time(status["health"] == "degraded", format!("{status:#}"));
    cluster.wait_diagnosed(victim, &[&format!("of host-{victim} is slow")]);
    assert_in_time(cluster.metric(victim, "holdfast_disks_slow") == 1.0, "the disk is slow, not silent");

    powered.slow_down(victim, Duration::ZERO);
    Writer::calmly(&writers, || {
        until("nobody complains any more", LIMIT, || {
            cluster.json(victim, &["status"])["problems"] == serde_json::json!([])
        });
    });
    cluster.wait_healthy();
    wait_more(300);

    record_measurement("every host names a slow disk after", named, DETECTION_GOAL);
    println!("another host owned after {moved:.1?}");
    for (through, report) in writers.map(|(through, writer)| (through, writer.stop())) {
        // Find the longest wait after ownership moved. Skip requests that started within `ADDED_LATENCY` of
        // the move, because they may still have waited for the slow disk.
        let waited = report.longest_wait_between(begun + ADDED_LATENCY, ended);
        println!(
            "a writer through host {through} waited {:.3?} until then",
            report.longest_wait_between(moment, begun)
        );
        // Use `ADDED_LATENCY` as the goal: a longer wait suggests that a request still depended on the slow
        // disk.
        record_measurement(
            format!("longest wait beside a slow disk that owns nothing, through host {through}"),
            waited,
            ADDED_LATENCY,
        );
        report.assert_intact(&cluster, &[1, 2, 3]);
    }

    println!(
        "{:.0} requests a second were answered while the disk was slow",
        answered as f64 / ended.duration_since(begun).as_secs_f64()
    );
    cluster.wait_event("disk-slow", "a journal write takes", "SMART");
    assert_in_time(cluster.events("disk-speed-recovered").len() == 1, "only one disk was slow, once");
    cluster.assert_copies_equal();
}

/// A leader whose data directory is on a slow disk must pass leadership to another host. Otherwise every
/// control plane change would wait for that disk, including takeovers from a failed host.
#[test]
fn a_leader_whose_data_folder_is_on_a_slow_disk_hands_over_leadership() {
    let powered = FaultyDisks::new();
    let (flushes, environment) = FlushFaults::new(powered.folder());
    let cluster = Cluster::with(Options { environment, ..powered.options() });
    let victim = cluster.leader();
    let asked = victim % 3 + 1;
    let pid = cluster.pid(victim);
    flushes.slow_down(pid, ADDED_LATENCY);

    // Creates and deletes a volume. Returns whether the creation succeeded, and how long it took.
    let change = || {
        let moment = Instant::now();
        // Tolerate a failed command, because there is briefly no leader while leadership moves.
        let made = cluster.try_cli(asked, &["volume", "create", "other", "--size", "64M"]);
        let took = moment.elapsed();
        let _ = cluster.try_cli(asked, &["volume", "rm", "other", "--yes", "--now"]);
        (made.is_ok(), took)
    };

    let mut changes = 0;
    let moment = Instant::now();
    let mut longest = Duration::ZERO;
    until("another host leads", LIMIT, || {
        let (_, took) = change();
        longest = longest.max(took);
        changes += 1;
        cluster.leader() != victim
    });
    println!(
        "the leader's data folder takes {ADDED_LATENCY:?} more for each flush: another host led after {:.1?} and {changes} changes, \
         the longest {longest:.3?}",
        moment.elapsed()
    );

    let line = format!("host-{victim} is slow to write its control plane state");
    until("every host names it", LIMIT, || cluster.all_report_problem(&line));
    cluster.wait_diagnosed(asked, &[&line]);

    // Record the median duration of the successful changes among nine.
    let mut times: Vec<Duration> =
        (0..9).map(|_| change()).filter_map(|(succeeded, took)| succeeded.then_some(took)).collect();
    times.sort_unstable();
    assert_in_time(times.len() > 5, format!("changes fail: {times:?}"));
    record_measurement(
        "a change of control once a slow leader passed the lead on",
        times[times.len() / 2],
        ADDED_LATENCY,
    );
    assert_in_time(cluster.leader() != victim, "the slow host won another election");

    flushes.restore(pid);
    until("nobody complains any more", LIMIT, || {
        cluster.json(asked, &["status"])["problems"] == serde_json::json!([])
    });
    cluster.wait_event("leadership-transferred", "transferred leadership", "slow");
}

/// A discard of 200 MiB under a snapshot makes a slow disk preserve all old blocks. That work must not stall the writer of
/// another volume, and the snapshot must keep its data.
#[test]
fn a_large_trim_under_a_snapshot_waits_instead_of_other_volumes() {
    const TRIMMED: u32 = 200 << 20;
    let powered = FaultyDisks::new();
    let cluster = Cluster::with(Options { hosts: 1, ..powered.options() });
    cluster.run(1, "volume create trimmed --size 256M");
    let mut client = cluster.open(1, "trimmed");
    let mebibyte = vec![7; 1 << 20];
    (0..TRIMMED).step_by(1 << 20).for_each(|offset| client.write(offset.into(), &mebibyte).expect("a write"));
    cluster.run(1, "volume snapshot create trimmed before");

    let plan = WritePlan { blocks_per_write: 8, pause: Duration::ZERO, ..WritePlan::through(&cluster, 1) };
    let writer = Writer::start(plan);

    powered.slow_down(1, Duration::from_millis(20));
    let began = Instant::now();
    client.trim(0, TRIMMED).expect("a discard");
    let trimming = began.elapsed();

    // These writes fill the whole journal ring, so they complete only after the discard has left the journal.
    let journal_bytes = 64 << 20;
    let bytes_per_write = 8 * 4096;
    writer.wait_more(journal_bytes / bytes_per_write, LIMIT);
    let report = writer.stop();
    let what = format!("longest write to another volume beside a trim, which took {trimming:.1?}");
    record_measurement(what, report.longest_wait_since(began), Duration::from_secs(2));

    powered.slow_down(1, Duration::ZERO);
    report.assert_intact(&cluster, &[1]);
    assert!(
        cluster.open(1, "trimmed@before").read(u64::from(TRIMMED) - (1 << 20), 1 << 20).expect("a read")
            == mebibyte
    );
}
