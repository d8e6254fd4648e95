//! Checking a whole repository.
//!
//! The check reads every pack that the index lists, even if no backup uses it, because the next backup may reuse its
//! chunks. A file's name is the hash of its content. The check repairs nothing and deletes nothing.

use std::collections::{BTreeMap, BTreeSet};

use rustic_core::repofile::{IndexFile, SnapshotFile};
use rustic_core::{FileType, Id};
use serde::{Deserialize, Serialize};

use crate::error::{Error, ErrorKind, Result};
use crate::read::Trees;
use crate::{Repository, layout};

/// The damage that a check has found.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    /// The files that are missing, unreadable or wrong, as paths within the repository.
    pub files: Vec<String>,
    /// The IDs of the backups that lack data, or have data in one of these files.
    pub backups: Vec<String>,
}

impl Repository {
    /// Reads all data, and checks that every backup is complete. `progress` receives the finished and the total bytes.
    ///
    /// Backups may run meanwhile, but no pruning. A damaged index file hides all other findings about packs.
    pub fn check(&self, progress: impl Fn(u64, u64)) -> std::result::Result<Findings, Error> {
        self.operation(|| {
            let mut files = self.bad_files(FileType::Index)?;
            let is_index_bad = !files.is_empty();
            files.extend(self.bad_files(FileType::Snapshot)?);
            if is_index_bad {
                return Ok(Findings { files, backups: Vec::new() });
            }
            // List the snapshots first. The index then has the data of all of them.
            let snapshots = self.snapshots()?;
            // A prune that ran during a backup may have marked data that the backup then used. If that data cannot
            // be recovered, the findings name the backup.
            if !self.incomplete(&snapshots, &BTreeSet::new(), &progress)?.is_empty() {
                _ = self.recover_marked_data();
            }
            let bad_packs = self.bad_packs(&progress)?;
            files.extend(
                bad_packs.iter().map(|id| format!("data/{}/{}", &id.to_hex()[..2], id.to_hex().as_str())),
            );
            Ok(Findings { files, backups: self.incomplete(&snapshots, &bad_packs, &progress)? })
        })
    }

    /// Returns the paths of the files of a type whose content is wrong.
    fn bad_files(&self, kind: FileType) -> Result<Vec<String>> {
        let (files, mut bad) = (&self.storage.files, Vec::new());
        for (id, _) in files.list(kind)? {
            match files.read(kind, &id, None) {
                Ok(content) if layout::hash(&content) == id => {}
                Ok(_) => bad.push(crate::storage::file_name(kind, &id)),
                // A backup that ends removes its checkpoints.
                Err(_) if files.list(kind)?.iter().all(|(other, _)| *other != id) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(bad)
    }

    fn bad_packs(&self, progress: &dyn Fn(u64, u64)) -> Result<BTreeSet<Id>> {
        let (repository, mut sizes) = (self.opened()?, BTreeMap::<Id, u64>::new());
        for file in self.explain(repository.stream_files::<IndexFile>())? {
            sizes.extend(
                self.explain(file)?.1.packs.iter().map(|pack| (*pack.id, u64::from(pack.pack_size()))),
            );
        }
        let (total, mut done, mut bad) = (sizes.values().sum(), 0, BTreeSet::new());
        for (id, size) in sizes {
            let is_intact = |content: bytes::Bytes| layout::hash(&content) == id;
            if !unless_damaged(self.storage.read(FileType::Pack, &id, None))?.is_some_and(is_intact) {
                bad.insert(id);
            }
            done += size;
            progress(done, total);
        }
        Ok(bad)
    }

    /// Returns the IDs of the backups that lack a chunk, or have one in the `bad_packs`.
    fn incomplete(
        &self,
        snapshots: &[SnapshotFile],
        bad_packs: &BTreeSet<Id>,
        progress: &dyn Fn(u64, u64),
    ) -> Result<Vec<String>> {
        let backups: Vec<_> =
            snapshots.iter().filter_map(|s| Some((layout::backup_of(s)?, s.tree))).collect();
        let (total, mut done) = (backups.iter().map(|(backup, _)| backup.size).sum(), 0);
        let (trees, mut incomplete) = (Trees::new(self)?, Vec::new());
        for (backup, root) in backups {
            let top = trees.top(root, &backup.name);
            let result = top.and_then(|top| trees.check_chunks(&top, &trees.manifest(&top)?, bad_packs));
            if unless_damaged(result)?.is_none() {
                incomplete.push(backup.id);
            }
            done += backup.size;
            progress(done, total);
        }
        Ok(incomplete)
    }
}

/// Turns damage into `None`. Other errors remain.
fn unless_damaged<T>(result: Result<T>) -> Result<Option<T>> {
    result.map(Some).or_else(|error| if error.kind == ErrorKind::Damaged { Ok(None) } else { Err(error) })
}
