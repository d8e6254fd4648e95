//! `./x test soak`: runs many daemons for a long time with ordinary work, and fails if a running host is declared
//! dead. In each round, the leader is killed and restarted, and a data directory hangs under a restarting VM.
//!
//! A silence that a lack of CPU time explains is counted separately. It is excused only if other work shares the machine.

use holdfast_tests::deaths::{Death, time_of};
use holdfast_tests::preload::FlushFaults;
use holdfast_tests::process::{CpuWaits, Signal};
use holdfast_tests::wait::LIMIT;
use holdfast_tests::writer::{WritePlan, Writer};
use holdfast_tests::{Cluster, Options, until};
use std::collections::{BTreeMap, BTreeSet};
use std::thread::sleep;
use std::time::{Duration, Instant, SystemTime};

const VMS: [&str; 2] = ["web", "mail"];
/// Duration of the ordinary work in each round.
const WORK_FOR: Duration = Duration::from_secs(90);
/// Pause between two batches of commands. It keeps the work at the level of a busy operator.
const WORK_INTERVAL: Duration = Duration::from_secs(2);
/// Duration of each hang. It exceeds the time after which the VMs of a dead host are restarted elsewhere.
const HUNG_FOR: Duration = Duration::from_secs(15);

/// A daemon process of a host.
struct Run {
    host: usize,
    waits: CpuWaits,
    killed: Option<SystemTime>,
}

struct Soak {
    cluster: Cluster,
    flushes: FlushFaults,
    runs: Vec<Run>,
    /// The verdicts of all failure detectors, by observer, host and time.
    deaths: BTreeMap<(usize, usize, SystemTime), Death>,
    /// The `daemon-paused` events, by host and time.
    pauses: BTreeSet<(String, SystemTime)>,
}

fn setting(name: &str) -> u64 {
    std::env::var(name).ok().and_then(|value| value.parse().ok()).expect("./x test soak sets the variable")
}

/// Returns true if other programs use less than a tenth of the processors. Call this while the test runs none.
fn is_machine_idle() -> bool {
    let ticks = || {
        let stat = std::fs::read_to_string("/proc/stat").expect("Linux has it");
        let all = Vec::from_iter(stat.split_whitespace().skip(1).take(8).flat_map(str::parse::<u64>));
        (all[3] + all[4], all.iter().sum::<u64>())
    };
    let (idle_before, all_before) = ticks();
    sleep(Duration::from_secs(10));
    let (idle, all) = ticks();
    (idle - idle_before) * 10 >= (all - all_before) * 9
}

impl Soak {
    /// Starts recording a daemon once it sends heartbeats.
    fn record_run(&mut self, host: usize) {
        self.runs.push(Run { host, waits: CpuWaits::record(vec![self.cluster.pid(host)]), killed: None });
    }

    /// Runs a command until it succeeds, because it may fail while a leader is elected.
    fn insist(&self, host: usize, arguments: &[&str]) {
        until(&arguments.join(" "), LIMIT, || self.cluster.try_cli(host, arguments).is_ok());
    }

    fn work(&self, round: usize) {
        let cluster = &self.cluster;
        let began = Instant::now();
        self.insist(1, &["vm", "migrate", VMS[round % VMS.len()]]);
        for turn in (round * 7..).take_while(|_| began.elapsed() < WORK_FOR) {
            let host = turn % cluster.size() + 1;
            let name = format!("v{round}-{turn}");
            // Ignore failed requests; this test checks only the verdicts of death.
            let _ = cluster.try_cli(host, &["volume", "create", &name, "--size", "4G"]);
            for list in [&["status"][..], &["vm", "ls"], &["ha", "show"]] {
                let _ = cluster.try_cli(host, list);
            }
            let _ = cluster.try_cli(host, &["volume", "rm", &name, "--yes", "--now"]);
            sleep(WORK_INTERVAL);
        }
    }

    fn hang_under_a_restarting_vm(&self, vm: &str) {
        // Reset the VM's crash count. Its restart delay would otherwise grow with each round, up to five minutes.
        self.insist(1, &["vm", "stop", vm]);
        until("the VM is stopped", LIMIT, || self.cluster.vm(vm)["state"] == "stopped");
        self.insist(1, &["vm", "start", vm]);
        let home = self.cluster.wait_vm_runs(vm, None);
        self.flushes.hang(self.cluster.pid(home));
        self.cluster.signal_vms(home, Signal::Kill);
        sleep(HUNG_FOR);
        self.flushes.restore(self.cluster.pid(home));
        VMS.iter().for_each(|vm| _ = self.cluster.wait_vm_runs(vm, None));
    }

    fn restart_leader(&mut self) {
        let leader = self.cluster.leader();
        self.runs.iter_mut().rfind(|run| run.host == leader).expect("it runs").killed =
            Some(SystemTime::now());
        self.cluster.kill(leader);
        self.cluster.wait_down(leader % self.cluster.size() + 1, leader);
        self.cluster.start_host(leader);
        until("the host is up", LIMIT, || {
            self.cluster.json(leader, &["host", "ls"])[leader - 1]["state"] == "up"
        });
        self.record_run(leader);
        self.cluster.wait_healthy();
    }

    fn collect_events(&mut self) {
        for observer in 1..=self.cluster.size() {
            let deaths = self.cluster.deaths_seen_by(observer).into_iter();
            self.deaths.extend(deaths.map(|death| ((observer, death.host, death.declared), death)));
        }
        let pauses = self.cluster.events("daemon-paused");
        self.pauses.extend(pauses.iter().map(|event| (event["host"].to_string(), time_of(event))));
    }

    /// Returns the run of `host` that was alive at `time`.
    fn run_at(&self, host: usize, time: SystemTime) -> Option<&Run> {
        let is_alive =
            |run: &&Run| run.waits.began() <= time && run.killed.is_none_or(|killed| time < killed);
        self.runs.iter().filter(|run| run.host == host).find(is_alive)
    }

    /// Returns the numbers of verdicts on running hosts: those that a lack of CPU time explains, and the others.
    fn judge(&self) -> (usize, usize) {
        let mut starved = 0;
        let mut mistaken = 0;
        for ((observer, host, declared), death) in &self.deaths {
            let Some(run) = self.run_at(*host, *declared) else { continue };
            let (from, to) = death.silence();
            let both = [Some(run), self.run_at(*observer, *declared)];
            let waited = both.iter().flatten().map(|run| run.waits.between(from, to)).sum();
            println!("host {observer} declared a running host dead: {death:?}; CPU waits were {waited:?}");
            *(if death.is_explained_by(waited) { &mut starved } else { &mut mistaken }) += 1;
        }
        (starved, mistaken)
    }
}

/// Each round hangs a data directory and kills the leader, under a workload. Afterwards each verdict that a running host
/// was dead is judged. It is `starved` if that host or its observer waited long enough for a processor, and `mistaken`
/// otherwise.
#[test]
#[ignore = "takes an hour: ./x test soak"]
fn no_running_host_is_declared_dead() {
    let hosts = setting("HOLDFAST_SOAK_HOSTS") as usize;
    let minutes = setting("HOLDFAST_SOAK_MINUTES");
    let was_idle = is_machine_idle();
    let folder = tempfile::tempdir().expect("a temporary directory");
    let (flushes, environment) = FlushFaults::new(folder.path());
    let cluster = Cluster::with(Options { environment, ..Options::new(hosts) });
    cluster.add_image();
    VMS.iter().for_each(|vm| cluster.run_vm(vm, &[]));

    let all: Vec<usize> = (1..=hosts).collect();
    let writer = Writer::start(WritePlan {
        pause: Duration::from_millis(50),
        ..WritePlan::through_any(&cluster, &all)
    });
    let mut soak =
        Soak { cluster, flushes, runs: Vec::new(), deaths: BTreeMap::new(), pauses: BTreeSet::new() };
    all.iter().for_each(|host| soak.record_run(*host));

    let began = Instant::now();
    let mut rounds = 0;
    while began.elapsed().as_secs() < minutes * 60 {
        soak.work(rounds);
        soak.hang_under_a_restarting_vm(VMS[rounds % VMS.len()]);
        soak.restart_leader();
        soak.collect_events();
        rounds += 1;
        println!("round {rounds} ended after {} of {minutes} min", began.elapsed().as_secs() / 60);
    }

    let report = writer.stop();
    let (starved, mistaken) = soak.judge();
    println!(
        "figure: {hosts} hosts, {rounds} leaders killed, {rounds} hung data directories, {} requests",
        report.answered()
    );
    println!("figure: daemons that sent no heartbeats for a second: {}", soak.pauses.len());
    println!(
        "figure: verdicts of death: {} in all, {starved} for lack of CPU time, {mistaken} by mistake",
        soak.deaths.len()
    );

    report.assert_intact(&soak.cluster, &[1]);
    assert!(soak.deaths.len() >= rounds, "the real deaths must have been seen");
    assert_eq!(mistaken, 0, "running hosts were declared dead");

    drop(soak);
    let is_shared = !(was_idle && is_machine_idle());
    assert!(starved == 0 || is_shared, "running hosts were declared dead on a machine that ran nothing else");
}
