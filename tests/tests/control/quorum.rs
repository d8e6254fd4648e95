//! Tests the loss of quorum. No command fails and no connection closes: commands wait and complete when the
//! quorum returns.

use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::libiscsi::Session;
use holdfast_tests::nbd::{Client, Command};
use holdfast_tests::pattern::{BLOCK, assert_version, content};
use holdfast_tests::process::Signal;
use holdfast_tests::qemu_io::QemuIo;
use holdfast_tests::wait::{LIMIT, assert_in_time};
use holdfast_tests::writer::{WritePlan, Writer};
use holdfast_tests::{record_measurement, succeed, until};
use std::time::Duration;

/// A duration longer than an owner waits before it removes an unreachable copy from the in-sync set S.
const PAST_REMOVAL_TIMEOUT: Duration = Duration::from_secs(16);
/// Time within which a request completes if it needs no quorum.
const SHORT_WAIT: Duration = Duration::from_secs(2);
/// Goal for the longest I/O stall when the control plane loses its quorum, which should not delay I/O. It
/// equals the goal for a replica failure in `failover.rs`.
const GOAL: Duration = Duration::from_millis(200);
/// Time for which a write is left waiting without a quorum. It exceeds Holdfast's internal timeouts, to show
/// that none of them fails the write.
const LONG_WAIT: Duration = Duration::from_secs(8);

/// Stops two of three hosts, checks that the third keeps its sessions but completes no write, and resumes
/// them.
fn two_of_three_stop(
    cluster: &mut Cluster,
    stop: impl Fn(&mut Cluster, usize),
    resume: impl Fn(&mut Cluster, usize),
) {
    let third = 1;
    let gone = [2, 3];
    let mut nbd = Client::connect(cluster.address(third), VOLUME, LIMIT).expect("the export opens");
    let mut iscsi = QemuIo::open(&cluster.iscsi(third));
    let portal = format!("{}:3260", cluster.address(third));
    let mut session = Session::login_as(&portal, &format!("iqn.2026-11.io.holdfast:{VOLUME}"), 1)
        .expect("the login succeeds");

    nbd.write(0, &content(0, 1)).expect("a write before");
    iscsi.run("write -P 0x61 64k 4k", LIMIT).expect("a write before");

    let pid = cluster.pid(third);
    gone.iter().for_each(|n| stop(cluster, *n));

    // Begin one write in each session. None may complete while only one of three copies is reachable.
    let cookie =
        nbd.send(Command::Write, 0, BLOCK as u32, &content(0, 2)).expect("the socket takes the write");
    iscsi.begin("write -P 0x62 64k 4k");
    let aborted = session.begin_write(128 << 10, &[0x63; BLOCK]).expect("the socket takes the write");
    let early = iscsi.end(LONG_WAIT);
    assert!(early.is_err_and(|said| said.contains("says nothing")), "a write was answered without a quorum");
    assert!(cluster.is_running(third) && cluster.pid(third) == pid, "the third host's process ended");

    // A session with a pending command still gets responses to other requests.
    let waits = session.wait_response(Duration::ZERO);
    assert!(waits.is_err_and(|e| e.contains("no answer")), "a write was answered without a quorum");
    session.nop(LIMIT).expect("a NOP is answered while a command waits");
    let answer = session.abort(aborted, SHORT_WAIT);
    assert!(answer.is_err_and(|e| e.contains("no answer")), "a write that may take effect counts as aborted");
    session.nop(LIMIT).expect("a NOP is answered while an abort waits");
    session.logout(LIMIT).expect("a logout is answered while a command waits");

    // The ports stay open, and requests that need no quorum succeed: login, discovery, INQUIRY and logout.
    let listed = succeed("iscsi-ls", &[&format!("iscsi://{}:3260", cluster.address(third))]);
    assert!(listed.contains(VOLUME), "{listed}");
    succeed("iscsi-inq", &[&cluster.iscsi(third)]);
    assert!(succeed("nbdinfo", &["--size", &cluster.nbd(third)]).contains("1073741824"));

    // One returning host restores the quorum, so the waiting writes complete.
    resume(cluster, gone[0]);
    nbd.reply(cookie, 0).expect("the NBD write that waited ends well");
    iscsi.end(LIMIT).expect("the iSCSI write that waited ends well");
    assert_version(0, &nbd.read(0, BLOCK).expect("a read after"), 2);
    iscsi.run("read -P 0x62 64k 4k", LIMIT).expect("a read after");
    resume(cluster, gone[1]);
    cluster.wait_healthy();
    cluster.assert_copies_equal();
}

#[test]
fn two_of_three_are_killed_and_commands_wait_on_the_third_until_one_returns() {
    let mut cluster = Cluster::start(3);
    two_of_three_stop(&mut cluster, |c, n| c.kill(n), |c, n| c.spawn(n));
}

#[test]
fn two_of_three_freeze_and_commands_wait_on_the_third_until_one_thaws() {
    let mut cluster = Cluster::start(3);
    two_of_three_stop(&mut cluster, |c, n| c.signal(n, Signal::Stop), |c, n| c.signal(n, Signal::Cont));
}

#[test]
fn with_five_copies_a_write_waits_for_the_third() {
    let mut cluster = Cluster::with(Options { copies: Some(5), ..Options::new(5) });
    let owner = cluster.owner(0);
    let gone: Vec<usize> = (1..=5).filter(|n| *n != owner).take(3).collect();
    let mut session = Session::login_as(
        &format!("{}:3260", cluster.address(owner)),
        &format!("iqn.2026-11.io.holdfast:{VOLUME}"),
        1,
    )
    .expect("the login succeeds");
    session.write(0, &content(0, 1), LIMIT).expect("a write before");
    assert_in_time(cluster.copies().1, "all five copies are in sync");
    gone.iter().for_each(|n| cluster.kill(*n));
    session.begin_write(0, &content(0, 2)).expect("the socket takes the write");
    let early = session.wait_response(SHORT_WAIT);
    assert!(early.is_err_and(|e| e.contains("no answer")), "a write was answered with two of five copies");
    cluster.spawn(gone[0]);
    session.wait_response(LIMIT).expect("three of five copies are enough");
    assert_version(0, &session.read(0, BLOCK, LIMIT).expect("a read after"), 2);
}

#[test]
fn an_owner_that_was_frozen_through_a_takeover_answers_nothing_stale_when_it_thaws() {
    let mut cluster = Cluster::start(3);
    let owner = cluster.owner(0);
    let other = owner % 3 + 1;
    let mut through_owner = Client::connect(cluster.address(owner), VOLUME, LIMIT).expect("the export opens");
    let mut through_other = Client::connect(cluster.address(other), VOLUME, LIMIT).expect("the export opens");
    through_owner.write(0, &content(0, 1)).expect("a write before");
    assert_version(0, &through_owner.read(0, BLOCK).expect("a read before"), 1);
    cluster.signal(owner, Signal::Stop);
    through_other.write(0, &content(0, 2)).expect("the write ends after a takeover");
    // Send a read to the frozen former owner, where it waits in the socket. Version 2 is already
    // acknowledged, so the read must return it and not the stale version 1.
    let cookie = through_owner.send(Command::Read, 0, BLOCK as u32, &[]).expect("the socket takes the read");
    assert_ne!(cluster_owner_through(&cluster, other), owner, "nobody took over");
    cluster.signal(owner, Signal::Cont);
    let read = through_owner.reply(cookie, BLOCK).expect("the read is answered by the thawed host");
    assert_version(0, &read, 2);
    cluster.wait_healthy();
}

fn cluster_owner_through(cluster: &Cluster, host: usize) -> usize {
    cluster.json(host, &["volume", "show", VOLUME])["segments"][0]["owner"].as_u64().unwrap_or(0) as usize
}

fn numbers(list: &serde_json::Value) -> Vec<usize> {
    let list = list.as_array().expect("a list");
    list.iter().map(|n| n.as_u64().expect("a number") as usize).collect()
}

fn sorted(hosts: &[usize]) -> Vec<usize> {
    let mut hosts = hosts.to_vec();
    hosts.sort_unstable();
    hosts
}

fn wait_unreachable(cluster: &Cluster, hosts: &[usize]) {
    until(&format!("host 1 reports {hosts:?} as unreachable"), LIMIT, || {
        numbers(&cluster.json(1, &["status"])["unreachable_hosts"]) == hosts
    });
}

#[test]
fn status_without_a_majority_reports_silent_hosts_and_the_map_age() {
    let mut cluster = Cluster::start(3);
    wait_unreachable(&cluster, &[]);

    cluster.kill(2);
    cluster.signal(3, Signal::Stop);
    until("the control quorum is lost", LIMIT, || cluster.json(1, &["status"])["control_quorum"] == false);
    wait_unreachable(&cluster, &[2, 3]);

    let status = cluster.json(1, &["status"]);
    assert_eq!(status["health"], "stalled", "one copy of three serves no write: {status:#}");
    assert_eq!(status["segments"]["healthy"], 0, "{status:#}");
    let states: Vec<&str> = status["hosts"]
        .as_array()
        .expect("a list")
        .iter()
        .map(|n| n["state"].as_str().unwrap_or(""))
        .collect();
    assert_eq!(states, ["up", "down", "down"]);

    let age = status["map_age_ms"].as_u64().expect("a majority was heard once");
    let text = cluster.cli(1, &["status"]);
    assert!(
        text.contains("no majority: 1 of its 3 members answer, and this status has not been updated for "),
        "{text}"
    );
    assert!(text.contains("host-2 ") && text.contains("does not answer"), "{text}");
    let later = cluster.json(1, &["status"])["map_age_ms"].as_u64().expect("still");
    assert!(later > age, "it grows older: {age}, {later}");

    // A daemon that starts without a majority reports no map age.
    cluster.kill(1);
    cluster.spawn(1);
    until("it answers", LIMIT, || cluster.try_json(1, &["status"]).is_some());
    let status = cluster.json(1, &["status"]);
    assert_eq!((&status["control_quorum"], &status["map_age_ms"]), (&false.into(), &serde_json::Value::Null));

    cluster.signal(3, Signal::Cont);
    cluster.start_host(2);
    cluster.wait_healthy();
    wait_unreachable(&cluster, &[]);
}

#[test]
fn five_hosts_lose_the_control_quorum_and_a_segment_with_its_own_quorum_never_stops() {
    let mut options = Options::new(5);
    options.copies = Some(3);
    let mut cluster = Cluster::with(options);
    let (copies, _) = cluster.copies();
    let owner = cluster.owner(0);

    // Kill both hosts without a copy, and one replica. The control plane loses its quorum, but two of three
    // copies survive.
    let replica = copies.iter().copied().find(|n| *n != owner).expect("three copies");
    let gone: Vec<usize> = (1..=5).filter(|n| !copies.contains(n)).chain([replica]).collect();
    assert_eq!(gone.len(), 3);

    let writer = Writer::start(WritePlan::through(&cluster, owner));
    writer.wait_more(500, LIMIT);

    let moment = std::time::Instant::now();
    gone.iter().for_each(|n| cluster.kill(*n));
    until("the control quorum is lost", LIMIT, || {
        cluster.json(owner, &["status"])["control_quorum"] == false
    });

    // Keep writing until the owner has tried to remove the dead copy from the in-sync set S. Without a
    // quorum, the control plane cannot commit the removal. I/O must continue anyway.
    while moment.elapsed() < PAST_REMOVAL_TIMEOUT {
        writer.wait_more(200, LIMIT);
    }

    let status = cluster.json(owner, &["status"]);
    let report = writer.stop();
    let stall = report.longest_wait_since(moment);
    println!("{:.0} I/Os a second outside of the longest stall", report.rate_excluding_stall());
    record_measurement("longest stall while the control quorum is lost", stall, GOAL);
    report.assert_intact(&cluster, &[owner]);
    assert_in_time(numbers(&status["unreachable_hosts"]) == sorted(&gone), format!("{status:#}"));

    // Restarting the hosts restores the majority, and the cluster recovers.
    gone.iter().for_each(|n| cluster.spawn(*n));
    gone.iter().for_each(|n| cluster.wait_responsive(*n));
    cluster.wait_healthy();
    report.verify(cluster.address(replica));
    cluster.assert_copies_equal();
}
