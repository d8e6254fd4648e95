//! Tests clusters whose hosts get new IP addresses while their daemons are stopped.

use holdfast_tests::cluster::{Cluster, VOLUME};
use holdfast_tests::nbd::Client;
use holdfast_tests::until;
use holdfast_tests::wait::LIMIT;

/// Returns the address of host `number` in the cluster's subnet.
fn in_same_subnet(cluster: &Cluster, number: usize) -> String {
    format!("{}.{number}", cluster.address(1).rsplit_once('.').expect("an IPv4 address").0)
}

/// Waits until the cluster knows the new addresses, and checks that every host serves the volume.
fn assert_reunited(cluster: &Cluster) {
    until("every host has announced its address", LIMIT, || {
        let hosts = cluster.json(1, &["host", "ls"]);
        (1..=3).all(|n| {
            hosts[n - 1]["address"].as_str().is_some_and(|a| a.split(':').next() == Some(cluster.address(n)))
        })
    });
    cluster.wait_healthy();
    for n in 1..=3 {
        let mut client = Client::connect(cluster.address(n), VOLUME, LIMIT).expect("the export opens");
        client.write(0, &[7; 4096]).expect("a write");
    }
}

#[test]
fn a_host_with_a_new_address_finds_a_leader_that_was_elected_while_it_was_away() {
    let mut cluster = Cluster::start(3);
    let moved = cluster.leader();
    cluster.kill(moved);
    cluster.wait_down(moved % 3 + 1, moved);
    cluster.readdress(moved, in_same_subnet(&cluster, 13), "");
    cluster.start_host(moved);
    assert_reunited(&cluster);
}

#[test]
fn a_host_with_a_new_address_that_knows_no_voter_is_announced_by_another() {
    let mut cluster = Cluster::start(3);
    cluster.kill(3);
    std::fs::remove_dir_all(cluster.dir(3).join("control")).expect("the host has a database");
    cluster.readdress(3, in_same_subnet(&cluster, 13), "");
    cluster.start_host(3);
    assert_reunited(&cluster);
}

#[test]
fn hosts_find_each_other_in_a_renumbered_network_without_being_told() {
    let mut cluster = Cluster::start(3);
    cluster.kill_all();
    for n in 1..=3 {
        // The harness uses the subnets from 127.16 to 127.215.
        let subnet = cluster.address(n).split('.').nth(2).expect("an IPv4 address").to_owned();
        cluster.readdress(n, format!("127.230.{subnet}.{n}"), "");
        cluster.start_host(n);
    }
    assert_reunited(&cluster);
}

/// The hosts also swap addresses, so that a known address leads to the wrong host.
#[test]
fn hosts_with_unrelated_new_addresses_find_each_other_by_the_operators_list() {
    let mut cluster = Cluster::start(3);
    cluster.kill_all();
    let new = [2, 1, 77].map(|number| in_same_subnet(&cluster, number));
    let list = format!("[moved]\n1 = {:?}\n2 = {:?}\n3 = {:?}\n", new[0], new[1], new[2]);
    for (n, address) in (1..).zip(new) {
        cluster.readdress(n, address, &list);
        cluster.start_host(n);
    }
    assert_reunited(&cluster);
    // The list is now outdated for host 3, which must not keep the others from reaching it.
    cluster.kill(3);
    cluster.readdress(3, in_same_subnet(&cluster, 78), "");
    cluster.start_host(3);
    assert_reunited(&cluster);
}
