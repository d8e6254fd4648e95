//! Tests for changes to a VM's hardware.

use super::vms::{NOW, end, new_vm, run_of, start};
use super::*;

fn vm(map: &ClusterMap) -> &Vm {
    &map.vms[&VmId(1)]
}

pub(super) fn add(name: &str) -> Command {
    let new =
        NewDisk { name: name.into(), size: 1 << 30, copies: 1, pool: "default".into(), ..NewDisk::default() };
    Command::Vm(VmCommand::AddDisk {
        vm: VmId(1),
        disk: AddedDisk { new, created: NOW, ..AddedDisk::default() }.into(),
    })
}

pub(super) fn attach(volume: u64) -> Command {
    let volume = Some(VolumeId(volume));
    Command::Vm(VmCommand::AddDisk { vm: VmId(1), disk: AddedDisk { volume, ..AddedDisk::default() }.into() })
}

pub(super) fn remove(volume: u64) -> Command {
    Command::Vm(VmCommand::RemoveDevice { vm: VmId(1), device: VmDevice::Disk(VolumeId(volume)) })
}

fn change(change: VmChange) -> Command {
    Command::Vm(VmCommand::Change { vm: VmId(1), change: change.into() })
}

fn set(settings: VmSettingsPatch) -> Command {
    change(settings.into())
}

/// Returns the volume ID and the slot of each of the VM's disks.
fn disks(map: &ClusterMap) -> Vec<(u64, u8)> {
    vm(map).spec.disks.iter().map(|disk| (disk.volume.0, disk.slot)).collect()
}

/// The disks a, b and c are the volumes 1, 2 and 3. `disks` lists each volume with its slot, its place on the guest's bus.
/// A removed disk stays until the VM's own process reports it gone, or exits.
#[test]
fn attaching_and_detaching_disks_of_a_running_vm_moves_no_other_disk() {
    let mut map = cluster(3);
    ok(&mut map, new_vm("web", &["a", "b"], false));
    ok(&mut map, start(1, None, 1));
    let process = run_of(&map).process;
    assert_eq!(ok(&mut map, add("c")), CommandResult::Volume(VolumeId(3)));
    assert_eq!(map.writers[&VolumeId(3)].process, Some(process), "nobody else may write to it");
    assert_eq!(disks(&map), [(1, 0), (2, 1), (3, 2)]);

    ok(&mut map, remove(2));
    assert_eq!(disks(&map).len(), 3, "the guest has not let it go");
    assert!(
        refused(&mut map, Command::Volume(VolumeCommand::Delete { volume: VolumeId(2) }))
            .contains("is the disk of")
    );

    let gone = |process| {
        Command::Vm(VmCommand::DeviceGone { vm: VmId(1), device: VmDevice::Disk(VolumeId(2)), process })
    };
    ok(&mut map, gone(ProcessId(process.0 + 1)));
    assert_eq!(disks(&map).len(), 3, "that process does not have it");
    ok(&mut map, gone(process));
    assert_eq!(disks(&map), [(1, 0), (3, 2)]);
    assert_eq!(map.writers[&VolumeId(2)].process, None, "the volume is no longer reserved");

    ok(&mut map, attach(2));
    assert_eq!(disks(&map), [(1, 0), (3, 2), (2, 1)]);
    assert!(refused(&mut map, attach(2)).contains("is the disk of virtual machine web"));

    // A disk that the guest has not released is detached when the process exits.
    ok(&mut map, remove(3));
    ok(&mut map, end(process, VmExitKind::Crashed, 1010));
    assert_eq!(disks(&map), [(1, 0), (2, 1)]);

    ok(&mut map, remove(1));
    assert_eq!(disks(&map), [(2, 1)], "a stopped VM releases the disk at once");
    assert_eq!(refused(&mut map, remove(2)), "a virtual machine has 1 to 16 disks, not 0");
    assert_eq!(refused(&mut map, remove(1)), "virtual machine web has no disk a");
}

#[test]
fn interfaces_are_added_and_removed_by_mac_address() {
    let mut map = cluster(2);
    ok(&mut map, new_vm("web", &["a"], false));
    let add = |mac, network: &str| {
        Command::Vm(VmCommand::AddInterface {
            vm: VmId(1),
            interface: Interface { mac: [mac; 6], network: network.into(), ..Interface::default() }.into(),
        })
    };
    let remove =
        |mac| Command::Vm(VmCommand::RemoveDevice { vm: VmId(1), device: VmDevice::Interface([mac; 6]) });
    assert_eq!(refused(&mut map, add(1, "lan")), "there is no network named 'lan'");
    (1..=3).for_each(|mac| drop(ok(&mut map, add(mac, USER_NETWORK))));
    assert!(refused(&mut map, add(2, USER_NETWORK)).contains("'02:02:02:02:02:02' already"));
    ok(&mut map, remove(1));
    assert_eq!(refused(&mut map, remove(1)), "virtual machine web has no interface 01:01:01:01:01:01");
    ok(&mut map, add(4, USER_NETWORK));
    let places: Vec<_> = vm(&map).spec.interfaces.iter().map(|its| (its.mac[0], its.slot)).collect();
    assert_eq!(places, [(2, 1), (3, 2), (4, 0)]);
}

#[test]
fn a_ninth_interface_needs_the_new_format_and_a_stopped_vm() {
    let interface = |mac| Interface { mac: [mac; 6], network: USER_NETWORK.into(), ..Interface::default() };
    let add = |mac| Command::Vm(VmCommand::AddInterface { vm: VmId(1), interface: interface(mac).into() });
    let create = |count| {
        let Command::Vm(VmCommand::Create(mut new)) = new_vm("web", &["a"], false) else { unreachable!() };
        new.make_mut().spec.make_mut().interfaces = (0..count).map(|mac| interface(mac).into()).collect();
        Command::Vm(VmCommand::Create(new))
    };
    assert_eq!([8, 9].map(|count| create(count).format()), [Format::FIRST, Format::V0_2]);

    let mut map = cluster(2);
    map.format = Format::FIRST;
    ok(&mut map, create(8));
    assert!(refused(&mut map, add(8)).contains("0 to 8 network interfaces"));

    map.format = Format::V0_2;
    let mut running = map.clone();
    ok(&mut running, start(1, None, 1));
    assert!(refused(&mut running, add(8)).contains("ninth or tenth slot"));
    (8..10).for_each(|mac| drop(ok(&mut map, add(mac))));
    assert!(refused(&mut map, add(10)).contains("0 to 10 network interfaces"));
}

#[test]
fn each_interface_of_a_new_vm_gets_its_own_slot() {
    for (given, assigned) in [([0, 0, 0], [0, 1, 2]), ([3, 0, 5], [3, 0, 5]), ([0, 0, 1], [0, 2, 1])] {
        let mut map = cluster(2);
        let Command::Vm(VmCommand::Create(mut new)) = new_vm("web", &["a"], false) else { unreachable!() };
        let interface =
            |slot| Interface { slot, network: USER_NETWORK.into(), ..Interface::default() }.into();
        new.make_mut().spec.make_mut().interfaces = given.map(interface).into();
        ok(&mut map, Command::Vm(VmCommand::Create(new)));
        assert_eq!(Vec::from_iter(vm(&map).spec.interfaces.iter().map(|its| its.slot)), assigned);
    }
}

#[test]
fn cpu_and_memory_changes_take_effect_at_the_next_start() {
    let mut map = cluster(2);
    ok(&mut map, new_vm("web", &["a"], false));

    let memory = |mib: u64| set(VmSettingsPatch { memory: Some(mib << 20), ..Default::default() });
    ok(&mut map, memory(512));
    assert_eq!(
        (vm(&map).spec.settings.memory_mib(), &vm(&map).pending_config),
        (512, &None),
        "it does not run"
    );

    // Start VM 1 on host 1. The priority now changes at once, but the CPUs and the memory do not.
    ok(&mut map, start(1, None, 1));
    ok(&mut map, memory(1024));
    ok(&mut map, set(VmSettingsPatch { cpus: Some(2), priority: Some(3), ..Default::default() }));
    assert_eq!((vm(&map).spec.settings.memory_mib(), vm(&map).settings_at_start().memory_mib()), (512, 1024));
    assert_eq!(vm(&map).spec.settings.priority, 3);

    // Restart the VM on host 2, as after a host failure. The CPUs change, but the added memory stays pending.
    let first = run_of(&map).process;
    ok(&mut map, start(1, Some(first), 2));
    let spec = &vm(&map).spec;
    assert_eq!((spec.settings.cpus, spec.settings.memory_mib()), (2, 512));
    assert_eq!(vm(&map).settings_at_start().memory_mib(), 1024);

    ok(&mut map, memory(512));
    assert_eq!(vm(&map).pending_config, None, "the VM already has this much memory");

    let no_image = set(VmSettingsPatch { cdroms: Some(vec!["cd".into()]), ..Default::default() });
    assert_eq!(refused(&mut map, no_image), "there is no image named 'cd'");
}

#[test]
fn a_volume_that_existed_before_it_was_attached_outlives_the_vm() {
    let mut map = cluster(3);
    let name = "archive".into();
    let pool = "default".into();
    ok(
        &mut map,
        Command::Volume(VolumeCommand::Create { name, size: 1 << 30, copies: 1, pool, created: NOW }),
    );
    ok(&mut map, new_vm("web", &["web"], false));
    ok(&mut map, attach(1));
    ok(&mut map, add("web-2"));
    ok(&mut map, Command::Vm(VmCommand::Delete { vm: VmId(1) }));
    assert_eq!(map.volumes.keys().collect::<Vec<_>>(), [&VolumeId(1)]);
    assert_eq!(map.writers[&VolumeId(1)].process, None, "any client may write to it");
}

#[test]
fn an_attached_volume_outlives_a_restored_vm_too() {
    let mut map = cluster(3);
    let Command::Vm(VmCommand::Create(mut new)) = new_vm("web", &["web", "archive"], false) else {
        unreachable!()
    };
    new.make_mut().outliving_slots.insert(1);
    ok(&mut map, Command::Vm(VmCommand::Create(new)));
    ok(&mut map, Command::Vm(VmCommand::Delete { vm: VmId(1) }));
    assert_eq!(map.volumes.values().map(|volume| &volume.name).collect::<Vec<_>>(), ["archive"]);
}

/// A running VM switches to UEFI, and its second disk (volume 2) becomes a SATA disk that boots first. `disks` lists each
/// volume with its slot on the guest's bus. Volume 3 is created for the UEFI variables.
#[test]
fn bus_and_firmware_change_at_the_next_start() {
    let mut map = cluster(2);
    ok(&mut map, new_vm("web", &["a", "b"], false));
    ok(&mut map, start(1, None, 1));

    let disk = VmDiskChange {
        volume: VolumeId(2),
        bus: Some(DiskBus::Sata),
        boot_first: true,
        ..Default::default()
    };
    let variables = NewDisk {
        name: "web-uefi".into(),
        size: 1 << 20,
        copies: 1,
        pool: "default".into(),
        ..NewDisk::default()
    };
    let uefi = |is_on| VmSettingsPatch { uefi: Some(is_on), ..Default::default() };
    ok(
        &mut map,
        change(VmChange {
            disk: Some(disk.into()),
            uefi_variables: Some(variables.into()),
            ..uefi(true).into()
        }),
    );

    let hardware = |map: &ClusterMap| (vm(map).spec.disks[0].bus, vm(map).spec.settings.uefi);
    assert_eq!(hardware(&map), (DiskBus::Virtio, false));

    let process = run_of(&map).process;
    ok(&mut map, end(process, VmExitKind::Stopped, 1010));
    assert_eq!(hardware(&map), (DiskBus::Sata, true));
    assert_eq!(disks(&map), [(2, 1), (1, 0)], "the boot order moves no disk to another slot");

    ok(&mut map, set(uefi(false)));
    ok(&mut map, set(uefi(true)));
    assert_eq!(vm(&map).spec.uefi_variables, Some(VolumeId(3)), "the variables are kept");
}

#[test]
fn an_ejected_cdrom_stays_exported_until_the_host_has_released_it() {
    let mut map = cluster(2);
    ok(&mut map, new_vm("web", &["a", "cd"], false));
    ok(&mut map, remove(2));
    map.images
        .insert("cd".into(), Image { name: "cd".into(), volume: VolumeId(2), ..Image::default() }.into());
    ok(&mut map, start(1, None, 1));
    let process = run_of(&map).process;
    for cdroms in [vec!["cd".into()], Vec::new()] {
        ok(&mut map, set(VmSettingsPatch { cdroms: Some(cdroms), ..Default::default() }));
        assert_eq!((map.exports_for(process).volumes.len(), &vm(&map).pending_config), (2, &None));
    }
    ok(
        &mut map,
        Command::Vm(VmCommand::DeviceGone {
            vm: VmId(1),
            device: VmDevice::EjectedCdrom(VolumeId(2)),
            process,
        }),
    );
    assert_eq!(map.exports_for(process).volumes.len(), 1);
}

#[test]
fn no_change_leaves_a_first_disk_that_the_firmware_cannot_read() {
    let mut map = cluster(2);
    ok(&mut map, new_vm("web", &["a", "b"], false));
    let web = map.vms.get_mut(&VmId(1)).unwrap().make_mut();
    web.settings_mut().uefi = true;
    web.spec.make_mut().uefi_variables = Some(VolumeId(9));
    let disk = |volume, bus, boot_first| {
        let disk = VmDiskChange { volume: VolumeId(volume), bus, boot_first, ..Default::default() };
        change(VmChange { disk: Some(disk.into()), ..Default::default() })
    };
    let uefi = |is_on| set(VmSettingsPatch { uefi: Some(is_on), ..Default::default() });
    ok(&mut map, disk(2, Some(DiskBus::Pvscsi), false));
    for command in [disk(1, Some(DiskBus::LsiSas), false), disk(2, None, true), remove(1)] {
        assert!(refused(&mut map, command).contains("UEFI has no driver"));
    }
    ok(&mut map, uefi(false));
    ok(&mut map, disk(2, None, true));
    assert!(refused(&mut map, uefi(true)).contains("UEFI has no driver"));
}

#[test]
fn a_new_boot_disk_is_pending_until_the_process_ends_or_the_change_is_taken_back() {
    let mut map = cluster(2);
    map.format = holdfast_cluster::Format::V0_3;
    ok(&mut map, new_vm("web", &["a", "b", "c"], false));
    let boot_from = |map: &mut ClusterMap, volume| {
        let disk = VmDiskChange { volume: VolumeId(volume), boot_first: true, ..Default::default() };
        ok(map, change(VmChange { disk: Some(disk.into()), ..Default::default() }));
        vm(map).booted_disk.map(|id| id.0)
    };
    assert_eq!(boot_from(&mut map, 2), None);

    ok(&mut map, start(1, None, 1));
    assert_eq!([1, 3, 2, 3].map(|volume| boot_from(&mut map, volume)), [Some(2), Some(2), None, Some(2)]);
    let process = vm(&map).run.unwrap().process;
    ok(&mut map, end(process, VmExitKind::Stopped, 1010));
    assert_eq!(vm(&map).booted_disk, None);
}
