//! Tests for the disks of a VM's snapshots, and for the names of a VM's volumes.

use super::clones::take;
use super::devices::{add, attach, remove};
use super::vms::{NOW, end, new_vm, run_of, start};
use super::*;

const WEB: Subject = Subject::Vm(VmId(1));

fn listed(map: &ClusterMap, subject: Subject) -> Vec<(String, Vec<u64>)> {
    let all = map.snapshots_of(subject).into_iter();
    all.map(|(snapshot, ids)| (snapshot.name.clone(), ids.iter().map(|id| id.volume.0).collect())).collect()
}

fn roll_back(snapshots: &[SnapshotId]) -> Command {
    let task = NewTask::default().into();
    Command::Snapshot(SnapshotCommand::Rollback {
        subject: WEB,
        snapshots: snapshots.to_vec(),
        task,
        now: NOW,
    })
}

fn cancel(map: &mut ClusterMap) {
    let task = TaskId(map.last_task);
    ok(map, Command::Task(TaskCommand::End { task, error: Some("cancelled".into()), now: NOW }));
}

/// Returns a map with a VM, and a snapshot that lacks the VM's second disk.
fn with_later_disk() -> (ClusterMap, Vec<SnapshotId>) {
    let mut map = cluster(3);
    ok(&mut map, new_vm("web", &["a"], false));
    let old = take(&mut map, WEB, "old", SnapshotKind::Manual);
    ok(&mut map, add("later"));
    (map, old)
}

#[test]
fn a_rollback_that_ends_before_its_claim_leaves_no_snapshot_on_any_disk() {
    let (mut map, old) = with_later_disk();
    ok(&mut map, roll_back(&old));
    take(&mut map, WEB, "before", SnapshotKind::Rollback);
    assert_eq!(listed(&map, WEB), [("old".into(), vec![1]), ("before".into(), vec![1, 2])]);
    cancel(&mut map);
    assert_eq!(listed(&map, WEB), [("old".into(), vec![1])]);
}

#[test]
fn a_rollback_must_include_each_disk_whose_rollback_was_interrupted() {
    let (mut map, old) = with_later_disk();
    let both = take(&mut map, WEB, "both", SnapshotKind::Manual);
    ok(&mut map, roll_back(&both));
    let task = TaskId(map.last_task);
    ok(&mut map, Command::Task(TaskCommand::ClaimSpace { task, need: SpaceNeed::default() }));
    cancel(&mut map);
    assert!(refused(&mut map, roll_back(&old)).contains("of volume later was interrupted"));
    ok(&mut map, roll_back(&both));
}

#[test]
fn a_disk_is_left_out_of_a_rollback_as_soon_as_its_detaching_is_requested() {
    let (mut map, _) = with_later_disk();
    let both = take(&mut map, WEB, "both", SnapshotKind::Manual);
    let mut stopped = map.clone();
    ok(&mut map, start(1, None, 1));
    assert_eq!(map.left_out(WEB, &both), []);
    ok(&mut map, remove(2));
    assert_eq!(map.left_out(WEB, &both), [LeftOut::Detached(VolumeId(2))]);

    ok(&mut stopped, remove(2));
    assert!(refused(&mut stopped, roll_back(&both)).contains("web has no disk later"));
}

fn stop_and_roll_back(snapshots: &[SnapshotId]) -> Command {
    let task = NewTask::default().into();
    Command::Snapshot(SnapshotCommand::StopAndRollBack {
        vm: VmId(1),
        snapshots: snapshots.to_vec(),
        task,
        now: NOW,
    })
}

fn move_to(host: u16) -> Command {
    Command::Snapshot(SnapshotCommand::MoveRollback { task: TaskId(1), host: HostId(host) })
}

fn writer(map: &ClusterMap) -> Option<ProcessId> {
    map.writers[&VolumeId(1)].process
}

#[test]
fn one_command_stops_a_vm_rolls_it_back_and_lets_it_start_again() {
    let (mut map, old) = with_later_disk();
    ok(&mut map, start(1, None, 1));
    let guest = run_of(&map).process;
    refused(&mut map, stop_and_roll_back(&[SnapshotId { number: SnapshotNumber(9), ..old[0] }]));

    ok(&mut map, stop_and_roll_back(&old));
    ok(&mut map, move_to(2));
    assert_eq!(map.vms[&VmId(1)].wanted_of_process(), DesiredState::Stopped);
    assert_eq!(writer(&map), Some(guest));
    refused(&mut map, stop_and_roll_back(&old));
    refused(&mut map, start(1, Some(guest), 2));

    let mut cancelled = map.clone();
    cancel(&mut cancelled);
    assert_eq!(writer(&cancelled), Some(guest));
    ok(&mut cancelled, end(guest, VmExitKind::Stopped, NOW.0));
    ok(&mut cancelled, start(1, None, 1));

    // The guest happens to power off by itself before its host stops it.
    ok(&mut map, end(guest, VmExitKind::ShutDown, 9000));
    assert!(writer(&map).is_some_and(|task| task != guest));
    refused(&mut map, start(1, None, 1));
    ok(&mut map, Command::Task(TaskCommand::End { task: TaskId(1), error: None, now: NOW }));
    ok(&mut map, start(1, None, 1));
}

#[test]
fn a_recovery_stops_a_restore_in_place() {
    for format in [Format::FIRST, Format::KNOWN] {
        let (mut map, _) = with_later_disk();
        map.format = format;
        let target =
            BackupCommand::AddTarget { name: "nas".into(), target: Default::default(), last_sequence: 0 };
        ok(&mut map, Command::Backup(target));
        let restore = RestoreCommand::InPlace {
            target: "nas".into(),
            backup: "b1".into(),
            subject: WEB,
            volumes: vec![(VolumeId(1), 0)],
            buses: Vec::new(),
            accept_loss: false,
            task: NewTask::default().into(),
            now: NOW,
        };
        ok(&mut map, Command::Backup(BackupCommand::Restoring(restore)));
        assert!(map.restore_state(TaskId(1)).unwrap().may_move());

        recover(&mut map, &[HostId(3)].into());
        assert!(!map.restore_state(TaskId(1)).unwrap().may_move());
        assert!(map.rollbacks[&VolumeId(1)].has_begun);
    }
}

#[test]
fn after_a_recovery_no_task_overwrites_or_deletes_the_volumes_that_it_was_filling() {
    let restore = |new| {
        Command::Backup(BackupCommand::Restore {
            target: "nas".into(),
            backup: "b1".into(),
            new,
            accept_loss: false,
            task: NewTask::default().into(),
            now: NOW,
        })
    };
    let Command::Vm(VmCommand::Create(vm)) = new_vm("web", &["a"], false) else { unreachable!() };
    let creations = [
        new_vm("web", &["a"], true),
        restore(Restored::Volume(vm.disks[0].clone(), 0)),
        restore(Restored::Vm(vm, vec![Some(0)], None, Vec::new())),
    ];

    for creation in creations {
        let mut map = cluster(3);
        let target =
            BackupCommand::AddTarget { name: "nas".into(), target: Default::default(), last_sequence: 0 };
        ok(&mut map, Command::Backup(target));
        ok(&mut map, creation);
        let vms = map.vms.len();

        recover(&mut map, &[HostId(3)].into());
        assert!(!map.restore_state(TaskId(1)).is_some_and(|state| state.may_move()));
        ok(
            &mut map,
            Command::Task(TaskCommand::End { task: TaskId(1), error: Some("lost".into()), now: NOW }),
        );
        assert_eq!((map.vms.len(), map.volumes.len()), (vms, 1));
        assert_eq!(writer(&map), Some(ProcessId::NOBODY));
        assert!(map.vms.values().all(|vm| map.rollback_of(vm).is_some()), "the VM does not start");

        let snapshot = NewSnapshot {
            subject: Subject::Volume(VolumeId(1)),
            name: "now".into(),
            description: None,
            kind: SnapshotKind::Manual,
            now: NOW,
        };
        let error = refused(&mut map, Command::Snapshot(SnapshotCommand::Begin(snapshot.into())));
        assert!(error.contains("creation of volume"), "{error}");
    }
}

#[test]
fn after_a_recovery_a_rollback_counts_as_half_done() {
    let fail = Command::Task(TaskCommand::End { task: TaskId(1), error: Some("lost".into()), now: NOW });

    // The log ends before the claim.
    let (mut map, old) = with_later_disk();
    ok(&mut map, roll_back(&old));
    take(&mut map, WEB, "before", SnapshotKind::Rollback);
    recover(&mut map, &[HostId(3)].into());
    ok(&mut map, fail.clone());
    assert_eq!(writer(&map), Some(ProcessId::NOBODY));
    assert_eq!(listed(&map, WEB).len(), 2, "the former content is kept");

    // The log ends before the guest's exit.
    let (mut map, old) = with_later_disk();
    ok(&mut map, start(1, None, 1));
    let guest = run_of(&map).process;
    ok(&mut map, stop_and_roll_back(&old));
    recover(&mut map, &[HostId(3)].into());
    ok(&mut map, fail);
    ok(&mut map, end(guest, VmExitKind::Stopped, NOW.0));
    assert_eq!(writer(&map), Some(ProcessId::NOBODY));
}

#[test]
fn a_moved_rollback_fences_its_worker_and_keeps_only_its_own_finished_snapshot() {
    let (mut map, old) = with_later_disk();
    let begin = |map: &mut ClusterMap, name: &str| {
        let new = NewSnapshot {
            subject: WEB,
            name: name.into(),
            description: None,
            kind: SnapshotKind::Rollback,
            now: NOW,
        };
        ok(map, Command::Snapshot(SnapshotCommand::Begin(new.into())));
        map.unfinished_rollback_snapshots(WEB)
    };

    let snapshots = begin(&mut map, "foreign");
    ok(&mut map, roll_back(&old));
    ok(&mut map, Command::Snapshot(SnapshotCommand::Finish { subject: WEB, snapshots, was_frozen: false }));
    begin(&mut map, "half");
    ok(&mut map, move_to(2));

    let kept = take(&mut map, WEB, "before", SnapshotKind::Rollback);
    let former = writer(&map);
    ok(&mut map, move_to(3));
    assert!(writer(&map) > former);
    assert_eq!(map.rollbacks[&VolumeId(1)].kept, Some(kept[0].number));
}

fn disk_names(map: &ClusterMap, vm: &str) -> Vec<String> {
    let volumes = map.vm_named(vm).expect("the VM exists").spec.volumes();
    volumes.map(|volume| map.volumes[&volume].name.clone()).collect()
}

#[test]
fn a_snapshot_keeps_its_disks_and_their_slots_when_all_disks_are_replaced() {
    let mut map = cluster(3);
    ok(&mut map, new_vm("web", &["a", "b"], false));
    let ids = take(&mut map, WEB, "good", SnapshotKind::Manual);
    for command in [add("c"), remove(1), remove(2)] {
        ok(&mut map, command);
    }
    assert_eq!(listed(&map, WEB), [("good".into(), vec![1, 2])]);

    let again = NewSnapshot {
        subject: WEB,
        name: "good".into(),
        description: None,
        kind: SnapshotKind::Manual,
        now: NOW,
    };
    assert!(refused(&mut map, Command::Snapshot(SnapshotCommand::Begin(again.into()))).contains("web@good"));
    assert_eq!(map.left_out(WEB, &ids), [1, 2].map(|volume| LeftOut::Detached(VolumeId(volume))));

    ok(&mut map, attach(2));
    assert_eq!(listed(&map, WEB), [("good".into(), vec![1, 2])]);
    assert_eq!(map.snapshot(ids[1]).and_then(|part| part.attachment).map(|disk| disk.slot), Some(1));

    ok(&mut map, Command::Volume(VolumeCommand::Delete { volume: VolumeId(1) }));
    assert_eq!(listed(&map, WEB), [("good".into(), vec![2])]);
    assert_eq!(map.left_out(WEB, &ids[1..]), [LeftOut::Deleted(VolumeId(1))]);
}

#[test]
fn a_disk_does_not_bring_its_snapshots_to_another_vm_and_they_still_expire() {
    let mut map = cluster(3);
    ok(&mut map, new_vm("web", &["a", "b"], false));
    ok(&mut map, new_vm("mail", &["c"], false));
    let retention = Retention { last: 1, ..Retention::default() };
    let schedule = Schedule { every_seconds: 3600, retention, ..Schedule::default() };
    map.snapshot_schedules.insert(WEB, schedule.into());
    take(&mut map, WEB, "first", SnapshotKind::Scheduled);
    ok(&mut map, remove(2));
    let disk = AddedDisk { volume: Some(VolumeId(2)), ..AddedDisk::default() }.into();
    ok(&mut map, Command::Vm(VmCommand::AddDisk { vm: VmId(2), disk }));
    ok(&mut map, Command::Vm(VmCommand::RemoveDevice { vm: VmId(2), device: VmDevice::Disk(VolumeId(3)) }));
    assert_eq!(listed(&map, Subject::Vm(VmId(2))), []);
    take(&mut map, WEB, "second", SnapshotKind::Scheduled);
    assert_eq!(listed(&map, Subject::Volume(VolumeId(2))), []);
}

#[test]
fn derived_names_that_are_taken_or_too_long_get_a_fallback() {
    let mut map = cluster(3);
    for name in ["db", "db-2", "db-2-alt"] {
        ok(&mut map, create(name, 1 << 20, 1));
    }
    ok(&mut map, new_vm("db", &["db", "db-2", "db-uefi"], false));
    assert_eq!(disk_names(&map, "db"), ["db-alt", "db-2-alt2", "db-uefi"]);
    assert_eq!(map.next_disk_name("db"), "db-3");

    let stem = "a".repeat(57);
    let long = format!("{}-abcde", "a".repeat(57));
    ok(&mut map, new_vm(&long, &[&long, &format!("{long}-2"), &format!("{long}-seed")], false));
    assert_eq!(disk_names(&map, &long), [long.clone(), format!("{stem}-abc-2"), format!("{stem}-seed")]);
    assert_eq!(map.next_disk_name(&long), format!("{stem}-abc-3"));
    let image = format!("image-{long}");
    assert_eq!(map.free_volume_name(&image, &image), format!("image-{stem}"));
}

#[test]
fn a_vm_returns_from_the_bin_although_the_name_of_a_disk_was_taken() {
    let mut map = cluster(3);
    ok(&mut map, new_vm("db", &["db", "db-2"], false));
    ok(&mut map, Command::Bin(BinCommand::Add { subject: WEB, now: NOW }));
    let entry = map.version;
    ok(&mut map, create("db-2", 1 << 20, 1));
    ok(&mut map, Command::Bin(BinCommand::Restore { entry, name: "db".into(), identity: None }));
    assert_eq!(disk_names(&map, "db"), ["db", "db-2-alt"]);
}

#[test]
fn the_generation_id_changes_once_a_rollback_may_write() {
    let (mut map, old) = with_later_disk();
    let id = |map: &ClusterMap| map.vms[&VmId(1)].generation_id;
    let first = id(&map);
    ok(&mut map, roll_back(&old));
    cancel(&mut map);
    let mut started = map.clone();
    ok(&mut started, start(1, None, 1));
    assert_eq!(id(&started), first);
    ok(&mut map, roll_back(&old));
    let task = TaskId(map.last_task);
    ok(&mut map, Command::Task(TaskCommand::ClaimSpace { task, need: SpaceNeed::default() }));
    assert_ne!(id(&map), first);
}

#[test]
fn a_rollback_restores_the_firmware_and_the_bus() {
    let (mut map, old) = with_later_disk();
    let vm = map.vms.get_mut(&VmId(1)).unwrap().make_mut();
    vm.settings_mut().uefi = true;
    vm.spec.make_mut().disks[0].make_mut().bus = DiskBus::Sata;
    ok(&mut map, roll_back(&old));
    let task = TaskId(map.last_task);
    ok(&mut map, Command::Task(TaskCommand::ClaimSpace { task, need: SpaceNeed::default() }));
    ok(&mut map, Command::Task(TaskCommand::End { task, error: None, now: NOW }));
    let spec = &map.vms[&VmId(1)].spec;
    assert_eq!((spec.settings.uefi, spec.disks[0].bus), (false, DiskBus::Virtio));
}
