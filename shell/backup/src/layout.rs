//! The files and tags of a backup inside a restic snapshot (docs/formats.md, "Backups").

use std::ops::Range;

use rustic_core::repofile::{Node, SnapshotFile};
use rustic_core::{Id, StringList};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::{Backup, Manifest, PART_BYTES};

/// Number of parts in one folder, which is called a group.
pub(crate) const GROUP_PARTS: u64 = 256;
pub(crate) const GROUP_BYTES: u64 = GROUP_PARTS * PART_BYTES;
/// Limits that keep the numbers in names at a fixed width, so that names sort like numbers.
pub(crate) const DISKS_MAX: usize = 99;
pub(crate) const DISK_BYTES_MAX: u64 = 100_000 * GROUP_BYTES;
pub(crate) const MANIFEST_BYTES_MAX: u64 = 16 << 20;

/// Limit for a disk's missing ranges, so that those of [`DISKS_MAX`] disks fit into the manifest.
pub(crate) const MISSING_RANGES_MAX: usize = 1000;

pub(crate) const VERSION: u32 = 1;
/// The version of a manifest with missing ranges. An earlier reader would ignore the ranges, and silently restore zeros.
pub(crate) const VERSION_WITH_MISSING: u32 = 2;
pub(crate) const MANIFEST: &str = "manifest.json";
pub(crate) const ZEROS: &str = "zeros";
pub(crate) const LINK_TO_ZEROS: &str = "../../zeros";
pub(crate) const COMPLETE: &str = "holdfast";
pub(crate) const INCOMPLETE: &str = "holdfast-incomplete";
/// The tag, the host name and the top folder of a cluster's description.
pub(crate) const SITE: &str = "holdfast-cluster";

#[derive(Serialize, Deserialize)]
pub(crate) struct ManifestFile {
    pub(crate) version: u32,
    #[serde(flatten)]
    pub(crate) manifest: Manifest,
}

pub(crate) fn disk_name(disk: usize) -> String {
    format!("disk-{:02}", disk + 1)
}

pub(crate) fn group_name(group: u64) -> String {
    format!("{group:05}")
}

pub(crate) fn part_name(part: u64) -> String {
    format!("{:03}", part % GROUP_PARTS)
}

pub(crate) fn part_count(size: u64) -> u64 {
    size.div_ceil(PART_BYTES)
}

pub(crate) fn group_count(size: u64) -> u64 {
    part_count(size).div_ceil(GROUP_PARTS)
}

pub(crate) fn parts_of_group(size: u64, group: u64) -> Range<u64> {
    group * GROUP_PARTS..part_count(size).min((group + 1) * GROUP_PARTS)
}

/// Returns true unless the disk ends inside the group.
pub(crate) fn is_full_group(size: u64, group: u64) -> bool {
    (group + 1) * GROUP_BYTES <= size
}

pub(crate) fn part_length(size: u64, part: u64) -> u64 {
    size.saturating_sub(part * PART_BYTES).min(PART_BYTES)
}

pub(crate) fn is_hole(node: &Node) -> bool {
    node.is_symlink() && node.node_type.to_link().as_os_str() == LINK_TO_ZEROS
}

pub(crate) fn hash(data: &[u8]) -> Id {
    Id::new(Sha256::digest(data).into())
}

/// Returns the tags of a backup or a checkpoint. Tags survive `restic copy`; rustic's own fields do not.
pub(crate) fn tags(kind: &str, values: &[(&str, &str)]) -> StringList {
    let mut tags = StringList::default();
    tags.add(kind.to_owned());
    values.iter().for_each(|(key, value)| tags.add(format!("{key}={value}")));
    tags
}

/// Returns the value of the tag `key=value`.
pub(crate) fn tag<'a>(snapshot: &'a SnapshotFile, key: &str) -> Option<&'a str> {
    snapshot.tags.iter().find_map(|tag| tag.strip_prefix(key)?.strip_prefix('='))
}

/// Returns the backup that a snapshot holds, or `None` for a checkpoint or a foreign snapshot.
pub(crate) fn backup_of(snapshot: &SnapshotFile) -> Option<Backup> {
    if !snapshot.tags.contains(COMPLETE) || snapshot.tags.contains(INCOMPLETE) {
        return None;
    }
    let value = |key| tag(snapshot, key);
    let created = snapshot.time.timestamp().as_second().try_into().ok()?;
    let manifest =
        snapshot.description.as_ref().and_then(|copy| crate::read::parse_manifest(copy.as_bytes()).ok());
    Some(Backup {
        disks: manifest.into_iter().flat_map(|it| it.disks).map(|disk| disk.name).collect(),
        id: snapshot.id.to_hex().to_string(),
        original: snapshot.original.map(|id| id.to_hex().to_string()),
        name: snapshot.paths.iter().next()?.strip_prefix('/')?.to_owned(),
        owner: value("owner")?.to_owned(),
        source: value("source")?.to_owned(),
        created,
        // A backup must never be hidden only because its place in the order is unknown.
        sequence: value("sequence").and_then(|text| text.parse().ok()).unwrap_or(created),
        size: value("size")?.parse().ok()?,
        missing_bytes: value("missing").and_then(|text| text.parse().ok()).unwrap_or_default(),
    })
}

/// Sorts backups by their sequence numbers. If a number is too large for a cluster to have reached it by counting, the
/// backup's date replaces it.
///
/// A fixed limit would not work: after a forged number just below the limit, the real numbers would exceed it.
pub(crate) fn put_in_order(backups: &mut [Backup]) {
    /// Largest step from one number to the next. It exceeds every date.
    const STEP_MAX: u64 = 1 << 38;
    backups.sort_by_key(|backup| backup.sequence);
    let mut reached = 0;
    for backup in backups.iter_mut() {
        if backup.sequence - reached <= STEP_MAX {
            reached = backup.sequence;
        } else {
            backup.sequence = backup.created;
        }
    }
    backups.sort_by_key(|backup| backup.sequence);
}
