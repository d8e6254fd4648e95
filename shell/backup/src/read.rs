//! Restoring and verifying backups. Every chunk is authenticated and compared with its hash.
//!
//! A part that is missing or has a wrong length is an error, and never reads as zeros.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use holdfast_backup_core::{Error, ErrorKind, PART_BYTES, Result, ranges};
use rustic_core::TreeId;
use rustic_core::repofile::{BlobType, Node};

use crate::layout::{self, ManifestFile};
use crate::repository::{Indexed, Repository};
use crate::{DiskReader, DiskWriter, Manifest, Piece};

/// Unit in which a restore skips zeros. Smaller units would cause many small writes.
const SPARSE_BYTES: usize = 64 << 10;
static ZEROS: [u8; SPARSE_BYTES] = [0; SPARSE_BYTES];

/// The entries of a folder by name.
pub(crate) type Entries = BTreeMap<String, Node>;

/// Access to folders and files through one state of the index.
pub(crate) struct Trees<'a> {
    pub(crate) repository: &'a Repository,
    pub(crate) index: Indexed,
}

impl Repository {
    /// Returns the description and the disks of a backup. It loads the index only if restic has rewritten the snapshot.
    pub fn manifest(&self, id: &str) -> std::result::Result<Manifest, Error> {
        self.operation(|| match self.find(id)?.1.description {
            Some(copy) => parse_manifest(copy.as_bytes()),
            None => Ok(self.reader(id, |_, _| {})?.manifest().clone()),
        })
    }

    /// Returns the manifest if the snapshot file has it. This reads no pack, and so needs no lock.
    pub fn manifest_copy(&self, id: &str) -> std::result::Result<Option<Manifest>, Error> {
        self.operation(|| {
            self.find(id)?.1.description.map(|copy| parse_manifest(copy.as_bytes())).transpose()
        })
    }

    /// Writes a whole disk of a backup, counted from zero, or fails. `progress` receives the finished and the total bytes.
    pub fn restore(
        &self,
        id: &str,
        disk_index: usize,
        writer: &mut dyn DiskWriter,
        progress: impl Fn(u64, u64),
    ) -> std::result::Result<(), Error> {
        let backup = self.reader(id, |_, _| {})?;
        let disk = backup.disk(disk_index)?;
        disk.check_present(0..disk.size)?;
        backup.read_disk(disk_index, 0, |piece| {
            piece.check_whole(&disk.name)?;
            piece
                .write_to(writer)
                .map_err(|cause| Error::disk("write", &disk.name, piece.range.start, &cause))?;
            progress(piece.range.end, disk.size);
            Ok(())
        })
    }

    /// Reads a whole backup and checks it. `progress` receives the finished and the total bytes.
    ///
    /// `expected` has one reader for each disk, with at least the disk's size. The error names the first
    /// offset that differs.
    pub fn verify(
        &self,
        id: &str,
        expected: Option<Vec<Arc<dyn DiskReader>>>,
        progress: impl Fn(u64, u64),
    ) -> std::result::Result<(), Error> {
        // Look the backup up in the storage itself, because a cached copy could hide damage.
        self.operation(|| self.find_with(id, None))?;

        self.operation(|| {
            let backup = self.reader(id, |_, _| {})?;
            let disks = &backup.manifest().disks;
            if let Some(count) = expected.as_ref().map(Vec::len)
                && count != disks.len()
            {
                let message = format!("backup {id} has {} disks, but {count} were expected", disks.len());
                return Err(Error::new(ErrorKind::Differs, message));
            }

            // Only a restore with restic needs these files.
            backup.file(layout::MANIFEST)?;
            if backup.file(layout::ZEROS)? != vec![0; PART_BYTES as usize] {
                return Err(Error::damaged("the file `zeros` has other content"));
            }

            // Read each disk range by range. Each range must be intact, and equal to the expected data if that is given.
            let total = disks.iter().map(|disk| disk.size).sum();
            let mut done = 0;
            for (index, disk) in disks.iter().enumerate() {
                backup.read_disk(index, 0, |piece| {
                    piece.check_whole(&disk.name)?;
                    if let Some(readers) = &expected
                        && let Some(at) = first_difference_of(&*readers[index], &piece, &disk.missing)
                            .map_err(|cause| Error::disk("read", &disk.name, piece.range.start, &cause))?
                    {
                        let message = format!("backup {id} differs from disk {} at offset {at}", disk.name);
                        return Err(Error::new(ErrorKind::Differs, message));
                    }

                    done += piece.range.end - piece.range.start;
                    progress(done, total);
                    Ok(())
                })?;
            }
            Ok(())
        })
    }
}

impl Trees<'_> {
    /// Returns the entries of a snapshot's top folder.
    pub(crate) fn top(&self, root: TreeId, name: &str) -> Result<Entries> {
        self.folder(&self.entries(root)?, name)
    }

    pub(crate) fn folder(&self, parent: &Entries, name: &str) -> Result<Entries> {
        let tree = entry(parent, name)?.subtree;
        self.entries(tree.ok_or_else(|| Error::damaged(format!("{name} is not a folder")))?)
    }

    fn entries(&self, tree: TreeId) -> Result<Entries> {
        let nodes = self.repository.explain(self.index.get_tree(&tree))?.nodes;
        Ok(nodes.into_iter().map(|node| (node.name().to_string_lossy().into_owned(), node)).collect())
    }

    pub(crate) fn manifest(&self, top: &Entries) -> Result<Manifest> {
        let node = entry(top, layout::MANIFEST)?;
        let data = self.file(node, node.meta.size.min(layout::MANIFEST_BYTES_MAX))?;
        parse_manifest(&data)
    }

    /// Returns the content of a file, which must have the given length.
    fn file(&self, node: &Node, length: u64) -> Result<Vec<u8>> {
        let mut data = Vec::with_capacity(length as usize);
        for id in node.content.iter().flatten() {
            let chunk = self.repository.explain(self.index.cat_blob(BlobType::Data, &id.to_hex()))?;
            if layout::hash(&chunk) != **id {
                return Err(Error::damaged(format!("chunk {id} does not match its hash")));
            }
            data.extend_from_slice(&chunk);
            if data.len() as u64 > length {
                break;
            }
        }
        if data.len() as u64 != length {
            return Err(Error::damaged(format!("the file {} does not have {length} bytes", node.name)));
        }
        Ok(data)
    }
}

fn entry<'a>(entries: &'a Entries, name: &str) -> Result<&'a Node> {
    entries.get(name).ok_or_else(|| Error::damaged(format!("a backup lacks the entry {name}")))
}

pub(crate) fn parse_manifest(data: &[u8]) -> Result<Manifest> {
    // Read the version first, so that a manifest with a later layout does not count as damage.
    #[derive(serde::Deserialize)]
    struct Versioned {
        version: u32,
    }
    let invalid = |cause: serde_json::Error| Error::damaged(format!("a manifest is not valid: {cause}"));
    let Versioned { version } = serde_json::from_slice(data).map_err(invalid)?;
    if !(layout::VERSION..=layout::VERSION_WITH_MISSING).contains(&version) {
        let message = format!("the backup has format {version}; upgrade Holdfast to read it");
        return Err(Error::new(ErrorKind::Invalid, message));
    }
    let ManifestFile { manifest, .. } = serde_json::from_slice(data).map_err(invalid)?;
    let disks = &manifest.disks;
    if disks.len() > layout::DISKS_MAX || disks.iter().any(|disk| disk.size > layout::DISK_BYTES_MAX) {
        return Err(Error::damaged("a manifest lists too many or too large disks"));
    }
    let ascend =
        |disk: &crate::Disk| disk.missing.iter().flat_map(|range| [range.start, range.end]).is_sorted();
    if !disks.iter().all(ascend) {
        return Err(Error::damaged("the missing ranges of a manifest do not ascend"));
    }
    Ok(manifest)
}

pub(crate) fn write_sparse(writer: &mut dyn DiskWriter, offset: u64, data: &[u8]) -> std::io::Result<()> {
    let used: Vec<bool> = data.chunks(SPARSE_BYTES).map(|unit| *unit != ZEROS[..unit.len()]).collect();
    let mut start = 0;
    for run in used.chunk_by(|a, b| a == b) {
        let end = data.len().min(start + run.len() * SPARSE_BYTES);
        if run[0] {
            writer.write_at(offset + start as u64, &data[start..end])?;
        }
        start = end;
    }
    Ok(())
}

/// Compares a piece with its source, except in the ranges that the source had lost.
fn first_difference_of(
    reader: &dyn DiskReader,
    piece: &Piece,
    missing: &[Range<u64>],
) -> std::io::Result<Option<u64>> {
    let compare = |Range { start, end }| {
        let in_piece = (start - piece.range.start) as usize..(end - piece.range.start) as usize;
        first_difference(reader, start, end - start, piece.data.as_ref().map(|data| &data[in_piece]))
    };
    ranges::gaps(missing, piece.range.clone())
        .into_iter()
        .find_map(|range| compare(range).transpose())
        .transpose()
}

fn first_difference(
    reader: &dyn DiskReader,
    offset: u64,
    length: u64,
    stored: Option<&[u8]>,
) -> std::io::Result<Option<u64>> {
    if stored.is_none() && !reader.has_data(offset, length)? {
        return Ok(None);
    }
    if length > PART_BYTES {
        // The range is a run of holes.
        let mut parts = (offset..offset + length).step_by(PART_BYTES as usize);
        let compare = |at| first_difference(reader, at, PART_BYTES.min(offset + length - at), None);
        return parts.find_map(|at| compare(at).transpose()).transpose();
    }
    let mut expected = vec![0; length as usize];
    let zeros = vec![0; length as usize];
    reader.read_at(offset, &mut expected)?;
    let stored = stored.unwrap_or(&zeros);
    if stored == expected {
        return Ok(None);
    }
    Ok(stored.iter().zip(&expected).position(|(a, b)| a != b).map(|at| offset + at as u64))
}
