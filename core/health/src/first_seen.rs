//! Dates the problems that have no alarm yet.
//!
//! A follower looks for problems only when it is asked. A problem that it finds again after a long pause may have ended
//! in between, so it counts as new.

use alloc::collections::BTreeMap;
use holdfast_alarm::{Code, Problem, Subject};
use holdfast_types::UnixSeconds;

/// Longest pause between two checks across which a problem keeps its start time.
const MAX_PAUSE_SECONDS: u64 = 20;

/// The time when each current problem was first seen.
#[derive(Debug, Default)]
pub struct FirstSeen {
    dates: BTreeMap<(Code, Subject), UnixSeconds>,
    last_look: Option<UnixSeconds>,
}

impl FirstSeen {
    /// Sets `since_ms` on each of the current problems, and forgets all others.
    pub fn update(&mut self, now: UnixSeconds, problems: &mut [Problem]) {
        if self.pause_seconds(now) > MAX_PAUSE_SECONDS {
            self.dates.clear();
        }
        self.last_look = Some(now);
        let before = core::mem::take(&mut self.dates);
        for problem in problems {
            let key = (problem.code, problem.subject.clone());
            let since = before.get(&key).copied().unwrap_or(now);
            problem.since_ms = Some(since.as_millis());
            self.dates.insert(key, since);
        }
    }

    /// Returns true if the host should check for problems now, so that the problems keep their start times.
    pub fn is_due(&self, now: UnixSeconds) -> bool {
        self.pause_seconds(now) >= MAX_PAUSE_SECONDS / 2
    }

    fn pause_seconds(&self, now: UnixSeconds) -> u64 {
        self.last_look.map_or(u64::MAX, |last| now.0.abs_diff(last.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_problem_keeps_its_date_only_while_it_is_watched() {
        let mut seen = FirstSeen::default();
        let mut problems = [Problem::new(Code::WritesBlocked, Subject::cluster(), "blocked".into())];
        for (now, since) in [(100, 100), (115, 100), (130, 100), (900, 900)] {
            seen.update(UnixSeconds(now), &mut problems);
            assert_eq!(problems[0].since_ms, Some(since * 1000));
        }
    }
}
