//! The expected content of volumes and snapshots, and the random numbers that choose what happens to them.

use holdfast_tests::fail_run;
use holdfast_tests::nbd::Client;
use holdfast_tests::pattern::{self, BLOCK};
use holdfast_tests::snapshots::EXTENT_BLOCKS;
use std::collections::BTreeMap;
use std::ops::Range;

pub const EXTENT: u64 = EXTENT_BLOCKS * BLOCK as u64;
/// The extents around the end of the first segment. Requests use them besides those at the volume's start.
pub const BORDER: Range<u64> = 1022..1026;

pub struct Random(u64);

impl Random {
    pub fn new(seed: u64) -> Random {
        Random(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1)
    }

    pub fn below(&mut self, end: u64) -> u64 {
        self.0 = pattern::next(self.0);
        (self.0 >> 16) % end
    }

    pub fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    /// Returns `None` if there is nothing to choose from.
    pub fn choose<T>(&mut self, all: impl IntoIterator<Item = T>) -> Option<T> {
        let mut all: Vec<T> = all.into_iter().collect();
        (!all.is_empty()).then(|| all.swap_remove(self.below(all.len() as u64) as usize))
    }

    pub fn shuffle<T>(&mut self, all: &mut [T]) {
        (1..all.len()).for_each(|last| all.swap(last, self.below(last as u64 + 1) as usize));
    }
}

/// A write or a discard within one extent.
#[derive(Clone, Debug)]
pub struct Change {
    pub blocks: Range<u64>,
    /// The version of the pattern. Zero stands for a discard.
    pub version: u64,
}

impl Change {
    /// Returns true if a refusal must leave all blocks unchanged. A larger write is sent in parts (docs/design/store.md#sharing-a-disk).
    pub fn is_refused_whole(&self) -> bool {
        self.version == 0 || self.blocks.clone().count() * BLOCK <= 128 << 10
    }
}

/// The content of a volume or a snapshot.
#[derive(Clone)]
pub struct Image {
    /// The size in extents.
    pub size: u64,
    /// Number of extents at the start that requests may use, once the volume is that large.
    pub front: u64,
    /// The version of each block that was ever changed.
    pub versions: BTreeMap<u64, u64>,
    /// Number of clones in the chain that leads here.
    pub depth: u64,
}

impl Image {
    /// Returns an empty image of `size` extents. Requests will also use the first few extents that are added.
    pub fn new(size: u64) -> Image {
        Image { size, front: size + 4, versions: BTreeMap::new(), depth: 0 }
    }

    /// Returns the extents that requests may use.
    pub fn extents(&self) -> Vec<u64> {
        (0..self.front).chain(BORDER).filter(|extent| *extent < self.size).collect()
    }

    fn version(&self, block: u64) -> u64 {
        self.versions.get(&block).copied().unwrap_or(0)
    }

    pub fn apply(&mut self, change: &Change) {
        self.versions.extend(change.blocks.clone().map(|block| (block, change.version)));
    }

    /// Applies a change whose outcome is unknown to those blocks in which the volume shows it.
    pub fn apply_if_found(&mut self, client: &mut Client, change: &Change) {
        let len = change.blocks.clone().count() * BLOCK;
        let found = client.read(change.blocks.start * BLOCK as u64, len).expect("a read");
        let blocks = change.blocks.clone().zip(found.chunks(BLOCK));
        let changed =
            blocks.filter(|(block, bytes)| pattern::version_of(*block, bytes) == Ok(change.version));
        self.versions.extend(changed.map(|(block, _)| (block, change.version)));
    }

    /// Fails the run unless the export has this content in every byte that requests may use, and zeros in the
    /// first extent that they never use.
    pub fn assert_equals(&self, client: &mut Client, export: &str) {
        let unused = Some(self.front).filter(|extent| *extent < self.size);
        for extent in self.extents().into_iter().chain(unused) {
            let found = client.read(extent * EXTENT, EXTENT as usize);
            let found = found.unwrap_or_else(|error| panic!("extent {extent} of {export}: {error}"));
            for (block, bytes) in (extent * EXTENT_BLOCKS..).zip(found.chunks(BLOCK)) {
                let wanted = self.version(block);
                if bytes != pattern::content(block, wanted) {
                    let found = pattern::version_of(block, bytes);
                    fail_run(format!(
                        "block {block} of {export} must have write {wanted}, but has {found:?}"
                    ));
                }
            }
        }
    }
}
