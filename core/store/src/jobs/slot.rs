//! Per-block state of a read job: the location of the committed data and the read result. Also assembles the
//! blocks into replies. This module performs no I/O.

use crate::format::page::Page;
use crate::layout::BLOCK;
use crate::overlay::Content;
use crate::segment::Segment;
use alloc::{collections::BTreeMap, vec::Vec};
use bytes::Bytes;
use holdfast_types::{
    BLOCK_BYTES, BlockContent, BlockDigest, BlockIndex, BlockRange, EXTENT_BLOCKS, ExtentIndex, ImageBlock,
    LOST_BLOCK, Lsn,
};

/// Shared zeros that reads return for absent blocks.
pub(crate) static ZEROS: [u8; 16 * BLOCK_BYTES] = [0; 16 * BLOCK_BYTES];

#[derive(Debug)]
pub(crate) struct Slot {
    pub block: BlockIndex,
    pub lsn: Lsn,
    pub checksum: u32,
    pub state: SlotState,
    /// LSN, disk offset and actual checksum of a read that failed verification.
    pub failed: Option<(Lsn, u64, u32)>,
    /// True if the block must not share a disk read with the block before it.
    pub reads_alone: bool,
}

#[derive(Debug)]
pub(crate) enum SlotState {
    Pending,
    Reading(u64),
    Absent,
    Data(Bytes),
    /// A block within the buffer that a disk read returned.
    Piece {
        read: u64,
        at: usize,
        all: Bytes,
    },
    Bad(u32),
}

/// A block's committed state.
pub(crate) struct View {
    pub lsn: Lsn,
    pub checksum: u32,
    pub source: Source,
}

pub(crate) enum Source {
    Absent,
    Memory(Bytes),
    At(u64),
    /// The block is present, but it arrived as a placeholder or its extent has no location.
    Lost,
}

pub(crate) fn view(
    segment: &Segment,
    page: Option<&Page>,
    extent_at: Option<u64>,
    extent: ExtentIndex,
    i: u32,
) -> View {
    view_before(segment, page, extent_at, extent, i, Lsn(u64::MAX))
}

/// Works like [`view`], but ignores the overlay's changes from LSN `before` onwards. The state in the extent is
/// returned even if it is that new.
pub(crate) fn view_before(
    segment: &Segment,
    page: Option<&Page>,
    extent_at: Option<u64>,
    extent: ExtentIndex,
    i: u32,
    before: Lsn,
) -> View {
    let of_page = page.map_or(Lsn(0), |p| p.lsns[i as usize]);
    if let Some((lsn, block)) =
        segment.overlay.extent(extent).and_then(|e| e.block(i, before)).filter(|o| o.0 >= of_page)
    {
        let source = match block.map(|b| &b.content) {
            None | Some(Content::Absent) => Source::Absent,
            _ if block.is_some_and(|b| b.is_lost()) => Source::Lost,
            Some(Content::Memory(data)) => Source::Memory(data.clone()),
            Some(Content::Journal(at)) => Source::At(*at),
        };
        return View { lsn, checksum: block.map_or(0, |b| b.checksum), source };
    }
    view_in_page(page, extent_at, i)
}

/// Works like [`view`], but ignores the overlay.
fn view_in_page(page: Option<&Page>, extent_at: Option<u64>, i: u32) -> View {
    let of_page = page.map_or(Lsn(0), |p| p.lsns[i as usize]);
    let Some(page) = page.filter(|p| p.is_present(i)) else {
        return View { lsn: of_page, checksum: 0, source: Source::Absent };
    };
    let source = extent_at.map_or(Source::Lost, |at| Source::At(at + u64::from(i) * BLOCK));
    View { lsn: of_page, checksum: page.checksums[i as usize], source }
}

impl Slot {
    pub(crate) fn new(block: BlockIndex) -> Self {
        Self { block, lsn: Lsn(0), checksum: 0, state: SlotState::Pending, failed: None, reads_alone: false }
    }

    pub(crate) fn take(&mut self, view: View) {
        // For an absent block, keep the slot's LSN if it is higher. `slots_above` sets it to the segment's
        // `floor`.
        self.lsn = view.lsn.max(if matches!(view.source, Source::Absent) { self.lsn } else { Lsn(0) });
        self.checksum = view.checksum;
        self.state = match view.source {
            Source::Absent => SlotState::Absent,
            Source::Memory(data) => SlotState::Data(data),
            Source::Lost => SlotState::Bad(0),
            Source::At(at) => match self.failed {
                Some((lsn, place, sum)) if (lsn, place) == (view.lsn, at) => SlotState::Bad(sum),
                _ => SlotState::Reading(at),
            },
        };
    }
}

/// Returns a slot for each block whose LSN is above `since`. Absent blocks have at least the LSN `floor`.
pub(crate) fn slots_above(
    segment: &Segment,
    page: Option<&Page>,
    extent: ExtentIndex,
    since: Lsn,
    floor: Lsn,
) -> Vec<Slot> {
    let is_changed = segment.overlay.extent(extent).is_some();
    if !is_changed && page.is_none() && floor <= since {
        return Vec::new();
    }

    let blocks = BlockRange::new(extent.first_block(), EXTENT_BLOCKS).blocks();
    let state =
        |i| if is_changed { view(segment, page, None, extent, i) } else { view_in_page(page, None, i) };
    let lsn = |b: BlockIndex| match state(b.in_extent()) {
        View { lsn, source: Source::Absent, .. } => lsn.max(floor),
        View { lsn, .. } => lsn,
    };
    blocks.filter(|b| lsn(*b) > since).map(|block| Slot { lsn: lsn(block), ..Slot::new(block) }).collect()
}

/// Returns the content of the slots in as few buffers as possible without copying.
///
/// Each slot holds the result for one block of a read. Consecutive blocks from the same disk read share a buffer, and so
/// do consecutive absent blocks, which read as zeros.
pub(crate) fn pieces(slots: Vec<Slot>) -> Vec<Bytes> {
    let mut pieces = Vec::new();
    let mut slots = slots.into_iter().peekable();
    while let Some(slot) = slots.next() {
        match slot.state {
            SlotState::Data(data) => pieces.push(data),
            SlotState::Piece { read, at, all } => {
                let mut end = at + BLOCK_BYTES;
                let follows = |s: &Slot, end: usize| matches!(s.state, SlotState::Piece { read: r, at, .. } if r == read && at == end);
                while slots.next_if(|s| follows(s, end)).is_some() {
                    end += BLOCK_BYTES;
                }
                pieces.push(all.slice(at..end));
            }
            SlotState::Absent | SlotState::Pending | SlotState::Reading(_) | SlotState::Bad(_) => {
                debug_assert!(
                    matches!(slot.state, SlotState::Absent),
                    "a job ends when every block is resolved"
                );

                let mut len = BLOCK_BYTES;
                while len < ZEROS.len() && slots.next_if(|s| matches!(s.state, SlotState::Absent)).is_some() {
                    len += BLOCK_BYTES;
                }
                pieces.push(Bytes::from_static(&ZEROS[..len]));
            }
        }
    }

    pieces
}

pub(crate) fn image(slots: Vec<Slot>) -> Vec<ImageBlock> {
    let block = |s: Slot| {
        let data = match s.state {
            SlotState::Data(data) => Some(data),
            SlotState::Piece { at, all, .. } => Some(all.slice(at..at + BLOCK_BYTES)),
            SlotState::Bad(_) => Some(Bytes::from_static(&LOST_BLOCK)),
            _ => None,
        };
        ImageBlock { block: s.block, lsn: s.lsn, checksum: s.checksum, data }
    };
    slots.into_iter().map(block).collect()
}

pub(crate) fn digests(slots: &[Slot]) -> Vec<BlockDigest> {
    let digest = |s: &Slot| {
        let content = match &s.state {
            SlotState::Data(_) | SlotState::Piece { .. } => BlockContent::Good(s.checksum),
            SlotState::Bad(sum) => BlockContent::Bad(*sum),
            SlotState::Absent | SlotState::Pending | SlotState::Reading(_) => BlockContent::Absent,
        };
        BlockDigest { block: s.block, lsn: s.lsn, content }
    };
    slots.iter().map(digest).collect()
}

pub(crate) fn runs(
    range: BlockRange,
    present: &BTreeMap<u32, [u64; EXTENT_BLOCKS as usize / 64]>,
) -> Vec<(u32, bool)> {
    let mut runs: Vec<(u32, bool)> = Vec::new();
    let mut append = |blocks: u32, is_present: bool| match runs.last_mut() {
        Some((count, value)) if *value == is_present => *count += blocks,
        _ => runs.push((blocks, is_present)),
    };

    for (extent, part) in range.by_extent() {
        let Some(bits) = present.get(&extent.0).filter(|bits| bits.iter().any(|word| *word != 0)) else {
            append(part.count, false);
            continue;
        };
        for i in part.blocks().map(BlockIndex::in_extent) {
            append(1, bits[i as usize / 64] >> (i % 64) & 1 == 1);
        }
    }
    runs
}
