//! A daemon's check of itself, whose result goes into its heartbeats (docs/design/control-plane.md#hosts-that-do-not-serve).
//!
//! The check counts its own rounds, not the time. Load or a pause that slows all threads alike is therefore no fault.

use holdfast_cluster::{HostFault, ServicePhase, ServiceReport};
use holdfast_types::Duration;

/// Interval between two rounds.
pub const PROBE_INTERVAL: Duration = Duration::from_millis(500);
/// Number of rounds without an answer after which a part is stuck.
const STUCK_ROUNDS: u32 = 20;
/// Number of answers after which a stuck part counts as working again. A single answer between two long stalls must not
/// delay the failover.
const RECOVERY_ROUNDS: u32 = 6;
/// Number of rounds for which a daemon must serve to end a crash loop, and to end the alarm about its restarts.
const SERVING_ROUNDS: u32 = 10;
const STABLE_ROUNDS: u32 = 240;

/// The results of one round.
#[derive(Clone, Copy, Debug)]
pub struct Probes {
    /// True once the daemon has a current map and has opened its disks.
    pub has_started: bool,
    /// True if the previous daemon stopped on request. It may have had no majority, and so could not tell the control
    /// plane.
    pub follows_clean_stop: bool,
    pub data_thread_answered: bool,
    pub control_thread_answered: bool,
    pub lease_thread_answered: bool,
    pub can_write: bool,
    pub reaches_watchdog: bool,
}

impl Probes {
    /// A round in which everything works.
    pub const PASSED: Self = Self {
        has_started: true,
        follows_clean_stop: false,
        data_thread_answered: true,
        control_thread_answered: true,
        lease_thread_answered: true,
        can_write: true,
        reaches_watchdog: true,
    };
}

#[derive(Clone, Copy, Debug, Default)]
struct Part {
    missed: u32,
    /// Number of answers that the part must still give to count as working. It is stuck while this is not zero.
    owed: u32,
}

impl Part {
    fn is_stuck_after(&mut self, has_answered: bool) -> bool {
        self.missed = if has_answered { 0 } else { self.missed.saturating_add(1) };
        self.owed = if self.missed >= STUCK_ROUNDS {
            RECOVERY_ROUNDS
        } else {
            self.owed.saturating_sub(has_answered.into())
        };
        self.owed > 0
    }
}

/// The state of a daemon's check.
#[derive(Clone, Debug, Default)]
pub struct ServiceMonitor {
    parts: [Part; 5],
    served: u32,
}

impl ServiceMonitor {
    /// Records the results of a round, and returns the report for the next heartbeats.
    pub fn record(&mut self, probes: Probes) -> ServiceReport {
        // The worst fault comes last.
        let results = [
            (HostFault::CannotWrite, probes.can_write),
            (HostFault::WatchdogMissing, probes.reaches_watchdog),
            (HostFault::ControlThreadStuck, probes.control_thread_answered),
            (HostFault::LeaseThreadStuck, probes.lease_thread_answered),
            (HostFault::DataThreadStuck, probes.data_thread_answered),
        ];
        let fault = self.parts.iter_mut().zip(results).fold(None, |worst, (part, (fault, works))| {
            part.is_stuck_after(works).then_some(fault).or(worst)
        });
        self.served = self.served.saturating_add((probes.has_started && probes.data_thread_answered).into());
        let phase = match self.served {
            // Require `has_started`, because other hosts take any phase after `Starting` as proof that the disks are open.
            _ if probes.follows_clean_stop && probes.has_started => ServicePhase::Stable,
            STABLE_ROUNDS.. => ServicePhase::Stable,
            SERVING_ROUNDS.. => ServicePhase::Serving,
            _ => ServicePhase::Starting,
        };
        ServiceReport { fault, phase }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn after_a_clean_stop_a_daemon_is_stable_as_soon_as_it_has_opened_its_disks() {
        let mut monitor = ServiceMonitor::default();
        let opened = Probes { follows_clean_stop: true, ..Probes::PASSED };

        assert_eq!(monitor.record(Probes { has_started: false, ..opened }).phase, ServicePhase::Starting);
        assert_eq!(monitor.record(opened).phase, ServicePhase::Stable);
    }
}
