//! Tests for the commands on VMs, their disks, images and tasks.

use super::deletion::{running, want};
use super::*;
use holdfast_alarm::{AlarmChange, Mute};

pub(super) const NOW: UnixSeconds = UnixSeconds(1000);

fn disk(name: &str) -> NewDisk {
    NewDisk { name: name.into(), size: 1 << 30, copies: 2, pool: "default".into(), ..NewDisk::default() }
}

pub(super) fn new_vm(name: &str, disks: &[&str], has_task: bool) -> Command {
    let task = NewTask {
        description: format!("make {name}"),
        host: HostId(1),
        run: ProcessIncarnation(1),
        ..NewTask::default()
    };
    let new = NewVm {
        name: name.into(),
        uuid: name.len() as u128,
        spec: VmSpec::sized(1, 256).into(),
        disks: disks.iter().map(|name| disk(name).into()).collect(),
        wanted: DesiredState::Running,
        task: has_task.then(|| task.into()),
        created: NOW,
        ..NewVm::default()
    };
    Command::Vm(VmCommand::Create(new.into()))
}

pub(super) fn start(vm: u64, expect: Option<ProcessId>, host: u16) -> Command {
    Command::Vm(VmCommand::Start { vm: VmId(vm), expect, host: HostId(host), now: NOW })
}

pub(super) fn run_of(map: &ClusterMap) -> VmRun {
    map.vms[&VmId(1)].run.expect("it has a process")
}

pub(super) fn end(process: ProcessId, ending: VmExitKind, at: u64) -> Command {
    let ended = VmExit { ending, host: HostId(1), at: UnixSeconds(at), ..VmExit::default() };
    Command::Vm(VmCommand::Ended { vm: VmId(1), process, ended: ended.into() })
}

#[test]
fn a_vm_is_made_with_its_disks_or_not_at_all() {
    let mut map = cluster(3);
    assert_eq!(ok(&mut map, new_vm("web", &["web", "data"], false)), CommandResult::Vm(VmId(1)));
    assert_eq!(map.volumes.len(), 2);
    assert!(refused(&mut map, new_vm("mail", &["mail", "no name"], true)).contains("no name"));
    assert_eq!((map.volumes.len(), map.tasks.len()), (2, 0));
    let again = refused(&mut map, Command::Volume(VolumeCommand::Delete { volume: VolumeId(1) }));
    assert_eq!(again, "volume 'web' is the disk of virtual machine web");
    ok(&mut map, Command::Vm(VmCommand::Delete { vm: VmId(1) }));
    assert!(map.volumes.is_empty() && map.vms.is_empty());
}

#[test]
fn a_boot_after_a_failure_is_remembered_although_its_first_start_is_refused() {
    use holdfast_cluster::Format;
    for format in [Format::FIRST, Format::V0_2] {
        let mut map = cluster(3);
        map.format = format;
        ok(&mut map, new_vm("web", &["web"], false));
        ok(&mut map, start(1, None, 1));
        assert!(map.recent_boots.is_empty());

        for ending in [VmExitKind::Lost, VmExitKind::Refused] {
            let process = run_of(&map).process;
            ok(&mut map, end(process, ending, NOW.0));
            ok(&mut map, start(1, None, 1));
            let number = map.recent_boots.get("web").map(|boot| boot.number);
            assert_eq!(number, (format == Format::V0_2).then_some(1), "{ending:?} in {format}");
        }

        ok(&mut map, Command::CountUptime { to: holdfast_types::Uptime(3600) });
        assert!(map.recent_boots.is_empty());
    }
}

#[test]
fn a_new_vm_process_gets_all_disks_under_a_new_generation() {
    let mut map = cluster(3);
    ok(&mut map, new_vm("web", &["web", "data"], false));
    ok(&mut map, start(1, None, 1));
    let first = run_of(&map);
    assert!(refused(&mut map, start(1, None, 2)).contains("restarted or migrated"));

    ok(&mut map, start(1, Some(first.process), 2));
    let second = run_of(&map);
    assert!(second.process > first.process && second.generation > first.generation);
    let writer = VolumeWriter {
        generation: second.generation,
        process: Some(second.process),
        next: None,
        since: second.generation,
    };
    assert_eq!(map.writers.values().map(|w| **w).collect::<Vec<_>>(), [writer, writer]);

    // Reports about the superseded first process are ignored.
    let before = map.version;
    ok(&mut map, end(first.process, VmExitKind::Crashed, 1010));
    assert_eq!((map.version, run_of(&map)), (before, second));

    ok(&mut map, end(second.process, VmExitKind::ShutDown, 1010));
    let vm = &map.vms[&VmId(1)];
    assert_eq!((vm.run, vm.wanted), (None, DesiredState::Stopped), "a shutdown from inside is respected");
    assert!(map.writers.values().all(|w| w.process.is_none() && w.generation > second.generation));
}

#[test]
fn crashes_that_follow_each_other_are_counted() {
    let mut map = cluster(2);
    ok(&mut map, new_vm("web", &["web"], false));
    let crash = |map: &mut ClusterMap, at| {
        ok(map, start(1, None, 1));
        let process = run_of(map).process;
        ok(map, end(process, VmExitKind::Crashed, at));
        map.vms[&VmId(1)].ended.as_ref().map(|ended| ended.crashes)
    };
    assert_eq!([1001, 1002, 1000 + CRASH_RESET_SECONDS].map(|at| crash(&mut map, at)), [1, 2, 1].map(Some));
}

/// Task 1 creates the VM and task 2 the image, and both fail. Task 3 creates the image again and succeeds, after which
/// nobody may write to its volume.
#[test]
fn a_failed_task_deletes_its_unfinished_vm_or_image() {
    let mut map = cluster(3);
    ok(&mut map, new_vm("web", &["web"], true));
    assert!(
        refused(&mut map, start(1, None, 1)).contains("restarted or migrated"),
        "its disk is not there yet"
    );

    let image = NewImage {
        name: "tiny".into(),
        disk: disk("image-tiny").into(),
        created: NOW,
        ..NewImage::default()
    };
    let image = || Command::Image(ImageCommand::Create(image.clone().into()));
    assert_eq!(ok(&mut map, image()), CommandResult::Task(TaskId(2)));
    assert_eq!(
        refused(&mut map, Command::Image(ImageCommand::Delete { name: "tiny".into() })),
        "image tiny is still being created"
    );

    for task in [TaskId(1), TaskId(2)] {
        ok(&mut map, Command::Task(TaskCommand::End { task, error: Some("no room".into()), now: NOW }));
    }
    assert!(map.vms.is_empty() && map.images.is_empty() && map.volumes.is_empty());
    assert_eq!(map.tasks[&TaskId(1)].error.as_deref(), Some("no room"));

    ok(&mut map, image());
    ok(&mut map, Command::Task(TaskCommand::End { task: TaskId(3), error: None, now: NOW }));
    let sealed = map.writers.values().next().and_then(|writer| writer.process);
    assert_eq!(sealed, Some(ProcessId::NOBODY), "a finished image is read-only");

    ok(&mut map, Command::Image(ImageCommand::Delete { name: "tiny".into() }));
    assert!(map.volumes.is_empty());
}

#[test]
fn a_start_while_the_guest_shuts_down_is_a_start_and_expires_only_in_the_first_format() {
    let mut map = cluster(3);
    ok(&mut map, new_vm("web", &["web"], false));
    let want =
        |wanted, now| Command::Vm(VmCommand::SetDesiredState { vm: VmId(1), wanted, now: UnixSeconds(now) });
    for (format, ended_at, wanted) in [
        (Format::KNOWN, 5000, DesiredState::Running),
        (Format::FIRST, 2010, DesiredState::Running),
        (Format::FIRST, 5000, DesiredState::Stopped),
    ] {
        map.format = format;
        ok(&mut map, start(1, None, 1));
        ok(&mut map, want(DesiredState::ShutDown, 2000));
        ok(&mut map, want(DesiredState::Running, 2001));
        let process = run_of(&map).process;
        ok(&mut map, end(process, VmExitKind::ShutDown, ended_at));
        assert_eq!(map.vms[&VmId(1)].wanted, wanted);
    }
}

#[test]
fn the_task_that_fills_a_disk_is_its_only_writer_until_it_ends() {
    let mut map = cluster(3);
    ok(&mut map, new_vm("web", &["web"], true));
    let filling = *map.writers[&VolumeId(1)];
    assert!(filling.process.is_some_and(|process| process != ProcessId::NOBODY));
    ok(&mut map, Command::Task(TaskCommand::End { task: TaskId(1), error: None, now: NOW }));
    let filled = *map.writers[&VolumeId(1)];
    assert!(filled.process.is_none() && filled.generation > filling.generation);
    ok(&mut map, start(1, None, 1));
    assert_ne!(Some(run_of(&map).process), filling.process);
}

#[test]
fn a_restart_waits_for_a_slow_guest_and_yields_to_any_later_request() {
    use DesiredState::{Running, ShutDown, Stopped};
    for (format, later, outcome) in [
        (Format::KNOWN, None, Running),
        (Format::KNOWN, Some(Running), Running),
        (Format::KNOWN, Some(ShutDown), Stopped),
        (Format::FIRST, Some(Running), Stopped),
    ] {
        let mut map = cluster(3);
        map.format = format;
        let vm = VmId(1);
        ok(&mut map, new_vm("web", &["web"], false));
        ok(&mut map, start(1, None, 1));
        ok(&mut map, Command::Vm(VmCommand::Restart { vm }));
        if let Some(wanted) = later {
            ok(&mut map, Command::Vm(VmCommand::SetDesiredState { vm, wanted, now: NOW }));
        }
        assert_eq!(map.vms[&vm].wanted_of_process(), later.unwrap_or(ShutDown));
        let process = run_of(&map).process;
        ok(&mut map, end(process, VmExitKind::ShutDown, 9000));
        // A VM without a process ignores the request.
        ok(&mut map, Command::Vm(VmCommand::Restart { vm }));
        assert_eq!(map.vms[&vm].wanted_of_process(), outcome);
    }
}

#[test]
fn a_request_to_power_off_does_not_pass_to_the_next_guest() {
    for is_failover in [false, true] {
        let mut map = cluster(3);
        ok(&mut map, new_vm("web", &["web"], false));
        ok(&mut map, start(1, None, 1));
        let first = run_of(&map).process;
        let asked = Command::Shutdown(ShutdownCommand::Asked { processes: [first].into(), now: NOW });
        ok(&mut map, asked.clone());

        if !is_failover {
            ok(&mut map, end(first, VmExitKind::ShutDown, 9000));
        }
        ok(&mut map, start(1, is_failover.then_some(first), 2));
        ok(&mut map, asked);

        let second = run_of(&map).process;
        ok(&mut map, end(second, VmExitKind::ShutDown, NOW.0));
        assert_eq!(map.vms[&VmId(1)].wanted, DesiredState::Stopped);
    }
}

#[test]
fn a_failover_completes_a_restart() {
    let mut map = cluster(3);
    let vm = VmId(1);
    ok(&mut map, new_vm("web", &["web"], false));
    ok(&mut map, start(1, None, 1));
    ok(&mut map, Command::Vm(VmCommand::Restart { vm }));
    let process = run_of(&map).process;
    ok(&mut map, start(1, Some(process), 2));
    assert_eq!(map.vms[&vm].wanted_of_process(), DesiredState::Running);
}

/// The VM db is renamed to db-2. Its volumes db and db-2 follow, as do the alarm mutes for all three. The volume dbase and
/// a host named db only resemble the name, and stay.
#[test]
fn a_rename_takes_along_the_volumes_that_are_named_after_the_vm() {
    let mut map = cluster(3);
    ok(&mut map, new_vm("db", &["db", "db-2", "dbase"], true));
    ok(&mut map, new_vm("web", &["web"], false));

    let rename = |name: &str| {
        let change = VmChange { name: Some(name.into()), ..VmChange::default() }.into();
        Command::Vm(VmCommand::Change { vm: VmId(1), change })
    };

    // The rename is refused while task 1 creates the VM, and if another VM has the name.
    assert!(refused(&mut map, rename("db-2")).contains("task 1"));
    ok(&mut map, Command::Task(TaskCommand::End { task: TaskId(1), error: None, now: NOW }));
    assert!(refused(&mut map, rename("web")).contains("web"));

    let muted = [
        (ObjectType::Vm, "db"),
        (ObjectType::Volume, "db"),
        (ObjectType::Volume, "db-2"),
        (ObjectType::Host, "db"),
    ];
    for (kind, name) in muted {
        let subject = Some(holdfast_alarm::Subject::new(kind, name));
        let mute =
            Mute { id: 0, code: None, subject, until: NOW, reason: String::new(), actor: String::new() };
        assert_eq!(map.alarms.get_or_insert_default().make_mut().apply(AlarmChange::Mute(mute)), Ok(true));
    }

    ok(&mut map, rename("db-2"));
    let mutes = map.alarms.iter().flat_map(|alarms| alarms.mutes.values());
    let muted = Vec::from_iter(mutes.filter_map(|mute| Some(mute.subject.clone()?.id)));
    assert_eq!(muted, ["db-2", "db-2", "db-2-2", "db"]);
    let names = Vec::from_iter(map.volumes.values().map(|volume| volume.name.as_str()));
    assert_eq!(names, ["db-2", "db-2-2", "dbase", "web"]);
}

#[test]
fn the_start_of_a_vm_that_was_switched_off_is_no_unplanned_boot() {
    use DesiredState::{Running, ShutDown, Stopped};
    for (before, after, is_unplanned) in
        [(Running, Running, true), (ShutDown, Running, false), (Running, Stopped, false)]
    {
        let (mut map, process) = running();
        map.format = Format::V0_2;
        let lost = end(process, VmExitKind::Lost, NOW.0);
        for command in [want(before), lost, want(after), want(Running), start(1, None, 1)] {
            apply(&mut map, command).unwrap();
        }
        assert_eq!(map.recent_boots.contains_key("web"), is_unplanned, "{before:?}, {after:?}");
    }
}

#[test]
fn a_mark_from_before_an_upgrade_keeps_its_time_limit() {
    use DesiredState::{Running, ShutDown, Stopped};
    for (seconds, outcome) in [(60, Running), (9000, Stopped)] {
        let (mut map, process) = running();
        map.format = Format::FIRST;
        for command in [want(ShutDown), want(Running), Command::RaiseFormat { to: Format::V0_2 }] {
            ok(&mut map, command);
        }

        ok(&mut map, end(process, VmExitKind::ShutDown, NOW.0 + seconds));
        assert_eq!(map.vms[&VmId(1)].wanted, outcome);
    }
}
