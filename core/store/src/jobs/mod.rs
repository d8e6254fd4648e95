//! The read path. Each request becomes a job, which loads the extent's page and then *resolves* each block:
//! it looks up whether the block is absent, in memory or on disk.
//!
//! A read that a write has overtaken is discarded, and its blocks are resolved again (`overtaken.rs`). A block
//! that fails its checksum is also resolved again, because a later write may have replaced it. If its LSN and
//! location are unchanged, the block is bad.

mod image;
mod log;
pub(crate) mod slot;

pub(crate) use log::needs_data_read;

use crate::api::StoreOutput;
use crate::device::{Flow, Purpose};
use crate::disk::{Disk, bad_image_blocks, refuse};
use crate::layout::BLOCK;
use crate::segment::{ExtentEntry, Segment};
use crate::snapshots::SnapshotJob;
use crate::writeback::{Loaded, PageRead};
use alloc::{boxed::Box, collections::BTreeMap, collections::BTreeSet, vec, vec::Vec};
use bytes::Bytes;
use holdfast_checksum::block_checksum;
use holdfast_types::{
    BLOCK_BYTES, BlockIndex, BlockRange, DiskFault, DiskOrderKind, EXTENT_BLOCKS, ExtentIndex, ImageBlock,
    Lsn, OrderSource, OrderToken, Record, SEGMENT_EXTENTS, SegmentKey, StoreOutcome, StoreRefusal,
    VERSION_EXTENT,
};
use slot::{Slot, SlotState, Source, digests, image, pieces, runs, slots_above, view};

/// The operation that a job performs.
#[derive(Debug)]
pub(crate) enum JobKind {
    Read {
        range: BlockRange,
    },
    Status {
        range: BlockRange,
        present: BTreeMap<u32, [u64; EXTENT_BLOCKS as usize / 64]>,
    },
    Image {
        extent: ExtentIndex,
        since: Lsn,
    },
    Digest {
        extent: ExtentIndex,
    },
    Heal {
        block: ImageBlock,
        placed: bool,
    },
    Install {
        extents: Vec<u32>,
    },
    Log {
        records: Vec<Record>,
    },
    /// Records that are to be copied forward in the journal.
    Copy {
        records: Vec<Record>,
    },
    Snapshot(Box<SnapshotJob>),
}

impl JobKind {
    pub(crate) fn status(range: BlockRange) -> Self {
        JobKind::Status { range, present: BTreeMap::new() }
    }
    /// Returns true for an owner's read, status query or image, which an incomplete copy cannot serve.
    fn is_owner_read(&self) -> bool {
        matches!(self, JobKind::Read { .. } | JobKind::Status { .. } | JobKind::Image { .. })
    }
}

/// A store operation in progress, such as a read, that may have to wait for disk reads or writeback.
#[derive(Debug)]
pub(crate) struct Job {
    pub key: SegmentKey,
    pub life: u64,
    pub token: Option<OrderToken>,
    pub kind: JobKind,
    pub slots: Vec<Slot>,
    /// Number of disk reads, page loads and extent writebacks that the job is waiting for.
    pub waiting: u32,
    /// The slot indices, or the record index, that each outstanding disk read serves.
    pub reads: BTreeMap<u64, Vec<usize>>,
    pub next_read: u64,
    /// The commit position when `slots` was filled. Each block reflects this position or a later one.
    /// Retrying some blocks does not advance the position, because the other blocks are not read again.
    pub at: Lsn,
}

impl Job {
    /// Returns true if this image or digest job serves a resync. Checks and repairs differ in that their requests come
    /// from the replica of a complete copy.
    fn is_for_resync(&self, copy: Option<&Segment>) -> bool {
        self.token.is_some_and(|token| matches!(token.source, OrderSource::Owner(_)))
            || copy.is_some_and(|copy| copy.incomplete_since.is_some())
    }
}

/// The jobs in progress on a disk.
#[derive(Debug, Default)]
pub(crate) struct Jobs {
    running: BTreeMap<u64, Job>,
    next_id: u64,
    /// Jobs that wait for an extent's page.
    page_waiters: BTreeMap<(SegmentKey, u32), Vec<u64>>,
}

impl Jobs {
    fn is_scrub_waiting(&self, key: SegmentKey, extent: ExtentIndex) -> bool {
        let waiters = self.page_waiters.get(&(key, extent.0)).into_iter().flatten();
        waiters.filter_map(|id| self.running.get(id)).any(|job| matches!(job.kind, JobKind::Digest { .. }))
    }
    pub(crate) fn get_mut(&mut self, id: &u64) -> Option<&mut Job> {
        self.running.get_mut(id)
    }
    /// Returns a job to the running jobs, because it was removed but has to wait again.
    pub(crate) fn put_back(&mut self, id: u64, job: Job) {
        self.running.insert(id, job);
    }
    /// Returns true if a job reads records of the segment in order to copy them forward.
    pub(crate) fn reads_copies(&self, key: SegmentKey) -> bool {
        self.running.values().any(|job| job.key == key && matches!(job.kind, JobKind::Copy { .. }))
    }
    /// Abandons all jobs on a failed disk, and returns their requests.
    pub(crate) fn abandon(&mut self) -> Vec<(SegmentKey, OrderToken)> {
        core::mem::take(self).running.into_values().filter_map(|job| Some((job.key, job.token?))).collect()
    }
}

impl Disk {
    pub(crate) fn new_job(
        &mut self,
        key: SegmentKey,
        token: Option<OrderToken>,
        kind: JobKind,
    ) -> Option<u64> {
        let life = self.segments.get(&key)?.life;
        let id = self.jobs.next_id;
        self.jobs.next_id += 1;
        let job = Job {
            key,
            life,
            token,
            kind,
            slots: Vec::new(),
            waiting: 1,
            reads: BTreeMap::new(),
            next_read: 0,
            at: Lsn(0),
        };
        self.jobs.running.insert(id, job);
        Some(id)
    }

    /// Starts a read, status, image, digest or heal job.
    ///
    /// A status job only looks up which blocks are present. The other jobs keep the state of each block in a `Slot`. A
    /// heal job replaces a damaged block, and is rejected if the replacement fails its checksum.
    pub(crate) fn start_job(
        &mut self,
        key: SegmentKey,
        token: OrderToken,
        kind: JobKind,
        out: &mut Vec<StoreOutput>,
    ) {
        let range = match &kind {
            JobKind::Read { range } | JobKind::Status { range, .. } => *range,
            JobKind::Image { extent, .. } | JobKind::Digest { extent } => {
                BlockRange::new(extent.first_block(), EXTENT_BLOCKS)
            }
            JobKind::Heal { block, .. } => BlockRange::new(block.block, 1),
            JobKind::Install { .. } | JobKind::Log { .. } | JobKind::Copy { .. } | JobKind::Snapshot(_) => {
                return;
            }
        };
        assert!(range.in_segment(), "a range lies in its segment");

        if let JobKind::Heal { block, .. } = &kind
            && !bad_image_blocks(core::slice::from_ref(block)).is_empty()
        {
            let outcome = StoreOutcome::BadBlocks { blocks: vec![block.block] };
            return out.push(StoreOutput::Done { segment: key, token, outcome });
        }
        if kind.is_owner_read() && self.segments.get(&key).is_some_and(|s| s.incomplete_since.is_some()) {
            return refuse(key, token, StoreRefusal::Incomplete, out);
        }

        // If the extent has blocks in the overlay, a digest waits until they have been written back.
        let dirty_extent = match &kind {
            JobKind::Digest { extent } => {
                self.segments.get(&key).and_then(|s| s.overlay.extent(*extent)).map(|_| extent.0)
            }
            _ => None,
        };

        let slots = match &kind {
            JobKind::Read { range } => range.blocks().map(Slot::new).collect(),
            _ => Vec::new(),
        };

        let Some(id) = self.new_job(key, Some(token), kind) else { return };
        let Some(job) = self.jobs.get_mut(&id) else { return };
        job.slots = slots;

        if let Some(extent) = dirty_extent {
            return self.writeback.wait_for(key, extent, id);
        }
        match job.kind {
            JobKind::Digest { extent } => self.begin_digest(id, extent, out),
            _ => range.extents().for_each(|extent| self.resolve(id, extent, out)),
        }
        self.job_step(id, out);
    }

    /// Returns the extents whose digests cover all blocks and all pages of a copy. See [`Self::begin_digest`].
    pub(crate) fn extents_to_digest(&self, key: SegmentKey) -> Vec<ExtentIndex> {
        let Some(s) = self.segments.get(&key) else { return Vec::new() };
        let used = s.extents.iter().map(|(at, _)| at).chain(s.overlay.extents.keys().copied());
        let verifier =
            |at: u32| at.checked_sub(VERSION_EXTENT.0).map_or(at, |version| version % SEGMENT_EXTENTS);

        let mut extents: Vec<ExtentIndex> = used.map(verifier).map(ExtentIndex).collect();
        extents.sort_unstable();
        extents.dedup();
        extents
    }

    /// Verifies pages on the disk before a digest, because the cache could hide their damage for months. The digest of
    /// each extent also verifies some of the version extents. A scrub thus covers every page that opening the disk needs.
    fn begin_digest(&mut self, id: u64, extent: ExtentIndex, out: &mut Vec<StoreOutput>) {
        let Some(job) = self.jobs.running.get(&id) else { return };
        let Some(s) = self.segments.get(&job.key).filter(|s| s.life == job.life) else { return };
        let unverified =
            |at| Some((at, s.extents.get(at).filter(|entry| !self.cache.is_known_damaged(entry))?));
        let share = (VERSION_EXTENT.0 + extent.0..).step_by(SEGMENT_EXTENTS as usize);
        let share = share.take_while(|at| s.extents.iter_from(*at).next().is_some());
        let own = unverified(extent.0);
        let versions = Vec::from_iter(share.filter_map(unverified));
        own.into_iter().chain(versions).for_each(|(at, entry)| self.wait_for_page(id, at, entry, out));
        if own.is_none() {
            self.resolve(id, extent, out);
        }
    }

    /// Counts one dependency of a job as complete, and finishes the job after the last one.
    pub(crate) fn job_step(&mut self, id: u64, out: &mut Vec<StoreOutput>) {
        let Some(job) = self.jobs.get_mut(&id) else { return };
        job.waiting -= 1;
        if job.waiting == 0 {
            self.finish_job(id, out);
        }
    }

    /// Resumes a job after the extent that it waited for has been written back.
    pub(crate) fn extent_written(&mut self, id: u64, out: &mut Vec<StoreOutput>) {
        let Some(job) = self.jobs.get_mut(&id) else { return };
        if let JobKind::Digest { extent } = job.kind {
            self.begin_digest(id, extent, out);
        }
        self.job_step(id, out);
    }

    /// Looks up where a job's pending blocks in `extent` are stored, and starts reading them. If the extent's
    /// page is not cached, makes the job wait for the page first.
    fn resolve(&mut self, id: u64, extent: ExtentIndex, out: &mut Vec<StoreOutput>) {
        // A snapshot job resolves its blocks when it has nothing left to wait for.
        let Some(job) = self.jobs.get_mut(&id).filter(|job| !matches!(job.kind, JobKind::Snapshot(_))) else {
            return;
        };
        let Some(segment) = self.segments.get(&job.key).filter(|s| s.life == job.life) else { return };

        let entry = segment.extents.get(extent.0);
        let page = entry.and_then(|e| self.cache.get(e.page));
        if let (Some(entry), None) = (entry, page) {
            return self.wait_for_page(id, extent.0, entry, out);
        }

        let extent_offset = entry.and_then(|e| e.location).map(|l| self.layout.extent_offset(l));

        // A status needs only a presence bit for each block. An image or a digest first lists its blocks, as slots.
        match &mut job.kind {
            JobKind::Status { present, .. } if segment.overlay.extent(extent).is_none() => {
                if let Some(page) = page {
                    present.insert(extent.0, page.present);
                }
                return;
            }
            JobKind::Status { range, present } => {
                let part = range.by_extent().find(|(e, _)| *e == extent).map(|(_, p)| p);
                let bits = present.entry(extent.0).or_default();
                for i in part.into_iter().flat_map(BlockRange::blocks).map(BlockIndex::in_extent) {
                    let absent =
                        matches!(view(segment, page, extent_offset, extent, i).source, Source::Absent);
                    bits[i as usize / 64] |= u64::from(!absent) << (i % 64);
                }
                return;
            }
            JobKind::Image { since, .. } if job.slots.is_empty() => {
                let floor = segment.floor.min(segment.commit);
                job.at = segment.commit;
                job.slots = slots_above(segment, page, extent, *since, floor);
            }
            JobKind::Digest { .. } if job.slots.is_empty() => {
                job.at = segment.commit;
                job.slots = slots_above(segment, page, extent, Lsn(0), Lsn(0));
            }
            JobKind::Heal { .. } => return self.place_heal(id, extent),
            _ => {}
        }

        for slot in job.slots.iter_mut().filter(|s| s.block.extent() == extent) {
            if matches!(slot.state, SlotState::Pending) {
                slot.take(view(segment, page, extent_offset, extent, slot.block.in_extent()));
            }
        }
        self.submit_reads(id, extent, out);
    }

    /// Submits disk reads for a job's blocks in `extent` that are stored on disk. Adjacent blocks share one
    /// read.
    pub(crate) fn submit_reads(&mut self, id: u64, extent: ExtentIndex, out: &mut Vec<StoreOutput>) {
        let Some(job) = self.jobs.get_mut(&id) else { return };

        // Skip the slots that are being read already. A shared disk is read in small pieces, so that no flow delays the others.
        let busy: BTreeSet<usize> = job.reads.values().flatten().copied().collect();
        let is_resync = matches!(job.kind, JobKind::Image { .. } | JobKind::Digest { .. })
            && job.is_for_resync(self.segments.get(&job.key));
        let reads_snapshots = matches!(job.kind, JobKind::Snapshot(_));
        let flow = if is_resync { Flow::Resync } else { Flow::of_client(job.key, reads_snapshots) };
        let longest = self.device.piece_blocks(flow);

        // Group the slots into runs of adjacent disk blocks. A run is its disk offset and the indices of its slots.
        let mut runs: Vec<(u64, Vec<usize>)> = Vec::new();
        for (i, slot) in job.slots.iter().enumerate() {
            let SlotState::Reading(at) = slot.state else { continue };
            if slot.block.extent() != extent || busy.contains(&i) {
                continue;
            }
            match runs.last_mut() {
                Some((start, run))
                    if !slot.reads_alone
                        && run.len() < longest
                        && *start + run.len() as u64 * BLOCK == at =>
                {
                    run.push(i)
                }
                _ => runs.push((at, vec![i])),
            }
        }

        // Register a read for each run with the job, and then submit them all.
        let mut orders = Vec::new();
        for (offset, run) in runs {
            let read = job.next_read;
            job.next_read += 1;
            job.waiting += 1;
            orders.push((read, offset, run.len() * BLOCK_BYTES));
            job.reads.insert(read, run);
        }

        for (read, offset, len) in orders {
            let kind = DiskOrderKind::Read { offset, len };
            let purpose = Purpose::Blocks { job: id, read };
            self.device.submit_piece(flow, kind, purpose, out);
        }
    }

    /// Makes a job wait for an extent's page, and reads the page unless another job already waits for it. If the page
    /// is cached, the read verifies the disk.
    pub(crate) fn wait_for_page(
        &mut self,
        id: u64,
        extent: u32,
        entry: ExtentEntry,
        out: &mut Vec<StoreOutput>,
    ) {
        let Some(job) = self.jobs.get_mut(&id) else { return };
        job.waiting += 1;
        let key = job.key;
        let life = job.life;
        let waiters = self.jobs.page_waiters.entry((key, extent)).or_default();
        waiters.push(id);
        if waiters.len() == 1 {
            let read = PageRead::new(key, life, extent, entry);
            self.device.submit(read.request(&self.layout), Purpose::Page(read), out);
        }
    }

    /// Handles a completed page read and resumes the jobs that wait for the page.
    pub(crate) fn page_read(&mut self, read: PageRead, data: &[u8], out: &mut Vec<StoreOutput>) {
        let PageRead { key, life, extent, .. } = read;

        // Use the data only if the page has not changed since the read began. Skip it too if its damage is known and the
        // cache has the page.
        let current = self.entry_of(&read).filter(|entry| read.is_current(entry));
        let is_needed =
            |entry: &ExtentEntry| !self.cache.is_known_damaged(entry) || self.cache.get(entry.page).is_none();
        let to_load = current.filter(is_needed);

        let mut damaged = false;
        if let Some(entry) = to_load {
            match self.load_page(read, data, out) {
                Loaded::Page(page) => {
                    if self.jobs.is_scrub_waiting(key, extent) {
                        self.verify_twin(read, page.clone(), out);
                    }
                    if self.cache.get(entry.page).is_none() {
                        self.cache.put(entry.page, page);
                    }
                }
                Loaded::Retry(read) => {
                    return self.device.submit(read.request(&self.layout), Purpose::Page(read), out);
                }
                Loaded::Lost => {
                    damaged = true;
                    self.page_lost(key, life, extent, out);
                }
            }
        }

        for id in self.jobs.page_waiters.remove(&(key, extent.0)).unwrap_or_default() {
            match self.jobs.running.get(&id).map(|job| &job.kind) {
                // This digest has waited for another extent's page, which holds none of its blocks.
                Some(JobKind::Digest { extent: digested }) if *digested != extent => {}
                _ if damaged => self.extent_unreadable(id, extent),
                _ => self.resolve(id, extent, out),
            }
            self.job_step(id, out);
        }
    }

    /// Marks a job's blocks in an extent as bad, because the extent's page cannot be read.
    fn extent_unreadable(&mut self, id: u64, extent: ExtentIndex) {
        let Some(job) = self.jobs.get_mut(&id) else { return };
        if matches!(job.kind, JobKind::Image { .. } | JobKind::Digest { .. } | JobKind::Status { .. }) {
            job.slots =
                BlockRange::new(extent.first_block(), EXTENT_BLOCKS).blocks().map(Slot::new).collect();
        }
        for slot in job.slots.iter_mut().filter(|s| s.block.extent() == extent) {
            slot.state = SlotState::Bad(0);
        }
    }

    /// Discards a job's read that a write has overtaken, and looks up its blocks or its record again.
    pub(crate) fn repeat_read(&mut self, id: u64, read: u64, out: &mut Vec<StoreOutput>) {
        let Some(job) = self.jobs.get_mut(&id) else { return };
        let Some(indices) = job.reads.remove(&read) else { return };
        if matches!(job.kind, JobKind::Log { .. } | JobKind::Copy { .. }) {
            indices.into_iter().for_each(|index| self.submit_record_read(id, index, out));
            return self.job_step(id, out);
        }
        let mut again = BTreeSet::new();
        for i in indices {
            let slot = &mut job.slots[i];
            if matches!(slot.state, SlotState::Reading(_)) {
                slot.state = SlotState::Pending;
                again.insert(slot.block.extent());
            }
        }
        again.into_iter().for_each(|extent| self.resolve(id, extent, out));
        self.job_step(id, out);
    }

    /// Handles a completed block read of a job.
    pub(crate) fn blocks_read(
        &mut self,
        id: u64,
        read: u64,
        result: Result<Bytes, DiskFault>,
        out: &mut Vec<StoreOutput>,
    ) {
        let Some(job) = self.jobs.get_mut(&id) else { return };
        let Some(slots) = job.reads.remove(&read) else { return };

        if matches!(job.kind, JobKind::Log { .. } | JobKind::Copy { .. }) {
            let index = slots.first().copied().unwrap_or(0);
            self.record_read(id, index, result);
            return self.job_step(id, out);
        }

        // A single bad sector fails a whole read, so read its blocks again one by one.
        let retries_singly = result.is_err() && slots.len() > 1;
        let data = result.unwrap_or_default();
        let mut extents_to_retry = BTreeSet::new();

        // Verify each block. A block that fails is looked up again, because a later write may have replaced it. It counts
        // as bad only if it then still has the LSN and the offset that `failed` records.
        for (n, slot_index) in slots.into_iter().enumerate() {
            let slot = &mut job.slots[slot_index];
            let SlotState::Reading(offset) = slot.state else { continue };
            let block = data.get(n * BLOCK_BYTES..(n + 1) * BLOCK_BYTES);
            let checksum = block.map_or(0, block_checksum);
            if block.is_some() && checksum == slot.checksum {
                slot.state = SlotState::Piece { read, at: n * BLOCK_BYTES, all: data.clone() };
            } else {
                slot.reads_alone |= retries_singly;
                slot.failed = (!retries_singly).then_some((slot.lsn, offset, checksum));
                slot.state = SlotState::Pending;
                extents_to_retry.insert(slot.block.extent());
            }
        }

        for extent in extents_to_retry {
            self.resolve(id, extent, out);
        }
        self.job_step(id, out);
    }

    /// Ends a job that has nothing left to wait for, and reports its outcome. Two kinds report nothing here: a copy job
    /// queues its records for the journal, and a snapshot job may continue.
    fn finish_job(&mut self, id: u64, out: &mut Vec<StoreOutput>) {
        let Some(job) = self.jobs.running.remove(&id) else { return };
        let key = job.key;
        let life = job.life;
        let token = job.token;

        // The copy may have been dropped or have become incomplete while the job ran.
        let alive = self.live_segment(key, life).is_some();
        let is_bad = |s: &Slot| matches!(s.state, SlotState::Bad(_));
        let is_owner_read = job.kind.is_owner_read();
        let is_incomplete = self.live_segment(key, life).is_some_and(|s| s.incomplete_since.is_some());

        let outcome = match job.kind {
            JobKind::Copy { records } => {
                self.journal.request_reclaim();
                for record in records {
                    self.journal.queue_copy(key, life, record);
                }
                return;
            }
            JobKind::Snapshot(_) => return self.advance_snapshot_job(id, job, out),
            _ if !alive => StoreOutcome::Refused(StoreRefusal::Unknown),
            JobKind::Log { records } => StoreOutcome::Log { records },
            JobKind::Install { extents } => {
                self.release_images(key, &extents);
                StoreOutcome::Installed
            }
            JobKind::Digest { .. } => StoreOutcome::Digest { at: job.at, blocks: digests(&job.slots) },
            // Refuse the owner's read instead of listing bad blocks. The copy has lost an extent page, so it
            // does not even know whether these blocks were ever written.
            _ if is_owner_read && is_incomplete => StoreOutcome::Refused(StoreRefusal::Incomplete),
            JobKind::Image { .. } => StoreOutcome::Image { at: job.at, blocks: image(job.slots) },
            _ if job.slots.iter().any(is_bad) => {
                let bad = job.slots.iter().filter(|s| is_bad(s));
                StoreOutcome::BadBlocks { blocks: bad.map(|s| s.block).collect() }
            }
            JobKind::Heal { placed, .. } => StoreOutcome::Healed { replaced: placed },
            JobKind::Read { .. } => StoreOutcome::Read { data: pieces(job.slots) },
            JobKind::Status { range, present } => StoreOutcome::Status { runs: runs(range, &present) },
        };

        if let Some(token) = token {
            out.push(StoreOutput::Done { segment: key, token, outcome });
        }
    }
}
