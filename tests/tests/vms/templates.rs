//! Tests templates and cloud-init data. The guests are idle boot sectors, so the tests read the disks themselves.

use holdfast_tests::cluster::Cluster;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{until, vms::IMAGE};
use serde_json::{Value, json};
use std::collections::BTreeSet;

const KEY: &str = "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4f test";
const ANSWERS: &str = r#"<unattend xmlns="urn:schemas-microsoft-com:unattend"/>"#;
const BLOCK: usize = 4096;

/// Writes a file, and returns its path.
fn file(cluster: &Cluster, name: &str, text: &str) -> String {
    let path = cluster.folder().join(name);
    std::fs::write(&path, text).expect("the folder can be written");
    path.to_string_lossy().into()
}

fn data(cluster: &Cluster, vm: &str) -> Value {
    cluster.json(1, &["vm", "cloud-init", "show", vm])
}

fn seed_text(cluster: &Cluster, vm: &str) -> String {
    let mut seed = cluster.open(1, data(cluster, vm)["volume"].as_str().expect("a seed"));
    String::from_utf8_lossy(&seed.read(0, seed.size() as usize).expect("a read")).into()
}

/// Fills the first and the last block of a volume.
fn mark(cluster: &Cluster, volume: &str, byte: u8) {
    let mut client = cluster.open(1, volume);
    for offset in [0, client.size() - BLOCK as u64] {
        client.write(offset, &[byte; BLOCK]).expect("a write");
    }
    client.flush().expect("a flush");
}

fn marks(cluster: &Cluster, volume: &str) -> [u8; 2] {
    let mut client = cluster.open(1, volume);
    [0, client.size() - BLOCK as u64].map(|offset| client.read(offset, BLOCK).expect("a read")[0])
}

#[test]
fn vms_from_a_template_share_its_hardware_and_nothing_of_its_identity() {
    let cluster = Cluster::start(1);
    cluster.add_idle_image();
    let key = file(&cluster, "key.pub", KEY);
    cluster.run(
        1,
        &format!(
            "vm create {IMAGE} base --memory 256M --cpus 2 --tpm --uefi --tag own --user ops --ssh-key {key}"
        ),
    );
    cluster.run(1, "vm disk add base --size 8M");
    cluster.run(1, "vm disk set base base-2 --iops-limit 500");
    // The UEFI variables begin their volume, and the TPM's state ends it.
    for volume in ["base-2", "base-uefi"] {
        mark(&cluster, volume, 1);
    }

    let making =
        cluster.post(1, "/v1/images", &json!({ "name": "gold", "from_vm": "base" })).expect("a task");
    assert!(making["warnings"].to_string().contains("tags and note"), "{making}");
    cluster.run(1, &format!("task wait {}", making["id"]));
    assert_eq!(cluster.json(1, &["vm", "snapshot", "ls", "base"])["items"], json!([]));
    assert_eq!(marks(&cluster, "image-gold-uefi"), [1, 0]);
    assert!(cluster.run(1, "image show gold").contains("(virtio, at most 500 IOPS)"));
    assert!(cluster.refused(1, &["volume", "rm", "image-gold-2", "--yes"]).contains("image gold"));

    // Each VM has its own tags and user-data. A missing file creates none of them.
    let pattern = cluster.folder().join("{name}.yaml");
    let series =
        format!("vm create gold web --tag n{{n}} --overcommit --user-data {} --count", pattern.display());
    for number in 1..=10 {
        file(&cluster, &format!("web-{number}.yaml"), &format!("#cloud-config\nsecret: s{number}"));
    }
    assert!(cluster.refused(1, &Vec::from_iter(series.split(' ').chain(["11"]))).contains("web-11.yaml"));
    cluster.run(1, &format!("{series} 10"));
    cluster.run(1, "vm create gold plain --full-copy --cpus 1 --overcommit");

    let all = cluster.json(1, &["vm", "ls"]);
    for identity in ["/uuid", "/interfaces/0/mac", "/generation_id"] {
        let values =
            all.as_array().expect("a list").iter().map(|vm| vm.pointer(identity).map(Value::to_string));
        assert_eq!(BTreeSet::from_iter(values).len(), 12, "{identity}");
    }
    let web = cluster.vm("web-7");
    assert_eq!(
        json!([web["cpus"], web["memory"], web["tpm"], web["tags"]]),
        json!([2, 256 << 20, true, ["n7"]])
    );
    assert_eq!(marks(&cluster, "web-7-uefi"), [1, 0]);
    let uuid = web["uuid"].as_str().expect("a UUID");
    assert!(seed_text(&cluster, "web-7").contains(&format!("id={uuid}")), "the guest gets a machine ID");
    assert_eq!(cluster.run(1, "vm cloud-init show web-7 --user-data").trim(), "#cloud-config\nsecret: s7");
    assert!(!data(&cluster, "web-7").to_string().contains("secret"));
    until("the audit trail has the read", LIMIT, || {
        cluster.run(1, "events").contains("web-7/cloud-init/user-data")
    });

    // The original has never run, so a VM without a login of its own gets the original's.
    assert_eq!(data(&cluster, "plain")["ssh_keys"], json!([KEY]));
    assert_ne!(data(&cluster, "plain")["instance_id"], data(&cluster, "base")["instance_id"]);

    // Another version under the same name leaves the VMs alone, and needs no original afterwards.
    mark(&cluster, "base-2", 2);
    cluster.run(1, "image rm gold --yes");
    cluster.run(1, "image add gold --from-vm base");
    cluster.run(1, "vm rm base --now --yes");
    cluster.run(1, "vm create gold next --overcommit");
    assert_eq!(["web-7-2", "plain-2", "next-2"].map(|it| marks(&cluster, it)), [[1, 1], [1, 1], [2, 2]]);

    // The first version returns from the bin beside its successor.
    assert!(cluster.refused(1, &["bin", "restore", "gold"]).contains("image named"));
    cluster.run(1, "bin restore gold --as first");
    assert_eq!(marks(&cluster, "image-first-2"), [1, 1]);
    a_template_returns_whole_from_its_backup(&cluster);
}

fn a_template_returns_whole_from_its_backup(cluster: &Cluster) {
    let template = || cluster.json(1, &["image", "show", "first"])["template"].take();
    let before = template();
    cluster.run(1, &format!("backup target add {}", cluster.folder().join("repo").display()));
    let read = [(); 2].map(|()| cluster.json(1, &["backup", "create", "first"])["read_bytes"].as_u64());
    assert!(read[0] > Some(0) && read[1] == Some(0), "a template is read only once: {read:?}");
    assert!(
        cluster.refused(1, &["backup", "restore", "first", "--in-place", "--yes"]).contains("never changes")
    );

    cluster.run(1, "image rm first --now --yes");
    assert!(cluster.run(1, "backup restore first").contains("restored as first"));
    assert_eq!(template(), before);
    assert_eq!(["image-first-2", "image-first-uefi"].map(|it| marks(cluster, it)), [[1, 1], [1, 0]]);

    cluster.run(1, "vm create first heir --overcommit");
    assert_eq!((marks(cluster, "heir-2"), &data(cluster, "heir")["ssh_keys"]), ([1, 1], &json!([KEY])));
}

#[test]
fn a_clone_keeps_its_login_and_the_data_of_a_running_vm_is_replaced() {
    let cluster = Cluster::start(1);
    cluster.add_idle_image();
    let key = file(&cluster, "key.pub", KEY);
    cluster.create_vm("base", &["--user", "ops", "--ssh-key", &key]);
    cluster.run(1, "vm snapshot create base pristine");
    cluster.run(1, "vm start base");

    // Only a guest that has run has its users already.
    cluster.run(1, "vm clone base@pristine early --tag test");
    cluster.run(1, "vm clone base late");
    assert_eq!(
        json!([data(&cluster, "early")["user"], cluster.vm("early")["tags"]]),
        json!(["ops", ["test"]])
    );
    assert!(seed_text(&cluster, "late").contains("users: []"));
    cluster.run(1, "vm cloud-init set late --name-servers 192.0.2.1");
    assert!(seed_text(&cluster, "late").contains("users: []"), "the guest gets no default user");
    cluster.run(1, "image add gold --from-vm base");
    assert_eq!(cluster.json(1, &["image", "show", "gold"])["template"]["passes_on_login"], false);

    // Larger data enlarges the seed. Only other data gets another instance ID, and leaves nothing of the old.
    let first = data(&cluster, "base");
    let script = file(&cluster, "script", &"#!/bin/sh\n".repeat(2000));
    let set = |option: &str| {
        cluster.run(1, &format!("vm cloud-init set base {option}"));
        [data(&cluster, "base")["instance_id"].clone(), cluster.vm("base")["revision"].clone()]
    };
    let second = set(&format!("--user-data {script}"));
    assert_ne!(second[0], first["instance_id"]);
    assert_eq!(set(&format!("--user-data {script}")), second);
    let third = set(&format!("--user ada --ssh-key {key}"));
    assert!(third[0] != second[0] && third[1] != second[1], "{third:?}");
    assert!(!seed_text(&cluster, "base").contains("/bin/sh"));
    cluster.run(1, "vm stop base --yes");

    // The clone of a snapshot has the data from that time.
    cluster.run(1, "vm clone base@pristine earlier");
    assert_eq!(data(&cluster, "earlier")["user"], "ops");

    // The record of the address follows a rollback.
    cluster.run(1, "network add lan --bridge absent0");
    cluster.create_vm("fixed", &["--network", "lan", "--ip", "192.0.2.10/24"]);
    cluster.run(1, "vm snapshot create fixed first");
    cluster.run(1, "vm cloud-init set fixed --ip 192.0.2.20/24");
    cluster.run(1, "vm rollback fixed first");
    assert_eq!(cluster.vm("fixed")["interfaces"][0]["static_address"], "192.0.2.10/24");

    // The data follows a new MAC address.
    cluster.run(1, "vm rm fixed --yes");
    cluster.run(1, "bin restore fixed --new-identity");
    let mac = cluster.vm("fixed")["interfaces"][0]["mac"].to_string();
    assert!(seed_text(&cluster, "fixed").contains(&mac));
    assert_eq!(data(&cluster, "fixed")["ip"], "192.0.2.10/24");

    // An answer file is a CD-ROM, with which QEMU starts.
    let answers = file(&cluster, "answers.xml", ANSWERS);
    cluster.create_vm("bare", &[]);
    assert_eq!(data(&cluster, "bare")["volume"], Value::Null);
    cluster.run(1, &format!("vm clone bare windows --user-data {answers}"));
    cluster.run(1, &format!("vm cloud-init set bare --user-data {answers}"));
    for vm in ["bare", "windows"] {
        assert_eq!(data(&cluster, vm)["user_data_kind"], "answer-file");
        assert_eq!(cluster.vm(vm)["disks"][1]["bus"], "sata");
    }
    cluster.run(1, "vm start windows");
    cluster.wait_vm_runs("windows", None);
}
