//! A round's share of the disk while clients write. What is written in place is not flushed by itself: the next batch of the
//! journal, whose flush clients wait for, carries it along. Thousands of blocks between two batches would make them wait for
//! milliseconds. So each batch lets a round go on by as much as was journaled and a quarter more, which is enough
//! for the round to end before the next one is due. While nobody writes there is no limit.

use crate::disk::Disk;
use crate::writeback::{Round, Stage};
use holdfast_types::{Duration, Time};

/// Without a record for so long nobody writes.
const IDLE_AFTER: Duration = Duration::from_millis(5);
/// What a round may have saved up, so that what it did not use for a while does not come at once.
const MAX_ALLOWANCE_BYTES: u64 = 1 << 20;

/// See the module's text.
#[derive(Debug, Default)]
pub(crate) enum Throttle {
    /// Nobody writes.
    #[default]
    Open,
    /// So many bytes may be written in place until the next batch, or until nobody writes any more.
    Limited { allowed: u64, until: Time },
}

impl Throttle {
    /// A batch with records, of so many bytes, is durable.
    pub(crate) fn batch_done(&mut self, now: Time, bytes: u64) {
        let saved = if let Throttle::Limited { allowed, .. } = self { *allowed } else { 0 };
        *self = Throttle::Limited {
            allowed: (saved + bytes + bytes / 4).min(MAX_ALLOWANCE_BYTES),
            until: now + IDLE_AFTER,
        };
    }

    /// Opens when the time has come.
    pub(crate) fn open_if_idle(&mut self, now: Time) {
        if matches!(self, Throttle::Limited { until, .. } if *until <= now) {
            *self = Throttle::Open;
        }
    }

    /// Whether so many bytes may be written now. The last of what is allowed may be less than they are.
    pub(crate) fn admits(&mut self, bytes: usize) -> bool {
        let Throttle::Limited { allowed, .. } = self else { return true };
        let admits = *allowed > 0;
        *allowed = allowed.saturating_sub(bytes as u64);
        admits
    }
}

impl Disk {
    /// When a round goes on that is held now.
    pub(crate) fn throttled_until(&self) -> Option<Time> {
        let Throttle::Limited { until, .. } = self.throttle else { return None };
        let waits = |round: &Round| round.stage == Stage::WritingData && !round.queued.is_empty();
        self.round.as_ref().filter(|round| !self.failed && waits(round)).map(|_| until)
    }

    /// Somebody waits for what rounds do, or the ring for the room that they make.
    pub(crate) fn round_is_awaited(&self) -> bool {
        self.ring.used() > self.ring.capacity() / 2
            || self.journal.blocked
            || self.space_wanted
            || !self.checkpoint.is_empty()
            || !self.extent_waiters.is_empty()
            || self.round.as_ref().is_some_and(|round| !round.waiters.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_lets_a_round_write_somewhat_more_than_was_journaled() {
        let mut throttle = Throttle::default();
        assert!(throttle.admits(usize::MAX), "nobody writes");
        throttle.batch_done(Time(0), 8192);
        assert!(throttle.admits(4096) && throttle.admits(4096) && throttle.admits(4096));
        assert!(!throttle.admits(4096));
        throttle.open_if_idle(Time(IDLE_AFTER.0 - 1));
        assert!(!throttle.admits(4096));
        throttle.open_if_idle(Time(IDLE_AFTER.0));
        assert!(throttle.admits(4096), "nobody writes any more");
    }

    #[test]
    fn unused_allowance_accumulates_up_to_a_limit() {
        let mut throttle = Throttle::default();
        (0..1000).for_each(|_| throttle.batch_done(Time(0), 1 << 20));
        let blocks = (0..1000).take_while(|_| throttle.admits(4096)).count();
        assert_eq!(blocks as u64, MAX_ALLOWANCE_BYTES / 4096);
    }
}
