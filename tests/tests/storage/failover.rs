//! Tests host failures. Clients of other hosts see a short stall and no error. Clients of the failed host
//! continue when it restarts, or fail over to another host.

use holdfast_tests::cluster::{Cluster, Options};
use holdfast_tests::initiator::Protocol;
use holdfast_tests::pattern::BLOCK;
use holdfast_tests::qemu_io::QemuIo;
use holdfast_tests::wait::{LIMIT, assert_in_time};
use holdfast_tests::writer::{Report, WritePlan, Writer};
use holdfast_tests::{record_measurement, until};
use std::time::{Duration, Instant};

/// Goal for the longest I/O stall when the owner's host fails. `REPLICA_GOAL` applies when another host
/// fails.
const OWNER_GOAL: Duration = Duration::from_secs(3);
const REPLICA_GOAL: Duration = Duration::from_millis(200);

/// Kills and restarts `victim` while NBD and iSCSI writers use host `through`, and records their longest
/// stall. Pass the returned reports to [`assert_intact`].
fn kill_under_writes(
    cluster: &mut Cluster,
    victim: usize,
    through: usize,
    role: &str,
    goal: Duration,
) -> [Report; 2] {
    let writer = |protocol| {
        // Give each writer unused blocks, because it expects them to start as zeros.
        let mut plan = WritePlan::through(cluster, through);
        let region = victim as u64 * 2 + protocol as u64;
        let blocks_per_region = 1 << 15;
        plan.first = region * blocks_per_region;
        plan.protocol = protocol;
        (protocol, Writer::start(plan))
    };
    let writers = [Protocol::Nbd, Protocol::Iscsi].map(writer);
    let wait_more = |count| Writer::wait_each(&writers, count);
    wait_more(1000);

    let moment = Instant::now();
    cluster.kill(victim);
    wait_more(1000);
    cluster.start_host(victim);
    cluster.wait_healthy();
    wait_more(300);

    writers.map(|(protocol, writer)| {
        let report = writer.stop();
        let stall = report.longest_wait_since(moment);
        let rate = report.rate_excluding_stall();
        println!("{rate:.0} I/Os a second outside of the longest stall");
        record_measurement(format!("longest stall at the loss of {role}, over {protocol:?}"), stall, goal);
        report
    })
}

/// Asserts that no writer saw an error, every host returns the written data, and all copies are identical.
fn assert_intact(cluster: &Cluster, reports: impl IntoIterator<Item = Report>) {
    reports.into_iter().for_each(|report| report.assert_intact(cluster, &[1, 2, 3]));
    cluster.assert_copies_equal();
}

/// Returns a host that is not in `not`.
fn another(not: &[usize]) -> usize {
    (1..=3).find(|n| !not.contains(n)).expect("three hosts, at most two taken")
}

#[test]
fn the_owners_host_is_killed_and_a_writer_through_another_host_stalls_shortly() {
    let mut cluster = Cluster::start(3);
    let owner = cluster.owner(0);
    let reports = kill_under_writes(&mut cluster, owner, another(&[owner]), "the owner's host", OWNER_GOAL);
    assert_intact(&cluster, reports);
}

#[test]
fn a_replicas_host_is_killed_and_a_writer_hardly_notices() {
    let mut cluster = Cluster::start(3);
    let owner = cluster.owner(0);
    let leader = cluster.leader();
    let victim = another(&[owner, leader]);
    let reports =
        kill_under_writes(&mut cluster, victim, another(&[victim]), "a replica's host", REPLICA_GOAL);
    assert_intact(&cluster, reports);
}

#[test]
fn the_control_leaders_host_is_killed_and_writes_continue() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let through = another(&[leader]);
    // Move ownership away from the leader, so that the test does not also measure an owner failure.
    cluster.make_owner(through);
    let reports = kill_under_writes(&mut cluster, leader, through, "the control leader's host", REPLICA_GOAL);
    assert_intact(&cluster, reports);
}

#[test]
fn a_client_with_both_hosts_addresses_continues_over_the_other_one() {
    let mut cluster = Cluster::start(3);
    let owner = cluster.owner(0);
    let other = another(&[owner]);
    let writer = Writer::start(WritePlan::through_any(&cluster, &[owner, other]));
    writer.wait_more(1000, LIMIT);
    let moment = Instant::now();
    cluster.kill(owner);
    writer.wait_more(1000, LIMIT);
    let report = writer.stop();
    let stall = report.longest_wait_since(moment);
    record_measurement(
        "a client whose own host died, which owned, goes on over another one after",
        stall,
        OWNER_GOAL,
    );
    report.assert_intact(&cluster, &[other]);
}

/// Number of asynchronous writes in a stream.
const STREAM_WRITES: usize = 1000;
const WRITES_BEFORE_KILL: usize = 100;
const STREAM_KIB: usize = 64;
/// Time for which the killed host stays down. It exceeds both the reconnect interval and the NOP interval of
/// QEMU's iSCSI client.
const OUTAGE: Duration = Duration::from_secs(6);
/// Time to wait for responses that a host sent just before it was killed.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(500);

/// A client that is sending a stream of writes when its host dies.
struct Stream {
    io: QemuIo,
    first_kib: usize,
    answered: usize,
}

impl Stream {
    fn begin(image: &str, first_kib: usize) -> Stream {
        let mut stream = Stream { io: QemuIo::open(image), first_kib, answered: 0 };
        (0..STREAM_WRITES).for_each(|i| stream.io.begin(&stream.command("aio_write", i)));
        stream
    }

    fn take(&mut self, count: usize) {
        (0..count).for_each(|_| self.io.end(LIMIT).expect("a write ends well"));
        self.answered += count;
    }

    fn command(&self, verb: &str, i: usize) -> String {
        format!("{verb} -P {} {}k {STREAM_KIB}k", i % 255 + 1, self.first_kib + i * STREAM_KIB)
    }

    /// Collects the remaining responses, then asserts that neither a response nor an error arrives for
    /// `limit`.
    fn assert_stalls(&mut self, limit: Duration) {
        let silence = loop {
            match self.io.end(limit) {
                Ok(()) => self.answered += 1,
                Err(said) => break said,
            }
        };
        assert!(silence.contains("says nothing"), "a write failed while its host was away: {silence}");
        assert_in_time(self.answered < STREAM_WRITES, "nothing was under way when the host died");
    }

    fn verify(&self, check: &str) {
        let mut other = QemuIo::open(check);
        (0..STREAM_WRITES).for_each(|i| other.begin(&self.command("read", i)));
        (0..STREAM_WRITES).for_each(|_| other.end(LIMIT).expect("everything acknowledged is there"));
    }
}

#[test]
fn qemu_and_libiscsi_resume_their_writes_when_their_host_returns() {
    let mut cluster = Cluster::start(3);
    let host = cluster.owner(0);
    let image = format!(
        "driver=nbd,server.type=inet,server.host={},server.port=10809,export=demo,reconnect-delay=60",
        cluster.address(host)
    );
    let mut nbd = Stream::begin(&image, 0);
    let mut iscsi = Stream::begin(&cluster.iscsi(host), 512 << 10);
    nbd.take(WRITES_BEFORE_KILL);
    iscsi.take(WRITES_BEFORE_KILL);
    cluster.kill(host);
    nbd.assert_stalls(OUTAGE);
    iscsi.assert_stalls(DRAIN_TIMEOUT);
    cluster.start_host(host);
    for (name, stream) in [("NBD", &mut nbd), ("iSCSI", &mut iscsi)] {
        let left = STREAM_WRITES - stream.answered;
        stream.take(left);
        println!("{name}: {left} of {STREAM_WRITES} writes waited for {OUTAGE:?} and ended well");
    }
    nbd.verify(&cluster.iscsi(another(&[host])));
    iscsi.verify(&cluster.nbd(another(&[host])));
}

#[test]
fn an_iscsi_client_with_both_hosts_addresses_continues_over_the_other_one() {
    let mut cluster = Cluster::start(3);
    let owner = cluster.owner(0);
    let other = another(&[owner]);
    let mut io = QemuIo::open(&cluster.iscsi(owner));
    for i in 0..20 {
        io.run(&format!("write -P {} {}k 4k", i + 1, i * 4), LIMIT).expect("a write before");
    }
    cluster.kill(owner);
    drop(io);
    let moment = Instant::now();
    let mut io = QemuIo::open(&cluster.iscsi(other));
    io.run("write -P 0x77 1M 64k", LIMIT).expect("it goes on over the other host");
    let took = moment.elapsed();
    record_measurement(
        "an iSCSI client whose own host died, which owned, goes on over another one after",
        took,
        OWNER_GOAL,
    );
    for i in 0..20 {
        io.run(&format!("read -P {} {}k 4k", i + 1, i * 4), LIMIT).expect("everything acknowledged is there");
    }
}

const SEGMENT_BYTES: u64 = 1 << 30;

/// Goal for the longest I/O stall during `holdfast host stop`.
const PLANNED_GOAL: Duration = Duration::from_millis(200);

/// Stops `host` gracefully and restarts it while writers use another host, then checks their results.
/// `firsts` holds the first block of each writer.
fn planned_restart(cluster: &mut Cluster, host: usize, what: &str, firsts: &[u64]) {
    let through = another(&[host]);
    let plan = |first: &u64| WritePlan { first: *first, ..WritePlan::through(cluster, through) };
    let writers = Vec::from_iter(firsts.iter().map(|first| (*first, Writer::start(plan(first)))));
    let wait_more = |count| Writer::wait_each(&writers, count);
    wait_more(1000);

    let moment = Instant::now();
    cluster.cli(host, &["host", "stop"]);
    cluster.wait_exit(host);
    let ended = moment.elapsed();
    wait_more(1000);

    until("control knows that it was stopped", LIMIT, || {
        cluster.json(through, &["host", "show", &host.to_string()])["state"] == "stopped"
    });
    until("status shows the stop as planned", LIMIT, || {
        let said = cluster.cli(through, &["status"]);
        said.contains("is stopped on request") && !said.contains("does not answer")
    });

    cluster.start_host(host);
    cluster.wait_healthy();

    // Check that the stop was clean. The `host-stopped` event is logged only if writeback finishes before the
    // shutdown timeout.
    let events = cluster.json(host, &["events", "--last", "1000", "--recorded-by", &host.to_string()]);
    let is_clean = events.as_array().is_some_and(|all| all.iter().any(|e| e["kind"] == "host-stopped"));

    let reports: Vec<_> = writers.into_iter().map(|(_, writer)| writer.stop()).collect();
    let stall = reports.iter().map(|r| r.longest_wait_since(moment)).max().unwrap_or_default();
    println!("holdfast host stop of {what} ended after {ended:.3?}");
    record_measurement(format!("longest stall at the planned stop of {what}"), stall, PLANNED_GOAL);
    if stall > PLANNED_GOAL {
        // Print the events that may explain the stall: activations, director decisions and the stop itself.
        for kind in ["replication", "directed", "stopped", "started", "liveness"] {
            cluster.events(kind).iter().for_each(|event| println!("{event}"));
        }
        println!(
            "asked to stop {:?} ago, longest waits: {:?}",
            moment.elapsed(),
            reports[0].longest_waits(moment)
        );
    }

    reports.iter().for_each(|r| r.assert_intact(cluster, &[1, 2, 3]));
    assert_in_time(is_clean, format!("the stop of {what} took {ended:?} and was cut off: {events}"));
}

#[test]
fn a_planned_stop_hands_over_first_and_no_initiator_sees_an_error() {
    let mut cluster = Cluster::start(3);
    let owner = cluster.owner(0);
    planned_restart(&mut cluster, owner, "the owner", &[0]);
    // A planned stop also hands over control plane leadership.
    let leader = cluster.leader();
    planned_restart(&mut cluster, leader, "the control leader", &[1 << 16]);
}

#[test]
fn a_planned_stop_of_the_owner_of_many_segments_is_seen_by_no_initiator() {
    let mut options = Options::new(3);
    options.disk = "2G".into();
    options.volume = "18G".into();
    let mut cluster = Cluster::with(options);
    let owner = cluster.owner(0);
    let blocks = SEGMENT_BYTES / BLOCK as u64;
    planned_restart(&mut cluster, owner, "an owner among 18 segments", &[0, 4 * blocks, 11 * blocks]);
}

#[test]
fn a_planned_stop_with_two_copies_is_seen_by_no_initiator() {
    let mut options = Options::new(3);
    options.copies = Some(2);
    let mut cluster = Cluster::with(options);
    let owner = cluster.owner(0);
    planned_restart(&mut cluster, owner, "the owner of two copies", &[0]);
}
