//! Reports disk health and free space to the control plane, as the daemon does. Also determines which copies
//! fit on no disk at the end of a run. This uses the real disk usage, not the control plane's view.
//!
//! The checks of the stores' space accounting are here too.

use crate::disk::host_of;
use crate::failure::{Checker, Failure};
use crate::options::FaultKind;
use crate::shards::ShardRef;
use crate::world::World;
use holdfast_cluster::{Command, DiskCommand, DiskState};
use holdfast_engine::Engine;
use holdfast_engine::route::disks::DiskPhase;
use holdfast_store::testing::Rng;
use holdfast_store::{SpaceError, Store, Usage};
use holdfast_types::{DiskId, Duration, HostId, ReplicaRef, SEGMENT_BYTES, SegmentInfo, SegmentKey};
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

/// Capacity of a disk in extents when `--small-disks` is set. Clients write to more extents than this, so
/// disks fill up. It also bounds a segment's data, because a write quorum must hold all of it. The exception is
/// [`World::has_outgrown_small_disks`].
const SMALL_DISK_EXTENTS: u32 = 4;
/// Size of a whole segment in extents when `--wide` is set. Clients can then fill any disk with one segment.
const WIDE_SEGMENT_EXTENTS: u32 = 64;
/// Capacities of a disk in extents when `--nearly-full` is set.
const NEARLY_FULL_EXTENTS: Range<u64> = 36..WIDE_SEGMENT_EXTENTS as u64;
/// Timeout for all disks to open and to write back their committed records.
const SETTLED_WITHIN: Duration = Duration::from_secs(30);
/// Interval between disk status reports.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

impl World {
    /// Returns the number of free extents that is enough for any segment of this run.
    fn segment_extents(&self) -> u64 {
        if self.options.wide { WIDE_SEGMENT_EXTENTS } else { SMALL_DISK_EXTENTS }.into()
    }

    /// Returns the bytes reported to the control plane for each extent. The value is inflated, so that
    /// `segment_extents` appear to fit exactly one segment, even if the last report is slightly out of date.
    pub(crate) fn claimed_extent_bytes(&self) -> u64 {
        SEGMENT_BYTES / (self.segment_extents() - 1)
    }

    /// Returns a host's disk capacity in extents, or `None` if it has the usual size. With small disks and an odd
    /// seed, host 5 gets twice the capacity, so that it can take over a copy from a full disk.
    pub(crate) fn extents_of_small_disk(&self, host: u16) -> Option<u32> {
        if self.options.nearly_full {
            let Range { start, end } = NEARLY_FULL_EXTENTS;
            return Some((start + Rng(self.options.seed).below(end - start)) as u32);
        }
        // A sole in-sync copy on the larger disk could outgrow `segment_extents`.
        let may_be_sole = self.options.has_any(&[FaultKind::LastCopy, FaultKind::Volumes]);
        let roomy = host == 5 && !may_be_sole && !self.options.seed.is_multiple_of(2);
        let extents = if roomy { 2 * SMALL_DISK_EXTENTS } else { SMALL_DISK_EXTENTS };
        self.options.small_disks.then_some(extents)
    }

    /// Checks that the free space of a shard's disks covers their records. This also runs after a disk has opened.
    ///
    /// Each dropped page write may cost a replay one extent, and so may a page that has lost both slots. Simulated disks are
    /// too small to have a margin for that, so they may be that much short after a crash. They must still write everything back.
    pub(crate) fn check_space(&mut self, at: ShardRef) -> Result<(), Failure> {
        let stores = self.shard(at).into_iter().flat_map(|shard| shard.engine.stores());
        let errors: Vec<_> =
            stores.filter_map(|(disk, store)| Some((disk, store.check_space().err()?))).collect();
        errors.into_iter().try_for_each(|(disk, error)| {
            let vanished = self.hosts[&at.host].disks.get(&disk).map_or(0, |disk| disk.vanished_before_crash);
            match error {
                SpaceError::Overdrawn { promised, free }
                    if promised.0 <= free.0 + vanished && promised.1 <= free.1 =>
                {
                    Ok(())
                }
                _ => Err(Failure::new(Checker::Space, format!("disk {disk}: {error}"))),
            }
        })
    }

    /// Returns the store of each disk that is not lost, or `None` for a disk that is not open.
    fn stores(&self) -> impl Iterator<Item = (DiskId, Option<&Store>)> {
        let disks = self.hosts.values().flat_map(|host| host.disks.keys().map(move |disk| (host, *disk)));
        let disks =
            disks.filter(|(_, disk)| !self.lost_copies(*disk) && !self.faults.declared_lost.contains(disk));
        disks.map(|(host, disk)| {
            let mut stores = host.engines().flat_map(Engine::stores);
            (disk, stores.find(|(id, store)| *id == disk && store.is_open()).map(|(_, store)| store))
        })
    }

    /// Waits until every disk is open and has written back all its committed records.
    pub(crate) fn check_that_disks_settle(&mut self) -> Result<(), Failure> {
        let unsettled = |w: &World| {
            w.stores().find(|(_, store)| !store.is_some_and(Store::is_settled)).map(|(disk, _)| disk)
        };
        self.comes_true(SETTLED_WITHIN, |w| unsettled(w).is_none())?;
        let Some(disk) = unsettled(self) else { return Ok(()) };
        let detail = format!("disk {disk} does not write back its committed records; {}", self.describe());
        Err(Failure::new(Checker::Settling, detail))
    }

    /// Returns true if a segment fits only on the larger disk, so that its writes wait until an operator adds space.
    ///
    /// A copy that lags can grant its last extent although the records that it lacks need that extent. If the third copy
    /// is down, the log on the larger disk then outgrows both others.
    pub(crate) fn has_outgrown_small_disks(&self) -> bool {
        let is_too_large = |info: &Arc<SegmentInfo>| {
            info.active.set.iter().any(|copy| self.extents_of(info.key, copy) > SMALL_DISK_EXTENTS.into())
        };
        self.options.small_disks && self.control.map.segments.values().any(is_too_large)
    }

    /// Returns true if a disk has no space for new data.
    pub(crate) fn has_full_disk(&self) -> bool {
        self.stores().any(|(_, store)| store.is_some_and(|store| store.usage().extents_for_new_data == 0))
    }

    /// Reports changes in disk health, free space and damage for the hosts that can reach the control plane.
    pub(crate) fn report_disks(&mut self, reachable: &[HostId]) {
        let now = self.queue.now();
        if now.since(self.control.last_disk_report) < REPORT_INTERVAL {
            return;
        }
        self.control.last_disk_report = now;

        // Apply the engines' reports on their copies and on the sizes of their segments.
        let shards =
            reachable.iter().flat_map(|n| &self.hosts[n].process).flat_map(|process| &process.shards);
        let engines = shards.filter(|shard| shard.paused.is_none()).map(|shard| &shard.engine);
        let disks: BTreeSet<DiskId> =
            engines.clone().flat_map(Engine::disk_usage).map(|(disk, ..)| disk).collect();
        let sizes = engines.clone().flat_map(|engine| engine.owned_extents());
        let sizes = sizes.map(|(segment, extents)| (segment, extents * self.claimed_extent_bytes()));
        let reports = engines.flat_map(|engine| engine.copy_reports()).chain(self.map().size_report(sizes));
        for command in reports.collect::<Vec<_>>() {
            let result = self.control.apply(command.clone());
            self.note(|| format!("control: {command:?} -> {result:?}"));
        }
        self.report_checks();

        // Report each property of a disk that differs from its entry in the map.
        for disk in disks {
            let Some((incarnation, usage)) = self.usage(disk) else { continue };
            let known = |w: &World| {
                w.map().disks.get(&disk).filter(|listed| listed.incarnation == incarnation).cloned()
            };

            let silent = usage.is_silent;
            if known(self).is_some_and(|listed| silent != (listed.state == DiskState::Silent)) {
                let result =
                    self.control.apply(Command::Disk(DiskCommand::Silent { disk, incarnation, silent }));
                self.note(|| format!("control: disk {disk} is silent: {silent} -> {result:?}"));
            }

            let slow = usage.is_slow;
            if known(self).is_some_and(|listed| slow != listed.slow) {
                let result = self.control.apply(Command::Disk(DiskCommand::Slow { disk, incarnation, slow }));
                self.note(|| format!("control: disk {disk} is slow: {slow} -> {result:?}"));
            }

            if let Some(report) =
                known(self).and_then(|listed| self.map().journal_report(&listed, usage.journal_fill))
            {
                let result = self.control.apply(Command::Disk(report));
                self.note(|| format!("control: disk {disk} has {:?} -> {result:?}", usage.journal_fill));
            }

            let free = usage.extents_for_new_data * self.claimed_extent_bytes();
            let Some(size) = known(self)
                .filter(|listed| listed.serves() && listed.should_report_free(free))
                .map(|listed| listed.size)
            else {
                continue;
            };
            let result = self.control.apply(Command::Disk(DiskCommand::Free { disk, size, free }));
            self.note(|| format!("control: disk {disk} has {free} bytes left -> {result:?}"));
        }
    }

    /// Returns the incarnation and usage of a disk, or `None` if it is not open.
    fn usage(&self, disk: DiskId) -> Option<(holdfast_types::DiskIncarnation, Usage)> {
        self.hosts[&host_of(disk)].engines().flat_map(Engine::disk_usage).find_map(|(id, phase, usage)| {
            match phase {
                DiskPhase::Opened { incarnation, .. } if id == disk => Some((incarnation, usage)),
                _ => None,
            }
        })
    }

    /// Returns true if every segment is active and all its copies are intact and in the in-sync set S. Copies
    /// that fit on no disk are exempt.
    pub fn all_placeable_copies_in_set(&self) -> bool {
        let settled = |s: &SegmentInfo| {
            let is_settled = |m: &ReplicaRef| match s.active.set.contains(m) {
                true => !self.lost_copies(m.disk),
                false => self.is_unplaceable(s, m),
            };
            s.active.epoch == s.granted.epoch && s.members.iter().all(is_settled)
        };
        self.control.map.segments.values().all(|s| settled(s)) && self.evacuations_have_ended()
    }

    /// Returns true if no copy is moving, and the copies still on evacuating disks fit on no other disk.
    fn evacuations_have_ended(&self) -> bool {
        let map = &self.control.map;
        let stays = |s: &SegmentInfo, m: &ReplicaRef| !map.is_evacuating(m.disk) || !self.has_place(s, m);
        let has_ended = |s: &Arc<SegmentInfo>| {
            s.members.len() == usize::from(map.volumes[&s.key.segment.volume].copies)
                && s.members.iter().all(|m| stays(s, m))
        };
        map.segments.values().all(has_ended)
    }

    /// Returns the number of copies that fit on no disk.
    pub fn count_unplaceable_copies(&self) -> usize {
        let lacks = |s: &Arc<SegmentInfo>| {
            s.members.iter().filter(|m| !s.active.set.contains(m) && self.is_unplaceable(s, m)).count()
        };
        self.control.map.segments.values().map(lacks).sum()
    }

    /// Returns true if the copy's disk is lost or too full for the segment's data, and no eligible disk has
    /// space for it.
    fn is_unplaceable(&self, info: &SegmentInfo, copy: &ReplicaRef) -> bool {
        let spare = |disk: DiskId| self.usage(disk).map(|(_, usage)| usage.extents_for_new_data);
        let is_lost = self.lost_copies(copy.disk);
        let own_spare = match spare(copy.disk) {
            Some(spare) => spare,
            None if is_lost => 0,
            None => return false,
        };
        let held = info.active.set.iter().map(|r| self.extents_of(info.key, r)).max().unwrap_or_default();
        let is_paused = self.map().is_paused_copy(info.key.segment, copy.disk);
        let fits = !is_lost && !is_paused && held <= self.extents_of(info.key, copy) + own_spare;
        !fits && !self.has_place(info, copy)
    }

    /// Returns true if another disk may take the copy and has space for it.
    fn has_place(&self, info: &SegmentInfo, copy: &ReplicaRef) -> bool {
        let spare = |disk: DiskId| self.usage(disk).map(|(_, usage)| usage.extents_for_new_data);
        let held = info.active.set.iter().map(|r| self.extents_of(info.key, r)).max().unwrap_or_default();
        // The control plane leaves a reserve free, and allows for the errors of its reports.
        let needed = |disk: &DiskId| {
            let reserve = self.map().disks.get(disk).map_or(0, |d| 2 * d.job_reserve());
            held + held.div_ceil(3).max(2) + reserve.div_ceil(self.claimed_extent_bytes())
        };
        let spread = self.control.map.spread(crate::world::POOL);
        let copies = self.control.map.volumes[&info.key.segment.volume].copies.into();
        let others: Vec<_> = info.members.iter().filter(|m| *m != copy).map(|m| m.host).collect();
        let takes_it = |disk: &DiskId| {
            *disk != copy.disk
                && !self.control.map.is_evacuating(*disk)
                && spread.admits(copies, &others, host_of(*disk))
                && !self.lost_copies(*disk)
                && spare(*disk).is_none_or(|spare| spare >= needed(disk))
        };
        self.hosts.values().flat_map(|n| n.disks.keys()).any(takes_it)
    }

    /// Returns the number of extents that a copy occupies on its disk.
    pub(crate) fn extents_of(&self, segment: SegmentKey, copy: &ReplicaRef) -> u64 {
        self.hosts[&copy.host].engines().map(|engine| engine.extents_of(segment, copy.disk)).sum()
    }
}
