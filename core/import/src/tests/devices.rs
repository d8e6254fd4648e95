//! The boot order, the models and the obstacles of single devices.

use super::*;
use holdfast_settings::BootDevice::{Cdrom, Disk, Network};

fn without(text: &str, labels: &[&str]) -> Plan {
    draft(text.as_bytes(), 0, Choices::default(), labels).unwrap()
}

fn obstacles(plan: &Plan) -> Vec<String> {
    plan.refusals.iter().map(|Refusal { what, hint, .. }| format!("{what}; {hint}")).collect()
}

#[test]
fn the_disk_follows_the_boot_devices_that_vmware_lists() {
    let vmx = |order: &str| format!("{VMX}bios.bootOrder = \"{order}\"");
    for (text, expected) in [
        (vmx("ethernet0,ethernet1"), &[Network, Disk][..]),
        (vmx("cdrom"), &[Cdrom, Disk]),
        (vmx("hdd,cdrom"), &[Disk, Cdrom]),
        (vmx("floppy"), &[]),
        (OVF.replace("<Name>Shop", "<v:BootOrderSection v:type='net'/><Name>Shop"), &[Network, Disk]),
        (XML.replace("<boot dev='hd'/>", ""), &[Cdrom]),
    ] {
        let vm = import(text);
        assert_eq!(vm.settings.boot.unwrap(), expected);
        assert_eq!(vm.differences.changed.concat().contains("boots from none"), expected == [Cdrom]);
    }
}

#[test]
fn a_draft_has_every_obstacle_and_the_rest_of_the_vm() {
    let text = VMX
        .replace("scsi-hardDisk", "scsi-passthru-rdm")
        .replace("LAN", "Other")
        .replace("SRV-DC01 (old)", "é");
    let vm = without(&format!("{text}scsi1.sharedBus = physical"), &[]);
    let expected = ["`without` scsi0:2", "scsi1:0 is shared", "no name", "`networks` Other=NETWORK"];
    assert_says(&obstacles(&vm), &expected);
    assert_eq!(vm.refusals.len(), expected.len());
    assert_eq!(Vec::from_iter(vm.disks.iter().map(|disk| &*disk.label)), ["scsi0:10", "nvme0:0"]);
    assert_eq!(interfaces(&vm), ["dmz vmxnet3 00:50:56:80:00:01"]);
    assert_says(&vm.differences.changed, &["ethernet1 on \"Other\" was not connected"]);
}

/// Each case has a source, the device that is its obstacle, and the numbers of disks and interfaces that remain.
#[test]
fn leaving_out_the_device_that_a_refusal_names_removes_the_obstacle() {
    let disk = |unit| format!("sata1:{unit}.present = TRUE\nsata1:{unit}.fileName = {unit}.vmdk\n");
    let adapter = |number| format!("ethernet{number}.present = TRUE\nethernet{number}.networkName = LAN\n");
    for (text, label, remaining) in [
        (VMX.replace("scsi-hardDisk", "scsi-passthru-rdm"), "scsi0:2", (3, 2)),
        (VMX.replace("fast", "data"), "nvme0:0", (3, 2)),
        (VMX.replace("00:50:56:00:00:02", "none"), "ethernet1", (4, 1)),
        (format!("{VMX}{}", String::from_iter((0..13).map(disk))), "nvme0:0", (16, 2)),
        (format!("{VMX}{}", String::from_iter((2..11).map(adapter))), "ethernet10", (4, 10)),
        (OVF.replace("/disk/blank", "/disk/lost"), "scsi0:1", (1, 1)),
        (OVF.replace("<Connection>LAN", "<Address>x</Address><Connection>LAN"), "ethernet0", (2, 0)),
        (XML.replace("bus='virtio'/>", "bus='virtio'/><shareable/>"), "vdb", (1, 2)),
        (XML.replace("52:54:00:12:34:57", "x"), "net1", (2, 1)),
    ] {
        let refused = without(&text, &[]);
        assert_says(&obstacles(&refused), &[&format!("`without` {}/{label}", refused.name)]);
        assert!(refused.disks.len() <= MAX_DISKS && refused.interfaces.len() <= MAX_INTERFACES);

        let vm = without(&text, &[label]);
        assert_eq!(
            (&vm.refusals[..], (vm.disks.len(), vm.interfaces.len())),
            (&[][..], remaining),
            "{label}"
        );
        assert!(vm.differences.left_out[0].starts_with(label), "{:?}", vm.differences);
    }
}

#[test]
fn the_report_follows_the_disks_that_remain() {
    let changed = without(VMX, &["scsi0:2", "scsi0:10"]).differences.changed;
    assert_says(&changed, &["boots from scsi1:0, because its boot disk scsi0:2", "scsi1:0 is tried first"]);
    assert!(!changed.concat().contains("scsi0:10"), "{changed:?}");
    assert_says(&obstacles(&without(XML, &["sda", "vdb"])), &["has no disk"]);
}

#[test]
fn drives_of_an_ovf_get_their_own_copies_and_names() {
    let text = OVF.replace("/disk/blank", "/disk/db").replace("<AddressOnParent>1</AddressOnParent>", "");
    assert_eq!(disks(&import(&text)), [("db 1.vmdk", LsiSas); 2]);
    assert_eq!(import(&text).disks[1].label, "scsi0:0-2");
    assert_eq!(without(&text, &["scsi0:0"]).disks.len(), 1);
    assert_eq!(disks(&import(OVF.replace("/disk/web", "/disk/db")))[0].0, "db 1.vmdk");
}

#[test]
fn the_first_available_model_of_a_list_is_taken() {
    for (controllers, adapters, bus, interface) in [
        ("virtio lsilogic", "VMXNET3 virtio", Virtio, "lan vmxnet3 new"),
        ("lsilogic VirtualSCSI", "VmxNet2 virtio E1000", Pvscsi, "lan virtio new"),
        ("lsilogic buslogic", "VmxNet VmxNet2", Sata, "lan e1000 new"),
    ] {
        let vm = import(OVF.replace("lsilogicsas", controllers).replace("VmxNet2", adapters));
        assert_eq!((vm.disks[0].bus, &*interfaces(&vm)[0]), (bus, interface));
        assert_eq!(vm.differences.changed.concat().contains("instead of"), bus == Sata);
    }
}
