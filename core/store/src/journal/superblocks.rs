//! The two superblocks of an open disk. They limit which parts of the journal and of the pages may be written.
//! The store obeys the older one, because recovery relies on that one if the newer one is damaged.
//!
//! Both are renewed soon after new entries, so that their generation reveals an older image (docs/design/copies.md#finding-disks).

use super::{BatchPosition, Journal};
use crate::api::StoreOutput;
use crate::device::{Device, Purpose};
use crate::format::superblock::Superblock;
use alloc::{vec, vec::Vec};
use bytes::Bytes;
use holdfast_types::{DiskOrderKind, Duration, Time};

/// Increment for the `page_limit`. A large step keeps superblock writes rare.
const PAGE_LIMIT_STEP: u32 = 1024;
/// Maximum time from a durable entry to the renewal of the superblocks.
const RENEWAL_DELAY: Duration = Duration::from_secs(10);

/// The limits in one superblock.
#[derive(Clone, Copy, Debug)]
struct WriteLimits {
    /// Batches before this one may be overwritten.
    hint: BatchPosition,
    /// Pages below this number may be written.
    page_limit: u32,
    /// Structures up to this version may be written.
    version: u16,
}

impl WriteLimits {
    fn of(superblock: &Superblock) -> Self {
        Self { hint: superblock.tail, page_limit: superblock.page_limit, version: superblock.version }
    }
}

#[derive(Debug)]
pub(super) struct Superblocks {
    /// The content of the next superblock.
    next: Superblock,
    in_flight: Option<WriteLimits>,
    /// The limits in the newer durable superblock.
    newer: WriteLimits,
    /// Pages below this number may be written according to both durable superblocks.
    page_limit: u32,
    /// The version that both durable superblocks have reached.
    version: u16,
    /// Number of superblock writes that are requested and have not started.
    wanted: u8,
    /// The time of the next renewal, if entries were written since the last one.
    renew_at: Option<Time>,
}

impl Superblocks {
    /// Starts from `superblock`, whose limits recovery has written to both places.
    pub(super) fn new(superblock: Superblock) -> Self {
        let newer = WriteLimits::of(&superblock);
        Self {
            next: superblock,
            in_flight: None,
            newer,
            page_limit: newer.page_limit,
            version: newer.version,
            wanted: 0,
            renew_at: None,
        }
    }

    pub(super) fn note_entries(&mut self, now: Time) {
        self.renew_at.get_or_insert(now + RENEWAL_DELAY);
    }

    pub(super) fn is_writing(&self) -> bool {
        self.in_flight.is_some()
    }
}

impl Journal {
    pub(crate) fn superblock(&self) -> &Superblock {
        &self.superblocks.next
    }

    pub(crate) fn request_superblock(&mut self) {
        self.superblocks.wanted = self.superblocks.wanted.max(1);
    }

    /// Requests writes of both superblocks.
    pub(crate) fn renew_superblocks(&mut self) {
        self.superblocks.wanted = 2;
        self.superblocks.renew_at = None;
    }

    pub(crate) fn version(&self) -> u16 {
        self.superblocks.version
    }

    pub(crate) fn raise_version(&mut self, version: u16) {
        if version > self.superblocks.next.version {
            self.superblocks.next.version = version;
            self.renew_superblocks();
        }
    }

    pub(crate) fn renewal_at(&self) -> Option<Time> {
        self.superblocks.renew_at
    }

    pub(crate) fn awaits_superblocks(&self) -> bool {
        self.superblocks.wanted > 0 || self.superblocks.is_writing()
    }

    /// Returns the generation of the older durable superblock.
    pub(crate) fn durable_generation(&self) -> u64 {
        self.superblocks.next.generation - 1 - u64::from(self.superblocks.is_writing())
    }

    /// Returns true if the pages up to `highest` may be written. Otherwise requests superblocks that allow it.
    pub(crate) fn allow_pages(&mut self, highest: Option<u32>) -> bool {
        let Superblocks { next, page_limit, wanted, .. } = &mut self.superblocks;
        if let Some(highest) = highest.filter(|page| *page >= next.page_limit) {
            next.page_limit = (highest + 1).next_multiple_of(PAGE_LIMIT_STEP).min(next.layout.pages());
            *wanted = 2;
        }
        highest < Some(*page_limit)
    }

    /// Overwrites the older superblock, if that was requested and no such write is in flight.
    pub(crate) fn write_superblock(&mut self, now: Time, device: &mut Device, out: &mut Vec<StoreOutput>) {
        let Superblocks { next, in_flight: in_flight @ None, wanted: wanted @ 1.., .. } =
            &mut self.superblocks
        else {
            return;
        };
        next.generation += 1;
        next.tail = self.ring.tail();
        *wanted -= 1;
        *in_flight = Some(WriteLimits::of(next));
        let offset = next.offset();
        let data = vec![Bytes::from(next.encode())];
        device.submit(
            DiskOrderKind::Write { offset, data, durable: true },
            Purpose::Superblock { ordered: now },
            out,
        );
    }

    /// Applies the limits of the previous superblock, which has just become the older one.
    pub(crate) fn superblock_written(&mut self) {
        let superblocks = &mut self.superblocks;
        let Some(written) = superblocks.in_flight.take() else { return };
        let older = core::mem::replace(&mut superblocks.newer, written);
        self.ring.advance_hint(older.hint);
        superblocks.page_limit = older.page_limit;
        superblocks.version = older.version;
        self.end_step();
    }
}
