//! Tests for the preparation of an imported guest.

use super::clones::take;
use super::devices::add;
use super::vms::{NOW, end, new_vm, run_of, start};
use super::*;

const VM: VmId = VmId(1);
const IMPORT: TaskId = TaskId(1);
const PREPARATION: TaskId = TaskId(2);
const RETURN: TaskId = TaskId(3);

/// Returns a map with a running import, a VM on SATA, and its snapshot.
fn imported() -> (ClusterMap, Vec<SnapshotId>) {
    let mut map = cluster(3);
    let Command::Vm(VmCommand::Create(mut new)) = new_vm("web", &["a", "b"], false) else { unreachable!() };
    new.make_mut().disks.iter_mut().for_each(|disk| disk.make_mut().bus = DiskBus::Sata);
    ok(&mut map, Command::Vm(VmCommand::Create(new)));

    let work = TaskWork::Import { request: 1, digest: 1 };
    ok(&mut map, Command::Task(TaskCommand::Begin { task: NewTask::default().into(), work, now: NOW }));
    let snapshots = take(&mut map, Subject::Vm(VM), "copied", SnapshotKind::Manual);
    (map, snapshots)
}

fn prepare(snapshots: &[SnapshotId]) -> Command {
    let task = NewTask::default().into();
    let new = NewPreparation { vm: VM, import: IMPORT, snapshots: snapshots.to_vec(), task, now: NOW };
    Command::Task(TaskCommand::PrepareGuest(new.into()))
}

/// Works like [`imported`], but the tool may have written.
fn preparing() -> (ClusterMap, Vec<SnapshotId>) {
    let (mut map, snapshots) = imported();
    ok(&mut map, prepare(&snapshots));
    ok(&mut map, Command::Task(TaskCommand::ClaimSpace { task: PREPARATION, need: SpaceNeed::default() }));
    (map, snapshots)
}

fn succeed() -> Command {
    let model = InterfaceModel::Virtio;
    Command::Task(TaskCommand::GuestPrepared { task: PREPARATION, model, result: "{}".into(), now: NOW })
}

fn end_task(task: TaskId, error: Option<&str>) -> Command {
    Command::Task(TaskCommand::End { task, error: error.map(Into::into), now: NOW })
}

/// Returns true if the VM counts as prepared, and the bus of its last disk.
fn state(map: &ClusterMap) -> (bool, DiskBus) {
    (map.vms[&VM].prepared.is_some(), map.vms[&VM].spec.disks[1].bus)
}

#[test]
fn a_guest_is_held_until_it_is_prepared_and_a_rollback_undoes_that() {
    let (mut map, snapshots) = preparing();
    refused(&mut map, start(1, None, 1));
    refused(&mut map, Command::Snapshot(SnapshotCommand::Delete { snapshots: snapshots.clone() }));
    assert!(refused(&mut map, add("c")).contains("web is still being created"));

    ok(&mut map, succeed());
    assert_eq!(state(&map), (true, DiskBus::Virtio));
    ok(&mut map.clone(), start(1, None, 1));

    let later = take(&mut map, Subject::Vm(VM), "later", SnapshotKind::Manual);
    for (snapshots, expected) in [(later, (true, DiskBus::Virtio)), (snapshots, (false, DiskBus::Sata))] {
        let task = NewTask::default().into();
        let rollback = SnapshotCommand::Rollback { subject: Subject::Vm(VM), snapshots, task, now: NOW };
        ok(&mut map, Command::Snapshot(rollback));
        let task = TaskId(map.last_task);
        ok(&mut map, end_task(task, None));
        assert_eq!(state(&map), expected);
    }
}

#[test]
fn any_other_end_of_a_preparation_or_of_its_import_begins_a_rollback() {
    for ended in [PREPARATION, IMPORT] {
        let (mut map, snapshots) = preparing();
        let tool = map.writers[&VolumeId(1)].generation;
        ok(&mut map, end_task(ended, Some("lost")));
        ok(&mut map, succeed());

        let error = map.tasks[&PREPARATION].error.as_deref().unwrap();
        assert!(error.ends_with("; task 3 returns the disks to snapshot copied"), "{error}");
        let wanted = map.rollbacks_by(RETURN).map(|(volume, it)| SnapshotId { volume, number: it.snapshot });
        assert_eq!(Vec::from_iter(wanted), snapshots);
        assert!(map.writers[&VolumeId(1)].generation > tool && map.may_move_rollback(&map.tasks[&RETURN]));
        refused(&mut map, start(1, None, 1));

        ok(&mut map, end_task(RETURN, None));
        assert_eq!(state(&map), (false, DiskBus::Sata));
        ok(&mut map, start(1, None, 1));
    }
}

#[test]
fn no_rollback_follows_before_the_first_write_or_after_a_recovery() {
    let (mut early, snapshots) = imported();
    ok(&mut early, prepare(&snapshots));
    let (mut recovered, _) = preparing();
    recover(&mut recovered, &[HostId(3)].into());

    for (mut map, is_held) in [(early, false), (recovered, true)] {
        ok(&mut map, end_task(PREPARATION, Some("lost")));
        assert!(map.tasks.keys().eq(&[IMPORT, PREPARATION]));
        assert_eq!(map.rollback_of(&map.vms[&VM]).is_some(), is_held);
    }
}

#[test]
fn a_vm_that_has_run_or_grown_since_its_snapshot_is_not_prepared() {
    let (mut ran, snapshots) = imported();
    let mut grown = ran.clone();
    ok(&mut ran, start(1, None, 1));
    let process = run_of(&ran).process;
    ok(&mut ran, end(process, VmExitKind::Stopped, NOW.0));
    ok(&mut grown, add("c"));

    for mut map in [ran, grown] {
        assert!(refused(&mut map, prepare(&snapshots)).contains("in the meantime"));
    }
}
