//! Tests live migration with real guests that continuously write and verify their disks.

use holdfast_tests::cluster::Cluster;
use holdfast_tests::process::{ChildGuard, Signal, binary};
use holdfast_tests::record::{self, fail_run};
use holdfast_tests::until;
use holdfast_tests::vms::{GuestHeartbeat, HeartbeatReader};
use holdfast_tests::wait::LIMIT;
use std::process::Command;
use std::time::{Duration, Instant};

/// Goal for the guest's downtime during a migration.
const DOWNTIME_GOAL: Duration = Duration::from_millis(300);

/// Waits until the guest has written more heartbeats and returns the latest. Fails the run if the guest
/// reports corrupt blocks. Callers can compare the heartbeat's `generation` with an earlier one to detect a
/// reboot.
fn wait_progress(pulse: &mut HeartbeatReader) -> GuestHeartbeat {
    let since = pulse.latest().expect("it wrote before");
    let mut last = since.clone();
    until("the guest goes on writing", LIMIT, || {
        last = pulse.latest().expect("it wrote before");
        last.count > since.count + 2
    });
    if last.corrupt_blocks > 0 {
        fail_run(format!("a guest found a wrong disk after {since:?}: {last:?}"));
    }
    last
}

#[test]
fn a_machine_moves_and_its_guest_does_not_notice() {
    let cluster = Cluster::start(3);
    cluster.add_image();
    cluster.run_vm("web", &[]);
    let home = cluster.wait_vm_runs("web", None);
    let mut pulse = HeartbeatReader::connect(&cluster, home % 3 + 1, "web");
    let before = pulse.wait_newer_than(0);
    let other = home % 3 + 1;
    cluster.cli(home, &["vm", "migrate", "web", "--to", &other.to_string()]);
    assert_eq!(cluster.wait_vm_runs("web", None), other);
    let after = wait_progress(&mut pulse);
    assert_eq!(after.generation, before.generation, "it did not boot");
    until("the old process is gone", LIMIT, || cluster.vm_pids(home).is_empty());
    let events = cluster.json(home, &["events", "--recorded-by", &home.to_string()]);
    let moved = events.as_array().expect("a list").iter().find(|e| e["kind"] == "vm-migrated");
    let why = moved.expect("the host tells of it")["reason"].as_str().expect("a text").to_owned();
    let still = why.split(' ').find_map(|word| word.parse().ok()).expect("milliseconds");
    record::record_measurement(
        "a machine that moves stands still for",
        Duration::from_millis(still),
        DOWNTIME_GOAL,
    );

    // A host in maintenance is evacuated and accepts no VMs.
    assert!(cluster.cli(1, &["node", "maintenance", "on", &other.to_string(), "--dry-run"]).contains("web"));
    cluster.cli(1, &["node", "maintenance", "on", &other.to_string()]);
    let third = cluster.wait_vm_runs("web", Some(other));
    let after = wait_progress(&mut pulse);
    assert_eq!(after.generation, before.generation, "it did not boot");
    let refused = cluster.refused(1, &["vm", "migrate", "web", "--to", &other.to_string()]);
    assert!(refused.contains("it is in maintenance"), "{refused}");
    cluster.cli(1, &["node", "maintenance", "off", &other.to_string()]);
    cluster.cli(1, &["vm", "migrate", "web", "--to", &other.to_string()]);
    wait_progress(&mut pulse);
    assert_ne!(third, other);
}

/// Kills QEMU or the daemon on the source or the target during a migration. The guest must continue or reboot
/// from its disk. There must be no second instance and no leftover process.
#[test]
fn whatever_dies_in_a_migration_one_guest_is_left_and_its_disk_is_right() {
    let mut cluster = Cluster::start(3);
    cluster.add_image();
    cluster.run_vm("web", &[]);
    let mut home = cluster.wait_vm_runs("web", None);
    HeartbeatReader::connect(&cluster, home, "web").wait_newer_than(0);
    for (dies, is_source, is_daemon) in [
        ("the target's daemon", false, true),
        ("the source's daemon", true, true),
        ("the target", false, false),
        ("the source", true, false),
    ] {
        let (other, third) = (home % 3 + 1, (home + 1) % 3 + 1);
        let node = if is_source { home } else { other };
        let began = Instant::now();
        let mut migrates = migrate(&cluster, third, other);
        until("its memory is on its way", LIMIT, || {
            let tasks = cluster.json(third, &["task", "ls"]);
            let is_sent = tasks.as_array().expect("a list").iter().any(|t| !t["progress"].is_null());
            is_sent || migrates.0.try_wait().expect("it is our child").is_some()
        });
        match is_daemon {
            true => {
                cluster.kill(node);
                cluster.start_node(node);
            }
            false => cluster.signal_vms(node, Signal::Kill),
        }
        // The migration may succeed or fail, depending on timing.
        let has_moved = migrates.0.wait().expect("it is our child").success();
        until("one process is left, and runs", LIMIT, || {
            let vm = cluster.vm("web");
            home = vm["node"].as_u64().unwrap_or_default() as usize;
            vm["state"] == "running" && (1..=3).all(|n| cluster.vm_pids(n).len() == usize::from(n == home))
        });
        wait_progress(&mut HeartbeatReader::connect(&cluster, third, "web"));
        let moved = if has_moved { "it had moved" } else { "it had not moved" };
        println!("{dies} dies: {moved}, all is well after {:.1?}", began.elapsed());
    }
}

/// Starts a migration to node `to` by sending the command to node `by`. Does not wait for completion.
fn migrate(cluster: &Cluster, by: usize, to: usize) -> ChildGuard {
    let arguments = ["vm", "migrate", "web", "--to", &to.to_string(), "--dir"];
    ChildGuard::spawn_quiet(Command::new(binary()).args(arguments).arg(cluster.dir(by)))
}
