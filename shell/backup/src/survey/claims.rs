//! Tests the index entries that contradict a pack's size, or that compete for a chunk.
//!
//! Pruning keeps one copy of each chunk without reading it. A forged entry could make it delete the only real one.

use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};

use holdfast_backup_core::Result;
use rustic_core::Id;
use rustic_core::repofile::{IndexFile, IndexPack};

use super::{Survey, view};
use crate::chunks::Chunks;

impl Survey<'_> {
    /// Excludes false index entries, or marks their packs as bad if the packs have a wrong hash. Returns true if it has
    /// found any false entry.
    pub(crate) fn test_claims(&mut self) -> Result<bool> {
        if self.listings.keys().eq(&self.tested) {
            return Ok(false);
        }
        let failed = self.failed_claims()?;
        for (file, pack) in &failed {
            self.read_pack(pack)?;
            if let Some(listing) =
                self.listings.get_mut(file).filter(|_| !self.repository.bad_packs.contains(pack))
            {
                listing.offered.remove(pack);
                listing.marked.remove(pack);
                listing.has_false_entry = true;
            }
        }
        self.tested = self.listings.keys().copied().collect();
        Ok(!failed.is_empty())
    }

    /// Returns the index file and the pack of each index entry that does not match its pack.
    ///
    /// A pack is a file with many chunks of data (blobs). An index entry claims a pack's size and the places of its
    /// chunks. Places are verified only for contested chunks.
    fn failed_claims(&self) -> Result<BTreeSet<(Id, Id)>> {
        // Short hashes save memory. Their key is random, so nobody can forge a collision.
        let hasher = RandomState::new();

        // Collect each claim as a pair of hashes: that of the chunk, and that of its place.
        let mut claims = Vec::new();
        self.each_entry(|_, pack| {
            claims.extend(pack.blobs.iter().map(|blob| {
                let at = blob.location;
                (
                    hasher.hash_one(blob.id),
                    hasher.hash_one((pack.id, at.offset, at.length, at.uncompressed_length)),
                )
            }));
            Ok(())
        })?;

        // A chunk is contested if the index gives it more than one place.
        claims.sort_unstable();
        claims.dedup();
        let mut contested: BTreeSet<u64> = BTreeSet::new();
        for pair in claims.windows(2) {
            let (chunk, _) = pair[0];
            let (next_chunk, _) = pair[1];
            if chunk == next_chunk {
                contested.insert(chunk);
            }
        }

        // Compare the entries with the packs. Missing packs and those known to be bad are skipped.
        let chunks = Chunks::without_index(self.repository)?;
        let mut failed = BTreeSet::new();
        self.each_entry(|file, mut pack| {
            let id = *pack.id;
            let claimed_size = pack.pack_size();
            let Some(&size) = self.packs.get(&id).filter(|_| !self.repository.bad_packs.contains(&id)) else {
                return Ok(());
            };

            pack.blobs.retain(|blob| contested.contains(&hasher.hash_one(blob.id)));
            if claimed_size != size || !chunks.are_in_pack(&id, size, &pack.blobs)? {
                failed.insert((file, id));
            }

            if !pack.blobs.is_empty() {
                (self.tick)();
            }
            Ok(())
        })?;

        Ok(failed)
    }

    /// Visits the entries that list chunks and are not refuted, each with the ID of its index file.
    fn each_entry(&self, mut visit: impl FnMut(Id, IndexPack) -> Result<()>) -> Result<()> {
        let files = self.listings.iter().map(|(id, listing)| (*id, listing.content.clone()));
        let opened = view::open(self.repository, files.collect())?;
        for (&id, listing) in &self.listings {
            let file = self.repository.explain(opened.get_file::<IndexFile>(&id.into()))?;
            let counts = |pack: &IndexPack| {
                !pack.blobs.is_empty()
                    && (listing.offered.contains_key(&*pack.id) || listing.marked.contains_key(&*pack.id))
            };
            file.packs
                .into_iter()
                .chain(file.packs_to_delete)
                .filter(counts)
                .try_for_each(|pack| visit(id, pack))?;
            (self.tick)();
        }
        Ok(())
    }
}
