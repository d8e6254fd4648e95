//! The owner's in-memory log: the index of the whole log, plus the recent records that a copy may still need.

use crate::index::LogIndex;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use holdfast_types::{BlockRange, LogPosition, Lsn, Record, RecordBody, Time};

/// Memory overhead of a record in bytes, in addition to its data.
const RECORD_OVERHEAD: usize = 256;
/// Maximum size of a write whose commit the copies may learn late.
const SMALL_WRITE_BYTES: usize = 16 << 10;

#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) record: Record,
    pub(crate) appended: Time,
}

#[derive(Debug, Default)]
pub(crate) struct Log {
    index: LogIndex,
    entries: VecDeque<Entry>,
    bytes: usize,
    /// The LSN up to which records are committed on the local copy, and stay in memory only for lagging
    /// copies. `settled_bytes` is the size of these records.
    settled: Lsn,
    settled_bytes: usize,
    /// The LSN after which all records are small writes.
    small_after: Lsn,
}

pub(super) fn size(record: &Record) -> usize {
    record.data_bytes() + RECORD_OVERHEAD
}

impl Log {
    pub(crate) fn new(index: LogIndex) -> Self {
        let settled = index.last().lsn;
        Self { index, entries: VecDeque::new(), bytes: 0, settled, settled_bytes: 0, small_after: settled }
    }
    pub(crate) fn index(&self) -> &LogIndex {
        &self.index
    }
    pub(crate) fn last(&self) -> LogPosition {
        self.index.last()
    }
    /// Returns the first LSN in memory, or the LSN after the end of the log if no record is in memory.
    pub(crate) fn first_kept(&self) -> Lsn {
        Lsn(self.last().lsn.0 + 1 - self.entries.len() as u64)
    }
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
    /// Returns the bytes retained only for lagging copies.
    pub(crate) fn settled_bytes(&self) -> usize {
        self.settled_bytes
    }
    pub(crate) fn has_only_small_writes_after(&self, lsn: Lsn) -> bool {
        lsn >= self.small_after
    }
    pub(crate) fn push(&mut self, now: Time, record: Record) {
        self.index.push(record.position);
        self.bytes += size(&record);
        if !matches!(&record.body, RecordBody::Write(w) if w.data.len() <= SMALL_WRITE_BYTES) {
            self.small_after = record.position.lsn;
        }
        self.entries.push_back(Entry { record, appended: now });
    }
    pub(crate) fn get(&self, lsn: Lsn) -> Option<&Entry> {
        let at = lsn.0.checked_sub(self.first_kept().0)?;
        self.entries.get(at as usize)
    }
    fn after(&self, lsn: Lsn) -> impl Iterator<Item = &Entry> {
        let skip = (lsn.0 + 1).saturating_sub(self.first_kept().0);
        self.entries.range((skip as usize).min(self.entries.len())..)
    }
    /// Returns the records that start at `from`: at least one, and up to about `max_bytes`.
    pub(crate) fn batch(&self, from: Lsn, max_bytes: usize, max_records: usize) -> Vec<Record> {
        assert!(from >= self.first_kept() && from.0 > 0);
        let mut bytes = 0;
        let mut records = Vec::new();
        for entry in self.after(Lsn(from.0 - 1)) {
            if !records.is_empty()
                && (bytes + entry.record.data_bytes() > max_bytes || records.len() == max_records)
            {
                break;
            }
            bytes += entry.record.data_bytes();
            records.push(entry.record.clone());
        }
        records
    }
    /// Returns the size of the in-memory records after `lsn`.
    pub(crate) fn bytes_after(&self, lsn: Lsn) -> usize {
        self.after(lsn).map(|e| size(&e.record)).sum()
    }
    /// Returns true if a record after `lsn` changes a block in `range`.
    pub(crate) fn touches(&self, lsn: Lsn, range: BlockRange) -> bool {
        self.after(lsn).any(|e| e.record.range().is_some_and(|r| r.overlaps(range)))
    }
    /// Frees the records up to `needed`, which every copy already has. Records from there up to `allowed` are
    /// kept for lagging copies, but the oldest are freed while they occupy more than `max_bytes`.
    pub(crate) fn release(&mut self, needed: Lsn, allowed: Lsn, max_bytes: usize) {
        while self.settled < allowed {
            self.settled = self.settled.next();
            self.settled_bytes += self.get(self.settled).map_or(0, |e| size(&e.record));
        }
        while let Some(entry) = self.entries.front() {
            let lsn = entry.record.position.lsn;
            if lsn > self.settled || lsn > needed && self.settled_bytes <= max_bytes {
                break;
            }
            let bytes = size(&entry.record);
            self.bytes -= bytes;
            self.settled_bytes -= bytes;
            self.entries.pop_front();
        }
    }
    pub(crate) fn fold(&mut self, committed: Lsn) {
        self.index.fold(committed);
    }
}
