//! Runs with two rooms and a tie-breaker, in which copies move and a room burns.

use crate::common::{assert_happened, run, seeds};
use holdfast_cluster::{Command, HostCommand};
use holdfast_sim::faults::PermanentLoss;
use holdfast_sim::rooms::Room;
use holdfast_sim::run::drive;
use holdfast_sim::{Checker, Failure, FaultKind, Options, World};
use holdfast_types::{Duration, ReplicaRef, SegmentInfo};

const WITHIN: Duration = Duration::from_secs(30);

fn options(seed: u64, others: &[FaultKind]) -> Options {
    let faults = others.iter().copied().chain([FaultKind::Rooms]).collect();
    Options { seed, hosts: 5, tie_breaker: true, faults, skips_comparisons: true, ..Options::default() }
}

fn first_segment(world: &World) -> SegmentInfo {
    SegmentInfo::clone(world.control.map.segments.values().next().expect("the volume has segments"))
}

/// Moves a copy of the first segment within its room while clients write, until `has_reached` holds for the new copy.
fn move_until(
    world: &mut World,
    is_owners: bool,
    has_reached: impl Fn(&SegmentInfo, &ReplicaRef) -> bool,
) -> Result<ReplicaRef, Failure> {
    world.watch.requests_left = 300;
    world.watch.think_us = 50_000;
    world.run_for(Duration::from_millis(200))?;

    let info = first_segment(world);
    let from = info.members.iter().find(|copy| (copy.host == info.granted.owner) == is_owners);
    let to = world.move_apart(info.key, *from.expect("there are two copies")).expect("the move begins");
    world.run_until(WITHIN, "the move proceeds", |w| has_reached(&first_segment(w), &to))?;
    Ok(to)
}

#[test]
fn either_room_may_burn_while_an_exchange_is_granted_or_just_after_it() {
    for case in 0..8 {
        let [is_owners, is_active, is_own_room] = [1, 2, 4].map(|bit| case & bit != 0);
        let mut world = World::new(&options(case, &[])).expect("a cluster starts");
        let result = drive(&mut world, |world| {
            let has_joined = |info: &SegmentInfo, new: &ReplicaRef| {
                if is_active { &info.active.set } else { &info.granted.set }.contains(new)
            };
            let new = move_until(world, is_owners, has_joined)?;

            let set = first_segment(world).granted.set;
            let burning = set.iter().find(|copy| (**copy == new) == is_own_room).expect("both rooms count");
            world.lose(PermanentLoss::Room(Room::of(burning.host)));
            world.finish()
        });
        if let Err(failure) = result {
            panic!("{}\ncase {case}: {failure}", world.trace.lines().join("\n"));
        }
    }
}

#[test]
fn the_checker_notices_a_move_that_ignores_the_rooms() {
    let mut world = World::new(&options(1, &[])).expect("a cluster starts");
    world.control.apply(Command::Host(HostCommand::SpreadOverDomains { on: false })).expect("it is a switch");
    let result = move_until(&mut world, false, |info, new| info.active.set.contains(new));
    assert_eq!(result.map_err(|failure| failure.checker), Err(Checker::Rooms));
}

#[test]
fn copies_move_and_rooms_burn_under_random_faults() {
    use FaultKind::{Control, Crash, Hang, Partition, Pause, Slow, Stop, Vms};
    let others = [[Crash, Control], [Partition, Stop], [Pause, Vms], [Hang, Slow]];
    let runs = seeds(11_000..11_100).zip(others.into_iter().cycle());
    let moves = runs.map(|(seed, others)| {
        run(&Options { fault_interval_ms: 600, fault_duration_ms: 2000, ..options(seed, &others) }).balanced
    });
    assert_happened("a copy was moved", moves.sum(), 50);
}
