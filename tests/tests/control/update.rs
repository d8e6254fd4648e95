//! Tests `holdfast cluster update`. A test's host installs nothing, and each start of its daemon counts as a boot.

use holdfast_tests::cluster::Cluster;
use holdfast_tests::process::binary;
use holdfast_tests::until;
use holdfast_tests::wait::LIMIT;

/// The first update reboots the leader, which the test simulates by killing and starting its daemon. The second would
/// reboot the host with a volume's only copy, so it waits until it is cancelled.
#[test]
fn an_update_outlives_its_leader_and_waits_rather_than_cut_off_a_volume() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    let other = leader % 3 + 1;
    let status = |cluster: &Cluster| cluster.json(other, &["cluster", "update", "--status"]);
    assert!(!cluster.run(other, "cluster update --dry-run").contains("--allow-downtime"));
    assert_eq!(status(&cluster)["number"], 0);

    // The command talks to the leader's daemon, so it loses its connection when the leader restarts.
    let dir = cluster.dir(leader).display().to_string();
    let command = std::thread::spawn(move || {
        let hosts = format!("--host={leader}");
        let words = ["--dir", &dir, "cluster", "update", "--reboot=always", &hosts];
        holdfast_tests::run(&binary().to_string_lossy(), &words)
    });
    until("the leader is told to reboot", LIMIT, || status(&cluster)["hosts"][0]["summary"] == "reboots");
    assert!(cluster.refused(other, &["cluster", "update"]).contains("another update"));
    assert!(cluster.run(other, "status").contains("update    1 of 1: "));

    cluster.kill(leader);
    cluster.wait_down(other, leader);
    assert_eq!(status(&cluster)["state"], "running");

    cluster.start_host(leader);
    until("the update ends", LIMIT, || status(&cluster)["state"] == "done");
    let said = command.join().unwrap().unwrap();
    assert!(said.contains("had nothing to install, and has rebooted"), "{said}");

    cluster.run(other, "volume create single --size 16M --copies 1");
    let plan = cluster.json(other, &["cluster", "update", "--dry-run"]);
    let hosts = plan["hosts"].as_array().unwrap();
    assert!(hosts.iter().all(|host| host["state"] == "pending"), "a maintenance has not ended: {plan}");
    let needed = hosts.iter().find(|host| host["downtime"].to_string().contains("(single)")).unwrap();

    let words = ["cluster", "update", "--reboot=always", "--host", needed["name"].as_str().unwrap()];
    std::thread::scope(|scope| {
        let command = scope.spawn(|| cluster.refused(other, &words));
        until("the update waits", LIMIT, || {
            status(&cluster)["reason"].to_string().contains("cause downtime")
        });
        cluster.run(leader, "cluster update --cancel");
        assert!(command.join().unwrap().contains("was cancelled"));
    });
}
