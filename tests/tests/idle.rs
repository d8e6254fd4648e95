//! Nobody asks anything of the cluster: then it does next to nothing. What is left are heartbeats.

use holdfast_tests::cluster::{Cluster, VOLUME};
use holdfast_tests::nbd::Client;
use holdfast_tests::process::usage_of;
use holdfast_tests::record_measurement;
use holdfast_tests::wait::LIMIT;
use std::time::Duration;

/// Long enough that what follows a write (write-back, the trim of the journal, the end of leases) is over.
const SETTLE: Duration = Duration::from_secs(5);
const MEASURE_FOR: Duration = Duration::from_secs(20);
/// Processor time per second of an idle daemon, in an optimised build: heartbeats to two others and consensus.
const GOAL_MS: f64 = 10.0;
/// More than that is a thread that does not wait, whatever the machine.
const MAX_MS: f64 = 100.0;

#[test]
fn an_idle_cluster_uses_hardly_any_processor_time() {
    let cluster = Cluster::start(3);
    let mut client = Client::connect(cluster.address(1), VOLUME, LIMIT).expect("the export opens");
    client.write(0, &[7; 4096]).expect("a write");
    // The client stays connected, as a guest that does nothing.
    std::thread::sleep(SETTLE);
    let cpu = |n: usize| usage_of(cluster.pid(n)).expect("the daemon runs").cpu;
    let before: Vec<Duration> = (1..=3).map(cpu).collect();
    std::thread::sleep(MEASURE_FOR);
    let used: Vec<Duration> = (1..=3).map(|n| cpu(n) - before[n - 1]).collect();
    for (n, used) in used.iter().enumerate() {
        let a_second = used.as_secs_f64() * 1e3 / MEASURE_FOR.as_secs_f64();
        record_measurement(format!("ms of processor time a second, idle node {}", n + 1), a_second, GOAL_MS);
        assert!(a_second <= MAX_MS, "idle node {} used {used:?}", n + 1);
    }
}
