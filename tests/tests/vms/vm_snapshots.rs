//! Tests snapshots, clones and backups of VMs with real guests.

use holdfast_tests::cluster::Cluster;
use holdfast_tests::process::Signal;
use holdfast_tests::until;
use holdfast_tests::vms::HeartbeatReader;
use holdfast_tests::wait::LIMIT;
use serde_json::Value;

/// Writes a word to the guest's second disk.
fn write_mark(cluster: &Cluster, vm: &str, word: &str) {
    let line =
        format!("echo {word} | dd of=/dev/vdc bs=4096 conv=sync,fsync 2>/dev/null && echo \"is\" written\n");
    until("the guest writes", LIMIT, || {
        cluster.type_into(vm, 1, &format!("[ -b /dev/vdc ] && {line}")).contains("is written")
    });
}

fn mark(cluster: &Cluster, volume: &str) -> String {
    let block = cluster.open(1, volume).read(0, 4096).expect("a read");
    String::from_utf8_lossy(&block).trim_end_matches(['\0', '\n']).to_owned()
}

/// Asserts that `copy` has another identity than `original`, also for cloud-init.
fn assert_new_identity(cluster: &Cluster, original: &Value, copy: &str) {
    let vm = cluster.vm(copy);
    assert!(
        vm["uuid"] != original["uuid"] && vm["interfaces"][0]["mac"] != original["interfaces"][0]["mac"],
        "{vm}"
    );
    assert_ne!(vm["generation_id"], original["generation_id"]);
    let mut seed = cluster.open(1, &format!("{copy}-seed"));
    let text = String::from_utf8_lossy(&seed.read(0, seed.size() as usize).expect("a read")).replace('-', "");
    assert!(text.contains(vm["uuid"].as_str().expect("a UUID")), "the seed has the new instance ID");
    assert_eq!((&vm["state"], &vm["memory"]), (&"stopped".into(), &original["memory"]));
}

#[test]
fn a_running_vm_is_snapshotted_migrated_rolled_back_cloned_and_restored() {
    let cluster = Cluster::start(3);
    cluster.wait_for_snapshots();
    cluster.add_image();
    let user_data = cluster.folder().join("user-data");
    std::fs::write(&user_data, "#cloud-config\nuser: admin\n").expect("the folder can be written");
    cluster.run_vm("web", &["--user-data", &user_data.to_string_lossy()]);
    assert_eq!(cluster.json(1, &["volume", "show", "web"])["origin"], "image-tiny@image");

    let mut beats = HeartbeatReader::connect(&cluster, 1, "web");
    let beat = beats.wait_newer_than(0);
    cluster.run(1, "vm disk add web --size 8M");
    let disk = cluster.vm("web")["disks"][2]["volume"].as_str().expect("the new disk").to_owned();

    write_mark(&cluster, "web", "good");
    cluster.run(2, "vm snapshot create web before-update");
    write_mark(&cluster, "web", "bad");
    cluster.run(1, "vm migrate web");
    cluster.run(3, "vm snapshot create web after-update");
    let beat = beats.latest().map(|latest| beats.wait_more(&latest, 5)).unwrap_or(beat);
    drop(beats);

    assert!(cluster.refused(1, &["vm", "rollback", "web", "before-update"]).contains("--restart"));
    assert!(
        cluster.refused(1, &["volume", "rollback", &disk, "before-update"]).contains("virtual machine web")
    );

    let generation_id = cluster.vm("web")["generation_id"].clone();
    cluster.run(1, "vm rollback web before-update --restart");
    assert_ne!(cluster.vm("web")["generation_id"], generation_id);
    until("the history shows the rollback", LIMIT, || {
        cluster.run(1, "events --vm web").contains("succeeded: roll")
    });
    assert_eq!([mark(&cluster, &disk), mark(&cluster, &format!("{disk}@after-update"))], ["good", "bad"]);

    let mut beats = HeartbeatReader::connect(&cluster, 1, "web");
    let beat = beats.wait_newer_than(beat.generation);
    beats.wait_more(&beat, 5);
    drop(beats);

    let original = cluster.vm("web");
    let folder = cluster.folder().join("repository");
    cluster.run(1, &format!("backup target add {}", folder.display()));
    cluster.run(1, "backup create web");

    cluster.run(1, "vm clone web@after-update copy");
    cluster.run(1, &format!("volume snapshot rm {disk} before-update --yes"));
    assert!(
        cluster
            .refused(1, &["vm", "clone", "web@before-update", "half"])
            .contains("on disk web-2 was deleted")
    );

    cluster.run(1, "vm rm web --force --yes");
    cluster.run(1, "bin restore web");
    assert_eq!(
        (cluster.vm("web")["uuid"].clone(), mark(&cluster, &disk)),
        (original["uuid"].clone(), "good".into())
    );

    cluster.run(1, "vm rm web --now --force --yes");
    cluster.run(1, "image rm tiny --now --yes");
    cluster.run(2, "backup restore web --as restored --new-identity");

    for (name, word) in [("copy", "bad"), ("restored", "good")] {
        assert_new_identity(&cluster, &original, name);
        assert_eq!(mark(&cluster, &format!("{name}-2")), word);
        let mut beats = HeartbeatReader::connect(&cluster, 1, name);
        let old = beats.latest().expect("the original's heartbeat");
        cluster.run(1, &format!("vm start {name}"));
        let beat = beats.wait_newer_than(old.generation);
        beats.wait_more(&beat, 5);
        cluster.run(1, &format!("vm stop {name}"));
    }
}

#[test]
fn a_rollback_or_clone_never_leaves_out_a_disk_unless_it_is_told_to() {
    let cluster = Cluster::start(1);
    cluster.wait_for_snapshots();
    cluster.add_idle_image();
    cluster.run(1, "vm create tiny db --memory 128M");
    cluster.run(1, "vm disk add db --size 8M");
    cluster.fill("db-2", 0..1, 1);
    cluster.run(1, "vm snapshot create db good");
    cluster.run(1, "vm disk rm db db-2");
    cluster.fill("db-2", 0..1, 2);
    assert!(
        cluster.refused(1, &["vm", "rollback", "db", "good", "--force"]).contains("disk db-2 is detached")
    );
    assert!(cluster.run(1, "vm rollback db good --force --partial").contains("left out: db-2"));
    cluster.assert_content(1, "db-2", &[(0..1, 2)]);
    let clone = serde_json::json!({ "name": "db-2", "snapshot": "good" });
    let task = cluster.post(1, "/v1/vms/db/clone", &clone).expect("a task");
    assert!(task["warnings"].to_string().contains("empty /etc/machine-id"), "{task}");
    cluster.run(1, &format!("task wait {}", task["id"]));
    assert_eq!(cluster.vm("db-2")["disks"][0]["volume"], "db-2-alt");
    cluster.assert_content(1, "db-2-2", &[(0..1, 1)]);
}

#[test]
fn the_rollback_of_a_running_vm_needs_no_space_for_the_empty_part_of_a_grown_disk() {
    let cluster = Cluster::start(1);
    cluster.wait_for_snapshots();
    cluster.add_idle_image();
    cluster.run(1, "vm create tiny db --memory 128M");
    cluster.run(1, "vm disk add db --size 8M");
    cluster.run(1, "vm snapshot create db good");
    cluster.run(1, "volume resize db-2 --size 2G");
    cluster.run(1, "vm start db");
    cluster.run(1, "vm rollback db good --restart");
    assert!(cluster.run(1, "events --vm db").contains("stop immediately"));
}

#[test]
fn a_rollback_starts_no_second_guest_beside_one_on_a_silent_host() {
    let mut cluster = Cluster::start(3);
    cluster.wait_for_snapshots();
    cluster.add_idle_image();
    cluster.run(1, "vm create tiny db --memory 128M --no-ha");
    cluster.run(1, "vm snapshot create db good");
    cluster.run(1, "vm start db");
    let home = cluster.wait_vm_runs("db", None);
    let other = home % 3 + 1;
    let before = cluster.vm("db");

    cluster.signal(home, Signal::Stop);
    cluster.wait_down(other, home);
    let said = cluster.refused(other, &["vm", "rollback", "db", "good", "--restart"]);
    assert!(said.contains("cannot be stopped"), "{said}");

    cluster.signal(home, Signal::Cont);
    cluster.wait_healthy();
    assert_eq!(cluster.vm("db")["generation"], before["generation"]);

    // A forced deletion records the exit for the silent host. The restored VM must still belong to that host.
    cluster.signal(home, Signal::Stop);
    cluster.wait_down(other, home);
    cluster.run(other, "vm rm db --force");
    cluster.signal(home, Signal::Cont);
    cluster.wait_healthy();
    cluster.run(other, "bin restore db");
    cluster.run(other, "vm start db");
    assert_eq!(cluster.wait_vm_runs("db", None), home);
}
