//! Detects reads that a write has overtaken. A read's place may be reused while the read is in flight: writeback
//! overwrites the block, or its journal batch or disk extent is freed. The device may then return the old data, the
//! new data or a mixture, so the store discards the result and looks the block up again.
//!
//! The checksum cannot decide this, because other data may have the same checksum (docs/design/store.md#checksums).
//!
//! A caller must submit its read in the same step in which it looks up the place. Earlier writes are not detected.

use alloc::collections::BTreeMap;
use holdfast_types::DiskToken;

/// The reads in flight.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// The reads that no write has touched, by disk offset, each with the offset of its end.
    untouched: BTreeMap<(u64, DiskToken), u64>,
    /// Upper bound of the length of any read in `untouched`, in bytes.
    longest: u64,
}

impl Reads {
    pub(crate) fn read_submitted(&mut self, token: DiskToken, offset: u64, len: u64) {
        self.longest = if self.untouched.is_empty() { len } else { self.longest.max(len) };
        self.untouched.insert((offset, token), offset + len);
    }

    pub(crate) fn write_submitted(&mut self, offset: u64, len: u64) {
        if self.untouched.is_empty() {
            return;
        }
        let near = (offset.saturating_sub(self.longest), DiskToken(0))..(offset + len, DiskToken(0));
        self.untouched.extract_if(near, |_, end| *end > offset).for_each(drop);
    }

    /// Forgets a completed read. Returns true if a write to any of its bytes was submitted while it was in flight.
    pub(crate) fn finish(&mut self, token: DiskToken, offset: u64) -> bool {
        self.untouched.remove(&(offset, token)).is_none()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_write_that_overlaps_a_read_overtakes_it() {
        let writes =
            [(0, 10, false), (0, 11, true), (15, 1, true), (29, 5, true), (30, 5, false), (0, 50, true)];
        for (offset, len, overtakes) in writes {
            let mut reads = Reads::default();
            reads.read_submitted(DiskToken(1), 10, 20);
            reads.read_submitted(DiskToken(2), 60, 1);
            reads.write_submitted(offset, len);
            assert_eq!(reads.finish(DiskToken(1), 10), overtakes, "{len} bytes at {offset}");
            assert!(!reads.finish(DiskToken(2), 60));
        }
    }
}
