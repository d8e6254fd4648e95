//! Reading of extent pages, and repair of a damaged slot whose content is still known.
//!
//! The content is known if the cache or the other slot has the page with the same sequence number. A repair writes
//! that page to the damaged slots only, so a power cut cannot tear a valid slot. Repairs are part of a writeback
//! round and precede its page writes, so they never race with a newer version.

use super::{Round, RoundOrder};
use crate::api::{StoreEvent, StoreOutput};
use crate::device::Purpose;
use crate::disk::Disk;
use crate::format::page::Page;
use crate::layout::Layout;
use crate::segment::ExtentEntry;
use alloc::{boxed::Box, vec, vec::Vec};
use bytes::Bytes;
use holdfast_types::{BLOCK_BYTES, DiskOrderKind, ExtentIndex, SegmentKey, VERSION_EXTENT};

/// A read of one version of an extent's page.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PageRead {
    pub key: SegmentKey,
    pub life: u64,
    pub extent: ExtentIndex,
    number: u32,
    slot: bool,
    sequence: u64,
    /// True if `slot` is damaged, and the other slot is being read.
    is_twin: bool,
}

impl PageRead {
    pub(crate) fn new(key: SegmentKey, life: u64, extent: u32, entry: ExtentEntry) -> Self {
        let ExtentEntry { page: number, slot, sequence, .. } = entry;
        Self { key, life, extent: ExtentIndex(extent), number, slot, sequence, is_twin: false }
    }
    pub(crate) fn request(&self, layout: &Layout) -> DiskOrderKind {
        DiskOrderKind::Read {
            offset: layout.page_offset(self.number, self.slot ^ self.is_twin),
            len: BLOCK_BYTES,
        }
    }
    pub(crate) fn is_current(&self, entry: &ExtentEntry) -> bool {
        entry.sequence == self.sequence
    }
    fn is_own(&self, page: &Page) -> bool {
        (page.key, page.life, page.extent) == (self.key, self.life, self.extent)
    }
    /// Rebuilds the page of a version extent that is empty.
    fn without_versions(&self, entry: ExtentEntry) -> Option<Box<Page>> {
        (self.extent >= VERSION_EXTENT && entry.present == 0).then(|| {
            let mut page = Page::empty(self.key, self.life, self.extent);
            page.sequence = entry.sequence;
            page.location = entry.location;
            page.applied = entry.applied;
            page
        })
    }
    fn is_wanted(&self, page: &Page) -> bool {
        self.is_own(page) && page.sequence == self.sequence
    }
}

/// The result of a [`PageRead`].
pub(crate) enum Loaded {
    Page(Box<Page>),
    /// The caller must submit this further read.
    Retry(PageRead),
    Lost,
}

/// A damaged slot that waits for a round.
#[derive(Debug)]
pub(super) struct Repair {
    read: PageRead,
    content: Bytes,
    is_twin_damaged: bool,
}

impl Disk {
    /// Returns the extent's present entry, unless its copy was dropped.
    pub(crate) fn entry_of(&mut self, read: &PageRead) -> Option<ExtentEntry> {
        self.live_segment(read.key, read.life)?.extents.get(read.extent.0)
    }

    /// Verifies the result of a read, and schedules a repair if one is needed. `data` is empty if the read failed.
    pub(crate) fn load_page(&mut self, read: PageRead, data: &[u8], out: &mut Vec<StoreOutput>) -> Loaded {
        let found = Page::decode(data, self.nonce()).filter(|page| read.is_own(page));
        let is_twin_damaged = found.is_none();
        let found = found.filter(|page| read.is_wanted(page));
        if !read.is_twin {
            return found.map_or(Loaded::Retry(PageRead { is_twin: true, ..read }), Loaded::Page);
        }
        let Some(entry) = self.entry_of(&read).filter(|entry| !entry.is_lost) else { return Loaded::Lost };
        let cached =
            || self.cache.get(read.number).filter(|page| read.is_wanted(page)).cloned().map(Box::new);
        let Some(page) = found.or_else(cached).or_else(|| read.without_versions(entry)) else {
            return Loaded::Lost;
        };
        out.extend(self.schedule_repair(read, page.clone(), is_twin_damaged));
        Loaded::Page(page)
    }

    /// Reads the other slot of a valid page. If its header stayed damaged, the next start would count the page as lost.
    pub(crate) fn verify_twin(&mut self, read: PageRead, page: Box<Page>, out: &mut Vec<StoreOutput>) {
        if !read.is_twin {
            let twin = PageRead { slot: !read.slot, ..read };
            self.device.submit(twin.request(&self.layout), Purpose::Twin(twin, page), out);
        }
    }

    /// Completes [`Self::verify_twin`].
    pub(crate) fn twin_read(
        &mut self,
        twin: PageRead,
        page: Box<Page>,
        data: &[u8],
        out: &mut Vec<StoreOutput>,
    ) {
        let is_intact = Page::decode(data, self.nonce()).is_some_and(|found| twin.is_own(&found));
        if is_intact || self.entry_of(&twin).is_none_or(|entry| !twin.is_current(&entry) || entry.is_lost) {
            return;
        }
        let named = Page::salvage(data, self.nonce()).map(|found| (found.key, found.life, found.extent));
        let event = self.schedule_repair(twin, page, false);
        // A power cut can tear any part of a slot except its header, so only a bad header proves a fault of the disk.
        out.extend(event.filter(|_| named != Some((twin.key, twin.life, twin.extent))));
    }

    /// Schedules the repair of a page. Returns the event that reports the damage, unless a repair was pending already.
    fn schedule_repair(
        &mut self,
        read: PageRead,
        page: Box<Page>,
        is_twin_damaged: bool,
    ) -> Option<StoreOutput> {
        let content = page.encode(self.nonce()).into();
        self.cache.pin(read.number, page).then(|| {
            self.writeback.repairs.push(Repair { read, content, is_twin_damaged });
            StoreOutput::Event(StoreEvent::PageRecovered {
                page: read.number,
                segment: read.key,
                extent: read.extent,
            })
        })
    }

    /// Adds the pending repairs to a round that has not begun to write pages.
    pub(crate) fn queue_repairs(&mut self, round: &mut Round) {
        for Repair { read, content, is_twin_damaged } in core::mem::take(&mut self.writeback.repairs) {
            let Some(entry) = self.entry_of(&read).filter(|e| e.page == read.number && !e.is_lost) else {
                continue;
            };
            // The previous round may have written a newer version, which must stay.
            let (slot, count) = match read.is_current(&entry) {
                true if is_twin_damaged => (false, 2),
                false if entry.slot == read.slot => continue,
                _ => (read.slot, 1),
            };
            let offset = self.layout.page_offset(read.number, slot);
            let kind = DiskOrderKind::Write { offset, data: vec![content; count], durable: true };
            round.queued.push_back((kind, RoundOrder::Repair { page: read.number }));
        }
    }
}
