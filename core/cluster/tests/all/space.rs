//! Tests that large jobs start only where they have space, and stop when others take it.

use crate::common::*;
use holdfast_cluster::*;
use holdfast_types::*;

const MIB: u64 = 1 << 20;
const GIB: u64 = 1 << 30;
const DEMO: VolumeId = VolumeId(1);
const NOW: UnixSeconds = UnixSeconds(9);

fn must(map: &mut ClusterMap, command: Command) -> CommandResult {
    apply(map, command).expect("it is allowed")
}

/// Reports that jobs may use this many bytes of a disk.
fn set_room(map: &mut ClusterMap, disk: DiskId, bytes: u64) {
    let size = map.disks[&disk].size;
    let reserve = map.disks[&disk].job_reserve();
    must(map, Command::Disk(DiskCommand::Free { disk, size, free: bytes + reserve }));
}

fn need(index: u32, bytes: u64) -> SpaceNeed {
    let mut need = SpaceNeed::default();
    need.add(SegmentId { volume: DEMO, index }, bytes);
    need
}

fn begin(map: &mut ClusterMap, command: Command) -> TaskId {
    let CommandResult::Task(task) = must(map, command) else { panic!("it starts a task") };
    task
}

fn new_task(map: &mut ClusterMap) -> TaskId {
    begin(
        map,
        Command::Task(TaskCommand::Begin {
            work: TaskWork::Flatten(VolumeId(1)),
            task: NewTask::default().into(),
            now: NOW,
        }),
    )
}

fn claim(map: &mut ClusterMap, task: TaskId, need: SpaceNeed) -> Result<(), Shortage> {
    match apply(map, Command::Task(TaskCommand::ClaimSpace { task, need })) {
        Ok(_) => Ok(()),
        Err(CommandError::NoSpace(shortage)) => Err(*shortage),
        Err(other) => panic!("{other}"),
    }
}

fn fail(map: &mut ClusterMap, task: TaskId) {
    must(map, Command::Task(TaskCommand::End { task, error: Some("failed".into()), now: NOW }));
}

fn plan(map: &ClusterMap) -> ReplacementPlan {
    plan_replacements(map, &ExpiredOutages::default())
}

#[test]
fn ranges_count_each_extent_once_in_its_segment() {
    let mut ranges = SpaceNeed::default();
    let mut expected = need(0, 4 * MIB);
    ranges.add_ranges(DEMO, [0..1, 4096..MIB + 1, 5 * MIB + 1..5 * MIB + 1, GIB - MIB - 1..2 * GIB + 1]);
    expected.add(SegmentId { volume: DEMO, index: 1 }, GIB);
    expected.add(SegmentId { volume: DEMO, index: 2 }, 1);
    assert_eq!(ranges, expected);
}

#[test]
fn a_refusal_has_the_figures_of_the_disk_that_lacks_most_and_changes_nothing() {
    let mut map = cluster(3, 3, 2);
    let task = new_task(&mut map);
    set_room(&mut map, disk_of(1, 0), 299 * MIB);
    set_used(&mut map, disk_of(2, 0), 9728 * MIB);
    let before = map.clone();
    let mut both = need(0, 100 * MIB);
    both.add(SegmentId { volume: DEMO, index: 1 }, 200 * MIB);
    let refused = apply(&mut map, Command::Task(TaskCommand::ClaimSpace { task, need: both }))
        .expect_err("it does not fit");
    assert_eq!(
        refused.to_string(),
        "too little space: the job needs up to 300 MiB, but disk /dev/sd0 of n2 has 512 MiB free and keeps \
         422.40 MiB for other writes"
    );
    assert_eq!(map, before);
}

#[test]
fn two_jobs_never_get_the_same_space_and_written_data_is_not_counted_twice() {
    let mut map = cluster(1, 1, 2);
    let disk = disk_of(1, 0);
    let first = new_task(&mut map);
    let second = new_task(&mut map);
    set_size(&mut map, 0, GIB);
    set_room(&mut map, disk, 1000 * MIB);

    assert_eq!(claim(&mut map, first, need(0, 600 * MIB)), Ok(()));
    let claimed = map.clone();
    assert_eq!(
        (claim(&mut map, first, need(0, 600 * MIB)), &map),
        (Ok(()), &claimed),
        "a retry changes nothing"
    );

    let available =
        |map: &ClusterMap| map.check_space(&need(1, 9 * GIB)).expect_err("it is large").available();
    assert_eq!(claim(&mut map, second, need(1, 600 * MIB)).map_err(|s| s.promised), Err(600 * MIB));
    assert_eq!(available(&map), 400 * MIB);

    set_size(&mut map, 0, GIB + 500 * MIB);
    set_room(&mut map, disk, 500 * MIB);
    assert_eq!(available(&map), 400 * MIB);

    fail(&mut map, first);
    assert_eq!(claim(&mut map, second, need(1, 500 * MIB)), Ok(()));
}

#[test]
fn a_job_must_stop_when_a_disk_that_it_writes_becomes_nearly_full() {
    let mut map = cluster(2, 1, 2);
    let task = new_task(&mut map);
    let [own, other] = [0, 1].map(|index| info(&map, index).members[0].disk);
    assert_eq!(claim(&mut map, task, need(0, GIB)), Ok(()));
    set_used(&mut map, other, 10 * GIB);
    set_room(&mut map, own, 0);
    assert_eq!(map.check_claim(task), Ok(()));
    set_size(&mut map, 0, 100 * MIB);
    set_used(&mut map, own, 10 * GIB - 150 * MIB);
    assert_eq!(map.check_claim(task).map_err(|s| (s.needed, s.free)), Err((924 * MIB, 150 * MIB)));
}

/// A rollback first takes a snapshot of the current state, and then claims space. A claim of 1 MiB succeeds, and one of 10
/// GiB does not. Only a rollback with its space may have written, so only that one keeps its snapshot and leaves the
/// volume read-only.
#[test]
fn a_rollback_leaves_no_trace_unless_it_got_its_space() {
    let snapshot = |map: &mut ClusterMap, name: &str, kind| {
        let subject = Subject::Volume(DEMO);
        let name = name.into();
        let new = NewSnapshot { subject, name, description: None, kind, now: NOW }.into();
        let CommandResult::Snapshots(snapshots) = must(map, Command::Snapshot(SnapshotCommand::Begin(new)))
        else {
            panic!("it takes a snapshot")
        };
        let finish = SnapshotCommand::Finish { subject, snapshots: snapshots.clone(), was_frozen: false };
        must(map, Command::Snapshot(finish));
        snapshots
    };

    let mut map = cluster(1, 1, 1);
    let good = snapshot(&mut map, "good", SnapshotKind::Manual);

    // Each attempt fails. The outcome is whether the volume is read-only, and its number of snapshots.
    let mut attempt = |name: &str, bytes| {
        let snapshots = good.clone();
        let task = NewTask::default().into();
        let task = begin(
            &mut map,
            Command::Snapshot(SnapshotCommand::Rollback {
                subject: Subject::Volume(VolumeId(1)),
                snapshots,
                task,
                now: NOW,
            }),
        );

        snapshot(&mut map, name, SnapshotKind::Rollback);
        assert_eq!(claim(&mut map, task, need(0, bytes)).is_ok(), bytes == MIB);
        fail(&mut map, task);
        (map.writers[&DEMO].process == Some(ProcessId::NOBODY), map.lineages[&DEMO].snapshots.len())
    };

    assert_eq!(attempt("refused", 10 * GIB), (false, 1));
    assert_eq!(attempt("interrupted", MIB), (true, 2));
    assert_eq!(attempt("refused-again", 10 * GIB), (true, 2));
}

#[test]
fn sizes_are_reported_seldom_and_their_bound_always_holds() {
    let mut map = cluster(1, 1, 1);
    let segment = SegmentId { volume: DEMO, index: 0 };
    let mut reports = 0;
    let sizes = (0..1 << 20).step_by(7);
    for bytes in sizes.clone().chain(sizes.rev()).map(|mib: u32| u64::from(mib) * MIB) {
        if let Some(report) = map.size_report([(segment, bytes)].into_iter()) {
            apply(&mut map, report).expect("a report");
            reports += 1;
        }
        assert!((bytes..=bytes * 13 / 10 + 40 * MIB).contains(&map.max_copy_bytes(segment)), "{bytes}");
    }
    assert!(reports < 170, "{reports} reports for growing to 1 TiB and back");
}

/// Returns a cluster that has lost a copy of 3 GiB, with the only disk that may take it.
fn with_lost_copy() -> (ClusterMap, DiskId) {
    let mut map = cluster(3, 3, 1);
    set_size(&mut map, 0, 3 * GIB);
    let lost = *info(&map, 0).members.last().expect("a copy");
    add_disk(&mut map, lost.host.0, 1);
    must(&mut map, Command::Disk(DiskCommand::Failed { disk: lost.disk, incarnation: lost.incarnation }));
    let drop = plan(&map).drops.remove(0);
    assert_eq!(propose(&mut map, drop), DONE);
    activate(&mut map);
    (map, disk_of(lost.host.0, 1))
}

#[test]
fn a_lost_copy_may_fill_a_journal_and_then_names_it() {
    for (extra, is_rebuilt) in [(78, true), (98, true), (99, false)] {
        let (mut map, spare) = with_lost_copy();
        set_room(&mut map, spare, 3456 * MIB);
        let fill = holdfast_types::JournalFill { size: 400, limit: 100, per_copy: 2, per_snapshot: 1, extra };
        must(&mut map, Command::Disk(DiskCommand::ReportJournal { disk: spare, fill: fill.into() }));

        let planned = plan(&map);
        assert_eq!(planned.replacements.len(), usize::from(is_rebuilt), "{extra}");
        let unplaced: Vec<_> = planned.unplaced.iter().collect();
        assert_eq!(Waiting::of_unplaced(&map, &unplaced).full_journal.is_some(), !is_rebuilt, "{extra}");
    }
}

#[test]
fn a_lost_copy_waits_for_a_disk_with_room_for_its_versions_too() {
    let (mut map, spare) = with_lost_copy();
    set_room(&mut map, spare, 2 * GIB);
    let waits = plan(&map);
    let Waiting { copies, bytes, shortage, .. } = Waiting::of_unplaced(&map, &[&waits.unplaced[0]]);
    assert_eq!((waits.replacements, copies, bytes), (vec![], 1, 3 * GIB));
    assert_eq!(shortage.map(|s| (s.needed, s.available())), Some((3456 * MIB, 2 * GIB)));
    set_room(&mut map, spare, 3456 * MIB);
    let rebuild = plan(&map).replacements.remove(0);
    assert_eq!(propose(&mut map, rebuild.command), DONE);
    assert_eq!(map.check_space(&need(0, MIB)).map_err(|s| s.promised), Err(3456 * MIB));
    let before = info(&map, 0);
    assert_eq!(add(&mut map, &before, rebuild.to), DONE);
    activate(&mut map);
    assert_eq!(map.check_space(&need(0, MIB)), Ok(()), "a copy in sync needs no more");
}

#[test]
fn a_rebuild_pauses_on_a_disk_that_becomes_nearly_full_and_then_leaves_it() {
    let (mut map, spare) = with_lost_copy();
    let rebuild = plan(&map).replacements.remove(0);
    assert_eq!(propose(&mut map, rebuild.command), DONE);
    assert!(!map.is_paused_copy(rebuild.segment.segment, spare));
    set_used(&mut map, spare, 10 * GIB - 100 * MIB);
    assert!(map.is_paused_copy(rebuild.segment.segment, spare));
    let waiting = Waiting::of_unplaced(&map, &[&plan(&map).unplaced[0]]);
    assert_eq!(waiting.shortage.map(|s| (s.needed, s.free)), Some((3456 * MIB, 100 * MIB)));
    let mut joining = map.clone();
    assert_eq!(add(&mut joining, &info(&map, 0), rebuild.to), DONE);
    assert!(!joining.is_paused_copy(rebuild.segment.segment, spare), "the activation needs it");
    add_disk(&mut map, rebuild.to.host.0, 2);
    let again = plan(&map).replacements.remove(0);
    assert_eq!((again.from.disk, again.to.disk), (spare, disk_of(rebuild.to.host.0, 2)));
}

#[test]
fn an_emptied_disk_keeps_the_space_for_its_copies() {
    let mut map = cluster(3, 3, 1);
    let disk = disk_of(2, 0);
    set_size(&mut map, 0, 8 * GIB);
    must(
        &mut map,
        Command::Disk(DiskCommand::NewIncarnation { disk, expect: DiskIncarnation(1), boot_nonce: 9 }),
    );
    assert_eq!(map.check_space(&need(0, GIB)).map_err(|s| s.promised), Err(9 * GIB));
}

#[test]
fn an_evacuation_knows_beforehand_what_will_not_fit_and_never_fills_its_target() {
    let mut map = cluster(1, 1, 3);
    let old = disk_of(1, 0);
    let new = disk_of(1, 1);
    (0..3).for_each(|index| set_size(&mut map, index, 2 * GIB));
    add_disk(&mut map, 1, 1);
    set_room(&mut map, new, 5 * GIB);
    must(&mut map, Command::Disk(DiskCommand::Evacuate { disk: old, on: true }));
    let Waiting { copies, bytes, shortage, .. } = unmovable_copies(&map)[&old].clone();
    assert_eq!((copies, bytes, shortage.map(|s| s.available())), (1, 2 * GIB, Some(GIB)));
    let moves = plan(&map).replacements;
    assert_eq!(moves.len(), 2);
    moves.into_iter().for_each(|planned| assert_eq!(propose(&mut map, planned.command), DONE));
    assert_eq!(plan(&map), ReplacementPlan::default());
    set_used(&mut map, new, 10 * GIB - 100 * MIB);
    plan(&map).drops.into_iter().for_each(|command| assert_eq!(propose(&mut map, command), DONE));
    assert!(map.segments.values().all(|info| info.members.len() == 1 && info.members[0].disk == old));
}

#[test]
fn balancing_and_evacuation_leave_a_task_its_space() {
    let mut map = cluster(2, 1, 2);
    let task = new_task(&mut map);
    let [full, empty] = [0, 1].map(|index| info(&map, index).members[0].disk);
    set_size(&mut map, 0, GIB);
    set_used(&mut map, full, 8 * GIB);
    assert_eq!(claim(&mut map, task, need(1, 9 * GIB)), Ok(()));
    let mut evacuating = map.clone();
    must(&mut evacuating, Command::Disk(DiskCommand::Evacuate { disk: full, on: true }));
    assert_eq!((plan_balance(&map, "default", 0, 1), plan(&evacuating).replacements), (vec![], vec![]));
    fail(&mut map, task);
    fail(&mut evacuating, task);
    assert_eq!(plan_balance(&map, "default", 0, 1)[0].to.disk, empty);
    assert_eq!(plan(&evacuating).replacements[0].to.disk, empty);
}

#[test]
fn new_segments_avoid_a_disk_whose_room_is_used_or_claimed() {
    let mut map = cluster(1, 1, 1);
    let first = disk_of(1, 0);
    let second = disk_of(1, 1);
    add_disk(&mut map, 1, 1);
    let create = |map: &mut ClusterMap, name: &str, size| {
        let name = name.into();
        let pool = "default".into();
        let command = Command::Volume(VolumeCommand::Create { name, size, copies: 1, pool, created: NOW });
        let CommandResult::Volume(volume) = must(map, command) else { panic!("it creates a volume") };
        map.segments[&SegmentId { volume, index: 0 }].members[0].disk
    };
    set_room(&mut map, first, 100 * MIB);
    assert_eq!(["a", "b", "c"].map(|name| create(&mut map, name, 300 * MIB)), [second; 3]);
    assert_eq!(create(&mut map, "small", 100 * MIB), first);
    set_room(&mut map, first, GIB);
    let task = new_task(&mut map);
    assert_eq!(claim(&mut map, task, need(0, 900 * MIB)), Ok(()));
    assert_eq!(create(&mut map, "d", 300 * MIB), second);
}
