//! Tests lagging copies whose disk has no space to replay an old record. This can happen if the segment held
//! more data at that point in the log, and a later discard freed that data.

use crate::script::*;
use holdfast_replication::{Body, SealState};
use holdfast_types::*;

const FULL: Body = Body::Refused { reason: StoreRefusal::Full };
/// Number of refusals that shrink an append to a single record.
const UNTIL_SINGLE: usize = 4;

fn learns(script: &Script, host: u16) -> bool {
    script.fakes[&host].received.iter().any(|b| matches!(b, Body::Learn { .. }))
}

/// If a learner has no space for even a single record, the owner switches to copying extents. The segment's
/// current content may fit although the log replay does not.
#[test]
fn a_learner_without_space_for_the_next_record_switches_to_images() {
    let mut setting = Setting::new(&[1, 2], &[1, 2]);
    setting.members.push(3);
    setting.share_first_record();
    setting.fake(3).silent = true;
    let mut script = setting.active();
    let sealed = SealState {
        index: log(&[(8, 1)]),
        applied: Lsn(0),
        lease_left: Duration::ZERO,
        incomplete_since: None,
        dedup: None,
    };
    script.reply_from(3, Body::SealReply(sealed));
    script.reply_from(3, Body::Appended { matched: Lsn(1), committed: Lsn(0) });
    for _ in 0..UNTIL_SINGLE {
        script.reply_from(3, FULL);
        assert!(!learns(&script, 3), "a discard among the records may make room yet");
    }
    script.reply_from(3, FULL);
    assert!(learns(&script, 3), "{:?}", script.fakes[&3].received);
}

/// A replay could fill the learner's disk. The control plane would then cancel the copy, and plan it again without end.
#[test]
fn an_empty_learner_gets_images_although_the_log_is_complete() {
    let mut setting = Setting::new(&[1, 2], &[1, 2]);
    setting.members.push(3);
    setting.fake(3);
    let mut script = setting.active();
    script.advance(milliseconds(1500));
    assert!(learns(&script, 3), "{:?}", script.fakes[&3].received);
}

/// An owner whose local copy is too full to store committed records must request a takeover. Otherwise every
/// read would wait forever for that copy.
#[test]
fn an_owner_without_space_for_committed_records_requests_a_takeover() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();
    script.fakes.get_mut(&1).expect("it is there").silent = true;
    script.request(write(1, 7));
    assert!(script.done(1), "two of three have it");
    script.reply_from(1, FULL);
    script.advance(milliseconds(700));
    assert_eq!(script.takeover_candidates, [], "room may come at any moment");
    script.reply_from(1, FULL);
    script.advance(milliseconds(700));
    assert_eq!(script.takeover_candidates, [HostId(2), HostId(3)]);
    script.call(|o, now, out| o.propose_takeover(now, HostId(3), ProcessIncarnation(1), out));
    let Some((_, SegmentCommand::Grant { owner, set, reason, .. })) = script.proposals.last() else {
        panic!("{:?}", script.proposals);
    };
    assert_eq!((*owner, *reason, set.len()), (HostId(3), GrantReason::Takeover, 3), "S stays as it is");
}

/// An owner whose local disk hangs requests a takeover after 10 seconds, the timeout for dropping any in-sync
/// copy.
#[test]
fn an_owner_whose_own_disk_hangs_while_it_serves_hands_the_segment_over() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();
    script.fakes.get_mut(&1).expect("it is there").silent = true;
    script.request(write(1, 7));
    script.advance(milliseconds(9_000));
    assert_eq!(script.takeover_candidates, []);
    script.advance(milliseconds(2_000));
    assert_eq!(script.takeover_candidates, [HostId(2), HostId(3)]);
}

/// Ownership must not move to a host whose copy is full and lagging, because that host would have to give it
/// up again immediately.
#[test]
fn ownership_does_not_follow_the_io_to_a_full_copy() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();
    script.fakes.get_mut(&3).expect("it is there").silent = true;
    script.request(write(1, 7));
    script.reply_from(3, FULL);
    let follow = |script: &mut Script, host: u16| {
        script.call(|o, now, out| {
            o.propose_owner(now, HostId(host), ProcessIncarnation(1), GrantReason::FollowIo, out);
        });
        script.proposals.len()
    };
    assert_eq!(follow(&mut script, 3), 0);
    assert_eq!(follow(&mut script, 2), 1);
}

/// Replies from a copy that refuses the next records are not progress, so the copy is dropped on schedule.
#[test]
fn a_copy_that_answers_and_refuses_leaves_the_set() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();
    script.fakes.get_mut(&3).expect("it is there").silent = true;
    script.request(write(1, 7));
    let matched = script.fakes[&3].index.last().lsn;
    for _ in 0..25 {
        script.reply_from(3, FULL);
        script.reply_from(3, Body::Appended { matched, committed: matched });
        script.advance(milliseconds(500));
    }
    let sets = script.proposals.iter().filter_map(|(_, c)| match c {
        SegmentCommand::Grant { set, .. } => Some(set.clone()),
        SegmentCommand::Activated { .. } => None,
    });
    assert_eq!(sets.collect::<Vec<_>>(), [vec![copy(1), copy(2)]]);
}

/// A check must treat absent blocks as equal, although copies may record a discard with different LSNs or not
/// at all.
#[test]
fn a_check_finds_no_difference_between_blocks_that_hold_nothing() {
    for (content, differing) in [(BlockContent::Absent, 0), (BlockContent::Good(5), 1)] {
        let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();
        crate::check::start(&mut script, Duration::ZERO);
        for extent in 0..SEGMENT_EXTENTS {
            let first = ExtentIndex(extent).first_block();
            for host in 1..=3 {
                let told = script.fakes[&host].received.iter().rev();
                let number = told.clone().find_map(|b| match b {
                    Body::Digest { number, extent: of } if of.0 == extent => Some(*number),
                    _ => None,
                });
                let digest = BlockDigest { block: first, lsn: Lsn(u64::from(host) - 1), content };
                let blocks = if extent == 0 && host > 1 { vec![digest] } else { Vec::new() };
                let number = number.expect("every copy is asked");
                script.reply_from(host, Body::DigestReply { number, at: Lsn(9), blocks });
            }
        }
        assert_eq!(script.checks.iter().map(|c| c.differing).collect::<Vec<_>>(), [differing]);
    }
}
