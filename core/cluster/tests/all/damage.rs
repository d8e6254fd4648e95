//! Tests for decisions that depend on what the copies report about themselves.

use crate::common::*;
use CopyCondition::{Complete, Damaged};
use holdfast_cluster::*;
use holdfast_types::*;
use std::collections::BTreeSet;

fn current_cluster(hosts: u16, copies: u8) -> (ClusterMap, Vec<ReplicaRef>) {
    let map = cluster(hosts, copies, 1);
    let copies = info(&map, 0).members;
    (map, copies)
}

/// Reports a copy whose log holds the records after `trimmed`, up to `last`.
fn report(map: &mut ClusterMap, copy: ReplicaRef, condition: CopyCondition, trimmed: u64, last: u64) {
    let segment = info(map, 0).key;
    let epoch = info(map, 0).active.epoch;
    let at = |lsn| LogPosition::new(epoch, Lsn(lsn));
    let report = CopyReport { condition, trimmed: at(trimmed), last: at(last), last_write: Lsn(0) };
    apply(map, Command::Copy(CopyCommand::Report { segment, epoch, copy, report: report.into() }))
        .expect("a report");
}

fn needs_salvage(map: &ClusterMap) -> bool {
    map.needs_salvage(&info(map, 0))
}

fn salvage(map: &mut ClusterMap) -> Result<CommandResult, CommandError> {
    apply(map, Command::Volume(VolumeCommand::Salvage { volume: VolumeId(1), now: UnixSeconds(0) }))
}

fn lose_host(
    map: &mut ClusterMap,
    copy: ReplicaRef,
    accept_loss: bool,
) -> Result<CommandResult, CommandError> {
    down(map, copy.host.0);
    apply(map, Command::Host(HostCommand::Lost { host: copy.host, accept_loss }))
}

fn grant(map: &mut ClusterMap, set: &[ReplicaRef], reason: GrantReason) -> SegmentCommandResult {
    let key = info(map, 0).key;
    let expect = info(map, 0).granted.epoch;
    let owner = set[0].host;
    let owner_incarnation = ProcessIncarnation(1);
    let set = set.to_vec();
    let result =
        segment(map, SegmentCommand::Grant { segment: key, expect, owner, owner_incarnation, set, reason });
    activate(map);
    result
}

#[test]
fn a_copy_that_has_not_reported_is_waited_for_until_it_is_declared_lost() {
    let (mut map, copies) = current_cluster(3, 3);
    report(&mut map, copies[0], Damaged, 50, 90);
    report(&mut map, copies[1], Damaged, 50, 100);
    assert!(!needs_salvage(&map));
    assert!(matches!(salvage(&mut map), Err(CommandError::NothingToSalvage { .. })));
    assert_eq!(lose_host(&mut map, copies[2], false), Err(CommandError::WouldLose { segments: 1 }));
    lose_host(&mut map, copies[2], true).expect("the loss is accepted");
    assert_eq!(segments_to_salvage(&map), [(VolumeId(1), 1)].into());
    assert_eq!(segments_needing_disk(&map, copies[2].disk), 1, "it may have the only complete copy");

    salvage(&mut map).expect("damaged copies are left");
    assert_eq!(info(&map, 0).active.set, [copies[1]], "the longest log is kept");
    report(&mut map, copies[1], Damaged, 50, 100);
    assert!(!needs_salvage(&map), "a late report does not undo the decision");
    assert_eq!(grant(&mut map, &copies[1..2], GrantReason::Takeover), DONE);
    assert!(map.copy_reports.is_empty());
}

#[test]
fn a_complete_copy_counts_only_if_it_can_catch_up() {
    let (mut map, copies) = current_cluster(3, 3);
    lose_host(&mut map, copies[2], false).expect("two copies are left");
    report(&mut map, copies[0], Damaged, 50, 100);
    report(&mut map, copies[1], Complete, 0, 50);
    assert!(!needs_salvage(&map));
    report(&mut map, copies[0], Damaged, 51, 100);
    assert!(needs_salvage(&map));
    salvage(&mut map).expect("a damaged copy is left");
    assert_eq!(info(&map, 0).active.set, [copies[0]]);
}

#[test]
fn a_salvage_never_chooses_an_unreachable_copy() {
    let (mut map, copies) = current_cluster(3, 3);
    copies.iter().for_each(|copy| report(&mut map, *copy, Damaged, 0, 9));
    down(&mut map, copies[2].host.0);
    let mut ahead = map.clone();
    report(&mut ahead, copies[2], Damaged, 0, 10);
    assert!(matches!(salvage(&mut ahead), Err(CommandError::NothingToSalvage { .. })));
    salvage(&mut map).expect("a reachable copy has the same log");
    assert_eq!(info(&map, 0).active.set, [copies[1]]);
}

#[test]
fn a_working_disk_may_be_declared_lost_if_its_copy_is_damaged() {
    let (mut map, copies) = current_cluster(3, 2);
    let lose = Command::Disk(DiskCommand::Lost { disk: copies[0].disk, accept_loss: false });
    assert_eq!(apply(&mut map, lose.clone()), Err(CommandError::DiskServes { disk: copies[0].disk }));
    report(&mut map, copies[0], Damaged, 0, 9);
    assert_eq!(lose_host(&mut map.clone(), copies[1], false), Err(CommandError::WouldLose { segments: 1 }));
    assert_eq!(apply(&mut map, lose), Ok(CommandResult::Done));
}

#[test]
fn reports_end_when_the_damaged_copy_leaves_the_set() {
    let (mut map, copies) = current_cluster(3, 3);
    let before = map.clone();
    report(&mut map, copies[0], Complete, 0, 9);
    assert_eq!(map, before, "complete copies are recorded only beside a damaged one");
    report(&mut map, copies[2], Damaged, 0, 9);
    let segment = info(&map, 0).key;
    let epoch = info(&map, 0).active.epoch;
    let report = (*map.copy_report(segment.segment, copies[2].disk).expect("it is recorded")).into();
    assert_eq!(grant(&mut map, &copies[..2], GrantReason::Drop), DONE);
    assert_eq!(grant(&mut map, &copies, GrantReason::Add), DONE);
    apply(&mut map, Command::Copy(CopyCommand::Report { segment, epoch, copy: copies[2], report }))
        .expect("a late report");
    assert!(map.copy_reports.is_empty());
}

#[test]
fn a_segment_without_a_usable_copy_is_not_passed_from_owner_to_owner() {
    let (mut map, copies) = current_cluster(3, 3);
    let key = info(&map, 0).key;
    let expect = info(&map, 0).granted.epoch;
    let set = copies.clone();
    let owner = copies[1].host;
    let owner_incarnation = ProcessIncarnation(1);
    let reason = GrantReason::Takeover;
    segment(&mut map, SegmentCommand::Grant { segment: key, expect, owner, owner_incarnation, set, reason });
    let stuck = BTreeSet::from([key.segment]);
    assert_eq!(plan_grants(&map, &stuck).grants.len(), 1);
    copies.iter().for_each(|copy| report(&mut map, *copy, Damaged, 0, 9));
    assert_eq!(plan_grants(&map, &stuck).grants, []);
}

/// The dropped copy may have applied records that the survivor lacks, and the survivor will reuse their LSNs.
#[test]
fn a_member_outside_the_set_starts_empty_after_a_salvage() {
    let (mut map, copies) = current_cluster(5, 4);
    assert_eq!(grant(&mut map, &copies[..3], GrantReason::Drop), DONE);
    copies[1..3].iter().for_each(|copy| drop(lose_host(&mut map, *copy, true).expect("it is lost")));
    salvage(&mut map).expect("one copy is left");
    assert_eq!(grant(&mut map, &copies[..1], GrantReason::Takeover), DONE);
    let segment = info(&map, 0).key;
    assert_eq!(map.tombstones[&segment].copies, copies[1..]);
    assert_eq!(grant(&mut map, &[copies[0], copies[3]], GrantReason::Add), REFUSED);
    let map_version = map.version;
    apply(&mut map, Command::Copy(CopyCommand::Freed { segment, disk: copies[3].disk, map_version }))
        .expect("it is freed");
    // The emptied member has started a new epoch.
    activate(&mut map);
    assert_eq!(grant(&mut map, &[copies[0], copies[3]], GrantReason::Add), DONE);
}

#[test]
fn a_copy_that_still_answers_is_not_added_while_its_host_is_down() {
    let (mut map, copies) = current_cluster(3, 3);
    assert_eq!(grant(&mut map, &copies[..2], GrantReason::Drop), DONE);
    let dropped = info(&map, 0);
    assert_eq!(crate::common::add(&mut map.clone(), &dropped, copies[2]), DONE);
    crate::common::down(&mut map, copies[2].host.0);
    assert_ne!(crate::common::add(&mut map, &dropped, copies[2]), DONE);
}

#[test]
fn outdated_copies_need_a_salvage_only_if_all_have_reported_during_an_activation() {
    let (mut map, copies) = current_cluster(3, 3);
    assert_eq!(grant(&mut map, &copies, GrantReason::Takeover), DONE);
    report(&mut map, copies[0], Complete, 0, 0);
    assert!(map.copy_reports.is_empty(), "a copy of an active segment may lag");

    let owner = info(&map, 0).granted.owner;
    down(&mut map, owner.0);
    let takeover = plan_grants(&map, &BTreeSet::new()).grants.remove(0);
    assert_eq!(propose(&mut map, takeover), DONE);
    let best = *copies.iter().find(|copy| map.reachable(copy)).expect("two hosts are up");
    for copy in copies {
        assert!(!needs_salvage(&map));
        report(&mut map, copy, Complete, 0, u64::from(copy == best));
    }
    assert_eq!(segments_to_salvage(&map), [(VolumeId(1), 1)].into());
    let mut caught_up = map.clone();
    report(&mut caught_up, best, Complete, 0, 2);
    assert!(!needs_salvage(&caught_up));

    salvage(&mut map).expect("outdated copies are left");
    assert_eq!((info(&map, 0).active.set, info(&map, 0).active.tail), (vec![best], LogPosition::ZERO));
    assert!(!needs_salvage(&map));
}

/// A segment has one copy. The three other hosts report stray copies, which the map does not list, with logs that end at
/// LSN 10, 11 and 12. The last is incomplete, so `strays[1]` is the best.
#[test]
fn a_salvage_after_a_recovery_adopts_the_newest_complete_stray_copy() {
    let (mut map, copies) = current_cluster(4, 1);
    let segment = info(&map, 0).key;
    let epoch = info(&map, 0).active.epoch;
    let hosts = (1..=4).filter(|host| *host != copies[0].host.0);
    let strays =
        Vec::from_iter(hosts.map(|n| ReplicaRef { host: HostId(n), disk: disk_of(n, 0), ..copies[0] }));
    let report_all = |map: &mut ClusterMap| {
        let conditions = [CopyCondition::Stale, CopyCondition::Stale, CopyCondition::StaleIncomplete];
        for ((&copy, condition), lsn) in strays.iter().zip(conditions).zip(10..) {
            map.hosts.get_mut(&copy.host).expect("it has joined").state = HostState::Up;
            let last = LogPosition::new(Epoch(epoch.0 + 1), Lsn(lsn));
            let report = CopyReport { condition, trimmed: last, last, last_write: Lsn(0) }.into();
            apply(map, Command::Copy(CopyCommand::Report { segment, epoch, copy, report }))
                .expect("a report");
        }
    };

    report_all(&mut map);
    assert!(map.copy_reports.is_empty(), "only a recovery forgets copies");

    recover(&mut map, &BTreeSet::new());
    report_all(&mut map);
    assert!(!needs_salvage(&map), "the in-sync copy may return");

    recover(&mut map, &[copies[0].host].into());
    report_all(&mut map);
    assert_eq!(losses(&map), []);

    // A salvage is refused while any host that may have a newer copy is down, or a member has not reported.
    for stray in &strays {
        let mut absent = map.clone();
        absent.hosts.get_mut(&stray.host).expect("it has joined").state = HostState::Down;
        assert!(matches!(salvage(&mut absent), Err(CommandError::MayHoldNewerCopy { .. })));
        assert_eq!(losses(&absent), []);
    }

    let mut unreported = map.clone();
    unreported.segments.update(segment.segment, |info| info.members.push(strays[1]));
    unreported.copy_reports.values_mut().for_each(|reports| _ = reports.remove(&strays[1].disk));
    assert!(matches!(salvage(&mut unreported), Err(CommandError::MayHoldNewerCopy { .. })));

    // If the best copy's disk is wiped, the next best one is chosen.
    let mut emptied = map.clone();
    let disk = strays[1].disk;
    let expect = strays[1].incarnation;
    apply(&mut emptied, Command::Disk(DiskCommand::NewIncarnation { disk, expect, boot_nonce: 99 }))
        .expect("a wipe");
    assert_eq!(emptied.best_stray_copy(&info(&emptied, 0)), Some(strays[0]));

    salvage(&mut map).expect("stray copies are left");
    assert_eq!((info(&map, 0).active.set, info(&map, 0).members), (vec![strays[1]], vec![strays[1]]));
    assert!(map.has_tombstone(segment, &strays[0]) && !needs_salvage(&map));
}
