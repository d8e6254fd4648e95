//! Imports a descriptor of each format, and variants of it.

mod devices;

use crate::*;
use alloc::{format, string::String, vec::Vec};
use holdfast_settings::DiskBus::{LsiSas, Pvscsi, Sata, Virtio, VirtioScsi};
use holdfast_settings::{BootDevice, DiskBus, InterfaceModel, VmSettingsPatch, mac_text};

const VMX: &str = include_str!("../testdata/esxi.vmx");
const OVF: &str = include_str!("../testdata/shop.ovf");
/// Shortened output of `virsh dumpxml` from libvirt 9.0.
const XML: &str = include_str!("../testdata/domain.xml");
const UUID: u128 = 0x00112233_4455_6677_8899_aabbccddeeff;
const SWAPPED_UUID: u128 = 0x33221100_5544_7766_8899_aabbccddeeff;

/// Plans the VM at `position` without the devices that have these labels.
fn draft(text: &[u8], position: usize, mut choices: Choices, without: &[&str]) -> Result<Plan, Refusal> {
    let on = |name: &str, vlan| Network { name: name.into(), bridge: "br0".into(), vlan, trunk: None };
    choices.networks.insert("dvportgroup-21".into(), "dmz".into());
    let mut vm = parse(text, "/vmfs/volumes/ds1/dc")?.remove(position).description?;
    vm.leave_out(&Vec::from_iter(without.iter().map(|label| String::from(*label))));
    Ok(plan(&vm, &choices, &[on("dmz", Some(20)), on("lan", None)]))
}

fn import_with(text: impl AsRef<[u8]>, position: usize, choices: Choices) -> Result<Plan, Refusal> {
    let plan = draft(text.as_ref(), position, choices, &[])?;
    plan.refusals.first().cloned().map_or(Ok(plan), Err)
}

fn import(text: impl AsRef<[u8]>) -> Plan {
    import_with(text, 0, Choices::default()).unwrap()
}

fn disks(plan: &Plan) -> Vec<(&str, DiskBus)> {
    plan.disks.iter().map(|disk| (disk.source.file().unwrap_or_default(), disk.bus)).collect()
}

fn interfaces(plan: &Plan) -> Vec<String> {
    let mac = |it: &PlannedInterface| it.mac.map_or("new".into(), mac_text);
    plan.interfaces.iter().map(|it| format!("{} {} {}", it.network, it.model.name(), mac(it))).collect()
}

/// Returns the settings for UEFI, Secure Boot, TPM and Windows. The plan must set all four.
fn switches(Plan { settings, .. }: &Plan) -> [bool; 4] {
    [settings.uefi, settings.secure_boot, settings.tpm, settings.windows].map(Option::unwrap)
}

#[track_caller]
fn assert_says(list: &[String], expected: &[&str]) {
    for words in expected {
        assert!(list.iter().any(|line| line.contains(words)), "{words}: {list:#?}");
    }
}

/// The fixture `VMX` describes a Windows VM with UEFI, Secure Boot and a TPM. Disks on a bus that Holdfast lacks, or from
/// which UEFI cannot boot, move to SATA.
#[test]
fn a_vm_from_esxi_keeps_its_hardware_and_the_rest_is_reported() {
    let vm = import(VMX);
    assert_eq!(
        (&*vm.name, &*vm.note),
        ("srv-dc01-old", "Imported from \"SRV-DC01 (old)\". Owner: \"IT\" Floor 2")
    );
    assert_eq!(
        (vm.settings.cpus, vm.settings.cores_per_socket, vm.settings.memory),
        (Some(4), Some(2), Some(4 << 30))
    );
    let [uefi, secure_boot, tpm, windows] = switches(&vm);
    assert_eq!([uefi, secure_boot, tpm, windows], [true; 4]);
    assert_eq!(
        disks(&vm),
        [("dc-000001.vmdk", Sata), ("logs.vmdk", Sata), ("data.vmdk", LsiSas), ("fast.vmdk", Sata)]
    );
    assert_eq!(interfaces(&vm), ["dmz vmxnet3 00:50:56:80:00:01", "lan pcnet 00:50:56:00:00:02"]);
    assert!(!vm.interfaces[0].down && vm.interfaces[1].down);

    assert_says(&vm.differences.left_out, &["former.vmdk", "setup.iso", "pcipassthru0", "UEFI variables"]);
    assert_says(
        &vm.differences.changed,
        &["UEFI cannot boot", "nvme", "keeps its changes", "scsi0:2 is tried first"],
    );
    assert_says(&vm.differences.preparations, &["BitLocker", "storahci", "offline", "static addresses"]);
    assert_says(&vm.differences.filtered, &["vm interface set NAME MAC --allow dhcp-server"]);

    // With BIOS firmware the disk keeps its pvscsi bus, but Secure Boot and the TPM are lost.
    let vm = import(VMX.replace("firmware = \"efi\"", "bios.hddOrder = \"scsi1:0\""));
    assert_eq!((vm.disks[0].bus, vm.differences.boot_disk.as_deref()), (Pvscsi, Some("scsi1:0")));
    let [uefi, secure_boot, tpm, windows] = switches(&vm);
    assert_eq!([uefi, secure_boot, tpm], [false; 3]);
    assert!(windows);
    assert_says(&vm.differences.left_out, &["its TPM"]);
}

#[test]
fn the_guest_displays_the_same_uuid_as_under_vmware() {
    for (system, version, uuid) in [
        ("windows9-64", "11", SWAPPED_UUID),
        ("rhel7-64", "11", UUID),
        ("rhel7-64", "13", SWAPPED_UUID),
        ("darwin-64", "13\nacpi.smbiosVersion2.7 = FALSE", UUID),
    ] {
        let text = VMX.replace("windows2019srv-64", system).replace("\"19\"", version);
        assert_eq!(import(text).uuid, Some(uuid), "{system} {version}");
    }
}

#[test]
fn text_is_decoded_and_loses_its_control_characters() {
    let western = VMX.replace("UTF-8", "windows-1252").replace("fast", "B|FCro €").replace("(old)", "|1B[2J");
    let vm = import(encoding_rs::WINDOWS_1252.encode(&western).0);
    assert_eq!(disks(&vm)[3].0, "Büro €.vmdk");
    assert!(vm.note.contains("SRV-DC01  [2J"), "{}", vm.note);
    let wide = Vec::from_iter(format!("\u{feff}{OVF}").encode_utf16().flat_map(u16::to_le_bytes));
    assert_eq!(import(wide), import(OVF));
    let vm = import(VMX.replace("Floor", &"é".repeat(2000)).replace("(old)", &"x".repeat(99)));
    assert!(vm.note.len() <= MAX_NOTE_BYTES && vm.name.len() == MAX_NAME_CHARS);
    assert_says(&vm.differences.left_out, &["annotation"]);
}

#[test]
fn each_vm_of_a_collection_gets_its_own_disks() {
    let db = import(OVF);
    assert_eq!((&*db.name, db.settings.cpus, db.settings.memory), ("shop-db", Some(2), Some(512 << 20)));
    assert_eq!(switches(&db), [false, false, false, true]);
    assert_eq!(disks(&db), [("db 1.vmdk", LsiSas), ("", LsiSas)]);
    let DiskSource::Packaged(file) = &db.disks[0].source else { panic!("{db:?}") };
    assert_eq!((file.size, file.capacity, file.format), (Some(700), Some(2 << 30), Some("vmdk")));
    assert_eq!((file.is_gzip, file.chunk_size), (true, Some(400)));
    assert_eq!(db.disks[1].source, DiskSource::Blank { capacity: 4096 });
    assert_eq!(interfaces(&db), ["lan e1000 new"]);

    assert_says(
        &db.differences.left_out,
        &["spare.vmdk", "setup.iso", "Sound", "start order", "properties", "small"],
    );
    assert_says(&db.differences.changed, &["begins empty", "new MAC", "vmxnet2", "new UUID"]);
    assert_says(&db.differences.preparations, &["no SATA driver"]);

    let web = import_with(OVF.replace("/disk/db", "/disk/lost"), 1, Choices::default()).unwrap();
    assert_eq!(
        (web.uuid, web.settings.memory, switches(&web)),
        (Some(UUID), Some(1 << 30), [true, false, true, false])
    );
    assert_eq!(disks(&web), [("web.vmdk", Sata)]);
    assert_eq!(interfaces(&web), ["user e1000 08:00:27:00:00:01"]);
    assert!(web.differences.filtered.is_empty());
}

#[test]
fn choices_override_the_description() {
    let choices = Choices {
        name: Some("dc".into()),
        networks: [("00:50:56:80:00:01".into(), "a".into())].into(),
        networks_in_order: ["b".into(), "c".into()].into(),
        settings: VmSettingsPatch { cpus: Some(3), memory: Some(1 << 30), ..VmSettingsPatch::default() },
        bus: Some(Virtio),
        model: Some(InterfaceModel::Virtio),
        new_identity: true,
    };
    let vm = import_with(VMX, 0, choices.clone()).unwrap();
    assert_eq!((&*vm.name, vm.uuid, vm.disks[2].bus), ("dc", None, Virtio));
    assert_eq!((vm.settings.cores_per_socket, vm.settings.memory), (Some(0), Some(1 << 30)));
    assert_eq!(interfaces(&vm), ["a virtio new", "c virtio new"]);
    assert_eq!(import_with(OVF, 0, choices).unwrap_err().choice, Some(Choice::Networks));
    let nameless = import_with(OVF.replace("Shop DB", "数据库"), 0, Choices::default());
    assert_eq!(nameless.unwrap_err().choice, Some(Choice::Name));
}

/// Each case spoils a valid VMware (`VMX`), OVF or libvirt (`XML`) fixture in one way, or is no VM description at all. The
/// second value is a text that the refusal or its hint must contain.
#[test]
fn a_doubtful_source_is_refused_with_its_reason() {
    let vmx_with = |line: &str| format!("{VMX}{line}");
    let vdb_with = |element: &str| XML.replace("bus='virtio'/>", &format!("bus='virtio'/>{element}"));
    let attributes = |start: &str| String::from_iter((0..600).map(|number| format!(" {start}{number}='a'")));

    for (text, why) in [
        (VMX.replace("fast", "C:|5Cfast"), "another machine"),
        (VMX.replace("fast", "data"), "nvme0:0 uses the same file as scsi1:0"),
        (VMX.replace("scsi-hardDisk", "scsi-passthru-rdm"), "raw device"),
        (VMX.replace("vmState = \"", "vmState = \"dc.vmss"), "suspended"),
        (VMX.replace("vtpm", "#"), "encrypted"),
        (VMX.replace("nvme0:0.fileName", "#"), "names no file"),
        (VMX.replace("LAN", "VM Network"), "'VM Network=NETWORK'"),
        (VMX.replace("LAN", "R&D $LAN"), "'R&D $LAN=NETWORK'"),
        (vmx_with("scsi0:2.sharing = multi-writer"), "scsi0:2 is shared"),
        (vmx_with("scsi1.sharedBus = physical"), "scsi1:0 is shared"),
        (vmx_with("scsi0:2.redo = dc.REDO"), "redo log"),
        (vmx_with("SCSI0:2.filename = dc.vmdk"), "second value"),
        (vmx_with("scsi0:4.fileName = \"d"), "incomplete"),
        (OVF.replace("db%201", "..%2Fdb"), "outside the folder"),
        (OVF.replace("o:fileRef=\"f1\"", "o:fileRef=\"f9\""), "lacks the disk"),
        (OVF.replace("o:fileRef=\"f1\"", "o:populatedSize=\"9\""), "lacks the disk"),
        (OVF.replace("o:fileRef=\"f1\"", "o:parentRef=\"web\""), "parent disk"),
        (OVF.replace("DiskSection", "SharedDiskSection").replace("<Disk ", "<SharedDisk "), "is shared"),
        (OVF.replace("\"f3\"", "\"f1\""), "have the ID"),
        (OVF.replace("2^30", "2^63"), "not a size"),
        (OVF.replace("</Envelope>", ""), "incomplete"),
        (OVF.replace("<Envelope", "<!DOCTYPE a [<!ENTITY b 'c'>]><Envelope"), "DTD"),
        ("<a>".repeat(100_000), "incomplete"),
        (format!("<a{}/>", attributes("b")), "too many attributes"),
        (attributes("><a xmlns:b").replacen(" >", "", 1), "too many attributes"),
        (
            XML.replace("'br0'/>", "'br0'/><vlan><tag id='20'/><tag id='21'/></vlan>"),
            "--bridge br0 --trunk 20-21",
        ),
        (XML.replace("<source bridge='br0'/>", ""), "no network"),
        (XML.replace("file='/srv/erp.qcow2'", "protocol='rbd'"), "sda is neither a file nor a device"),
        (XML.replace("'kvm'", "'lxc'"), "\"lxc\" cannot run here"),
        (XML.replace("x86_64", "aarch64"), "aarch64 cannot run here"),
        (XML.replace(">4<", ">many<"), "not a number of CPUs"),
        (XML.replace("KiB", "parsec"), "how much memory"),
        (vdb_with("<shareable/>"), "vdb is shared"),
        (vdb_with("<backingStore><source dev='/dev/base'/></backingStore>"), "depends on another file"),
        ("<network/>".into(), "virsh dumpxml"),
        ("nothing".into(), "virsh dumpxml"),
    ] {
        let Refusal { what, hint, .. } = import_with(text, 0, Choices::default()).expect_err(why);
        assert_says(&[what, hint], &[why]);
    }
}

#[test]
fn a_vm_from_libvirt_keeps_the_hardware_that_its_guest_has_drivers_for() {
    let vm = import(XML);
    assert_eq!((&*vm.name, vm.settings.cpus, vm.settings.memory), ("erp-server", Some(4), Some(4097 << 20)));
    assert_eq!(
        (vm.uuid, switches(&vm)),
        (Some(0x4dea22b3_1d52_d8f3_2516_782e98ab3fa0), [true, false, true, false])
    );
    assert_eq!(disks(&vm), [("/srv/erp.qcow2", Sata), ("/dev/vg0/data", Virtio)]);
    assert!(matches!(&vm.disks[1].source, DiskSource::Path { format: Some(format), .. } if format == "raw"));
    assert_eq!(interfaces(&vm), ["lan e1000e 52:54:00:12:34:56", "user virtio 52:54:00:12:34:57"]);
    assert_eq!(vm.settings.boot.unwrap(), [BootDevice::Cdrom, BootDevice::Disk]);
    assert_eq!(vm.differences.left_out.len(), 3, "{:?}", vm.differences);

    let scsi = |more: &str| import(XML.replace("'sata'", "'scsi'").replace("</devices>", more));
    assert_eq!(scsi("<controller type='scsi' model='virtio-scsi'/></devices>").disks[0].bus, VirtioScsi);
    assert_says(
        &scsi("</devices>").differences.preparations,
        &["macaddress", "dracut", "grub-install", "by UUID"],
    );
    for windows in ["</devices><clock offset='localtime'/>", "</devices><features><hyperv/></features>"] {
        assert_says(&scsi(windows).differences.preparations, &["storahci"]);
    }
}

#[test]
fn a_fact_that_libvirt_states_is_imported_or_reported() {
    let text = XML
        .replace("placement='static'", "current='2'")
        .replace("<boot dev='cdrom'/><boot dev='hd'/></os>", "<loader secure='yes'/></os><novelty/>")
        .replace("bus='virtio'/>", "bus='virtio'/><readonly/><boot order='2'/><iotune/>")
        .replace(
            "'e1000e'/>",
            "'ne2k_pci'/><link state='down'/><boot order='1'/><vlan><tag id='20'/></vlan>",
        );
    let vm = import(&text);
    assert_eq!((vm.settings.cpus, vm.disks[1].read_only, vm.disks[1].boot_order), (Some(2), true, Some(2)));
    assert_eq!((&*vm.interfaces[0].network, vm.interfaces[0].down), ("dmz", true));
    assert_eq!(vm.differences.boot_disk.as_deref(), Some("vdb"));
    assert_eq!(vm.settings.boot.unwrap(), [BootDevice::Network, BootDevice::Disk]);
    assert_says(&vm.differences.left_out, &["<iotune> of vdb", "Secure Boot", "<novelty>"]);
    assert_says(&vm.differences.changed, &["ne2k_pci"]);
    let with_keys = import(text.replace("</os>", "<nvram template='OVMF_VARS_4M.ms.fd'/></os>"));
    assert_eq!((vm.settings.secure_boot, with_keys.settings.secure_boot), (Some(false), Some(true)));
}

#[test]
fn a_setting_of_a_device_is_reported_unless_it_is_covered_or_switched_off() {
    let added = |lines: &str| {
        let usual = import(VMX).differences.left_out;
        let mut all = import(format!("{VMX}usb.present = \"TRUE\"\n{lines}\n")).differences.left_out;
        all.retain(|line| !usual.contains(line));
        all.concat()
    };
    let cases = [
        ("usb.autoConnect.device0 = \"vid:0529 pid:0001\"", "the USB device vid:0529 pid:0001"),
        ("usb.autoConnect.device1 = \"\"", ""),
        (
            "sched.scsi0:2.throughputCap = \"500\"",
            "the limit of 500 IOPS on scsi0:2; set it with `holdfast vm disk set`",
        ),
        ("sched.scsi0:2.throughputCap = \"off\"\nsched.scsi0:2.shares = \"normal\"", ""),
        ("sched.scsi0:3.throughputCap = \"500\"", ""),
        ("sched.mem.min = \"2048\"\nsched.cpu.units = \"mhz\"", "the setting sched.mem.min"),
        ("ethernet0.novelty = \"sesame\"\nethernet0.dvs.portId = \"7\"", "the setting ethernet0.novelty"),
    ];
    for (lines, expected) in cases {
        assert_eq!(added(lines), expected, "{lines}");
    }

    let disk = "<HostResource>ovf:/disk/db</HostResource>";
    let limited =
        format!(r#"{disk}<Limit>500</Limit><v:Config v:key="backing.writeThrough" v:value="true"/>"#);
    let dongle =
        r#"<v:ExtraConfig v:key="usb.autoConnect.device0" v:value="vid:0529"/></VirtualHardwareSection>"#;
    let left_out =
        import(OVF.replace(disk, &limited).replace("</VirtualHardwareSection>", dongle)).differences.left_out;
    assert_says(&left_out, &["the setting Limit of", "the USB device vid:0529"]);
    assert!(!left_out.concat().contains("writeThrough"), "{left_out:?}");
}
