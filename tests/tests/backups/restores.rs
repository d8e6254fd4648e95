//! Tests restores from a damaged target, in place, and across interruptions.

use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{succeed, until};
use serde_json::json;

/// The repository loses 1 MiB of a backup, at the offset of 32 MiB. A restore over the original volume fails until the
/// loss is accepted. It must then outlast a power cut and a missing target, and report exactly that range.
#[test]
fn a_restore_in_place_survives_interruptions_and_lists_its_losses() {
    let mut cluster = Cluster::with(Options { volume: "64M".into(), ..Options::new(1) });
    cluster.wait_for_snapshots();
    let folder = cluster.folder().to_string_lossy().into_owned();
    let shell = |script: &str| succeed("bash", &["-ec", &format!("cd {folder}; {script}")]);
    cluster.run(1, &format!("backup target add {folder}/repo"));

    // The data must not compress, so that the largest pack is the one that has it.
    shell("head -c 2M /dev/urandom > data");
    let data = std::fs::read(cluster.folder().join("data")).expect("the data");
    cluster.open(1, VOLUME).write(32 << 20, &data).expect("a write");
    cluster.fill(VOLUME, 0..16, 1);
    let stored = cluster.json(1, &["backup", "create", VOLUME]);
    cluster.fill(VOLUME, 8..2000, 2);

    // The index is lost, and one chunk is wrong.
    shell(
        "rm repo/index/*; echo wrong | dd of=$(ls -S repo/data/*/* | head -1) bs=1 seek=500000 conv=notrunc",
    );
    let said = cluster.refused(1, &["backup", "restore", VOLUME, "--in-place"]);
    assert!(said.contains("overwritten nothing") && said.contains("--accept-loss"), "{said}");
    cluster.assert_content(1, VOLUME, &[(0..8, 1), (8..2000, 2)]);
    cluster.fill(VOLUME, 0..1, 2);
    cluster.refused(1, &["backup", "verify", "--all"]);
    assert!(
        cluster.refused(1, &["backup", "restore", VOLUME, "--in-place"]).contains("choose another backup")
    );

    let id = stored["backup"]["id"].as_str().expect("an ID");
    let request = json!({ "name": VOLUME, "disk": VOLUME, "in_place": true, "accept_loss": true });
    let path = format!("/v1/backup-targets/default/backups/{id}/restore");

    // A restore that fails after its first write names the command that undoes it.
    let cancelled = cluster.post(1, &path, &request).expect("a task");
    cluster.stop_worker(1, || cluster.run(1, "volume snapshot ls demo").contains("before-restore-"));
    cluster.run(1, &format!("task cancel {}", cancelled["id"]));
    cluster.wait_alarm(1, "rollback-unfinished", "holdfast volume rollback demo before-restore-");
    let snapshots = cluster.run(1, "volume snapshot ls demo");

    let task = cluster.post(1, &path, &request).expect("a task");
    cluster.stop_worker(1, || true);
    assert!(cluster.refused(1, &["backup", "rm", id, "--yes"]).contains("is restoring this backup"));
    cluster.cut_power(1);
    shell("mv repo away");

    cluster.start_host(1);
    until("the restore waits", LIMIT, || cluster.log_tail(1).contains("a restore is interrupted"));
    shell("mv away repo");

    let done = cluster.json(1, &["task", "wait", &task["id"].to_string()]);
    assert_eq!(done["result"]["lost"], json!([{ "volume": VOLUME, "offset": 32 << 20, "length": 1 << 20 }]));
    assert!(snapshots.contains(done["result"]["snapshot"].as_str().expect("the first snapshot")));
    cluster.assert_content(1, VOLUME, &[(0..16, 1), (16..8448, 0)]);
    cluster.fill(VOLUME, 0..1, 3);
}

/// The VM `db` is deleted, and an unrelated volume takes the name of its disk `pgdata`. The restore must name that disk
/// `pgdata-alt`, and the policy's exclusion must follow it. Each disk has its own pattern, and the unrelated volume keeps
/// its zeros.
#[test]
fn a_restored_vm_keeps_its_disks_and_plans_and_a_reused_name_is_not_overwritten() {
    let cluster = Cluster::start(1);
    cluster.wait_for_snapshots();
    cluster.add_idle_image();
    let run = |command: &str| cluster.run(1, command);
    run(&format!("backup target add {}/repo", cluster.folder().display()));

    run("vm create tiny db --memory 128M");
    for (disk, value) in [("db-3", 3), ("pgdata", 4)] {
        run(&format!("vm disk add db --size 8M --volume {disk}"));
        cluster.fill(disk, 0..1, value);
    }

    let whole = cluster.json(1, &["backup", "create", "db"]);
    run("backup policy add p --vms db --exclude-disks pgdata --every 300d --keep 1");
    // The list has the manual backup first, and then the policy's backup.
    let scheduled = || cluster.json(1, &["backup", "ls"])[1]["id"].clone();
    until("the policy has run", LIMIT, || scheduled().is_string());
    let first_scheduled = scheduled();

    run("backup create volume:pgdata");

    run("vm rm db --now --yes");
    run("volume create pgdata --size 8M");
    assert!(run("backup ls").contains("another volume has this name now"));
    let in_place = ["backup", "restore", "db", "--disk", "pgdata", "--in-place", "--force"];
    assert!(cluster.refused(1, &in_place).contains("the original of pgdata"));

    let id = whole["backup"]["id"].as_str().expect("an ID");
    assert!(run(&format!("backup restore {id}")).contains("policy p"));
    assert!(run("backup policy ls").contains("pgdata-alt"));
    until("the policy replaces its first backup", LIMIT, || scheduled() != first_scheduled);

    // An interrupted restore in place is undone by the command that its alarm names.
    let path = format!("/v1/backup-targets/default/backups/{id}/restore");
    cluster.fill("db-3", 0..1, 5);
    let cancelled = cluster.post(1, &path, &json!({ "in_place": true })).expect("a task");
    cluster.stop_worker(1, || run("vm snapshot ls db").contains("before-restore-"));
    run(&format!("task cancel {}", cancelled["id"]));
    let kept = cluster.json(1, &["vm", "snapshot", "ls", "db"])["items"].take();
    let kept = kept.as_array().into_iter().flatten().find(|it| it["kind"] == "rollback").expect("a snapshot");
    let undo = format!("vm rollback db {}", kept["name"].as_str().expect("a name"));
    cluster.wait_alarm(1, "rollback-unfinished", &format!("holdfast {undo}"));
    assert!(cluster.refused(1, &["task", "wait", &cancelled["id"].to_string()]).contains(&undo));
    let removal = ["vm", "snapshot", "rm", "db", kept["name"].as_str().expect("a name")];
    assert!(cluster.refused(1, &removal).contains("Only this snapshot can undo"));
    run(&format!("{undo} --yes"));
    cluster.assert_content(1, "db-3", &[(0..1, 5)]);

    // The restore in place that was refused above now goes to the renamed disk.
    assert_eq!(cluster.json(1, &in_place)["result"]["name"], "pgdata-alt");
    run(&format!("backup restore {id} --in-place"));
    for (disk, value) in [("db-3", 3), ("pgdata-alt", 4), ("pgdata", 0)] {
        cluster.assert_content(1, disk, &[(0..1, value)]);
    }

    run("vm disk add db --size 8M --volume later");
    assert_eq!(cluster.json(1, &["vm", "snapshot", "ls", "db"])["items"][0]["added"], json!(["later"]));
}

/// The VM `fw` is deleted with its two networks and its CD-ROM image. A restore must name the missing networks, and refuse
/// to put both interfaces on one network. The disk `cache` was not backed up, so it returns empty, in its old position.
#[test]
fn a_restore_names_all_that_is_missing_joins_no_networks_and_keeps_the_slots() {
    let cluster = Cluster::start(1);
    cluster.wait_for_snapshots();
    cluster.add_idle_image();
    let run = |command: &str| cluster.run(1, command);
    let refused = |command: &str| cluster.refused(1, &Vec::from_iter(command.split(' ')));

    let networks =
        ["network add office --bridge absent0 --vlan 21", "network add dmz --bridge absent1 --trunk 7,10-19"];
    for command in networks {
        run(command);
    }
    std::fs::write(cluster.folder().join("rescue"), [1; 4096]).expect("an image");
    run(&format!("image add rescue {}/rescue", cluster.folder().display()));
    run(&format!("backup target add {}/repo", cluster.folder().display()));

    run("vm create tiny fw --memory 128M --network office --network dmz");
    run("vm set fw --cdrom rescue");
    for disk in ["cache", "logs"] {
        run(&format!("vm disk add fw --size 8M --volume {disk}"));
        cluster.fill(disk, 0..1, 1);
    }

    run("backup policy add p --vms fw --exclude-disks cache --every 300d --keep 2");
    until("the policy has run", LIMIT, || crate::status(&cluster, "fw")["attempt"].is_object());

    let before = cluster.json(1, &["vm", "show", "fw"]);
    for command in ["vm rm fw --now", "network rm office", "network rm dmz", "image rm rescue"] {
        run(&format!("{command} --yes"));
    }

    let said = refused("backup restore fw");
    assert!(networks.iter().all(|command| said.contains(&format!("`holdfast {command}`"))), "{said}");
    run(networks[0]);
    assert!(refused("backup restore fw --network office").contains("would join"));
    assert!(refused("backup restore fw --network dnz=user").contains("no network dnz"));

    let said = run("backup restore fw --network dmz=user");
    assert!(said.contains("CD-ROM rescue") && said.contains("file systems: cache."), "{said}");

    let after = cluster.json(1, &["vm", "show", "fw"]);
    assert_eq!([0, 1].map(|at| &after["interfaces"][at]["network"]), ["office", "user"]);
    assert_eq!(after["disks"], before["disks"]);
    cluster.assert_content(1, "cache", &[(0..1, 0)]);
    cluster.assert_content(1, "logs", &[(0..1, 1)]);
    assert!(run("backup policy ls").contains("cache"), "the empty disk stays excluded");
}

/// The VM `db` is backed up and then renamed to `erp`, so its backup is found under the new name. A clone and a restored
/// copy get no tags while the original exists, and thus join no policy.
#[test]
fn backups_follow_a_renamed_vm_and_a_copy_inherits_no_tags() {
    let cluster = Cluster::start(1);
    cluster.wait_for_snapshots();
    let run = |command: &str| cluster.run(1, command);
    run(&format!("backup target add {}/repo", cluster.folder().display()));
    run("vm create db --disk 8M --memory 128M --tag prod");
    run("backup policy add p --tag prod --every 300d --keep 2");
    until("the policy has run", LIMIT, || crate::status(&cluster, "db")["attempt"].is_object());

    run("vm rename db erp");
    run("vm clone erp db");
    assert_eq!(cluster.vm("db")["disks"][0]["volume"], "db");
    run("backup restore erp --as erp-restored");
    assert_eq!(cluster.json(1, &["vm", "ls", "--tag", "prod"]).as_array().map(Vec::len), Some(1));
    let refused = |command: &str| cluster.refused(1, &Vec::from_iter(command.split(' ')));
    assert!(refused("vm set erp --untag prdo").contains("is not among the tags"));
    assert!(refused("vm set erp --untag prod").contains("Policy p will no longer back up"));
    run("vm set erp --tags gold --yes");
    assert!(cluster.refused(1, &["vm", "start", "db", "--tag", "prod"]).contains("has the tag"));
    assert_eq!(cluster.json(1, &["vm", "restart", "db", "erp"])[0]["state"], "stopped");

    run("vm rm erp");
    assert!(run("vm rename erp-restored erp").contains("does not inherit"));
    assert_eq!(cluster.vm("erp")["disks"][0]["volume"], "erp");
    // The original is gone, so this restore takes its place.
    run("backup restore erp --as original");
    assert_eq!(cluster.vm("original")["tags"], json!(["gold"]), "the last tags count, not the backup's");
    assert!(refused("backup restore erp --in-place").contains("an earlier virtual machine"));
    let _client = holdfast_tests::nbd::Client::connect(cluster.address(1), "db", LIMIT).expect("a session");
    assert!(refused("vm rename db other").contains("in use"));
}

/// The same ESXi VM is imported twice, so both imports have the same UUID. The first is renamed to `pilot` and deleted,
/// and the second is `web`. Their backups must stay apart, and `pilot` may return only with a new UUID.
#[test]
fn each_import_of_a_source_has_its_own_backups_and_gets_its_hardware_back() {
    let cluster = Cluster::start(1);
    cluster.wait_for_snapshots();
    let run = |command: &str| cluster.run(1, command);
    let refused = |command: &str| cluster.refused(1, &Vec::from_iter(command.split(' ')));
    let source = cluster.folder().join("source");
    holdfast_tests::esxi::write_vm(&source, "web", 1, 1);
    crate::histories::add_cheap_target(&cluster, "default", &cluster.folder().join("repo"));
    run("backup policy add p --all --except-volumes demo --every 300d --keep 1");

    let import = || {
        run(&format!("vm import {} --yes", source.display()));
        until("the policy has run", LIMIT, || {
            let all = cluster.json(1, &["backup", "status"]);
            all.as_array().into_iter().flatten().any(|row| row["name"] == "web" && row["attempt"].is_object())
        });
        cluster.vm("web")["uuid"].clone()
    };

    let uuid = import();
    run("vm rename web pilot");
    run("vm rm pilot --yes");
    assert_eq!(import(), uuid);
    let all = cluster.json(1, &["backup", "ls"]);
    assert_eq!([0, 1].map(|at| &all[at]["name"]), ["pilot", "web"]);

    assert!(refused("backup restore pilot --in-place --as web").contains("another virtual machine"));
    run("backup restore pilot --as copy");
    assert_ne!(cluster.vm("copy")["uuid"], uuid);

    // A restore in place refuses other firmware, but resets the disk's bus by itself.
    run("vm disk set web web --bus virtio");
    run("vm set web --uefi --memory 256M");
    let said = refused("backup restore web --in-place");
    assert!(said.contains("UEFI off") && said.contains("`holdfast vm set web --no-uefi`"), "{said}");
    run("vm set web --no-uefi --yes");
    run("backup restore web --in-place");
    assert_eq!(cluster.vm("web")["disks"][0]["bus"], "sata");

    assert!(refused("bin restore pilot").contains("--new-identity"));
    run("bin restore pilot --new-identity");
    assert_ne!(cluster.vm("pilot")["uuid"], uuid);
    run("backup restore pilot --in-place");
}
