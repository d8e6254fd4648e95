//! Finds the space that deleted volumes and snapshots keep for their clones, and the objects that keep it in use.

use crate::ClusterMap;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use holdfast_types::{BLOCK_BYTES, SnapshotId, SnapshotKind, SnapshotUsage, VolumeId};

/// An object that reads an origin, and that a user can flatten or delete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Holder {
    Clone(VolumeId),
    /// A snapshot that a clone got before it was flattened.
    Snapshot(SnapshotId),
    /// An entry of the bin with a clone.
    BinEntry(u64),
}

/// The deleted states of one volume that clones still read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Held {
    pub volume: VolumeId,
    /// True if the volume itself is deleted permanently. Otherwise only some of its snapshots are.
    pub is_deleted: bool,
    pub holders: BTreeSet<Holder>,
}

/// An index for finding holders. Building it walks all clones.
pub struct Holders<'a> {
    map: &'a ClusterMap,
    clones: BTreeMap<SnapshotId, Vec<VolumeId>>,
    bin_entries: BTreeMap<VolumeId, u64>,
}

impl<'a> Holders<'a> {
    pub fn new(map: &'a ClusterMap) -> Self {
        let mut clones: BTreeMap<SnapshotId, Vec<VolumeId>> = BTreeMap::new();
        map.clones().for_each(|(clone, origin)| clones.entry(origin).or_default().push(clone));
        let in_bin = map.bin.iter().flat_map(|(id, entry)| entry.volumes.iter().map(|volume| (*volume, *id)));
        Self { map, clones, bin_entries: in_bin.collect() }
    }

    /// Returns the objects that would keep the blocks of these snapshots in use after their deletion. A deleted clone is
    /// replaced by its own holders.
    pub fn of_snapshots(&self, ids: impl IntoIterator<Item = SnapshotId>) -> BTreeSet<Holder> {
        let mut origins = Vec::from_iter(ids);
        let mut holders = BTreeSet::new();
        while let Some(origin) = origins.pop() {
            for &clone in self.clones.get(&origin).into_iter().flatten() {
                if let Some(entry) = self.bin_entries.get(&clone) {
                    holders.insert(Holder::BinEntry(*entry));
                } else if !self.is_deleted(clone) && self.map.origin_at(SnapshotId::live(clone)).is_some() {
                    holders.insert(Holder::Clone(clone));
                } else {
                    let readers = self.snapshots(clone).filter(|(id, _)| self.map.origin_at(*id).is_some());
                    for (id, is_nameless) in readers {
                        if is_nameless {
                            origins.push(id)
                        } else {
                            holders.insert(Holder::Snapshot(id));
                        }
                    }
                }
            }
        }
        holders
    }

    /// Returns the objects that would keep the blocks of these volumes in use after their permanent deletion.
    pub fn of_volumes(&self, volumes: &[VolumeId]) -> BTreeSet<Holder> {
        self.of_snapshots(volumes.iter().flat_map(|volume| self.snapshots(*volume)).map(|(id, _)| id))
    }

    /// Returns every volume that is deleted, or has snapshots without a name, and has holders.
    pub fn all(&self) -> Vec<Held> {
        let held = |volume: VolumeId| {
            let nameless = self.snapshots(volume).filter(|(_, is_nameless)| *is_nameless).map(|(id, _)| id);
            let holders = self.of_snapshots(nameless);
            (!holders.is_empty()).then(|| Held { volume, is_deleted: self.is_deleted(volume), holders })
        };
        BTreeSet::from_iter(self.clones.keys().map(|origin| origin.volume))
            .into_iter()
            .filter_map(held)
            .collect()
    }

    /// Returns the bytes that each copy frees when `held` has no holders left. `usage` covers all its segments.
    ///
    /// The result is a lower bound if several nameless snapshots follow one with a name, and share blocks.
    pub fn bytes(&self, held: &Held, usage: &[SnapshotUsage]) -> u64 {
        let mut nameless = Vec::new();
        let mut has_older_reader = false;
        for (id, is_nameless) in self.snapshots(held.volume) {
            has_older_reader |= !is_nameless;
            nameless.extend(is_nameless.then_some((id.number, has_older_reader)));
        }
        let blocks = |part: &SnapshotUsage| match nameless.iter().find(|(number, _)| *number == part.snapshot)
        {
            Some((_, true)) => part.exclusive,
            Some((_, false)) => part.held_last,
            None if held.is_deleted => part.held_last,
            None => 0,
        };
        usage.iter().map(|part| u64::from(blocks(part)) * BLOCK_BYTES as u64).sum()
    }

    fn is_deleted(&self, volume: VolumeId) -> bool {
        self.map.volumes.get(&volume).is_none_or(|v| v.is_hidden()) && !self.bin_entries.contains_key(&volume)
    }

    /// Returns a volume's snapshots, oldest first. The flag is true if the snapshot exists only for its clones.
    fn snapshots(&self, volume: VolumeId) -> impl Iterator<Item = (SnapshotId, bool)> {
        let all = self.map.lineages.get(&volume).into_iter().flat_map(|lineage| &lineage.snapshots);
        all.map(move |s| (SnapshotId { volume, number: s.number }, s.kind == SnapshotKind::Origin))
    }
}
