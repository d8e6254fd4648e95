//! Tests for the director. A killed owner's segments fail over in time, and a returning host is marked as up.
//! A restarted daemon takes over the segments of its previous incarnation.

use crate::common::{Cluster, timings};
use holdfast_cluster::{
    AccessCommand, Command, CommandResult, Format, HostState, PoolCommand, TokenHash, UnixSeconds,
    VolumeCommand,
};
use holdfast_consensus::StoppedControl;
use holdfast_types::*;
use std::time::Instant;

fn volume(cluster: &Cluster, copies: u8) {
    let create = Command::Volume(VolumeCommand::Create {
        name: "demo".into(),
        size: 6 << 30,
        copies,
        pool: "default".into(),
        created: UnixSeconds(1),
    });
    assert_eq!(cluster.propose(1, create), Ok(CommandResult::Volume(VolumeId(1))));
    activate_all(cluster);
}

/// Activates all grants, as the owners would.
fn activate_all(cluster: &Cluster) {
    let at = *cluster.hosts.keys().next().expect("a host");
    for info in cluster.map(at.0).segments.values() {
        let tail = LogPosition::new(info.granted.epoch, info.active.tail.lsn.next());
        let command = SegmentCommand::Activated { segment: info.key, epoch: info.granted.epoch, tail };
        cluster.propose(at.0, Command::Segment(command)).expect("activated");
    }
}

fn running(count: u16) -> Cluster {
    let mut cluster = Cluster::new(count, timings());
    for n in 1..=count {
        drop(cluster.run_host(n, 100 + u64::from(n)));
    }
    for n in 1..=count {
        cluster.wait("all are up", |c| {
            c.map(n).hosts.values().all(|it| it.state == HostState::Up).then_some(())
        });
    }
    cluster
}

#[test]
fn a_killed_follower_is_down_and_its_segments_have_other_owners() {
    let mut cluster = running(3);
    volume(&cluster, 3);
    let leader = cluster.leader();
    let victim = if leader == 1 { 2 } else { 1 };
    let owned = cluster.map(leader).segments.values().filter(|s| s.granted.owner == HostId(victim)).count();
    assert_eq!(owned, 2, "[timeout] owners are spread, unless a host was late");
    cluster.kill(victim);
    let started = Instant::now();
    cluster.wait("other owners", |c| {
        let map = c.map(leader);
        let gone = map.segments.values().all(|s| s.granted.owner != HostId(victim));
        (gone && map.hosts[&HostId(victim)].state == HostState::Down).then_some(())
    });
    println!("a killed owner's segments were granted anew after {:?}", started.elapsed());
    let map = cluster.map(leader);
    let moved: Vec<_> = map.segments.values().filter(|s| s.granted.epoch == Epoch(2)).collect();
    assert_eq!(moved.len(), owned, "[timeout] nothing else is granted anew, unless a host was late");
    assert!(
        moved.iter().all(|s| s.granted.set.len() == 3),
        "[timeout] the dead copy stays in S: two of three are there"
    );
}

#[test]
fn a_killed_leader_is_replaced_as_leader_and_as_owner() {
    let mut cluster = running(3);
    volume(&cluster, 3);
    let leader = cluster.leader();
    cluster.kill(leader);
    let started = Instant::now();
    let other = cluster.hosts.keys().next().expect("two are left").0;
    cluster.wait("other owners", |c| {
        c.map(other).segments.values().all(|s| s.granted.owner != HostId(leader)).then_some(())
    });
    println!("a killed leader's segments were granted anew after {:?}", started.elapsed());
}

#[test]
fn a_two_copy_segment_drops_the_dead_copy() {
    let mut cluster = running(3);
    volume(&cluster, 2);
    let leader = cluster.leader();
    let victim = if leader == 1 { 2 } else { 1 };
    cluster.kill(victim);
    cluster.wait("sets without the dead copy", |c| {
        c.map(leader)
            .segments
            .values()
            .all(|s| s.granted.set.iter().all(|r| r.host != HostId(victim)))
            .then_some(())
    });
    let map = cluster.map(leader);
    assert!(map.segments.values().all(|s| s.members.len() == 2), "it stays a member, to be resynced");
}

#[test]
fn a_new_run_of_a_host_is_granted_what_its_old_run_owned() {
    let mut cluster = running(3);
    volume(&cluster, 3);
    let leader = cluster.leader();
    let victim = if leader == 1 { 2 } else { 1 };
    let owned = |c: &Cluster, run: u64| {
        let map = c.map(leader);
        let of = |s: &&std::sync::Arc<SegmentInfo>| {
            s.granted.owner == HostId(victim) && s.granted.owner_incarnation == ProcessIncarnation(run)
        };
        map.segments.values().filter(of).count()
    };
    let before = owned(&cluster, 1);
    assert_eq!(before, 2, "[timeout] owners are spread, unless a host was late");
    cluster.kill(victim);
    cluster.start(victim);
    // Register a new incarnation before the host is declared dead. This alone must cause new grants for the
    // segments that the old incarnation owned.
    drop(cluster.run_host(victim, 999));
    cluster.wait("grants to the new run, or to others", |c| (owned(c, 1) == 0).then_some(()));
    cluster.wait("the host is up", |c| {
        (c.map(leader).hosts[&HostId(victim)].state == HostState::Up).then_some(())
    });
}

#[test]
fn the_next_run_of_a_dead_host_is_not_taken_for_the_dead_one() {
    let mut cluster = running(3);
    let leader = cluster.leader();
    let victim = if leader == 1 { 2 } else { 1 };
    cluster.kill(victim);
    cluster.wait("down", |c| (c.map(leader).hosts[&HostId(victim)].state == HostState::Down).then_some(()));
    cluster.start(victim);
    drop(cluster.run_host(victim, 999));
    // Wait until the leader accepts a heartbeat from the restarted host. Its director has then processed the
    // map with the new incarnation.
    cluster.wait_beat(leader, victim);
    let token =
        Command::Access(AccessCommand::CreateJoinToken { hash: TokenHash([1; 32]), expires: UnixSeconds(1) });
    cluster.propose(leader, token).expect("what the director proposed is decided");
    let host = cluster.map(leader).hosts[&HostId(victim)].clone();
    assert_eq!(host.state, HostState::Up, "[timeout] its heartbeats were late");
    // Check that the new incarnation was never declared dead. Declaring it dead raises `highest_incarnation`
    // and forces its sessions to register again.
    assert_eq!(
        host.incarnation.0, host.highest_incarnation,
        "[timeout] this run was taken for dead meanwhile"
    );
}

#[test]
fn a_host_that_was_cut_off_is_up_again_when_it_is_heard() {
    let cluster = running(3);
    let leader = cluster.leader();
    let victim = if leader == 1 { 2 } else { 1 };
    let state = |c: &Cluster| c.map(leader).hosts[&HostId(victim)].state;
    (1..=3).filter(|n| *n != victim).for_each(|n| cluster.cut(victim, n));
    cluster.wait("down", |c| (state(c) == HostState::Down).then_some(()));
    cluster.heal();
    let anyone = |c: &Cluster| c.map(c.leader()).hosts[&HostId(victim)].state;
    cluster.wait("up", |c| (anyone(c) == HostState::Up).then_some(()));
}

#[test]
fn a_raised_format_locks_out_a_build_that_lacks_it() {
    let mut cluster = Cluster::new(3, timings());
    let later = Format(Format::KNOWN.0 + 1);
    cluster.propose(1, Command::RaiseFormat { to: later }).expect("it is decided");
    cluster
        .wait("the later format, on every host", |c| (1..=3).all(|n| c.map(n).format == later).then_some(()));
    // This build does not know the format, so it must refuse the databases from now on.
    (1..=3).for_each(|n| cluster.kill(n));
    for n in 1..=3 {
        let error = StoppedControl::open(&cluster.host_dir(n), HostId(n)).err().expect("it is refused");
        assert!(error.to_string().contains(&format!("has format version {later}")), "{error}");
    }
}

#[test]
fn a_deaf_follower_does_not_stand_for_election() {
    let cluster = running(3);
    let leader = cluster.leader();
    let deaf = leader % 3 + 1;
    cluster.wait("equal logs", |c| (c.map(deaf) == c.map(leader)).then_some(()));
    let term = || cluster.hosts[&HostId(deaf)].control.metrics().term;
    let before = term();
    cluster.deafen(deaf);
    // Wait for fifty heartbeats, which span several election timeouts. The deaf host's term must not rise
    // meanwhile.
    (0..50).for_each(|_| cluster.wait_beat(leader, deaf % 3 + 1));
    assert_eq!(term(), before, "[timeout] there was an election");
}

/// The follower still hears a majority, so it is not deaf. Without a pre-vote it would raise its term at each
/// election timeout, and depose the leader as soon as the link is back.
#[test]
fn a_follower_that_was_cut_off_from_the_leader_does_not_depose_it() {
    let cluster = running(3);
    let leader = cluster.leader();
    let cut_off = leader % 3 + 1;
    let other = (leader + 1) % 3 + 1;
    let term = |n| cluster.hosts[&HostId(n)].control.metrics().term;
    let before = term(leader);
    cluster.cut(leader, cut_off);
    // Fifty heartbeats span several election timeouts.
    (0..50).for_each(|_| cluster.wait_beat(cut_off, other));
    cluster.heal();
    cluster.propose(leader, Command::Pool(PoolCommand::Create { name: "after".into() })).expect("a majority");
    cluster.wait("the follower has caught up", |c| c.map(cut_off).pools.contains_key("after").then_some(()));
    assert_eq!([term(leader), term(cut_off)], [before; 2], "[timeout] there was an election");
}

/// The last running host is deaf, but must still be elected when a second host returns. The returning host
/// sends no heartbeats until there is a leader, and its log is too short to win.
#[test]
fn the_last_host_alive_is_elected_when_a_host_with_a_shorter_log_returns() {
    let mut cluster = running(3);
    let leader = cluster.leader();
    let behind = leader % 3 + 1;
    let survivor = (leader + 1) % 3 + 1;
    cluster.kill(behind);
    cluster.wait("down", |c| (c.map(survivor).hosts[&HostId(behind)].state == HostState::Down).then_some(()));
    cluster.kill(leader);
    cluster.start(behind);
    assert_eq!(cluster.leader(), survivor);
}

/// A restarted former leader that receives no incoming connections must still find the new leader and commit
/// a proposal. This situation arises when a host has a new address that it has not announced yet.
#[test]
fn a_restarted_leader_that_nobody_can_reach_finds_its_successor() {
    let mut cluster = Cluster::new(3, timings());
    let former = cluster.leader();
    cluster.kill(former);
    cluster
        .propose(cluster.leader(), Command::Pool(PoolCommand::Create { name: "before".into() }))
        .expect("a majority");
    cluster.deafen(former);
    cluster.start(former);
    assert!(!cluster.hosts[&HostId(former)].control.is_leader());
    cluster
        .propose(former, Command::Pool(PoolCommand::Create { name: "after".into() }))
        .expect("the leader is found");
}
