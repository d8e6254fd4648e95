//! Tests that operators and roles on a tag neither undo a protection nor use up what others need.

use crate::common::{CLOCK, must_apply};
use crate::protection::{DAY, DEMO, HOUR, start, take};
use crate::rules::Rig;
use holdfast_alarm::Code;
use holdfast_cluster::*;
use holdfast_director::delegation::*;
use holdfast_director::schedules::due_backup_job;
use holdfast_director::vm_requests::{DiskAddition, add_disk};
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

fn applied(map: &ClusterMap, command: Command) -> ClusterMap {
    let mut after = map.clone();
    must_apply(&mut after, command);
    after
}

/// Applies a command unless it exceeds the share of an admin on a tag. An admin of the cluster must always pass.
fn grow(map: &mut ClusterMap, command: Command) -> Result<(), Resource> {
    let after = applied(map, command);
    assert_eq!(check_effect(map, &after, &Role::Admin.into(), CLOCK), Ok(()));
    match check_effect(map, &after, &on_tag(Role::Admin), CLOCK) {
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
        let snapshots = take(&mut map, name, kind, 0);
        let after = applied(&map, Command::Snapshot(SnapshotCommand::Delete { snapshots }));
        assert_eq!(passing(|rights| check_effect(&map, &after, rights, CLOCK)), expected, "{name}");
    }
}

/// The VM `a`, which has the tag and the second disk `a-2`.
struct Tagged {
    map: ClusterMap,
    vm: VmId,
    disk: VolumeId,
}

impl Tagged {
    fn new(is_running: bool) -> Self {
        let mut rig = Rig::new("a||", "");
        rig.map.format = Format::V0_2;
        let vm = rig.vm('a').id;
        let request = DiskAddition { size: Some(1 << 20), ..Default::default() };
        let disk = add_disk(&rig.map, rig.vm('a'), request, CLOCK).unwrap().into();
        must_apply(&mut rig.map, Command::Vm(VmCommand::AddDisk { vm, disk }));
        if !is_running {
            rig.end('a', VmExitKind::ShutDown);
        }

        let disk = rig.vm('a').spec.disks[1].volume;
        let mut tagged = Self { map: rig.map, vm, disk };
        tagged.record().labels.make_mut().tags.insert(TAG.into());
        tagged
    }

    fn record(&mut self) -> &mut Vm {
        self.map.vms.get_mut(&self.vm).unwrap().make_mut()
    }

    fn add_policy(&mut self) -> &mut BackupPolicy {
        add_policy(&mut self.map, &[], None);
        let policy = self.map.backup_policies.get_mut("daily").unwrap().make_mut();
        policy.tags.insert(TAG.into());
        policy
    }

    /// Turns the second disk into a volume that existed before it was attached.
    fn borrow_disk(&mut self) {
        self.record().spec.make_mut().disks[1].make_mut().outlives_vm = true;
    }

    fn detach(&self) -> Command {
        Command::Vm(VmCommand::RemoveDevice { vm: self.vm, device: VmDevice::Disk(self.disk) })
    }

    fn delete_disk(&self) -> Command {
        Command::Vm(VmCommand::DetachAndDelete { vm: self.vm, volume: self.disk, now: CLOCK })
    }

    fn delete_vm(&self, is_permanent: bool) -> Command {
        let deletion = Deletion { requested: CLOCK, is_permanent };
        Command::Vm(VmCommand::StopAndDelete { vm: self.vm, deletion })
    }

    /// Returns the denial for an admin on the tag. An admin of the cluster must always pass.
    fn denial(&self, command: Command) -> Option<Denial> {
        let after = applied(&self.map, command);
        assert_eq!(check_effect(&self.map, &after, &Role::Admin.into(), CLOCK), Ok(()));
        check_effect(&self.map, &after, &on_tag(Role::Admin), CLOCK).err()
    }
}

fn leaves_schedule(volume: &str) -> Option<Denial> {
    Some(Denial::LeavesSchedule { volume: volume.into() })
}

fn leaves_policy() -> Option<Denial> {
    Some(Denial::LeavesPolicy { volume: "a-2".into(), policy: "daily".into() })
}

fn abandons() -> Option<Denial> {
    Some(Denial::AbandonsVolume { volume: "a-2".into() })
}

/// Each row has the denials for detaching the second disk, for deleting it, and for deleting the VM into the bin.
#[test]
fn no_removal_takes_a_volume_out_of_a_schedule_a_policy_or_the_callers_reach() {
    type Row = (fn(&mut Tagged), [Option<Denial>; 3]);
    let scheduled = || leaves_schedule("a-2");
    let rows: [Row; 8] = [
        (|_| (), [abandons(), None, None]),
        (Tagged::borrow_disk, [abandons(), None, abandons()]),
        (|it| set_schedule(&mut it.map, Subject::Volume(it.disk), 1), [abandons(), scheduled(), scheduled()]),
        (
            |it| set_schedule(&mut it.map, Subject::Vm(it.vm), 1),
            [scheduled(), scheduled(), leaves_schedule("a")],
        ),
        (|it| _ = it.add_policy(), [leaves_policy(), leaves_policy(), None]),
        (
            |it| add_policy(&mut it.map, &[Subject::Volume(it.disk)], None),
            [abandons(), leaves_policy(), None],
        ),
        (
            |it| {
                it.add_policy();
                it.borrow_disk();
            },
            [leaves_policy(), leaves_policy(), leaves_policy()],
        ),
        (
            |it| {
                let disk = it.disk;
                it.add_policy().excluded_disks.insert(disk);
            },
            [abandons(), None, None],
        ),
    ];
    for (number, (protect, expected)) in rows.into_iter().enumerate() {
        for is_running in [false, true] {
            let mut it = Tagged::new(is_running);
            protect(&mut it);
            let denials =
                [it.detach(), it.delete_disk(), it.delete_vm(false)].map(|command| it.denial(command));
            assert_eq!(denials, expected, "row {number}, running: {is_running}");
            assert_eq!(it.denial(it.delete_vm(true)), Some(Denial::PermanentDeletion));
        }
    }
}

/// The API offers none of these commands to a role on a tag, so they stand for future operations.
#[test]
fn a_protection_holds_against_any_command() {
    let mut it = Tagged::new(false);
    it.add_policy();
    let subject = Subject::Volume(it.disk);
    set_schedule(&mut it.map, subject, 5);
    for schedule in [None, Some(schedule(1).into())] {
        let change = Command::Snapshot(SnapshotCommand::SetSchedule { subject, schedule });
        assert_eq!(it.denial(change), leaves_schedule("a-2"));
    }

    let labels = LabelChange { tags: Some(Vec::new()), ..LabelChange::default() }.into();
    let untag = VmCommand::Change { vm: it.vm, change: VmChange { labels, ..VmChange::default() }.into() };
    assert!(matches!(it.denial(Command::Vm(untag)), Some(Denial::LeavesPolicy { .. })));

    it.map = applied(&it.map, it.delete_vm(false));
    let entry = *it.map.bin.keys().next().unwrap();
    assert_eq!(
        it.denial(Command::Bin(BinCommand::Restore { entry, name: "a".into(), identity: None })),
        None
    );
    assert_eq!(it.denial(Command::Bin(BinCommand::Delete { entry })), Some(Denial::PermanentDeletion));
}

#[test]
fn a_delegate_deletes_no_unfinished_vm_but_may_end_a_temporary_one() {
    let mut it = Tagged::new(false);
    let task = requested(&it.map).into();
    must_apply(
        &mut it.map,
        Command::Task(TaskCommand::Begin { task, work: TaskWork::Check(VOLUME), now: CLOCK }),
    );
    it.record().creation_task = Some(TaskId(it.map.last_task));
    assert_eq!(it.denial(it.delete_vm(false)), Some(Denial::PermanentDeletion));

    it.record().is_temporary = true;
    let cancel = TaskCommand::Cancel { task: TaskId(it.map.last_task), now: CLOCK };
    assert_eq!(it.denial(Command::Task(cancel)), None);
}

#[test]
fn a_removal_that_waits_neither_blocks_a_delegate_nor_hides_his_own() {
    // The cluster's admin removes a protected disk. The delegate's stop completes that.
    let mut it = Tagged::new(true);
    it.add_policy();
    it.map = applied(&it.map, it.delete_disk());
    let stop = VmCommand::SetDesiredState { vm: it.vm, wanted: DesiredState::Stopped, now: CLOCK };
    assert_eq!(it.denial(Command::Vm(stop)), None);
    assert_eq!(it.denial(it.detach()), abandons(), "the latest request decides whether the volume stays");

    // A start would withdraw the deletion of the VM, but not that of the disk.
    let mut it = Tagged::new(true);
    it.add_policy();
    it.map = applied(&it.map, it.delete_vm(false));
    assert_eq!(it.denial(it.delete_disk()), leaves_policy());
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
            passing(|rights| check_effect(&before, &rig.map, rights, CLOCK)),
            expected,
            "{layout} {own}"
        );
        assert_eq!(passing(|rights| check_effect(&rig.map, &before, rights, CLOCK)), EVERYBODY, "a stop");
    }
}
