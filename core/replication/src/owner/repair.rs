//! Repair of damaged blocks.
//!
//! The owner reads the committed block from another copy in the in-sync set S. This block replaces the
//! damaged one if both have the same LSN. A partial write is never merged into a damaged block before its
//! repair (replication.md H17).
//!
//! A block is unreadable only when every copy in S has reported that it cannot supply the block. If a copy is
//! unreachable or has not received the commit LSN yet, the repair waits for that copy.

use super::read::BlockRead;
use super::{Owner, OwnerOutput};
use crate::event::ReplicationEvent;
use crate::message::Body;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use holdfast_types::{BlockIndex, Duration, ImageBlock, Lsn, ReplicaRef, Time};

/// Time after which a repair stops waiting for a reply and requests the block from another copy.
const REPLY_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval at which a waiting repair looks for a copy that is reachable and current enough to supply the
/// block.
const SOURCE_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A block that is being repaired.
#[derive(Debug)]
struct Repair {
    group: u64,
    bad: ReplicaRef,
    block: BlockIndex,
    /// The commit LSN at the time when the damage was found. A copy must have reached this LSN to supply the
    /// block, so that its version is not outdated.
    min: Lsn,
    /// The damaged copy, and the copies that cannot supply the block.
    without: BTreeSet<ReplicaRef>,
    /// Recipient of the last request: first the copy that supplies the intact block, then the damaged copy.
    asked: Option<ReplicaRef>,
    healing_from: Option<ReplicaRef>,
    until: Time,
}

/// The operation that found the damage and waits for the repair.
#[derive(Debug)]
pub(super) enum FoundBy {
    Read(BlockRead),
    Check,
    Resync,
}

/// Blocks that were found damaged together.
#[derive(Debug)]
struct Group {
    found_by: FoundBy,
    left: usize,
    failed: bool,
}

/// An owner's repairs, keyed by the number of their request in flight.
#[derive(Debug, Default)]
pub(crate) struct Repairs {
    by_number: BTreeMap<u64, Repair>,
    groups: BTreeMap<u64, Group>,
    next_group: u64,
}

impl Repairs {
    pub(crate) fn is_idle(&self) -> bool {
        self.by_number.is_empty()
    }
    /// Iterates over the reads that wait for a repair.
    pub(crate) fn reads(&self) -> impl Iterator<Item = &BlockRead> {
        self.groups.values().filter_map(|group| match &group.found_by {
            FoundBy::Read(read) => Some(read),
            FoundBy::Check | FoundBy::Resync => None,
        })
    }
    pub(super) fn any_for_resync(&self) -> bool {
        self.groups.values().any(|group| matches!(group.found_by, FoundBy::Resync))
    }

    /// Drops the waiting reads when the owner ends, so that they are not retried after their repair.
    pub(crate) fn forget_reads(&mut self) {
        self.groups.clear();
    }
}

impl Owner {
    /// Repairs `blocks` on the copy `bad`, and then resumes the operation that found the damage.
    pub(super) fn repair(
        &mut self,
        now: Time,
        bad: ReplicaRef,
        blocks: Vec<BlockIndex>,
        found_by: FoundBy,
        out: &mut Vec<OwnerOutput>,
    ) {
        let group = self.repairs.next_group;
        self.repairs.next_group += 1;
        self.repairs.groups.insert(group, Group { found_by, left: blocks.len(), failed: false });
        for block in blocks {
            self.event(ReplicationEvent::BadBlock { replica: bad, block }, out);
            let min = self.commit;
            let without = BTreeSet::from([bad]);
            let repair =
                Repair { group, bad, block, min, without, asked: None, healing_from: None, until: now };
            self.ask_source(now, repair, out);
        }
    }

    fn ask_source(&mut self, now: Time, mut repair: Repair, out: &mut Vec<OwnerOutput>) {
        let left: Vec<ReplicaRef> =
            self.set.iter().filter(|r| !repair.without.contains(*r)).copied().collect();
        if left.is_empty() {
            self.event(ReplicationEvent::Unreadable { block: repair.block }, out);
            return self.repair_ended(now, repair.group, false, out);
        }
        repair.healing_from = None;
        let has_it = |r: &&ReplicaRef| self.copies.get(*r).is_some_and(|c| c.up && c.committed >= repair.min);
        let ready: Vec<ReplicaRef> = left.iter().filter(has_it).copied().collect();
        let other = ready.iter().find(|r| repair.asked != Some(**r)).or(ready.first());
        let Some(source) = other.copied() else {
            return self.await_source(now, left, repair, out);
        };
        repair.asked = Some(source);
        repair.until = now + REPLY_TIMEOUT;
        let number = self.number();
        let block = repair.block;
        let min_lsn = repair.min;
        self.repairs.by_number.insert(number, repair);
        self.send(source, Body::Read { number, block, min_lsn }, out);
    }

    /// Defers a repair because none of the copies in `left` can supply the block yet. Sends the commit LSN to
    /// those that lack it, so that they become usable.
    fn await_source(
        &mut self,
        now: Time,
        left: Vec<ReplicaRef>,
        mut repair: Repair,
        out: &mut Vec<OwnerOutput>,
    ) {
        for copy in left {
            if self.copies.get(&copy).is_some_and(|c| c.up && c.next.is_some() && c.sent_commit < repair.min)
            {
                self.probe_copy(now, copy, out);
            }
        }
        repair.asked = None;
        repair.until = now + SOURCE_POLL_INTERVAL;
        let number = self.number();
        self.repairs.by_number.insert(number, repair);
    }

    pub(super) fn repair_read(
        &mut self,
        now: Time,
        copy: ReplicaRef,
        number: u64,
        block: Option<ImageBlock>,
        out: &mut Vec<OwnerOutput>,
    ) {
        if self
            .repairs
            .by_number
            .get(&number)
            .is_none_or(|r| r.asked != Some(copy) || r.healing_from.is_some())
        {
            return;
        }
        let Some(mut repair) = self.repairs.by_number.remove(&number) else { return };
        let Some(block) = block.filter(|b| b.block == repair.block) else {
            repair.without.insert(copy);
            return self.ask_source(now, repair, out);
        };
        repair.healing_from = Some(copy);
        repair.asked = Some(repair.bad);
        repair.until = now + REPLY_TIMEOUT;
        let bad = repair.bad;
        let number = self.number();
        self.repairs.by_number.insert(number, repair);
        self.send(bad, Body::Heal { number, block }, out);
    }

    pub(super) fn repair_healed(
        &mut self,
        now: Time,
        copy: ReplicaRef,
        number: u64,
        replaced: bool,
        out: &mut Vec<OwnerOutput>,
    ) {
        if self.repairs.by_number.get(&number).is_none_or(|r| r.bad != copy) {
            return;
        }
        let Some(repair) = self.repairs.by_number.remove(&number) else { return };
        if replaced && let Some(from) = repair.healing_from {
            self.event(ReplicationEvent::Healed { replica: repair.bad, block: repair.block, from }, out);
            self.check_healed(repair.bad, repair.block);
        }
        // A block that was not replaced has been overwritten in the meantime, which also counts as success.
        self.repair_ended(now, repair.group, true, out);
    }

    fn repair_ended(&mut self, now: Time, group: u64, good: bool, out: &mut Vec<OwnerOutput>) {
        let Some(entry) = self.repairs.groups.get_mut(&group) else { return };
        entry.left -= 1;
        entry.failed |= !good;
        if entry.left > 0 {
            return;
        }
        let Some(entry) = self.repairs.groups.remove(&group) else { return };
        match entry.found_by {
            FoundBy::Read(read) if entry.failed => self.read_failed(now, read, out),
            FoundBy::Read(read) => self.read_again(now, read, out),
            FoundBy::Check => self.check_repaired(now, out),
            // A resync polls `any_for_resync`.
            FoundBy::Resync => {}
        }
    }

    /// Redirects the repair requests that were sent to a copy that has become unreachable.
    pub(super) fn repairs_link_down(&mut self, now: Time, copy: ReplicaRef, out: &mut Vec<OwnerOutput>) {
        let asked = |r: &Repair| r.asked == Some(copy);
        self.retry_repairs(now, asked, out);
    }

    /// Retries the repairs that have found no copy to read from yet. Called after a copy has reported
    /// progress.
    pub(super) fn retry_waiting_repairs(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        self.retry_repairs(now, |r| r.asked.is_none(), out);
    }

    pub(super) fn repairs_timer(&mut self, now: Time, out: &mut Vec<OwnerOutput>) {
        self.retry_repairs(now, |r| r.until <= now, out);
    }

    fn retry_repairs(&mut self, now: Time, which: impl Fn(&Repair) -> bool, out: &mut Vec<OwnerOutput>) {
        let numbers: Vec<u64> =
            self.repairs.by_number.iter().filter(|(_, r)| which(r)).map(|(number, _)| *number).collect();
        for number in numbers {
            if let Some(repair) = self.repairs.by_number.remove(&number) {
                if repair.healing_from.is_some() {
                    // End the repair although the damaged copy did not confirm it. If the block is still
                    // damaged, the next read detects that again.
                    self.repair_ended(now, repair.group, true, out);
                } else {
                    self.ask_source(now, repair, out);
                }
            }
        }
    }

    pub(super) fn repairs_timer_at(&self) -> Option<Time> {
        self.repairs.by_number.values().map(|r| r.until).min()
    }
}
