//! Tells the control plane about damaged, outdated and stray copies, and carries out an operator's decision to continue with one.

use crate::Engine;
use crate::io::Outputs;
use alloc::vec::Vec;
use holdfast_cluster::{CopyCommand, CopyCondition, CopyReport, SingleCommand};
use holdfast_types::{DiskId, Generation, LogPosition, Lsn, ReplicaRef, SegmentInfo, SegmentKey, Time};

impl Engine {
    /// Returns the reports about local copies and failed disks that the cluster map lacks. The caller proposes them.
    pub fn copy_reports(&self) -> Vec<SingleCommand> {
        let members = self.copies.replicas.iter().filter_map(|((segment, _), replica)| {
            let status = replica.status();
            self.breach_report(*segment, replica).or_else(|| {
                self.copy_report(*segment, replica.me(), status.incomplete_since.is_some(), status.last)
            })
        });
        let strays = self
            .map
            .recovering_segments()
            .flat_map(|info| self.disks.slots.keys().filter_map(|disk| self.stray_report(info.key, *disk)));
        self.failure_reports().chain(members).chain(strays).collect()
    }

    /// Returns the report about a stray copy: one that is stored on a disk although no replica runs for it.
    fn stray_report(&self, segment: SegmentKey, disk: DiskId) -> Option<SingleCommand> {
        if self.copies.replicas.contains_key(&(segment, disk)) {
            return None;
        }
        let copy = ReplicaRef { host: self.config.host, disk, incarnation: self.disk_in_use(disk)? };
        let state = self.disks.slots.get(&disk)?.store.replica_state(segment)?;
        self.copy_report(segment, copy, state.incomplete_since.is_some(), state.last)
    }

    fn copy_report(
        &self,
        segment: SegmentKey,
        copy: ReplicaRef,
        is_damaged: bool,
        last: LogPosition,
    ) -> Option<SingleCommand> {
        let info = self.map.segments.get(&segment.segment)?;
        if !self.map.wants_report(info, &copy, is_damaged, last) {
            return None;
        }
        let store = &self.disks.slots.get(&copy.disk)?.store;
        let state = store.replica_state(segment)?;
        let condition = match (info.active.set.contains(&copy), is_damaged) {
            (true, true) => CopyCondition::Damaged,
            (true, false) => CopyCondition::Complete,
            (false, true) => CopyCondition::StaleIncomplete,
            (false, false) => CopyCondition::Stale,
        };
        let tells_writes = condition == CopyCondition::Stale;
        let last_write = if tells_writes { store.last_write(segment)? } else { Lsn(0) };
        let report = CopyReport { condition, trimmed: state.trim, last: state.last, last_write };
        let is_known = self.map.copy_report(segment.segment, copy.disk) == Some(&report);
        let epoch = info.active.epoch;
        (!is_known)
            .then(|| SingleCommand::Copy(CopyCommand::Report { segment, epoch, copy, report: report.into() }))
    }

    /// Makes a new owner log the fence of the volume's generation before it serves, if a salvage may have removed that
    /// fence. The fence is also the snapshot boundary, without which the segment serves no snapshot.
    pub(super) fn restore_fence(&mut self, now: Time, segment: SegmentKey, out: &mut Outputs) {
        let volume = segment.segment.volume;
        let was_salvaged = self.map.lineages.get(&volume).is_some_and(|lineage| lineage.salvages > 0);
        let writer = self.map.writers.get(&volume).filter(|writer| writer.generation != Generation::NONE);

        if let Some(generation) = writer.filter(|_| was_salvaged).map(|writer| writer.generation) {
            self.fence_gateway(now, segment, generation.fence(), out);
        }
    }

    /// Marks the local copy as complete if an operator has salvaged the segment from it.
    pub(super) fn accept_loss(&mut self, now: Time, info: &SegmentInfo, out: &mut Outputs) {
        let Some(copy) = info.active.set.iter().find(|copy| copy.host == self.config.host) else { return };
        let is_stale = self.map.has_condition(info.key.segment, copy.disk, CopyCondition::StaleAccepted);
        if is_stale || self.map.has_condition(info.key.segment, copy.disk, CopyCondition::LossAccepted) {
            self.with_store(now, copy.disk, out, |store, _| store.accept_missing_versions(info.key));
            self.with_replica(now, (info.key, copy.disk), out, |replica, o| match is_stale {
                true => replica.accept_stale(info.granted.epoch, o),
                false => replica.accept_loss(o),
            });
        }
    }
}
