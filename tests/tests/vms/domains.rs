//! Tests the loss of a whole rack or room, and a broken link between two rooms.

use holdfast_tests::cluster::{Cluster, Options};
use holdfast_tests::namespaces::{Cut, isolated};
use holdfast_tests::until;
use holdfast_tests::wait::{LIMIT, wait_for};
use holdfast_tests::writer::{WritePlan, Writer};
use serde_json::Value;

const TIE_BREAKER: usize = 3;
const ROOMS: [[usize; 2]; 2] = [[1, 4], [2, 5]];

/// Names a failure domain for each group of hosts, and turns the spreading on.
fn spread(cluster: &Cluster, domains: &[&[usize]]) {
    for (index, hosts) in domains.iter().enumerate() {
        for host in *hosts {
            cluster.run(1, &format!("host set host-{host} --failure-domain domain-{index} --yes"));
        }
    }
    cluster.run(1, "domain spread on --yes");
}

fn wait_for_promise(cluster: &Cluster) {
    until("any one domain may fail", LIMIT, || {
        cluster.query_any(&["status"])["domains"]["any_may_fail"] == true
    });
}

fn voters(cluster: &Cluster, asked: usize) -> Vec<usize> {
    let hosts = cluster.json(asked, &["host", "ls"]);
    (1..=cluster.size()).filter(|host| hosts[host - 1]["voter"] == true).collect()
}

/// Returns the room of `host`, and then the other one.
fn rooms_from(host: usize) -> [[usize; 2]; 2] {
    if ROOMS[0].contains(&host) { ROOMS } else { [ROOMS[1], ROOMS[0]] }
}

fn leader_in_a_room(cluster: &Cluster) -> usize {
    wait_for("a room leads", LIMIT, || Some(cluster.leader()).filter(|host| *host != TIE_BREAKER))
}

fn bytes_received(cluster: &Cluster, host: usize) -> u64 {
    let said = cluster.namespaces().ip(host, &["-json", "-statistics", "link", "show", "net"]);
    let links: Value = serde_json::from_str(&said).expect("JSON");
    links[0]["stats64"]["rx"]["bytes"].as_u64().expect("a counter")
}

/// The large rack has hosts 1 and 2. It begins with two of three copies, and with half of the votes.
#[test]
fn writes_continue_without_the_largest_of_three_racks() {
    isolated(|| {
        let mut cluster = Cluster::with(Options { namespaces: true, ..Options::new(3) });
        cluster.add_host("1G", None);
        let writer = Writer::start(WritePlan::through(&cluster, 3));
        writer.wait_more(50, LIMIT);

        spread(&cluster, &[&[1, 2], &[3], &[4]]);
        wait_for_promise(&cluster);
        assert!(matches!(voters(&cluster, 3)[..], [1, 3, 4] | [2, 3, 4]));

        let new = cluster.add_host("1G", None);
        writer.wait_more(50, LIMIT);
        assert!(!voters(&cluster, 3).contains(&new), "a host without a domain votes");

        cluster.kill(1);
        cluster.kill(2);
        cluster.ask_first(3);
        cluster.wait_down(3, 1);
        cluster.wait_down(3, 2);
        writer.wait_more(50, LIMIT);
        writer.stop().assert_intact(&cluster, &[4]);
    });
}

#[test]
fn one_room_wins_when_the_link_breaks_and_the_other_takes_over_when_it_burns() {
    isolated(|| {
        let mut cluster = Cluster::with(Options { namespaces: true, ..Options::new(2) });
        cluster.add_tie_breaker();
        cluster.ask_first(TIE_BREAKER);
        cluster.add_idle_image();
        cluster.run_vm("web", &[]);
        cluster.wait_vm_runs("web", None);
        cluster.add_host("1G", None);
        cluster.add_host("1G", None);
        cluster.run(1, "volume create base --size 16M --copies 3");
        cluster.run(1, "volume snapshot create base old");
        cluster.run(1, "volume clone base@old kept");
        cluster.run(1, "volume clone base@old binned");
        cluster.run(1, "volume rm binned --yes");
        cluster.run(1, "volume rm base --yes");
        cluster.run(1, "bin rm base --yes");
        spread(&cluster, &[&ROOMS[0], &ROOMS[1]]);

        // The deleted origin and its clone in the bin follow, or the promise would never hold.
        until("the copies are lowered", LIMIT, || {
            cluster.try_cli(1, &["volume", "set", "kept", "--copies", "2", "--yes"]).is_ok()
        });
        cluster.wait_healthy();

        // The room that relays the other's traffic with the tie-breaker must not fail.
        wait_for_promise(&cluster);
        ROOMS[1].iter().for_each(|host| cluster.namespaces().cut(*host, &[TIE_BREAKER], Cut::All));
        until("the promise ends", LIMIT, || {
            cluster.json(1, &["status"])["domains"]["obstacles"].to_string().contains("broken-path")
        });
        ROOMS[1].iter().for_each(|host| cluster.namespaces().heal(*host));
        wait_for_promise(&cluster);

        // The link breaks, and the guest is in the room that does not lead.
        let leader = leader_in_a_room(&cluster);
        let [winners, losers] = rooms_from(leader);
        if !losers.contains(&cluster.wait_vm_runs("web", None)) {
            cluster.run(leader, &format!("vm migrate web --to host-{}", losers[0]));
        }
        let old_host = cluster.wait_vm_runs("web", None);
        let mut plan = WritePlan::through_any(&cluster, &winners);
        plan.blocks_per_write = 16;
        let writer = Writer::start(plan);
        writer.wait_more(20, LIMIT);
        losers.iter().for_each(|host| cluster.namespaces().cut(*host, &winners, Cut::All));
        losers.iter().for_each(|host| cluster.wait_down(leader, *host));

        let before = bytes_received(&cluster, TIE_BREAKER);
        writer.wait_more(100, LIMIT);
        let received = bytes_received(&cluster, TIE_BREAKER) - before;
        println!("the tie-breaker received {received} bytes during 100 writes of 64 KiB");
        assert!(received < 100 * (64 << 10) / 2, "the tie-breaker received {received} bytes");
        assert_eq!(cluster.metric(TIE_BREAKER, "holdfast_relays"), 0.0);
        let report = writer.stop();

        assert!(winners.contains(&cluster.wait_vm_runs("web", Some(old_host))));
        assert!(!cluster.has_running_qemu(old_host), "the guest runs in both rooms");
        assert_eq!(cluster.leader(), leader);

        // Without the leader, only the tie-breaker's log can win. If the leader stays away, the other room gets the lead
        // in the end. It has stale copies, so the lead must return in both cases.
        for stays_away in [false, true] {
            let leader = leader_in_a_room(&cluster);
            cluster.kill(leader);
            if stays_away {
                until("the other room leads", LIMIT, || losers.contains(&cluster.leader()));
            }
            cluster.start_host(leader);
            until("the room with the data leads", LIMIT, || winners.contains(&cluster.leader()));
            losers.iter().for_each(|host| cluster.wait_down(TIE_BREAKER, *host));
        }
        report.assert_intact(&cluster, &winners);

        losers.iter().for_each(|host| cluster.namespaces().heal(*host));
        until("all copies are in sync", LIMIT, || cluster.has_health("healthy"));
        cluster.assert_copies_equal();
        wait_for_promise(&cluster);

        // The room with the guest burns.
        let host = cluster.wait_vm_runs("web", None);
        let [burnt, left] = rooms_from(host);
        let mut plan = WritePlan::through(&cluster, left[1]);
        plan.first = 8 << 14;
        let writer = Writer::start(plan);
        writer.wait_more(20, LIMIT);
        burnt.iter().for_each(|host| cluster.cut_power(*host));
        assert!(left.contains(&cluster.wait_vm_runs("web", Some(host))));
        writer.wait_more(20, LIMIT);
        writer.stop().assert_intact(&cluster, &left);
        let why = cluster.run(left[0], "why vm:web");
        assert!(why.contains("Failure domain domain-"), "{why}");
        report.assert_intact(&cluster, &left);
        assert_eq!(voters(&cluster, TIE_BREAKER), [1, 2, 3, 4, 5]);
    });
}
