//! Decides from the current problems which alarms begin and end. A brief problem raises no alarm, and a
//! flapping problem raises only one.

use crate::message::COLLECT_SECONDS;
use crate::{Alarm, AlarmChange, AlarmRegistry, Code, Problem, Subject};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use holdfast_types::UnixSeconds;

/// Time for which a problem must be absent before its alarm ends.
const CLEAR_SECONDS: u64 = 20;
/// Minimum interval between updates of an alarm's summary. Summaries contain numbers, such as segment counts,
/// that change constantly.
const SUMMARY_UPDATE_SECONDS: u64 = 60;

/// Maximum number of new and of changed alarms in one change, which must fit into a log entry. Further alarms wait for the
/// next change.
const MAX_PER_CHANGE: usize = 100;

/// Timers that turn lasting problems into alarms, and end alarms whose problem has cleared.
#[derive(Clone, Debug, Default)]
pub struct Debouncer {
    /// Start time of each problem that is not an alarm yet.
    first_seen: BTreeMap<(Code, Subject), UnixSeconds>,
    /// Time when each alarm's problem was last present.
    last_seen: BTreeMap<u64, UnixSeconds>,
    /// Time when each alarm's text was last updated.
    last_updated: BTreeMap<u64, UnixSeconds>,
}

impl Debouncer {
    /// Compares the current problems with the active alarms. Returns the required registry change, if any.
    pub fn evaluate(
        &mut self,
        now: UnixSeconds,
        problems: &[Problem],
        registry: &AlarmRegistry,
    ) -> Option<AlarmChange> {
        // Clamp timestamps in the future, which appear when the clock is set back.
        let times = self
            .first_seen
            .values_mut()
            .chain(self.last_seen.values_mut())
            .chain(self.last_updated.values_mut());
        times.for_each(|time| *time = now.min(*time));

        // Iterate in reverse, so that the first of several problems with the same key wins.
        let by_key: BTreeMap<_, _> = problems.iter().rev().map(|problem| (problem.key(), problem)).collect();

        // Update or end each active alarm. A higher severity counts at once, and other changes after a delay.
        let active: Vec<&Alarm> = registry.active().collect();
        let mut changed = Vec::new();
        let mut ended = Vec::new();
        for alarm in &active {
            // This build cannot tell whether the problem of an unknown code has cleared. An acknowledgement
            // releases the alarm, which would otherwise stay forever after a downgrade.
            if matches!(alarm.code, Code::Unknown(_)) && alarm.acknowledged_by.is_empty() {
                continue;
            }

            let Some(&problem) = by_key.get(&alarm.key()) else {
                // End the alarm once its problem has been absent for `CLEAR_SECONDS`. If this debouncer has
                // never seen the problem, as after a leader change, count from now.
                let seen = *self.last_seen.entry(alarm.id).or_insert(now);
                if now.0 >= seen.0 + CLEAR_SECONDS {
                    ended.push(alarm.id);
                }
                continue;
            };

            self.last_seen.insert(alarm.id, now);

            // The first message must name everything that the problem has reached by then.
            let has_spread = problem.affected > alarm.affected;
            let is_collecting = !alarm.was_sent() && now.0.abs_diff(alarm.raised.0) <= COLLECT_SECONDS;
            let is_worse = problem.severity > alarm.severity || has_spread && is_collecting;

            // A new leader counts from the last message, or leaders that change often would never send news.
            let told = alarm.notified.max(alarm.raised).min(now);
            let updated = *self.last_updated.entry(alarm.id).or_insert(told);
            let is_outdated =
                has_spread || problem.summary != alarm.summary || alarm.has_receded_to(problem, now);
            let is_due = now.0 >= updated.0 + SUMMARY_UPDATE_SECONDS && is_outdated;
            if (is_worse || is_due) && changed.len() < MAX_PER_CHANGE {
                self.last_updated.insert(alarm.id, now);
                changed.push((alarm.id, problem.clone()));
            }
        }

        // Raise an alarm for each new problem that has lasted for the hold time of its code.
        let known: BTreeSet<_> = active.iter().map(|alarm| alarm.key()).collect();
        let new = problems.iter().filter(|problem| !known.contains(&problem.key()));
        let earlier_first_seen = core::mem::take(&mut self.first_seen);
        let mut raised = Vec::new();
        for problem in new {
            let key = (problem.code, problem.subject.clone());
            let begun = earlier_first_seen.get(&key).copied().unwrap_or(now);
            if now.0 >= begun.0 + problem.code.entry().hold_seconds && raised.len() < MAX_PER_CHANGE {
                let since_ms = problem.since_ms.unwrap_or(begun.as_millis()).min(begun.as_millis());
                raised.push(Problem { since_ms: Some(since_ms), ..problem.clone() });
            }
            self.first_seen.insert(key, begun);
        }

        // Forget the times of the alarms that are no longer active.
        let ids: BTreeSet<u64> = active.iter().map(|alarm| alarm.id).collect();
        self.last_seen.retain(|id, _| ids.contains(id));
        self.last_updated.retain(|id, _| ids.contains(id));

        let is_nothing = raised.is_empty() && changed.is_empty() && ended.is_empty();
        (!is_nothing).then_some(AlarmChange::Evaluated { raised, changed, ended, now })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ObjectType;
    use std::string::{String, ToString};

    fn down(host: u16) -> Problem {
        Problem::new(Code::HostDown, Subject::new(ObjectType::Host, host), "host does not answer".to_string())
    }

    /// Evaluates the problems once per second and applies the changes. Returns the times when alarms were
    /// raised and ended.
    fn watch(seconds: core::ops::Range<u64>, wrong: impl Fn(u64) -> bool) -> Vec<String> {
        let mut watchman = Debouncer::default();
        let mut book = AlarmRegistry::default();
        let mut said = Vec::new();
        for second in seconds {
            let problems = if wrong(second) { Vec::from([down(2)]) } else { Vec::new() };
            let Some(change) = watchman.evaluate(UnixSeconds(second), &problems, &book) else { continue };
            if let AlarmChange::Evaluated { raised, ended, .. } = &change {
                said.extend(raised.iter().map(|_| std::format!("raised at {second}")));
                said.extend(ended.iter().map(|_| std::format!("ended at {second}")));
            }
            assert_eq!(book.apply(change), Ok(true));
        }
        said
    }

    #[test]
    fn a_lasting_or_flapping_problem_raises_exactly_one_alarm() {
        assert_eq!(watch(0..100, |second| (10..29).contains(&second)), Vec::<String>::new());
        assert_eq!(watch(0..100, |second| (10..50).contains(&second)), ["raised at 30", "ended at 69"]);
        let flaps = |second: u64| (10..60).contains(&second) && !(40..45).contains(&second);
        assert_eq!(watch(0..100, flaps), ["raised at 30", "ended at 79"]);
    }

    #[test]
    fn a_spread_below_an_old_peak_is_sent() {
        let mut debouncer = Debouncer::default();
        let mut book = AlarmRegistry::default();
        let mut sent = Vec::new();
        for minute in 0..100 {
            let count = match minute {
                0..10 => 5,
                20..30 | 90.. => 2,
                _ => 1,
            };
            let problem = Problem { summary: count.to_string(), ..down(2).affecting(count) };
            let now = UnixSeconds(minute * 60);
            if let Some(change) = debouncer.evaluate(now, &[problem], &book) {
                assert_eq!(book.apply(change), Ok(true));
            }
            if !crate::message::due_messages(&book, now).is_empty() {
                assert_eq!(book.apply(AlarmChange::Notified { alarms: [1].into(), now }), Ok(true));
                sent.push(minute);
            }
        }
        assert_eq!(sent, [2, 90]);
    }

    #[test]
    fn an_alarm_ends_although_the_clock_was_set_back() {
        let mut watchman = Debouncer::default();
        let mut book = AlarmRegistry::default();
        let mut look = |now, problems: &[Problem]| {
            let change = watchman.evaluate(UnixSeconds(now), problems, &book);
            change.into_iter().for_each(|change| assert_eq!(book.apply(change), Ok(true)));
            book.active().count()
        };
        assert_eq!((look(5000, &[down(2)]), look(5020, &[down(2)])), (0, 1));
        assert_eq!((look(1000, &[]), look(1020, &[])), (1, 0));
    }

    #[test]
    fn an_alarm_with_an_unknown_code_ends_only_after_it_is_acknowledged() {
        let code = serde_json::from_str(r#""fan-broken""#).expect("any name is a code");
        let mut debouncer = Debouncer::default();
        let mut book = AlarmRegistry::default();
        let raised = debouncer.evaluate(UnixSeconds(0), &[Problem { code, ..down(2) }], &book);
        assert_eq!(book.apply(raised.expect("it is raised")), Ok(true));
        let mut ends = |book: &AlarmRegistry, from: u64| {
            (from..from + 100).any(|second| debouncer.evaluate(UnixSeconds(second), &[], book).is_some())
        };
        assert!(!ends(&book, 0));
        let acknowledge = AlarmChange::Acknowledge { alarm: 1, who: "root".into(), now: UnixSeconds(100) };
        assert_eq!(book.apply(acknowledge), Ok(true));
        assert!(ends(&book, 100));
    }

    #[test]
    fn a_new_leader_keeps_the_existing_alarms() {
        let mut first = Debouncer::default();
        let mut book = AlarmRegistry::default();
        for second in 0..=20 {
            first.evaluate(UnixSeconds(second), &[down(2)], &book).into_iter().for_each(|change| {
                assert_eq!(book.apply(change), Ok(true));
            });
        }
        let mut second = Debouncer::default();
        assert_eq!(second.evaluate(UnixSeconds(30), &[down(2)], &book), None);
        assert_eq!(second.evaluate(UnixSeconds(31), &[], &book), None, "it may be late, not over");
        assert!(second.evaluate(UnixSeconds(50), &[], &book).is_some());
    }
}
