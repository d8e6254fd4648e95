//! Hosts with several shards.

use crate::common::{assert_happened, run_until, seeds};
use holdfast_cluster::{Command, DiskCommand};
use holdfast_sim::FaultKind::{Crash, Link, ShardPause, Snapshots, Stop};
use holdfast_sim::run::drive;
use holdfast_sim::shards::ShardCounts;
use holdfast_sim::{Failure, Options, World};
use holdfast_types::Duration;

#[test]
fn no_write_is_lost_while_single_shards_pause_and_lose_messages() {
    let faults = [ShardPause, Link, Crash, Stop, Snapshots].into();
    let options = Options { shards: 3, disks: 2, faults, ..Options::default() };
    let runs = run_until(3..53, |seed| Options { seed, ..options.clone() }, |run| run.shards.dropped > 0);
    let sum = |count: fn(&ShardCounts) -> u64| runs.iter().map(|run| count(&run.shards)).sum();
    assert_happened("a session went to another shard", sum(|c| c.transfers), 50);
    assert_happened("a message went to another shard", sum(|c| c.forwards), 50);
    assert_happened("a shard was paused", sum(|c| c.pauses), 25);
    assert_happened("a hung shard lost a message", sum(|c| c.dropped), 25);
}

/// The old owner's shard gets the map late, so only the leases keep the old owner from serving stale reads.
#[test]
fn no_read_is_stale_while_an_owner_moves_to_another_shard() {
    let mut moves = 0;
    for seed in seeds(3..53) {
        let options = Options { seed, shards: 3, disks: 2, faults: [Link].into(), ..Options::default() };
        let mut world = World::new(&options).expect("a cluster starts");
        let result = drive(&mut world, |world| {
            world.watch.requests_left = u64::MAX;
            world.watch.think_us = 200_000;
            world.inject_faults();
            (0..3).try_for_each(|_| evacuate_an_owner(world))?;
            world.finish()
        });
        if let Err(failure) = result {
            panic!("{}\nseed {seed}: {failure}", world.trace.lines().join("\n"));
        }
        moves += world.watch.shards.moves;
    }
    assert_happened("an owner moved to another shard", moves, 50);
}

/// Every host has a copy of the segment, so the owner's copy must move within its host.
fn evacuate_an_owner(world: &mut World) -> Result<(), Failure> {
    let grant = |w: &World| w.map().segments.values().next().expect("there is a volume").granted.clone();
    let before = grant(world);
    let own = before.set.iter().find(|copy| copy.host == before.owner).expect("an owner has a copy");
    let evacuate = |on| Command::Disk(DiskCommand::Evacuate { disk: own.disk, on });
    world.control.apply(evacuate(true)).expect("the host has another disk");
    world.run_until(Duration::from_secs(60), "the copy has moved", |w| !grant(w).set.contains(own))?;
    let think_us = std::mem::replace(&mut world.watch.think_us, 20_000);
    world.run_for(Duration::from_secs(1))?;
    world.watch.think_us = think_us;
    world.control.apply(evacuate(false)).expect("the disk exists");
    Ok(())
}

#[test]
fn most_mixed_seeds_have_shards_and_many_evacuate_within_a_host() {
    let sharded = Vec::from_iter((0..300).map(Options::mixed).filter(|options| options.shards > 1));
    let evacuates =
        |options: &&Options| options.disks > 1 && options.has_any(&[holdfast_sim::FaultKind::Evacuate]);
    assert!(sharded.len() >= 200 && sharded.iter().filter(evacuates).count() >= 100);
}
