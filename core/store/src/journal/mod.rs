//! The journal, which holds the logs of all copies on a disk.
//!
//! - [`ledger`] keeps the ring from running out of room.
//! - [`admission`] lets requests wait until the ledger has room for them.
//! - [`ring`] places the batches.
//! - [`batch`] builds and completes them.
//! - [`echo`] repeats their entries, so that one damaged place loses none.
//! - [`reclaim`] advances the ring's tail.
//! - [`superblocks`] records the tail.
//! - [`scrub`] verifies the structures that opening the disk needs.
//!
//! Entries are written in the order in which they are queued. Only commit positions overtake them.

mod admission;
mod batch;
mod echo;
mod ledger;
mod reclaim;
mod ring;
mod scrub;
mod superblocks;

pub(crate) use echo::{BURST_BLOCKS, Echoes};
pub(crate) use ledger::{Account, largest_size};
pub use ring::BatchPosition;
pub(crate) use ring::Ring;
pub(crate) use scrub::ScrubRead;

use crate::api::JournalTimes;
use crate::format::journal::{Entry, MAX_BATCH_BYTES, MAX_ENTRIES_BYTES, SegmentState, encode_entry};
use crate::format::superblock::Superblock;
use crate::format::table::TablePart;
use crate::layout::{BLOCK, MIN_JOURNAL_BYTES};
use crate::segment::{LogEntry, Segment};
use admission::Waiting;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use batch::InFlight;
use bytes::Bytes;
use holdfast_types::{
    LogPosition, Lsn, MAX_RECORD_BYTES, OrderToken, Record, SegmentKey, SnapshotNumber, StoreOutcome, Time,
};
use ledger::{Ledger, SMALL_ENTRY_COST, entry_cost, record_cost, shared_cost};
use reclaim::Reclaim;
use scrub::Scrub;
use superblocks::Superblocks;

/// Minimum number of maximum-size batches that fit in a ring.
const MIN_BATCHES: u64 = 12;
// The largest record fits into a batch beside the echoes of two full headers.
const _: () = assert!(MIN_JOURNAL_BYTES / MIN_BATCHES > (MAX_RECORD_BYTES + 3 * MAX_ENTRIES_BYTES) as u64);

/// Returns the maximum batch size for a ring of `capacity` bytes.
fn max_batch(capacity: u64) -> u64 {
    MAX_BATCH_BYTES.min(capacity / MIN_BATCHES)
}

/// A journal entry that waits for its batch.
#[derive(Debug)]
enum QueuedEntry {
    /// A new record. `direct` is the disk offset for its data if the data bypasses the journal.
    Record { record: Record, direct: Option<u64> },
    /// A record to write again, unless that is no longer needed when its turn comes.
    Copy(Record),
    /// Any other entry, and the blocks that belong to it.
    Encoded { entry: Vec<u8>, data: Bytes },
}

#[derive(Debug)]
struct Queued {
    key: SegmentKey,
    life: u64,
    entry: QueuedEntry,
    /// The ring bytes that the ledger counts for the entry until it is in a batch.
    cost: u64,
    done: Option<Completion>,
}

/// The number of a queued state entry. Later entries have higher numbers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StateNumber(u64);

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
    },
    /// Completion of a state entry. Records up to `trim` can no longer reappear after a crash.
    State {
        key: SegmentKey,
        life: u64,
        number: StateNumber,
        trim: Lsn,
        deleted_until: SnapshotNumber,
    },
    Mark {
        key: SegmentKey,
        life: u64,
        lsn: Lsn,
    },
    Dropped {
        key: SegmentKey,
        life: u64,
    },
    /// Nothing in the batches before this one is needed any more.
    Superseded {
        before: u64,
    },
    /// A part of the extent table is durable.
    TablePart,
}

/// The journal's ring, its queued entries and its batch in flight.
#[derive(Debug)]
pub(crate) struct Journal {
    ring: Ring,
    echoes: Echoes,
    superblocks: Superblocks,
    /// See [`crate::format::journal::BatchHeader::opening`].
    opening: u64,
    ledger: Ledger,
    waiting: Waiting,
    reclaim: Reclaim,
    scrub: Scrub,
    queue: VecDeque<Queued>,
    in_flight: Option<InFlight>,
    /// The time at which the last batch with entries became durable.
    last_entry: Time,
    last_state: StateNumber,
    /// The copies whose commit position is not durable.
    unmarked: BTreeSet<SegmentKey>,
    /// The copies that want a new state entry as soon as the ledger has room.
    outdated: BTreeSet<SegmentKey>,
    /// The drops that wait for room in the ring, as (segment, life ID, charge). The charge is the number of ring bytes
    /// that the ledger has reserved for the copy's state entry. These bytes stay reserved until the drop is queued.
    deferred_drops: VecDeque<(SegmentKey, u64, u64)>,
    /// The copies whose drop is not durable yet, as (segment, life ID).
    dropping: BTreeSet<(SegmentKey, u64)>,
    /// Number of each segment's records that are being written again.
    copying: BTreeMap<SegmentKey, u32>,
    times: JournalTimes,
}

impl Journal {
    pub(crate) fn new(now: Time, ring: Ring, echoes: Echoes, superblock: Superblock, opening: u64) -> Self {
        Self {
            ring,
            echoes,
            ledger: Ledger::new(&superblock.layout),
            superblocks: Superblocks::new(superblock),
            opening,
            waiting: Waiting::default(),
            reclaim: Reclaim::default(),
            scrub: Scrub::default(),
            queue: VecDeque::new(),
            in_flight: None,
            last_entry: now,
            last_state: StateNumber::default(),
            unmarked: BTreeSet::new(),
            outdated: BTreeSet::new(),
            deferred_drops: VecDeque::new(),
            dropping: BTreeSet::new(),
            copying: BTreeMap::new(),
            times: JournalTimes::default(),
        }
    }

    /// Returns the ring's size and its used part in bytes, and the statistics.
    pub(crate) fn usage(&self) -> (u64, u64, JournalTimes) {
        (self.ring.capacity(), self.ring.used(), self.times)
    }
    /// Returns true if the ring needs writeback to hurry.
    pub(crate) fn awaits_writeback(&self) -> bool {
        self.ring.used() > self.ring.capacity() / 2 || self.is_short() || self.waiting.is_crowded
    }
    /// Returns true if an entry waits for room in the ring.
    pub(crate) fn is_short(&self) -> bool {
        self.waiting.is_short || self.spare() < SMALL_ENTRY_COST
    }
    /// Returns the sequence number of the next batch.
    pub(crate) fn next_sequence(&self) -> u64 {
        self.ring.next().sequence
    }
    /// Returns the maximum batch size for this ring, in bytes.
    pub(crate) fn max_batch(&self) -> u64 {
        max_batch(self.ring.capacity())
    }

    fn push(&mut self, key: SegmentKey, life: u64, entry: QueuedEntry, cost: u64, done: Option<Completion>) {
        self.ledger.queued += cost;
        self.queue.push_back(Queued { key, life, entry, cost, done });
    }

    /// Queues an entry without data, and returns its size. `cost` computes its cost from that size.
    fn push_entry(
        &mut self,
        key: SegmentKey,
        entry: &Entry,
        cost: fn(u64) -> u64,
        done: Option<Completion>,
    ) -> u64 {
        let mut bytes = Vec::new();
        encode_entry(&mut bytes, key, entry);
        let size = bytes.len() as u64;
        self.push(key, 0, QueuedEntry::Encoded { entry: bytes, data: Bytes::new() }, cost(size), done);
        size
    }

    /// Queues a seal or a truncation. `done` runs when it is durable.
    pub(crate) fn queue(&mut self, key: SegmentKey, entry: &Entry, done: Option<Completion>) {
        self.push_entry(key, entry, entry_cost, done);
    }

    /// Adds a record to the copy's log, and queues it.
    pub(crate) fn queue_record(
        &mut self,
        key: SegmentKey,
        s: &mut Segment,
        entry: LogEntry,
        done: Option<Completion>,
    ) {
        let record = entry.record.clone();
        let direct = entry.direct;
        self.ledger.add_record(s, &entry);
        s.log.push_back(entry);
        let cost = record_cost(&record);
        self.push(key, s.life, QueuedEntry::Record { record, direct }, cost, done);
    }

    /// Queues a record to be written again at the head of the ring. The record's charge pays for that.
    pub(crate) fn queue_copy(&mut self, key: SegmentKey, life: u64, record: Record) {
        *self.copying.entry(key).or_default() += 1;
        self.push(key, life, QueuedEntry::Copy(record), 0, None);
    }
    fn copy_ended(&mut self, key: SegmentKey) {
        self.copying.entry(key).and_modify(|count| *count -= 1);
        self.copying.extract_if(key..=key, |_, count| *count == 0).for_each(drop);
        self.request_reclaim();
    }

    fn push_state(&mut self, key: SegmentKey, s: &mut Segment, reset: bool, cost: fn(u64) -> u64) -> u64 {
        let state = s.state(reset);
        self.last_state.0 += 1;
        self.outdated.remove(&key);
        self.ledger.recharge(s);
        s.account.state_batch = Some(self.next_sequence());
        s.account.deleted_until = state.deleted_until;
        let life = s.life;
        let number = self.last_state;
        let trim = s.trim.lsn;
        let deleted_until = state.deleted_until;
        let done = Completion::State { key, life, number, trim, deleted_until };
        self.push_entry(key, &Entry::State(state), cost, Some(done))
    }
    /// Queues the state entry of a request that the ledger has admitted.
    pub(crate) fn queue_state(&mut self, key: SegmentKey, s: &mut Segment, reset: bool) -> StateNumber {
        self.push_state(key, s, reset, entry_cost);
        self.last_state
    }
    /// Queues the state entry of a copy that has lost data. Writeback waits for this entry, so it may use the reserve.
    pub(crate) fn queue_loss(&mut self, key: SegmentKey, s: &mut Segment) -> StateNumber {
        let number = self.queue_state(key, s, false);
        self.accept_shortfall();
        number
    }
    /// Queues a copy's state if the ledger has room, and otherwise requests it for later.
    pub(crate) fn try_queue_state(&mut self, key: SegmentKey, s: &mut Segment) -> Option<StateNumber> {
        self.request_state(key);
        self.has_room_for_state(s).then(|| self.queue_state(key, s, false))
    }
    /// Requests a new state entry for a copy that already has a state entry.
    pub(crate) fn request_state(&mut self, key: SegmentKey) {
        self.outdated.insert(key);
    }

    /// Queues the drop of a copy, whose log has been forgotten. Until the ledger has room, the drop takes the place
    /// of the copy's state in the reserve.
    pub(crate) fn queue_drop(&mut self, key: SegmentKey, s: &Segment) {
        self.unmarked.remove(&key);
        self.request_reclaim();
        self.ledger.forget_copy(s);
        self.dropping.insert((key, s.life));
        self.deferred_drops.push_back((key, s.life, s.account.charge));
        self.queue_deferred_drops();
    }
    fn queue_deferred_drops(&mut self) {
        while !self.deferred_drops.is_empty() && self.spare() >= SMALL_ENTRY_COST {
            self.queue_next_drop(entry_cost);
        }
    }
    fn queue_next_drop(&mut self, cost: fn(u64) -> u64) -> bool {
        let Some((key, life, charge)) = self.deferred_drops.pop_front() else { return false };
        self.ledger.states -= charge;
        let state = SegmentState { life, dropped: true, ..SegmentState::default() };
        self.push_entry(key, &Entry::State(state), cost, Some(Completion::Dropped { key, life }));
        true
    }

    /// Queues a part of the extent table. Returns false if the ledger lacks room for it.
    pub(crate) fn queue_table_part(&mut self, part: TablePart, data: Bytes) -> bool {
        let mut entry = Vec::new();
        encode_entry(&mut entry, SegmentKey::default(), &Entry::Table(part));
        let cost = entry_cost(entry.len() as u64) + data.len() as u64;
        self.spare() >= cost && {
            self.push(
                SegmentKey::default(),
                0,
                QueuedEntry::Encoded { entry, data },
                cost,
                Some(Completion::TablePart),
            );
            true
        }
    }

    /// Notes that a copy's commit position has advanced. The next batch records it.
    pub(crate) fn note_commit(&mut self, key: SegmentKey, s: &Segment) {
        if s.commit > s.marked {
            self.unmarked.insert(key);
        }
        // A reclaim step may have been waiting for these records while they were uncommitted.
        self.reclaim.is_due |= self.reclaim.moves_records();
    }

    /// Notes that a copy's log has restarted, with a commit position that its state entry records.
    pub(crate) fn note_reset(&mut self, key: SegmentKey, s: &mut Segment) {
        self.unmarked.remove(&key);
        s.account.backlog = 0;
        s.account.moved_until = Lsn(0);
    }

    /// Releases the charges of records that have left the log. `marked` is the copy's durable commit position.
    pub(crate) fn forget_records<'a>(&mut self, gone: impl IntoIterator<Item = &'a LogEntry>, marked: Lsn) {
        gone.into_iter().for_each(|entry| self.ledger.release(entry, marked));
    }

    /// Returns true if the drop of a copy is not durable yet.
    pub(crate) fn is_dropping(&self, of: SegmentKey) -> bool {
        self.dropping.range((of, 0)..=(of, u64::MAX)).next().is_some()
    }

    /// Returns true if an empty batch should follow, because some entries lack their last echo.
    fn lacks_echo(&self) -> bool {
        self.echoes.has_entries() && self.spare() >= shared_cost(self.echoes.len() as u64) + BLOCK
    }
    /// Returns true if no batch is in flight or due, not even one for the echoes.
    pub(crate) fn is_at_rest(&self) -> bool {
        self.in_flight.is_none() && self.queue.is_empty() && !self.lacks_echo()
    }

    /// Abandons all entries on a failed disk, and returns the requests that have not completed.
    pub(crate) fn abandon(&mut self) -> Vec<(SegmentKey, OrderToken)> {
        let in_flight = self.in_flight.take().into_iter().flat_map(|batch| batch.completions);
        let all = in_flight.chain(self.queue.drain(..).filter_map(|queued| queued.done));
        let order = |completion| match completion {
            Completion::Order { key, token, .. } => Some((key, token)),
            _ => None,
        };
        all.filter_map(order).chain(self.waiting.abandon()).collect()
    }
}
