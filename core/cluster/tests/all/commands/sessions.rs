//! Tests for initiator sessions: the ordering of logins, and the sessions that a new login must fence
//! (replication.md H13).

use super::*;

fn gateway_of(host: u16) -> GatewayId {
    GatewayId { host: HostId(host), incarnation: ProcessIncarnation(1) }
}

const SESSION: SessionId = SessionId(4);

fn register(host: u16, seen: u64) -> Command {
    let nexus = "iqn.x".into();
    let gateway = gateway_of(host);
    Command::Session(SessionCommand::Register { nexus, gateway, session: SESSION, volume: VolumeId(1), seen })
}

fn end(host: u16) -> Command {
    let nexus = "iqn.x".into();
    let gateway = gateway_of(host);
    Command::Session(SessionCommand::End { nexus, gateway, session: SESSION, volume: VolumeId(1) })
}

fn fenced(host: u16) -> Command {
    let nexus = "iqn.x".into();
    let gateway = gateway_of(host);
    Command::Session(SessionCommand::Fenced { nexus, gateway, session: SESSION, volume: VolumeId(1) })
}

/// Registers a login whose gateway knows the latest map. Returns the sessions to fence.
fn log_in(map: &mut ClusterMap, host: u16) -> Vec<FenceTarget> {
    let seen = map.version;
    let CommandResult::Fence(targets) = ok(map, register(host, seen)) else {
        panic!("it says what to fence")
    };
    targets
}

fn target(host: u16) -> FenceTarget {
    FenceTarget { gateway: gateway_of(host), session: SESSION }
}

#[test]
fn a_session_is_told_to_fence_its_predecessors_until_it_says_that_it_did() {
    let mut map = cluster(2);
    ok(&mut map, create("demo", 1 << 30, 2));
    assert_eq!(log_in(&mut map, 1), []);
    assert_eq!(log_in(&mut map, 2), [target(1)]);
    assert!(refused(&mut map, fenced(1)).contains("is not the one registered"));
    ok(&mut map, end(2));
    assert_eq!(
        log_in(&mut map, 1),
        [target(1)],
        "what it did not fence, the next one must; it wrote nothing itself"
    );
    ok(&mut map, fenced(1));
    ok(&mut map, end(1));
    assert_eq!(log_in(&mut map, 2), [], "it logged out with nothing under way");
}

#[test]
fn a_delayed_login_does_not_replace_a_newer_one() {
    let mut map = cluster(2);
    ok(&mut map, create("demo", 1 << 30, 2));
    let seen = map.version;
    // Host 1 freezes between a login and its registration, and the initiator fails over to host 2. The late
    // registration from host 1 must be rejected.
    assert_eq!(log_in(&mut map, 2), []);
    assert!(refused(&mut map, register(1, seen)).contains("is not the one registered"));
    // The late registration from host 1 must still be rejected after the session on host 2 has ended, and
    // after it was evicted from the map.
    ok(&mut map, end(2));
    assert!(refused(&mut map, register(1, seen)).contains("is not the one registered"));
    map.sessions_forgotten = map.sessions.pop_first().expect("there is one").1.registered;
    assert!(refused(&mut map, register(1, seen)).contains("is not the one registered"));
    assert_eq!(log_in(&mut map, 1), [], "an initiator that logs in anew is newer");
}

/// Returns a command that moves host 1's session for `nexus` from gateway incarnation 1 to 2.
fn renew(nexus: &str) -> Command {
    let gateway = GatewayId { host: HostId(1), incarnation: ProcessIncarnation(2) };
    let was = gateway_of(1);
    Command::Session(SessionCommand::Renew {
        nexus: nexus.into(),
        gateway,
        session: SESSION,
        volume: VolumeId(1),
        was,
    })
}

fn log_in_as(map: &mut ClusterMap, nexus: &str, host: u16) {
    let nexus = nexus.into();
    let gateway = gateway_of(host);
    let seen = map.version;
    let volume = VolumeId(1);
    ok(map, Command::Session(SessionCommand::Register { nexus, gateway, session: SESSION, volume, seen }));
}

#[test]
fn a_session_is_renewed_under_the_next_gateway_incarnation() {
    let mut map = cluster(2);
    ok(&mut map, create("demo", 1 << 30, 2));
    assert!(refused(&mut map, renew("iqn.a,i,0x1")).contains("is not the one registered"));
    log_in_as(&mut map, "iqn.a,i,0x1", 1);
    log_in_as(&mut map, "iqn.b,i,0x1", 2);
    log_in_as(&mut map, "iqn.a,i,0x2", 1);
    assert_eq!(ok(&mut map, renew("iqn.a,i,0x1")), CommandResult::Fence(vec![]));
    let version = map.version;
    assert_eq!(ok(&mut map, renew("iqn.a,i,0x1")), CommandResult::Fence(vec![]), "a repeat");
    assert_eq!(map.version, version);
    // A later login of the same nexus must be told to fence the renewed session under gateway incarnation 2.
    let seen = map.version;
    let nexus = "iqn.a,i,0x1".into();
    let gateway = gateway_of(2);
    let volume = VolumeId(1);
    let later = Command::Session(SessionCommand::Register { nexus, gateway, session: SESSION, volume, seen });
    let gateway = GatewayId { host: HostId(1), incarnation: ProcessIncarnation(2) };
    assert_eq!(ok(&mut map, later), CommandResult::Fence(vec![FenceTarget { gateway, session: SESSION }]));
    assert!(refused(&mut map, renew("iqn.a,i,0x1")).contains("is not the one registered"));
}

/// The initiator iqn.a has two paths: nexus 0x2 through host 2, and nexus 0x1 through host 1. A new gateway on host 1 must
/// not take over the session, because the initiator may have switched paths. This holds even after the other session has
/// ended.
#[test]
fn a_session_is_not_renewed_once_its_initiator_had_another_path() {
    for ends in [false, true] {
        let mut map = cluster(2);
        ok(&mut map, create("demo", 1 << 30, 2));
        log_in_as(&mut map, "iqn.a,i,0x2", 2);
        log_in_as(&mut map, "iqn.a,i,0x1", 1);

        if ends {
            let nexus = "iqn.a,i,0x2".into();
            let gateway = gateway_of(2);
            let end = Command::Session(SessionCommand::End {
                nexus,
                gateway,
                session: SESSION,
                volume: VolumeId(1),
            });
            ok(&mut map, end);

            // End enough sessions to evict the initiator's ended session on host 2 from the map. The renewal
            // on host 1 must still fail.
            for n in 0..MAX_ENDED_SESSIONS {
                let nexus = format!("iqn.{n}");
                log_in_as(&mut map, &nexus, 2);
                let gateway = gateway_of(2);
                let session = SESSION;
                let volume = VolumeId(1);
                ok(&mut map, Command::Session(SessionCommand::End { nexus, gateway, session, volume }));
            }
            assert!(!map.sessions.keys().any(|k| k.nexus == "iqn.a,i,0x2"));
        }

        assert!(refused(&mut map, renew("iqn.a,i,0x1")).contains("is not the one registered"), "{ends}");
    }
}

#[test]
fn a_registration_that_is_repeated_after_it_was_superseded_and_fenced_is_refused() {
    let mut map = cluster(2);
    ok(&mut map, create("demo", 1 << 30, 2));
    let seen = map.version;
    ok(&mut map, register(1, seen));
    assert_eq!(log_in(&mut map, 2), [target(1)]);
    ok(&mut map, fenced(2));
    assert!(refused(&mut map, register(1, seen)).contains("is not the one registered"));
}

#[test]
fn sessions_that_ended_are_remembered_up_to_a_bound() {
    let mut map = cluster(1);
    ok(&mut map, create("demo", 1 << 30, 1));
    let first = map.version + 1;

    for n in 0..MAX_ENDED_SESSIONS + 1 {
        let nexus = format!("iqn.{n}");
        let gateway = gateway_of(1);
        let session = SESSION;
        let volume = VolumeId(1);
        let seen = map.version;
        ok(
            &mut map,
            Command::Session(SessionCommand::Register {
                nexus: nexus.clone(),
                gateway,
                session,
                volume,
                seen,
            }),
        );
        ok(&mut map, Command::Session(SessionCommand::End { nexus, gateway, session, volume }));
    }

    assert_eq!(map.sessions.len(), MAX_ENDED_SESSIONS);
    assert_eq!(map.sessions_forgotten, first, "the oldest one");
}

#[test]
fn a_host_that_is_declared_down_loses_its_gateway_incarnation() {
    let mut map = cluster(1);
    let host = HostId(1);
    let incarnation = ProcessIncarnation(1);
    assert_eq!(map.hosts[&host].highest_incarnation, 1);
    ok(&mut map, Command::Host(HostCommand::Down { host, incarnation }));
    assert_eq!(map.hosts[&host].highest_incarnation, 2, "a request under number 1 is known to be an old one");
    ok(&mut map, Command::Host(HostCommand::Up { host, incarnation }));
    let renewed = ok(&mut map, Command::Host(HostCommand::GatewayRenewed { host, incarnation }));
    assert_eq!(renewed, CommandResult::Incarnation(ProcessIncarnation(3)));
}

/// The initiator iqn.a has the nexuses 0x1 and 0x2, and iqn.b is unrelated. `beside` lists the siblings of 0x2, each with
/// the sessions to fence. The session is overtaken if a sibling has registered after the map version `seen`.
#[test]
fn an_initiators_other_sessions_are_known_by_its_name() {
    let mut map = cluster(3);
    ok(&mut map, create("demo", 1 << 30, 2));
    let key = |nexus: &str| SessionKey { nexus: nexus.into(), volume: VolumeId(1) };
    let seen = map.version;
    log_in_as(&mut map, "iqn.a,i,0x1", 1);
    log_in_as(&mut map, "iqn.b,i,0x3", 1);
    log_in_as(&mut map, "iqn.a,i,0x2", 2);

    let beside = |map: &ClusterMap, seen| SiblingSessions::find(map, &key("iqn.a,i,0x2"), seen);
    let other = (key("iqn.a,i,0x1"), vec![target(1)]);
    assert_eq!(beside(&map, seen), SiblingSessions { open: [other.clone()].into(), is_overtaken: true });
    let seen = map.version;
    assert_eq!(beside(&map, seen), SiblingSessions { open: [other].into(), is_overtaken: false });
    assert_eq!(
        SiblingSessions::find(&map, &key("iqn.b,i,0x3"), 0),
        SiblingSessions::default(),
        "iqn.b has no other session"
    );

    // The sibling nexus logs in again through host 3. Its session on host 1 is not fenced yet, so both
    // sessions must be listed as fence targets.
    log_in_as(&mut map, "iqn.a,i,0x1", 3);
    assert_eq!(beside(&map, seen).open.into_values().collect::<Vec<_>>(), [vec![target(1), target(3)]]);
    assert!(beside(&map, seen).is_overtaken);

    // A sibling that has ended is no longer listed, but has still overtaken the session.
    let nexus = "iqn.a,i,0x1".into();
    let gateway = gateway_of(3);
    let session = SESSION;
    let volume = VolumeId(1);
    ok(&mut map, Command::Session(SessionCommand::Fenced { nexus, gateway, session, volume }));
    ok(
        &mut map,
        Command::Session(SessionCommand::End { nexus: "iqn.a,i,0x1".into(), gateway, session, volume }),
    );
    assert_eq!(beside(&map, seen), SiblingSessions { open: [].into(), is_overtaken: true });
}

/// Each host ends its own abandoned sessions. The host with the lowest ID also ends the sessions of removed
/// hosts.
#[test]
fn an_abandoned_session_is_ended_by_its_host() {
    let mut map = cluster(3);
    ok(&mut map, create("demo", 1 << 30, 2));
    let found = |map: &ClusterMap, host: u16, open: &[u64]| {
        let open = open.iter().map(|s| SessionId(*s)).collect();
        abandoned_sessions(map, HostId(host), &open).into_values().collect::<Vec<_>>()
    };
    log_in(&mut map, 2);
    assert_eq!(found(&map, 2, &[SESSION.0]), []);
    assert_eq!(found(&map, 1, &[]), []);
    assert_eq!(found(&map, 2, &[9]), [target(2)]);
    let mut without = map.clone();
    without.hosts.get_mut(&HostId(2)).expect("host 2").incarnation.0 += 1;
    assert_eq!(found(&without, 2, &[SESSION.0]), [target(2)], "another session had that number");
    without.hosts.remove(&HostId(2));
    assert_eq!(found(&without, 1, &[SESSION.0]), [target(2)]);
    assert_eq!(found(&without, 3, &[]), []);
    ok(&mut map, end(2));
    assert_eq!(found(&map, 2, &[]), []);
}
