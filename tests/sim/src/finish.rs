//! The final phase of a run. All faults heal, every disk must settle without any deletion, every request must
//! complete, and every copy must resync. The simulator then reads all cells through every gateway, checks
//! the history and compares the copies.

use crate::failure::{Checker, Failure};
use crate::host::Process;
use crate::nbd::Verb;
use crate::world::World;
use holdfast_cluster::ClusterMap;
use holdfast_engine::Input;
use holdfast_replication::{CheckReport, DifferenceKind};
use holdfast_types::{Duration, HostId, SegmentKey};

/// Timeout for pending requests to complete after all faults have healed.
const ANSWERED_WITHIN: Duration = Duration::from_secs(20);
/// Timeout for every copy to return to the in-sync set S.
const COMPLETE_WITHIN: Duration = Duration::from_secs(60);
const COMPLETE: &str = "every copy that some disk has room for is in its set, and what was replaced is freed";
/// Time to wait for stores to write back recent changes. It exceeds their idle writeback delay.
const WRITTEN_BACK_WITHIN: Duration = Duration::from_secs(2);
/// Time to wait for the relocation of a copy whose disk is too full for it. It exceeds the control plane's
/// delay before such a move.
const RELOCATED_WITHIN: Duration = Duration::from_secs(12);
/// Number of final reads in flight per client. They must fit into the iSCSI command window.
const READS_AT_ONCE: usize = 64;
/// Timeout for comparing all copies of a segment.
const CHECKED_WITHIN: Duration = Duration::from_secs(60);
/// Number of attempts to compare a segment before a skipped copy counts as a failure.
const ATTEMPTS: u64 = 6;
/// The `Input::Check` number for comparisons of copies that run alongside the workload. The simulator does
/// not wait for these to complete.
pub(crate) const BACKGROUND_CHECK: u64 = u64::MAX;
/// Delay between attempts to compare a segment's copies. A link can still break shortly after a partition has
/// healed, and needs this time to reconnect.
const BETWEEN_ATTEMPTS: Duration = Duration::from_secs(1);

impl World {
    /// Heals all faults, waits for recovery and runs the final checks.
    pub fn finish(&mut self) -> Result<(), Failure> {
        self.watch.requests_left = 0;
        self.heal_all();
        self.give_up_lost_room()?;
        self.await_failed_disks()?;
        self.end_flood()?;
        self.recover_vm();

        let idle =
            |w: &World| w.clients.iter().all(|c| c.is_ready() && c.outstanding() == 0 || !w.has_volume(c));
        self.end_rollback("the run ends")?;
        let is_idle = self.comes_true(ANSWERED_WITHIN, idle)?;

        // The copies first need time to learn which of their records are committed.
        self.run_for(WRITTEN_BACK_WITHIN)?;
        self.check_that_disks_settle()?;

        if !is_idle && self.has_outgrown_small_disks() {
            return self.check_history();
        }

        let may_be_filled = self.options.wide && self.options.faults.contains(&crate::FaultKind::Snapshots);
        let may_wait = !is_idle && may_be_filled && self.has_full_disk();
        self.watch.waited_for_space += u64::from(may_wait);
        if may_be_filled && (is_idle || may_wait) {
            // A disk that snapshots have filled accepts no changes, so its copies lag until they are deleted.
            self.read_every_snapshot()?;
            self.delete_every_snapshot();
        }

        if !is_idle {
            let limit = if may_wait { ANSWERED_WITHIN } else { Duration::ZERO };
            self.run_until(limit, "every request is answered", idle)?;
        }

        // Wait until recent discards have freed their space. Only then is it clear which copies lack space.
        self.run_for(WRITTEN_BACK_WITHIN)?;
        let complete = |w: &World| w.all_placeable_copies_in_set() && w.all_replaced_freed();
        self.run_until(COMPLETE_WITHIN, COMPLETE, complete)?;
        if self.count_unplaceable_copies() > 0 {
            // Some copies seem to fit on no disk. Give the control plane time to relocate them before
            // accepting that.
            self.run_for(RELOCATED_WITHIN)?;
            self.run_until(COMPLETE_WITHIN, COMPLETE, complete)?;
        }

        self.end_reservations()?;
        self.read_everything()?;
        self.read_every_snapshot()?;
        self.check_history()?;
        if !self.options.skips_comparisons {
            self.compare_copies()?;
        }

        // The reads and the comparison may have found more damage.
        self.run_until_healthy()?;
        self.check_that_disks_settle()?;
        self.check_that_deleted_snapshots_are_freed()
    }

    /// Waits until every segment is healthy according to the copies themselves, not only the cluster map.
    fn run_until_healthy(&mut self) -> Result<(), Failure> {
        let is_sound = |process: &Process, map: &ClusterMap| {
            process.engines().flat_map(|engine| engine.status().replicas).all(|(key, disk, copy)| {
                let is_in_set = map
                    .segments
                    .get(&key.segment)
                    .is_some_and(|s| s.active.set.iter().any(|r| r.disk == disk));
                !is_in_set || copy.incomplete_since.is_none() && !copy.halted
            })
        };
        self.run_until(COMPLETE_WITHIN, "every segment is healthy", |w| {
            w.all_placeable_copies_in_set()
                && w.hosts.values().flat_map(|n| &n.process).all(|p| is_sound(p, &w.control.map))
        })
    }

    /// Reads every cell through every client's gateway.
    fn read_everything(&mut self) -> Result<(), Failure> {
        let idle = |w: &World| w.clients.iter().all(|c| c.outstanding() == 0 || !w.has_volume(c));
        let cells: Vec<usize> = (0..self.layout.len()).collect();
        for cells in cells.chunks(READS_AT_ONCE) {
            for client in 0..self.clients.len() {
                if self.has_volume(&self.clients[client]) {
                    cells.iter().for_each(|cell| self.request(client, Verb::Read, *cell, 1, true));
                }
            }
            self.run_until(ANSWERED_WITHIN, "every last read is answered", idle)?;
        }
        Ok(())
    }

    /// Checks that the history so far is linearizable.
    pub fn check_history(&self) -> Result<(), Failure> {
        self.history.check().map_err(|violation| {
            let checker = if violation.last { Checker::Durability } else { Checker::Linearizability };
            Failure::new(checker, format!("cell {}:\n  {}", violation.cell, violation.around.join("\n  ")))
        })
    }

    /// Compares the copies of every segment, as an operator would. Retries if ownership moved or a delayed
    /// link failure made a copy unreachable.
    pub fn compare_copies(&mut self) -> Result<(), Failure> {
        let segments: Vec<SegmentKey> = self.map().segments.values().map(|s| s.key).collect();
        for key in segments {
            let mut attempt = 1;
            while let Err(failure) = self.compare(key, attempt)? {
                if attempt == ATTEMPTS {
                    return Err(failure);
                }
                self.note(|| format!("attempt {attempt}: {failure}"));
                attempt += 1;
                self.run_for(BETWEEN_ATTEMPTS)?;
                self.run_until(COMPLETE_WITHIN, COMPLETE, World::all_placeable_copies_in_set)?;
            }
        }
        Ok(())
    }

    /// Compares a segment's copies once. An outer error fails the run. An inner error means that ownership
    /// moved or a copy was skipped, so the caller can retry.
    fn compare(&mut self, key: SegmentKey, number: u64) -> Result<Result<(), Failure>, Failure> {
        let owner = self.owner_of(key);
        self.input(owner, Input::Check { number, segment: key, pace: Duration::ZERO })?;
        let ended =
            |w: &World| w.hosts[&owner].process.as_ref().is_some_and(|p| p.checks.contains_key(&number));
        self.run_until(CHECKED_WITHIN, "the copies are compared", ended)?;
        let report = self.host(owner).process.as_mut().and_then(|p| p.checks.remove(&number)).flatten();
        let Some(report) = report else {
            return Ok(Err(Failure::new(Checker::EqualCopies, format!("host {owner} does not own {key:?}"))));
        };
        self.verify_check_report(&report)?;
        if !report.skipped.is_empty() {
            let detail = format!("segment {key:?}, owner {owner}: skipped {:?}", report.skipped);
            return Ok(Err(Failure::new(Checker::EqualCopies, detail)));
        }
        self.note(|| format!("segment {}: {} bytes are equal on all copies", key.segment, report.bytes));
        Ok(Ok(()))
    }

    /// Starts a background comparison of a random segment's copies. The result is checked on completion.
    /// There is no result if the owner stops first.
    pub(crate) fn check_some_segment(&mut self) -> Result<(), Failure> {
        let segments: Vec<SegmentKey> = self.map().segments.values().map(|s| s.key).collect();
        let Some(key) = segments.get(self.rng.below(segments.len().max(1) as u64) as usize) else {
            return Ok(());
        };
        let owner = self.owner_of(*key);
        if self.hosts[&owner].paused.is_some() {
            return Ok(());
        }
        self.input(owner, Input::Check { number: BACKGROUND_CHECK, segment: *key, pace: Duration::ZERO })
    }

    /// Fails if a comparison found a difference other than an injected checksum error. Copies with valid
    /// checksums must never differ.
    pub(crate) fn verify_check_report(&self, report: &CheckReport) -> Result<(), Failure> {
        let right = |kind| kind == DifferenceKind::WrongChecksum && self.faults.damaged > 0;
        match report.differences.iter().find(|d| !right(d.kind)) {
            Some(bad) => Err(Failure::new(Checker::EqualCopies, format!("{bad:?}"))),
            None => Ok(()),
        }
    }

    /// Returns true if every replaced copy has been freed, except on lost disks.
    fn all_replaced_freed(&self) -> bool {
        let map = self.map();
        let mut unfreed = map.tombstones.values().flat_map(|t| &t.copies);
        unfreed.all(|c| self.lost_copies(c.disk))
    }

    /// Returns the host that holds the segment's grant.
    pub fn owner_of(&self, key: SegmentKey) -> HostId {
        self.map().segments.get(&key.segment).map(|s| s.granted.owner).unwrap_or_default()
    }
}
