//! Tests for deletions that wait for a guest.

use super::migration::{moving, switch};
use super::vms::{NOW, end, new_vm, run_of, start};
use super::*;

const VM: VmId = VmId(1);

fn delete_vm(is_permanent: bool) -> Command {
    Command::Vm(VmCommand::StopAndDelete { vm: VM, deletion: Deletion { requested: NOW, is_permanent } })
}

fn delete_disk(volume: u64) -> Command {
    Command::Vm(VmCommand::DetachAndDelete { vm: VM, volume: VolumeId(volume), now: NOW })
}

pub(super) fn want(wanted: DesiredState) -> Command {
    Command::Vm(VmCommand::SetDesiredState { vm: VM, wanted, now: NOW })
}

fn exit(process: ProcessId) -> Command {
    end(process, VmExitKind::Stopped, NOW.0)
}

/// Returns a map in which the VM runs. Its disks a, b and c are the volumes 1, 2 and 3.
pub(super) fn running() -> (ClusterMap, ProcessId) {
    let mut map = cluster(3);
    ok(&mut map, new_vm("web", &["a", "b", "c"], false));
    ok(&mut map, start(1, None, 1));
    let process = run_of(&map).process;
    (map, process)
}

#[test]
fn a_deletion_takes_effect_when_the_guest_lets_go_unless_it_was_withdrawn() {
    let (before, process) = running();
    let released =
        Command::Vm(VmCommand::DeviceGone { vm: VM, device: VmDevice::Disk(VolumeId(2)), process });

    // Each case has the commands, the number of disks that the VM keeps, and the entries of the bin.
    let cases: [(Vec<Command>, Option<usize>, &[&str]); 12] = [
        (vec![delete_vm(false)], Some(3), &[]),
        (vec![delete_vm(false), exit(process)], None, &["web"]),
        (vec![delete_vm(true), exit(process)], None, &[]),
        (vec![exit(process), delete_vm(false)], None, &["web"]),
        (vec![delete_vm(true), want(DesiredState::Running), exit(process)], Some(3), &[]),
        (vec![delete_vm(false), want(DesiredState::ShutDown), exit(process)], None, &["web"]),
        (vec![delete_disk(2)], Some(3), &[]),
        (vec![delete_disk(2), delete_disk(3), released.clone()], Some(2), &["b"]),
        (vec![exit(process), delete_disk(2)], Some(2), &["b"]),
        (vec![delete_disk(2), start(1, Some(process), 2)], Some(2), &["b"]),
        (vec![delete_disk(2), super::devices::remove(2), released], Some(2), &[]),
        (vec![delete_disk(2), delete_disk(3), delete_vm(false), exit(process)], None, &["b", "c", "web"]),
    ];

    for (commands, disks, binned) in cases {
        let mut map = before.clone();
        for command in &commands {
            ok(&mut map, command.clone());
        }

        assert_eq!(map.vms.get(&VM).map(|vm| vm.spec.disks.len()), disks, "{commands:?}");
        assert_eq!(Vec::from_iter(map.bin.values().map(|entry| entry.name.as_str())), binned, "{commands:?}");
        assert!(map.bin.values().flat_map(|entry| &entry.vm).all(|vm| vm.deletion.is_none()));
    }
}

#[test]
fn a_device_that_is_kept_is_as_before_whatever_the_guest_does_later() {
    let (mut before, process) = running();
    let mac = [2; 6];
    let interface = Interface { mac, network: USER_NETWORK.into(), ..Interface::default() }.into();
    ok(&mut before, Command::Vm(VmCommand::AddInterface { vm: VM, interface }));
    let disk = VmDevice::Disk(VolumeId(2));
    let adapter = VmDevice::Interface(mac);
    let remove = |device| Command::Vm(VmCommand::RemoveDevice { vm: VM, device });

    for (device, removal) in [(disk, delete_disk(2)), (disk, remove(disk)), (adapter, remove(adapter))] {
        let keep = Command::Vm(VmCommand::KeepDevice { vm: VM, device });
        let released = Command::Vm(VmCommand::DeviceGone { vm: VM, device, process });
        assert!(!keep.is_allowed_in(Format::FIRST));
        let mut map = before.clone();
        ok(&mut map, removal);

        let mut too_late = map.clone();
        ok(&mut too_late, released.clone());
        assert!(refused(&mut too_late, keep.clone()).contains("virtual machine web has no"));

        ok(&mut map, keep);
        ok(&mut map, released);
        assert_eq!((&map.vms, &map.writers), (&before.vms, &before.writers));
        ok(&mut map, exit(process));
        assert!(map.vms[&VM].has_device(device) && map.bin.is_empty());
    }
}

#[test]
fn the_maps_show_which_waiting_deletions_have_finished() {
    let (running, process) = running();
    let disk = Subject::Volume(VolumeId(2));

    // Each case has the requests, the command that follows, and the deletions that it finishes.
    let cases = [
        (vec![delete_vm(false)], exit(process), vec![Subject::Vm(VM)]),
        (vec![delete_disk(2), delete_vm(true)], exit(process), vec![disk, Subject::Vm(VM)]),
        (vec![delete_disk(2)], start(1, Some(process), 2), vec![disk]),
        (vec![delete_disk(2)], delete_vm(false), vec![]),
        (vec![delete_disk(2)], super::devices::remove(2), vec![]),
        (vec![delete_vm(false)], want(DesiredState::Running), vec![]),
        (vec![exit(process)], delete_vm(false), vec![]),
    ];

    for (requests, command, finished) in cases {
        let mut before = running.clone();
        for request in requests {
            ok(&mut before, request);
        }

        let mut map = before.clone();
        ok(&mut map, command.clone());
        assert_eq!(map.deletions_finished_since(&before), finished, "{command:?}");
    }
}

#[test]
fn the_deletion_of_a_migrating_vm_waits_for_its_source_too() {
    let (mut map, source, target) = moving();
    ok(&mut map, switch(target.process));
    ok(&mut map, delete_vm(true));

    ok(&mut map, exit(target.process));
    assert_eq!(map.vms[&VM].wanted_of_process(), DesiredState::Stopped);
    ok(&mut map, exit(source.process));
    assert!(map.vms.is_empty() && map.volumes.is_empty());
}

#[test]
fn no_deletion_continues_after_a_recovery() {
    let (mut map, process) = running();
    ok(&mut map, delete_disk(2));
    ok(&mut map, delete_vm(true));

    recover(&mut map, &[HostId(3)].into());
    ok(&mut map, exit(process));
    assert!(map.vms.contains_key(&VM) && map.bin.is_empty());
}

#[test]
fn a_vm_that_loses_its_last_own_disk_is_not_deleted_permanently() {
    for detach in [delete_disk(3), super::devices::remove(3)] {
        let (mut map, process) = running();
        for disk in &mut map.vms.get_mut(&VM).unwrap().make_mut().spec.make_mut().disks[..2] {
            disk.make_mut().outlives_vm = true;
        }

        ok(&mut map, delete_vm(false));
        ok(&mut map, detach);
        assert!(!map.vms[&VM].keeps_own_disk());
        ok(&mut map, exit(process));
        assert_eq!(map.vms.get(&VM).map(|vm| vm.deletion), Some(None));
    }
}

#[test]
fn the_bin_records_the_time_of_the_exit() {
    let (mut map, process) = running();
    for command in [delete_disk(2), delete_vm(false), end(process, VmExitKind::Stopped, 9000)] {
        ok(&mut map, command);
    }
    assert_eq!(Vec::from_iter(map.bin.values().map(|entry| entry.deleted.0)), [9000, 9000]);
}
