//! Tests `holdfast recording` with the flight recorder file of a daemon that was killed.

use holdfast_tests::cluster::Cluster;
use holdfast_tests::process::binary;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{run, until};
use serde_json::Value;
use std::path::Path;

fn recording(file: &Path, options: &[&str]) -> Result<String, String> {
    run(&binary().to_string_lossy(), &[&["recording", &file.to_string_lossy()], options].concat())
}

/// Returns the records of host-wide measurements that `--json` prints.
fn vitals(file: &Path) -> Vec<Value> {
    let lines = recording(file, &["--json"]).expect("the file can be read");
    let records = lines.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    records.filter(|record| record["data"]["Vitals"].is_object()).collect()
}

#[test]
fn a_copy_of_a_dead_hosts_recording_is_shown_without_a_daemon() {
    let mut cluster = Cluster::start(1);
    let ring = cluster.dir(1).join("recorder.ring");
    let copy = cluster.folder().join("copy.ring");

    let mut last = None;
    until("two seconds are recorded", LIMIT, || {
        last = vitals(&ring).into_iter().skip(1).next_back();
        last.is_some()
    });
    cluster.kill(1);
    std::fs::copy(&ring, &copy).expect("the file can be copied");

    let records = vitals(&copy);
    assert!(last.is_some_and(|last| records.contains(&last)), "{records:?}");
    let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").expect("Linux has a boot ID");
    let boot = u32::from_str_radix(&boot[..8], 16).expect("it is hexadecimal");
    assert!(records.iter().all(|record| record["data"]["Vitals"]["boot"] == boot), "{records:?}");

    let text = recording(&copy, &[]).expect("the file can be read");
    assert_eq!(text.lines().filter(|line| line.contains("  Vitals(")).count(), records.len(), "{text}");

    assert_eq!(recording(&copy, &["--at", "2001-01-01 00:00"]), Ok(String::new()));
    let other = recording(&cluster.dir(1).join("holdfast.toml"), &[]);
    assert_eq!(other.as_deref(), Ok("This file contains no records.\n"));
    let missing = recording(&cluster.folder().join("missing.ring"), &[]).expect_err("there is no such file");
    assert!(missing.contains("No such file"), "{missing}");
}
