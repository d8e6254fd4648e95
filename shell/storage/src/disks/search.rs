//! Finds a disk by the identity in its superblock, because device names can change at every boot
//! (docs/design/copies.md#finding-disks). The path at which the disk was last found is only a hint.

use futures::future::{BoxFuture, FutureExt, Shared, join_all};
use holdfast_api::disk_spec::MIN_DISK_BYTES;
use holdfast_cluster::ClusterMap;
use holdfast_host::config::LocalDisk;
use holdfast_procedures::disk::OpenNonces;
use holdfast_store::DiskIdentity;
use holdfast_store::format::superblock::{SUPERBLOCK_OFFSETS, Superblock, SuperblockError};
use holdfast_types::{BLOCK_BYTES, HostId};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout_at};

/// Time after which a search goes on without a device that does not answer.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The content of a device or file.
#[derive(Clone, Debug)]
enum Content {
    /// A disk, with its superblock's generation and the marks of its medium.
    Disk {
        identity: DiskIdentity,
        generation: u64,
        medium: Vec<String>,
    },
    NoSuperblock(SuperblockError),
    /// A LUKS device with this UUID. It is locked, because the kernel would claim an unlocked one.
    Locked(String),
    /// The device cannot be used, for this reason.
    Unknown(String),
}

/// The place of a disk.
pub(crate) struct Found {
    pub path: PathBuf,
    /// True if the path holds an image from before the disk's last opening.
    pub is_old_image: bool,
    /// The nonce in its superblock, if that can be read.
    pub boot_nonce: Option<u64>,
}

impl Found {
    fn at(path: &Path, content: &Content) -> Self {
        let boot_nonce = match content {
            Content::Disk { identity, .. } => Some(identity.boot_nonce),
            Content::NoSuperblock(_) | Content::Locked(_) | Content::Unknown(_) => None,
        };
        Self { path: path.to_owned(), is_old_image: false, boot_nonce }
    }
}

/// The error of a search for a disk that lies in a locked device.
#[derive(Debug, thiserror::Error)]
#[error("it is encrypted, and {} is not unlocked yet", .0.display())]
pub(crate) struct DiskLocked(PathBuf);

type Probe = Shared<BoxFuture<'static, Content>>;

/// The state that the searches for a host's disks share.
#[derive(Default)]
pub struct DiskSearch {
    /// The probes that have not ended, each with its start time. A device that hangs thus blocks only one thread.
    probes: Mutex<BTreeMap<PathBuf, (Instant, Probe)>>,
    /// Every hint that a search has seen. When two disks swap their names, the first one to be found gives up the hint at
    /// which the other is.
    hints: Mutex<BTreeSet<PathBuf>>,
}

impl DiskSearch {
    /// Returns the path of a disk. It looks at the disk's hint, then at the hints of the `listed` disks and at all
    /// block devices. Waits for as long as the hint's device hangs, unless the disk appears elsewhere.
    ///
    /// An old image of the disk is emptied when it is opened, and the real disk is then outdated. It is therefore
    /// taken only at the hint, and only if the `heard` hosts have all data. An image that was made since the last opening
    /// differs from the disk only by its medium or its generation, and is never taken.
    ///
    /// The hint is the path at which the disk was last seen.
    pub async fn find(
        &self,
        map: &ClusterMap,
        heard: &BTreeSet<HostId>,
        disk: &LocalDisk,
        nonces: &OpenNonces,
        listed: &[LocalDisk],
    ) -> anyhow::Result<Found> {
        let is_current = |content: &Content| match content {
            Content::Disk { identity: found, generation, medium } => {
                found.disk == disk.id
                    && !nonces.is_old_image(map, found)
                    && !nonces.is_reverted(map, found, *generation)
                    && is_same_medium(disk, medium)
            }
            _ => false,
        };

        loop {
            let (_, hint) = self.probe(&disk.path);
            let at_hint = timeout_at(Instant::now() + PROBE_TIMEOUT, hint).await.ok();
            if let Some(content) = at_hint.as_ref().filter(|content| is_current(content)) {
                return Ok(Found::at(&disk.path, content));
            }

            // Search the other devices. If none has the disk, probe a hanging hint again, or judge what the hint holds.
            let at_hint = match (&self.search(listed, is_current).await?[..], at_hint) {
                ([(found, content)], _) => return Ok(Found::at(found, content)),
                ([(first, _), (second, _), ..], _) => anyhow::bail!(
                    "both {} and {} hold this disk; set up multipathd if they are paths to one device, or choose \
                     with `holdfast disk add PATH`",
                    first.display(),
                    second.display()
                ),
                ([], None) => continue,
                ([], Some(content)) => content,
            };

            // The disk is intact while its LUKS device is there, even if another device has taken its name.
            if let Some(device) = self.locked_device(disk, listed).await? {
                return Err(DiskLocked(device).into());
            }
            return judge_hint(map, heard, disk, nonces, at_hint);
        }
    }

    /// Returns a locked device that lay below the disk at its last opening.
    async fn locked_device(&self, disk: &LocalDisk, listed: &[LocalDisk]) -> anyhow::Result<Option<PathBuf>> {
        if disk.luks_uuids.is_empty() {
            return Ok(None);
        }
        let is_below =
            |content: &Content| matches!(content, Content::Locked(uuid) if disk.luks_uuids.contains(uuid));
        Ok(self.search(listed, is_below).await?.pop().map(|(device, _)| device))
    }

    /// Returns the generation of the superblock at `path`, if it can be read in time.
    pub async fn generation(&self, path: &Path) -> Option<u64> {
        match timeout_at(Instant::now() + PROBE_TIMEOUT, self.probe(path).1).await {
            Ok(Content::Disk { generation, .. }) => Some(generation),
            _ => None,
        }
    }

    /// Returns the identity of the disk at a path, even while this daemon has it open.
    pub async fn identity(&self, path: &Path) -> Option<DiskIdentity> {
        match timeout_at(Instant::now() + PROBE_TIMEOUT, self.probe(path).1).await {
            Ok(Content::Disk { identity, .. }) => Some(identity),
            _ => None,
        }
    }

    /// Returns one path for each device or file whose content is wanted.
    async fn search(
        &self,
        listed: &[LocalDisk],
        is_wanted: impl Fn(&Content) -> bool,
    ) -> anyhow::Result<Vec<(PathBuf, Content)>> {
        let devices = spawn_blocking(|| holdfast_disk::block_devices(MIN_DISK_BYTES)).await?;
        let answer = |path: PathBuf| {
            let (began, probe) = self.probe(&path);
            timeout_at(began + PROBE_TIMEOUT, probe)
                .map(|content| content.ok().map(|content| (path, content)))
        };
        self.hints.lock().extend(listed.iter().map(|disk| disk.path.clone()));
        let paths = self.hints.lock().clone().into_iter().chain(devices);
        let answers = join_all(paths.map(answer)).await.into_iter().flatten();
        let mut found: Vec<_> = answers.filter(|(_, content)| is_wanted(content)).collect();
        let without_aliases = move || {
            let mut seen = BTreeSet::new();
            found.retain(|(path, _)| seen.insert(path.canonicalize().ok()));
            found
        };
        Ok(spawn_blocking(without_aliases).await?)
    }

    /// Starts to read a device's superblocks, unless an earlier probe still does or its result was never taken.
    fn probe(&self, path: &Path) -> (Instant, Probe) {
        let mut probes = self.probes.lock();
        probes.retain(|_, (_, probe)| probe.peek().is_none());
        let start = || {
            let path = path.to_owned();
            let content = spawn_blocking(move || read_content(&path));
            let content =
                content.map(|read| read.unwrap_or_else(|error| Content::Unknown(error.to_string())));
            (Instant::now(), content.boxed().shared())
        };
        probes.entry(path.to_owned()).or_insert_with(start).clone()
    }
}

/// Decides about the content at a disk's hint, after no device was found to hold the disk's current state. Returns the
/// hint if it may be opened anyway. Otherwise fails with advice for the operator.
///
/// The hint is the path at which the disk was last seen. The first three cases find this disk there: reverted to an
/// earlier state, copied to another medium, or as an image from before an earlier opening. Among these three, only the
/// image may be opened, which empties it, and only if the `heard` hosts have all data.
fn judge_hint(
    map: &ClusterMap,
    heard: &BTreeSet<HostId>,
    disk: &LocalDisk,
    nonces: &OpenNonces,
    at_hint: Content,
) -> anyhow::Result<Found> {
    let path = disk.path.to_string_lossy();
    let word = holdfast_text::shell_word(&path);
    let there = match at_hint {
        Content::Disk { identity: old, generation, .. }
            if old.disk == disk.id && nonces.is_reverted(map, &old, generation) =>
        {
            anyhow::bail!(
                "{path} holds an older state of this disk, and may lack its last writes; connect the disk \
                 itself, or run `holdfast disk lost {}` to rebuild it; if no other copy is left, `holdfast disk \
                 add {word}` continues without those writes",
                disk.id
            )
        }
        Content::Disk { identity: copy, .. } if copy.disk == disk.id && !nonces.is_old_image(map, &copy) => {
            anyhow::bail!(
                "{path} is not the device or file that held this disk, and may lack its last writes; connect the \
             disk itself, or run `holdfast disk add {word}` if this is a complete copy of it"
            )
        }
        Content::Disk { identity: old, .. } if old.disk == disk.id => {
            match map.check_may_empty(disk.id, heard) {
                Ok(()) if !may_hold_stray_copy(map, disk) => {
                    return Ok(Found { is_old_image: true, ..Found::at(&disk.path, &at_hint) });
                }
                _ => format!("{path} holds an older state of it, which is left unchanged"),
            }
        }
        Content::Disk { identity: DiskIdentity { disk, cluster, .. }, .. } => {
            format!("{path} holds disk {disk} of cluster {cluster}")
        }
        // The store explains what to do with a disk of another format.
        Content::NoSuperblock(SuperblockError::Version(_)) => {
            return Ok(Found::at(&disk.path, &at_hint));
        }
        Content::NoSuperblock(SuperblockError::Blank) => format!("{path} is blank"),
        Content::NoSuperblock(SuperblockError::Damaged) => {
            format!("{path} holds other data or is damaged")
        }
        Content::Locked(_) => format!("{path} is a locked LUKS device"),
        Content::Unknown(why) => why,
    };

    anyhow::bail!(
        "no device holds this disk, and {there}; connect the disk, or name its new place with `holdfast disk add \
         PATH`; if it is gone, run `holdfast disk lost {}`",
        disk.id
    )
}

/// Returns true if a recovery may have forgotten both the disk's last opening and a copy that a segment waits for.
fn may_hold_stray_copy(map: &ClusterMap, disk: &LocalDisk) -> bool {
    map.recovering_segments().next().is_some()
        && map.disks.get(&disk.id).is_some_and(|known| !known.is_lost())
}

/// Returns true if the marks belong to the medium that held the disk last. A single match is enough, because a new
/// kernel or controller may change one kind of mark on all hosts.
fn is_same_medium(disk: &LocalDisk, marks: &[String]) -> bool {
    disk.medium.as_ref().is_none_or(|known| known == marks || known.iter().any(|mark| marks.contains(mark)))
}

fn read_content(path: &Path) -> Content {
    let blocks = match holdfast_disk::peek(path, &SUPERBLOCK_OFFSETS) {
        Ok(blocks) => blocks,
        Err(error) => return Content::Unknown(error.to_string()),
    };
    if let Some(uuid) = blocks.first().and_then(|head| holdfast_disk::luks_uuid(head)) {
        return Content::Locked(uuid);
    }

    match Superblock::newest(&blocks) {
        Ok(superblock) => match foreign_signature(path) {
            Some(kind) => {
                Content::Unknown(format!("{} has been given to another use ({kind})", path.display()))
            }
            None => Content::Disk {
                identity: superblock.identity,
                generation: superblock.generation,
                medium: holdfast_disk::medium_ids(path),
            },
        },
        Err(error) => Content::NoSuperblock(error),
    }
}

/// Returns the type of a partition table or a similar label that was written over a disk, and has spared a superblock.
///
/// A guest's data can look like a signature too. Signatures therefore count only if the first two blocks have changed.
fn foreign_signature(path: &Path) -> Option<String> {
    let [first, second] = &holdfast_disk::peek(path, &[0, BLOCK_BYTES as u64]).ok()?[..] else { return None };
    let is_untouched = Superblock::decode(first).is_ok() && second.iter().all(|byte| *byte == 0);
    if is_untouched { None } else { holdfast_disk::signatures(path).ok()?.into_iter().next() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_search_looks_at_a_hint_that_another_disk_has_given_up() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("first");
        std::fs::write(&path, "").unwrap();
        let listed = [LocalDisk::new(path.clone(), holdfast_types::DiskId(1))];

        let search = DiskSearch::default();
        search.search(&listed, |_| false).await.unwrap();
        let seen = search.search(&[], |_| true).await.unwrap();
        assert!(seen.iter().any(|(at, _)| *at == path));
    }
}
