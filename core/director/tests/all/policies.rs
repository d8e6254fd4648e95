//! Tests which backups the policies start and keep.

use crate::common::*;
use crate::protection::{DAY, DEMO, HOUR, start};
use crate::templates::finished;
use holdfast_cluster::*;
use holdfast_director::backup_losses::describe;
use holdfast_director::schedules::due_backup_job;
use holdfast_types::{HostId, VmId};

fn right(date: u64) -> Moment {
    Moment { date: UnixSeconds(date), uptime: Uptime(date) }
}

fn add_policy(map: &mut ClusterMap, name: &str, target: &str, every_seconds: u64, last: u16) {
    map.backup_targets.entry(target.into()).or_default();
    let retention = Retention { last, ..Retention::default() };
    let policy = BackupPolicy {
        target: target.into(),
        schedule: Schedule { every_seconds, retention, ..Schedule::default() }.into(),
        all_vms_except: Some([VmId(1)].into()),
        subjects: [DEMO].into(),
        ..BackupPolicy::default()
    };
    must_apply(
        map,
        Command::Backup(BackupCommand::SetPolicy { name: name.into(), policy: policy.into(), is_new: true }),
    );
}

#[test]
fn a_policy_never_deletes_what_another_one_keeps_or_has_left() {
    let mut map = start();
    let mut all = Vec::new();
    add_policy(&mut map, "hourly", "nas", HOUR, 2);
    add_policy(&mut map, "daily", "nas", DAY, 3);
    for hour in 0..100 {
        let created = right(hour * HOUR);
        let plans = map.plans_served(DEMO, "nas", created);
        all.push((hour, created, plans.clone()));
        let backup = StoredBackup { target: "nas".into(), created, ..StoredBackup::default() }.into();
        must_apply(&mut map, Command::Backup(BackupCommand::Stored { subject: DEMO, backup, plans }));
        let expired = map.expired_backups(DEMO, "nas", all.clone());
        all.retain(|(hour, ..)| !expired.contains(hour));
    }
    assert_eq!(all.iter().map(|(hour, ..)| *hour).collect::<Vec<_>>(), [48, 72, 96, 98, 99]);
    must_apply(&mut map, Command::Backup(BackupCommand::RemovePolicy { name: "daily".into() }));
    assert!(map.expired_backups(DEMO, "nas", all).is_empty());
}

#[test]
fn new_vms_are_covered_and_each_target_has_its_own_slots() {
    let mut map = start();
    let now = UnixSeconds(DAY);
    add_policy(&mut map, "first", "hung", DAY, 1);
    add_policy(&mut map, "second", "nas", DAY, 1);
    vms(&mut map, &["excepted", "b", "c", "d", "e", "f", "g", "h", "i", "j"], 128);
    for host in (1..=3).map(HostId) {
        while let Some(job) = due_backup_job(&map, host, now) {
            assert_ne!(job.work, BackupWork::Store { subject: Subject::Vm(VmId(1)), is_scheduled: true });
            let task = NewTask { host, run: map.hosts[&host].incarnation, ..NewTask::default() }.into();
            must_apply(&mut map, Command::Backup(BackupCommand::Begin { job, task, now }));
        }
    }
    assert_eq!(
        ["hung", "nas"].map(|name| map.backup_jobs().filter(|(_, job)| job.target == name).count()),
        [6, 6]
    );
}

#[test]
fn a_time_of_day_that_is_skipped_or_repeated_gets_one_run() {
    // Berlin changes its clocks on 2027-03-28 and 2027-10-31.
    let spring = 1_806_192_000;
    let autumn = 1_824_940_800;
    let changes = vec![(UnixSeconds(spring + HOUR), 7200), (UnixSeconds(autumn + HOUR), 3600)];
    let zone = Zone { name: None, offset: 3600, changes };
    let schedule = Schedule { every_seconds: DAY, offset_seconds: 9000, zone, ..Schedule::default() };
    let next = |last| Schedule { last_run: Some(right(last)), ..schedule.clone() }.due(right(last)).0;
    assert_eq!([spring, spring + HOUR].map(next), [spring + HOUR, spring + DAY + 1800]);
    assert_eq!(next(autumn), autumn + 1800);
    assert_eq!([autumn + 1800, autumn + HOUR].map(next), [autumn + DAY + 5400; 2]);
}

#[test]
fn months_and_years_end_at_local_midnight() {
    // The starts of January and March in the leap year 2028, one hour east of UTC.
    let [january, march] = [1_830_297_600, 1_835_481_600].map(|utc| utc - HOUR);
    let times = [january - 1, january, march - DAY - 1, march - 1, march].map(right);
    let keeps = |monthly, yearly| {
        let retention = Retention { monthly, yearly, ..Retention::default() };
        Schedule { retention, zone: Zone { offset: 3600, ..Zone::default() }, ..Schedule::default() }
            .keeps(&times)
    };
    assert_eq!(keeps(3, 0), [false, true, false, true, true]);
    assert_eq!(keeps(0, 2), [true, false, false, false, true]);
}

#[test]
fn a_change_names_what_it_leaves_out_and_a_harmless_one_names_nothing() {
    let mut map = start();
    vms(&mut map, &["erp", "db"], 128);
    add_policy(&mut map, "nightly", "nas", DAY, 7);
    map.backup_targets.entry("nas".into()).and_modify(|target| target.make_mut().is_used = true);
    let losses = |change: &dyn Fn(&mut BackupPolicy)| {
        let mut after = map.clone();
        change(after.backup_policies.get_mut("nightly").expect("the policy").make_mut());
        describe(&map, &after, &[("nas", Err("it is away".into()))].into()).join(" ")
    };
    let said = losses(&|it| (it.all_vms_except, it.subjects) = (None, [DEMO, Subject::Vm(VmId(1))].into()));
    assert!(said.contains("No other policy covers virtual machine db.") && said.contains("future"), "{said}");
    let said = losses(&|it| it.excluded_disks.extend(map.volumes_of(Subject::Vm(VmId(2)))));
    assert!(said.contains("will leave out disk") && said.ends_with("of virtual machine db."), "{said}");
    let said = losses(&|it| it.schedule.make_mut().every_seconds = HOUR);
    assert!(said.contains("a shorter history") && said.contains("could not be counted"), "{said}");
    assert_eq!(losses(&|it| it.schedule.make_mut().retention.last = 8), "");
    assert_eq!(losses(&|it| it.all_vms_except = Some([].into())), "");
}

/// The policy covers the tag prod. The maps `prod` and `test` differ only in the VM's tag. A VM that has just got the tag
/// has one plan, which is not overdue.
#[test]
fn a_policy_covers_a_vm_while_it_has_the_tag() {
    let mut map = start();
    let vm = VmId(1);
    vms(&mut map, &["web"], 100);
    add_policy(&mut map, "daily", "nas", DAY, 3);
    let policy = map.backup_policies.get_mut("daily").expect("it was added").make_mut();
    policy.all_vms_except = None;
    policy.tags = ["prod".into()].into();

    let now = UnixSeconds(100 * DAY);
    let tagged = |tag: &str| {
        let mut map = map.clone();
        let labels = LabelChange { add_tags: vec![tag.into()], ..LabelChange::default() };
        let change = VmChange { labels: labels.into(), now, ..VmChange::default() }.into();
        must_apply(&mut map, Command::Vm(VmCommand::Change { vm, change }));
        map
    };

    let prod = tagged("prod");
    let test = tagged("test");
    let overdue =
        Vec::from_iter(prod.backup_plans(Subject::Vm(vm)).map(|plan| plan.is_overdue(right(now.0))));
    assert_eq!(overdue, [false]);

    // Gaining the tag puts the target's backups under retention, so they must be counted. Losing it ends the protection.
    let mut used = [test.clone(), prod.clone()];
    used.iter_mut()
        .for_each(|map| map.backup_targets.get_mut("nas").expect("a target").make_mut().is_used = true);
    assert_eq!(holdfast_director::backup_losses::targets_to_count(&used[0], &used[1]), ["nas"].into());

    let said = holdfast_director::backup_losses::describe(&prod, &test, &Default::default()).join(" ");
    assert!(
        said.contains("Policy daily will no longer back up") && said.contains("No other policy"),
        "{said}"
    );
}

/// Two VMs go to the recycle bin, and only web has a backup, in the target nas. `has_backup_after` applies a command,
/// restores web, and tells whether that backup is still its last one.
#[test]
fn a_vm_returns_from_the_bin_with_its_last_backup_unless_that_is_gone() {
    let mut map = start();
    let subject = Subject::Vm(VmId(1));
    let id = "0123456789abcdef";
    vms(&mut map, &["web", "scratch"], 100);
    for target in ["nas", "other"] {
        map.backup_targets.entry(target.into()).or_default();
    }

    let backup = StoredBackup { target: "nas".into(), id: id.into(), ..StoredBackup::default() }.into();
    must_apply(&mut map, Command::Backup(BackupCommand::Stored { subject, backup, plans: Vec::new() }));

    for vm in [VmId(1), VmId(2)] {
        map.vms.get_mut(&vm).expect("a VM").make_mut().labels.make_mut().tags.insert("prod".into());
        must_apply(&mut map, Command::Bin(BinCommand::Add { subject: Subject::Vm(vm), now: UnixSeconds(0) }));
    }

    let places = ["nas", "other"].map(|target| map.backup_targets[target].deleted_vms.len());
    assert_eq!(places, [1, 0], "a target remembers only the VMs that it can bring back");

    let has_backup_after = |command| {
        let entry = *map.bin.keys().next().expect("an entry");
        let mut map = map.clone();
        must_apply(&mut map, Command::Backup(command));
        must_apply(&mut map, Command::Bin(BinCommand::Restore { entry, name: "web".into(), identity: None }));
        map.last_backups("nas").any(|(of, last)| of == subject && last.id == id)
    };

    assert!(has_backup_after(BackupCommand::RemoveTarget { name: "other".into() }));
    assert!(!has_backup_after(BackupCommand::RemoveTarget { name: "nas".into() }));
    assert!(!has_backup_after(BackupCommand::Forget { backup: id.into() }));
    let backups = BackupKey::of(id).into_iter().collect();
    assert!(!has_backup_after(BackupCommand::Release { target: "nas".into(), backups }));
}

/// Returns a map with the VM `web`, the volume `demo` and the template `gold`, and a daily policy for everything.
fn with_policy_for_all() -> (ClusterMap, Subject) {
    let mut map = finished();
    add_policy(&mut map, "daily", "nas", DAY, 1);
    let policy = map.backup_policies.get_mut("daily").expect("it was added").make_mut();
    policy.all_vms_except = Some([].into());
    policy.subjects.clear();

    let template = Subject::Image(map.images["gold"].volume);
    (map, template)
}

#[test]
fn a_policy_for_everything_covers_each_volume_once() {
    let (map, template) = with_policy_for_all();
    let covered = |change: &dyn Fn(&mut ClusterMap)| {
        let mut map = map.clone();
        change(&mut map);
        let subjects = Vec::from_iter(map.all_backup_plans().map(|(subject, _)| subject));
        assert!(subjects.iter().all(|subject| map.backup_plans(*subject).count() == 1));
        Vec::from_iter(
            subjects.into_iter().map(|subject| map.name_of(subject).unwrap_or_default().to_owned()),
        )
    };
    assert_eq!(covered(&|_| {}), ["demo", "gold", "web"]);
    assert_eq!(covered(&|map| map.format = Format::V0_2), ["web"]);

    let attach = |map: &mut ClusterMap| {
        let disk = AddedDisk { volume: Some(map.volumes_of(DEMO)[0]), ..AddedDisk::default() }.into();
        must_apply(map, Command::Vm(VmCommand::AddDisk { vm: VmId(1), disk }));
    };
    assert_eq!(covered(&attach), ["gold", "web"], "the backup of the VM has the volume");

    for (subject, rest) in [(DEMO, ["gold", "web"]), (template, ["demo", "web"])] {
        let except = |map: &mut ClusterMap| {
            map.backup_policies.get_mut("daily").expect("it exists").make_mut().excepted_data.insert(subject);
            assert!(map.is_excepted_from_backups(subject));
        };
        assert_eq!(covered(&except), rest);
        assert_eq!(
            covered(&|map| must_apply(map, Command::Bin(BinCommand::Add { subject, now: CLOCK }))),
            rest
        );
    }
}

#[test]
fn retention_keeps_the_last_backup_of_a_template_and_all_of_a_deleted_one() {
    let (mut map, subject) = with_policy_for_all();
    let backups = Vec::from_iter([0, 1, 2].map(|day| (day, right(day * DAY), vec!["daily".to_owned()])));
    map.uptime = Uptime(1000 * DAY);
    assert_eq!(map.expired_backups(subject, "nas", backups.clone()), [0, 1]);

    must_apply(&mut map, Command::Bin(BinCommand::Add { subject, now: CLOCK }));
    assert!(map.expired_backups(subject, "nas", backups).is_empty());
}

#[test]
fn the_backups_of_images_and_the_exceptions_wait_for_the_upgrade() {
    let (_, subject) = with_policy_for_all();
    let set = |policy: BackupPolicy| {
        Command::Backup(BackupCommand::SetPolicy { name: "p".into(), policy: policy.into(), is_new: true })
    };
    for command in [
        set(BackupPolicy { subjects: [subject].into(), ..BackupPolicy::default() }),
        set(BackupPolicy { excepted_data: [DEMO].into(), ..BackupPolicy::default() }),
        Command::Bin(BinCommand::Add { subject, now: CLOCK }),
        Command::Backup(BackupCommand::Begin {
            job: BackupJob { target: "nas".into(), work: BackupWork::Store { subject, is_scheduled: false } },
            task: NewTask::default().into(),
            now: CLOCK,
        }),
    ] {
        assert!(command.is_allowed_in(Format::V0_3) && !command.is_allowed_in(Format::V0_2), "{command:?}");
    }
}

#[test]
fn the_volumes_that_an_upgrade_adds_to_a_policy_wait_for_its_next_run() {
    let (mut map, template) = with_policy_for_all();
    map.format = Format::V0_2;
    let backup = StoredBackup { target: "nas".into(), created: right(DAY), ..StoredBackup::default() }.into();
    let stored = BackupCommand::Stored { subject: Subject::Vm(VmId(1)), backup, plans: vec!["daily".into()] };
    must_apply(&mut map, Command::Backup(stored));

    must_apply(&mut map, Command::RaiseFormat { to: Format::V0_3 });
    for subject in [DEMO, template] {
        let plan = map.backup_plans(subject).next().expect("the policy covers it");
        assert_eq!(plan.due(right(DAY + HOUR)), UnixSeconds(2 * DAY));
    }
}
