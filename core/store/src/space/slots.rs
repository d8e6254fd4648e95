//! Allocation bitmaps for the disk's extents and pages. They are rebuilt from the pages when the disk is
//! opened, so a crash cannot leak space.

use alloc::{vec, vec::Vec};

/// A bitmap allocator of slots numbered from 0.
#[derive(Debug)]
pub(crate) struct Slots {
    /// The bitmap. A set bit marks an allocated slot.
    words: Vec<u64>,
    /// A bit for each of `words`, set once a search has found that word full. Searches skip these words.
    full: Vec<u64>,
    total: u32,
    free: u32,
    /// Index in `full` at which to search for a free slot. All earlier words are full.
    from: usize,
}

impl Slots {
    pub(crate) fn new(total: u32) -> Self {
        let mut words = vec![0; total.div_ceil(64) as usize];
        if let (Some(last), rest @ 1..) = (words.last_mut(), total % 64) {
            *last = u64::MAX << rest;
        }
        Self { full: vec![0; words.len().div_ceil(64)], words, total, free: total, from: 0 }
    }
    pub(crate) fn total(&self) -> u32 {
        self.total
    }
    pub(crate) fn free(&self) -> u32 {
        self.free
    }
    pub(crate) fn is_free(&self, slot: u32) -> bool {
        slot < self.total && self.words[slot as usize / 64] >> (slot % 64) & 1 == 0
    }
    /// Takes the lowest free slot.
    pub(crate) fn take(&mut self) -> Option<u32> {
        loop {
            self.from += self.full[self.from..].iter().position(|full| *full != u64::MAX)?;
            let word = self.from * 64 + self.full[self.from].trailing_ones() as usize;
            let bit = self.words.get(word)?.trailing_ones();
            if bit < 64 {
                self.words[word] |= 1 << bit;
                self.free -= 1;
                return Some(word as u32 * 64 + bit);
            }
            self.full[self.from] |= 1 << (word % 64);
        }
    }
    /// Allocates `slot`. Returns false if it is already allocated or out of range.
    pub(crate) fn take_this(&mut self, slot: u32) -> bool {
        let word = slot as usize / 64;
        let bit = 1u64 << (slot % 64);
        if !self.is_free(slot) {
            return false;
        }
        self.words[word] |= bit;
        self.free -= 1;
        true
    }
    pub(crate) fn release(&mut self, slot: u32) {
        let word = slot as usize / 64;
        let bit = 1u64 << (slot % 64);
        assert!(self.words[word] & bit != 0, "a slot is freed once");
        self.words[word] &= !bit;
        self.free += 1;
        self.full[word / 64] &= !(1 << (word % 64));
        self.from = self.from.min(word / 64);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lowest_free_slot_is_taken_until_none_is_left() {
        for total in [70, 4096, 10_000] {
            let mut s = Slots::new(total);
            assert!(s.take_this(1) && !s.take_this(1) && !s.take_this(total));
            let taken: Vec<u32> = core::iter::from_fn(|| s.take()).collect();
            assert_eq!(taken, (0..total).filter(|i| *i != 1).collect::<Vec<_>>());
            assert_eq!(s.free(), 0);
            s.release(total - 5);
            s.release(3);
            assert_eq!((s.take(), s.take(), s.take()), (Some(3), Some(total - 5), None));
        }
    }
}
