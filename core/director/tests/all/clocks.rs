//! Tests that a wrong wall clock ends no schedule, and deletes no snapshot and no entry of the bin.

use crate::common::*;
use crate::protection::{DAY, DEMO, HOUR, names, start, take};
use holdfast_cluster::*;
use holdfast_director::Leader;
use holdfast_director::schedules::{due_backup_job, due_snapshots};
use holdfast_types::{HostId, SnapshotKind, Time};
use std::collections::BTreeSet;

/// Monday, 2026-12-21, 00:00 UTC.
const MONDAY: u64 = 1_797_811_200;
const TICK: u64 = 600;
/// The time when the clocks go wrong.
const FAULT: u64 = 16 * DAY + 13 * HOUR;

/// A clock's error in days, given the seconds since it went wrong.
type Error = fn(u64) -> i64;

const ERRORS: [(&str, Error); 8] = [
    ("ahead for a moment", |since| if since < TICK { 30 } else { 0 }),
    ("ahead for two days", |since| if since < 2 * DAY { 30 } else { 0 }),
    ("behind for two days", |since| if since < 2 * DAY { -30 } else { 0 }),
    ("one day behind for two days", |since| if since < 2 * DAY { -1 } else { 0 }),
    // The error is a whole week. Any other lasting error would move the end of the week, and so keep different weekly
    // snapshots.
    ("behind for good", |_| -7),
    ("ahead for good", |_| 350),
    ("jumping to and fro", |since| if since < DAY { (since / TICK % 2 * 30) as i64 } else { 0 }),
    ("racing", |since| if since < DAY { (1 + since / TICK * 7) as i64 } else { 0 }),
];

/// Lets the leader decide, and returns the number of its commands.
fn decide(leader: &mut Leader, map: &mut ClusterMap, now: Time, clock: u64) -> usize {
    let decision = leader.decide(now, UnixSeconds(clock), map, &all_alive(map));
    apply_decision(map, &decision);
    leader.observe_map(now, map);
    decision.commands.len()
}

/// Runs a schedule for 40 days. Returns the snapshots after each tick, each as the true time when it was taken.
fn history(every_seconds: u64, retention: Retention, error: Error) -> Vec<BTreeSet<u64>> {
    let mut map = start();
    let mut leader = Leader::new(TERMS);
    let since = map.moment(UnixSeconds(MONDAY));
    let schedule = Some(Schedule { every_seconds, retention, since, ..Schedule::default() }.into());
    must_apply(&mut map, Command::Snapshot(SnapshotCommand::SetSchedule { subject: DEMO, schedule }));
    let tick = |seconds: u64| {
        let days = seconds.checked_sub(FAULT).map_or(0, error);
        let clock = (MONDAY + seconds).saturating_add_signed(days * DAY as i64);
        decide(&mut leader, &mut map, at(seconds), clock);
        if (1..=3).any(|host| !due_snapshots(&map, HostId(host), UnixSeconds(clock)).is_empty()) {
            take(&mut map, &seconds.to_string(), SnapshotKind::Scheduled, clock);
        }
        names(&map).iter().map(|name| name.parse().expect("a number")).collect()
    };
    (0..40 * DAY).step_by(TICK as usize).map(tick).collect()
}

/// Asserts that no wrong clock ends this schedule, or deletes one of its snapshots early.
fn check_wrong_clocks(every: u64, retention: Retention) {
    let right = history(every, retention, |_| 0);
    assert!(right.iter().all(|kept| kept.len() <= retention.most()));
    for (how, error) in ERRORS {
        let wrong = history(every, retention, error);
        let taken: BTreeSet<u64> = wrong.iter().flatten().copied().collect();
        let longest = taken.iter().zip(taken.iter().skip(1).chain(&[40 * DAY])).map(|(a, b)| b - a).max();
        assert!(longest <= Some(every + HOUR), "{how}: {longest:?} s without a run of {retention:?}");
        for (tick, (right, wrong)) in right.iter().zip(&wrong).enumerate() {
            let lost = right.iter().find(|time| taken.contains(time) && !wrong.contains(time));
            assert_eq!(lost, None, "{how}: {retention:?} has {wrong:?} at tick {tick}");
        }
        assert_eq!(wrong.last(), right.last(), "{how}: {retention:?} returns to normal");
    }
}

#[test]
fn a_wrong_clock_does_not_harm_a_schedule_that_keeps_the_last_snapshots() {
    check_wrong_clocks(DAY, Retention { last: 5, ..Retention::default() });
}

#[test]
fn a_wrong_clock_does_not_harm_a_schedule_that_keeps_daily_snapshots() {
    check_wrong_clocks(DAY, Retention { daily: 7, ..Retention::default() });
}

#[test]
fn a_wrong_clock_does_not_harm_a_schedule_with_several_rules() {
    check_wrong_clocks(4 * HOUR, Retention { last: 3, daily: 4, weekly: 2, ..Retention::default() });
}

fn with_bin_entry(deleted: u64) -> ClusterMap {
    let mut map = start();
    let command = BinCommand::Add { subject: DEMO, now: UnixSeconds(deleted) };
    must_apply(&mut map, Command::Bin(command));
    map
}

#[test]
fn the_bin_keeps_an_entry_for_a_week_whatever_the_clocks_say_and_however_often_the_leader_restarts() {
    for (deleted, clock) in [(0, MONDAY), (MONDAY, 2 * MONDAY), (2 * MONDAY, MONDAY)] {
        let mut map = with_bin_entry(deleted);
        let mut leader = Leader::new(TERMS);
        let mut commands = 0;
        let expired = (0..8 * DAY).step_by(60).find(|seconds| {
            if seconds % DAY == 0 {
                leader = Leader::new(TERMS);
            }
            commands += decide(&mut leader, &mut map, at(seconds % DAY), clock + seconds);
            map.bin.is_empty()
        });
        assert!(expired.is_some_and(|at| (7 * DAY..7 * DAY + 2 * HOUR).contains(&at)), "{expired:?}");
        assert!(commands < 7 * 150, "{commands} commands");
    }
}

#[test]
fn the_uptime_counts_neither_idle_time_nor_time_without_a_quorum() {
    let mut map = start();
    let mut leader = Leader::new(TERMS);
    assert_eq!([0, 30 * DAY].map(|seconds| decide(&mut leader, &mut map, at(seconds), MONDAY)), [0, 0]);
    let mut map = with_bin_entry(MONDAY);
    (0..100).for_each(|seconds| _ = decide(&mut leader, &mut map, at(30 * DAY + seconds), MONDAY));
    assert_eq!(map.uptime, Uptime(600));
}

#[test]
fn a_new_leader_continues_the_step_and_late_steps_do_not_add_up() {
    let mut map = with_bin_entry(MONDAY);
    let mut hosts = [Leader::new(TERMS), Leader::new(TERMS)];
    for round in 0..20_000 {
        let now = Time(round * 1_700_000_000);
        decide(&mut hosts[round as usize / 100 % 2], &mut map, now, MONDAY);
        hosts.iter_mut().for_each(|host| host.observe_map(now, &map));
        let lag = (now.0 / 1_000_000_000).checked_sub(map.uptime.0);
        assert!(lag.is_some_and(|lag| lag <= 602), "{lag:?} in round {round}");
    }
}

/// A wrong clock has dated a target, its policy and all last attempts 30 days ahead. With the right date, all three jobs
/// must still be due.
#[test]
fn attempts_that_are_dated_in_the_future_delay_no_job() {
    let mut map = start();
    let ahead = UnixSeconds(MONDAY + 30 * DAY);
    let attempt = |error: Option<&str>| Some(Attempt { ended: ahead, error: error.map(String::from) }.into());

    let verified = attempt(None);
    let pruned = attempt(Some("failed"));
    let target = BackupTarget { created: ahead, is_used: true, verified, pruned, ..BackupTarget::default() };
    map.backup_targets.insert("nas".into(), target.into());

    let schedule = Schedule { every_seconds: DAY, since: map.moment(ahead), ..Schedule::default() };
    let policy = BackupPolicy {
        target: "nas".into(),
        schedule: schedule.into(),
        subjects: [DEMO].into(),
        ..BackupPolicy::default()
    };
    map.backup_policies.insert("nightly".into(), policy.into());

    let state = BackupState { attempt: attempt(Some("failed")), ..BackupState::default() };
    map.backups.insert((DEMO, "nas".into()), state.into());

    for _ in 0..3 {
        let job = (1..=3).find_map(|host| due_backup_job(&map, HostId(host), UnixSeconds(MONDAY)));
        let job = job.expect("a backup, a verification and a pruning are due");

        let task = NewTask::default().into();
        let now = UnixSeconds(MONDAY);
        let is_backup = matches!(job.work, BackupWork::Store { .. });
        must_apply(&mut map, Command::Task(TaskCommand::Begin { task, work: TaskWork::Backup(job), now }));

        // The backup keeps running, so that it is not due again. The other jobs end, so that the next one can begin.
        if !is_backup {
            let task = TaskId(map.last_task);
            must_apply(&mut map, Command::Task(TaskCommand::End { task, error: None, now }));
        }
    }
}

#[test]
fn a_new_backup_follows_those_in_all_targets_whatever_its_date_is() {
    let mut map = start();
    let ahead = MONDAY + 30 * DAY;
    let next = |map: &ClusterMap, listed: &[u64]| {
        map.next_backup_sequence(UnixSeconds(MONDAY), listed.iter().copied())
    };
    assert_eq!([next(&map, &[5]), next(&map, &[ahead])], [MONDAY, ahead + 1]);
    let target = BackupTarget::default().into();
    let add = BackupCommand::AddTarget { name: "old".into(), target, last_sequence: ahead };
    must_apply(&mut map, Command::Backup(add));
    assert_eq!(next(&map, &[]), ahead + 1);
    let backup = StoredBackup { target: "old".into(), sequence: ahead + 1, ..StoredBackup::default() }.into();
    must_apply(&mut map, Command::Backup(BackupCommand::Stored { subject: DEMO, backup, plans: Vec::new() }));
    assert_eq!(next(&map, &[]), ahead + 2);
}
