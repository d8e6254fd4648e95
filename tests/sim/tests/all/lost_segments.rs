//! Tests a segment that loses all its copies, and is recreated with unreadable blocks (docs/design/copies.md#lost-segments).

use crate::self_repair::{CLIENT, IDLE, LIMIT, each, first_segment};
use holdfast_cluster::{Command, HostCommand, UnixSeconds, VolumeCommand};
use holdfast_sim::faults::PermanentLoss;
use holdfast_sim::nbd::Verb;
use holdfast_sim::{Failure, FaultKind, Options, World};
use holdfast_store::testing::Cut;
use holdfast_types::HostId;

/// Number of cells under test. They are the first blocks of the first segment.
const CELLS: usize = 4;

/// Returns the cells whose reads succeed.
fn readable_cells(world: &mut World) -> Result<Vec<usize>, Failure> {
    world.run_for(IDLE)?;
    world.run_until(LIMIT, "the client is connected", |world| world.clients[CLIENT].is_ready())?;

    let mut readable = Vec::new();
    for cell in 0..CELLS {
        let successes = world.watch.answered;
        world.request(CLIENT, Verb::Read, cell, 1, false);
        world.run_until(LIMIT, "the read has ended", |world| world.clients[CLIENT].outstanding() == 0)?;
        if world.watch.answered > successes {
            readable.push(cell);
        }
    }
    Ok(readable)
}

/// Waits until the first segment has two in-sync copies on running hosts.
fn await_rebuild(world: &mut World) -> Result<(), Failure> {
    world.run_until(LIMIT, "the segment has both copies again", |world| {
        let set = first_segment(world).active.set;
        set.len() == 2 && set.iter().all(|copy| world.hosts[&copy.host].is_running())
    })
}

fn lose_first_segment(world: &mut World) -> Result<(), Failure> {
    let segment = first_segment(world);
    segment.members.iter().for_each(|copy| world.crash(copy.host, Cut::LoseAll));

    for copy in &segment.members {
        world.run_until(LIMIT, "the host is down", |world| !world.map().is_responsive(copy.host))?;
        world.faults.declared_lost.insert(copy.disk);
        let lost = HostCommand::Lost { host: copy.host, accept_loss: true };
        world.control.apply(Command::Host(lost)).expect("the operator may accept the loss");
    }

    let salvage = VolumeCommand::Salvage { volume: segment.key.segment.volume, now: UnixSeconds(0) };
    world.control.apply(Command::Volume(salvage)).expect("other disks work");
    Ok(())
}

/// The first segment loses both copies, and the operator recreates it without its data. Reads of each block (a "cell") must
/// then fail until the block is written again. The test writes cells 0 and 1 again, but not cells 2 and 3. Exactly the
/// first two must be readable, also after a resync and after a power cut.
#[test]
fn lost_blocks_fail_until_they_are_written_even_after_a_resync_and_a_power_cut() -> Result<(), Failure> {
    // `LastCopy` is listed only because it makes the set-up create two copies. No random faults are injected.
    let mut world =
        World::new(&Options { hosts: 5, faults: [FaultKind::LastCopy].into(), ..Options::default() })?;
    world.watch.think_us = 20_000;
    each(&mut world, Verb::Write, 0..CELLS - 1)?;

    // Lose the segment. Marking the cells as destroyed keeps the simulator from treating their read errors as a bug.
    world.faults.destroyed.extend(0..CELLS as u32);
    lose_first_segment(&mut world)?;
    let first = first_segment(&world).active.set[0];
    await_rebuild(&mut world)?;
    assert!(readable_cells(&mut world)?.is_empty());

    each(&mut world, Verb::Write, [0])?;
    each(&mut world, Verb::WriteZeroes, [1])?;
    assert_eq!(readable_cells(&mut world)?, [0, 1]);

    // Destroy the recreated segment's first copy, so that only copies from a resync remain. Only its disk is lost: two of
    // the five hosts are already gone, so the control plane needs the disk's host for its majority.
    world.lose(PermanentLoss::Disk(first.disk));
    world.run_until(LIMIT, "the first copy has left the in-sync set", |world| {
        !first_segment(world).active.set.contains(&first)
    })?;
    await_rebuild(&mut world)?;
    assert_eq!(readable_cells(&mut world)?, [0, 1], "only resynced copies are left");

    // Cut the power of all remaining hosts, and start them again.
    let running: Vec<HostId> =
        world.hosts.values().filter(|host| host.is_running()).map(|host| host.id).collect();
    running.iter().for_each(|host| world.crash(*host, Cut::Torn));
    running.iter().for_each(|host| world.start(*host));
    assert_eq!(readable_cells(&mut world)?, [0, 1], "the power was cut");

    world.check_history()
}
