//! Assembles blocks from layers. A clone's own blocks come first, then those of its origin, and so on.
//!
//! Each layer takes up to two requests. The first returns the layer's blocks. If some are absent and the layer has
//! an origin, the second returns its discard bits. They must be read in this order, because a discard sets its
//! bits before it removes the blocks.

use alloc::{vec, vec::Vec};
use bytes::Bytes;
use holdfast_cluster::ClusterMap;
use holdfast_types::{BLOCK_BYTES, BlockRange, DISCARD_BITS_PER_BLOCK, SegmentId, SnapshotId, SnapshotOp};

static ZEROS: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Block {
    /// No layer has decided about the block yet.
    Open,
    Present,
    Discarded,
}

/// A read of blocks, or of their allocation status, through all layers.
#[derive(Debug)]
pub(super) struct LayeredRead {
    pub layer: SnapshotId,
    /// The segment's index in every layer.
    pub index: u32,
    range: BlockRange,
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
    /// Runs of `(block count, present)`.
    Status(Vec<(u32, bool)>),
}

impl LayeredRead {
    pub fn new(layer: SnapshotId, index: u32, range: BlockRange, wants_data: bool) -> Self {
        let count = range.count as usize;
        let data = wants_data.then(|| vec![Bytes::from_static(&ZEROS); count]);
        Self { layer, index, range, blocks: vec![Block::Open; count], data, wants_bits: false }
    }

    /// Returns the smallest range with all open blocks.
    fn open_range(&self) -> Option<BlockRange> {
        let is_open = |block: &Block| *block == Block::Open;
        let (first, last) = (self.blocks.iter().position(is_open)?, self.blocks.iter().rposition(is_open)?);
        Some(BlockRange::new(self.range.start.plus(first as u32), (last + 1 - first) as u32))
    }

    pub fn request(&self) -> SnapshotOp {
        let (snapshot, range) = (self.layer.number, self.open_range().unwrap_or(self.range));
        match self.wants_bits {
            true => SnapshotOp::Read { snapshot, range: range.discard_bits() },
            false if self.data.is_some() => SnapshotOp::Read { snapshot, range },
            false => SnapshotOp::Status { snapshot, range },
        }
    }

    /// Takes the answer to [`Self::request`]. Returns `None` if another request is needed.
    pub fn answered(
        &mut self,
        runs: &[(u32, bool)],
        data: Vec<Bytes>,
        map: &ClusterMap,
    ) -> Option<Assembled> {
        let asked = self.open_range().unwrap_or(self.range);
        let skipped = (asked.start.0 - self.range.start.0) as usize;
        let origin = map.origin_of(SegmentId { volume: self.layer.volume, index: self.index });
        if core::mem::take(&mut self.wants_bits) {
            let (bits, first) = (expand(runs, data), asked.start.0 % DISCARD_BITS_PER_BLOCK);
            let blocks = self.blocks[skipped..].iter_mut().zip(first..first + asked.count);
            for (block, _) in blocks.filter(|(block, bit)| **block == Block::Open && is_set(&bits, *bit)) {
                *block = Block::Discarded;
            }
            self.layer = origin.unwrap_or(self.layer);
        } else if self.data.is_some()
            && runs == [(self.range.count, true)]
            && self.blocks.iter().all(|b| *b == Block::Open)
        {
            return Some(Assembled::Data(data));
        } else {
            let mut content = split_blocks(data);
            for (i, _) in
                (skipped..self.blocks.len()).zip(presence(runs)).filter(|(_, is_present)| *is_present)
            {
                let content = content.next();
                if self.blocks[i] == Block::Open {
                    self.blocks[i] = Block::Present;
                    self.data.iter_mut().zip(content).for_each(|(data, content)| data[i] = content);
                }
            }
            self.wants_bits = true;
        }
        (origin.is_none() || self.open_range().is_none()).then(|| self.finish())
    }

    fn finish(&mut self) -> Assembled {
        let runs = self.blocks.chunk_by(|a, b| (*a == Block::Present) == (*b == Block::Present));
        let status =
            || Assembled::Status(runs.map(|run| (run.len() as u32, run[0] == Block::Present)).collect());
        self.data.take().map_or_else(status, Assembled::Data)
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
