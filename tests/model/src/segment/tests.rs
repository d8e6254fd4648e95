//! Tests that the rules preserve the invariants and that every rule is necessary.

use super::checks::Fault;
use super::mutants::MUTANTS;
use super::rules::{Bounds, Mutation, Rules};
use super::search::{self, End, Explored};
use std::time::Duration;

/// Asserts that an exhaustive exploration finds no fault and has the expected numbers of states and
/// transitions. Different numbers mean that the model's behaviour changed; check the change against
/// `docs/replication.md`.
#[track_caller]
fn complete(bounds: Bounds, states: usize, transitions: u64) {
    let explored = search::explore(&bounds, Rules::default(), 1_000_000, Duration::MAX);
    assert_eq!(explored, Explored { states, transitions, end: End::Complete });
}

#[test]
fn nothing_is_lost_in_any_history_of_one_takeover_one_write_and_one_crash() {
    complete(Bounds { epochs: 2, writes: 1, crashes: 1, ..Bounds::default() }, 21_710, 79_637);
}

#[test]
fn nothing_is_lost_in_any_history_of_one_takeover_one_write_and_one_wiped_disk() {
    complete(Bounds { epochs: 2, writes: 1, wipes: 1, ..Bounds::default() }, 65_040, 231_591);
}

#[test]
fn nothing_is_lost_in_any_history_of_one_takeover_one_write_and_one_disk_error() {
    complete(Bounds { epochs: 2, writes: 1, errors: 1, ..Bounds::default() }, 100_130, 378_734);
}

#[test]
fn nothing_is_lost_in_long_histories_with_errors_on_all_disks() {
    for seed in 0..1500 {
        let bounds = Bounds { epochs: 7, writes: 4, crashes: 2, errors: 6, shared_host: false, ..MOVE };
        let walked = search::walk(&bounds, Rules::default(), seed);
        assert!(walked.is_ok(), "seed {seed}: {walked:?}");
    }
}

#[test]
fn no_read_is_stale_in_any_history_of_one_takeover_with_leases() {
    complete(Bounds { epochs: 2, leases: true, single_copies: true, ..Bounds::default() }, 11_580, 56_716);
}

/// Bounds for one change of ownership, which may be a move between two disks of a host.
const MOVE: Bounds = Bounds {
    epochs: 2,
    writes: 1,
    crashes: 0,
    wipes: 0,
    errors: 0,
    leases: true,
    single_copies: true,
    releases: true,
    shared_host: true,
};

#[test]
fn no_read_is_stale_in_any_history_of_one_move_within_a_host() {
    complete(MOVE, 419_574, 2_844_503);
}

#[test]
fn no_read_is_stale_in_any_history_of_one_handover_between_three_copies() {
    complete(Bounds { writes: 0, single_copies: false, shared_host: false, ..MOVE }, 71_074, 495_770);
}

#[test]
fn a_lease_per_host_allows_a_stale_read_only_if_a_host_has_two_engines() {
    let rules = Rules::default().with(Mutation::LeasePerHost);
    let end = |shared_host| {
        let bounds = Bounds { writes: 0, releases: false, shared_host, ..MOVE };
        search::explore(&bounds, rules, 1_000_000, Duration::MAX).end
    };
    assert_eq!(end(true), End::Fault(Fault::StaleRead { epoch: 1, reads: 0, committed: 1 }));
    assert_eq!(end(false), End::Complete);
}

#[test]
fn nothing_is_lost_in_long_histories_drawn_at_random() {
    for seed in 0..3000 {
        let bounds =
            Bounds { epochs: 7, writes: 4, crashes: 3, wipes: 1, shared_host: seed % 3 == 0, ..MOVE };
        let walked = search::walk(&bounds, Rules::default(), seed);
        assert!(walked.is_ok(), "seed {seed}: {walked:?}");
    }
}

#[test]
fn without_any_one_of_the_rules_something_is_lost() {
    for mutant in MUTANTS {
        assert!(mutant.find().is_some(), "nothing is lost with {}", mutant.name);
    }
}
