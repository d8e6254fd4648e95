//! Faults that need two things to go wrong at the right moment, which independent random faults almost never
//! achieve.

use crate::event::Event;
use crate::faults::{Healing, PermanentLoss};
use crate::world::World;
use holdfast_store::Layout;
use holdfast_store::testing::{Cut, Rng};
use holdfast_types::{BLOCK_BYTES, DiskId, Duration, EXTENT_BLOCKS, HostId};

/// Maximum number of bursts per run, because each takes longer to simulate than an ordinary run.
const MAX_BURSTS: u64 = 2;
/// Number of small records that every store still has in its log.
const MAX_LAG_RECORDS: u64 = 20;
/// Downtime after which a host's copies have left their in-sync sets.
const DROPPED_AFTER: Duration = Duration::from_secs(5);

impl World {
    /// Takes a host down, and makes the clients send a burst of requests in the meantime.
    pub fn leave_during_burst(&mut self, lasts: Duration) {
        if self.faults.bursts == MAX_BURSTS || !self.all_placeable_copies_in_set() {
            return;
        }
        self.faults.bursts += 1;
        let host = self.any_host();
        self.take_down(host, lasts);
        self.watch.requests_left += self.options.burst_requests;
        self.watch.burst_left += self.options.burst_requests;
    }

    fn take_down(&mut self, host: HostId, lasts: Duration) {
        self.crash(host, Cut::Torn);
        self.queue.after(DROPPED_AFTER + lasts, Event::Heal(Healing::Start(host)));
    }

    /// Makes writes fail with ENOSPC on one disk or on all. On a sparse file only the extents are affected.
    /// On a copy-on-write file system, the journal is affected too.
    pub fn fill_file_systems(&mut self, lasts: Duration) {
        let only = (self.faults.victim.is_some() || self.rng.one_in(2)).then(|| self.any_disk());
        let is_sparse = self.rng.one_in(2);
        let disks: Vec<DiskId> = self.disks().map(|(id, _)| id).collect();
        // A disk that cannot finish opening is reported as silent.
        self.faults.delayed_io = true;
        for disk in disks.into_iter().filter(|disk| only.is_none_or(|only| only == *disk)) {
            let from = if is_sparse { self.layout_of(disk).extents.start } else { 0 };
            self.note(|| format!("fault: no space under disk {disk} from byte {from}"));
            self.disk(disk).refuse_writes(from..u64::MAX);
            self.queue.after(lasts, Event::Heal(Healing::FreeSpace(disk)));
        }
    }

    /// Cuts all power. A host never returns, and another host finds an extent page unreadable.
    pub fn black_out(&mut self) {
        let Some(info) = self.map().segments.values().next().cloned() else { return };
        if self.faults.has_lost_one()
            || info.members.len() < 3
            || !self.all_copies_in_set()
            || self.has_lagging_copy()
        {
            return;
        }
        let first = self.rng.below(3) as usize;
        let gone = info.members[first];
        let damaged = info.members[(first + 1) % 3];
        let pages = self.layout_of(damaged.disk).metadata;
        let mut rng = Rng(self.rng.draw());
        let Some(block) = self.disk(damaged.disk).lose_block_in(pages, &mut rng) else { return };
        self.faults.damaged += 1;
        self.note(|| format!("fault: page block {block} of disk {} cannot be read", damaged.disk));
        self.lose(PermanentLoss::Host(gone.host));
        for host in self.hosts.keys().copied().collect::<Vec<_>>() {
            self.crash(host, Cut::Torn);
            self.start(host);
        }
    }

    /// Returns true if a copy is closed, far behind or short of space. If that were the last complete copy, it
    /// could not catch up, and the segment would have to wait for an operator.
    fn has_lagging_copy(&self) -> bool {
        let engines = self.hosts.values().flat_map(|host| host.engines());
        if engines
            .clone()
            .flat_map(|engine| engine.disk_usage())
            .any(|(.., usage)| usage.extents_for_new_data < MAX_LAG_RECORDS)
        {
            return true;
        }
        // Clients that fill extents write records of 1 MiB, and a store may retain only one of them.
        let max_lag = if self.options.nearly_full { 0 } else { MAX_LAG_RECORDS };
        let copies: Vec<_> = engines.flat_map(|engine| engine.status().replicas).collect();
        self.map().segments.values().any(|info| {
            let ends: Vec<u64> = copies
                .iter()
                .filter(|(key, ..)| *key == info.key)
                .map(|(.., copy)| copy.committed.0)
                .collect();
            let is_far_behind = ends.iter().any(|end| end.abs_diff(ends[0]) > max_lag);
            // The log of a resynced copy may begin just before the activation.
            let lacks_activation = ends.iter().any(|end| *end < info.active.tail.lsn.0);
            ends.len() < info.members.len() || is_far_behind || lacks_activation
        })
    }

    /// Makes a data block unreadable on a segment's only in-sync copy. If the segment has more copies, takes
    /// one down instead, so that a later call succeeds.
    pub fn damage_last_copy(&mut self, lasts: Duration) {
        let Some(info) = self.map().segments.values().next().cloned() else { return };
        let copy = info.active.set[self.rng.below(info.active.set.len() as u64) as usize];
        if info.active.set.len() > 1 {
            if self.hosts.values().all(|host| host.is_running()) {
                self.take_down(copy.host, lasts);
            }
            return;
        }
        let extents = self.layout_of(copy.disk).extents;
        let mut rng = Rng(self.rng.draw());
        let Some(block) = self.disk(copy.disk).lose_older_block_in(extents, &mut rng) else { return };
        self.faults.damaged += 1;
        self.faults.destroyed.insert(block as u32 % EXTENT_BLOCKS);
        self.note(|| format!("fault: data block {block} of disk {} cannot be read", copy.disk));
    }

    /// Returns true if the cell may lie in a block that [`World::damage_last_copy`] destroyed.
    pub(crate) fn is_destroyed(&self, cell: usize) -> bool {
        let block = self.layout.cell(cell % self.layout.len()).0 / BLOCK_BYTES as u64;
        self.may_have_lost(block as u32 % EXTENT_BLOCKS)
    }

    /// Returns true if a block at this position of an extent may have been destroyed. The old version of any block
    /// may lie at any position.
    pub(crate) fn may_have_lost(&self, position: u32) -> bool {
        let has_versions = self.options.faults.contains(&crate::FaultKind::Snapshots);
        self.faults.destroyed.iter().any(|destroyed| has_versions || *destroyed == position)
    }

    pub fn layout_of(&mut self, disk: DiskId) -> Layout {
        let config = self.hosts[&HostId(1)].config.store;
        // Every simulated disk is large enough to be formatted.
        holdfast_store::layout(self.disk(disk).size(), &config).expect("the disk has a layout")
    }
}
