//! Tests what an operator is told when a request meets a rule, or an earlier request that waits for a guest.

use crate::common::{CLOCK, must_apply};
use crate::rules::{Rig, only_on};
use holdfast_cluster::*;
use holdfast_director::vm_requests::{DiskAddition, add_disk};
use holdfast_director::{HostIndex, obstacles, outlook};
use holdfast_types::{HostId, VolumeId};

/// A change of the cluster, and a part of the text that it causes.
type Row = (fn(&mut Rig), Option<&'static str>);

#[track_caller]
fn assert_says(said: Option<String>, expected: Option<&str>) {
    match (&said, expected) {
        (Some(said), Some(part)) => assert!(said.contains(part), "expected {part}, found {said}"),
        _ => assert_eq!(said.as_deref(), expected),
    }
}

fn cluster(layout: &str) -> Rig {
    let mut rig = Rig::new(layout, "");
    rig.map.format = Format::V0_2;
    rig
}

fn restart(rig: &mut Rig) {
    let vm = rig.vm('a').id;
    must_apply(&mut rig.map, Command::Vm(VmCommand::Restart { vm }));
}

/// Gives the VM a second disk, and asks its guest to release it.
fn detach(rig: &mut Rig, is_foreign: bool, deletes: bool) -> VolumeId {
    let vm = rig.vm('a').id;
    let request = DiskAddition { size: Some(1 << 20), ..Default::default() };
    let disk = add_disk(&rig.map, rig.vm('a'), request, CLOCK).unwrap().into();
    must_apply(&mut rig.map, Command::Vm(VmCommand::AddDisk { vm, disk }));

    let record = rig.map.vms.get_mut(&vm).unwrap().make_mut();
    let disk = record.spec.make_mut().disks.last_mut().unwrap().make_mut();
    disk.outlives_vm = is_foreign;
    let volume = disk.volume;

    let command = match deletes {
        true => VmCommand::DetachAndDelete { vm, volume, now: CLOCK },
        false => VmCommand::RemoveDevice { vm, device: VmDevice::Disk(volume) },
    };
    must_apply(&mut rig.map, Command::Vm(command));
    volume
}

#[test]
fn a_rule_warns_of_the_waiting_restart_that_it_blocks() {
    for (is_strict, expected) in [(true, Some("a is restarting, and will stay off")), (false, None)] {
        let mut rig = cluster("a|b|");
        rig.maintain(3, true);
        restart(&mut rig);
        rig.try_rule(only_on(&[3]), "a", is_strict).unwrap();
        assert_says(outlook::restarts_blocked_under(&rig.map, "r0").pop(), expected);
    }
}

#[test]
fn a_waiting_restart_gets_a_warning_exactly_if_its_vm_stays_off() {
    let rows: [Row; 4] = [
        (|_| (), None),
        (|rig| rig.settings('a').high_availability = false, Some("n1, which is in maintenance")),
        (|rig| rig.try_rule(only_on(&[1]), "a", true).unwrap(), Some("n1: it is in maintenance")),
        (|rig| rig.resize('a', 800), Some("will stay off")),
    ];
    for (cause, expected) in rows {
        let mut rig = cluster("a|bcd|efg");
        restart(&mut rig);
        cause(&mut rig);
        rig.maintain(1, true);
        let blocked = outlook::restarts_blocked_by(&rig.map, &rig.map, Some(rig.vm('a').id));
        assert_says(blocked.into_values().next(), expected);

        rig.end('a', VmExitKind::ShutDown);
        assert_eq!(rig.run(10).contains('a'), expected.is_none());
    }
}

#[test]
fn the_maintenance_of_another_host_warns_of_a_restart_or_a_stop_that_needs_its_room() {
    fn stop_and_start(rig: &mut Rig) {
        rig.want('a', DesiredState::Stopped);
        rig.want('a', DesiredState::Running);
    }

    let rows: [Row; 2] = [(restart, Some("a is restarting")), (stop_and_start, Some("a is being stopped"))];
    for (request, expected) in rows {
        let mut rig = cluster("a||").rule(only_on(&[2]), "a", true);
        request(&mut rig);
        assert_says(outlook::blocked_restarts(&rig.map).into_values().next(), None);

        rig.maintain(2, true);
        assert_says(outlook::blocked_restarts(&rig.map).into_values().next(), expected);
    }
}

#[test]
fn a_strict_rule_does_not_hide_the_obstacle_on_the_allowed_host() {
    let rows: [Row; 4] = [
        (|_| (), None),
        (|rig| rig.maintain(1, true), Some("(n1: it is in maintenance)")),
        (|rig| rig.resize('a', 800), Some("MiB of memory free, but the VM needs 936)")),
        (
            |rig| rig.map.hosts.get_mut(&HostId(1)).unwrap().state = HostState::Down,
            Some("(n1: it does not answer)"),
        ),
    ];
    for (cause, expected) in rows {
        let mut rig = Rig::new("bcd||", "a").rule(only_on(&[1]), "a", true);
        cause(&mut rig);
        let reason = HostIndex::new(&rig.map).place(rig.vm('a'), CLOCK).err();
        assert_says(reason.map(|reason| reason.describe(&rig.map)), expected);
    }
}

#[test]
fn a_guest_that_was_asked_to_shut_down_holds_its_group_until_a_start_cancels_that() {
    let rows: [Row; 4] = [
        (|_| (), None),
        (|rig| rig.want('a', DesiredState::Stopped), None),
        (|rig| rig.want('a', DesiredState::ShutDown), Some("its shutdown is cancelled")),
        (restart, Some("its restart is cancelled")),
    ];
    for (request, expected) in rows {
        let mut rig = cluster("ab||").rule(RuleKind::Together, "ab", true);
        request(&mut rig);
        let refusal = |rig: &Rig| HostIndex::new(&rig.map).migration_target(rig.vm('b')).err();
        assert_says(refusal(&rig), expected.and(Some("with a, which cannot migrate")));
        assert_says(outlook::cancelled_by_start(rig.vm('a')), expected);

        rig.want('a', DesiredState::Running);
        assert_eq!(refusal(&rig), None);
    }
}

#[test]
fn the_deletion_of_a_vm_treats_a_leaving_disk_as_announced() {
    for (is_foreign, deletes) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut rig = cluster("a||");
        let volume = detach(&mut rig, is_foreign, deletes);
        let vm = rig.vm('a').clone();

        let deletion = Deletion { requested: CLOCK, is_permanent: false };
        must_apply(&mut rig.map, Command::Vm(VmCommand::StopAndDelete { vm: vm.id, deletion }));
        rig.end('a', VmExitKind::Stopped);

        let entry = rig.map.bin.values().find(|entry| entry.vm.is_some()).unwrap();
        assert_eq!(outlook::deleted_with(&vm), entry.volumes);
        assert_eq!(outlook::is_kept(&vm, &vm.spec.disks[1]), !rig.map.volumes[&volume].is_hidden());
    }
}

#[test]
fn the_advice_for_a_former_disk_begins_where_the_disk_is() {
    for (deletes, is_released, expected) in [
        (false, false, "or stop the VM, then run `holdfast vm disk add a --volume a-2`"),
        (true, false, "or stop the VM, then run `holdfast bin restore a-2`, then"),
        (false, true, "disk a-2 is detached: run `holdfast vm disk add"),
        (true, true, "disk a-2 is in the bin: run `holdfast bin restore"),
    ] {
        let mut rig = cluster("a||");
        let volume = detach(&mut rig, false, deletes);
        if is_released {
            rig.end('a', VmExitKind::ShutDown);
        }
        let disk = outlook::former_disk(&rig.map, rig.vm('a'), volume);
        assert_says(disk.map(|disk| format!("{}: {}", disk.state, disk.advice)), Some(expected));
    }
}

#[test]
fn a_restore_finds_a_former_disk_by_its_identity() {
    for (deletes, expected) in [(false, "run `holdfast vm disk add"), (true, "run `holdfast bin restore")] {
        let mut rig = cluster("a||");
        let volume = detach(&mut rig, false, deletes);
        rig.end('a', VmExitKind::ShutDown);

        let advice =
            |identity: &str| obstacles::missing_disk(&rig.map, rig.vm('a'), identity).map(|disk| disk.advice);
        assert_says(advice(&rig.map.disk_identity(None, volume)), Some(expected));
        assert_says(advice("another.1"), None);
    }
}

#[test]
fn a_refused_restart_names_the_state_of_the_vm() {
    let rows: [Row; 4] = [
        (|_| (), None),
        (|rig| rig.want('a', DesiredState::ShutDown), Some("a is shutting down")),
        (|rig| rig.want('a', DesiredState::Stopped), Some("a is being stopped")),
        (
            |rig| {
                rig.want('a', DesiredState::Stopped);
                rig.end('a', VmExitKind::Stopped);
            },
            Some("a is not running"),
        ),
    ];
    for (request, expected) in rows {
        let mut rig = cluster("a||");
        request(&mut rig);
        assert_says(obstacles::no_restart(rig.vm('a')).map(|why| why.state), expected);
    }
}

#[test]
fn only_a_running_vm_stands_in_the_way_of_overwriting_its_disks() {
    let mut rig = cluster("a||");
    let volume = rig.vm('a').spec.disks[0].volume;
    let subjects = [Subject::Vm(rig.vm('a').id), Subject::Volume(volume)];
    let is_used = |rig: &Rig| subjects.map(|subject| obstacles::running_user(&rig.map, subject).is_some());
    assert_eq!(is_used(&rig), [true; 2]);

    rig.end('a', VmExitKind::ShutDown);
    assert_eq!(is_used(&rig), [false; 2]);
}

#[test]
fn a_request_warns_once_of_the_restart_of_another_vm_whose_room_it_takes() {
    let warning = Some("a is restarting, and will stay off");
    for (layout, raise, expected) in
        [("a|bcde|fghi", 0, None), ("a|bcde|fghi", 1, warning), ("a|bcd|fghi", 1, None)]
    {
        let mut rig = Rig::new(layout, "z");
        rig.map.format = Format::V0_2;
        rig.want('z', DesiredState::Stopped);
        rig.resize('a', 1000);
        restart(&mut rig);

        let before = rig.map.clone();
        rig.settings('z').priority += raise;
        rig.want('z', DesiredState::Running);
        assert_says(outlook::restarts_blocked_by(&before, &rig.map, None).into_values().next(), expected);
        assert!(outlook::restarts_blocked_by(&rig.map, &rig.map, None).is_empty());

        rig.run(10);
        rig.end('a', VmExitKind::ShutDown);
        assert_eq!(rig.run(10).contains('a'), expected.is_none());
    }
}
