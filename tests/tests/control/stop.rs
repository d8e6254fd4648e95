//! Tests the planned stop of a daemon.

use holdfast_tests::cluster::Cluster;
use holdfast_tests::command::{run, succeed};
use holdfast_tests::process::Signal;
use holdfast_tests::record::record_skipped;

/// In this test, the data thread preempts all other threads. It therefore handles one order at a time, and sleeps between
/// orders.
#[test]
fn a_stop_is_clean_although_the_data_thread_sleeps_between_orders() {
    if run("chrt", &["--fifo", "1", "taskset", "-c", "0", "true"]).is_err() {
        return record_skipped("a stop with a data thread that preempts the others", "run the tests as root");
    }

    let mut cluster = Cluster::start(1);
    let config = cluster.dir(1).join("holdfast.toml");
    let text = std::fs::read_to_string(&config).expect("the configuration");
    std::fs::write(&config, text + "busy_poll_us = 0\n").expect("a writable configuration");

    for _ in 0..4 {
        let pid = cluster.pid(1).to_string();

        for thread in std::fs::read_dir(format!("/proc/{pid}/task")).expect("the daemon runs").flatten() {
            let id = thread.file_name().to_string_lossy().into_owned();
            // A thread of the blocking pool may have ended.
            let _ = run("taskset", &["-pc", "0", &id]);
            if std::fs::read_to_string(thread.path().join("comm")).is_ok_and(|name| name == "data-0\n") {
                succeed("chrt", &["--fifo", "-p", "1", &id]);
            }
        }

        cluster.signal(1, Signal::Term);
        cluster.wait_exit(1);
        cluster.start_host(1);
    }

    let log = std::fs::read_to_string(cluster.log(1)).expect("the log");
    assert_eq!(log.matches("stop: handed over").count(), 4, "{log}");
}
