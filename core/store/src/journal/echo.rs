//! The redundancy of the journal (docs/design/store.md#echoes). A damaged header would lose records and promises of copies
//! that nothing else names. Each header therefore repeats the entries of the batches just before it, until one such
//! *echo* lies too far from the original to share its damage.
//!
//! The echoes of small batches fit into the unused part of a header block. An idle journal writes empty batches for
//! the last ones.

use crate::format::journal::Head;
use alloc::collections::VecDeque;
use bytes::Bytes;

/// Number of adjacent blocks whose loss the store survives anywhere. A page of flash memory has this many.
pub(crate) const BURST_BLOCKS: u64 = 4;

/// The batches that the next header must repeat, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Echoes {
    /// Each head, with the number of blocks between the end of its header and the next batch.
    pending: VecDeque<(Head, u64)>,
}

impl Echoes {
    /// Notes that the batch with this `head` has been written, and has repeated all pending echoes.
    pub(crate) fn note(&mut self, head: Head) {
        let data_blocks = u64::from(head.header.data_blocks);
        self.pending.retain_mut(|(_, distance)| {
            let was_near = *distance < BURST_BLOCKS - 1;
            *distance += u64::from(head.header.header_blocks) + data_blocks;
            was_near
        });
        self.pending.push_back((head, data_blocks));
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Bytes> + Clone {
        self.pending.iter().map(|(head, _)| &head.bytes)
    }
    /// Returns the size of all pending echoes in bytes.
    pub(crate) fn len(&self) -> usize {
        self.iter().map(Bytes::len).sum()
    }
    pub(crate) fn has_entries(&self) -> bool {
        self.pending.iter().any(|(head, _)| head.header.entries > 0)
    }
}
