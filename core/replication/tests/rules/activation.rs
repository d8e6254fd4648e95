//! Tests the activation of a granted epoch.

use crate::script::{Setting, at, copy, empty_record, log, milliseconds, write};
use holdfast_replication::index::LogIndex;
use holdfast_types::*;

/// A new owner must seal two of the three copies in the active set, even if the granted set is smaller
/// (replication.md H1). A single copy may lack a write that the other two acknowledged.
#[test]
fn a_takeover_asks_a_seal_quorum_of_the_active_set_whatever_the_granted_one_is() {
    let mut setting = Setting::new(&[1, 2, 3], &[1]);
    setting.fake(2).silent = true;
    setting.fake(3).silent = true;
    let mut script = setting.start();
    script.advance(milliseconds(2000));
    assert_eq!(script.phase(), "sealing", "one of three is no seal quorum");
    script.unmute(2);
    assert!(script.asks_for_activation(), "two of three are: {}", script.phase());
}

/// A recovered control plane can name copies that were freed meanwhile, and that their hosts create again empty.
#[test]
fn logs_that_end_before_the_last_activation_are_not_continued() {
    let mut setting = Setting::new(&[1, 2, 3], &[1, 2, 3]);
    setting.tail = at(8, 1);
    setting.fake(3).silent = true;
    setting.fake(3).index = log(&[(8, 1)]);
    setting.fake(3).records = [(Lsn(1), empty_record(at(8, 1)))].into();
    let mut script = setting.start();
    script.advance(milliseconds(2000));
    assert_eq!(script.phase(), "sealing");
    assert_eq!(script.fakes[&1].index.last(), LogPosition::ZERO);
    script.unmute(3);
    assert!(script.asks_for_activation() && script.fakes[&1].index.has(at(8, 1)), "{}", script.phase());
}

/// A new owner adopts the log that ends in the highest epoch, even if another log is longer. The record of
/// that epoch may have been committed (replication.md H2).
#[test]
fn the_log_whose_last_record_has_the_highest_epoch_is_adopted_and_not_the_longest() {
    let mut setting = Setting::new(&[1, 2, 3], &[1, 2, 3]);
    setting.fake(3).silent = true;
    setting.fake(1).index = log(&[(5, 1), (5, 2), (5, 3), (5, 4)]);
    setting.fake(2).index = log(&[(5, 1), (7, 2)]);
    let later = [at(5, 1), at(7, 2)].map(|p| (p.lsn, empty_record(p)));
    setting.fake(2).records = later.into();
    let script = setting.active();
    assert_eq!(script.fakes[&1].index, script.fakes[&2].index);
    assert!(script.fakes[&1].index.has(at(7, 2)), "{:?}", script.fakes[&1].index);
    assert_eq!(script.fakes[&1].index.last(), at(9, 3), "a record of the owner's epoch ends it");
}

/// Activation waits until a write quorum of the granted set holds the START record. Equal logs on the sealed
/// copies are not enough (replication.md H3).
#[test]
fn an_epoch_is_proposed_as_active_only_when_a_write_quorum_holds_its_start_record() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]);
    script.fake(2).silent = true;
    script.fake(3).silent = true;
    let mut script = script.start();
    script.reply_from(2, script.fakes[&2].sealed());
    assert_eq!(script.phase(), "equalising");
    script.advance(milliseconds(500));
    assert!(!script.asks_for_activation(), "only the own copy holds it");
    script.unmute(2);
    assert!(script.asks_for_activation(), "{}", script.phase());
}

/// A disk that returns empty under its old ID is a new incarnation, so its seal does not count
/// (replication.md H5).
#[test]
fn a_seal_of_another_incarnation_of_the_disk_does_not_count() {
    let mut setting = Setting::new(&[1, 2, 3], &[1, 2, 3]);
    setting.fake(2).silent = true;
    setting.fake(3).silent = true;
    let mut script = setting.start();
    let replica = ReplicaRef { incarnation: DiskIncarnation(2), ..copy(2) };
    let message = holdfast_replication::Envelope {
        segment: crate::script::key(),
        epoch: Epoch(9),
        replica,
        body: script.fakes[&2].sealed(),
    };
    script.call(|o, now, out| o.receive(now, HostId(2), message, out));
    assert_eq!(script.phase(), "sealing");
    script.reply_from(2, script.fakes[&2].sealed());
    assert_ne!(script.phase(), "sealing", "the incarnation that S lists counts");
}

/// A learner's log is not adopted and its seal does not count, because it may lack data from before the start
/// of its log (replication.md H6).
#[test]
fn an_unfinished_copy_is_no_part_of_a_seal_quorum() {
    let mut setting = Setting::new(&[1, 3, 4], &[1, 3, 4]);
    setting.members.push(2);
    setting.fake(4).silent = true;
    setting.fake(2).incomplete_since = Some(Lsn(0));
    setting.fake(2).index = LogIndex::starting_at(at(8, 7));
    setting.fake(3).silent = true;
    let mut script = setting.start();
    script.advance(milliseconds(2000));
    assert_eq!(script.phase(), "sealing");
    script.unmute(3);
    assert!(script.asks_for_activation(), "{}", script.phase());
    assert_eq!(script.fakes[&1].index.last(), at(9, 1), "the hollow log was not adopted");
}

#[test]
fn an_in_sync_copy_that_lost_a_page_counts_for_the_seal_and_supplies_its_log() {
    let mut setting = Setting::new(&[1, 2, 3], &[1]);
    setting.fake(2).incomplete_since = Some(Lsn(0));
    setting.fake(2).index = log(&[(8, 1)]);
    setting.fake(2).records.insert(Lsn(1), empty_record(at(8, 1)));
    setting.fake(3).silent = true;
    assert_eq!(setting.active().fakes[&1].index, log(&[(8, 1), (9, 2)]));
}

/// No request is served before the control plane has recorded the epoch as active (replication.md H7).
#[test]
fn nothing_is_acknowledged_before_the_epoch_is_recorded_and_an_unknown_outcome_is_retried() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).start();
    script.request(write(1, 7));
    assert!(script.asks_for_activation() && !script.answered(1));
    assert_eq!(script.writes(1), [], "it is not even ordered");
    let (number, first) = script.proposals.remove(0);
    script.call(|o, now, out| o.control(now, number, SegmentCommandResult::Unknown, out));
    script.advance(milliseconds(1000));
    assert!(!script.answered(1));
    assert_eq!(script.proposals[0].1, first, "the same compare-and-set again");
    script.activate();
    assert!(script.done(1));
}

/// If a newer epoch has been granted, the control plane refuses the activation and this owner must serve
/// nothing (replication.md H7).
#[test]
fn an_owner_whose_activation_came_too_late_serves_nothing() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).start();
    script.request(write(1, 7));
    let (number, _) = script.proposals.remove(0);
    let stale = SegmentCommandResult::Stale { granted: Epoch(10) };
    script.call(|o, now, out| o.control(now, number, stale, out));
    script.advance(milliseconds(5000));
    assert!(!script.answered(1) && script.writes(1).is_empty());
    let mut info = script.info.clone();
    info.granted.epoch = Epoch(10);
    info.granted.owner = HostId(2);
    script.call(|o, now, out| o.info_changed(now, &info, out));
    assert_eq!(script.replies, [(1, holdfast_replication::SegmentResult::NotOwner)]);
}

/// Activation must wait while the old owner has valid leases from two of the three copies, because that owner
/// may still serve reads (replication.md H9).
#[test]
fn an_activation_waits_until_the_old_owner_has_no_lease_quorum() {
    let mut setting = Setting::new(&[1, 2, 3], &[1, 2, 3]);
    setting.fake(2).lease_left = milliseconds(700);
    setting.fake(3).lease_left = milliseconds(900);
    let mut script = setting.start();
    assert_eq!(script.phase(), "waiting for leases");
    script.advance(milliseconds(700));
    assert!(!script.asks_for_activation(), "the clocks may differ by the drift");
    script.advance(milliseconds(10));
    assert!(script.asks_for_activation(), "copies 1 and 2 have none left");
}

/// A restarted copy has forgotten its lease and reports the full lease duration. Activation must not wait for
/// it if enough other copies report no lease, even if their replies arrive later.
#[test]
fn a_copy_that_has_just_started_keeps_no_activation_waiting() {
    let mut setting = Setting::new(&[1, 2, 3], &[1, 2, 3]);
    setting.fake(2).lease_left = milliseconds(1000);
    setting.fake(3).silent = true;
    let mut script = setting.start();
    assert_eq!(script.phase(), "waiting for leases", "one copy without a lease is not enough");
    script.reply_from(3, script.fakes[&3].sealed());
    assert!(script.asks_for_activation(), "{}", script.phase());
}

/// The cost of a takeover must not depend on how much was ever written to the volume.
#[test]
fn activation_is_immediate_however_long_the_log_is() {
    let mut setting = Setting::new(&[1, 2, 3], &[1, 2, 3]);
    setting.fakes.values_mut().for_each(|f| f.index = LogIndex::starting_at(at(8, 1 << 50)));
    let mut script = setting.active();
    script.request(write(1, 7));
    assert!(script.done(1));
}
