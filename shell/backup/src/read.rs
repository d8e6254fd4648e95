//! Restoring and verifying backups. Every chunk is authenticated and compared with its hash.
//!
//! A part that is missing or has a wrong length is an error, and never reads as zeros.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use rustic_core::repofile::{BlobType, Node};
use rustic_core::{Id, TreeId};

use crate::error::{Error, ErrorKind, Result};
use crate::layout::{self, ManifestFile, PART_BYTES};
use crate::repository::{Indexed, Repository};
use crate::{DiskReader, DiskWriter, Manifest};

/// Number of parts that are fetched at the same time, to hide the latency of a remote repository.
const PARALLEL_PARTS: usize = 4;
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

/// A backup that is open for reading.
struct Opened<'a> {
    trees: Trees<'a>,
    top: Entries,
    manifest: Manifest,
}

impl Repository {
    /// Returns the description and the disks of a backup. It loads the repository's index.
    pub fn manifest(&self, id: &str) -> std::result::Result<Manifest, Error> {
        self.operation(|| Ok(self.open_backup(id, |_| Ok(()))?.manifest))
    }

    /// Returns, for each disk of a backup, ascending byte ranges outside of which a restore writes nothing.
    pub fn data_ranges(&self, id: &str) -> std::result::Result<Vec<Vec<Range<u64>>>, Error> {
        self.operation(|| {
            let backup = self.open_backup(id, Opened::check_index)?;
            (0..backup.manifest.disks.len()).map(|index| backup.data_ranges(index)).collect()
        })
    }

    /// Writes a disk of a backup, counted from zero. `progress` receives the finished and the total bytes.
    pub fn restore(
        &self,
        id: &str,
        disk_index: usize,
        writer: &mut dyn DiskWriter,
        progress: impl Fn(u64, u64),
    ) -> std::result::Result<(), Error> {
        self.operation(|| {
            let backup = self.open_backup(id, Opened::check_index)?;
            let Some(disk) = backup.manifest.disks.get(disk_index) else {
                let count = backup.manifest.disks.len();
                let message = format!("backup {id} has {count} disks, and none with the index {disk_index}");
                return Err(Error::new(ErrorKind::Invalid, message));
            };
            backup.read_disk(disk_index, &mut |offset, length, data| {
                write_sparse(writer, offset, data.unwrap_or_default())
                    .map_err(|cause| Error::disk("write", &disk.name, offset, &cause))?;
                progress(offset + length, disk.size);
                Ok(())
            })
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
        self.operation(|| {
            let backup = self.open_backup(id, Opened::check_index)?;
            let disks = &backup.manifest.disks;
            if let Some(count) = expected.as_ref().map(Vec::len).filter(|count| *count != disks.len()) {
                let message = format!("backup {id} has {} disks, but {count} were expected", disks.len());
                return Err(Error::new(ErrorKind::Differs, message));
            }
            // Only a restore with restic uses this file.
            if backup.trees.file(entry(&backup.top, layout::ZEROS)?, PART_BYTES)?
                != vec![0; PART_BYTES as usize]
            {
                return Err(Error::damaged("the file `zeros` has other content"));
            }
            let (total, mut done) = (disks.iter().map(|disk| disk.size).sum(), 0);
            for (index, disk) in disks.iter().enumerate() {
                backup.read_disk(index, &mut |offset, length, data| {
                    if let Some(readers) = &expected
                        && let Some(at) = first_difference(&*readers[index], offset, length, data)
                            .map_err(|cause| Error::disk("read", &disk.name, offset, &cause))?
                    {
                        let message = format!("backup {id} differs from disk {} at offset {at}", disk.name);
                        return Err(Error::new(ErrorKind::Differs, message));
                    }
                    done += length;
                    progress(done, total);
                    Ok(())
                })?;
            }
            Ok(())
        })
    }

    fn open_backup<'a>(&'a self, id: &str, check: impl Fn(&Opened<'a>) -> Result<()>) -> Result<Opened<'a>> {
        let (backup, snapshot) = self.find(id)?;
        let open = || {
            let trees = Trees::new(self)?;
            let top = trees.top(snapshot.tree, &backup.name)?;
            let opened = Opened { manifest: trees.manifest(&top)?, trees, top };
            check(&opened).map(|()| opened)
        };
        // A prune that ran during the backup may have marked data that the backup then used.
        open().or_else(|error| match error.kind {
            ErrorKind::Damaged if self.recover_marked_data().is_ok() => open(),
            _ => Err(error),
        })
    }
}

/// A receiver of a part's offset, length and data. A hole has no data.
type Visitor<'a> = dyn FnMut(u64, u64, Option<&[u8]>) -> Result<()> + 'a;

impl Opened<'_> {
    /// Checks that the index has every chunk, so that a restore does not fail half-way for a missing one.
    fn check_index(&self) -> Result<()> {
        self.trees.check_chunks(&self.top, &self.manifest, &BTreeSet::new())
    }

    fn data_ranges(&self, index: usize) -> Result<Vec<Range<u64>>> {
        let (size, mut ranges) = (self.manifest.disks[index].size, Vec::<Range<u64>>::new());
        let groups = self.trees.folder(&self.top, &layout::disk_name(index))?;
        for group in 0..layout::group_count(size) {
            let entries = self.trees.folder(&groups, &layout::group_name(group))?;
            for part in layout::parts_of_group(size, group) {
                if layout::is_hole(entry(&entries, &layout::part_name(part))?) {
                    continue;
                }
                let (start, length) = (part * PART_BYTES, layout::part_length(size, part));
                match ranges.last_mut() {
                    Some(last) if last.end == start => last.end += length,
                    _ => ranges.push(start..start + length),
                }
            }
        }
        Ok(ranges)
    }

    fn read_disk(&self, index: usize, visit: &mut Visitor<'_>) -> Result<()> {
        let size = self.manifest.disks[index].size;
        let groups = self.trees.folder(&self.top, &layout::disk_name(index))?;
        for group in 0..layout::group_count(size) {
            let entries = self.trees.folder(&groups, &layout::group_name(group))?;
            let parts: Vec<u64> = layout::parts_of_group(size, group).collect();
            for batch in parts.chunks(PARALLEL_PARTS) {
                std::thread::scope(|scope| {
                    let mut fetches = Vec::new();
                    for &part in batch {
                        let (node, length) =
                            (entry(&entries, &layout::part_name(part))?, layout::part_length(size, part));
                        let is_hole = layout::is_hole(node) && length == PART_BYTES;
                        let fetch = (!is_hole).then(|| scope.spawn(move || self.trees.file(node, length)));
                        fetches.push((part * PART_BYTES, length, fetch));
                    }
                    fetches.into_iter().try_for_each(|(offset, length, fetch)| {
                        let data = fetch.map(|f| f.join().unwrap_or_else(|p| std::panic::resume_unwind(p)));
                        visit(offset, length, data.transpose()?.as_deref())
                    })
                })?;
            }
        }
        Ok(())
    }
}

impl<'a> Trees<'a> {
    pub(crate) fn new(repository: &'a Repository) -> Result<Self> {
        Ok(Self { repository, index: repository.indexed()? })
    }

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
        let ManifestFile { version, manifest } = serde_json::from_slice(&data)
            .map_err(|cause| Error::damaged(format!("a manifest is not valid: {cause}")))?;
        if version != layout::VERSION {
            let message = format!("the backup has format {version}; upgrade Holdfast to read it");
            return Err(Error::new(ErrorKind::Invalid, message));
        }
        let disks = &manifest.disks;
        if disks.len() > layout::DISKS_MAX || disks.iter().any(|disk| disk.size > layout::DISK_BYTES_MAX) {
            return Err(Error::damaged("a manifest lists too many or too large disks"));
        }
        Ok(manifest)
    }

    /// Checks that the index has every chunk of a backup, and that none is in one of the `bad_packs`.
    pub(crate) fn check_chunks(
        &self,
        top: &Entries,
        manifest: &Manifest,
        bad_packs: &BTreeSet<Id>,
    ) -> Result<()> {
        let check = |node: &Node| {
            node.content.iter().flatten().try_for_each(|id| {
                let pack = self.repository.explain(self.index.get_index_entry(id))?.pack;
                match bad_packs.contains(&*pack) {
                    true => Err(Error::damaged(format!("chunk {id} is in the damaged pack {pack}"))),
                    false => Ok(()),
                }
            })
        };
        top.values().try_for_each(check)?;
        for (index, disk) in manifest.disks.iter().enumerate() {
            let groups = self.folder(top, &layout::disk_name(index))?;
            for group in 0..layout::group_count(disk.size) {
                self.folder(&groups, &layout::group_name(group))?.values().try_for_each(check)?;
            }
        }
        Ok(())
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

fn write_sparse(writer: &mut dyn DiskWriter, offset: u64, data: &[u8]) -> std::io::Result<()> {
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

fn first_difference(
    reader: &dyn DiskReader,
    offset: u64,
    length: u64,
    stored: Option<&[u8]>,
) -> std::io::Result<Option<u64>> {
    if stored.is_none() && !reader.has_data(offset, length)? {
        return Ok(None);
    }
    let (mut expected, zeros) = (vec![0; length as usize], vec![0; length as usize]);
    reader.read_at(offset, &mut expected)?;
    let stored = stored.unwrap_or(&zeros);
    if stored == expected {
        return Ok(None);
    }
    Ok(stored.iter().zip(&expected).position(|(a, b)| a != b).map(|at| offset + at as u64))
}
