//! Tests for the replacement of lost copies, covering the planner's proposals and their validation in
//! `apply`.

use crate::common::*;
use holdfast_cluster::*;
use holdfast_types::*;
use std::collections::BTreeSet;

/// Drops unreachable copies from the in-sync sets, as the owners would.
fn owners_drop(map: &mut ClusterMap) {
    let segments: Vec<_> = map.segments.values().cloned().collect();
    for info in segments {
        let set: Vec<_> = info.active.set.iter().filter(|r| map.reachable(r)).copied().collect();
        let owner_lives = set.iter().any(|r| r.host == info.granted.owner);
        let sealed = owner_lives && set.len() >= seal_quorum(info.active.set.len());
        if sealed && set.len() < info.active.set.len() {
            let grant = SegmentCommand::Grant {
                segment: info.key,
                expect: info.granted.epoch,
                owner: info.granted.owner,
                owner_incarnation: info.granted.owner_incarnation,
                set,
                reason: GrantReason::Drop,
            };
            assert_eq!(segment(map, grant), DONE);
        }
    }
    activate(map);
}

fn none() -> ExpiredOutages {
    ExpiredOutages::default()
}

fn hosts(hosts: impl IntoIterator<Item = HostId>) -> ExpiredOutages {
    ExpiredOutages { hosts: hosts.into_iter().collect(), ..ExpiredOutages::default() }
}

/// Returns a host that holds a copy of segment 0 without owning it, and a host that holds no copy.
fn follower_and_spare(map: &ClusterMap) -> (u16, u16) {
    let info = info(map, 0);
    let follower = info.members.iter().find(|m| m.host != info.granted.owner).expect("another copy");
    let spare = map.hosts.keys().find(|n| info.members.iter().all(|m| m.host != **n)).expect("a spare host");
    (follower.host.0, spare.0)
}

/// A segment has copies on three of four hosts. The host `lost` has a copy but is not the owner, and `spare` has none. The
/// planner's second argument lists the outages whose grace period is over.
#[test]
fn a_host_that_stays_away_is_replaced_only_after_the_wait_and_only_out_of_the_set() {
    let mut map = cluster(4, 3, 1);
    let (lost, spare) = follower_and_spare(&map);
    down(&mut map, lost);
    assert_eq!(plan_replacements(&map, &none()), ReplacementPlan::default(), "it may come back");

    let away = hosts([HostId(lost)]);
    let plan = plan_replacements(&map, &away);
    assert!(plan.drops.is_empty() && plan.replacements.is_empty(), "its owner has not dropped it: {plan:?}");

    owners_drop(&mut map);
    let plan = plan_replacements(&map, &away);
    assert_eq!(plan.replacements.len(), 1, "{plan:?}");
    let replacement = plan.replacements[0].clone();
    assert_eq!(
        (replacement.from.disk, replacement.to.disk, replacement.reason),
        (disk_of(lost, 0), disk_of(spare, 0), ReplacementReason::Away)
    );

    let before = info(&map, 0);
    assert_eq!(propose(&mut map, replacement.command.clone()), DONE);
    let after = info(&map, 0);
    assert_eq!((&before.active, &before.granted), (&after.active, &after.granted), "no S is touched");
    assert!(after.members.contains(&replacement.to) && !after.members.contains(&replacement.from));
    assert_eq!(map.tombstones[&replacement.segment].copies, vec![replacement.from]);

    // A retry changes nothing, and nothing is left to plan.
    assert_eq!(propose(&mut map, replacement.command), DONE);
    assert_eq!(map.tombstones[&replacement.segment].copies, vec![replacement.from]);
    assert_eq!(plan_replacements(&map, &away), ReplacementPlan::default());
}

#[test]
fn a_failed_disk_is_dropped_and_replaced_at_once_by_its_hosts_other_disk() {
    let mut map = cluster(4, 3, 1);
    let (lost, _) = follower_and_spare(&map);
    add_disk(&mut map, lost, 1);
    let failed =
        Command::Disk(DiskCommand::Failed { disk: disk_of(lost, 0), incarnation: DiskIncarnation(1) });
    apply(&mut map, failed).expect("it fails");
    let plan = plan_replacements(&map, &none());
    assert_eq!((plan.drops.len(), plan.replacements.len()), (1, 0), "first it leaves S: {plan:?}");
    assert_eq!(propose(&mut map, plan.drops[0].clone()), DONE);
    assert_eq!(plan_replacements(&map, &none()), ReplacementPlan::default(), "the drop is not active yet");
    activate(&mut map);
    let plan = plan_replacements(&map, &none());
    let r = plan.replacements[0].clone();
    assert_eq!((r.to.disk, r.reason), (disk_of(lost, 1), ReplacementReason::Failed));
    assert_eq!(propose(&mut map, r.command), DONE);
}

/// Copies on a failed disk must be dropped from their in-sync sets even without a replacement disk. Only the
/// smaller set can survive one more loss.
#[test]
fn a_failed_disk_leaves_the_set_although_no_other_one_can_take_its_place() {
    let mut map = cluster(3, 3, 40);
    let failed = Command::Disk(DiskCommand::Failed { disk: disk_of(3, 0), incarnation: DiskIncarnation(1) });
    apply(&mut map, failed).expect("it fails");
    let mut plans = 0;
    while map.segments.values().any(|s| s.active.set.iter().any(|r| r.host == HostId(3))) {
        owners_take_over(&mut map);
        let plan = plan_replacements(&map, &none());
        assert!(plan.replacements.is_empty() && plan.unplaced.len() == 40, "{plan:?}");
        assert!(plan.drops.len() <= 32, "not all at once: {}", plan.drops.len());
        for drop in plan.drops {
            assert_eq!(propose(&mut map, drop), DONE);
        }
        activate(&mut map);
        plans += 1;
        assert!(plans < 5, "the copies do not leave");
    }
}

#[test]
fn a_copy_on_an_emptied_disk_leaves_the_set() {
    let mut map = cluster(3, 3, 1);
    let owner = info(&map, 0).granted.owner;
    let anew = info(&map, 0).members.iter().find(|m| m.host != owner).expect("another copy").host.0;
    let begin = Command::Disk(DiskCommand::NewIncarnation {
        disk: disk_of(anew, 0),
        expect: DiskIncarnation(1),
        boot_nonce: 77,
    });
    apply(&mut map, begin).expect("it begins anew");
    let plan = plan_replacements(&map, &none());
    assert_eq!((plan.drops.len(), plan.replacements.len()), (1, 0), "{plan:?}");
    assert_eq!(propose(&mut map, plan.drops[0].clone()), DONE);
    activate(&mut map);
    assert!(info(&map, 0).active.set.iter().all(|r| r.host != HostId(anew)));
    assert_eq!(plan_replacements(&map, &none()), ReplacementPlan::default());
}

#[test]
fn only_disks_are_replaced_while_more_than_a_third_of_the_hosts_is_down() {
    let mut map = cluster(5, 3, 8);
    let away = hosts([HostId(4), HostId(5)]);
    down(&mut map, 5);
    owners_drop_and_take_over(&mut map);
    assert!(!plan_replacements(&map, &away).replacements.is_empty(), "one of five");
    down(&mut map, 4);
    owners_drop_and_take_over(&mut map);
    let plan = plan_replacements(&map, &away);
    assert_eq!(plan, ReplacementPlan::default(), "two of five: an outage, not a host");
    // Copies on a failed disk must be replaced even while two of the five hosts are down. Unlike a host
    // outage, a reported disk failure is known to be permanent.
    let failed = Command::Disk(DiskCommand::Failed { disk: disk_of(1, 0), incarnation: DiskIncarnation(1) });
    apply(&mut map, failed).expect("it fails");
    add_disk(&mut map, 1, 1);
    owners_drop_and_take_over(&mut map);
    let plan = plan_replacements(&map, &away);
    let of_disk = |r: &Replacement| r.reason == ReplacementReason::Failed && r.to.disk == disk_of(1, 1);
    assert!(!plan.replacements.is_empty() && plan.replacements.iter().all(of_disk), "{plan:?}");
}

fn owners_drop_and_take_over(map: &mut ClusterMap) {
    owners_take_over(map);
    owners_drop(map);
}

fn owners_take_over(map: &mut ClusterMap) {
    for grant in plan_grants(map, &BTreeSet::new()).grants {
        assert_eq!(propose(map, grant), DONE);
    }
    activate(map);
}

/// Starts every copy that may start, and returns their number.
fn start_all(map: &mut ClusterMap, given_up: &ExpiredOutages) -> usize {
    let started = plan_replacements(map, given_up).replacements;
    started.iter().for_each(|r| assert_eq!(propose(map, r.command.clone()), DONE));
    started.len()
}

fn lose_host(map: &mut ClusterMap, host: u16) {
    down(map, host);
    owners_drop_and_take_over(map);
}

/// Returns the source and the target of each copy that is being built.
fn busy_ends(map: &ClusterMap) -> Vec<ReplicaRef> {
    let ends = |info: &SegmentInfo| {
        let source = *info.active.set.iter().find(|copy| copy.host == info.granted.owner)?;
        Some([source, learner(info).filter(|copy| map.reachable(copy))?])
    };
    map.unsettled_segments().filter_map(|info| ends(info)).flatten().collect()
}

#[test]
fn a_larger_cluster_rebuilds_more_copies_at_once_but_no_disk_or_host_gets_more_work() {
    for (size, disks, least) in [(4, 1, 5), (8, 1, 12), (16, 1, 26), (4, 8, 20), (40, 1, 64)] {
        let mut map = cluster(size, 3, 1);
        (1..=size).for_each(|host| (1..disks).for_each(|nth| add_disk(&mut map, host, nth)));
        let name = "more".into();
        let pool = "default".into();
        let bytes = (u64::from(size) * 30) << 30;
        let create = VolumeCommand::Create { name, size: bytes, copies: 3, pool, created: UnixSeconds(1) };
        apply(&mut map, Command::Volume(create)).expect("a volume");
        activate(&mut map);
        lose_host(&mut map, 1);
        let started = start_all(&mut map, &hosts([HostId(1)]));
        assert!((least..=64).contains(&started), "{size} hosts with {disks} disks start {started}");
        start_all(&mut map, &hosts([HostId(1)]));
        let ends = busy_ends(&map);
        for end in &ends {
            assert!(ends.iter().filter(|other| other.disk == end.disk).count() <= 4);
            assert!(ends.iter().filter(|other| other.host == end.host).count() <= 16);
        }
    }
}

#[test]
fn a_last_copy_goes_first_and_waits_for_no_other_rebuild() {
    let mut map = cluster(6, 3, 120);
    lose_host(&mut map, 1);
    assert!(start_all(&mut map, &hosts([HostId(1)])) >= 9);
    lose_host(&mut map, 2);
    let started = plan_replacements(&map, &hosts([HostId(1), HostId(2)])).replacements;
    let left = Vec::from_iter(started.iter().map(|r| map.segments[&r.segment.segment].active.set.len()));
    assert!(left.len() >= 5 && left.iter().all(|copies| *copies == 1), "{left:?}");
}

#[test]
fn stuck_copies_give_up_their_slots_but_slow_disks_are_not_flooded() {
    let mut map = cluster(4, 3, 40);
    let mut tracker = OutageTracker::default();
    lose_host(&mut map, 4);
    assert_eq!(start_all(&mut map, &hosts([HostId(4)])), 5);
    for (seconds, starts) in [(0, false), (119, false), (120, true), (120, false), (719, false), (720, true)]
    {
        let expired = expired_at(&mut tracker, seconds, &map);
        assert_eq!(start_all(&mut map, &expired) > 0, starts, "after {seconds} s");
    }
}

#[test]
fn a_finished_copy_frees_its_slots() {
    let mut map = cluster(4, 3, 40);
    let away = hosts([HostId(4)]);
    lose_host(&mut map, 4);
    assert_eq!([(); 2].map(|()| start_all(&mut map, &away)), [5, 0]);
    // When one resync completes, the next replacement may start.
    let learning = map
        .segments
        .values()
        .find(|s| s.active.set.len() < s.members.len() && { s.members.iter().all(|m| map.reachable(m)) });
    let s = learning.expect("one learns").clone();
    let add = SegmentCommand::Grant {
        segment: s.key,
        expect: s.granted.epoch,
        owner: s.granted.owner,
        owner_incarnation: s.granted.owner_incarnation,
        set: s.members.clone(),
        reason: GrantReason::Add,
    };
    assert_eq!(segment(&mut map, add), DONE);
    activate(&mut map);
    assert!((1..=2).contains(&start_all(&mut map, &away)), "each end has a free slot");
}

#[test]
fn without_a_spare_disk_the_plan_says_where_room_is_missing() {
    let mut map = cluster(3, 3, 1);
    let info = info(&map, 0);
    let lost = *info.members.iter().find(|m| m.host != info.granted.owner).expect("another copy");
    down(&mut map, lost.host.0);
    owners_drop(&mut map);
    let plan = plan_replacements(&map, &hosts([lost.host]));
    let unplaced =
        Unplaced { segment: info.key, copy: lost, pool: "default".into(), reason: ReplacementReason::Away };
    assert_eq!((plan.replacements, plan.unplaced), (vec![], vec![unplaced]));
}

/// A segment has copies on three of five hosts. The test proposes to replace the copy on `lost`, which is not the owner,
/// by one on `spare`. It succeeds only when the copy has left S and the target is valid and has room.
#[test]
fn invalid_replacements_are_refused_and_outdated_ones_are_stale() {
    let mut map = cluster(5, 3, 1);
    let (lost, spare) = follower_and_spare(&map);
    let copy = |host: u16| ReplicaRef {
        host: HostId(host),
        disk: disk_of(host, 0),
        incarnation: DiskIncarnation(1),
    };
    let replace = |map: &ClusterMap, from, to| {
        let info = info(map, 0);
        SingleCommand::Copy(CopyCommand::Replace { segment: info.key, expect: info.granted.epoch, from, to })
    };

    let from = copy(lost);
    let to = copy(spare);
    let early = replace(&map, from, to);
    assert_eq!(propose(&mut map, early.clone()), REFUSED, "it is in S");

    down(&mut map, lost);
    owners_drop(&mut map);
    let granted = info(&map, 0).granted;
    assert_eq!(propose(&mut map, early), SegmentCommandResult::Stale { granted: granted.epoch });

    let owner = replace(&map, from, copy(granted.owner.0));
    assert_eq!(propose(&mut map, owner), REFUSED, "that host has a copy");
    let older = replace(&map, from, ReplicaRef { incarnation: DiskIncarnation(0), ..to });
    assert_eq!(propose(&mut map, older), REFUSED, "another incarnation of the disk");
    let itself = replace(&map, from, from);
    assert_eq!(propose(&mut map, itself), REFUSED, "its host is down, and it is the same disk");

    let full = Command::Disk(DiskCommand::Free { disk: to.disk, size: 10 << 30, free: 0 });
    apply(&mut map, full).expect("it is full");
    let no_room = replace(&map, from, to);
    assert_eq!(propose(&mut map, no_room.clone()), REFUSED, "no room");
    apply(&mut map, Command::Disk(DiskCommand::Free { disk: to.disk, size: 10 << 30, free: 9 << 30 }))
        .expect("it has room");
    assert_eq!(propose(&mut map, no_room), DONE);

    // A copy in the granted set cannot be replaced either, even before activation.
    let current = info(&map, 0);
    let add = SegmentCommand::Grant {
        segment: current.key,
        expect: current.granted.epoch,
        owner: current.granted.owner,
        owner_incarnation: current.granted.owner_incarnation,
        set: current.members.clone(),
        reason: GrantReason::Add,
    };
    assert_eq!(segment(&mut map, add), DONE);
    let other =
        (1..=5).find(|n| current.members.iter().all(|m| m.host.0 != *n) && *n != lost).expect("a fifth");
    let added = replace(&map, to, copy(other));
    assert_eq!(propose(&mut map, added), REFUSED, "it is in the granted S");
}

/// A segment has copies on three of four hosts. The copy on `lost` is replaced by one on `spare`. A tombstone records the
/// old copy until its host reports it freed.
#[test]
fn the_old_copy_is_freed_when_it_is_back_and_no_copy_is_placed_over_it_before() {
    let mut map = cluster(4, 3, 1);
    let (lost, spare) = follower_and_spare(&map);
    down(&mut map, lost);
    owners_drop(&mut map);
    let first = plan_replacements(&map, &hosts([HostId(lost)])).replacements[0].clone();
    assert_eq!(propose(&mut map, first.command), DONE);

    // The lost host returns, and the replacement disk fails before its resync completes. The copy must not
    // move back to the returned host until the old copy there is freed.
    let started =
        Command::Host(HostCommand::Started { host: HostId(lost), boot_nonce: 9, address: "x".into() });
    apply(&mut map, started).expect("it is back");
    let failed =
        Command::Disk(DiskCommand::Failed { disk: disk_of(spare, 0), incarnation: DiskIncarnation(1) });
    apply(&mut map, failed).expect("it fails");
    let plan = plan_replacements(&map, &none());
    assert_eq!(
        (plan.replacements.len(), plan.unplaced.len()),
        (0, 1),
        "the old copy is not freed yet: {plan:?}"
    );

    let freed = Command::Copy(CopyCommand::Freed {
        segment: first.segment,
        disk: disk_of(lost, 0),
        map_version: map.version,
    });
    for _ in 0..2 {
        assert_eq!(apply(&mut map, freed.clone()), Ok(CommandResult::Done), "the command may be repeated");
    }
    assert!(map.tombstones.is_empty());

    let again = plan_replacements(&map, &none()).replacements[0].clone();
    assert_eq!(again.to.disk, disk_of(lost, 0));
    assert_eq!(propose(&mut map, again.command), DONE);

    // A late `CopyCommand::Freed` for the previous copy must not affect the new copy on the same disk.
    let before = map.clone();
    let _ = apply(&mut map, freed.clone());
    assert_eq!(map, before);

    // The late command must not remove the new copy's tombstone either, or that copy would never be freed.
    let volume = first.segment.segment.volume;
    apply(&mut map, Command::Volume(VolumeCommand::Delete { volume })).expect("it is deleted");
    apply(&mut map, freed).expect("it is ignored");
    assert!(map.has_tombstone(first.segment, &again.to));
}

#[test]
fn a_deleted_volume_frees_its_copies_and_those_that_were_replaced() {
    let mut map = cluster(4, 3, 1);
    let (lost, _) = follower_and_spare(&map);
    down(&mut map, lost);
    owners_drop(&mut map);
    let r = plan_replacements(&map, &hosts([HostId(lost)])).replacements[0].clone();
    assert_eq!(propose(&mut map, r.command), DONE);
    apply(&mut map, Command::Volume(VolumeCommand::Delete { volume: VolumeId(1) })).expect("it is deleted");
    assert_eq!(map.tombstones[&r.segment].copies.len(), 4);
}

fn at(seconds: u64) -> Time {
    Time(seconds * 1_000_000_000)
}

/// Feeds `map` to the tracker at time `seconds`. Returns the outages that have lasted at least ten seconds.
fn expired_at(patience: &mut OutageTracker, seconds: u64, map: &ClusterMap) -> ExpiredOutages {
    patience.observe_map(at(seconds), map);
    patience.expired(at(seconds), Duration::from_secs(10))
}

/// Grants `set` to the segment's current owner.
fn grant_set(map: &mut ClusterMap, index: u32, reason: GrantReason, set: Vec<ReplicaRef>) {
    let s = info(map, index);
    let grant = SegmentCommand::Grant {
        segment: s.key,
        expect: s.granted.epoch,
        owner: s.granted.owner,
        owner_incarnation: s.granted.owner_incarnation,
        set,
        reason,
    };
    assert_eq!(segment(map, grant), DONE);
}

fn leave(map: &mut ClusterMap, index: u32, host: u16) {
    let set = info(map, index).active.set.into_iter().filter(|r| r.host.0 != host).collect();
    grant_set(map, index, GrantReason::Drop, set);
    activate(map);
}

fn free(map: &mut ClusterMap, disk: DiskId, free: u64) {
    apply(map, Command::Disk(DiskCommand::Free { disk, size: 10 << 30, free }))
        .expect("the report is accepted");
}

/// A silent disk is one that does not answer. `expired_at` shows the map to the tracker at a given second, and returns the
/// outages that have lasted for the grace period of ten seconds.
#[test]
fn copies_on_a_silent_disk_are_replaced_after_the_grace_period() {
    let mut map = cluster(4, 3, 1);
    let (follower, spare) = follower_and_spare(&map);
    let from = disk_of(follower, 0);
    let to = disk_of(spare, 0);
    let silent =
        |silent| Command::Disk(DiskCommand::Silent { disk: from, incarnation: DiskIncarnation(1), silent });
    let mut tracker = OutageTracker::default();

    apply(&mut map, silent(true)).expect("the report is accepted");
    expired_at(&mut tracker, 0, &map);
    let early = expired_at(&mut tracker, 9, &map);
    assert_eq!(plan_replacements(&map, &early), ReplacementPlan::default(), "it may answer again");

    // The disk answers at second 10 and falls silent again at 11, so the grace period ends only at 21.
    apply(&mut map, silent(false)).expect("the report is accepted");
    expired_at(&mut tracker, 10, &map);
    apply(&mut map, silent(true)).expect("the report is accepted");
    expired_at(&mut tracker, 11, &map);
    assert_eq!(plan_replacements(&map, &expired_at(&mut tracker, 20, &map)), ReplacementPlan::default());

    let late = expired_at(&mut tracker, 21, &map);
    let plan = plan_replacements(&map, &late);
    assert_eq!((plan.drops.len(), plan.replacements.len()), (1, 0), "first it leaves S: {plan:?}");

    leave(&mut map, 0, follower);
    let replacement = plan_replacements(&map, &late).replacements.pop().expect("there is a spare host");
    assert_eq!(
        (replacement.from.disk, replacement.to.disk, replacement.reason),
        (from, to, ReplacementReason::Silent)
    );
}

/// The disk of a host that is not the owner fills up. `expired_at` shows the map to the tracker at a given second, and
/// returns the outages that have lasted for ten seconds. This outage begins at second 70, when the copy has left S.
#[test]
fn a_copy_that_lacks_room_moves_after_the_wait_to_a_disk_with_room_for_all_of_it() {
    let mut map = cluster(4, 3, 1);
    let (follower, spare) = follower_and_spare(&map);
    let from = disk_of(follower, 0);
    let to = disk_of(spare, 0);
    free(&mut map, from, 0);

    let mut tracker = OutageTracker::default();
    expired_at(&mut tracker, 0, &map);
    let all = expired_at(&mut tracker, 60, &map);
    assert_eq!(plan_replacements(&map, &all), ReplacementPlan::default(), "a copy of S stays where it is");

    leave(&mut map, 0, follower);
    expired_at(&mut tracker, 70, &map);
    let early = expired_at(&mut tracker, 79, &map);
    assert_eq!(plan_replacements(&map, &early), ReplacementPlan::default(), "there may be room again");
    let late = expired_at(&mut tracker, 80, &map);

    // The target needs 1152 MiB for a copy of 1 GiB, to allow for unreported growth. It also keeps its reserve.
    set_size(&mut map, 0, 1 << 30);
    let enough = (1152 << 20) + map.disks[&to].job_reserve();
    free(&mut map, to, enough - 1);
    let plan = plan_replacements(&map, &late);
    let reasons: Vec<_> = plan.unplaced.iter().map(|u| (u.copy.disk, u.reason)).collect();
    assert_eq!(
        (reasons, plan.replacements),
        (vec![(from, ReplacementReason::NoRoom)], vec![]),
        "the target lacks one byte"
    );

    free(&mut map, to, enough);
    let plan = plan_replacements(&map, &late);
    assert_eq!((plan.drops.len(), plan.unplaced.len(), plan.replacements.len()), (0, 0, 1), "{plan:?}");
    let replacement = plan.replacements[0].clone();
    assert_eq!(
        (replacement.from.disk, replacement.to.disk, replacement.reason),
        (from, to, ReplacementReason::NoRoom)
    );

    let before = info(&map, 0);
    assert_eq!(propose(&mut map, replacement.command), DONE);
    let after = info(&map, 0);
    assert_eq!((&before.active, &before.granted), (&after.active, &after.granted), "no S is touched");
    assert_eq!(map.tombstones[&replacement.segment].copies, vec![replacement.from]);

    let next = expired_at(&mut tracker, 200, &map);
    assert_eq!(
        plan_replacements(&map, &next),
        ReplacementPlan::default(),
        "the new copy does not move again"
    );
}

/// A host's copies of both segments have left S, and its disk is full. `expired_at` shows the map to the tracker at a
/// given second, and returns the outages that have lasted for the grace period of ten seconds.
#[test]
fn free_space_or_resync_progress_restarts_the_grace_period() {
    let mut map = cluster(3, 3, 2);
    let host =
        (1..=3).find(|n| (0..2).all(|i| info(&map, i).granted.owner.0 != *n)).expect("it owns nothing");
    leave(&mut map, 0, host);
    leave(&mut map, 1, host);
    let full = disk_of(host, 0);
    let mut tracker = OutageTracker::default();

    free(&mut map, full, 0);
    assert!(expired_at(&mut tracker, 0, &map).copies.is_empty());

    // Freeing a little space must not restart the grace period, because other writes may use that space up.
    // However, no copy may be moved while the disk has any free space.
    free(&mut map, full, 1 << 20);
    let late = expired_at(&mut tracker, 10, &map);
    assert_eq!(late.copies.len(), 2);
    assert!(plan_replacements(&map, &late).unplaced.is_empty(), "there is some room");
    free(&mut map, full, 0);
    assert_eq!(plan_replacements(&map, &late).unplaced.len(), 2);

    // The copy of segment 0 completes its resync. This must restart the grace period of the other copy on the
    // disk, which may only have been waiting for its turn.
    let members = info(&map, 0).members;
    grant_set(&mut map, 0, GrantReason::Add, members);
    assert!(expired_at(&mut tracker, 11, &map).copies.is_empty(), "it is granted");
    activate(&mut map);
    assert!(expired_at(&mut tracker, 20, &map).copies.is_empty());
    assert_eq!(expired_at(&mut tracker, 21, &map).copies.len(), 1);

    // Much free space ends the outage. A new one begins at second 31, and is interrupted by the host's absence at 35.
    free(&mut map, full, 1 << 30);
    assert!(
        expired_at(&mut tracker, 22, &map).copies.is_empty(),
        "the disk is not even nearly full any more"
    );
    free(&mut map, full, 0);
    assert!(expired_at(&mut tracker, 31, &map).copies.is_empty());

    down(&mut map, host);
    expired_at(&mut tracker, 35, &map);
    let up = Command::Host(HostCommand::Up { host: HostId(host), incarnation: ProcessIncarnation(1) });
    apply(&mut map, up).expect("it is back");
    assert!(expired_at(&mut tracker, 41, &map).copies.is_empty(), "it was away in between");
}

/// Ten segments have three copies each on five hosts. A host follows a segment if it has a copy but is not the owner. The
/// host that follows the most drops out of their sets, and its disk is full.
#[test]
fn one_copy_at_a_time_leaves_a_full_disk_and_a_target_is_not_promised_twice() {
    let mut map = cluster(5, 3, 10);
    let follows = |map: &ClusterMap, index: u32, host: u16| {
        let info = info(map, index);
        info.granted.owner.0 != host && info.members.iter().any(|m| m.host.0 == host)
    };
    let followed_by =
        |map: &ClusterMap, host| (0..10).filter(|i| follows(map, *i, host)).collect::<Vec<u32>>();
    let host = (1..=5).max_by_key(|n| followed_by(&map, *n).len()).expect("there are five");
    let followed = followed_by(&map, host);
    assert!(followed.len() > 2, "{followed:?}");
    followed.iter().for_each(|i| leave(&mut map, *i, host));

    let full = disk_of(host, 0);
    free(&mut map, full, 0);
    // Give every other disk space for exactly one copy.
    (0..10).for_each(|index| set_size(&mut map, index, 1 << 30));
    (1..=5).filter(|n| *n != host).for_each(|n| free(&mut map, disk_of(n, 0), 2 << 30));
    let all = ExpiredOutages::without_grace_period(&map, BTreeSet::new());
    assert_eq!(all.copies.len(), followed.len());

    // Move and free one copy in each round, until all have moved or no disk has room.
    let mut taken = BTreeSet::new();
    loop {
        let plan = plan_replacements(&map, &all);
        assert!(plan.replacements.len() <= 1, "{plan:?}");
        let Some(replacement) = plan.replacements.first().cloned() else {
            assert!(!plan.unplaced.is_empty() || taken.len() == followed.len(), "{plan:?}");
            break;
        };

        assert!(taken.insert(replacement.to.disk), "a disk with room for one is promised to two");
        assert_eq!(propose(&mut map, replacement.command), DONE);
        assert!(
            plan_replacements(&map, &all).replacements.is_empty(),
            "the next move waits until the old copy is freed"
        );
        let freed = Command::Copy(CopyCommand::Freed {
            segment: replacement.segment,
            disk: full,
            map_version: map.version,
        });
        apply(&mut map, freed).expect("it is freed");
    }

    assert!(taken.len() > 1, "{taken:?}");
}

#[test]
fn a_missing_disk_keeps_its_copies_from_the_moment_it_is_found() {
    let mut map = cluster(4, 3, 1);
    let ReplicaRef { disk, incarnation, .. } = info(&map, 0).members[1];
    apply(&mut map, Command::Disk(DiskCommand::Missing { disk, incarnation })).expect("the disk exists");
    assert!(lead(&mut map), "the copy leaves the in-sync set");
    activate(&mut map);
    apply(&mut map, Command::Disk(DiskCommand::Found { disk, path: "/dev/sdz".into() })).expect("it exists");
    assert!(!lead(&mut map), "no copy is replaced while its disk opens");
}
