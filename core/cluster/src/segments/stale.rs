//! Segments of which only stale copies are reachable (docs/design/copies.md#salvage).
//!
//! A stale copy is a member outside the in-sync set S. It may lack acknowledged writes, so no planner ever lets it
//! serve. It reports its state while no copy of S is reachable. An operator who has given up all of S may then
//! continue with it.

use crate::segments::departures::Departure;
use crate::segments::loss::{NO_DISKS, remaining};
use crate::{ClusterMap, CopyCondition, CopyReport};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use holdfast_types::{
    HostId, LogPosition, Lsn, ProcessId, ReplicaRef, SegmentInfo, SnapshotNumber, VolumeId, write_quorum,
};

/// The segments of a volume that could continue with stale copies.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StaleVolume {
    pub segments: usize,
    /// Number of those segments whose in-sync copies are all given up, so that a salvage takes them.
    pub given_up: usize,
    /// The reason why a salvage may yield a state that the volume never had.
    pub mixing: Option<Mixing>,
    /// True if a task has finished writing the volume since a stale copy left, so that the salvage undoes its work.
    pub lacks_task: bool,
    /// True if the other copies could acknowledge writes without a stale copy, before it left S.
    pub could_lag: bool,
    /// The first snapshot whose content a salvage would change. All later snapshots would change too.
    pub first_changed_snapshot: Option<SnapshotNumber>,
    /// The hosts with the in-sync copies.
    pub current_hosts: BTreeSet<HostId>,
    /// The hosts with the stale copies.
    pub stale_hosts: BTreeSet<HostId>,
}

/// A reason why the segments of a salvaged volume may be from different times. Later variants do more harm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Mixing {
    /// A copy left before the cluster recorded such facts.
    Unknown,
    /// A stale copy lacks records from before it left S, which the other copies may have acknowledged without it.
    Lagged,
    /// The stale copies left S at different times.
    LeftApart,
    /// Other segments keep their latest writes.
    PartlyCurrent,
    /// A stale copy has taken writes since it left.
    CaughtUp,
    /// A stale copy is in the middle of a resync from images, and may lack blocks of any age.
    Incomplete,
}

/// The facts about the copy with which a segment would continue.
struct StaleCopy {
    report: CopyReport,
    departure: Option<Departure>,
}

impl StaleCopy {
    /// Returns true if the copy may lack writes that were acknowledged while it was still in S.
    fn has_lagged(&self) -> bool {
        self.departure.is_some_and(|left| left.could_lag && self.report.last.lsn.next() < left.start)
    }
}

impl ClusterMap {
    /// Returns true if the copy is outside S and may hold earlier data, while no copy of S is reachable.
    pub(crate) fn is_last_resort(&self, info: &SegmentInfo, copy: &ReplicaRef) -> bool {
        !info.active.set.contains(copy)
            && !info.active.set.iter().any(|copy| self.reachable(copy))
            && info.members.contains(copy)
            && !self.has_tombstone(info.key, copy)
            && !self.is_new_copy(info.key.segment, copy.disk)
    }

    /// Returns the best stale copy. A salvage frees the others, so all must have reported.
    fn best_stale_copy(&self, info: &SegmentInfo) -> Option<ReplicaRef> {
        let mut best = None;
        for copy in
            remaining(&self.disks, &info.members, &NO_DISKS).filter(|it| self.is_last_resort(info, it))
        {
            let report = self.copy_report(info.key.segment, copy.disk)?;
            if report.last != LogPosition::ZERO {
                best = best.max(Some((report.condition == CopyCondition::Stale, report.last, copy)));
            }
        }
        best.map(|(.., copy)| copy)
            .filter(|copy| self.reachable(copy) && self.best_stray_copy(info).is_none())
    }

    /// Returns the stale copy with which a salvage would continue.
    pub(crate) fn stale_source(&self, info: &SegmentInfo) -> Option<ReplicaRef> {
        self.best_stale_copy(info)
            .filter(|_| remaining(&self.disks, &info.active.set, &NO_DISKS).count() == 0)
    }

    /// Returns the volumes whose I/O waits although stale copies are reachable.
    pub fn stale_volumes(&self) -> BTreeMap<VolumeId, StaleVolume> {
        let mut volumes: BTreeMap<VolumeId, (StaleVolume, Vec<StaleCopy>)> = BTreeMap::new();
        for info in self.copy_reports.keys().filter_map(|segment| self.segments.get(segment)) {
            let segment = info.key.segment;
            let Some(copy) = self.best_stale_copy(info) else { continue };
            let Some(&report) = self.copy_report(segment, copy.disk) else { continue };

            let (volume, copies) = volumes.entry(segment.volume).or_default();
            volume.segments += 1;
            volume.given_up += usize::from(self.stale_source(info).is_some());
            volume.current_hosts.extend(info.active.set.iter().map(|copy| copy.host));
            volume.stale_hosts.insert(copy.host);

            // Without a record, today's members are the best guess for the size that S had.
            let departure = self.departure(segment, copy.disk);
            let members = info.members.len();
            volume.could_lag |= departure.map_or(write_quorum(members) < members, |left| left.could_lag);
            copies.push(StaleCopy { report, departure });
        }

        volumes.into_iter().map(|(id, (volume, copies))| (id, self.judge(id, volume, &copies))).collect()
    }

    /// Completes the record `volume` with the consequences of using its stale `copies`.
    fn judge(&self, id: VolumeId, volume: StaleVolume, copies: &[StaleCopy]) -> StaleVolume {
        // A departure without a record came before all recorded events.
        let versions = copies.iter().map(|copy| copy.departure.map_or(0, |departure| departure.version));
        let left_at = versions.min().unwrap_or_default();
        let is_incomplete = copies.iter().any(|copy| copy.report.condition != CopyCondition::Stale);
        let is_read_only_since = self.writers.get(&id).is_some_and(|writer| {
            writer.process == Some(ProcessId::NOBODY) && writer.since.version() < left_at
        });

        if is_read_only_since && !is_incomplete {
            // The task that filled the volume may have ended while a copy lagged, and had not left yet.
            return StaleVolume { lacks_task: copies.iter().any(StaleCopy::has_lagged), ..volume };
        }

        let mixing = match is_incomplete {
            true => Some(Mixing::Incomplete),
            false => self.mixing_of_complete(id, copies),
        };
        let mut snapshots = self.lineages.get(&id).into_iter().flat_map(|lineage| &lineage.snapshots);
        // A snapshot that was pending when the copy left may include later writes.
        let changed =
            snapshots.find(|it| is_incomplete || it.generation.version().max(it.finished) > left_at);
        StaleVolume {
            mixing,
            lacks_task: self.volumes.get(&id).is_some_and(|volume| volume.departures.filled > left_at),
            first_changed_snapshot: changed.map(|snapshot| snapshot.number),
            ..volume
        }
    }

    /// Returns the reason why these complete copies may be from different times. Each copy holds a state that its segment
    /// once had, so mixing needs several segments.
    fn mixing_of_complete(&self, volume: VolumeId, copies: &[StaleCopy]) -> Option<Mixing> {
        let segments = self.segments.of_volume(volume);
        if segments.len() == 1 {
            return None;
        }

        let first_round = copies.iter().filter_map(|copy| Some(copy.departure?.round)).min();
        let of_copy = |copy: &StaleCopy| match copy.departure {
            None => Some(Mixing::Unknown),
            Some(left) if copy.report.last_write > left.start => Some(Mixing::CaughtUp),
            Some(left) if Some(left.round) > first_round && copy.report.last_write > Lsn(0) => {
                Some(Mixing::LeftApart)
            }
            Some(_) => copy.has_lagged().then_some(Mixing::Lagged),
        };

        // A segment without any copy becomes unreadable, and so contributes no blocks.
        let with_data = segments.iter().filter(|info| !self.is_gone(info)).count();
        let partly_current = (copies.len() < with_data).then_some(Mixing::PartlyCurrent);
        copies.iter().filter_map(of_copy).chain(partly_current).max()
    }
}
