//! `./x scale`: measures the control plane's work on the maps of clusters with 5 to 100 hosts.
//!
//! All times are CPU time of one thread, so other load on the machine hardly changes them.

mod cluster;
mod work;

use cluster::{Cluster, VOLUMES_PER_VM};
use comfy_table::{CellAlignment, Table, presets};
use holdfast_types::HostId;
use rustix::time::{ClockId, clock_gettime};
use std::hint::black_box;
use std::num::NonZeroU16;
use std::process::ExitCode;
use std::time::Duration;

/// The daemon's allocator (docs/design/store.md#memory-allocation).
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The numbers of hosts and VMs.
const SIZES: [(u16, usize); 7] =
    [(5, 50), (16, 320), (32, 960), (48, 1920), (64, 3200), (80, 4000), (100, 5000)];
const GOAL: Duration = Duration::from_millis(50);
const REPETITIONS: usize = 5;

/// Measures the control plane of simulated clusters of growing size, and prints one table per scenario.
fn main() -> ExitCode {
    let Ok(numbers) = std::env::args().skip(1).map(|it| it.parse()).collect::<Result<Vec<NonZeroU16>, _>>()
    else {
        eprintln!(
            "usage: ./x scale [HOSTS [RACKS]]; the largest cluster has HOSTS hosts, and all spread over RACKS failure domains"
        );
        return ExitCode::from(2);
    };
    let max_hosts = numbers.first().map_or(u16::MAX, |hosts| hosts.get());
    let racks = numbers.get(1).copied();

    let work_headings =
        ["hosts", "VMs", "decision", "alarm check", "console update", "status", "vm run", "next move"];
    let [mut healthy, mut uneven, mut degraded, mut rebuilding] = [(); 4].map(|()| table(&work_headings));
    let mut large =
        table(&["hosts", "volumes", "segments", "map", "longest decision", "VMs started", "segments served"]);

    for (hosts, vms) in SIZES.into_iter().filter(|(hosts, _)| *hosts <= max_hosts) {
        eprintln!("Measuring {hosts} hosts with {vms} VMs");
        let cluster = Cluster::new(hosts, vms, racks);
        healthy.add_row(work_row(&cluster, work::decision(&cluster)));

        // Add an empty disk, which gives the leader something to balance.
        let mut with_new_disk = cluster.clone();
        with_new_disk.add_empty_disk();
        uneven.add_row(work_row(&with_new_disk, work::decision(&with_new_disk)));
        drop(with_new_disk);

        let (mut without_one, longest_decision) = lose_a_host(cluster.clone());
        degraded.add_row(work_row(&without_one, longest_decision));

        // Advance the clock until the leader replaces the copies of the lost host.
        without_one.now += Duration::from_secs(3600);
        let longest_decision = (0..REPETITIONS).map(|_| without_one.step()).max().unwrap_or_default();
        rebuilding.add_row(work_row(&without_one, longest_decision));
        drop(without_one);

        // Measure the size of the stored map, and the recovery from a power cut.
        let bytes = postcard::to_vec(&*cluster.map).map_or(0, |bytes| bytes.len());
        let size = [hosts.into(), vms * VOLUMES_PER_VM, cluster.map.segments.len()].map(|n| n.to_string());
        let stored = format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20));
        large.add_row(size.into_iter().chain([stored]).chain(cut_power(cluster)));
    }

    println!("All hosts up (CPU time, median of {REPETITIONS}; * marks more than {GOAL:?})\n{healthy}\n");
    println!("One empty disk added (the decision plans a round of balancing)\n{uneven}\n");
    println!("One host down (the decision is the longest of the failover)\n{degraded}\n");
    println!(
        "Its copies are rebuilt (the decision is the longest of the first {REPETITIONS})\n{rebuilding}\n"
    );
    println!("Size of the stored map, and recovery from a power cut of all hosts\n{large}");
    println!(
        "The recovery times count the control plane's work and the limit on VM starts, but no disk or network."
    );
    ExitCode::SUCCESS
}

fn table(header: &[&str]) -> Table {
    let mut table = Table::new();
    table.load_style(presets::ASCII_MARKDOWN).set_header(header);
    table.column_iter_mut().for_each(|column| column.set_cell_alignment(CellAlignment::Right));
    table
}

fn work_row(cluster: &Cluster, decision: Duration) -> Vec<String> {
    let others = [work::alarm_check, work::console_update, work::status, work::vm_run, work::next_move]
        .map(|work| work(cluster));
    let size = [cluster.map.hosts.len(), cluster.map.vms.len()].map(|n| n.to_string());
    size.into_iter().chain([decision].into_iter().chain(others).map(milliseconds)).collect()
}

fn milliseconds(time: Duration) -> String {
    format!("{}{:.1} ms", if time > GOAL { "* " } else { "" }, time.as_secs_f64() * 1e3)
}

/// Kills a host and runs until its segments and VMs have moved. Returns the cluster and the longest decision.
fn lose_a_host(mut cluster: Cluster) -> (Cluster, Duration) {
    cluster.kill(HostId(2));
    let mut longest = Duration::ZERO;
    while !cluster.all_segments_are_served() {
        longest = longest.max(cluster.step());
    }
    cluster.drop_dead_copies();
    while !cluster.all_vms_run() {
        longest = longest.max(cluster.step());
    }
    (cluster, longest)
}

/// Returns the longest decision after a power cut, the time until all VMs were started, and the time until all
/// segments had an owner.
fn cut_power(mut cluster: Cluster) -> [String; 3] {
    cluster.now += Duration::from_secs(3600);
    cluster.cut_power();
    let began = cluster.now;
    let mut longest = Duration::ZERO;
    let mut started = None;
    let mut served = None;
    while started.is_none() || served.is_none() {
        longest = longest.max(cluster.step());
        started = started.or(cluster.all_vms_run().then_some(cluster.now - began));
        served = served.or(cluster.all_segments_are_served().then_some(cluster.now - began));
    }
    let seconds = |time: Option<Duration>| format!("{:.1} s", time.unwrap_or_default().as_secs_f64());
    [milliseconds(longest), seconds(started), seconds(served)]
}

/// Returns the result of `work` and the CPU time that it took.
fn cpu_time<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let now = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime)).unwrap_or_default();
    let began = now();
    let result = work();
    (result, now() - began)
}

fn median_time<T>(mut work: impl FnMut() -> T) -> Duration {
    let mut times = [(); REPETITIONS].map(|()| cpu_time(|| drop(black_box(work()))).1);
    times.sort_unstable();
    times[REPETITIONS / 2]
}
