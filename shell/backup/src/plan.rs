//! The decision, for each part of a disk, to reuse it, to skip it or to read it.
//!
//! Rustic reuses a file if a parent snapshot has one with the same path, size and modification time. Each run
//! therefore gives the parts that it reads a unique time, its *stamp*. A reused part keeps its stamp, so a
//! path and a stamp always identify one content. An unreadable parent or checkpoint causes more reading,
//! and counts as bypassed damage.
//!
//! A group without data is decided as a whole, so its parts cost neither time nor memory.

use std::ops::Range;

use holdfast_backup_core::{Error, PART_BYTES, Result, ranges};
use rustic_core::jiff::Timestamp;
use rustic_core::repofile::SnapshotFile;

use crate::layout::{self, GROUP_BYTES, GROUP_PARTS};
use crate::read::{Entries, Trees};
use crate::write::EMPTY_GROUP_TREE;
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

#[derive(Clone)]
enum Group {
    /// All parts must be read.
    Unread,
    /// The group has its full length, and only holes.
    Empty,
    /// The decision for each part.
    Listed(Vec<Part>),
}

/// The decisions for the parts of one disk.
pub(crate) struct DiskPlan {
    size: u64,
    groups: Vec<Group>,
}

impl DiskPlan {
    fn new(size: u64) -> Self {
        Self { size, groups: vec![Group::Unread; layout::group_count(size) as usize] }
    }

    pub(crate) fn part(&self, part: u64) -> Part {
        match &self.groups[(part / GROUP_PARTS) as usize] {
            Group::Unread => Part::Unread,
            Group::Empty => Part::Hole,
            Group::Listed(parts) => parts[(part % GROUP_PARTS) as usize],
        }
    }

    /// Returns true if the group has only holes, and is stored as a reference to the folder of another such group.
    pub(crate) fn is_shared(&self, group: u64) -> bool {
        matches!(self.groups[group as usize], Group::Empty)
    }

    /// Returns, for each group, the parts that get an entry. The first part of a shared group stands for all.
    pub(crate) fn entries(&self) -> impl Iterator<Item = Range<u64>> {
        (0..layout::group_count(self.size)).map(move |group| {
            let parts = layout::parts_of_group(self.size, group);
            if self.is_shared(group) { parts.start..parts.start + 1 } else { parts }
        })
    }

    /// Converts a group to [`Group::Listed`] if necessary, and returns its parts.
    fn list(&mut self, group: u64) -> &mut [Part] {
        let numbers = layout::parts_of_group(self.size, group);
        if !matches!(self.groups[group as usize], Group::Listed(_)) {
            let parts = numbers.map(|part| self.part(part)).collect();
            self.groups[group as usize] = Group::Listed(parts);
        }

        match &mut self.groups[group as usize] {
            Group::Listed(parts) => parts,
            Group::Unread | Group::Empty => unreachable!("the group was just listed"),
        }
    }

    /// Marks the parts that overlap a range of bytes as unread.
    fn mark_unread(&mut self, bytes: &Range<u64>) {
        let end = bytes.end.min(self.size);
        if bytes.start >= end {
            return;
        }

        let changed = bytes.start / PART_BYTES..layout::part_count(end);
        for group in bytes.start / GROUP_BYTES..layout::group_count(end) {
            let all = layout::parts_of_group(self.size, group);
            let inside = changed.start.max(all.start)..changed.end.min(all.end);
            if inside == all {
                self.groups[group as usize] = Group::Unread;
            } else {
                let positions = (inside.start - all.start) as usize..(inside.end - all.start) as usize;
                self.list(group)[positions].fill(Part::Unread);
            }
        }
    }

    /// Plans to reuse the parts that a snapshot has with the right length and with all their chunks.
    fn adopt(&mut self, trees: &Trees<'_>, top: &Entries, disk: usize) {
        // A checkpoint has only some of the disks.
        let folder = |parent: &Entries, name: String| {
            parent.contains_key(&name).then(|| trees.repository.bypass(trees.folder(parent, &name)))?
        };
        let Some(groups) = folder(top, layout::disk_name(disk)) else { return };

        let size = self.size;
        let numbered = groups.iter().filter_map(|(name, node)| Some((name.parse::<u64>().ok()?, node)));
        for (group, node) in numbered.filter(|(group, _)| *group < layout::group_count(size)) {
            if node.subtree == Some(*EMPTY_GROUP_TREE) && layout::is_full_group(size, group) {
                self.groups[group as usize] = Group::Empty;
            } else if let Some(entries) = folder(&groups, layout::group_name(group)) {
                self.adopt_parts(trees, group, &entries);
            }
        }
    }

    fn adopt_parts(&mut self, trees: &Trees<'_>, group: u64, entries: &Entries) {
        let size = self.size;
        for (number, part) in layout::parts_of_group(size, group).zip(self.list(group)) {
            let Some(node) = entries.get(&layout::part_name(number)) else { continue };
            let length = layout::part_length(size, number);
            if layout::is_hole(node) && length == PART_BYTES {
                *part = Part::Hole;
            } else if let Some(stamp) = node.meta.mtime.filter(|_| node.is_file() && node.meta.size == length)
                && node.content.iter().flatten().all(|chunk| trees.index.get_index_entry(chunk).is_ok())
            {
                *part = Part::Stored(stamp);
            }
        }
    }

    /// Marks the unread parts of a group that have no data as holes. Queries the whole group first, to save queries.
    fn find_holes(&mut self, disk: &NewDisk, group: u64) -> Result<()> {
        let has_data = |offset: u64, length: u64| {
            let length = length.min(disk.size - offset);
            // Lost blocks are stored as zeros.
            if ranges::gaps(&disk.missing, offset..offset + length).is_empty() {
                return Ok(false);
            }
            let answer = disk.reader.has_data(offset, length);
            answer.map_err(|cause| Error::disk("examine", &disk.name, offset, &cause))
        };

        let has_unread = match &self.groups[group as usize] {
            Group::Unread => true,
            Group::Empty => false,
            Group::Listed(parts) => parts.contains(&Part::Unread),
        };
        if !has_unread {
            return Ok(());
        }

        let is_empty = !has_data(group * GROUP_BYTES, GROUP_BYTES)?;
        let is_all_unread = matches!(self.groups[group as usize], Group::Unread);
        if is_empty && is_all_unread && layout::is_full_group(self.size, group) {
            self.groups[group as usize] = Group::Empty;
            return Ok(());
        }

        let parts = layout::parts_of_group(self.size, group).zip(self.list(group));
        for (number, part) in parts.filter(|(_, part)| **part == Part::Unread) {
            if is_empty || !has_data(number * PART_BYTES, PART_BYTES)? {
                *part = Part::Hole;
            }
        }
        Ok(())
    }

    /// Lists the parts of the first empty group, so that this backup stores the folder to which the other empty groups
    /// refer.
    fn list_first_empty_group(&mut self) {
        if let Some(group) = (0..layout::group_count(self.size)).find(|group| self.is_shared(*group)) {
            self.list(group);
        }
    }
}

/// Returns the plan of each disk.
///
/// A disk is stored as files called parts, in folders called groups. The plan says which parts are reused, which are
/// holes, and which must be read. `parent` is the previous backup, and `checkpoints` come from interrupted attempts at
/// this one.
pub(crate) fn plan(
    trees: &Trees<'_>,
    request: &NewBackup,
    parent: Option<&SnapshotFile>,
    checkpoints: &[SnapshotFile],
) -> Result<Vec<DiskPlan>> {
    let mut plans: Vec<DiskPlan> = request.disks.iter().map(|disk| DiskPlan::new(disk.size)).collect();

    // The top is a snapshot's folder for this backup. A snapshot whose top is unreadable is skipped.
    let top_of = |snapshot: &SnapshotFile| trees.repository.bypass(trees.top(snapshot.tree, &request.name));

    // Reuse the parent's parts, except those that have changed since. A disk without a list of changes reuses nothing.
    if let Some(top) = parent.and_then(top_of)
        && let Some(manifest) = trees.repository.bypass(trees.manifest(&top))
    {
        for (index, (disk, old)) in request.disks.iter().zip(&manifest.disks).enumerate() {
            let Some(changed) = disk.changed.as_ref().filter(|_| disk.name == old.name) else { continue };
            plans[index].adopt(trees, &top, index);
            changed.iter().for_each(|range| plans[index].mark_unread(range));
        }
    }

    // Reuse the parts that earlier attempts have stored.
    for top in checkpoints.iter().filter_map(top_of) {
        for (index, plan) in plans.iter_mut().enumerate() {
            plan.adopt(trees, &top, index);
        }
    }

    // Find the holes, which need no reading.
    for (disk, plan) in request.disks.iter().zip(&mut plans) {
        (0..layout::group_count(disk.size)).try_for_each(|group| plan.find_holes(disk, group))?;
        plan.list_first_empty_group();
    }
    Ok(plans)
}
