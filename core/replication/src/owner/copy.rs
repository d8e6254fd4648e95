//! The owner's state for each copy: the matched log prefix, the records in flight, and lag timers.

use super::log::size;
use super::streams::APPEND_RECORDS;
use alloc::collections::VecDeque;
use holdfast_types::{Duration, Lsn, Record, ReplicaRef, StoreRefusal, Time};

/// The owner's view of a copy, which is either in the in-sync set S or a learner.
#[derive(Debug)]
pub(crate) struct Copy {
    pub(crate) replica: ReplicaRef,
    /// True if the copy is in the in-sync set S, so that its acknowledgements count towards a quorum. False
    /// for a learner (replication.md H6).
    pub(crate) counts: bool,
    pub(crate) up: bool,
    /// True if the copy has replied since its link came up. Until then its disk may still be closed, and
    /// messages may be lost.
    pub(crate) has_replied: bool,
    /// The next LSN to send. `None` until the common prefix of both logs is known.
    pub(crate) next: Option<Lsn>,
    pub(crate) in_flight: InFlight,
    /// The LSN up to which the copy's log is durable and equal to the owner's.
    pub(crate) matched: Lsn,
    /// The commit LSN that the copy has passed to its store.
    pub(crate) committed: Lsn,
    pub(crate) sent_commit: Lsn,
    /// True while older records for this copy are being read from the local store.
    pub(crate) loading: bool,
    /// Start of the current wait for an acknowledgement. Any progress restarts it.
    pub(crate) waiting_since: Option<Time>,
    pub(crate) down_since: Option<Time>,
    pub(crate) resend_at: Option<Time>,
    pub(crate) resend_interval: Duration,
    /// Number of consecutive replies in which the copy's log ended before its acknowledged LSN.
    pub(crate) regress_hints: u32,
    pub(crate) refused: Option<StoreRefusal>,
    /// True if the copy lost some of its data, or its whole disk.
    pub(crate) lost: bool,
    /// True if records that the copy needs have been trimmed.
    pub(crate) too_far_behind: bool,
    /// Maximum number of records per append to this copy.
    pub(crate) batch: usize,
    /// True if the copy's disk has no space for new data.
    pub(crate) full: bool,
    /// Number of free extents that the copy's disk last reported.
    pub(crate) spare: u64,
    /// True if the copy did not reply to a space reservation in time. Reservations do not wait for it until
    /// it replies again.
    pub(crate) silent: bool,
}

/// Appends that a copy did not acknowledge yet.
#[derive(Debug, Default)]
pub(crate) struct InFlight {
    /// Last LSN and size in bytes of each append, oldest first.
    appends: VecDeque<(Lsn, usize)>,
    bytes: usize,
}

impl InFlight {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }
    pub(crate) fn sent(&mut self, records: &[Record]) {
        let Some(last) = records.last() else { return };
        let bytes = records.iter().map(size).sum();
        self.appends.push_back((last.position.lsn, bytes));
        self.bytes += bytes;
    }
    pub(crate) fn acknowledged(&mut self, matched: Lsn) {
        while let Some((_, bytes)) = self.appends.pop_front_if(|(last, _)| *last <= matched) {
            self.bytes -= bytes;
        }
    }
}

impl Copy {
    pub(crate) fn new(now: Time, replica: ReplicaRef, counts: bool, up: bool, step: Duration) -> Self {
        Self {
            replica,
            counts,
            up,
            has_replied: false,
            next: None,
            in_flight: InFlight::default(),
            matched: Lsn(0),
            committed: Lsn(0),
            sent_commit: Lsn(0),
            loading: false,
            waiting_since: None,
            down_since: (!up).then_some(now),
            resend_at: None,
            resend_interval: step,
            regress_hints: 0,
            refused: None,
            lost: false,
            too_far_behind: false,
            batch: APPEND_RECORDS,
            full: false,
            spare: 0,
            silent: false,
        }
    }

    /// Returns the next LSN to send, or `None` if the copy cannot take records now.
    pub(crate) fn streams_from(&self) -> Option<Lsn> {
        self.next.filter(|_| self.up && self.has_replied && self.refused.is_none() && !self.loading)
    }

    /// Returns true if the copy must reserve space for further records. A copy that is too far behind receives no records,
    /// so its reservations would stay unused.
    pub(crate) fn needs_space(&self, commit: Lsn) -> bool {
        // A late reply can set `too_far_behind` for a copy that still keeps up. The write quorum may depend on that copy.
        let gets_records = !self.too_far_behind || self.matched >= commit;
        self.counts && self.up && gets_records
    }

    /// Returns true if the copy is in the in-sync set S, and shows no fault.
    pub(crate) fn is_sound(&self) -> bool {
        self.counts && self.up && !self.lost && !self.too_far_behind && self.regress_hints == 0
    }

    /// Forgets the appends in flight and restarts the stream at `next`.
    pub(crate) fn send_from(&mut self, next: Option<Lsn>) {
        self.next = next;
        self.in_flight = InFlight::default();
    }

    /// Notes that a request was sent to the copy. Starts the wait and resend timers unless they are already
    /// running.
    pub(crate) fn note_sent(&mut self, now: Time) {
        self.waiting_since.get_or_insert(now);
        self.resend_at.get_or_insert(now + self.resend_interval);
    }

    /// Resets the timers after a reply. `all` is true if nothing remains outstanding.
    pub(crate) fn note_reply(&mut self, now: Time, all: bool, step: Duration) {
        self.resend_interval = step;
        self.refused = None;
        self.regress_hints = 0;
        self.waiting_since = (!all).then_some(now);
        self.resend_at = (!all).then_some(now + step);
    }

    /// Doubles the resend interval, up to `max`, and schedules the next resend.
    pub(crate) fn back_off(&mut self, now: Time, max: Duration) {
        self.resend_interval = Duration((self.resend_interval.0 * 2).min(max.0));
        self.resend_at = Some(now + self.resend_interval);
    }
}
