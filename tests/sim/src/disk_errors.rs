//! Temporary errors on one, several or all disks, as during a reset of their controllers.
//!
//! No disk loses what it has reported as durable, and no operator steps in. The final checks therefore demand every
//! acknowledged write, and that all segments accept writes again (docs/replication.md, invariant I16).

use crate::disk::host_of;
use crate::event::Event;
use crate::failure::Failure;
use crate::faults::Healing;
use crate::options::FaultKind;
use crate::world::World;
use holdfast_cluster::{Command, DiskCommand};
use holdfast_store::testing::Traces;
use holdfast_types::{DiskId, Duration};

/// Timeout for the return of the failed disks that segments wait for. It exceeds the longest delay before a disk is
/// reopened.
const RETURNED_WITHIN: Duration = Duration::from_secs(400);
/// Time after which the hosts have reported all errors.
const REPORTED_WITHIN: Duration = Duration::from_secs(3);
/// Interval between two checks of whether a closed disk still has requests in flight.
const DRAIN_INTERVAL: Duration = Duration::from_millis(10);
/// Maximum number of these faults per run, because each can double the time that a disk stays away.
const MAX_ERRORS: u64 = 3;

impl World {
    /// Makes random disks fail their requests for a while.
    pub(crate) fn inject_disk_errors(&mut self, lasts: Duration) {
        if self.faults.errors == MAX_ERRORS {
            return;
        }
        self.faults.errors += 1;

        let first = self.any_disk();
        let share = self.rng.below(3);
        let disks: Vec<DiskId> = self.disks().map(|(id, _)| id).collect();
        for disk in disks {
            if disk == first || self.rng.below(2) < share {
                let lasts =
                    if self.rng.one_in(4) { Duration(self.rng.below(lasts.0 / 100 + 1)) } else { lasts };
                self.begin_disk_errors(disk, lasts);
            }
        }
    }

    /// Makes a disk fail its flushes, and perhaps its writes and reads.
    pub fn begin_disk_errors(&mut self, disk: DiskId, lasts: Duration) {
        // If the daemon may die before it reports the error, the error must look like a power cut. A power cut only tears
        // writes.
        let may_die = self.options.has_any(&[FaultKind::Crash, FaultKind::Stop, FaultKind::Away]);
        let traces = if may_die { Traces::Torn } else { Traces::Garbage };
        let writes = self.rng.one_in(2);
        let reads = writes && self.rng.one_in(2);

        self.note(|| {
            format!("fault: disk {disk} has errors for {lasts:?}; writes: {writes}, reads: {reads}")
        });
        self.faults.declared_lost.insert(disk);
        self.disk(disk).fail(writes, true);
        self.disk(disk).worsen_errors(reads, traces);
        self.queue.after(lasts, Event::Heal(Healing::EndErrors(disk)));
    }

    /// Attaches a failed disk again once its requests have ended, as the daemon does.
    pub(crate) fn reopen_disk(&mut self, disk: DiskId) -> Result<(), Failure> {
        let host = host_of(disk);
        if !self.local_map(host).disks.get(&disk).is_some_and(|it| it.errors.may_return) {
            return Ok(());
        }
        if self.disk(disk).is_busy() {
            self.queue.after(DRAIN_INTERVAL, Event::Reopen { disk, process: self.hosts[&host].run });
            return Ok(());
        }

        self.note(|| format!("host {host} opens the failed disk {disk} again"));
        self.attach(host, disk)
    }

    /// Sometimes reports that a returned disk has been checked. No check really runs: the final comparison of the copies
    /// replaces it.
    pub(crate) fn report_checks(&mut self) {
        for disk in self.map().disks.values().filter(|disk| disk.errors.is_unchecked && disk.serves()) {
            if self.rng.one_in(8) {
                let command =
                    Command::Disk(DiskCommand::Checked { disk: disk.id, boot_nonce: disk.boot_nonce });
                let result = self.control.apply(command);
                self.note(|| format!("control: disk {} is checked -> {result:?}", disk.id));
            }
        }
    }

    /// Waits until no segment waits for a failed disk.
    pub(crate) fn await_failed_disks(&mut self) -> Result<(), Failure> {
        if self.faults.declared_lost.is_empty() {
            return Ok(());
        }

        self.run_for(REPORTED_WITHIN)?;
        self.run_until(RETURNED_WITHIN, "every failed disk that is needed returns", |world| {
            let map = &world.control.map;
            map.disks.values().all(|disk| !map.waits_for_disk(disk))
        })
    }
}
