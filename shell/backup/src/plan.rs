//! The decision, for each part of a disk, to reuse it, to skip it or to read it.
//!
//! Rustic reuses a file if a parent snapshot has one with the same path, size and modification time. Each run
//! therefore gives the parts that it reads a unique time, its *stamp*. A reused part keeps its stamp, so a
//! path and a stamp always identify one content. An unreadable parent or checkpoint causes more reading,
//! and counts as bypassed damage.

use holdfast_backup_core::{Error, PART_BYTES, Result};
use rustic_core::jiff::Timestamp;
use rustic_core::repofile::SnapshotFile;

use crate::layout::{self, GROUP_PARTS};
use crate::read::{Entries, Trees};
use crate::{NewBackup, NewDisk};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    /// The part must be read from the disk.
    Unread,
    /// The part has only zeros.
    Hole,
    /// The parent or a checkpoint has the part, with this stamp.
    Stored(Timestamp),
}

/// Returns the parts of each disk.
pub(crate) fn plan(
    trees: &Trees<'_>,
    request: &NewBackup,
    parent: Option<&SnapshotFile>,
    checkpoints: &[SnapshotFile],
) -> Result<Vec<Vec<Part>>> {
    let mut plan: Vec<Vec<Part>> =
        request.disks.iter().map(|disk| vec![Part::Unread; layout::part_count(disk.size) as usize]).collect();
    let top_of = |snapshot: &SnapshotFile| trees.repository.bypass(trees.top(snapshot.tree, &request.name));
    if let Some(top) = parent.and_then(top_of)
        && let Some(manifest) = trees.repository.bypass(trees.manifest(&top))
    {
        for (index, (disk, old)) in request.disks.iter().zip(&manifest.disks).enumerate() {
            let Some(changed) = disk.changed.as_ref().filter(|_| disk.name == old.name) else { continue };
            let parts = &mut plan[index];
            adopt(trees, &top, index, disk.size, parts);
            for range in changed.iter().filter(|range| range.start < range.end.min(disk.size)) {
                let end = layout::part_count(range.end.min(disk.size));
                parts[(range.start / PART_BYTES) as usize..end as usize].fill(Part::Unread);
            }
        }
    }
    for top in checkpoints.iter().filter_map(top_of) {
        for (index, disk) in request.disks.iter().enumerate() {
            adopt(trees, &top, index, disk.size, &mut plan[index]);
        }
    }
    request.disks.iter().zip(&mut plan).try_for_each(|(disk, parts)| find_holes(disk, parts))?;
    Ok(plan)
}

/// Takes over the parts that a snapshot has with the right length and all their chunks.
fn adopt(trees: &Trees<'_>, top: &Entries, disk: usize, size: u64, parts: &mut [Part]) {
    // A checkpoint has only some of the disks.
    let folder = |parent: &Entries, name: String| {
        parent.contains_key(&name).then(|| trees.repository.bypass(trees.folder(parent, &name)))?
    };
    let Some(groups) = folder(top, layout::disk_name(disk)) else { return };
    let numbers = groups.keys().filter_map(|name| name.parse::<u64>().ok());
    for group in numbers.filter(|group| *group < layout::group_count(size)) {
        let Some(entries) = folder(&groups, layout::group_name(group)) else { continue };
        for part in layout::parts_of_group(size, group) {
            let Some(node) = entries.get(&layout::part_name(part)) else { continue };
            let length = layout::part_length(size, part);
            if layout::is_hole(node) && length == PART_BYTES {
                parts[part as usize] = Part::Hole;
            } else if let Some(stamp) = node.meta.mtime.filter(|_| node.is_file() && node.meta.size == length)
                && node.content.iter().flatten().all(|chunk| trees.index.get_index_entry(chunk).is_ok())
            {
                parts[part as usize] = Part::Stored(stamp);
            }
        }
    }
}

/// Marks the unread parts that have no data. It asks about a whole group first, to save questions.
fn find_holes(disk: &NewDisk, parts: &mut [Part]) -> Result<()> {
    let has_data = |offset: u64, length: u64| {
        let answer = disk.reader.has_data(offset, length.min(disk.size - offset));
        answer.map_err(|cause| Error::disk("examine", &disk.name, offset, &cause))
    };
    for (group, parts) in (0..).zip(parts.chunks_mut(GROUP_PARTS as usize)) {
        if !parts.contains(&Part::Unread) {
            continue;
        }
        let first = group * GROUP_PARTS;
        let is_empty = !has_data(first * PART_BYTES, GROUP_PARTS * PART_BYTES)?;
        for (number, part) in (first..).zip(parts).filter(|(_, part)| **part == Part::Unread) {
            if is_empty || !has_data(number * PART_BYTES, PART_BYTES)? {
                *part = Part::Hole;
            }
        }
    }
    Ok(())
}
