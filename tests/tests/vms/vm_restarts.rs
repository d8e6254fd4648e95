//! Tests when a real guest gets a new QEMU process, and when it must keep the one that it has.

use holdfast_tests::cluster::Cluster;
use holdfast_tests::process::Signal;
use holdfast_tests::vms::{Console, HeartbeatReader};
use holdfast_tests::wait::{LIMIT, holds_within};
use holdfast_tests::{fail_run, run, succeed, until, wait_for};
use std::time::{Duration, Instant};

/// Time after which the VMs of a failed host restart elsewhere.
const TAKEOVER_AFTER: Duration = Duration::from_secs(10);
/// Time after which the VMs of a deliberately stopped daemon restart elsewhere.
const RESTART_WITHIN: Duration = Duration::from_secs(60);
/// Upper limit of a guest's heartbeats per second.
const BEATS_PER_SECOND: u64 = 10;

/// Stops a daemon as an upgrade does, and waits until the other hosts have recorded the planned stop.
fn stop_daemon(cluster: &mut Cluster, host: usize) {
    cluster.signal(host, Signal::Term);
    cluster.wait_exit(host);
    until("the host counts as stopped on request", LIMIT, || {
        let status = cluster.query_any(&["status"]);
        status["problems"].to_string().contains("is stopped on request")
    });
}

/// A slow machine can only delay the failover, so the check for its earliest time holds under any load.
#[test]
fn a_deliberately_stopped_daemon_keeps_its_guests_for_60_seconds() {
    let mut cluster = Cluster::start(3);
    cluster.add_image();
    cluster.run_vm("web", &[]);
    let home = cluster.wait_vm_runs("web", None);
    let mut pulse = HeartbeatReader::connect(&cluster, home % 3 + 1, "web");
    pulse.wait_newer_than(0);
    let process = cluster.vm_pids(home);

    // Also fails the test if the VM has moved too early.
    let has_moved = |cluster: &Cluster, stopped: Instant| {
        let is_elsewhere = cluster.vm("web")["host"] != home;
        if is_elsewhere && stopped.elapsed() < RESTART_WITHIN {
            fail_run(format!("a VM left its host {:?} after a planned stop", stopped.elapsed()));
        }
        is_elsewhere
    };

    let stopped = Instant::now();
    stop_daemon(&mut cluster, home);
    holds_within(TAKEOVER_AFTER * 2, || has_moved(&cluster, stopped));
    assert!(cluster.has_running_qemu(home), "an upgrade freezes no guest");

    let last = pulse.latest().expect("it wrote before");
    cluster.start_host(home);
    pulse.wait_more(&last, BEATS_PER_SECOND);
    if cluster.vm_pids(home) != process {
        fail_run("a VM got a new process when its daemon returned");
    }

    // The 60 s until the failover start again with the second stop.
    cluster.wait_healthy();
    let stopped = Instant::now();
    stop_daemon(&mut cluster, home);
    until("the VM fails over", LIMIT, || has_moved(&cluster, stopped));
    assert!(!cluster.has_running_qemu(home), "the old guest runs beside its successor");
    cluster.wait_vm_runs("web", Some(home));
}

#[test]
fn without_a_majority_a_guest_keeps_running_and_none_is_started() {
    let mut cluster = Cluster::start(3);
    cluster.add_image();
    // The VM starts on the host with the only copy of its disk, so its I/O needs no other host.
    cluster.run_vm("web", &["--copies", "1"]);
    cluster.create_vm("spare", &["--copies", "1"]);
    let home = cluster.wait_vm_runs("web", None);
    let mut pulse = HeartbeatReader::connect(&cluster, home, "web");
    pulse.wait_newer_than(0);

    until("the VM's host has and owns its disk", LIMIT, || {
        let segment = &cluster.query_any(&["volume", "show", "web"])["segments"][0];
        segment["owner"] == home && segment["copies"][0]["host"] == home
    });

    let others: Vec<usize> = (1..=3).filter(|host| *host != home).collect();
    others.iter().for_each(|host| cluster.kill(*host));
    until("the majority is lost", LIMIT, || cluster.query_any(&["status"])["control_quorum"] == false);

    let process = cluster.vm_pids(home);
    let last = pulse.latest().expect("it wrote before");
    if cluster.try_cli(home, &["vm", "start", "spare"]).is_ok() {
        fail_run("`vm start` succeeded without a majority");
    }
    // An isolated host that pauses its guests does so within this many heartbeats.
    pulse.wait_more(&last, TAKEOVER_AFTER.as_secs() * BEATS_PER_SECOND);
    if cluster.vm_pids(home) != process {
        fail_run("a VM was started without a majority");
    }

    cluster.signal_vms(home, Signal::Kill);
    if holds_within(TAKEOVER_AFTER, || cluster.vm_pids(home).iter().any(|pid| !process.contains(pid))) {
        fail_run("a crashed VM was restarted without a majority");
    }

    cluster.start_host(others[0]);
    until("the majority restarts the crashed VM", LIMIT, || {
        let vm = cluster.vm("web");
        vm["state"] == "running" && vm["generation"].as_u64() > Some(last.generation)
    });
}

#[test]
fn a_guest_keeps_its_process_and_its_disk_through_a_reboot_and_is_restarted_after_a_panic() {
    let cluster = Cluster::start(1);
    cluster.add_image();
    cluster.run_vm("web", &[]);
    let mut pulse = HeartbeatReader::connect(&cluster, 1, "web");
    let generation = pulse.wait_newer_than(0).generation;
    let before = cluster.vm("web");
    let process = cluster.vm_pids(1);

    let mut console = Console::open(&cluster, 1, "web");
    console.type_text("reboot -f\n");
    console.wait_for("web, generation");
    console.wait_for("web # ");

    let after = cluster.vm("web");
    let has_new_process = cluster.vm_pids(1) != process;
    let was_restarted = after["generation"] != before["generation"] || after["ended"] != before["ended"];
    if has_new_process || was_restarted {
        fail_run(format!("the reboot of a guest changed its VM from {before} to {after}"));
    }
    let last = pulse.latest().expect("it wrote before");
    pulse.wait_more(&last, BEATS_PER_SECOND);

    // Other clients can read the disk of a running VM, but cannot write to it.
    let urls = [cluster.nbd(1), cluster.iscsi(1)].map(|url| url.replace("demo", "web"));
    let write = |url: &str| run("qemu-io", &["-f", "raw", "-c", "write 1M 4k", url]);
    for url in &urls {
        succeed("qemu-io", &["-r", "-f", "raw", "-c", "read 1M 4k", url]);
        if write(url).is_ok() {
            fail_run(format!("a client wrote to the disk of a running VM through {url}"));
        }
    }

    console.type_text("echo c >/proc/sysrq-trigger\n");
    let restarted = wait_for("the VM runs in a new process", LIMIT, || {
        let is_new = |vm: &serde_json::Value| vm["generation"].as_u64() > Some(generation);
        Some(cluster.vm("web")).filter(|vm| vm["state"] == "running" && is_new(vm))
    });
    if restarted["ended"]["cause"] != "crashed" || restarted["ended"]["reason"] != "the guest kernel panicked"
    {
        fail_run(format!("a kernel panic was not reported as such: {restarted}"));
    }

    // The same writes succeed once the VM has stopped.
    cluster.cli(1, &["vm", "stop", "web"]);
    for url in &urls {
        until(&format!("{url} accepts writes"), LIMIT, || write(url).is_ok());
    }
}
