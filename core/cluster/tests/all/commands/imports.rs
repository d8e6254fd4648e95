//! Tests the runs of an import: which of them leave an unfinished VM, and what the next one takes over.

use super::deletion::want;
use super::vms::{NOW, new_vm, start};
use super::*;

const VM: VmId = VmId(1);
const VOLUME: VolumeId = VolumeId(1);

/// The tasks of one run.
#[derive(Clone, Copy)]
struct Run {
    import: TaskId,
    copy: TaskId,
}

/// Begins an import, and returns its task and the command that creates a VM with two disks.
fn plan(map: &mut ClusterMap, run: ImportRun) -> (TaskId, Command) {
    let work = TaskWork::Import { request: 1, digest: 1 };
    ok(map, Command::Task(TaskCommand::Begin { task: NewTask::default().into(), work, now: NOW }));
    let import = TaskId(map.last_task);

    let Command::Vm(VmCommand::Create(mut new)) = new_vm("erp", &["erp", "erp-2"], true) else {
        unreachable!()
    };
    let record = new.make_mut();
    (0..).zip(&mut record.disks).for_each(|(slot, disk)| disk.make_mut().slot = Some(slot));
    record.wanted = DesiredState::Stopped;
    record.history = Some(import.0.into());
    record.imported_from = Some(ImportOrigin { task: Some(import), identity: 1, content: 1 });
    record.import_run = Some(run.into());
    (import, Command::Vm(VmCommand::Create(new)))
}

fn begin(map: &mut ClusterMap, run: ImportRun) -> Run {
    let (import, create) = plan(map, run);
    assert_eq!(ok(map, create), CommandResult::Vm(VM));
    Run { import, copy: TaskId(map.last_task) }
}

fn copied(run: Run, position: u64) -> Command {
    let checkpoint = Checkpoint { layers: vec![7], position };
    Command::Vm(VmCommand::Copied { task: run.copy, volume: VOLUME, checkpoint })
}

fn succeed(task: TaskId) -> Command {
    Command::Task(TaskCommand::End { task, error: None, now: NOW })
}

fn fail(task: TaskId, code: &str) -> Command {
    Command::Task(TaskCommand::failure(Format::V0_2, task, "no".into(), code, NOW))
}

/// Returns a map after a warm run that has filled the first volume, and the run that continues it.
fn after_warm_run() -> (ClusterMap, ImportRun) {
    let mut map = cluster(3);
    let run = begin(&mut map, ImportRun { is_warm: true, ..ImportRun::default() });
    ok(&mut map, copied(run, 1 << 30));
    ok(&mut map, succeed(run.copy));
    ok(&mut map, succeed(run.import));
    (map, ImportRun { is_warm: false, continues: Some((VM, run.copy)), kept: [(0, VOLUME)].into() })
}

/// Each case has the end of a run, and whether a first run then keeps its VM. A later run always does.
#[test]
fn only_a_cancellation_undoes_a_run_and_only_a_first_one() {
    type End = fn(Run) -> Command;
    let cases: [(End, bool); 6] = [
        (|run| fail(run.import, "host-lost"), true),
        (|run| fail(run.copy, "host-lost"), true),
        (|run| fail(run.copy, "no-space"), true),
        (|run| fail(run.copy, "disk-refused"), true),
        (|run| Command::Task(TaskCommand::Cancel { task: run.import, now: NOW }), false),
        (|run| Command::Task(TaskCommand::Cancel { task: run.copy, now: NOW }), false),
    ];
    for (number, (end, first_stays)) in cases.into_iter().enumerate() {
        let mut map = cluster(3);
        let run = begin(&mut map, ImportRun::default());
        let mut before_any_data = map.clone();
        ok(&mut before_any_data, end(run));
        assert!(before_any_data.vms.is_empty(), "case {number}");

        ok(&mut map, copied(run, 5));
        ok(&mut map, end(run));
        assert_eq!(map.vms.get(&VM).map(|vm| vm.paused_import().is_some()), first_stays.then_some(true));
        assert!(map.tasks[&run.copy].ended.is_some(), "case {number}");
        refused(&mut map, copied(run, 6));

        let (mut map, last) = after_warm_run();
        let run = begin(&mut map, last);
        ok(&mut map, end(run));
        assert!(map.vms[&VM].paused_import().is_some(), "case {number}");
        assert_eq!(map.checkpoint(VOLUME).position, 1 << 30, "case {number}");
    }
}

#[test]
fn an_unfinished_vm_starts_only_after_its_last_run() {
    let (mut map, last) = after_warm_run();
    assert!(refused(&mut map, want(DesiredState::Running)).contains("is unfinished"));
    refused(&mut map, start(1, None, 1));
    let resize = Command::Volume(VolumeCommand::Resize { volume: VOLUME, size: 2 << 30 });
    assert!(refused(&mut map, resize).contains("is unfinished"));
    let before = map.clone();

    let run = begin(&mut map, last);
    assert!(refused(&mut map, want(DesiredState::Running)).contains("still being created"));
    assert_eq!(Vec::from_iter(map.volumes.keys().map(|id| id.0)), [1, 3]);
    assert_eq!((map.vms[&VM].history, map.last_vm), (before.vms[&VM].history, 1));
    assert!(map.writers[&VOLUME].generation > before.writers[&VOLUME].generation);

    ok(&mut map, succeed(run.copy));
    assert_eq!((&map.vms[&VM].unfinished_import, map.writers[&VOLUME].process), (&None, None));
    ok(&mut map, want(DesiredState::Running));
    ok(&mut map, start(1, None, 1));
}

#[test]
fn a_late_checkpoint_does_not_undo_a_later_one() {
    let mut map = cluster(3);
    let run = begin(&mut map, ImportRun::default());
    ok(&mut map, copied(run, 9));
    ok(&mut map, copied(run, 5));
    assert_eq!(map.checkpoint(VOLUME).position, 9);
}

#[test]
fn a_run_takes_over_only_what_it_has_planned_with() {
    let (mut map, last) = after_warm_run();
    let (_, without_checkpoint) =
        plan(&mut map, ImportRun { kept: [(1, VolumeId(2))].into(), ..last.clone() });
    assert_eq!(super::run(&mut map, without_checkpoint), Err(CommandError::MapChanged));

    let (_, overtaken) = plan(&mut map, last.clone());
    let other = begin(&mut map, last);
    assert_eq!(super::run(&mut map, overtaken.clone()), Err(CommandError::MapChanged));
    ok(&mut map, fail(other.import, "host-lost"));
    assert_eq!(super::run(&mut map, overtaken), Err(CommandError::MapChanged));
}

#[test]
fn a_checkpoint_says_where_each_layer_continues() {
    let checkpoint = |position| Checkpoint { layers: vec![1, 2], position };
    assert_eq!([0, 1, 2].map(|layer| checkpoint(5).start_of(layer, 9)), [None, Some(5), Some(0)]);
    assert_eq!([0, 1, 2].map(|layer| checkpoint(9).start_of(layer, 9)), [None, None, Some(0)]);
    assert_eq!(Checkpoint::default().start_of(0, 9), Some(0));

    let chains: [&[u64]; 5] = [&[1, 2], &[1, 2, 3], &[1], &[1, 3], &[4, 2]];
    assert_eq!(chains.map(|layers| checkpoint(5).continues_in(layers)), [true, true, false, false, false]);
}
