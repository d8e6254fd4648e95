//! Restores a whole site on a new cluster. `./x test site` does it with 80 VMs, and prints the times.

use crate::histories::{PASSWORD, add_cheap_target};
use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{succeed, until};
use serde_json::{Value, json};
use std::path::Path;
use std::time::Instant;

fn start(hosts: usize) -> Cluster {
    let cluster = Cluster::with(Options { volume: "8M".into(), disk: "3G".into(), ..Options::new(hosts) });
    cluster.wait_for_snapshots();
    cluster
}

fn list(cluster: &Cluster, command: &str) -> Vec<Value> {
    cluster.json(1, &Vec::from_iter(command.split(' '))).as_array().cloned().expect("a list")
}

fn restic(folder: &Path, command: &str) -> String {
    let script = format!("RESTIC_PASSWORD={PASSWORD} restic --no-cache -r {} {command}", folder.display());
    succeed("bash", &["-c", &script])
}

fn wait_for_backups(cluster: &Cluster) {
    let waiting = || {
        let all = list(cluster, "backup status");
        all.iter().filter(|it| it["next_ms"].is_u64() && it["attempt"].is_null()).count()
    };
    while let before @ 1.. = waiting() {
        until("another backup has ended", LIMIT, || waiting() < before);
    }
}

/// Builds a site, backs it up and switches it off. Returns the cluster and its firewall.
///
/// The firewall is the VM `fw`, as the API describes it. `apps` is the number of further VMs, each with its own pattern on
/// its disk.
fn lose_site(apps: u64) -> (Cluster, Value) {
    let mut old = start(1);
    old.add_idle_image();
    add_cheap_target(&old, "nas", &old.folder().join("repo"));
    let run = |command: &str| old.run(1, command);

    run("network add office --bridge absent0 --vlan 21");
    run("network add dmz --bridge absent1");
    run("network set user --ranges 198.18.7.0/24");
    run("alarm target add ops --chat http://127.0.0.1:9/hooks/top-secret");

    run("vm create tiny fw --memory 128M --network office --network dmz");
    run("vm disk add fw --size 8M --volume cache");
    run("vm create bare --disk 8M --memory 128M --network dmz");
    run("vm disk add bare --size 8M");
    run("image add gold --from-vm bare");
    run("vm rm bare --now --yes");
    run("vm run tiny web --memory 128M --priority 200");
    run("vm create tiny retired --memory 128M");
    run("vm create tiny scratch --memory 128M");
    run("volume create spool --size 8M");
    old.add_boot_sector("rescue", &[]);
    run("vm set fw --cdrom rescue");
    for app in 1..=apps {
        run(&format!("vm create tiny app{app} --memory 128M"));
        old.fill(&format!("app{app}"), 0..2, app);
    }
    old.fill(VOLUME, 0..2, 7);

    run("volume snapshot-schedule set demo --every 300d --keep 2");
    run(
        "backup policy add p --all --except scratch --except-volumes spool --except-images tiny --exclude-disks cache \
         --every 300d --keep 1",
    );
    wait_for_backups(&old);

    // These changes follow the backups. `backup describe` stores the cluster's current settings in the target.
    run("vm rm retired --yes");
    run("vm set fw --memory 160M --tag edge");
    run("vm set web --after fw");
    run("rule add licence --vms web --only-on 1 --strict");
    run("backup describe");

    assert!(old.refused(1, &["backup", "adopt", "--yes"]).contains("its own backups"));
    let firewall = old.vm("fw");
    old.cut_power(1);
    (old, firewall)
}

fn assert_plan_names_all_that_is_missing(new: &Cluster) {
    let said = new.refused(1, &["backup", "restore", "--all", "--network", "dmz=outer"]);
    assert!(said.contains("network outer") && said.contains("restore of demo would fail"), "{said}");
    new.run(1, "volume rm demo --now --yes");
    let plan = new.run(1, "backup restore --all --network dmz=user --dry-run");
    println!("{plan}");
    assert!(!plan.contains("image-gold"), "the volumes of a template are no lost data");
    let lines = [
        "Pool default needs",
        "bridge absent0",
        "target ops",
        "no backup of: scratch, spool, tiny",
        "empty ones: cache",
        "stays deleted",
    ];
    assert!(lines.iter().all(|words| plan.contains(words)), "{plan}");
    assert!(list(new, "vm ls").is_empty() && !new.run(1, "network ls").contains("office"));
    assert!(
        new.refused(1, &["backup", "restore", "--all", "--before", "1d"]).contains("no readable description")
    );
}

/// Switches one cluster off and the other on, because they have the same addresses.
fn switch(from: &mut Cluster, to: &mut Cluster) {
    (1..=from.size()).for_each(|host| from.cut_power(host));
    (1..=to.size()).for_each(|host| to.spawn(host));
    (1..=to.size()).for_each(|host| to.wait_responsive(host));
    to.wait_healthy();
}

/// `lose_site` builds the old cluster, with the VMs `fw`, `web` and some apps, the volume `demo`, and two images. The new
/// cluster restores them all. It may change the repository only after it has adopted the backups, which locks the other
/// cluster out.
#[test]
fn a_new_cluster_restores_a_site_through_a_power_cut_and_adopts_its_backups() {
    let vms =
        std::env::var("HOLDFAST_SITE_VMS").map_or(3, |text| text.parse::<u64>().expect("a number").max(3));
    // `fw` and `web` are the two VMs that are no apps.
    let apps = vms - 2;
    let (mut old, firewall) = lose_site(apps);
    let folder = old.folder().join("repo");
    let stored = restic(&folder, "dump --tag holdfast-cluster latest /holdfast-cluster/cluster.json");
    assert!(stored.contains("127.0.0.1:9") && !stored.contains("top-secret") && !stored.contains(PASSWORD));
    // Restic drops the copies of the manifests and of the description from the files that it rewrites.
    restic(&folder, "tag --add copied");

    let mut new = start(if vms > 3 { 3 } else { 1 });
    let target = json!({ "name": "offsite", "location": folder, "password": PASSWORD });
    new.post(1, "/v1/backup-targets", &target).expect("the target is added");
    let files = || succeed("ls", &[&folder.join("snapshots").to_string_lossy()]);
    let files_before = files();
    let backups_before = list(&new, "backup ls");
    assert_plan_names_all_that_is_missing(&new);

    let began = Instant::now();
    let request = json!({ "networks": { "dmz": "user" } });
    let task = new.post(1, "/v1/backup-targets/offsite/restore", &request).expect("a task");
    new.stop_worker(1, || !list(&new, "vm ls").is_empty());
    new.cut_power(1);
    new.start_host(1);
    let state = || new.request(1, "GET", &format!("/v1/tasks/{}", task["id"])).unwrap_or_default();
    until("the restore ends by itself", LIMIT * (1 + vms as u32 / 10), || state()["ended_ms"].is_u64());
    let objects = vms + 3;
    assert_eq!((&state()["error"], &state()["result"]["restored"]), (&Value::Null, &json!(objects)));
    println!("figure: {vms} VMs were restored in {:.0?}, including a power cut", began.elapsed());

    // The VM `web` has the highest priority, so its restore is the first task that follows.
    let first = list(&new, "task ls").into_iter().find(|it| it["id"].as_u64() > task["id"].as_u64());
    assert!(first.expect("a task")["description"].to_string().contains("as web"), "the priority decides");
    let all = list(&new, "vm ls");
    assert!(all.len() as u64 == vms && all.iter().all(|vm| vm["state"] == "stopped"), "{all:?}");
    for app in 1..=apps {
        new.assert_content(1, &format!("app{app}"), &[(0..2, app)]);
    }
    new.assert_content(1, VOLUME, &[(0..2, 7)]);

    assert_eq!(new.vm("fw")["memory"], 160 << 20, "the setting is newer than the backup");
    assert_eq!(new.vm("fw")["cdroms"], json!(["rescue"]), "the image has returned first");
    assert_eq!(new.json(1, &["image", "show", "gold"])["template"]["interfaces"][0]["network"], "user");
    assert_eq!(new.vm("fw")["tags"], json!(["edge"]));
    assert_eq!(new.vm("web")["start_order"]["after"], json!(["fw"]));

    let rule = new.json(1, &["rule", "show", "licence"]);
    assert_eq!(json!([rule["vms"], rule["hosts"], rule["strict"]]), json!([["web"], ["host-1"], true]));
    let interfaces = new.vm("fw")["interfaces"].clone();
    assert_eq!([0, 1].map(|at| &interfaces[at]["network"]), ["office", "user"]);
    assert_eq!(interfaces[0]["mac"], firewall["interfaces"][0]["mac"]);
    assert_eq!(new.request(1, "GET", "/v1/networks/office").expect("the network")["vlan"], 21);
    assert_eq!(
        new.json(1, &["network", "show", "user"]),
        json!({ "ranges": ["198.18.7.0/24"], "wide_vms": [] })
    );
    assert!(new.run(1, "volume snapshot ls demo").contains("300d"));

    new.run(1, "vm rm app1 --now --yes");
    assert!(new.run(1, "backup restore --all --start").contains("told to start: 1."));
    new.wait_vm_runs("web", None);
    assert_eq!(new.json(1, &["vm", "stop", "web"])["state"], "stopped");
    assert_eq!(list(&new, "vm ls").len() as u64, vms - 1, "a repeated restore leaves a deleted VM alone");
    assert!(!new.run(1, "network ls").contains("dmz"), "a repeated restore keeps its options");

    // Until the new cluster has adopted the backups, it must not change the repository.
    assert!(new.refused(1, &["backup", "create", "fw"]).contains("backup adopt"));
    let backup = backups_before[0]["id"].as_str().expect("an ID");
    assert!(new.refused(1, &["backup", "rm", backup, "--yes"]).contains("still belongs"));
    assert!(new.refused(1, &["backup", "prune", "--yes"]).contains("backup adopt"));
    assert_eq!(files(), files_before, "the old site may still own the target");

    assert!(new.refused(1, &["backup", "adopt"]).contains("--yes"));
    assert!(list(&new, "backup policy ls").is_empty());
    new.run(1, "backup adopt --yes");
    assert_eq!(list(&new, "backup policy ls")[0]["exclude_disks"], json!(["cache"]));

    // The adopted policy keeps one backup of each object. Only deleted VMs get no new one, and so keep their old one.
    wait_for_backups(&new);
    let mut kept = list(&new, "backup ls");
    kept.retain(|backup| backups_before.iter().any(|old| old["id"] == backup["id"]));
    kept.sort_by_key(|backup| backup["name"].to_string());
    assert_eq!(
        Vec::from_iter(kept.iter().map(|it| &it["name"])),
        ["app1", "retired"],
        "the others have expired"
    );
    restic(&folder, "check --no-lock");

    // The old site returns. Whichever cluster has adopted the backups last owns them.
    switch(&mut new, &mut old);
    assert!(old.refused(1, &["backup", "describe"]).contains("has adopted the backups"));
    old.run(1, "backup adopt --yes");
    switch(&mut old, &mut new);
    assert!(new.refused(1, &["backup", "prune", "--now"]).contains("has adopted the backups"));
}

/// The disk has room for the image only a few times, and for the scattered volume only in its own extents.
#[test]
fn clones_of_an_image_and_scattered_writes_fit_back_onto_the_same_disk() {
    const MIB_BLOCKS: u64 = 256;
    let start = || {
        let cluster = Cluster::with(Options { volume: "8M".into(), ..Options::new(1) });
        cluster.wait_for_snapshots();
        cluster.run(1, "volume rm demo --now --yes");
        cluster
    };
    let mut old = start();
    let repository = old.folder().join("repo");
    add_cheap_target(&old, "nas", &repository);

    old.run(1, "vm create base --disk 1G --memory 128M");
    old.run(1, "volume create scattered --size 1G");
    for part in 0..100 {
        let first = part * 4 * MIB_BLOCKS;
        ["base", "scattered"].into_iter().for_each(|volume| old.fill(volume, first..first + 1, 1));
    }
    old.run(1, "image add gold --from-vm base");
    old.run(1, "vm rm base --now --yes");
    old.run(1, "vm create gold web --count 3");
    old.fill("web-1", 1..2, 2);
    old.open(1, "web-2").trim(0, 4 << 20).expect("a discard");
    old.run(1, "vm snapshot create web-1 s");
    for name in ["fork-1", "fork-2", "fork-3"] {
        old.run(1, &format!("vm clone web-1@s {name}"));
    }
    old.fill("fork-2", 2..3, 3);
    for subject in ["image:gold", "scattered", "web-1", "web-2", "web-3", "fork-1", "fork-2", "fork-3"] {
        old.run(1, &format!("backup create {subject}"));
    }
    old.run(1, "backup describe");
    let used = old.allocated(1);
    old.cut_power(1);

    let new = start();
    let target = json!({ "name": "nas", "location": repository, "password": PASSWORD });
    new.post(1, "/v1/backup-targets", &target).expect("the target is added");
    new.run(1, "backup restore --all --yes");
    // The snapshot of `web-1` has no backup, so one of its clones is a full copy.
    assert!(new.allocated(1) <= used + 110, "{} extents, and the site had {used}", new.allocated(1));

    let second = 4 * MIB_BLOCKS..4 * MIB_BLOCKS + 1;
    new.assert_content(1, "web-1", &[(0..1, 1), (1..2, 2), (second.clone(), 1)]);
    new.assert_content(1, "web-2", &[(0..2, 0), (second.clone(), 1)]);
    new.assert_content(1, "fork-2", &[(0..1, 1), (1..2, 2), (2..3, 3), (second.clone(), 1)]);
    new.assert_content(1, "fork-3", &[(0..1, 1), (1..2, 2), (2..3, 0), (second.clone(), 1)]);
    new.assert_content(1, "scattered", &[(0..1, 1), (1..2, 0), (second, 1)]);
    assert!(!new.run(1, "backup ls").contains("has this name now"));
}
