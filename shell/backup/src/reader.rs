//! Reads the disks of one backup, as far as they can be read.
//!
//! Missing data never passes as zeros: each [`Piece`] names its lost ranges. An error means that the storage is
//! unavailable, or that nothing of the backup can be found.

use std::ops::Range;

use holdfast_backup_core::ranges::{append, gaps};
use holdfast_backup_core::{Error, ErrorKind, PART_BYTES, Result};
use rustic_core::Id;
use rustic_core::repofile::{Node, SnapshotFile, Tree};

use crate::chunks::{Chunks, in_order};
use crate::layout::{self, GROUP_BYTES};
use crate::read::{Entries, parse_manifest, write_sparse};
use crate::{Disk, DiskWriter, Manifest, Repository};

/// Number of parts or folders that are fetched at the same time. It hides the latency, and bounds the memory.
const PARALLEL_PARTS: usize = 8;

/// The content of a part, as its folder describes it.
#[derive(Clone, PartialEq)]
pub(crate) enum Stored {
    Hole,
    Chunks(Vec<Id>),
    /// The folder is lost.
    Unknown,
}

/// A range of a disk with its content.
pub struct Piece {
    pub range: Range<u64>,
    /// At most [`PART_BYTES`]. `None` stands for zeros, and the range may then be longer.
    pub data: Option<Vec<u8>>,
    /// The ascending ranges of the disk that cannot be read. The piece has zeros there.
    pub lost: Vec<Range<u64>>,
}

impl Piece {
    /// Fails if anything is lost. `disk` is the name for the message.
    pub fn check_whole(&self, disk: &str) -> std::result::Result<(), Error> {
        self.lost.first().map_or(Ok(()), |Range { start, end }| {
            Err(Error::damaged(format!(
                "{} bytes at offset {start} of disk {disk} cannot be read",
                end - start
            )))
        })
    }

    /// Writes the data, except for zeros.
    pub fn write_to(&self, writer: &mut dyn DiskWriter) -> std::io::Result<()> {
        write_sparse(writer, self.range.start, self.data.as_deref().unwrap_or_default())
    }
}

/// A backup that is open for reading, by any number of threads.
pub struct Reader<'a> {
    chunks: Chunks<'a>,
    /// The size of every chunk except the last of a file, if the repository uses a fixed chunk size.
    chunk_bytes: Option<usize>,
    top: Entries,
    manifest: Manifest,
}

impl Repository {
    /// Opens a backup. `progress` receives the loaded and the total bytes of the index.
    pub fn reader(&self, id: &str, progress: impl Fn(u64, u64)) -> std::result::Result<Reader<'_>, Error> {
        self.operation(|| {
            let (backup, snapshot) = self.find(id)?;
            let mut reader = Reader::new(self, &progress)?;
            reader.enter(&snapshot, &backup.name)?;
            if reader.top.is_empty() {
                return Err(Error::damaged(format!(
                    "backup {id:.8} has lost its top folder, and thus all its data"
                )));
            }
            reader.manifest = match snapshot.description {
                Some(copy) => parse_manifest(copy.as_bytes())?,
                None => parse_manifest(&reader.file(layout::MANIFEST)?)?,
            };
            Ok(reader)
        })
    }
}

impl<'a> Reader<'a> {
    /// Loads the index. The reader has no files until it enters a snapshot.
    pub(crate) fn new(repository: &'a Repository, progress: &dyn Fn(u64, u64)) -> Result<Self> {
        Ok(Self {
            chunk_bytes: repository.opened()?.config().chunk_size,
            chunks: Chunks::load(repository, progress)?,
            top: Entries::new(),
            manifest: Manifest { description: String::new(), disks: Vec::new() },
        })
    }

    /// Opens the top folder of a snapshot.
    pub(crate) fn enter(&mut self, snapshot: &SnapshotFile, top: &str) -> Result<()> {
        self.top = self.folder(&self.entries(*snapshot.tree)?, top)?;
        Ok(())
    }

    pub fn manifest(&self) -> &Manifest {
        &self.manifest
    }

    /// Returns the disk at a position, counted from zero.
    pub fn disk(&self, disk: usize) -> std::result::Result<&Disk, Error> {
        let missing =
            || Error::new(ErrorKind::Invalid, format!("the backup has no disk with the index {disk}"));
        self.manifest.disks.get(disk).ok_or_else(missing)
    }

    /// Returns ascending byte ranges outside of which a disk has no data that can be read.
    pub fn data_ranges(&self, disk: usize) -> std::result::Result<Vec<Range<u64>>, Error> {
        let mut ranges = Vec::new();
        self.visit_groups(disk, 0, |parts| {
            let used = parts.into_iter().filter(|(_, stored)| matches!(stored, Stored::Chunks(_)));
            used.for_each(|(range, _)| append(&mut ranges, range));
            Ok(())
        })?;

        let missing = &self.disk(disk)?.missing;
        Ok(ranges.into_iter().flat_map(|range| gaps(missing, range)).collect())
    }

    /// Passes a disk to `visit` in ascending pieces without gaps, beginning with the part that has offset `from`.
    pub fn read_disk(
        &self,
        disk: usize,
        from: u64,
        mut visit: impl FnMut(Piece) -> std::result::Result<(), Error>,
    ) -> std::result::Result<(), Error> {
        let start = from / PART_BYTES * PART_BYTES;
        self.visit_groups(disk, from / GROUP_BYTES, |mut parts| {
            parts.retain(|(range, _)| range.end > from);
            let fetch = |(range, stored): (Range<u64>, Stored)| {
                self.piece(range.start.max(start)..range.end, &stored)
            };
            in_order(parts, PARALLEL_PARTS, fetch, &mut visit)
        })
    }

    /// Passes the parts of each group from `first` on to `visit`. Neighbouring parts without chunks are joined.
    fn visit_groups(
        &self,
        disk: usize,
        first: u64,
        mut visit: impl FnMut(Vec<(Range<u64>, Stored)>) -> Result<()>,
    ) -> Result<()> {
        let size = self.disk(disk)?.size;
        let groups = self.groups(disk)?;

        let fetch =
            |run: Range<u64>| Ok((run.end - run.start, joined(&self.group(&groups, size, run.start)?)));
        in_order(equal_groups(&groups, size, first), PARALLEL_PARTS, fetch, |(count, parts)| {
            (0..count).try_for_each(|position| visit(shifted(&parts, position * GROUP_BYTES)))
        })
    }

    /// Returns the folder of a disk, for [`Self::group`].
    pub(crate) fn groups(&self, disk: usize) -> Result<Entries> {
        self.folder(&self.top, &layout::disk_name(disk))
    }

    /// Returns each part of a group with its range. `size` is that of the disk.
    pub(crate) fn group(&self, groups: &Entries, size: u64, group: u64) -> Result<Vec<(Range<u64>, Stored)>> {
        let entries = self.folder(groups, &layout::group_name(group))?;
        let part = |part| {
            let start = part * PART_BYTES;
            let length = layout::part_length(size, part);
            let stored = match entries.get(&layout::part_name(part)) {
                Some(node) if layout::is_hole(node) && length == PART_BYTES => Stored::Hole,
                Some(node) if node.meta.size == length => Stored::Chunks(chunk_ids(node)),
                _ => Stored::Unknown,
            };
            (start..start + length, stored)
        };
        Ok(layout::parts_of_group(size, group).map(part).collect())
    }

    /// Fetches a part.
    pub(crate) fn piece(&self, range: Range<u64>, stored: &Stored) -> Result<Piece> {
        Ok(match stored {
            Stored::Hole => Piece { range, data: None, lost: Vec::new() },
            Stored::Unknown => all_lost(range),
            Stored::Chunks(ids) => assemble(range, self.chunks.read(ids)?, self.chunk_bytes),
        })
    }

    /// Returns a whole file of the top folder.
    pub(crate) fn file(&self, name: &str) -> Result<Vec<u8>> {
        let lost = || Error::damaged(format!("the file `{name}` of a backup cannot be read"));
        let node = self
            .top
            .get(name)
            .filter(|node| node.meta.size <= layout::MANIFEST_BYTES_MAX)
            .ok_or_else(lost)?;
        let piece = self.piece(0..node.meta.size, &Stored::Chunks(chunk_ids(node)))?;
        piece.data.filter(|_| piece.lost.is_empty()).ok_or_else(lost)
    }

    /// Returns the entries of a folder. A lost folder has none.
    fn folder(&self, parent: &Entries, name: &str) -> Result<Entries> {
        parent.get(name).and_then(|node| node.subtree).map_or(Ok(Entries::new()), |tree| self.entries(*tree))
    }

    fn entries(&self, tree: Id) -> Result<Entries> {
        let data = self.chunks.read(&[tree])?.pop().flatten().unwrap_or_default();
        let nodes = serde_json::from_slice::<Tree>(&data).map(|tree| tree.nodes).unwrap_or_default();
        Ok(nodes.into_iter().map(|node| (node.name().to_string_lossy().into_owned(), node)).collect())
    }
}

/// Divides the groups from `first` on into runs that share a folder. A folder is fetched once for its whole run.
pub(crate) fn equal_groups(groups: &Entries, size: u64, first: u64) -> Vec<Range<u64>> {
    let content = |group: u64| {
        let tree = groups.get(&layout::group_name(group)).and_then(|node| node.subtree);
        (tree, layout::is_full_group(size, group))
    };

    let numbers = Vec::from_iter(first..layout::group_count(size));
    let runs = numbers.chunk_by(|a, b| content(*a) == content(*b));
    runs.map(|run| run[0]..run[0] + run.len() as u64).collect()
}

fn joined(parts: &[(Range<u64>, Stored)]) -> Vec<(Range<u64>, Stored)> {
    let runs = parts.chunk_by(|(_, a), (_, b)| a == b && !matches!(a, Stored::Chunks(_)));
    runs.map(|run| (run[0].0.start..run[run.len() - 1].0.end, run[0].1.clone())).collect()
}

fn shifted(parts: &[(Range<u64>, Stored)], bytes: u64) -> Vec<(Range<u64>, Stored)> {
    parts.iter().map(|(range, stored)| (range.start + bytes..range.end + bytes, stored.clone())).collect()
}

fn chunk_ids(node: &Node) -> Vec<Id> {
    node.content.iter().flatten().map(|id| **id).collect()
}

fn all_lost(range: Range<u64>) -> Piece {
    Piece { lost: vec![range.clone()], range, data: None }
}

/// Joins the chunks of a part. Unless they have a fixed size, those between two lost ones have no known offset.
///
/// A part is the stored file for `range` of a disk. A lost chunk is `None`, and becomes zeros and a lost range in the
/// result. `fixed` is the repository's chunk size, if it has one.
fn assemble(range: Range<u64>, mut chunks: Vec<Option<Vec<u8>>>, fixed: Option<usize>) -> Piece {
    let length = (range.end - range.start) as usize;

    // Use the fixed size only if the number and the lengths of the chunks agree with it.
    let fixed = fixed.filter(|&size| {
        let mut before_last = chunks.iter().rev().skip(1).flatten();
        size > 0 && chunks.len() == length.div_ceil(size) && before_last.all(|chunk| chunk.len() == size)
    });

    // Without a fixed size, everything from the first to the last lost chunk becomes one lost chunk.
    if fixed.is_none()
        && let Some(first) = chunks.iter().position(Option::is_none)
        && let Some(last) = chunks.iter().rposition(Option::is_none)
    {
        chunks.drain(first..last);
    }

    let mut missing_bytes = length.saturating_sub(chunks.iter().flatten().map(Vec::len).sum());
    let mut data = Vec::with_capacity(length);
    let mut lost = Vec::new();
    for chunk in chunks {
        if let Some(chunk) = chunk {
            data.extend_from_slice(&chunk);
            continue;
        }

        // A lost chunk has the fixed size, or else takes all the missing bytes.
        let start = range.start + data.len() as u64;
        let bytes = fixed.unwrap_or(missing_bytes).min(missing_bytes);
        append(&mut lost, start..start + bytes as u64);
        data.resize(data.len() + bytes, 0);
        missing_bytes -= bytes;
    }

    if data.len() == length { Piece { range, data: Some(data), lost } } else { all_lost(range) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chunk_is_kept_only_if_its_offset_is_known() {
        let chunks = vec![None, Some(vec![1, 1]), None, Some(vec![2])];
        let fixed = assemble(10..17, chunks.clone(), Some(2));
        assert_eq!((fixed.data.unwrap(), fixed.lost), (vec![0, 0, 1, 1, 0, 0, 2], vec![10..12, 14..16]));
        let varying = assemble(10..17, chunks, None);
        assert_eq!((varying.data.unwrap(), &varying.lost[0]), (vec![0, 0, 0, 0, 0, 0, 2], &(10..16)));
        assert_eq!(assemble(10..17, vec![Some(vec![1])], None).lost[0], 10..17);
    }
}
