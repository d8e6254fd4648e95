//! The clean stop of a disk. It writes the committed data back, and then saves the extent table in the journal. The
//! next start reads that table instead of all pages (docs/design/store.md#clean-stops).
//!
//! The table is valid only while no page changes, so writeback stops permanently before the table is saved. Appends
//! continue. The table is left out if the ring lacks room for it, or if a lost page still waits for its replacement.

use crate::disk::Disk;
use crate::format::table::{PART_BYTES, TablePart, TableRow};
use crate::journal::BURST_BLOCKS;
use alloc::vec::Vec;
use holdfast_types::{Duration, SegmentKey, Time};

/// Time after which a clean stop starts no further writeback round. The remaining data stays in the journal, because
/// saving the table shortens the next start more than writeback does.
const WRITEBACK_TIMEOUT: Duration = Duration::from_secs(3);

/// An extent of a copy.
type CopyExtent = (SegmentKey, u32);

/// The stage of a clean stop.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Closing {
    WritingBack {
        until: Time,
    },
    /// Part `number` of the table is in the journal's queue. `rest` is the first extent of the next part.
    SavingTable {
        number: u32,
        rest: Option<CopyExtent>,
    },
    /// Empty batches are written until the last entries have their echoes, at the latest until batch `until`.
    Echoing {
        until: u64,
    },
}

impl Disk {
    pub(crate) fn begin_closing(&mut self, now: Time) {
        if self.closing.is_none() {
            self.begin_checkpoint();
            self.closing = Some(Closing::WritingBack { until: now + WRITEBACK_TIMEOUT });
        }
    }

    /// Returns true if no page may change any more, and the journal's tail must not move past the saved table.
    pub(crate) fn is_frozen(&self) -> bool {
        matches!(self.closing, Some(Closing::SavingTable { .. } | Closing::Echoing { .. }))
    }

    pub(crate) fn is_closed(&self) -> bool {
        let has_echoes = |until| self.journal.is_at_rest() || self.journal.next_sequence() > until;
        matches!(self.closing, Some(Closing::Echoing { until }) if has_echoes(until))
            && !self.journal.awaits_superblocks()
    }

    /// Returns the time at which the stop no longer waits for writeback.
    pub(crate) fn freeze_at(&self) -> Option<Time> {
        let Some(Closing::WritingBack { until }) = self.closing else { return None };
        let is_done = self.is_checkpointed() && !self.writeback.has_lost_pages();
        self.writeback.round().is_none().then_some(if is_done { Time(0) } else { until })
    }

    /// Begins to save the extent table if writeback has finished.
    pub(crate) fn advance_closing(&mut self, now: Time) {
        if self.freeze_at().is_some_and(|at| at <= now) {
            self.writeback.freeze();
            self.journal.renew_superblocks();
            let first = (!self.writeback.has_lost_pages()).then(Default::default);
            self.save_table_part(0, first);
        }
    }

    /// Continues after a part of the table has become durable.
    pub(crate) fn table_part_saved(&mut self) {
        if let Some(Closing::SavingTable { number, rest }) = self.closing {
            self.save_table_part(number + 1, rest);
        }
    }

    fn save_table_part(&mut self, number: u32, first: Option<CopyExtent>) {
        let saving = first.and_then(|first| {
            let (rows, rest) = self.table_rows(first)?;
            let boot_nonce = self.journal.superblock().identity.boot_nonce;
            let (part, data) = TablePart::new(boot_nonce, number, rest.is_none(), self.next_life, rows);
            self.journal.queue_table_part(part, data).then_some(Closing::SavingTable { number, rest })
        });
        self.closing =
            saving.or(Some(Closing::Echoing { until: self.journal.next_sequence() + BURST_BLOCKS }));
    }

    /// Encodes the extents from `first` onwards, as many as fit into one part of the table. Also returns the first extent
    /// that did not fit. Returns `None` if a page is lost.
    fn table_rows(&self, first: CopyExtent) -> Option<(Vec<u8>, Option<CopyExtent>)> {
        let mut rows = Vec::new();
        for (key, s) in self.segments.range(first.0..) {
            let mut copy = Some((*key, s.life));
            for (extent, entry) in s.extents.iter_from(if *key == first.0 { first.1 } else { 0 }) {
                if entry.is_lost {
                    return None;
                }
                if rows.len() >= PART_BYTES {
                    return Some((rows, Some((*key, extent))));
                }
                let row =
                    TableRow { copy: copy.take(), extent, entry, versions: s.versions.of_extent(extent) };
                row.append_to(&mut rows);
            }
        }
        Some((rows, None))
    }
}
