//! Adaptive busy polling: decides whether to poll briefly for work before sleeping. Waking a sleeping CPU
//! takes longer than a disk flush, and happens several times per write. However, an idle host must not use
//! CPU time, and unsuccessful polling takes time from the host's VMs. The thread therefore polls only where
//! polling has recently found work (docs/design/store.md#polling).

use holdfast_types::Duration;

/// Maximum configurable duration of a busy poll.
pub const MAX_BUSY_POLL: Duration = Duration::from_micros(1000);
/// Duration of a sched_yield(2) call above which another thread is assumed to have used the CPU.
pub(crate) const CONTENDED_YIELD: Duration = Duration::from_micros(10);
/// Number of short sleeps after which busy polling is tried again, while recent polls have found no work.
const TRY_EVERY: u32 = 16;
/// Upper limit of `trust`, a counter that rises when a poll finds work and falls when it does not. Polling is
/// enabled from `TRUST_THRESHOLD` upwards. The margin between the two keeps a few empty polls from disabling
/// it.
const MAX_TRUST: u32 = 7;
const TRUST_THRESHOLD: u32 = 4;

/// The kind of a wait. Each kind has its own statistics, because only waits of one kind have similar
/// durations.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitFor {
    /// A local disk has a request in flight, usually a flush.
    Disk,
    /// Only network input is expected: initiator requests or acknowledgements from copies.
    Network,
}

#[derive(Debug, Default)]
struct WaitStats {
    trust: u32,
    /// Number of short sleeps since the last poll.
    slept: u32,
}

/// The policy that chooses the polling duration from earlier results.
pub(crate) struct Polling {
    max_window: Duration,
    kinds: [WaitStats; 2],
}

impl Polling {
    /// Creates a policy that polls for up to `most` at a time. Zero disables polling.
    pub(crate) fn new(most: Duration) -> Self {
        Self { max_window: most, kinds: Default::default() }
    }

    /// Returns how long to poll before this wait. Zero means sleep immediately.
    pub(crate) fn window(&self, wait: WaitFor) -> Duration {
        let kind = &self.kinds[wait as usize];
        if kind.trust >= TRUST_THRESHOLD || kind.slept >= TRY_EVERY {
            self.max_window
        } else {
            Duration::ZERO
        }
    }

    /// Records whether a poll found work.
    pub(crate) fn polled(&mut self, wait: WaitFor, found: bool) {
        let kind = &mut self.kinds[wait as usize];
        kind.trust = if found { (kind.trust + 1).min(MAX_TRUST) } else { kind.trust.saturating_sub(1) };
        kind.slept = 0;
    }

    /// Records a sleep. After `TRY_EVERY` short sleeps, polling is tried again. Sleeps longer than twice the
    /// polling window do not count, so an idle host never polls.
    pub(crate) fn slept(&mut self, wait: WaitFor, took: Duration) {
        if took.0 <= self.max_window.0 * 2 {
            self.kinds[wait as usize].slept += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::WaitFor::{Disk, Network};
    use super::*;

    const MOST: Duration = Duration::from_micros(100);

    fn sleep(polling: &mut Polling, wait: WaitFor, times: u32, took: Duration) {
        for _ in 0..times {
            assert_eq!(polling.window(wait), Duration::ZERO);
            polling.slept(wait, took);
        }
    }

    #[test]
    fn polling_starts_after_several_successful_polls() {
        let mut polling = Polling::new(MOST);
        for _ in 0..TRUST_THRESHOLD {
            sleep(&mut polling, Network, TRY_EVERY, Duration::from_micros(200));
            assert_eq!(polling.window(Network), MOST, "it is tried");
            polling.polled(Network, true);
        }
        assert_eq!(polling.window(Network), MOST, "it pays");
        assert_eq!(polling.window(Disk), Duration::ZERO, "that says nothing of disks");
        polling.polled(Network, true);
        polling.polled(Network, false);
        assert_eq!(polling.window(Network), MOST, "one pause does not end it");
        polling.polled(Network, false);
        assert_eq!(polling.window(Network), Duration::ZERO);
    }

    #[test]
    fn a_host_without_io_does_not_poll() {
        let mut polling = Polling::new(MOST);
        sleep(&mut polling, Network, 10 * TRY_EVERY, Duration::from_micros(201));
        assert_eq!(polling.window(Network), Duration::ZERO);
    }

    #[test]
    fn polling_can_be_disabled() {
        let mut polling = Polling::new(Duration::ZERO);
        (0..10 * TRY_EVERY).for_each(|_| polling.slept(Network, Duration::ZERO));
        assert_eq!(polling.window(Network), Duration::ZERO);
    }
}
