//! Measures how VMs survive host, disk and network failures. Five hosts in separate network namespaces run
//! real guests that continuously write and verify their disks. The test prints the figures used in
//! docs/performance.md.

use holdfast_tests::cluster::{Cluster, Options};
use holdfast_tests::namespaces::{Cut, isolated};
use holdfast_tests::powered::FaultyDisks;
use holdfast_tests::process::Signal;
use holdfast_tests::record::fail_run;
use holdfast_tests::until;
use holdfast_tests::vms::HeartbeatReader;
use holdfast_tests::wait::LIMIT;
use std::cell::{Cell, RefCell};
use std::ops::RangeInclusive;
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

const HOSTS: RangeInclusive<usize> = 1..=5;
/// The VM whose downtime is measured. `OTHERS` run concurrently.
const WATCHED: &str = "web";
const OTHERS: [&str; 2] = ["mail", "db"];
/// Time for which a guest must keep writing to count as recovered.
const IN_SERVICE: Duration = Duration::from_secs(3);
/// Duration of a network fault.
const CUT_FOR: Duration = Duration::from_secs(30);
const FROZEN_FOR: Duration = Duration::from_secs(60);

/// A row of the result table.
struct Row {
    disaster: &'static str,
    without_service: Duration,
    moved: bool,
    /// The explanation given by `holdfast why`.
    explanation: String,
}

struct Fixture<'a> {
    cluster: Cluster,
    powered: &'a FaultyDisks,
    rows: Vec<Row>,
}

impl Fixture<'_> {
    fn home(&self) -> usize {
        self.cluster.wait_vm_runs(WATCHED, None)
    }

    /// Returns a host other than `than`. The test reads the guest's disk through it while `than` has a fault.
    fn other(&self, than: usize) -> usize {
        than % HOSTS.end() + 1
    }

    /// Waits until the guest has recovered and returns the longest gap between its writes since `harm`. Fails
    /// the run if the heartbeat goes backwards or reports corruption.
    fn measure_downtime(&self, by: usize, harm: Instant) -> Duration {
        let mut pulse = HeartbeatReader::connect(&self.cluster, by, WATCHED);
        let mut last = pulse.latest().expect("it wrote before");
        let mut rose_at = harm;
        let mut longest = Duration::ZERO;
        let mut serves_since = None;

        until("the machine is in service", LIMIT, || {
            let beat = pulse.latest().expect("it wrote before");
            if beat.count < last.count || beat.generation < last.generation || beat.corrupt_blocks > 0 {
                fail_run(format!("the guest's disk is not its own: {last:?}, then {beat:?}"));
            }

            let unchanged_for = rose_at.elapsed();
            if beat.count > last.count {
                longest = longest.max(unchanged_for);
                rose_at = Instant::now();
                serves_since.get_or_insert(rose_at);
            } else if unchanged_for > IN_SERVICE {
                serves_since = None;
            }

            last = beat;
            serves_since.is_some_and(|since: Instant| since.elapsed() > IN_SERVICE)
        });
        longest
    }

    /// Injects a fault on the watched VM's host, measures the downtime, and reverts the fault.
    fn disaster(
        &mut self,
        disaster: &'static str,
        harm: impl FnOnce(&mut Self, usize),
        make_good: impl FnOnce(&mut Self, usize),
    ) {
        let home = self.home();
        let by = self.other(home);
        let began = Instant::now();
        let since_ms = unix_ms();
        harm(self, home);
        let without_service = self.measure_downtime(by, began);
        make_good(self, home);
        self.cluster.wait_healthy();
        for vm in [&OTHERS[..], &[WATCHED]].concat() {
            until("every machine runs", LIMIT, || self.cluster.vm(vm)["state"] == "running");
        }
        // Check the guest's heartbeats again after the fault is reverted, in case an old QEMU process wakes
        // up and corrupts the disk.
        self.measure_downtime(by, Instant::now());
        for vm in OTHERS {
            let beat = HeartbeatReader::connect(&self.cluster, by, vm).latest().expect("it wrote before");
            if beat.corrupt_blocks > 0 {
                fail_run(format!("{vm} found a wrong disk after {disaster}: {beat:?}"));
            }
        }
        let said = self.why_headline(by, since_ms);
        println!("figure: {disaster}: {without_service:.1?} without service\n{said}");
        self.rows.push(Row { disaster, without_service, moved: self.home() != home, explanation: said });
    }

    /// Returns the headline of `holdfast why` for the watched VM, ignoring anything before `since_ms`.
    fn why_headline(&self, by: usize, since_ms: u64) -> String {
        let account = self.cluster.json(by, &["why", &format!("vm:{WATCHED}")]);
        let is_news = account["at_ms"].as_u64().is_some_and(|at| at >= since_ms);
        let headline = account["headline"].as_str().filter(|_| is_news);
        headline.unwrap_or("nothing happened to it").to_owned()
    }

    fn heal(&mut self) {
        HOSTS.for_each(|host| self.cluster.namespaces().heal(host));
    }
}

fn unix_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH);
    now.expect("it is after 1970").as_millis() as u64
}

fn others(host: usize) -> Vec<usize> {
    HOSTS.filter(|other| *other != host).collect()
}

#[test]
#[ignore = "takes a quarter of an hour: ./x test disasters"]
fn disasters() {
    isolated(|| {
        let powered = FaultyDisks::new();
        let options = Options { hosts: *HOSTS.end(), namespaces: true, ..powered.options() };
        let mut stage = Fixture { cluster: Cluster::with(options), powered: &powered, rows: Vec::new() };
        stage.cluster.add_image();
        for vm in [&[WATCHED], &OTHERS[..]].concat() {
            stage.cluster.run_vm(vm, &[]);
            HeartbeatReader::connect(&stage.cluster, 1, vm).wait_newer_than(0);
        }
        run_all(&mut stage);
        println!("\n| disaster | without service | runs on | `holdfast why` |\n| --- | --- | --- | --- |");
        for Row { disaster, without_service, moved, explanation: said } in &stage.rows {
            let place = if *moved { "another host" } else { "the same host" };
            println!("| {disaster} | {:.1} s | {place} | {said} |", without_service.as_secs_f64());
        }
    });
}

/// Runs each disaster against the watched VM. A disaster has a name, a closure that causes it, and a closure that reverts
/// it after the downtime was measured. Both get the fixture and `home`, the host on which the VM runs.
fn run_all(stage: &mut Fixture<'_>) {
    stage.disaster(
        "the daemon is killed, and starts again",
        |fixture, home| {
            fixture.cluster.kill(home);
            fixture.cluster.start_host(home);
        },
        |_, _| {},
    );

    stage.disaster(
        "the daemon is stopped, and starts again, as for an upgrade",
        |fixture, home| {
            fixture.cluster.signal(home, Signal::Term);
            fixture.cluster.wait_exit(home);
            fixture.cluster.start_host(home);
        },
        |_, _| {},
    );

    stage.disaster(
        "the host is cut from two of the others",
        |fixture, home| fixture.cluster.namespaces().cut(home, &others(home)[..2], Cut::All),
        |fixture, _| fixture.heal(),
    );

    let disk_host = 1;
    if stage.home() != disk_host {
        stage.cluster.cli(2, &["vm", "migrate", WATCHED, "--to", "1"]);
    }
    let powered = stage.powered;
    let hung = RefCell::default();
    stage.disaster(
        "the host's disk answers nothing",
        // The disk hangs for as long as `hung` holds the guard.
        |_, home| drop(hung.replace(Some(powered.hang(home)))),
        |_, _| drop(hung.take()),
    );

    stage.disaster(
        "QEMU is killed",
        |fixture, home| fixture.cluster.signal_vms(home, Signal::Kill),
        |_, _| {},
    );

    stage.disaster(
        "the host is dead",
        |fixture, home| fixture.cluster.cut_power(home),
        |fixture, home| fixture.cluster.start_host(home),
    );

    let frozen_at = Cell::new(Instant::now());
    stage.disaster(
        "the host stands still for 60 s",
        |fixture, home| {
            frozen_at.set(Instant::now());
            fixture.cluster.signal_vms(home, Signal::Stop);
            fixture.cluster.signal(home, Signal::Stop);
        },
        |fixture, home| {
            sleep(FROZEN_FOR.saturating_sub(frozen_at.get().elapsed()));
            fixture.cluster.signal(home, Signal::Cont);
            fixture.cluster.signal_vms(home, Signal::Cont);
        },
    );

    let cut_at = Cell::new(Instant::now());
    stage.disaster(
        "the host is cut from all others for 30 s",
        |fixture, home| {
            cut_at.set(Instant::now());
            fixture.cluster.namespaces().cut(home, &others(home), Cut::All);
        },
        |fixture, _| {
            sleep(CUT_FOR.saturating_sub(cut_at.get().elapsed()));
            fixture.heal();
        },
    );

    stage.disaster(
        "no host reaches another for 30 s",
        |fixture, _| {
            HOSTS.for_each(|host| fixture.cluster.namespaces().cut(host, &others(host), Cut::All));
            sleep(CUT_FOR);
            fixture.heal();
        },
        |_, _| {},
    );

    stage.disaster(
        "the power of all hosts fails",
        |fixture, _| {
            HOSTS.for_each(|host| fixture.cluster.signal_vms(host, Signal::Kill));
            fixture.cluster.kill_all();
            HOSTS.for_each(|host| fixture.cluster.spawn(host));
            HOSTS.for_each(|host| fixture.cluster.wait_responsive(host));
        },
        |_, _| {},
    );
}
