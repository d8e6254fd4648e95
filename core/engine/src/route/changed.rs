//! Computes the difference between two cluster maps.
//!
//! A cluster has tens of thousands of segments. When a host fails or returns, the control plane changes a few
//! hundred of them at a time. The engine therefore reconciles only the changed segments, unless a host or a
//! local disk has changed too.

use alloc::sync::Arc;
use alloc::vec::Vec;
use core::iter;
use holdfast_cluster::{ClusterMap, Disk, Host};
use holdfast_types::{HostId, SegmentInfo, SegmentKey, VolumeId};

/// The parts of a cluster map that the engine must reconcile.
#[derive(Debug, Default)]
pub(crate) struct MapDiff {
    /// True if `infos` lists all segments. Replicas that are not listed are then stopped.
    pub(crate) is_everything: bool,
    pub(crate) infos: Vec<Arc<SegmentInfo>>,
    /// Segment incarnations that no longer exist.
    pub(crate) gone: Vec<SegmentKey>,
    /// Segments whose local copies must be freed.
    pub(crate) freed: Vec<SegmentKey>,
    /// Volumes whose snapshots have changed.
    pub(crate) lineages: Vec<VolumeId>,
}

impl MapDiff {
    pub(crate) fn everything(map: &ClusterMap, gone: Vec<SegmentKey>) -> Self {
        let infos = map.segments.values().cloned().collect();
        let freed = map.tombstones.keys().copied().collect();
        Self { is_everything: true, infos, gone, freed, lineages: Vec::new() }
    }

    /// Returns the changes from `before` to `map`.
    pub(crate) fn since(before: &ClusterMap, map: &ClusterMap, host: HostId) -> Self {
        let mut changed = MapDiff::default();

        // Both maps list their segments in ID order, so a single pass over both finds the differences.
        let mut old = before.segments.unshared_with(&map.segments).peekable();
        for info in map.segments.unshared_with(&before.segments) {
            let id = info.key.segment;
            changed.gone.extend(iter::from_fn(|| old.next_if(|was| was.key.segment < id)).map(|was| was.key));
            match old.next_if(|was| was.key.segment == id) {
                Some(was) if Arc::ptr_eq(was, info) || was == info => continue,
                Some(was) if was.key != info.key => changed.gone.push(was.key),
                _ => {}
            }
            changed.infos.push(info.clone());
        }
        changed.gone.extend(old.map(|was| was.key));

        // Find the new tombstones that tell this host to free a copy. Both lists are ordered by key.
        let mut old = before.tombstones.iter().peekable();
        for (key, tombstone) in &map.tombstones {
            while old.next_if(|(o, _)| *o < key).is_some() {}
            let was = old.next_if(|(o, _)| *o == key).map(|(_, was)| was);
            let is_new = was.is_none_or(|was| was.since != tombstone.since);
            if is_new && tombstone.copies.iter().any(|copy| copy.host == host) {
                changed.freed.push(*key);
            }
        }

        // A member whose copy has been freed starts again empty.
        for (key, was) in &before.tombstones {
            if was.copies.iter().any(|copy| copy.host == host && !map.has_tombstone(*key, copy)) {
                changed.infos.extend(map.segments.get(&key.segment).cloned());
            }
        }

        // Find the volumes whose lineage, which lists their snapshots, has changed.
        let snapshots =
            map.lineages.iter().filter(|(volume, lineage)| before.lineages.get(volume) != Some(lineage));
        changed.lineages.extend(snapshots.map(|(volume, _)| *volume));

        // Reconcile all segments if any host or local disk has changed. These determine which local copies
        // may be used and where requests may go.
        let of_disk = |d: &Disk| (d.id, d.incarnation, d.boot_nonce, d.state);
        let disks = |map: &ClusterMap| map.disks_of(host).map(of_disk).collect::<Vec<_>>();
        // A host's name and its reports do not concern the engine.
        let of_host = |n: &Host| (n.id, n.incarnation, n.highest_incarnation, n.state, n.service, n.outages);
        let has_same_hosts = before.hosts.values().map(of_host).eq(map.hosts.values().map(of_host));
        if has_same_hosts && disks(before) == disks(map) {
            changed
        } else {
            Self::everything(map, changed.gone)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;
    use holdfast_cluster::{DiskState, HostState, Tombstone};
    use holdfast_types::{
        DiskId, DiskIncarnation, Epoch, KeyHash, ProcessIncarnation, ReplicaRef, SegmentId,
        SegmentIncarnation,
    };

    const ME: HostId = HostId(1);

    fn key(index: u32, incarnation: u32) -> SegmentKey {
        let segment = SegmentId { volume: VolumeId(1), index };
        SegmentKey { segment, incarnation: SegmentIncarnation(incarnation) }
    }

    fn put(map: &mut ClusterMap, index: u32, incarnation: u32, epoch: u64) {
        let key = key(index, incarnation);
        let mut info = SegmentInfo { key, ..SegmentInfo::default() };
        info.granted.epoch = Epoch(epoch);
        map.segments.insert(info);
    }

    fn disk(host: HostId, free: u64) -> Disk {
        Disk {
            id: DiskId(u128::from(host.0)),
            host,
            incarnation: DiskIncarnation(1),
            state: DiskState::Ok,
            size: 100,
            free,
            path: "/d".into(),
            boot_nonce: 1,
            pool: "default".into(),
            slow: false,
            is_evacuating: false,
            wear: Default::default(),
            reclaimable: Default::default(),
            journal: None,
            errors: Default::default(),
            encryption: None,
        }
    }

    fn map() -> ClusterMap {
        let mut map = ClusterMap::default();
        (0..5).for_each(|index| put(&mut map, index, 1, 1));
        for host in [ME, HostId(2)] {
            map.disks.insert(DiskId(u128::from(host.0)), disk(host, 50));
        }
        map
    }

    fn changed(before: &ClusterMap, after: &ClusterMap) -> (Vec<u32>, Vec<SegmentKey>, Vec<SegmentKey>) {
        let changed = MapDiff::since(before, after, ME);
        assert!(!changed.is_everything);
        let infos = changed.infos.iter().map(|info| info.key.segment.index).collect();
        (infos, changed.gone, changed.freed)
    }

    #[test]
    fn only_new_changed_and_removed_segments_are_listed() {
        let before = map();
        let mut after = before.clone();
        assert_eq!(changed(&before, &after), (vec![], vec![], vec![]));
        put(&mut after, 1, 1, 2);
        put(&mut after, 2, 1, 1);
        put(&mut after, 3, 2, 1);
        put(&mut after, 7, 1, 1);
        let stays = |info: &&Arc<SegmentInfo>| ![0, 4].contains(&info.key.segment.index);
        after.segments = after.segments.values().filter(stays).cloned().collect();
        let copy =
            |host| ReplicaRef { host, disk: DiskId(u128::from(host.0)), incarnation: DiskIncarnation(1) };
        let of = |hosts: &[HostId]| Tombstone { copies: hosts.iter().copied().map(copy).collect(), since: 1 };
        after.tombstones.insert(key(0, 1), of(&[ME, HostId(2)]));
        after.tombstones.insert(key(4, 1), of(&[HostId(2)]));
        let gone = vec![key(0, 1), key(3, 1), key(4, 1)];
        assert_eq!(changed(&before, &after), (vec![1, 3, 7], gone, vec![key(0, 1)]));
        // A known tombstone is not listed again, even when other hosts free their copies.
        let mut later = after.clone();
        later.tombstones.insert(key(0, 1), of(&[ME]));
        assert_eq!(changed(&after, &later), (vec![], vec![], vec![]));
        // A tombstone that ended and returned between the two maps is new.
        later.tombstones.insert(key(0, 1), Tombstone { since: 4, ..of(&[ME]) });
        assert_eq!(changed(&after, &later), (vec![], vec![], vec![key(0, 1)]));
    }

    #[test]
    fn all_segments_are_checked_when_a_host_or_a_local_disk_changes() {
        let before = map();

        // Applies a change, and returns true if the difference then lists all five segments of the map.
        let everything = |change: &dyn Fn(&mut ClusterMap)| {
            let mut after = before.clone();
            change(&mut after);
            let changed = MapDiff::since(&before, &after, ME);
            assert_eq!(changed.infos.len(), if changed.is_everything { 5 } else { 0 });
            changed.is_everything
        };

        // Does the same for a change to the disks of one host. `ME` is the host that computes the difference.
        let set = |host: HostId, change: &dyn Fn(&mut Disk)| {
            everything(&|map| map.disks.values_mut().filter(|d| d.host == host).for_each(change))
        };

        // The state and the boot nonce of a local disk matter. Free space and remote disks do not.
        assert!(set(ME, &|d| d.state = DiskState::Failed) && set(ME, &|d| d.boot_nonce = 2));
        assert!(!set(ME, &|d| d.free = 49) && !set(HostId(2), &|d| d.state = DiskState::Failed));

        // Any new host matters, whatever its fields are.
        let host = Host {
            id: HostId(3),
            name: "n".into(),
            address: "127.0.0.3".into(),
            incarnation: ProcessIncarnation(1),
            state: HostState::Up,
            boot_nonce: 1,
            highest_incarnation: 1,
            service: Default::default(),
            outages: 0,
            recent_failures: 0,
            failed_arrivals: 0,
            is_declared_lost: false,
            failure_domain: Default::default(),
            key: KeyHash([0; 32]),
            maintenance_since: None,
            is_expelled: false,
            former_leases: None,
            is_confirmed_off: false,
            forgiven_resets: Vec::new(),
            is_tie_breaker: false,
            capabilities: None,
            guard: None,
            witness: Default::default(),
        };

        assert!(everything(&|map| drop(map.hosts.insert(host.id, host.clone()))));
    }
}
