//! The ledger of the journal's ring (docs/design/store.md#the-ledger). It keeps one invariant:
//!
//! **The ring has room for all queued entries, and for everything that must be written before its tail can move.**
//!
//! The second part is the *reserve*:
//!
//! - a state entry for each copy, or its drop;
//! - for each record that is not durably committed, a commit position and a second copy of the record;
//! - for each other record whose data is outside the ring, a copy with that data. Writeback may need its blocks.
//!
//! Every other entry takes *spare* room or waits, and an entry that waits has not changed its copy yet. Nothing that
//! holds the tail can therefore wait behind something that needs space.
//!
//! The reserve is limited to half of the ring. Spending it to move the tail thus frees enough room to restore it.
//!
//! Charges for records end soon, but a copy's state is charged for as long as the copy exists. New copies are therefore
//! refused while a part of that half is still left for records (docs/design/store.md#headroom).

use super::{BURST_BLOCKS, Journal, max_batch};
use crate::api::StoreBreach;
use crate::disk::Disk;
use crate::format::journal::{BATCH_HEADER_BYTES, MAX_ENTRIES_BYTES};
use crate::layout::{BLOCK, Layout};
use crate::segment::{LogEntry, Segment};
use holdfast_types::{DedupState, EXTENT_BYTES, JournalFill, Lsn, Record, RecordBody, SnapshotNumber};

/// Upper bounds of encoded sizes in bytes: of a record's entry without its checksums, and of the parts of a state.
const RECORD_BYTES: u64 = 128;
const STATE_BYTES: u64 = 144;
const GATEWAY_BYTES: u64 = 30;
const REQUEST_BYTES: u64 = 20;
const SESSION_BYTES: u64 = 10;
const BOUNDARY_BYTES: u64 = 15;
const PAGE_BYTES: u64 = 3;
/// The charge by which each record in the log may enlarge its copy's state, with a request, a fence or a boundary.
const GROWTH_COST: u64 = shared_cost(GATEWAY_BYTES + REQUEST_BYTES);
/// The charge for the state of a new copy.
const COPY_COST: u64 = shared_cost(STATE_BYTES);
/// The cost of a seal, a truncation, a commit position or a drop.
pub(super) const SMALL_ENTRY_COST: u64 = entry_cost(RECORD_BYTES);
/// Room for the echoes that earlier batches still need, and for the batches of restarts.
const MARGIN_BYTES: u64 = 8 * MAX_ENTRIES_BYTES as u64;
/// Divisor for the share of the ring that records with data must leave to records without data, which commit or discard
/// them. Records without data leave the same share free, so that the activation of many segments stops no write.
const SHARE_DIVISOR: u64 = 16;
/// The share of [`Ledger::room_for_copies`] that the control plane may allocate, in eighths.
const PLANNED_EIGHTHS: u64 = 5;
/// The share of [`Ledger::room_for_copies`] from which the store refuses new copies, in eighths. It exceeds
/// [`PLANNED_EIGHTHS`], because the control plane's figures may be outdated.
const ACCEPTED_EIGHTHS: u64 = 6;

/// Returns the most ring bytes that an entry of this size takes: a batch of its own, and all its echoes.
pub(super) const fn entry_cost(bytes: u64) -> u64 {
    BLOCK + (1 + BURST_BLOCKS) * (BATCH_HEADER_BYTES as u64 + bytes)
}

/// Works like [`entry_cost`] for an entry that shares a large header with others. Such a header has two echoes.
pub(super) const fn shared_cost(bytes: u64) -> u64 {
    4 * bytes
}

pub(super) fn record_cost(record: &Record) -> u64 {
    match &record.body {
        RecordBody::Write(w) => {
            entry_cost(RECORD_BYTES + 4 * u64::from(w.range.count)) + w.range.bytes() as u64
        }
        _ => entry_cost(RECORD_BYTES),
    }
}

/// Returns the bytes that a new record adds to the reserve.
pub(super) fn record_charge(record: &Record) -> u64 {
    record_cost(record) + SMALL_ENTRY_COST + GROWTH_COST
}

/// Returns an upper bound of the encoded size of a deduplication state.
pub(super) fn dedup_bytes(dedup: &DedupState) -> u64 {
    let lists = dedup
        .gateways
        .values()
        .map(|of| of.done.len() as u64 * REQUEST_BYTES + of.fenced_sessions.len() as u64 * SESSION_BYTES);
    lists.map(|bytes| GATEWAY_BYTES + bytes).sum()
}

/// Returns an upper bound of the size of a copy's state, without its list of pages.
fn unpaged_bytes(s: &Segment) -> u64 {
    STATE_BYTES + dedup_bytes(&s.repeats) + s.versions.boundaries.len() as u64 * BOUNDARY_BYTES
}

/// Returns the part of a copy's charge that neither writeback nor the trimming of its log releases.
fn lasting_charge(s: &Segment) -> u64 {
    shared_cost(unpaged_bytes(s))
}

/// Returns an upper bound of the size of a copy's state.
pub(super) fn state_bytes(s: &Segment) -> u64 {
    unpaged_bytes(s) + s.extents.len() * PAGE_BYTES
}

/// Returns the part of the reserve that a copy's state needs after any trimming of its log. The lists of pages are
/// reserved for the whole disk, because they grow without a request.
pub(super) fn state_charge(s: &Segment) -> u64 {
    lasting_charge(s) + s.log.len() as u64 * GROWTH_COST
}

/// Returns the part of the reserve that a copy's next state takes.
pub(super) fn reserved_state_cost(s: &Segment) -> u64 {
    s.account.charge + shared_cost(s.extents.len() * PAGE_BYTES)
}

/// Returns the size to which a disk with these copies may grow. A larger disk has more pages, and listing them takes
/// journal room from the copies. Growth cannot be undone, so the journal's fill must stay below its warning level.
pub(crate) fn largest_size<'a>(layout: &Layout, copies: impl Iterator<Item = &'a Segment>) -> u64 {
    let limit = copies.map(lasting_charge).sum::<u64>() * 100 / (JournalFill::WARNING_PERCENT - 1);
    let needed = limit * 8 / PLANNED_EIGHTHS;
    let pages = Ledger::new(layout).room_for_copies.saturating_sub(needed) / shared_cost(PAGE_BYTES);

    // A grown region has nine pages for eight extents.
    layout.size + pages / 9 * 8 * EXTENT_BYTES as u64
}

/// The journal's accounting for one copy.
#[derive(Debug, Default)]
pub(crate) struct Account {
    /// The first batch whose entries the copy's latest state may not reflect. `None` if the copy has no state entry.
    pub state_batch: Option<u64>,
    /// See [`state_charge`].
    pub(super) charge: u64,
    /// See [`lasting_charge`]. Zero until the copy has a state entry.
    lasting: u64,
    /// The `deleted_until` of the latest state entry, durable or not.
    pub deleted_until: SnapshotNumber,
    /// The highest LSN whose record may be in a later batch than its successors, because it was written again.
    pub moved_until: Lsn,
    /// The sum of [`Account::backlog_of`] over the committed records that are not written back.
    pub backlog: u64,
}

impl Account {
    /// Returns the bytes by which a committed record counts as work for writeback.
    pub(crate) fn backlog_of(record: &Record) -> u64 {
        record_cost(record)
    }
}

/// The totals of the ring bytes that are queued or reserved.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Ledger {
    /// The cost of the queued entries.
    pub queued: u64,
    /// The parts of the reserve. Records that are not durably committed count in `unmarked` if they have data, and
    /// otherwise in `dataless`.
    pub states: u64,
    unmarked: u64,
    dataless: u64,
    pub direct: u64,
    /// The number of bytes that may be missing from the reserve, because a restart or the loss of a page has used them.
    debt: u64,
    /// The number of durably committed records in all logs. Trimming them releases charges.
    pub trimmable: u64,
    /// The number of copies that have a state entry, and the sum of their lasting charges.
    pub copies: u64,
    lasting: u64,
    /// The limit of the reserve, without the room for direct writes.
    half: u64,
    /// The part of `half` that the lists of pages leave.
    room_for_copies: u64,
}

impl Ledger {
    pub(super) fn new(layout: &Layout) -> Self {
        let capacity = layout.journal.end - layout.journal.start;
        let half = (capacity - 2 * max_batch(capacity) - 2 * MARGIN_BYTES) / 2;
        let pages = shared_cost(u64::from(layout.pages()) * PAGE_BYTES);
        Self { states: pages, half, room_for_copies: half.saturating_sub(pages), ..Self::default() }
    }

    /// Returns the total to which a record is charged, and the amount of the charge. `marked` is the copy's durable commit
    /// position.
    fn post(&mut self, entry: &LogEntry, marked: Lsn) -> (&mut u64, u64) {
        let cost = record_cost(&entry.record);
        match (entry.record.position.lsn > marked, &entry.record.body) {
            (true, RecordBody::Write(_)) => (&mut self.unmarked, cost + SMALL_ENTRY_COST),
            (true, _) => (&mut self.dataless, cost + SMALL_ENTRY_COST),
            (false, _) => (&mut self.direct, entry.direct.map_or(0, |_| cost)),
        }
    }
    pub(super) fn charge(&mut self, entry: &LogEntry, marked: Lsn) {
        let (sum, amount) = self.post(entry, marked);
        *sum += amount;
        self.trimmable += u64::from(entry.record.position.lsn <= marked);
    }
    pub(super) fn release(&mut self, entry: &LogEntry, marked: Lsn) {
        let (sum, amount) = self.post(entry, marked);
        *sum -= amount;
        self.trimmable -= u64::from(entry.record.position.lsn <= marked);
    }

    /// Charges a record that enters the copy's log.
    pub(super) fn add_record(&mut self, s: &mut Segment, entry: &LogEntry) {
        self.charge(entry, s.marked);
        s.account.charge += GROWTH_COST;
        self.states += GROWTH_COST;
    }

    /// Computes the charge for a copy's state anew.
    pub(super) fn recharge(&mut self, s: &mut Segment) {
        self.set_charge(s, state_charge(s));
    }

    fn set_charge(&mut self, s: &mut Segment, charge: u64) {
        self.states = self.states - s.account.charge + charge;
        s.account.charge = charge;

        self.forget_copy(s);
        s.account.lasting = lasting_charge(s);
        self.copies += 1;
        self.lasting += s.account.lasting;
    }

    /// Stops counting a copy in the journal's fill.
    pub(super) fn forget_copy(&mut self, s: &Segment) {
        self.copies -= u64::from(s.account.lasting > 0);
        self.lasting -= s.account.lasting;
    }

    /// Returns true if the journal can take another copy and still leave enough room for records.
    pub(super) fn accepts_copy(&self) -> bool {
        self.lasting + COPY_COST <= self.room_for_copies / 8 * ACCEPTED_EIGHTHS
    }

    /// Raises a copy's durable commit position.
    pub(super) fn mark(&mut self, s: &mut Segment, lsn: Lsn) {
        for entry in (s.marked.0 + 1..=lsn.0).filter_map(|lsn| s.entry(Lsn(lsn))) {
            self.release(entry, s.marked);
            self.charge(entry, lsn);
        }
        s.marked = s.marked.max(lsn);
    }

    fn total(&self) -> u64 {
        self.queued + self.states + self.unmarked + self.dataless + self.direct
    }
}

impl Journal {
    /// Returns the bytes that batches of any size can take, wherever the ring wraps.
    pub(super) fn room(&self) -> u64 {
        self.ring.free().saturating_sub(self.max_batch())
    }

    /// Returns the ring bytes that are not queued, not reserved, and not about to be spent on moving the tail.
    pub(super) fn spare(&self) -> u64 {
        self.room().saturating_sub(self.ledger.total() + self.reclaim.cost() + MARGIN_BYTES)
    }

    /// Returns the spare room that records with data must leave to the states of writeback and to other requests.
    pub(super) fn slack(&self) -> u64 {
        self.max_batch()
    }

    /// Returns true if the reserve may grow by `charge`. The room for direct writes does not count, because moving
    /// the tail releases it.
    pub(super) fn may_reserve(&self, charge: u64, has_data: bool) -> bool {
        let Ledger { half, states, unmarked, dataless, .. } = self.ledger;
        let room = half.saturating_sub(states);
        let kept_for_others = (self.ring.capacity() / SHARE_DIVISOR).min(room / 2);
        let (own, others) = if has_data { (unmarked, dataless) } else { (dataless, unmarked) };
        charge == 0 || own + charge + others.max(kept_for_others) <= room
    }

    /// Updates a copy's charge after its snapshots have changed. The charge does not rise, because the record of a new
    /// boundary has already been charged for it.
    pub(crate) fn note_boundaries(&mut self, s: &mut Segment) {
        if s.account.state_batch.is_some() {
            self.ledger.set_charge(s, state_charge(s).min(s.account.charge));
        }
    }

    /// Returns the number of copies in the journal, and the figures of their charges.
    pub(crate) fn fill(&self) -> (u64, JournalFill) {
        let Ledger { copies, lasting, room_for_copies, .. } = self.ledger;
        let fill = JournalFill {
            size: self.ring.capacity(),
            limit: room_for_copies / 8 * PLANNED_EIGHTHS,
            per_copy: COPY_COST,
            per_snapshot: shared_cost(BOUNDARY_BYTES),
            extra: lasting - copies * COPY_COST,
        };
        (copies, fill)
    }

    pub(crate) fn has_room_for_state(&self, s: &Segment) -> bool {
        self.spare() >= entry_cost(state_bytes(s))
    }

    fn shortfall(&self) -> u64 {
        self.ledger.total().saturating_sub(self.room())
    }

    /// Records that the reserve is incomplete for a known reason. No request is admitted until it is restored.
    pub(crate) fn accept_shortfall(&mut self) {
        self.ledger.debt =
            (self.ledger.total() + MARGIN_BYTES).saturating_sub(self.room()).max(self.ledger.debt);
    }

    /// Notes that the tail has moved, which restores the reserve unless it was incomplete before.
    pub(super) fn settle_debt(&mut self) {
        if core::mem::take(&mut self.ledger.debt) > 0 {
            self.accept_shortfall();
        }
    }

    /// Returns true if the ledger's invariant holds. A batch in flight has taken its room, but not released its
    /// charges yet.
    fn keeps_invariant(&self) -> bool {
        let in_flight = self.in_flight.as_ref().map_or(0, |batch| batch.bytes);
        self.shortfall() <= self.ledger.debt + self.reclaim.cost() + in_flight
    }

    /// Charges the log and the state of a copy that was found on the disk.
    pub(crate) fn adopt(&mut self, s: &mut Segment) {
        s.log.iter().for_each(|entry| self.ledger.charge(entry, s.marked));
        self.ledger.recharge(s);
    }
}

impl Disk {
    /// Checks the ledger's invariant from its totals, in constant time.
    pub(crate) fn check_reserve(&mut self) {
        if !self.journal.keeps_invariant() {
            self.device.note_breach(StoreBreach::Reserve);
        }
    }
}

#[cfg(any(test, feature = "testing"))]
impl Disk {
    pub(crate) fn overdraw_journal(&mut self) {
        self.journal.ledger.direct += 2 * self.journal.ring.capacity();
    }

    /// Computes the ledger from scratch, and checks its invariant.
    pub(crate) fn check_journal(&self) -> Result<(), crate::SpaceError> {
        let journal = &self.journal;
        let mut ledger = Ledger { debt: journal.ledger.debt, ..Ledger::new(&self.layout) };
        ledger.queued = journal.queue.iter().map(|queued| queued.cost).sum();
        ledger.states += journal.deferred_drops.iter().map(|(.., charge)| charge).sum::<u64>();
        let mut are_backlogs_right = true;
        for s in self.segments.values() {
            ledger.states += s.account.charge;
            ledger.copies += u64::from(s.account.state_batch.is_some());
            ledger.lasting += s.account.lasting;
            s.log.iter().for_each(|entry| ledger.charge(entry, s.marked));
            let committed = s.unsettled().take_while(|record| record.position.lsn <= s.commit);
            are_backlogs_right &= committed.map(Account::backlog_of).sum::<u64>() == s.account.backlog;
        }
        if ledger != journal.ledger || !are_backlogs_right {
            return Err(crate::SpaceError::WrongTotal("the journal's ledger"));
        }
        match journal.keeps_invariant() && ledger.queued <= journal.ring.free() {
            true => Ok(()),
            false => Err(crate::SpaceError::RingOverdrawn { needed: ledger.total(), room: journal.room() }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::format::journal::{Entry, SegmentState, encode_entry};
    use alloc::{vec, vec::Vec};
    use holdfast_types::{
        Boundary, Epoch, GatewayDedupState, GatewayId, HostId, LogPosition, ProcessIncarnation, SegmentKey,
        SessionId,
    };

    /// `state_bytes` is the room that the journal reserves for a copy's state entry. It must suffice for the longest
    /// encoding, so the numbers are as large as possible, and each list has `count` elements.
    #[test]
    fn the_bounds_cover_a_state_with_the_largest_numbers() {
        let most = u64::MAX;
        for count in [0, 1, 200] {
            let requests = GatewayDedupState {
                low: most,
                done: (0..count).map(|n| (most - n, Lsn(most))).collect(),
                fenced: true,
                fenced_sessions: vec![SessionId(most); count as usize],
            };
            let gateway = |n| GatewayId { host: HostId(u16::MAX), incarnation: ProcessIncarnation(most - n) };
            let mut copy = Segment::new(most);
            copy.repeats.gateways.extend((0..count).map(|n| (gateway(n), requests.clone())));
            copy.versions.boundaries =
                vec![Boundary { lsn: Lsn(most), snapshot: SnapshotNumber::LIVE }; count as usize];

            let mut state = SegmentState {
                sealed: Epoch(most),
                trim: LogPosition::new(Epoch(most), Lsn(most)),
                applied: Lsn(most),
                commit: Lsn(most),
                incomplete_since: Some(Lsn(most)),
                floor: Lsn(most),
                deleted_until: SnapshotNumber::LIVE,
                ..copy.state(true)
            };
            state.pages.newest = most;

            let mut encoded = Vec::new();
            encode_entry(&mut encoded, SegmentKey::default(), &Entry::State(state));
            assert!(encoded.len() as u64 <= state_bytes(&copy), "{count} of each");
        }
    }
}
