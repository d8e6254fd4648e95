//! Reading log records back, either for a lagging copy or to copy them forward in the journal.

use super::JobKind;
use crate::api::StoreOutput;
use crate::device::Purpose;
use crate::disk::Disk;
use crate::format::journal::is_intact;
use alloc::{vec, vec::Vec};
use bytes::Bytes;
use holdfast_types::{DiskFault, DiskOrderKind, Lsn, OrderToken, Record, RecordBody, SegmentKey};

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
        let records = self.collect_records(key, after, max_bytes);
        let Some(id) = self.new_job(key, Some(token), JobKind::Log { records }) else { return };
        self.submit_record_reads(id, out);
        self.job_step(id, out);
    }

    /// Starts reading records in order to rewrite them at the head of the journal. These are uncommitted
    /// records whose data is no longer in memory, or records that pin blocks outside the journal
    /// (`shadow.rs`).
    pub(crate) fn start_copy(&mut self, key: SegmentKey, first: Lsn, out: &mut Vec<StoreOutput>) {
        let records = self.collect_records(key, Lsn(first.0 - 1), self.journal.max_batch() as usize);
        let Some(id) = self.new_job(key, None, JobKind::Copy { first, records }) else {
            return;
        };
        self.submit_record_reads(id, out);
        self.job_step(id, out);
    }

    pub(crate) fn collect_records(&self, key: SegmentKey, after: Lsn, max_bytes: usize) -> Vec<Record> {
        let mut records = Vec::new();
        let Some(s) = self.segments.get(&key) else { return records };
        let (mut at, mut bytes) = (after.next(), 0);
        while let Some(entry) = s.entry(at) {
            let size = match &entry.record.body {
                RecordBody::Write(w) => w.range.bytes(),
                _ => 0,
            };
            if records.len() == MAX_RECORDS_PER_READ || !records.is_empty() && bytes + size > max_bytes {
                break;
            }
            bytes += size;
            records.push(entry.record.clone());
            at = at.next();
        }
        records
    }

    pub(crate) fn submit_record_reads(&mut self, id: u64, out: &mut Vec<StoreOutput>) {
        let Some(job) = self.jobs.running.get(&id) else { return };
        let (JobKind::Log { records } | JobKind::Copy { records, .. }) = &job.kind else { return };
        let missing: Vec<usize> = (0..records.len()).filter(|i| needs_data_read(&records[*i])).collect();
        for index in missing {
            self.submit_record_read(id, index, out);
        }
    }

    /// Submits the data read for one of a job's records. If the record has left the log, truncates the job's
    /// list before it.
    pub(crate) fn submit_record_read(&mut self, id: u64, index: usize, out: &mut Vec<StoreOutput>) {
        let Some(job) = self.jobs.get_mut(&id) else { return };
        let (JobKind::Log { records } | JobKind::Copy { records, .. }) = &mut job.kind else { return };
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
        self.device.submit(kind, Purpose::Blocks { job: id, read }, out);
    }

    pub(crate) fn record_read(&mut self, id: u64, index: usize, result: Result<Bytes, DiskFault>) {
        let Some(job) = self.jobs.get_mut(&id) else { return };
        let (JobKind::Log { records } | JobKind::Copy { records, .. }) = &mut job.kind else { return };
        let Some(Record { body: RecordBody::Write(w), .. }) = records.get_mut(index) else { return };
        let data = result.unwrap_or_default();
        if is_intact(w, &data) {
            w.data = data;
        } else {
            // End the list before this record. Its data is damaged, so the log can no longer supply it.
            records.truncate(index);
        }
    }
}

/// Returns true if a write's data must be read from the disk.
pub(crate) fn needs_data_read(record: &Record) -> bool {
    matches!(&record.body, RecordBody::Write(w) if w.data.is_empty() && w.range.count > 0)
}
