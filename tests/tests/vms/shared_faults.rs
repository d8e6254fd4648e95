//! Tests that a fault which the hosts share stops no guest, and that a guest which stands still is reported.

use holdfast_tests::cluster::{Cluster, Options};
use holdfast_tests::namespaces::{Cut, isolated, simulate_reboot};
use holdfast_tests::post::WebServer;
use holdfast_tests::preload::FlushFaults;
use holdfast_tests::process::Signal;
use holdfast_tests::wait::{LIMIT, assert_in_time, holds_within};
use holdfast_tests::{succeed, until};
use std::path::PathBuf;
use std::time::{Duration, Instant};

/// A time that exceeds the default takeover time, and so a lease.
const PAST_TAKEOVER: Duration = Duration::from_secs(13);

/// A boot sector that writes a counter to the next sector, up to five times a second. The BIOS spins while it waits for
/// the disk, so the timer's handler lets the guest run for only one tick in twenty.
const COUNTER: [&[u8]; 12] = [
    &[0xfa, 0x31, 0xc0, 0x8e, 0xd8, 0x8e, 0xc0], // ds = es = 0
    &[0xc7, 0x06, 0x20, 0x00, 0x30, 0x7c, 0xa3, 0x22, 0x00], // the timer's handler is at 0:7c30
    &[0xb0, 0x34, 0xe6, 0x43, 0xb0, 0x9c, 0xe6, 0x40, 0xb0, 0x2e, 0xe6, 0x40], // 100 ticks a second
    &[0xbb, 0x00, 0x7e],                         // bx = 7e00
    &[0xff, 0x07],                               // inc word [bx]
    &[0xb8, 0x01, 0x03, 0xb9, 0x02, 0x00, 0xba, 0x80, 0x00], // write 1 sector, number 2 of the first disk
    &[0xcd, 0x13],                               // int 13h
    &[0xfb, 0xf4, 0xeb, 0xef],                   // wait for a tick, and jump to the inc
    &[0x50, 0xb0, 0x20, 0xe6, 0x20],             // the handler: confirm the interrupt
    &[0x2e, 0x0f, 0xba, 0x2e, 0xfc, 0x7d, 0x00, 0x72, 0x0d], // set a flag, and return if it was set
    &[0xb0, 0x13, 0xfb, 0xf4, 0xfa, 0xfe, 0xc8, 0x75, 0xf9], // wait for 19 ticks
    &[0x2e, 0xa2, 0xfc, 0x7d, 0x58, 0xcf],       // clear the flag, and return
];

/// The VM `web`, with the host and the QEMU processes that it had after its boot.
struct Guest {
    home: usize,
    /// The other hosts of a cluster of three.
    others: [usize; 2],
    pids: Vec<String>,
}

impl Guest {
    fn boot(cluster: &Cluster, options: &str) -> Guest {
        cluster.add_boot_sector("counter", &COUNTER.concat());
        cluster.run(1, format!("vm run counter web --memory 128M {options}").trim());
        let home = cluster.wait_vm_runs("web", None);
        wait_for_writes(cluster, home);

        // A boot sector can write before the daemon's next round of leases, which is up to half a second away.
        let pids = cluster.vm_pids(home);
        until("the watchdog knows the guest", LIMIT, || pids.iter().any(|pid| is_watched(pid)));
        Guest { home, others: [home % 3 + 1, (home + 1) % 3 + 1], pids }
    }

    fn has_moved(&self, cluster: &Cluster) -> bool {
        cluster.try_json(self.others[0], &["vm", "show", "web"]).is_some_and(|vm| vm["host"] != self.home)
    }

    fn assert_continues(&self, cluster: &Cluster) {
        wait_for_writes(cluster, self.home);
        assert_eq!(cluster.vm_pids(self.home), self.pids, "the guest was restarted");
        assert!(!self.has_moved(cluster));
    }
}

/// Returns true if a watchdog holds a descriptor of this process (proc_pid_fdinfo(5)).
fn is_watched(pid: &str) -> bool {
    let entries = |folder: PathBuf| folder.read_dir().into_iter().flatten().flatten().map(|it| it.path());
    let text = |file: PathBuf| std::fs::read_to_string(file).unwrap_or_default();

    let watchdogs = entries("/proc".into()).filter(|process| text(process.join("comm")) == "hf-watchdog\n");
    let mut descriptors = watchdogs.flat_map(|process| entries(process.join("fdinfo"))).map(text);
    descriptors.any(|info| info.contains(&format!("\nPid:\t{pid}\n")))
}

fn wait_for_writes(cluster: &Cluster, host: usize) {
    let mut disk = cluster.open(host, "web");
    let mut counter = || disk.read(512, 512).expect("a read");
    let before = counter();
    until("the guest writes", LIMIT, || counter() != before);
}

fn wait_for_majority(cluster: &Cluster, host: usize, is_there: bool) {
    until("the majority changes", LIMIT, || cluster.json(host, &["status"])["control_quorum"] == is_there);
}

fn stop_daemon(cluster: &mut Cluster, host: usize) {
    cluster.signal(host, Signal::Term);
    cluster.wait_exit(host);
}

#[test]
fn a_guest_outlasts_a_switch_whose_port_returns_late_and_is_shown_as_frozen_meanwhile() {
    isolated(|| {
        let cluster = Cluster::with(Options { namespaces: true, ..Options::new(3) });
        let guest @ Guest { home, others: [second, third], .. } = Guest::boot(&cluster, "");

        let began = Instant::now();
        cluster.namespaces().cut(home, &guest.others, Cut::All);
        cluster.wait_down(second, home);
        cluster.namespaces().cut(second, &[third], Cut::All);
        assert_in_time(
            began.elapsed() < Duration::from_secs(10),
            "the switch failed within the takeover time",
        );

        until("the freeze and the waiting requests are shown", LIMIT, || {
            let problems = cluster.json(home, &["status"])["problems"].to_string();
            problems.contains("vm-frozen") && problems.contains("io-waiting")
        });
        assert_eq!(cluster.json(home, &["vm", "show", "web"])["state"], "frozen");
        cluster.wait_diagnosed(home, &["became unreachable", "The same happened to", "Effect:"]);

        cluster.namespaces().heal(second);
        wait_for_majority(&cluster, second, true);
        assert!(!holds_within(PAST_TAKEOVER, || guest.has_moved(&cluster)));
        cluster.namespaces().heal(home);
        guest.assert_continues(&cluster);
        cluster.wait_diagnosed(home, &["was cut off from the others", "The same happened to"]);
    });
}

#[test]
fn a_guest_outlasts_the_stop_of_all_daemons_although_its_own_starts_last() {
    let mut cluster = Cluster::start(3);
    let guest @ Guest { home, others, .. } = Guest::boot(&cluster, "");
    others.into_iter().chain([home]).for_each(|host| stop_daemon(&mut cluster, host));
    others.into_iter().for_each(|host| cluster.start_host(host));
    cluster.wait_down(others[0], home);
    assert!(!holds_within(PAST_TAKEOVER, || guest.has_moved(&cluster)));
    cluster.start_host(home);
    guest.assert_continues(&cluster);
    cluster.wait_event("vm-frozen", "web", "");
}

#[test]
fn a_guest_outlasts_a_rolling_restart_with_flushes_of_1500_ms() {
    let folder = tempfile::tempdir().expect("a folder");
    let (flushes, environment) = FlushFaults::new(folder.path());
    let mut cluster = Cluster::with(Options { environment, ..Options::new(3) });
    let guest = Guest::boot(&cluster, "");
    flushes.slow_down_all(Duration::from_millis(1500));
    for host in 1..=3 {
        stop_daemon(&mut cluster, host);
        cluster.start_host(host);
        wait_for_writes(&cluster, host);
    }
    guest.assert_continues(&cluster);
}

#[test]
fn a_vm_returns_after_three_power_cuts_and_prefers_a_host_without_quarantine() {
    isolated(|| {
        let mut cluster = Cluster::start(3);
        Guest::boot(&cluster, "");

        for _ in 0..3 {
            cluster.kill_all();
            (1..=3).for_each(|host| cluster.signal_vms(host, Signal::Kill));
            simulate_reboot(cluster.folder());
            (1..=3).for_each(|host| cluster.start_host(host));
            wait_for_writes(&cluster, 1);
            cluster.wait_healthy();
        }

        until("all hosts are quarantined", LIMIT, || {
            cluster.run(1, "host ls").matches("quarantined").count() == 3
        });
        assert_eq!(cluster.vm("web")["ended"]["cause"], "lost");
        cluster.wait_diagnosed(1, &["was reset or lost power", "host-1", "host-2", "host-3"]);

        let spared = cluster.wait_vm_runs("web", None) % 3 + 1;
        for line in [&format!("host end-quarantine {spared}"), "vm stop web", "vm start web"] {
            cluster.run(1, line);
        }
        assert_eq!(cluster.wait_vm_runs("web", None), spared);
    });
}

#[test]
fn a_guest_of_two_hosts_is_frozen_only_once_a_third_has_joined() {
    let mut cluster = Cluster::start(2);
    let guest @ Guest { home, .. } = Guest::boot(&cluster, "");
    let watchdog = succeed("pgrep", &["-f", &format!("[w]atchdog {}/", cluster.dir(home).display())]);
    let status = std::fs::read_to_string(format!("/proc/{}/status", watchdog.trim())).expect("it runs");
    assert!(status.lines().any(|line| line.starts_with("VmLck:") && !line.ends_with(" 0 kB")), "{status}");
    cluster.kill_all();
    cluster.start_host(home);
    assert!(!holds_within(PAST_TAKEOVER, || !cluster.has_running_qemu(home)));
    cluster.start_host(3 - home);
    cluster.wait_healthy();
    cluster.add_host("1G", None);
    cluster.wait_healthy();
    guest.assert_continues(&cluster);
    cluster.kill(home);
    until("the guest is frozen", LIMIT, || !cluster.has_running_qemu(home));
}

#[test]
fn a_guest_without_ha_is_not_frozen_and_leaves_its_absent_host_only_on_an_operators_word() {
    let mut cluster = Cluster::start(3);
    let guest @ Guest { home, others: [other, _], .. } = Guest::boot(&cluster, "--no-ha");
    assert!(cluster.refused(other, &["host", "confirm-off", &home.to_string(), "--yes"]).contains("answers"));
    cluster.kill(home);
    cluster.wait_down(other, home);
    cluster.run(other, "vm set web --ha");
    cluster.wait_alarm(other, "failover-unconfirmed", "holdfast host confirm-off");
    assert!(cluster.has_running_qemu(home) && !guest.has_moved(&cluster));
    assert!(cluster.run(other, "status").contains("!! virtual machine web is waiting"));
    assert!(cluster.refused(other, &["vm", "migrate", "web"]).contains("where it ran, does not answer"));
    cluster.signal_vms(home, Signal::Kill);
    cluster.run(other, &format!("host confirm-off {home} --yes"));
    wait_for_writes(&cluster, other);
}

#[test]
fn a_host_that_has_missed_a_shorter_takeover_time_keeps_the_longer_one() {
    let mut cluster = Cluster::start(3);
    cluster.run(1, "ha set --takeover 30s");
    let guest @ Guest { home, others: [other, _], .. } = Guest::boot(&cluster, "");
    let began = Instant::now();
    cluster.kill(home);
    cluster.wait_down(other, home);
    cluster.run(other, "ha set --takeover 10s");
    until("the guest is frozen", LIMIT, || !cluster.has_running_qemu(home));
    assert!(began.elapsed() > PAST_TAKEOVER);
    until("the VM fails over", LIMIT, || guest.has_moved(&cluster));
    assert!(began.elapsed() >= Duration::from_secs(30));
}

#[test]
fn blocked_writes_behind_a_planned_stop_are_sent_and_so_is_a_start_without_a_majority() {
    let mut cluster = Cluster::with(Options { copies: Some(1), ..Options::new(3) });
    let web = WebServer::start(cluster.address(1));
    let holder = cluster.owner(0);
    cluster.run(1, &format!("alarm target add pager --webhook {}", web.url()));
    let wait_for_post = |code| until(code, LIMIT, || web.posts().iter().any(|post| post.body.contains(code)));
    cluster.stop_host(holder);
    wait_for_post("writes-blocked");
    (1..=3).filter(|host| *host != holder).for_each(|host| cluster.kill(host));
    cluster.start_host(holder % 3 + 1);
    wait_for_post("no-quorum");
}
