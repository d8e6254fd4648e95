//! Detection of slow devices. A slow device returns no errors and is never silent, but it delays every
//! request. Latency is therefore averaged over one-second periods. A device that was slow in half of the last
//! ten periods is reported as slow, and later as recovered. Other hosts should own its segments in the
//! meantime.
//!
//! Two times are measured, both independent of the queue depth:
//! - Journal: the time from submitting a batch until it is durable. Only one batch is in flight at a time.
//! - Reads: the time between completions while reads are outstanding, which is the device's service time per
//!   read.
//!
//! A busy thread notices completions late. That time is not the device's, and is left out.

use crate::api::{StoreEvent, StoreOutput};
use alloc::vec::Vec;
use holdfast_types::{Duration, Time};

/// Mean latency at or above which a period counts as slow. An idle hard disk writes and flushes in a fifth of
/// this time.
pub const SLOW_FROM: Duration = Duration::from_millis(100);
const PERIOD: Duration = Duration::from_secs(1);
/// Number of slow periods among the last [`WINDOW_PERIODS`] that mark a device as slow.
const SLOW_PERIODS: u32 = 5;
const WINDOW_PERIODS: u32 = 10;
/// Number of consecutive normal periods before a slow device counts as recovered. The number doubles each
/// time the device relapses quickly.
pub const CLEAN_PERIODS: u32 = 30;
const MAX_CLEAN_PERIODS: u32 = 3600;
/// Number of periods after a recovery in which becoming slow again counts as a relapse.
const RELAPSE_PERIODS: u32 = 600;

/// The latency history of a device. Only periods with at least one completion count.
#[derive(Debug)]
pub(crate) struct LatencyMonitor {
    period_end: Time,
    journal: Mean,
    reads: Mean,
    /// The time in this period for which the thread did not look for completions.
    busy: Duration,
    /// Bitmap of the recent periods, with the newest in the lowest bit. A set bit marks a slow period.
    recent: u32,
    /// Number of consecutive normal periods while the device is marked as slow. Otherwise, the number of
    /// periods since it recovered, which is used to detect a relapse.
    clean: u32,
    clean_needed: u32,
    slow_since: Option<Time>,
}

#[derive(Debug, Default)]
struct Mean {
    count: u64,
    time: Duration,
}

impl Mean {
    fn note(&mut self, took: Duration) {
        self.count += 1;
        self.time = self.time + took;
    }

    /// Returns the mean latency without the time `busy`, and starts a new period. The recorded times never overlap, so
    /// `busy` is subtracted only once.
    fn take(&mut self, busy: Duration) -> Duration {
        let Mean { count, time } = core::mem::take(self);
        Duration(time.0.saturating_sub(busy.0) / count.max(1))
    }
}

impl LatencyMonitor {
    pub(crate) fn new(now: Time) -> Self {
        let journal = Mean::default();
        let reads = Mean::default();
        let ends = now + PERIOD;
        Self {
            period_end: ends,
            journal,
            reads,
            busy: Duration::ZERO,
            recent: 0,
            clean: RELAPSE_PERIODS,
            clean_needed: CLEAN_PERIODS,
            slow_since: None,
        }
    }

    /// Records the latency of a durable journal batch or superblock write.
    pub(crate) fn wrote(&mut self, now: Time, took: Duration, out: &mut Vec<StoreOutput>) {
        self.journal.note(took);
        self.end_period_if_due(now, out);
    }

    /// Records a completed read. `waited` is the time for which reads were outstanding without any
    /// completion.
    pub(crate) fn read(&mut self, now: Time, waited: Duration, out: &mut Vec<StoreOutput>) {
        self.reads.note(waited);
        self.end_period_if_due(now, out);
    }

    pub(crate) fn note_busy(&mut self, busy: Duration) {
        self.busy = self.busy + busy;
    }

    /// Ends the current measurement period if its time is up, and reports whether the device has become slow
    /// or has recovered.
    fn end_period_if_due(&mut self, now: Time, out: &mut Vec<StoreOutput>) {
        if now < self.period_end {
            return;
        }
        self.period_end = now + PERIOD;

        let busy = core::mem::take(&mut self.busy);
        let journal = self.journal.take(busy);
        let reads = self.reads.take(busy);
        let latency = journal.max(reads);
        let is_slow = latency >= SLOW_FROM;

        // A latency of several seconds counts as several slow periods. The cap keeps one stall, such as a
        // suspended process, from marking the device as slow.
        let periods = (latency.0 / PERIOD.0).clamp(1, u64::from(SLOW_PERIODS) - 2);

        // `recent` has a bit for each of the last `WINDOW_PERIODS` periods, which is set if that period was slow.
        let window_mask = (1 << WINDOW_PERIODS) - 1;
        for _ in 0..periods {
            self.recent = (self.recent << 1 | u32::from(is_slow)) & window_mask;
        }

        // The device becomes slow once enough recent periods were slow. `clean` counts the periods since its last recovery
        // or, while it is slow, since its last slow period.
        match self.slow_since {
            None if is_slow && self.recent.count_ones() >= SLOW_PERIODS => {
                // A device that becomes slow again soon after a recovery must stay fast for longer before it is trusted.
                let is_soon = self.clean < RELAPSE_PERIODS;
                self.clean_needed =
                    if is_soon { (self.clean_needed * 2).min(MAX_CLEAN_PERIODS) } else { CLEAN_PERIODS };
                self.slow_since = Some(now);
                self.clean = 0;
                out.push(StoreOutput::Event(StoreEvent::DiskSlow { journal, reads }));
            }
            Some(_) if is_slow => self.clean = 0,
            _ => self.clean = self.clean.saturating_add(1),
        }

        // A slow device has recovered after enough fast periods in a row.
        if let Some(since) = self.slow_since.filter(|_| self.clean >= self.clean_needed) {
            self.slow_since = None;
            self.recent = 0;
            self.clean = 0;
            out.push(StoreOutput::Event(StoreEvent::DiskKeepsUp { after: now.since(since) }));
        }
    }

    pub(crate) fn is_slow(&self) -> bool {
        self.slow_since.is_some()
    }

    /// Returns the time for a probe write, if no other I/O happens first. Without probes, an idle device
    /// would stay marked as slow.
    pub(crate) fn probe_at(&self) -> Option<Time> {
        self.is_slow().then_some(self.period_end + SLOW_FROM)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::{vec, vec::Vec};

    const SLOW: u64 = 500;
    const FAST: u64 = 1;

    /// A simulated device with back-to-back requests, and the timestamped events reported for it.
    struct Rig {
        pace: LatencyMonitor,
        now: Time,
        said: Vec<(u64, StoreEvent)>,
    }

    impl Rig {
        fn new() -> Self {
            Rig { pace: LatencyMonitor::new(Time(0)), now: Time(0), said: Vec::new() }
        }

        fn writes(&mut self, ms: u64, seconds: u64) {
            self.each(ms, seconds * 1000, LatencyMonitor::wrote);
        }

        fn each(
            &mut self,
            ms: u64,
            for_ms: u64,
            call: impl Fn(&mut LatencyMonitor, Time, Duration, &mut Vec<StoreOutput>),
        ) {
            let until = self.now + Duration::from_millis(for_ms);
            while self.now < until {
                self.now += Duration::from_millis(ms);
                let mut out = Vec::new();
                call(&mut self.pace, self.now, Duration::from_millis(ms), &mut out);
                for output in out {
                    let StoreOutput::Event(event) = output else { panic!("{output:?}") };
                    self.said.push((self.now.0 / 1_000_000_000, event));
                }
            }
        }

        fn take_events(&mut self) -> Vec<(u64, StoreEvent)> {
            core::mem::take(&mut self.said)
        }
    }

    fn is_slow(journal: u64, reads: u64) -> StoreEvent {
        let ms = Duration::from_millis;
        StoreEvent::DiskSlow { journal: ms(journal), reads: ms(reads) }
    }

    fn keeps_up(after: u64) -> StoreEvent {
        StoreEvent::DiskKeepsUp { after: Duration::from_secs(after) }
    }

    #[test]
    fn a_busy_thread_makes_no_device_slow_and_hides_no_slow_one() {
        let busy_for = |ms: u64| {
            move |pace: &mut LatencyMonitor, now: Time, took: Duration, out: &mut Vec<StoreOutput>| {
                pace.note_busy(Duration::from_millis(ms));
                pace.wrote(now, took, out);
            }
        };
        let mut rig = Rig::new();

        rig.each(SLOW, 20_000, busy_for(SLOW - FAST));
        assert_eq!(rig.take_events(), []);

        rig.each(SLOW, 20_000, busy_for(200));
        assert_eq!(rig.take_events(), [(25, is_slow(300, 0))]);
    }

    #[test]
    fn a_device_is_slow_after_five_periods_and_recovers_after_thirty() {
        let mut rig = Rig::new();
        rig.writes(FAST, 20);
        assert_eq!(rig.take_events(), vec![]);
        rig.writes(SLOW, 40);
        assert_eq!(rig.take_events(), [(25, is_slow(SLOW, 0))]);
        rig.writes(FAST, 29);
        assert!(rig.pace.is_slow() && rig.take_events().is_empty());
        rig.writes(FAST, 2);
        assert_eq!(rig.take_events(), [(90, keeps_up(65))]);
    }

    #[test]
    fn writes_that_are_fast_do_not_hide_slow_reads() {
        let mut rig = Rig::new();
        for _ in 0..30 {
            rig.each(FAST, 100, LatencyMonitor::wrote);
            rig.each(200, 200, LatencyMonitor::read);
        }
        assert_eq!(rig.take_events(), [(5, is_slow(FAST, 200))]);
    }

    #[test]
    fn a_few_slow_periods_are_ignored() {
        let mut rig = Rig::new();
        for _ in 0..10 {
            rig.writes(SLOW, 4);
            rig.writes(FAST, 7);
        }
        assert_eq!(rig.take_events(), vec![]);
    }

    #[test]
    fn a_device_that_gives_an_answer_in_a_second_and_a_half_is_slow_too() {
        let mut rig = Rig::new();
        rig.writes(1400, 30);
        assert_eq!(rig.take_events(), [(7, is_slow(1400, 0))]);
        let mut rig = Rig::new();
        rig.writes(2500, 30);
        assert_eq!(rig.take_events(), [(7, is_slow(2500, 0))]);
    }

    #[test]
    fn a_device_that_hung_once_is_not_slow() {
        let mut rig = Rig::new();
        rig.writes(FAST, 20);
        rig.writes(60_000, 60);
        rig.writes(FAST, 60);
        assert_eq!(rig.take_events(), vec![]);
    }

    #[test]
    fn a_relapse_doubles_the_recovery_time() {
        let mut rig = Rig::new();
        for clean in [30, 60, 120] {
            rig.writes(SLOW, 10);
            rig.writes(FAST, clean + 2);
            let said: Vec<StoreEvent> = rig.take_events().into_iter().map(|(_, event)| event).collect();
            assert!(
                matches!(said[..], [StoreEvent::DiskSlow { .. }, StoreEvent::DiskKeepsUp { .. }]),
                "{said:?}"
            );
            assert!(!rig.pace.is_slow());
        }
        rig.writes(FAST, 700);
        rig.writes(SLOW, 10);
        rig.writes(FAST, 32);
        assert_eq!(rig.take_events().len(), 2, "that was long ago");
    }

    #[test]
    fn an_idle_device_is_probed_only_while_it_is_slow() {
        let mut rig = Rig::new();
        rig.writes(FAST, 5);
        assert_eq!(rig.pace.probe_at(), None);
        rig.writes(SLOW, 6);
        assert!(rig.pace.probe_at().is_some_and(|at| at > rig.now));
    }
}
