//! Requests that change a segment's log: seal, append, truncate and commit, and creating or dropping a copy.
//! A record is charged for its space when it enters the log, so a commit never runs out of space.

use crate::api::{StoreBreach, StoreEvent, StoreOutput};
use crate::disk::{Disk, refuse};
use crate::format::journal::{Entry, is_intact};
use crate::journal::{Account, Completion};
use crate::segment::{LogEntry, Segment};
use alloc::vec::Vec;
use holdfast_types::{
    DedupState, Epoch, ExtentIndex, LogPosition, Lsn, MAX_RECORD_BYTES, OrderToken, Record, RecordBody,
    SegmentKey, StoreOrder, StoreOutcome, StoreRefusal, Time,
};

impl Disk {
    /// Executes a request for which the journal has room. Returns its refusal, if any, after reporting it.
    pub(crate) fn execute_logged(
        &mut self,
        key: SegmentKey,
        token: OrderToken,
        order: StoreOrder,
        out: &mut Vec<StoreOutput>,
    ) -> Option<StoreRefusal> {
        let mut result = Ok(());
        match order {
            StoreOrder::Seal { epoch } => self.seal(key, token, epoch),
            StoreOrder::Append { cut_after, records, sealed } => {
                result = self.append(key, token, cut_after, records, sealed, out);
            }
            StoreOrder::Reset { base, sealed } => self.reset(key, token, base, sealed),
            StoreOrder::Complete { dedup } => result = self.complete(key, token, dedup),
            StoreOrder::InstallImage { blocks } => self.install(key, token, blocks, out),
            _ => unreachable!("no other request writes to the journal"),
        }
        result.err().inspect(|refusal| refuse(key, token, *refusal, out))
    }

    fn seal(&mut self, key: SegmentKey, token: OrderToken, epoch: Epoch) {
        self.ensure_state_entry(key);
        let Some(s) = self.segments.get_mut(&key) else { return };
        s.sealed = s.sealed.max(epoch);
        let done = Completion::Order { key, token, outcome: StoreOutcome::Sealed };
        self.journal.queue(key, &Entry::Seal(s.sealed), Some(done));
    }

    /// Appends `records` to a copy's log, after removing its records beyond `cut_after`. Also seals the copy for the epoch
    /// `sealed`. Refuses records that do not continue the log without a gap, or for which there is no space.
    fn append(
        &mut self,
        key: SegmentKey,
        token: OrderToken,
        cut_after: Option<Lsn>,
        records: Vec<Record>,
        sealed: Epoch,
        out: &mut Vec<StoreOutput>,
    ) -> Result<(), StoreRefusal> {
        let Some(segment) = self.segments.get(&key) else { return Err(StoreRefusal::Unknown) };
        let end = cut_after.map_or(segment.last().lsn, |after| after.min(segment.last().lsn));
        let follows = (end.0 + 1..).zip(&records).all(|(lsn, r)| r.position.lsn.0 == lsn);
        if !follows {
            return Err(StoreRefusal::Later);
        }

        let cut = cut_after.filter(|after| *after < segment.last().lsn);
        if cut.is_some_and(|after| after < segment.commit) {
            self.device.note_breach(StoreBreach::CutsCommitted);
            return Err(StoreRefusal::Failed);
        }
        if let Err(refusal) = self.accept(key, cut, &records, out) {
            self.refusing.insert(key, refusal);
            return Err(refusal);
        }

        self.ensure_state_entry(key);
        if let Some(after) = cut {
            self.cut(key, after);
        }

        let Some(segment) = self.segments.get_mut(&key) else { return Ok(()) };
        let last = records.last().map_or(segment.last(), |record| record.position);

        // The request is answered when its last journal entry is durable. That is the last record, or the seal if there
        // are no records.
        let mut done = Some(Completion::Order { key, token, outcome: StoreOutcome::Appended { last } });
        if sealed > segment.sealed || records.is_empty() {
            segment.sealed = segment.sealed.max(sealed);
            self.journal.queue(key, &Entry::Seal(segment.sealed), done.take_if(|_| records.is_empty()));
        }

        for record in records {
            let done = done.take_if(|_| record.position == last);
            self.log_record(key, record, done);
        }

        self.release_unclaimed(key);
        Ok(())
    }

    /// Checks that the memory and the disk can take `records`, and charges them for their space.
    fn accept(
        &mut self,
        key: SegmentKey,
        cut: Option<Lsn>,
        records: &[Record],
        out: &mut Vec<StoreOutput>,
    ) -> Result<(), StoreRefusal> {
        if let Some(lsn) = damaged_record(records) {
            out.push(StoreOutput::Event(StoreEvent::DamagedRecord { segment: key, lsn }));
            return Err(StoreRefusal::Later);
        }
        // Data beyond its memory limit is evicted, but tombstones cannot be. Discards must wait for writeback.
        let memory_limit = (self.config.log_memory_bytes + self.config.dirty_limit_bytes) as u64;
        let has_discard = records.iter().any(|record| matches!(record.body, RecordBody::Zero(_)));
        if has_discard && self.dirty_bytes > memory_limit {
            return Err(StoreRefusal::Later);
        }
        self.admit_records(key, cut, records)
    }

    /// Adds a record to the log and queues it for the journal.
    fn log_record(&mut self, key: SegmentKey, record: Record, done: Option<Completion>) {
        assert!(record.data_bytes() <= MAX_RECORD_BYTES, "a longer request is split by the gateway");
        assert!(record.range().is_none_or(|r| r.in_segment()), "a record lies in its segment");
        let direct = self.place_directly(key, &record);
        let Some(s) = self.segments.get_mut(&key) else { return };
        assert_eq!(record.position.lsn, s.last().lsn.next(), "records follow each other");
        self.log_memory += record.data_bytes() as u64;
        self.journal.queue_record(key, s, LogEntry { record, place: None, direct }, done);
    }

    /// Removes records after `after` from the log.
    fn cut(&mut self, key: SegmentKey, after: Lsn) {
        let Some(s) = self.segments.get_mut(&key) else { return };
        let life = s.life;
        let marked = s.marked;
        s.durable = s.durable.min(after);
        let keep = (after.0 - s.trim.lsn.0) as usize;
        let gone: Vec<LogEntry> = s.log.drain(keep..).collect();
        let done = Completion::Cut { key, life, gone: direct_positions(&gone) };
        self.journal.queue(key, &Entry::Cut(after), Some(done));
        self.forget_entries(&gone, marked);
    }

    /// Updates the memory and journal accounting for entries that were removed from the log. `marked` is the copy's
    /// durable commit position.
    fn forget_entries(&mut self, gone: &[LogEntry], marked: Lsn) {
        self.log_memory -= gone.iter().map(|entry| entry.record.data_bytes() as u64).sum::<u64>();
        self.journal.forget_records(gone, marked);
    }

    pub(crate) fn commit(&mut self, now: Time, key: SegmentKey, lsn: Lsn) {
        let Some(s) = self.segments.get_mut(&key) else { return };
        let boundaries = s.versions.boundaries.len();
        s.counting_dirty(&mut self.dirty_bytes, |s| s.commit_up_to(lsn));
        if s.versions.boundaries.len() != boundaries {
            self.journal.note_boundaries(s);
        }

        self.journal.note_commit(key, s);
        if s.overlay.is_empty() {
            self.settle(key);
        } else {
            self.writeback.note_commit(now, key);
        }
    }

    /// Advances `settled` to the LSN up to which all records have been written back.
    pub(crate) fn settle(&mut self, key: SegmentKey) {
        let Some(s) = self.segments.get_mut(&key) else { return };
        let oldest = s.overlay.oldest().map_or(u64::MAX, |l| l.0 - 1);
        let to = s.commit.min(s.durable).min(Lsn(oldest));
        while s.settled < to {
            let next = s.settled.next();
            s.settled = next;
            let Some(entry) = s.entry_mut(next) else { continue };
            if let RecordBody::Write(w) = &mut entry.record.body {
                self.log_memory -= core::mem::take(&mut w.data).len() as u64;
            }
            s.account.backlog -= Account::backlog_of(&entry.record);
        }
    }

    /// Empties a copy's log and restarts it at `base`, in preparation for a resync. The copy becomes incomplete: it lacks
    /// the changes after the LSN `since`, up to which it had written back. A copy that is already incomplete keeps its
    /// earlier `since`.
    fn reset(&mut self, key: SegmentKey, token: OrderToken, base: LogPosition, sealed: Epoch) {
        let Some(segment) = self.segments.get_mut(&key) else { return };
        let life = segment.life;
        let marked = segment.marked;
        let settled = segment.settled;

        self.space.forget_log(key, segment);
        self.writeback.forget_log(key);
        let gone: Vec<LogEntry> = segment.log.drain(..).collect();

        segment.sealed = segment.sealed.max(sealed);
        let since = segment.incomplete_since.unwrap_or(settled);
        segment.incomplete_since = Some(since);
        segment.trim = base;
        segment.commit = base.lsn;
        segment.durable = base.lsn;
        segment.settled = base.lsn;
        segment.marked = base.lsn;
        segment.repeats = DedupState::default();
        segment.versions.open_gap(base.lsn);

        // Discard committed data that is not written back, since a crash would lose it together with its
        // records. The data is newer than `incomplete_since`, so the resync images restore it.
        let extents: Vec<ExtentIndex> = segment.overlay.extents.keys().copied().map(ExtentIndex).collect();
        for extent in extents {
            segment.counting_dirty(&mut self.dirty_bytes, |segment| {
                segment.overlay.remove(extent, Lsn(u64::MAX), Lsn(u64::MAX), |_, b| !b.image)
            });
        }

        // Journal the new state. The two seal entries carry completions: the first releases what the old records held, and
        // the second answers the request.
        self.journal.note_reset(key, segment);
        self.journal.queue_state(key, segment, true);
        let done = Completion::Cut { key, life, gone: direct_positions(&gone) };
        self.journal.queue(key, &Entry::Seal(sealed), Some(done));

        self.forget_entries(&gone, marked);
        self.release_unclaimed(key);
        let done = Completion::Order { key, token, outcome: StoreOutcome::Reset { since } };
        self.journal.queue(key, &Entry::Seal(sealed), Some(done));
    }

    fn complete(
        &mut self,
        key: SegmentKey,
        token: OrderToken,
        repeats: DedupState,
    ) -> Result<(), StoreRefusal> {
        if self.segments[&key].versions.is_incomplete() {
            return Err(StoreRefusal::Later);
        }
        self.close_gap(key)?;
        let s = self.segments.get_mut(&key).ok_or(StoreRefusal::Unknown)?;
        s.incomplete_since = None;
        s.versions.accept_gap(false);
        // A resync does not deliver every tombstone, so raise the floor to cover the missing ones.
        s.floor = s.floor.max(s.commit);
        let since_base = core::mem::replace(&mut s.repeats, repeats);
        merge_dedup_state(&mut s.repeats, since_base);
        self.journal.queue_state(key, s, false);
        let done = Completion::Order { key, token, outcome: StoreOutcome::Completed };
        self.journal.queue(key, &Entry::Seal(s.sealed), Some(done));
        Ok(())
    }

    /// Queues the copy's first state entry if necessary. The state must precede all other journal entries of
    /// the copy.
    pub(crate) fn ensure_state_entry(&mut self, key: SegmentKey) {
        if let Some(s) = self.segments.get_mut(&key).filter(|s| s.account.state_batch.is_none()) {
            self.journal.queue_state(key, s, false);
        }
    }

    /// Creates an empty copy unless one exists. Waiting requests are refused, because the caller starts from the
    /// copy's present state.
    pub(crate) fn create(&mut self, key: SegmentKey, out: &mut Vec<StoreOutput>) {
        self.refuse_waiting(key, |_| true, StoreRefusal::Later, out);
        if !self.segments.contains_key(&key) {
            self.segments.insert(key, Segment::new(self.next_life));
            self.next_life += 1;
        }
    }

    /// Drops a copy. Once the drop is durable, the space is freed and `Dropped` is reported.
    pub(crate) fn drop_segment(&mut self, key: SegmentKey, out: &mut Vec<StoreOutput>) {
        let Some(mut copy) = self.segments.remove(&key) else {
            if !self.device.has_failed() && !self.journal.is_dropping(key) {
                out.push(StoreOutput::Dropped { segment: key });
            }
            return;
        };

        self.refuse_waiting(key, |_| true, StoreRefusal::Unknown, out);
        self.forget_entries(copy.log.make_contiguous(), copy.marked);
        self.dirty_bytes -= copy.overlay.bytes;
        self.space.forget_copy(key, &copy);
        for page in self.writeback.forget_copy(key) {
            self.space.retire(key, copy.life, None, Some(page));
        }
        copy.extents.values().for_each(|entry| self.cache.remove(entry.page));

        self.fail_installs(copy.versions.take_installs(), out);
        if copy.account.state_batch.is_some() {
            self.journal.queue_drop(key, &copy);
        } else {
            assert!(copy.extents.is_empty(), "a copy without a durable state has nothing in place");
            self.space.release_hold();
            out.push(StoreOutput::Dropped { segment: key });
        }
    }
}

/// Returns the positions of the records whose data is outside the journal.
fn direct_positions(records: &[LogEntry]) -> Vec<LogPosition> {
    records.iter().filter(|e| e.direct.is_some()).map(|e| e.record.position).collect()
}

/// Returns the LSN of the first record whose data fails its checksums. If journalled, the record would look
/// like a torn batch when the disk is next opened.
fn damaged_record(records: &[Record]) -> Option<Lsn> {
    let is_damaged = |record: &&Record| {
        let RecordBody::Write(w) = &record.body else { return false };
        assert_eq!(w.data.len(), w.range.bytes(), "a write's data covers its range");
        assert_eq!(w.checksums.len(), w.range.count as usize, "a write has a checksum for each block");
        !is_intact(w, &w.data)
    };
    records.iter().find(is_damaged).map(|r| r.position.lsn)
}

fn merge_dedup_state(into: &mut DedupState, later: DedupState) {
    for (gateway, mut repeats) in later.gateways {
        let of = into.gateways.entry(gateway).or_default();
        of.low = of.low.max(repeats.low);
        of.done.append(&mut repeats.done);
        of.done = of.done.split_off(&of.low);
        of.fenced |= repeats.fenced;
        for session in repeats.fenced_sessions {
            if !of.fenced_sessions.contains(&session) {
                of.fenced_sessions.push(session);
            }
        }
    }
}
