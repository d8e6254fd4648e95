//! Tests when a real guest gets a new QEMU process, and when it must keep the one that it has.

use holdfast_tests::cluster::Cluster;
use holdfast_tests::vms::{Console, HeartbeatReader};
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{fail_run, run, succeed, until, wait_for};

/// Upper limit of a guest's heartbeats per second.
const BEATS_PER_SECOND: u64 = 10;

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
