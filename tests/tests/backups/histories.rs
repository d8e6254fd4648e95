//! Damages a real repository at random, between the backups, prunings and restores of a real daemon.
//!
//! The rule: once the checks have run, every backup that is listed without a warning restores to exactly its snapshot.
//! Warning about everything would satisfy it, so each history ends with the manual's repair, which must succeed.
//! A seed fixes the steps. The names of files, and the timing of restic beside a job, still vary.

use holdfast_tests::cluster::Cluster;
use holdfast_tests::small_fs::SmallFs;
use holdfast_tests::wait::LIMIT;
use holdfast_tests::{pattern, succeed, until, wait_for};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// An empty repository with chunks of 64 KiB, and a key that costs almost nothing to derive (scrypt with N = 16).
const EMPTY_REPOSITORY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/backups/testdata/cheap-key");
pub const PASSWORD: &str = "histories";
const TARGET: &str = "/v1/backup-targets/default";
const STEPS: usize = 10;
const VOLUMES: [&str; 2] = ["a", "b"];
const VOLUME_BYTES: usize = 5 << 20;
/// The blocks that are written. They are in different chunks of two parts.
const BLOCKS: [u64; 4] = [0, 100, 1024, 1200];

/// The version of each of the [`BLOCKS`].
type Content = [u64; BLOCKS.len()];

struct History<'a> {
    cluster: &'a Cluster,
    share: SmallFs,
    folder: PathBuf,
    seed: u64,
    random: u64,
    volumes: [Content; 2],
    /// For each volume, the content of a snapshot that a failed backup has left. The next backup stores it first.
    pending: [Option<Content>; 2],
    backups: BTreeMap<String, Content>,
    restores: usize,
}

/// Adds a target with a copy of [`EMPTY_REPOSITORY`] in `folder`.
pub fn add_cheap_target(cluster: &Cluster, name: &str, folder: &Path) {
    succeed("cp", &["-r", EMPTY_REPOSITORY, &folder.to_string_lossy()]);
    for name in ["data", "index", "snapshots", "locks"] {
        fs::create_dir(folder.join(name)).expect("a folder");
    }
    let target = json!({ "name": name, "location": folder, "password": PASSWORD });
    cluster.post(1, "/v1/backup-targets", &target).expect("the target is added");
}

impl<'a> History<'a> {
    fn new(cluster: &'a Cluster, seed: u64) -> Self {
        let share = SmallFs::mount(&cluster.folder().join(format!("share-{seed}")), 4);
        let folder = share.path().join("repository");
        add_cheap_target(cluster, "default", &folder);
        for name in VOLUMES {
            cluster.post(1, "/v1/volumes", &json!({ "name": name, "size": VOLUME_BYTES })).expect("a volume");
        }
        let random = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
        let (volumes, pending, backups) = Default::default();
        Self { cluster, share, folder, seed, random, volumes, pending, backups, restores: 0 }
    }

    fn below(&mut self, limit: usize) -> usize {
        self.random = pattern::next(self.random);
        (self.random >> 20) as usize % limit.max(1)
    }

    fn run(mut self) -> usize {
        (0..2).for_each(|volume| self.write(volume));
        assert!(self.back_up(0, |_, _| {}));
        (0..STEPS).for_each(|_| self.step());
        self.check_rule();
        self.repair();
        self.delete(TARGET).expect("the target is removed");
        VOLUMES.iter().for_each(|name| self.delete_volume(name));
        self.restores
    }

    fn step(&mut self) {
        let volume = self.below(2);
        self.write(volume);
        match self.below(14) {
            0..=2 => _ = self.back_up(volume, |_, _| {}),
            3..=5 => self.damage(),
            6 => _ = self.job("verify", json!({})),
            7 => self.any_backup().iter().for_each(|id| _ = self.restore(id)),
            8 | 9 => self.forget_and_prune(),
            10 => self.while_full(volume),
            11 => self.while_hung(volume),
            12 => self.while_unmounted(volume),
            _ => self.beside_restic(volume),
        }
    }

    /// Writes one of only a few versions, so that backups and volumes share chunks.
    fn write(&mut self, volume: usize) {
        let slot = self.below(BLOCKS.len());
        let version = 1 + self.below(3) as u64;
        self.cluster.fill(VOLUMES[volume], BLOCKS[slot]..BLOCKS[slot] + 1, version);
        self.volumes[volume][slot] = version;
    }

    /// Returns true if the backup succeeds. `meanwhile` gets the running task.
    fn back_up(&mut self, volume: usize, meanwhile: impl FnOnce(&Self, &Value)) -> bool {
        let name = VOLUMES[volume];
        let now = self.volumes[volume];
        let before = self.snapshots(name);
        let task =
            self.cluster.post(1, &format!("{TARGET}/backups"), &json!({ "name": name })).expect("a task");
        meanwhile(self, &task);
        let task = self.finish(&task);
        self.backups.extend(task["result"]["backup"]["id"].as_str().map(|id| (id.to_owned(), now)));
        let is_done = task["state"] == "done";
        let pending = self.pending[volume];
        if !is_done || pending.is_some() {
            let mut contents = pending.into_iter().chain([now]);
            for (id, _) in self.list() {
                self.backups
                    .entry(id)
                    .or_insert_with(|| contents.next().expect("a snapshot for each backup"));
            }
        }
        let new = self.snapshots(name).into_iter().find(|snapshot| !before.contains(snapshot));
        self.pending[volume] = new.map(|_| now).or(pending).filter(|_| !is_done);
        is_done
    }

    fn damage(&mut self) {
        let kind = ["data", "data", "data", "index", "snapshots"][self.below(5)];
        let files = files_in(&self.folder.join(kind));
        let file = self.below(files.len());
        let how = self.below(3);
        let place = self.below(1 << 30);
        let Some(file) = files.get(file) else { return };
        let mut bytes = fs::read(file).expect("the file");
        let at = place % bytes.len().max(1);
        println!("{} is {} at {at}", file.display(), ["lost", "cut", "changed"][how]);
        match how {
            0 => return fs::remove_file(file).expect("a deletion"),
            1 => bytes.truncate(at),
            _ => bytes.iter_mut().skip(at).take(1).for_each(|byte| *byte ^= 1),
        }
        fs::write(file, bytes).expect("the file");
    }

    fn forget_and_prune(&mut self) {
        self.any_backup().iter().for_each(|id| _ = self.delete(&format!("{TARGET}/backups/{id}")));
        let now = self.below(3) > 0;
        self.job("prune", json!({ "now": now }));
    }

    fn while_full(&mut self, volume: usize) {
        let filler = self.share.path().join("filler");
        let free = self.below(8) as u64 * 4096;
        fs::write(&filler, vec![1; 4 << 20]).expect_err("the share is full");
        let file = fs::File::options().write(true).open(&filler).expect("the filler");
        file.set_len(file.metadata().expect("its size").len().saturating_sub(free)).expect("a cut");
        self.back_up(volume, |_, _| {});
        self.forget_and_prune();
        fs::remove_file(filler).expect("a deletion");
    }

    /// Runs a backup until it hangs on a pipe among the index files, and then calls `act`.
    fn interrupt(&mut self, volume: usize, act: impl FnOnce(&Self, &Value, Option<fs::File>)) {
        let pipe = self.folder.join("index").join("f".repeat(64));
        succeed("mkfifo", &[&pipe.to_string_lossy()]);
        self.back_up(volume, |this, task| {
            let mut writer = None;
            until("the backup hangs or fails", LIMIT, || {
                writer = fs::File::options().write(true).custom_flags(libc::O_NONBLOCK).open(&pipe).ok();
                writer.is_some() || this.get(&format!("/v1/tasks/{}", task["id"]))["state"] != "running"
            });
            fs::remove_file(&pipe).expect("a deletion");
            act(this, task, writer);
        });
    }

    fn while_hung(&mut self, volume: usize) {
        self.interrupt(volume, |this, task, _writer| {
            this.delete(&format!("/v1/tasks/{}", task["id"]));
            until("the worker is gone", LIMIT, || this.cluster.vm_pids(1).is_empty());
        });
    }

    fn while_unmounted(&mut self, volume: usize) {
        self.interrupt(volume, |this, task, writer| {
            let away = this.folder.with_extension("away");
            fs::rename(&this.folder, &away).and_then(|()| fs::create_dir(&this.folder)).expect("a rename");
            drop(writer);
            this.finish(task);
            assert!(!this.job("check", json!({})));
            fs::rename(away, &this.folder).expect("the mount point is still empty");
        });
    }

    fn beside_restic(&mut self, volume: usize) {
        let lines = ["prune --max-unused 0", "forget --keep-last 1 --prune", "rebuild-index", "check"];
        let line = lines[self.below(lines.len())];
        let mut restic = self.restic();
        restic.args(line.split(' ')).stdout(Stdio::null()).stderr(Stdio::null());
        let is_first = self.below(2) == 0;
        let mut run = || println!("restic {line}: {}", restic.status().expect("restic runs"));
        if is_first {
            run();
        }
        self.back_up(volume, |_, _| {
            if !is_first {
                run()
            }
        });
    }

    fn check_rule(&mut self) {
        self.job("check", json!({}));
        for (id, _) in self.list().into_iter().filter(|(_, has_warning)| !has_warning) {
            assert!(self.restore(&id), "backup {id} has no warning, but cannot be restored");
        }
    }

    /// Follows "Repair a damaged target" in the manual. The new backups must be complete, also for restic.
    fn repair(&mut self) {
        assert!(self.back_up(0, |_, _| {}), "the next backup fails");
        self.job("check", json!({}));
        let all = self.list();
        let (newest, has_warning) = all.last().expect("a backup");
        assert!(!has_warning, "the next backup shares known damage");
        for file in files_in(&self.folder.join("snapshots")) {
            let sum = succeed("sha256sum", &[&file.to_string_lossy()]);
            if !file.ends_with(&sum[..64]) {
                fs::remove_file(file).expect("a deletion");
            }
        }
        for (id, _) in all.iter().filter(|(_, has_warning)| *has_warning) {
            self.delete(&format!("{TARGET}/backups/{id}")).expect("the backup is deleted");
        }
        self.delete(&format!("{TARGET}/vanished")).expect("the loss is accepted");
        assert!(self.job("check", json!({})), "the damage does not end");
        assert!(self.job("prune", json!({ "now": true })) && self.restore(newest));
        let checked =
            self.restic().args(["check", "--read-data", "--no-lock"]).output().expect("restic runs");
        assert!(checked.status.success(), "{checked:?}");
    }

    /// Returns true if the restore succeeds. Its content must then be right, with or without a warning.
    fn restore(&mut self, id: &str) -> bool {
        let name = format!("copy-{}-{}", self.seed, self.restores);
        self.restores += 1;
        if !self.job(&format!("backups/{id}/restore"), json!({ "name": name })) {
            return false;
        }
        let mut expected = vec![0; VOLUME_BYTES];
        for (block, version) in BLOCKS.into_iter().zip(self.backups[id]) {
            expected[block as usize * 4096..][..4096].copy_from_slice(&pattern::content(block, version));
        }
        let mut client = self.cluster.open(1, &name);
        for (mib, expected) in (0..).zip(expected.chunks(1 << 20)) {
            assert!(
                client.read(mib << 20, expected.len()).expect("a read") == expected,
                "backup {id} differs"
            );
        }
        drop(client);
        self.delete_volume(&name);
        true
    }

    fn any_backup(&mut self) -> Option<String> {
        let all = self.list();
        all.get(self.below(all.len())).map(|(id, _)| id.clone())
    }

    /// Returns the ID of each backup, and whether it has a warning.
    fn list(&self) -> Vec<(String, bool)> {
        let entry =
            |backup: &Value| (backup["id"].as_str().expect("an ID").into(), backup["warning"].is_string());
        self.get(&format!("{TARGET}/backups"))["items"]
            .as_array()
            .expect("a list")
            .iter()
            .map(entry)
            .collect()
    }

    fn snapshots(&self, volume: &str) -> Vec<String> {
        let list = self.get(&format!("/v1/volumes/{volume}/snapshots"));
        list["items"]
            .as_array()
            .expect("a list")
            .iter()
            .map(|snapshot| snapshot["name"].to_string())
            .collect()
    }

    /// Returns true if the job starts and succeeds.
    fn job(&self, path: &str, body: Value) -> bool {
        let task = self.cluster.post(1, &format!("{TARGET}/{path}"), &body);
        task.is_some_and(|task| self.finish(&task)["state"] == "done")
    }

    fn finish(&self, task: &Value) -> Value {
        let path = format!("/v1/tasks/{}?wait_ms=5000", task["id"]);
        let task =
            wait_for("the task ends", LIMIT, || Some(self.get(&path)).filter(|t| t["state"] != "running"));
        println!("{}: {}", task["description"], task["error"].as_str().unwrap_or("done"));
        task
    }

    fn get(&self, path: &str) -> Value {
        wait_for(path, LIMIT, || self.cluster.request(1, "GET", path))
    }

    fn delete(&self, path: &str) -> Option<Value> {
        self.cluster.request(1, "DELETE", path)
    }

    fn delete_volume(&self, name: &str) {
        wait_for("the volume is deleted", LIMIT, || self.delete(&format!("/v1/volumes/{name}?now=true")));
    }

    fn restic(&self) -> Command {
        let mut command = Command::new("restic");
        command.env("RESTIC_PASSWORD", PASSWORD).env("RESTIC_REPOSITORY", &self.folder).arg("--no-cache");
        command
    }
}

/// Returns the files below a folder, oldest first.
fn files_in(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).expect("a folder").map(|entry| entry.expect("an entry").path());
    let mut all: Vec<_> =
        paths.flat_map(|path| if path.is_dir() { files_in(&path) } else { vec![path] }).collect();
    all.sort_by_cached_key(|file| file.metadata().and_then(|about| about.modified()).ok());
    all
}

#[test]
fn every_backup_without_a_warning_restores_to_its_snapshot() {
    /// Number of histories that one daemon runs. Starting a new daemon keeps the map and the log small.
    const BATCH: usize = 20;
    let number = |name, default| std::env::var(name).map_or(default, |text| text.parse().expect("a number"));
    let first: u64 = number("HOLDFAST_BACKUP_SEED", 1);
    let seeds: Vec<u64> = (first..first + number("HOLDFAST_BACKUP_HISTORIES", 3)).collect();
    let mut restores = 0;
    for batch in seeds.chunks(BATCH) {
        let cluster = Cluster::start(1);
        cluster.wait_for_snapshots();
        for seed in batch {
            println!("to repeat this history: ./x test backups --seed {seed} --histories 1");
            restores += History::new(&cluster, *seed).run();
        }
    }
    println!("figure: {} histories from seed {first} have passed, with {restores} restores", seeds.len());
}
