//! The disk layout: superblocks, journal ring, extent pages and extents, in that order. The ranges are
//! computed when the disk is formatted and are stored in the superblock. When a device grows, a region with
//! more pages and extents is appended. Existing data never moves.

use crate::api::StoreConfig;
use alloc::{vec, vec::Vec};
use core::ops::Range;
use holdfast_types::{BLOCK_BYTES, EXTENT_BYTES};
use thiserror::Error;

/// The block size as a `u64`, for byte offset arithmetic.
pub(crate) const BLOCK: u64 = BLOCK_BYTES as u64;
const EXTENT: u64 = EXTENT_BYTES as u64;
/// Bytes before the journal: two superblocks and space reserved for later versions.
pub const HEADER_BYTES: u64 = 64 << 10;
/// Minimum size of the journal ring, which must hold several maximum-size records.
pub const MIN_JOURNAL_BYTES: u64 = 16 << 20;
/// Lower bound of the default ring size.
const DEFAULT_JOURNAL_MIN: u64 = 64 << 20;
/// Upper bound of the default ring size.
const DEFAULT_JOURNAL_MAX: u64 = 4 << 30;
/// Maximum ratio of a disk's used size to its ring. The ring must have room to list all pages twice over
/// (`journal/ledger.rs`).
const MAX_BYTES_PER_JOURNAL_BYTE: u64 = 16384;
/// Maximum number of bytes of extent pages that [`Layout::prewrite`] includes.
const MAX_PREWRITTEN_PAGE_BYTES: u64 = 1 << 30;
/// Disk space for one extent page, which has two slots of one block each.
pub(crate) const PAGE_BYTES: u64 = 2 * BLOCK;
/// Extra pages beyond one per disk extent. They hold the tombstones of extents that occupy no space.
const SPARE_PAGES_MIN: u64 = 64;

/// Minimum increase in device size that extends the layout. Smaller increases are ignored.
pub const GROWTH_MIN_BYTES: u64 = 64 << 20;
/// Maximum number of times that a disk can grow.
pub const GROWTHS_MAX: usize = 32;

/// A range of pages followed by their extents, added when the device grew.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Region {
    /// Byte range of the extent pages. Page numbers continue from the previous region.
    pub metadata: Range<u64>,
    /// Byte range of the extents. Extent numbers continue from the previous region.
    pub extents: Range<u64>,
}

impl Region {
    /// Lays out a region of `extents` extents at offset `begin`. The region has one page per extent, one
    /// extra page per eight extents, and `spare` further pages.
    fn with_extents(begin: u64, extents: u64, spare: u64) -> Region {
        let pages_end = begin + (extents + extents / 8 + spare) * PAGE_BYTES;
        let first = pages_end.next_multiple_of(EXTENT);
        Region { metadata: begin..pages_end, extents: first..first + extents * EXTENT }
    }

    /// Lays out the largest region that fits between `begin` and `end`. At least one extent must fit.
    fn filling(begin: u64, end: u64, spare: u64) -> Region {
        let mut extents = ((end - begin) / (EXTENT + PAGE_BYTES)).max(1);
        while Region::with_extents(begin, extents, spare).extents.end > end {
            extents -= 1;
        }
        Region::with_extents(begin, extents, spare)
    }
}

/// The byte ranges of the parts of a disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Layout {
    /// The used size of the device, in bytes.
    pub size: u64,
    /// The journal ring.
    pub journal: Range<u64>,
    /// Extent pages, two slots each.
    pub metadata: Range<u64>,
    pub extents: Range<u64>,
    /// Regions added since formatting, at most [`GROWTHS_MAX`].
    pub grown: Vec<Region>,
}

/// The reason why a disk cannot be formatted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum FormatError {
    /// The device is too small for a journal and at least one extent.
    #[error("{size} bytes is too small: at least {needed} are needed")]
    TooSmall {
        /// The device size in bytes.
        size: u64,
        /// The minimum device size in bytes.
        needed: u64,
    },
    /// The requested journal size is too small.
    #[error("a journal of {asked} bytes is too small: at least {needed} are needed")]
    JournalTooSmall {
        /// The requested journal size in bytes.
        asked: u64,
        /// The minimum journal size in bytes.
        needed: u64,
    },
    /// The device has more extents than an extent number can address.
    #[error("{size} bytes is too large: at most {most} can be used")]
    TooLarge {
        /// The device size in bytes.
        size: u64,
        /// The maximum device size in bytes.
        most: u64,
    },
}

impl Layout {
    fn metadata_parts(&self) -> impl Iterator<Item = &Range<u64>> {
        core::iter::once(&self.metadata).chain(self.grown.iter().map(|p| &p.metadata))
    }
    fn extent_parts(&self) -> impl Iterator<Item = &Range<u64>> {
        core::iter::once(&self.extents).chain(self.grown.iter().map(|p| &p.extents))
    }
    /// Returns the total number of pages.
    pub fn pages(&self) -> u32 {
        self.metadata_parts().map(|part| (part.end - part.start) / PAGE_BYTES).sum::<u64>() as u32
    }
    pub fn extent_count(&self) -> u32 {
        self.extent_parts().map(|part| (part.end - part.start) / EXTENT).sum::<u64>() as u32
    }
    /// Extends the layout to a device that has grown to `size`. Returns true if a region was added.
    pub fn grow(&mut self, size: u64) -> bool {
        let most = (self.journal.end - self.journal.start) * MAX_BYTES_PER_JOURNAL_BYTE;
        let size = size.min(MAX_DEVICE_BYTES).min(most) / BLOCK * BLOCK;
        if size < self.size + GROWTH_MIN_BYTES || self.grown.len() == GROWTHS_MAX {
            return false;
        }
        let begin = self.extent_parts().last().map_or(0, |part| part.end);
        self.grown.push(Region::filling(begin, data_end(size), 0));
        self.size = size;
        true
    }
    /// Returns the ranges that the shell fills with arbitrary data before a file is used as a disk. Later
    /// writes to these ranges then change no file system metadata. The page range is capped, because a large
    /// disk has many pages and they are written in the background.
    pub fn prewrite(&self) -> Vec<Range<u64>> {
        let all = 0..self.metadata.end.min(self.metadata.start + MAX_PREWRITTEN_PAGE_BYTES);
        vec![all]
    }
    /// Returns true if the parts are aligned, in order and within `size`.
    pub(crate) fn is_sound(&self) -> bool {
        let bounds =
            [HEADER_BYTES, self.journal.start, self.journal.end, self.metadata.start, self.metadata.end];
        bounds.is_sorted()
            && self.metadata.end <= self.extents.start
            && self.extents.start < self.extents.end
            && self.extents.end <= self.size
            && self.journal.end - self.journal.start >= MIN_JOURNAL_BYTES
            && bounds.iter().all(|b| b.is_multiple_of(BLOCK))
            && self.extents.start.is_multiple_of(EXTENT)
            && self.extents.end <= 1 << 52
            && self.grown.len() <= GROWTHS_MAX
            && self.pieces_are_sound()
    }
    fn pieces_are_sound(&self) -> bool {
        let mut end = self.extents.end;
        self.grown.iter().all(|Region { metadata, extents }| {
            let bounds = [end, metadata.start, metadata.end, extents.start, extents.end, self.size];
            end = extents.end;
            bounds.is_sorted()
                && metadata.start.is_multiple_of(BLOCK)
                && (metadata.end - metadata.start).is_multiple_of(PAGE_BYTES)
                && extents.start.is_multiple_of(EXTENT)
                && (extents.end - extents.start).is_multiple_of(EXTENT)
        })
    }
    /// Returns the disk offset of a page's first (`false`) or second (`true`) slot. Updates alternate between the
    /// two, so that a torn write leaves the previous version intact.
    pub(crate) fn page_offset(&self, page: u32, slot: bool) -> u64 {
        self.page_run(page).0 + if slot { BLOCK } else { 0 }
    }
    /// Returns the disk offset of a page and the number of contiguous pages that start there.
    pub(crate) fn page_run(&self, page: u32) -> (u64, u64) {
        locate(self.metadata_parts(), PAGE_BYTES, page).unwrap_or((self.size, 0))
    }
    /// Returns the disk extent that starts at byte `offset`.
    pub(crate) fn location_at(&self, offset: u64) -> Option<u32> {
        let mut before = 0;
        for part in self.extent_parts() {
            if part.contains(&offset) && (offset - part.start).is_multiple_of(EXTENT) {
                return u32::try_from(before + (offset - part.start) / EXTENT).ok();
            }
            before += (part.end - part.start) / EXTENT;
        }
        None
    }
    /// Returns the byte offset of disk extent `location`.
    pub(crate) fn extent_offset(&self, location: u32) -> u64 {
        locate(self.extent_parts(), EXTENT, location).map_or(self.size, |(offset, _)| offset)
    }
}

/// Locates item `number` among items of size `bytes` that are numbered across all `parts`. Returns its offset
/// and the number of items from there to the end of its part. Callers map `None` to the end of the device,
/// where every I/O request fails.
fn locate<'a>(parts: impl Iterator<Item = &'a Range<u64>>, bytes: u64, number: u32) -> Option<(u64, u64)> {
    let mut number = u64::from(number);
    for part in parts {
        let count = (part.end - part.start) / bytes;
        if number < count {
            return Some((part.start + number * bytes, count - number));
        }
        number -= count;
    }
    None
}

/// Returns the offset before which the extents of a device end. RAID controllers and mdadm look for their signatures
/// in its last 2 MiB, so a guest must not be able to write one there. Smaller devices than 1 GiB serve only in tests.
const fn data_end(size: u64) -> u64 {
    size - if size < 1 << 30 { 0 } else { 2 * EXTENT }
}

/// Maximum usable device size.
const MAX_DEVICE_BYTES: u64 = 1 << 51;

/// Computes the layout for a device of `size` bytes.
pub fn layout(size: u64, config: &StoreConfig) -> Result<Layout, FormatError> {
    if size > MAX_DEVICE_BYTES {
        return Err(FormatError::TooLarge { size, most: MAX_DEVICE_BYTES });
    }
    let usable = size / BLOCK * BLOCK;
    let journal = match config.journal_bytes {
        Some(asked) if asked < MIN_JOURNAL_BYTES => {
            return Err(FormatError::JournalTooSmall { asked, needed: MIN_JOURNAL_BYTES });
        }
        Some(asked) => asked,
        None => (usable / 16).clamp(DEFAULT_JOURNAL_MIN, DEFAULT_JOURNAL_MAX),
    };
    let journal = journal.max(usable / MAX_BYTES_PER_JOURNAL_BYTE) / BLOCK * BLOCK;
    let metadata_start = HEADER_BYTES + journal;
    let needed = Region::with_extents(metadata_start, 1, SPARE_PAGES_MIN).extents.end;
    if usable < needed {
        return Err(FormatError::TooSmall { size, needed });
    }
    let Region { metadata, extents } =
        Region::filling(metadata_start, data_end(usable).max(needed), SPARE_PAGES_MIN);
    Ok(Layout { size: usable, journal: HEADER_BYTES..metadata_start, metadata, extents, grown: Vec::new() })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_parts_follow_each_other_and_fill_the_disk() {
        for size in [70 << 20, 6 << 30, 1 << 40, 8 << 40] {
            let l = layout(size, &StoreConfig::default()).expect("fits");
            assert!(l.journal.start >= HEADER_BYTES && l.journal.end == l.metadata.start);
            assert!(l.metadata.end <= l.extents.start && l.extents.end <= size);
            assert!(l.extents.start.is_multiple_of(EXTENT));
            assert!(u64::from(l.pages()) > u64::from(l.extent_count()));
            assert!(size - l.extents.end < 5 * EXTENT + l.metadata.end / 8, "space is wasted");
        }
    }

    /// Grows a device of 1 GiB three times. Each growth must add a region behind the existing data, until the number of
    /// regions reaches its limit.
    #[test]
    fn a_grown_device_appends_pages_and_extents() {
        let mut disk = layout(1 << 30, &StoreConfig::default()).expect("fits");
        let before = disk.clone();
        assert!(!disk.grow((1 << 30) + GROWTH_MIN_BYTES - 1) && disk == before, "a little is left alone");

        for (n, size) in [2 << 30, (2 << 30) + GROWTH_MIN_BYTES, 900 << 30].into_iter().enumerate() {
            let pages = disk.pages();
            let extents = disk.extent_count();
            assert!(disk.grow(size) && disk.is_sound() && disk.grown.len() == n + 1);
            assert!(disk.pages() - pages >= disk.extent_count() - extents, "a page for each extent");

            let last = disk.extent_offset(disk.extent_count() - 1) + EXTENT;
            assert!(
                (2 * EXTENT..4 * EXTENT).contains(&(size - last)),
                "only the place of signatures is left"
            );

            // Existing pages and extents keep their offsets, and the new ones follow them.
            assert_eq!(
                disk.extent_offset(before.extent_count() - 1),
                before.extent_offset(before.extent_count() - 1)
            );
            assert_eq!(
                disk.page_offset(before.pages() - 1, true),
                before.page_offset(before.pages() - 1, true)
            );
            assert!(disk.page_offset(pages, false) >= disk.extent_offset(extents - 1) + EXTENT);
            assert_eq!(disk.page_run(pages - 1).1, 1, "reading pages stops at the end of a part");
        }

        // The first page and the first extent that do not exist map to the end of the disk.
        assert_eq!(
            (disk.page_offset(disk.pages(), false), disk.extent_offset(disk.extent_count())),
            (disk.size, disk.size)
        );

        // After `GROWTHS_MAX` regions, even a much larger device adds none.
        (0..GROWTHS_MAX as u64).for_each(|n| _ = disk.grow((1000 << 30) + n * GROWTH_MIN_BYTES));
        assert!(disk.grown.len() == GROWTHS_MAX && !disk.grow(2000 << 30) && disk.is_sound());
    }

    #[test]
    fn the_ring_is_a_sixteenth_within_bounds() {
        let ring = |size| layout(size, &StoreConfig::default()).map(|l| l.journal.end - l.journal.start);
        assert_eq!(ring(100 << 20), Ok(64 << 20));
        assert_eq!(ring(6 << 30), Ok(384 << 20));
        assert_eq!(ring(1 << 40), Ok(4 << 30));
    }

    #[test]
    fn a_disk_or_a_ring_that_is_too_small_is_refused_with_the_numbers() {
        assert!(matches!(
            layout(1 << 20, &StoreConfig::default()),
            Err(FormatError::TooSmall { size: 1048576, .. })
        ));
        let config = StoreConfig { journal_bytes: Some(4096), ..StoreConfig::default() };
        assert!(matches!(layout(1 << 30, &config), Err(FormatError::JournalTooSmall { asked: 4096, .. })));
        assert!(matches!(layout(u64::MAX, &config), Err(FormatError::TooLarge { .. })));
    }
}
