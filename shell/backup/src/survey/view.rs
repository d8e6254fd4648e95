//! A repository whose index files are in memory. Rustic then works with a corrected index, and the target is unchanged.

use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use holdfast_backup_core::{ErrorKind, Result};
use rustic_core::{
    BytesList, FileType, Id, OpenStatus, ReadBackend, RepairIndexOptions, RepositoryBackends,
    RepositoryOptions, RusticResult, WriteBackend,
};

use crate::Repository;
use crate::storage::Storage;

/// Encrypted index files by their IDs.
pub(super) type IndexFiles = BTreeMap<Id, Bytes>;
/// Sizes of packs by their IDs.
pub(super) type Sizes = BTreeMap<Id, u32>;

struct View {
    storage: Arc<Storage>,
    index: Mutex<IndexFiles>,
    /// The only packs that rustic sees while it rewrites the index. Its writes then stay in memory.
    draft: Option<Sizes>,
}

/// Opens the repository with the given index. Writes reach the target.
pub(crate) fn open(
    repository: &Repository,
    index: IndexFiles,
) -> Result<rustic_core::Repository<OpenStatus>> {
    View::new(repository, index, None).open(repository)
}

/// Returns index files for exactly the `packs`. The packs' headers supply what `index` lacks. A pack with a wrong header
/// is left out.
pub(super) fn reindex(repository: &Repository, index: IndexFiles, packs: Sizes) -> Result<IndexFiles> {
    let view = View::new(repository, index, Some(packs));
    repository.explain(view.clone().open(repository)?.repair_index(&RepairIndexOptions::default(), false))?;
    match repository.storage.take_failure() {
        Some(error) if error.kind != ErrorKind::Damaged => Err(error),
        _ => Ok(view.index().clone()),
    }
}

impl View {
    fn new(repository: &Repository, index: IndexFiles, draft: Option<Sizes>) -> Arc<Self> {
        Arc::new(Self { storage: repository.storage.clone(), index: Mutex::new(index), draft })
    }

    fn open(self: Arc<Self>, repository: &Repository) -> Result<rustic_core::Repository<OpenStatus>> {
        let options = RepositoryOptions::default().no_cache(true);
        let closed = rustic_core::Repository::new(&options, &RepositoryBackends::new(self, None));
        repository.explain(closed.and_then(|closed| closed.open(&repository.key)))
    }

    fn index(&self) -> MutexGuard<'_, IndexFiles> {
        self.index.lock()
    }
}

impl ReadBackend for View {
    fn location(&self) -> String {
        self.storage.location()
    }

    fn list_with_size(&self, kind: FileType) -> RusticResult<Vec<(Id, u32)>> {
        match (kind, &self.draft) {
            (FileType::Index, _) => {
                Ok(self.index().iter().map(|(id, file)| (*id, file.len() as u32)).collect())
            }
            (FileType::Pack, Some(packs)) => Ok(packs.clone().into_iter().collect()),
            _ => self.storage.list_with_size(kind),
        }
    }

    fn read_full(&self, kind: FileType, id: &Id) -> RusticResult<Bytes> {
        let held = self.index().get(id).filter(|_| kind == FileType::Index).cloned();
        held.map_or_else(|| self.storage.read_full(kind, id), Ok)
    }

    fn read_partial(
        &self,
        kind: FileType,
        id: &Id,
        cache: bool,
        offset: u32,
        length: u32,
    ) -> RusticResult<Bytes> {
        self.storage.read_partial(kind, id, cache, offset, length)
    }

    fn warmup_path(&self, kind: FileType, id: &Id) -> String {
        self.storage.warmup_path(kind, id)
    }
}

impl WriteBackend for View {
    fn create(&self) -> RusticResult<()> {
        self.storage.create()
    }

    fn write_bytes(&self, kind: FileType, id: &Id, cache: bool, content: BytesList) -> RusticResult<()> {
        if self.draft.is_none() {
            return self.storage.write_bytes(kind, id, cache, content);
        }
        self.index().insert(*id, content.slice().concat().into());
        Ok(())
    }

    fn remove(&self, kind: FileType, id: &Id, cache: bool) -> RusticResult<()> {
        if self.draft.is_none() {
            return self.storage.remove(kind, id, cache);
        }
        self.index().remove(id);
        Ok(())
    }
}
