//! Tests that an old guest is frozen before its successor starts, whatever happens to its daemon.

use holdfast_tests::cluster::{Cluster, Options};
use holdfast_tests::namespaces::{Cut, isolated};
use holdfast_tests::vms::HeartbeatReader;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{record_measurement, succeed, until};
use std::time::{Duration, Instant};

/// Boots the VM `web`. Returns its host and another one.
fn boot(cluster: &Cluster) -> (usize, usize) {
    cluster.add_image();
    cluster.run_vm("web", &[]);
    let home = cluster.wait_vm_runs("web", None);
    HeartbeatReader::connect(cluster, home, "web").wait_newer_than(0);
    (home, home % 3 + 1)
}

/// Returns true once the VM has left `home`, where no guest may run then.
fn has_failed_over(cluster: &Cluster, home: usize, asked: usize) -> bool {
    let has_moved = cluster.try_json(asked, &["vm", "show", "web"]).is_some_and(|vm| vm["host"] != home);
    assert!(!has_moved || !cluster.has_running_qemu(home), "the old guest runs beside its successor");
    has_moved
}

#[test]
fn a_daemon_in_a_crash_loop_loses_its_vm_and_an_alarm_says_why() {
    let mut cluster = Cluster::start(3);
    let (home, other) = boot(&cluster);
    let files = std::fs::read_dir(cluster.dir(home)).expect("a folder").flatten().map(|file| file.path());
    let lists = Vec::from_iter(files.filter(|path| path.to_string_lossy().contains("disks.json")));
    let whole = std::fs::read(cluster.dir(home).join("disks.json")).expect("the list of disks");
    lists.iter().for_each(|path| std::fs::write(path, "damaged").expect("written"));
    cluster.kill(home);
    let began = Instant::now();
    until("the VM fails over", LIMIT, || {
        cluster.spawn(home);
        cluster.wait_exit(home);
        has_failed_over(&cluster, home, other)
    });
    record_measurement("failover from a crash loop", began.elapsed(), Duration::from_secs(20));
    cluster.wait_alarm(other, "host-crashing", "exits after each start");
    cluster.wait_diagnosed(other, &[&format!("host-{home}"), "exits after each start"]);

    lists.iter().for_each(|path| std::fs::write(path, &whole).expect("written"));
    cluster.start_host(home);
    until("the host serves again", LIMIT, || {
        cluster.has_health("healthy") && cluster.vm_pids(home).is_empty()
    });
}

/// The watchdog freezes a guest whose daemon is dead. With HA disarmed, no successor starts, so the same process continues
/// when the daemon returns. With HA armed and the host isolated, the VM must fail over although its daemon restarts.
#[test]
fn a_guest_is_frozen_without_its_daemon_and_continues_unless_it_has_a_successor() {
    isolated(|| {
        let mut cluster = Cluster::with(Options { namespaces: true, ..Options::new(3) });
        let (home, other) = boot(&cluster);
        let process = cluster.vm_pids(home);
        let watchdog = format!("[w]atchdog {}/", cluster.dir(home).display());

        cluster.cli(other, &["ha", "disarm", "--for", "1h"]);
        cluster.kill(home);
        until("the guest is frozen", LIMIT, || !cluster.has_running_qemu(home));

        // A new watchdog must thaw what the old one has frozen.
        succeed("kill", &["-KILL", succeed("pgrep", &["-f", &watchdog]).trim()]);
        let mut pulse = HeartbeatReader::connect(&cluster, other, "web");
        let last = pulse.latest().expect("it wrote before");
        cluster.start_host(home);
        pulse.wait_more(&last, 10);
        assert_eq!(cluster.vm_pids(home), process);

        cluster.cli(other, &["ha", "arm"]);
        cluster.namespaces().cut(home, &[other, other % 3 + 1], Cut::All);
        let began = Instant::now();
        cluster.kill(home);
        cluster.spawn(home);
        until("the VM fails over", LIMIT, || has_failed_over(&cluster, home, other));
        record_measurement(
            "failover from a daemon that restarts while isolated",
            began.elapsed(),
            Duration::from_secs(15),
        );
    });
}
