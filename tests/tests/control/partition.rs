//! Tests network faults between hosts in separate namespaces: a broken path between two hosts, dropped large
//! packets, a blocked port, 10% packet loss, and an isolated host. Packets are dropped silently, never
//! rejected.

use holdfast_tests::cluster::{Cluster, Options};
use holdfast_tests::initiator::Protocol;
use holdfast_tests::namespaces::{Cut, isolated};
use holdfast_tests::process::CpuWaits;
use holdfast_tests::wait::{LIMIT, assert_in_time};
use holdfast_tests::writer::{Report, WritePlan, Writer};
use holdfast_tests::{record_measurement, until};
use serde_json::Value;
use std::time::{Duration, Instant};

/// Goal for the longest stall of a write that has to be rerouted. It equals the goal for an owner failure in
/// `failover.rs`.
const GOAL: Duration = Duration::from_secs(3);
/// Goal for the longest stall when a data port is blocked, which heartbeats do not reveal. A connection takes 2 s to
/// break, and a direct attempt takes 1 s to fail. The connection for the replies may break only after the connection for
/// the requests.
const BLOCKED_PORT_GOAL: Duration = Duration::from_secs(7);
/// Goal for the highest latency among the `SMOOTH_WRITES` requests that are measured after a lossy path is
/// bypassed. A lost packet delays a request by at least 200 ms, so a lower latency shows that none was lost.
const LOSSLESS_GOAL: Duration = Duration::from_millis(200);
const SMOOTH_WRITES: u64 = 1_000;
/// Response time goal for an isolated host, which must reply without contacting other hosts.
const LOCAL_REPLY_GOAL: Duration = Duration::from_secs(1);

fn start() -> Cluster {
    Cluster::with(Options { namespaces: true, ..Options::new(3) })
}

/// Starts an NBD writer on every host and an iSCSI writer on each of `over_iscsi`. The writers use disjoint
/// blocks and tolerate no errors.
fn writers(cluster: &Cluster, over_iscsi: &[usize]) -> Vec<(usize, Writer)> {
    let over = |protocol| {
        move |n: usize| {
            let mut plan = WritePlan::through(cluster, n);
            plan.first = (n as u64 * 2 + protocol as u64) << 14;
            plan.protocol = protocol;
            (n, Writer::start(plan))
        }
    };
    let over_nbd = (1..=cluster.size()).map(over(Protocol::Nbd));
    over_nbd.chain(over_iscsi.iter().copied().map(over(Protocol::Iscsi))).collect()
}

fn stop(writers: Vec<(usize, Writer)>) -> Vec<(usize, Report)> {
    writers.into_iter().map(|(n, writer)| (n, writer.stop())).collect()
}

/// Verifies each writer's data through a different host, and asserts that all copies are identical.
fn assert_intact(cluster: &Cluster, reports: &[(usize, Report)]) {
    reports.iter().for_each(|(n, report)| report.assert_intact(cluster, &[n % cluster.size() + 1]));
    cluster.assert_copies_equal();
}

/// Asserts that neither end of a broken path has declared the other dead since `waits` began.
fn assert_neither_was_declared_dead(cluster: &Cluster, [one, other]: [usize; 2], waits: CpuWaits) {
    cluster.assert_not_declared_dead(one, other, &waits);
    cluster.assert_not_declared_dead(other, one, &waits);
}

/// Waits until every copy is in sync while two hosts communicate through a third. The cluster reports
/// `degraded` in this state, because it depends on the relaying host.
fn wait_in_sync(cluster: &Cluster) {
    until("every copy is in sync", LIMIT, || cluster.has_health("degraded"));
}

/// Injects `cut` between the segment's owner and another host. I/O must continue with no host declared down,
/// while the third host relays their traffic.
fn check_relay(cut: Cut) {
    let mut cluster = start();
    let owner = cluster.owner(0);
    let other = owner % 3 + 1;
    let writers = writers(&cluster, &[1, 2, 3]);
    Writer::wait_each(&writers, 200);

    let waits = CpuWaits::record((1..=3).map(|n| cluster.pid(n)).collect());
    let moment = Instant::now();
    cluster.namespaces().cut(other, &[owner], cut);
    for (at, from) in [(owner, other), (other, owner)] {
        until(&format!("host {at} relays to host {from}"), LIMIT, || {
            cluster.metric(at, "holdfast_relayed_hosts") == 1.0
        });
    }
    Writer::wait_each(&writers, 200);

    // The fault must last longer than the hosts need to declare each other dead.
    Writer::calmly(&writers, || Writer::wait_each(&writers, 200));
    let third = (1 + 2 + 3) - owner - other;
    assert!(cluster.metric(third, "holdfast_relays") > 0.0, "host {third} carries nothing");

    let low = owner.min(other);
    let high = owner.max(other);
    let line = format!("host-{low} and host-{high} cannot reach each other directly");
    // Once the network checks have found the cause, `status` reports that cause instead of `line`.
    let names_cause = |problem: &Value| matches!(cut, Cut::Large) && problem["code"] == "mtu-mismatch";
    let names_hosts =
        |problem: &Value| problem["summary"].as_str().is_some_and(|summary| summary.starts_with(&line));
    let reports_cut = |problem: &Value| names_cause(problem) || names_hosts(problem);
    Writer::calmly(&writers, || {
        until("the third host's status reports the cut", LIMIT, || {
            cluster.json(third, &["status"])["problems"]
                .as_array()
                .is_some_and(|problems| problems.iter().any(reports_cut))
        });
    });

    wait_in_sync(&cluster);
    assert_neither_was_declared_dead(&cluster, [owner, other], waits);

    cluster.namespaces().heal(other);
    Writer::calmly(&writers, || {
        for at in [owner, other] {
            until(&format!("host {at} is reached directly"), LIMIT, || {
                cluster.metric(at, "holdfast_relayed_hosts") == 0.0
            });
        }
    });
    Writer::wait_each(&writers, 200);

    let reports = stop(writers);
    for (n, report) in &reports {
        let stall = report.longest_wait_since(moment);
        record_measurement(
            format!("longest stall when two hosts lose {cut:?} between them, through host {n}"),
            stall,
            if matches!(cut, Cut::DataPort) { BLOCKED_PORT_GOAL } else { GOAL },
        );
    }
    assert_intact(&cluster, &reports);

    // Relaying must also work when the fault exists before the daemon starts.
    cluster.kill(other);
    cluster.namespaces().cut(other, &[owner], cut);
    cluster.start_host(other);
    wait_in_sync(&cluster);
    let after = writers_through(&cluster, other);
    Writer::wait_each(&after, 200);
    assert_intact(&cluster, &stop(after));
}

fn writers_through(cluster: &Cluster, host: usize) -> Vec<(usize, Writer)> {
    let mut plan = WritePlan::through(cluster, host);
    plan.first = 8 << 14;
    vec![(host, Writer::start(plan))]
}

#[test]
fn two_partitioned_hosts_communicate_through_the_third() {
    isolated(|| check_relay(Cut::All));
}

#[test]
fn a_path_that_drops_large_packets_is_not_used() {
    isolated(|| check_relay(Cut::Large));
}

#[test]
fn a_blocked_port_between_two_hosts_is_bypassed() {
    isolated(|| check_relay(Cut::DataPort));
}

/// Returns the number of packet loss problems that host `at` reports and that contain `says`.
fn count_lossy_paths(cluster: &Cluster, at: usize, says: &str) -> usize {
    let status = cluster.json(at, &["status"]);
    let problems = status["problems"].as_array().expect("status lists problems");
    let is_one = |p: &&str| p.contains("packet loss from host") && p.contains(says);
    problems
        .iter()
        .filter_map(|p| p["summary"].as_str())
        .filter(is_one)
        .map(|p| p.matches("from host").count())
        .sum()
}

/// The path between the segment's `owner` and the host `other` loses packets, so their traffic must go through the `third`
/// host. `relay(n)` waits until both relay to n hosts. Each direction counts as one lossy path.
#[test]
fn a_lossy_path_is_bypassed_if_another_is_clean() {
    isolated(|| {
        let cluster = start();
        let owner = cluster.owner(0);
        let other = owner % 3 + 1;
        let third = (1 + 2 + 3) - owner - other;
        let writers = writers(&cluster, &[other]);
        Writer::wait_each(&writers, 200);

        let waits = CpuWaits::record((1..=3).map(|n| cluster.pid(n)).collect());
        let loss_began = Instant::now();
        cluster.namespaces().cut(owner, &[other], Cut::Loss);
        cluster.namespaces().cut(other, &[owner], Cut::Loss);

        let relay = |n: f64| {
            for at in [owner, other] {
                until(&format!("host {at} relays to {n} hosts"), LIMIT, || {
                    cluster.metric(at, "holdfast_relayed_hosts") == n
                });
            }
        };
        relay(1.0);
        println!("loss between hosts {owner} and {other}: gone around after {:.3?}", loss_began.elapsed());

        // Measure the writes in a period in which the relay is in use.
        Writer::wait_each(&writers, 200);
        let relayed_since = Instant::now();
        Writer::wait_each(&writers, SMOOTH_WRITES);
        let relayed_until = Instant::now();

        until("the third host's status tells of both directions", LIMIT, || {
            count_lossy_paths(&cluster, third, "is relayed through another host") == 2
        });
        assert_in_time(cluster.events("path-lossy").len() == 2, "each direction was found lossy once");
        assert_neither_was_declared_dead(&cluster, [owner, other], waits);

        // Make all paths to `other` lossy, as if its own cable were bad. Relaying no longer avoids the loss,
        // so the hosts must return to the direct path.
        let lossy_cable = Instant::now();
        cluster.namespaces().cut(third, &[other], Cut::Loss);
        cluster.namespaces().heal(other);
        cluster.namespaces().cut(other, &[owner, third], Cut::Loss);
        relay(0.0);
        until("status says that there is no other way", LIMIT, || {
            count_lossy_paths(&cluster, third, "no other host reaches both without loss") == 4
        });

        for host in [owner, other, third] {
            cluster.namespaces().heal(host);
        }
        Writer::calmly(&writers, || {
            until("nobody loses packets", LIMIT, || count_lossy_paths(&cluster, third, "") == 0);
        });
        relay(0.0);
        Writer::wait_each(&writers, 200);
        cluster.wait_healthy();

        let reports = stop(writers);
        for (n, report) in &reports {
            let smooth = report.longest_wait_between(relayed_since, relayed_until);
            let before = report.longest_wait_between(loss_began, relayed_since);
            let after = report.longest_wait_since(lossy_cable);
            println!(
                "a writer through host {n}: longest stall {before:.3?} before, with a bad cable {after:.3?}"
            );
            record_measurement(
                format!("longest wait once a lossy way is gone around, through host {n}"),
                smooth,
                LOSSLESS_GOAL,
            );
        }
        assert_intact(&cluster, &reports);
    });
}

#[test]
fn a_host_without_a_network_keeps_its_initiators_and_the_others_continue() {
    isolated(|| {
        let cluster = start();
        let owner = cluster.owner(0);
        let others: Vec<usize> = (1..=3).filter(|n| *n != owner).collect();
        let writers = writers(&cluster, &[owner]);
        Writer::wait_each(&writers, 200);

        let moment = Instant::now();
        cluster.namespaces().cut(owner, &others, Cut::All);
        for (_, writer) in writers.iter().filter(|(n, _)| *n != owner) {
            writer.wait_more(200, LIMIT);
        }
        until("control knows that the owner is away", LIMIT, || {
            cluster.json(others[0], &["status"])["hosts"][owner - 1]["state"] == "down"
        });

        // The isolated host must reply promptly with its local view and must not report itself healthy.
        until("the one that is alone notices", LIMIT, || {
            let status = cluster.json(owner, &["status"]);
            status["control_quorum"] == false && status["unreachable_hosts"] == serde_json::json!(others)
        });

        let asked = Instant::now();
        let status = cluster.json(owner, &["status"]);
        let hosts = cluster.json(owner, &["host", "ls"]);
        record_measurement("two answers of a host that is alone", asked.elapsed(), LOCAL_REPLY_GOAL);
        assert_eq!((&status["control_quorum"], &status["health"]), (&false.into(), &"stalled".into()));
        for other in &others {
            assert_eq!(hosts[other - 1]["state"], "down", "{hosts:#}");
        }

        let healed = Instant::now();
        cluster.namespaces().heal(owner);
        Writer::wait_each(&writers, 200);
        cluster.wait_healthy();

        let reports = stop(writers);
        for (n, report) in &reports {
            // Subtract the outage for writers on the isolated host, because they must wait until it
            // reconnects. The other writers wait only for a new owner.
            let waited = report.longest_wait_since(moment);
            let stall = if *n == owner { waited.saturating_sub(healed - moment) } else { waited };
            let whose = if *n == owner { "there, once it is back" } else { "elsewhere" };
            record_measurement(
                format!("longest stall when the owner's host has no network, {whose}"),
                stall,
                GOAL,
            );
        }
        assert_intact(&cluster, &reports);
    });
}

/// The leader can send, but receives no control traffic, so all other hosts seem dead to it. It must not act on that. Each
/// decision of its director would be a `directed` event.
#[test]
fn a_leader_that_receives_no_heartbeats_hands_over_leadership_and_declares_nobody_dead() {
    isolated(|| {
        let cluster = start();
        let deaf = cluster.leader();
        let others: Vec<usize> = (1..=3).filter(|n| *n != deaf).collect();
        let writers = writers_through(&cluster, others[0]);
        Writer::wait_each(&writers, 200);

        let decisions = || cluster.events("directed").iter().filter(|event| event["host"] == deaf).count();
        let before = decisions();
        let moment = Instant::now();
        cluster.namespaces().cut(deaf, &others, Cut::IncomingControl);

        let is_led_by_another = || {
            let hosts = cluster.json(others[0], &["host", "ls"]);
            others.iter().any(|n| hosts[n - 1]["leader"] == true)
        };
        until("another host leads", LIMIT, || {
            assert_eq!(decisions(), before, "the deaf host judged the others");
            is_led_by_another()
        });
        record_measurement(
            "a leader that receives no heartbeats is replaced after",
            moment.elapsed(),
            2 * GOAL,
        );

        cluster.wait_event("leadership-transferred", "receives no heartbeats", "firewall");
        cluster.wait_down(others[0], deaf);
        cluster.cli(others[1], &["volume", "create", "meanwhile", "--size", "64M", "--copies", "2"]);
        Writer::wait_each(&writers, 200);
        assert_in_time(is_led_by_another(), "the new leader has kept the lead");
        assert_eq!(decisions(), before, "the deaf host judged the others");

        cluster.namespaces().heal(deaf);
        cluster.wait_healthy();
        assert_intact(&cluster, &stop(writers));
    });
}

fn start_five() -> Cluster {
    Cluster::with(Options { namespaces: true, ..Options::new(5) })
}

/// A firewall on one host drops the connections that one other host opens. The opposite direction works.
#[test]
fn a_one_way_partition_between_two_of_five_hosts_is_relayed_whichever_of_them_leads() {
    isolated(|| {
        let cluster = start_five();
        let leader = cluster.leader();
        let [follower, other] = [leader % 5 + 1, (leader + 1) % 5 + 1];
        let writers = writers_through(&cluster, follower);
        for (deaf, unheard) in [(leader, follower), (follower, leader), (follower, other)] {
            let waits = CpuWaits::record((1..=5).map(|n| cluster.pid(n)).collect());
            cluster.namespaces().cut(deaf, &[unheard], Cut::IncomingControl);
            until("both ends use a relay", LIMIT, || {
                [deaf, unheard].iter().all(|n| cluster.metric(*n, "holdfast_relayed_hosts") > 0.0)
            });
            for host in [deaf, unheard] {
                until("a change is made", LIMIT, || cluster.try_cli(host, &["join-token", "create"]).is_ok());
            }
            Writer::wait_each(&writers, 200);
            assert_neither_was_declared_dead(&cluster, [deaf, unheard], waits);
            cluster.namespaces().heal(deaf);
            cluster.wait_healthy();
        }
        assert_intact(&cluster, &stop(writers));
    });
}

#[test]
fn a_follower_that_receives_no_heartbeats_is_failed_over_and_disturbs_nobody() {
    isolated(|| {
        let cluster = start_five();
        let leader = cluster.leader();
        let deaf = leader % 5 + 1;
        let others: Vec<usize> = (1..=5).filter(|n| *n != deaf).collect();
        let writers = writers_through(&cluster, leader);
        cluster.namespaces().cut(deaf, &others, Cut::IncomingControl);
        cluster.wait_down(leader, deaf);
        cluster.cli(leader, &["volume", "create", "meanwhile", "--size", "64M"]);
        Writer::wait_each(&writers, 500);
        assert!(cluster.events("directed").iter().all(|event| event["host"] != deaf), "the deaf host led");
        cluster.namespaces().heal(deaf);
        cluster.wait_healthy();
        assert_in_time(cluster.leader() == leader, "there was no election");
        assert_intact(&cluster, &stop(writers));
    });
}
