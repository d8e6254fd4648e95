//! Tests of the page cache, and of pages that contradict each other when a disk is opened.

use crate::common::*;
use holdfast_store::StoreEvent;
use holdfast_store::format::page::Page;
use holdfast_store::testing::{Cut, Rig};
use holdfast_types::*;

/// The format nonce of [`rig`].
const NONCE: u64 = 2;

/// Returns a disk on which the first block of extent `n` has LSN `n + 1` and is described by page `n`.
fn with_extents(count: u32) -> Rig {
    let mut rig = rig();
    for n in 0..count {
        put(&mut rig, write(1, u64::from(n) + 1, n * EXTENT_BLOCKS, 1));
        rig.idle();
    }
    rig
}

fn page_offset(rig: &Rig, number: u64) -> u64 {
    let layout = holdfast_store::layout(rig.disk.size(), &small()).expect("it was formatted");
    layout.metadata.start + number * 2 * BLOCK_BYTES as u64
}

fn overwrite(rig: &mut Rig, number: u64, slot: u64, block: &[u8]) {
    let offset = page_offset(rig, number) + slot * BLOCK_BYTES as u64;
    let kind = DiskOrderKind::Write { offset, data: vec![block.to_vec().into()], durable: true };
    rig.disk.order(DiskOrder { token: DiskToken(0), kind });
    rig.disk.step();
}

/// Opens a disk on which `forge` has changed the older of two pages. `numbers` are their new places.
fn contested(numbers: [u64; 2], forge: fn(&mut Page, &Page)) -> Rig {
    let mut rig = with_extents(2);
    let blocks = [0, 1].map(|n| rig.disk.peek(page_offset(&rig, n) / BLOCK_BYTES as u64));
    let [mut older, newer] = blocks.map(|block| Page::decode(&block, NONCE).expect("a page"));
    forge(&mut older, &newer);
    for (number, page) in numbers.into_iter().zip([older, newer]) {
        (0..2).for_each(|slot| overwrite(&mut rig, number, slot, &page.encode(NONCE)));
    }
    rig.restart(Cut::LoseAll);
    rig
}

#[test]
fn the_newer_page_wins_an_extent_or_a_location_wherever_it_lies() {
    for numbers in [[0, 1], [1, 0]] {
        let mut same_extent = contested(numbers, |older, newer| older.extent = newer.extent);
        let same_location = contested(numbers, |older, newer| older.location = newer.location);
        // The round that erases the older page also rebuilds extent 0 from the log.
        assert_eq!(joined(same_extent.run(key(0), read(0, 1))), content(0, 1, 1));
        assert!(
            same_extent.disk.peek(page_offset(&same_extent, numbers[0]) / BLOCK_BYTES as u64)
                == [0; BLOCK_BYTES]
        );
        for (mut rig, extents) in [(same_extent, 2), (same_location, 1)] {
            assert_eq!(joined(rig.run(key(0), read(EXTENT_BLOCKS, 1))), content(EXTENT_BLOCKS, 1, 2));
            let usage = rig.store.usage();
            assert_eq!((usage.pages_used, usage.extents_total - usage.extents_free), (2, extents));
        }
    }
}

#[test]
fn a_read_takes_one_disk_read_once_the_cache_holds_its_page() {
    let mut rig = with_extents(20);
    rig.restart(Cut::LoseAll);
    rig.idle();
    for (pages, expected) in [(20, 2), (20, 1), (16, 2)] {
        rig.call(|store, now, _| store.resize_cache(now, pages * BLOCK_BYTES));
        for n in 0..20 {
            rig.order(key(0), read(n * EXTENT_BLOCKS, 1));
            assert_eq!(std::iter::from_fn(|| rig.step().then_some(())).count(), expected);
        }
    }
}

const DIGEST: StoreOrder = StoreOrder::Digest { extent: ExtentIndex(0) };

/// Damages the headers of some slots of a page. Without a repair, the next restart loses the page.
fn damage(rig: &mut Rig, number: u64, slots: &[u64]) {
    for slot in slots {
        rig.disk.flip_bit(page_offset(rig, number) + slot * BLOCK_BYTES as u64 + 50, 1);
    }
}

/// Checks that one page was repaired permanently, and that the first block has the content of record `lsn`.
fn assert_recovered(mut rig: Rig, lsn: u64) {
    rig.idle();
    rig.run(key(0), StoreOrder::Seal { epoch: Epoch(2) });
    rig.restart(Cut::LoseAll);
    rig.run(key(0), DIGEST);
    assert!(matches!(rig.events[..], [StoreEvent::PageRecovered { .. }]), "{:?}", rig.events);
    assert_eq!(joined(rig.run(key(0), read(0, 1))), content(0, 1, lsn));
}

#[test]
fn a_scrub_repairs_a_damaged_page_from_the_cache() {
    for slots in [&[0][..], &[1], &[0, 1]] {
        let mut rig = with_extents(1);
        put(&mut rig, write(1, 2, 0, 1));
        rig.idle();
        let before = rig.run(key(0), DIGEST);
        damage(&mut rig, 0, slots);
        assert_eq!(rig.run(key(0), DIGEST), before);
        assert_recovered(rig, 2);
    }
}

#[test]
fn a_scrub_repairs_a_slot_that_is_blank_or_holds_another_page() {
    for (slot, is_blank) in [(0, true), (1, true), (0, false), (1, false)] {
        let mut rig = with_extents(2);
        let other = rig.disk.peek(page_offset(&rig, 1) / BLOCK_BYTES as u64);
        overwrite(&mut rig, 0, slot, if is_blank { &[0; BLOCK_BYTES] } else { &other });
        rig.run(key(0), DIGEST);
        assert_recovered(rig, 1);
    }
}

#[test]
fn a_scrub_repairs_the_page_of_a_dirty_extent() {
    let mut rig = with_extents(1);
    damage(&mut rig, 0, &[0]);
    put(&mut rig, write(1, 2, 0, 1));
    rig.run(key(0), DIGEST);
    assert_recovered(rig, 2);
}

#[test]
fn a_scrub_rewrites_an_older_slot_that_may_be_torn_and_blames_no_disk() {
    let mut rig = with_extents(1);
    let twin = page_offset(&rig, 0) + BLOCK_BYTES as u64;
    rig.disk.flip_bit(twin + 3000, 1);
    rig.run(key(0), DIGEST);
    rig.idle();
    assert!(Page::decode(&rig.disk.peek(twin / BLOCK_BYTES as u64), NONCE).is_some());
    assert_eq!(rig.events, []);
}

#[test]
fn a_repair_never_replaces_a_newer_page() {
    for (slots, steps) in (0..8).flat_map(|steps| [(&[0, 1][..], steps), (&[1], steps)]) {
        let mut rig = with_extents(1);
        damage(&mut rig, 0, slots);
        rig.order(key(0), DIGEST);
        (0..steps).for_each(|_| _ = rig.step());
        put(&mut rig, write(1, 2, 0, 1));
        assert_recovered(rig, 2);
    }
}

#[test]
fn a_power_cut_during_a_repair_never_brings_back_old_data() {
    for (slot, steps) in [0, 1].into_iter().flat_map(|slot| (0..8).map(move |steps| (slot, steps))) {
        let mut rig = with_extents(1);
        put(&mut rig, write(1, 2, 0, 1));
        rig.idle();
        damage(&mut rig, 0, &[slot]);
        rig.order(key(0), DIGEST);
        (0..steps).for_each(|_| _ = rig.step());
        rig.restart(Cut::Torn);
        match rig.run(key(0), read(0, 1)) {
            StoreOutcome::Refused(StoreRefusal::Incomplete) => assert!(steps < 7, "the repair has ended"),
            outcome => assert_eq!(joined(outcome), content(0, 1, 2)),
        }
    }
}

#[test]
fn the_other_slot_replaces_an_uncached_page_only_if_it_has_the_same_version() {
    for (is_same, by_read) in [(true, true), (true, false), (false, true), (false, false)] {
        let mut rig = with_extents(1);
        if !is_same {
            put(&mut rig, write(1, 2, 0, 1));
            rig.idle();
        }
        rig.restart(Cut::LoseAll);
        damage(&mut rig, 0, &[1]);
        if by_read {
            rig.run(key(0), read(0, 1));
        } else {
            put(&mut rig, write(1, 3 - u64::from(is_same), 1, 1));
            rig.idle();
        }
        if is_same {
            assert_recovered(rig, 1);
        } else {
            assert_eq!(rig.run(key(0), read(0, 1)), StoreOutcome::Refused(StoreRefusal::Incomplete));
        }
    }
}

/// Takes a snapshot and overwrites the first block, whose old version is then described by page 1.
fn keep_version(rig: &mut Rig, snapshot: u32) {
    let lsn = 2 * u64::from(snapshot);
    put(rig, boundary(lsn, snapshot));
    rig.call(|store, _, _| store.keep_snapshots(key(0), &kept(snapshot, &[snapshot])));
    put(rig, write(1, lsn + 1, 0, 1));
    rig.idle();
}

/// Returns a disk whose page 1 held a version of a snapshot that is now deleted.
fn with_emptied_page() -> Rig {
    let mut rig = with_extents(1);
    keep_version(&mut rig, 1);
    rig.call(|store, _, _| store.keep_snapshots(key(0), &kept(1, &[])));
    rig.idle();
    let newer = rig.disk.peek(page_offset(&rig, 1) / BLOCK_BYTES as u64 + 1);
    assert_eq!(Page::decode(&newer, NONCE).expect("a page").present_count(), 0);
    rig
}

#[test]
fn a_scrub_repairs_a_cached_page_of_versions() {
    let mut rig = with_extents(1);
    keep_version(&mut rig, 1);
    let before = rig.run(key(0), DIGEST);
    damage(&mut rig, 1, &[0, 1]);
    assert_eq!(rig.run(key(0), DIGEST), before);
    rig.idle();
    rig.restart(Cut::LoseAll);
    assert_eq!(snapshot_content(rig.run(key(0), read_snapshot(1, 0, 1))), content(0, 1, 1));
    assert_recovered(rig, 3);
}

#[test]
fn a_scrub_repairs_an_emptied_page_of_versions_without_the_cache() {
    for slots in [&[0][..], &[1], &[0, 1]] {
        let mut rig = with_emptied_page();
        rig.restart(Cut::LoseAll);
        damage(&mut rig, 1, slots);
        rig.run(key(0), DIGEST);
        assert_recovered(rig, 3);
    }
}

/// Checks that the next start reports the page of this extent, and that the copy stays incomplete.
fn assert_lost(rig: &mut Rig, lost: ExtentIndex) {
    for _ in 0..2 {
        rig.restart(Cut::LoseAll);
        rig.idle();
        let is_reported = match &rig.events[..] {
            [StoreEvent::PageDamaged { extent, .. }] => *extent == lost,
            [StoreEvent::PagesMissing { extents, .. }] => extents.iter().cloned().flatten().eq([lost.0]),
            _ => false,
        };
        assert!(is_reported, "{:?}", rig.events);
        assert_eq!(rig.run(key(0), read(0, 1)), StoreOutcome::Refused(StoreRefusal::Incomplete));
    }
}

#[test]
fn a_start_notices_a_page_that_has_left_no_trace() {
    for (number, extent) in [(0, ExtentIndex(0)), (1, VERSION_EXTENT)] {
        for byte in [0, 0x5a] {
            let mut rig = with_extents(1);
            keep_version(&mut rig, 1);
            (0..2).for_each(|slot| overwrite(&mut rig, number, slot, &[byte; BLOCK_BYTES]));
            assert_lost(&mut rig, extent);
        }
    }
}

#[test]
fn replay_rebuilds_a_missing_page_that_no_state_lists_yet() {
    let mut rig = with_extents(1);
    (0..2).for_each(|slot| overwrite(&mut rig, 0, slot, &[0; BLOCK_BYTES]));
    rig.restart(Cut::LoseAll);
    assert_eq!(joined(rig.run(key(0), read(0, 1))), content(0, 1, 1));
}

#[test]
fn a_zeroed_slot_of_a_reused_page_is_not_taken_for_an_erasure() {
    let mut rig = with_emptied_page();
    keep_version(&mut rig, 2);
    overwrite(&mut rig, 1, 0, &[0; BLOCK_BYTES]);
    assert_lost(&mut rig, VERSION_EXTENT);
}

#[test]
fn a_misdirected_page_costs_only_the_page_that_it_hit() {
    let mut rig = with_extents(1);
    keep_version(&mut rig, 1);
    rig.run(key(0), StoreOrder::Seal { epoch: Epoch(2) });
    let newest = rig.disk.peek(page_offset(&rig, 0) / BLOCK_BYTES as u64 + 1);
    overwrite(&mut rig, 1, 0, &newest);
    assert_lost(&mut rig, VERSION_EXTENT);
}

#[test]
fn a_page_of_versions_is_listed_after_a_power_cut_at_any_step() {
    for steps in 0..16 {
        let mut rig = with_extents(1);
        put(&mut rig, boundary(2, 1));
        put(&mut rig, write(1, 3, 0, 1));
        rig.call(|store, now, out| store.checkpoint(now, out));
        (0..steps).for_each(|_| _ = rig.step());
        rig.restart(Cut::LoseAll);
        rig.order(key(0), StoreOrder::Commit { lsn: Lsn(3) });
        rig.idle();
        (0..2).for_each(|slot| overwrite(&mut rig, 1, slot, &[0; BLOCK_BYTES]));
        assert_lost(&mut rig, VERSION_EXTENT);
    }
}

#[test]
fn a_page_that_a_start_has_read_survives_a_power_cut() {
    for steps in 0..8 {
        let mut rig = with_extents(1);
        put(&mut rig, write(1, 2, 0, 1));
        rig.call(|store, now, out| store.checkpoint(now, out));
        (0..steps).for_each(|_| _ = rig.step());
        while rig.disk.step().is_some() {}
        rig.reopen();
        let newer = page_offset(&rig, 0) / BLOCK_BYTES as u64 + 1;
        let seen = rig.disk.peek(newer);
        rig.disk.power_cut(Cut::LoseAll);
        assert!(rig.disk.peek(newer) == seen, "after {steps} steps");
    }
}

#[test]
fn the_queued_end_of_a_resync_does_not_undo_a_later_loss() {
    let mut rig = with_extents(1);
    rig.run(key(0), StoreOrder::Reset { base: LogPosition::new(Epoch(1), Lsn(1)), sealed: Epoch(1) });
    rig.restart(Cut::LoseAll);
    damage(&mut rig, 0, &[0, 1]);
    rig.order(key(0), StoreOrder::Seal { epoch: Epoch(2) });
    rig.call(|store, now, out| store.pump(now, out));
    let sealed = rig.disk.step().expect("the batch is written");
    rig.order(key(0), StoreOrder::Complete { dedup: DedupState::default() });
    rig.run(key(0), DIGEST);
    rig.call(|store, now, out| store.disk_done(now, sealed, out));
    rig.idle();
    assert_lost(&mut rig, ExtentIndex(0));
}

/// Flips a bit in the body of a page's newer slot.
fn damage_newer_body(rig: &mut Rig, number: u64) {
    let slots = [0, 1].map(|slot| page_offset(rig, number) + slot * BLOCK_BYTES as u64);
    let sequence =
        |at: &u64| Page::decode(&rig.disk.peek(at / BLOCK_BYTES as u64), NONCE).map(|p| p.sequence);
    let newer = slots.into_iter().max_by_key(sequence).expect("two slots");
    rig.disk.flip_bit(newer + 3000, 1);
}

#[test]
fn damage_to_a_page_that_a_start_has_read_is_not_taken_for_a_torn_write() {
    let mut rig = with_extents(1);
    put(&mut rig, write(1, 2, 1, 1));
    rig.idle();
    rig.restart(Cut::LoseAll);
    rig.idle();
    damage_newer_body(&mut rig, 0);
    assert_lost(&mut rig, ExtentIndex(0));
}

/// Cuts the power at each step of a round that adds a version to page 1, and then damages that page. The store must either
/// still serve the version, or report the loss.
#[test]
fn damage_to_a_page_of_versions_never_costs_a_version_silently() {
    let mut losses = 0;
    for steps in 0..24 {
        // Snapshot 1 holds blocks 0 and 1. Overwriting block 0 creates the first version, and with it page 1.
        let mut rig = with_extents(1);
        put(&mut rig, write(1, 2, 1, 1));
        put(&mut rig, boundary(3, 1));
        rig.call(|store, _, _| store.keep_snapshots(key(0), &kept(1, &[1])));
        put(&mut rig, write(1, 4, 0, 1));
        rig.idle();

        // Overwrite block 1 too. Skip the run if the cut comes before the page's second slot is written.
        let before = rig.disk.peek(page_offset(&rig, 1) / BLOCK_BYTES as u64 + 1);
        put(&mut rig, write(1, 5, 1, 1));
        rig.call(|store, now, out| store.checkpoint(now, out));
        (0..steps).for_each(|_| _ = rig.step());
        rig.disk.power_cut(Cut::LoseAll);
        if rig.disk.peek(page_offset(&rig, 1) / BLOCK_BYTES as u64 + 1) == before {
            continue;
        }

        damage_newer_body(&mut rig, 1);
        rig.restart(Cut::LoseAll);
        rig.call(|store, _, _| store.keep_snapshots(key(0), &kept(1, &[1])));
        rig.order(key(0), StoreOrder::Commit { lsn: Lsn(5) });
        rig.idle();

        if rig.events.is_empty() {
            let read = rig.run(key(0), read_snapshot(1, 1, 1));
            assert!(snapshot_content(read) == content(1, 1, 2), "after {steps} steps");
        } else {
            losses += 1;
            assert_lost(&mut rig, VERSION_EXTENT);
        }
    }

    assert!(losses > 0, "no round got far enough");
}

/// Returns a disk that is about to keep versions of the blocks 1 and 2 in two rounds, while its journal has no room for
/// the copy's state. If `has_page` is set, the page for these versions exists already.
fn with_full_journal(has_page: bool) -> Rig {
    let mut rig = rig();
    rig.unchecked();
    put(&mut rig, write(1, 1, 0, 3));

    // Many fences make the state larger than the room that small requests leave.
    let gateway = GatewayId { host: HostId(1), incarnation: ProcessIncarnation(1) };
    let fence = |lsn| record(1, lsn, RecordBody::Fence { gateway, session: Some(SessionId(lsn)) });
    (2..1000).for_each(|lsn| put(&mut rig, fence(lsn)));
    put(&mut rig, boundary(1000, 1));
    put(&mut rig, write(1, 1001, if has_page { 0 } else { 3 }, 1));
    rig.idle();

    // Seals of another copy fill the journal. `seal` returns false if its request has to wait for room.
    let mut epochs = (2..).map(Epoch);
    rig.call(|store, _, out| store.create_replica(key(1), out));
    let mut seal = |rig: &mut Rig| {
        let number = rig.order(key(1), StoreOrder::Seal { epoch: epochs.next().expect("they do not end") });
        run_until_blocked(rig);
        rig.outcomes.remove(&number).is_some()
    };

    // The fences enter the state when the log is trimmed.
    while rig.store.replica_state(key(0)).expect("the copy exists").trim.lsn < Lsn(1001) {
        seal(&mut rig);
    }

    // Commit the two overwrites while all writes outside the journal hang, and fill the journal until a seal waits.
    rig.run(key(0), append(vec![write(1, 1002, 1, 1), boundary(1003, 2), write(1, 1004, 2, 1)]));
    rig.disk.faults.held = page_offset(&rig, 0)..u64::MAX;
    rig.order(key(0), StoreOrder::Commit { lsn: Lsn(1004) });
    while seal(&mut rig) {}

    // From here on, no state can reach the disk.
    rig.disk.faults.held = 0..holdfast_store::layout(rig.disk.size(), &small()).expect("it fits").journal.end;
    rig
}

/// The journal is too full to record a new page of versions. The power is cut after each step of writeback. An intact disk
/// must then open without complaint, but a disk that has dropped the page's writes must report the loss.
#[test]
fn a_page_of_versions_that_a_full_journal_could_not_list_is_missed_only_if_it_is_lost() {
    let slots = |rig: &Rig, page| {
        [0, 1].map(|slot| rig.disk.peek(page_offset(rig, page) / BLOCK_BYTES as u64 + slot))
    };

    for has_page in [false, true] {
        let mut full = with_full_journal(has_page);

        // Page 0 describes the live blocks, and page 1 the versions. Remember their slots from before writeback.
        let [live, versions] = [0, 1].map(|page| slots(&full, page));
        let mut losses = 0;
        while full.step() {
            let after_cut = || {
                let mut rig = rig();
                rig.disk = full.disk.clone();
                rig.disk.faults.held = 0..0;
                rig.disk.power_cut(Cut::LoseAll);
                rig
            };

            let mut intact = after_cut();
            let mut harmed = after_cut();
            intact.reopen();
            intact.idle();
            assert_eq!(intact.events, []);
            assert!(snapshot_content(intact.run(key(0), read_snapshot(1, 0, 3))) == content(0, 3, 1));

            // Once the live page has been written, it proves that the versions existed. Put the old page 1 back.
            if slots(&harmed, 0) != live {
                (0..).zip(&versions).for_each(|(slot, block)| overwrite(&mut harmed, 1, slot, block));
                assert_lost(&mut harmed, VERSION_EXTENT);
                losses += 1;
            }
        }

        assert!(losses > 1, "writeback goes on without the journal");
    }
}
