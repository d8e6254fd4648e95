//! Tests a second pool from its creation to its deletion. No guest is started.

use holdfast_tests::cluster::Cluster;
use holdfast_tests::nbd::Client;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{pattern, until};
use serde_json::Value;

/// Returns the volumes or disks of the pool `fast`.
fn in_pool(cluster: &Cluster, kind: &str) -> Vec<Value> {
    let all = cluster.json(1, &[kind, "ls"]);
    all.as_array().into_iter().flatten().filter(|it| it["pool"] == "fast").cloned().collect()
}

/// The pool `fast` gets one disk, and then a volume, a restored backup, an image, a new VM and an imported VM. None may
/// land in the default pool. The pool's deletion is refused until all of them, the entry in the bin and the disk are gone.
#[test]
fn a_second_pool_holds_every_kind_of_volume_and_is_deleted_only_when_empty() {
    let cluster = Cluster::start(2);
    let folder = cluster.folder().display();
    let assert_refused = |line: &str, reason: &str| {
        let said = cluster.refused(1, &Vec::from_iter(line.split(' ')));
        assert!(said.contains(reason), "{line}: {said}");
    };

    assert_eq!(cluster.json(2, &["pool", "create", "fast"])["disks"], 0);
    assert_refused(&format!("disk add {folder}/fast.img:1G"), "several pools");
    cluster.run(1, &format!("disk add {folder}/fast.img:1G --pool fast"));
    assert_refused("pool create fast", "already");
    assert_refused("pool rm default", "cannot be deleted");
    assert_refused("volume create db --size 8M --pool fast", "disk add --pool fast");

    let create = |line: &str| cluster.run(1, &format!("{line} --pool fast --copies 1"));
    let open = |name| Client::connect(cluster.address(2), name, LIMIT).expect("the export opens");
    let data = pattern::run(0, 256, 1);
    create("volume create db --size 8M");
    open("db").write(0, &data).expect("a write");

    cluster.run(1, &format!("backup target add {folder}/repository"));
    cluster.run(1, "backup create db");
    cluster.run(1, "backup restore db --as restored");
    until("the histories show the backup and the restore", LIMIT, || {
        ["db", "restored"]
            .iter()
            .all(|name| cluster.run(1, &format!("events --volume {name}")).contains("succeeded"))
    });
    assert!(open("restored").read(0, data.len()).expect("a read") == data);

    std::fs::write(format!("{folder}/raw.img"), &data).expect("the folder can be written");
    assert_refused(&format!("image add base {folder}/raw.img --pool fast"), "disk add --pool fast");
    create(&format!("image add base {folder}/raw.img"));
    create("vm create base web --memory 128M");
    cluster.run(1, "vm disk add web --size 8M");

    let domain = format!(
        "<domain type='kvm'><name>old</name><memory unit='MiB'>128</memory><vcpu>1</vcpu><devices>
        <disk type='file' device='disk'><driver type='raw'/><source file='{folder}/raw.img'/>
        <target dev='vda' bus='virtio'/></disk></devices></domain>"
    );
    std::fs::write(format!("{folder}/old.xml"), domain).expect("the folder can be written");
    create(&format!("vm import {folder}/old.xml"));

    assert_eq!(cluster.json(1, &["pool", "ls"])[0]["volumes"], 1, "the default pool has no new volume");
    let disk = in_pool(&cluster, "disk").remove(0);
    assert_eq!(disk["copies"], in_pool(&cluster, "volume").len());

    for line in [
        "vm rm web --now",
        "vm rm old --now",
        "image rm base --now",
        "volume rm restored --now --force",
        "volume rm db --force",
    ] {
        assert_refused("pool rm fast", "still holds volume");
        cluster.run(1, &format!("{line} --yes"));
    }
    assert_refused("pool rm fast", "still holds volume 'db~");
    cluster.run(1, "bin rm db --yes");
    assert_refused("pool rm fast", "still has disk");

    let disk = disk["id"].as_str().expect("a disk has an ID");
    cluster.run(1, &format!("disk evacuate {disk}"));
    cluster.run(1, &format!("disk rm {disk}"));
    cluster.run(1, "pool rebalance fast --pause");
    cluster.run(1, "pool rm fast");
    until("the other host has dropped the pool", LIMIT, || cluster.json(2, &["pool", "ls"])[1].is_null());

    assert_ne!(
        cluster.json(2, &["pool", "create", "fast"])["balance"],
        "paused",
        "no setting outlives its pool"
    );
    cluster.wait_healthy();
}
