//! Tests backups of volumes with real daemons and restic. `shell/backup` tests the S3 and SFTP targets.

use holdfast_tests::cluster::{Cluster, Options, VOLUME};
use holdfast_tests::pattern;
use holdfast_tests::process::{Signal, binary, target_dir};
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{succeed, until, wait_for};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};

const MIB: u64 = 1 << 20;

/// Starts a cluster with a target, and returns the repository's folder and a file with its password.
fn start(options: Options) -> (Cluster, PathBuf, PathBuf) {
    let environment = vec![("HOLDFAST_BACKUP_CHECKPOINT_BYTES".into(), (8 * MIB).to_string())];
    let cluster = Cluster::with(Options { volume: "128M".into(), environment, ..options });
    cluster.wait_for_snapshots();
    let folder = cluster.folder().join("repository");
    let file = cluster.folder().join("password");
    let added = cluster.json(1, &["backup", "target", "add", &folder.to_string_lossy()]);
    std::fs::write(&file, added["password"].as_str().expect("the password is shown")).expect("a file");
    (cluster, folder, file)
}

fn files(folder: &Path) -> Vec<PathBuf> {
    succeed("find", &[&folder.to_string_lossy(), "-type", "f"]).lines().map(PathBuf::from).collect()
}

fn backups(cluster: &Cluster) -> Vec<Value> {
    cluster.json(1, &["backup", "ls"]).as_array().cloned().unwrap_or_default()
}

#[test]
fn a_daemon_keeps_its_backup_worker_through_an_upgrade_and_names_a_missing_one() {
    // A hard link works only within one file system, so use that of the build directory.
    let installed = tempfile::tempdir_in(target_dir()).expect("a folder");
    let [program, worker] = ["holdfast", "holdfast-backup-worker"].map(|name| {
        std::fs::hard_link(binary().with_file_name(name), installed.path().join(name)).expect("a link");
        installed.path().join(name)
    });
    let (mut cluster, ..) = start(Options { program, ..Options::new(1) });
    std::fs::remove_file(&worker).and_then(|()| std::fs::write(&worker, "")).expect("an upgrade");
    cluster.run(1, &format!("backup create {VOLUME}"));

    let mut refusal_after_restart = || {
        cluster.kill(1);
        cluster.start_host(1);
        cluster.refused(1, &["backup", "verify"])
    };
    std::fs::copy("/bin/false", &worker).expect("a worker that fails");
    let said = refusal_after_restart();
    assert!(said.contains("exit status: 1") && said.contains("restart the daemon"), "{said}");
    std::fs::remove_file(&worker).expect("it is ours");
    let said = refusal_after_restart();
    assert!(said.contains("cannot start holdfast-backup-worker") && said.contains("install it"), "{said}");
}

/// A backup stores a volume in parts of 4 MiB. The second backup reads only the changed parts, even after a crash of all
/// hosts. `fill` writes a numbered version of each 4 KiB block, and version 0 means zeros.
#[test]
fn only_changes_are_read_and_a_backup_outlives_its_cluster() {
    let (mut cluster, folder, password) = start(Options::new(3));
    cluster.fill(VOLUME, 0..8192, 1);
    assert_eq!(cluster.json(1, &["backup", "create", VOLUME])["read_bytes"], 32 * MIB);

    cluster.fill(VOLUME, 5000..5010, 2);
    cluster.open(1, VOLUME).trim(0, 4096).expect("a discard");
    cluster.kill_all();
    (1..=3).for_each(|host| cluster.spawn(host));
    (1..=3).for_each(|host| cluster.wait_responsive(host));
    cluster.wait_healthy();

    assert_eq!(
        cluster.json(2, &["backup", "create", VOLUME])["read_bytes"],
        8 * MIB,
        "two parts have changed"
    );
    assert_eq!(cluster.snapshots(VOLUME).len(), 1, "only the last backup keeps its snapshot");
    cluster.run(1, "backup verify demo");
    assert!(cluster.json(1, &["backup", "status"])[0]["verified_age_seconds"].is_u64());
    assert_eq!(cluster.json(3, &["backup", "verify"])[0]["compared"], true);

    let first = backups(&cluster)[0]["id"].as_str().expect("an ID")[..8].to_owned();
    cluster.run(1, &format!("backup restore {first} --as old"));
    cluster.assert_content(2, "old", &[(0..8192, 1), (8192..9000, 0)]);
    cluster.fill("old", 0..1, 3);

    // The repository's password must appear in no listing, event or log.
    let secret = std::fs::read_to_string(&password).expect("the password");
    let shown =
        [cluster.run(1, "--json backup target ls"), cluster.run(1, "--json events"), cluster.log_tail(1)];
    assert!(shown.iter().all(|text| !text.contains(&secret)));
    cluster.kill_all();

    // Restic and the shell alone can restore the disk, without Holdfast.
    let content = [(0..1, 0), (1..5000, 1), (5000..5010, 2), (5010..8192, 1), (8192..32768, 0)];
    let script = "cd \"$3\"; restic --no-cache -q -r \"$1\" -p \"$2\" restore latest --tag holdfast --path /demo --target .
        for gib in demo/disk-01/*; do cat \"$gib\"/*; done > disk.raw";
    let [from, with, to] =
        [&folder, &password, cluster.folder()].map(|path| path.to_string_lossy().into_owned());
    succeed("bash", &["-ec", script, "restore", &from, &with, &to]);

    let wanted: Vec<Vec<u8>> = content
        .iter()
        .map(|(blocks, version)| pattern::run(blocks.start, blocks.end - blocks.start, *version))
        .collect();
    assert!(std::fs::read(cluster.folder().join("disk.raw")).expect("the disk") == wanted.concat());

    // A new cluster can restore it too, with the folder and the password.
    let other = Cluster::start(1);
    other.wait_for_snapshots();
    assert!(other.refused(1, &["backup", "target", "add", &from]).contains("--password-file"));
    let added = other.run(1, &format!("backup target add {from} --password-file {with}"));
    assert!(added.contains("found, with 2 backups"), "{added}");
    other.run(1, "backup restore demo --as found");
    other.assert_content(1, "found", &content);
}

/// A worker is the process that runs a backup or a restore. `stop_worker` suspends it once a condition holds, so that each
/// interruption hits a known stage. The volume has 96 MiB of data, and `count` counts the files in a folder of the restic
/// repository.
#[test]
fn a_backup_that_is_interrupted_at_any_stage_is_continued() {
    let (mut cluster, folder, _) = start(Options::new(3));
    let blocks = 0..24576;
    cluster.fill(VOLUME, blocks.clone(), 1);

    let begin = |cluster: &Cluster| {
        let task = wait_for("a backup starts", LIMIT, || {
            cluster.post(2, "/v1/backup-targets/default/backups", &json!({ "name": VOLUME }))
        });
        task["id"].to_string()
    };
    let assert_task_fails = |cluster: &Cluster, task: &str| drop(cluster.refused(1, &["task", "wait", task]));
    let count = |part: &str| files(&folder.join(part)).len();

    // The target is missing, so that no snapshot is taken.
    let moved = folder.with_extension("away");
    std::fs::rename(&folder, &moved).expect("a rename");
    assert!(cluster.refused(1, &["backup", "create", VOLUME]).contains("mount it"));
    assert!(cluster.snapshots(VOLUME).is_empty());
    std::fs::rename(&moved, &folder).expect("a rename");

    // The task is cancelled after the snapshot, and its worker must end.
    let task = begin(&cluster);
    cluster.stop_worker(2, || !cluster.snapshots(VOLUME).is_empty());
    cluster.run(1, &format!("task cancel {task}"));
    until("the worker is gone", LIMIT, || cluster.vm_pids(2).is_empty());

    // The host dies after a checkpoint.
    let before = count("snapshots");
    let task = begin(&cluster);
    let has_checkpoint = || count("snapshots") > before + 1 || count("data") >= 6;
    cluster.stop_worker(2, has_checkpoint);
    cluster.cut_power(2);
    assert_task_fails(&cluster, &task);
    cluster.start_host(2);
    cluster.wait_healthy();
    assert!(backups(&cluster).is_empty(), "an unfinished backup is not listed");

    cluster.fill(VOLUME, 0..1, 2);
    let read = cluster.json(3, &["backup", "create", VOLUME])["read_bytes"].as_u64().expect("a number");
    assert!(read < 96 * MIB, "the work before the checkpoint is kept, but {read} bytes were read");

    // The worker of a restore is killed, and another one continues.
    let id = backups(&cluster).pop().expect("a backup")["id"].as_str().expect("an ID").to_owned();
    let task = cluster.post(
        2,
        &format!("/v1/backup-targets/default/backups/{id}/restore"),
        &json!({ "name": "copy" }),
    );
    cluster.stop_worker(2, || true);
    assert!(cluster.refused(1, &["volume", "rm", "copy", "--yes"]).contains("being restored"));
    cluster.signal_vms(2, Signal::Kill);

    cluster.run(1, &format!("task wait {}", task.expect("the restore starts")["id"]));
    cluster.assert_content(3, "copy", &[(0..1, 2), (1..blocks.end, 1)]);
}

#[test]
fn a_schedule_keeps_the_latest_backups_and_an_alarm_tells_of_a_missing_target() {
    let (cluster, folder, _) = start(Options::new(1));
    let has_alarm = |code: &str| cluster.run(1, "--json alarm ls").contains(code);
    cluster.fill(VOLUME, 0..512, 1);
    cluster.run(1, "backup create demo");
    cluster.run(1, "backup policy add demo-default --volumes demo --every 5s --keep 1");
    let mut seen = std::collections::BTreeSet::new();
    until("two scheduled backups were made, and one is left", LIMIT, || {
        let all = backups(&cluster);
        seen.extend(all.iter().map(|backup| backup["id"].to_string()));
        seen.len() > 2 && all.len() == 2 && all[0]["scheduled"] == false
    });
    assert!(
        cluster.refused(1, &["backup", "target", "rm", "default", "--yes"]).contains("policy demo-default")
    );

    let moved = folder.with_extension("away");
    std::fs::rename(&folder, &moved).expect("a rename");
    until("the backup is overdue", LIMIT, || has_alarm("backup-overdue"));
    // On a busy machine, the backup is overdue before an attempt has failed.
    until("the cause is shown", LIMIT, || cluster.run(1, "backup status").contains("no repository"));
}

fn wait_idle(cluster: &Cluster) {
    until("no task runs", LIMIT, || !cluster.run(1, "--json task ls").contains("\"running\""));
}

/// Makes one scheduled backup of a volume, which applies the retention. Returns its ID.
fn run_schedule(cluster: &Cluster, volume: &str, keep: u16) -> String {
    let newest = || ids(cluster).pop();
    let before = newest();
    cluster.run(
        1,
        &format!("backup policy add {volume}-default --volumes {volume} --every 300d --keep {keep} --yes"),
    );
    until("a backup is stored", LIMIT, || newest() != before);
    wait_idle(cluster);
    cluster.run(1, &format!("backup policy rm {volume}-default --yes"));
    newest().expect("a backup")
}

fn ids(cluster: &Cluster) -> Vec<String> {
    backups(cluster).iter().map(|backup| backup["id"].as_str().expect("an ID")[..8].to_owned()).collect()
}

/// Each scheduled run keeps two backups. While the damage in the backup `bad` is unresolved, none may expire, so three
/// remain. A pack is a data file of the restic repository.
#[test]
fn damage_pauses_retention_until_the_next_backup_has_healed_it() {
    let (mut cluster, folder, _) = start(Options::new(1));
    cluster.fill(VOLUME, 0..16, 1);

    let good = run_schedule(&cluster, VOLUME, 2);
    let old_packs = files(&folder.join("data"));

    cluster.fill(VOLUME, 8192..10240, 2);
    let bad = run_schedule(&cluster, VOLUME, 2);

    // Flip a bit in the largest pack that only the second backup uses.
    let size = |file: &PathBuf| file.metadata().map_or(0, |about| about.len());
    let new_packs = files(&folder.join("data")).into_iter().filter(|pack| !old_packs.contains(pack));
    let pack = new_packs.max_by_key(size).expect("a pack");
    let mut bytes = std::fs::read(&pack).expect("the pack");
    bytes[100] ^= 1;
    std::fs::write(&pack, bytes).expect("the pack");

    let found = cluster.refused(1, &["backup", "verify"]);
    let name = pack.strip_prefix(&folder).expect("a path").to_string_lossy();
    assert!(found.contains(&*name) && found.contains(&bad) && !found.contains(&good), "{found}");
    assert!(backups(&cluster).iter().map(|backup| backup["warning"].is_string()).eq([false, true]));

    // Neither a restart nor the check of an undamaged backup ends the pause.
    cluster.kill(1);
    cluster.start_host(1);
    cluster.wait_healthy();
    cluster.run(1, &format!("backup verify {good}"));
    let third = run_schedule(&cluster, VOLUME, 2);
    assert_eq!(ids(&cluster), [&*good, &bad, &third]);
    until("the alarm tells of the pause", LIMIT, || cluster.run(1, "--json alarm ls").contains("are paused"));
    for command in ["backup status", "backup target ls"] {
        assert!(cluster.run(1, command).contains("paused"), "{command}");
    }

    // The third backup has stored the damaged data again, so this check passes and retention resumes.
    cluster.run(1, "backup verify");
    assert!(!cluster.run(1, "backup target ls").contains("paused"));
    run_schedule(&cluster, VOLUME, 2);
    assert_eq!(ids(&cluster).len(), 2);
    cluster.run(1, &format!("backup restore {third} --as healed"));
    cluster.assert_content(1, "healed", &[(0..16, 1), (8192..10240, 2)]);
}

#[test]
fn a_vanished_backup_pauses_retention() {
    let (cluster, folder, password) = start(Options::new(1));
    let first = run_schedule(&cluster, VOLUME, 2);
    let second = run_schedule(&cluster, VOLUME, 2);
    let is_second = |file: &PathBuf| file.to_string_lossy().contains(&format!("snapshots/{second}"));
    std::fs::remove_file(files(&folder).into_iter().find(is_second).expect("its file")).expect("a deletion");
    let third = run_schedule(&cluster, VOLUME, 1);
    assert_eq!(ids(&cluster), [&*first, &third]);
    assert!(cluster.run(1, "backup status").contains(&format!("vanished: {second} of volume demo")));
    assert!(
        cluster.refused(1, &["backup", "verify", "--all"]).contains(&second),
        "the third one hides nothing"
    );
    assert!(cluster.run(1, "backup verify --all --accept-loss --yes").contains("is intact"));

    // The loss of an older backup is noticed too. A backup that restic has tagged gets a new ID, but does not count as
    // lost.
    for line in [format!("tag --add keep {third}"), format!("forget {first}")] {
        let line = format!("--no-cache -r {} -p {} {line}", folder.display(), password.display());
        holdfast_tests::succeed("restic", &line.split(' ').collect::<Vec<_>>());
    }
    let refusal = cluster.refused(1, &["backup", "prune", "--now"]);
    assert!(refusal.contains(&first) && !refusal.contains(&third), "{refusal}");
    cluster.run(1, "backup verify --all --accept-loss --yes");
}

#[test]
fn an_unmounted_share_gets_no_repository_and_a_second_one_gets_no_backup() {
    let (cluster, folder, password) = start(Options::new(1));
    let share = folder.with_extension("share");
    let [at, with] = [&folder, &password].map(|p| p.to_string_lossy());
    let add = ["backup", "target", "add", &at, "--password-file", &with];
    cluster.run(1, "backup create demo");
    cluster.run(1, "backup target rm default --yes");
    std::fs::rename(&folder, &share).expect("a rename");
    assert!(cluster.refused(1, &add).contains("mount it"));
    assert!(!folder.exists());

    assert!(cluster.cli(1, &[&add[..], &["--create"]].concat()).contains("was created"));
    std::fs::remove_dir_all(&folder).expect("a deletion");
    std::fs::rename(&share, &folder).expect("a rename");
    assert!(cluster.refused(1, &["backup", "create", VOLUME]).contains("mount the right share"));
    cluster.run(1, "backup target rm default --yes");
    assert!(cluster.cli(1, &add).contains("found, with 1 backup."));
}

/// The host's clock jumps 30 days ahead, and later returns. The schedule must go on, and the deleted volume `gone` must
/// stay in the bin. A restore must choose the backup that was made last, although an older one has a later date.
#[test]
fn a_clock_that_was_ahead_ends_no_schedule_reorders_no_backup_and_leaves_the_bin_alone() {
    let (mut cluster, folder, password) = start(Options { clocks: true, ..Options::new(1) });
    cluster.run(1, "volume create gone --size 1M");
    cluster.run(1, "volume rm gone --yes");

    cluster.fill(VOLUME, 0..16, 1);
    cluster.set_clock(1, "+30d");
    let ahead =
        cluster.json(1, &["backup", "create", VOLUME])["backup"]["created_ms"].as_u64().expect("a time");
    cluster.run(1, "backup policy add demo-default --volumes demo --every 5s --keep 1");
    let last = || cluster.json(1, &["backup", "status"])[0]["last_ms"].as_u64().expect("a time");
    until("the schedule runs in the future", LIMIT, || last() >= ahead + 6000);

    cluster.set_clock(1, "+0");
    cluster.fill(VOLUME, 0..16, 2);
    let mut times_of_new_backups = std::collections::BTreeSet::new();
    until("two more scheduled backups are made, and the retention deletes the older ones", LIMIT, || {
        let time = last();
        let is_after_clock_returned = time < ahead;
        if is_after_clock_returned {
            times_of_new_backups.insert(time);
        }
        // Two backups remain: the manual one and the newest scheduled one.
        times_of_new_backups.len() >= 2 && backups(&cluster).len() == 2
    });

    cluster.run(1, "backup policy rm demo-default --yes");
    wait_idle(&cluster);
    cluster.run(1, "bin restore gone");
    cluster.kill_all();

    // A new cluster knows nothing but the repository.
    let other = Cluster::start(1);
    other.wait_for_snapshots();
    other.run(1, &format!("backup target add {} --password-file {}", folder.display(), password.display()));
    other.run(1, "backup restore demo --as found");
    other.assert_content(1, "found", &[(0..16, 2)]);

    // A backup in a second target is newer still, so the next restore must choose that one.
    other.fill(VOLUME, 0..16, 3);
    other.run(1, &format!("backup target add {} --name new", other.folder().join("new").display()));
    other.run(1, "backup create demo --target new");
    other.run(1, "backup restore demo --as newest");
    other.assert_content(1, "newest", &[(0..16, 3)]);
}
