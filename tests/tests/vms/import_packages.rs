//! Imports of appliances: compressed and split files, one file for two drives, ten adapters, and devices that stay behind.

use crate::import_sources::{shell, start_cluster};
use holdfast_tests::esxi::write_vm;
use holdfast_tests::process::{binary, target_dir};
use holdfast_tests::{Cluster, succeed};
use std::fs;

/// A VM whose two drives use one file. The words in capitals are replaced.
const OVF: &str = r#"<Envelope xmlns="http://schemas.dmtf.org/ovf/envelope/1">
<References><File id="f" href="disk" STORAGE/></References>
<DiskSection><Disk diskId="d" fileRef="f" capacity="3146752" format="FORMAT"/></DiskSection>
<VirtualSystem id="NAME"><VirtualHardwareSection>
<Item><ResourceType>4</ResourceType><VirtualQuantity>128</VirtualQuantity></Item>
<Item><ResourceType>17</ResourceType><HostResource>ovf:/disk/d</HostResource></Item>
<Item><ResourceType>17</ResourceType><AddressOnParent>1</AddressOnParent><HostResource>ovf:/disk/d</HostResource></Item>
</VirtualHardwareSection></VirtualSystem></Envelope>"#;

/// Each `package` gets a folder, a format, and the steps by which its file is stored. The data ends with 1 KiB beyond
/// a whole block, and has zeros in its middle.
const PACKAGES: &str = r#"
    (head -c 1M /dev/urandom; head -c 1M /dev/zero; head -c 1049600 /dev/urandom) >data
    qemu-img convert -f raw -O vmdk -o subformat=streamOptimized data vmdk; cp data raw
    package() {
        mkdir -p share/$1; cd share/$1; cp ../../$2 disk; storage=
        case $3 in *gzip*) gzip -1 disk; mv disk.gz disk; storage='compression="gzip"';; esac
        case $3 in *chunks*)
            storage="$storage chunkSize=\"700001\" size=\"$(stat -c %s disk)\""
            split -d -a 9 -b 700001 disk disk.; rm disk;;
        esac
        sed "s/NAME/$1/; s/FORMAT/$2/; s/STORAGE/$storage/" ../../template >a.ovf
        sha256sum --tag * >../sums; mv ../sums a.mf; cd ../..
    }
    package gzip vmdk gzip; package chunks vmdk chunks; package raw raw gzip; package both vmdk gzip,chunks
    (cd share/both; tar cf ../both.ova a.ovf a.mf disk.*); rm -r share/both
    package gap vmdk chunks; rm share/gap/disk.000000001
    package altered raw chunks; cp share/altered/disk.000000000 share/altered/disk.000000001
    package cut vmdk gzip; truncate -s -1 share/cut/disk
    truncate -s 32M raw; package bomb raw gzip"#;

fn import(cluster: &Cluster, arguments: &str) -> String {
    let command = format!("{} --dir {} vm import", binary().display(), cluster.dir(1).display());
    shell(cluster.folder(), &format!("{command} {arguments} 2>&1 || echo code $?"))
}

#[track_caller]
fn assert_has(text: &str, parts: &[&str]) {
    assert_eq!(parts.iter().find(|part| !text.contains(**part)), None, "{text}");
}

#[test]
fn compressed_and_split_files_equal_their_disks_or_are_refused() {
    let cluster = start_cluster(1);
    fs::write(cluster.folder().join("template"), OVF).unwrap();
    shell(cluster.folder(), PACKAGES);

    let obstacles = [
        "disk.000000001 is missing",
        "disk.000000001 does not have the checksum",
        "not a complete gzip file",
        "too much for its disk",
    ];
    let plan = import(&cluster, "share --dry-run");
    assert_has(&plan, &obstacles);
    assert_has(&plan, &["4 ready", "The disk scsi0:1 grows by 3072 bytes", "sgdisk -e"]);

    assert_has(&import(&cluster, "share --without scsi0:1"), &["8 virtual machines", "VM/scsi0:1", "code"]);
    let done = import(&cluster, "share --without chunks/scsi0:1");
    assert_has(&done, &obstacles);
    assert_has(&done, &["4 imported", "chunks:\n  - scsi0:1 (disk), as requested"]);

    // `qemu-img` reads the VMDK as it was before it was packed.
    let original = cluster.folder().join("vmdk").display().to_string();
    for volume in ["gzip", "gzip-2", "chunks", "raw", "raw-2", "both", "both-2"] {
        succeed("qemu-img", &["compare", &original, &format!("nbd://{}/{volume}", cluster.address(1))]);
    }
    assert_eq!(cluster.vm("chunks")["disks"].as_array().unwrap().len(), 1);
}

/// The source has eleven adapters and a raw device mapping, and names only its CD-ROM as a boot device.
#[test]
fn an_appliance_with_ten_adapters_boots_without_the_devices_that_cannot_move() {
    let cluster = start_cluster(2);
    let folder = cluster.folder().join("fw");
    write_vm(&folder, "fw", 1, 1);
    fs::copy(target_dir().join("images/tiny.img"), folder.join("system")).unwrap();
    shell(
        &folder,
        "rm *.vmdk; qemu-img convert -f raw -O vmdk system vm.vmdk
         printf '%s\\n' bios.bootOrder=cdrom scsi0:3.present=TRUE scsi0:3.deviceType=scsi-passthru-rdm >>vm.vmx
         for n in $(seq 0 10); do
             printf \"ethernet$n.%s\\n\" present=TRUE connectionType=nat virtualDev=vmxnet3 address=00:50:56:00:00:$((10 + n))
         done >>vm.vmx",
    );

    assert_has(&import(&cluster, "fw --dry-run"), &["raw device", "--without fw/scsi0:3"]);
    assert_has(&import(&cluster, "fw --without fw/scsi0:3"), &["11 interfaces", "--without fw/ethernet10"]);
    assert_has(&import(&cluster, "fw --without scsi0:4"), &["names no disk", "sata0:0, ethernet0", "code 2"]);
    let done = import(&cluster, "fw --without scsi0:3,00:50:56:00:00:10 --overcommit");
    assert_has(&done, &["from cdrom, then disk", "ethernet0 (nat), as requested", "vm start fw"]);

    // The guest must number its adapters as the source did.
    cluster.run(1, "vm start fw");
    let home = cluster.wait_vm_runs("fw", None);
    let addresses = "echo $(cut -d : -f 6 /sys/class/net/eth?/address)\n";
    assert_has(&cluster.type_into("fw", 1, addresses), &["11 12 13 14 15 16 17 18 19 20"]);

    let said = cluster.refused(1, &["vm", "interface", "rm", "fw", "00:50:56:00:00:19"]);
    assert_has(&said, &["ninth or tenth slot"]);
    cluster.run(1, "vm migrate fw");
    cluster.wait_vm_runs("fw", Some(home));
    let lease = "ip link set eth9 up; udhcpc -q -T 1 -t 20 -n -s /bin/true -i eth9\n";
    assert_has(&cluster.type_into("fw", 1, lease), &["lease of"]);
}
