//! Tests that the voters follow a cluster of more than seven hosts.

use holdfast_tests::cluster::Cluster;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{record_measurement, until};
use std::time::{Duration, Instant};

fn voters(cluster: &Cluster) -> Vec<usize> {
    let hosts = cluster.json(8, &["host", "ls"]);
    (1..=cluster.size()).filter(|host| hosts[host - 1]["voter"] == true).collect()
}

#[test]
fn votes_spread_over_the_failure_domains_and_leave_a_dead_host() {
    let mut cluster = Cluster::start(8);
    cluster.cli(1, &["host", "set", "8", "--failure-domain", "rack2"]);
    until("the second rack has a vote", LIMIT, || matches!(voters(&cluster)[..], [_, _, _, _, _, _, 8]));
    let before = voters(&cluster);
    let began = Instant::now();
    cluster.kill(before[0]);
    until("all others vote", LIMIT, || {
        voters(&cluster).into_iter().eq((1..=8).filter(|host| *host != before[0]))
    });
    record_measurement("replacement of a dead voter", began.elapsed(), Duration::from_secs(40));
    // Four of the earlier seven voters are dead now.
    before[1..4].iter().for_each(|host| cluster.kill(*host));
    until("a change is committed", LIMIT, || {
        cluster.try_cli(8, &["host", "set", "8", "--failure-domain", ""]).is_ok()
    });
}

#[test]
fn a_second_host_whose_daemon_exits_at_its_first_start_gets_no_vote() {
    let cluster = Cluster::start(1);
    let program = holdfast_tests::process::binary().to_string_lossy();
    let dir = cluster.folder().join("second").display().to_string();
    let token = cluster.json(1, &["join-token", "create"])["token"].as_str().expect("a token").to_owned();
    let address = format!("{}0", cluster.address(1));
    let disk = format!("{dir}/disk");
    holdfast_tests::succeed(
        &program,
        &["join", &token, "--dir", &dir, "--addr", &address, "--disk", &format!("{disk}:1G")],
    );
    std::fs::remove_file(&disk).expect("`join` has made the disk");
    let said = holdfast_tests::command::run(&program, &["host", "run", "--dir", &dir])
        .expect_err("it lacks its disk");
    assert!(said.contains("does not exist"), "{said}");
    cluster.run(1, "volume create later --size 1M --copies 1");
    assert_eq!(cluster.json(1, &["host", "show", "2"])["voter"], false);
}
