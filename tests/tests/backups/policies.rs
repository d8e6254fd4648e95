//! Tests backup policies with a real daemon and two targets.

use holdfast_tests::cluster::{Cluster, VOLUME};
use holdfast_tests::until;
use holdfast_tests::wait::LIMIT;

/// A volume is backed up to the targets `nas` and `far`. A target's base is the snapshot of its last backup, from which
/// the next one finds the changes. So there is one snapshot for each target, and one changed block costs each target a
/// read of 4 MiB.
#[test]
fn each_target_has_its_own_policy_and_its_own_base() {
    let cluster = Cluster::start(1);
    cluster.wait_for_snapshots();
    cluster.fill(VOLUME, 0..2048, 1);
    cluster.run(1, &format!("backup target add {} --name nas", cluster.folder().join("nas").display()));
    crate::histories::add_cheap_target(&cluster, "far", &cluster.folder().join("far"));

    for name in ["nas", "far"] {
        cluster.run(1, &format!("backup policy add {name} --all --target {name} --every 300d --keep 2"));
    }
    until("both targets have a backup", LIMIT, || {
        let all = cluster.json(1, &["backup", "status"]);
        (0..2).all(|row| all[row]["last_ms"].is_u64() && all[row]["attempt"].is_object())
    });

    cluster.fill(VOLUME, 0..1, 2);
    for name in ["nas", "far"] {
        assert_eq!(cluster.json(1, &["backup", "create", VOLUME, "--target", name])["read_bytes"], 4 << 20);
    }
    assert_eq!(cluster.snapshots(VOLUME).len(), 2);

    let changed = cluster.run(1, "backup policy set nas --at 02:30 --zone Europe/Berlin --keep-monthly 12");
    assert!(changed.contains("02:30 Europe/Berlin, keeping 2 latest and 12 monthly"), "{changed}");
    assert!(cluster.refused(1, &["backup", "policy", "set", "nas", "--zone", "Mars"]).contains("unknown"));
    assert!(cluster.refused(1, &["backup", "target", "rm", "far", "--yes"]).contains("policy far"));
    assert!(cluster.refused(1, &["backup", "policy", "rm", "far"]).contains("no longer back up volume demo"));
    cluster.run(1, "backup policy rm far --yes");

    a_shorter_retention_says_what_it_deletes(&cluster);
    the_alarm_stays_until_the_password_is_confirmed(&cluster);

    assert!(cluster.refused(1, &["backup", "target", "rm", "far"]).contains("forget the password"));
    cluster.run(1, "backup target rm far --yes");
    assert_eq!(cluster.snapshots(VOLUME).len(), 1);

    a_deleted_vm_loses_nothing_in_silence(&cluster);
    an_excluded_disk_returns_without_its_pool(&cluster);
    the_policies_of_deleted_vms_go_with_their_target(&cluster);
}

fn the_policies_of_deleted_vms_go_with_their_target(cluster: &Cluster) {
    let run = |command: &str| cluster.run(1, command);
    let refused = |command: &str| cluster.refused(1, &Vec::from_iter(command.split(' ')));
    // Retry, because a command may be refused while a scheduled backup is running.
    let insist = |command: &str| {
        until(command, LIMIT, || cluster.try_cli(1, &Vec::from_iter(command.split(' '))).is_ok());
    };
    insist("vm rm web --yes");
    std::fs::rename(cluster.folder().join("vms"), cluster.folder().join("away")).expect("it can be moved");
    assert!(refused("bin restore web").contains("not counted"));
    run("bin restore web --force");
    insist("vm rm web --yes");
    assert!(refused("backup target rm vms --yes").contains("policy gold"));
    insist("vm rm db --now --yes");
    insist("backup target rm vms --dry-run");
    assert!(refused("backup target rm vms").contains("Policy lean will be removed too"));
    run("backup target rm vms --yes");
    assert!(!run("backup policy ls").contains("lean"));
}

/// Checks that a policy change which would delete backups in the target `far` counts them and asks for consent. `run_once`
/// adds the policy and waits for its first backup, after which the next run is due at a whole day.
fn a_shorter_retention_says_what_it_deletes(cluster: &Cluster) {
    let policy =
        |verb: &str, options: &str| cluster.run(1, &format!("backup policy {verb} demo-far {options}"));
    let add = |options: &str| policy("add", &format!("--volumes demo --target far --every 300d {options}"));
    let stored = || cluster.json(1, &["backup", "ls", "--target", "far"]).as_array().map_or(0, Vec::len);
    let run_once = || {
        let next = || cluster.json(1, &["backup", "status"])[0]["next_ms"].as_u64();
        assert!(add("--keep 5").contains("policy demo-far"));
        until("the next run is planned", LIMIT, || next().is_some_and(|due| due % 86_400_000 == 0));
        until("no task runs", LIMIT, || !cluster.run(1, "--json task ls").contains("\"running\""));
    };

    run_once();
    policy("rm", "--yes");
    run_once();

    let said = cluster.refused(1, &["backup", "policy", "set", "demo-far", "--keep", "1"]);
    assert!(said.contains("delete 1 existing backup in target far: 1 of volume demo"), "{said}");
    assert!(policy("set", "--keep 1 --dry-run").contains("1 instead of 5 latest"));
    assert!(cluster.run(1, "backup policy ls").contains("keeping 5 latest"));

    policy("set", "--keep 1 --yes");
    let before = stored();
    cluster.run(1, "backup prune --target far");
    assert_eq!(stored(), before - 1);
    policy("rm", "--yes");

    // The first backup of a new policy would displace the only remaining backup.
    let preview = || add("--keep 1 --dry-run");
    assert!(preview().contains("delete 1 existing backup"));
    let [far, away] = ["far", "away"].map(|name| cluster.folder().join(name));
    std::fs::rename(&far, &away).expect("the target can be moved");
    assert!(preview().contains("could not be counted"));
    std::fs::rename(&away, &far).expect("the target can be moved");
}

/// Checks that no command lets the backups of a deleted VM expire without a warning. The VM `db` has two backups when its
/// policy is lowered to keep one, so bringing it back would delete some.
fn a_deleted_vm_loses_nothing_in_silence(cluster: &Cluster) {
    let run = |command: &str| cluster.run(1, command);
    let refused = |command: &str| cluster.refused(1, &Vec::from_iter(command.split(' ')));

    run("backup policy rm nas --yes");
    run("backup target rm nas --yes");
    crate::histories::add_cheap_target(cluster, "vms", &cluster.folder().join("vms"));
    cluster.add_idle_image();
    for name in ["db", "web"] {
        run(&format!("vm create tiny {name} --memory 128M"));
    }

    run("backup policy add gold --vms db --every 300d --keep 5");
    wait_for_backups(cluster, "db", 1);
    run("backup policy rm gold --yes");
    run("backup policy add gold --vms db,web --every 300d --keep 5");
    wait_for_backups(cluster, "db", 2);

    run("vm rm db --yes");
    assert!(refused("backup policy set gold --keep 1").contains("2 of db"));
    run("backup policy set gold --keep 1 --yes");
    assert!(refused("backup restore db").contains("delete 2 of the 2 backups"));
    // The bin keeps the time of the last backup, so no new one is due.
    assert!(refused("bin restore db").contains("delete 1 of the 2 backups"));
    run("backup restore db --force");
    wait_for_backups(cluster, "db", 1);

    run("backup policy set gold --vms db --yes");
    run("vm rm db --now --yes");
    run("backup restore db");
    assert!(run("backup policy set gold --keep 9").contains("covers VMs db"));
}

fn an_excluded_disk_returns_without_its_pool(cluster: &Cluster) {
    let run = |command: &str| cluster.run(1, command);
    let disk = cluster.folder().join("fast").display().to_string();
    run("pool create fast");
    run(&format!("disk add {disk}:1G --pool fast"));
    run("vm disk add web --size 8M --volume cache --pool fast");
    run("backup policy add lean --vms web --exclude-disks cache --every 300d --keep 1 --yes");
    wait_for_backups(cluster, "web", 2);
    run("vm rm web --now --yes");
    until("the disk can be evacuated", LIMIT, || cluster.try_cli(1, &["disk", "evacuate", &disk]).is_ok());
    until("the disk is removed", LIMIT, || cluster.try_cli(1, &["disk", "rm", &disk]).is_ok());
    run("pool rm fast");
    assert!(run("backup restore web").contains("file systems: cache."));
}

fn wait_for_backups(cluster: &Cluster, name: &str, count: usize) {
    until("the policy has run", LIMIT, || {
        let all = cluster.json(1, &["backup", "ls"]);
        all.as_array().into_iter().flatten().filter(|it| it["name"] == name).count() == count
            && !cluster.run(1, "--json task ls").contains("\"running\"")
    });
}

fn the_alarm_stays_until_the_password_is_confirmed(cluster: &Cluster) {
    until("the alarm is raised", LIMIT, || {
        cluster.run(1, "alarm ls").contains("password of backup target nas")
    });
    let file = cluster.folder().join("password");
    std::fs::write(&file, cluster.run(1, "backup target password nas")).expect("the folder can be written");
    // This fails unless the password opens the repository.
    cluster.run(1, &format!("backup target set nas --password-file {} --dry-run", file.display()));
    cluster.run(1, "backup target password nas --stored");
    assert!(cluster.refused(1, &["backup", "target", "password", "nas"]).contains("not shown"));
    until("the alarm ends", LIMIT, || !cluster.run(1, "status").contains("password"));
}
