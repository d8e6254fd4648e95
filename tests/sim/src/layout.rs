//! The positions of the cells on a volume. A cell is a block or sector that the simulated clients read and
//! write. Each cell is checked separately for linearizability.

use holdfast_types::{BLOCK_BYTES, EXTENT_BYTES, SECTOR_BYTES, SEGMENT_BYTES};

/// The extents that [`Layout::wide`] adds. They outnumber the pages of a simulated disk.
const WIDE_EXTENTS: std::ops::Range<u64> = 16..144;
/// The extents of the second segment that [`Layout::dense`] adds.
const DENSE_EXTENTS: std::ops::Range<u64> = 16..34;

/// The offset and size of each cell. Cells form groups of adjacent, equally sized cells.
#[derive(Clone, Debug)]
pub struct Layout {
    cells: Vec<(u64, usize)>,
    /// The first cell of each extent that clients fill completely. These extents have the last cells.
    dense: Vec<usize>,
}

impl Default for Layout {
    /// Places groups of block-sized cells at the volume's start, across an extent boundary, in a distant
    /// extent and across a segment boundary. Sector-sized cells fill one block, and straddle one extent
    /// boundary and two block boundaries (one per segment).
    fn default() -> Self {
        let block = BLOCK_BYTES as u64;
        let runs = [0, EXTENT_BYTES as u64 - 2 * block, 9 * EXTENT_BYTES as u64, SEGMENT_BYTES - 2 * block];
        let mut cells: Vec<(u64, usize)> =
            runs.iter().flat_map(|at| (0..4).map(move |n| (at + n * block, BLOCK_BYTES))).collect();
        let sector = SECTOR_BYTES as u64;
        let far = 5 * EXTENT_BYTES as u64;
        let borders = [far + 4 * block, far + EXTENT_BYTES as u64, SEGMENT_BYTES + 4 * block];
        let around = borders.iter().flat_map(|at| (0..4).map(move |n| at - 2 * sector + n * sector));
        cells.extend((0..8).map(|n| far + n * sector).chain(around).map(|at| (at, SECTOR_BYTES)));
        Self { cells, dense: Vec::new() }
    }
}

impl Layout {
    /// Adds two cells in each of many extents of the first segment.
    pub(crate) fn wide() -> Self {
        let mut layout = Self::default();
        let starts = WIDE_EXTENTS.map(|extent| extent * EXTENT_BYTES as u64);
        layout.cells.extend(starts.flat_map(|at| [at, at + BLOCK_BYTES as u64]).map(|at| (at, BLOCK_BYTES)));
        layout
    }

    /// Adds extents to [`Layout::wide`] that have three cells each: their first, second and last block.
    pub(crate) fn dense() -> Self {
        let mut layout = Self::wide();
        let block = BLOCK_BYTES as u64;
        for start in DENSE_EXTENTS.map(|extent| SEGMENT_BYTES + extent * EXTENT_BYTES as u64) {
            layout.dense.push(layout.len());
            let blocks = [start, start + block, start + EXTENT_BYTES as u64 - block];
            layout.cells.extend(blocks.map(|at| (at, BLOCK_BYTES)));
        }
        layout
    }

    /// Returns the three cells of each dense extent.
    pub(crate) fn dense_extents(&self) -> Vec<[usize; 3]> {
        self.dense.iter().map(|first| [*first, first + 1, first + 2]).collect()
    }

    /// Returns the number of cells before the dense extents.
    pub(crate) fn sparse_len(&self) -> usize {
        self.dense.first().copied().unwrap_or(self.len())
    }

    /// Returns a cell's offset and size in bytes.
    pub(crate) fn cell(&self, cell: usize) -> (u64, usize) {
        self.cells[cell]
    }

    /// Returns the number of cells.
    pub fn len(&self) -> usize {
        self.cells.len()
    }

    pub fn is_empty(&self) -> bool {
        self.cells.is_empty()
    }

    /// Returns the offset and length of the smallest range that covers both cells, and all cells in that
    /// range.
    pub(crate) fn between(&self, one: usize, other: usize) -> (u64, u32, Vec<usize>) {
        let (a, a_size) = self.cells[one];
        let (b, b_size) = self.cells[other];
        let from = a.min(b);
        let to = (a + a_size as u64).max(b + b_size as u64);
        let inside = |n: &usize| self.cells[*n].0 >= from && self.cells[*n].0 < to;
        (from, (to - from) as u32, (0..self.cells.len()).filter(inside).collect())
    }

    /// Returns the number of contiguous cells starting at `first`, up to `most`.
    pub(crate) fn contiguous(&self, first: usize, most: u64) -> usize {
        let (at, size) = self.cells[first];
        let follows = |n: &usize| self.cells.get(first + n) == Some(&(at + (*n * size) as u64, size));
        (0..most as usize).take_while(follows).count()
    }
}
