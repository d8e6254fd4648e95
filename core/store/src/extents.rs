//! The table of a copy's extents. It is the part of the store's memory that grows with the stored data.
//!
//! Adjacent extents form a group, which has a row only for each extent that exists. Each column of a group is as
//! wide as its largest value needs. The table therefore holds any value exactly, and a sparse copy stays small.

use crate::format::runs::{ExtentRuns, PageList};
use crate::format::tally::VersionTally;
use crate::segment::ExtentEntry;
use alloc::vec::Vec;
use holdfast_types::{EXTENT_BLOCKS, Lsn};

const GROUP_EXTENTS: u32 = u64::BITS;
const COLUMNS: usize = 6;
/// Number of bits needed to count the blocks of an extent.
const COUNT_BITS: u32 = EXTENT_BLOCKS.ilog2() + 1;

type Row = [u64; COLUMNS];

fn to_row(entry: ExtentEntry) -> Row {
    let ExtentEntry { page, slot, location, newest, applied, present, older, sequence, is_lost } = entry;
    debug_assert!(u32::from(older) <= EXTENT_BLOCKS);
    let counts = u64::from(present) << COUNT_BITS | u64::from(older);
    let state = counts << 2 | u64::from(is_lost) << 1 | u64::from(slot);
    [page.into(), location.map_or(0, |at| u64::from(at) + 1), state, newest.0, applied.0, sequence]
}

fn from_row([page, location, state, newest, applied, sequence]: Row) -> ExtentEntry {
    let counts = state >> 2;
    ExtentEntry {
        page: page as u32,
        slot: state & 1 != 0,
        location: location.checked_sub(1).map(|at| at as u32),
        newest: Lsn(newest),
        applied: Lsn(applied),
        present: (counts >> COUNT_BITS) as u32,
        older: (counts % (1 << COUNT_BITS)) as u16,
        sequence,
        is_lost: state & 2 != 0,
    }
}

/// The entries of [`GROUP_EXTENTS`] adjacent extents.
#[derive(Debug, Default)]
struct Group {
    first: u32,
    /// A bit for each extent that has a row.
    members: u64,
    /// The width of each column in bytes.
    widths: [u8; COLUMNS],
    /// The rows in the order of their extents.
    rows: Vec<u8>,
}

impl Group {
    fn has(&self, extent: u32) -> bool {
        self.members & self.bit(extent) != 0
    }
    fn bit(&self, extent: u32) -> u64 {
        1 << (extent - self.first)
    }
    fn extents(&self) -> impl Iterator<Item = u32> {
        let mut left = self.members;
        core::iter::from_fn(move || {
            let lowest = left.trailing_zeros();
            left &= left.checked_sub(1)?;
            Some(self.first + lowest)
        })
    }
    fn row_bytes(&self) -> usize {
        let mut bytes = 0;
        for width in &self.widths {
            bytes += usize::from(*width);
        }
        bytes
    }
    fn offset(&self, extent: u32) -> usize {
        (self.members & (self.bit(extent) - 1)).count_ones() as usize * self.row_bytes()
    }

    /// Decodes a row. The tests' build does not inline the adapters of arrays, so this uses plain loops.
    fn read(&self, extent: u32) -> Row {
        let mut row: Row = [0; COLUMNS];
        let mut at = self.offset(extent);
        for (value, width) in row.iter_mut().zip(&self.widths) {
            let end = at + usize::from(*width);
            for byte in self.rows[at..end].iter().rev() {
                *value = *value << 8 | u64::from(*byte);
            }
            at = end;
        }
        row
    }

    fn write(&mut self, extent: u32, row: Row) {
        let needed = row.map(|value| (u64::BITS - value.leading_zeros()).div_ceil(8) as u8);
        let widths = core::array::from_fn(|i| self.widths[i].max(needed[i]));
        if widths != self.widths {
            let old = core::mem::replace(self, Group { first: self.first, widths, ..Group::default() });
            self.rows.reserve_exact(old.members.count_ones() as usize * self.row_bytes());
            old.extents().for_each(|extent| self.write(extent, old.read(extent)));
        }
        let mut at = self.offset(extent);
        let len = self.row_bytes();
        if !self.has(extent) {
            self.members |= self.bit(extent);
            self.rows.reserve_exact(len);
            self.rows.splice(at..at, core::iter::repeat_n(0, len));
        }
        for (value, width) in row.into_iter().zip(widths.map(usize::from)) {
            self.rows[at..at + width].copy_from_slice(&value.to_le_bytes()[..width]);
            at += width;
        }
    }

    fn remove(&mut self, extent: u32) {
        let at = self.offset(extent);
        self.rows.drain(at..at + self.row_bytes());
        self.rows.shrink_to_fit();
        self.members &= !self.bit(extent);
    }
}

/// The entries of a copy's extents, by their index in the segment.
#[derive(Debug, Default)]
pub(crate) struct ExtentTable {
    /// The groups that have rows, in ascending order.
    groups: Vec<Group>,
    pub tally: VersionTally,
}

impl ExtentTable {
    /// Returns the position that the extent's group has, or would have.
    fn position(&self, extent: u32) -> Result<usize, usize> {
        self.groups.binary_search_by_key(&(extent / GROUP_EXTENTS), |group| group.first / GROUP_EXTENTS)
    }

    pub(crate) fn len(&self) -> u64 {
        self.groups.iter().map(|group| u64::from(group.members.count_ones())).sum()
    }
    pub(crate) fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }
    pub(crate) fn contains(&self, extent: u32) -> bool {
        self.position(extent).is_ok_and(|at| self.groups[at].has(extent))
    }
    pub(crate) fn get(&self, extent: u32) -> Option<ExtentEntry> {
        let group = &self.groups[self.position(extent).ok()?];
        group.has(extent).then(|| from_row(group.read(extent)))
    }

    /// Returns the entries from extent `first` onwards, in ascending order.
    pub(crate) fn iter_from(&self, first: u32) -> impl Iterator<Item = (u32, ExtentEntry)> {
        let (Ok(at) | Err(at)) = self.position(first);
        self.groups[at..].iter().flat_map(move |group| {
            let extents = group.extents().filter(move |extent| *extent >= first);
            extents.map(|extent| (extent, from_row(group.read(extent))))
        })
    }
    pub(crate) fn iter(&self) -> impl Iterator<Item = (u32, ExtentEntry)> {
        self.iter_from(0)
    }
    pub(crate) fn values(&self) -> impl Iterator<Item = ExtentEntry> {
        self.iter().map(|(_, entry)| entry)
    }

    /// Counts the entries that have a location. This reads only that column, because tests recount after each step.
    #[cfg(any(test, feature = "testing"))]
    pub(crate) fn count_located(&self) -> u64 {
        let count = |group: &Group| {
            let [start, width, ..] = group.widths.map(usize::from);
            let rows = group.rows.chunks_exact(group.row_bytes().max(1));
            rows.filter(|row| row[start..start + width].iter().any(|byte| *byte != 0)).count() as u64
        };
        self.groups.iter().map(count).sum()
    }

    /// Returns the extents that have an entry.
    pub(crate) fn runs(&self) -> ExtentRuns {
        ExtentRuns::new(self.groups.iter().flat_map(|group| {
            let mut end = 0;
            core::iter::from_fn(move || {
                let start = end + group.members.checked_shr(end)?.trailing_zeros();
                end = start + group.members.checked_shr(start)?.trailing_ones();
                Some(group.first + start..group.first + end)
            })
        }))
    }
    /// Returns the pages of all entries, for a state entry.
    pub(crate) fn list(&self) -> PageList {
        let mut list = PageList::new(self.runs(), self.values().map(|entry| entry.sequence));
        // The list supersedes all earlier tallies, even if the newest page that they count has been erased.
        list.newest = list.newest.max(self.tally.until);
        list
    }
    /// Returns those of the `wanted` extents that have no entry.
    pub(crate) fn missing(&self, wanted: &ExtentRuns) -> impl Iterator<Item = u32> {
        // Most copies have exactly the wanted extents. One comparison then saves a lookup for each extent.
        let differs = self.runs() != *wanted;
        wanted.ranges().filter(move |_| differs).flatten().filter(|extent| !self.contains(*extent))
    }

    /// Sets an entry and returns the previous one.
    pub(crate) fn insert(&mut self, extent: u32, entry: ExtentEntry) -> Option<ExtentEntry> {
        let old = self.get(extent);
        let at = self.position(extent).unwrap_or_else(|at| {
            self.groups.reserve_exact(1);
            self.groups.insert(at, Group { first: extent - extent % GROUP_EXTENTS, ..Group::default() });
            at
        });
        self.groups[at].write(extent, to_row(entry));
        self.tally.update(extent, old, Some(entry));
        old
    }

    pub(crate) fn remove(&mut self, extent: u32) -> Option<ExtentEntry> {
        let old = self.get(extent)?;
        let at = self.position(extent).ok()?;
        self.groups[at].remove(extent);
        self.tally.update(extent, Some(old), None);
        if self.groups[at].members == 0 {
            self.groups.remove(at);
        }
        Some(old)
    }

    pub(crate) fn retain(&mut self, mut keeps: impl FnMut(&u32, &ExtentEntry) -> bool) {
        let removed: Vec<_> = self.iter().filter(|(extent, entry)| !keeps(extent, entry)).collect();
        for (extent, _) in removed {
            self.remove(extent);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::Rng;
    use alloc::collections::BTreeMap;
    use holdfast_types::SEGMENT_EXTENTS;

    /// Makes the same random insertions and removals in the table and in a `BTreeMap`, and compares them after each step.
    /// The extent numbers lie below `span`, so the tables range from dense to very sparse.
    #[test]
    fn the_table_behaves_like_a_map_for_values_of_any_size() {
        let mut rng = Rng(1);
        for span in [1, 3, 70, 300, 1 << 23].repeat(8) {
            let mut table = ExtentTable::default();
            let mut map = BTreeMap::new();
            for step in 0..256 {
                // The numbers have random widths, and the possible width grows with each step.
                let [a, b, c, d, e] = [(); 5].map(|()| rng.draw() >> rng.below(64).max(63 - step / 4));
                let entry = ExtentEntry {
                    page: a as u32,
                    slot: rng.one_in(2),
                    location: rng.one_in(2).then_some(b as u32),
                    newest: Lsn(c),
                    applied: Lsn(d),
                    present: rng.below(257) as u32,
                    older: rng.below(257) as u16,
                    sequence: e,
                    is_lost: rng.one_in(2),
                };
                // `extent` is changed, and `other` is looked up.
                let [extent, other] = [(); 2].map(|()| rng.below(span) as u32);

                match rng.one_in(3) {
                    true => assert_eq!(table.remove(extent), map.remove(&extent)),
                    false => assert_eq!(table.insert(extent, entry), map.insert(extent, entry)),
                }

                assert!(table.runs().ranges().flatten().eq(map.keys().copied()));
                assert_eq!(table.count_located(), map.values().filter_map(|e| e.location).count() as u64);
                assert!(table.iter_from(other).eq(map.range(other..).map(|(i, entry)| (*i, *entry))));
                assert_eq!(
                    (table.contains(other), table.is_empty()),
                    (map.contains_key(&other), map.is_empty())
                );
            }
        }
    }

    #[test]
    fn an_extent_takes_28_bytes_on_an_old_disk_and_75_if_it_has_no_neighbours() {
        // The disk has 16 TB, and has taken a million writes a second for eight years.
        let last = 15_000_000;
        let writes = (1 << 48) - 1;
        let entry =
            ExtentEntry { present: EXTENT_BLOCKS, ..from_row([last, last, 0, writes, writes, writes]) };
        for (step, most) in [(1, 28), (8, 33), (64, 75), (1024, 75)] {
            let mut table = ExtentTable::default();
            for extent in (0..SEGMENT_EXTENTS).step_by(step) {
                table.insert(extent, entry);
            }
            let rows: usize = table.groups.iter().map(|group| group.rows.capacity()).sum();
            let bytes = rows + table.groups.capacity() * size_of::<Group>();
            assert!(bytes <= most * table.iter().count(), "{bytes} bytes with step {step}");
        }
    }
}
