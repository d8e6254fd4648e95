//! The journal, which holds the logs of all copies on a disk.
//!
//! - [`ring`] places the batches.
//! - [`batch`] builds and completes them.
//! - [`reclaim`] advances the ring's tail.
//! - [`superblocks`] records the tail.

mod batch;
mod reclaim;
mod ring;
mod superblocks;

pub use ring::BatchPosition;
pub(crate) use ring::Ring;

use crate::api::JournalTimes;
use crate::format::journal::{MAX_BATCH_BYTES, SegmentState};
use crate::format::superblock::Superblock;
use crate::layout::{BLOCK, MIN_JOURNAL_BYTES};
use crate::segment::Segment;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use batch::InFlight;
use holdfast_types::{
    Epoch, LogPosition, Lsn, MAX_RECORD_BYTES, OrderToken, Record, RecordBody, SegmentKey, SnapshotNumber,
    StoreOutcome,
};
use reclaim::WASTE_SHARE;
use superblocks::Superblocks;

/// Minimum number of maximum-size batches that fit in a ring.
const MIN_BATCHES: u64 = 14;
/// Ring space, in maximum-size batches, that requests must leave free for the store's internal entries.
/// Likewise, records that are copied forward in the ring must leave `LEFT_BY_COPIES` batches free for
/// `Urgent` entries.
const LEFT_BY_ORDERS: u64 = 3;
const LEFT_BY_COPIES: u64 = 1;
const _: () = assert!(MIN_JOURNAL_BYTES / MIN_BATCHES > MAX_RECORD_BYTES as u64 + 4 * BLOCK);
const _: () = assert!(MIN_BATCHES > MIN_BATCHES / WASTE_SHARE + 2 * (LEFT_BY_ORDERS + 1) + 2);

/// A journal entry that a request needs to make durable.
#[derive(Debug)]
pub(crate) enum QueuedEntry {
    /// A record. `direct` is the disk offset for its data if the data bypasses the journal.
    Record {
        record: Record,
        direct: Option<u64>,
    },
    Seal(Epoch),
    Cut(Lsn),
    State(SegmentState),
}

#[derive(Debug)]
struct Queued {
    key: SegmentKey,
    life: u64,
    entry: QueuedEntry,
    done: Option<Completion>,
}

impl Queued {
    fn holds_the_tail(&self) -> bool {
        use Completion::{Cut, Dropped, State};
        matches!(&self.done, Some(Cut { hold, .. } | State { hold, .. } | Dropped { hold, .. }) if hold.is_some())
    }
}

/// An internal journal entry. The content is determined when the batch is built.
#[derive(Clone, Debug)]
enum Urgent {
    /// A segment's state. `hold` is an ID from [`Journal::hold`], which is released once the entry is
    /// durable.
    State { key: SegmentKey, life: u64, hold: Option<u64> },
    /// A segment's commit position.
    Mark { key: SegmentKey, life: u64 },
}

/// A record to copy forward in the journal, so that it does not pin the tail of the ring.
#[derive(Debug)]
struct RecordCopy {
    key: SegmentKey,
    life: u64,
    record: Record,
}

/// An action to perform when a batch becomes durable.
#[derive(Debug)]
pub(crate) enum Completion {
    Order {
        key: SegmentKey,
        token: OrderToken,
        outcome: StoreOutcome,
    },
    /// Completion of a truncation or a reset. `gone` lists the removed records whose data is outside the journal.
    /// They can no longer reappear after a crash, so their blocks may be reused.
    Cut {
        key: SegmentKey,
        life: u64,
        gone: Vec<LogPosition>,
        hold: Option<u64>,
    },
    /// Completion of a state entry. Records up to `trim` can no longer reappear after a crash.
    State {
        key: SegmentKey,
        life: u64,
        trim: Lsn,
        deleted_until: SnapshotNumber,
        hold: Option<u64>,
    },
    Mark {
        key: SegmentKey,
        life: u64,
        lsn: Lsn,
    },
    Dropped {
        key: SegmentKey,
        life: u64,
        hold: Option<u64>,
    },
}

/// The journal's ring, its queued entries, its batch in flight, and the holds that keep old batches from being
/// overwritten.
#[derive(Debug)]
pub(crate) struct Journal {
    ring: Ring,
    superblocks: Superblocks,
    /// Ring bytes of records that are not committed.
    uncommitted: u64,
    urgent: VecDeque<Urgent>,
    copies: VecDeque<RecordCopy>,
    normal: VecDeque<Queued>,
    in_flight: Option<InFlight>,
    /// Sequence numbers of batches that must be retained until a later entry is durable, by hold ID.
    holds: BTreeMap<u64, u64>,
    next_hold: u64,
    /// The copies whose drop is not durable yet, with their lives.
    dropping: BTreeSet<(SegmentKey, u64)>,
    /// True if an entry is waiting for space in the ring.
    blocked: bool,
    /// The value of `Ring::total` at the last attempt to reclaim journal space.
    reclaimed_at: u64,
    /// True if an attempt to reclaim journal space is due, because old batches may no longer be needed.
    reclaim_due: bool,
    times: JournalTimes,
}

impl Journal {
    pub(crate) fn new(ring: Ring, superblock: Superblock) -> Self {
        Self {
            ring,
            superblocks: Superblocks::new(superblock),
            uncommitted: 0,
            urgent: VecDeque::new(),
            copies: VecDeque::new(),
            normal: VecDeque::new(),
            in_flight: None,
            holds: BTreeMap::new(),
            next_hold: 0,
            dropping: BTreeSet::new(),
            blocked: false,
            reclaimed_at: 0,
            reclaim_due: false,
            times: JournalTimes::default(),
        }
    }

    /// Returns the ring's size and its used part in bytes, and the statistics.
    pub(crate) fn usage(&self) -> (u64, u64, JournalTimes) {
        (self.ring.capacity(), self.ring.used(), self.times)
    }
    pub(crate) fn is_half_full(&self) -> bool {
        self.ring.used() > self.ring.capacity() / 2
    }
    pub(crate) fn is_blocked(&self) -> bool {
        self.blocked
    }
    /// Returns true if a batch of requests might not fit beside the reserve.
    ///
    /// Rounds must then add no entries about their versions. The tail may wait for more rounds than the reserve has
    /// blocks, for example after a large discard.
    pub(crate) fn is_short(&self) -> bool {
        self.ring.contiguous_free() < (LEFT_BY_ORDERS + 1) * self.max_batch()
    }
    /// Returns the sequence number of the next batch.
    pub(crate) fn next_sequence(&self) -> u64 {
        self.ring.next().sequence
    }
    /// Returns the maximum batch size for this ring, in bytes.
    pub(crate) fn max_batch(&self) -> u64 {
        MAX_BATCH_BYTES.min(self.ring.capacity() / MIN_BATCHES)
    }

    /// Returns true if `records` stay within the ring space that uncommitted records may occupy.
    ///
    /// The limit leaves contiguous room for one batch plus the reserve for internal entries, because reclaiming a
    /// full ring must copy such records forward. This room is counted twice, because the free space may be split
    /// in two where the ring wraps. Records without data get a higher limit, because they free space.
    pub(crate) fn has_room_for(&self, records: &[Record]) -> bool {
        let capacity = self.ring.capacity();
        let limit = capacity - capacity / WASTE_SHARE - 2 * (LEFT_BY_ORDERS + 1) * self.max_batch();
        let extra = if records.iter().all(|r| r.data_bytes() == 0) { capacity / 16 } else { 0 };
        self.uncommitted + records.iter().map(ring_cost).sum::<u64>() <= limit + extra
    }
    pub(crate) fn add_uncommitted(&mut self, record: &Record) {
        self.uncommitted += ring_cost(record);
    }
    pub(crate) fn remove_uncommitted(&mut self, record: &Record) {
        self.uncommitted -= ring_cost(record);
    }

    /// Queues the entry of a request. `done` runs when it is durable.
    pub(crate) fn queue(&mut self, key: SegmentKey, life: u64, entry: QueuedEntry, done: Option<Completion>) {
        self.normal.push_back(Queued { key, life, entry, done });
    }
    /// Queues a copy's state, in order with the entries of requests.
    pub(crate) fn queue_state(&mut self, key: SegmentKey, s: &mut Segment, reset: bool, hold: Option<u64>) {
        s.state_queued = true;
        let state = s.state(reset);
        let done =
            Completion::State { key, life: s.life, trim: Lsn(0), deleted_until: state.deleted_until, hold };
        self.queue(key, s.life, QueuedEntry::State(state), Some(done));
    }
    /// Queues a copy's state ahead of all requests. Its content is determined when the batch is built.
    pub(crate) fn queue_urgent_state(&mut self, key: SegmentKey, s: &mut Segment, hold: Option<u64>) {
        s.state_queued = true;
        self.urgent.push_back(Urgent::State { key, life: s.life, hold });
    }
    /// Queues the state of a copy that has lost a page. The states that it overtakes must not undo the loss.
    pub(crate) fn queue_loss(&mut self, key: SegmentKey, s: &mut Segment) {
        for queued in self.normal.iter_mut().filter(|queued| (queued.key, queued.life) == (key, s.life)) {
            if let QueuedEntry::State(state) = &mut queued.entry {
                state.incomplete_since = s.incomplete_since;
            }
        }
        self.queue_urgent_state(key, s, None);
    }
    /// Queues a state that lists the copy's new pages of versions, unless another state is under way or the ring is short.
    pub(crate) fn list_versions(&mut self, key: SegmentKey, s: &mut Segment) {
        if !s.state_queued && !self.is_short() && core::mem::take(&mut s.has_unlisted_versions) {
            self.queue_urgent_state(key, s, None);
        }
    }
    /// Queues the drop of a copy. Batch `oldest` and later ones are retained until the drop is durable.
    pub(crate) fn queue_drop(&mut self, key: SegmentKey, life: u64, oldest: Option<u64>) {
        let state = SegmentState { life, dropped: true, ..SegmentState::default() };
        let done = Completion::Dropped { key, life, hold: oldest.map(|sequence| self.hold(sequence)) };
        self.dropping.insert((key, life));
        self.queue(key, life, QueuedEntry::State(state), Some(done));
    }
    /// Queues a copy's commit position ahead of all requests.
    pub(crate) fn queue_mark(&mut self, key: SegmentKey, life: u64) {
        self.urgent.push_back(Urgent::Mark { key, life });
    }
    /// Queues a record to be written again at the head of the ring.
    pub(crate) fn queue_copy(&mut self, key: SegmentKey, life: u64, record: Record) {
        self.copies.push_back(RecordCopy { key, life, record });
    }
    /// Notes that old batches may no longer be needed.
    pub(crate) fn request_reclaim(&mut self) {
        self.reclaim_due = true;
    }

    /// Keeps batch `sequence` and all later batches from being reclaimed. Returns the hold ID to pass to
    /// `release`.
    pub(crate) fn hold(&mut self, sequence: u64) -> u64 {
        self.next_hold += 1;
        self.holds.insert(self.next_hold, sequence);
        self.next_hold
    }
    /// Releases a hold on the tail, once the entry that required it is durable.
    fn release(&mut self, hold: Option<u64>) {
        hold.map(|h| self.holds.remove(&h));
    }
    /// Releases the holds of the queued state entries of a dropped copy, which will never be written. Returns
    /// the oldest batch that they held.
    pub(crate) fn cancel_states(&mut self, of: SegmentKey) -> Option<u64> {
        let held = |urgent: &Urgent| match urgent {
            Urgent::State { key, hold: Some(hold), .. } if *key == of => self.holds.remove(hold),
            _ => None,
        };
        self.urgent.iter().filter_map(held).min()
    }
    fn completions(&self) -> impl Iterator<Item = &Completion> {
        let in_flight = self.in_flight.iter().flat_map(|b| &b.completions);
        in_flight.chain(self.normal.iter().filter_map(|q| q.done.as_ref()))
    }
    /// Returns true if the drop of a copy is not durable yet.
    pub(crate) fn is_dropping(&self, of: SegmentKey) -> bool {
        self.dropping.range((of, 0)..=(of, u64::MAX)).next().is_some()
    }
    /// Abandons all entries on a failed disk, and returns the requests that have not completed.
    pub(crate) fn abandon(&mut self) -> Vec<(SegmentKey, OrderToken)> {
        let order = |c: &Completion| match c {
            Completion::Order { key, token, .. } => Some((*key, *token)),
            _ => None,
        };
        let orders = self.completions().filter_map(order).collect();
        (self.urgent, self.copies, self.normal, self.in_flight) = Default::default();
        orders
    }
}

/// Returns the ring bytes that a record needs in the worst case, when it is alone in its batch: its data plus a
/// header block.
fn ring_cost(record: &Record) -> u64 {
    match &record.body {
        RecordBody::Write(w) => w.range.bytes() as u64 + BLOCK,
        _ => BLOCK,
    }
}
