//! The clock of the leader's timers. It runs only while the control plane works, because no absent host can report
//! back at other times (docs/design/failover.md#shared-faults).

use alloc::collections::BTreeSet;
use holdfast_cluster::ClusterMap;
use holdfast_types::{Duration, HostId, Time};

/// The shortest time without a majority that counts as an outage of the cluster. A few late heartbeats do not.
const OUTAGE: Duration = Duration::from_secs(2);

/// A clock that advances only while the control plane has a majority. The start of the daemon counts as the end of an
/// outage.
#[derive(Clone, Debug, Default)]
pub struct MajorityClock {
    counted: Time,
    /// The real times of the last tick, and of the last one with a majority.
    ticked: Time,
    had_majority: Time,
    /// The counted time at which the last outage ended, and the hosts that were heard since.
    outage_ended: Time,
    heard: BTreeSet<HostId>,
}

impl MajorityClock {
    /// Advances the clock to the real time `now`, and returns its reading. Call this with every round of heartbeats.
    pub fn tick(&mut self, now: Time, hears_majority: bool, has_leader: bool) -> Time {
        if now.since(self.had_majority) >= OUTAGE {
            self.outage_ended = self.counted;
            self.heard.clear();
        } else if hears_majority && has_leader {
            self.counted += now.since(self.ticked);
        }
        self.ticked = now;
        if hears_majority {
            self.had_majority = now;
        }
        self.counted
    }

    /// Records a heartbeat. A host that is still down stays awaited, because its takeover time may have passed.
    pub fn note_heartbeat(&mut self, from: HostId, map: &ClusterMap) {
        if map.is_responsive(from) {
            self.heard.insert(from);
        }
    }

    /// Returns this clock's time at the end of the last outage, if `host` has sent no heartbeat since.
    pub fn awaited_since(&self, host: HostId) -> Option<Time> {
        (!self.heard.contains(&host)).then_some(self.outage_ended)
    }
}
