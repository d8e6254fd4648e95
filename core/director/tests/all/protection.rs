//! Tests when snapshots and backups are started, given up and deleted without a request.

use crate::common::*;
use holdfast_cluster::*;
use holdfast_director::Leader;
use holdfast_director::schedules::due_backup_job;
use holdfast_types::{NodeId, SnapshotId, SnapshotKind, VolumeId};

const HOUR: u64 = 3600;
const DAY: u64 = 24 * HOUR;
const DEMO: Subject = Subject::Volume(VolumeId(1));

fn start() -> ClusterMap {
    let mut map = cluster(3, 3, 1);
    must_apply(&mut map, Command::RaiseFormat { to: Format::KNOWN });
    map
}

fn begin(map: &mut ClusterMap, name: &str, kind: SnapshotKind, now: u64) -> Vec<SnapshotId> {
    let new = NewSnapshot { subject: DEMO, name: name.into(), kind, now: UnixSeconds(now) };
    match apply(map, Command::Snapshot(SnapshotCommand::Begin(new.into()))) {
        Ok(CommandResult::Snapshots(ids)) => ids,
        other => panic!("{other:?}"),
    }
}

fn take(map: &mut ClusterMap, name: &str, kind: SnapshotKind, now: u64) -> Vec<SnapshotId> {
    let snapshots = begin(map, name, kind, now);
    let finish = SnapshotCommand::Finish { subject: DEMO, snapshots: snapshots.clone(), was_frozen: false };
    must_apply(map, Command::Snapshot(finish));
    snapshots
}

fn names(map: &ClusterMap) -> Vec<String> {
    map.lineages[&VolumeId(1)].snapshots.iter().map(|snapshot| snapshot.name.clone()).collect()
}

fn decide(leader: &mut Leader, map: &mut ClusterMap, seconds: u64) {
    leader.observe_map(at(seconds), map);
    let decision = leader.decide(at(seconds), UnixSeconds(seconds), map, &all_alive(map, Format::KNOWN));
    apply_decision(map, &decision);
}

#[test]
fn a_snapshot_whose_node_has_died_is_aborted_and_releases_the_writers() {
    let (mut map, mut leader) = (start(), Leader::new(TERMS));
    let id = begin(&mut map, "half", SnapshotKind::Manual, 0)[0];
    let generation = map.snapshot(id).expect("it is pending").generation;
    [1, 9].into_iter().for_each(|seconds| decide(&mut leader, &mut map, seconds));
    assert!(map.snapshot(id).is_some() && map.writers[&id.volume].generation < generation);
    decide(&mut leader, &mut map, 11);
    assert!(map.snapshot(id).is_none() && map.writers[&id.volume].generation == generation);
}

#[test]
fn a_filling_disk_costs_automatic_snapshots_in_order_and_never_a_manual_one() {
    let (mut map, mut leader) = (start(), Leader::new(TERMS));
    let all = [
        ("mine", SnapshotKind::Manual),
        ("base", SnapshotKind::Backup),
        ("old", SnapshotKind::Scheduled),
        ("new", SnapshotKind::Scheduled),
    ];
    (1..).zip(all).for_each(|(now, (name, kind))| drop(take(&mut map, name, kind, now)));
    let mut seconds = 0;
    let mut left_at = |free_percent: u64| {
        map.disks.values_mut().for_each(|disk| disk.free = disk.size / 100 * free_percent);
        for _ in 0..4 {
            seconds += 5;
            decide(&mut leader, &mut map, seconds);
        }
        names(&map).join(" ")
    };
    assert_eq!([left_at(9), left_at(7), left_at(4)], ["mine base old new", "mine base new", "mine"]);
}

#[test]
fn the_bin_keeps_a_volume_for_a_week_and_a_clone_keeps_its_origin_longer() {
    let (mut map, mut leader) = (start(), Leader::new(TERMS));
    let (origin, now) = (take(&mut map, "base", SnapshotKind::Manual, 0)[0], UnixSeconds(0));
    must_apply(&mut map, Command::Snapshot(SnapshotCommand::Clone { origin, name: "clone".into(), now }));
    must_apply(&mut map, Command::Snapshot(SnapshotCommand::MoveToBin { subject: DEMO, now }));
    decide(&mut leader, &mut map, 7 * DAY - 10);
    assert_eq!(map.bin.len(), 1);
    decide(&mut leader, &mut map, 7 * DAY);
    assert!(map.bin.is_empty() && map.snapshot(origin).is_some());
    let volume = map.volume_named("clone").expect("the clone stays").id;
    must_apply(&mut map, Command::DeleteVolume { volume });
    assert!(map.volumes.is_empty() && map.lineages.is_empty() && map.segments.is_empty());
}

#[test]
fn in_two_weeks_backups_and_prunings_run_daily_and_verifications_weekly() {
    const BEGIN: u64 = 100 * DAY;
    let mut map = start();
    let target = BackupTarget { created: UnixSeconds(BEGIN), ..BackupTarget::default() }.into();
    must_apply(&mut map, Command::Backup(BackupCommand::AddTarget { name: "nas".into(), target }));
    let retention = Retention { last: 1, ..Retention::default() };
    let schedule = Schedule {
        every_seconds: DAY,
        offset_seconds: 0,
        retention,
        since: UnixSeconds(BEGIN),
        ..Schedule::default()
    };
    let schedule = Some(("nas".into(), schedule.into()));
    must_apply(&mut map, Command::Backup(BackupCommand::SetSchedule { subject: DEMO, schedule }));
    let (mut attempts, mut prunings, mut verifications) = (Vec::new(), 0, 0);
    for (seconds, node) in
        (BEGIN..BEGIN + 14 * DAY).step_by(300).flat_map(|s| (1..=3).map(move |n| (s, NodeId(n))))
    {
        let now = UnixSeconds(seconds);
        let Some(job) = due_backup_job(&map, node, now) else { continue };
        let task =
            NewTask { node, run: map.nodes[&node].incarnation, work: TaskWork::Backup, ..NewTask::default() };
        must_apply(
            &mut map,
            Command::Backup(BackupCommand::Begin { job: job.clone(), task: task.into(), now }),
        );
        assert_ne!(due_backup_job(&map, node, now).as_ref(), Some(&job), "a running job is not due");
        let mut error = String::new();
        match job.work {
            BackupWork::Store { .. } if attempts.is_empty() => error = "the share is full".into(),
            BackupWork::Store { subject, .. } => {
                let snapshots = take(&mut map, &format!("b{seconds}"), SnapshotKind::Backup, seconds);
                let backup =
                    StoredBackup { target: job.target, id: String::new(), snapshots, created: now }.into();
                must_apply(
                    &mut map,
                    Command::Backup(BackupCommand::Stored { subject, backup, is_scheduled: true }),
                );
            }
            BackupWork::Prune => prunings += 1,
            _ => verifications += 1,
        }
        attempts.extend(matches!(job.work, BackupWork::Store { .. }).then_some(seconds - BEGIN));
        let task = TaskId(map.last_task);
        must_apply(&mut map, Command::EndTask { task, error, now });
    }
    assert_eq!(attempts[..4], [0, 900, DAY, 2 * DAY], "a failure is retried after 15 minutes");
    assert_eq!((attempts.len(), prunings, verifications, names(&map).len()), (15, 14, 2, 1));
}
