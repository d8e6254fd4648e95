//! Estimates when the missing copies are rebuilt and the evacuations have ended (docs/design/copies.md#rebuilds).
//!
//! Each host watches how fast this work shrinks in its own map, so the estimate costs no message. The map shows only
//! whole copies. There is no estimate before the first one is finished, or when the next one is long overdue.

use alloc::collections::VecDeque;
use holdfast_cluster::ClusterMap;
use holdfast_types::{Duration, SegmentInfo, Time};

/// Number of recent observations with progress from which the rate follows.
const MAX_STEPS: usize = 64;
/// The work counts as stalled after this time without progress, or [`STALLED_AFTER_STEPS`] times the longest recent wait.
const STALLED_AFTER: Duration = Duration::from_secs(120);
const STALLED_AFTER_STEPS: u64 = 3;

/// The copies that are missing or must leave an evacuating disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    pub copies: u64,
    /// An upper bound of their size.
    pub bytes: u64,
    /// The number of them that are being built.
    pub running: u64,
}

impl Backlog {
    /// Adds a segment that should have `copies` copies.
    pub(crate) fn add(&mut self, map: &ClusterMap, info: &SegmentInfo, copies: u8) {
        let mut in_sync = 0;
        let mut learners = 0;
        for copy in info.members.iter().filter(|copy| map.reachable(copy) && !map.is_evacuating(copy.disk)) {
            match info.active.set.contains(copy) {
                true => in_sync += 1,
                false => learners += 1,
            }
        }
        let missing = u64::from(copies).saturating_sub(in_sync);
        if missing > 0 {
            self.copies += missing;
            self.bytes += missing * map.max_copy_bytes(info.key.segment);
            self.running += missing.min(learners);
        }
    }
}

/// The prospects of a [`Backlog`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outlook {
    /// No copy is being built.
    Waiting,
    /// No copy is finished yet.
    Starting,
    /// No copy has been finished for this unusually long time.
    Stalled(Duration),
    Remaining(Duration),
}

/// The recent progress of the backlog.
#[derive(Clone, Debug, Default)]
pub struct RebuildForecast {
    last: Backlog,
    /// The time of the last progress or of the start. `None` while no copy is being built.
    since: Option<Time>,
    /// The finished bytes of each step, and the time that it took.
    steps: VecDeque<(u64, Duration)>,
}

impl RebuildForecast {
    /// Records the current backlog. Call it every few seconds.
    pub fn observe(&mut self, now: Time, backlog: Backlog) {
        let last = core::mem::replace(&mut self.last, backlog);
        // Use the last observation too, because a single one may fall into the pause between two copies.
        if backlog.copies == 0 || backlog.running + last.running == 0 {
            self.since = None;
            return self.steps.clear();
        }
        let since = self.since.get_or_insert(now);
        if backlog.copies < last.copies && *since < now {
            self.steps.truncate(MAX_STEPS - 1);
            self.steps.push_front((last.bytes.saturating_sub(backlog.bytes), now.since(*since)));
            *since = now;
        }
    }

    /// Returns the prospects of `backlog`, which may be newer than the last observation.
    pub fn outlook(&self, now: Time, backlog: Backlog) -> Outlook {
        let Some(waited) = self.since.map(|since| now.since(since)) else {
            return if backlog.running == 0 { Outlook::Waiting } else { Outlook::Starting };
        };
        let times = || self.steps.iter().map(|(_, took)| took.0);
        let longest = times().max().unwrap_or(0);
        if waited.0 >= STALLED_AFTER.0.max(longest.saturating_mul(STALLED_AFTER_STEPS)) {
            return Outlook::Stalled(waited);
        }
        // An unusual wait lowers the rate, so the estimate rises while nothing happens.
        let took = times().sum::<u64>() + waited.0.saturating_sub(longest);
        let done: u128 = self.steps.iter().map(|(bytes, _)| u128::from(*bytes)).sum();
        match (u128::from(backlog.bytes) * u128::from(took)).checked_div(done) {
            Some(left) => Outlook::Remaining(Duration(left.try_into().unwrap_or(u64::MAX))),
            None => Outlook::Starting,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_follows_the_rate_and_is_withdrawn_without_progress() {
        let left = |seconds| Outlook::Remaining(Duration::from_secs(seconds));
        let mut forecast = RebuildForecast::default();
        for (second, copies, running, expected, why) in [
            (0, 100, 0, Outlook::Waiting, "the host may return"),
            (600, 100, 4, Outlook::Starting, "the grace period is no stall"),
            (610, 90, 4, left(90), "a copy takes a second"),
            (620, 80, 0, left(80), "the next copies are about to start"),
            (625, 180, 4, left(180), "a second disk adds work, but does not change the rate"),
            (650, 180, 4, left(360), "the next copy is late"),
            (740, 180, 4, Outlook::Stalled(Duration::from_secs(120)), "it is overdue"),
            (900, 170, 4, left(1700), "it has finished"),
            (1100, 170, 4, left(1700), "such waits are usual now"),
            (1200, 0, 0, Outlook::Waiting, "all is done"),
            (1300, 50, 4, Outlook::Starting, "the old rate is forgotten"),
        ] {
            let now = Time(0) + Duration::from_secs(second);
            let backlog = Backlog { copies, bytes: copies << 30, running };
            forecast.observe(now, backlog);
            assert_eq!(forecast.outlook(now, backlog), expected, "{why}");
        }
    }
}
