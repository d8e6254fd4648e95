//! The bin, which keeps deleted volumes, VMs and images for a while. Their volumes stay in the map under hidden names.

use crate::uptime::{MAX_STEP_SECONDS, tolerance};
use crate::{BackupState, ClusterMap, Image, Schedule, StoredBackup, Subject, UnixSeconds, Uptime, Vm};
use alloc::{string::String, vec::Vec};
use holdfast_types::{Growing, VolumeId};
use serde::{Deserialize, Serialize};

/// Time for which the bin keeps an entry while there is space.
const BIN_SECONDS: u64 = 7 * 24 * 3600;

/// A deleted volume, VM or image.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BinEntry {
    pub name: String,
    pub deleted: UnixSeconds,
    pub volumes: Vec<VolumeId>,
    /// The VM, without the volumes that outlive it. `None` for a single volume or an image.
    pub vm: Option<Growing<Vm>>,
    /// The cluster's uptime at the deletion.
    pub uptime: Uptime,
    /// The entries of [`ClusterMap::backups`] that are put back when the object is restored.
    pub backups: Vec<((Subject, String), Growing<BackupState>)>,
    /// The volumes that the VM had besides its own. A restore does not attach them again. Since format 55.
    pub attached: Vec<VolumeId>,
    /// The image or template that has the volumes. Since format 56.
    pub image: Option<Growing<Image>>,
    /// The snapshot schedules of the object and of its volumes. Since format 56.
    pub schedules: Vec<(Subject, Growing<Schedule>)>,
}

impl BinEntry {
    /// Returns the seconds of uptime until the entry expires. No wall clock can shorten them.
    pub fn seconds_left(&self, now: Uptime) -> u64 {
        (BIN_SECONDS + tolerance(MAX_STEP_SECONDS)).saturating_sub(now.since(self.uptime))
    }
}

impl ClusterMap {
    /// Drops the bin's records of the last backups for which `is_gone` returns true. A restored object then never refers
    /// to a missing or wrong backup.
    pub(crate) fn forget_backups_in_bin(&mut self, is_gone: impl Fn(&StoredBackup) -> bool) {
        let is_stale = |state: &BackupState| state.last.as_ref().is_some_and(|last| is_gone(last));
        for entry in
            self.bin.values_mut().filter(|entry| entry.backups.iter().any(|(_, state)| is_stale(state)))
        {
            entry.make_mut().backups.retain(|(_, state)| !is_stale(state));
        }
    }
}
