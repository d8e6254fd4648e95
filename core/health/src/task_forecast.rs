//! Estimates the remaining time of a task from its recent progress.
//!
//! The progress leaps when a task resumes or skips work, and it pauses when a connection is lost. Neither says anything
//! about the rest, so steps whose rate is far from the median do not count.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use holdfast_types::{Duration, Time};

/// The shortest step. More frequent reports are added up.
const MIN_STEP: Duration = Duration::from_secs(1);
/// Number of steps before the first estimate. The median of these is not moved by two leaps.
const MIN_STEPS: usize = 5;
const MAX_STEPS: usize = 64;
/// A step does not count if it is this many times faster or slower than the median.
const OUTLIER_FACTOR: f64 = 8.0;
/// The estimate is withdrawn after this time without progress, unless the steps are usually that long.
const STALLED_AFTER: Duration = Duration::from_secs(30);

/// The recent progress of a task.
#[derive(Clone, Debug, Default)]
pub struct TaskForecast {
    /// The end of the last step, or else the first report.
    last: Option<Mark>,
    steps: VecDeque<Step>,
}

#[derive(Clone, Copy, Debug)]
struct Mark {
    at: Time,
    done_bytes: u64,
}

#[derive(Clone, Copy, Debug)]
struct Step {
    bytes: f64,
    seconds: f64,
}

impl Step {
    fn rate(&self) -> f64 {
        self.bytes / self.seconds
    }
}

impl TaskForecast {
    /// Records a report. The count may fall, as it does when a part of the task has failed.
    pub fn observe(&mut self, now: Time, done_bytes: u64) {
        if let Some(last) = self.last.filter(|last| last.done_bytes <= done_bytes) {
            let took = now.since(last.at);
            if done_bytes == last.done_bytes || took < MIN_STEP {
                return;
            }
            self.steps.truncate(MAX_STEPS - 1);
            self.steps.push_front(Step {
                bytes: (done_bytes - last.done_bytes) as f64,
                seconds: took.as_secs_f64(),
            });
        }
        self.last = Some(Mark { at: now, done_bytes });
    }

    /// Returns the time for `left_bytes`, or `None` if the task has only begun or stands still.
    pub fn remaining(&self, now: Time, left_bytes: u64) -> Option<Duration> {
        let last = self.last.filter(|_| self.steps.len() >= MIN_STEPS)?;
        let mut steps = Vec::from_iter(&self.steps);
        steps.sort_by(|a, b| a.rate().total_cmp(&b.rate()));
        let median = steps[steps.len() / 2];

        let patience = STALLED_AFTER.as_secs_f64().max(median.seconds * OUTLIER_FACTOR);
        if now.since(last.at).as_secs_f64() > patience {
            return None;
        }

        let usual = median.rate() / OUTLIER_FACTOR..median.rate() * OUTLIER_FACTOR;
        steps.retain(|step| usual.contains(&step.rate()));
        let bytes: f64 = steps.iter().map(|step| step.bytes).sum();
        let seconds: f64 = steps.iter().map(|step| step.seconds).sum();
        Some(Duration((left_bytes as f64 / bytes * seconds * 1e9) as u64))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A phase is a number of reports, the milliseconds before each, and the bytes that each adds.
    type Phase = (u64, u64, i64);

    fn seconds_for_1000_bytes(phases: &[Phase]) -> Option<u64> {
        let mut forecast = TaskForecast::default();
        let mut now = Time(0);
        let mut done = 0_u64;
        for &(reports, ms, bytes) in phases {
            for _ in 0..reports {
                now += Duration::from_millis(ms);
                done = done.saturating_add_signed(bytes);
                forecast.observe(now, done);
            }
        }
        forecast.remaining(now, 1000).map(|time| (time.as_millis() + 500) / 1000)
    }

    #[test]
    fn the_estimate_follows_the_recent_rate_but_no_leap_and_no_pause() {
        let begin = (1, 0, 0);
        let steady = |seconds: u64| (seconds * 4, 250, 1);
        let leap = (1, 250, 1500);
        let cases: [(&str, &[Phase], Option<u64>); 12] = [
            ("no report", &[], None),
            ("too early", &[begin, steady(4)], None),
            ("four bytes a second", &[begin, steady(5)], Some(250)),
            ("the first report has 60 %", &[leap, steady(5)], Some(250)),
            ("a leap alone gives no estimate", &[begin, (1, 2000, 1500)], None),
            ("two disks resume", &[begin, leap, steady(1), leap, steady(4)], Some(250)),
            ("a long check came first", &[begin, (600, 1000, 0), steady(6)], Some(250)),
            ("the connection is lost", &[begin, steady(9), (31, 1000, 0)], None),
            ("it is back", &[begin, steady(9), (1200, 1000, 0), steady(1)], Some(250)),
            ("the line has become slower", &[begin, steady(600), (64, 1000, 1)], Some(1000)),
            ("reports are rare", &[begin, (5, 200_000, 100), (1, 190_000, 0)], Some(2000)),
            ("a failed part no longer counts", &[begin, steady(60), (1, 250, -240), steady(40)], Some(250)),
        ];
        for (why, phases, expected) in cases {
            assert_eq!(seconds_for_1000_bytes(phases), expected, "{why}");
        }
    }
}
