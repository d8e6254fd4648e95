//! Tests that a host takes part again as soon as its wrong clock has been corrected.

use holdfast_net::ca::Validity;
use holdfast_net::{Authority, HostKey, Identity};
use holdfast_tests::cluster::{Cluster, Options};
use holdfast_tests::until;
use holdfast_tests::wait::LIMIT;
use holdfast_types::HostId;
use time::{Duration, OffsetDateTime};

fn certificate(cluster: &Cluster, host: usize) -> String {
    std::fs::read_to_string(cluster.dir(host).join("identity/host.pem")).expect("every host has one")
}

/// Replaces a stopped host's certificate with one that is valid between two days, counted from today.
fn set_validity(cluster: &Cluster, host: usize, [from, until]: [i64; 2]) {
    let folder = cluster.dir(host).join("identity");
    let key = HostKey::load(&folder.join("host.key")).expect("every host has one");
    let day = |days| OffsetDateTime::now_utc() + Duration::days(days);
    let validity = Validity { from: day(from), until: day(until) };
    let authority = Authority::load(&folder).expect("every host holds the authority");
    let pem = authority.issue_for(HostId(host as u16), key.public(), validity).expect("a certificate");
    Identity::store(&folder, &key, &pem).expect("the folder can be written");
}

/// Waits until a host that has just started is up under its new incarnation.
fn wait_joined(cluster: &Cluster, host: usize) {
    until("the host commits a change", LIMIT, || cluster.try_cli(host, &["join-token", "create"]).is_ok());
    cluster.wait_healthy();
}

#[test]
fn a_leader_or_follower_that_renewed_its_certificate_next_year_is_accepted_today() {
    let mut cluster = Cluster::with(Options { clocks: true, ..Options::new(3) });
    let leader = cluster.leader();
    for host in [leader, leader % 3 + 1] {
        let before = certificate(&cluster, host);
        cluster.set_clock(host, "+400d");
        until("the certificate is renewed", LIMIT, || certificate(&cluster, host) != before);
        cluster.set_clock(host, "+0");
        // Restart the daemon, because only new connections check certificates.
        cluster.kill(host);
        cluster.start_host(host);
        wait_joined(&cluster, host);
    }
}

#[test]
fn a_certificate_that_is_not_valid_yet_is_renewed() {
    let mut cluster = Cluster::start(3);
    cluster.kill(3);
    set_validity(&cluster, 3, [400, 765]);
    cluster.start_host(3);
    wait_joined(&cluster, 3);
}

/// The hosts were off for a year, and boot with old times because their clock batteries are dead. Their certificates
/// expire when NTP sets the clocks.
#[test]
fn certificates_that_expire_when_the_clocks_are_corrected_are_renewed_without_a_restart() {
    let mut cluster = Cluster::with(Options { clocks: true, ..Options::new(3) });
    cluster.kill_all();
    for host in 1..=3 {
        set_validity(&cluster, host, [-1000, -1]);
        cluster.set_clock(host, "-500d");
        cluster.start_host(host);
    }
    (1..=3).for_each(|host| wait_joined(&cluster, host));
    (1..=3).for_each(|host| cluster.set_clock(host, "+0"));
    cluster.kill(3);
    cluster.start_host(3);
    wait_joined(&cluster, 3);
}
