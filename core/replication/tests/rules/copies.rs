//! Tests a real replica against a scripted owner.

use crate::script::{at, copy, empty_record, key, milliseconds};
use bytes::Bytes;
use holdfast_checksum::block_checksum;
use holdfast_replication::{Body, Breach, Envelope, Replica, ReplicaConfig, ReplicaOutput, ReplicationEvent};
use holdfast_types::*;

const OLD: HostId = HostId(1);
const NEW: HostId = HostId(3);
/// The disk of both owners. They differ by their hosts.
const DISK: DiskId = DiskId(1);

struct Copy {
    replica: Replica,
    now: Time,
}

impl Copy {
    fn with(state: ReplicaState) -> Self {
        let now = Time(1_000_000_000);
        Self { replica: Replica::new(now, key(), copy(2), state, ReplicaConfig::default()), now }
    }
    /// Returns an empty copy that has run for two seconds, so that any lease assumed at startup has expired.
    fn settled() -> Self {
        let mut copy = Self::with(ReplicaState::default());
        copy.now += milliseconds(2000);
        copy
    }
    fn send(&mut self, from: HostId, message: Envelope) -> Vec<ReplicaOutput> {
        let mut out = Vec::new();
        self.replica.receive(self.now, from, message, &mut out);
        out
    }
    fn deliver(&mut self, from: HostId, epoch: u64, body: Body) -> Vec<ReplicaOutput> {
        self.send(from, Envelope { segment: key(), epoch: Epoch(epoch), replica: copy(2), body })
    }
    fn stored(&mut self, number: u64, outcome: StoreOutcome) -> Vec<ReplicaOutput> {
        let mut out = Vec::new();
        self.replica.stored(self.now, number, outcome, &mut out);
        out
    }
    fn append(
        &mut self,
        from: HostId,
        epoch: u64,
        prev: LogPosition,
        records: &[LogPosition],
        commit: u64,
    ) -> Vec<ReplicaOutput> {
        let records = records.iter().map(|p| empty_record(*p)).collect();
        self.deliver(from, epoch, Body::Append { prev, records, commit: Lsn(commit) })
    }
}

fn bodies(out: &[ReplicaOutput]) -> Vec<&Body> {
    let mut bodies = Vec::new();
    for output in out {
        if let ReplicaOutput::Send { message, .. } = output {
            bodies.push(&message.body);
        }
    }
    bodies
}

fn orders(out: &[ReplicaOutput]) -> Vec<&StoreOrder> {
    let mut orders = Vec::new();
    for output in out {
        if let ReplicaOutput::Store { order, .. } = output {
            orders.push(order);
        }
    }
    orders
}

/// A sealed copy rejects appends from an older epoch, so the old owner can commit nothing more
/// (replication.md H4, H5).
#[test]
fn a_sealed_copy_refuses_an_older_epoch() {
    let mut copy = Copy::settled();
    copy.deliver(NEW, 9, Body::Seal { with_dedup: false, owner_disk: DISK });
    copy.stored(1, StoreOutcome::Sealed);
    let out = copy.append(OLD, 8, LogPosition::ZERO, &[at(8, 1)], 1);
    assert_eq!(bodies(&out), [&Body::Rejected { sealed: Epoch(9) }]);
    assert!(orders(&out).is_empty());
}

/// A copy acknowledges a seal only once it is durable. Otherwise a crash could make the copy forget the seal
/// and accept an older owner again (replication.md H5).
#[test]
fn a_promise_is_answered_only_when_it_is_durable() {
    let mut copy = Copy::settled();
    let out = copy.deliver(NEW, 9, Body::Seal { with_dedup: false, owner_disk: DISK });
    assert_eq!(orders(&out), [&StoreOrder::Seal { epoch: Epoch(9) }]);
    assert!(bodies(&out).is_empty());
    let out = copy.stored(1, StoreOutcome::Sealed);
    assert!(matches!(bodies(&out)[..], [Body::SealReply(_)]), "{out:?}");
}

/// A copy must not apply a new owner's commit LSN to records that it has not compared with that owner's log
/// (replication.md H8).
#[test]
fn a_commit_of_a_new_epoch_does_not_reach_a_tail_that_was_not_compared_in_it() {
    let mut copy = Copy::settled();
    copy.append(OLD, 8, LogPosition::ZERO, &[at(8, 1), at(8, 2), at(8, 3)], 1);
    copy.stored(1, StoreOutcome::Appended { last: at(8, 3) });
    // The new owner has a different record 2. Its first append matches up to LSN 1 and carries commit LSN 3.
    let out = copy.append(NEW, 9, at(8, 1), &[], 3);
    let number = out.iter().find_map(|o| match o {
        ReplicaOutput::Store { number, order: StoreOrder::Seal { .. } } => Some(*number),
        _ => None,
    });
    let out = copy.stored(number.expect("the new epoch is promised"), StoreOutcome::Sealed);
    let commits = orders(&out).iter().any(|o| matches!(o, StoreOrder::Commit { lsn } if *lsn > Lsn(1)));
    assert!(!commits, "records 2 and 3 of the old owner are not what is committed: {out:?}");
    assert_eq!(copy.replica.status().committed, Lsn(1));
}

/// A copy rejects an append unless it has the preceding record, with the same LSN and the same epoch
/// (replication.md H8).
#[test]
fn an_append_with_the_wrong_predecessor_is_refused() {
    let mut copy = Copy::settled();
    copy.append(OLD, 8, LogPosition::ZERO, &[at(8, 1), at(8, 2)], 0);
    copy.stored(1, StoreOutcome::Appended { last: at(8, 2) });
    for prev in [at(8, 3), at(7, 2)] {
        let out = copy.append(OLD, 8, prev, &[at(8, prev.lsn.0 + 1)], 0);
        assert!(matches!(bodies(&out)[..], [Body::Need { .. }]), "after {prev}: {out:?}");
        assert!(orders(&out).is_empty());
    }
}

/// A restarted copy does not remember the lease that it granted, so it must assume that a full lease began at
/// its start (replication.md H9).
#[test]
fn a_fresh_process_reports_a_full_lease() {
    let mut copy = Copy::with(ReplicaState { sealed: Epoch(8), ..ReplicaState::default() });
    copy.now += milliseconds(100);
    copy.deliver(NEW, 9, Body::Seal { with_dedup: false, owner_disk: DISK });
    let out = copy.stored(1, StoreOutcome::Sealed);
    let [Body::SealReply(state)] = bodies(&out)[..] else { panic!("{out:?}") };
    assert!(state.lease_left >= milliseconds(900), "{:?}", state.lease_left);
}

/// A seal stops the old owner's writes but does not revoke its read lease. The copy reports the remaining
/// time, and grants no other lease until then (replication.md H9).
#[test]
fn a_seal_reports_the_lease_that_another_owner_still_has() {
    let mut copy = Copy::settled();
    copy.deliver(OLD, 8, Body::Seal { with_dedup: false, owner_disk: DISK });
    copy.stored(1, StoreOutcome::Sealed);
    let out = copy.deliver(OLD, 8, Body::Lease { number: 1, owner_disk: DISK });
    assert_eq!(bodies(&out), [&Body::LeaseReply { number: 1, granted: true }]);
    copy.now += milliseconds(400);
    copy.deliver(NEW, 9, Body::Seal { with_dedup: false, owner_disk: DISK });
    let out = copy.stored(2, StoreOutcome::Sealed);
    let [Body::SealReply(state)] = bodies(&out)[..] else { panic!("{out:?}") };
    assert_eq!(state.lease_left, milliseconds(600));
    let out = copy.deliver(NEW, 9, Body::Lease { number: 1, owner_disk: DISK });
    assert_eq!(bodies(&out), [&Body::LeaseReply { number: 1, granted: false }], "not two at a time");
}

/// After a log reset, a learner is complete only up to the LSN that its store reports (replication.md H16).
#[test]
fn a_learner_is_complete_up_to_its_stores_state_and_not_its_log_end() {
    let mut copy = Copy::settled();
    copy.append(OLD, 8, LogPosition::ZERO, &[at(8, 1), at(8, 2), at(8, 3)], 3);
    copy.stored(1, StoreOutcome::Appended { last: at(8, 3) });
    let out = copy.deliver(OLD, 8, Body::Learn { base: at(8, 9) });
    let number = out.iter().find_map(|o| match o {
        ReplicaOutput::Store { number, order: StoreOrder::Reset { .. } } => Some(*number),
        _ => None,
    });
    let out = copy.stored(number.expect("the log starts anew"), StoreOutcome::Reset { since: Lsn(1) });
    assert_eq!(bodies(&out), [&Body::LearnReply { base: at(8, 9), since: Lsn(1) }]);
}

/// If an owner tries to truncate applied records, the copy halts and reports `Diverged` (replication.md H6,
/// H8).
#[test]
fn a_copy_halts_if_it_is_asked_to_truncate_applied_records() {
    let mut copy = Copy::settled();
    copy.append(OLD, 8, LogPosition::ZERO, &[at(8, 1), at(8, 2)], 2);
    copy.stored(1, StoreOutcome::Appended { last: at(8, 2) });
    assert_eq!(copy.replica.status().committed, Lsn(2));
    let out = copy.append(NEW, 9, at(8, 1), &[at(9, 2)], 0);
    let diverged = |o: &ReplicaOutput| {
        matches!(o, ReplicaOutput::Event(ReplicationEvent::Breached { breach: Breach::Diverged { .. }, .. }))
    };
    assert!(out.iter().any(diverged), "{out:?}");
    assert!(copy.replica.status().halted && orders(&out).is_empty());
}

#[test]
fn a_copy_halts_if_an_append_would_leave_a_gap() {
    let mut here = Copy::settled();
    let out = here.append(OLD, 8, LogPosition::ZERO, &[at(8, 2)], 0);

    let breach = Breach::OutOfOrder { last: LogPosition::ZERO, next: at(8, 2) };
    assert_eq!(out, [ReplicaOutput::Event(ReplicationEvent::Breached { replica: copy(2), breach })]);
    assert_eq!(here.replica.breached_in(), Some(Epoch(8)));
    assert_eq!(here.append(NEW, 9, LogPosition::ZERO, &[at(9, 1)], 0), []);
}

/// A copy ignores messages for another incarnation of the segment or the disk (replication.md H19).
#[test]
fn a_message_for_another_incarnation_is_not_taken() {
    let mut here = Copy::settled();
    let other = SegmentKey { incarnation: SegmentIncarnation(1), ..key() };
    let body = Body::Seal { with_dedup: false, owner_disk: DISK };
    let message = Envelope { segment: other, epoch: Epoch(9), replica: copy(2), body: body.clone() };
    assert_eq!(here.send(NEW, message), []);
    let disk = ReplicaRef { incarnation: DiskIncarnation(2), ..copy(2) };
    let message = Envelope { segment: key(), epoch: Epoch(9), replica: disk, body };
    assert_eq!(here.send(NEW, message), []);
    assert_eq!(here.replica.status().sealed, Epoch(0));
}

/// After a failed flush the copy acknowledges nothing, even if later operations succeed (replication.md H21).
#[test]
fn after_a_failed_flush_a_copy_acknowledges_nothing_any_more() {
    let mut copy = Copy::settled();
    copy.append(OLD, 8, LogPosition::ZERO, &[at(8, 1)], 0);
    copy.append(OLD, 8, at(8, 1), &[at(8, 2)], 0);
    let out = copy.stored(1, StoreOutcome::Refused(StoreRefusal::Failed));
    assert!(matches!(bodies(&out)[..], [Body::Refused { reason: StoreRefusal::Failed }]), "{out:?}");
    let out = copy.stored(2, StoreOutcome::Appended { last: at(8, 2) });
    assert!(bodies(&out).is_empty(), "{out:?}");
    assert_eq!(copy.append(OLD, 8, LogPosition::ZERO, &[at(8, 1)], 0), []);
}

/// A single store operation supplies the content and the LSN, so constant writes cannot delay a repair.
#[test]
fn a_repair_read_supplies_only_an_intact_block() {
    let block = BlockIndex(3);
    let data = Bytes::from(vec![2; BLOCK_BYTES]);
    let intact = ImageBlock { block, lsn: Lsn(5), checksum: block_checksum(&data), data: Some(data) };
    let lost = ImageBlock { data: Some(Bytes::from_static(&LOST_BLOCK)), ..intact.clone() };
    let unwritten = ImageBlock { block, lsn: Lsn(0), checksum: 0, data: None };
    let mut copy = Copy::settled();
    copy.deliver(NEW, 9, Body::Seal { with_dedup: false, owner_disk: DISK });
    copy.stored(1, StoreOutcome::Sealed);
    for (blocks, supplied) in
        [(vec![intact.clone()], Some(intact)), (vec![lost], None), (vec![], Some(unwritten))]
    {
        let out = copy.deliver(NEW, 9, Body::Read { number: 7, block, min_lsn: Lsn(0) });
        let [ReplicaOutput::Store { number, .. }] = out[..] else { panic!("one order: {out:?}") };
        let out = copy.stored(number, StoreOutcome::Image { at: Lsn(5), blocks });
        assert_eq!(bodies(&out), [&Body::ReadReply { number: 7, block: supplied }]);
    }
}
