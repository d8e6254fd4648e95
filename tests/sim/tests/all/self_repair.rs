//! Pairs of ordinary faults after which a segment must become healthy again, if possible without an operator.

use holdfast_cluster::{Command, DiskCommand, HostCommand, UnixSeconds, VolumeCommand};
use holdfast_director::{ACTIVATION_TIMEOUT, Leader, LeaderTimeouts};
use holdfast_engine::route::disks::DiskPhase;
use holdfast_sim::disk::disk_id;
use holdfast_sim::faults::PermanentLoss;
use holdfast_sim::nbd::Verb;
use holdfast_sim::run::drive;
use holdfast_sim::{Failure, FaultKind, Options, World};
use holdfast_store::testing::{Cut, Rng};
use holdfast_types::{Duration, HostId, SegmentInfo, Time};
use std::ops::Range;

/// The NBD client that sends the scripted requests.
pub const CLIENT: usize = 1;
pub const LIMIT: Duration = Duration::from_secs(60);
/// Time after which an idle store has written everything back.
pub const IDLE: Duration = Duration::from_secs(2);

/// Runs a scenario for each seed, followed by the simulator's final checks.
pub fn play(seeds: Range<u64>, options: Options, scenario: impl Fn(&mut World) -> Result<(), Failure>) {
    for seed in seeds {
        let mut world = World::new(&Options { seed, ..options.clone() }).expect("a cluster starts");
        world.watch.think_us = 20_000;
        // Keep the copies of a host that is down, so that they are resynced and not replaced.
        world.control.leader = Leader::new(LeaderTimeouts {
            stuck_after: ACTIVATION_TIMEOUT,
            replace_after: LIMIT,
            ..Default::default()
        });
        if let Err(failure) = drive(&mut world, |world| scenario(world).and_then(|()| world.finish())) {
            panic!("{}\nseed {seed}: {failure}", world.trace.lines().join("\n"));
        }
    }
}

fn with(fault: FaultKind) -> Options {
    Options { faults: [fault].into(), ..Options::default() }
}

pub fn first_segment(world: &World) -> SegmentInfo {
    SegmentInfo::clone(world.map().segments.values().next().expect("the volume has segments"))
}

fn run_until_set_has(world: &mut World, copies: usize) -> Result<(), Failure> {
    world.run_until(LIMIT, "the in-sync set has the expected size", |w| {
        first_segment(w).active.set.len() == copies
    })
}

/// Sends one request for each cell, one at a time, and lets the stores write back.
pub fn each(world: &mut World, verb: Verb, cells: impl IntoIterator<Item = usize>) -> Result<(), Failure> {
    world.run_for(IDLE)?;
    for cell in cells {
        world.request(CLIENT, verb, cell, 1, false);
        world.run_until(LIMIT, "the request is answered", |w| w.clients[CLIENT].outstanding() == 0)?;
    }
    world.run_for(IDLE)
}

/// Writes until the stores have trimmed all earlier records from their logs.
fn outrun_the_log(world: &mut World) -> Result<(), Failure> {
    each(world, Verb::Write, [0; 700])
}

/// Discards data that host 3 holds while that host is down, and makes the other hosts forget the tombstones.
fn trim_while_host_3_is_down(world: &mut World) -> Result<(), Failure> {
    let cells: Vec<usize> = (0..world.layout.len()).rev().collect();
    each(world, Verb::Write, cells[..20].to_vec())?;
    world.crash(HostId(3), Cut::KeepAll);
    run_until_set_has(world, 2)?;
    for cells in cells.chunks(40) {
        each(world, Verb::Write, cells.to_vec())?;
        each(world, Verb::WriteZeroes, cells.to_vec())?;
    }
    outrun_the_log(world)
}

#[test]
fn a_rebuild_pauses_while_its_disk_is_nearly_full() {
    play(0..1, Options { hosts: 4, ..with(FaultKind::Gone) }, |world| {
        let before = first_segment(world).members;
        let new = |w: &World| first_segment(w).members.into_iter().find(|copy| !before.contains(copy));
        world.lose(PermanentLoss::Disk(before[2].disk));
        world.run_until(LIMIT, "the copy is placed anew", |w| new(w).is_some())?;
        let copy = new(world).expect("it was placed");
        let disk = copy.disk;
        let size = world.map().disks[&copy.disk].size;
        world.control.apply(Command::Disk(DiskCommand::Free { disk, size, free: 1 })).expect("a report");
        world.control.last_disk_report = Time(u64::MAX);
        each(world, Verb::Write, 0..2)?;
        assert!(!first_segment(world).active.set.contains(&copy));
        world.control.last_disk_report = Time(0);
        run_until_set_has(world, 3)
    });
}

/// A host among six loses a disk with copies of many small volumes. No host may take part in more than four rebuilds at
/// once, yet at least seven must run in parallel at some point.
#[test]
fn all_disks_share_a_rebuild_within_their_limits() {
    play(0..1, Options { hosts: 6, ..with(FaultKind::Gone) }, |world| {
        for n in 0..32 {
            let name = format!("small{n}");
            let pool = "default".into();
            let create =
                VolumeCommand::Create { name, size: 1 << 20, copies: 3, pool, created: UnixSeconds(0) };
            world.control.apply(Command::Volume(create)).expect("a volume");
        }
        each(world, Verb::Write, 0..2)?;

        let lost = first_segment(world).members[2];
        world.lose(PermanentLoss::Disk(lost.disk));

        let most = std::cell::Cell::new(0);
        world.run_until(LIMIT, "every copy is rebuilt", |w| {
            let map = w.map();

            // Each running rebuild has two ends: the segment's owner, and the host of the new copy.
            let mut ends = Vec::new();
            for info in map.unsettled_segments() {
                let new =
                    info.members.iter().filter(|copy| **copy != lost && !info.active.set.contains(copy));
                ends.extend(new.flat_map(|copy| [info.granted.owner, copy.host]));
            }
            for host in &ends {
                let rebuilds_of_host = ends.iter().filter(|end| *end == host).count();
                assert!(rebuilds_of_host <= 4, "host {host} takes part in too many rebuilds: {ends:?}");
            }
            let running_rebuilds = ends.len() / 2;
            most.set(most.get().max(running_rebuilds));
            ends.is_empty() && !map.segments.count_by_member().contains_key(&lost)
        })?;

        assert!(most.get() >= 7, "only {most:?} copies were built at once");
        Ok(())
    });
}

#[test]
fn a_host_that_missed_an_fstrim_rejoins() {
    play(0..2, Options { wide: true, ..Options::default() }, |world| {
        trim_while_host_3_is_down(world)?;
        // The extent gets a new page, which knows nothing about the discard of its other block.
        each(world, Verb::Write, [world.layout.len() - 1])
    });
}

#[test]
fn deleted_data_does_not_return_through_a_replaced_disk() {
    play(0..2, Options { wide: true, ..Options::default() }, |world| {
        trim_while_host_3_is_down(world)?;
        world.wipe(HostId(2), disk_id(HostId(2), 0));
        run_until_set_has(world, 1)?;
        run_until_set_has(world, 2)?;
        // Make the new disk the source of the resync.
        world.crash(HostId(1), Cut::KeepAll);
        world.start(HostId(3));
        world.run_until(LIMIT, "host 3 is in sync", |w| {
            first_segment(w).active.set.iter().any(|r| r.host == HostId(3))
        })
    });
}

#[test]
fn a_bad_sector_on_the_last_copy_costs_one_block() {
    play(0..4, with(FaultKind::LastCopy), |world| {
        world.crash(first_segment(world).members[1].host, Cut::KeepAll);
        run_until_set_has(world, 1)?;
        each(world, Verb::Write, 0..12)?;
        outrun_the_log(world)?;
        (0..3).for_each(|_| world.damage_last_copy(Duration::ZERO));
        assert!(!world.faults.destroyed.is_empty());
        Ok(())
    });
}

#[test]
fn a_segment_survives_a_power_cut_a_lost_host_and_a_damaged_page() {
    play(0..6, with(FaultKind::Blackout), |world| {
        each(world, Verb::Write, 0..12)?;
        // Only a later journal batch records that the pages are durable. Until then, damage counts as a torn write.
        each(world, Verb::WriteZeroes, [15])?;
        world.black_out();
        world.run_until(LIMIT, "the damaged copy is resynced", |w| w.watch.resyncs > 0)
    });
}

#[test]
fn full_file_systems_under_all_disks_refuse_new_data_and_keep_the_rest() {
    play(0..4, with(FaultKind::NoSpace), |world| {
        each(world, Verb::Write, 0..4)?;
        for disk in (1..=3).map(|host| disk_id(HostId(host), 0)) {
            let extents = world.layout_of(disk).extents;
            world.disk(disk).refuse_writes(extents);
        }
        // The journal takes this write, and its writeback finds the file system full.
        each(world, Verb::Write, [1])?;
        each(world, Verb::Write, [9])?;
        assert_eq!(world.watch.refused, 1, "only the write to a new extent is refused");
        each(world, Verb::Read, 0..12)?;
        world.heal_all();
        each(world, Verb::Write, [9])?;
        assert_eq!(world.watch.refused, 1, "there is space again");
        Ok(())
    });
}

#[test]
fn reads_during_a_takeover_do_not_wait_for_writes_that_lack_copies() {
    // With `Gone`, the volume has three copies. Five hosts keep the control plane's majority.
    play(0..4, Options { hosts: 5, ..with(FaultKind::Gone) }, |world| {
        world.watch.requests_left = u64::MAX;
        world.watch.think_us = 50_000;
        for copies in [2, 1] {
            world.crash(first_segment(world).granted.owner, Cut::KeepAll);
            run_until_set_has(world, copies)?;
        }
        world.run_for(IDLE)?;
        world.watch.requests_left = 0;
        world.run_until(IDLE, "every read is answered", |w| {
            w.clients.iter().all(|c| c.outstanding_reads() == 0)
        })?;
        assert!(world.clients.iter().any(|c| c.outstanding() > 0), "writes wait for a second copy");
        Ok(())
    });
}

#[test]
fn a_segment_whose_copies_all_lost_a_page_waits_for_a_salvage_and_then_becomes_healthy() {
    for hosts in [1, 3, 5] {
        play(0..3, Options { hosts, ..Options::default() }, |world| {
            each(world, Verb::Write, [0])?;
            each(world, Verb::Write, [9])?;
            each(world, Verb::Write, [9])?;

            for copy in first_segment(world).members {
                let first_page = world.layout_of(copy.disk).metadata.start;
                let lost = world.disk(copy.disk).lose_block_in(first_page..first_page + 4096, &mut Rng(0));
                world.faults.damaged += u64::from(lost.is_some());
                world.crash(copy.host, Cut::KeepAll);
                world.start(copy.host);
            }

            world.run_until(LIMIT, "the copies report", |w| w.map().needs_salvage(&first_segment(w)))?;
            world.run_for(LIMIT)?;

            let volume = first_segment(world).key.segment.volume;
            world
                .control
                .apply(Command::Volume(VolumeCommand::Salvage { volume, now: UnixSeconds(0) }))
                .expect("the segment still waits");
            // Replace the lost data. The final checks show that the other extent kept its data.
            each(world, Verb::Write, [0])
        });
    }
}

#[test]
fn a_lost_disk_returns_after_a_power_cut_during_its_reformatting() {
    play(0..12, Options::default(), |world| {
        let host = HostId(2);
        let disk = disk_id(HostId(2), 0);
        let incarnation = world.map().disks[&disk].incarnation;

        world.crash(host, Cut::KeepAll);
        world.faults.declared_lost.insert(disk);
        world
            .control
            .apply(Command::Disk(DiskCommand::Failed { disk, incarnation }))
            .expect("the disk is known");
        let lost = DiskCommand::Lost { disk, accept_loss: false };
        world.control.apply(Command::Disk(lost)).expect("the other copies have all data");

        world.start(host);
        world.run_until(LIMIT, "the disk is being reformatted", |w| {
            let mut disks = w.hosts[&host].engines().flat_map(|engine| engine.status().disks);
            w.map().disks[&disk].incarnation > incarnation
                && disks.any(|(_, phase, _)| matches!(phase, DiskPhase::Opening))
        })?;

        world.run_for(Duration::from_micros(40 * world.options.seed))?;
        world.crash(host, Cut::Torn);
        Ok(())
    });
}

/// Two hosts hold the copies. The copy on `other` falls behind, and its only source, on `survivor`, is lost in the middle
/// of the resync. The operator salvages the half-updated copy, which must then keep every new write.
#[test]
fn a_copy_that_is_salvaged_during_its_resync_keeps_all_later_writes() {
    let survivor = HostId(1);
    let other = HostId(2);
    play(0..6, Options { tie_breaker: true, ..Options::default() }, |world| {
        let seed = world.options.seed;
        let volume = first_segment(world).key.segment.volume;
        each(world, Verb::Write, 0..12)?;

        // Write so much while `other` is down that the log no longer suffices for its resync.
        world.crash(other, Cut::KeepAll);
        run_until_set_has(world, 1)?;
        outrun_the_log(world)?;
        each(world, Verb::Write, 0..8)?;

        world.start(other);
        world.run_until(LIMIT, "the resync from images begins", |w| {
            let mut copies = w.hosts[&other].engines().flat_map(|engine| engine.status().replicas);
            copies.any(|(key, _, copy)| key.segment.index == 0 && copy.incomplete_since.is_some())
        })?;
        world.run_for(Duration::from_micros(300 * seed))?;

        // The source crashes at a point that varies with the seed, which leaves a mix of old and new data.
        world.crash(survivor, Cut::KeepAll);
        world.run_until(LIMIT, "the stale copy reports", |w| !w.map().stale_volumes().is_empty())?;
        world.run_for(IDLE)?;
        assert!(world.map().stale_volumes()[&volume].mixing.is_some());

        world.faults.declared_lost.insert(disk_id(survivor, 0));
        let lost = Command::Host(HostCommand::Lost { host: survivor, accept_loss: true });
        for command in [lost, Command::Volume(VolumeCommand::Salvage { volume, now: UnixSeconds(0) })] {
            world.control.apply(command).expect("the operator may accept the loss");
        }

        // Half of the runs also cut the power of the salvaged copy.
        if seed % 2 == 1 {
            world.run_for(Duration::from_millis(seed))?;
            world.crash(other, Cut::Torn);
            world.start(other);
        }
        world.start(survivor);
        // Replace the lost data. The final checks show that the other cells kept theirs.
        each(world, Verb::Write, 0..8)
    });
}
