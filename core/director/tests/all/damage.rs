//! Tests that damage in a backup target pauses its retention and its pruning until a check has passed.

use crate::common::*;
use crate::protection::{DAY, DEMO, NIGHTLY, add_nightly, names, start, take};
use holdfast_cluster::*;
use holdfast_director::schedules::{due_backup_job, due_descriptions};
use holdfast_types::{HostId, SnapshotKind, VolumeId};

const NOW: UnixSeconds = UnixSeconds(100 * DAY);

fn change(map: &mut ClusterMap, command: BackupCommand) {
    must_apply(map, Command::Backup(command));
}

fn set_schedule(map: &mut ClusterMap, is_on: bool) {
    let retention = Retention { last: 1, ..Retention::default() };
    let schedule = Schedule { every_seconds: DAY, retention, ..Schedule::default() };
    change(
        map,
        if is_on { add_nightly(schedule) } else { BackupCommand::RemovePolicy { name: NIGHTLY.into() } },
    );
}

fn store(map: &mut ClusterMap, id: &str) {
    let snapshots = take(map, id, SnapshotKind::Backup, NOW.0);
    let created = map.moment(NOW);
    let backup = StoredBackup { target: "nas".into(), id: id.into(), snapshots, created, sequence: 0 }.into();
    change(map, BackupCommand::Stored { subject: DEMO, backup, plans: vec![NIGHTLY.into()] });
}

fn with_backup() -> ClusterMap {
    let mut map = start();
    let verified = Some(Attempt { ended: NOW, error: None }.into());
    let target = BackupTarget { verified, ..BackupTarget::default() }.into();
    change(&mut map, BackupCommand::AddTarget { name: "nas".into(), target, last_sequence: 0 });
    set_schedule(&mut map, true);
    store(&mut map, "first");
    map
}

fn damage(map: &mut ClusterMap, differing: Option<&str>) {
    let reason = "a bit has flipped".into();
    let differing = differing.map(String::from);
    change(
        map,
        BackupCommand::Damaged {
            target: "nas".into(),
            reason,
            differing,
            vanished: Default::default(),
            bad_packs: Default::default(),
            has_spread: true,
            now: NOW,
        },
    );
}

fn begin(map: &mut ClusterMap, work: BackupWork) -> Result<TaskId, CommandError> {
    let host = HostId(1);
    let job = BackupJob { target: "nas".into(), work };
    let task = NewTask { host, run: map.hosts[&host].incarnation, ..NewTask::default() }.into();
    apply(map, Command::Backup(BackupCommand::Begin { job, task, now: NOW })).map(|_| TaskId(map.last_task))
}

fn check(map: &mut ClusterMap, result: CheckResult) {
    change(map, BackupCommand::Checked { target: "nas".into(), result: result.into() });
}

fn prunes(map: &ClusterMap) -> bool {
    due_backup_job(map, HostId(1), NOW).is_some_and(|job| job.work == BackupWork::Prune)
}

fn expired(map: &ClusterMap) -> Vec<&'static str> {
    map.expired_backups(
        DEMO,
        "nas",
        ["old", "new"].map(|id| (id, map.moment(NOW), vec![NIGHTLY.into()])).into(),
    )
}

#[test]
fn pruning_resumes_only_after_a_check_newer_than_the_damage() {
    let mut map = with_backup();
    assert!(prunes(&map) && expired(&map) == ["old"]);
    let begun = map.version;
    damage(&mut map, None);
    check(&mut map, CheckResult { begun, ..CheckResult::default() });
    store(&mut map, "second");
    let task = begin(&mut map, BackupWork::Verify { backup: None }).expect("a verification may run");
    must_apply(&mut map, Command::Task(TaskCommand::End { task, error: None, now: NOW }));
    change(&mut map, BackupCommand::Forget { backup: "second".into() });
    [false, true].into_iter().for_each(|is_on| set_schedule(&mut map, is_on));
    assert!(!prunes(&map) && expired(&map).is_empty());

    let mut without_volume = map.clone();
    must_apply(&mut without_volume, Command::Volume(VolumeCommand::Delete { volume: VolumeId(1) }));
    let refusal = CommandError::BackupTargetDamaged { name: "nas".into() };
    assert_eq!(begin(&mut without_volume, BackupWork::Prune), Err(refusal));

    let begun = map.version;
    check(&mut map, CheckResult { begun, ..CheckResult::default() });
    assert!(prunes(&map) && expired(&map) == ["old"]);
}

#[test]
fn damage_ends_a_running_pruning_and_then_all_data_must_be_read() {
    let mut map = with_backup();
    let pruning = begin(&mut map, BackupWork::Prune).expect("nothing is damaged");
    damage(&mut map, None);
    assert_eq!(map.tasks[&pruning].error.as_deref(), Some("stopped, because a bit has flipped"));
    for has_read_all in [false, true] {
        let begun = map.version;
        check(&mut map, CheckResult { begun, has_read_all, ..CheckResult::default() });
        assert_eq!(map.backup_warning("nas", "first").is_none(), has_read_all);
    }
}

#[test]
fn a_backup_that_ran_while_a_bad_pack_was_found_is_in_doubt() {
    let mut map = with_backup();
    begin(&mut map, BackupWork::Store { subject: DEMO, is_scheduled: false }).expect("a backup");
    let begun = map.version;
    let bad_packs = ["unused".into()].into();
    check(&mut map, CheckResult { begun, bad_packs, ..CheckResult::default() });
    assert_eq!(map.backup_damage("nas"), None);
    store(&mut map, "second");
    assert!(map.backup_warning("nas", "second").is_some() && expired(&map).is_empty());
}

#[test]
fn a_repeated_result_skips_no_slice() {
    let mut map = with_backup();
    for slice in [Some(0), Some(0), None, Some(1)] {
        check(&mut map, CheckResult { slice, ..CheckResult::default() });
    }
    assert_eq!(map.backup_targets["nas"].integrity.slices_read, 2);
    for (unread_from, place) in [(Some(7), (2, 7)), (None, (3, 0))] {
        check(&mut map, CheckResult { slice: Some(2), unread_from, ..CheckResult::default() });
        let integrity = &map.backup_targets["nas"].integrity;
        assert_eq!((integrity.slices_read, integrity.unread_from), place);
    }
}

#[test]
fn a_backup_keeps_its_snapshot_unless_it_differs_from_it() {
    let mut map = with_backup();
    damage(&mut map, None);
    assert_eq!(names(&map), ["first"]);
    damage(&mut map, Some("first"));
    damage(&mut map, None);
    assert!(names(&map).is_empty());
    assert!(map.backup_damage("nas").is_some_and(|damage| damage.differing.contains("first")));
}

/// With a wrong clock, the first pruning would give its marks an old date, and the second would delete that data.
#[test]
fn a_running_backup_sees_at_most_one_pruning() {
    let mut map = with_backup();
    let end = |map: &mut ClusterMap, task| {
        must_apply(map, Command::Task(TaskCommand::End { task, error: None, now: NOW }));
    };
    let store = BackupWork::Store { subject: DEMO, is_scheduled: false };
    let backup = begin(&mut map, store.clone()).expect("a backup");
    let pruning = begin(&mut map, BackupWork::Prune).expect("the first pruning only marks its data");
    end(&mut map, pruning);
    assert_eq!(begin(&mut map, BackupWork::Prune), Err(CommandError::TaskRuns(backup)));
    end(&mut map, backup);
    begin(&mut map, store).expect("the next backup");
    begin(&mut map, BackupWork::Prune).expect("later backups do not starve the pruning");
}

#[test]
fn a_repository_cannot_be_added_under_a_second_name() {
    let mut map = start();
    let mut add = |name: &str, location: &str| {
        let target =
            BackupTarget { location: location.into(), repository: "7f".into(), ..BackupTarget::default() };
        let add = BackupCommand::AddTarget { name: name.into(), target: target.into(), last_sequence: 0 };
        apply(&mut map, Command::Backup(add)).map(drop)
    };
    assert_eq!(add("nas", "/repo"), Ok(()));
    assert_eq!(add("twin", "/repo/"), Err(CommandError::RepositoryTaken { target: "nas".into() }));
}

fn checks(map: &ClusterMap, now: u64) -> bool {
    due_backup_job(map, HostId(1), UnixSeconds(now))
        .is_some_and(|job| job.work == BackupWork::Verify { backup: None })
}

#[test]
fn further_damage_or_a_new_location_puts_all_backups_in_doubt_and_is_checked_soon() {
    let mut map = with_backup();
    let task = begin(&mut map, BackupWork::Check).expect("a check");
    let begun = map.version;
    let reason = Some("lost".to_owned());
    let passed = vec![(DEMO, PassedBackup::default())];
    check(&mut map, CheckResult { begun, reason: reason.clone(), passed, ..CheckResult::default() });
    must_apply(&mut map, Command::Task(TaskCommand::End { task, error: reason, now: NOW }));
    let doubts = |map: &ClusterMap| {
        [
            map.backup_warning("nas", "first").is_some(),
            map.last_verified_backup(DEMO, "nas").is_none(),
            checks(map, NOW.0 + 900),
        ]
    };
    assert_eq!(doubts(&map), [false; 3]);
    let mut moved = map.clone();
    let new = BackupTarget { location: "/copy".into(), ..BackupTarget::default() }.into();
    change(&mut moved, BackupCommand::SetTarget { name: "nas".into(), new });
    damage(&mut map, None);
    assert_eq!([doubts(&map), doubts(&moved)], [[true; 3]; 2]);
}

#[test]
fn a_backup_that_was_read_back_counts_as_verified_unless_damage_affects_it() {
    for (affected, counts) in [("other", true), ("first", false)] {
        let mut map = with_backup();
        let result = CheckResult {
            begun: map.version,
            reason: Some("lost".into()),
            affected: [affected.into()].into(),
            ..CheckResult::default()
        };
        check(&mut map, result);

        let backup = PassedBackup { id: "first".into(), created: map.moment(NOW) };
        change(
            &mut map,
            BackupCommand::Passed { target: "nas".into(), id: "first".into(), subject: DEMO, backup },
        );
        assert_eq!(map.last_verified_backup(DEMO, "nas").is_some(), counts);
    }
}

#[test]
fn a_target_that_came_with_backups_is_checked() {
    let mut map = start();
    change(
        &mut map,
        BackupCommand::AddTarget { name: "nas".into(), target: Default::default(), last_sequence: 1 },
    );
    assert!(checks(&map, NOW.0));
}

#[test]
fn a_late_listing_brings_no_deleted_backup_back_into_the_ledger() {
    let mut map = with_backup();
    let key = BackupKey::of("0123456789ab").expect("a key");
    let list = |map: &mut ClusterMap, begun, new, gone| {
        change(map, BackupCommand::Listed { target: "nas".into(), begun, new, gone });
        map.backup_targets["nas"].ledger.kept().contains(&key)
    };
    assert!(list(&mut map, 0, vec![key], vec![]));
    change(&mut map, BackupCommand::Release { target: "nas".into(), backups: [key].into() });
    let begun = map.version;
    for (new, gone) in [(vec![key], vec![]), (vec![], vec![key]), (vec![key], vec![])] {
        assert!(!list(&mut map, begun, new, gone));
    }
}

#[test]
fn a_description_is_stored_soon_after_a_change_or_a_failure_and_looked_for_daily() {
    let mut map = with_backup();
    let mut is_due = |error: Option<&str>, seconds, digest| {
        let attempt = Attempt { ended: NOW, error: error.map(String::from) }.into();
        change(
            &mut map,
            BackupCommand::Site(SiteCommand::Described { target: "nas".into(), digest: 1, attempt }),
        );
        due_descriptions(&map, HostId(1), UnixSeconds(NOW.0 + seconds), |_| digest) == ["nas"]
    };
    assert!(!is_due(None, 60, 2) && !is_due(None, DAY - 1, 1));
    assert!(is_due(None, 300, 2) && is_due(Some("away"), 300, 1) && is_due(None, DAY, 1));
}
