//! Reads any range of a backup's disks, for a client that uses them as block devices.

use std::collections::VecDeque;
use std::ops::Range;

use holdfast_backup_core::{Error, ErrorKind, PART_BYTES, ranges};

use crate::layout::GROUP_PARTS;
use crate::read::Entries;
use crate::reader::{Piece, Reader, Stored};

/// Number of parts, and of folders, that stay in memory. A file system reads its metadata in many small steps.
const KEPT: usize = 32;

/// A reader with a cache. Disks are counted from zero.
pub struct RandomAccess<'a> {
    reader: &'a Reader<'a>,
    /// The folders of the disks. Each has an entry for every group, so it must not be fetched for each group.
    disks: Recent<Entries>,
    groups: Recent<Vec<(Range<u64>, Stored)>>,
    parts: Recent<Piece>,
}

impl<'a> RandomAccess<'a> {
    pub fn new(reader: &'a Reader<'a>) -> Self {
        Self {
            reader,
            disks: Recent(VecDeque::new()),
            groups: Recent(VecDeque::new()),
            parts: Recent(VecDeque::new()),
        }
    }

    /// Returns the bytes of a range. Fails if any of them is lost.
    pub fn read(&mut self, disk: usize, range: Range<u64>) -> Result<Vec<u8>, Error> {
        self.reader.disk(disk)?.check_present(range.clone())?;

        let mut data = Vec::new();
        let mut at = range.start;
        while at < range.end {
            let (part, stored) = self.parts_from(disk, at)?[0].clone();
            let start = part.start;
            let end = part.end.min(range.end);
            let piece = self.parts.get((disk, start), || self.reader.piece(part, &stored))?;
            if let Some(lost) = piece.lost.iter().find(|lost| lost.start < end && at < lost.end) {
                let name = &self.reader.disk(disk)?.name;
                return Err(Error::damaged(format!("offset {} of disk {name} cannot be read", lost.start)));
            }
            match &piece.data {
                Some(all) => data.extend_from_slice(&all[(at - start) as usize..(end - start) as usize]),
                None => data.resize((end - range.start) as usize, 0),
            }
            at = end;
        }
        Ok(data)
    }

    /// Returns whether `offset` is in a hole, and an offset up to which the answer is the same. Lost data is never a hole.
    pub fn hole_at(&mut self, disk: usize, offset: u64) -> Result<(bool, u64), Error> {
        let missing = ranges::within(&self.reader.disk(disk)?.missing, offset..u64::MAX).next();
        let known_until = match missing {
            Some(range) if range.start == offset => return Ok((false, range.end)),
            Some(range) => range.start,
            None => u64::MAX,
        };

        let parts = self.parts_from(disk, offset)?;
        let is_hole = parts[0].1 == Stored::Hole;
        let alike = parts.iter().take_while(|(_, stored)| (*stored == Stored::Hole) == is_hole).count();
        Ok((is_hole, parts[alike - 1].0.end.min(known_until)))
    }

    /// Returns the part that has `offset`, and the rest of its group.
    fn parts_from(&mut self, disk: usize, offset: u64) -> Result<&[(Range<u64>, Stored)], Error> {
        let reader = self.reader;
        let part = offset / PART_BYTES;
        let size = reader.disk(disk)?.size;
        let group = part / GROUP_PARTS;
        if offset >= size {
            return Err(Error::new(ErrorKind::Invalid, format!("offset {offset} is beyond the disk's end")));
        }

        let groups = self.disks.get((disk, 0), || reader.groups(disk))?;
        let parts = self.groups.get((disk, group), || reader.group(groups, size, group))?;
        Ok(&parts[(part % GROUP_PARTS) as usize..])
    }
}

/// Values by disk and position, with the most recently used first.
struct Recent<T>(VecDeque<((usize, u64), T)>);

impl<T> Recent<T> {
    fn get(&mut self, key: (usize, u64), load: impl FnOnce() -> Result<T, Error>) -> Result<&T, Error> {
        let kept = self.0.iter().position(|(its, _)| *its == key).and_then(|at| self.0.remove(at));
        self.0.push_front((key, kept.map_or_else(load, |(_, value)| Ok(value))?));
        self.0.truncate(KEPT);
        Ok(&self.0[0].1)
    }
}
