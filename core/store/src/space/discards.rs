//! Limits the blocks that a volume's discards still have to copy for snapshots (docs/design/store.md#the-ledger). A discard's
//! record holds the journal's tail until that is done, and with it the writes of all volumes.

use crate::disk::Disk;
use crate::segment::Segment;
use alloc::collections::BTreeMap;
use holdfast_types::{Lsn, SegmentId, SegmentKey, Time};

/// Number of blocks waiting to be copied from which a volume's next discard must wait.
const MAX_BACKLOG: u64 = 2048;

/// The blocks that discards may have to copy.
#[derive(Debug, Default)]
pub(super) struct Discards {
    /// The unapplied records, by segment and LSN.
    logged: BTreeMap<(SegmentKey, Lsn), u64>,
    /// The discards that have their credit, but whose records have not arrived.
    expected: BTreeMap<SegmentKey, Expected>,
}

#[derive(Clone, Copy, Debug)]
struct Expected {
    /// The LSN after which the last of these discards will arrive.
    after: Lsn,
    blocks: u64,
    until: Time,
}

impl Discards {
    /// Notes that discards up to `lsn` have entered the log.
    pub(super) fn note_logged(&mut self, key: SegmentKey, lsn: Lsn, blocks: u64) {
        self.logged.extend((blocks > 0).then_some(((key, lsn), blocks)));
        if let Some(expected) = self.expected.remove(&key).filter(|expected| lsn <= expected.after) {
            self.expected
                .insert(key, Expected { blocks: expected.blocks.saturating_sub(blocks), ..expected });
        }
    }
}

impl Disk {
    /// Forgets the discards that have been written back or have left the log.
    pub(crate) fn forget_finished_discards(&mut self) {
        let is_pending = |s: &Segment, lsn: Lsn| s.settled < lsn && lsn <= s.last().lsn;
        let logged = &mut self.space.discards.logged;
        logged.retain(|(key, lsn), _| self.segments.get(key).is_some_and(|s| is_pending(s, *lsn)));
    }

    /// Returns the number of blocks of the copy's expected discards that precede a new discard after LSN `after`.
    fn expected_before(&self, key: SegmentKey, after: Lsn) -> u64 {
        let lags = self.segments.get(&key).is_some_and(|s| s.last().lsn < after);
        let expected = self.space.discards.expected.get(&key);
        expected.filter(|expected| lags && expected.after < after).map_or(0, |expected| expected.blocks)
    }

    /// Notes that a discard has received its credit, so that its record is expected.
    pub(super) fn expect_discard(&mut self, key: SegmentKey, after: Lsn, blocks: u64, until: Time) {
        let blocks = blocks + self.expected_before(key, after);
        self.space.discards.expected.insert(key, Expected { after, blocks, until });
    }

    /// Returns true if a discard must wait for its credit. A hung disk grants the credit at once, so that the owner
    /// notices the missing acknowledgement and continues without this copy.
    ///
    /// The credits of later segments do not count. Two discards could otherwise wait for each other on two disks.
    pub(super) fn must_discard_wait(&mut self, now: Time, key: SegmentKey, after: Lsn) -> bool {
        self.forget_finished_discards();
        self.space.discards.expected.retain(|_, expected| expected.until > now);
        let Discards { logged, expected } = &self.space.discards;
        let volume = key.segment.volume;
        let first = SegmentKey { segment: SegmentId { volume, index: 0 }, ..SegmentKey::default() };
        let logged = logged.range((first, Lsn(0))..).take_while(|((key, _), _)| key.segment.volume == volume);
        let backlog = logged.map(|(_, blocks)| blocks).sum::<u64>()
            + expected.range(first..key).map(|(_, expected)| expected.blocks).sum::<u64>()
            + self.expected_before(key, after);
        backlog >= MAX_BACKLOG && !self.device.is_silent()
    }
}
