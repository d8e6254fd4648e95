//! Tests the predicted effects of a salvage, its changes to the map, and how it replaces segments that have no copy.

use crate::common::*;
use holdfast_cluster::*;
use holdfast_types::*;

const DEMO: VolumeId = VolumeId(1);
const NOW: UnixSeconds = UnixSeconds(1);

fn ok(map: &mut ClusterMap, command: Command) -> CommandResult {
    apply(map, command).expect("the command is accepted")
}

/// Lets host 1 continue a segment without the copy of host 2.
fn drop_copy(map: &mut ClusterMap, index: u32) {
    grant_without_host_2(map, SegmentId { volume: DEMO, index });
    activate(map);
}

fn grant_without_host_2(map: &mut ClusterMap, id: SegmentId) {
    let info = map.segments[&id].clone();
    let grant = SegmentCommand::Grant {
        segment: info.key,
        expect: info.granted.epoch,
        owner: HostId(1),
        owner_incarnation: ProcessIncarnation(1),
        set: info.members.iter().filter(|copy| copy.host != HostId(2)).copied().collect(),
        reason: GrantReason::Takeover,
    };
    assert_eq!(segment(map, grant), DONE);
}

/// Lets the uptime count for as long as the leader would.
fn pause(map: &mut ClusterMap) {
    while let Some(step) = map.uptime_step() {
        ok(map, Command::CountUptime { to: Uptime(map.uptime.0 + step) });
    }
}

fn set_silent(map: &mut ClusterMap, silent: bool) {
    ok(
        map,
        Command::Disk(DiskCommand::Silent { disk: disk_of(2, 0), incarnation: DiskIncarnation(1), silent }),
    );
}

fn give_up(map: &mut ClusterMap, host: u16) {
    down(map, host);
    ok(map, Command::Host(HostCommand::Lost { host: HostId(host), accept_loss: true }));
}

/// Gives up host 1, and lets host 2 report. Its logs have the START record of the epoch that dropped them, as after a
/// clean stop. That record has LSN 2.
fn lose_the_survivor(map: &mut ClusterMap, condition: CopyCondition, last_write: u64) {
    give_up(map, 1);

    for info in map.clone().segments.values() {
        let Some(copy) = learner(info) else { continue };
        let last = info.active.tail;
        let report = CopyReport { condition, trimmed: last, last, last_write: Lsn(last_write) }.into();
        ok(
            map,
            Command::Copy(CopyCommand::Report { segment: info.key, epoch: info.active.epoch, copy, report }),
        );
    }
}

fn salvage(map: &mut ClusterMap) -> Result<CommandResult, CommandError> {
    apply(map, Command::Volume(VolumeCommand::Salvage { volume: DEMO, now: NOW }))
}

fn begin_snapshot(map: &mut ClusterMap, volume: VolumeId, name: &str) -> SnapshotId {
    let subject = Subject::Volume(volume);
    let new =
        NewSnapshot { subject, name: name.into(), description: None, kind: SnapshotKind::Manual, now: NOW };
    ok(map, Command::Snapshot(SnapshotCommand::Begin(new.into())));
    SnapshotId { volume, number: map.lineages[&volume].last }
}

fn snapshot(map: &mut ClusterMap, volume: VolumeId, name: &str) -> SnapshotId {
    let id = begin_snapshot(map, volume, name);
    let finish =
        SnapshotCommand::Finish { subject: Subject::Volume(volume), snapshots: vec![id], was_frozen: false };
    ok(map, Command::Snapshot(finish));
    id
}

fn clone(map: &mut ClusterMap, origin: SnapshotId, copies: u8) -> Result<CommandResult, CommandError> {
    let new = NewClone { origin, name: "child".into(), now: NOW, copies: Some(copies) };
    apply(map, Command::Snapshot(SnapshotCommand::CreateClone(new.into())))
}

fn begin_rollback(map: &mut ClusterMap, to: SnapshotId) -> TaskId {
    let task = NewTask { host: HostId(2), ..NewTask::default() }.into();
    let subject = Subject::Volume(DEMO);
    ok(map, Command::Snapshot(SnapshotCommand::Rollback { subject, snapshots: vec![to], task, now: NOW }));
    TaskId(map.last_task)
}

/// Each segment has copies on hosts 1 and 2. A history drops copies of host 2 from S, and host 1 is then lost. The volume
/// is mixed if the copies on host 2 do not show one moment.
#[test]
fn a_volume_counts_as_mixed_exactly_if_its_segments_may_be_from_different_times() {
    use CopyCondition::{Stale, StaleIncomplete};
    type History = fn(&mut ClusterMap);

    let together: History = |map| (0..2).for_each(|index| drop_copy(map, index));
    let only_one: History = |map| drop_copy(map, 0);
    let with_a_pause: History = |map| {
        drop_copy(map, 0);
        pause(map);
        drop_copy(map, 1);
    };
    let for_two_reasons: History = |map| {
        set_silent(map, true);
        drop_copy(map, 0);
        set_silent(map, false);
        drop_copy(map, 1);
    };
    let one_returned: History = |map| {
        (0..2).for_each(|index| drop_copy(map, index));
        let second = info(map, 1);
        assert_eq!(add(map, &second, learner(&second).expect("a stale copy")), DONE);
        activate(map);
        drop_copy(map, 1);
    };

    // A case has a name, the number of segments, the history, the condition and the LSN of the last write that host 2
    // reports, and the result. The copies left S at LSN 2, and LSN 0 means no write.
    let cases = [
        ("a clean stop", 2, together, Stale, 1, None),
        ("writes after the departure", 2, together, Stale, 3, Some(Mixing::CaughtUp)),
        ("the same in a single segment", 1, only_one, Stale, 3, None),
        ("a resync from images", 1, only_one, StaleIncomplete, 0, Some(Mixing::Incomplete)),
        ("a current segment", 2, only_one, Stale, 1, Some(Mixing::PartlyCurrent)),
        ("two faults at different times", 2, with_a_pause, Stale, 1, Some(Mixing::LeftApart)),
        ("the same without any write", 2, with_a_pause, Stale, 0, None),
        ("a silent disk, then another fault", 2, for_two_reasons, Stale, 1, Some(Mixing::LeftApart)),
        ("a copy that returned and left again", 2, one_returned, Stale, 1, Some(Mixing::LeftApart)),
    ];
    for (name, segments, history, condition, last_write, expected) in cases {
        let mut map = cluster(2, 2, segments);
        history(&mut map);
        lose_the_survivor(&mut map, condition, last_write);
        assert_eq!(map.stale_volumes()[&DEMO].mixing, expected, "{name}");
    }
}

/// Host 2 leaves S of two segments at LSN 10, and the two other hosts are then lost. If its logs end at LSN 9, they have
/// every earlier record. If they end at LSN 5, they lack some.
#[test]
fn one_of_three_copies_counts_as_mixed_if_it_lagged_before_it_left() {
    for (last, expected) in [(9, None), (5, Some(Mixing::Lagged))] {
        let mut map = cluster(3, 3, 2);
        let last = LogPosition::new(info(&map, 0).active.epoch, Lsn(last));
        for index in 0..2 {
            grant_without_host_2(&mut map, SegmentId { volume: DEMO, index });
            let info = info(&map, index);
            let epoch = info.granted.epoch;
            let tail = LogPosition::new(epoch, Lsn(10));
            assert_eq!(segment(&mut map, SegmentCommand::Activated { segment: info.key, epoch, tail }), DONE);
        }
        [1, 3].into_iter().for_each(|host| give_up(&mut map, host));

        for info in [info(&map, 0), info(&map, 1)] {
            let copy = learner(&info).expect("a stale copy");
            let report =
                CopyReport { condition: CopyCondition::Stale, trimmed: last, last, last_write: Lsn(2) }
                    .into();
            ok(
                &mut map,
                Command::Copy(CopyCommand::Report {
                    segment: info.key,
                    epoch: info.active.epoch,
                    copy,
                    report,
                }),
            );
        }
        assert_eq!(map.stale_volumes()[&DEMO].mixing, expected);

        // A later change of the volume's copies does not undo the lag.
        map.volumes.get_mut(&DEMO).expect("the volume exists").copies = 2;
        assert!(map.stale_volumes()[&DEMO].could_lag);
    }
}

#[test]
fn departures_are_not_recorded_before_the_format_is_confirmed() {
    let mut map = cluster_in(Format::FIRST, 2, 2, 2);
    (0..2).for_each(|index| drop_copy(&mut map, index));
    assert_eq!((&*map.volumes[&DEMO].departures, map.last_departure), (&Departures::default(), None));

    lose_the_survivor(&mut map, CopyCondition::Stale, 0);
    assert_eq!(map.stale_volumes()[&DEMO].mixing, Some(Mixing::Unknown));
}

#[test]
fn the_snapshots_and_tasks_that_a_stale_copy_has_missed_are_named() {
    let mut map = cluster(2, 2, 1);
    let early = snapshot(&mut map, DEMO, "early");
    drop_copy(&mut map, 0);
    let mut untouched = map.clone();

    let late = snapshot(&mut map, DEMO, "late");
    let task = begin_rollback(&mut map, early);
    ok(&mut map, Command::Task(TaskCommand::End { task, error: None, now: NOW }));

    for (map, expected) in [(&mut untouched, (None, false)), (&mut map, (Some(late.number), true))] {
        lose_the_survivor(map, CopyCondition::Stale, 1);
        let stale = &map.stale_volumes()[&DEMO];
        assert_eq!((stale.first_changed_snapshot, stale.lacks_task), expected);
    }
}

#[test]
fn a_snapshot_that_was_pending_when_the_copy_left_is_named() {
    let mut map = cluster(2, 2, 1);
    let id = begin_snapshot(&mut map, DEMO, "slow");
    drop_copy(&mut map, 0);
    let subject = Subject::Volume(DEMO);
    ok(
        &mut map,
        Command::Snapshot(SnapshotCommand::Finish { subject, snapshots: vec![id], was_frozen: false }),
    );

    lose_the_survivor(&mut map, CopyCondition::Stale, 1);
    assert_eq!(map.stale_volumes()[&DEMO].first_changed_snapshot, Some(id.number));
}

#[test]
fn a_flatten_is_named_if_a_disk_that_has_missed_it_came_back_just_before_its_end() {
    let child = VolumeId(2);
    let mut map = cluster(2, 2, 1);
    let origin = snapshot(&mut map, DEMO, "gold");
    clone(&mut map, origin, 2).expect("a clone");
    activate(&mut map);
    grant_without_host_2(&mut map, SegmentId { volume: child, index: 0 });
    activate(&mut map);

    ok(&mut map, Command::Snapshot(SnapshotCommand::Flattened { volume: child, salvages: 0 }));
    lose_the_survivor(&mut map, CopyCondition::Stale, 1);
    assert!(map.stale_volumes()[&child].lacks_task);
}

#[test]
fn a_copy_on_a_lost_disk_needs_the_origin_until_it_is_rebuilt() {
    let child = VolumeId(2);
    let disk = disk_of(2, 0);
    let obstacle = |map: &ClusterMap| map.lost_disk_needing_origin(child).map(|disk| disk.id);

    let mut map = cluster(2, 2, 1);
    let origin = snapshot(&mut map, DEMO, "gold");
    clone(&mut map, origin, 2).expect("a clone");
    activate(&mut map);
    drop_copy(&mut map, 0);
    grant_without_host_2(&mut map, SegmentId { volume: child, index: 0 });
    activate(&mut map);
    ok(&mut map, Command::Disk(DiskCommand::Failed { disk, incarnation: DiskIncarnation(1) }));
    assert_eq!(obstacle(&map), None, "the flatten waits for a disk that may return, as for an absent host");

    ok(&mut map, Command::Disk(DiskCommand::Lost { disk, accept_loss: true }));
    assert!(!lead(&mut map), "two hosts have no place for a new copy");
    assert_eq!(obstacle(&map), Some(disk));

    let mut flattened = map.clone();
    ok(&mut flattened, Command::Snapshot(SnapshotCommand::Flattened { volume: child, salvages: 0 }));
    assert!(flattened.tombstones.is_empty(), "the end of a flatten gives up no copy");

    add_disk(&mut map, 2, 1);
    settle(&mut map, 1);
    assert_eq!(obstacle(&map), None);
}

#[test]
fn a_salvage_fails_a_running_rollback_and_doubts_the_snapshots_of_clones() {
    let mut map = cluster(2, 2, 1);
    let origin = snapshot(&mut map, DEMO, "gold");
    clone(&mut map, origin, 2).expect("a clone");
    let base_of_backup = snapshot(&mut map, VolumeId(2), "base");
    drop_copy(&mut map, 0);
    let task = begin_rollback(&mut map, origin);

    lose_the_survivor(&mut map, CopyCondition::Stale, 1);
    salvage(&mut map).expect("a stale copy is left");
    assert!(map.tasks[&task].error.as_ref().is_some_and(|error| error.contains("was salvaged")));
    assert!(map.snapshot(base_of_backup).is_some_and(|snapshot| snapshot.is_doubtful));
}

#[test]
fn a_salvage_aborts_a_pending_snapshot_and_supersedes_all_earlier_requests() {
    let mut map = cluster(2, 2, 1);
    drop_copy(&mut map, 0);
    let pending = begin_snapshot(&mut map, DEMO, "pending");
    lose_the_survivor(&mut map, CopyCondition::Stale, 1);

    salvage(&mut map).expect("a stale copy is left");
    assert_eq!(map.snapshot(pending), None);
    assert_eq!(map.writers[&DEMO].generation.version(), map.version);
}

#[test]
fn a_segment_without_a_copy_begins_again_as_lost_blocks() {
    let mut map = cluster(3, 1, 3);
    ok(&mut map, Command::Volume(VolumeCommand::Resize { volume: DEMO, size: (3 << 30) + 8192 }));
    activate(&mut map);
    let before = snapshot(&mut map, DEMO, "before");
    let old = info(&map, 3);
    give_up(&mut map, old.members[0].host.0);
    assert_eq!(map.ranges_without_copy(DEMO).last().map(|range| range.end), Some((3 << 30) + 8192));
    assert_eq!(map.volumes_to_salvage(), [DEMO].into());

    salvage(&mut map).expect("other disks work");
    activate(&mut map);
    assert!(losses(&map).is_empty() && map.unsettled_segments().count() == 0);
    assert!(info(&map, 3).key != old.key && map.has_tombstone(old.key, &old.members[0]));

    ok(&mut map, Command::Volume(VolumeCommand::Resize { volume: DEMO, size: 4 << 30 }));
    let after = snapshot(&mut map, DEMO, "after");
    let lost = |is_final| Some(LostBlocks { count: 2, is_final });
    let states = [before, after, SnapshotId::live(DEMO)];
    assert_eq!(states.map(|state| map.lost_blocks(state, 3)), [lost(true), lost(false), lost(false)]);
}

#[test]
fn a_segment_is_given_up_only_if_no_copy_may_be_left_and_the_format_is_confirmed() {
    let mut unconfirmed = cluster_in(Format::FIRST, 2, 1, 2);
    give_up(&mut unconfirmed, 1);

    let mut unreported = cluster(3, 2, 3);
    let shared = (0..3).find(|index| info(&unreported, *index).members.iter().all(|copy| copy.host.0 < 3));
    drop_copy(&mut unreported, shared.expect("hosts 1 and 2 share a segment"));
    down(&mut unreported, 2);
    give_up(&mut unreported, 1);

    for mut map in [unconfirmed, unreported] {
        assert!(matches!(salvage(&mut map), Err(CommandError::NothingToSalvage { gone: 1, .. })));
    }

    let mut without_disks = cluster(1, 1, 1);
    give_up(&mut without_disks, 1);
    assert!(matches!(salvage(&mut without_disks), Err(CommandError::NoDiskForLostSegments { .. })));
}

#[test]
fn a_salvage_makes_an_unfinished_import_copy_the_volume_again() {
    let mut map = cluster(2, 2, 1);
    drop_copy(&mut map, 0);
    lose_the_survivor(&mut map, CopyCondition::Stale, 1);

    let checkpoints = [(DEMO, Checkpoint { layers: vec![7], position: 5 })].into();
    let import = UnfinishedImport { is_paused: true, checkpoints, ..UnfinishedImport::default() };
    let disks = vec![VmDisk { volume: DEMO, ..VmDisk::default() }.into()];
    let spec = VmSpec { disks, ..VmSpec::default() }.into();
    map.vms.insert(
        VmId(1),
        Vm { id: VmId(1), spec, unfinished_import: Some(import.into()), ..Vm::default() }.into(),
    );

    salvage(&mut map).expect("a stale copy is left");
    assert_eq!(map.checkpoint(DEMO), Checkpoint::default());
}

/// Host 1 has the segment's in-sync copy, and host 2 a stale one. In each case an operator has given up only one host, so
/// the other copy may return. The last field of a case lists the stale copies that are awaited.
#[test]
fn a_salvage_waits_for_each_copy_that_no_operator_has_given_up() {
    let fail = |map: &mut ClusterMap, host: u16| {
        let failed = DiskCommand::Failed { disk: disk_of(host, 0), incarnation: DiskIncarnation(1) };
        ok(map, Command::Disk(failed));
    };

    let mut start = cluster(2, 2, 1);
    drop_copy(&mut start, 0);
    let stale = learner(&info(&start, 0)).expect("a stale copy");

    let mut in_sync_failed = start.clone();
    give_up(&mut in_sync_failed, 2);
    fail(&mut in_sync_failed, 1);

    give_up(&mut start, 1);
    let mut stale_failed = start.clone();
    fail(&mut stale_failed, 2);
    let mut stale_down = start.clone();
    down(&mut stale_down, 2);

    let cases = [
        ("the in-sync copy is on a failed disk", in_sync_failed, vec![]),
        ("the stale copy is on a failed disk", stale_failed, vec![stale]),
        ("the stale copy's host is down", stale_down, vec![stale]),
        ("the stale copy has not reported", start, vec![stale]),
    ];
    for (name, mut map, awaited) in cases {
        assert_eq!(map.awaited_stale_copies(DEMO), awaited, "{name}");
        assert!(map.ranges_without_copy(DEMO).is_empty() && map.volumes_to_salvage().is_empty(), "{name}");
        assert!(matches!(salvage(&mut map), Err(CommandError::NothingToSalvage { .. })), "{name}");
    }
}

#[test]
fn a_lost_segment_gets_all_its_copies_back() {
    let mut map = cluster(4, 2, 1);
    info(&map, 0).members.iter().for_each(|copy| give_up(&mut map, copy.host.0));

    salvage(&mut map).expect("two disks work");
    settle(&mut map, 1);
    assert_eq!(info(&map, 0).active.set.iter().filter(|copy| map.reachable(copy)).count(), 2);
}

#[test]
fn a_clone_may_have_fewer_copies_than_its_origin_but_not_more() {
    let mut map = cluster(3, 2, 1);
    let origin = snapshot(&mut map, DEMO, "gold");
    assert!(matches!(clone(&mut map, origin, 3), Err(CommandError::OriginHasFewerCopies { copies: 2, .. })));

    (2..=3).for_each(|host| give_up(&mut map, host));
    assert!(matches!(clone(&mut map, origin, 2), Err(CommandError::NotEnoughDisks { .. })));
    clone(&mut map, origin, 1).expect("one disk works");
    assert_eq!(map.volumes[&VolumeId(2)].copies, 1);
}
