//! Evaluation of the two slots of an extent page when a disk is opened. The first write of a page fills both
//! slots, and later writes alternate. Both slots of a page in use therefore belong to the same extent.
//!
//! A slot is unidentifiable if it is unreadable or its header is damaged. It belonged to the extent that the
//! other slot names and may have been the newer version, so the page is lost. If the other slot names no extent, the
//! page was unused, or its copy finds it missing (`writeback/lost.rs`).
//!
//! Each batch records which pages were durable, so the sequence number reveals an interrupted page write. A
//! valid page is always accepted, because its blocks were durable before it was written. A torn page contains
//! nothing that the log lacks. In both cases the slots are repaired before the disk is used, so that they
//! belong to the same extent again.

use crate::device::UNREADABLE;
use crate::format::page::{Page, PageSummary};
use alloc::{boxed::Box, vec::Vec};
use holdfast_types::{ExtentIndex, SECTOR_BYTES, SegmentKey};

/// The decoded content of a page slot.
#[derive(Debug)]
enum SlotContent {
    Page(Box<Page>),
    /// The page fails its checksum, but its header is valid.
    Damaged(PageSummary),
    /// The slot is unused: its first sector, which holds the header, is all zeros.
    Blank,
    Unidentifiable,
}

impl SlotContent {
    fn decode(block: &[u8], nonce: u64) -> Self {
        if let Some(page) = Page::decode(block, nonce) {
            return SlotContent::Page(page);
        }
        match Page::salvage(block, nonce) {
            Some(remains) => SlotContent::Damaged(remains),
            None if block.iter().take(SECTOR_BYTES).all(|b| *b == 0) => SlotContent::Blank,
            None => SlotContent::Unidentifiable,
        }
    }

    /// Returns the segment, life and extent that the slot belongs to, and its sequence number.
    fn identity(&self) -> Option<((SegmentKey, u64, ExtentIndex), u64)> {
        match self {
            SlotContent::Page(p) => Some(((p.key, p.life, p.extent), p.sequence)),
            SlotContent::Damaged(r) => Some(((r.key, r.life, r.extent), r.sequence)),
            SlotContent::Blank | SlotContent::Unidentifiable => None,
        }
    }
}

/// The way to repair a page slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SlotRepair {
    Erase,
    /// Overwrite the slot with the content of the other slot.
    Copy,
}

/// The result of evaluating both slots of a page.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct PageVerdict {
    /// The slot and content of the current page version.
    pub found: Option<(bool, Box<Page>)>,
    /// Pages that were durable, or may have been, and are damaged.
    pub lost: Vec<PageSummary>,
    pub repairs: Vec<(bool, SlotRepair)>,
    /// The highest sequence of either slot.
    pub newest: u64,
}

/// Decides from its two on-disk slots whether an extent page is valid, lost or in need of repair.
///
/// - `slots`: the bytes of each slot, or [`UNREADABLE`].
/// - `nonce`: the disk's nonce, which is needed to decode a slot.
/// - `durable`: the highest page sequence number that the journal records as flushed. A damaged page above it
///   is an interrupted write, not lost data.
pub(crate) fn evaluate_slots(slots: [&[u8]; 2], nonce: u64, durable: u64) -> PageVerdict {
    let [a, b] = slots.map(|block| SlotContent::decode(block, nonce));
    let mut verdict = PageVerdict::default();
    let sequence =
        |content: &SlotContent| if let SlotContent::Page(page) = content { page.sequence } else { 0 };
    let valid_sequence = sequence(&a).max(sequence(&b));

    // A slot's identity names its extent and its sequence number. It can be known even if the rest of the slot is damaged.
    verdict.newest =
        [&a, &b].iter().filter_map(|content| content.identity()).map(|(_, s)| s).max().unwrap_or(0);
    let is_same_extent = match (a.identity(), b.identity()) {
        (Some((a, _)), Some((b, _))) => a == b,
        _ => false,
    };

    // Judge each slot in view of the other. `false` names the first slot, and `true` the second.
    for (slot, content, other) in [(false, &a, &b), (true, &b, &a)] {
        let other_is_unidentifiable = matches!(other, SlotContent::Unidentifiable);
        let is_torn = |summary: &PageSummary| summary.sequence > valid_sequence.max(durable);
        match content {
            // Ignore a damaged slot that is not newer than the valid page in the other slot. It was due to be
            // overwritten anyway.
            SlotContent::Damaged(summary) if summary.sequence <= valid_sequence => {}
            SlotContent::Damaged(summary) if summary.sequence <= durable => verdict.lost.push(*summary),
            // Report the page as lost. This slot is torn, and the other slot, which may have held the durable
            // version, is unidentifiable.
            SlotContent::Damaged(summary) if other_is_unidentifiable => {
                verdict.lost.push(PageSummary { has_blocks: true, ..*summary })
            }
            SlotContent::Damaged(_) if is_same_extent && matches!(other, SlotContent::Page(_)) => {
                verdict.repairs.push((slot, SlotRepair::Copy));
            }
            SlotContent::Damaged(_) => verdict.repairs.push((slot, SlotRepair::Erase)),
            // This slot is valid and needs nothing. The other slot holds a torn update and is repaired in its
            // own iteration.
            SlotContent::Page(_) if matches!(other, SlotContent::Damaged(summary) if is_torn(summary)) => {}
            SlotContent::Page(page) if !is_same_extent && page.sequence == valid_sequence => {
                // The other slot does not belong to this page. Either the page's first write was interrupted, or a durable
                // slot that may have been newer is gone.
                if page.sequence > durable {
                    verdict.repairs.push((!slot, SlotRepair::Copy));
                } else {
                    let own = PageSummary::from_page(page);
                    verdict
                        .lost
                        .push(PageSummary { has_blocks: own.has_blocks || other_is_unidentifiable, ..own });
                }
            }
            // The slot could become readable again, with a page that is obsolete by then.
            SlotContent::Unidentifiable
                if other.identity().is_none() && *slots[usize::from(slot)] == UNREADABLE =>
            {
                verdict.repairs.push((slot, SlotRepair::Erase));
            }
            SlotContent::Page(_) | SlotContent::Blank | SlotContent::Unidentifiable => {}
        }
    }

    // Two slots of one page are only one loss.
    if is_same_extent {
        verdict.lost.truncate(1);
    }

    let (slot, newest) = if sequence(&a) > sequence(&b) { (false, a) } else { (true, b) };
    if let SlotContent::Page(page) = newest {
        verdict.found = Some((slot, page));
    }
    verdict
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::{BLOCK_BYTES, Lsn};

    const NONCE: u64 = 7;
    const DURABLE: u64 = 10;

    fn page(extent: u32, sequence: u64) -> Box<Page> {
        let mut page = Page::empty(SegmentKey::default(), 1, ExtentIndex(extent));
        page.sequence = sequence;
        page.set(0, Lsn(sequence), Some(1));
        page
    }
    fn sound(extent: u32, sequence: u64) -> Vec<u8> {
        page(extent, sequence).encode(NONCE)
    }
    /// Returns a page with a bit flipped at byte `at`, in the body or in the header.
    fn damaged(extent: u32, sequence: u64, at: usize) -> Vec<u8> {
        let mut block = sound(extent, sequence);
        block[at] ^= 4;
        block
    }
    fn body(extent: u32, sequence: u64) -> Vec<u8> {
        damaged(extent, sequence, 3000)
    }
    fn blank() -> Vec<u8> {
        alloc::vec![0; BLOCK_BYTES]
    }
    fn nothing() -> Vec<u8> {
        alloc::vec![0xee; BLOCK_BYTES]
    }

    /// The result of `evaluate_slots` as (current page, lost pages, repairs). Each page is given as (extent,
    /// sequence).
    type Outcome = (Option<(u32, u64)>, Vec<(u32, u64)>, Vec<(bool, SlotRepair)>);
    fn outcome(a: &[u8], b: &[u8]) -> Outcome {
        let [one, other] = [(a, b, false), (b, a, true)].map(|(a, b, turned)| {
            let judged = evaluate_slots([a, b], NONCE, DURABLE);
            let mut mends: Vec<(bool, SlotRepair)> =
                judged.repairs.into_iter().map(|(slot, mend)| (slot ^ turned, mend)).collect();
            mends.sort_by_key(|m| m.0);
            let named = |r: PageSummary| (r.extent.0, r.sequence);
            (
                judged.found.map(|(_, p)| (p.extent.0, p.sequence)),
                judged.lost.into_iter().map(named).collect(),
                mends,
            )
        });
        assert_eq!(one, other, "it matters which slot is which");
        one
    }

    /// Each case is a description, the two slots of a page, and the outcome: the page that wins as (extent, sequence
    /// number), the lost pages, and the repairs. A repair names the first slot by `false` and the second by `true`.
    ///
    /// `sound` and `body` take an extent and a sequence number, and return an intact slot and one with a damaged body.
    /// `blank` is all zeros, and `nothing` is garbage. Sequence number 11 is not yet durable, so in these cases damage to
    /// it counts as a torn write.
    #[test]
    fn the_newer_page_wins_and_torn_slots_are_repaired() {
        use SlotRepair::{Copy, Erase};
        let cases: [(&str, Vec<u8>, Vec<u8>, Outcome); 12] = [
            ("both slots are blank", blank(), blank(), (None, Vec::new(), Vec::new())),
            ("both slots are intact", sound(1, 5), sound(1, 6), (Some((1, 6)), Vec::new(), Vec::new())),
            (
                "both slots hold the first write",
                sound(1, 5),
                sound(1, 5),
                (Some((1, 5)), Vec::new(), Vec::new()),
            ),
            (
                "the older slot was being overwritten",
                body(1, 4),
                sound(1, 6),
                (Some((1, 6)), Vec::new(), Vec::new()),
            ),
            (
                "the newer slot is torn",
                body(1, 11),
                sound(1, 6),
                (Some((1, 6)), Vec::new(), Vec::from([(false, Copy)])),
            ),
            (
                "a new page's only written slot is torn",
                body(1, 11),
                blank(),
                (None, Vec::new(), Vec::from([(false, Erase)])),
            ),
            (
                "a new page has reached only one slot",
                blank(),
                sound(1, 11),
                (Some((1, 11)), Vec::new(), Vec::from([(false, Copy)])),
            ),
            (
                "a new page has one slot with a torn header",
                nothing(),
                sound(1, 11),
                (Some((1, 11)), Vec::new(), Vec::from([(false, Copy)])),
            ),
            (
                "a new page has reached one slot, and the other holds another extent's old page",
                sound(2, 5),
                sound(1, 11),
                (Some((1, 11)), Vec::new(), Vec::from([(false, Copy)])),
            ),
            (
                "a new page is torn, and the other slot holds another extent's old page",
                sound(2, 5),
                body(1, 11),
                (Some((2, 5)), Vec::new(), Vec::from([(true, Erase)])),
            ),
            (
                "both slots torn",
                body(1, 11),
                body(1, 11),
                (None, Vec::new(), Vec::from([(false, Erase), (true, Erase)])),
            ),
            ("both slots hold garbage", nothing(), nothing(), (None, Vec::new(), Vec::new())),
        ];

        for (what, a, b, expected) in cases {
            assert_eq!(outcome(&a, &b), expected, "{what}");
        }
    }

    #[test]
    fn a_durable_page_is_lost_wherever_it_is_damaged() {
        for at in 0..BLOCK_BYTES {
            let (found, lost, mends) = outcome(&damaged(1, 6, at), &sound(1, 5));
            assert_eq!((found, mends), (Some((1, 5)), Vec::new()), "byte {at}");
            assert!(lost == [(1, 6)] || lost == [(1, 5)], "byte {at}: {lost:?}");
        }
        assert_eq!(outcome(&body(1, 6), &blank()).1, [(1, 6)]);
        assert_eq!(outcome(&body(1, 11), &nothing()).1, [(1, 11)]);
        // A durable page also counts as lost if its other slot is blank or belongs to another extent.
        assert_eq!(outcome(&blank(), &sound(1, 6)).1, [(1, 6)]);
        assert_eq!(outcome(&sound(2, 5), &sound(1, 6)).1, [(1, 6)]);
    }

    #[test]
    fn an_unreadable_slot_belongs_to_the_extent_that_its_twin_names() {
        let judged = |other: &[u8]| evaluate_slots([&UNREADABLE, other], NONCE, DURABLE);
        let lost: Vec<ExtentIndex> = judged(&sound(1, 5)).lost.iter().map(|r| r.extent).collect();
        assert_eq!(lost, [ExtentIndex(1)]);
        assert_eq!(judged(&sound(1, 11)).repairs, [(false, SlotRepair::Copy)]);
        assert_eq!(judged(&blank()).repairs, [(false, SlotRepair::Erase)]);
        assert_eq!(judged(&UNREADABLE).repairs, [(false, SlotRepair::Erase), (true, SlotRepair::Erase)]);
    }

    #[test]
    fn a_partly_erased_tombstone_page_is_reported_without_blocks() {
        let mut page = Page::empty(SegmentKey::default(), 1, ExtentIndex(1));
        page.sequence = 6;
        page.set(0, Lsn(3), None);
        let judged = evaluate_slots([&blank(), &page.encode(NONCE)], NONCE, DURABLE);
        assert_eq!(judged.lost, [PageSummary::from_page(&page)]);
        assert!(!judged.lost[0].has_blocks);
    }
}
