//! Making a backup.
//!
//! The parts that must be read are stored in rounds. Each round is a checkpoint: a snapshot with only its own
//! parts. The last round lists all parts, and has the parent and the checkpoints as its parents.
//!
//! Rustic skips a file that it cannot read, and saves the snapshot anyway. The last round is therefore saved
//! as a checkpoint too. It is published as a backup only after its files and bytes were counted, and
//! all its packs were seen in the target.
//!
//! All groups without data have the same folder. Each disk lists one such group, and its other empty groups only refer to
//! that folder.

use std::cell::Cell;
use std::ffi::OsStr;
use std::io::Cursor;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, LazyLock, OnceLock, mpsc};
use std::time::{Duration, Instant};

use holdfast_backup_core::{Error, ErrorKind, PART_BYTES, Result, ranges};
use rustic_core::jiff::Timestamp;
use rustic_core::jiff::tz::TimeZone;
use rustic_core::repofile::{Metadata, Node, NodeType, SnapshotFile, SnapshotId, Tree};
use rustic_core::{
    BackupOptions, Id, ReadSource, ReadSourceEntry, ReadSourceOpen, RusticError, RusticResult, StringList,
    TreeId,
};

use crate::layout::{self, GROUP_PARTS, ManifestFile};
use crate::plan::{DiskPlan, Part, plan};
use crate::read::Trees;
use crate::survey::{State, Survey};
use crate::{Backup, Disk, Manifest, NewBackup, NewDisk, Repository, Statistics};

/// Age at which the index is loaded again. It must stay far below `Settings::keep_unused`.
const INDEX_AGE_MAX: Duration = Duration::from_secs(3600);
/// Modes of the entries, in the encoding of Go's `os.FileMode`.
const FILE_MODE: u32 = 0o600;
const FOLDER_MODE: u32 = 1 << 31 | 0o700;
const LINK_MODE: u32 = 1 << 27 | 0o777;

/// The ID of the folder of a full group that has only holes.
pub(crate) static EMPTY_GROUP_TREE: LazyLock<TreeId> = LazyLock::new(|| {
    let nodes = (0..GROUP_PARTS).map(|part| hole(layout::part_name(part).into()).node).collect();
    let (_, id) = Tree { nodes }.serialize().expect("links are JSON");
    id
});

/// A part's place: the index of its disk, and its number on that disk.
type Place = (usize, u64);

/// The facts that all rounds of a backup share.
struct Job {
    request: NewBackup,
    plan: Vec<DiskPlan>,
    manifest: Vec<u8>,
    stamp: Timestamp,
    /// First error of a disk. No part is read after it.
    failure: OnceLock<Error>,
}

struct Run<'a> {
    job: Arc<Job>,
    checkpoint_tags: StringList,
    statistics: Statistics,
    unread_bytes: u64,
    progress: &'a dyn Fn(u64, u64),
}

impl Repository {
    /// Stores a backup. After a failure, a call with the same source continues from the last checkpoint.
    ///
    /// `progress` receives the bytes that were read and those that this call has to read, on this thread.
    pub fn backup(
        &self,
        request: NewBackup,
        progress: impl Fn(u64, u64),
    ) -> std::result::Result<(Backup, Statistics), Error> {
        self.operation(|| self.locked(crate::Access::Add, || self.store(request, &progress)))
    }

    /// Stores a backup as a restic snapshot. `progress` receives the finished and the total bytes.
    ///
    /// A disk is stored as files called parts, and a place identifies one part. Parts are reused from the parent, which is
    /// the previous backup, and from checkpoints, which are incomplete snapshots of this backup. The others are read in
    /// rounds.
    fn store(&self, request: NewBackup, progress: &dyn Fn(u64, u64)) -> Result<(Backup, Statistics)> {
        let (created, manifest) = check(&request)?;
        let checkpoint_tags = checkpoint_tags(&request);

        let (mut checkpoints, others): (Vec<_>, Vec<_>) = self
            .snapshots_to_change()?
            .readable
            .into_iter()
            .partition(|snapshot| snapshot.tags == checkpoint_tags);
        let is_parent = |old: Backup| {
            Some(&old.id) == request.parent.as_ref() && old.name == request.name && old.owner == request.owner
        };
        let parent = others.iter().find(|snapshot| layout::backup_of(snapshot).is_some_and(is_parent));

        // `tick` repeats the last report of progress.
        let reported = Cell::new((0, 0));
        let tick = || {
            let (done, total) = reported.get();
            progress(done, total);
        };
        let progress = &|done, total| {
            reported.set((done, total));
            tick();
        };

        // Load the repository's index, and drop the parent and the checkpoints that cannot be built upon.
        let mut survey = Survey::for_backup(self, &tick)?;
        let (mut trees, unusable) = self.examine_bases(&mut survey, parent, &checkpoints)?;
        let mut index_loaded_at = Instant::now();
        let parent = parent.filter(|parent| !unusable.contains(&parent.id));
        checkpoints.retain(|checkpoint| !unusable.contains(&checkpoint.id));

        let plan = plan(&trees, &request, parent, &checkpoints)?;
        // The plan tolerates failures of the storage, so they explain no later error.
        self.storage.take_failure();

        let job = Arc::new(Job { request, plan, manifest, stamp: new_stamp(), failure: OnceLock::new() });
        let unread: Vec<Place> = job.places().filter(|place| job.part(*place) == Part::Unread).collect();
        let unread_bytes = unread.iter().map(|place| job.length(*place)).sum();
        let mut run = Run { job, checkpoint_tags, statistics: Statistics::default(), unread_bytes, progress };
        progress(0, unread_bytes);

        // Each round but the last saves a checkpoint, from which an interrupted backup resumes.
        let mut checkpoints: Vec<SnapshotId> = checkpoints.iter().map(|checkpoint| checkpoint.id).collect();
        let rounds = unread.chunks((self.settings.checkpoint_bytes / PART_BYTES).max(1) as usize);
        let early_rounds = rounds.len().saturating_sub(1);
        for (number, places) in (1..).zip(rounds.take(early_rounds)) {
            checkpoints.push(run.round(&trees, Some(places), &[])?.id);
            // The last round needs the checkpoints' chunks in its index.
            if number == early_rounds || index_loaded_at.elapsed() > INDEX_AGE_MAX {
                drop(trees);
                survey.refresh()?;
                trees = Trees { repository: self, index: survey.index()? };
                index_loaded_at = Instant::now();
            }
        }

        // The last round writes all files, and reuses what the parent and the checkpoints have.
        let parent = parent.map(|parent| parent.id);
        let parents: Vec<SnapshotId> = parent.into_iter().chain(checkpoints.iter().copied()).collect();
        let last = run.round(&trees, None, &parents)?;
        checkpoints.push(last.id);
        run.job.check_complete(&last)?;

        // Publish the backup only if a fresh index shows that the repository has all its data.
        drop(trees);
        survey.refresh()?;
        let (states, index) = survey.examine(&[last.tree])?;
        if states != [State::Complete] {
            let lost = "it lost data of this backup meanwhile; the next attempt stores that again";
            return Err(survey.refusal().unwrap_or_else(|| Error::damaged(lost)));
        }

        let time = created.to_zoned(TimeZone::UTC);
        let backup = self.publish(&run.job, SnapshotFile { time, parent, parents: Vec::new(), ..last })?;
        // The backup exists. Pruning removes any checkpoints that remain.
        _ = index.delete_snapshots(&checkpoints);
        Ok((backup, run.statistics))
    }

    /// Returns access to the sound packs, and the snapshots that lack a folder. These snapshots cannot be parents, because
    /// rustic reuses an unchanged folder without checking that it exists.
    fn examine_bases(
        &self,
        survey: &mut Survey<'_>,
        parent: Option<&SnapshotFile>,
        checkpoints: &[SnapshotFile],
    ) -> Result<(Trees<'_>, Vec<SnapshotId>)> {
        let bases = || parent.into_iter().chain(checkpoints);
        let (states, index) = survey.examine(&bases().map(|base| base.tree).collect::<Vec<_>>())?;
        if let Some(parent) = parent.filter(|_| states[0] != State::Complete && survey.refusal().is_none()) {
            self.bypass::<()>(Err(Error::damaged(format!("it has lost data of backup {}", parent.id))));
        }
        // The plan would mistake a withheld manifest for damage.
        let worst_usable = if survey.refusal().is_some() { State::Complete } else { State::LacksChunks };
        let unusable = bases().zip(states).filter(|(_, state)| *state > worst_usable);
        Ok((Trees { repository: self, index }, unusable.map(|(base, _)| base.id).collect()))
    }

    fn publish(&self, job: &Job, mut snapshot: SnapshotFile) -> Result<Backup> {
        let request = &job.request;
        let data = Vec::from_iter((0..job.plan.len()).map(|disk| job.data_bytes(disk).to_string())).join("+");
        let size = request.disks.iter().map(|disk| disk.size).sum::<u64>().to_string();
        let sequence = request.sequence.to_string();
        let values = [
            ("owner", &*request.owner),
            ("source", &request.source),
            ("sequence", &sequence),
            ("size", &size),
            ("data", &data),
        ];

        snapshot.tags = layout::tags(layout::COMPLETE, &values);
        let missing_bytes: u64 = request.disks.iter().map(|disk| ranges::total_bytes(&disk.missing)).sum();
        if missing_bytes > 0 {
            snapshot.tags.add(format!("missing={missing_bytes}"));
        }
        snapshot.hostname = layout::COMPLETE.to_owned();
        snapshot.original = None;

        let tree = snapshot.tree;
        self.explain(self.opened()?.save_snapshots(vec![snapshot]))?;
        // Rustic does not return the new ID. The tree is unique, because the manifest has the run's stamp.
        let all = self.snapshots()?;
        match all.readable.iter().filter(|saved| saved.tree == tree).find_map(layout::backup_of) {
            Some(backup) => Ok(backup),
            None => all.complete().and(Err(Error::damaged("the new backup cannot be read back"))),
        }
    }
}

impl Run<'_> {
    /// Saves a checkpoint with the given parts, or with all files for `None`.
    ///
    /// A checkpoint is a restic snapshot that is tagged as incomplete, and a part is a file with a range of a disk.
    /// Unchanged files are reused from `parents`.
    fn round(
        &mut self,
        trees: &Trees<'_>,
        only: Option<&[Place]>,
        parents: &[SnapshotId],
    ) -> Result<SnapshotFile> {
        let mut options = BackupOptions::default();
        options.no_scan = true;
        options.parent_opts.force = parents.is_empty();
        options.parent_opts.parents = parents.iter().map(|id| id.to_hex().to_string()).collect();

        let snapshot = SnapshotFile {
            // `restic forget` groups by host, and must not keep a checkpoint in place of a backup.
            hostname: layout::INCOMPLETE.to_owned(),
            tags: self.checkpoint_tags.clone(),
            // With this copy of the manifest, a restore can be planned without the index.
            description: only.is_none().then(|| String::from_utf8_lossy(&self.job.manifest).into_owned()),
            ..SnapshotFile::default()
        };

        let paths = [Path::new("/").join(&self.job.request.name)];
        let (reads, lengths) = mpsc::channel();
        let source = Source { job: self.job.clone(), only: only.map(<[Place]>::to_vec), reads };

        // The archiver runs in a thread, and sends the length of each read so that this thread can report progress.
        let result = std::thread::scope(|scope| {
            let archiver = scope.spawn(move || trees.index.archive(&options, &source, snapshot, &paths));
            for length in lengths {
                self.statistics.read_bytes += length;
                // A part that was planned for reuse is read after all if its chunks are gone.
                (self.progress)(
                    self.statistics.read_bytes,
                    self.unread_bytes.max(self.statistics.read_bytes),
                );
            }
            archiver.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))
        });

        let snapshot = trees.repository.explain(result)?;
        self.statistics.added_bytes +=
            snapshot.summary.as_ref().map_or(0, |summary| summary.data_added_packed);

        // The archiver may return a snapshot although the job has recorded a failure.
        match self.job.failure.get() {
            Some(failure) => Err(failure.clone()),
            None => Ok(snapshot),
        }
    }
}

impl Job {
    /// Returns the place of each file of the disks, and one place for each shared group.
    fn places(&self) -> impl Iterator<Item = Place> + Send + use<> {
        let mut groups: Vec<(usize, Range<u64>)> = Vec::new();
        for (disk, plan) in self.plan.iter().enumerate() {
            groups.extend(plan.entries().map(|parts| (disk, parts)));
        }
        groups.into_iter().flat_map(|(disk, parts)| parts.map(move |part| (disk, part)))
    }

    fn part(&self, (disk, part): Place) -> Part {
        self.plan[disk].part(part)
    }

    fn length(&self, (disk, part): Place) -> u64 {
        layout::part_length(self.request.disks[disk].size, part)
    }

    /// Returns the size of a disk without the parts that a restore skips.
    fn data_bytes(&self, disk: usize) -> u64 {
        let places = self.plan[disk].entries().flatten().map(|part| (disk, part));
        places.filter(|place| !self.is_link(*place)).map(|place| self.length(place)).sum()
    }

    /// Returns true for a hole of full length. A shorter hole at the end of a disk is an ordinary file.
    fn is_link(&self, place: Place) -> bool {
        self.part(place) == Part::Hole && self.length(place) == PART_BYTES
    }

    fn check_complete(&self, snapshot: &SnapshotFile) -> Result<()> {
        let others = [self.manifest.len() as u64, PART_BYTES];
        // Rustic counts a shared group as one file.
        let files = (self.places().count() + others.len()) as u64;
        let lengths = self.places().filter(|place| !self.is_link(*place)).map(|place| self.length(place));
        let expected = (files, lengths.chain(others).sum());
        let stored = snapshot.summary.as_ref().map(|s| (s.total_files_processed, s.total_bytes_processed));
        if stored == Some(expected) {
            return Ok(());
        }
        Err(Error::new(ErrorKind::Storage, "some parts of the backup were not stored; run the backup again"))
    }
}

/// The files of one round, in the sorted order that rustic requires.
struct Source {
    job: Arc<Job>,
    only: Option<Vec<Place>>,
    /// Receiver of the length of each part that was read.
    reads: mpsc::Sender<u64>,
}

/// The content of a file. It is produced only if rustic cannot reuse the file.
enum Content {
    Zeros(u64),
    Manifest(Arc<Job>),
    Part(Arc<Job>, Place, mpsc::Sender<u64>),
}

type Entry<C = Content> = ReadSourceEntry<C>;

impl ReadSource for Source {
    type Open = Content;
    type Iter = Box<dyn Iterator<Item = RusticResult<Entry>> + Send>;

    fn size(&self) -> RusticResult<Option<u64>> {
        Ok(None)
    }

    /// Returns the folders and files of the snapshot in order. Each disk has a folder, with folders called groups, which
    /// hold the data in files called parts.
    fn entries(&self) -> Self::Iter {
        let job = self.job.clone();
        let reads = self.reads.clone();
        let top = PathBuf::from(&job.request.name);
        let first = [folder(top.clone())];

        // A checkpoint has only the given parts. A whole backup has all parts, and then the manifest and a file of zeros.
        let mut last = Vec::new();
        let places: Box<dyn Iterator<Item = Place> + Send> = match self.only.clone() {
            Some(places) => Box::new(places.into_iter()),
            None => {
                let length = job.manifest.len() as u64;
                let manifest = Content::Manifest(job.clone());
                last.push(file(top.join(layout::MANIFEST), length, job.stamp, manifest));
                let zeros = Content::Zeros(PART_BYTES);
                last.push(file(top.join(layout::ZEROS), PART_BYTES, Timestamp::UNIX_EPOCH, zeros));
                Box::new(job.places())
            }
        };

        // Each part is preceded by the folders of its disk and its group, unless the previous part had the same ones.
        let mut previous = None;
        let parts = places.flat_map(move |place @ (disk, part)| {
            let group = part / GROUP_PARTS;
            let disk_path = top.join(layout::disk_name(disk));
            let previous_group = previous.replace((disk, group));
            let begins_disk = previous_group.is_none_or(|(previous_disk, _)| previous_disk != disk);
            let begins_group = previous_group != Some((disk, group));
            let new_disk = begins_disk.then(|| folder(disk_path.clone()));

            // An empty group refers to a shared folder, and lists no parts.
            if job.plan[disk].is_shared(group) {
                return [new_disk, Some(shared_group(disk_path, group)), None].into_iter().flatten();
            }

            let group_path = disk_path.join(layout::group_name(group));
            let entry = part_entry(&job, place, group_path.join(layout::part_name(part)), &reads);
            let new_group = begins_group.then(|| folder(group_path));
            [new_disk, new_group, Some(entry)].into_iter().flatten()
        });
        Box::new(first.into_iter().chain(parts).chain(last).map(Ok))
    }
}

impl ReadSourceOpen for Content {
    type Reader = Cursor<Vec<u8>>;

    fn open(self) -> RusticResult<Self::Reader> {
        let (job, place @ (disk, part), reads) = match self {
            Self::Zeros(length) => return Ok(Cursor::new(vec![0; length as usize])),
            Self::Manifest(job) => return Ok(Cursor::new(job.manifest.clone())),
            Self::Part(job, place, reads) => (job, place, reads),
        };

        if job.failure.get().is_none() {
            let disk = &job.request.disks[disk];
            let offset = part * PART_BYTES;
            let mut data = vec![0; job.length(place) as usize];
            let present = ranges::gaps(&disk.missing, offset..offset + job.length(place));
            let read = present.into_iter().try_for_each(|Range { start, end }| {
                disk.reader.read_at(start, &mut data[(start - offset) as usize..(end - offset) as usize])
            });

            match read {
                Ok(()) => {
                    // The receiver is gone only if the caller's progress function panicked.
                    _ = reads.send(data.len() as u64);
                    return Ok(Cursor::new(data));
                }
                Err(cause) => _ = job.failure.set(Error::disk("read", &disk.name, offset, &cause)),
            }
        }

        Err(RusticError::new(rustic_core::ErrorKind::InputOutput, "a disk cannot be read"))
    }
}

fn part_entry(job: &Arc<Job>, place: Place, path: PathBuf, reads: &mpsc::Sender<u64>) -> Entry {
    let length = job.length(place);
    let content = || Content::Part(job.clone(), place, reads.clone());
    match job.part(place) {
        Part::Hole if job.is_link(place) => hole(path),
        Part::Hole => file(path, length, job.stamp, Content::Zeros(length)),
        Part::Unread => file(path, length, job.stamp, content()),
        Part::Stored(stamp) => file(path, length, stamp, content()),
    }
}

fn hole(path: PathBuf) -> Entry {
    entry(path, NodeType::from_link(Path::new(layout::LINK_TO_ZEROS)), LINK_MODE)
}

/// Returns the entry of a group that names [`EMPTY_GROUP_TREE`] instead of listing its holes.
///
/// The entry has the path of the disk's folder, which is open already. Rustic therefore opens no folder for it, and
/// stores its node like that of a file. If a later rustic does otherwise, [`Job::check_complete`] fails.
fn shared_group(disk_path: PathBuf, group: u64) -> Entry {
    let mut shared: Entry = folder(layout::group_name(group).into());
    shared.path = disk_path;
    shared.node.subtree = Some(*EMPTY_GROUP_TREE);
    shared
}

/// Returns an entry with a constant time, so that equal folders are stored once.
fn entry<C>(path: PathBuf, kind: NodeType, mode: u32) -> Entry<C> {
    let time = Some(Timestamp::UNIX_EPOCH);
    let meta = Metadata { mode: Some(mode), mtime: time, atime: time, ..Metadata::default() };
    let node = Node::new_node(path.file_name().unwrap_or(OsStr::new("")), kind, meta);
    Entry { path, node, open: None }
}

pub(crate) fn folder<C>(path: PathBuf) -> Entry<C> {
    entry(path, NodeType::Dir, FOLDER_MODE)
}

pub(crate) fn file<C>(path: PathBuf, size: u64, stamp: Timestamp, content: C) -> Entry<C> {
    let mut file = entry(path, NodeType::File, FILE_MODE);
    file.node.meta.size = size;
    file.node.meta.mtime = Some(stamp);
    file.open = Some(content);
    file
}

/// Returns the current second with random nanoseconds. Runs then differ even if the clock was set back.
fn new_stamp() -> Timestamp {
    let nanoseconds = (Id::random().as_u32() % 1_000_000_000) as i32;
    Timestamp::new(Timestamp::now().as_second(), nanoseconds).unwrap_or_else(|_| Timestamp::now())
}

fn disks_of(request: &NewBackup) -> Vec<Disk> {
    let describe = |disk: &NewDisk| Disk {
        name: disk.name.clone(),
        size: disk.size,
        missing: ranges::coarsened(&disk.missing, layout::MISSING_RANGES_MAX),
    };
    request.disks.iter().map(describe).collect()
}

/// Returns the tags that a checkpoint must have to continue this request.
fn checkpoint_tags(request: &NewBackup) -> StringList {
    let shape =
        serde_json::to_vec(&(&request.name, disks_of(request))).expect("strings and numbers are JSON");
    let shape = layout::hash(&shape).to_hex();
    layout::tags(
        layout::INCOMPLETE,
        &[("owner", &request.owner), ("source", &request.source), ("disks", &shape)],
    )
}

/// Checks a request, and returns its time and its manifest.
fn check(request: &NewBackup) -> Result<(Timestamp, Vec<u8>)> {
    let name = &request.name;
    let invalid =
        |problem: &str| Error::new(ErrorKind::Invalid, format!("cannot back up {name:?}: {problem}"));

    if ["", ".", ".."].contains(&name.as_str()) || name.len() > 255 || name.contains(['/', '\0']) {
        return Err(invalid("the name must be usable as a folder's name"));
    }
    if request.source.is_empty() {
        return Err(invalid("the source must not be empty"));
    }
    if request.disks.len() > layout::DISKS_MAX {
        return Err(invalid(&format!("a backup has at most {} disks", layout::DISKS_MAX)));
    }
    if let Some(disk) = request.disks.iter().find(|disk| !(1..=layout::DISK_BYTES_MAX).contains(&disk.size)) {
        return Err(invalid(&format!("disk {} must have 1 to {} bytes", disk.name, layout::DISK_BYTES_MAX)));
    }

    let created = i64::try_from(request.created).ok().and_then(|second| Timestamp::from_second(second).ok());
    let created = created.ok_or_else(|| invalid("its time is not in seconds since 1970"))?;

    let manifest = Manifest { description: request.description.clone(), disks: disks_of(request) };
    let is_whole = manifest.disks.iter().all(|disk| disk.missing.is_empty());
    let version = if is_whole { layout::VERSION } else { layout::VERSION_WITH_MISSING };
    let manifest =
        serde_json::to_vec_pretty(&ManifestFile { version, manifest }).expect("strings and numbers are JSON");
    if manifest.len() as u64 > layout::MANIFEST_BYTES_MAX {
        return Err(invalid("its description is too long"));
    }

    Ok((created, manifest))
}
