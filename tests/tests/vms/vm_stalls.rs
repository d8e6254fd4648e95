//! Tests real guests that make no progress although their process exists.

use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::process::Signal;
use holdfast_tests::vms::{Console, HeartbeatReader};
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{run, until};

fn has_alarm(cluster: &Cluster, code: &str) -> bool {
    let alarms = cluster.query_any(&["alarm", "ls"]);
    alarms.as_array().is_some_and(|all| all.iter().any(|alarm| alarm["code"] == code))
}

#[test]
fn a_qemu_that_hangs_is_reported_does_not_block_maintenance_and_can_be_reset() {
    let cluster = Cluster::start(2);
    cluster.add_image();
    cluster.run_vm("web", &[]);
    let home = cluster.wait_vm_runs("web", None);
    let mut pulse = HeartbeatReader::connect(&cluster, home, "web");
    let generation = pulse.wait_newer_than(0).generation;

    cluster.signal_vms(home, Signal::Stop);
    let said = cluster.cli(1, &["vm", "disk", "add", "web", "--size", "16M"]);
    assert!(said.contains("attaching (once"), "{said}");

    // The command returns when the migration has failed.
    let said = cluster.cli(1, &["host", "maintenance", "on", &home.to_string()]);
    assert!(said.contains("cannot migrate and stay on it"), "{said}");
    until("an alarm is raised", LIMIT, || has_alarm(&cluster, "vm-unresponsive"));
    let vm = cluster.vm("web");
    assert!(vm["state"] == "unknown" && vm["reason"].to_string().contains("holdfast vm reset web"), "{vm}");
    assert!(cluster.refused(1, &["vm", "migrate", "web"]).contains("its QEMU does not answer"));
    let said = cluster.refused(1, &["vm", "set", "web", "--cdrom", "tiny"]);
    assert!(said.contains("not in effect yet"), "{said}");

    let said = cluster.cli(1, &["vm", "reset", "web"]);
    assert!(!said.contains("does not answer"), "{said}");
    cluster.wait_vm_runs("web", Some(home));
    pulse.wait_newer_than(generation);
    assert!(cluster.vm_pids(home).is_empty());
}

#[test]
fn a_guest_that_a_full_disk_has_paused_raises_an_alarm_and_continues_by_itself() {
    let cluster = Cluster::start(1);
    cluster.add_image();
    cluster.run_vm("web", &["--disk", "256M", "--full-copy"]);
    let mut pulse = HeartbeatReader::connect(&cluster, 1, "web");
    pulse.wait_newer_than(0);

    // The guest verifies blocks all over its first disk, so the test writes to a second one.
    cluster.cli(1, &["vm", "disk", "add", "web", "--size", "128M"]);
    let mut console = Console::open(&cluster, 1, "web");
    console.type_text("until [ -b /dev/vdb ]; do sleep 0.1; done; echo \"is\" attached\n");
    console.wait_for("is attached");

    let uri = format!("--uri={}", cluster.nbd(1));
    let filled = run("fio", &["--name=fill", "--ioengine=nbd", &uri, "--rw=write", "--bs=1M", "--iodepth=4"]);
    assert!(filled.is_err(), "the volume is larger than the free space");

    // A disk that has refused a write can regain tens of MiB when its writeback ends, so the guest writes far more.
    console.type_text("head -c 4194304 /dev/urandom >/tmp/r; for i in $(seq 32); do cat /tmp/r; done | ");
    console.type_text("dd of=/dev/vdb bs=1M conv=fsync && echo \"has\" written\n");
    until("the guest is paused, and an alarm tells", LIMIT, || {
        cluster.vm("web")["state"] == "paused" && has_alarm(&cluster, "vm-paused")
    });

    let last = pulse.latest().expect("it wrote before");
    cluster.cli(1, &["volume", "rm", VOLUME, "--yes", "--now", "--force"]);
    console.wait_for("has written");
    pulse.wait_more(&last, 10);
    until("the problem has ended", LIMIT, || {
        !cluster.query_any(&["status"])["problems"].to_string().contains("vm-paused")
    });
}

#[test]
fn a_guest_gets_an_error_for_a_lost_block_and_keeps_running() {
    let mut cluster = Cluster::with(Options { volume: "3G".into(), copies: Some(1), ..Options::new(3) });
    let lost = (0..3).find(|index| cluster.owner(*index) == 3).expect("host 3 has a segment");
    cluster.add_image();
    cluster.create_vm("web", &[]);
    cluster.cli(1, &["vm", "disk", "add", "web", "--volume", VOLUME]);

    cluster.kill(3);
    cluster.wait_down(1, 3);
    cluster.cli(1, &["host", "lost", "host-3", "--accept-loss", "--yes"]);
    cluster.cli(1, &["volume", "salvage", VOLUME, "--yes"]);

    cluster.cli(1, &["vm", "start", "web"]);
    let host = cluster.wait_vm_runs("web", None);
    HeartbeatReader::connect(&cluster, host, "web").wait_newer_than(0);
    let said = cluster.type_into(
        "web",
        host,
        &format!("dd if=/dev/vdb of=/dev/null bs=1M count=1 skip={}\n", lost << 10),
    );
    assert!(said.contains("Input/output error"), "{said}");
}

#[test]
fn the_last_host_shows_its_guest_as_frozen_and_says_why_once() {
    let mut cluster = Cluster::start(3);
    cluster.add_image();
    cluster.run_vm("web", &[]);
    let home = cluster.wait_vm_runs("web", None);
    let mut pulse = HeartbeatReader::connect(&cluster, home, "web");
    let before = pulse.wait_newer_than(0);
    let others: Vec<usize> = (1..=3).filter(|host| *host != home).collect();
    let earlier = cluster.events("vm-paused").len();
    others.iter().for_each(|host| cluster.kill(*host));
    until("the guest is shown as frozen", LIMIT, || cluster.vm("web")["state"] == "frozen");
    until("the status has lost its majority", LIMIT, || {
        cluster.query_any(&["status"])["control_quorum"] == false
    });
    let why = cluster.cli(home, &["why", "web"]);
    assert!(why.contains("had no majority") && !why.contains("was cut off from the others"), "{why}");
    assert_eq!(cluster.events("vm-paused").len(), earlier + 1);
    others.iter().for_each(|host| cluster.start_host(*host));
    pulse.wait_more(&before, 100);
}
