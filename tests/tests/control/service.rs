//! Tests daemons that send heartbeats but do not serve.

use holdfast_tests::cluster::{Cluster, VOLUME};
use holdfast_tests::nbd::Client;
use holdfast_tests::process::{ChildGuard, thread_named};
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{record_measurement, until};
use std::process::Command;
use std::time::{Duration, Instant};

/// Holds the first thread of this name with ptrace, until the result is dropped.
fn hold_thread(pid: u32, name: &str) -> ChildGuard {
    const SEIZE_AND_INTERRUPT: &str = "import ctypes, signal, sys\n\
        for request in 0x4206, 0x4207: assert ctypes.CDLL(None).ptrace(request, int(sys.argv[1]), None, None) == 0\n\
        signal.pause()";
    let mut python = Command::new("python3");
    ChildGuard(
        python
            .args(["-c", SEIZE_AND_INTERRUPT])
            .arg(thread_named(pid, name).to_string())
            .spawn()
            .expect("it runs"),
    )
}

fn fail_over_from_stuck_thread(thread: &str, name: &str) {
    let cluster = Cluster::start(3);
    let stuck = cluster.leader();
    let other = stuck % 3 + 1;
    let held = hold_thread(cluster.pid(stuck), name);
    let began = Instant::now();
    let hosts = || cluster.json(other, &["host", "ls"]);
    until("the host counts as down", LIMIT, || hosts()[stuck - 1]["state"] == "down");
    Client::connect(cluster.address(other), VOLUME, LIMIT)
        .and_then(|mut it| it.write(0, &[1; 4096]))
        .expect("a write");
    record_measurement(format!("takeover from a stuck {thread}"), began.elapsed(), Duration::from_secs(15));
    cluster.wait_alarm(other, "host-stuck", &format!("the {thread}"));
    cluster.wait_diagnosed(other, &[&format!("host-{stuck}"), &format!("the {thread}")]);
    drop(held);
    cluster.wait_healthy();
}

#[test]
fn a_leader_with_a_stuck_data_thread_is_failed_over_until_it_continues() {
    fail_over_from_stuck_thread("data thread", "data-0");
}

#[test]
fn a_leader_with_a_stuck_control_thread_is_failed_over_until_it_continues() {
    fail_over_from_stuck_thread("control thread", "holdfast");
}

#[test]
fn a_leader_with_a_stuck_lease_thread_is_failed_over_until_it_continues() {
    fail_over_from_stuck_thread("thread that renews the leases", "leases");
}
