//! A bounded LRU cache of durable extent pages. Writeback owns a modified page until the page is durable.

use crate::format::page::Page;
use crate::segment::ExtentEntry;
use alloc::{boxed::Box, collections::BTreeMap};
use holdfast_types::{BLOCK_BYTES, Duration, Time};

const MIN_PAGES: usize = 16;
/// Number of pages that an oversized cache frees before it pauses, so that other disks are served meanwhile.
const SHRINK_PAGES: usize = 1024;
const SHRINK_PAUSE: Duration = Duration::from_millis(2);
// A page counts as one block, which also covers its share of the maps and the allocator's rounding.
const _: () = assert!(size_of::<Page>() <= BLOCK_BYTES / 8 * 7);

/// Pages by their number on the disk.
#[derive(Debug)]
pub(crate) struct PageCache {
    pages: BTreeMap<u32, (u64, Box<Page>)>,
    /// Page numbers ordered by last use.
    by_use: BTreeMap<u64, u32>,
    /// Pages that are damaged on the disk. They stay until they are repaired, replaced or removed.
    pinned: BTreeMap<u32, Box<Page>>,
    clock: u64,
    capacity: usize,
    shrink_at: Option<Time>,
}

impl PageCache {
    pub(crate) fn new(bytes: usize) -> Self {
        Self {
            pages: BTreeMap::new(),
            by_use: BTreeMap::new(),
            pinned: BTreeMap::new(),
            clock: 0,
            capacity: (bytes / BLOCK_BYTES).max(MIN_PAGES),
            shrink_at: None,
        }
    }

    pub(crate) fn resize(&mut self, now: Time, bytes: usize) {
        self.capacity = (bytes / BLOCK_BYTES).max(MIN_PAGES);
        self.shrink(now);
    }

    /// Evicts some of the pages that exceed the capacity.
    pub(crate) fn shrink(&mut self, now: Time) {
        (self.capacity..self.pages.len()).take(SHRINK_PAGES).for_each(|_| self.evict());
        self.shrink_at = (self.pages.len() > self.capacity).then_some(now + SHRINK_PAUSE);
    }
    pub(crate) fn shrink_at(&self) -> Option<Time> {
        self.shrink_at
    }

    fn evict(&mut self) {
        if let Some((_, oldest)) = self.by_use.pop_first() {
            self.pages.remove(&oldest);
        }
    }

    /// Returns a cached page and marks it as recently used.
    pub(crate) fn get(&mut self, number: u32) -> Option<&Page> {
        let Some((used, page)) = self.pages.get_mut(&number) else {
            return self.pinned.get(&number).map(|page| &**page);
        };
        self.by_use.remove(used);
        self.clock += 1;
        *used = self.clock;
        self.by_use.insert(self.clock, number);
        Some(page)
    }

    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn peek(&self, number: u32) -> Option<&Page> {
        self.pages.get(&number).map(|(_, page)| &**page)
    }

    /// Adds or replaces a page. Evicts the least recently used page if the cache is full.
    pub(crate) fn put(&mut self, number: u32, page: Box<Page>) {
        self.remove(number);
        if self.pages.len() >= self.capacity {
            self.evict();
        }
        self.clock += 1;
        self.pages.insert(number, (self.clock, page));
        self.by_use.insert(self.clock, number);
    }

    /// Protects a page from eviction. Returns false if it was pinned already.
    pub(crate) fn pin(&mut self, number: u32, page: Box<Page>) -> bool {
        self.pinned.insert(number, page).is_none()
    }
    pub(crate) fn unpin(&mut self, number: u32) {
        if let Some(page) = self.pinned.remove(&number) {
            self.put(number, page);
        }
    }
    /// Returns true if the page is due to be rewritten, so that verifying it would report its damage again.
    pub(crate) fn is_known_damaged(&self, entry: &ExtentEntry) -> bool {
        entry.is_lost || self.pinned.contains_key(&entry.page)
    }

    pub(crate) fn remove(&mut self, number: u32) {
        self.pinned.remove(&number);
        if let Some((used, _)) = self.pages.remove(&number) {
            self.by_use.remove(&used);
        }
    }

    pub(crate) fn bytes(&self) -> u64 {
        (self.pages.len() * BLOCK_BYTES) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::{ExtentIndex, SegmentKey};

    #[test]
    fn a_cache_shrinks_in_steps() {
        let mut cache = PageCache::new(usize::MAX);
        (0..2 * SHRINK_PAGES as u32)
            .for_each(|n| cache.put(n, Page::empty(SegmentKey::default(), 1, ExtentIndex(n))));
        cache.resize(Time(0), 0);
        assert_eq!(cache.pages.len(), SHRINK_PAGES);
        cache.shrink(cache.shrink_at().expect("a second step"));
        assert_eq!((cache.pages.len(), cache.shrink_at()), (MIN_PAGES, None));
    }

    #[test]
    fn the_least_recently_used_page_is_evicted() {
        let mut cache = PageCache::new(16 * BLOCK_BYTES);
        for n in 0..16 {
            cache.put(n, Page::empty(SegmentKey::default(), 1, ExtentIndex(n)));
        }
        assert!(cache.get(0).is_some());
        cache.put(16, Page::empty(SegmentKey::default(), 1, ExtentIndex(16)));
        assert!(cache.get(1).is_none() && cache.get(0).is_some() && cache.get(16).is_some());
        assert_eq!(cache.bytes(), 16 * BLOCK_BYTES as u64);
    }
}
