//! Records discards in a clone (docs/design/snapshots.md#clones).
//!
//! A clone reads its absent blocks from its origin, so a discard must leave a mark. The mark is a bit in
//! [`holdfast_types::DISCARD_EXTENT`], which is written, replicated and repaired like any other data.
//!
//! The bits are logged before the discard. A set bit does not affect a present block, so every prefix of the
//! records is a valid state.

use super::write::write_data;
use alloc::collections::BTreeMap;
use bytes::{Bytes, BytesMut};
use holdfast_types::{BlockIndex, BlockRange, DISCARD_BITS_PER_BLOCK, RecordBody};

/// Returns the record that sets or clears the discard bits of `range`, or `None` if no bit would change. `blocks` holds
/// the current content of these bits.
pub(super) fn set_bits(
    range: BlockRange,
    value: bool,
    blocks: &BTreeMap<BlockIndex, Bytes>,
) -> Option<RecordBody> {
    let bits = range.discard_bits();
    let mut data = BytesMut::with_capacity(bits.bytes());
    blocks.range(bits.start..bits.end()).for_each(|(_, content)| data.extend_from_slice(content));
    let first = range.start.0 % DISCARD_BITS_PER_BLOCK;
    let mut has_changed = false;
    for bit in first..first + range.count {
        let byte = &mut data[bit as usize / 8];
        let mask = 1 << (bit % 8);
        if (*byte & mask != 0) != value {
            *byte ^= mask;
            has_changed = true;
        }
    }
    has_changed.then(|| write_data(bits, data.freeze()))
}
