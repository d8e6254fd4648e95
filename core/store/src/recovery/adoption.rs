//! Attaches pages to their copies while a disk is opened.
//!
//! A page is adopted as soon as it is read, so opening needs no list of all pages and no long final step. A page
//! is *contested* if its extent or its location is taken, or if one of its slots is lost. Contested pages wait for
//! the end of the scan. Their rivals are then withdrawn, and all of them are adopted newest first. The result
//! therefore does not depend on the order of the pages on the disk.

use crate::api::StoreOutput;
use crate::disk::Disk;
use crate::format::page::PageSummary;
use crate::format::runs::PageList;
use crate::format::tally::VersionTally;
use crate::segment::{ExtentEntry, Segment};
use crate::snapshots::PageIndex;
use crate::space::Space;
use alloc::{collections::BTreeMap, collections::BTreeSet, vec::Vec};
use holdfast_types::{ExtentIndex, SegmentKey};

/// A valid page of a live copy.
#[derive(Debug)]
pub(crate) struct FoundPage {
    key: SegmentKey,
    life: u64,
    extent: u32,
    entry: ExtentEntry,
    versions: Option<PageIndex>,
}

impl FoundPage {
    pub(super) fn new(
        (key, life): (SegmentKey, u64),
        extent: u32,
        entry: ExtentEntry,
        versions: Option<PageIndex>,
    ) -> Self {
        Self { key, life, extent, entry, versions }
    }
    pub(crate) fn belongs_to(&self, key: SegmentKey, life: u64, extent: ExtentIndex) -> bool {
        (self.key, self.life, self.extent) == (key, life, extent.0)
    }
    pub(crate) fn has_blocks(&self) -> bool {
        self.entry.present > 0
    }
    pub(crate) fn number(&self) -> u32 {
        self.entry.page
    }
    pub(crate) fn sequence(&self) -> u64 {
        self.entry.sequence
    }
    pub(super) fn has_rival(&self, s: &Segment, space: &Space) -> bool {
        s.extents.contains(self.extent) || self.taken_location(space).is_some()
    }
    fn taken_location(&self, space: &Space) -> Option<u32> {
        self.entry.location.filter(|location| !space.is_location_free(*location))
    }

    /// Attaches the page to its copy, which must have no other page for the extent.
    pub(super) fn adopt(self, s: &mut Segment, space: &mut Space) {
        let FoundPage { extent, mut entry, versions, .. } = self;
        if !space.adopt_page(entry.page) {
            return;
        }
        // Drop a location that is invalid or already taken. The extent's blocks then read as bad and are
        // repaired one by one.
        entry.location = entry.location.filter(|location| space.adopt_location(*location));
        if entry.present == 0 && entry.location.is_some() {
            s.empty_extents.insert(extent);
        }
        if let Some(versions) = versions {
            s.versions.adopt_extent(extent, versions, entry.location.is_some());
        }
        s.set_extent(extent, entry);
    }
}

impl Disk {
    /// Decides about the contested, the lost and the missing pages, after all pages have been read.
    ///
    /// A page is contested if another one claims its extent or its location on the disk. It is lost if it is damaged or
    /// outdated. It is missing if the journal (`listed`) or later pages (`tallies`) prove that it existed.
    pub(super) fn settle_contests(
        &mut self,
        mut contested: Vec<FoundPage>,
        lost: Vec<(u32, PageSummary)>,
        listed: &BTreeMap<SegmentKey, PageList>,
        tallies: &BTreeMap<SegmentKey, VersionTally>,
        out: &mut Vec<StoreOutput>,
    ) {
        // Withdraw the adopted pages that describe the same extent as a contested or lost page. They compete too.
        let mut same_extent: Vec<_> = contested.iter().map(|page| (page.key, page.extent)).collect();
        same_extent.extend(lost.iter().map(|(_, page)| (page.key, page.extent.0)));
        for (key, extent) in same_extent {
            contested.extend(self.withdraw_page(key, extent));
        }

        let damaged = lost.iter().map(|(_, page)| (page.key, page.life, page.extent.0)).collect();
        for (page, remains) in lost {
            let is_listed = listed
                .get(&remains.key)
                .is_some_and(|pages| pages.extents.position(remains.extent.0).is_some());
            self.page_lost_at_open(page, &remains, is_listed, &mut contested, out);
        }

        // Also withdraw the adopted pages whose location a contested page claims. The search visits every entry, but it
        // runs only after damage: nothing else lets two extents name one location.
        let taken: BTreeSet<u32> =
            contested.iter().filter_map(|page| page.taken_location(&self.space)).collect();
        let mut same_location = Vec::new();
        if !taken.is_empty() {
            for (key, segment) in self.segments.iter() {
                let holders =
                    segment.extents.iter().filter(|(_, e)| e.location.is_some_and(|at| taken.contains(&at)));
                same_location.extend(holders.map(|(extent, _)| (*key, extent)));
            }
        }
        for (key, extent) in same_location {
            contested.extend(self.withdraw_page(key, extent));
        }

        // The newest page of each extent wins. The others are erased.
        contested.sort_by_key(|page| (core::cmp::Reverse(page.entry.sequence), page.entry.page));
        for page in contested {
            match self.segments.get_mut(&page.key).filter(|segment| !segment.extents.contains(page.extent)) {
                Some(segment) => page.adopt(segment, &mut self.space),
                None => self.erase_page(page.number()),
            }
        }

        // Check the tallies before the page lists, because a new list would supersede the tally.
        tallies.iter().for_each(|(key, tally)| self.expect_tally(*key, *tally, out));
        listed.iter().for_each(|(key, pages)| self.expect_pages(*key, pages, &damaged, out));
    }

    /// Reverses [`FoundPage::adopt`].
    fn withdraw_page(&mut self, key: SegmentKey, extent: u32) -> Option<FoundPage> {
        let s = self.segments.get_mut(&key)?;
        let entry = s.remove_extent(extent)?;
        s.empty_extents.remove(&extent);
        self.space.withdraw(entry.page, entry.location);
        Some(FoundPage { key, life: s.life, extent, entry, versions: s.versions.withdraw_extent(extent) })
    }
}
