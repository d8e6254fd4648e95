//! Admission of the requests that write to the journal. A request that the ledger cannot take waits here, before it
//! has changed its copy. The copies take turns, and the requests of one copy keep their order.
//!
//! A volume may have only as much data waiting for writeback as the ring has spare. A guest that writes faster than
//! the disk therefore waits while there is still room for the others (Choudhury and Hahne, "Dynamic queue length
//! thresholds for shared-memory packet switches", 1998).
//!
//! On a shared disk, appends also wait here for the next batch. The volumes then take turns until that batch is full, so
//! the journal's own queue stays short, and keeps its order (`device/sharing.rs`).

use super::ledger::{SMALL_ENTRY_COST, dedup_bytes, entry_cost, record_charge, record_cost, shared_cost};
use super::ledger::{state_bytes, state_charge};
use crate::api::{StoreEvent, StoreOutput};
use crate::disk::{Disk, refuse};
use crate::fair_queue::FairQueue;
use crate::segment::Segment;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::vec::Vec;
use holdfast_types::{OrderToken, Record, SegmentKey, StoreOrder, StoreRefusal, VolumeId};

/// Maximum bytes of data in waiting requests. Further appends are refused, and their owners retry.
const MAX_WAITING_BYTES: usize = 64 << 20;
/// Bytes of waiting data from which appends no longer wait for the next batch, because that would lead to refusals.
const SPILL_BYTES: usize = MAX_WAITING_BYTES / 8 * 7;

/// The waiting requests of one copy, in their order.
type Orders = VecDeque<(OrderToken, StoreOrder)>;

/// The requests that wait for admission.
#[derive(Debug, Default)]
pub(super) struct Waiting {
    orders: BTreeMap<SegmentKey, Orders>,
    /// The keys of `orders` that wait for room in the ring, in the order of their turns.
    turns: VecDeque<SegmentKey>,
    /// The other keys of `orders`, which wait for the next batch. A key may stay after its requests were refused.
    next_batch: FairQueue<VolumeId, SegmentKey>,
    bytes: usize,
    /// True if a request waits for room in the ring. Appends with data then wait behind it.
    pub is_short: bool,
    /// True if a volume waits because it has more than its share.
    pub is_crowded: bool,
    /// The values of `is_short` and `is_crowded` before the current attempt to admit the waiting requests. Only a new
    /// reason to wait triggers reclaiming, which costs a visit to every copy.
    were: (bool, bool),
    /// True if room may have become free since the last attempt.
    pub is_due: bool,
    /// True if the last new copy was refused.
    refuses_copies: bool,
}

impl Waiting {
    pub(super) fn is_empty(&self) -> bool {
        self.orders.is_empty()
    }

    fn push(&mut self, key: SegmentKey, token: OrderToken, order: StoreOrder) {
        self.bytes += data_bytes(&order);
        let queue = self.orders.entry(key).or_default();
        self.turns.extend(queue.is_empty().then_some(key));
        queue.push_back((token, order));
    }

    /// Lets a copy wait for its volume's turn. `queue` has the copy's requests, and is not in `orders`.
    fn await_batch(&mut self, key: SegmentKey, queue: Orders) {
        let Some((_, first)) = queue.front() else { return };
        self.next_batch.push(key.segment.volume, data_bytes(first) as u64, key);
        self.orders.insert(key, queue);
    }

    /// Removes the copy's requests for which `which` is true.
    fn take(
        &mut self,
        key: SegmentKey,
        mut which: impl FnMut(&StoreOrder) -> bool,
    ) -> Vec<(OrderToken, StoreOrder)> {
        let Some(queue) = self.orders.remove(&key) else { return Vec::new() };
        let (taken, kept): (Vec<_>, Vec<_>) = queue.into_iter().partition(|(_, order)| which(order));
        self.bytes -= taken.iter().map(|(_, order)| data_bytes(order)).sum::<usize>();
        if kept.is_empty() {
            self.turns.retain(|turn| *turn != key);
        } else {
            self.orders.insert(key, kept.into());
        }
        self.is_due = true;
        taken
    }

    pub(super) fn abandon(&mut self) -> impl Iterator<Item = (SegmentKey, OrderToken)> {
        let orders = core::mem::take(self).orders.into_iter();
        orders.flat_map(|(key, queue)| queue.into_iter().map(move |(token, _)| (key, token)))
    }
}

fn records(order: &StoreOrder) -> &[Record] {
    if let StoreOrder::Append { records, .. } = order { records } else { &[] }
}

fn data_bytes(order: &StoreOrder) -> usize {
    records(order).iter().map(Record::data_bytes).sum()
}

fn is_append(order: &StoreOrder) -> bool {
    matches!(order, StoreOrder::Append { .. })
}

/// Returns upper bounds of the cost of a request's entries, and of the bytes that it adds to the reserve.
fn cost_of(s: &Segment, order: &StoreOrder) -> (u64, u64) {
    let is_new = s.account.state_batch.is_none();
    let (states, growth) = match order {
        StoreOrder::Complete { dedup } => (1, dedup_bytes(dedup)),
        StoreOrder::Reset { .. } => (1, 0),
        _ => (u64::from(is_new), 0),
    };
    let state = if states > 0 { entry_cost(state_bytes(s) + growth) } else { 0 };
    let cost = 2 * SMALL_ENTRY_COST + state + records(order).iter().map(record_cost).sum::<u64>();
    let charge = if is_new { state_charge(s) } else { 0 } + shared_cost(growth);
    (cost, charge + records(order).iter().map(record_charge).sum::<u64>())
}

/// The decision about a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Accept,
    Wait,
    Refuse(StoreRefusal),
}

impl Disk {
    /// Executes a request that may write to the journal, or lets it wait.
    pub(crate) fn submit_to_journal(
        &mut self,
        key: SegmentKey,
        token: OrderToken,
        order: StoreOrder,
        out: &mut Vec<StoreOutput>,
    ) {
        // The caller may have submitted this append before it saw the refusal of an earlier one. The LSNs could be
        // consecutive by chance, so they cannot show that records are missing.
        let verdict = match self.refusing.get(&key).filter(|_| is_append(&order)) {
            Some(refusal) => Verdict::Refuse(*refusal),
            None if self.journal.waiting.orders.contains_key(&key) => Verdict::Wait,
            None if self.must_await_batch(&order) => {
                self.journal.waiting.bytes += data_bytes(&order);
                return self.journal.waiting.await_batch(key, VecDeque::from([(token, order)]));
            }
            None => self.judge(key, &order, out),
        };
        let bytes = data_bytes(&order);
        let refusal = match verdict {
            Verdict::Accept => {
                self.execute_logged(key, token, order, out);
                return;
            }
            Verdict::Wait if bytes == 0 || self.journal.waiting.bytes + bytes <= MAX_WAITING_BYTES => {
                return self.journal.waiting.push(key, token, order);
            }
            Verdict::Wait => StoreRefusal::Later,
            Verdict::Refuse(refusal) => refusal,
        };
        self.refusing.extend(is_append(&order).then_some((key, refusal)));
        refuse(key, token, refusal, out);
    }

    /// Returns true if a request must wait until the next batch is built, and its volume has its turn.
    fn must_await_batch(&self, order: &StoreOrder) -> bool {
        self.batch_limit().is_some() && data_bytes(order) > 0
    }

    /// Returns the bytes of appends that the next batch should take, or `None` if no append should wait for its turn.
    fn batch_limit(&self) -> Option<u64> {
        // A batch that the disk cannot store may last for long. The appends behind it must be judged, and refused.
        let can_wait = self.journal.waiting.bytes < SPILL_BYTES && !self.device.is_backing_full();
        self.device.batch_limit().filter(|_| can_wait)
    }

    /// Decides whether a request that writes to the journal is accepted, must wait, or is refused. Its `cost` is the room
    /// for its own entries. Its `charge` is the room that the journal must reserve for later entries on its behalf.
    fn judge(&mut self, key: SegmentKey, order: &StoreOrder, out: &mut Vec<StoreOutput>) -> Verdict {
        let Some(segment) = self.segments.get(&key) else { return Verdict::Refuse(StoreRefusal::Unknown) };

        // A copy without a state entry is new to the journal. Only the first of a series of refusals is reported.
        if segment.account.state_batch.is_none() {
            let is_full = !self.journal.ledger.accepts_copy();
            let was_full = core::mem::replace(&mut self.journal.waiting.refuses_copies, is_full);
            if is_full {
                if !was_full {
                    out.push(StoreOutput::Event(StoreEvent::JournalFull));
                }
                return Verdict::Refuse(StoreRefusal::Later);
            }
        }

        let (cost, charge) = cost_of(segment, order);
        let has_data = data_bytes(order) > 0;
        let journal = &self.journal;
        let spare = self.journal.spare();
        if !journal.may_reserve(charge, has_data) {
            // Recording the commit positions releases charges, so the request can wait for that. Trimming the logs
            // releases charges too. Other charges may last as long as an owner is unreachable.
            if !journal.unmarked.is_empty() {
                return Verdict::Wait;
            }

            // Each request to advance the tail costs a visit to every copy. Make a new request only after the tail has
            // passed the previous one.
            let is_urged = journal.reclaim.urged_before > journal.ring.tail().sequence;
            if journal.ledger.trimmable > 0 && !is_urged {
                self.journal.leave_behind(self.journal.next_sequence() - 1);
            }
            return Verdict::Refuse(StoreRefusal::Later);
        }

        // The journal is short if it lacks room for this request, or if others already wait for room. It is crowded if
        // this volume has more data waiting for writeback than the journal has spare.
        let needed = cost + charge + if has_data { journal.slack() } else { 0 };
        let must_queue = (has_data && journal.waiting.is_short) || !journal.deferred_drops.is_empty();
        let is_short = spare < needed || must_queue;
        let is_crowded =
            has_data && journal.ring.used_with_direct() > spare && self.backlog(key.segment.volume) > spare;

        // Refuse records that would only queue up, so that the owner learns why this copy lags.
        let cannot_write =
            self.device.retries_batch() || self.device.is_backing_full() && (is_short || is_crowded);
        if cannot_write && is_append(order) {
            return Verdict::Refuse(StoreRefusal::Full);
        }

        if !is_short && !is_crowded {
            return Verdict::Accept;
        }

        // Record why the request waits. A crowded volume does not mark the journal as short, because the other volumes
        // would then queue behind it.
        let waiting = &mut self.journal.waiting;
        let (was_short, was_crowded) = waiting.were;
        let is_known_reason = if is_crowded {
            core::mem::replace(&mut waiting.is_crowded, true) || was_crowded
        } else {
            core::mem::replace(&mut waiting.is_short, true) || was_short
        };

        // Only a new reason to wait triggers reclaiming, which costs a visit to every copy.
        self.journal.reclaim.is_due |= !is_known_reason;
        Verdict::Wait
    }

    /// Returns the bytes of a volume's committed records that wait for writeback.
    fn backlog(&self, volume: VolumeId) -> u64 {
        self.writeback
            .dirty_copies(volume)
            .filter_map(|key| self.segments.get(key))
            .map(|s| s.account.backlog)
            .sum()
    }

    /// Executes the waiting requests for which there is room now.
    pub(crate) fn admit_waiting(&mut self, out: &mut Vec<StoreOutput>) {
        let waiting = &mut self.journal.waiting;
        if !core::mem::take(&mut waiting.is_due) && !self.device.is_backing_full() {
            return;
        }
        waiting.were = (core::mem::take(&mut waiting.is_short), core::mem::take(&mut waiting.is_crowded));
        if waiting.turns.is_empty() {
            return waiting.were = (false, false);
        }
        let mut passed = VecDeque::new();
        while let Some(key) = self.journal.waiting.turns.pop_front() {
            let Some(mut queue) = self.journal.waiting.orders.remove(&key) else { continue };
            let has_room = |(_, order): &(_, _)| {
                self.must_await_batch(order) && self.judge(key, order, out) == Verdict::Accept
            };
            if queue.front().is_some_and(has_room) {
                self.journal.waiting.await_batch(key, queue);
                continue;
            }

            let is_admitted = self.admit_first(key, &mut queue, out);
            if !queue.is_empty() {
                self.journal.waiting.orders.insert(key, queue);
                if is_admitted { &mut self.journal.waiting.turns } else { &mut passed }.push_back(key);
            }
        }
        self.journal.waiting.turns = passed;
        self.journal.waiting.were = (false, false);
    }

    /// Fills the next batch with the requests that wait for it. The volumes take turns.
    pub(crate) fn admit_in_turns(&mut self, out: &mut Vec<StoreOutput>) {
        let mut admitted = 0;
        while !self.journal.waiting.next_batch.is_empty() {
            // The first append is taken whatever its size. A large one thus never delays a small one in the same batch.
            let room = match self.batch_limit() {
                Some(_) if self.journal.in_flight.is_some() => return,
                Some(limit) if admitted > 0 && !self.journal.queue.is_empty() => {
                    limit.saturating_sub(admitted)
                }
                _ => u64::MAX,
            };

            let Some(key) = self.journal.waiting.next_batch.pop_within(room) else { return };
            let Some(mut queue) = self.journal.waiting.orders.remove(&key) else { continue };
            let bytes = queue.front().map_or(0, |(_, order)| data_bytes(order));
            let is_admitted = self.admit_first(key, &mut queue, out);

            let waiting = &mut self.journal.waiting;
            if is_admitted {
                admitted += bytes as u64;
                waiting.await_batch(key, queue);
            } else {
                waiting.orders.insert(key, queue);
                waiting.turns.push_back(key);
            }
        }
    }

    /// Executes or refuses the first of a copy's waiting requests. Returns false if it must go on waiting.
    fn admit_first(&mut self, key: SegmentKey, queue: &mut Orders, out: &mut Vec<StoreOutput>) -> bool {
        let verdict = queue.front().map_or(Verdict::Wait, |(_, order)| self.judge(key, order, out));
        let Some((token, order)) = queue.pop_front_if(|_| verdict != Verdict::Wait) else { return false };
        self.journal.waiting.bytes -= data_bytes(&order);
        let was_append = is_append(&order);
        let refusal = match verdict {
            Verdict::Refuse(refusal) => {
                refuse(key, token, refusal, out);
                Some(refusal)
            }
            Verdict::Accept | Verdict::Wait => self.execute_logged(key, token, order, out),
        };
        if let Some(refusal) = refusal.filter(|_| was_append) {
            self.refusing.insert(key, refusal);
            queue.retain(|(token, order)| {
                self.journal.waiting.bytes -= data_bytes(order);
                is_append(order).then(|| refuse(key, *token, refusal, out)).is_none()
            });
        }
        true
    }

    /// Refuses the copy's waiting requests for which `which` is true.
    pub(crate) fn refuse_waiting(
        &mut self,
        key: SegmentKey,
        which: impl FnMut(&StoreOrder) -> bool,
        refusal: StoreRefusal,
        out: &mut Vec<StoreOutput>,
    ) {
        for (token, _) in self.journal.waiting.take(key, which) {
            refuse(key, token, refusal, out);
        }
    }
}
