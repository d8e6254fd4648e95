//! Busy polling: whether to look for work for a moment before sleeping. A core that sleeps takes longer to wake than
//! a disk takes to flush, several times for each write; a host without I/O must burn nothing, and what is polled in vain is
//! taken from the machines on the host. So the thread polls only where that has found something lately
//! (docs/decisions/0013).

use holdfast_types::Duration;

/// The longest that a configuration may ask for.
pub const MAX_BUSY_POLL: Duration = Duration::from_micros(1000);
/// A call to sched_yield(2) that takes longer has given the core to somebody else.
pub(crate) const CONTENDED_YIELD: Duration = Duration::from_micros(10);
/// While polling does not pay, one in so many short waits tries it.
const TRY_EVERY: u32 = 16;
/// The highest that a kind of wait is trusted, and from where on it is polled for: as a processor predicts a branch, it
/// takes several surprises to change what is expected.
const MAX_TRUST: u32 = 7;
const TRUST_THRESHOLD: u32 = 4;

/// What is waited for: waits of one kind end alike, those of another do not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WaitFor {
    /// A disk of this node has something under way, a flush mostly.
    Disk,
    /// Only others can bring something: initiators, and copies that acknowledge.
    Network,
}

#[derive(Debug, Default)]
struct WaitStats {
    trust: u32,
    /// Short waits that were slept through since polling was tried.
    slept: u32,
}

/// For how long to poll, by what came of it before.
pub(crate) struct Polling {
    max_window: Duration,
    kinds: [WaitStats; 2],
}

impl Polling {
    /// Polls for up to `most` at a time; zero: never.
    pub(crate) fn new(most: Duration) -> Self {
        Self { max_window: most, kinds: Default::default() }
    }

    /// For how long to poll now; zero: sleep at once.
    pub(crate) fn window(&self, wait: WaitFor) -> Duration {
        let kind = &self.kinds[wait as usize];
        if kind.trust >= TRUST_THRESHOLD || kind.slept >= TRY_EVERY {
            self.max_window
        } else {
            Duration::ZERO
        }
    }

    /// Polling was over after a while, because it had found something or in vain.
    pub(crate) fn polled(&mut self, wait: WaitFor, found: bool) {
        let kind = &mut self.kinds[wait as usize];
        kind.trust = if found { (kind.trust + 1).min(MAX_TRUST) } else { kind.trust.saturating_sub(1) };
        kind.slept = 0;
    }

    /// A wait was slept through. Only one that polling nearly covers is worth a try: a host without I/O does not poll.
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
    fn waits_are_polled_for_once_that_has_found_something_several_times() {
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
    fn never_polls_where_that_was_asked_for() {
        let mut polling = Polling::new(Duration::ZERO);
        (0..10 * TRY_EVERY).for_each(|_| polling.slept(Network, Duration::ZERO));
        assert_eq!(polling.window(Network), Duration::ZERO);
    }
}
