//! Fixed histories of whole clusters. `./x histories` plays many more.

use std::process::Command;

/// Plays a history that must pass, and returns its text.
fn play(arguments: &str) -> String {
    let output =
        Command::new(env!("CARGO_BIN_EXE_holdfast-cluster-sim")).args(arguments.split(' ')).output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert!(output.status.success(), "{text}Repeat it, as root, with: holdfast-cluster-sim {arguments}");
    text
}

/// The text ends with a digest of all system calls and all traffic.
#[test]
fn a_seed_repeats_exactly() {
    let has_fault = |(_, text): &(u64, String)| text.contains("FAULT");
    let (seed, first) = (1..).map(|seed| (seed, play(&format!("seed {seed}")))).find(has_fault).unwrap();
    assert!(first.contains("digest"), "{first}");
    assert_eq!(first, play(&format!("seed {seed}")));
}

#[test]
fn each_endpoint_that_changes_something_is_played_or_has_a_reason() {
    play("tour");
}

#[test]
fn the_first_line_of_why_names_each_single_fault_and_its_host() {
    for (_, name) in holdfast_cluster_sim::faults::Fault::all() {
        play(&format!("explain {name}"));
    }
}

#[test]
fn a_rollback_survives_an_interruption_at_each_step() {
    let history = play("interrupt rollback");
    assert!(history.contains("Step 4 is stored"), "{history}");
}

#[test]
fn a_migration_survives_an_interruption_at_each_step() {
    let history = play("interrupt migrate");
    assert!(history.contains("Step 3 is stored"), "{history}");
}

#[test]
fn an_interrupted_snapshot_does_not_block_the_next_one() {
    let history = play("interrupt snapshot");
    assert!(history.contains("Step 2 is stored"), "{history}");
}

/// Each of these histories tests the promise at least once. The seed chooses the layout.
#[test]
fn any_rack_may_fail_while_the_promise_is_shown() {
    let history = play("domains 6");
    assert!(history.contains("Racks([2, 1, 1])") && history.contains("under the promise"), "{history}");
}

#[test]
fn any_room_may_fail_while_the_promise_is_shown() {
    let history = play("domains 1");
    assert!(history.contains("Rooms([1, 1])") && history.contains("under the promise"), "{history}");
}

#[test]
fn a_deliberately_stopped_daemon_keeps_its_guests_for_60_seconds() {
    play("script stopped-daemon");
}

#[test]
fn without_a_majority_a_host_keeps_its_guest_starts_none_and_sends_alarms() {
    play("script lost-majority");
}

#[test]
fn a_guest_whose_daemon_dies_at_its_start_never_runs_beside_its_successor() {
    play("script early-crash");
}

#[test]
fn a_guest_runs_again_although_its_migration_s_source_hangs_after_the_handover() {
    play("script hung-source");
}

#[test]
fn maintenance_and_a_failure_go_as_predicted() {
    play("script predictions");
}

#[test]
fn a_site_returns_to_the_same_hardware_as_its_dry_run_says() {
    play("script site-restore");
}
