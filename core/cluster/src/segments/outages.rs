//! Tracks the grace periods that pass before copies are replaced. They apply to down hosts, unresponsive
//! (silent) disks, and copies that cannot be rebuilt because their disk is full.
//!
//! The map has no clock, so every host measures these times, and the leader uses its own measurements. A
//! daemon restart resets all grace periods.
//!
//! A copy is waiting for space while it is outside the in-sync set S and its disk accepts no new segments.
//! Its grace period restarts whenever another copy on the disk enters S. A host that returns with a full disk
//! therefore keeps the copies that are merely queued for resync.

use crate::segments::slots::source;
use crate::{ClusterMap, DiskState};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use holdfast_types::{DiskId, Duration, HostId, ReplicaRef, SegmentInfo, SegmentKey, Time};

/// Time after which a resync gives up its slots, so that a copy that cannot finish does not block others.
///
/// A new resync's limit is extended by this time for each overdue resync on its disks. Otherwise disks that are merely
/// slow would get new copies faster than they finish them.
const RESYNC_OVERDUE_AFTER: Duration = Duration::from_secs(120);
/// Maximum number of these extensions.
const MAX_EXTENSIONS: u64 = 29;

/// A copy together with the key of its segment.
pub type CopyKey = (SegmentKey, ReplicaRef);

/// The hosts, disks and copies whose outage has outlasted the grace period, so that the affected copies may
/// be replaced.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ExpiredOutages {
    /// Unresponsive hosts.
    pub hosts: BTreeSet<HostId>,
    /// Disks that have stopped completing I/O requests.
    pub disks: BTreeSet<DiskId>,
    /// Copies that are outside the in-sync set S and on full disks.
    pub copies: BTreeSet<CopyKey>,
    /// Copies whose resync is taking unusually long.
    pub resyncs: BTreeSet<CopyKey>,
}

impl ExpiredOutages {
    /// Treats `hosts`, all silent disks and all copies waiting for space as already expired. Used to predict
    /// which copies could not be placed if nothing changes.
    pub fn without_grace_period(map: &ClusterMap, hosts: BTreeSet<HostId>) -> Self {
        Self { hosts, disks: silent_disks(map).collect(), copies: waiting_for_space(map), ..Self::default() }
    }
}

/// The times since which hosts have been down, disks have been silent, and copies have waited for space.
#[derive(Clone, Debug, Default)]
pub struct OutageTracker {
    hosts: BTreeMap<HostId, Time>,
    disks: BTreeMap<DiskId, Time>,
    copies: BTreeMap<CopyKey, Time>,
    /// The time from which each resync is overdue.
    resyncs: BTreeMap<CopyKey, Time>,
}

impl OutageTracker {
    /// Starts and clears timers according to `map`. Call for every new map.
    pub fn observe_map(&mut self, now: Time, map: &ClusterMap) {
        let away = map.hosts.values().filter(|n| n.incarnation.0 > 0 && !n.state.is_responsive());
        let hosts = away.map(|n| (n.id, self.hosts.get(&n.id).copied().unwrap_or(now))).collect();
        let disks = silent_disks(map).map(|d| (d, self.disks.get(&d).copied().unwrap_or(now))).collect();
        let got_there = |(key, copy): &&CopyKey| {
            map.segments.get(&key.segment).is_some_and(|info| info.key == *key && in_some_set(info, copy))
        };
        let moving: BTreeSet<DiskId> = self.copies.keys().filter(got_there).map(|(_, c)| c.disk).collect();
        let since = |of: &CopyKey| self.copies.get(of).filter(|_| !moving.contains(&of.1.disk));
        let copies =
            waiting_for_space(map).into_iter().map(|of| (of, since(&of).copied().unwrap_or(now))).collect();
        self.hosts = hosts;
        self.disks = disks;
        self.copies = copies;
        self.observe_resyncs(now, map);
    }

    fn observe_resyncs(&mut self, now: Time, map: &ClusterMap) {
        let ends = |(key, to): &CopyKey| [source(&map.segments[&key.segment]).disk, to.disk];
        let running = Vec::from_iter(resyncing(map).map(|copy| (copy, self.resyncs.get(&copy).copied())));
        let mut overdue = BTreeMap::<DiskId, u64>::new();
        for (copy, _) in running.iter().filter(|(_, due)| due.is_some_and(|due| due <= now)) {
            ends(copy).into_iter().for_each(|disk| *overdue.entry(disk).or_default() += 1);
        }
        let first_due = |copy: &CopyKey| {
            let [from, to] = ends(copy).map(|disk| overdue.get(&disk).copied().unwrap_or(0));
            now + Duration(RESYNC_OVERDUE_AFTER.0 * (1 + from.max(to).min(MAX_EXTENSIONS)))
        };
        self.resyncs =
            running.iter().map(|(copy, due)| (*copy, due.unwrap_or_else(|| first_due(copy)))).collect();
    }

    /// Returns the outages that have lasted at least `after`.
    pub fn expired(&self, now: Time, after: Duration) -> ExpiredOutages {
        let late = |since: &Time| now.since(*since) >= after;
        ExpiredOutages {
            hosts: self.hosts.iter().filter(|(_, since)| late(since)).map(|(host, _)| *host).collect(),
            disks: self.disks.iter().filter(|(_, since)| late(since)).map(|(disk, _)| *disk).collect(),
            copies: self.copies.iter().filter(|(_, since)| late(since)).map(|(copy, _)| *copy).collect(),
            resyncs: self.resyncs.iter().filter(|(_, due)| **due <= now).map(|(copy, _)| *copy).collect(),
        }
    }
}

/// Returns the reachable copies that are not yet in their in-sync set S, except those on full disks.
pub(crate) fn resyncing(map: &ClusterMap) -> impl Iterator<Item = CopyKey> {
    let has_space = |copy: &ReplicaRef| map.disks.get(&copy.disk).is_some_and(|d| d.state == DiskState::Ok);
    map.unsettled_segments().flat_map(move |info| {
        let learns = move |copy: &&ReplicaRef| {
            !info.active.set.contains(copy) && map.reachable(copy) && has_space(copy)
        };
        info.members.iter().filter(learns).map(|copy| (info.key, *copy))
    })
}

fn silent_disks(map: &ClusterMap) -> impl Iterator<Item = DiskId> {
    map.disks.values().filter(|d| d.state == DiskState::Silent).map(|d| d.id)
}

/// Returns the reachable copies that are outside the in-sync set S and on full disks.
fn waiting_for_space(map: &ClusterMap) -> BTreeSet<CopyKey> {
    let is_full = |disk: &DiskId| map.disks.get(disk).is_some_and(|d| d.state == DiskState::Full);
    if map.disks.values().all(|d| d.state != DiskState::Full) {
        return BTreeSet::new();
    }
    let waits =
        |info: &SegmentInfo, m: &ReplicaRef| is_full(&m.disk) && map.reachable(m) && !in_some_set(info, m);
    let of = |info: &SegmentInfo| {
        let waiting = info.members.iter().filter(|m| waits(info, m));
        waiting.map(|m| (info.key, *m)).collect::<Vec<_>>()
    };
    map.unsettled_segments().flat_map(|info| of(info)).collect()
}

/// Returns true if the copy is in the active or the granted in-sync set.
fn in_some_set(info: &SegmentInfo, copy: &ReplicaRef) -> bool {
    info.active.set.iter().chain(&info.granted.set).any(|r| r.disk == copy.disk)
}
