//! Reports this shard's failed disks, and has them opened again while a segment waits for them (replication.md H21).

use crate::Engine;
use crate::io::{Output, Outputs};
use crate::route::disks::DiskPhase;
use crate::timers::TimerKey;
use holdfast_cluster::{Disk, DiskCommand, DiskState, SingleCommand};
use holdfast_types::{DiskId, Duration, Time};

/// Interval between two attempts to open a failed disk.
const REOPEN_INTERVAL: Duration = Duration::from_secs(5);

impl Engine {
    /// Returns reports for the disk failures that the cluster map does not show. A failure may need a second report,
    /// because a delayed report of the disk's opening can overwrite the first.
    pub(super) fn failure_reports(&self) -> impl Iterator<Item = SingleCommand> {
        self.disks.slots.iter().filter(|(_, slot)| slot.store.has_failed()).filter_map(|(id, slot)| {
            let disk = self.map.disks.get(id).filter(|disk| disk.state != DiskState::Failed)?;
            let is_news = matches!(slot.phase, DiskPhase::Refused) || self.disk_in_use(*id).is_some();
            is_news.then_some(SingleCommand::Disk(DiskCommand::Failed {
                disk: *id,
                incarnation: disk.incarnation,
            }))
        })
    }

    /// Starts the timer for reopening each failed disk that may recover. Call this when the map or a disk has changed.
    pub(super) fn watch_failed_disks(&mut self, now: Time) {
        for disk in self.disks.slots.keys().filter_map(|id| self.map.disks.get(id)) {
            let timer = TimerKey::Reopen(disk.id);
            if !disk.errors.may_return {
                self.timers.set(timer, None);
            } else if !self.timers.is_set(timer) {
                self.timers.set(timer, Some(now + disk.return_delay()));
            }
        }
    }

    pub(crate) fn reopen_timer(&mut self, now: Time, id: DiskId, out: &mut Outputs) {
        let Some(disk) = self.map.disks.get(&id) else { return };
        self.timers.set(TimerKey::Reopen(id), Some(now + REOPEN_INTERVAL));

        if !self.is_opening(disk) && self.map.waits_for_disk(disk) {
            out.push(Output::ReopenDisk(id));
        }
    }

    /// Returns true if an opening of the disk is in progress, or waits for the control plane.
    fn is_opening(&self, disk: &Disk) -> bool {
        self.disks.slots.get(&disk.id).is_some_and(|slot| match slot.phase {
            DiskPhase::Opening => true,
            DiskPhase::Opened { boot_nonce, .. } => boot_nonce != disk.boot_nonce,
            DiskPhase::Refused => false,
        })
    }
}
