//! Tests for additions to the in-sync set in a cluster that spreads over failure domains.

use crate::common::*;
use holdfast_cluster::*;
use holdfast_types::*;

/// Returns a segment whose first copy moves to the last member. Each letter names the domain of a member.
fn moving(domains: &str) -> (ClusterMap, Vec<ReplicaRef>) {
    let hosts = domains.len() as u16;
    let mut map = cluster(hosts, hosts as u8 - 1, 1);
    evacuate_first(&mut map, true);
    assert!(lead(&mut map));

    let members = info(&map, 0).members;
    for (member, name) in members.iter().zip(domains.chars()) {
        let command = HostCommand::SetFailureDomain { host: member.host, name: Some(name.into()) };
        apply(&mut map, Command::Host(command)).expect("the host exists");
    }
    apply(&mut map, Command::Host(HostCommand::SpreadOverDomains { on: true })).expect("it is a switch");
    (map, members)
}

fn evacuate_first(map: &mut ClusterMap, on: bool) {
    let disk = info(map, 0).members[0].disk;
    apply(map, Command::Disk(DiskCommand::Evacuate { disk, on })).expect("the disk exists");
}

fn grant(
    map: &mut ClusterMap,
    set: Vec<ReplicaRef>,
    owner: HostId,
    reason: GrantReason,
) -> SegmentCommandResult {
    let SegmentInfo { key, granted: holdfast_types::Grant { epoch: expect, owner_incarnation, .. }, .. } =
        info(map, 0);
    segment(map, SegmentCommand::Grant { segment: key, expect, owner, owner_incarnation, set, reason })
}

/// Shrinks the in-sync set, and makes its first copy the owner's.
fn keep(map: &mut ClusterMap, set: &[ReplicaRef]) {
    assert_eq!(grant(map, set.to_vec(), set[0].host, GrantReason::Takeover), DONE);
    activate(map);
}

/// Offers all members, as an owner does when its learners are complete.
fn offer(map: &mut ClusterMap) -> SegmentCommandResult {
    let info = info(map, 0);
    grant(map, info.members, info.granted.owner, GrantReason::Add)
}

fn finish_move(map: &mut ClusterMap) {
    for command in plan(map).drops {
        assert_eq!(propose(map, command), DONE);
    }
    activate(map);
}

fn is_crowded(map: &ClusterMap, set: &[ReplicaRef]) -> bool {
    let beside =
        |a: &ReplicaRef| set.iter().filter(|b| map.domain_of(b.host) == map.domain_of(a.host)).count();
    set.iter().any(|copy| beside(copy) >= write_quorum(set.len()))
}

/// Tries each layout from each part of its in-sync set, with a move that goes on and with one that is cancelled.
#[test]
fn no_addition_gives_a_domain_a_write_quorum_and_every_set_becomes_complete() {
    for domains in ["aba", "abc", "abca", "abcd", "aabba", "ababc", "abcaa", "abcaba", "cababc", "aabbcc"] {
        let (start, members) = moving(domains);
        let copies = members.len() - 1;
        for (part, is_cancelled) in (1..1 << copies).flat_map(|part| [(part, false), (part, true)]) {
            let case = format!("{domains}, part {part:b}, cancelled: {is_cancelled}");
            let mut map = start.clone();
            keep(&mut map, &Vec::from_iter((0..copies).filter(|n| part >> n & 1 == 1).map(|n| members[n])));
            evacuate_first(&mut map, !is_cancelled);

            for _ in 0..=members.len() {
                offer(&mut map);
                let SegmentInfo { active, granted, min_copies, .. } = info(&map, 0);
                let was_safe = !is_crowded(&map, &active.set) && active.set.len() >= min_copies.into();
                assert!(!(was_safe && is_crowded(&map, &granted.set)), "{case}");
                assert!(granted.set.len() >= active.set.len(), "{case}");
                activate(&mut map);
                finish_move(&mut map);
            }

            let end = info(&map, 0);
            assert_eq!((end.active.set.len(), end.members.len()), (copies, copies), "{case}");
            assert!(!is_crowded(&map, &end.active.set), "{case}");
        }
    }
}

#[test]
fn a_segment_with_too_few_domains_gets_all_its_copies() {
    let (mut map, members) = moving("aaba");
    keep(&mut map, &members[1..3]);
    assert_eq!(offer(&mut map), DONE);
    assert_eq!(info(&map, 0).granted.set.len(), 3);
}

#[test]
fn the_copy_that_stays_inherits_the_ownership_in_the_same_grant() {
    let (mut map, members) = moving("aba");
    keep(&mut map, &members[..2]);
    assert_eq!(offer(&mut map), DONE);
    let granted = info(&map, 0).granted;
    assert_eq!((granted.owner, &granted.set[..]), (members[1].host, &members[1..]));
    assert_eq!(plan_grants(&map, &Default::default()), ControlPlan::default());

    // The old copy misses writes if this grant was activated in a part of the log that is lost.
    assert_eq!(losses_without(&map, &Default::default())[0].in_doubt, 1);

    activate(&mut map);
    assert!(map.has_tombstone(info(&map, 0).key, &members[0]));
}

#[test]
fn the_old_set_returns_at_once_if_the_new_copy_fails_before_the_activation() {
    let (mut map, members) = moving("aba");
    assert_eq!(offer(&mut map), DONE);
    down(&mut map, members[2].host.0);
    for command in plan_grants(&map, &Default::default()).grants {
        assert_eq!(propose(&mut map, command), DONE);
    }
    assert_eq!(info(&map, 0).granted.set, members[..2]);
}

#[test]
fn a_copy_that_is_away_keeps_its_place_and_displaces_a_copy_of_the_other_room() {
    for is_cancelled in [false, true] {
        let (mut map, members) = moving("aba");
        let away = members[1].host;
        keep(&mut map, &members[..2]);
        down(&mut map, away.0);
        assert_eq!(offer(&mut map), REFUSED, "an exchange would leave no working copy of the old set");

        keep(&mut map, &members[..1]);
        assert_eq!(offer(&mut map), DONE);
        activate(&mut map);
        evacuate_first(&mut map, !is_cancelled);
        let given_up = ExpiredOutages { hosts: [away].into(), ..Default::default() };
        assert_eq!(plan_replacements(&map, &given_up).drops, []);

        let up = HostCommand::Up { host: away, incarnation: ProcessIncarnation(1) };
        apply(&mut map, Command::Host(up)).expect("it is up");
        assert_eq!(offer(&mut map), DONE);
        assert_eq!(info(&map, 0).granted.set, [members[if is_cancelled { 0 } else { 2 }], members[1]]);
    }
}
