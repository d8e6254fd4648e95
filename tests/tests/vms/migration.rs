//! Tests live migration with real guests that continuously write and verify their disks.

use holdfast_tests::cluster::Cluster;
use holdfast_tests::process::{ChildGuard, Signal, binary};
use holdfast_tests::record::{self, fail_run};
use holdfast_tests::vms::{GuestHeartbeat, HeartbeatReader};
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{until, wait_for};
use serde_json::Value;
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

/// `pulse` reads the heartbeat that the guest writes to its disk. Its generation would change if the guest booted again.
/// The VM moves on request, then for a maintenance, and then back.
#[test]
fn a_vm_migrates_and_its_guest_does_not_notice() {
    let cluster = Cluster::start(3);
    cluster.add_image();
    cluster.run_vm("web", &[]);
    let home = cluster.wait_vm_runs("web", None);
    let mut pulse = HeartbeatReader::connect(&cluster, home % 3 + 1, "web");
    let before = pulse.wait_newer_than(0);
    let other = home % 3 + 1;

    // At this rate, the memory would take an hour. A new limit must reach a migration in progress.
    assert!(cluster.cli(1, &["cluster", "set", "--migration-rate", "100K"]).contains("100 Kbit/s"));
    assert_eq!(cluster.json(home, &["cluster", "show"])["migration_rate"], 100_000);
    let mut migrates = migrate(&cluster, home, other);
    until("its memory is on its way", LIMIT, || sends_memory(&cluster, home));
    wait_progress(&mut pulse);
    assert_eq!(cluster.vm("web")["host"], home);

    cluster.cli(1, &["cluster", "set", "--migration-rate", "auto"]);
    assert!(wait_for("the migration ends", LIMIT, || migrates.0.try_wait().unwrap()).success());
    assert_eq!(cluster.wait_vm_runs("web", None), other);
    let after = wait_progress(&mut pulse);
    assert_eq!(after.generation, before.generation, "it did not boot");
    until("the old process is gone", LIMIT, || cluster.vm_pids(home).is_empty());

    // The first number in the event's reason is the guest's pause in milliseconds.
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
    assert!(cluster.cli(1, &["host", "maintenance", "on", &other.to_string(), "--dry-run"]).contains("web"));
    cluster.cli(1, &["host", "maintenance", "on", &other.to_string()]);
    let third = cluster.wait_vm_runs("web", Some(other));
    let after = wait_progress(&mut pulse);
    assert_eq!(after.generation, before.generation, "it did not boot");

    let refused = cluster.refused(1, &["vm", "migrate", "web", "--to", &other.to_string()]);
    assert!(refused.contains("it is in maintenance"), "{refused}");

    cluster.cli(1, &["host", "maintenance", "off", &other.to_string()]);
    cluster.cli(1, &["vm", "migrate", "web", "--to", &other.to_string()]);
    wait_progress(&mut pulse);
    assert_ne!(third, other);
}

/// Kills QEMU or the daemon on the source or the target during a migration. The guest must continue or reboot
/// from its disk. There must be no second instance and no leftover process.
#[test]
fn any_crash_during_a_migration_leaves_one_guest_with_a_correct_disk() {
    let mut cluster = Cluster::start(3);
    cluster.add_image();
    cluster.run_vm("web", &[]);
    let mut home = cluster.wait_vm_runs("web", None);
    HeartbeatReader::connect(&cluster, home, "web").wait_newer_than(0);

    for (is_source, is_daemon) in [(false, true), (true, true), (false, false), (true, false)] {
        let side = if is_source { "source" } else { "target" };
        let process = if is_daemon { "daemon" } else { "QEMU" };
        let began = Instant::now();
        let mut migrates = wait_for("a migration that is held before its end", LIMIT, || {
            home = wait_one_process(&cluster);
            hold_migration(&cluster, home)
        });

        let other = home % 3 + 1;
        let third = (home + 1) % 3 + 1;
        let host = if is_source { home } else { other };
        if is_daemon {
            cluster.kill(host);
        } else {
            cluster.signal_vms(host, Signal::Kill);
        }

        // The target's QEMU was suspended to hold the migration. Resume it before a killed daemon returns.
        cluster.signal_vms(other, Signal::Cont);
        if is_daemon {
            cluster.start_host(host);
        }

        // The migration may still succeed, if little of the memory was left to send.
        let has_moved = migrates.0.wait().expect("it is our child").success();
        wait_one_process(&cluster);
        wait_progress(&mut HeartbeatReader::connect(&cluster, third, "web"));
        let moved = if has_moved { "it had moved" } else { "it had not moved" };
        println!("the {side}'s {process} dies: {moved}, all is well after {:.1?}", began.elapsed());
    }
}

/// Waits until the VM runs and has no other process. Returns its host.
fn wait_one_process(cluster: &Cluster) -> usize {
    wait_for("one process is left, and runs", LIMIT, || {
        let vm = cluster.vm("web");
        let home = vm["host"].as_u64()? as usize;
        let is_alone = (1..=3).all(|n| cluster.vm_pids(n).len() == usize::from(n == home));
        (vm["state"] == "running" && is_alone).then_some(home)
    })
}

/// Starts a migration to the host after `home`, and freezes the target's QEMU while it receives memory. Returns
/// the running command, or `None` if the migration was refused or got too far.
fn hold_migration(cluster: &Cluster, home: usize) -> Option<ChildGuard> {
    let other = home % 3 + 1;
    let third = (home + 1) % 3 + 1;
    cluster.cli(home, &["cluster", "set", "--migration-rate", "10M"]);
    let mut migrates = migrate(cluster, third, other);
    let mut is_sending = false;
    until("its memory is on its way", LIMIT, || {
        is_sending = sends_memory(cluster, third);
        is_sending || migrates.0.try_wait().expect("it is our child").is_some()
    });
    cluster.signal_vms(other, Signal::Stop);
    cluster.cli(home, &["cluster", "set", "--migration-rate", "auto"]);
    let vm = cluster.vm("web");
    if is_sending && vm["host"] == home && vm["migration_target"] == other {
        return Some(migrates);
    }
    println!("the migration was not held: {vm}");
    cluster.signal_vms(other, Signal::Cont);
    migrates.0.wait().expect("it is our child");
    None
}

fn sends_memory(cluster: &Cluster, asked: usize) -> bool {
    let sends = |task: &Value| task["state"] == "running" && !task["progress"].is_null();
    cluster.json(asked, &["task", "ls"]).as_array().expect("a list").iter().any(sends)
}

/// Starts a migration to host `to` by sending the command to host `by`. Does not wait for completion.
fn migrate(cluster: &Cluster, by: usize, to: usize) -> ChildGuard {
    let arguments = ["vm", "migrate", "web", "--to", &to.to_string(), "--dir"];
    ChildGuard::spawn_quiet(Command::new(binary()).args(arguments).arg(cluster.dir(by)))
}
