//! Tests for the Raft group: joins, forwarding, leader failure, restarts from disk, partitions, and lagging
//! hosts.

use crate::common::{Cluster, new_host, timings};
use holdfast_cluster::{Command, CommandError, CommandResult, Format, HostCommand, ObjectType, PoolCommand};
use holdfast_consensus::{MembershipStatus, ProposeError, Timings};
use holdfast_types::*;
use std::collections::BTreeSet;
use std::future::poll_fn;
use std::task::Poll;
use std::time::{Duration, Instant};

fn pool(name: impl Into<String>) -> Command {
    Command::Pool(PoolCommand::Create { name: name.into() })
}

fn address(host: u16, n: u64) -> Command {
    // Use `HostCommand::Started` as a test command because it is safe to retry, and each new nonce `n` changes the
    // map.
    Command::Host(HostCommand::Started {
        host: HostId(host),
        boot_nonce: n,
        address: format!("10.0.0.{host}"),
    })
}

#[test]
fn three_hosts_agree_on_what_a_follower_proposed() {
    let cluster = Cluster::new(3, timings());
    let leader = cluster.leader();
    let follower = if leader == 1 { 2 } else { 1 };
    assert_eq!(cluster.propose(follower, pool("fast")), Ok(CommandResult::Done));
    let refused = CommandError::NameTaken { what: ObjectType::Pool, name: "fast".into() };
    assert_eq!(cluster.propose(follower, pool("fast")), Err(ProposeError::Rejected(refused)));
    let version = cluster.map(leader).version;
    for n in 1..=3 {
        cluster.wait("the pool on every host", |c| {
            (c.map(n).version >= version && c.map(n).pools.contains_key("fast")).then_some(())
        });
        assert_eq!(cluster.map(n), cluster.map(leader));
    }
    let host = &cluster.hosts[&HostId(follower)];
    let read = cluster.linearizable_map(follower);
    assert!(read.version >= version);
    assert_eq!(host.control.metrics().voters, [1, 2, 3].map(HostId));
}

#[test]
fn bootstrap_and_add_voter_may_be_repeated() {
    let cluster = Cluster::new(2, timings());
    let first = &cluster.hosts[&HostId(1)];
    assert_eq!(cluster.map(1).format, Format::KNOWN, "a new cluster needs no confirmation");
    let bootstrap =
        |id| first.runtime.block_on(first.control.bootstrap(ClusterId(id), "test".into(), new_host(1)));
    assert_eq!(bootstrap(7), Ok(()));
    let other = CommandError::AlreadyBootstrapped { have: ClusterId(7) };
    assert_eq!(bootstrap(8), Err(ProposeError::Rejected(other)));
    first.runtime.block_on(first.control.add_voter(HostId(2), "10.0.0.2".into())).expect("it votes already");
    first.runtime.block_on(first.control.remove_voter(HostId(2))).expect("it can be removed");
    first.runtime.block_on(first.control.remove_voter(HostId(2))).expect("and again");
    assert_eq!(first.control.metrics().voters, [HostId(1)]);
}

#[test]
fn a_killed_leader_is_replaced_and_nothing_answered_is_lost() {
    let mut cluster = Cluster::new(3, timings());
    let leader = cluster.leader();
    for i in 0..20 {
        cluster.propose(leader, pool(format!("before-{i}"))).expect("a pool");
    }
    cluster.kill(leader);
    let started = Instant::now();
    let other = *cluster.hosts.keys().next().expect("two are left");
    cluster.propose(other.0, address(other.0, 77)).expect("the others elect a leader");
    println!("a killed leader cost {:?}", started.elapsed());
    // Use a linearizable read, because only the leader may have applied the acknowledged commands so far.
    let map = cluster.linearizable_map(other.0);
    assert!((0..20).all(|i| map.pools.contains_key(&format!("before-{i}"))));
    cluster.start(leader);
    let version = map.version;
    cluster.wait("the killed host catches up", |c| (c.map(leader).version >= version).then_some(()));
}

#[test]
fn a_stopping_leader_hands_over_and_changes_continue_at_once() {
    let mut cluster = Cluster::new(3, timings());
    for n in 1..=3 {
        // Mark the hosts as up, because only such hosts can receive the leadership.
        cluster.propose(n, address(n, 7)).expect("a start");
    }
    let leader = cluster.leader();
    let host = &cluster.hosts[&HostId(leader)];
    assert!(
        host.runtime.block_on(host.control.hand_over_lead(&BTreeSet::new())),
        "[timeout] nobody took the lead"
    );
    assert!(!host.control.is_leader(), "[timeout] it won another election");
    let other = if leader == 1 { 2 } else { 1 };
    cluster.kill(leader);
    let started = Instant::now();
    cluster.propose(other, address(other, 78)).expect("another host leads");
    let took = started.elapsed();
    println!("after the lead was handed over, a change took {took:?}");
    // The proposal must take less than one lease period (`election_max`). Without the leadership transfer,
    // replacing the killed leader would take at least that long.
    assert!(took < timings().election_max, "[timeout] {took:?}");
}

#[test]
fn a_follower_or_single_host_hands_over_no_leadership() {
    let cluster = Cluster::new(2, timings());
    let leader = cluster.leader();
    let hands_over = |n: u16| {
        let host = &cluster.hosts[&HostId(n)];
        host.runtime.block_on(host.control.hand_over_lead(&BTreeSet::new()))
    };
    assert!(!hands_over(3 - leader));
    // The leader must not transfer its leadership either, because the map does not list the only other host
    // as up.
    assert!(!hands_over(leader));
    assert_eq!(cluster.propose(1, pool("after")), Ok(CommandResult::Done));
}

#[test]
fn killing_all_hosts_loses_no_acknowledged_change() {
    let mut cluster = Cluster::new(3, timings());
    for i in 0..10 {
        cluster.propose(1, pool(format!("p{i}"))).expect("a pool");
    }
    for n in 1..=3 {
        cluster.kill(n);
    }
    for n in 1..=3 {
        cluster.start(n);
    }
    cluster.leader();
    for n in 1..=3 {
        let map = cluster.linearizable_map(n);
        assert!((0..10).all(|i| map.pools.contains_key(&format!("p{i}"))), "an answered pool is lost");
    }
    assert_eq!(cluster.propose(2, pool("after")), Ok(CommandResult::Done));
}

#[test]
fn a_host_killed_in_the_middle_of_proposals_starts_from_its_disk() {
    let mut cluster = Cluster::new(1, timings());
    let control = cluster.hosts[&HostId(1)].control.clone();
    let answered = std::sync::Arc::new(parking_lot::Mutex::new(Vec::new()));
    let noted = answered.clone();
    let runtime = cluster.hosts[&HostId(1)].runtime.handle().clone();

    let stream = runtime.spawn(async move {
        for i in 0.. {
            if control.propose(pool(format!("p{i}"))).await.is_ok() {
                noted.lock().push(i);
            }
            if i > 5_000 {
                break;
            }
        }
    });

    cluster.wait("some answers", |_| (answered.lock().len() > 50).then_some(()));
    drop(stream);
    cluster.kill(1);
    let answered = answered.lock().clone();

    cluster.start(1);
    cluster.leader();
    cluster.propose(1, pool("after")).expect("it goes on");
    let map = cluster.map(1);
    assert!(answered.iter().all(|i| map.pools.contains_key(&format!("p{i}"))), "an answered pool is lost");
}

#[test]
fn a_minority_changes_nothing_and_the_majority_continues() {
    let short = Timings { propose: Duration::from_secs(3), ..timings() };
    let cluster = Cluster::new(3, short);
    let leader = cluster.leader();
    let others: Vec<u16> = (1..=3).filter(|n| *n != leader).collect();
    others.iter().for_each(|n| cluster.cut(leader, *n));
    let lonely = cluster.propose(leader, pool("minority"));
    assert!(matches!(lonely, Err(ProposeError::Unknown | ProposeError::Unavailable)), "{lonely:?}");
    let host = &cluster.hosts[&HostId(leader)];
    assert!(host.runtime.block_on(host.control.linearizable_map()).is_none(), "a minority reads nothing");
    cluster.wait("the majority's leader", |c| {
        others.iter().any(|n| c.hosts[&HostId(*n)].control.is_leader()).then_some(())
    });
    cluster.propose(others[0], pool("majority")).expect("the majority goes on");
    cluster.heal();
    cluster
        .wait("the cut-off host hears of it", |c| c.map(leader).pools.contains_key("majority").then_some(()));
    // The pool that the old leader proposed while it was cut off must not exist. Its log entry never reached
    // a majority and is truncated.
    assert!(!cluster.map(leader).pools.contains_key("minority"));
}

#[test]
fn a_host_that_missed_the_purged_log_gets_a_snapshot() {
    let mut cluster = Cluster::new(3, Timings { snapshot_every: 20, ..timings() });
    cluster.leader();
    cluster.kill(3);
    for i in 0..100 {
        cluster.propose(1, pool(format!("p{i}"))).expect("two of three are enough");
    }
    let leader = cluster.leader();
    let snapshot = cluster.wait("a snapshot", |c| {
        c.hosts[&HostId(leader)].control.metrics().snapshot.filter(|index| *index > 60)
    });
    cluster.start(3);
    cluster.wait("everything", |c| (c.map(3).pools.len() == 101).then_some(()));
    let metrics = cluster.hosts[&HostId(3)].control.metrics();
    assert!(metrics.snapshot >= Some(snapshot.min(60)), "it came by snapshot: {metrics:?}");
    // The host must also recover from its own disk: first the snapshot, then the log.
    cluster.kill(3);
    cluster.start(3);
    cluster.wait("everything again", |c| (c.map(3).pools.len() == 101).then_some(()));
}

/// Removes a host in the same order as the daemon: from the map, then from the Raft group.
fn remove(cluster: &Cluster, by: u16, host: u16) {
    let run = cluster.map(by).hosts[&HostId(host)].incarnation;
    cluster
        .propose(by, Command::Host(HostCommand::Down { host: HostId(host), incarnation: run }))
        .expect("it is down");
    cluster.propose(by, Command::Host(HostCommand::Remove { host: HostId(host) })).expect("it is removed");
    let first = &cluster.hosts[&HostId(by)];
    first.runtime.block_on(first.control.remove_voter(HostId(host))).expect("its vote is gone");
    let has_left = first.runtime.block_on(first.control.has_left(HostId(host), Duration::from_secs(60)));
    assert!(has_left, "[timeout] host {host} is still a member");
}

#[test]
fn a_dead_host_that_was_removed_has_no_vote_and_learns_of_it_when_it_is_back() {
    let mut cluster = Cluster::new(4, timings());
    cluster.wait("its vote", |c| (c.hosts[&HostId(4)].control.metrics().voters.len() == 4).then_some(()));
    cluster.kill(4);
    remove(&cluster, 1, 4);
    cluster.wait("three voters", |c| (c.hosts[&HostId(1)].control.metrics().voters.len() == 3).then_some(()));
    // Kill a second host. The proposal must still succeed, which is possible only if the removed host no
    // longer counts as a voter.
    let leader = cluster.leader();
    cluster.kill(if leader == 3 { 2 } else { 3 });
    assert_eq!(cluster.propose(1, pool("without-it")), Ok(CommandResult::Done));
    cluster.start(4);
    let removed = cluster.hosts[&HostId(4)].control.membership_status();
    cluster
        .wait("the removed host knows", |_| (*removed.borrow() == MembershipStatus::Removed).then_some(()));
    let answer = cluster.propose(4, pool("from-beyond"));
    assert_eq!(answer, Err(ProposeError::Unavailable), "nothing of it is taken");
    assert_eq!(cluster.propose(1, pool("after")), Ok(CommandResult::Done));
    assert!(!cluster.map(1).pools.contains_key("from-beyond"));
}

#[test]
fn a_removed_learner_is_informed_when_it_asks() {
    let mut cluster = Cluster::new(8, timings());
    let followers = cluster.hosts[&HostId(1)].control.metrics().learners;
    assert_eq!(followers, [HostId(8)], "more than seven do not vote");
    cluster.wait("the follower has the group", |c| {
        (c.hosts[&HostId(8)].control.metrics().learners == followers).then_some(())
    });
    cluster.kill(8);
    remove(&cluster, 1, 8);
    cluster.start(8);
    let host = &cluster.hosts[&HostId(8)];
    let removed = host.control.membership_status();
    assert_eq!(*removed.borrow(), MembershipStatus::Member, "nobody has told it");
    let mut turn = 0;
    cluster.wait("somebody that was asked tells it", |_| {
        host.runtime.block_on(host.control.ask_whether_removed(turn, Vec::new()));
        turn += 1;
        (*removed.borrow() == MembershipStatus::Removed).then_some(())
    });
}

#[test]
fn garbage_and_impostors_are_answered_and_change_nothing() {
    let cluster = Cluster::new(1, timings());
    let host = &cluster.hosts[&HostId(1)];
    // Wait until the whole log is applied before recording the metrics to compare. A newly elected leader's
    // first entry may still be in flight.
    let before = cluster.wait("all that was logged to be applied", |_| {
        let metrics = host.control.metrics();
        (metrics.is_leader && metrics.applied == metrics.last_log).then_some(metrics)
    });
    for garbage in [vec![], vec![1], vec![0xff; 100], vec![1; 9 << 20]] {
        let answer = host.runtime.block_on(host.control.serve(HostId(9), garbage.into()));
        assert!(!answer.is_empty());
    }
    assert_eq!(host.control.metrics(), before);
}

/// Returns a cluster whose change from one voter to three was interrupted in joint consensus.
fn with_an_interrupted_change() -> Cluster {
    let mut cluster = Cluster::new(1, timings());
    for n in 2..=3 {
        let added = cluster.propose(1, Command::Host(HostCommand::Add(new_host(n))));
        assert_eq!(added, Ok(CommandResult::Host(HostId(n))));
        cluster.start(n);
        let first = &cluster.hosts[&HostId(1)];
        first
            .runtime
            .block_on(first.control.add_learner(HostId(n), format!("10.0.0.{n}")))
            .expect("it joins");
    }

    let host = &cluster.hosts[&HostId(1)];
    let mut change = host.control.set_voters([1, 2, 3].map(HostId).into());
    // Stop polling the change once joint consensus is reached, so that it never writes the final membership
    // entry.
    host.runtime.block_on(poll_fn(|context| match host.control.metrics().joint {
        true => Poll::Ready(()),
        false => change.as_mut().poll(context).map(|done| panic!("it was not interrupted: {done:?}")),
    }));
    drop(change);
    cluster.propose(1, pool("both-halves")).expect("all three are there");
    cluster
}

/// Asserts that the voter change is complete, and that the group commits without host 1. If the group were
/// still in joint consensus, it would need that host.
fn goes_on_without_the_first(mut cluster: Cluster) {
    for n in 1..=3 {
        // A host that lags has not reached joint consensus yet, and so has an earlier set.
        cluster.wait("one set of all three voters", |c| {
            let metrics = c.hosts[&HostId(n)].control.metrics();
            (!metrics.joint && metrics.voters == [1, 2, 3].map(HostId)).then_some(())
        });
    }
    cluster.kill(1);
    cluster.propose(cluster.leader(), pool("two-of-three")).expect("a majority is there");
}

#[test]
fn a_repeated_join_completes_an_interrupted_change() {
    let cluster = with_an_interrupted_change();
    let first = &cluster.hosts[&HostId(1)];
    first.runtime.block_on(first.control.add_voter(HostId(3), "10.0.0.3".into())).expect("it votes");
    goes_on_without_the_first(cluster);
}

#[test]
fn the_leader_completes_a_change_that_nobody_repeats() {
    let cluster = with_an_interrupted_change();
    // Wait until the leader reports joint consensus, which a newly elected leader may not do at once. The
    // wait cannot miss that state, because only `end_joint` below completes the change.
    cluster.wait("half a change", |c| c.hosts[&HostId(c.leader())].control.metrics().joint.then_some(()));
    cluster.wait("the end of the change", |c| {
        let leader = &c.hosts[&HostId(c.leader())];
        leader.runtime.block_on(leader.control.end_joint()).then_some(())
    });
    goes_on_without_the_first(cluster);
}
