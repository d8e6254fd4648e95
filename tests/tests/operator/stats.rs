//! Tests that per-minute statistics of volumes and hosts are recorded and survive a daemon restart.

use holdfast_tests::cluster::{Cluster, VOLUME};
use holdfast_tests::nbd::Client;
use holdfast_tests::until;
use holdfast_tests::wait::LIMIT;
use serde_json::Value;

/// Returns the first answer for which the host has read its recorder in time. A busy host may be late.
fn charts(cluster: &Cluster, command: &[&str]) -> Value {
    holdfast_tests::wait_for("the host reads its recorder", LIMIT, || {
        Some(cluster.json(1, command)).filter(|stats| stats["unreachable_hosts"][0].is_null())
    })
}

/// Returns the known points of a chart line as (timestamp in milliseconds, value).
fn points(cluster: &Cluster, object: &str, title: &str, line: &str) -> Vec<(u64, f64)> {
    let stats = charts(cluster, &["stats", object]);
    let named = |list: &Value, field: &str, name: &str| {
        list.as_array().expect("a list").iter().find(|it| it[field] == name).expect("it is there").clone()
    };
    let line = named(&named(&stats["charts"], "title", title)["lines"], "name", line);
    let points = line["points"].as_array().expect("a list").iter().enumerate();
    let at = |step: usize| stats["from_ms"].as_u64().expect("a time") + 60_000 * step as u64;
    points.filter_map(|(step, point)| Some((at(step), point.as_f64()?))).collect()
}

#[test]
fn volume_statistics_survive_a_daemon_crash() {
    let mut cluster = Cluster::start(1);
    let mut client = Client::connect(cluster.address(1), VOLUME, LIMIT).expect("the export opens");
    (0..120).for_each(|_| client.write(0, &[0xa5; 4096]).expect("a write"));

    let volume = format!("volume:{VOLUME}");
    let written = |cluster: &Cluster| -> f64 {
        let data = points(cluster, &volume, "Data", "written");
        data.iter().map(|(_, point)| point * 60.0).sum()
    };
    // Wait until the chart's points add up to the bytes written. Each point appears only when its minute has
    // ended, and the writes may be spread over two points.
    until("all writes are on record", LIMIT, || (written(&cluster) - 120.0 * 4096.0).abs() < 60.0);
    let before = points(&cluster, &volume, "Data", "written");
    assert!(!points(&cluster, "host:1", "CPU", "busy").is_empty());

    let is_archived = |cluster: &Cluster| {
        let year = charts(cluster, &["stats", &volume, "--days", "365"]);
        let written = year["charts"][1]["lines"][1]["points"].as_array().expect("a list");
        written.len() == 365 && written.iter().any(|point| point.as_f64() > Some(0.0))
    };
    until("the chart of the year has the writes", LIMIT, || is_archived(&cluster));

    cluster.kill(1);
    cluster.start_host(1);
    assert!(is_archived(&cluster), "the chart of the year has lost the writes");
    let after = points(&cluster, &volume, "Data", "written");
    assert!(before.iter().all(|point| after.contains(point)), "{before:?} became {after:?}");
}
