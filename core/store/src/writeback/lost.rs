//! Handling of extent pages that were damaged after they became durable. Without the page, the store does not
//! know which blocks the extent holds or where they are. A read must not return zeros for the extent or use
//! an older version of the page.
//!
//! The copy therefore becomes *incomplete*, like a copy that fell too far behind
//! (replication.md §1, "resync"). The store refuses owner reads of the copy, and the in-sync set S continues
//! without it. An owner on another host compares the whole copy and sends the missing data. The damage
//! affects one copy, not the whole disk.
//!
//! The incomplete state is made durable before any page is written. Overwriting the damaged page would
//! otherwise leave no evidence of the loss after a restart.

use crate::api::{StoreEvent, StoreOutput};
use crate::disk::Disk;
use crate::format::page::{Page, PageSummary};
use crate::format::runs::{ExtentRuns, PageList};
use crate::format::tally::VersionTally;
use crate::recovery::FoundPage;
use crate::segment::{ExtentEntry, Segment};
use alloc::{boxed::Box, collections::BTreeSet, vec::Vec};
use holdfast_types::{ExtentIndex, Lsn, SegmentKey, StoreOrder, StoreRefusal, VERSION_EXTENT};

impl Disk {
    /// Marks a copy as incomplete because one of its pages was found damaged or outdated while opening the disk.
    /// The damage is ignored in these cases:
    /// - The page belongs to no live copy.
    /// - Another page of the same extent is at least as new.
    /// - The page was being erased: the copy's state does not list it, and it holds only tombstones up to the `floor`.
    pub(crate) fn page_lost_at_open(
        &mut self,
        page: u32,
        lost: &PageSummary,
        is_listed: bool,
        found: &mut Vec<FoundPage>,
        out: &mut Vec<StoreOutput>,
    ) {
        let PageSummary { key, life, extent, sequence, .. } = *lost;
        let Some(s) = self.segments.get(&key).filter(|s| s.life == life) else { return };
        let is_own = |f: &FoundPage| f.belongs_to(key, life, extent);
        // The other slot may still hold the version from before the discard.
        let has_blocks = lost.has_blocks || found.iter().any(|f| is_own(f) && f.has_blocks());
        found.retain(|f| !is_own(f) || (f.number() != page && f.sequence() >= sequence));
        if !found.iter().any(is_own) && (is_listed || has_blocks || lost.newest > s.floor) {
            self.make_incomplete(key, life);
            out.push(StoreOutput::Event(StoreEvent::PageDamaged { page, segment: key, extent }));
        }
        self.erase_page(page);
    }

    /// Lets the next round erase a page that was not adopted, so that a later opening cannot mistake it for a current
    /// page.
    pub(crate) fn erase_page(&mut self, page: u32) {
        if self.space.adopt_page(page) {
            self.writeback.lost_pages.push(page);
        }
    }

    /// Marks a copy as incomplete if a page of versions that `tally` counts is missing or outdated. The tally does not
    /// tell which one, so the event names the first version extent.
    pub(crate) fn expect_tally(&mut self, key: SegmentKey, tally: VersionTally, out: &mut Vec<StoreOutput>) {
        let is_news = |s: &&Segment| s.incomplete_since != Some(Lsn(0)) && !tally.matches(&s.extents);
        let Some(s) = self.segments.get(&key).filter(is_news) else { return };
        self.make_incomplete(key, s.life);
        let extents = core::iter::once(VERSION_EXTENT.0..VERSION_EXTENT.0 + 1).collect();
        out.push(StoreOutput::Event(StoreEvent::PagesMissing { segment: key, extents }));
    }

    /// Marks a copy as incomplete if its state lists pages that were neither adopted nor found `damaged`.
    /// Queues a new state if a crash may have kept pages of versions out of the list.
    pub(crate) fn expect_pages(
        &mut self,
        key: SegmentKey,
        listed: &PageList,
        damaged: &BTreeSet<(SegmentKey, u64, u32)>,
        out: &mut Vec<StoreOutput>,
    ) {
        let Some(s) = self.segments.get_mut(&key) else { return };
        let life = s.life;
        let missing =
            s.extents.missing(&listed.extents).filter(|extent| !damaged.contains(&(key, life, *extent)));
        let extents = Vec::from_iter(ExtentRuns::new(missing.map(|extent| extent..extent + 1)).ranges());
        if !extents.is_empty() {
            self.make_incomplete(key, life);
            out.push(StoreOutput::Event(StoreEvent::PagesMissing { segment: key, extents }));
        } else if s.extents.iter_from(VERSION_EXTENT.0).any(|(_, entry)| entry.sequence > listed.newest) {
            self.writeback
                .awaited_states
                .extend(self.journal.try_queue_state(key, s).map(|number| (key, number)));
        }
    }

    /// Handles a damaged or unreadable page. Returns an empty replacement page with the same disk extent,
    /// which the next writeback round writes. Returns `None` if the copy has been dropped.
    pub(crate) fn page_lost(
        &mut self,
        key: SegmentKey,
        life: u64,
        extent: ExtentIndex,
        out: &mut Vec<StoreOutput>,
    ) -> Option<Box<Page>> {
        let s = self.live_segment(key, life)?;
        let entry = s.extents.get(extent.0)?;
        s.set_extent(extent.0, ExtentEntry { is_lost: true, ..entry });
        s.empty_extents.insert(extent.0);
        s.versions.forget_extent(extent.0);
        let mut empty = Page::empty(key, life, extent);
        empty.location = entry.location;
        empty.applied = entry.applied;
        self.cache.put(entry.page, empty.clone());
        self.space.note_emptied(key);
        self.writeback.note_dirty(key);
        self.make_incomplete(key, life);
        // A waiting request to complete the copy relies on a comparison that the owner made before this loss.
        self.refuse_waiting(
            key,
            |order| matches!(order, StoreOrder::Complete { .. }),
            StoreRefusal::Incomplete,
            out,
        );
        out.push(StoreOutput::Event(StoreEvent::PageDamaged { page: entry.page, segment: key, extent }));
        Some(empty)
    }

    pub(crate) fn make_incomplete(&mut self, key: SegmentKey, life: u64) {
        let is_news = |s: &&mut Segment| s.life == life && s.incomplete_since != Some(Lsn(0));
        let Some(s) = self.segments.get_mut(&key).filter(is_news) else { return };
        s.incomplete_since = Some(Lsn(0));
        self.writeback.awaited_states.insert(key, self.journal.queue_loss(key, s));
    }
}
