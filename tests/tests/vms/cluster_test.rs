//! Tests `holdfast cluster test`, and what it leaves when it is interrupted.

use holdfast_tests::cluster::Cluster;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{until, wait_for};
use serde_json::Value;

const TEST: [&str; 5] = ["cluster", "test", "tiny", "--memory", "128M"];

fn assert_nothing_is_left(cluster: &Cluster) {
    until("the temporary objects are gone", LIMIT, || {
        ["vm", "volume", "bin"].iter().all(|noun| !cluster.cli(1, &[noun, "ls"]).contains("cluster-test"))
            && (1..=3).all(|host| cluster.vm_pids(host).is_empty())
    });
}

/// Waits until a test migrates its VM, and returns the test's task.
fn migrating_test(cluster: &Cluster) -> String {
    let migrates = |task: &&Value| {
        task["state"] == "running" && task["result"]["step"].to_string().contains("migrating")
    };
    wait_for("the test migrates", LIMIT, || {
        Some(cluster.json(1, &["task", "ls"]).as_array()?.iter().find(migrates)?["id"].to_string())
    })
}

/// `holdfast cluster test` checks the cluster with temporary VMs. Each case has a check, a text in its result, and the
/// expected number of such rows.
#[test]
fn a_cluster_passes_its_test_and_an_interrupted_test_leaves_nothing() {
    let mut cluster = Cluster::start(3);
    cluster.add_image();

    let report = cluster.json(1, &["cluster", "test", "tiny", "--uefi", "--memory", "256M"]);
    assert_eq!(cluster.request(1, "GET", "/v1/cluster-test").as_ref(), Some(&report));

    let rows = report["rows"].as_array().expect("rows");
    for (check, text, count) in [
        ("disk", "a flush takes", 3),
        ("link", "Mbit/s", 3),
        ("migration", "took", 3),
        ("rollback", "returned", 1),
        ("notification", "no target", 1),
    ] {
        let found =
            rows.iter().filter(|row| row["check"] == check && row["result"].to_string().contains(text));
        assert_eq!(found.count(), count, "{check}: {report:#}");
    }
    assert_nothing_is_left(&cluster);

    // A second run outlives its client and blocks other runs. Its daemon is then killed during a migration.
    let mut command = std::process::Command::new(holdfast_tests::process::binary());
    let client =
        holdfast_tests::process::ChildGuard::spawn_quiet(command.args(TEST).arg("--dir").arg(cluster.dir(2)));
    let task = migrating_test(&cluster);
    drop(client);
    assert!(cluster.refused(1, &TEST).contains(&format!("task {task} is running")));

    cluster.kill(2);
    cluster.start_host(2);
    assert_nothing_is_left(&cluster);
    cluster.wait_healthy();
}
