//! Tests for the live migration commands.

use super::vms::{NOW, end, new_vm, run_of, start};
use super::*;

fn begin(expect: ProcessId, host: u16) -> Command {
    let task = NewTask {
        description: "move web".into(),
        host: HostId(1),
        run: ProcessIncarnation(1),
        ..NewTask::default()
    };
    Command::Vm(VmCommand::Migrate { vm: VmId(1), expect, host: HostId(host), task: task.into(), now: NOW })
}

pub(super) fn switch(process: ProcessId) -> Command {
    Command::Vm(VmCommand::Switch { vm: VmId(1), process })
}

fn loaded(process: ProcessId) -> Command {
    Command::Vm(VmCommand::Loaded { vm: VmId(1), process, now: NOW })
}

/// Starts migrating a VM from host 1 to host 2. Returns the map, the source and the target.
pub(super) fn moving() -> (ClusterMap, VmRun, Migration) {
    let mut map = cluster(3);
    ok(&mut map, new_vm("web", &["web", "data"], false));
    ok(&mut map, start(1, None, 1));
    let source = run_of(&map);
    assert_eq!(ok(&mut map, begin(source.process, 2)), CommandResult::Task(TaskId(1)));
    let target = map.vms[&VmId(1)].migration.expect("it moves");
    (map, source, target)
}

/// Returns the process that owns the disks, and the migration target that may already read them.
fn disks(map: &ClusterMap) -> (Option<ProcessId>, Option<ProcessId>) {
    let mut writers = map.writers.values().map(|w| **w);
    let first = writers.next().expect("it has disks");
    assert!(writers.all(|w| w == first), "all disks of a machine belong to one process");
    (first.process, first.next)
}

fn error_of(map: &ClusterMap) -> &str {
    let task = &map.tasks[&TaskId(1)];
    assert!(task.ended.is_some());
    task.error.as_deref().unwrap_or_default()
}

#[test]
fn exactly_one_process_holds_the_disks_at_each_step_of_a_migration() {
    let (mut map, source, target) = moving();
    assert_eq!(disks(&map), (Some(source.process), Some(target.process)));
    assert_eq!(refused(&mut map, begin(source.process, 3)), "virtual machine web is already migrating");
    assert!(
        refused(&mut map, loaded(target.process)).contains("restarted or migrated"),
        "it has no disks yet"
    );
    ok(&mut map, switch(target.process));
    assert_eq!(disks(&map), (Some(target.process), None));
    let run = run_of(&map);
    assert!(run.generation > source.generation && run.loading_memory && run.host == HostId(2));
    let version = map.version;
    ok(&mut map, switch(target.process));
    assert_eq!(map.version, version, "a repeat changes nothing");
    ok(&mut map, loaded(target.process));
    let vm = &map.vms[&VmId(1)];
    assert_eq!((vm.migration, vm.run), (None, Some(VmRun { loading_memory: false, ..run })));
    assert_eq!(error_of(&map), "");
    // The migration is complete, so the exit of the source process must not affect the VM (rule W5).
    ok(&mut map, end(source.process, VmExitKind::Stopped, 1010));
    assert_eq!(run_of(&map).process, target.process);
}

#[test]
fn a_target_that_ends_before_it_has_the_memory_gives_the_disks_back() {
    let (mut map, source, target) = moving();
    ok(&mut map, switch(target.process));
    let lent = run_of(&map).generation;
    ok(&mut map, end(target.process, VmExitKind::Crashed, 1010));
    let run = run_of(&map);
    assert_eq!((run.process, run.host, run.loading_memory), (source.process, source.host, false));
    assert!(run.generation > lent, "W4");
    assert_eq!(disks(&map), (Some(source.process), None));
    assert!(error_of(&map).starts_with("QEMU on n2 exited before the memory transfer finished"));
    assert_eq!(map.vms[&VmId(1)].migration_failed, Some(UnixSeconds(1010)));
}

#[test]
fn after_the_source_ends_the_vm_depends_on_the_migration_target() {
    let (mut map, source, target) = moving();
    ok(&mut map, switch(target.process));
    ok(&mut map, end(source.process, VmExitKind::Crashed, 1010));
    assert_eq!(run_of(&map).process, target.process);
    let mut other = map.clone();
    ok(&mut map, loaded(target.process));
    assert_eq!((run_of(&map).loading_memory, error_of(&map)), (false, ""));
    ok(&mut other, end(target.process, VmExitKind::Crashed, 1010));
    assert_eq!(other.vms[&VmId(1)].run, None, "it is started anew from its disks");
    assert_eq!(error_of(&other), "the machine has ended");
}

#[test]
fn a_migration_aborted_before_the_switch_leaves_the_vm_on_the_source() {
    let cancel = |target: Migration| {
        Command::Task(TaskCommand::End { task: target.task, error: Some("cancelled".into()), now: NOW })
    };
    let target_ends = |target: Migration| end(target.process, VmExitKind::Refused, 1010);
    for end_move in [&cancel as &dyn Fn(Migration) -> Command, &target_ends] {
        let (mut map, source, target) = moving();
        ok(&mut map, end_move(target));
        assert_eq!((run_of(&map), map.vms[&VmId(1)].migration), (source, None));
        assert_eq!(disks(&map), (Some(source.process), None));
        assert_ne!(error_of(&map), "");
        assert!(refused(&mut map, switch(target.process)).contains("restarted or migrated"));
    }
}

#[test]
fn a_migration_cannot_be_cancelled_after_the_switch() {
    let (mut map, _, target) = moving();
    ok(&mut map, switch(target.process));
    ok(
        &mut map,
        Command::Task(TaskCommand::End { task: target.task, error: Some("cancelled".into()), now: NOW }),
    );
    assert!(run_of(&map).loading_memory && map.vms[&VmId(1)].migration.is_some());
    ok(&mut map, loaded(target.process));
    assert_eq!(run_of(&map).process, target.process);
}

#[test]
fn stopping_or_restarting_a_vm_aborts_its_migration() {
    let (mut map, source, target) = moving();
    ok(&mut map, start(1, Some(source.process), 3));
    assert_eq!((run_of(&map).host, map.vms[&VmId(1)].migration), (HostId(3), None));
    assert_eq!(error_of(&map), "the machine was started anew meanwhile");
    let (mut map, _, _) = moving();
    ok(&mut map, switch(target.process));
    ok(
        &mut map,
        Command::Vm(VmCommand::SetDesiredState { vm: VmId(1), wanted: DesiredState::Stopped, now: NOW }),
    );
    ok(&mut map, end(target.process, VmExitKind::Stopped, 1010));
    assert_eq!(run_of(&map).process, source.process, "the VM runs until its source has exited too");
    ok(&mut map, end(source.process, VmExitKind::Stopped, 1010));
    assert_eq!(
        (map.vms[&VmId(1)].run, map.vms[&VmId(1)].migration),
        (None, None),
        "the source does not go on"
    );
}

#[test]
fn a_host_enters_and_leaves_maintenance() {
    let mut map = cluster(2);
    let maintain = |host, on| Command::Host(HostCommand::SetMaintenance { host: HostId(host), on, now: NOW });
    assert_eq!(refused(&mut map, maintain(7, true)), "there is no host 7");
    ok(&mut map, maintain(2, true));
    assert_eq!(map.in_maintenance().collect::<Vec<_>>(), [HostId(2)]);
    ok(&mut map, maintain(2, false));
    assert!(map.in_maintenance().next().is_none());
}
