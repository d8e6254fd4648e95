//! Tests what follows a broken invariant (docs/design/copies.md#broken-invariants). The final checks of `play` demand every acknowledged write.

use crate::self_repair::{CLIENT, IDLE, LIMIT, each, first_segment, play};
use holdfast_alarm::Code;
use holdfast_health::{HealthFacts, problems};
use holdfast_sim::nbd::Verb;
use holdfast_sim::{Checker, Failure, FormatPlan, Options, World};
use holdfast_store::testing::Cut;
use holdfast_types::{Duration, HostId, ReplicaRef};

/// Duration of a breach on all copies. It exceeds the time after which absent copies are replaced.
const OUTAGE: Duration = Duration(LIMIT.0 * 3 / 2);

#[derive(Clone, Copy, PartialEq)]
enum Bug {
    Journal,
    Log,
}

fn strike(world: &mut World, bug: Bug, copy: ReplicaRef) -> Result<(), Failure> {
    match bug {
        Bug::Journal => world.overdraw_journal(copy.disk),
        Bug::Log => world.contradict_log(first_segment(world).key, copy),
    }
}

fn breach(world: &mut World, bug: Bug, copy: ReplicaRef) -> Result<(), Failure> {
    world.watch.expected_breaches = 1;
    strike(world, bug, copy)?;
    assert_eq!(world.watch.expected_breaches, 0, "the breach is found at once");
    Ok(())
}

fn has_problem(world: &World, code: Code) -> bool {
    problems(&HealthFacts::from_map(&world.map(), HostId(1))).iter().any(|problem| problem.code == code)
}

fn is_open(world: &World, copy: &ReplicaRef) -> bool {
    let mut stores = world.hosts[&copy.host].engines().flat_map(|engine| engine.stores());
    stores.any(|(disk, store)| disk == copy.disk && store.is_open())
}

fn restart(world: &mut World, copy: &ReplicaRef) {
    world.crash(copy.host, Cut::KeepAll);
    world.start(copy.host);
}

/// Returns the options for a cluster before and after the confirmation of its upgrade.
fn both_formats(hosts: u16) -> [Options; 2] {
    let options = Options { hosts, ..Options::default() };
    [Options { format: FormatPlan::Previous, ..options.clone() }, options]
}

#[test]
fn a_breach_fails_the_seed_even_beside_other_faults() -> Result<(), Failure> {
    for bug in [Bug::Journal, Bug::Log] {
        let mut world = World::new(&Options::default())?;
        world.watch.think_us = 20_000;
        each(&mut world, Verb::Write, 0..4)?;
        world.faults.damaged = 1;

        let copy = first_segment(&world).members[0];
        assert_eq!(strike(&mut world, bug, copy).map_err(|failure| failure.checker), Err(Checker::NoBreach));
    }
    Ok(())
}

/// Breaches the owner's copy with one seed, and another copy with the other.
fn breach_one_copy(world: &mut World, bug: Bug) -> Result<(), Failure> {
    each(world, Verb::Write, 0..4)?;
    let segment = first_segment(world);
    let hits_owner = world.options.seed == 0;
    let is_hit = |copy: &&ReplicaRef| (copy.host == segment.granted.owner) == hits_owner;
    let copy = *segment.members.iter().find(is_hit).expect("there are three copies");
    breach(world, bug, copy)?;

    // The alarm needs no client I/O.
    world.run_until(LIMIT, "an alarm is due", |world| has_problem(world, Code::CopiesMissing))?;
    each(world, Verb::Write, 2..6)?;
    each(world, Verb::Read, 0..6)?;
    assert!(has_problem(world, Code::CopiesMissing) && !has_problem(world, Code::WritesBlocked));

    let map = world.map();
    if bug == Bug::Journal {
        assert!(has_problem(world, Code::DiskFailed));
    } else {
        let degraded = map.segments.values().filter(|info| info.active.set.len() < info.members.len());
        assert_eq!(Vec::from_iter(degraded.map(|info| info.key)), [segment.key]);
    }

    restart(world, &copy);
    world.run_until(LIMIT, "the copy is back", World::all_copies_in_set)?;
    assert!(first_segment(world).active.set.contains(&copy));
    Ok(())
}

fn breach_all_copies(world: &mut World, bug: Bug) -> Result<(), Failure> {
    each(world, Verb::Write, 0..4)?;
    let before = first_segment(world);
    before.members.iter().try_for_each(|copy| breach(world, bug, *copy))?;
    world.request(CLIENT, Verb::Write, 0, 1, false);
    let answered = world.watch.answered;

    // Failed disks open again by themselves. The bug strikes each time, before they can serve.
    let end = world.queue.now() + OUTAGE;
    let reopened = |world: &World| {
        before.members.iter().copied().find(|copy| bug == Bug::Journal && is_open(world, copy))
    };
    while world.queue.now() < end {
        world.run_until(OUTAGE + IDLE, "time passes", |world| {
            world.queue.now() >= end || reopened(world).is_some()
        })?;
        reopened(world).map_or(Ok(()), |copy| breach(world, bug, copy))?;
    }

    assert_eq!((world.watch.answered, world.clients[CLIENT].outstanding()), (answered, 1), "the write waits");
    assert!(has_problem(world, Code::WritesBlocked));

    // A member names its disk's incarnation, so an emptied disk would show here too.
    let map = world.map();
    let after = first_segment(world);
    assert_eq!((&after.members, &after.active.set), (&before.members, &before.active.set));
    assert!(!map.tombstones.contains_key(&before.key));
    assert!(holdfast_cluster::losses(&map).is_empty() && !map.needs_salvage(&after));

    let returns_by_itself = bug == Bug::Journal;
    if !returns_by_itself {
        before.members.iter().for_each(|copy| restart(world, copy));
    }
    Ok(())
}

#[test]
fn a_breach_of_a_log_fails_one_copy_and_raises_an_alarm() {
    for options in both_formats(3) {
        play(0..2, options, |world| breach_one_copy(world, Bug::Log));
    }
}

#[test]
fn a_breach_of_a_journal_fails_one_disk_and_raises_an_alarm() {
    for options in both_formats(3) {
        play(0..2, options, |world| breach_one_copy(world, Bug::Journal));
    }
}

/// Five hosts have spare disks, on which the copies could be replaced.
#[test]
fn a_breach_of_all_logs_makes_io_wait_and_empties_nothing() {
    for options in [1, 5].into_iter().flat_map(both_formats) {
        play(0..1, options, |world| breach_all_copies(world, Bug::Log));
    }
}

#[test]
fn a_breach_of_all_journals_makes_io_wait_and_empties_nothing() {
    for options in [1, 5].into_iter().flat_map(both_formats) {
        play(0..1, options, |world| breach_all_copies(world, Bug::Journal));
    }
}
