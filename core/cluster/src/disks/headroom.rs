//! Decides whether disks can take more copies and snapshots (docs/design/store.md#headroom).
//!
//! A copy takes room in its disk's journal and memory on its host, even while it holds no data. Writes would stop
//! without either, so the commands that add copies or snapshots are refused well before. Copies are refused first,
//! which leaves room for the snapshots and backups of the existing ones.

use crate::apply::{Outcome, set};
use crate::{ClusterMap, CommandError, Disk, Format};
use alloc::collections::BTreeMap;
use alloc::format;
use holdfast_types::{DiskId, DiskIncarnation, Growing, HostId, JournalFill, ReplicaRef, VolumeId};

/// The journal fill at which an alarm is raised. From this fill on, the disk is no target for optional moves.
pub const JOURNAL_WARNING_PERCENT: u64 = JournalFill::WARNING_PERCENT;
/// The fill up to which a journal gets new copies. Snapshots may take the rest.
pub(crate) const JOURNAL_COPIES_PERCENT: u64 = 80;
/// The fill up to which a journal accepts replacements of lost copies. The lost disk's journal may have been just as full.
pub(crate) const JOURNAL_REBUILD_PERCENT: u64 = 100;
/// An upper estimate of the daemon's memory for one copy.
pub const COPY_MEMORY_BYTES: u64 = 16 << 10;
/// The share of a host's memory up to which it gets new copies.
const COPY_MEMORY_PERCENT: u64 = 25;

/// The number of new copies that a disk's journal and its host's memory allow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Headroom {
    pub copies: u64,
    is_memory: bool,
    disk: DiskId,
}

impl Headroom {
    /// Returns the error for a command that needs more copies than this headroom allows.
    pub(crate) fn refusal(self, map: &ClusterMap) -> CommandError {
        let disk = &map.disks[&self.disk];
        match self.is_memory {
            true => CommandError::MemoryFull { host: map.host_name(disk.host) },
            false => journal_full(map, disk, "these copies"),
        }
    }
}

impl Disk {
    /// Returns true if a measured fill differs enough from the recorded one to be reported.
    fn is_news(&self, fill: JournalFill) -> bool {
        self.journal.as_deref().is_none_or(|known| {
            let is_same_journal = JournalFill { extra: known.extra, ..fill } == *known;
            !is_same_journal || fill.extra.abs_diff(known.extra) > fill.limit / 100
        })
    }
}

impl ClusterMap {
    /// Returns the command that reports the measured fill of a disk's journal, unless the map knows it well enough.
    pub fn journal_report(&self, disk: &Disk, fill: JournalFill) -> Option<crate::DiskCommand> {
        let is_wanted = self.format >= Format::V0_2 && disk.is_news(fill);
        is_wanted.then(|| crate::DiskCommand::ReportJournal { disk: disk.id, fill: fill.into() })
    }

    /// Returns the fill of a disk's journal, or `None` until its host has reported it.
    pub fn journal_percent(&self, disk: &Disk) -> Option<u64> {
        Some(disk.journal.as_ref()?.percent(self.copies_on_disk(disk)))
    }

    pub fn copies_on_host(&self, host: HostId) -> u64 {
        let first = ReplicaRef { host, disk: DiskId(0), incarnation: DiskIncarnation(0) };
        let counts = self.segments.count_by_member().range(first..);
        counts.take_while(|(member, _)| member.host == host).map(|(_, count)| count).sum()
    }

    /// Returns the number of copies that take `percent` of a host's memory, or `None` if its memory is unknown.
    pub fn copies_in_memory(&self, host: HostId, percent: u64) -> Option<u64> {
        let memory = u64::from(self.capabilities(host)?.memory_mib) << 20;
        (memory > 0).then_some(memory / 100 * percent / COPY_MEMORY_BYTES)
    }

    /// Returns the number of new copies that fit into `percent` of a disk's journal. `awaited` is the number of snapshots
    /// that the disk's copies have yet to receive.
    pub(crate) fn copies_fitting_journal(&self, disk: &Disk, awaited: u64, percent: u64) -> u64 {
        let Some(fill) = &disk.journal else { return u64::MAX };
        let used =
            fill.used(self.copies_on_disk(disk)).saturating_add(awaited.saturating_mul(fill.per_snapshot));
        (fill.limit / 100 * percent).saturating_sub(used) / fill.per_copy.max(1)
    }

    /// Returns the new copies that a disk may get. It shares the memory of its host with `sharing` disks, itself
    /// included. See [`Self::copies_fitting_journal`] for `awaited`.
    pub(crate) fn headroom(&self, disk: DiskId, sharing: u64, awaited: u64) -> Headroom {
        let record = &self.disks[&disk];
        let by_journal = self.copies_fitting_journal(record, awaited, JOURNAL_COPIES_PERCENT);
        let most =
            self.copies_in_memory(record.host, COPY_MEMORY_PERCENT).filter(|_| self.format >= Format::V0_2);
        let by_memory = most
            .map_or(u64::MAX, |most| most.saturating_sub(self.copies_on_host(record.host)).div_ceil(sharing));
        Headroom { copies: by_journal.min(by_memory), is_memory: by_memory < by_journal, disk }
    }

    pub(crate) fn snapshot_count(&self, volume: VolumeId) -> u64 {
        self.lineages.get(&volume).map_or(0, |lineage| lineage.snapshots.len() as u64)
    }

    /// Counts for each disk the snapshots that its new copies have yet to receive.
    pub(crate) fn awaited_snapshots(&self) -> BTreeMap<DiskId, u64> {
        let mut awaited = BTreeMap::new();
        for volume in self.volumes.values() {
            for (_, disk) in &volume.space.new_copies {
                *awaited.entry(*disk).or_default() += self.snapshot_count(volume.id);
            }
        }
        awaited
    }

    /// Fails unless a snapshot of these volumes fits into the journals of all their disks.
    pub(crate) fn check_journals_take_snapshot(&self, volumes: &[VolumeId]) -> Result<(), CommandError> {
        let mut counts: BTreeMap<DiskId, u64> = BTreeMap::new();
        let segments = volumes.iter().flat_map(|volume| self.segments_of(*volume));
        for member in segments.flat_map(|info| &info.members) {
            *counts.entry(member.disk).or_default() += 1;
        }

        for (disk, count) in counts {
            // A disk that is gone must not prevent the backup of the remaining copies.
            let Some(disk) = self.disks.get(&disk).filter(|disk| disk.serves()) else { continue };
            let Some(fill) = &disk.journal else { continue };
            let needed = count.saturating_mul(fill.per_snapshot);
            if needed > fill.limit.saturating_sub(fill.used(self.copies_on_disk(disk))) {
                return Err(journal_full(self, disk, "another snapshot"));
            }
        }
        Ok(())
    }
}

fn journal_full(map: &ClusterMap, disk: &Disk, what: &str) -> CommandError {
    let name = format!("disk {} of {}", disk.path, map.host_name(disk.host));
    CommandError::JournalFull { disk: disk.id, name, what: what.into() }
}

pub(crate) fn report_journal(map: &mut ClusterMap, disk: DiskId, fill: Growing<JournalFill>) -> Outcome {
    let disk = map.disks.get_mut(&disk).ok_or(CommandError::NoSuchDisk(disk))?;
    set(&mut disk.journal, Some(fill))
}
