//! Tests that operators and roles on a tag neither undo a protection nor use up what others need.

use crate::common::{CLOCK, must_apply};
use crate::protection::{DAY, DEMO, HOUR, start, take};
use crate::rules::Rig;
use holdfast_alarm::Code;
use holdfast_cluster::*;
use holdfast_director::delegation::*;
use holdfast_director::schedules::due_backup_job;
use holdfast_types::{HostId, JournalFill, SnapshotKind, SnapshotNumber, VmId, VolumeId};

const TAG: &str = "office";
const VOLUME: VolumeId = VolumeId(1);

fn on_tag(role: Role) -> Rights {
    Rights::from_iter([(role, Some(TAG.into()))])
}

/// Returns whether an operator on a tag, an admin on a tag, an operator and an admin pass a check, in this order.
fn passing(check: impl Fn(&Rights) -> Result<(), Denial>) -> [bool; 4] {
    let all = [on_tag(Role::Operator), on_tag(Role::Admin), Role::Operator.into(), Role::Admin.into()];
    all.map(|rights| check(&rights).is_ok())
}

const EVERYBODY: [bool; 4] = [true; 4];
const CLUSTER_ROLES: [bool; 4] = [false, false, true, true];
const ADMIN: [bool; 4] = [false, false, false, true];

/// Applies a command unless it exceeds the share of an admin on a tag. An admin of the cluster must always pass.
fn grow(map: &mut ClusterMap, command: Command) -> Result<(), Resource> {
    let mut after = map.clone();
    must_apply(&mut after, command);
    assert_eq!(check_growth(map, &after, &Role::Admin.into(), CLOCK), Ok(()));
    match check_growth(map, &after, &on_tag(Role::Admin), CLOCK) {
        Ok(()) => *map = after,
        Err(Denial::Share(resource)) => return Err(resource),
        Err(other) => panic!("{other:?}"),
    }
    Ok(())
}

fn requested(map: &ClusterMap) -> NewTask {
    let host = HostId(1);
    NewTask { host, run: map.hosts[&host].incarnation, actor: Some("bob".into()), ..NewTask::default() }
}

fn schedule(last: u16) -> Schedule {
    Schedule {
        every_seconds: DAY,
        retention: Retention { last, ..Retention::default() },
        ..Schedule::default()
    }
}

fn set_schedule(map: &mut ClusterMap, subject: Subject, last: u16) {
    let schedule = Some(schedule(last).into());
    must_apply(map, Command::Snapshot(SnapshotCommand::SetSchedule { subject, schedule }));
}

fn add_policy(map: &mut ClusterMap, subjects: &[Subject], rehearsal: Option<RehearsalPlan>) {
    map.backup_targets.entry("nas".into()).or_default();
    let subjects = subjects.iter().copied().collect();
    let policy = BackupPolicy {
        target: "nas".into(),
        schedule: schedule(1).into(),
        subjects,
        rehearsal,
        ..Default::default()
    };
    let set = BackupCommand::SetPolicy { name: "daily".into(), policy: policy.into(), is_new: true };
    must_apply(map, Command::Backup(set));
}

fn store(map: &mut ClusterMap, subject: Subject) {
    let backup =
        StoredBackup { target: "nas".into(), created: map.moment(CLOCK), ..Default::default() }.into();
    must_apply(map, Command::Backup(BackupCommand::Stored { subject, backup, plans: vec!["daily".into()] }));
}

fn resize(size: u64) -> Command {
    Command::Volume(VolumeCommand::Resize { volume: VOLUME, size })
}

#[test]
fn a_task_is_cancelled_only_by_a_role_as_high_as_its_author() {
    let mut rig = Rig::new("a||", "");
    rig.begin_migration('a', 2);
    let migration = Task::clone(&rig.map.tasks[&TaskId(rig.map.last_task)]);
    let backup = |work| TaskWork::Backup(BackupJob { target: "nas".into(), work });
    let store = backup(BackupWork::Store { subject: DEMO, is_scheduled: true });

    for (work, actor, is_by_admin, expected) in [
        (&migration.work, None, false, CLUSTER_ROLES),
        (&store, None, false, ADMIN),
        (&backup(BackupWork::Prune), None, false, ADMIN),
        (&backup(BackupWork::Verify { backup: None }), None, false, ADMIN),
        (&migration.work, Some("boss"), true, ADMIN),
        (&migration.work, Some("me"), true, EVERYBODY),
        (&migration.work, Some("colleague"), false, EVERYBODY),
    ] {
        let task =
            Task { work: work.clone(), actor: actor.map(Into::into), is_by_admin, ..migration.clone() };
        assert_eq!(passing(|rights| check_cancellation(rights, "me", &task)), expected, "{task:?}");
    }
}

#[test]
fn a_role_on_a_tag_silences_no_alarm_about_protection() {
    for code in [Code::BackupOverdue, Code::SnapshotOverdue, Code::RehearsalFailed, Code::CopiesDamaged] {
        assert_eq!(passing(|rights| check_acknowledgement(rights, code)), CLUSTER_ROLES, "{code:?}");
    }
    assert_eq!(passing(|rights| check_acknowledgement(rights, Code::VmCrashing)), EVERYBODY);
}

#[test]
fn only_an_admin_deletes_the_snapshots_of_schedules_and_backups() {
    let mut map = start();
    for (name, kind, expected) in [
        ("manual", SnapshotKind::Manual, EVERYBODY),
        ("auto", SnapshotKind::Scheduled, ADMIN),
        ("base", SnapshotKind::Backup, ADMIN),
    ] {
        let parts = take(&mut map, name, kind, 0);
        assert_eq!(passing(|rights| check_snapshot_deletion(&map, rights, &parts)), expected, "{name}");
    }
}

#[test]
fn a_delegate_deletes_a_vm_only_if_the_bin_keeps_all_of_it() {
    type Cause = fn(&mut ClusterMap, &mut Vm);
    let cases: [(Cause, bool, [bool; 4]); 5] = [
        (|_, _| (), false, EVERYBODY),
        (|_, _| (), true, ADMIN),
        (|_, vm| vm.creation_task = Some(TaskId(1)), false, ADMIN),
        (|map, vm| set_schedule(map, Subject::Vm(vm.id), 1), false, ADMIN),
        (|map, vm| set_schedule(map, Subject::Volume(vm.spec.disks[0].volume), 1), false, ADMIN),
    ];
    for (number, (cause, is_permanent, expected)) in cases.into_iter().enumerate() {
        let mut rig = Rig::new("a||", "");
        let mut vm = rig.vm('a').clone();
        cause(&mut rig.map, &mut vm);
        assert_eq!(
            passing(|rights| check_vm_deletion(&rig.map, rights, &vm, is_permanent)),
            expected,
            "{number}"
        );
    }
}

#[test]
fn requested_backups_never_keep_a_policy_waiting() {
    let mut map = start();
    add_policy(&mut map, &[DEMO], None);
    let is_due = |map: &ClusterMap| map.hosts.keys().any(|host| due_backup_job(map, *host, CLOCK).is_some());
    assert_eq!(passing(|rights| check_backup(&map, rights, (DEMO, "nas"), CLOCK)), ADMIN);

    // Fill every host with requested jobs, until the share of the target is used up.
    let mut refusal = None;
    for host in (1..=3).map(HostId).cycle().take(map.backup_slots()) {
        let work = BackupWork::Restore { backup: "b".into(), volumes: Vec::new(), state: Default::default() };
        let task = NewTask { host, ..requested(&map) }.into();
        let begin = BackupCommand::Begin { job: BackupJob { target: "nas".into(), work }, task, now: CLOCK };
        refusal = grow(&mut map, Command::Backup(begin)).err();
    }
    assert_eq!(refusal, Some(Resource::BackupJobs("nas".into())));
    assert!(is_due(&map), "the policy's backup starts");

    store(&mut map, DEMO);
    assert!(!is_due(&map));
    assert_eq!(passing(|rights| check_backup(&map, rights, (DEMO, "nas"), CLOCK)), EVERYBODY);
}

#[test]
fn a_rehearsal_that_has_waited_goes_before_a_requested_one() {
    let mut rig = Rig::new("ab||", "");
    let [a, b] = ['a', 'b'].map(|name| rig.vm(name).id);
    let map = &mut rig.map;
    add_policy(map, &[Subject::Vm(a)], Some(RehearsalPlan { every_seconds: 7 * DAY, wait_seconds: 60 }));
    store(map, Subject::Vm(a));
    let verdicts = |map: &ClusterMap, vm: VmId| passing(|rights| check_rehearsal(map, rights, (vm, "nas")));
    assert_eq!([verdicts(map, a), verdicts(map, b)], [EVERYBODY; 2]);

    map.uptime.0 += HOUR;
    assert_eq!([verdicts(map, a), verdicts(map, b)], [ADMIN; 2]);

    // A postponed rehearsal lets others pass, but cannot be postponed again by a request that is then cancelled.
    let state = map.backups.get_mut(&(Subject::Vm(a), "nas".into())).unwrap().make_mut();
    state.rehearsals.make_mut().postponed = Some((map.uptime, "cancelled".into()));
    assert_eq!([verdicts(map, a), verdicts(map, b)], [ADMIN, EVERYBODY]);
}

#[test]
fn delegates_leave_half_of_a_pool_to_admins() {
    let mut map = start();
    let raw: u64 = map.disks.values().map(|disk| disk.size).sum();
    let share = raw * DELEGATED_OVERCOMMIT / u64::from(map.volumes[&VOLUME].copies);
    assert_eq!(grow(&mut map, resize(share)), Ok(()));
    assert_eq!(grow(&mut map, resize(share + 4096)), Err(Resource::Pool("default".into())));

    // The bin frees the share, so a restore must fit again.
    must_apply(&mut map, resize(2 * share));
    assert_eq!(grow(&mut map, Command::Bin(BinCommand::Add { subject: DEMO, now: CLOCK })), Ok(()));
    let entry = *map.bin.keys().next().unwrap();
    let restore = Command::Bin(BinCommand::Restore { entry, name: "back".into(), identity: None });
    assert_eq!(grow(&mut map, restore), Err(Resource::Pool("default".into())));
}

#[test]
fn delegates_fill_neither_a_journal_nor_a_hosts_memory_with_copies() {
    let mut map = start();
    let fill = JournalFill { size: 200, limit: 100, per_copy: 2, per_snapshot: 1, extra: 0 };
    map.disks.values_mut().for_each(|disk| disk.journal = Some(fill.into()));
    assert_eq!(grow(&mut map, resize(17 << 30)), Ok(()));
    assert_eq!(passing(|rights| check_snapshot(&map, rights, DEMO)), EVERYBODY);
    assert_eq!(grow(&mut map, resize(34 << 30)), Ok(()));
    assert_eq!(grow(&mut map, resize(35 << 30)), Err(Resource::Journal));
    assert_eq!(passing(|rights| check_snapshot(&map, rights, DEMO)), ADMIN);

    // A fifth of 2 MiB holds 25 copies.
    let mut map = start();
    let facts = HostCapabilities { memory_mib: 2, ..HostCapabilities::default() }.into();
    must_apply(&mut map, Command::Host(HostCommand::SetCapabilities { host: HostId(1), facts }));
    assert_eq!(grow(&mut map, resize(25 << 30)), Ok(()));
    assert_eq!(grow(&mut map, resize(26 << 30)), Err(Resource::CopyMemory));
}

#[test]
fn delegates_leave_tasks_to_admins_and_the_leader() {
    let mut map = start();
    let task = requested(&map).into();
    let begin = Command::Task(TaskCommand::Begin { task, work: TaskWork::Check(VOLUME), now: CLOCK });
    (0..DELEGATED_TASKS).for_each(|_| assert_eq!(grow(&mut map, begin.clone()), Ok(())));
    assert_eq!(grow(&mut map, begin.clone()), Err(Resource::Tasks));

    must_apply(&mut map, begin.clone());
    must_apply(&mut map, begin);
    let cancel = Command::Task(TaskCommand::Cancel { task: TaskId(1), now: CLOCK });
    assert_eq!(grow(&mut map, cancel), Ok(()), "only growth is refused");
}

#[test]
fn delegates_leave_snapshots_to_schedules_and_backups() {
    let mut map = start();
    let kept = 900;
    set_schedule(&mut map, DEMO, kept);
    take(&mut map, "auto", SnapshotKind::Scheduled, 0);

    let mut taken = 0;
    while check_snapshot(&map, &Role::Operator.into(), DEMO).is_ok() {
        take(&mut map, &format!("s{taken}"), SnapshotKind::Manual, 0);
        taken += 1;
    }
    assert_eq!(taken + usize::from(kept) + SNAPSHOT_RESERVE, MAX_SNAPSHOTS);
    assert_eq!(passing(|rights| check_snapshot(&map, rights, DEMO)), ADMIN);

    set_schedule(&mut map, DEMO, 1);
    assert_eq!(passing(|rights| check_snapshot(&map, rights, DEMO)), EVERYBODY);
    map.lineages.get_mut(&VOLUME).unwrap().make_mut().last = SnapshotNumber(SnapshotNumber::LIVE.0 / 2);
    assert_eq!(passing(|rights| check_snapshot(&map, rights, DEMO)), ADMIN, "numbers are never reused");
}

/// A host holds four VMs. The VM `z` has the tag, is off, and is then started.
#[test]
fn a_role_on_a_tag_starts_no_vm_in_the_failover_capacity_of_others() {
    for (layout, own, expected) in [
        ("abc|de|fg", "z", EVERYBODY),
        ("abc|def|gh", "z", CLUSTER_ROLES),
        ("abc|def|gh", "abcdefghz", EVERYBODY),
    ] {
        let mut rig = Rig::new(layout, "z");
        rig.want('z', DesiredState::Stopped);
        for name in own.chars() {
            let id = rig.vm(name).id;
            rig.map.vms.get_mut(&id).unwrap().make_mut().labels.make_mut().tags.insert(TAG.into());
        }

        let before = rig.map.clone();
        rig.want('z', DesiredState::Running);
        assert_eq!(
            passing(|rights| check_growth(&before, &rig.map, rights, CLOCK)),
            expected,
            "{layout} {own}"
        );
        assert_eq!(passing(|rights| check_growth(&rig.map, &before, rights, CLOCK)), EVERYBODY, "a stop");
    }
}
