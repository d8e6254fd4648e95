//! Backups against real repositories: in a folder, behind OpenSSH and on other servers. Plain `restic` checks and
//! restores them as an independent reader.

#![allow(clippy::single_range_in_vec_init)]

#[path = "repository/targets.rs"]
mod targets;

use std::collections::BTreeMap;
use std::net::{TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use std::{fs, io};

use holdfast_backup::{
    Backup, DiskReader, DiskWriter, ErrorKind, Findings, NewBackup, NewDisk, PART_BYTES, Reading, Repository,
    Target, check_location,
};
use tempfile::TempDir;

const PART: u64 = PART_BYTES;
const BLOCK: u64 = 4096;
const GIB: u64 = 1 << 30;
const PASSWORD: &str = "correct horse";

#[path = "repository/healing.rs"]
mod healing;
#[path = "repository/servers.rs"]
mod servers;

type Hook = Arc<dyn Fn(u64) -> io::Result<()> + Send + Sync>;

/// A sparse disk in memory that counts the bytes read from it.
#[derive(Clone, Default)]
struct Image {
    size: u64,
    blocks: BTreeMap<u64, Vec<u8>>,
    read: Arc<AtomicU64>,
    before_read: Option<Hook>,
}

impl Image {
    fn empty(size: u64) -> Self {
        Self { size, ..Self::default() }
    }

    fn full(size: u64, seed: u64) -> Self {
        Self::empty(size).with(0, size, seed)
    }

    /// Returns a copy with incompressible data in a range that begins at a block.
    fn with(&self, offset: u64, length: u64, seed: u64) -> Self {
        let mut image = Self { size: self.size, blocks: self.blocks.clone(), ..Self::default() };
        let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
        let mut data = Vec::new();
        while (data.len() as u64) < length {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            data.extend_from_slice(&state.to_le_bytes());
        }
        image.write_at(offset, &data[..length as usize]).unwrap();
        image
    }

    fn failing_at(&self, bad: u64) -> Self {
        let hook = move |offset| if offset == bad { Err(io::Error::other("bad sector")) } else { Ok(()) };
        Self { before_read: Some(Arc::new(hook)), ..self.clone() }
    }

    fn take_read(&self) -> u64 {
        self.read.swap(0, Ordering::SeqCst)
    }

    fn bytes(&self) -> Vec<u8> {
        let mut data = vec![0; self.size as usize];
        self.read_at(0, &mut data).unwrap();
        data
    }
}

impl DiskReader for Image {
    fn read_at(&self, offset: u64, buf: &mut [u8]) -> io::Result<()> {
        assert!(offset + buf.len() as u64 <= self.size);
        self.before_read.iter().try_for_each(|hook| hook(offset))?;
        self.read.fetch_add(buf.len() as u64, Ordering::SeqCst);
        for (at, block) in self.blocks.range(offset..offset + buf.len() as u64) {
            let rest = &mut buf[(at - offset) as usize..];
            let length = rest.len().min(block.len());
            rest[..length].copy_from_slice(&block[..length]);
        }
        Ok(())
    }

    fn has_data(&self, offset: u64, len: u64) -> io::Result<bool> {
        assert!(offset + len <= self.size);
        Ok(self.blocks.range(offset..offset + len).next().is_some())
    }
}

impl DiskWriter for Image {
    fn write_at(&mut self, offset: u64, data: &[u8]) -> io::Result<()> {
        assert!(offset.is_multiple_of(BLOCK) && offset + data.len() as u64 <= self.size);
        for (at, block) in (offset..).step_by(BLOCK as usize).zip(data.chunks(BLOCK as usize)) {
            let mut block = block.to_vec();
            block.resize(BLOCK as usize, 0);
            self.blocks.insert(at, block);
        }
        Ok(())
    }
}

fn target(location: impl Into<String>, credentials: &[(&str, &str)]) -> Target {
    let credentials = credentials.iter().map(|(key, value)| (key.to_string(), value.to_string())).collect();
    Target {
        location: location.into(),
        password: PASSWORD.into(),
        credentials,
        repository: None,
        options: Default::default(),
        cache: None,
    }
}

fn in_folder(folder: &Path) -> Target {
    target(folder.to_str().unwrap(), &[])
}

fn new_repository() -> (TempDir, Repository) {
    let folder = TempDir::new().unwrap();
    let repository = Repository::create(&in_folder(folder.path())).unwrap();
    (folder, repository)
}

fn request(created: u64, images: &[&Image]) -> NewBackup {
    let disk = |(index, image): (usize, &&Image)| NewDisk {
        missing: Vec::new(),
        name: format!("vd{index}"),
        size: image.size,
        reader: Arc::new(Image::clone(image)),
        changed: None,
    };
    NewBackup {
        name: "web".into(),
        owner: "cluster,7".into(),
        source: format!("snapshot {created}"),
        created,
        sequence: created,
        description: r#"{"cpus": 2}"#.into(),
        parent: None,
        disks: images.iter().enumerate().map(disk).collect(),
    }
}

fn incremental(parent: &Backup, image: &Image, changed: &[std::ops::Range<u64>]) -> NewBackup {
    let mut request = request(parent.created + 1, &[image]);
    request.parent = Some(parent.id.clone());
    request.disks[0].changed = Some(changed.to_vec());
    request
}

trait StrictList {
    /// Returns the backups, or the error of a withheld one.
    fn list(&self) -> Result<Vec<Backup>, holdfast_backup::Error>;
}

impl StrictList for Repository {
    fn list(&self) -> Result<Vec<Backup>, holdfast_backup::Error> {
        let (backups, withheld) = self.list_readable()?;
        withheld.into_values().next().map_or(Ok(backups), Err)
    }
}

fn back_up(repository: &Repository, request: NewBackup) -> Backup {
    repository.backup(request, |_, _| {}).unwrap().0
}

#[track_caller]
fn assert_restores(repository: &Repository, backup: &Backup, disk: usize, expected: &Image) {
    let mut restored = Image::empty(expected.size);
    repository.restore(&backup.id, disk, &mut restored, |_, _| {}).unwrap();
    let zeros = vec![0; BLOCK as usize];
    let data =
        |image: &Image| image.blocks.clone().into_iter().filter(|(_, b)| *b != zeros).collect::<Vec<_>>();
    assert!(data(&restored) == data(expected), "the restored disk differs");
    assert!(restored.blocks.len() <= expected.blocks.len() * 16, "zeros were written");
}

#[track_caller]
fn run(command: &mut Command) -> String {
    let output = command.output().unwrap_or_else(|cause| panic!("{command:?}: {cause}"));
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{command:?}: {text}{}", String::from_utf8_lossy(&output.stderr));
    text
}

fn restic(location: impl AsRef<std::ffi::OsStr>) -> Command {
    let mut command = Command::new("restic");
    command.env("RESTIC_PASSWORD", PASSWORD).env("RESTIC_REPOSITORY", location).arg("--no-cache");
    command
}

fn files_in(folder: &Path) -> Vec<PathBuf> {
    let paths = fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    paths.flat_map(|path| if path.is_dir() { files_in(&path) } else { vec![path] }).collect()
}

fn size_of(path: &Path) -> u64 {
    fs::metadata(path).unwrap().len()
}

fn stored_bytes(folder: &TempDir) -> u64 {
    files_in(folder.path()).iter().map(|path| size_of(path)).sum()
}

fn snapshot_count(folder: &TempDir) -> usize {
    files_in(&folder.path().join("snapshots")).len()
}

fn flip_a_byte(path: &Path) {
    let mut data = fs::read(path).unwrap();
    let middle = data.len() / 2;
    data[middle] ^= 1;
    fs::write(path, data).unwrap();
}

#[test]
fn an_incremental_backup_reads_only_the_changed_parts() {
    let (_folder, repository) = new_repository();
    let old = Image::full(4 * PART, 1);
    let progress = std::cell::Cell::new((0, 0));
    let (first, cost) = repository.backup(request(10, &[&old]), |a, b| progress.set((a, b))).unwrap();
    assert_eq!(
        (old.take_read(), cost.read_bytes, progress.get()),
        (4 * PART, 4 * PART, (4 * PART, 4 * PART))
    );
    assert!(cost.added_bytes > 4 * PART);

    let new = old.with(2 * PART - BLOCK, 2 * BLOCK, 2);
    let changed = [2 * PART - BLOCK..2 * PART + BLOCK, 5..5, 9 * PART..u64::MAX];
    let (second, cost) = repository.backup(incremental(&first, &new, &changed), |_, _| {}).unwrap();
    assert_eq!((new.take_read(), cost.read_bytes), (2 * PART, 2 * PART));
    assert!(cost.added_bytes < PART, "{cost:?}");
    let third = back_up(&repository, incremental(&second, &new, &[]));
    assert_eq!(new.take_read(), 0);

    assert_restores(&repository, &first, 0, &old);
    assert_restores(&repository, &third, 0, &new);
    assert_eq!((&*first.name, &*first.owner, &*first.source), ("web", "cluster,7", "snapshot 10"));
    assert_eq!((first.created, first.size), (10, 4 * PART));
    assert_eq!(repository.list().unwrap(), [first, second, third]);
}

#[test]
fn a_parent_that_does_not_fit_causes_a_full_read() {
    let (_folder, repository) = new_repository();
    let first = back_up(&repository, request(1, &[&Image::full(PART, 1)]));
    let new = Image::full(PART, 2);
    let changes: [fn(&mut NewBackup); 4] = [
        |request| request.parent = Some("0".repeat(64)),
        |request| request.owner = "another".into(),
        |request| request.name = "renamed".into(),
        |request| request.disks[0].name = "another".into(),
    ];
    for change in changes {
        let mut request = incremental(&first, &new, &[]);
        change(&mut request);
        assert_restores(&repository, &back_up(&repository, request), 0, &new);
    }
}

#[test]
fn a_grown_disk_is_read_from_its_old_last_part_on() {
    let (_folder, repository) = new_repository();
    let old = Image::full(PART + 3 * BLOCK, 1);
    let first = back_up(&repository, request(1, &[&old]));
    let new = Image { size: 5 * PART + 100, ..old.clone() }.with(3 * PART, BLOCK, 2);
    let second = back_up(&repository, incremental(&first, &new, &[]));
    assert_eq!(new.take_read(), 2 * PART);
    assert_restores(&repository, &first, 0, &old);
    assert_restores(&repository, &second, 0, &new);
}

#[test]
fn holes_are_not_read_and_cost_almost_nothing() {
    let (folder, repository) = new_repository();
    let old = Image::empty(20 * GIB + 512).with(GIB - BLOCK, 2 * BLOCK, 1).with(17 * GIB, BLOCK, 2);
    let first = back_up(&repository, request(1, &[&old]));
    assert_eq!(old.take_read(), 3 * PART);
    assert!(stored_bytes(&folder) < 64 << 10, "{}", stored_bytes(&folder));

    let mut new = old.with(5 * GIB, BLOCK, 3);
    new.blocks.remove(&(17 * GIB));
    let second = back_up(&repository, incremental(&first, &new, &[5 * GIB..5 * GIB + 1, 17 * GIB..18 * GIB]));
    assert_eq!(new.take_read(), PART);
    assert_restores(&repository, &first, 0, &old);
    assert_restores(&repository, &second, 0, &new);
}

#[test]
fn restic_finds_every_part_of_the_groups_that_share_a_folder() {
    let (folder, repository) = new_repository();
    let old = Image::empty(4 * GIB).with(2 * GIB, BLOCK, 1);
    let first = back_up(&repository, request(1, &[&old]));

    // The data moves into the group that had listed the shared folder, and the disk grows.
    let new = Image::empty(6 * GIB + PART).with(PART, BLOCK, 2);
    let second = back_up(&repository, incremental(&first, &new, &[PART..PART + BLOCK, 2 * GIB..3 * GIB]));
    assert_restores(&repository, &first, 0, &old);
    assert_restores(&repository, &second, 0, &new);

    run(restic(folder.path()).args(["check", "--read-data"]));
    let listed = run(restic(folder.path()).args(["ls", &second.id]));
    let parts = listed.lines().filter_map(|line| line.strip_prefix("/web/disk-01/"));
    let expected = (0..new.size / PART).map(|part| format!("{:05}/{:03}", part / 256, part % 256));
    assert_eq!(Vec::from_iter(parts.filter(|name| name.contains('/'))), Vec::from_iter(expected));
}

#[test]
fn lost_blocks_do_not_count_as_data_of_a_backup() {
    let (_folder, repository) = new_repository();
    let image = Image::empty(4 * PART).with(0, BLOCK, 1).with(PART, BLOCK, 2).with(2 * PART, BLOCK, 3);
    let mut lacking = request(1, &[&image]);
    lacking.disks[0].missing = vec![BLOCK..3 * BLOCK, PART..2 * PART];
    let backup = back_up(&repository, lacking);

    let reader = repository.reader(&backup.id, |_, _| {}).unwrap();
    assert_eq!(reader.data_ranges(0).unwrap(), [0..BLOCK, 3 * BLOCK..PART, 2 * PART..3 * PART]);
}

#[test]
fn a_read_error_fails_the_backup_and_the_next_run_resumes() {
    let (folder, repository) = new_repository();
    let image = Image::full(4 * PART, 1);
    let error = repository.backup(request(1, &[&image.failing_at(3 * PART)]), |_, _| {}).unwrap_err();
    assert_eq!(error.kind, ErrorKind::Disk);
    assert_eq!(error.message, format!("cannot read disk vd0 at offset {}: bad sector", 3 * PART));
    assert_eq!(repository.list().unwrap(), []);
    let checkpoint = files_in(&folder.path().join("snapshots")).remove(0);
    let checkpoint = checkpoint.file_name().unwrap().to_str().unwrap();
    assert_eq!(repository.manifest(checkpoint).unwrap_err().kind, ErrorKind::NoBackup);
    let before = image.take_read();
    assert!(before > 0);

    let other = Image::full(4 * PART, 2);
    assert_restores(&repository, &back_up(&repository, request(2, &[&other])), 0, &other);
    let backup = back_up(&repository, request(1, &[&image]));
    assert_eq!(before + image.take_read(), 4 * PART);
    assert_restores(&repository, &backup, 0, &image);
    assert_eq!(snapshot_count(&folder), 2);
}

#[test]
fn an_interrupted_incremental_backup_resumes_from_its_checkpoints() {
    let (folder, mut repository) = new_repository();
    repository.settings.checkpoint_bytes = PART;
    let old = Image::full(6 * PART, 1);
    let first = back_up(&repository, request(1, &[&old]));
    assert_eq!((old.take_read(), snapshot_count(&folder)), (6 * PART, 1));

    // A panic ends the round without a checkpoint, as the death of the process does.
    let new = old.with(PART, 5 * PART, 2);
    let changed = [PART..6 * PART];
    let hook = |offset| if offset == 3 * PART { panic!("interrupted on purpose") } else { Ok(()) };
    let dying = Image { before_read: Some(Arc::new(hook)), ..new.clone() };
    repository.backup(incremental(&first, &dying, &changed), |_, _| {}).unwrap_err();
    assert_eq!((new.take_read(), snapshot_count(&folder)), (2 * PART, 3));
    repository.prune().unwrap();

    let second = back_up(&repository, incremental(&first, &new, &changed));
    assert_eq!((new.take_read(), snapshot_count(&folder)), (3 * PART, 2));
    assert_restores(&repository, &second, 0, &new);
    run(restic(folder.path()).args(["check", "--read-data"]));
}

#[test]
fn a_failed_write_fails_the_backup_and_names_the_file() {
    let (folder, repository) = new_repository();
    let data = folder.path().join("data");
    let hook = move |offset| if offset == 0 { fs::remove_dir_all(&data) } else { Ok(()) };
    let image = Image { before_read: Some(Arc::new(hook)), ..Image::full(20 * PART, 1) };
    let error = repository.backup(request(1, &[&image]), |_, _| {}).unwrap_err();
    assert_eq!(error.kind, ErrorKind::Storage);
    assert!(error.message.starts_with(&format!("cannot write {}/data/", folder.path().display())), "{error}");
    assert_eq!(snapshot_count(&folder), 0);
}

#[test]
fn restic_and_cat_restore_the_disks() {
    let (folder, repository) = new_repository();
    let system = Image::full(PART + 1234, 1);
    let sparse = Image::empty(3 * PART + 512).with(PART + BLOCK, BLOCK, 2);
    let backup = back_up(&repository, request(1_700_000_000, &[&system, &sparse]));
    run(restic(folder.path()).args(["check", "--read-data"]));

    let out = TempDir::new().unwrap();
    run(restic(folder.path())
        .args(["restore", "latest", "--tag=holdfast", "--path=/web", "--target"])
        .arg(out.path()));
    for (number, image) in [(1, &system), (2, &sparse)] {
        let script = format!("cat web/disk-0{number}/*/* > disk.raw");
        run(Command::new("sh").args(["-c", &script]).current_dir(out.path()));
        assert!(fs::read(out.path().join("disk.raw")).unwrap() == image.bytes(), "disk {number} differs");
        assert_restores(&repository, &backup, number - 1, image);
    }
    let manifest = repository.manifest(&backup.id).unwrap();
    assert_eq!(manifest.description, r#"{"cpus": 2}"#);
    let disks: Vec<_> = manifest.disks.iter().map(|disk| (&*disk.name, disk.size)).collect();
    assert_eq!(disks, [("vd0", system.size), ("vd1", sparse.size)]);
    let error = repository.restore(&backup.id, 2, &mut Image::empty(0), |_, _| {}).unwrap_err();
    assert_eq!(error.kind, ErrorKind::Invalid);
}

#[test]
fn verification_finds_a_differing_disk_and_a_flipped_bit() {
    let (folder, repository) = new_repository();
    let image = Image::empty(3 * PART).with(0, PART, 1);
    let backup = back_up(&repository, request(1, &[&image]));
    let compare = |image: Image| repository.verify(&backup.id, Some(vec![Arc::new(image)]), |_, _| {});
    compare(image.clone()).unwrap();
    for block in [BLOCK, 2 * PART + BLOCK] {
        let mut other = image.clone();
        other.blocks.entry(block).or_insert(vec![0; BLOCK as usize])[7] ^= 1;
        let error = compare(other).unwrap_err();
        assert_eq!(error.kind, ErrorKind::Differs);
        assert!(error.message.ends_with(&format!("disk vd0 at offset {}", block + 7)), "{error}");
    }

    repository.verify(&backup.id, None, |_, _| {}).unwrap();
    flip_a_byte(&files_in(&folder.path().join("data")).into_iter().max_by_key(|path| size_of(path)).unwrap());
    assert_eq!(repository.verify(&backup.id, None, |_, _| {}).unwrap_err().kind, ErrorKind::Damaged);
    let error = repository.restore(&backup.id, 0, &mut Image::empty(image.size), |_, _| {}).unwrap_err();
    assert_eq!(error.kind, ErrorKind::Damaged);
}

#[test]
fn a_check_names_damaged_packs_even_if_no_backup_uses_them() {
    let (folder, repository) = new_repository();
    let bad = back_up(&repository, request(1, &[&Image::full(PART, 1)]));
    back_up(&repository, request(2, &[&Image::full(BLOCK, 2)]));
    let check = || Findings { read_bytes: 0, ..repository.check(Reading::Everything, |_, _| {}).unwrap() };
    assert_eq!(check(), Findings::default());
    let pack = files_in(&folder.path().join("data")).into_iter().max_by_key(|path| size_of(path)).unwrap();
    let files = vec![pack.strip_prefix(folder.path()).unwrap().to_str().unwrap().to_owned()];
    flip_a_byte(&pack);
    let found = check();
    assert!(found.files == files && found.backups.contains(&bad.id), "{found:?}");

    fs::remove_file(&pack).unwrap();
    assert_eq!(repository.verify(&bad.id, None, |_, _| {}).unwrap_err().kind, ErrorKind::Damaged);
    assert_eq!(check().backups, found.backups);
    repository.forget(&found.backups).unwrap();
    assert_eq!(check(), Findings { files, ..Findings::default() });

    let index = files_in(&folder.path().join("index")).remove(0);
    flip_a_byte(&index);
    assert_eq!(check().files[0], index.strip_prefix(folder.path()).unwrap().to_str().unwrap());
}

#[test]
fn a_share_that_vanishes_during_a_verification_is_no_damage() {
    let (folder, repository) = new_repository();
    let image = Image::full(10 * PART, 1);
    let backup = back_up(&repository, request(1, &[&image]));
    let from = folder.path().to_owned();
    let away = TempDir::new().unwrap();
    let to = away.path().join("share");
    let hook = move |offset| if offset == 0 { fs::rename(&from, &to) } else { Ok(()) };
    let expected = Arc::new(Image { before_read: Some(Arc::new(hook)), ..image });
    let error = repository.verify(&backup.id, Some(vec![expected]), |_, _| {}).unwrap_err();
    assert_eq!(error.kind, ErrorKind::Storage, "{error}");
}

#[test]
fn another_repository_with_the_same_password_is_refused() {
    let (folder, repository) = new_repository();
    let (other, _) = new_repository();
    let open = |at: &TempDir| {
        Repository::open(&Target { repository: Some(repository.id.clone()), ..in_folder(at.path()) })
    };
    assert_eq!(open(&folder).unwrap().id, repository.id);
    assert_eq!(open(&other).unwrap_err().kind, ErrorKind::WrongRepository);
}

#[test]
fn a_backup_that_cannot_read_its_parent_reports_the_damage() {
    let (folder, repository) = new_repository();
    let image = Image::full(2 * PART, 1);
    let parent = back_up(&repository, request(1, &[&image]));
    let parent = back_up(&repository, incremental(&parent, &image, &[]));
    assert_eq!(repository.bypassed_damage(), None);
    let packs = files_in(&folder.path().join("data"));
    packs.iter().filter(|pack| size_of(pack) < PART).for_each(|trees| fs::remove_file(trees).unwrap());
    let result = repository.backup(incremental(&parent, &image, &[]), |_, _| {});
    assert!(result.is_ok() && repository.bypassed_damage().is_some(), "{result:?}");
}

#[test]
fn a_backup_without_a_sequence_number_is_ordered_by_its_date() {
    let (folder, repository) = new_repository();
    back_up(&repository, NewBackup { sequence: 9, ..request(5, &[&Image::full(BLOCK, 1)]) });
    run(restic(folder.path()).args(["tag", "--remove", "sequence=9"]));
    assert_eq!(repository.list().unwrap().iter().map(|backup| backup.sequence).collect::<Vec<_>>(), [5]);
}

#[test]
fn a_damaged_snapshot_hides_no_other_backup_and_stops_pruning() {
    let (folder, repository) = new_repository();
    let [bad, good] = [1, 2].map(|seed| back_up(&repository, request(seed, &[&Image::full(BLOCK, seed)])));
    assert_eq!(repository.bypassed_damage(), None);
    flip_a_byte(&folder.path().join("snapshots").join(&bad.id));
    assert_eq!(repository.list().unwrap(), [good]);
    assert!(repository.bypassed_damage().is_some_and(|damage| damage.message.contains(&bad.id)));
    assert_eq!(repository.manifest(&bad.id).unwrap_err().kind, ErrorKind::Damaged);
    assert_eq!(repository.prune().unwrap_err().kind, ErrorKind::Damaged);
}

#[test]
fn pruning_frees_forgotten_backups_and_old_checkpoints_but_no_foreign_snapshot() {
    let folder = TempDir::new().unwrap();
    let foreign = TempDir::new().unwrap();
    fs::write(foreign.path().join("notes"), "not ours").unwrap();
    run(restic(folder.path()).arg("init"));
    run(restic(folder.path()).arg("backup").arg(foreign.path()));
    let foreign_id = run(restic(folder.path()).args(["list", "snapshots", "--quiet"]));

    let mut repository = Repository::open(&in_folder(folder.path())).unwrap();
    let old = Image::full(PART, 1);
    let new = Image::full(PART, 2);
    let first = back_up(&repository, request(1, &[&old]));
    let second = back_up(&repository, request(2, &[&new]));
    repository.backup(request(3, &[&Image::full(2 * PART, 3).failing_at(PART)]), |_, _| {}).unwrap_err();

    repository.forget(&[&first.id, foreign_id.trim(), "nonsense"]).unwrap();
    assert_eq!(repository.list().unwrap(), std::slice::from_ref(&second));
    let before = stored_bytes(&folder);
    (0..2).for_each(|_| repository.prune().unwrap());
    assert!(stored_bytes(&folder) > before - PART / 2, "data was deleted before its time");
    assert_eq!(snapshot_count(&folder), 3);

    repository.settings.keep_unused = Duration::ZERO;
    repository.settings.keep_checkpoints = Duration::ZERO;
    (0..2).for_each(|_| repository.prune().unwrap());
    assert!(stored_bytes(&folder) < PART + PART / 2);
    assert_eq!(snapshot_count(&folder), 2);
    assert_restores(&repository, &second, 0, &new);
    run(restic(folder.path()).args(["check", "--read-data"]));
}

#[test]
fn a_backup_survives_a_prune_that_marks_the_data_it_reuses() {
    let (folder, repository) = new_repository();
    let image = Image::full(PART, 1);
    let first = back_up(&repository, request(1, &[&image]));
    let mut other_host = Repository::open(&in_folder(folder.path())).unwrap();
    other_host.settings.keep_unused = Duration::ZERO;
    let hook =
        move |_| other_host.forget(&[&first.id]).and_then(|()| other_host.prune()).map_err(io::Error::other);
    let racing = Image { before_read: Some(Arc::new(hook)), ..image.clone() };
    let (second, cost) = repository.backup(request(2, &[&racing]), |_, _| {}).unwrap();
    assert!(cost.added_bytes < PART / 2, "the backup must depend on the marked data");
    let files = files_in(folder.path());
    assert_restores(&repository, &second, 0, &image);
    assert_eq!(files_in(folder.path()), files, "the restore has written");
    repository.prune().unwrap();
    run(restic(folder.path()).args(["check", "--read-data"]));
}

#[test]
fn a_wrong_password_and_a_missing_repository_are_refused() {
    let (folder, _) = new_repository();
    let wrong = Target { password: "hunter2".into(), ..in_folder(folder.path()) };
    let error = Repository::open(&wrong).unwrap_err();
    assert_eq!(error.kind, ErrorKind::WrongPassword);
    assert!(!format!("{error} {wrong:?}").contains("hunter2"));
    assert_eq!(Repository::create(&wrong).unwrap_err().kind, ErrorKind::Exists);
    let missing = folder.path().join("missing");
    assert_eq!(Repository::open(&in_folder(&missing)).unwrap_err().kind, ErrorKind::NoRepository);
    assert!(!missing.exists());
    fs::remove_file(folder.path().join("config")).unwrap();
    assert_eq!(Repository::create(&in_folder(folder.path())).unwrap_err().kind, ErrorKind::Damaged);
}

#[test]
fn locations_are_checked_without_repeating_a_secret() {
    for good in
        ["/mnt/b", "s3:https://s3.example:9000/b/p", "s3:http://[::1]/b", "sftp:u@h:/p", "sftp:u@h:2222:/p"]
    {
        assert_eq!(check_location(good), Ok(()), "{good}");
    }
    let secret = ["s3:https://key:hunter2@h/b", "sftp:u:hunter2@h:/p"];
    for bad in ["", "b", "s3:https://h", "s3:https://h/", "sftp:h:/p", "sftp:u@h:p", "sftp:u@h:0:/p"]
        .iter()
        .chain(&secret)
    {
        let error = check_location(bad).expect_err(bad);
        assert!(!format!("{error} {:?}", target(*bad, &[])).contains("hunter2"));
    }
}

struct Server(Child);

impl Server {
    fn start(command: &mut Command, port: u16) -> Self {
        let server = Self(command.stdout(Stdio::null()).spawn().unwrap());
        wait_until(|| TcpStream::connect(("127.0.0.1", port)).is_ok());
        server
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        _ = self.0.kill();
        _ = self.0.wait();
    }
}

fn wait_until(is_ready: impl Fn() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(60);
    while !is_ready() {
        assert!(Instant::now() < deadline, "[timeout] the server did not start");
        std::thread::sleep(Duration::from_millis(50));
    }
}

fn free_port() -> u16 {
    TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().port()
}

/// Runs every operation against a remote location that has no repository yet.
fn exercise(target: &Target) {
    assert_eq!(Repository::open(target).unwrap_err().kind, ErrorKind::NoRepository);
    let old = Image::full(3 * PART + 512, 1);
    let first = back_up(&Repository::create(target).unwrap(), request(1, &[&old]));
    let mut repository = Repository::open(target).unwrap();
    let new = old.with(PART, PART, 2);
    let second = back_up(&repository, incremental(&first, &new, &[PART..2 * PART]));
    assert_eq!(new.take_read(), PART);
    repository.forget(&[first.id]).unwrap();
    repository.settings.keep_unused = Duration::ZERO;
    (0..2).for_each(|_| repository.prune().unwrap());
    assert_restores(&repository, &second, 0, &new);
    assert_eq!(repository.list().unwrap(), [second]);
}

/// Uses a real `sshd` behind a relay. The empty files that a broken connection could leave must not count as damage, and
/// pruning must remove them. Wrong keys must be refused.
#[test]
fn backups_work_over_sftp_and_an_interrupted_upload_is_no_damage() {
    let folder = TempDir::new().unwrap();
    let sshd_port = free_port();
    // The connection may break before any packet. That would leave the files that the server has opened but not yet
    // filled, so the relay collects their paths.
    let root = folder.path().join("repository");
    let (begun, debris) = std::sync::mpsc::channel();
    let watched = ["snapshots", "index", "unfinished"].map(|name| root.join(name));
    let port = servers::relay(sshd_port, move |_| {
        let files = watched.iter().flat_map(fs::read_dir).flatten().flatten();
        files
            .filter(|file| file.metadata().is_ok_and(|it| it.len() == 0))
            .for_each(|file| _ = begun.send(file.path()));
        None
    });

    // Create keys for the server (host), the authorised user and a stranger. Each `.known` file names its key as the
    // server's.
    let path = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    for key in ["host", "user", "stranger"] {
        run(Command::new("ssh-keygen").args(["-q", "-t", "ed25519", "-N", "", "-f", &path(key)]));
        let public = fs::read_to_string(path(&format!("{key}.pub"))).unwrap();
        fs::write(path(&format!("{key}.known")), format!("[127.0.0.1]:{port} {public}")).unwrap();
    }

    let config = format!(
        "ListenAddress 127.0.0.1:{sshd_port}\nHostKey {}\nAuthorizedKeysFile {}\nStrictModes no\nPidFile none\n\
         UsePAM yes\nLogLevel FATAL\nSubsystem sftp internal-sftp\nForceCommand internal-sftp\n",
        path("host"),
        path("user.pub")
    );
    fs::write(path("config"), config).unwrap();
    // The server needs this folder only when it runs as root, who may create it.
    _ = fs::create_dir_all("/run/sshd");
    let _server =
        Server::start(Command::new("/usr/sbin/sshd").args(["-De", "-f", &path("config")]), sshd_port);

    let user = run(Command::new("id").arg("-un"));
    let location = format!("sftp:{}@127.0.0.1:{port}:{}", user.trim(), path("repository"));
    let login =
        |key, known| target(&location, &[("key-file", &path(key)), ("known-hosts-file", &path(known))]);
    exercise(&login("user", "host.known"));

    // Recreate the empty files that the relay saw, and add an empty data file, as interrupted uploads would leave them.
    let mut debris: Vec<PathBuf> = debris.try_iter().collect();
    assert!(!debris.is_empty());
    fs::create_dir_all(root.join("data/00")).unwrap();
    debris.push(root.join("data/00").join("0".repeat(64)));
    debris.iter().for_each(|path| fs::write(path, "").unwrap());

    let repository = Repository::open(&login("user", "host.known")).unwrap();
    assert_eq!(repository.check(Reading::Nothing, |_, _| {}).unwrap(), Findings::default());
    repository.prune_now().unwrap();
    assert!(debris.iter().all(|path| !path.exists()));
    run(restic(path("repository")).args(["check", "--read-data"]));

    // The server refuses the stranger's key, and the client refuses a server with an unexpected key.
    for (key, known, cause) in
        [("stranger", "host.known", "authenticate"), ("user", "stranger.known", "key mismatch")]
    {
        let error = Repository::create(&login(key, known)).unwrap_err();
        assert!(error.kind == ErrorKind::Storage && error.message.contains(cause), "{error}");
    }

    // The check of the server's key cannot be turned off.
    let key = path("user");
    let unchecked = [("key-file", &*key), ("known-hosts-file", "")];
    assert_eq!(Repository::open(&target(&location, &unchecked)).unwrap_err().kind, ErrorKind::Invalid);
}
