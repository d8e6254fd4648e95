//! Status of an owner, and the counters from which metrics are derived.

use super::Owner;
use alloc::vec::Vec;
use holdfast_types::{Duration, Epoch, Lsn, ReplicaRef, Time};

/// A record count and the total time that those records took.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RecordTimes {
    pub records: u64,
    pub time: Duration,
}

impl RecordTimes {
    /// Adds `records` records that took `each` per record.
    pub fn note(&mut self, records: u64, each: Duration) {
        self.records += records;
        self.time = self.time + Duration(each.0.saturating_mul(records));
    }

    pub fn add(&mut self, other: &RecordTimes) {
        self.records += other.records;
        self.time = self.time + other.time;
    }
}

/// Cumulative write latency, broken down by stage.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct WriteTimes {
    /// Number of committed records.
    pub writes: u64,
    /// Time from a request's arrival until its record was created.
    pub queue: Duration,
    /// Time from a record's creation until the local copy had it on stable storage.
    pub own_journal: Duration,
    /// Time from a record's creation until a write quorum had it.
    pub quorum: Duration,
    /// Time from a record's creation until a remote copy acknowledged it, counted per record and copy.
    pub others: RecordTimes,
}

impl WriteTimes {
    pub fn add(&mut self, other: &WriteTimes) {
        self.writes += other.writes;
        self.queue = self.queue + other.queue;
        self.own_journal = self.own_journal + other.own_journal;
        self.quorum = self.quorum + other.quorum;
        self.others.add(&other.others);
    }
}

/// An owner's metric counters.
#[derive(Debug, Default)]
pub(crate) struct Counters {
    pub(crate) times: WriteTimes,
}

/// The role of a copy in the owner's epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CopyRole {
    /// The copy is in the in-sync set S, so its acknowledgements count.
    InSet,
    /// The copy needs a resync.
    Learner,
}

/// Progress of a resync.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResyncStatus {
    pub extents_done: u32,
    pub extents_total: u32,
    /// The LSN up to which the learner had the data when the resync began. Zero if it had nothing.
    pub since: Lsn,
}

/// A copy as its owner sees it.
#[derive(Clone, Debug, PartialEq)]
pub struct CopyStatus {
    pub replica: ReplicaRef,
    pub role: CopyRole,
    /// The LSN up to which the copy's log is durable and equal to the owner's.
    pub matched: Lsn,
    /// True if the copy's host is reachable.
    pub up: bool,
    /// True if the copy's disk has no space for new data.
    pub full: bool,
    /// Progress of the copy's resync, if one is running.
    pub resync: Option<ResyncStatus>,
}

/// A snapshot of an owner's state.
#[derive(Clone, Debug, PartialEq)]
pub struct OwnerStatus {
    /// Name of the current activation phase.
    pub phase: &'static str,
    pub epoch: Epoch,
    /// The highest committed LSN.
    pub commit: Lsn,
    /// The last LSN in the log.
    pub last: Lsn,
    /// Bytes of records in memory.
    pub log_bytes: usize,
    /// The part of `log_bytes` that is retained only for lagging copies.
    pub retained_bytes: usize,
    /// Number of requests that are queued or wait for their commit.
    pub queued: usize,
    pub copies: Vec<CopyStatus>,
}

impl Owner {
    pub fn status(&self) -> OwnerStatus {
        let copy = |c: &super::Copy| CopyStatus {
            replica: c.replica,
            role: if c.counts { CopyRole::InSet } else { CopyRole::Learner },
            matched: c.matched,
            up: c.up,
            full: c.full,
            resync: self.resyncs.get(&c.replica).and_then(super::Resync::status),
        };
        OwnerStatus {
            phase: self.phase.name(),
            epoch: self.epoch,
            commit: self.commit,
            last: self.log.last().lsn,
            log_bytes: self.log.bytes(),
            retained_bytes: self.retained_bytes(),
            queued: self.requests.len(),
            copies: self.copies.values().map(copy).collect(),
        }
    }

    /// Returns the cumulative write latency of this owner.
    pub fn times(&self) -> WriteTimes {
        self.counters.times
    }

    /// Records how long a copy took to persist the records after `before`, up to `after`.
    pub(super) fn note_times(&mut self, now: Time, copy: ReplicaRef, before: Lsn, after: Lsn) {
        if self.copies.get(&copy).is_none_or(|c| !c.counts) {
            // Skip learners, because including their catch-up times would distort the write latency.
            return;
        }
        let times = &mut self.counters.times;
        for lsn in self.log.first_kept().0.max(before.0 + 1)..=after.0 {
            let Some(entry) = self.log.get(Lsn(lsn)) else { continue };
            let took = now.since(entry.appended);
            if copy == self.own {
                times.own_journal = times.own_journal + took;
            } else {
                times.others.note(1, took);
            }
        }
    }
}
