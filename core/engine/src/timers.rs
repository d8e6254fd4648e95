//! The engine's timer queue. Each owner, store and session reports its next deadline, and the queue keeps the deadlines
//! sorted. Thousands of idle segments therefore cause no work.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use holdfast_types::{ConnectionId, DiskId, SegmentKey, Time};

/// The state machine that a timer belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum TimerKey {
    /// The owner of a segment.
    Owner(SegmentKey),
    /// A disk's store.
    Store(DiskId),
    /// The next attempt to open a failed disk.
    Reopen(DiskId),
    /// An initiator's session.
    Session(ConnectionId),
}

/// The next deadline of each state machine.
#[derive(Debug, Default)]
pub struct Timers {
    by_machine: BTreeMap<TimerKey, Time>,
    by_time: BTreeSet<(Time, TimerKey)>,
}

impl Timers {
    /// Replaces the deadline of `machine`. `None` cancels it.
    pub fn set(&mut self, machine: TimerKey, at: Option<Time>) {
        if self.by_machine.get(&machine) != at.as_ref() {
            self.replace(machine, at);
        }
    }

    fn replace(&mut self, machine: TimerKey, at: Option<Time>) {
        let before = match at {
            Some(at) => self.by_machine.insert(machine, at),
            None => self.by_machine.remove(&machine),
        };
        if let Some(before) = before {
            self.by_time.remove(&(before, machine));
        }
        if let Some(at) = at {
            self.by_time.insert((at, machine));
        }
    }

    pub fn is_set(&self, machine: TimerKey) -> bool {
        self.by_machine.contains_key(&machine)
    }

    /// Returns the earliest deadline.
    pub fn next(&self) -> Option<Time> {
        self.by_time.first().map(|(at, _)| *at)
    }

    /// Removes and returns all expired timers, earliest first.
    pub fn take_due(&mut self, now: Time) -> Vec<TimerKey> {
        let mut due = Vec::new();
        while let Some(&(at, machine)) = self.by_time.first() {
            if at > now {
                break;
            }
            self.by_time.remove(&(at, machine));
            self.by_machine.remove(&machine);
            due.push(machine);
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const KEY: TimerKey = TimerKey::Store(DiskId(1));

    #[test]
    fn a_new_deadline_replaces_the_old_one() {
        let mut timers = Timers::default();
        timers.set(KEY, Some(Time(5)));
        timers.set(KEY, Some(Time(9)));
        assert_eq!(timers.next(), Some(Time(9)));
        assert!(timers.take_due(Time(8)).is_empty());
        assert_eq!(timers.take_due(Time(9)), [KEY]);
        assert_eq!(timers.next(), None);
    }

    #[test]
    fn a_cancelled_timer_does_not_fire() {
        let mut timers = Timers::default();
        timers.set(KEY, Some(Time(1)));
        timers.set(KEY, None);
        assert!(timers.take_due(Time(100)).is_empty());
    }
}
