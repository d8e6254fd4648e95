//! Tests that a node takes part again as soon as its wrong clock has been corrected.

use holdfast_net::ca::Validity;
use holdfast_net::{Authority, Identity, NodeKey};
use holdfast_tests::cluster::{Cluster, Options};
use holdfast_tests::until;
use holdfast_tests::wait::LIMIT;
use holdfast_types::NodeId;
use time::{Duration, OffsetDateTime};

fn certificate(cluster: &Cluster, node: usize) -> String {
    std::fs::read_to_string(cluster.dir(node).join("identity/node.pem")).expect("every node has one")
}

/// Replaces a stopped node's certificate with one that is valid between two days, counted from today.
fn set_validity(cluster: &Cluster, node: usize, [from, until]: [i64; 2]) {
    let folder = cluster.dir(node).join("identity");
    let key = NodeKey::load(&folder.join("node.key")).expect("every node has one");
    let day = |days| OffsetDateTime::now_utc() + Duration::days(days);
    let validity = Validity { from: day(from), until: day(until) };
    let authority = Authority::load(&folder).expect("every node holds the authority");
    let pem = authority.issue_for(NodeId(node as u16), key.public(), validity).expect("a certificate");
    Identity::store(&folder, &key, &pem).expect("the folder can be written");
}

/// Waits until a node that has just started is up under its new incarnation.
fn wait_joined(cluster: &Cluster, node: usize) {
    until("the node commits a change", LIMIT, || cluster.try_cli(node, &["token", "create"]).is_ok());
    cluster.wait_healthy();
}

#[test]
fn a_leader_or_follower_that_renewed_its_certificate_next_year_is_accepted_today() {
    let mut cluster = Cluster::with(Options { clocks: true, ..Options::new(3) });
    let leader = cluster.leader();
    for node in [leader, leader % 3 + 1] {
        let before = certificate(&cluster, node);
        cluster.set_clock(node, "+400d");
        until("the certificate is renewed", LIMIT, || certificate(&cluster, node) != before);
        cluster.set_clock(node, "+0");
        // Restart the daemon, because only new connections check certificates.
        cluster.kill(node);
        cluster.start_node(node);
        wait_joined(&cluster, node);
    }
}

#[test]
fn a_certificate_that_is_not_valid_yet_is_renewed() {
    let mut cluster = Cluster::start(3);
    cluster.kill(3);
    set_validity(&cluster, 3, [400, 765]);
    cluster.start_node(3);
    wait_joined(&cluster, 3);
}

/// The hosts were off for a year and boot with dead batteries. Their certificates expire when NTP sets the clocks.
#[test]
fn certificates_that_expire_when_the_clocks_are_corrected_are_renewed_without_a_restart() {
    let mut cluster = Cluster::with(Options { clocks: true, ..Options::new(3) });
    cluster.kill_all();
    for node in 1..=3 {
        set_validity(&cluster, node, [-1000, -1]);
        cluster.set_clock(node, "-500d");
        cluster.start_node(node);
    }
    (1..=3).for_each(|node| wait_joined(&cluster, node));
    (1..=3).for_each(|node| cluster.set_clock(node, "+0"));
    cluster.kill(3);
    cluster.start_node(3);
    wait_joined(&cluster, 3);
}
