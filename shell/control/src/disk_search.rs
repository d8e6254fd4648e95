//! Finds a disk by the identity in its superblock, because device names can change at every boot
//! (docs/decisions/0099). The path at which the disk was last found is only a hint.

use crate::config::LocalDisk;
use crate::new_disk::MIN_DISK_BYTES;
use futures::future::{BoxFuture, FutureExt, Shared, join_all};
use holdfast_cluster::{ClusterMap, segments_needing_disk};
use holdfast_procedures::disk::OpenNonces;
use holdfast_store::DiskIdentity;
use holdfast_store::format::superblock::{SUPERBLOCK_OFFSETS, Superblock, SuperblockError};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, timeout_at};

/// Time after which a search goes on without a device that does not answer.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// The content of a device or file.
#[derive(Clone, Debug)]
enum Content {
    Disk(DiskIdentity),
    NoSuperblock(SuperblockError),
    /// The device cannot be read, for this reason.
    Unknown(String),
}

type Probe = Shared<BoxFuture<'static, Content>>;

/// The probes that have not ended, each with its start. A device that hangs thus blocks only one thread.
#[derive(Default)]
pub struct DiskSearch(Mutex<BTreeMap<PathBuf, (Instant, Probe)>>);

impl DiskSearch {
    /// Returns the path of a disk. It looks at the disk's hint, then at the hints of the `listed` disks and at all
    /// block devices. Waits for as long as the hint's device hangs, unless the disk appears elsewhere.
    ///
    /// An old image of the disk is emptied when it is opened, and the real disk is then outdated. It is therefore
    /// taken only at the hint, and only if the other disks have all data.
    pub(crate) async fn find(
        &self,
        map: &ClusterMap,
        disk: &LocalDisk,
        nonces: &OpenNonces,
        listed: &[LocalDisk],
    ) -> anyhow::Result<PathBuf> {
        let is_current = |content: &Content| matches!(content, Content::Disk(found) if found.disk == disk.id && !nonces.is_old_image(map, found));
        loop {
            let (_, hint) = self.probe(&disk.path);
            let at_hint = timeout_at(Instant::now() + PROBE_TIMEOUT, hint).await.ok();
            if at_hint.as_ref().is_some_and(is_current) {
                return Ok(disk.path.clone());
            }
            let path = disk.path.display();
            let at_hint = match (&self.search(listed, is_current).await?[..], at_hint) {
                ([found], _) => return Ok(found.clone()),
                ([first, second, ..], _) => anyhow::bail!(
                    "both {} and {} hold this disk; set up multipathd if they are paths to one device, or choose \
                     with `holdfast disk add PATH`",
                    first.display(),
                    second.display()
                ),
                ([], None) => continue,
                ([], Some(content)) => content,
            };
            let there = match at_hint {
                Content::Disk(old) if old.disk == disk.id => match segments_needing_disk(map, disk.id) {
                    0 => return Ok(disk.path.clone()),
                    _ => format!("{path} holds an older state of it, which is left unchanged"),
                },
                Content::Disk(DiskIdentity { disk, node, cluster, .. }) => {
                    format!("{path} holds disk {disk} of node {node} in cluster {cluster}")
                }
                // The store explains what to do with a disk of another format.
                Content::NoSuperblock(SuperblockError::Version(_)) => return Ok(disk.path.clone()),
                Content::NoSuperblock(SuperblockError::Blank) => format!("{path} is blank"),
                Content::NoSuperblock(SuperblockError::Damaged) => {
                    format!("{path} holds other data or is damaged")
                }
                Content::Unknown(why) => why,
            };
            anyhow::bail!(
                "no device holds this disk, and {there}; connect the disk, or name its file with `holdfast disk add \
                 PATH`; if it is gone, run `holdfast disk lost {}`",
                disk.id
            );
        }
    }

    /// Returns one path for each device or file whose content is wanted.
    async fn search(
        &self,
        listed: &[LocalDisk],
        is_wanted: impl Fn(&Content) -> bool,
    ) -> anyhow::Result<Vec<PathBuf>> {
        let devices = spawn_blocking(|| holdfast_disk::block_devices(MIN_DISK_BYTES)).await?;
        let answer = |path: PathBuf| {
            let (began, probe) = self.probe(&path);
            timeout_at(began + PROBE_TIMEOUT, probe)
                .map(|content| content.ok().map(|content| (path, content)))
        };
        let paths = listed.iter().map(|disk| disk.path.clone()).chain(devices);
        let answers = join_all(paths.map(answer)).await.into_iter().flatten();
        let mut found: Vec<_> =
            answers.filter(|(_, content)| is_wanted(content)).map(|(path, _)| path).collect();
        let without_aliases = move || {
            let mut seen = BTreeSet::new();
            found.retain(|path| seen.insert(path.canonicalize().ok()));
            found
        };
        Ok(spawn_blocking(without_aliases).await?)
    }

    /// Starts to read a device's superblocks, unless an earlier probe still does or its result was never taken.
    fn probe(&self, path: &Path) -> (Instant, Probe) {
        let mut probes = self.0.lock().unwrap_or_else(|e| e.into_inner());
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

fn read_content(path: &Path) -> Content {
    match holdfast_disk::peek(path, &SUPERBLOCK_OFFSETS).map(|blocks| Superblock::newest(&blocks)) {
        Ok(Ok(superblock)) => Content::Disk(superblock.identity),
        Ok(Err(error)) => Content::NoSuperblock(error),
        Err(error) => Content::Unknown(error.to_string()),
    }
}
