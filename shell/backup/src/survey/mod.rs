//! Compares the index with the packs that exist (docs/design/backups.md#damage).
//!
//! A pack is *sound* if it is listed with the size that the index gives, and is not known to have wrong content. Backups
//! and checks use an index of the sound packs only. A backup therefore stores the chunks of the others again, and needs
//! to delete nothing for that.

mod claims;
mod marks;
pub(crate) mod view;
mod walk;

use parking_lot::{Mutex, MutexGuard};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use holdfast_backup_core::{Error, ErrorKind, Result};
use rustic_core::repofile::{IndexFile, IndexPack};
use rustic_core::{FileType, Id, RusticResult, TreeId};

use crate::cache::Fetched;
use crate::chunks::{PARALLEL_FILES, in_order};
use crate::repository::Indexed;
use crate::storage::file_name;
use crate::{Repository, layout};
use view::{IndexFiles, Sizes};
pub(crate) use walk::State;
use walk::Walk;

/// The packs that are known to have wrong content. Only reading a pack reveals that, so the caller keeps this set between
/// jobs.
#[derive(Debug, Default)]
pub struct BadPacks(Mutex<BTreeSet<Id>>);

impl BadPacks {
    /// Adds the packs that earlier jobs have found. Text that is no ID is ignored.
    pub fn extend(&self, ids: &BTreeSet<String>) {
        self.lock().extend(ids.iter().filter_map(|id| id.parse::<Id>().ok()));
    }

    /// Returns the IDs as text.
    pub fn ids(&self) -> BTreeSet<String> {
        self.lock().iter().map(|id| id.to_hex().to_string()).collect()
    }

    pub(crate) fn insert(&self, id: Id) {
        self.lock().insert(id);
    }

    pub(crate) fn contains(&self, id: &Id) -> bool {
        self.lock().contains(id)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeSet<Id>> {
        self.0.lock()
    }
}

/// An intact index file.
struct Listing {
    content: Bytes,
    offered: Sizes,
    /// The packs that a pruning has marked as unused.
    marked: Sizes,
    /// All marked packs, also those that were recorded without their chunks.
    marks: BTreeSet<Id>,
    /// True if an entry was refuted. The fields above lack that pack.
    has_false_entry: bool,
}

impl Listing {
    fn packs(&self) -> impl Iterator<Item = (Id, u32)> {
        self.offered.iter().chain(&self.marked).map(|(id, size)| (*id, *size))
    }
}

/// The index files and the packs of a repository.
pub(crate) struct Survey<'a> {
    repository: &'a Repository,
    /// A callback that is called after each file, to show that the job is alive.
    tick: &'a dyn Fn(),
    listings: BTreeMap<Id, Listing>,
    bad_listings: BTreeSet<Id>,
    packs: Sizes,
    /// The index files that [`Self::test_claims`] has seen.
    tested: BTreeSet<Id>,
    /// The rebuilt index files that could not be saved in the target. `None` makes such a failure an error.
    unsaved: Option<IndexFiles>,
    /// The index files that the storage refuses to send, each with the storage's error. `None` makes a refusal an error.
    withheld: Option<BTreeMap<Id, Error>>,
    /// The packs that the storage has refused to send, each with the storage's error. They are neither sound nor damaged.
    withheld_packs: RefCell<BTreeMap<Id, Error>>,
}

impl<'a> Survey<'a> {
    /// Takes a survey. It covers the snapshots that were listed before.
    pub(crate) fn new(repository: &'a Repository, tick: &'a dyn Fn()) -> Result<Self> {
        Self::take(repository, tick, None)
    }

    /// Takes a survey that tolerates withheld index files and packs. Nothing may be deleted based on such a survey.
    pub(crate) fn for_backup(repository: &'a Repository, tick: &'a dyn Fn()) -> Result<Self> {
        Self::take(repository, tick, Some(BTreeMap::new()))
    }

    fn take(
        repository: &'a Repository,
        tick: &'a dyn Fn(),
        withheld: Option<BTreeMap<Id, Error>>,
    ) -> Result<Self> {
        let (listings, bad_listings, packs, tested, unsaved, withheld_packs) = Default::default();
        let mut survey = Self {
            repository,
            tick,
            listings,
            bad_listings,
            packs,
            tested,
            unsaved,
            withheld,
            withheld_packs,
        };
        survey.refresh().map(|()| survey)
    }

    /// Lets the survey work on a full or read-only target. Nothing may be published or deleted based on such a survey.
    pub(crate) fn for_reading(self) -> Self {
        Self { unsaved: Some(IndexFiles::new()), ..self }
    }

    /// Lists all files again, and reads the new index files.
    pub(crate) fn refresh(&mut self) -> Result<()> {
        self.bad_listings.clear();
        self.withheld.iter_mut().for_each(BTreeMap::clear);
        // A pruning may replace an index file meanwhile. The next listing then shows the new file.
        let mut has_failed = true;
        while has_failed {
            let listed: Sizes = self.repository.list_files(FileType::Index)?.into_iter().collect();
            self.listings.retain(|id, old| listed.get(id) == Some(&(old.content.len() as u32)));
            self.bad_listings.retain(|id| listed.contains_key(id));
            let is_new = |id: &Id| !self.listings.contains_key(id) && !self.bad_listings.contains(id);
            let new: Sizes = listed.into_iter().filter(|(id, _)| is_new(id)).collect();
            self.load(&new)?;
            let before = self.bad_listings.len();
            self.bad_listings.extend(new.into_keys().filter(|id| !self.listings.contains_key(id)));
            has_failed = self.bad_listings.len() > before;
        }
        // A pack is written before its index file, so the packs are listed last.
        self.packs = self.repository.list_files(FileType::Pack)?.into_iter().collect();
        Ok(())
    }

    /// Loads the given index files, and skips those that are not intact.
    ///
    /// An index file lists packs, which are the files with the backups' data. It is intact if its ID is the hash of its
    /// content. If the storage refuses to send one, that is an error unless the survey collects such refusals in
    /// `withheld`.
    fn load(&mut self, files: &Sizes) -> Result<()> {
        let repository = self.repository;
        let mut fetched = IndexFiles::new();
        let fetch = |(&id, &size)| Ok((id, repository.read_listed(FileType::Index, (id, size))?));
        in_order(files, PARALLEL_FILES, fetch, |(id, file)| {
            match (file, &mut self.withheld) {
                (Fetched::Content(content), _) if layout::hash(&content) == id => {
                    _ = fetched.insert(id, content)
                }
                (Fetched::Content(_) | Fetched::Gone, _) => {}
                (Fetched::Withheld(error), Some(withheld)) => _ = withheld.insert(id, error),
                (Fetched::Withheld(error), None) => return Err(error),
            }
            (self.tick)();
            Ok(())
        })?;

        let opened = view::open(self.repository, fetched.clone())?;
        // Pruning records an unknown pack without its chunks, and perhaps while it is still growing.
        let sizes = |packs: &[IndexPack]| {
            packs
                .iter()
                .filter(|pack| !pack.blobs.is_empty())
                .map(|pack| (*pack.id, pack.pack_size()))
                .collect()
        };

        // Record the packs that each file offers, and those that it marks for deletion.
        for (id, content) in fetched {
            if let Ok(file) = opened.get_file::<IndexFile>(&id.into()) {
                let offered = sizes(&file.packs);
                let marked = sizes(&file.packs_to_delete);
                let marks = file.packs_to_delete.iter().map(|pack| *pack.id).collect();
                self.listings.insert(id, Listing { content, offered, marked, marks, has_false_entry: false });
            }
        }
        Ok(())
    }

    /// Returns an index of the sound packs.
    pub(crate) fn index(&self) -> Result<Indexed> {
        let mut files = self.unsaved.clone().unwrap_or_default();
        for (id, listing) in &self.listings {
            files.extend(self.corrected(*id, listing)?);
        }
        self.indexed(files)
    }

    /// Returns the state of each root, and an index of the sound packs.
    ///
    /// A needed pack that the index has lost, or has marked as unused, gets a new index file in the target.
    pub(crate) fn examine(&mut self, roots: &[TreeId]) -> Result<(Vec<State>, Indexed)> {
        let mut tried = BTreeSet::new();
        loop {
            let known = self.packs_set_aside();
            let index = self.index()?;
            let (states, _) = Walk::new(self, &index, None).run(roots)?;
            let lacking = roots.iter().zip(&states).filter(|(_, state)| **state != State::Complete);
            let lacking: Vec<TreeId> = lacking.map(|(root, _)| *root).collect();
            let has_recovered = !lacking.is_empty() && self.recover(&index, &lacking, &mut tried)?;
            if !has_recovered && self.packs_set_aside() == known {
                // A withheld index file may list the data that seems to be lost.
                let doubt = self.withheld.iter().flatten().next().filter(|_| !lacking.is_empty());
                return doubt.map_or(Ok((states, index)), |(_, error)| Err(error.clone()));
            }
        }
    }

    fn packs_set_aside(&self) -> usize {
        self.repository.bad_packs.lock().len() + self.withheld_packs.borrow().len()
    }

    /// Returns the storage's error for a withheld pack. That pack may hold the data that a snapshot seems to lack.
    pub(crate) fn refusal(&self) -> Option<Error> {
        self.withheld_packs.borrow().values().next().cloned()
    }

    /// Reads from a pack. Excludes the pack if it is damaged, or if it is withheld and the survey tolerates that.
    fn read_from<T>(&self, pack: Id, read: impl FnOnce() -> RusticResult<T>) -> Result<Option<T>> {
        if self.withheld_packs.borrow().contains_key(&pack) {
            return Ok(None);
        }
        match self.repository.explain(read()) {
            Err(error) if error.kind == ErrorKind::Damaged => self.repository.bad_packs.insert(pack),
            Err(error) if self.withheld.is_some() && self.repository.storage.sends_files() => {
                self.withheld_packs.borrow_mut().insert(pack, error);
            }
            result => return result.map(Some),
        }
        Ok(None)
    }

    /// Indexes the packs that `roots` need, except the packs in `tried`. Returns true if the index has grown.
    ///
    /// `roots` are the top folders of snapshots. A pack is a file with their data, and a spare is a pack that exists but
    /// is in no intact index entry.
    fn recover(&mut self, index: &Indexed, roots: &[TreeId], tried: &mut BTreeSet<Id>) -> Result<bool> {
        let offered = self.listings.values().flat_map(|file| &file.offered);
        let offered: BTreeSet<&Id> =
            offered.filter(|(id, size)| self.packs.get(id) == Some(size)).map(|(id, _)| id).collect();

        let mut spares = self.packs.clone();
        spares.retain(|id, _| {
            !offered.contains(id) && !tried.contains(id) && !self.repository.bad_packs.contains(id)
        });
        if spares.is_empty() {
            return Ok(false);
        }

        // Index all spares temporarily, to learn which of them the snapshots need. Reading those exposes the bad ones.
        let spare_index = self.indexed(view::reindex(self.repository, IndexFiles::new(), spares.clone())?)?;
        let (_, needed) = Walk::new(self, index, Some(&spare_index)).run(roots)?;
        for id in &needed {
            self.read_pack(id)?;
        }
        spares.retain(|id, _| needed.contains(id) && !self.repository.bad_packs.contains(id));
        tried.extend(needed);
        if spares.is_empty() {
            return Ok(false);
        }

        // Save index files for the sound ones. A survey that only reads keeps them in memory if saving fails.
        let rebuilt = view::reindex(self.repository, IndexFiles::new(), spares)?;
        if let Err(error) = self.save(rebuilt.clone()) {
            let Some(unsaved) = &mut self.unsaved else { return Err(error) };
            unsaved.extend(rebuilt);
        }
        self.refresh()?;
        Ok(true)
    }

    /// Returns the indexed packs that have the right size.
    pub(crate) fn present_packs(&self) -> Sizes {
        let indexed = self.listings.values().flat_map(Listing::packs);
        indexed.filter(|(id, size)| self.packs.get(id) == Some(size)).collect()
    }

    /// Forgets the bad packs that are gone, and reads the others again, because a good copy may have been put back.
    pub(crate) fn review_bad_packs(&self) -> Result<()> {
        self.repository.bad_packs.lock().retain(|id| self.packs.contains_key(id));
        let bad = self.repository.bad_packs.lock().clone();
        bad.iter().try_for_each(|id| self.read_pack(id))
    }

    /// Compares a pack with its name, which is its hash, and records the result.
    pub(crate) fn read_pack(&self, id: &Id) -> Result<()> {
        match unless_damaged(self.repository.storage.read(FileType::Pack, id, None))? {
            Some(content) if layout::hash(&content) == *id => _ = self.repository.bad_packs.lock().remove(id),
            _ => self.repository.bad_packs.insert(*id),
        }
        (self.tick)();
        Ok(())
    }

    /// Returns the paths of the wrong index files, and of the packs that are not sound.
    pub(crate) fn damaged_files(&self) -> Vec<String> {
        let packs =
            self.unsound_packs().into_iter().map(|id| format!("data/{0:.2}/{0}", id.to_hex().as_str()));
        let refuted = self.listings.iter().filter(|(_, file)| file.has_false_entry).map(|(id, _)| id);
        self.bad_listings
            .iter()
            .chain(refuted)
            .map(|id| file_name(FileType::Index, id))
            .chain(packs)
            .collect()
    }

    /// Deletes the damaged files, and corrects the index in the target. No snapshot may need them.
    pub(crate) fn discard_damaged_files(&self) -> Result<()> {
        let files = &self.repository.storage.files;
        for (id, listing) in self.listings.iter().filter(|(_, listing)| !self.is_correct(listing)) {
            self.save(self.corrected(*id, listing)?)?;
            files.remove(FileType::Index, id)?;
        }
        self.bad_listings.iter().try_for_each(|id| files.remove(FileType::Index, id))?;
        // A pack is deleted only if its own content is wrong, because an index entry may be forged.
        self.review_bad_packs()?;
        let bad = self.repository.bad_packs.lock().clone();
        bad.iter().try_for_each(|id| files.remove(FileType::Pack, id))
    }

    fn unsound_packs(&self) -> BTreeSet<Id> {
        let indexed = self.listings.values().flat_map(Listing::packs);
        let bad = self.repository.bad_packs.lock().clone();
        indexed.filter(|pack| !self.is_sound(pack)).map(|(id, _)| id).chain(bad).collect()
    }

    fn is_sound(&self, (id, size): &(Id, u32)) -> bool {
        self.packs.get(id) == Some(size)
            && !self.repository.bad_packs.contains(id)
            && !self.withheld_packs.borrow().contains_key(id)
    }

    fn is_correct(&self, listing: &Listing) -> bool {
        !listing.has_false_entry && listing.packs().all(|pack| self.is_sound(&pack))
    }

    /// Returns an index file without the packs that are not sound.
    fn corrected(&self, id: Id, listing: &Listing) -> Result<IndexFiles> {
        let file = IndexFiles::from([(id, listing.content.clone())]);
        if self.is_correct(listing) {
            return Ok(file);
        }
        view::reindex(self.repository, file, listing.packs().filter(|pack| self.is_sound(pack)).collect())
    }

    fn indexed(&self, files: IndexFiles) -> Result<Indexed> {
        self.repository.explain(view::open(self.repository, files)?.to_indexed())
    }

    fn save(&self, index: IndexFiles) -> Result<()> {
        index
            .into_iter()
            .try_for_each(|(id, file)| self.repository.storage.files.write(FileType::Index, &id, &[file]))
    }
}

/// Turns damage into `None`. Other errors remain.
fn unless_damaged<T>(result: Result<T>) -> Result<Option<T>> {
    result.map(Some).or_else(|error| if error.kind == ErrorKind::Damaged { Ok(None) } else { Err(error) })
}
