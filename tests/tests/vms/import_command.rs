//! `holdfast vm import` as an operator types it, and the first boot of an imported guest.

use crate::import_sources::{shell, start_cluster};
use holdfast_tests::esxi::{Esxi, PASSWORD, write_vm};
use holdfast_tests::process::{ChildGuard, binary, target_dir};
use holdfast_tests::until;
use holdfast_tests::wait::{LIMIT, wait_for};
use std::fs;
use std::io::Write;
use std::process::{Command, Stdio};

/// An OVF descriptor that lists its disks neither in the order of their addresses nor in that of their names.
const OVF: &str = r#"<Envelope xmlns="http://schemas.dmtf.org/ovf/envelope/1" xmlns:vmw="http://www.vmware.com/schema/ovf">
<References><File id="a" href="logs.vmdk"/><File id="b" href="system.vmdk"/><File id="c" href="tables.vmdk"/></References>
<DiskSection><Disk diskId="logs" fileRef="a"/><Disk diskId="system" fileRef="b"/><Disk diskId="tables" fileRef="c"/></DiskSection>
<VirtualSystem id="SRV ERP"><VirtualHardwareSection>
<System><VirtualSystemType>vmx-19</VirtualSystemType></System>
<Item><ResourceType>4</ResourceType><VirtualQuantity>9000000</VirtualQuantity></Item>
<Item><ResourceType>6</ResourceType><InstanceID>3</InstanceID><ResourceSubType>VirtualSCSI</ResourceSubType></Item>
<Item><ResourceType>17</ResourceType><Parent>3</Parent><AddressOnParent>10</AddressOnParent><HostResource>ovf:/disk/logs</HostResource></Item>
<Item><ResourceType>17</ResourceType><Parent>3</Parent><AddressOnParent>0</AddressOnParent><HostResource>ovf:/disk/system</HostResource></Item>
<Item><ResourceType>17</ResourceType><Parent>3</Parent><AddressOnParent>2</AddressOnParent><HostResource>ovf:/disk/tables</HostResource></Item>
<Item><ResourceType>10</ResourceType><ResourceSubType>VmxNet3</ResourceSubType><Connection>VM Network</Connection>
 <Address>00:50:56:8a:01:02</Address></Item>
<Item><ResourceType>35</ResourceType><ElementName>Sound</ElementName></Item>
<vmw:Config vmw:key="uuid" vmw:value="42010203-0405-0607-0809-0a0b0c0d0e0f"/>
</VirtualHardwareSection></VirtualSystem></Envelope>"#;

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    assert_eq!(parts.iter().find(|part| !text.contains(**part)), None, "{text}");
}

/// The OVA has a system disk and two data disks, which begin with the words `tables` and `logs`. The first dry run fails
/// because the OVA's network is not mapped. The booted guest must see VMware's devices, UUID and MAC address.
#[test]
fn a_guest_from_an_ova_boots_with_its_devices_its_identity_and_its_disks_in_order() {
    let cluster = start_cluster(1);
    fs::write(cluster.folder().join("erp.ovf"), OVF).unwrap();
    fs::copy(target_dir().join("images/tiny.img"), cluster.folder().join("system")).unwrap();
    shell(
        cluster.folder(),
        "printf tables >tables; printf logs >logs; truncate -s 32M tables logs
         for disk in system tables logs; do qemu-img convert -f raw -O vmdk -o subformat=streamOptimized $disk $disk.vmdk; done
         tar cf erp.ova erp.ovf *.vmdk",
    );

    let import = |options: &str| {
        let program = binary().display();
        let dir = cluster.dir(1).display();
        shell(
            cluster.folder(),
            &format!("{program} --dir {dir} vm import erp.ova {options} 2>&1 || echo code $?"),
        )
    };

    assert_has(&import("--dry-run"), &["--network", "VM Network", "pvscsi", "Sound", "code 2"]);
    let options = "--network 'VM Network=user' --name erp --memory 128M --tag wave1";
    let plan = import(&format!("{options} --dry-run"));
    assert_has(&plan, &["pvscsi", "user (was VM Network)", "Sound", "Nothing was imported", "in about"]);

    assert!(import(options).ends_with("`holdfast vm start erp`.\n"));
    assert_has(&cluster.vm("erp")["note"].to_string(), &["SRV ERP"]);

    cluster.run(1, "vm start --tag wave1");
    cluster.wait_vm_runs("erp", None);
    // Linux gives out letters in the order in which disks answer, so their addresses are compared.
    let seen = cluster.type_into(
        "erp",
        1,
        "cd /sys/class; until [ $(ls -d block/sd? | wc -l) = 3 ]; do sleep 1; done; echo $(for at in scsi_disk/*; do head -c 6 /dev/$(ls $at/device/block) | tr -cd a-z; done); cat dmi/id/product_uuid net/eth0/address net/eth0/device/uevent scsi_host/*/proc_name\n",
    );

    // A guest of this hardware version reads the first three fields of VMware's UUID in reverse.
    let uuid = "03020142-0504-0706-0809-0a0b0c0d0e0f";
    assert_has(&seen, &["tableslogs\r", uuid, "00:50:56:8a:01:02", "DRIVER=vmxnet3", "vmw_pvscsi"]);
}

/// `script` gives the import a terminal, and records its screen. The fake ESXi host stalls after 10 MiB, which is within
/// the second VM. Ctrl-C (the byte 3) then cancels that one, and a later import fetches only it.
#[test]
fn a_terminal_hides_the_password_and_ctrl_c_keeps_only_the_finished_vms() {
    let cluster = start_cluster(1);
    let esxi = Esxi::start(&cluster.folder().join("esxi"), cluster.address(1));
    write_vm(&esxi.datastores().join("store/a"), "Small", 1, 1);
    write_vm(&esxi.datastores().join("store/b"), "Large", 2, 16);

    let import = format!("vm import {} --fingerprint {}", esxi.url("store"), esxi.fingerprint());
    let line = format!("exec {} --dir {} {import}", binary().display(), cluster.dir(1).display());
    let screen = cluster.folder().join("screen");
    let mut script = Command::new("script");
    script.args(["-qefc", &line]).arg(&screen).stdin(Stdio::piped()).stdout(Stdio::null());
    let mut terminal = ChildGuard(script.spawn().unwrap());
    let mut keys = terminal.0.stdin.take().unwrap();

    let shown = || fs::read_to_string(&screen).unwrap_or_default();
    until("the command asks", LIMIT, || shown().contains("Password for"));
    esxi.stall_after(10 << 20, || writeln!(keys, "{PASSWORD}").unwrap());
    until("the first result shows", LIMIT, || shown().contains("1 of 2, small: imported"));

    keys.write_all(b"\x03").unwrap();
    assert_eq!(wait_for("the command ends", LIMIT, || terminal.0.try_wait().unwrap()).code(), Some(1));
    assert_has(&shown(), &["1 imported, 1 cancelled"]);
    assert!(!shown().contains(PASSWORD) && !cluster.run(1, "volume ls").contains("large"));

    let text = shown();
    let task = text.split('`').find_map(|it| it.strip_prefix("holdfast task wait ")).unwrap();
    assert_has(&cluster.refused(1, &["task", "wait", task]), &["1 imported, 1 cancelled"]);

    esxi.break_line();
    let key = cluster.folder().join("key");
    fs::write(&key, esxi.private_key()).unwrap();
    let rest = cluster.run(1, &format!("{import} --ssh-key {} --name Large=big", key.display()));
    assert_has(&rest, &["1 already imported, 1 imported", "vm start big"]);
}
