//! Tests the limits on the data that an owner has in flight to a lagging copy, and retains in memory for it.
//! Older records come from the local journal.

use crate::script::*;
use holdfast_replication::{Body, Owner, OwnerOutput};
use holdfast_types::*;

const WRITES: u64 = 40;

fn setting() -> Setting {
    let mut setting = Setting::new(&[1, 2, 3], &[1, 2, 3]);
    setting.config.copy_in_flight_bytes = 40 << 10;
    setting.config.retained_bytes = 20 << 10;
    setting
}

/// Returns a script in which copy 3 was unresponsive while the other copies stored `WRITES` writes.
fn behind() -> Script {
    let mut script = setting().active();
    let third = script.fakes.get_mut(&3).expect("it is a copy");
    third.silent = true;
    third.received.clear();
    for seq in 1..=WRITES {
        script.request(write(seq, seq as u8));
        assert!(script.done(seq), "two of three are a quorum");
    }
    script
}

/// Returns the bytes of data sent to a copy.
fn sent_bytes(script: &Script, host: u16) -> usize {
    let records = script.fakes[&host].received.iter().filter_map(|body| match body {
        Body::Append { records, .. } => Some(records),
        _ => None,
    });
    records.flatten().map(Record::data_bytes).sum()
}

/// Completes the pending `ReadLog` on the local store with a small batch of records.
fn load(script: &mut Script) {
    let Some((_, StoreOrder::ReadLog { after, .. })) = script.orders.first() else {
        panic!("the own store is asked for {:?}", script.orders)
    };
    let own = &script.fakes[&1].records;
    let records = own.range(after.next()..).take(7).map(|(_, r)| r.clone()).collect();
    script.store(StoreOutcome::Log { records });
}

#[test]
fn data_in_flight_and_retained_for_an_unresponsive_copy_is_bounded() {
    let mut script = behind();
    let sent = sent_bytes(&script, 3);
    assert!((32 << 10..=40 << 10).contains(&sent), "{sent} bytes are on their way");
    assert!(script.owner.retained_bytes() <= 20 << 10);
    assert!(script.orders.is_empty(), "nothing is read for a copy that takes nothing");
    script.unmute(3);
    for _ in 0..WRITES {
        if script.writes(3).len() as u64 == WRITES {
            break;
        }
        load(&mut script);
    }
    assert_eq!(script.writes(3), script.writes(1));
    assert_eq!(script.owner.retained_bytes(), 0);
    assert!(script.proposals.is_empty(), "it stays in S: {:?}", script.proposals);
}

#[test]
fn writes_wait_while_the_local_copy_lacks_too_many_records() {
    let mut setting = setting();
    setting.config.in_flight_bytes = 40 << 10;
    let mut script = setting.active();
    script.fakes.get_mut(&1).expect("it is a copy").silent = true;
    (1..=WRITES).for_each(|seq| script.request(write(seq, seq as u8)));
    assert!(script.done(1), "the other two copies are a quorum");
    let held = script.owner.status().log_bytes;
    assert!(held <= 48 << 10 && !script.answered(WRITES), "{held} bytes of records are in memory");
    script.unmute(1);
    assert!(script.done(WRITES));
}

#[test]
fn owners_share_the_retention_limit() {
    let mut script = behind();
    assert!(script.owner.retained_bytes() > 12 << 10);
    script.call(|o: &mut Owner, _, _: &mut Vec<OwnerOutput>| o.retain_at_most(12 << 10));
    script.request(write(WRITES + 1, 1));
    assert!(script.done(WRITES + 1));
    let kept = script.owner.retained_bytes();
    assert!((1..=12 << 10).contains(&kept), "{kept} bytes are kept");
}

#[test]
fn a_lost_link_resets_the_bytes_in_flight() {
    let mut script = behind();
    for up in [false, true] {
        script.call(|o: &mut Owner, now, out: &mut Vec<OwnerOutput>| o.link(now, HostId(3), up, out));
    }
    script.fakes.get_mut(&3).expect("it is a copy").received.clear();
    script.unmute(3);
    load(&mut script);
    assert!(sent_bytes(&script, 3) > 0, "it is sent what it lacks");
}

/// With two copies, each write waits for both. An unreachable copy is dropped quickly. A reachable copy that
/// acknowledges nothing gets more time, because the network may be congested.
#[test]
fn with_two_copies_an_unreachable_copy_is_dropped_sooner_than_a_slow_one() {
    for (is_reached, stays_ms, leaves_ms) in [(false, 1400, 1600), (true, 3900, 4100)] {
        let mut script = Setting::new(&[1, 2], &[1, 2]).active();
        script.fakes.get_mut(&2).expect("a copy").silent = true;
        script.request(write(1, 1));
        if !is_reached {
            script.call(|o: &mut Owner, now, out: &mut Vec<OwnerOutput>| o.link(now, HostId(2), false, out));
        }
        script.advance(milliseconds(stays_ms));
        assert!(script.proposals.is_empty(), "reached: {is_reached}: {:?}", script.proposals);
        script.advance(milliseconds(leaves_ms - stays_ms));
        let Some((_, SegmentCommand::Grant { set, reason, .. })) = script.proposals.first() else {
            panic!("reached: {is_reached}: {:?}", script.proposals);
        };
        assert_eq!((&set[..], *reason), (&[copy(1)][..], GrantReason::Drop));
    }
}
