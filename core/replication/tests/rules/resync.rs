//! Tests resyncs. A fresh resync copies all changed extents, and an interrupted resync copies only the
//! missing extents.

use crate::script::*;
use holdfast_replication::index::LogIndex;
use holdfast_replication::{Body, Owner, ReplicationEvent, ResyncShare, ResyncUrgency, SealState};
use holdfast_types::*;

const EXTENTS: [ExtentIndex; 3] = [ExtentIndex(0), ExtentIndex(1), ExtentIndex(2)];

fn digest(extent: ExtentIndex, sum: u32) -> Vec<BlockDigest> {
    let block = BlockIndex(extent.0 * EXTENT_BLOCKS);
    vec![BlockDigest { block, lsn: Lsn(1), content: BlockContent::Good(sum) }]
}

/// Returns a script with a learner on host 3 that has reset its log. The listing of its missing extents is
/// pending.
fn learning(incomplete_since: Option<Lsn>) -> Script {
    let mut setting = Setting::new(&[1, 2], &[1, 2]);
    setting.members.push(3);
    setting.fake(3).silent = true;
    let mut script = setting.active();
    script.request(write(1, 7));
    script.orders.clear();
    let index = log(&[(7, 1)]);
    let applied = Lsn(1);
    let lease_left = Duration::ZERO;
    script.reply_from(
        3,
        Body::SealReply(SealState { index, applied, lease_left, incomplete_since, dedup: None }),
    );
    learns(&mut script, incomplete_since.unwrap_or(applied));
    script
}

/// Returns the script of `learning` after the missing extents have been listed.
fn listed(incomplete_since: Option<Lsn>) -> Script {
    let mut script = learning(incomplete_since);
    list(&mut script);
    script
}

fn list(script: &mut Script) {
    script.store(StoreOutcome::Changed { extents: EXTENTS.to_vec(), maybe_discarded: Vec::new() });
}

/// Replies to the last `Learn`, and checks that the owner then queries its store for the changed extents.
fn learns(script: &mut Script, since: Lsn) {
    let base = script.fakes[&3].received.iter().rev().find_map(|b| match b {
        Body::Learn { base } => Some(*base),
        _ => None,
    });
    let base = base.expect("it was told to learn");
    script.reply_from(3, Body::LearnReply { base, since });
    script.advance(milliseconds(500));
    assert_eq!(script.orders.first().map(|(_, o)| o), Some(&StoreOrder::Changed { since }));
}

/// Returns the extents of the pending `ReadImage` operations on the local store.
fn read(script: &Script) -> Vec<ExtentIndex> {
    let image = |(_, o): &(u64, StoreOrder)| match o {
        StoreOrder::ReadImage { extent, .. } => Some(*extent),
        _ => None,
    };
    script.orders.iter().filter_map(image).collect()
}

/// Completes the pending comparisons on both sides and returns their extents. Only the extents in `lacking`
/// differ.
fn compare(script: &mut Script, lacking: &[ExtentIndex]) -> Vec<ExtentIndex> {
    let mut compared = Vec::new();
    let at = script.owner.status().commit;
    while let Some((_, StoreOrder::Digest { extent })) = script.orders.first() {
        let extent = *extent;
        let asked = script.fakes[&3].received.iter().rev().find_map(|b| match b {
            Body::Digest { number, extent: e } if *e == extent => Some(*number),
            _ => None,
        });
        let number = asked.expect("the learner is asked too");
        let theirs = if lacking.contains(&extent) { Vec::new() } else { digest(extent, 5) };
        script.reply_from(3, Body::DigestReply { number, at, blocks: theirs });
        script.store(StoreOutcome::Digest { at, blocks: digest(extent, 5) });
        compared.push(extent);
    }
    compared
}

#[test]
fn a_new_copy_is_filled_before_it_is_compared() {
    let script = listed(None);
    assert_eq!(read(&script), EXTENTS);
}

#[test]
fn a_copy_that_was_interrupted_is_compared_first_and_only_what_it_lacks_is_copied() {
    let mut script = listed(Some(Lsn(0)));
    assert_eq!(read(&script), []);
    assert_eq!(compare(&mut script, &EXTENTS[2..]), EXTENTS);
    assert_eq!(read(&script), EXTENTS[2..]);
    let differs = |e: &ReplicationEvent| matches!(e, ReplicationEvent::ResyncDiffers { .. });
    assert!(!script.events.iter().any(differs), "that something is missing yet is no finding");
    let resync = script.owner.status().copies.into_iter().find_map(|c| c.resync).expect("it goes on");
    assert_eq!((resync.extents_done, resync.extents_total), (2, 3));
}

/// A bad checksum in a learner's outdated block is not reported as damage, because the resync replaces the
/// block anyway. This happens when a log reset leaves a record partly applied.
#[test]
fn damage_in_a_block_older_than_its_image_is_ignored() {
    for (lsn, damaged) in [(0, 0), (1, 1)] {
        let mut script = listed(Some(Lsn(0)));
        script.events.clear();
        let block = EXTENTS[0].first_block();
        let number = script.fakes[&3].received.iter().find_map(|b| match b {
            Body::Digest { number, extent } if *extent == EXTENTS[0] => Some(*number),
            _ => None,
        });
        let at = script.owner.status().commit;
        let theirs = vec![BlockDigest { block, lsn: Lsn(lsn), content: BlockContent::Bad(9) }];
        script.reply_from(
            3,
            Body::DigestReply { number: number.expect("the learner is asked"), at, blocks: theirs },
        );
        script.store(StoreOutcome::Digest { at, blocks: digest(EXTENTS[0], 5) });
        let bad = |e: &&ReplicationEvent| matches!(e, ReplicationEvent::BadBlock { .. });
        assert_eq!(script.events.iter().filter(bad).count(), damaged, "{:?}", script.events);
        let others = &EXTENTS[1..];
        assert_eq!(compare(&mut script, others), others);
        assert_eq!(read(&script), EXTENTS, "it is copied anyway");
    }
}

#[test]
fn a_resync_with_late_replies_keeps_its_progress() {
    let mut script = listed(None);
    script.orders.clear();
    script.advance(milliseconds(11_000));
    learns(&mut script, Lsn(1));
    list(&mut script);
    assert_eq!(read(&script), [], "it may have installed what it did not acknowledge");
    assert_eq!(compare(&mut script, &[]), EXTENTS);
    let told = &script.fakes[&3].received;
    assert!(matches!(told.last(), Some(Body::Finish { .. })), "{told:?}");
}

/// The timeout of a resync step doubles with each attempt; otherwise a resync to a very slow disk would
/// restart forever. `ResyncStarted` is reported only once.
#[test]
fn a_copy_whose_answers_are_late_gets_more_time_each_time() {
    let mut script = listed(None);
    for seconds in [10, 20, 40, 64, 64] {
        script.orders.clear();
        let asked = learn_count(&script);
        script.advance(milliseconds(seconds * 1000 - 100));
        assert_eq!(learn_count(&script), asked, "{seconds} s are not over");
        script.advance(milliseconds(200));
        assert_eq!(learn_count(&script), asked + 1, "{seconds} s are over");
        learns(&mut script, Lsn(1));
        list(&mut script);
    }
    let started = |e: &&ReplicationEvent| matches!(e, ReplicationEvent::ResyncStarted { .. });
    assert_eq!(script.events.iter().filter(started).count(), 1, "{:?}", script.events);
    assert_eq!(compare(&mut script, &[]), EXTENTS);
    assert!(matches!(script.fakes[&3].received.last(), Some(Body::Finish { .. })), "it ends");
}

/// Submits a write that the copy on host 2 acknowledges after `latency`.
fn slow_write(script: &mut Script, seq: u64, latency: Duration) {
    script.request(write(seq, 7));
    script.advance(latency);
    let matched = script.owner.status().last;
    let committed = Lsn(0);
    script.reply_from(2, Body::Appended { matched, committed });
    assert!(script.done(seq), "write {seq} is committed");
}

/// Measures how long a resync pauses between two extents while client writes have the given latency.
fn pause_at(latency: Duration) -> Duration {
    let mut script = learning(None);
    script.fakes.get_mut(&2).expect("a copy").silent = true;
    (2..60).for_each(|seq| slow_write(&mut script, seq, latency));
    list(&mut script);
    assert_eq!(read(&script), EXTENTS[..1], "one image at a time while clients write");
    let at = script.owner.status().commit;
    let began = script.now;
    script.store(StoreOutcome::Image { at, blocks: Vec::new() });
    while read(&script).is_empty() {
        script.advance(Duration::from_micros(100));
        assert!(
            script.now.since(began) < milliseconds(100),
            "the resync goes on, however slow the disks are"
        );
    }
    script.now.since(began)
}

#[test]
fn a_resync_yields_to_clients_by_their_latency_and_within_a_bound() {
    let idle = listed(None);
    assert_eq!(read(&idle), EXTENTS, "nobody writes: all at once");
    let around = |pause: Duration, wanted: u64| {
        (wanted * 9 / 10..=wanted * 11 / 10 + 100).contains(&pause.as_micros())
    };
    let [quick, slow, stuck] = [1, 5, 40].map(|ms| pause_at(milliseconds(ms)));
    assert!(around(quick, 2_000) && around(slow, 10_000), "twice what a write takes: {quick:?}, {slow:?}");
    assert!(around(stuck, 20_000), "a disk that is slow for itself does not stop a resync: {stuck:?}");
}

fn learn_count(script: &Script) -> usize {
    script.fakes[&3].received.iter().filter(|b| matches!(b, Body::Learn { .. })).count()
}

/// Submits a write that all copies acknowledge, including the learner.
fn write_acked_by_learner(script: &mut Script, seq: u64) {
    script.request(write(seq, 7));
    let matched = script.owner.status().last;
    script.reply_from(3, Body::Appended { matched, committed: Lsn(0) });
}

#[test]
fn a_lost_reply_times_out_even_while_clients_write() {
    let mut script = listed(None);
    script.orders.clear();
    let began = script.now;
    for seq in 2.. {
        write_acked_by_learner(&mut script, seq);
        script.advance(milliseconds(500));
        if learn_count(&script) == 2 {
            break;
        }
        assert!(script.now.since(began) < Duration::from_secs(12), "it waits for ever");
    }
    assert!(script.now.since(began) > Duration::from_secs(8), "who takes records may be slow with the rest");
}

#[test]
fn a_recreated_learner_restarts_its_resync() {
    let mut script = listed(None);
    script.orders.clear();
    write_acked_by_learner(&mut script, 2);
    for _ in 0..4 {
        assert_eq!(learn_count(&script), 1, "one such answer may have been overtaken");
        script.reply_from(3, Body::Need { index: LogIndex::default() });
    }
    assert_eq!(learn_count(&script), 2);
    learns(&mut script, Lsn(0));
}

/// Sets the number of resync operations that the other owners on this host have in flight.
fn set_other_resync_ops(script: &mut Script, under_way: usize) {
    set_share(script, ResyncShare { has_turn: true, other_ops: under_way });
}

fn set_share(script: &mut Script, share: ResyncShare) {
    script.owner.set_resync_share(share);
    script.call(Owner::resume_resyncs);
}

#[test]
fn a_learner_keeps_its_log_until_its_turn_and_waits_without_a_timer() {
    let mut setting = Setting::new(&[1], &[1]);
    setting.members.push(3);
    setting.fake(3);
    setting.min_copies = 2;
    let mut script = setting.start();
    set_share(&mut script, ResyncShare { has_turn: false, other_ops: 0 });
    script.activate();

    script.advance(milliseconds(60_000));
    assert_eq!((learn_count(&script), script.owner.next_timer()), (0, None));
    let urgency = |script: &Script| script.owner.resync_demand().map(|demand| demand.urgency);
    assert_eq!(urgency(&script), Some(ResyncUrgency::Copies(1)));

    script.request(write(1, 7));
    assert_eq!(urgency(&script), Some(ResyncUrgency::WritesWait));
    set_share(&mut script, ResyncShare::ALONE);
    assert_eq!(learn_count(&script), 1);

    // The learner never answers.
    script.advance(milliseconds(7000));
    assert!(script.owner.resync_demand().is_some_and(|demand| demand.is_stuck));
}

#[test]
fn resyncs_share_a_host_limit_and_do_not_time_out_while_throttled() {
    for (clients, most) in [(true, 4), (false, 16)] {
        let mut script = learning(None);
        set_other_resync_ops(&mut script, most);
        if clients {
            script.request(write(2, 7));
        }
        list(&mut script);
        for seq in 3..303 {
            script.advance(milliseconds(50));
            if clients {
                script.request(write(seq, 7));
            }
        }
        assert_eq!(read(&script), [], "clients: {clients}");
        assert_eq!(learn_count(&script), 1, "clients: {clients}");
        assert!(clients || script.owner.next_timer().is_none(), "it polls");
        set_other_resync_ops(&mut script, most - 1);
        assert_eq!(read(&script), EXTENTS[..1], "clients: {clients}");
    }
}

#[test]
fn comparisons_yield_to_clients_as_images_do() {
    let mut script = learning(Some(Lsn(0)));
    script.fakes.get_mut(&2).expect("a copy").silent = true;
    (2..60).for_each(|seq| slow_write(&mut script, seq, milliseconds(5)));
    list(&mut script);
    assert_eq!(compare(&mut script, &[]), EXTENTS[..1], "one at a time");
    script.advance(milliseconds(8));
    assert_eq!(compare(&mut script, &[]), []);
    script.advance(milliseconds(4));
    assert_eq!(compare(&mut script, &[]), EXTENTS[1..2], "after a pause of two write latencies");
}

#[test]
fn an_owner_that_lost_a_page_completes_no_resync_and_drops_no_copy() {
    let mut script = listed(Some(Lsn(0)));
    script.call(|o, now, out| o.link(now, HostId(2), false, out));
    script.reply_from(1, Body::Refused { reason: StoreRefusal::Incomplete });
    assert_eq!(compare(&mut script, &[]), EXTENTS);
    script.advance(milliseconds(30_000));
    assert!(!script.fakes[&3].received.iter().any(|body| matches!(body, Body::Finish { .. })));
    assert_eq!(script.proposals, []);
}

/// Returns a script with a learner on host 3 that has caught up from the log, and has not sent any digest.
fn comparing_after_catch_up() -> Script {
    let mut setting = Setting::new(&[1, 2], &[1, 2]);
    setting.members.push(3);
    setting.share_first_record();
    let mut script = setting.active();
    script.advance(milliseconds(1500));
    list(&mut script);
    script
}

fn was_told_to_learn(script: &Script) -> bool {
    script.fakes[&3].received.iter().any(|body| matches!(body, Body::Learn { .. }))
}

#[test]
fn a_lost_digest_after_a_catch_up_from_the_log_is_requested_again() {
    let mut script = comparing_after_catch_up();
    script.fakes.get_mut(&3).expect("the learner").received.clear();
    script.advance(milliseconds(11_000));
    assert!(!was_told_to_learn(&script), "it would discard its log and need images");
    assert_eq!(compare(&mut script, &[]), EXTENTS);
    let is_done = |e: &ReplicationEvent| matches!(e, ReplicationEvent::ResyncFinished { images: 0, .. });
    assert!(script.events.iter().any(is_done), "{:?}", script.events);
}

#[test]
fn a_resync_restarts_if_the_learner_never_sends_its_digests() {
    let mut script = comparing_after_catch_up();
    script.advance(milliseconds(120_000));
    assert!(was_told_to_learn(&script));
}
