//! Moves ownership away from slow disks.
//!
//! An owner reads from and writes to its local copy, so a slow local disk delays every request. Any host with
//! an up-to-date copy on a faster disk can serve instead. The slow copy stays in the in-sync set S, so
//! acknowledged data is on as many disks as before.

use crate::Engine;
use crate::io::Outputs;
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use holdfast_types::{DiskId, Duration, GrantReason, HostId, SegmentInfo, SegmentKey, Time};

/// Processing time from which a burst of inputs could make a disk seem slow.
const LONG_BURST: Duration = Duration::from_millis(20);

impl Engine {
    /// Notes how long a burst of inputs and its outputs took. Completions waited meanwhile, which is not the disks' fault.
    /// An overloaded shard would otherwise hand over all its segments, and so overload the others too.
    pub fn note_burst(&mut self, took: Duration) {
        if took >= LONG_BURST {
            self.disks.slots.values_mut().for_each(|slot| slot.store.note_busy(took));
        }
    }

    /// Proposes a new owner for each owned segment whose local copy is on a slow disk. Called for each new
    /// map and once per second during I/O, because another copy may have caught up since.
    pub(crate) fn leave_slow_disks(&mut self, now: Time, out: &mut Outputs) {
        let slow: BTreeSet<DiskId> =
            self.map.disks_of(self.config.host).map(|d| d.id).filter(|d| self.map.is_slow(*d)).collect();
        if slow.is_empty() {
            return;
        }

        let owners = self.copies.owners.iter().filter(|(_, owned)| slow.contains(&owned.disk));
        let on_slow_disks: Vec<SegmentKey> = owners.map(|(segment, _)| *segment).collect();
        if on_slow_disks.is_empty() {
            return;
        }

        // Each segment goes to the suitable host that owns the fewest segments, counting those proposed here.
        let mut load = self.map.owned_by_host();
        for segment in on_slow_disks {
            let Some(info) = self.map.segments.get(&segment.segment) else { continue };
            let Some(owned) = self.copies.owners.get(&segment) else { continue };

            let caught_up = owned.owner.caught_up_hosts();
            let candidates = self
                .owner_candidates(info)
                .filter(|n| caught_up.contains(n) && !self.has_slow_disk(info, *n));
            let to = candidates.min_by_key(|n| (load.get(n).copied().unwrap_or(0), *n));
            let Some(host) = to.and_then(|n| self.map.hosts.get(&n)) else { continue };

            let to = host.id;
            let incarnation = host.incarnation;
            *load.entry(to).or_default() += 1;
            self.with_owner(now, segment, out, |owner, o| {
                owner.propose_owner(now, to, incarnation, GrantReason::SlowDisk, o);
            });
        }
    }

    /// Returns true if the host's in-sync copy is on a slow disk.
    pub(crate) fn has_slow_disk(&self, info: &SegmentInfo, host: HostId) -> bool {
        info.granted.set.iter().any(|r| r.host == host && self.map.is_slow(r.disk))
    }
}
