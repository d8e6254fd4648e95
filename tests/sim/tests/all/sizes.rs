//! Counts the flushes, messages and timer events that a volume with many empty segments costs.

use holdfast_cluster::{ACTIVATION_WINDOW, Command, CommandResult, Subject, UnixSeconds, VolumeCommand};
use holdfast_director::protection::HOLD_LIMIT;
use holdfast_procedures::snapshot::SnapshotError;
use holdfast_replication::OwnerConfig;
use holdfast_sim::disk::disk_id;
use holdfast_sim::{Failure, Options, World};
use holdfast_store::testing::Cut;
use holdfast_types::{Duration, HostId, SEGMENT_BYTES};

const LIMIT: Duration = Duration::from_secs(120);
/// Time after which an idle store has written everything back.
const IDLE: Duration = Duration::from_secs(3);
const HOSTS: [HostId; 3] = [HostId(1), HostId(2), HostId(3)];
/// The simulator's ID of the large volume. No volume with clients has this ID.
const VOLUME_NUMBER: u64 = 77;

fn options() -> Options {
    Options { faults: [].into(), disk_bytes: Some(1 << 30), samples_space: true, ..Options::default() }
}

/// Returns an idle cluster with a further volume.
fn with_volume(options: &Options, segments: u64, copies: u8) -> Result<(World, Subject), Failure> {
    let mut world = World::new(options)?;
    world.watch.think_us = 1_000_000;

    let size = segments * SEGMENT_BYTES;
    let create = VolumeCommand::Create {
        name: "large".into(),
        size,
        copies,
        pool: "default".into(),
        created: UnixSeconds(0),
    };
    let created = world.control.apply(Command::Volume(create));
    let Ok(CommandResult::Volume(volume)) = created else { panic!("{created:?}") };

    settle(&mut world)?;
    Ok((world, Subject::Volume(volume)))
}

fn settle(world: &mut World) -> Result<(), Failure> {
    let until = world.queue.now() + LIMIT;
    while !world.all_copies_in_set() {
        assert!(world.queue.now() < until, "some copies are not in sync");
        world.run_for(Duration::from_millis(100))?;
    }
    world.run_for(IDLE)
}

fn slow_down_disks(world: &mut World) {
    HOSTS.into_iter().for_each(|host| world.slow_down(disk_id(host, 0)));
}

/// Returns the number of batches that the first host's journal has flushed.
fn flushes(world: &World) -> u64 {
    let disks = world.hosts[&HOSTS[0]].engines().flat_map(|engine| engine.disk_usage());
    disks.map(|(.., usage)| usage.journal.batches).sum()
}

fn await_snapshot(world: &mut World) -> Result<Result<(), SnapshotError>, Failure> {
    world.run_until(LIMIT, "the snapshot has ended", |world| world.watch.last_snapshot.is_some())?;
    Ok(world.watch.last_snapshot.take().expect("it has ended"))
}

#[test]
fn the_fences_of_a_snapshot_share_their_flushes_as_far_as_the_journal_has_room() -> Result<(), Failure> {
    for (journal_mib, most) in [(128, 4), (16, 12)] {
        let options = Options { journal_bytes: Some(journal_mib << 20), ..options() };
        let (mut world, volume) = with_volume(&options, 1024, 3)?;
        slow_down_disks(&mut world);

        let before = flushes(&world);
        world.take_snapshot(HOSTS[0], VOLUME_NUMBER, volume, None);
        assert_eq!(await_snapshot(&mut world)?, Ok(()));

        let flushes = flushes(&world) - before;
        println!("{journal_mib} MiB: {flushes} flushes");
        assert!(flushes <= most, "{flushes} flushes with a journal of {journal_mib} MiB");
    }
    Ok(())
}

#[test]
fn a_slow_snapshot_is_given_up_only_without_progress() -> Result<(), Failure> {
    for stops in [false, true] {
        let (mut world, volume) = with_volume(&options(), 192, 3)?;
        slow_down_disks(&mut world);
        world.faults.fences_per_request = Some(1);

        world.take_snapshot(HOSTS[0], VOLUME_NUMBER, volume, None);
        world.run_for(HOLD_LIMIT + Duration::from_secs(1))?;
        assert_eq!(world.watch.last_snapshot, None);
        if stops {
            world.crash(HOSTS[1], Cut::KeepAll);
            world.crash(HOSTS[2], Cut::KeepAll);
            world.run_for(HOLD_LIMIT + Duration::from_secs(2))?;
            HOSTS.into_iter().for_each(|host| world.start(host));
        }

        match await_snapshot(&mut world)? {
            Ok(()) => assert!(!stops),
            Err(SnapshotError::NoProgress { segments_left, .. }) => assert!(stops && segments_left > 0),
            Err(error) => panic!("{error:?}"),
        }
    }
    Ok(())
}

#[test]
fn a_large_fence_follows_the_segments_of_a_dead_owner() -> Result<(), Failure> {
    let (mut world, volume) = with_volume(&Options { shards: 3, disks: 2, ..options() }, 192, 3)?;
    world.faults.fences_per_request = Some(4);
    world.take_snapshot(HOSTS[0], VOLUME_NUMBER, volume, None);
    world.run_for(Duration::from_millis(100))?;

    assert_eq!(world.watch.last_snapshot, None);
    world.crash(HOSTS[2], Cut::Torn);
    assert_eq!(await_snapshot(&mut world)?, Ok(()));
    Ok(())
}

#[test]
fn the_check_of_an_empty_segment_takes_one_round_trip_even_with_a_snapshot() -> Result<(), Failure> {
    let (mut world, volume) = with_volume(&options(), 64, 3)?;
    world.take_snapshot(HOSTS[0], VOLUME_NUMBER, volume, None);
    assert_eq!(await_snapshot(&mut world)?, Ok(()));
    world.run_for(IDLE)?;

    let before = world.watch.frames;
    world.compare_copies()?;

    // Each of the two remote copies gets a request, and replies.
    assert_eq!(world.watch.frames - before, 4 * world.map().segments.len() as u64);
    Ok(())
}

#[test]
fn raised_copies_take_turns_and_wait_without_timers() -> Result<(), Failure> {
    const SEGMENTS: u64 = 300;
    let (mut world, subject) = with_volume(&options(), SEGMENTS, 2)?;
    slow_down_disks(&mut world);

    let before = world.watch.timer_events;
    let raise = VolumeCommand::SetCopies { subject, copies: 3, may_lower: false };
    world.control.apply(Command::Volume(raise)).expect("the third host has room");

    let until = world.queue.now() + LIMIT;
    let mut most_incomplete = 0;
    while !world.all_copies_in_set() {
        assert!(world.queue.now() < until, "some copies are not in sync");
        world.run_for(Duration::from_millis(100))?;

        let engines = world.hosts.values().flat_map(|host| host.engines());
        let copies = engines.flat_map(|engine| engine.status().replicas);
        most_incomplete =
            most_incomplete.max(copies.filter(|(.., copy)| copy.incomplete_since.is_some()).count());
    }

    let timer_events = world.watch.timer_events - before;
    println!("{most_incomplete} incomplete copies, {timer_events} timer events");
    assert!(
        (1..=HOSTS.len() * OwnerConfig::default().resync_ops).contains(&most_incomplete),
        "{most_incomplete}"
    );
    assert!(timer_events < 20 * SEGMENTS, "{timer_events} timer events");
    Ok(())
}

/// Runs until `is_done`, and returns the largest number of grants that awaited their activation at one time.
fn most_unactivated(world: &mut World, is_done: impl Fn(&World) -> bool) -> Result<usize, Failure> {
    let until = world.queue.now() + LIMIT;
    let mut most = 0;
    while !is_done(world) {
        assert!(world.queue.now() < until, "the in-sync sets have not changed");
        world.run_for(Duration::from_millis(5))?;

        let map = world.map();
        let unactivated = map.segments.values().filter(|info| info.active.epoch != info.granted.epoch);
        most = most.max(unactivated.count());
    }
    Ok(most)
}

#[test]
fn idle_segments_drop_and_add_the_copies_of_a_host_in_turns() -> Result<(), Failure> {
    const SEGMENTS: u64 = 900;
    /// The limit on pending grants: one activation window for each of the two owners, plus a few segments of the volumes
    /// with clients.
    const MOST: usize = 2 * ACTIVATION_WINDOW + 16;
    let options = Options { shards: 1, journal_bytes: Some(128 << 20), ..options() };
    let (mut world, _) = with_volume(&options, SEGMENTS, 3)?;

    world.crash(HOSTS[2], Cut::KeepAll);
    let has_dropped = |world: &World| world.map().segments.values().all(|info| info.active.set.len() < 3);
    let while_dropping = most_unactivated(&mut world, has_dropped)?;

    world.start(HOSTS[2]);
    let while_adding = most_unactivated(&mut world, World::all_copies_in_set)?;

    let most = [while_dropping, while_adding];
    assert!(most.iter().all(|count| (1..=MOST).contains(count)), "{most:?} grants awaited their activation");
    Ok(())
}
