//! A token bucket that limits how much may be written in a day.

use holdfast_types::{Duration, Time};

const DAY: Duration = Duration::from_secs(24 * 3600);

/// An allowance that starts full, and refills evenly within a day.
#[derive(Clone, Debug)]
pub(crate) struct DailyBudget {
    /// The time in which one unit is refilled, in nanoseconds.
    refill: u64,
    /// The time at which the allowance is full again.
    full_at: Time,
}

impl DailyBudget {
    pub(crate) const fn new(units: u64) -> DailyBudget {
        DailyBudget { refill: DAY.0 / units, full_at: Time(0) }
    }

    pub(crate) fn is_spent(&self, now: Time) -> bool {
        self.full_at.since(now) >= DAY
    }

    /// Takes `units` from the allowance, which may become negative.
    pub(crate) fn spend(&mut self, now: Time, units: u64) {
        self.full_at = self.full_at.max(now) + Duration(units * self.refill);
    }
}
