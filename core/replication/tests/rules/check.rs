//! Tests the pacing and the verdicts of checks.

use crate::script::*;
use holdfast_checksum::block_checksum;
use holdfast_replication::{Body, Owner, OwnerOutput, ReplicationEvent, Verdict};
use holdfast_types::*;

const PACE: Duration = Duration::from_millis(50);

/// Starts a check for which every copy lists all extents.
pub fn start(script: &mut Script, pace: Duration) {
    script.call(|o: &mut Owner, now: Time, out: &mut Vec<OwnerOutput>| o.start_check(now, pace, out));
    for host in Vec::from_iter(script.fakes.keys().copied()) {
        let request = script.fakes[&host].received.iter().rfind(|it| matches!(it, Body::ListExtents { .. }));
        if let Some(&Body::ListExtents { number }) = request {
            let extents = (0..=holdfast_types::DISCARD_EXTENT.0).map(ExtentIndex).collect();
            script.reply_from(host, Body::ExtentsReply { number, extents });
        }
    }
}

/// Returns the number of the last digest request for `extent` that a copy received, if any.
fn digest_request(script: &Script, host: u16, extent: u32) -> Option<u64> {
    script.fakes[&host].received.iter().rev().find_map(|b| match b {
        Body::Digest { number, extent: of } if of.0 == extent => Some(*number),
        _ => None,
    })
}

/// Makes every copy reply for `extent`, with one identical block if `holds` is true and with none otherwise.
fn answer(script: &mut Script, extent: u32, holds: bool) {
    let block = ExtentIndex(extent).first_block();
    let digest = BlockDigest { block, lsn: Lsn(1), content: BlockContent::Good(5) };
    answer_with(script, extent, |_| if holds { vec![digest] } else { Vec::new() });
}

/// Makes every copy answer the digest request for `extent` with `blocks(host)`, at commit LSN 9.
fn answer_with(script: &mut Script, extent: u32, blocks: impl Fn(u16) -> Vec<BlockDigest>) {
    for host in 1..=3 {
        let number = digest_request(script, host, extent).expect("every copy is asked");
        script.reply_from(host, Body::DigestReply { number, at: Lsn(9), blocks: blocks(host) });
    }
}

#[test]
fn a_check_compares_every_extent_that_any_copy_lists_and_no_other() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();
    script.call(|owner, now, out| owner.start_check(now, Duration::ZERO, out));
    for (host, extents) in [(1, vec![7]), (2, vec![]), (3, vec![7, 900])] {
        let Some(&Body::ListExtents { number }) = script.fakes[&host].received.last() else {
            panic!("{host}")
        };
        let extents = extents.into_iter().map(ExtentIndex).collect();
        script.reply_from(host, Body::ExtentsReply { number, extents });
    }

    answer(&mut script, 7, true);
    let stray =
        BlockDigest { block: ExtentIndex(900).first_block(), lsn: Lsn(1), content: BlockContent::Good(5) };
    answer_with(&mut script, 900, |host| if host == 3 { vec![stray] } else { Vec::new() });

    let digests = script.fakes[&2].received.iter().filter(|body| matches!(body, Body::Digest { .. }));
    assert_eq!(digests.count(), 2);
    assert_eq!((script.checks[0].differing, &script.checks[0].verdict), (1, &Verdict::InDoubt));
}

#[test]
fn a_scrub_pauses_only_after_extents_with_data() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();
    start(&mut script, PACE);
    answer(&mut script, 0, false);
    answer(&mut script, 1, true);
    assert_eq!(digest_request(&script, 1, 2), None);
    script.advance(milliseconds(49));
    assert_eq!(digest_request(&script, 1, 2), None);
    script.advance(milliseconds(1));
    answer(&mut script, 2, true);
    // Request a check without pauses while the scrub runs. After its current pause, the scrub must finish at
    // full speed.
    start(&mut script, Duration::ZERO);
    script.advance(PACE);
    for extent in 3..SEGMENT_EXTENTS {
        answer(&mut script, extent, true);
    }
    assert_eq!(script.checks.len(), 1);
    assert_eq!((script.checks[0].bytes, script.checks[0].differing), (4096 * 1023, 0));
}

#[test]
fn a_check_yields_to_clients_of_its_segment_and_of_others_on_its_host() {
    for clients in ["none", "of this segment", "of another one"] {
        let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();
        // Let enough time pass that no activity from the activation counts as recent.
        script.advance(milliseconds(200));
        match clients {
            "of this segment" => script.request(write(1, 7)),
            "of another one" => {
                script.call(|o: &mut Owner, now, _: &mut Vec<OwnerOutput>| o.note_client_activity(Some(now)))
            }
            _ => {}
        }
        start(&mut script, Duration::ZERO);
        script.advance(milliseconds(3));
        answer(&mut script, 0, true);
        if clients != "none" {
            script.advance(milliseconds(11));
            assert_eq!(digest_request(&script, 1, 1), None, "too early, clients: {clients}");
            script.advance(milliseconds(1));
        }
        assert!(digest_request(&script, 1, 1).is_some(), "clients: {clients}");
    }
}

#[test]
fn unsettled_and_unlisted_blocks_are_counted() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();
    start(&mut script, Duration::ZERO);
    // In every round, copy 1 reports a block that is too new to compare. The check must give up and count
    // that block as unsettled.
    let moving = BlockDigest { block: BlockIndex(7), lsn: Lsn(10), content: BlockContent::Good(5) };
    while digest_request(&script, 1, 1).is_none() {
        answer_with(&mut script, 0, |host| if host == 1 { vec![moving] } else { Vec::new() });
        script.advance(milliseconds(20));
    }
    // In four extents, every block differs between all copies.
    for extent in 1..=4 {
        let range = BlockRange::new(ExtentIndex(extent).first_block(), EXTENT_BLOCKS);
        let digest = |host, block| BlockDigest { block, lsn: Lsn(1), content: BlockContent::Good(host) };
        answer_with(&mut script, extent, |host| range.blocks().map(|b| digest(host.into(), b)).collect());
        script.advance(milliseconds(200));
    }
    (5..SEGMENT_EXTENTS).for_each(|extent| answer(&mut script, extent, false));
    let report = &script.checks[0];
    assert_eq!((report.unsettled, report.differing), (1, 1024));
    assert_eq!((report.differences.len(), report.unlisted()), (1000, 24));
}

#[test]
fn a_copy_whose_link_is_lost_is_not_waited_for() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();
    start(&mut script, Duration::ZERO);
    for host in [1, 2] {
        let number = digest_request(&script, host, 0).expect("every copy is asked");
        script.reply_from(host, Body::DigestReply { number, at: Lsn(9), blocks: Vec::new() });
    }
    assert_eq!(digest_request(&script, 1, 1), None, "the third copy is waited for");
    script.call(|o: &mut Owner, now, out: &mut Vec<OwnerOutput>| o.link(now, HostId(3), false, out));
    for extent in 1..SEGMENT_EXTENTS {
        assert_eq!(digest_request(&script, 3, extent), None);
        for host in [1, 2] {
            let number = digest_request(&script, host, extent).expect("the others are asked");
            script.reply_from(host, Body::DigestReply { number, at: Lsn(9), blocks: Vec::new() });
        }
    }
    assert_eq!(script.checks.iter().map(|c| c.skipped.clone()).collect::<Vec<_>>(), [vec![copy(3)]]);
}

/// A check resends unanswered digest requests, and finally excludes a copy that never replies. A request can
/// be lost if the copy's disk is not open yet, and a reply if the copy's outgoing link fails.
#[test]
fn a_copy_that_does_not_answer_is_asked_again_and_left_out_in_the_end() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();
    start(&mut script, Duration::ZERO);

    // Copies 1 and 2 answer for extent 0. The request to copy 3 is lost, and must be resent after two seconds.
    for host in [1, 2] {
        let number = digest_request(&script, host, 0).expect("every copy is asked");
        script.reply_from(host, Body::DigestReply { number, at: Lsn(9), blocks: Vec::new() });
    }
    let lost = digest_request(&script, 3, 0).expect("every copy is asked");

    let forget = |script: &mut Script| {
        script.fakes.values_mut().for_each(|fake| fake.received.clear());
    };
    forget(&mut script);
    script.advance(milliseconds(1999));
    assert_eq!(digest_request(&script, 3, 0), None, "too early");

    script.advance(milliseconds(1));
    assert_eq!(digest_request(&script, 3, 0), Some(lost));
    assert_eq!(digest_request(&script, 1, 0), None, "the first copy answered");
    script.reply_from(3, Body::DigestReply { number: lost, at: Lsn(9), blocks: Vec::new() });

    // Copy 3 never replies for the next extent, despite the resends. After 30 seconds, the check must
    // continue without it.
    for host in [1, 2] {
        let number = digest_request(&script, host, 1).expect("every copy is asked");
        script.reply_from(host, Body::DigestReply { number, at: Lsn(9), blocks: Vec::new() });
    }

    for _ in 0..14 {
        forget(&mut script);
        script.advance(milliseconds(2000));
        assert!(digest_request(&script, 3, 1).is_some());
    }

    script.advance(milliseconds(2000));
    assert!(digest_request(&script, 1, 2).is_some(), "the others go on");
    assert_eq!(digest_request(&script, 3, 2), None);
}

#[test]
fn a_check_skips_a_copy_that_is_known_to_lack_data() {
    let mut setting = Setting::new(&[1, 2, 3], &[1, 2, 3]);
    setting.fake(2).incomplete_since = Some(Lsn(0));
    let mut script = setting.start();
    start(&mut script, Duration::ZERO);
    for (extent, host) in (0..SEGMENT_EXTENTS).flat_map(|extent| [(extent, 1), (extent, 3)]) {
        let number = digest_request(&script, host, extent).expect("the whole copies are asked");
        script.reply_from(host, Body::DigestReply { number, at: Lsn(9), blocks: Vec::new() });
    }
    assert_eq!(
        Vec::from_iter(script.checks.iter().map(|c| (c.differing, c.skipped.clone()))),
        [(0, vec![copy(2)])]
    );
}

#[test]
fn a_copy_is_called_wrong_only_if_the_right_data_is_proved() {
    let absent = (0, BlockContent::Absent);
    let data = |lsn, checksum| (lsn, BlockContent::Good(checksum));
    let wrong = |hosts: &[u16]| Verdict::Wrong(hosts.iter().copied().map(copy).collect());
    let cases = [
        (vec![[data(5, 1), data(5, 1), data(5, 1)]], Verdict::Equal),
        (vec![[data(5, 1), data(4, 2), data(5, 1)]], wrong(&[2])),
        (vec![[data(5, 1), data(5, 2), data(5, 1)]], Verdict::InDoubt),
        (vec![[absent, data(5, 1), data(5, 1)]], Verdict::InDoubt),
        (vec![[data(4, 2), data(4, 2), data(5, 1)]], wrong(&[1, 2])),
        (vec![[absent, absent, data(5, 1)]], Verdict::InDoubt),
        (vec![[data(4, 2), data(4, 2), data(5, 1)], [data(7, 1), data(7, 1), data(6, 1)]], Verdict::InDoubt),
    ];

    for (blocks, verdict) in cases {
        let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();
        start(&mut script, Duration::ZERO);

        answer_with(&mut script, 0, |host| {
            let own = blocks.iter().map(|copies| copies[usize::from(host) - 1]);
            let digest = |(n, (lsn, content))| BlockDigest { block: BlockIndex(n), lsn: Lsn(lsn), content };
            (0..).zip(own).map(digest).collect()
        });
        script.advance(milliseconds(200));
        (1..SEGMENT_EXTENTS).for_each(|extent| answer(&mut script, extent, false));

        assert_eq!(script.checks[0].verdict, verdict, "{blocks:?}");
    }
}

/// The owner, on host 1, finds a snapshot version that it cannot read while hosts 2 and 3 are unreachable. They may hold
/// it intact, so the check must report one difference but no unreadable block.
#[test]
fn a_damaged_version_is_not_called_unreadable_while_other_copies_are_out_of_reach() {
    let mut script = Setting::new(&[1, 2, 3], &[1, 2, 3]).active();

    // A write with a snapshot's generation makes the check include versions.
    let mut request = write(1, 1);
    request.generation = Generation::new(1, SnapshotNumber(1));
    script.request(request);

    start(&mut script, Duration::ZERO);
    (0..SEGMENT_EXTENTS).for_each(|extent| answer(&mut script, extent, false));
    for host in [2, 3] {
        script.call(|o: &mut Owner, now, out: &mut Vec<OwnerOutput>| o.link(now, HostId(host), false, out));
    }

    // The local copy lists one version, reports it as missing, and then ends its listing.
    let version =
        Version { block: BlockIndex(7), first: SnapshotNumber(1), last: SnapshotNumber(1), checksum: 1 };
    for answer in [
        SnapshotAnswer::Listed { versions: vec![version], next: 1, moves: 0 },
        SnapshotAnswer::Versions { versions: vec![version], data: Vec::new() },
        SnapshotAnswer::Listed { versions: Vec::new(), next: 1, moves: 0 },
        // The second listing is for the comparison with the other copies.
        SnapshotAnswer::Listed { versions: Vec::new(), next: 1, moves: 0 },
    ] {
        script.advance(milliseconds(50));
        let asked = script.fakes[&1].received.iter().rev().find_map(|body| match body {
            Body::Snapshot { number, .. } => Some(*number),
            _ => None,
        });
        script.reply_from(1, Body::SnapshotReply { number: asked.expect("the own copy is asked"), answer });
    }

    assert_eq!((script.checks[0].differing, script.checks[0].has_unreadable_block()), (1, None));
    assert!(!script.events.iter().any(|event| matches!(event, ReplicationEvent::Unreadable { .. })));
}

/// A copy's state of the one version that a test has.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Held {
    Intact,
    /// The copy lists the version with this checksum, but cannot read it.
    Damaged(u32),
    Nothing,
    Silent,
}

const CONTENT: [u8; BLOCK_BYTES] = [7; BLOCK_BYTES];

/// Answers a request as a store would that has at most one version. Returns `None` for a silent copy.
fn answer_about_version(held: &mut Held, op: SnapshotOp) -> Option<SnapshotAnswer> {
    let checksum = match *held {
        Held::Intact => Some(block_checksum(&CONTENT)),
        Held::Damaged(checksum) => Some(checksum),
        Held::Nothing => None,
        Held::Silent => return None,
    };
    let snapshot = SnapshotNumber(1);
    let own =
        checksum.map(|checksum| Version { block: BlockIndex(7), first: snapshot, last: snapshot, checksum });

    Some(match op {
        SnapshotOp::List { from, .. } => SnapshotAnswer::Listed {
            versions: own.filter(|_| from == 0).into_iter().collect(),
            next: 1,
            moves: 0,
        },
        SnapshotOp::Missing { mut versions, .. } => {
            versions.retain(|version| *held != Held::Intact || Some(*version) != own);
            SnapshotAnswer::Versions { versions, data: Vec::new() }
        }
        SnapshotOp::Fetch { versions } => {
            let block: &'static [u8] = if *held == Held::Intact { &CONTENT } else { &LOST_BLOCK };
            SnapshotAnswer::Versions { data: vec![block.into(); versions.len()], versions }
        }
        SnapshotOp::Install { .. } => {
            *held = Held::Intact;
            SnapshotAnswer::Installed
        }
        other => panic!("a check does not send {other:?}"),
    })
}

/// Checks a segment that has a copy for each entry of `held`. The first is the owner's.
fn check_version(held: &mut [Held]) -> Verdict {
    let hosts: Vec<u16> = (1..=held.len() as u16).collect();
    let mut script = Setting::new(&hosts, &hosts).active();
    let mut request = write(1, 1);
    request.generation = Generation::new(1, SnapshotNumber(1));
    script.request(request);

    // The copies have one extent, in which they agree.
    script.call(|owner, now, out| owner.start_check(now, Duration::ZERO, out));
    while script.checks.is_empty() {
        for (host, held) in hosts.iter().zip(&mut *held) {
            let received = std::mem::take(&mut script.fakes.get_mut(host).expect("it is a member").received);
            for body in received {
                let reply = match body {
                    Body::ListExtents { number } => {
                        Some(Body::ExtentsReply { number, extents: vec![ExtentIndex(0)] })
                    }
                    Body::Digest { number, .. } => {
                        Some(Body::DigestReply { number, at: Lsn(9), blocks: Vec::new() })
                    }
                    Body::Snapshot { number, op } => {
                        answer_about_version(held, op).map(|answer| Body::SnapshotReply { number, answer })
                    }
                    _ => None,
                };
                reply.into_iter().for_each(|reply| script.reply_from(*host, reply));
            }
        }
        script.advance(milliseconds(50));
    }
    script.checks[0].verdict.clone()
}

#[test]
fn a_check_copies_a_version_only_if_most_copies_hold_it_or_the_copy_itself_lists_it() {
    use Held::{Damaged, Intact, Nothing, Silent};
    let damaged = Damaged(block_checksum(&CONTENT));

    for before in [
        &[Intact, Nothing, Nothing][..],
        &[Nothing, Nothing, Intact],
        &[Intact, Nothing],
        &[Nothing, Intact],
        &[Intact, Nothing, Silent],
        &[Intact, Intact, Nothing, Nothing],
    ] {
        let mut held = before.to_vec();
        assert_eq!((check_version(&mut held), &held[..]), (Verdict::InDoubt, before));
    }

    for before in [
        &[Intact, Intact, Nothing][..],
        &[Nothing, Intact, Intact],
        &[Intact, damaged],
        &[damaged, damaged, Intact],
        &[Nothing, damaged, Intact],
        // The checksum of the version is lost too.
        &[Intact, Damaged(0)],
    ] {
        let mut held = before.to_vec();
        assert_eq!(check_version(&mut held), Verdict::Equal, "{before:?}");
        assert_eq!(held, vec![Intact; before.len()], "{before:?}");
    }

    // Copies that all list a version, but cannot read it, do not differ.
    assert_eq!(check_version(&mut [damaged, damaged]), Verdict::Equal);
}
