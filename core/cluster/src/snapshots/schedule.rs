//! Schedules, and the rules for how many of their results are kept.
//!
//! A run is due as soon as the wall clock or the cluster's uptime says so. A result is deleted only if both say so.
//! A wrong clock can therefore cause additional results, but no loss (docs/design/snapshots.md#clocks).

use super::calendar::{DAY_SECONDS, Zone, month_number};
use crate::uptime::{MAX_STEP_SECONDS, tolerance};
use crate::{Moment, UnixSeconds, Uptime};
use alloc::{vec, vec::Vec};
use serde::{Deserialize, Serialize};

/// Weeks start on Monday. The first one was 1970-01-05.
const WEEKS: Grid = Grid { seconds: 7 * DAY_SECONDS, offset: 4 * DAY_SECONDS };
/// Longest interval that ignores daylight saving time. Such a schedule would otherwise pause while an hour is repeated.
const STEADY_INTERVAL_SECONDS: u64 = 3600;
/// Least number of steps that the uptime makes between two runs.
const STEPS_PER_INTERVAL: u64 = 10;

/// A schedule of snapshots or backups.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    pub every_seconds: u64,
    /// Runs are due at this many seconds after each multiple of `every_seconds` since 1970, in `zone`.
    pub offset_seconds: u64,
    pub retention: Retention,
    /// The time when the schedule was set.
    pub since: Moment,
    /// The time of the last result, even if that is deleted. Backups have it in [`crate::BackupState::last_runs`].
    pub last_run: Option<Moment>,
    pub zone: Zone,
}

/// The results to keep. A result is kept if any rule keeps it. The calendar is that of the schedule's zone.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retention {
    /// Number of latest results.
    pub last: u16,
    /// Number of latest days with a result. The last result of each is kept.
    pub daily: u16,
    /// Number of latest weeks with a result. The last result of each is kept. Weeks start on Monday.
    pub weekly: u16,
    pub monthly: u16,
    pub yearly: u16,
}

/// A division of the calendar.
#[derive(Clone, Copy)]
enum Periods {
    /// The periods at whose starts the runs are due.
    Intervals,
    Days,
    Weeks,
    Months,
    Years,
}

/// A division of local time into periods of equal length.
#[derive(Clone, Copy)]
struct Grid {
    seconds: u64,
    /// The start of some period, below `seconds`.
    offset: u64,
}

impl Grid {
    fn number(self, local: u64) -> u64 {
        local.saturating_add(self.seconds - self.offset) / self.seconds
    }

    fn seconds_left(self, local: u64) -> u64 {
        self.seconds - local.saturating_add(self.seconds - self.offset) % self.seconds
    }
}

impl Schedule {
    /// Returns the schedule as the map records it when it is set.
    pub(crate) fn starting(&self, uptime: Uptime, last_run: Option<Moment>) -> Schedule {
        Schedule { since: Moment { uptime, ..self.since }, last_run, ..self.clone() }
    }

    /// Returns the date, on the clock of `now`, when the next run is due. The first one is due at once.
    pub fn due(&self, now: Moment) -> UnixSeconds {
        self.due_after(self.last_run, now)
    }

    pub(crate) fn due_after(&self, last_run: Option<Moment>, now: Moment) -> UnixSeconds {
        let after = |then: Moment, seconds: u64| {
            let counted = now.uptime.since(then.uptime).saturating_sub(self.tolerance());
            let elapsed = now.date.0.saturating_sub(then.date.0).max(counted);
            now.date.0.saturating_add(seconds).saturating_sub(elapsed)
        };
        let next = last_run.map_or(0, |last| after(last, self.seconds_left(last.date)));
        UnixSeconds(next.max(after(self.since, 0)))
    }

    /// Returns true if the next run should have ended by now.
    pub fn is_overdue(&self, now: Moment) -> bool {
        now.date.0 >= self.due(now).0.saturating_add(self.grace_seconds())
    }

    /// Returns the time that a run may take before it is overdue.
    pub fn grace_seconds(&self) -> u64 {
        (self.every_seconds / 2).clamp(30, DAY_SECONDS / 4)
    }

    /// Returns for each result whether it is kept. `results` are in the order of their creation, whatever their dates
    /// are. The newest is always kept.
    pub fn keeps(&self, results: &[Moment]) -> Vec<bool> {
        let results = &with_rising_uptime(results);
        let mut kept = self.keeps_by_date(results);
        // The difference between date and uptime is constant, unless a clock jumps or the cluster is off.
        let mut lowest = i128::MAX;
        let mut highest = i128::MIN;
        for (position, result) in results.iter().enumerate().rev() {
            let difference = i128::from(result.date.0) - i128::from(result.uptime.0);
            lowest = lowest.min(difference);
            highest = highest.max(difference);
            if !kept[position] && highest - lowest > self.tolerance().into() {
                kept[position] = self.keeps_by_uptime(*result, &results[position + 1..]);
            }
        }
        kept
    }

    /// Returns true if a rule would keep `result`, had the clock run evenly since then. Later results that fall
    /// into one period then count as one.
    fn keeps_by_uptime(&self, result: Moment, later: &[Moment]) -> bool {
        // The uptimes are inexact. Each comparison errs on the side of keeping the result.
        let date_after = |seconds: u64| UnixSeconds(result.date.0.saturating_add(seconds));
        let earliest =
            |other: &Moment| date_after(other.uptime.since(result.uptime).saturating_sub(self.tolerance()));
        let latest =
            |other: &Moment| date_after(other.uptime.since(result.uptime).saturating_add(self.tolerance()));
        let is_among_latest = |count: u16, periods: Periods| {
            let mut last = self.number(periods, result.date);
            let numbers = later.iter().map(|other| self.number(periods, earliest(other)));
            let new = numbers.filter(|number| core::mem::replace(&mut last, *number) != *number);
            new.take(count.into()).count() < count.into()
        };
        let ends = |periods: Periods| {
            let is_outside = |date| self.number(periods, date) != self.number(periods, result.date);
            later.first().is_none_or(|next| is_outside(next.date) || is_outside(latest(next)))
        };
        let mut calendar = self.retention.calendar().into_iter();
        is_among_latest(self.retention.last, Periods::Intervals)
            || calendar.any(|(count, periods)| ends(periods) && is_among_latest(count, periods))
    }

    fn keeps_by_date(&self, results: &[Moment]) -> Vec<bool> {
        let mut kept = vec![false; results.len()];
        kept.iter_mut().rev().take(self.retention.last.max(1).into()).for_each(|kept| *kept = true);
        for (count, periods) in self.retention.calendar() {
            let period = |i: usize| results.get(i).map(|result| self.number(periods, result.date));
            let last_of_period = (0..results.len()).rev().filter(|i| period(*i) != period(i + 1));
            last_of_period.take(count.into()).for_each(|i| kept[i] = true);
        }
        kept
    }

    /// Returns the number of the period that contains `date`.
    fn number(&self, periods: Periods, date: UnixSeconds) -> u64 {
        let local = self.zone.local(date);
        match periods {
            Periods::Intervals => self.intervals().number(self.steady_time(date).unwrap_or(local)),
            Periods::Days => local / DAY_SECONDS,
            Periods::Weeks => WEEKS.number(local),
            Periods::Months => month_number(local),
            Periods::Years => month_number(local) / 12,
        }
    }

    /// Returns the seconds from `date` to the start of the next interval.
    fn seconds_left(&self, date: UnixSeconds) -> u64 {
        if let Some(steady) = self.steady_time(date) {
            return self.intervals().seconds_left(steady);
        }
        let local = self.zone.local(date);
        self.zone.seconds_until(date, local.saturating_add(self.intervals().seconds_left(local)))
    }

    /// Returns the local time without the zone's changes, if the interval is short enough to ignore them.
    fn steady_time(&self, date: UnixSeconds) -> Option<u64> {
        (self.every_seconds <= STEADY_INTERVAL_SECONDS)
            .then(|| date.0.saturating_add_signed(self.zone.offset.into()))
    }

    fn intervals(&self) -> Grid {
        let seconds = self.every_seconds.max(1);
        Grid { seconds, offset: self.offset_seconds % seconds }
    }

    /// Returns the largest step of the uptime that this schedule can work with.
    pub(crate) fn uptime_step(&self) -> u64 {
        (self.every_seconds / STEPS_PER_INTERVAL).clamp(1, MAX_STEP_SECONDS)
    }

    fn tolerance(&self) -> u64 {
        tolerance(self.uptime_step())
    }
}

/// Shifts uptimes so that they never decrease. Recorded uptimes can decrease where a cluster continues its predecessor's
/// backups.
fn with_rising_uptime(results: &[Moment]) -> Vec<Moment> {
    let mut all = results.to_vec();
    for at in 1..all.len() {
        all[at].uptime.0 =
            all[at - 1].uptime.0.saturating_add(results[at].uptime.since(results[at - 1].uptime));
    }
    all
}

impl Retention {
    /// Returns the maximum number of results that the rules keep while the clocks are right.
    pub fn most(&self) -> usize {
        [self.last, self.daily, self.weekly, self.monthly, self.yearly].into_iter().map(usize::from).sum()
    }

    fn calendar(&self) -> [(u16, Periods); 4] {
        [
            (self.daily, Periods::Days),
            (self.weekly, Periods::Weeks),
            (self.monthly, Periods::Months),
            (self.yearly, Periods::Years),
        ]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Monday, 2026-12-21, 00:00 UTC.
    const MONDAY: u64 = 1_797_811_200;

    fn right(date: u64) -> Moment {
        Moment { date: UnixSeconds(date), uptime: Uptime(date - MONDAY / 2) }
    }

    #[test]
    fn retention_keeps_the_last_result_of_each_day_and_week() {
        let hours = [-30, -2, 1, 9, 25, 26, 50, 51, 52];
        let times = hours.map(|hour: i64| right(MONDAY.saturating_add_signed(hour * 3600)));
        let kept = |last, daily, weekly| -> Vec<i64> {
            let retention = Retention { last, daily, weekly, ..Retention::default() };
            let keeps = Schedule { every_seconds: 3600, retention, ..Schedule::default() }.keeps(&times);
            hours.into_iter().zip(keeps).filter_map(|(hour, keeps)| keeps.then_some(hour)).collect()
        };
        assert_eq!(kept(2, 0, 0), [51, 52]);
        assert_eq!(kept(0, 3, 0), [9, 26, 52]);
        assert_eq!(kept(2, 2, 5), [-2, 26, 51, 52]);
    }

    #[test]
    fn the_results_of_a_predecessor_expire_although_its_uptime_was_higher() {
        let day = |number: u64| right(MONDAY + number * DAY_SECONDS);
        let here = (0..5).map(|number| Moment { uptime: Uptime(number * DAY_SECONDS), ..day(3 + number) });
        let retention = Retention { daily: 3, ..Retention::default() };
        let schedule = Schedule { every_seconds: DAY_SECONDS, retention, ..Schedule::default() };
        let kept = schedule.keeps(&Vec::from_iter([day(0), day(1)].into_iter().chain(here)));
        assert_eq!(kept, [false, false, false, false, true, true, true]);
    }

    #[test]
    fn a_late_run_does_not_delay_the_next_one() {
        let schedule = Schedule { every_seconds: DAY_SECONDS, offset_seconds: 7200, ..Schedule::default() };
        let next = |seconds| {
            let now = right(MONDAY + seconds);
            Schedule { last_run: Some(now), ..schedule.clone() }.due(now).0 - MONDAY
        };
        assert_eq!([next(7199), next(7200), next(9000)], [7200, DAY_SECONDS + 7200, DAY_SECONDS + 7200]);
    }

    #[test]
    fn a_schedule_that_was_set_or_run_in_the_future_becomes_due_and_overdue() {
        let ahead = Moment { date: UnixSeconds(MONDAY + 30 * DAY_SECONDS), ..right(MONDAY) };
        let set = Schedule { every_seconds: DAY_SECONDS, since: ahead, ..Schedule::default() };
        let run = Schedule { last_run: Some(ahead), ..set.clone() };
        let first_hours = |schedule: &Schedule| {
            let first = |holds: &dyn Fn(Moment) -> bool| (0..99).find(|h| holds(right(MONDAY + h * 3600)));
            [first(&|now| schedule.due(now) <= now.date), first(&|now| schedule.is_overdue(now))]
        };
        assert_eq!([first_hours(&set), first_hours(&run)], [[Some(0), Some(7)], [Some(25), Some(31)]]);
    }

    #[test]
    fn a_run_is_due_at_once_after_the_cluster_was_off() {
        let last_run = Some(right(MONDAY));
        let schedule = Schedule { every_seconds: DAY_SECONDS, last_run, ..Schedule::default() };
        let now = Moment { date: UnixSeconds(MONDAY + 2 * DAY_SECONDS), ..right(MONDAY + 60) };
        assert!(schedule.due(now) <= now.date);
    }
}
