//! Seeded runs with random faults, and one test for each specific failure scenario. To reproduce a failing
//! seed, run `cargo run --bin holdfast-sim -- --seed N` with the options of its test.

use crate::common::{assert_happened, run, runs_all_seeds, seeds};
use holdfast_sim::disk::disk_id;
use holdfast_sim::faults::{Healing, PermanentLoss};
use holdfast_sim::options::FIRST_SMALL_SEED;
use holdfast_sim::run::drive;
use holdfast_sim::{Checker, Failure, FaultKind, FormatPlan, Options, World};
use holdfast_store::testing::Cut;
use holdfast_types::{Duration, HostId, SegmentKey};
use std::collections::BTreeSet;

const BUSY: Duration = Duration::from_millis(400);
const THINK_US: u64 = 4000;

fn random_faults(all: std::ops::Range<u64>, hosts: u16, faults: &[FaultKind]) {
    for seed in seeds(all) {
        let faults: BTreeSet<FaultKind> = faults.iter().copied().collect();
        run(&Options { seed, hosts, faults, ..Options::default() });
    }
}

const FAIR: [FaultKind; 5] =
    [FaultKind::Crash, FaultKind::Partition, FaultKind::Pause, FaultKind::Control, FaultKind::Disconnect];

#[test]
fn three_hosts_keep_all_invariants_under_random_faults() {
    random_faults(1000..1050, 3, &FAIR);
}

#[test]
fn hosts_that_read_with_a_quorum_keep_all_invariants_beside_hosts_with_leases() {
    use FaultKind::{Away, Hang, Reservations, Snapshots, Stop, Vms};
    for seed in seeds(0..75) {
        let more = [[Stop, Vms], [Away, Snapshots], [Hang, Reservations]][seed as usize % 3];
        let faults = FAIR.into_iter().chain(more).collect();
        run(&Options { seed, quorum_reads: true, faults, ..Options::default() });
    }
}

#[test]
fn two_hosts_and_a_tie_breaker_keep_all_invariants_under_random_faults() {
    use FaultKind::{Away, Hang, Snapshots, Stop, Vms, Volumes};
    for seed in seeds(0..100) {
        let more = [[Stop, Vms], [Away, Snapshots], [Hang, Volumes]][seed as usize % 3];
        let faults = FAIR.into_iter().chain(more).collect();
        run(&Options { seed, tie_breaker: true, faults, ..Options::default() });
    }
}

#[test]
fn every_acknowledged_write_is_read_again_after_errors_that_pass() {
    use FaultKind::{Away, Crash, Errors, Partition, Snapshots};
    for seed in seeds(0..60) {
        let faults =
            [&[Errors][..], &[Errors, Crash, Partition], &[Errors, Away, Snapshots]][seed as usize % 3];
        let faults = faults.iter().copied().collect();
        run(&Options { seed, tie_breaker: seed % 2 == 0, faults, ..Options::default() });
    }
}

#[test]
fn every_disk_gets_the_current_version() {
    let is_raised = |world: &World| {
        let stores = world.hosts.values().flat_map(|host| host.engines()).flat_map(|engine| engine.stores());
        stores.filter(|(_, store)| store.version() == Some(holdfast_store::format::VERSION)).count() == 3
    };
    let options = Options { format: FormatPlan::Previous, ..Options::default() };
    let mut world = World::new(&options).expect("the cluster starts");

    let raised =
        drive(&mut world, |world| world.run_until(Duration::from_secs(10), "all disks have it", is_raised));
    raised.expect("a disk begins with the first version");
}

#[test]
fn a_cluster_keeps_all_invariants_in_the_previous_format_and_while_it_leaves_it() {
    use FaultKind::{Away, Fail, Reservations, Snapshots, Stop, Volumes};
    for seed in seeds(0..12) {
        let more = [[Stop, Reservations], [Away, Snapshots], [Fail, Volumes]][seed as usize % 3];
        let faults = FAIR.into_iter().chain(more).collect();
        let format = [FormatPlan::Previous, FormatPlan::Raised][seed as usize % 2];
        run(&Options { seed, format, faults, ..Options::default() });
    }
}

#[test]
fn five_hosts_keep_all_invariants_under_random_faults() {
    random_faults(2000..2020, 5, &FAIR);
}

#[test]
fn a_host_or_a_disk_that_is_lost_for_ever_is_replaced_under_random_faults() {
    let mut replaced = 0;
    for seed in seeds(8000..8040) {
        let faults = FAIR.into_iter().chain([FaultKind::Gone]).collect();
        // Run long enough that a lost copy is detected, removed and replaced while faults continue.
        let options = Options { seed, hosts: 5, steps: 1200, faults, ..Options::default() };
        replaced += run(&options).replaced;
    }
    assert_happened("a copy was placed anew", replaced, 31);
}

#[test]
fn one_host_keeps_all_invariants_under_random_faults() {
    random_faults(
        3000..3015,
        1,
        &[FaultKind::Crash, FaultKind::Pause, FaultKind::Control, FaultKind::Disconnect],
    );
}

/// An isolated owner must not serve stale reads. If a new owner did not wait for the old owner's lease to
/// expire, nine of these seeds would fail.
#[test]
fn an_owner_that_is_cut_off_reads_nothing_stale() {
    random_faults(5000..5100, 3, &[FaultKind::Partition]);
}

/// Initiators switch sessions while their previous gateway is paused. Writes of the abandoned sessions must
/// not take effect later. A gateway with a new incarnation therefore holds back a session's requests until it
/// has registered the session again. Without that rule, two of these seeds fail.
#[test]
fn writes_of_an_abandoned_session_do_not_take_effect_after_failover() {
    let mut superseded = 0;
    for (range, faults) in [
        (9300..9380, [FaultKind::Move, FaultKind::Pause].as_slice()),
        (9400..9440, &[FaultKind::Move, FaultKind::Pause, FaultKind::Partition, FaultKind::Crash]),
    ] {
        for seed in seeds(range) {
            let faults = faults.iter().copied().collect();
            let options = Options { seed, faults, ..Options::default() };
            superseded += run(&options).superseded;
        }
    }
    assert_happened("a request was left under way", superseded, 2001);
}

/// All clients share one iSCSI initiator name, so a login may either add a path or replace an abandoned one.
/// It must not end another session that is still in use.
#[test]
fn a_new_login_keeps_the_active_sessions_of_its_initiator() {
    let mut superseded = 0;
    for seed in seeds(9440..9460) {
        let faults = [FaultKind::Move, FaultKind::Abort].into();
        let summary = run(&Options { seed, faults, ..Options::default() });
        assert_eq!(summary.ended_in_use, 0, "seed {seed}");
        superseded += summary.superseded;
    }
    assert_happened("a request was left under way", superseded, 21);
}

#[test]
fn an_aborted_command_does_not_take_effect_after_the_abort_is_confirmed() {
    let mut aborted = 0;
    for (range, faults) in [
        (9460..9480, [FaultKind::Abort, FaultKind::Move, FaultKind::Partition].as_slice()),
        (9480..9499, &[FaultKind::Abort, FaultKind::Move, FaultKind::Pause, FaultKind::Crash]),
    ] {
        for seed in seeds(range) {
            let faults = faults.iter().copied().collect();
            aborted += run(&Options { seed, faults, ..Options::default() }).aborted;
        }
    }
    assert_happened("a command was aborted", aborted, 201);
}

/// Combines random faults with planned stops, volume creation and deletion, and discards of whole segments.
#[test]
fn planned_stops_and_changes_of_volumes_lose_nothing() {
    let mut stopped = 0;
    let mut volumes = 0;
    for seed in seeds(9500..9540) {
        let faults = FAIR.into_iter().chain([FaultKind::Stop, FaultKind::Volumes]).collect();
        let options = Options { seed, faults, steps: 600, discards: true, ..Options::default() };
        let summary = run(&options);
        stopped += summary.stopped;
        volumes += summary.volumes;
    }
    assert_happened("a daemon stopped as it was asked to", stopped, 51);
    assert_happened("a volume was made", volumes, 51);
}

/// An operator declares a host lost that later returns, or a disk that is only slow. No acknowledged write
/// may be lost.
#[test]
fn a_host_or_disk_wrongly_declared_lost_does_no_harm() {
    let of_five: &[FaultKind] = &[FaultKind::Lost, FaultKind::Crash, FaultKind::Pause, FaultKind::Partition];
    let of_three: &[FaultKind] = &[FaultKind::Lost, FaultKind::Crash, FaultKind::Slow];
    let mut taken = 0;
    for (range, hosts, faults) in [(9600..9620, 5, of_five), (9630..9640, 3, of_three)] {
        for seed in seeds(range) {
            let faults = faults.iter().copied().collect();
            let options = Options { seed, hosts, steps: 800, faults, ..Options::default() };
            taken += run(&options).said_lost;
        }
    }
    assert_happened("something was taken for lost", taken, 13);
}

/// A disk starts to fail writes or flushes, which invalidates every copy on it. Clients must see no errors
/// and lose no data.
#[test]
fn the_cluster_survives_a_failed_disk() {
    let mut failed = 0;
    for (range, hosts) in [(9701..9716, 3), (9732..9747, 5)] {
        for seed in seeds(range) {
            let faults = [FaultKind::Fail, FaultKind::Crash, FaultKind::Pause, FaultKind::Partition].into();
            let options = Options { seed, hosts, faults, ..Options::default() };
            failed += run(&options).said_lost;
        }
    }
    assert_happened("a disk failed", failed, 21);
}

/// A delayed write for a deleted volume must not overwrite space that another volume has reused.
#[test]
fn volumes_are_created_and_deleted_while_disks_are_late() {
    random_faults(9650..9680, 3, &[FaultKind::Volumes, FaultKind::Slow, FaultKind::Hang, FaultKind::Stop]);
}

#[test]
fn a_disk_that_flips_bits_serves_no_wrong_data() {
    random_faults(4000..4015, 3, &[FaultKind::BitFlip, FaultKind::Crash, FaultKind::Pause]);
}

#[test]
fn full_disks_refuse_new_data_and_lose_nothing() {
    let mut refused = 0;
    let mut swapped = 0;
    let mut checks = 0;
    for seed in seeds(7000..7250) {
        let options = Options { seed, small_disks: true, ..Options::default() };
        let summary = run(&options);
        refused += summary.refused;
        swapped += summary.swapped;
        checks += summary.checks;
    }
    assert_happened("a full disk refused a write", refused, 301);
    assert_happened("sectors were compared and written", swapped, 301);
    assert_happened("copies were compared", checks, 301);
}

/// With five hosts and full disks, a copy sometimes stays out of sync because its disk cannot hold it. The
/// copy moves to a disk with enough space, or waits if there is none. Seeing both cases takes hundreds of
/// seeds.
#[test]
fn a_copy_leaves_a_full_disk_if_another_has_room() {
    let mut moved = 0;
    let mut left = 0;
    for seed in 10_450..13_400 {
        let options = Options { seed, hosts: 5, small_disks: true, ..Options::default() };
        let summary = run(&options);
        moved += summary.moved_for_room;
        left += summary.without_room;
        if moved > 0 && left >= 4 || left > 0 && !runs_all_seeds() {
            return;
        }
    }
    assert_happened("a copy went elsewhere", moved, 1);
    assert_happened("a copy had nowhere to go", left, 4);
}

#[test]
fn the_same_seed_gives_the_same_run() {
    let options = Options { seed: 7, ..Options::default() };
    let run = || {
        let mut world = World::new(&options).expect("it starts");
        busy(&mut world);
        world.inject_faults();
        world.run_for(Duration::from_secs(5)).expect("nothing fails");
        (world.trace.lines(), world.summary())
    };
    assert_eq!(run(), run());
}

fn world(seed: u64) -> World {
    let options = Options { seed, faults: BTreeSet::new(), ..Options::default() };
    World::new(&options).expect("a cluster without faults starts")
}

/// Makes the clients read and write continuously.
fn busy(world: &mut World) {
    world.watch.requests_left = u64::MAX;
    world.watch.think_us = THINK_US;
}

fn first_segment(world: &World) -> SegmentKey {
    world.map().segments.values().next().expect("the volume has segments").key
}

/// Runs a failure scenario on a busy cluster for each seed, followed by the final checks.
fn disaster(all: std::ops::Range<u64>, happen: impl Fn(&mut World) -> Result<(), Failure>) {
    for seed in seeds(all) {
        let mut world = world(seed);
        let result = drive(&mut world, |world| {
            busy(world);
            world.run_for(BUSY)?;
            happen(world)?;
            world.finish()
        });
        if let Err(failure) = result {
            panic!("{}\nseed {seed}: {failure}", world.trace.lines().join("\n"));
        }
        assert!(world.watch.answered > 200, "seed {seed}: the clients did next to nothing");
    }
}

#[test]
fn an_owner_crash_under_writes_loses_nothing() {
    disaster(1..6, |world| {
        let owner = world.owner_of(first_segment(world));
        world.crash(owner, Cut::Torn);
        let before = world.watch.answered;
        world.run_for(Duration::from_secs(6))?;
        assert_ne!(world.owner_of(first_segment(world)), owner, "another host takes over");
        assert!(world.watch.answered > before + 100, "the other clients go on without it");
        world.start(owner);
        world.run_for(Duration::from_secs(3))
    });
}

#[test]
fn a_power_cut_of_all_three_hosts_loses_nothing() {
    for cut in [Cut::LoseAll, Cut::Torn] {
        disaster(10..14, |world| {
            let hosts: Vec<HostId> = world.hosts.keys().copied().collect();
            hosts.iter().for_each(|n| world.crash(*n, cut));
            world.run_for(Duration::from_secs(2))?;
            hosts.iter().for_each(|n| world.start(*n));
            world.run_for(Duration::from_secs(5))
        });
    }
}

#[test]
fn an_outage_of_two_of_three_hosts_loses_nothing() {
    disaster(20..25, |world| {
        let away = [HostId(2), HostId(3)];
        away.iter().for_each(|n| world.crash(*n, Cut::LoseAll));
        world.run_for(Duration::from_secs(2))?;
        let before = world.watch.answered;
        world.run_for(Duration::from_secs(20))?;
        assert_eq!(world.watch.answered, before, "without a quorum nothing is answered, and nothing fails");
        away.iter().for_each(|n| world.start(*n));
        world.run_for(Duration::from_secs(3))
    });
}

#[test]
fn a_paused_owner_that_continues_after_a_takeover_reads_nothing_stale() {
    disaster(30..36, |world| {
        let owner = world.owner_of(first_segment(world));
        world.pause(owner);
        world.run_for(Duration::from_secs(8))?;
        assert_ne!(world.owner_of(first_segment(world)), owner, "another host takes over");
        world.resume(owner);
        world.run_for(BUSY)?;
        world.check_history()
    });
}

/// Asserts that another host has taken over the first segment from `owner`, whose disk is hung or slow.
/// Requests must keep completing, and ownership must not return.
fn assert_others_serve(world: &mut World, owner: HostId) -> Result<(), Failure> {
    assert_ne!(world.owner_of(first_segment(world)), owner, "another host takes over");
    let before = world.watch.answered;
    world.run_for(Duration::from_secs(8))?;
    let answered = world.watch.answered - before;
    assert!(answered > 1000, "hardly anything was answered: {answered}");
    assert_ne!(world.owner_of(first_segment(world)), owner, "it gets nothing back before its disk does well");
    Ok(())
}

#[test]
fn while_an_owners_disk_hangs_another_host_serves() {
    disaster(310..316, |world| {
        let owner = world.owner_of(first_segment(world));
        world.hang(disk_id(owner, 0));
        world.run_for(Duration::from_secs(4))?;
        assert_others_serve(world, owner)?;
        world.resume_disk(disk_id(owner, 0));
        world.run_for(BUSY)?;
        world.check_history()
    });
}

#[test]
fn disks_that_hang_lose_nothing_under_random_faults() {
    let faults: Vec<FaultKind> = FAIR.into_iter().chain([FaultKind::Hang]).collect();
    random_faults(9000..9030, 3, &faults);
    random_faults(9030..9045, 5, &faults);
    random_faults(9045..9075, 3, &[FaultKind::Hang]);
}

#[test]
fn ownership_leaves_a_slow_disk_until_it_keeps_up() {
    disaster(320..323, |world| {
        let owner = world.owner_of(first_segment(world));
        world.slow_down(disk_id(owner, 0));
        world.run_for(Duration::from_secs(15))?;
        assert_others_serve(world, owner)?;
        world.heal(Healing::RestoreDiskSpeed(disk_id(owner, 0)));
        let keeps_up = |w: &World| w.map().disks.values().all(|d| !d.slow);

        // The recovery depends on time, not on the number of requests, so the clients can slow down.
        world.watch.think_us = 10 * THINK_US;
        world.run_until(Duration::from_secs(60), "the disk keeps up", keeps_up)?;
        busy(world);
        world.run_for(BUSY)?;

        world.run_until(Duration::from_secs(30), "every copy is in S", World::all_copies_in_set)?;
        world.check_history()
    });
}

#[test]
fn slow_disks_lose_nothing_under_random_faults() {
    let faults: Vec<FaultKind> = FAIR.into_iter().chain([FaultKind::Slow, FaultKind::Hang]).collect();
    random_faults(9100..9110, 3, &faults);
    random_faults(9110..9115, 5, &faults);
    random_faults(9115..9120, 3, &[FaultKind::Slow]);
}

/// A host starts a new epoch while its disk still has operations of the previous epoch in flight. The new
/// epoch's owner reuses their operation IDs, but must ignore their completions. If it took them for its own,
/// five of these seeds would lose or mix up writes.
#[test]
fn disk_completions_from_an_earlier_epoch_are_ignored() {
    random_faults(40060..40130, 3, &[FaultKind::Slow, FaultKind::Partition]);
}

#[test]
fn a_replica_that_missed_writes_is_resynced() {
    disaster(48..52, |world| {
        let owner = world.owner_of(first_segment(world));
        let hosts: Vec<HostId> = world.hosts.keys().copied().collect();
        let cut_off = hosts.iter().copied().find(|n| *n != owner).expect("there are three");
        hosts.iter().for_each(|n| world.cut(cut_off, *n));
        let left = |w: &World| w.map().segments.values().all(|s| s.active.set.len() == 2);
        world.run_until(Duration::from_secs(30), "the copy has left S", left)?;
        world.run_for(BUSY)?;
        hosts.iter().for_each(|n| world.restore_path(cut_off, *n));
        world.run_until(Duration::from_secs(30), "the copy is back in S", World::all_copies_in_set)?;
        assert!(world.watch.resyncs > 0, "it came back by a resync");
        Ok(())
    });
}

/// Permanently loses one of three copies in a busy five-host cluster, and checks that it is replaced.
fn check_permanent_loss(all: std::ops::Range<u64>, gone: impl Fn(HostId) -> PermanentLoss) {
    for seed in seeds(all) {
        let options =
            Options { seed, hosts: 5, faults: BTreeSet::from([FaultKind::Gone]), ..Options::default() };
        let mut world = World::new(&options).expect("a cluster starts");
        let result = drive(&mut world, |world| {
            busy(world);
            world.run_for(BUSY)?;
            let info = world.map().segments.values().next().cloned().expect("the volume has segments");
            let lost = info.members[seed as usize % info.members.len()].host;
            world.lose(gone(lost));
            let replaced =
                |w: &World| w.map().segments.values().all(|s| s.members.iter().all(|m| m.host != lost));
            world.run_until(Duration::from_secs(30), "its copies are placed anew", replaced)?;
            world.run_until(Duration::from_secs(60), "every copy is in its set", World::all_copies_in_set)?;
            world.finish()
        });
        if let Err(failure) = result {
            panic!("{}\nseed {seed}: {failure}", world.trace.lines().join("\n"));
        }
    }
}

#[test]
fn a_host_that_is_gone_for_good_is_replaced() {
    check_permanent_loss(80..89, PermanentLoss::Host);
}

#[test]
fn a_disk_that_died_is_replaced() {
    check_permanent_loss(90..99, |host| PermanentLoss::Disk(disk_id(host, 0)));
}

#[test]
fn a_returning_host_frees_its_replaced_copies() {
    for seed in seeds(100..106) {
        let options =
            Options { seed, hosts: 5, faults: BTreeSet::from([FaultKind::Gone]), ..Options::default() };
        let mut world = World::new(&options).expect("a cluster starts");

        let result = drive(&mut world, |world| {
            busy(world);
            world.run_for(BUSY)?;

            let lost = world.owner_of(first_segment(world));
            world.crash(lost, Cut::Torn);
            let replaced =
                |w: &World| w.map().segments.values().all(|s| s.members.iter().all(|m| m.host != lost));
            world.run_until(Duration::from_secs(60), "its copies are placed anew", replaced)?;
            assert!(!world.map().tombstones.is_empty(), "they are to be freed");

            world.start(lost);
            world.finish()?;
            assert!(world.map().tombstones.is_empty(), "they are freed");
            Ok(())
        });

        if let Err(failure) = result {
            panic!("{}\nseed {seed}: {failure}", world.trace.lines().join("\n"));
        }
    }
}

/// A host crashes while the other disks are too full for its copy. The copy must wait instead of filling one of
/// them, until the host returns.
#[test]
fn a_lost_copy_waits_while_no_disk_has_room_for_it() {
    let mut waited = 0;
    for seed in seeds(285..305) {
        let faults = BTreeSet::from([FaultKind::Gone]);
        let options = Options { seed, hosts: 5, small_disks: true, faults, ..Options::default() };
        let mut world = World::new(&options).expect("a cluster starts");

        let result = drive(&mut world, |world| {
            world.watch.requests_left = 200;
            world.watch.think_us = 25 * THINK_US;
            world.run_for(Duration::from_secs(4))?;

            // Crash a host that holds a copy of the first segment, is not its owner, and holds no other copy.
            let owner = world.owner_of(first_segment(world));
            let key = first_segment(world);
            let members: Vec<HostId> =
                world.map().segments[&key.segment].members.iter().map(|m| m.host).collect();
            let copies_on = |w: &World, host| {
                w.map().segments.values().filter(|s| s.members.iter().any(|m| m.host == host)).count()
            };
            let lost = members.iter().copied().find(|n| *n != owner && copies_on(world, *n) == 1);
            let lost = lost.expect("one that carries nothing else");

            world.crash(lost, Cut::LoseAll);
            // This is longer than any grace period.
            world.run_for(Duration::from_secs(20))?;
            waited += u64::from(world.map().segments.on_host(lost).next().is_some());

            world.start(lost);
            // `finish` checks that no copy lacks space while an eligible disk could hold it.
            world.finish()
        });

        if let Err(failure) = result {
            panic!("{}\nseed {seed}: {failure}", world.trace.lines().join("\n"));
        }
    }

    assert_happened("a copy waited for room", waited, 1);
}

#[test]
fn a_gateway_whose_daemon_restarts_loses_nothing_that_it_acknowledged() {
    disaster(50..55, |world| {
        let owner = world.owner_of(first_segment(world));
        let gateway = world.hosts.keys().copied().find(|n| *n != owner).expect("there are three");
        for _ in 0..3 {
            world.crash(gateway, Cut::KeepAll);
            world.run_for(Duration::from_millis(50))?;
            world.start(gateway);
            world.run_for(Duration::from_secs(1))?;
        }
        Ok(())
    });
}

#[test]
fn acknowledging_before_the_flush_is_found_out_by_the_checker() {
    for seed in seeds(60..66) {
        let options = Options { seed, faults: BTreeSet::new(), disks_lie: true, ..Options::default() };
        let mut world = World::new(&options).expect("a cluster without faults starts");
        let result = drive(&mut world, |world| {
            busy(world);
            world.run_for(BUSY)?;
            let hosts: Vec<HostId> = world.hosts.keys().copied().collect();
            hosts.iter().for_each(|n| world.crash(*n, Cut::LoseAll));
            hosts.iter().for_each(|n| world.start(*n));
            world.run_for(Duration::from_secs(5))?;
            world.finish()
        });
        let checker = result.expect_err("acknowledged writes are lost").checker;
        let right = matches!(checker, Checker::Durability | Checker::Linearizability);
        assert!(right, "seed {seed}: found by {checker} only");
    }
}

#[test]
fn healing_a_healthy_cluster_changes_nothing() {
    let mut world = world(70);
    world.heal_all();
    assert!(world.hosts.values().all(|n| n.run == 1), "no host started twice: {:?}", Healing::Control);
    assert!(world.check_history().is_ok(), "{}", Checker::Linearizability);
}

/// Replays the `--mixed` seeds that have failed before. `./x sim` appends to the list.
#[test]
fn seeds_that_once_failed_pass() {
    const LAST_SEED_WITHOUT_SHARDS: u64 = 54_500_423;
    // Most code changes give a seed another history, so the newest seeds are the most likely to still reach their bug.
    let count = if runs_all_seeds() { usize::MAX } else { 5 };
    for seed in include_str!("../failed_seeds.txt").lines().rev().take(count) {
        let seed = seed.parse().expect("a seed on each line");
        run(&if seed <= LAST_SEED_WITHOUT_SHARDS {
            Options::mixed_without_shards(seed)
        } else {
            Options::mixed(seed)
        });
    }
}

#[test]
fn small_worlds_keep_all_invariants() {
    let run_small = |seed| run(&Options::mixed(FIRST_SMALL_SEED + seed));
    let resyncs = seeds(0..500).map(|seed| run_small(seed).resyncs).sum();
    assert_happened("a copy was resynced", resyncs, 25);
}
