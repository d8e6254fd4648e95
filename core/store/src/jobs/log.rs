//! Reading log records back, either for a lagging copy or to copy them forward in the journal.

use super::JobKind;
use crate::api::StoreOutput;
use crate::device::{Flow, Purpose};
use crate::disk::Disk;
use crate::format::journal::is_intact;
use crate::segment::LogEntry;
use alloc::{vec, vec::Vec};
use bytes::Bytes;
use holdfast_checksum::block_checksum;
use holdfast_types::{DiskFault, DiskOrderKind, LOST_BLOCK, Lsn, OrderToken, Record, RecordBody, SegmentKey};

/// Maximum number of records per log read. A message holds a limited number of records. The byte limit does
/// not ensure this, because records without data do not count against it.
const MAX_RECORDS_PER_READ: usize = 1024;

impl Disk {
    /// Starts reading the log records after LSN `after`, up to about `max_bytes` of data.
    pub(crate) fn read_log(
        &mut self,
        key: SegmentKey,
        token: OrderToken,
        after: Lsn,
        max_bytes: usize,
        out: &mut Vec<StoreOutput>,
    ) {
        let copy = self.segments.get(&key).filter(|s| s.entry(after.next()).is_some());
        let records = portion(copy.into_iter().flat_map(|s| s.entries_from(after.next())), max_bytes);
        let Some(id) = self.new_job(key, Some(token), JobKind::Log { records }) else { return };
        self.submit_record_reads(id, out);
        self.job_step(id, out);
    }

    /// Returns the leading records of `entries`, about as many as fit into a journal batch. The batches of a shared disk
    /// are small, unless requests wait for the room that the copy frees.
    pub(crate) fn copy_portion<'a>(&self, entries: impl Iterator<Item = &'a LogEntry>) -> Vec<Record> {
        let is_urgent = self.writeback_is_behind() || self.space.is_wanted();
        let limit = self.device.batch_limit().filter(|_| !is_urgent).unwrap_or(u64::MAX);
        portion(entries, limit.min(self.journal.max_batch()) as usize)
    }

    /// Starts writing records again at the head of the journal, after reading the data that is no longer in memory.
    /// These are uncommitted records, or records that pin blocks outside the journal (`shadow.rs`).
    pub(crate) fn start_copy(&mut self, key: SegmentKey, records: Vec<Record>, out: &mut Vec<StoreOutput>) {
        if records.is_empty() {
            return;
        }
        let Some(id) = self.new_job(key, None, JobKind::Copy { records }) else { return };
        self.submit_record_reads(id, out);
        self.job_step(id, out);
    }

    pub(crate) fn submit_record_reads(&mut self, id: u64, out: &mut Vec<StoreOutput>) {
        let Some(job) = self.jobs.running.get(&id) else { return };
        let (JobKind::Log { records } | JobKind::Copy { records }) = &job.kind else { return };
        let missing: Vec<usize> = (0..records.len()).filter(|i| needs_data_read(&records[*i])).collect();
        for index in missing {
            self.submit_record_read(id, index, out);
        }
    }

    /// Submits the data read for one of a job's records. If the record has left the log, truncates the job's
    /// list before it.
    pub(crate) fn submit_record_read(&mut self, id: u64, index: usize, out: &mut Vec<StoreOutput>) {
        let Some(job) = self.jobs.get_mut(&id) else { return };
        let (JobKind::Log { records } | JobKind::Copy { records }) = &mut job.kind else { return };
        let Some(record) = records.get(index) else { return };
        let segment = self.segments.get(&job.key).filter(|s| s.life == job.life);
        let entry = segment.and_then(|s| s.entry(record.position.lsn));
        let place = entry.filter(|e| e.record.position == record.position).and_then(|e| e.place);
        let (Some(place), Some(range)) = (place, record.range()) else {
            records.truncate(index);
            return;
        };
        let read = job.next_read;
        job.next_read += 1;
        job.waiting += 1;
        job.reads.insert(read, vec![index]);
        let kind = DiskOrderKind::Read { offset: place.data, len: range.bytes() };
        let purpose = Purpose::Blocks { job: id, read };

        // Many copies can move records at once. As part of writeback, they take their turns together.
        match job.kind {
            JobKind::Copy { .. } => self.device.submit_piece(Flow::Writeback, kind, purpose, out),
            _ => self.device.submit(kind, purpose, out),
        }
    }

    pub(crate) fn record_read(&mut self, id: u64, index: usize, result: Result<Bytes, DiskFault>) {
        let Some(job) = self.jobs.get_mut(&id) else { return };
        let is_copy = matches!(job.kind, JobKind::Copy { .. });
        let (JobKind::Log { records } | JobKind::Copy { records }) = &mut job.kind else { return };
        let Some(Record { body: RecordBody::Write(w), .. }) = records.get_mut(index) else { return };
        let data = result.unwrap_or_default();
        if is_intact(w, &data) {
            w.data = data;
        } else if is_copy {
            // The record must move even if its data is damaged. Its blocks stay damaged until another copy repairs them.
            let found = data.chunks_exact(LOST_BLOCK.len()).map(Some).chain(core::iter::repeat(None));
            let blocks = w.checksums.iter().zip(found).map(|(checksum, block)| {
                block.filter(|block| block_checksum(block) == *checksum).unwrap_or(&LOST_BLOCK)
            });
            w.data = Vec::from_iter(blocks).concat().into();
        } else {
            // End the list before this record. Its data is damaged, so the log can no longer supply it.
            records.truncate(index);
        }
    }
}

/// Returns the leading records of `entries`: at least one, and up to about `max_bytes` of data.
fn portion<'a>(entries: impl Iterator<Item = &'a LogEntry>, max_bytes: usize) -> Vec<Record> {
    let mut records = Vec::new();
    let mut bytes = 0;
    for LogEntry { record, .. } in entries.take(MAX_RECORDS_PER_READ) {
        bytes += if let RecordBody::Write(w) = &record.body { w.range.bytes() } else { 0 };
        if !records.is_empty() && bytes > max_bytes {
            break;
        }
        records.push(record.clone());
    }
    records
}

/// Returns true if a write's data must be read from the disk.
pub(crate) fn needs_data_read(record: &Record) -> bool {
    matches!(&record.body, RecordBody::Write(w) if w.data.is_empty() && w.range.count > 0)
}
