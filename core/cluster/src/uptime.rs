//! The cluster's uptime, which protects snapshots, backups and the bin from a wrong wall clock
//! (docs/design/snapshots.md#clocks). The leader raises it in steps; this module says how large they are.

use crate::{ClusterMap, UnixSeconds};
use holdfast_types::{Snapshot, Uptime};
use serde::{Deserialize, Serialize};

/// Largest step of the uptime. A leader change or a restart loses at most one step.
pub(crate) const MAX_STEP_SECONDS: u64 = 600;

/// A point in time, by a host's wall clock and by the cluster's uptime.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moment {
    pub date: UnixSeconds,
    pub uptime: Uptime,
}

impl Moment {
    pub fn of(snapshot: &Snapshot) -> Moment {
        Moment { date: snapshot.created, uptime: snapshot.uptime }
    }
}

/// Returns the amount by which the difference of two uptimes may be wrong, if the uptime rises in steps of `step`
/// seconds. Each uptime may be one step old, and dates are rounded to seconds.
pub(crate) const fn tolerance(step: u64) -> u64 {
    2 * step + 1
}

impl ClusterMap {
    /// Returns the present, given the date of a host's wall clock.
    pub fn moment(&self, date: UnixSeconds) -> Moment {
        Moment { date, uptime: self.uptime }
    }

    /// Returns the seconds by which the leader raises the uptime at once. `None` if nothing depends on the uptime.
    pub fn uptime_step(&self) -> Option<u64> {
        let of_backups = self.backup_policies.values().map(|policy| &policy.schedule);
        let steps = self.snapshot_schedules.values().chain(of_backups).map(|schedule| schedule.uptime_step());
        steps
            .chain((!self.bin.is_empty()).then_some(MAX_STEP_SECONDS))
            .chain(self.step_after_departure())
            .chain(self.step_after_boot())
            .min()
    }
}
