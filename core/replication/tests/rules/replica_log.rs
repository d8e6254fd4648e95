//! Tests a copy's acknowledgements after its log was truncated or reset within an epoch.

use crate::script::{at, empty_record as record};
use holdfast_replication::{Body, Envelope, Replica, ReplicaConfig, ReplicaOutput};
use holdfast_types::*;

const OWNER: HostId = HostId(1);

struct Copy {
    replica: Replica,
    me: ReplicaRef,
    key: SegmentKey,
}

impl Copy {
    fn new() -> Self {
        let key = SegmentKey::default();
        let me = ReplicaRef { host: HostId(2), ..ReplicaRef::default() };
        let replica = Replica::new(Time(0), key, me, ReplicaState::default(), ReplicaConfig::default());
        Self { replica, me, key }
    }
    fn deliver(&mut self, body: Body) -> Vec<ReplicaOutput> {
        let message = Envelope { segment: self.key, epoch: Epoch(9), replica: self.me, body };
        let mut out = Vec::new();
        self.replica.receive(Time(1), OWNER, message, &mut out);
        out
    }
    fn stored(&mut self, number: u64, outcome: StoreOutcome) -> Vec<ReplicaOutput> {
        let mut out = Vec::new();
        self.replica.stored(Time(1), number, outcome, &mut out);
        out
    }
}

/// Returns every LSN that the copy acknowledges or commits to its store.
fn claims(out: &[ReplicaOutput]) -> Vec<Lsn> {
    let of = |o: &ReplicaOutput| match o {
        ReplicaOutput::Send { message: Envelope { body: Body::Appended { matched, .. }, .. }, .. } => {
            Some(*matched)
        }
        ReplicaOutput::Store { order: StoreOrder::Commit { lsn }, .. } => Some(*lsn),
        _ => None,
    };
    out.iter().filter_map(of).collect()
}

#[test]
fn a_reset_log_does_not_acknowledge_its_old_records() {
    let mut copy = Copy::new();
    let records = (1..=3).map(|lsn| record(at(9, lsn))).collect();
    copy.deliver(Body::Append { prev: LogPosition::ZERO, records, commit: Lsn(0) });
    copy.deliver(Body::Learn { base: at(9, 2) });
    copy.stored(1, StoreOutcome::Appended { last: at(9, 3) });
    copy.stored(2, StoreOutcome::Reset { since: Lsn(0) });
    let out = copy.deliver(Body::Append { prev: at(9, 2), records: Vec::new(), commit: Lsn(3) });
    assert!(claims(&out).iter().all(|lsn| *lsn <= Lsn(2)), "{:?}", claims(&out));
}

#[test]
fn a_truncated_log_does_not_acknowledge_its_removed_records() {
    let mut copy = Copy::new();
    let old = vec![record(at(1, 1)), record(at(2, 2)), record(at(2, 3)), record(at(2, 4))];
    copy.deliver(Body::Append { prev: LogPosition::ZERO, records: old, commit: Lsn(0) });
    copy.stored(1, StoreOutcome::Appended { last: at(2, 4) });
    // The owner has adopted a different log within the same epoch, and replaces records 2 to 4 with a single
    // record. The copy must then acknowledge nothing above LSN 2.
    copy.deliver(Body::Append { prev: at(1, 1), records: vec![record(at(3, 2))], commit: Lsn(0) });
    let out = copy.stored(2, StoreOutcome::Appended { last: at(3, 2) });
    assert!(claims(&out).iter().all(|lsn| *lsn <= Lsn(2)), "{:?}", claims(&out));
}

/// See replication.md H25.
#[test]
fn a_salvaged_learner_restarts_its_log_beyond_all_images_and_rejects_the_old_owner() {
    let mut copy = Copy::new();
    let mut out = Vec::new();
    copy.deliver(Body::Learn { base: at(9, 2) });
    copy.stored(1, StoreOutcome::Reset { since: Lsn(0) });
    (0..2).for_each(|_| copy.replica.accept_stale(Epoch(10), &mut out));
    assert!(
        matches!(&out[..], [ReplicaOutput::Store { order: StoreOrder::Reset { base, .. }, .. }, ReplicaOutput::Store { order: StoreOrder::Complete { .. }, .. }] if base.lsn.0 > u32::MAX.into()),
        "{out:?}"
    );
    assert_eq!(
        sent_bodies(copy.deliver(Body::Learn { base: at(9, 5) })),
        [Body::Rejected { sealed: Epoch(10) }]
    );
}

fn sent_bodies(out: Vec<ReplicaOutput>) -> Vec<Body> {
    let of = |o| if let ReplicaOutput::Send { message, .. } = o { Some(message.body) } else { None };
    out.into_iter().filter_map(of).collect()
}

#[test]
fn a_copy_that_lost_data_reports_incomplete_until_it_is_resynced() {
    let incomplete = Body::Refused { reason: StoreRefusal::Incomplete };
    let mut copy = Copy::new();
    copy.deliver(Body::Append { prev: LogPosition::ZERO, records: Vec::new(), commit: Lsn(0) });

    let mut lost = Vec::new();
    copy.replica.lost_part(&mut lost);
    assert_eq!(sent_bodies(lost), std::slice::from_ref(&incomplete));

    let out = sent_bodies(copy.deliver(Body::Append {
        prev: LogPosition::ZERO,
        records: Vec::new(),
        commit: Lsn(0),
    }));
    assert!(out.contains(&incomplete), "that was not lost on the way: {out:?}");

    // The copy loses more data at the end of its resync. It must refuse `Finish` and stay incomplete.
    let base = at(9, 2);
    copy.deliver(Body::Learn { base });
    copy.stored(1, StoreOutcome::Sealed);
    copy.stored(2, StoreOutcome::Reset { since: Lsn(0) });
    assert!(
        !sent_bodies(copy.deliver(Body::Append { prev: base, records: Vec::new(), commit: Lsn(2) }))
            .contains(&incomplete)
    );

    copy.replica.lost_part(&mut Vec::new());
    assert_eq!(sent_bodies(copy.deliver(Body::Finish { dedup: DedupState::default() })), [incomplete]);
    assert_eq!(copy.replica.status().incomplete_since, Some(Lsn(0)));
}

/// An owner that has missed the reply to its seal would otherwise report that the copies differ.
#[test]
fn a_copy_that_lost_data_says_so_before_each_digest() {
    let mut copy = Copy::new();
    copy.deliver(Body::Append { prev: LogPosition::ZERO, records: Vec::new(), commit: Lsn(0) });
    copy.stored(1, StoreOutcome::Sealed);
    copy.replica.lost_part(&mut Vec::new());

    let asked = copy.deliver(Body::Digest { number: 7, extent: ExtentIndex(0) });
    let [ReplicaOutput::Store { number, .. }] = asked[..] else { panic!("{asked:?}") };
    let said = sent_bodies(copy.stored(number, StoreOutcome::Digest { at: Lsn(0), blocks: Vec::new() }));

    let digest = Body::DigestReply { number: 7, at: Lsn(0), blocks: Vec::new() };
    assert_eq!(said, [Body::Refused { reason: StoreRefusal::Incomplete }, digest]);
}

/// A refusal would make the owner repeat the image for ever. Without a reply, the owner times out and sends `Learn` again.
#[test]
fn a_copy_that_is_not_learning_ignores_an_image() {
    assert_eq!(sent_bodies(Copy::new().deliver(Body::Image { number: 7, blocks: Vec::new() })), []);
}

#[test]
fn a_learner_without_space_for_an_image_reports_full() {
    let mut copy = Copy::new();
    copy.deliver(Body::Learn { base: at(9, 2) });
    copy.stored(1, StoreOutcome::Reset { since: Lsn(0) });
    copy.deliver(Body::Image { number: 7, blocks: Vec::new() });
    let out = copy.stored(2, StoreOutcome::Refused(StoreRefusal::Full));
    let said = sent_bodies(out);
    let full = Body::Refused { reason: StoreRefusal::Full };
    assert_eq!(said, [full, Body::ImageReply { number: 7, installed: false }]);
}
