//! Keeps the directory of a sparse extent in memory. An unused entry takes two bits, because a snapshot of a large disk
//! has millions of entries and uses few of them.

use alloc::vec::Vec;

const GROUP_ENTRIES: u64 = u64::BITS as u64;

/// The tables of an extent, in the order of the ranges that they cover. Only its header can interpret an entry.
#[derive(Debug, Default)]
pub struct Directory {
    length: u64,
    groups: Vec<Group>,
    used: Vec<u32>,
}

/// Consecutive entries of a directory.
#[derive(Debug)]
struct Group {
    /// A bit for each entry, which is set if the entry is used.
    bits: u64,
    /// The number of used entries before this group.
    earlier: usize,
}

impl Directory {
    /// Appends an entry, which is zero if it is unused.
    pub(super) fn push(&mut self, entry: u32) {
        let bit = self.length % GROUP_ENTRIES;
        self.length += 1;
        if bit == 0 {
            self.groups.push(Group { bits: 0, earlier: self.used.len() });
        }
        if entry != 0
            && let Some(group) = self.groups.last_mut()
        {
            group.bits |= 1 << bit;
            self.used.push(entry);
        }
    }

    /// Frees the room that was reserved for further entries.
    pub fn shrink(&mut self) {
        self.groups.shrink_to_fit();
        self.used.shrink_to_fit();
    }

    /// Returns an entry, or `None` if it is unused.
    pub fn get(&self, index: u64) -> Option<u32> {
        let group = self.groups.get((index / GROUP_ENTRIES) as usize)?;
        let bit = 1 << (index % GROUP_ENTRIES);
        let rank = (group.bits & (bit - 1)).count_ones() as usize;
        (group.bits & bit != 0).then(|| self.used[group.earlier + rank])
    }

    pub(super) fn used(&self) -> &[u32] {
        &self.used
    }

    pub fn memory_bytes(&self) -> u64 {
        (size_of_val(&self.groups[..]) + size_of_val(&self.used[..])) as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_returns_what_was_added() {
        let entry = |index: u32| (index < 300 && index % 7 < 3 && index / 64 != 2).then_some(index + 1);
        let mut directory = Directory::default();
        (0..300).for_each(|index| directory.push(entry(index).unwrap_or(0)));
        for index in 0..400 {
            assert_eq!(directory.get(index.into()), entry(index), "{index}");
        }
    }
}
