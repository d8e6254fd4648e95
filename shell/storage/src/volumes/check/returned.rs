//! Checks the copies on a failed disk after it has returned (docs/design/copies.md#failed-disks).
//!
//! The copies serve during the check, because each read verifies its checksums. The cluster map remembers that a check
//! is due, so a restarted daemon begins it again.

use super::owners::Owners;
use holdfast_cluster::{Command, Disk, DiskCommand};
use holdfast_events::DiskEvent;
use holdfast_host::Shared;
use holdfast_types::{DiskId, SegmentId};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

/// Pause between two passes over the copies that could not be checked yet.
const PASS_INTERVAL: Duration = Duration::from_secs(2);

/// The progress of the check of one opening of a disk.
#[derive(Default)]
struct Check {
    /// The segments whose copy is not checked yet.
    left: BTreeSet<SegmentId>,
    copies: u64,
    bad_blocks: u64,
}

/// Checks the copies on this host's disks that have returned. Never returns.
pub async fn check_returned_disks(shared: Arc<Shared>) -> anyhow::Result<()> {
    let mut checks: BTreeMap<(DiskId, u64), Check> = BTreeMap::new();
    loop {
        sleep(PASS_INTERVAL).await;
        let map = shared.map();
        checks.retain(|(id, nonce), _| map.disks.get(id).is_some_and(|disk| disk.boot_nonce == *nonce));

        for disk in map.disks_of(shared.host).filter(|disk| disk.errors.is_unchecked && disk.serves()) {
            let check = checks.entry((disk.id, disk.boot_nonce)).or_insert_with(|| {
                shared.events.record(DiskEvent::Returned { disk: disk.id });
                let held = map.segments.on_host(disk.host).filter(|info| info.members.contains(&disk.copy()));
                Check { left: held.map(|info| info.key.segment).collect(), ..Check::default() }
            });

            check.pass(&shared, disk).await;
            if check.left.is_empty() {
                check.finish(&shared, disk).await;
            }
        }
    }
}

impl Check {
    /// Tries once to check each copy that is left. A copy that is catching up is checked when it is in sync.
    async fn pass(&mut self, shared: &Shared, disk: &Disk) {
        let copy = disk.copy();
        let mut owners = Owners::new(shared);
        for segment in self.left.clone() {
            let map = shared.map();
            let Some(info) = map.segments.get(&segment).filter(|info| info.members.contains(&copy)) else {
                self.left.remove(&segment);
                continue;
            };
            let is_active = info.active.epoch == info.granted.epoch && map.owner_lives(info);
            if !is_active || !info.active.set.contains(&copy) || !map.reachable(&copy) {
                continue;
            }

            let Ok(Some(checked)) = owners.check(info.key).await else { continue };
            let volume = map.volumes.get(&segment.volume).map_or("", |volume| &volume.name);
            shared.events.scrubbed(volume, &checked.findings, checked.unlisted);
            self.bad_blocks += checked.findings.len() as u64 + checked.unlisted;
            if !checked.skipped.contains(&disk.host) {
                self.left.remove(&segment);
                self.copies += 1;
            }
        }
    }

    /// Tells the control plane that the disk is checked. The next pass repeats a report that fails.
    async fn finish(&self, shared: &Shared, disk: &Disk) {
        let command = DiskCommand::Checked { disk: disk.id, boot_nonce: disk.boot_nonce };
        if shared.control.propose(Command::Disk(command)).await.is_ok() {
            let Self { copies, bad_blocks, .. } = *self;
            shared.events.record(DiskEvent::Checked { disk: disk.id, copies, bad_blocks });
        }
    }
}
