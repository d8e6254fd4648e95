//! Table-driven takeover tests. Each row maps the states of the copies to the expected grant.

use super::*;
use alloc::{format, string::String};
use holdfast_types::{DiskId, DiskIncarnation};

fn copy_of(host: u16) -> ReplicaRef {
    ReplicaRef { host: HostId(host), disk: DiskId(u128::from(host)), incarnation: DiskIncarnation(1) }
}

/// Returns one copy per letter, on hosts 1, 2 and so on. The states are `u` (up), `d` (down), `l` (lost), `s`
/// (stopping) and `w` (slow).
fn copies(states: &str) -> Vec<CopyAvailability> {
    let copy = |(i, state): (usize, char)| CopyAvailability {
        replica: copy_of(i as u16 + 1),
        intact: state != 'l',
        reachable: matches!(state, 'u' | 's' | 'w'),
        may_own: matches!(state, 'u' | 'w'),
        slow: state == 'w',
    };
    states.chars().enumerate().map(copy).collect()
}

fn active(states: &str, owner: u16, owner_lives: bool) -> TakeoverInput {
    let active = copies(states);
    let granted = active.iter().map(|c| c.replica).collect();
    TakeoverInput { active, granted, owner: HostId(owner), owner_lives, activated: true, stuck: false }
}

fn drawn(standing: &TakeoverInput) -> String {
    let owned = BTreeMap::from([(HostId(1), 5), (HostId(2), 3), (HostId(3), 1)]);
    match next_grant(standing, &owned) {
        NextGrant::Keep => "keep".into(),
        NextGrant::Wait { reachable, need } => format!("wait {reachable}/{need}"),
        NextGrant::Grant { owner, set, reason } => {
            let set: Vec<String> = set.iter().map(|r| format!("{}", r.host)).collect();
            format!("{reason:?} {owner} {{{}}}", set.join(","))
        }
    }
}

/// A row has one letter for the copy on each host: up, down, lost, stopping, or `w` for slow. The owner's host and whether
/// its daemon lives follow. The result is "keep", "wait reachable/needed", or a grant with its reason, owner and S. Hosts
/// 1, 2 and 3 own 5, 3 and 1 segments, and a takeover prefers the old owner, then the host that owns the fewest.
#[test]
fn an_active_segment_gets_a_new_grant_only_if_its_owner_or_quorum_is_lost() {
    let table = [
        // The owner lives and can reach a write quorum.
        ("uuu", 1, true, "keep"),
        ("udu", 1, true, "keep"),
        ("suu", 1, true, "keep"),
        // The owner lives, but has no quorum.
        ("udd", 1, true, "wait 1/2"),
        // The owner's daemon or its copy is gone. A lost copy also leaves S.
        ("duu", 1, false, "Takeover 3 {1,2,3}"),
        ("uuu", 1, false, "Takeover 1 {1,2,3}"),
        ("suu", 1, false, "Takeover 3 {1,2,3}"),
        ("luu", 1, true, "Takeover 3 {2,3}"),
        // A takeover needs a quorum of reachable copies, and a host that is not stopping.
        ("dul", 1, false, "wait 1/2"),
        ("uld", 1, false, "wait 1/2"),
        ("ddu", 1, false, "wait 1/2"),
        ("dus", 1, false, "Takeover 2 {1,2,3}"),
        ("dss", 1, false, "wait 2/2"),
        // With two copies, either one can continue alone.
        ("ud", 1, true, "Drop 1 {1}"),
        ("du", 1, false, "Takeover 2 {2}"),
        ("uu", 1, false, "Takeover 1 {1,2}"),
        ("ud", 1, false, "Takeover 1 {1}"),
        // A single copy must be reachable.
        ("u", 1, true, "keep"),
        ("u", 1, false, "Takeover 1 {1}"),
        ("d", 1, false, "wait 0/1"),
        ("l", 1, false, "wait 0/1"),
        // Five copies need three.
        ("duudu", 1, false, "Takeover 5 {1,2,3,4,5}"),
        ("dudud", 1, false, "wait 2/3"),
        // A host with a slow disk stays the owner, but takes over only if no other host can.
        ("wuu", 1, true, "keep"),
        ("wuu", 1, false, "Takeover 3 {1,2,3}"),
        ("duw", 1, false, "Takeover 2 {1,2,3}"),
        ("dww", 1, false, "Takeover 3 {1,2,3}"),
        ("wsd", 1, false, "Takeover 1 {1,2,3}"),
    ];

    for (states, owner, lives, expected) in table {
        assert_eq!(drawn(&active(states, owner, lives)), expected, "{states}, owner {owner} lives {lives}");
    }
}

#[test]
fn a_grant_that_cannot_reach_its_write_quorum_is_replaced_by_one_that_can() {
    let mut standing = active("udu", 1, true);
    standing.activated = false;
    standing.granted = [1, 2].map(copy_of).to_vec();
    assert_eq!(drawn(&standing), "Drop 1 {1,2,3}");
}

#[test]
fn a_grant_that_can_be_activated_is_left_alone_until_it_is_stuck() {
    let mut standing = active("uuu", 1, true);
    standing.activated = false;
    assert_eq!(drawn(&standing), "keep");
    standing.stuck = true;
    assert_eq!(drawn(&standing), "Takeover 2 {1,2,3}");
}

#[test]
fn after_a_stuck_owner_every_host_gets_its_turn() {
    let stuck = |states: &str, owner| {
        let mut standing = active(states, owner, true);
        standing.activated = false;
        standing.stuck = true;
        drawn(&standing)
    };
    assert_eq!(stuck("uuu", 1), "Takeover 2 {1,2,3}");
    assert_eq!(stuck("uuu", 2), "Takeover 3 {1,2,3}");
    assert_eq!(stuck("uuu", 3), "Takeover 1 {1,2,3}");
    assert_eq!(stuck("udu", 1), "Takeover 3 {1,2,3}");
    assert_eq!(stuck("udu", 3), "Takeover 1 {1,2,3}");
    assert_eq!(stuck("uwd", 1), "Takeover 2 {1,2,3}", "be its disk slow or not");
}

#[test]
fn a_stuck_owner_without_an_alternative_gets_no_identical_grant() {
    let mut standing = active("u", 1, true);
    standing.activated = false;
    standing.stuck = true;
    assert_eq!(drawn(&standing), "keep");
}

#[test]
fn a_grant_that_adds_a_copy_is_left_to_its_owner() {
    let mut standing = active("uu", 1, true);
    standing.activated = false;
    standing.granted.push(copy_of(3));
    assert_eq!(drawn(&standing), "keep");
}
