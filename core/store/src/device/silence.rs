//! Detection of hung devices. A hung device returns no errors: its requests stall for seconds or forever, and
//! so do their callers. A disk that completes none of its outstanding requests for a while is reported as
//! *silent*, and later as responding again. Other hosts should serve its segments in the meantime. Reads and
//! writes are tracked separately, because reads may still complete while a flush hangs.

use crate::api::{StoreEvent, StoreOutput};
use alloc::vec::Vec;
use holdfast_types::{Duration, Time, earliest};

/// Time without a completion after which a device with outstanding requests counts as silent. A device that
/// is merely slow still completes requests occasionally.
pub const SILENT_AFTER: Duration = Duration::from_millis(1500);

/// A tracker of outstanding requests that detects a hung device.
#[derive(Debug, Default)]
pub(crate) struct SilenceDetector {
    reads: Outstanding,
    writes: Outstanding,
    /// The start of the silence, if the device has been reported as silent.
    silent_since: Option<Time>,
    /// The time of the next check. Completions do not move this deadline; the check finds out whether any
    /// occurred.
    check_at: Option<Time>,
}

/// The outstanding requests of one kind, reads or writes.
#[derive(Debug, Default)]
struct Outstanding {
    orders: usize,
    /// The start of the current wait. Every completion resets it.
    since: Option<Time>,
}

impl SilenceDetector {
    pub(crate) fn submitted(&mut self, is_read: bool) {
        self.outstanding_mut(is_read).orders += 1;
    }

    /// Records a completion. Returns how long requests of this kind were outstanding without any completion.
    pub(crate) fn completed(&mut self, now: Time, is_read: bool, out: &mut Vec<StoreOutput>) -> Duration {
        let owed = self.outstanding_mut(is_read);
        owed.orders -= 1;
        let waited = owed.since.take().map_or(Duration::ZERO, |since| now.since(since));
        if let Some(since) = self.silent_since.filter(|_| !self.is_overdue(now)) {
            self.silent_since = None;
            out.push(StoreOutput::Event(StoreEvent::DiskAnswers { after: now.since(since) }));
        }
        waited
    }

    /// Starts timing the outstanding requests at the end of a burst of inputs.
    pub(crate) fn burst_ended(&mut self, now: Time) {
        for owed in [&mut self.reads, &mut self.writes] {
            owed.since = (owed.orders > 0).then(|| owed.since.unwrap_or(now));
        }
        if self.silent_since.is_none() && self.since().is_some() {
            self.check_at.get_or_insert(now + SILENT_AFTER);
        }
    }

    pub(crate) fn next_timer(&self) -> Option<Time> {
        self.check_at.filter(|_| self.since().is_some())
    }

    pub(crate) fn timer(&mut self, now: Time, out: &mut Vec<StoreOutput>) {
        if self.check_at.is_none_or(|at| at > now) {
            return;
        }
        self.check_at = None;
        match self.since() {
            Some(since) if self.is_overdue(now) => {
                self.silent_since = Some(since);
                out.push(StoreOutput::Event(StoreEvent::DiskSilent { since }));
            }
            since => self.check_at = since.map(|since| since + SILENT_AFTER),
        }
    }

    pub(crate) fn is_silent(&self) -> bool {
        self.silent_since.is_some()
    }

    fn since(&self) -> Option<Time> {
        earliest([self.reads.since, self.writes.since])
    }

    fn is_overdue(&self, now: Time) -> bool {
        self.since().is_some_and(|since| now.since(since) >= SILENT_AFTER)
    }

    fn outstanding_mut(&mut self, is_read: bool) -> &mut Outstanding {
        if is_read { &mut self.reads } else { &mut self.writes }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    const READ: bool = true;
    const WRITE: bool = false;

    fn ms(n: u64) -> Time {
        Time(n * 1_000_000)
    }

    /// Fires all timers up to `until` milliseconds and returns the outputs.
    fn run(silence: &mut SilenceDetector, until: u64) -> Vec<StoreOutput> {
        let mut out = Vec::new();
        while let Some(at) = silence.next_timer().filter(|at| *at <= ms(until)) {
            silence.timer(at, &mut out);
        }
        out
    }

    fn only_event(event: StoreEvent) -> Vec<StoreOutput> {
        vec![StoreOutput::Event(event)]
    }

    #[test]
    fn a_hang_and_its_end_are_each_reported_once() {
        let mut silence = SilenceDetector::default();
        let mut out = Vec::new();
        silence.submitted(WRITE);
        silence.burst_ended(ms(1));
        assert_eq!(run(&mut silence, 1500), vec![]);
        assert_eq!(run(&mut silence, 20_000), only_event(StoreEvent::DiskSilent { since: ms(1) }));
        silence.submitted(READ);
        silence.burst_ended(ms(20_000));
        assert_eq!(run(&mut silence, 60_000), vec![]);
        assert!(silence.is_silent());
        silence.completed(ms(60_000), WRITE, &mut out);
        assert!(out.is_empty() && silence.is_silent(), "what was to be read is still owed");
        silence.completed(ms(60_001), READ, &mut out);
        assert_eq!(out, only_event(StoreEvent::DiskAnswers { after: ms(60_001).since(ms(1)) }));
        silence.burst_ended(ms(60_001));
        assert_eq!((run(&mut silence, 90_000), silence.next_timer()), (vec![], None), "it owes nothing");
    }

    #[test]
    fn a_device_that_is_slow_is_not_silent() {
        let mut silence = SilenceDetector::default();
        let mut out = Vec::new();
        for at in (0..20_000).step_by(1400) {
            silence.submitted(WRITE);
            silence.submitted(WRITE);
            silence.burst_ended(ms(at));
            out.extend(run(&mut silence, at + 1400));
            silence.completed(ms(at + 1400), WRITE, &mut out);
            silence.burst_ended(ms(at + 1400));
        }
        assert_eq!(out, vec![]);
    }

    #[test]
    fn reads_that_come_back_do_not_hide_a_flush_that_hangs() {
        let mut silence = SilenceDetector::default();
        let mut out = Vec::new();
        silence.submitted(WRITE);
        for at in (0..3000).step_by(100) {
            silence.submitted(READ);
            silence.burst_ended(ms(at));
            out.extend(run(&mut silence, at + 50));
            silence.completed(ms(at + 50), READ, &mut out);
            silence.burst_ended(ms(at + 50));
        }
        assert_eq!(out, only_event(StoreEvent::DiskSilent { since: ms(0) }));
    }
}
