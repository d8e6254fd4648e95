//! Schedules, and the rules for how many of their results are kept.

use crate::UnixSeconds;
use alloc::{vec, vec::Vec};
use serde::{Deserialize, Serialize};

const DAY_SECONDS: u64 = 24 * 3600;
/// Days from the Monday before 1970-01-01 to that day.
const DAYS_AFTER_MONDAY: u64 = 3;

/// A schedule of snapshots or backups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    pub every_seconds: u64,
    /// Runs are due at this many seconds after each multiple of `every_seconds` since 1970, UTC.
    pub offset_seconds: u64,
    pub retention: Retention,
    /// The time when the schedule was set.
    pub since: UnixSeconds,
    /// The time of the last result, even if that is deleted. Zero if there was none.
    pub last_run: UnixSeconds,
}

/// The results to keep. A result is kept if any rule keeps it. Days and weeks are in UTC.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// Number of latest results.
    pub last: u16,
    /// Number of latest days with a result. The last result of each is kept.
    pub daily: u16,
    /// The same for weeks, which start on Monday.
    pub weekly: u16,
}

impl Schedule {
    /// Returns the time when the next run is due. The first one is due at once.
    pub fn due(&self) -> UnixSeconds {
        let every = self.every_seconds.max(1);
        let offset = self.offset_seconds % every;
        let next = ((self.last_run.0 + every - offset) / every).saturating_mul(every).saturating_add(offset);
        UnixSeconds(if self.last_run.0 == 0 { 0 } else { next }).max(self.since)
    }

    /// Returns true if the next run should have ended by now.
    pub fn is_overdue(&self, now: UnixSeconds) -> bool {
        now.0 >= self.due().0.saturating_add((self.every_seconds / 2).clamp(30, DAY_SECONDS / 4))
    }
}

impl Retention {
    /// Returns the maximum number of results that the rules keep.
    pub fn most(&self) -> usize {
        [self.last, self.daily, self.weekly].into_iter().map(usize::from).sum()
    }

    /// Returns for each result whether it is kept. `times` lists the results, oldest first. The newest is always
    /// kept.
    pub fn keeps(&self, times: &[UnixSeconds]) -> Vec<bool> {
        let mut kept = vec![false; times.len()];
        kept.iter_mut().rev().take(self.last.max(1).into()).for_each(|kept| *kept = true);
        for (count, days) in [(self.daily, 1), (self.weekly, 7)] {
            let period =
                |i: usize| times.get(i).map(|time| (time.0 / DAY_SECONDS + DAYS_AFTER_MONDAY) / days);
            let last_of_period = (0..times.len()).rev().filter(|i| period(*i) != period(i + 1));
            last_of_period.take(count.into()).for_each(|i| kept[i] = true);
        }
        kept
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Monday, 2026-12-21, 00:00 UTC.
    const MONDAY: u64 = 1_797_811_200;

    #[test]
    fn retention_keeps_the_last_result_of_each_day_and_week() {
        let hours = [-30, -2, 1, 9, 25, 26, 50, 51, 52];
        let times = hours.map(|hour: i64| UnixSeconds(MONDAY.saturating_add_signed(hour * 3600)));
        let kept = |last, daily, weekly| -> Vec<i64> {
            let keeps = Retention { last, daily, weekly }.keeps(&times);
            hours.into_iter().zip(keeps).filter_map(|(hour, keeps)| keeps.then_some(hour)).collect()
        };
        assert_eq!(kept(2, 0, 0), [51, 52]);
        assert_eq!(kept(0, 3, 0), [9, 26, 52]);
        assert_eq!(kept(2, 2, 5), [-2, 26, 51, 52]);
    }

    #[test]
    fn a_late_run_does_not_delay_the_next_one() {
        let schedule = Schedule { every_seconds: DAY_SECONDS, offset_seconds: 7200, ..Schedule::default() };
        let next = |seconds| {
            Schedule { last_run: UnixSeconds(MONDAY + seconds), ..schedule.clone() }.due().0 - MONDAY
        };
        assert_eq!([next(7199), next(7200), next(9000)], [7200, DAY_SECONDS + 7200, DAY_SECONDS + 7200]);
    }
}
