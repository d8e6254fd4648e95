//! Tests for the evacuation of a working disk, with the test acting as the segments' owners.

use crate::common::*;
use holdfast_cluster::*;
use holdfast_types::*;
use std::collections::BTreeSet;

fn evacuate(map: &mut ClusterMap, disk: DiskId, on: bool) {
    apply(map, Command::Disk(DiskCommand::Evacuate { disk, on })).expect("the disk exists");
}

fn copies_on(map: &ClusterMap, disk: DiskId) -> usize {
    map.segments.values().flat_map(|s| &s.members).filter(|m| m.disk == disk).count()
}

fn fail(map: &mut ClusterMap, disk: DiskId) {
    apply(map, Command::Disk(DiskCommand::Failed { disk, incarnation: DiskIncarnation(1) }))
        .expect("the disk exists");
}

/// Starts to move a copy of a single segment with three copies: not the owner's, and to the same host if
/// there are three hosts. Returns the map, the old copy and the new one.
fn moving(hosts: u16) -> (ClusterMap, ReplicaRef, ReplicaRef) {
    let mut map = cluster(hosts, 3, 1);
    let old = info(&map, 0).members[1];
    if hosts == 3 {
        add_disk(&mut map, old.host.0, 1);
    }
    evacuate(&mut map, old.disk, true);
    assert!(lead(&mut map));
    let new = learner(&info(&map, 0)).expect("a move has begun");
    (map, old, new)
}

fn unmovable(map: &ClusterMap) -> std::collections::BTreeMap<DiskId, u64> {
    unmovable_copies(map).into_iter().map(|(disk, waiting)| (disk, waiting.copies)).collect()
}

/// The first disk of host 1 is evacuated from a volume with seven segments. The copies go to a second disk of that host if
/// there is one, and otherwise to other hosts. The disk can be removed only when it is empty.
#[test]
fn every_copy_moves_without_a_loss_of_redundancy_and_the_disk_can_then_be_removed() {
    for (copies, to_same_host) in (1..=3).flat_map(|copies| [(copies, true), (copies, false)]) {
        let mut map = cluster(if to_same_host { 3 } else { 4 }, copies, 7);
        let disk = disk_of(1, 0);
        if to_same_host {
            add_disk(&mut map, 1, 1);
        }
        let held = copies_on(&map, disk);
        assert!(held > 0);

        assert_eq!(
            apply(&mut map, Command::Disk(DiskCommand::Remove { disk })),
            Err(CommandError::DiskServes { disk })
        );

        evacuate(&mut map, disk, true);
        let in_use = CommandError::DiskInUse { disk, copies: held };
        assert_eq!(apply(&mut map, Command::Disk(DiskCommand::Remove { disk })), Err(in_use));

        // A disk receives at most four copies at a time. Several target disks may receive more in total.
        let fewest = held.min(4);
        let most = if to_same_host { fewest } else { held };
        let planned = plan(&map).replacements.len();
        assert!((fewest..=most).contains(&planned), "a disk takes four copies at a time");

        settle(&mut map, copies.into());
        assert_eq!(copies_on(&map, disk_of(1, 1)), if to_same_host { held } else { 0 });
        assert!(map.segments.values().all(|s| s.members.len() == usize::from(copies)));
        assert_eq!(map.tombstones.len(), held);

        apply(&mut map, Command::Disk(DiskCommand::Remove { disk })).expect("the disk is empty");
        assert!(map.evacuating().next().is_none());
    }
}

#[test]
fn copies_without_a_place_stay_in_sync_and_move_once_a_disk_has_space() {
    let mut map = cluster(3, 3, 2);
    (0..2).for_each(|index| set_size(&mut map, index, 1 << 30));
    let old = disk_of(1, 0);
    let new = disk_of(1, 1);
    evacuate(&mut map, old, true);
    assert_eq!((plan(&map), unmovable(&map)), (ReplacementPlan::default(), [(old, 2)].into()));
    add_disk(&mut map, 1, 1);
    let free = |free| Command::Disk(DiskCommand::Free { disk: new, size: 10 << 30, free });
    apply(&mut map, free(900 << 20)).expect("a report");
    assert_eq!((plan(&map), unmovable(&map)), (ReplacementPlan::default(), [(old, 2)].into()));
    apply(&mut map, free(5 << 30)).expect("a report");
    assert_eq!(unmovable(&map), [].into());
    settle(&mut map, 3);
    assert_eq!(copies_on(&map, new), 2);
}

#[test]
fn a_copy_without_a_place_does_not_hold_up_another_copy_of_its_segment() {
    let mut map = cluster(3, 3, 3);
    add_disk(&mut map, 2, 1);
    (1..=3).for_each(|host| evacuate(&mut map, disk_of(host, 0), true));
    settle(&mut map, 3);
    assert_eq!(copies_on(&map, disk_of(2, 1)), 3);
    assert_eq!(unmovable(&map), [(disk_of(1, 0), 3), (disk_of(3, 0), 3)].into());
}

#[test]
fn an_evacuating_disk_receives_no_new_copies() {
    let mut map = cluster(4, 3, 1);
    let members = info(&map, 0).members;
    let spare = *map.disks.keys().find(|d| members.iter().all(|m| m.disk != **d)).expect("a spare disk");
    evacuate(&mut map, spare, true);
    apply(&mut map, Command::Volume(VolumeCommand::Resize { volume: VolumeId(1), size: 4 << 30 }))
        .expect("it grows");
    activate(&mut map);
    fail(&mut map, members[1].disk);
    assert_eq!((copies_on(&map, spare), plan(&map).unplaced.len()), (0, 4));
}

#[test]
fn a_cancelled_move_frees_the_new_copy_and_keeps_the_old_one() {
    for (hosts, is_added) in [(3, false), (4, false), (4, true)] {
        let (mut map, old, new) = moving(hosts);
        let before = info(&map, 0);
        if is_added {
            assert_eq!(add(&mut map, &before, new), DONE);
            activate(&mut map);
        }
        evacuate(&mut map, old.disk, false);
        if !is_added {
            assert_eq!(add(&mut map, &before, new), REFUSED);
        }
        settle(&mut map, 3);
        assert_eq!(info(&map, 0).active.set, before.active.set);
        assert_eq!(map.tombstones[&before.key].copies, [new]);
    }
}

#[test]
fn the_old_copy_stays_while_another_copy_is_unreachable() {
    let (mut map, old, new) = moving(4);
    let before = info(&map, 0);
    assert_eq!(add(&mut map, &before, new), DONE);
    activate(&mut map);
    let mut early = map.clone();
    down(&mut early, before.members[2].host.0);
    assert_eq!(plan(&early), ReplacementPlan::default());
    // The host fails after the grant that drops the old copy. The old copy is not freed by the activation.
    assert!(lead(&mut map));
    down(&mut map, before.members[2].host.0);
    activate(&mut map);
    assert!(info(&map, 0).members.contains(&old) && map.tombstones.is_empty());
}

#[test]
fn a_copy_in_the_in_sync_set_cannot_be_removed() {
    let (mut map, old, new) = moving(3);
    let before = info(&map, 0);
    let remove =
        |expect, copy| SingleCommand::Copy(CopyCommand::Remove { segment: before.key, expect, copy });
    assert_eq!(propose(&mut map, remove(before.granted.epoch, old)), REFUSED);
    assert_eq!(add(&mut map, &before, new), DONE);
    let pending = info(&map, 0).granted.epoch;
    assert_eq!([old, new].map(|copy| propose(&mut map, remove(pending, copy))), [REFUSED, REFUSED]);
}

#[test]
fn a_disk_that_fails_during_a_move_is_replaced_and_the_evacuation_ends() {
    for (hosts, victim) in [3, 5].into_iter().flat_map(|hosts| [1, 2, 3].map(|victim| (hosts, victim))) {
        let (mut map, old, _) = moving(hosts);
        // The victim is the old copy, a copy that stays, or the new copy.
        let victim = info(&map, 0).members[victim];
        add_disk(&mut map, victim.host.0, 2);
        fail(&mut map, victim.disk);
        settle(&mut map, 2);
        let after = info(&map, 0);
        assert_eq!((after.members.len(), after.active.set.len()), (3, 3), "{after:?}");
        assert_eq!((copies_on(&map, old.disk), copies_on(&map, victim.disk)), (0, 0));
    }
}

#[test]
fn lost_copies_are_rebuilt_before_working_ones_move() {
    let mut map = cluster(3, 3, 12);
    (1..=3).for_each(|host| add_disk(&mut map, host, 1));
    fail(&mut map, disk_of(3, 0));
    for grant in plan_grants(&map, &BTreeSet::new()).grants.into_iter().chain(plan(&map).drops) {
        propose(&mut map, grant);
    }
    activate(&mut map);
    evacuate(&mut map, disk_of(1, 0), true);
    let reasons: Vec<_> = plan(&map).replacements.iter().map(|r| r.reason).collect();
    assert_eq!(reasons, [ReplacementReason::Failed; 4]);
}

#[test]
fn a_recovery_during_an_exchange_reports_the_doubt_and_empties_the_new_copy() {
    let mut map = cluster(3, 1, 1);
    let old = info(&map, 0).members[0];
    add_disk(&mut map, old.host.0, 1);
    evacuate(&mut map, old.disk, true);
    lead(&mut map);
    let moving = info(&map, 0);
    let new = learner(&moving).expect("the copy moves");
    assert_eq!((new.host, add(&mut map, &moving, new)), (old.host, DONE));
    let lost = map.hosts.keys().copied().filter(|host| *host != old.host).collect();
    assert_eq!(losses_without(&map, &lost)[0].in_doubt, 1);
    recover(&mut map, &lost);
    assert!(map.has_tombstone(moving.key, &new));
}
