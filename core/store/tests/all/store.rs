//! Tests for the store's guarantees, one guarantee per test.

use crate::common::*;
use holdfast_store::format::superblock::SUPERBLOCK_OFFSETS;
use holdfast_store::layout::GROWTH_MIN_BYTES;
use holdfast_store::testing::{Cut, RIG_DISK, Rig};
use holdfast_store::{
    DiskActivity, DiskExpected, OpenError, SILENT_AFTER, Store, StoreConfig, StoreEvent, StoreOutput, Usage,
};
use holdfast_types::*;

#[test]
fn committed_data_is_readable_before_and_after_writeback() {
    let mut rig = rig();
    put(&mut rig, write(1, 1, 250, 20));
    assert_eq!(
        joined(rig.run(key(0), read(248, 24))),
        [vec![0; 8192], content(250, 20, 1).to_vec(), vec![0; 8192]].concat()
    );
    rig.idle();
    assert_eq!(rig.store.usage().dirty_bytes, 0);
    assert_eq!(joined(rig.run(key(0), read(250, 20))), content(250, 20, 1));
    assert_eq!(rig.store.usage().extents_total - rig.store.usage().extents_free, 2);
}

#[test]
fn an_uncommitted_record_is_not_read_and_survives() {
    let mut rig = rig();
    assert!(matches!(rig.run(key(0), append(vec![write(1, 1, 0, 1)])), StoreOutcome::Appended { .. }));
    assert_eq!(joined(rig.run(key(0), read(0, 1))), [0; BLOCK_BYTES]);
    rig.restart(Cut::LoseAll);
    let state = rig.store.replica_state(key(0)).expect("the copy is there");
    assert_eq!((state.last, state.applied), (LogPosition::new(Epoch(1), Lsn(1)), Lsn(0)));
    assert_eq!(joined(rig.run(key(0), read(0, 1))), [0; BLOCK_BYTES]);
    rig.order(key(0), StoreOrder::Commit { lsn: Lsn(1) });
    assert_eq!(joined(rig.run(key(0), read(0, 1))), content(0, 1, 1));
}

#[test]
fn a_promise_survives_a_power_cut() {
    let mut rig = rig();
    assert_eq!(rig.run(key(0), StoreOrder::Seal { epoch: Epoch(9) }), StoreOutcome::Sealed);
    rig.restart(Cut::LoseAll);
    assert_eq!(rig.store.replica_state(key(0)).map(|s| s.sealed), Some(Epoch(9)));
}

#[test]
fn a_lone_block_costs_two_blocks_in_the_journal_and_one_flush() {
    let mut rig = rig();
    put(&mut rig, write(1, 1, 0, 1));
    rig.idle();
    let bytes = rig.disk.bytes_written;
    let flushes = rig.disk.flushes;
    assert!(matches!(rig.run(key(0), append(vec![write(1, 2, 0, 1)])), StoreOutcome::Appended { .. }));
    assert_eq!((rig.disk.bytes_written - bytes, rig.disk.flushes - flushes), (8192, 1));
    rig.order(key(0), StoreOrder::Commit { lsn: Lsn(2) });
    rig.idle();
    // Writeback adds three blocks (commit position, data, page) and two flushes. The commit position's
    // durable write counts as a third flush. The idle journal then writes four empty batches for its echoes.
    assert_eq!((rig.disk.bytes_written - bytes, rig.disk.flushes - flushes), (8192 + (3 + 4) * 4096, 4 + 4));
}

#[test]
fn queued_appends_share_a_flush() {
    let mut rig = rig();
    rig.run(key(0), StoreOrder::Seal { epoch: Epoch(1) });
    let flushes = rig.disk.flushes;
    let orders: Vec<u64> = (1..=20).map(|lsn| rig.order(key(0), append(vec![write(1, lsn, 0, 1)]))).collect();
    rig.settle();
    assert!(orders.iter().all(|o| matches!(rig.outcomes[o], StoreOutcome::Appended { .. })));
    assert_eq!(rig.disk.flushes - flushes, 1);
}

#[test]
fn a_truncated_record_does_not_return() {
    let mut rig = rig();
    rig.run(key(0), append(vec![write(1, 1, 0, 1), write(1, 2, 1, 1), write(1, 3, 2, 1)]));
    let order =
        StoreOrder::Append { cut_after: Some(Lsn(1)), records: vec![write(2, 2, 5, 1)], sealed: Epoch(2) };
    assert_eq!(rig.run(key(0), order), StoreOutcome::Appended { last: LogPosition::new(Epoch(2), Lsn(2)) });
    rig.restart(Cut::LoseAll);
    let state = rig.store.replica_state(key(0)).expect("the copy is there");
    assert_eq!(state.epochs, [(Lsn(1), Epoch(1)), (Lsn(2), Epoch(2))]);
    assert_eq!(state.last.lsn, Lsn(2));
    let log = rig.run(key(0), StoreOrder::ReadLog { after: Lsn(0), max_bytes: 1 << 20 });
    assert_eq!(log, StoreOutcome::Log { records: vec![write(1, 1, 0, 1), write(2, 2, 5, 1)] });
}

#[test]
fn a_discarded_extent_gives_its_space_back_and_leaves_a_tombstone() {
    let mut rig = rig();
    put(&mut rig, write(1, 1, 0, 256));
    rig.idle();
    let free = rig.store.usage().extents_free;
    put(&mut rig, zero(1, 2, 0, 256));
    assert_eq!(joined(rig.run(key(0), read(0, 2))), vec![0; 8192]);
    rig.idle();
    assert_eq!(rig.store.usage().extents_free, free + 1);
    rig.restart(Cut::LoseAll);
    rig.idle();
    assert_eq!(rig.store.usage().extents_free, free + 1);
    assert_eq!(joined(rig.run(key(0), read(0, 2))), vec![0; 8192]);
    let changed = rig.run(key(0), StoreOrder::Changed { since: Lsn(1) });
    assert_eq!(changed, StoreOutcome::Changed { extents: vec![ExtentIndex(0)], maybe_discarded: Vec::new() });
}

#[test]
fn presence_is_reported_in_runs() {
    let mut rig = rig();
    put(&mut rig, write(1, 1, 10, 5));
    rig.idle();
    put(&mut rig, zero(1, 2, 12, 1));
    let range = BlockRange::new(BlockIndex(8), 1000);
    let runs = vec![(2, false), (2, true), (1, false), (2, true), (993, false)];
    assert_eq!(rig.run(key(0), StoreOrder::Status { range }), StoreOutcome::Status { runs });
}

#[test]
fn a_write_with_a_wrong_checksum_never_reaches_the_journal() {
    let mut rig = rig();
    let mut bad = write(1, 1, 4, 2);
    if let RecordBody::Write(w) = &mut bad.body {
        w.checksums = vec![w.checksums[0], 1].into();
    }
    let outcome = rig.run(key(0), append(vec![bad]));
    assert_eq!(outcome, StoreOutcome::Refused(StoreRefusal::Later));
    assert_eq!(rig.events, [StoreEvent::DamagedRecord { segment: key(0), lsn: Lsn(1) }]);
    assert_eq!(rig.store.replica_state(key(0)).map(|s| s.last), Some(LogPosition::ZERO));
}

#[test]
fn a_failed_flush_fails_the_whole_disk_until_it_is_opened_again() {
    let mut rig = rig();
    rig.call(|s, _, out| s.create_replica(key(1), out));
    rig.run(key(1), StoreOrder::Seal { epoch: Epoch(1) });
    rig.disk.faults.flushes = true;
    let refused = StoreOutcome::Refused(StoreRefusal::Failed);
    assert_eq!(rig.run(key(0), append(vec![write(1, 1, 0, 1)])), refused);
    rig.disk.faults.flushes = false;
    assert_eq!(rig.run(key(1), StoreOrder::Seal { epoch: Epoch(2) }), refused);
    assert_eq!(rig.run(key(1), read(0, 1)), refused);
    let activity = DiskActivity::Journal;
    assert_eq!(rig.events, [StoreEvent::DiskFailed { activity, fault: Some(DiskFault::Io(5)) }]);
    assert!(!rig.store.is_open() && rig.store.is_closed());
}

#[test]
fn a_segment_without_a_copy_is_unknown() {
    let mut rig = rig();
    let unknown = StoreOutcome::Refused(StoreRefusal::Unknown);
    assert_eq!(rig.run(key(5), append(vec![write(1, 1, 0, 1)])), unknown);
    assert_eq!(rig.run(key(5), read(0, 1)), unknown);
}

#[test]
fn a_full_disk_refuses_data_takes_discards_and_continues() {
    let mut rig = rig();
    let total = rig.store.usage().extents_total as u32;
    let mut lsn = 0;
    for extent in 0..total {
        lsn += 1;
        put(&mut rig, write(1, lsn, extent * EXTENT_BLOCKS, 1));
    }
    let full = StoreOutcome::Refused(StoreRefusal::Full);
    assert_eq!(rig.run(key(0), append(vec![write(1, lsn + 1, total * EXTENT_BLOCKS, 1)])), full);
    // An allocated extent still accepts writes.
    put(&mut rig, write(1, lsn + 1, 7, 1));
    put(&mut rig, zero(1, lsn + 2, 0, EXTENT_BLOCKS));
    rig.idle();
    put(&mut rig, write(1, lsn + 3, total * EXTENT_BLOCKS, 1));
    rig.idle();
    rig.restart(Cut::LoseAll);
    assert_eq!(
        joined(rig.run(key(0), read(total * EXTENT_BLOCKS, 1))),
        content(total * EXTENT_BLOCKS, 1, lsn + 3)
    );
}

#[test]
fn appends_queued_behind_a_refused_one_are_refused_too() {
    let mut rig = rig();
    rig.run(key(0), append(vec![write(1, 1, 0, 1), write(1, 2, 0, 1)]));
    let mut bad = write(2, 2, 0, 1);
    if let RecordBody::Write(w) = &mut bad.body {
        w.checksums = vec![1].into();
    }
    let cut = StoreOrder::Append { cut_after: Some(Lsn(1)), records: vec![bad], sealed: Epoch(2) };
    let refused = StoreOutcome::Refused(StoreRefusal::Later);
    let orders = [cut, append(vec![write(2, 3, 0, 1)]), append(vec![write(2, 4, 0, 1)])];
    for order in orders {
        // All three appends must be refused, although only the first is damaged. If accepted, the second
        // would follow record 2 of epoch 1, which the first was meant to truncate.
        let number = rig.order(key(0), order);
        assert_eq!(rig.outcomes.get(&number), Some(&refused));
    }
    assert_eq!(rig.store.replica_state(key(0)).map(|s| s.last), Some(LogPosition::new(Epoch(1), Lsn(2))));
    rig.settle();
    assert_eq!(rig.run(key(0), append(vec![write(2, 5, 0, 1)])), refused, "it leaves a gap");
    assert!(matches!(rig.run(key(0), append(vec![write(2, 3, 0, 1)])), StoreOutcome::Appended { .. }));
}

#[test]
fn a_dropped_copy_is_gone_for_good_and_its_space_is_free() {
    let mut rig = rig();
    let before = rig.store.usage();
    put(&mut rig, write(1, 1, 0, 256));
    rig.idle();
    rig.call(|s, now, out| s.drop_replica(now, key(0), out));
    rig.settle();
    let usage = |u: Usage| (u.extents_free, u.pages_used);
    assert_eq!(usage(rig.store.usage()), usage(before));
    rig.restart(Cut::LoseAll);
    assert_eq!(rig.store.segments(), []);
    assert_eq!(usage(rig.store.usage()), usage(before));
    // A recreated copy is empty, even after a restart reads the pages that the dropped copy left on the disk.
    rig.call(|s, _, out| s.create_replica(key(0), out));
    put(&mut rig, write(1, 1, 512, 1));
    rig.idle();
    rig.restart(Cut::LoseAll);
    assert_eq!(joined(rig.run(key(0), read(0, 1))), [0; BLOCK_BYTES]);
    assert_eq!(joined(rig.run(key(0), read(512, 1))), content(512, 1, 1));
}

#[test]
fn a_log_reset_reports_the_last_written_back_lsn() {
    let mut rig = rig();
    put(&mut rig, write(1, 1, 0, 1));
    rig.idle();
    put(&mut rig, write(1, 2, 1, 1));
    rig.order(key(0), StoreOrder::Commit { lsn: Lsn(2) });
    let base = LogPosition::new(Epoch(1), Lsn(10));
    // The reset must report LSN 1. Record 2 is committed but exists only in the log, which the reset
    // discards.
    let reset = StoreOutcome::Reset { since: Lsn(1) };
    assert_eq!(rig.run(key(0), StoreOrder::Reset { base, sealed: Epoch(2) }), reset);
    assert_eq!(rig.store.replica_state(key(0)).and_then(|s| s.incomplete_since), Some(Lsn(1)));
}

#[test]
fn a_learner_merges_images_and_records_in_any_order() {
    let mut rig = rig();

    // The copy has written back record 1. A reset makes it a learner whose log continues after LSN 10.
    put(&mut rig, write(1, 1, 0, 2));
    rig.idle();

    let base = LogPosition::new(Epoch(1), Lsn(10));
    let reset = StoreOutcome::Reset { since: Lsn(1) };
    assert_eq!(rig.run(key(0), StoreOrder::Reset { base, sealed: Epoch(2) }), reset);
    put(&mut rig, write(2, 11, 0, 1));

    let image = |block, lsn| {
        let data = content(block, 1, lsn);
        let checksum = holdfast_checksum::block_checksum(&data);
        ImageBlock { block: BlockIndex(block), lsn: Lsn(lsn), checksum, data: Some(data) }
    };
    let gone = ImageBlock { block: BlockIndex(2), lsn: Lsn(6), checksum: 0, data: None };

    // The highest LSN must win for each block. Block 0 of the image loses to record 11, block 1 replaces the
    // stored block, and block 3 arrives before its record 12.
    let blocks = vec![image(0, 9), image(1, 5), gone, image(3, 12)];
    assert_eq!(rig.run(key(0), StoreOrder::InstallImage { blocks }), StoreOutcome::Installed);

    rig.restart(Cut::LoseAll);
    let state = rig.store.replica_state(key(0)).expect("the copy is there");
    assert_eq!((state.incomplete_since, state.last.lsn), (Some(Lsn(1)), Lsn(11)));

    // Record 12 arrives, and the resync ends.
    rig.order(key(0), StoreOrder::Commit { lsn: Lsn(11) });
    put(&mut rig, write(2, 12, 3, 1));
    rig.run(key(0), StoreOrder::Complete { dedup: DedupState::default() });
    rig.restart(Cut::LoseAll);

    assert_eq!(rig.store.replica_state(key(0)).map(|s| s.incomplete_since), Some(None));
    rig.order(key(0), StoreOrder::Commit { lsn: Lsn(12) });

    // Block 2 was discarded, so it reads as zeros.
    let expect = [content(0, 1, 11), content(1, 1, 5), content(2, 1, 0), content(3, 1, 12)];
    let got = joined(rig.run(key(0), read(0, 4)));
    assert_eq!(got[..8192], expect[..2].concat());
    assert_eq!(got[8192..12288], [0; BLOCK_BYTES]);
    assert_eq!(got[12288..], expect[3]);

    // An image of the changes after LSN 5 omits block 1. `lsns` lists (block, LSN, has data).
    let StoreOutcome::Image { blocks, .. } =
        rig.run(key(0), StoreOrder::ReadImage { extent: ExtentIndex(0), since: Lsn(5) })
    else {
        panic!("no image")
    };
    let lsns: Vec<(u32, u64, bool)> = blocks.iter().map(|b| (b.block.0, b.lsn.0, b.data.is_some())).collect();
    // Absent blocks count as discarded when the resync ended.
    assert_eq!(lsns[..4], [(0, 11, true), (2, 12, false), (3, 12, true), (4, 12, false)]);
}

#[test]
fn the_ring_wraps_around_many_times() {
    let mut rig = rig();
    for lsn in 1..=120 {
        put(&mut rig, write(1, lsn, (lsn as u32 * 37) % 1000, 64));
    }
    assert!(rig.disk.bytes_written > 20 * MIB);
    rig.restart(Cut::LoseAll);
    assert_eq!(rig.store.replica_state(key(0)).map(|s| s.last.lsn), Some(Lsn(120)));
    rig.order(key(0), StoreOrder::Commit { lsn: Lsn(120) });
    assert_eq!(joined(rig.run(key(0), read(120 * 37 % 1000, 64))), content(120 * 37 % 1000, 64, 120));
}

#[test]
fn uncommitted_records_do_not_pin_the_ring() {
    let mut rig = rig();
    rig.call(|s, _, out| s.create_replica(key(1), out));
    // Leave the records of segment 1 uncommitted, as if it had lost its owner. They must survive while the
    // writes of segment 0 wrap the ring.
    assert!(matches!(
        rig.run(key(1), append((1..=20).map(|l| write(1, l, 0, 16)).collect())),
        StoreOutcome::Appended { .. }
    ));
    for lsn in 1..=240 {
        put(&mut rig, write(1, lsn, 0, 64));
        if lsn == 50 {
            rig.restart(Cut::LoseAll);
            rig.order(key(0), StoreOrder::Commit { lsn: Lsn(50) });
        }
    }
    rig.restart(Cut::Torn);
    let log = rig.run(key(1), StoreOrder::ReadLog { after: Lsn(0), max_bytes: 16 << 20 });
    assert_eq!(log, StoreOutcome::Log { records: (1..=20).map(|l| write(1, l, 0, 16)).collect() });
}

#[test]
fn uncommitted_data_beyond_the_ring_is_refused_for_now() {
    let mut rig = rig();
    let mut lsn = 0;
    let refused = (0..64).any(|_| {
        lsn += 1;
        rig.run(key(0), append(vec![write(1, lsn, 0, 64)])) == StoreOutcome::Refused(StoreRefusal::Later)
    });
    assert!(refused && lsn > 4);
    rig.order(key(0), StoreOrder::Commit { lsn: Lsn(lsn - 1) });
    put(&mut rig, write(1, lsn, 0, 64));
}

/// The rig's disk belongs to cluster 7 and host 1. Opening it with another expectation must fail with an error that names
/// the difference.
#[test]
fn a_disk_that_is_not_ours_is_refused_by_name() {
    let mut rig = rig();
    let open_disk = |rig: &mut holdfast_store::testing::Rig, cluster: u128, host: u16, disk: DiskId| {
        let mut out = Vec::new();
        let config = rig.config;
        rig.store = Store::open(
            rig.now,
            rig.disk.size(),
            DiskExpected { cluster: ClusterId(cluster), host: HostId(host), disk, has_failed: false },
            5,
            config,
            &mut out,
        );
        rig.call(|_, _, o| o.append(&mut out));
        rig.settle();
        rig.opened.take().expect("it came to an end")
    };
    let open = |rig: &mut holdfast_store::testing::Rig, cluster: u128, host: u16| {
        open_disk(rig, cluster, host, RIG_DISK)
    };

    let other = OpenError::OtherDisk { expected: DiskId(99), found: RIG_DISK };
    assert_eq!(open_disk(&mut rig, 7, 1, DiskId(99)), Err(other), "devices changed their names");
    let other = OpenError::OtherCluster { expected: ClusterId(8), found: ClusterId(7) };
    assert_eq!(open(&mut rig, 8, 1), Err(other));
    assert_eq!(open(&mut rig, 7, 2), Err(OpenError::OtherHost { expected: HostId(2), found: HostId(1) }));

    // Damage the first superblock.
    rig.disk.flip_bit(300, 1);
    assert!(open(&mut rig, 7, 1).is_ok(), "one superblock is enough");

    // Undo that, and damage both superblocks, which are blocks 0 and 8.
    rig.disk.flip_bit(300, 1);
    rig.disk.flip_bit(100, 1);
    rig.disk.flip_bit(8 * 4096 + 100, 1);
    assert_eq!(open(&mut rig, 7, 1), Err(OpenError::NotHoldfast { damaged: true }));

    // A blank disk is refused too, but not as damaged.
    rig.disk = holdfast_store::testing::SimDisk::new(48 * MIB, 1);
    assert_eq!(open(&mut rig, 7, 1), Err(OpenError::NotHoldfast { damaged: false }));
}

#[test]
fn a_full_disk_takes_new_data_once_its_device_has_grown() {
    let mut rig = rig();
    let mut lsn = 0;
    let mut extent = 0;
    let before = rig.disk.size();

    // Fill the disk until it refuses a write: at its first size, and after each of two growths.
    for round in 0..3u64 {
        let size = before + round * GROWTH_MIN_BYTES;
        if round > 0 {
            rig.disk.resize(size);
            rig.restart(Cut::LoseAll);
            let report = rig.opened.clone().expect("it was opened").expect("it is ours");
            assert_eq!(report.grown_from, Some(size - GROWTH_MIN_BYTES));
        }

        while extent < rig.store.usage().extents_total as u32 {
            lsn += 1;
            put(&mut rig, write(1, lsn, extent * EXTENT_BLOCKS, 3));
            extent += 1;
        }

        let full = StoreOutcome::Refused(StoreRefusal::Full);
        assert_eq!(rig.run(key(0), append(vec![write(1, lsn + 1, extent * EXTENT_BLOCKS, 1)])), full);
        rig.idle();
    }
    assert!(u64::from(extent) > 2 * GROWTH_MIN_BYTES / EXTENT_BYTES as u64);

    // Either superblock alone must be enough to find the data in every region.
    for offset in SUPERBLOCK_OFFSETS {
        let mut disk = rig.disk.clone();
        disk.flip_bit(offset + 40, 1);
        core::mem::swap(&mut rig.disk, &mut disk);
        rig.reopen();

        for written in 0..extent {
            let block = written * EXTENT_BLOCKS;
            assert_eq!(
                joined(rig.run(key(0), read(block, 3))),
                content(block, 3, u64::from(written) + 1),
                "extent {written}"
            );
        }
        rig.disk = disk;
    }
}

#[test]
fn a_shorter_device_is_refused_with_the_numbers() {
    let mut rig = rig();
    rig.disk.resize(16 * MIB);
    rig.reopen();
    assert_eq!(rig.opened, Some(Err(OpenError::Truncated { expected: 48 * MIB, found: 16 * MIB })));
}

#[test]
fn dedup_state_survives_the_trim_of_its_records() {
    let mut rig = rig();
    let gateway = GatewayId { host: HostId(1), incarnation: ProcessIncarnation(4) };
    for lsn in 1..=60 {
        let mut r = write(1, lsn, 0, 32);
        r.request =
            Some(RequestTag { gateway, session: SessionId(1), seq: lsn, low: lsn.saturating_sub(40) });
        put(&mut rig, r);
    }
    let body = RecordBody::Fence { gateway, session: Some(SessionId(3)) };
    put(&mut rig, record(1, 61, body));
    for lsn in 62..=90 {
        put(&mut rig, write(1, lsn, 0, 32));
    }
    rig.idle();
    rig.restart(Cut::LoseAll);
    let state = rig.store.replica_state(key(0)).expect("the copy is there");
    assert!(state.trim.lsn > Lsn(20), "trimmed up to {:?}", state.trim);
    let of = &state.dedup.gateways[&gateway];
    let known: Vec<u64> = of.done.keys().copied().chain(state.tags.iter().map(|t| t.1.seq)).collect();
    assert!((20..=60).all(|s| known.contains(&s)));
    assert!(state.fences.len() + of.fenced_sessions.len() == 1);
}

#[test]
fn only_the_last_incarnation_of_a_gateway_is_remembered() {
    let mut rig = rig();
    for lsn in 1..=90 {
        let gateway = GatewayId { host: HostId(1), incarnation: ProcessIncarnation(lsn) };
        let mut r = write(1, lsn, 0, 32);
        r.request = Some(RequestTag { gateway, session: SessionId(1), seq: 1, low: 1 });
        put(&mut rig, r);
    }
    rig.idle();
    rig.restart(Cut::LoseAll);
    let state = rig.store.replica_state(key(0)).expect("the copy is there");
    assert!(state.trim.lsn > Lsn(20), "trimmed up to {:?}", state.trim);
    let runs: Vec<u64> = state.dedup.gateways.keys().map(|g| g.incarnation.0).collect();
    assert_eq!(runs, [state.trim.lsn.0]);
}

#[test]
fn nothing_is_left_to_do_after_a_clean_stop() {
    let mut rig = rig();
    for lsn in 1..=10 {
        put(&mut rig, write(1, lsn, lsn as u32 * 300, 2));
    }
    rig.close();
    assert_eq!((rig.store.usage().dirty_bytes, rig.store.next_timer()), (0, None));
}

#[test]
fn a_clean_stop_ends_although_its_owner_keeps_writing() {
    let mut rig = rig();
    for lsn in 1..=10 {
        put(&mut rig, write(1, lsn, lsn as u32 * 300, 2));
    }
    rig.call(|s, now, out| s.close(now, out));
    assert!(!rig.store.is_closed());
    let mut lsn = 10;
    while !rig.store.is_closed() {
        // Append and commit a record between every two disk completions.
        lsn += 1;
        rig.order(key(0), append(vec![write(1, lsn, lsn as u32 % 8 * 300, 1)]));
        rig.order(key(0), StoreOrder::Commit { lsn: Lsn(lsn - 1) });
        rig.step();
        assert!(lsn < 200, "the stop goes on for ever");
    }
    let usage = rig.store.usage();
    assert!(usage.extents_total - usage.extents_free >= 10, "each of ten records has its extent");
    assert!(usage.dirty_bytes > 0, "the owner went on");
}

#[test]
fn writeback_limits_its_requests_in_flight() {
    let mut rig = rig();
    for lsn in 1..=60 {
        put(&mut rig, write(1, lsn, lsn as u32 * 2, 1));
    }
    begin_writeback(&mut rig);
    let mut most = 0;
    let mut steps = 0;
    while rig.step() {
        most = most.max(rig.disk.waiting());
        steps += 1;
    }
    assert!(steps > 60, "{steps} steps write sixty blocks back");
    assert!((8..=17).contains(&most), "{most} orders were with the disk at once");
}

#[test]
fn while_clients_write_a_round_writes_little_more_than_they_do() {
    let mut rig = rig();
    (1..=60).for_each(|lsn| put(&mut rig, write(1, lsn, lsn as u32 * 2, 1)));
    // Append a client write just as the writeback round starts. The round must then be throttled, so most
    // data stays dirty.
    begin_writeback(&mut rig);
    rig.order(key(0), append(vec![write(1, 61, 500, 1)]));
    rig.settle();
    let dirty = rig.store.usage().dirty_bytes;
    assert!(dirty > 40 * 4096, "{dirty} bytes wait after one more write");
    rig.idle();
    rig.order(key(0), StoreOrder::Commit { lsn: Lsn(61) });
    rig.idle();
    assert_eq!(rig.store.usage().dirty_bytes, 0, "nobody writes any more");
}

#[test]
fn a_digest_does_not_claim_a_later_state_because_one_block_was_looked_at_again() {
    let mut rig = rig();
    put(&mut rig, write(1, 1, 0, 1));
    put(&mut rig, write(1, 2, 1, 1));
    rig.idle();
    // Corrupt block 0, so that the digest retries it after record 3 is committed. The digest must still
    // report the state at LSN 2.
    let places = places_of(&rig, &content(0, 1, 1));
    rig.disk.flip_bit(places.last().expect("it is in place") * BLOCK_BYTES as u64, 0);
    let digest = rig.order(key(0), StoreOrder::Digest { extent: ExtentIndex(0) });
    assert!(rig.step(), "the digest reads the page first");
    rig.order(key(0), append(vec![write(1, 3, 1, 1)]));
    rig.order(key(0), StoreOrder::Commit { lsn: Lsn(3) });
    rig.settle();
    let Some(StoreOutcome::Digest { at, blocks }) = rig.outcomes.remove(&digest) else { panic!("no digest") };
    assert_eq!((at, blocks[1].lsn), (Lsn(2), Lsn(2)), "{blocks:?}");
}

#[test]
fn a_disk_of_another_format_version_is_refused_and_left_unchanged() {
    let known = holdfast_store::format::VERSION;
    let obsolete = (1..holdfast_store::format::FIRST_VERSION)
        .map(|found| (found, OpenError::ObsoleteVersion { found, known }));
    for (version, error) in
        obsolete.chain([(known + 1, OpenError::UnknownVersion { found: known + 1, known })])
    {
        for superblocks in [&[0, 8][..], &[0], &[8]] {
            let mut rig = rig();
            put(&mut rig, write(1, 1, 0, 1));
            rig.idle();
            superblocks.iter().for_each(|n| as_version(&mut rig, *n, version as u8));
            let written = rig.disk.bytes_written;
            rig.restart(Cut::KeepAll);
            assert_eq!((rig.opened, rig.disk.bytes_written), (Some(Err(error)), written));
        }
    }
}

#[test]
fn a_raised_version_counts_only_when_both_superblocks_have_it_and_survives_a_power_cut_at_any_step() {
    use holdfast_store::format::{FIRST_VERSION, VERSION};
    let on_disk = |rig: &Rig| [0, 8].map(|block| u16::from(rig.disk.peek(block)[12]));

    for (steps, cut) in (0..=2).flat_map(|steps| [(steps, Cut::KeepAll), (steps, Cut::Torn)]) {
        let mut rig = rig();
        put(&mut rig, write(1, 1, 0, 1));
        rig.idle();
        assert_eq!(on_disk(&rig), [FIRST_VERSION; 2]);

        rig.call(|store, _, _| store.raise_version(VERSION));
        (0..steps).for_each(|_| assert!(rig.step()));
        assert_eq!(rig.store.version(), Some(if steps == 2 { VERSION } else { FIRST_VERSION }));

        rig.restart(cut);
        let version = rig.store.version().expect("the disk opens");
        assert_eq!(on_disk(&rig), [version; 2]);
        assert!(steps == 0 || version == VERSION, "the version fell after {steps} steps");
        assert_eq!(joined(rig.run(key(0), read(0, 1))), content(0, 1, 1));

        rig.call(|store, _, _| store.raise_version(FIRST_VERSION));
        rig.idle();
        assert_eq!(on_disk(&rig), [version; 2]);
    }
}

#[test]
fn a_device_that_hangs_while_it_is_opened_is_silent_until_it_answers() {
    let expect = DiskExpected { cluster: ClusterId(1), host: HostId(1), disk: DiskId(1), has_failed: false };
    let mut out = Vec::new();
    let mut store = Store::open(Time(0), 1 << 30, expect, 7, StoreConfig::default(), &mut out);
    store.pump(Time(0), &mut out);
    let [StoreOutput::Disk(first), StoreOutput::Disk(second)] = &out[..] else { panic!("{out:?}") };
    let tokens = [first.token, second.token];
    assert_eq!(store.next_timer(), Some(Time(0) + SILENT_AFTER));
    out.clear();
    let late = Time(SILENT_AFTER.0);
    store.timer(late, &mut out);
    assert_eq!(out, [StoreOutput::Event(StoreEvent::DiskSilent { since: Time(0) })]);
    assert!(store.usage().is_silent && !store.is_open());
    out.clear();
    for token in tokens {
        store.disk_done(late, DiskDone { token, result: Err(DiskFault::Short) }, &mut out);
    }
    let answers = StoreOutput::Event(StoreEvent::DiskAnswers { after: SILENT_AFTER });
    assert!(matches!(&out[..], [first, StoreOutput::OpenFailed(_)] if *first == answers), "{out:?}");
    assert_eq!((store.next_timer(), store.usage().is_silent), (None, false));
}
