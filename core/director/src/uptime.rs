//! Counts the cluster's uptime with the monotonic clock (docs/design/snapshots.md#clocks).
//!
//! The uptime rises by one step at a time, however long the last step is ago. A time without a leader therefore
//! does not count, and nothing that was stamped just before a step looks much older than it is.

use holdfast_cluster::{ClusterMap, SingleCommand, Uptime};
use holdfast_types::{Duration, Time};

/// Longest delay of an uptime step that the next step compensates. Without compensation, the uptime would lag further with
/// each step.
const MAX_CARRY: Duration = Duration::from_secs(2);

/// The timer for the next step. Every host keeps it, so that a new leader continues the step that has begun.
#[derive(Clone, Debug, Default)]
pub(crate) struct UptimeCounter {
    /// The map's uptime, and the time when the cluster reached it.
    reached: Option<(Uptime, Time)>,
}

impl UptimeCounter {
    pub fn observe_map(&mut self, now: Time, map: &ClusterMap) {
        let since = match self.reached {
            None => now,
            Some((uptime, _)) if uptime == map.uptime => return,
            Some((uptime, since)) => (since + Duration::from_secs(map.uptime.since(uptime)))
                .clamp(Time(now.0.saturating_sub(MAX_CARRY.0)), now),
        };
        self.reached = Some((map.uptime, since));
    }

    /// Returns the command for the next step, if that is due.
    pub fn plan(&mut self, now: Time, map: &ClusterMap) -> Option<SingleCommand> {
        self.observe_map(now, map);
        let ((uptime, since), step) = self.reached.zip(map.uptime_step())?;
        let command = SingleCommand::CountUptime { to: Uptime(uptime.0 + step) };
        (now.since(since) >= Duration::from_secs(step)).then_some(command)
    }
}
