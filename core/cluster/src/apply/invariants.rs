//! Invariants that hold for every cluster map, regardless of the commands proposed. Debug builds and the
//! property tests check them after each command. Release builds rely on the handlers' own checks.

use crate::{ClusterMap, DiskState, Volume};
use alloc::collections::BTreeSet;
use holdfast_types::{ReplicaRef, SegmentId, SegmentInfo};

/// Panics when an invariant does not hold.
pub(crate) fn check(map: &ClusterMap) {
    for info in map.segments.values() {
        let id = info.key.segment;
        let volume = map.volumes.get(&id.volume);
        let volume = volume.unwrap_or_else(|| panic!("segment {id} belongs to a volume"));
        let hosts: BTreeSet<_> = info.members.iter().map(|m| m.host).collect();
        assert!(hosts.len() >= volume.copies.into(), "{id}: only an extra member shares a host");
        assert!(info.members.len() <= hosts.len() + 1, "{id}: only one copy moves at a time");
        assert!(info.members.len() <= usize::from(crate::MAX_COPIES) + 1, "{id}: the members are limited");
        check_segment(map, info);
    }

    for (key, tombstone) in &map.tombstones {
        assert!(!tombstone.copies.is_empty(), "a tombstone names copies to free");
        let live = map.segments.get(&key.segment).filter(|s| s.key == *key);
        for copy in live.iter().flat_map(|s| s.active.set.iter().chain(&s.granted.set)) {
            assert!(!tombstone.copies.contains(copy), "an in-sync copy is never freed");
        }
    }

    for id in map.copy_reports.keys().chain(&map.unreadable_segments).chain(map.differences.keys()) {
        assert!(map.segments.contains_key(id), "reports are deleted with their segment");
    }

    for disk in map.disks.values() {
        assert!(map.hosts.contains_key(&disk.host), "a disk belongs to a host");
        assert!(map.pools.contains_key(&disk.pool), "a disk belongs to a pool");
        assert!(disk.state == DiskState::Failed || disk.incarnation.0 > 0, "incarnations count from one");
    }

    for (id, from) in &map.balancing {
        let info = map.segments.get(id).filter(|info| crate::segments::evacuate::has_extra_member(map, info));
        let is_moving = info.is_some_and(|info| info.members.iter().any(|m| m.disk == *from));
        assert!(is_moving, "{id}: a balancing move has its old copy and an extra member");
    }

    let volumes =
        map.lineages.keys().chain(map.rollbacks.keys()).chain(map.bin.values().flat_map(|e| &e.volumes));
    for volume in volumes {
        assert!(map.volumes.contains_key(volume), "records are deleted with their volume");
    }
    assert!(map.clones().all(|(_, origin)| map.snapshot(origin).is_some()), "the origin of a clone exists");

    for (&volume, Volume { space, pool, .. }) in &map.volumes {
        assert!(map.pools.contains_key(pool), "a volume belongs to a pool");
        for &(index, disk) in &space.new_copies {
            let members = &map.segments[&SegmentId { volume, index }].members;
            assert!(members.iter().any(|m| m.disk == disk), "a new copy is a member");
        }
    }

    assert!(
        map.tasks.values().all(|task| task.ended.is_none() || task.claim.is_none()),
        "a claim ends with its task"
    );

    for lineage in map.lineages.values().filter(|lineage| lineage.flattened_after.is_some()) {
        let is_read = lineage.snapshots.iter().any(|snapshot| lineage.origin_at(snapshot.number).is_some());
        assert!(is_read, "a flattened clone keeps its origin only for its snapshots");
    }

    for host in map.hosts.values() {
        assert!(host.incarnation.0 <= host.highest_incarnation, "no run that was not given out");
        assert!(!(host.is_expelled && host.state.is_responsive()), "an expelled host never returns");
        assert!(host.id.0 < map.next_host, "numbers are never reused");
    }
}

fn check_segment(map: &ClusterMap, info: &SegmentInfo) {
    let id = info.key.segment;
    assert!(info.active.epoch <= info.granted.epoch, "{id}: active never overtakes granted");
    assert!(info.active.tail.epoch <= info.active.epoch, "{id}: the tail is of the active epoch or before");
    if info.active.epoch == info.granted.epoch {
        // Equal epochs must have equal sets, because the in-sync set S changes only with the epoch (invariant
        // I11).
        assert_eq!(info.active.set, info.granted.set, "{id}: one epoch has one S");
    }
    let owner_in_set = info.granted.set.iter().any(|r| r.host == info.granted.owner);
    assert!(owner_in_set, "{id}: the owner has a copy in its S");
    check_set(info, &info.active.set);
    check_set(info, &info.granted.set);
    for member in &info.members {
        let disk = map.disks.get(&member.disk);
        let current = disk.is_some_and(|d| d.host == member.host && d.incarnation == member.incarnation);
        assert!(current, "{id}: members are named by their disk's current incarnation");
        let on_disk = info.members.iter().filter(|o| o.disk == member.disk).count();
        assert_eq!(on_disk, 1, "{id}: no two members share a disk");
    }
}

fn check_set(info: &SegmentInfo, set: &[ReplicaRef]) {
    let id = info.key.segment;
    assert!(!set.is_empty(), "{id}: S is never empty");
    for copy in set {
        let twice = set.iter().filter(|o| o.host == copy.host || o.disk == copy.disk).count();
        assert_eq!(twice, 1, "{id}: no host and no disk is in S twice");
        // Every copy in the in-sync set S must be on the disk of a member (invariant I13). The member may
        // have a newer disk incarnation. The copy in S is then lost, and counts as absent wherever S is used.
        let member = info.members.iter().find(|m| m.disk == copy.disk);
        assert!(
            member.is_some_and(|m| m.incarnation >= copy.incarnation),
            "{id}: S is a part of the members"
        );
    }
}
