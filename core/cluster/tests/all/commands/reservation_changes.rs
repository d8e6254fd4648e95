//! Tests the ordering and fencing of changes to reservations (replication.md P2 to P9).

use super::*;
use ReservationChange::{Preempt, Reserve6};

const VOLUME: VolumeId = VolumeId(1);
const PREEMPT: ReservationChange =
    Preempt { key: ReservationKey(1), victim: ReservationKey(2), kind: None, abort: true };

fn register(key: u64) -> ReservationChange {
    ReservationChange::Register { key: None, new_key: ReservationKey(key), all_ports: false, persist: false }
}

fn log_in(map: &mut ClusterMap, nexus: &str, host: u16) -> Requester {
    let gateway = GatewayId { host: HostId(host), incarnation: map.hosts[&HostId(host)].incarnation };
    let session = SessionId(1);
    let seen = map.version;
    let volume = VOLUME;
    ok(
        map,
        Command::Session(SessionCommand::Register { nexus: nexus.into(), gateway, session, volume, seen }),
    );
    Requester { key: SessionKey { nexus: nexus.into(), volume }, gateway, session, tag: 0, seen: 0 }
}

fn two_sessions() -> (ClusterMap, Requester, Requester) {
    let mut map = cluster(2);
    ok(&mut map, create("demo", 1 << 30, 2));
    let a = log_in(&mut map, "a,i,0x1", 1);
    let b = log_in(&mut map, "b,i,0x1", 2);
    (map, a, b)
}

fn proposal(map: &ClusterMap, from: &Requester, change: ReservationChange) -> Command {
    let version = map.reservations_version(VOLUME);
    Command::Reservation(ReservationCommand::Change { from: from.clone(), change, version })
}

/// Applies a change, and returns its proposal.
fn send(map: &mut ClusterMap, from: &Requester, change: ReservationChange) -> Command {
    let from = Requester { tag: map.version, ..from.clone() };
    let command = proposal(map, &from, change);
    ok(map, command.clone());
    assert_eq!(map.judge_change(&from, change), ChangeVerdict::AlreadyApplied);
    command
}

fn assert_ignored(map: &ClusterMap, command: Command) {
    let mut after = map.clone();
    ok(&mut after, command);
    assert_eq!(after, *map);
}

fn settle(fence: Generation) -> Command {
    Command::Reservation(ReservationCommand::Settle { volume: VOLUME, fence })
}

#[test]
fn only_the_victim_learns_of_a_preemption_before_it_is_settled() {
    let (mut map, a, b) = two_sessions();
    send(&mut map, &a, register(1));
    send(&mut map, &b, register(2));
    send(&mut map, &a, PREEMPT);
    let keys = |map: &ClusterMap| {
        ["a,i,0x1", "b,i,0x1", "b,i,0x2"]
            .map(|nexus| map.reservations[&VOLUME].shown_to(nexus).registrations().len())
    };
    assert_eq!(keys(&map), [2, 1, 1]);
    assert_eq!(map.judge_change(&a, PREEMPT), ChangeVerdict::Unsettled);

    let fence = map.writers[&VOLUME].generation;
    assert_ignored(&map, settle(Generation(fence.0 - 1)));
    ok(&mut map, settle(fence));
    assert_eq!(keys(&map), [1, 1, 1]);
    assert_eq!(map.judge_change(&b, register(2)), ChangeVerdict::Refused(ReservationError::Conflict));
    let told = Requester { seen: map.reservations_version(VOLUME), ..b };
    send(&mut map, &told, register(2));
}

#[test]
fn a_victim_cannot_return_through_a_path_that_had_no_key() {
    let (mut map, a, b) = two_sessions();
    let path = log_in(&mut map, "b,i,0x2", 1);
    let stranger = log_in(&mut map, "c,i,0x1", 1);
    send(&mut map, &a, register(1));
    send(&mut map, &b, register(2));
    send(&mut map, &a, PREEMPT);
    let fence = map.writers[&VOLUME].generation;
    ok(&mut map, settle(fence));
    assert_eq!(map.judge_change(&path, register(2)), ChangeVerdict::Refused(ReservationError::Conflict));
    send(&mut map, &stranger, register(3));
    let told = Requester { seen: map.reservations_version(VOLUME), ..path };
    send(&mut map, &told, register(2));
}

#[test]
fn new_keys_void_no_proposal_but_every_other_change_does() {
    let (mut map, a, b) = two_sessions();
    let concurrent = proposal(&map, &b, register(2));
    let refused = proposal(&map, &b, Reserve6);
    let duplicate = send(&mut map, &a, register(1));
    send(&mut map, &a, register(1));
    assert_ignored(&map, duplicate);

    let mut cleared = map.clone();
    let mut unregistered = map.clone();
    ok(&mut cleared, Command::Reservation(ReservationCommand::Clear { volume: VOLUME }));
    send(&mut unregistered, &a, register(0));
    assert_ignored(&cleared, refused.clone());
    assert_ignored(&unregistered, refused);

    ok(&mut map, concurrent);
    assert_eq!(map.judge_change(&b, register(2)), ChangeVerdict::AlreadyApplied);
}

#[test]
fn a_late_proposal_changes_nothing() {
    let (mut map, a, b) = two_sessions();
    let duplicate = send(&mut map, &a, register(1));
    send(&mut map, &a, register(3));
    assert_ignored(&map, duplicate);

    ok(
        &mut map,
        Command::Host(HostCommand::GatewayRenewed { host: HostId(2), incarnation: b.gateway.incarnation }),
    );
    assert_eq!(map.judge_change(&b, register(2)), ChangeVerdict::Later);
    ok(&mut map, started(2, 999));
    log_in(&mut map, &b.key.nexus, 2);
    assert_ignored(&map, proposal(&map, &b, register(2)));
    log_in(&mut map, &a.key.nexus, 2);
    assert_ignored(&map, proposal(&map, &a, register(1)));
}

#[test]
fn only_the_first_port_with_a_key_starts_a_generation_and_nothing_is_pending() {
    let (mut map, a, b) = two_sessions();
    for (from, key, is_new) in [(&a, 1, true), (&b, 1, false), (&b, 2, true), (&b, 0, false), (&b, 2, true)] {
        send(&mut map, from, register(key));
        assert_eq!(map.writers[&VOLUME].generation.version() == map.version, is_new);
        assert_eq!(map.pending_reservation_fence(VOLUME), None);
    }
}

#[test]
fn a_pending_snapshot_delays_only_the_changes_that_start_a_generation() {
    let (mut map, a, b) = two_sessions();
    send(&mut map, &a, register(1));
    send(&mut map, &b, register(2));
    let subject = Subject::Volume(VOLUME);
    let kind = SnapshotKind::default();
    let new = NewSnapshot { subject, name: "s".into(), description: None, kind, now: UnixSeconds(9) };
    ok(&mut map, Command::Snapshot(SnapshotCommand::Begin(new.into())));
    for change in [PREEMPT, register(3)] {
        assert_eq!(
            map.judge_change(&Requester { tag: map.version, ..a.clone() }, change),
            ChangeVerdict::Later
        );
    }
    send(&mut map, &b, register(1));
}

#[test]
fn another_host_ends_the_session_that_holds_a_reserve_6_on_a_dead_host() {
    let (mut map, a, b) = two_sessions();
    log_in(&mut map, "bystander,i,0x1", 1);
    send(&mut map, &a, Reserve6);
    let found = |map: &ClusterMap| {
        Vec::from_iter(abandoned_sessions(map, b.gateway.host, &[b.session].into()).into_keys())
    };
    assert_eq!(found(&map), []);
    let GatewayId { host, incarnation } = a.gateway;
    ok(&mut map, Command::Host(HostCommand::Down { host, incarnation }));
    assert_eq!(found(&map), [a.key]);
}

#[test]
fn the_end_of_its_session_or_a_clearing_ends_reserve_6_and_keeps_the_fence() {
    let (mut map, a, _) = two_sessions();
    send(&mut map, &a, Reserve6);
    log_in(&mut map, "b,i,0x1", 1);
    assert!(map.is_reserved(VOLUME));
    let Requester { key: SessionKey { nexus, volume }, gateway, session, .. } = a;
    for command in [
        Command::Session(SessionCommand::End { nexus: nexus.clone(), gateway, session, volume }),
        Command::Session(SessionCommand::Register {
            nexus,
            gateway,
            session: SessionId(2),
            volume,
            seen: map.version,
        }),
        Command::Reservation(ReservationCommand::Clear { volume }),
    ] {
        let mut map = map.clone();
        ok(&mut map, command);
        assert!(!map.is_reserved(VOLUME) && map.pending_reservation_fence(VOLUME).is_some());
    }
}
