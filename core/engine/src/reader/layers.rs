//! Assembles blocks from layers. A clone's own blocks come first, then those of its origin, and so on.
//!
//! Each layer takes up to two requests. The first returns the layer's blocks. If some are absent and the layer has
//! an origin, the second returns its discard bits. They must be read in this order, because a discard sets its
//! bits before it removes the blocks.
//!
//! A lost segment is the last layer. Its blocks are lost unless they are present or discarded (docs/design/copies.md#lost-segments).

use alloc::{vec, vec::Vec};
use bytes::Bytes;
use holdfast_cluster::{ClusterMap, LostBlocks};
use holdfast_types::{BLOCK_BYTES, BlockRange, DISCARD_BITS_PER_BLOCK, SnapshotId, SnapshotOp};

static ZEROS: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Block {
    /// No layer has decided about the block yet.
    Open,
    Present,
    /// The block is discarded, or does not count for what is [`Wanted`].
    Absent,
    Lost,
}

/// The result that a [`LayeredRead`] assembles.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Wanted {
    Data,
    Status,
    /// An allocation status in which only blocks that are inherited from an origin count as present.
    Inherited,
    /// An allocation status in which only lost blocks count as present.
    Lost,
}

/// A read of blocks, or of their allocation status, through all layers.
#[derive(Debug)]
pub(super) struct LayeredRead {
    /// The first layer.
    top: SnapshotId,
    /// True if `top` had an origin when the read began.
    had_origin: bool,
    wanted: Wanted,
    pub layer: SnapshotId,
    /// The segment's index in every layer.
    pub index: u32,
    range: BlockRange,
    /// The state of each block. The list is empty until [`Self::track_blocks`].
    blocks: Vec<Block>,
    /// The content of each block. `None` for a status query.
    data: Option<Vec<Bytes>>,
    /// True while the layer's discard bits are being read.
    wants_bits: bool,
}

/// The result of a [`LayeredRead`].
pub(super) enum Assembled {
    /// Consecutive buffers that cover the range.
    Data(Vec<Bytes>),
    /// Runs of `(block count, present)`. A lost block counts as present, because it does not read as zeros.
    Status(Vec<(u32, bool)>),
    /// A wanted block is lost.
    Unreadable,
}

impl LayeredRead {
    pub fn new(top: SnapshotId, index: u32, range: BlockRange, wanted: Wanted, map: &ClusterMap) -> Self {
        let count = range.count as usize;
        let had_origin = map.origin_of(top, index).is_some();
        let data = (wanted == Wanted::Data).then(|| vec![Bytes::from_static(&ZEROS); count]);
        let blocks = Vec::new();
        Self { top, had_origin, wanted, layer: top, index, range, blocks, data, wants_bits: false }
    }

    /// Starts over and returns true if the clone was flattened since the read began. A block that was absent may
    /// have been copied meanwhile, and the origin may be gone. The caller must drop the outstanding answer.
    pub fn restart_if_flattened(&mut self, map: &ClusterMap) -> bool {
        let is_outdated = self.had_origin && map.origin_of(self.top, self.index).is_none();
        if is_outdated {
            *self = Self::new(self.top, self.index, self.range, self.wanted, map);
        }
        is_outdated
    }

    /// Returns the result if the current layer is a snapshot from before the loss of its segment.
    pub fn finish_if_lost(&mut self, map: &ClusterMap) -> Option<Assembled> {
        let lost = map.lost_blocks(self.layer, self.index).filter(|lost| lost.is_final)?;
        self.track_blocks();
        self.lose_open_blocks(lost);
        Some(self.finish())
    }

    fn track_blocks(&mut self) {
        self.blocks.resize(self.range.count as usize, Block::Open);
    }

    fn lose_open_blocks(&mut self, lost: LostBlocks) {
        let blocks = self.blocks.iter_mut().take(lost.count.saturating_sub(self.range.start.0) as usize);
        blocks.filter(|block| **block == Block::Open).for_each(|block| *block = Block::Lost);
    }

    /// Returns the smallest range that contains all blocks about which no layer has decided yet.
    fn open_range(&self) -> Option<BlockRange> {
        let is_open = |block: &Block| *block == Block::Open;
        let first = self.blocks.iter().position(is_open)?;
        let last = self.blocks.iter().rposition(is_open)?;
        Some(BlockRange::new(self.range.start.plus(first as u32), (last + 1 - first) as u32))
    }

    pub fn request(&self) -> SnapshotOp {
        let snapshot = self.layer.number;
        let range = self.open_range().unwrap_or(self.range);
        match self.wants_bits {
            true => SnapshotOp::Read { snapshot, range: range.discard_bits() },
            false if self.data.is_some() => SnapshotOp::Read { snapshot, range },
            false => SnapshotOp::Status { snapshot, range },
        }
    }

    /// Takes the answer to [`Self::request`]. Returns `None` if another request is needed.
    ///
    /// The answer describes the current layer as `runs` of (block count, is present), and `data` holds the present blocks.
    /// A block is open until a layer has decided about it.
    pub fn answered(
        &mut self,
        runs: &[(u32, bool)],
        data: Vec<Bytes>,
        map: &ClusterMap,
    ) -> Option<Assembled> {
        let asked = self.open_range().unwrap_or(self.range);
        let skipped = (asked.start.0 - self.range.start.0) as usize;
        let origin = map.origin_of(self.layer, self.index);
        let lost = map.lost_blocks(self.layer, self.index);

        // A large volume has thousands of empty segments. Their status must not cost a step for each block.
        let is_only_layer = self.blocks.is_empty() && origin.is_none() && lost.is_none();
        let wants_data = self.data.is_some();
        let is_all_absent = runs == [(self.range.count, false)];
        let is_all_present = runs == [(self.range.count, true)];
        if is_only_layer && !wants_data && is_all_absent {
            return Some(Assembled::Status(runs.to_vec()));
        }

        self.track_blocks();
        if core::mem::take(&mut self.wants_bits) {
            // The answer holds the layer's discard bits. A discarded block is absent, whatever the origin holds.
            let bits = expand(runs, data);
            let first = asked.start.0 % DISCARD_BITS_PER_BLOCK;
            let blocks = self.blocks[skipped..].iter_mut().zip(first..first + asked.count);
            for (block, _) in blocks.filter(|(block, bit)| **block == Block::Open && is_set(&bits, *bit)) {
                *block = Block::Absent;
            }

            if let Some(lost) = lost {
                self.lose_open_blocks(lost);
            }
            self.layer = origin.unwrap_or(self.layer);
        } else if wants_data && is_all_present && self.blocks.iter().all(|b| *b == Block::Open) {
            // This layer holds all the wanted data.
            return Some(Assembled::Data(data));
        } else {
            // The answer holds the layer's blocks. Each present one decides a block that is still open.
            let mut content = split_blocks(data);
            let counts_as_present = match self.wanted {
                Wanted::Data | Wanted::Status => true,
                Wanted::Inherited => self.layer != self.top,
                Wanted::Lost => false,
            };

            for (index, is_present) in (skipped..self.blocks.len()).zip(presence(runs)) {
                if !is_present {
                    continue;
                }
                let content = content.next();
                if self.blocks[index] == Block::Open {
                    self.blocks[index] = if counts_as_present { Block::Present } else { Block::Absent };
                    if let (Some(data), Some(content)) = (&mut self.data, content) {
                        data[index] = content;
                    }
                }
            }
            self.wants_bits = true;
        }

        // The read ends when there is nothing more to ask for, or no block is open.
        let has_more = origin.is_some() || (lost.is_some() && self.wants_bits);
        (!has_more || self.open_range().is_none()).then(|| self.finish())
    }

    fn finish(&mut self) -> Assembled {
        if let Some(data) = self.data.take() {
            return if self.blocks.contains(&Block::Lost) {
                Assembled::Unreadable
            } else {
                Assembled::Data(data)
            };
        }

        let counts = |block: &Block| matches!(block, Block::Present | Block::Lost);
        let runs = self.blocks.chunk_by(|a, b| counts(a) == counts(b));
        Assembled::Status(runs.map(|run| (run.len() as u32, counts(&run[0]))).collect())
    }
}

fn presence(runs: &[(u32, bool)]) -> impl Iterator<Item = bool> {
    runs.iter().flat_map(|(count, is_present)| core::iter::repeat_n(*is_present, *count as usize))
}

fn split_blocks(data: Vec<Bytes>) -> impl Iterator<Item = Bytes> {
    let blocks = |piece: Bytes| {
        (0..piece.len() / BLOCK_BYTES).map(move |n| piece.slice(n * BLOCK_BYTES..(n + 1) * BLOCK_BYTES))
    };
    data.into_iter().flat_map(blocks)
}

/// Returns one buffer for each block of an answer, with zeros for the absent blocks.
pub(super) fn expand(runs: &[(u32, bool)], data: Vec<Bytes>) -> Vec<Bytes> {
    let mut content = split_blocks(data);
    let block = |is_present: bool| is_present.then(|| content.next()).flatten();
    presence(runs).map(block).map(|block| block.unwrap_or(Bytes::from_static(&ZEROS))).collect()
}

fn is_set(blocks: &[Bytes], bit: u32) -> bool {
    let block = blocks.get((bit / DISCARD_BITS_PER_BLOCK) as usize);
    block.is_some_and(|block| block[bit as usize / 8 % BLOCK_BYTES] >> (bit % 8) & 1 == 1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::{BlockIndex, Lineage, Snapshot, SnapshotNumber, VolumeId};

    const ORIGIN: SnapshotId = SnapshotId { volume: VolumeId(1), number: SnapshotNumber(1) };
    const CLONE: SnapshotId = SnapshotId::live(VolumeId(2));

    fn map(flattened_after: Option<SnapshotNumber>) -> ClusterMap {
        let mut map = ClusterMap::default();
        let snapshots = vec![Snapshot { number: ORIGIN.number, size: 1 << 20, ..Snapshot::default() }.into()];
        map.lineages.insert(ORIGIN.volume, Lineage { snapshots, ..Lineage::default() }.into());
        let clone = Lineage { origin: Some(ORIGIN), flattened_after, ..Lineage::default() };
        map.lineages.insert(CLONE.volume, clone.into());
        map
    }

    #[test]
    fn a_block_is_inherited_unless_the_clone_has_written_or_discarded_it() {
        let map = map(None);
        let range = BlockRange::new(BlockIndex(0), 4);
        let mut read = LayeredRead::new(CLONE, 0, range, Wanted::Inherited, &map);
        assert!(read.answered(&[(1, true), (3, false)], Vec::new(), &map).is_none());
        let mut bits = vec![0; BLOCK_BYTES];
        bits[0] = 0b10;
        assert!(read.answered(&[(1, true)], vec![bits.into()], &map).is_none());
        let done = read.answered(&[(1, true), (1, false)], Vec::new(), &map);
        assert!(matches!(done, Some(Assembled::Status(runs)) if runs == [(2, false), (1, true), (1, false)]));
    }

    #[test]
    fn the_status_of_an_empty_segment_tracks_no_blocks_unless_it_has_an_origin() {
        let map = map(None);
        let range = BlockRange::new(BlockIndex(0), holdfast_types::SEGMENT_BLOCKS);
        let empty = [(range.count, false)];

        let mut plain = LayeredRead::new(ORIGIN, 0, range, Wanted::Status, &map);
        let done = plain.answered(&empty, Vec::new(), &map);
        assert!(matches!(done, Some(Assembled::Status(runs)) if runs == empty));
        assert_eq!(plain.blocks.capacity(), 0);

        let mut clone = LayeredRead::new(CLONE, 0, range, Wanted::Status, &map);
        assert!(clone.answered(&empty, Vec::new(), &map).is_none());
    }

    #[test]
    fn a_lost_block_is_neither_zeros_nor_a_hole_until_it_is_written_or_discarded() {
        let range = BlockRange::new(BlockIndex(0), 4);
        let lost = holdfast_types::LostSegment { last_snapshot: SnapshotNumber(1), blocks: 3 };

        // Block 0 is written, block 1 is discarded, and block 3 lies beyond the loss.
        let read = |volume, wanted| {
            let mut map = map(None);
            map.lineages.get_mut(&volume).expect("a lineage").make_mut().lost.insert(0, lost.into());
            let mut read = LayeredRead::new(CLONE, 0, range, wanted, &map);
            let mut bits = vec![0; BLOCK_BYTES];
            bits[0] = 0b10;

            assert!(read.finish_if_lost(&map).is_none());
            assert!(
                read.answered(&[(1, true), (3, false)], vec![Bytes::from_static(&ZEROS)], &map).is_none()
            );
            read.answered(&[(1, true)], vec![bits.into()], &map).or_else(|| read.finish_if_lost(&map))
        };

        for volume in [CLONE.volume, ORIGIN.volume] {
            let runs = |wanted| match read(volume, wanted) {
                Some(Assembled::Status(runs)) => runs,
                _ => panic!("no status"),
            };
            assert!(matches!(read(volume, Wanted::Data), Some(Assembled::Unreadable)));
            assert_eq!(runs(Wanted::Status), [(1, true), (1, false), (1, true), (1, false)]);
            assert_eq!(runs(Wanted::Lost), [(2, false), (1, true), (1, false)]);
        }
    }

    #[test]
    fn a_read_that_found_a_block_absent_asks_the_clone_again_once_it_is_flattened() {
        let before = map(None);
        let after = map(Some(SnapshotNumber(3)));
        let range = BlockRange::new(BlockIndex(0), 1);
        let mut read = LayeredRead::new(CLONE, 0, range, Wanted::Data, &before);
        assert!(read.answered(&[(1, false)], Vec::new(), &before).is_none());
        assert!(!read.restart_if_flattened(&before) && read.restart_if_flattened(&after));
        assert_eq!((read.layer, read.request()), (CLONE, SnapshotOp::Read { snapshot: CLONE.number, range }));
        assert!(!read.restart_if_flattened(&after));
    }
}
