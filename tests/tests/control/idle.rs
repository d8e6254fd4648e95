//! Tests that an idle cluster uses almost no CPU time beyond heartbeats.

use holdfast_tests::cluster::{Cluster, VOLUME};
use holdfast_tests::nbd::Client;
use holdfast_tests::process::usage_of;
use holdfast_tests::record_measurement;
use holdfast_tests::wait::LIMIT;
use std::time::Duration;

/// Time for background work after a write to finish: writeback, journal trimming and lease expiry.
const SETTLE: Duration = Duration::from_secs(5);
const MEASURE_FOR: Duration = Duration::from_secs(20);
/// Goal for the CPU time per second of an idle, optimised daemon. Covers consensus and heartbeats to two
/// peers.
const GOAL_MS: f64 = 10.0;
/// Hard limit for the CPU time per second. On any hardware, higher usage means that a thread is spinning.
const MAX_MS: f64 = 100.0;

#[test]
fn an_idle_cluster_uses_hardly_any_processor_time() {
    let cluster = Cluster::start(3);
    let mut client = Client::connect(cluster.address(1), VOLUME, LIMIT).expect("the export opens");
    client.write(0, &[7; 4096]).expect("a write");
    // Let the background work of the write finish before measuring. The client stays connected, like an idle
    // guest.
    std::thread::sleep(SETTLE);
    let cpu = |n: usize| usage_of(cluster.pid(n)).expect("the daemon runs").cpu;
    let before: Vec<Duration> = (1..=3).map(cpu).collect();
    std::thread::sleep(MEASURE_FOR);
    let used: Vec<Duration> = (1..=3).map(|n| cpu(n) - before[n - 1]).collect();
    for (n, used) in used.iter().enumerate() {
        let a_second = used.as_secs_f64() * 1e3 / MEASURE_FOR.as_secs_f64();
        record_measurement(format!("ms of processor time a second, idle host {}", n + 1), a_second, GOAL_MS);
        assert!(a_second <= MAX_MS, "idle host {} used {used:?}", n + 1);
    }
}
