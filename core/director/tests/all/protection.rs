//! Tests when snapshots and backups are started, given up and deleted without a request.

use crate::common::*;
use holdfast_cluster::*;
use holdfast_director::Leader;
use holdfast_director::schedules::due_backup_job;
use holdfast_types::{HostId, SnapshotId, SnapshotKind, SnapshotNumber, SnapshotUsage, VolumeId};

pub const HOUR: u64 = 3600;
pub const DAY: u64 = 24 * HOUR;
pub const DEMO: Subject = Subject::Volume(VolumeId(1));

pub fn start() -> ClusterMap {
    cluster(3, 3, 1)
}

fn begin(map: &mut ClusterMap, name: &str, kind: SnapshotKind, now: u64) -> Vec<SnapshotId> {
    let new =
        NewSnapshot { subject: DEMO, name: name.into(), description: None, kind, now: UnixSeconds(now) };
    match apply(map, Command::Snapshot(SnapshotCommand::Begin(new.into()))) {
        Ok(CommandResult::Snapshots(ids)) => ids,
        other => panic!("{other:?}"),
    }
}

pub fn take(map: &mut ClusterMap, name: &str, kind: SnapshotKind, now: u64) -> Vec<SnapshotId> {
    let snapshots = begin(map, name, kind, now);
    let finish = SnapshotCommand::Finish { subject: DEMO, snapshots: snapshots.clone(), was_frozen: false };
    must_apply(map, Command::Snapshot(finish));
    snapshots
}

pub fn names(map: &ClusterMap) -> Vec<String> {
    map.lineages[&VolumeId(1)].snapshots.iter().map(|snapshot| snapshot.name.clone()).collect()
}

fn decide(leader: &mut Leader, map: &mut ClusterMap, seconds: u64) {
    leader.observe_map(at(seconds), map);
    let decision = leader.decide(at(seconds), UnixSeconds(seconds), map, &all_alive(map));
    apply_decision(map, &decision);
    leader.observe_map(at(seconds), map);
}

#[test]
fn a_rollback_outlives_a_few_daemons_but_no_recovery() {
    for (format, is_recovered, moves) in
        [(Format::KNOWN, false, MAX_TASK_MOVES), (Format::KNOWN, true, 0), (Format::FIRST, false, 0)]
    {
        let mut map = start();
        map.format = format;
        let mut leader = Leader::new(TERMS);
        let host = HostId(1);

        let snapshots = take(&mut map, "good", SnapshotKind::Manual, 0);
        let task = NewTask { host, run: map.hosts[&host].incarnation, ..NewTask::default() }.into();
        must_apply(
            &mut map,
            Command::Snapshot(SnapshotCommand::Rollback {
                subject: DEMO,
                snapshots,
                task,
                now: UnixSeconds(0),
            }),
        );
        if is_recovered {
            recover(&mut map, &Default::default());
        }

        for death in 0..=moves {
            let started =
                HostCommand::Started { host, boot_nonce: 900 + u64::from(death), address: "n1".into() };
            must_apply(&mut map, Command::Host(started));
            decide(&mut leader, &mut map, death.into());
            assert_eq!(map.tasks[&TaskId(1)].ended.is_some(), death == moves);
        }
    }
}

#[test]
fn a_snapshot_whose_host_has_died_is_aborted_and_releases_the_writers() {
    let mut map = start();
    let mut leader = Leader::new(TERMS);
    let id = begin(&mut map, "half", SnapshotKind::Manual, 0)[0];
    let generation = map.snapshot(id).expect("it is pending").generation;
    [1, 9].into_iter().for_each(|seconds| decide(&mut leader, &mut map, seconds));
    assert!(map.snapshot(id).is_some() && map.writers[&id.volume].generation < generation);
    decide(&mut leader, &mut map, 11);
    assert!(map.snapshot(id).is_none() && map.writers[&id.volume].generation == generation);
}

#[test]
fn a_slow_snapshot_is_aborted_only_when_its_progress_ends() {
    let mut map = start();
    let mut leader = Leader::new(TERMS);
    let id = begin(&mut map, "slow", SnapshotKind::Manual, 0)[0];

    for (seconds, report, is_pending) in
        [(1, 0, true), (9, 5, true), (18, 6, true), (27, 6, true), (28, 6, false)]
    {
        must_apply(&mut map, Command::Snapshot(SnapshotCommand::Progress { snapshots: vec![id], report }));
        decide(&mut leader, &mut map, seconds);
        assert_eq!(map.snapshot(id).is_some(), is_pending, "after {seconds} s");
    }
}

/// A cluster whose volume has snapshots of each kind, and a clock.
struct Filling {
    map: ClusterMap,
    leader: Leader,
    seconds: u64,
}

impl Filling {
    const ALL: &str = "mine base empty old middle new";

    fn new(after_seconds: Option<u32>) -> Self {
        let mut map = start();
        let kinds =
            [SnapshotKind::Manual, SnapshotKind::Backup].into_iter().chain([SnapshotKind::Scheduled; 4]);
        // The wall clock runs backwards, which must not change the order.
        for (now, (name, kind)) in (1..10).rev().zip(Self::ALL.split(' ').zip(kinds)) {
            take(&mut map, name, kind, now);
        }
        let pool = "default".into();
        must_apply(&mut map, Command::Pool(PoolCommand::SetReclaim { pool, after_seconds }));
        Self { map, leader: Leader::new(TERMS), seconds: 0 }
    }

    fn disk(&self) -> Disk {
        self.map.disks.values().next().expect("there is a disk").clone()
    }

    /// Reports that each snapshot, except `empty`, holds 2 % of the first disk.
    fn measure(&mut self) {
        let disk = self.disk();
        assert_eq!(self.map.segments_with_recovery_points(disk.id).len(), 1);
        let usage = self.map.lineages[&VolumeId(1)].snapshots.iter().map(|snapshot| {
            let exclusive = if snapshot.name == "empty" { 0 } else { (disk.size / 50 / 4096) as u32 };
            (
                VolumeId(1),
                SnapshotUsage {
                    snapshot: snapshot.number,
                    blocks: u32::MAX,
                    exclusive,
                    held_last: exclusive,
                },
            )
        });
        let items = self.map.sum_reclaimable(&usage.collect::<Vec<_>>());
        must_apply(&mut self.map, Command::Disk(DiskCommand::ReportReclaimable { disk: disk.id, items }));
    }

    /// Returns the snapshots that are left after `seconds` with this much free space on the first disk.
    fn left_after(&mut self, seconds: u64, free_percent: u64) -> String {
        let Disk { id: disk, size, .. } = self.disk();
        must_apply(
            &mut self.map,
            Command::Disk(DiskCommand::Free { disk, size, free: size / 100 * free_percent }),
        );
        for _ in 0..seconds / 5 {
            self.seconds += 5;
            decide(&mut self.leader, &mut self.map, self.seconds);
        }
        names(&self.map).join(" ")
    }
}

#[test]
fn a_full_disk_costs_no_snapshot_unless_its_pool_allows_that() {
    let mut cluster = Filling::new(None);
    cluster.measure();
    assert_eq!(cluster.left_after(HOUR, 0), Filling::ALL);
    assert_eq!(cluster.map.reclaimable_on(&cluster.disk()).len(), 5);
}

#[test]
fn a_disk_that_reports_nothing_reclaimable_costs_no_snapshot() {
    assert_eq!(Filling::new(Some(60)).left_after(HOUR, 0), Filling::ALL);
}

#[test]
fn short_dips_of_the_free_space_cost_no_snapshot() {
    let mut cluster = Filling::new(Some(60));
    cluster.measure();
    for (seconds, free_percent) in [(50, 1), (5, 9), (50, 1), (600, 9)] {
        assert_eq!(cluster.left_after(seconds, free_percent), Filling::ALL);
    }
}

#[test]
fn a_lasting_shortage_costs_only_older_scheduled_snapshots_that_hold_space() {
    let mut cluster = Filling::new(Some(60));
    cluster.measure();
    assert_eq!(cluster.left_after(70, 7), "mine base empty middle new", "one deletion is enough");
    assert_eq!(
        cluster.left_after(240, 7),
        "mine base empty middle new",
        "the disk gets time to free the space"
    );
    assert_eq!(cluster.left_after(HOUR, 0), "mine base empty new");
}

#[test]
fn a_host_that_leads_again_waits_again() {
    let mut cluster = Filling::new(Some(60));
    cluster.measure();
    cluster.left_after(10, 0);
    cluster.seconds += HOUR;
    assert_eq!(cluster.left_after(50, 0), Filling::ALL);
}

#[test]
fn snapshots_that_share_their_blocks_are_listed_and_deleted_together() {
    let mut cluster = Filling::new(Some(60));
    let delete =
        [1, 2].map(|number| SnapshotId { volume: VolumeId(1), number: SnapshotNumber(number) }).into();
    must_apply(&mut cluster.map, Command::Snapshot(SnapshotCommand::Delete { snapshots: delete }));
    // The guest rewrote its disk after `old`, and again after `new`.
    let shared = |number| SnapshotUsage {
        snapshot: SnapshotNumber(number),
        blocks: 512,
        exclusive: 0,
        held_last: 512,
    };
    let items = cluster.map.sum_reclaimable(&[(VolumeId(1), shared(4)), (VolumeId(1), shared(6))]);
    let listed = items.iter().map(|item| (cluster.map.describe_point(&item.point), item.bytes >> 20));
    let with_older = |name| Some(format!("snapshot demo@{name} with all older ones"));
    assert_eq!(listed.collect::<Vec<_>>(), [(with_older("new"), 4), (with_older("old"), 2)]);
    let disk = cluster.disk().id;
    must_apply(&mut cluster.map, Command::Disk(DiskCommand::ReportReclaimable { disk, items }));
    assert_eq!(cluster.left_after(HOUR, 0), "middle new");
}

#[test]
fn a_snapshot_that_gets_a_clone_after_its_measurement_is_kept() {
    let mut cluster = Filling::new(Some(60));
    cluster.measure();
    let origin = SnapshotId { volume: VolumeId(1), number: SnapshotNumber(4) };
    let clone = SnapshotCommand::Clone { origin, name: "clone".into(), now: UnixSeconds(0) };
    must_apply(&mut cluster.map, Command::Snapshot(clone));
    assert_eq!(cluster.left_after(HOUR, 0), "mine base empty old new");
}

#[test]
fn the_bin_keeps_a_volume_for_a_week_and_a_clone_keeps_its_origin_longer() {
    let mut map = start();
    let mut leader = Leader::new(TERMS);
    let origin = take(&mut map, "base", SnapshotKind::Manual, 0)[0];
    let now = UnixSeconds(0);
    must_apply(&mut map, Command::Snapshot(SnapshotCommand::Clone { origin, name: "clone".into(), now }));
    must_apply(&mut map, Command::Bin(BinCommand::Add { subject: DEMO, now }));
    (0..=7 * DAY).step_by(600).for_each(|seconds| decide(&mut leader, &mut map, seconds));
    assert_eq!(map.bin.len(), 1);
    (7 * DAY..7 * DAY + HOUR).step_by(600).for_each(|seconds| decide(&mut leader, &mut map, seconds));
    assert!(map.bin.is_empty() && map.snapshot(origin).is_some());
    let volume = map.volume_named("clone").expect("the clone stays").id;
    must_apply(&mut map, Command::Volume(VolumeCommand::Delete { volume }));
    assert!(map.volumes.is_empty() && map.lineages.is_empty() && map.segments.is_empty());
}

pub const NIGHTLY: &str = "nightly";

/// Returns the command that adds a policy for the volume and the target `nas`.
pub fn add_nightly(schedule: Schedule) -> BackupCommand {
    let policy = BackupPolicy {
        target: "nas".into(),
        schedule: schedule.into(),
        subjects: [DEMO].into(),
        ..BackupPolicy::default()
    };
    BackupCommand::SetPolicy { name: NIGHTLY.into(), policy: policy.into(), is_new: true }
}

/// Three hosts ask for their due job every five minutes, under a nightly policy. Each job ends at once, and only the first
/// backup fails. `attempts` has the second of each backup.
#[test]
fn in_two_weeks_backups_prunings_and_verifications_run_daily() {
    const BEGIN: u64 = 100 * DAY;
    let mut map = start();
    let target = BackupTarget { created: UnixSeconds(BEGIN), ..BackupTarget::default() }.into();
    must_apply(
        &mut map,
        Command::Backup(BackupCommand::AddTarget { name: "nas".into(), target, last_sequence: 0 }),
    );

    let retention = Retention { last: 1, ..Retention::default() };
    let schedule = Schedule {
        every_seconds: DAY,
        offset_seconds: 0,
        retention,
        since: map.moment(UnixSeconds(BEGIN)),
        ..Schedule::default()
    };
    must_apply(&mut map, Command::Backup(add_nightly(schedule)));

    let mut attempts = Vec::new();
    let mut prunings = 0;
    let mut verifications = 0;
    for (seconds, host) in
        (BEGIN..BEGIN + 14 * DAY).step_by(300).flat_map(|s| (1..=3).map(move |n| (s, HostId(n))))
    {
        let now = UnixSeconds(seconds);
        let Some(job) = due_backup_job(&map, host, now) else { continue };

        let task = NewTask { host, run: map.hosts[&host].incarnation, ..NewTask::default() };
        must_apply(
            &mut map,
            Command::Backup(BackupCommand::Begin { job: job.clone(), task: task.into(), now }),
        );
        assert_ne!(due_backup_job(&map, host, now).as_ref(), Some(&job), "a running job is not due");

        let mut error = None;
        match job.work {
            BackupWork::Store { .. } if attempts.is_empty() => error = Some("the share is full".into()),
            BackupWork::Store { subject, .. } => {
                let snapshots = take(&mut map, &format!("b{seconds}"), SnapshotKind::Backup, seconds);
                let backup = StoredBackup {
                    target: job.target,
                    id: String::new(),
                    snapshots,
                    created: map.moment(now),
                    sequence: 0,
                }
                .into();
                must_apply(
                    &mut map,
                    Command::Backup(BackupCommand::Stored { subject, backup, plans: vec![NIGHTLY.into()] }),
                );
            }
            BackupWork::Prune => prunings += 1,
            _ => verifications += 1,
        }

        if matches!(job.work, BackupWork::Store { .. }) {
            attempts.push(seconds - BEGIN);
        }
        let task = TaskId(map.last_task);
        must_apply(&mut map, Command::Task(TaskCommand::End { task, error, now }));
    }

    assert_eq!(attempts[..4], [0, 900, DAY, 2 * DAY], "a failure is retried after 15 minutes");

    // Expect a backup a day plus the failed one, a pruning and a verification a day, and only the last snapshot.
    assert_eq!((attempts.len(), prunings, verifications, names(&map).len()), (15, 14, 14, 1));
}
