//! Seeded runs in which initiators on several hosts fence each other with SCSI reservations. See `seeds.rs` for how to
//! reproduce a failing seed.

use crate::common::{assert_happened, run_until, seeds};
use holdfast_sim::FaultKind::*;
use holdfast_sim::reservations::ReservationCounts;
use holdfast_sim::{Checker, Failure, Options, World, run_seed};
use holdfast_types::Duration;

#[test]
fn reservations_follow_the_sequential_model_while_hosts_fail() {
    let others = [[Crash, Partition], [Pause, Snapshots], [Control, Abort], [Move, Disconnect], [Hang, Stop]];
    let options = |seed: u64| {
        let [a, b] = others[seed as usize % others.len()];
        let shards = if seed.is_multiple_of(2) { 1 } else { 3 };
        Options { seed, shards, faults: [Reservations, a, b].into(), steps: 900, ..Options::default() }
    };
    let runs =
        run_until(15_000..15_075, options, |run| run.reservations.fenced.min(run.reservations.aborted) > 0);
    let sum = |count: fn(ReservationCounts) -> u64| runs.iter().map(|run| count(run.reservations)).sum();
    assert_happened("a change succeeded", sum(|counts| counts.changes), 500);
    assert_happened("the reservations were read", sum(|counts| counts.reports), 500);
    assert_happened("a reserved volume served a request", sum(|counts| counts.served), 500);
    assert_happened("a request conflicted", sum(|counts| counts.conflicts), 500);
    assert_happened("a victim's request was aborted", sum(|counts| counts.aborted), 10);
    assert_happened("a write in flight lost its right", sum(|counts| counts.fenced), 20);
}

#[test]
fn without_the_control_plane_only_changes_of_reservations_wait() -> Result<(), Failure> {
    for seed in seeds(15_100..15_125) {
        let mut world = World::new(&Options { seed, faults: [Reservations].into(), ..Options::default() })?;
        world.watch.requests_left = u64::MAX;
        world.watch.think_us = 200_000;
        let is_reserved = |w: &World| w.summary().reservations.served > 0;
        world.run_until(Duration::from_secs(60), "the volume is reserved", is_reserved)?;
        // A gateway that misses the last map before the outage must wait for it, so all get it first.
        world.run_until(Duration::from_secs(60), "all hosts have the map", |w| {
            w.hosts
                .values()
                .flat_map(|host| &host.process)
                .all(|it| it.map_version() == w.control.map.version)
        })?;
        world.control.unavailable = true;
        world.watch.requests_left = 100;
        world.run_until(Duration::from_secs(10), "reads, writes and reports are answered", |w| {
            w.watch.requests_left == 0 && !w.members_await_io()
        })?;
        world.finish()?;
    }
    Ok(())
}

#[test]
fn the_checks_notice_a_reservation_without_fences() {
    let base =
        Options { faults: [Reservations].into(), steps: 900, skips_fences: true, ..Options::default() };
    let report = (15_200..15_240).find_map(|seed| run_seed(&Options { seed, ..base.clone() }).err());
    let report = report.expect("a gateway with an old map serves an initiator that has lost its right");
    assert_eq!(report.failure.checker, Checker::Reservations, "{report}");
}
