//! The tally of a copy's pages of versions, which each of its pages carries (docs/design/store.md#pages).
//!
//! A full journal has no room for a state entry that lists new pages of versions, yet writeback must continue in order to
//! free the journal. The tallies in later pages then prove that those pages of versions existed. This takes neither room
//! in the journal nor another write.

use crate::extents::ExtentTable;
use crate::segment::ExtentEntry;
use core::cmp::Ordering;
use holdfast_types::VERSION_EXTENT;

/// A summary of the pages of versions that were durable when a page was written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct VersionTally {
    /// The sequence number up to which pages are counted. It never falls, and rises with each page of versions.
    pub until: u64,
    /// The wrapping sum of the sequence numbers of the pages that hold versions.
    pub sum: u64,
    /// The part of `sum` that the pages with this tally have replaced.
    pub replaced: u64,
}

/// Returns the amount that an extent's page adds to the sum. Empty pages add nothing, because they may be erased.
fn share(extent: u32, entry: Option<ExtentEntry>) -> u64 {
    entry.filter(|entry| extent >= VERSION_EXTENT.0 && entry.present > 0).map_or(0, |entry| entry.sequence)
}

impl VersionTally {
    /// Updates the tally after an extent's entry has changed from `old` to `new`.
    pub(crate) fn update(&mut self, extent: u32, old: Option<ExtentEntry>, new: Option<ExtentEntry>) {
        if extent >= VERSION_EXTENT.0 {
            self.until = self.until.max(new.map_or(0, |new| new.sequence));
            self.sum = self.sum.wrapping_sub(share(extent, old)).wrapping_add(share(extent, new));
        }
    }

    /// Returns the tally for the page that succeeds `old`.
    pub(crate) fn replacing(self, extent: u32, old: Option<ExtentEntry>) -> Self {
        Self { replaced: share(extent, old), ..self }
    }

    /// Merges the tally of another page of the same copy into this tally. Only the newest tally counts.
    pub(crate) fn merge(&mut self, other: Self) {
        match other.until.cmp(&self.until) {
            Ordering::Less => {}
            Ordering::Equal => self.replaced = self.replaced.wrapping_add(other.replaced),
            Ordering::Greater => *self = other,
        }
    }

    /// Returns true if each counted page is among the `extents`, or was replaced.
    pub(crate) fn matches(self, extents: &ExtentTable) -> bool {
        let counted = extents.iter_from(VERSION_EXTENT.0).filter(|(_, entry)| entry.sequence <= self.until);
        counted.map(|(extent, entry)| share(extent, Some(entry))).fold(self.replaced, u64::wrapping_add)
            == self.sum
    }
}
