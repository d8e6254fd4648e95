//! Tests for the leader's decisions, given a map and observations of the hosts.

use crate::common::{CLOCK, TERMS, all_alive, apply_decision, at, cluster, must_apply};
use holdfast_cluster::{
    ClusterMap, Command, CommandResult, DiskCommand, HostCommand, HostState, IdempotentRequest,
    SingleCommand, VolumeCommand, apply,
};
use holdfast_director::{Decision, DecisionOutcome, HostObservation, Leader};
use holdfast_liveness::Liveness;
use holdfast_types::*;

#[test]
fn nothing_is_proposed_while_all_is_well() {
    let map = cluster(3, 3, 3);
    let mut leader = Leader::new(TERMS);
    leader.observe_map(at(0), &map);
    assert_eq!(leader.decide(at(1), CLOCK, &map, &all_alive(&map)), Decision::default());
}

#[test]
fn a_dead_host_loses_its_segments_in_one_batch_and_is_up_only_in_its_next_run() {
    let mut map = cluster(3, 3, 3);
    let mut seen = all_alive(&map);
    let owned = map.segments.values().filter(|s| s.granted.owner == HostId(2)).count();
    seen.get_mut(&HostId(2)).expect("it was seen").liveness = Liveness::Dead;
    let mut leader = Leader::new(TERMS);
    let decision = leader.decide(at(1), CLOCK, &map, &seen);
    assert_eq!((decision.down.as_slice(), decision.up.as_slice()), (&[HostId(2)][..], &[][..]));
    assert_eq!(
        apply_decision(&mut map, &decision),
        DecisionOutcome { grants: owned, ..DecisionOutcome::default() }
    );
    assert!(owned > 0 && map.segments.values().all(|s| s.granted.owner != HostId(2)));
    // Heartbeats from an earlier daemon incarnation must not mark the host as up.
    let host = seen.get_mut(&HostId(2)).expect("it was seen");
    *host = HostObservation { liveness: Liveness::Alive, run: ProcessIncarnation(0), ..*host };
    assert_eq!(leader.decide(at(2), CLOCK, &map, &seen).commands, []);
    seen.get_mut(&HostId(2)).expect("it was seen").run = map.hosts[&HostId(2)].incarnation;
    let decision = leader.decide(at(3), CLOCK, &map, &seen);
    apply_decision(&mut map, &decision);
    assert_eq!(map.hosts[&HostId(2)].state, HostState::Up);
}

#[test]
fn an_unactivated_grant_times_out_and_the_next_owner_gets_a_full_timeout() {
    let mut map = cluster(3, 3, 3);
    let mut seen = all_alive(&map);
    seen.get_mut(&HostId(2)).expect("it was seen").liveness = Liveness::Dead;
    let mut leader = Leader::new(TERMS);
    let decision = leader.decide(at(0), CLOCK, &map, &seen);
    apply_decision(&mut map, &decision);
    let owners = |map: &ClusterMap| map.segments.values().map(|s| s.granted.owner).collect::<Vec<_>>();
    let first = owners(&map);
    assert_eq!(leader.decide(at(1), CLOCK, &map, &seen).commands, [], "it was just granted");
    let decision = leader.decide(at(4), CLOCK, &map, &seen);
    assert!(apply_decision(&mut map, &decision).grants > 0 && owners(&map) != first);
    assert_eq!(leader.decide(at(5), CLOCK, &map, &seen).commands, [], "a full term");
}

#[test]
fn many_grants_time_out_only_when_their_owner_has_stopped_activating_them() {
    let mut map = cluster(2, 2, 1);
    for disk in Vec::from_iter(map.disks.keys().copied()) {
        must_apply(&mut map, Command::Disk(DiskCommand::Free { disk, size: 1 << 40, free: 1 << 40 }));
    }
    let volume = *map.volumes.keys().next().expect("a volume");
    must_apply(&mut map, Command::Volume(VolumeCommand::Resize { volume, size: 1 << 40 }));
    let seen = all_alive(&map);
    let mut leader = Leader::new(TERMS);
    let mut grants_at = |seconds, map: &ClusterMap| {
        let commands = leader.decide(at(seconds), CLOCK, map, &seen).commands;
        commands.iter().filter(|command| matches!(command, SingleCommand::Segment(_))).count()
    };

    for seconds in [0, 2, 4, 6] {
        for host in [HostId(1), HostId(2)] {
            let next = map.segments.values().find(|it| it.granted.owner == host && it.active.epoch.0 == 0);
            let segment = next.expect("many are left").key;
            map.segments.update(segment.segment, |info| info.active.epoch = info.granted.epoch);
        }
        assert_eq!(grants_at(seconds, &map), 0);
    }
    assert!(grants_at(9, &map) > 0);
}

#[test]
fn an_unapplied_batch_has_an_empty_outcome() {
    let map = cluster(3, 3, 3);
    let decision = Leader::new(TERMS).decide(at(1), CLOCK, &map, &all_alive(&map));
    assert_eq!(decision.outcome(&CommandResult::Done), DecisionOutcome::default());
}

#[test]
fn an_idempotent_request_is_abandoned_when_its_daemon_restarts() {
    let mut map = cluster(3, 3, 1);
    let host = HostId(2);
    let request =
        IdempotentRequest { daemon: Some((host, map.hosts[&host].incarnation)), ..Default::default() };
    assert_eq!(request.abandoned_by(&map), None);
    apply(&mut map, Command::Host(HostCommand::Started { host, boot_nonce: 99, address: "n2".into() }))
        .expect("it restarts");
    assert_eq!(request.abandoned_by(&map), Some(host));
    assert_eq!(
        IdempotentRequest { response: Some((200, Vec::new())), ..request }.abandoned_by(&map),
        None,
        "it has a response"
    );
}
