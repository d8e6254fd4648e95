//! Tests every disk bus and adapter model with a guest that has their drivers.

use holdfast_tests::cluster::Cluster;
use holdfast_tests::nbd::Client;
use holdfast_tests::until;
use holdfast_tests::wait::LIMIT;
use serde_json::json;

/// The buses of the volumes `erp-2` and so on. The last disk is on the second SAS controller.
const BUSES: [&str; 8] = ["virtio", "sata", "virtio-scsi", "pvscsi", "pvscsi", "sata", "lsi-sas", "lsi-sas"];
const MODELS: [&str; 6] = ["virtio", "e1000e", "vmxnet3", "e1000", "pcnet", "rtl8139"];

/// Gives the tiny image the full kernel, and commands for the data disks (those of 1 MiB) and the adapters.
const CHANGES: &str = r#"cp "$TARGET/guest/vmlinuz" ..; cp -r "$TARGET/guest/drivers/lib" .
    sed -i '/^disk watch/d; /udhcpc/d' init
    echo 'disks() { grep -lx 2048 /sys/block/?d?/size | cut -d / -f 4; }
    stamp() { echo $1 | dd of=/dev/$2 bs=4k seek=$3 conv=sync,fsync status=none; }
    load() { while [ ! -e /stop ]; do stamp load $1 1 || echo $1 >>/errors; done; }
    reach() { for i in $(ls /sys/class/net | grep eth); do
        ip link set $i up; udhcpc -q -T 1 -t 99 -s /bin/true -i $i 2>&1; done; }' >>etc/profile"#;

fn guest(cluster: &Cluster, line: &str) -> String {
    cluster.type_into("erp", 1, &format!("{line}\n"))
}

fn first_block(cluster: &Cluster, disk: usize) -> Vec<u8> {
    let volume = Client::connect(cluster.address(1), &format!("erp-{}", disk + 2), LIMIT);
    volume.expect("it may be read").read(0, 4096).expect("a read")
}

/// Checks that the guest's `word` reaches all volumes, and that each adapter gets an answer from its network.
fn assert_all_work(cluster: &Cluster, word: &str, disks: usize, adapters: usize) {
    until("the guest has all devices", LIMIT, || {
        let counts = guest(cluster, "echo $(disks | wc -l)+$(ls /sys/class/net | grep -c eth)=");
        counts.contains(&format!("{disks}+{adapters}="))
    });
    let said = guest(cluster, &format!("for d in $(disks); do stamp {word} $d 0; done; reach"));
    assert_eq!(said.matches("lease of").count(), adapters, "{said}");
    for disk in 0..disks {
        assert!(first_block(cluster, disk).starts_with(word.as_bytes()), "disk {disk}: {said}");
    }
}

/// The VM has a disk on each of `BUSES` and an interface of each of `MODELS`. Two disks (`erp-10` and `erp-11`) and an
/// interface are added while it runs. It migrates under load, and back after their removal.
#[test]
fn a_guest_uses_every_bus_and_model_before_and_after_a_migration() {
    let cluster = Cluster::start(2);
    cluster.add_changed_image("drivers", CHANGES);

    // Booting from the network gives each adapter a ROM, which must migrate too.
    let mut request = json!({
        "name": "erp", "image": "drivers", "memory": 256 << 20, "disk_bus": "lsi-sas", "uefi": true,
        "cpus": 2, "cores_per_socket": 1, "boot": ["disk", "network"], "overcommit": true,
        "disks": (BUSES.map(|bus| json!({ "size": 1 << 20, "bus": bus }))),
        "interfaces": (MODELS.map(|model| json!({ "network": "user", "model": model }))),
    });

    assert_eq!(cluster.post(1, "/v1/vms", &request), None, "UEFI cannot boot from that bus");
    request["uefi"] = false.into();
    cluster.post(1, "/v1/vms", &request).expect("the VM is created");
    let home = cluster.wait_vm_runs("erp", None);

    assert!(guest(&cluster, "grep physical.id /proc/cpuinfo").contains(": 1"), "a second socket");
    let drivers = guest(
        &cluster,
        "ls -l /sys/bus/pci/devices/*/driver | grep -v pcieport; cat /sys/class/scsi_host/*/proc_name",
    );
    for driver in ["mptsas", "vmw_pvscsi", "virtio_scsi", "e1000e", "vmxnet3", "pcnet32", "8139cp"] {
        assert!(drivers.contains(driver), "{drivers}");
    }

    cluster.run(1, "vm disk add erp --size 1M --bus pvscsi");
    cluster.run(1, "vm disk add erp --size 1M --bus virtio-scsi");
    cluster.run(1, "vm interface add erp user --model vmxnet3 --mac 52:54:00:00:00:07");
    assert_all_work(&cluster, "before", BUSES.len() + 2, MODELS.len() + 1);

    guest(&cluster, "echo none >/errors; for d in $(disks); do load $d & done");
    cluster.run(1, "vm migrate erp");
    cluster.wait_vm_runs("erp", Some(home));
    let errors = guest(&cluster, "touch /stop; wait; echo $(cat /errors).");
    assert!(errors.contains("none."), "{errors}");
    assert_all_work(&cluster, "after", BUSES.len() + 2, MODELS.len() + 1);

    // The way back fails if a removed disk has left its controller behind.
    cluster.run(1, "vm disk rm erp erp-10");
    cluster.run(1, "vm disk rm erp erp-11");
    cluster.run(1, "vm interface rm erp 52:54:00:00:00:07");
    assert_refusals(&cluster);
    cluster.run(1, "vm migrate erp");

    let said = guest(&cluster, "for d in $(disks); do blkdiscard /dev/$d; done");
    for (disk, bus) in BUSES.iter().enumerate() {
        assert!(first_block(&cluster, disk) == [0; 4096], "{bus} discards: {said}");
        cluster.run(1, &format!("volume resize erp-{} --size 2M", disk + 2));
    }

    let rescan =
        "echo 1 | tee /sys/block/sd?/device/rescan; echo $(grep -lx 4096 /sys/block/*/size | wc -l) grew";
    // Linux keeps the size that it knows of a SATA disk.
    let grown = format!("{} grew", BUSES.iter().filter(|bus| **bus != "sata").count());
    until("the disks have grown", LIMIT, || guest(&cluster, rescan).contains(&grown));
}

fn assert_refusals(cluster: &Cluster) {
    let pcnet = cluster.vm("erp")["interfaces"][4]["mac"].as_str().expect("an address").to_owned();
    for (line, reason) in [
        ("vm disk add erp --size 1M --bus lsi-sas", "cannot be plugged in while"),
        ("vm interface add erp user --model e1000", "cannot be plugged in while"),
        (&format!("vm interface rm erp {pcnet}"), "uses pcnet, so it stays attached"),
        ("vm set erp --uefi", "UEFI has no driver"),
        ("vm set erp --cpus 3 --cores-per-socket 2", "cannot be divided"),
    ] {
        let said = cluster.refused(1, &Vec::from_iter(line.split(' ')));
        assert!(said.contains(reason), "{line}: {said}");
    }
}
