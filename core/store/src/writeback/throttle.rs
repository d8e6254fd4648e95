//! Throttling of writeback while clients write. Data written in place is flushed along with the next journal
//! batch, and clients wait for that flush. Without a limit, writeback could write thousands of blocks between
//! two batches and delay clients by milliseconds.
//!
//! Each batch therefore allows writeback to write 1.25 times the batch's size. This is enough for a writeback
//! round to finish before the next is due. There is no limit while no client writes.

use holdfast_types::{Duration, Time};

/// Time without a journalled record after which clients count as idle.
const IDLE_AFTER: Duration = Duration::from_millis(5);
/// Maximum unused allowance that writeback can accumulate. This limits the size of bursts.
const MAX_ALLOWANCE_BYTES: u64 = 1 << 20;
/// Allowance that writeback receives at once. Each portion wakes the thread, however small it is.
const PORTION_BYTES: u64 = 32 << 10;

/// The state of the writeback throttle.
#[derive(Debug, Default)]
pub(crate) enum Throttle {
    /// No client is writing, so writeback is unlimited.
    #[default]
    Open,
    /// Writeback may write `allowed` bytes before the next batch. Without another batch, the limit ends at `until`.
    /// `earned` is further allowance that has not yet reached [`PORTION_BYTES`].
    Limited { allowed: u64, earned: u64, until: Time },
}

impl Throttle {
    /// Increases writeback's allowance after a journal batch with records has become durable. `bytes` is the
    /// size of the batch.
    pub(crate) fn batch_done(&mut self, now: Time, bytes: u64) {
        let (saved, earned) = match *self {
            Throttle::Limited { allowed, earned, .. } => (allowed, earned),
            Throttle::Open => (0, 0),
        };
        let earned = earned + bytes + bytes / 4;
        let portion = if earned < PORTION_BYTES { 0 } else { earned };
        *self = Throttle::Limited {
            allowed: (saved + portion).min(MAX_ALLOWANCE_BYTES),
            earned: earned - portion,
            until: now + IDLE_AFTER,
        };
    }

    /// Lifts the limit if it has expired.
    pub(crate) fn open_if_idle(&mut self, now: Time) {
        if matches!(self, Throttle::Limited { until, .. } if *until <= now) {
            *self = Throttle::Open;
        }
    }

    /// Charges `bytes` to the allowance and returns true if the write may proceed. The last admitted write
    /// may exceed the remaining allowance.
    pub(crate) fn admits(&mut self, bytes: usize) -> bool {
        let Throttle::Limited { allowed, .. } = self else { return true };
        let admits = *allowed > 0;
        *allowed = allowed.saturating_sub(bytes as u64);
        admits
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_batch_lets_a_round_write_somewhat_more_than_was_journaled() {
        let mut throttle = Throttle::default();
        assert!(throttle.admits(usize::MAX), "nobody writes");
        for _ in 0..3 {
            throttle.batch_done(Time(0), 8192);
            assert!(!throttle.admits(4096), "the allowance is less than a portion");
        }
        throttle.batch_done(Time(0), 8192);
        assert!((0..10).all(|_| throttle.admits(4096)));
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
