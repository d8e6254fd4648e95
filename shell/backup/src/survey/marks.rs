//! Prepares the index for a pruning (docs/design/backups.md#locks).

use std::collections::BTreeSet;

use holdfast_backup_core::Result;
use rustic_core::repofile::IndexFile;
use rustic_core::{FileType, Id, OpenStatus};

use super::Survey;
use super::view::{self, IndexFiles};
use crate::lock::seal;

impl Survey<'_> {
    /// Removes the marks of packs that the index also offers. Returns the repository with exactly the resulting index.
    ///
    /// A backup may index a pack after a pruning has marked it. Rustic would believe the earlier entry.
    pub(crate) fn without_outdated_marks(&self) -> Result<rustic_core::Repository<OpenStatus>> {
        let offered: BTreeSet<Id> =
            self.listings.values().flat_map(|it| it.offered.keys().copied()).collect();
        let mut files: IndexFiles = self.listings.iter().map(|(id, it)| (*id, it.content.clone())).collect();
        let opened = view::open(self.repository, files.clone())?;

        for (id, _) in self.listings.iter().filter(|(_, listing)| !listing.marks.is_disjoint(&offered)) {
            let mut file: IndexFile = self.repository.explain(opened.get_file(&(*id).into()))?;
            file.packs_to_delete.retain(|pack| !offered.contains(&pack.id));
            let (new, content) =
                seal(&opened.key(), &serde_json::to_vec(&file).expect("an index is plain data"));

            let replacement = IndexFiles::from([(new, content.into())]);
            self.save(replacement.clone())?;
            self.repository.storage.files.remove(FileType::Index, id)?;
            files.remove(id);
            files.extend(replacement);
        }

        // A file that has arrived since would bring such a pair again. A damaged one must fail the pruning.
        for id in &self.bad_listings {
            files.insert(*id, self.repository.storage.read(FileType::Index, id, None)?);
        }
        view::open(self.repository, files)
    }
}
