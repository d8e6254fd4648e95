//! Tests how volumes and resyncs share a disk that needs time for each byte.

use crate::common::*;
use holdfast_store::StoreConfig;
use holdfast_store::testing::Rig;
use holdfast_types::*;

const KIB: usize = 1 << 10;

/// Completes one disk request after 50 µs and its transfer at 250 MB/s. Returns false if there was none.
fn step(rig: &mut Rig) -> bool {
    rig.call(|store, now, out| store.pump(now, out));
    let before = transferred(rig);
    let Some(done) = rig.disk.step() else { return false };
    rig.now += Duration(50_000 + 4 * (transferred(rig) - before) as u64);
    rig.call(|store, now, out| store.disk_done(now, done, out));
    true
}

fn transferred(rig: &Rig) -> usize {
    (rig.disk.bytes_read + rig.disk.bytes_written) as usize
}

fn bytes_in_flight(rig: &Rig) -> usize {
    let bytes = |order: &DiskOrder| match &order.kind {
        DiskOrderKind::Read { len, .. } => *len,
        DiskOrderKind::Write { data, .. } => data.iter().map(|part| part.len()).sum(),
        DiskOrderKind::Flush => 0,
    };
    rig.disk.orders().iter().map(bytes).sum()
}

/// Runs until a request is answered, and returns the bytes that the disk has transferred meanwhile.
fn bytes_until(rig: &mut Rig, number: u64) -> usize {
    let before = transferred(rig);
    while !rig.outcomes.contains_key(&number) {
        assert!(step(rig), "the request waits for nothing");
    }
    transferred(rig) - before
}

fn volume(id: u64) -> SegmentKey {
    SegmentKey { segment: SegmentId { volume: VolumeId(id), index: 0 }, ..key(0) }
}

/// Returns a disk on which the volumes 1 to `count` each have 1 MiB in place, from their record 1. None was used lately.
fn filled(count: u64) -> Rig {
    filled_with(count, small())
}

fn filled_with(count: u64, config: StoreConfig) -> Rig {
    let mut rig = Rig::format(96 * MIB, StoreConfig { journal_bytes: Some(32 * MIB), ..config }, 1);
    for key in (1..=count).map(volume) {
        rig.call(|store, _, out| store.create_replica(key, out));
        let number = rig.order(key, append(vec![write(1, 1, 0, 256)]));
        bytes_until(&mut rig, number);
        rig.order(key, StoreOrder::Commit { lsn: Lsn(1) });
        while step(&mut rig) {}
        rig.now += Duration::from_secs(3);
    }
    rig.call(|store, now, out| store.timer(now, out));
    while step(&mut rig) {}
    rig.now += Duration::from_secs(3);
    rig
}

#[test]
fn a_volume_that_is_alone_gets_the_whole_queue() {
    let mut rig = filled(2);
    (0..8).for_each(|_| _ = rig.order(volume(1), read(0, 256)));
    assert_eq!(bytes_in_flight(&rig), 8 << 20);
}

#[test]
fn a_quiet_request_passes_the_queue_of_a_busy_volume() {
    let busy_orders: [fn(u64) -> StoreOrder; 2] =
        [|_| read(0, 256), |lsn| append(vec![write(1, lsn, 1 + 32 * lsn as u32, 16)])];
    for (busy, quiet) in busy_orders.into_iter().zip([read(7, 1), append(vec![write(1, 2, 7, 1)])]) {
        let mut rig = filled(2);
        let first = rig.order(volume(2), read(0, 1));
        bytes_until(&mut rig, first);

        let queue = Vec::from_iter((2..66).map(|lsn| rig.order(volume(1), busy(lsn))));
        bytes_until(&mut rig, queue[8]);
        let number = rig.order(volume(2), quiet);
        let waited_for = bytes_until(&mut rig, number);
        assert!(waited_for < 512 * KIB, "the quiet request waited for {waited_for} bytes");

        while step(&mut rig) {}
        assert!(queue.iter().all(|number| rig.outcomes.contains_key(number)));
    }
}

#[test]
fn volumes_with_different_depths_and_sizes_write_the_same_number_of_bytes() {
    let mut rig = filled(2);
    let first = rig.order(volume(2), read(0, 1));
    bytes_until(&mut rig, first);

    let mut queue = |id: u64, depth: u64, blocks: u32| {
        let order = |lsn| append(vec![write(1, lsn, 1 + 32 * lsn as u32, blocks)]);
        Vec::from_iter((2..2 + depth).map(|lsn| rig.order(volume(id), order(lsn))))
    };
    let deep = queue(1, 100, 16);
    let shallow = queue(2, 80, 4);
    bytes_until(&mut rig, shallow[79]);
    let done = deep.iter().filter(|number| rig.outcomes.contains_key(number)).count();
    assert!((18..=24).contains(&done), "{done} writes of 64 KiB beside 80 of 16 KiB");
}

#[test]
fn a_shared_hard_disk_gets_few_large_requests() {
    let mut rig = filled_with(2, StoreConfig { is_rotational: true, direct_from_blocks: 16, ..small() });
    let first = rig.order(volume(2), read(0, 1));
    bytes_until(&mut rig, first);

    // Two streams of 2 MiB each arrive in alternating parts.
    for (part, id) in (0..16).flat_map(|part| [(part, 1), (part, 2)]) {
        rig.order(volume(id), append(vec![write(1, 2 + u64::from(part), 1024 + 32 * part, 32)]));
    }
    let before = transferred(&rig);
    let requests = core::iter::from_fn(|| step(&mut rig).then_some(())).count();
    assert!(transferred(&rig) - before >= 4096 * KIB && requests <= 16, "{requests} requests");

    (0..64).for_each(|block| _ = rig.order(volume(1), read(2 * block, 1)));
    assert_eq!(rig.disk.orders().len(), 8, "each small read costs a seek");
}

/// A stream bypasses the journal, and its records pin their blocks. Before one is overwritten, its record is copied into the journal.
#[test]
fn writes_into_recent_streams_cause_no_long_queue_on_a_shared_disk() {
    let config =
        StoreConfig { journal_bytes: Some(64 * MIB), log_retain_bytes: 48 * MIB, ..StoreConfig::default() };
    let mut rig = Rig::format(256 * MIB, config, 1);
    let streams = [1, 2, 3, 4, 5, 6].map(volume);
    streams.into_iter().for_each(|key| rig.call(|store, _, out| store.create_replica(key, out)));
    let put = |rig: &mut Rig, key: SegmentKey, lsn: u64, block: u32, count: u32| {
        let number = rig.order(key, append(vec![write(1, lsn, block, count)]));
        bytes_until(rig, number);
        rig.order(key, StoreOrder::Commit { lsn: Lsn(lsn) });
    };
    for key in streams {
        (1..=32).for_each(|lsn| put(&mut rig, key, lsn, 32 * (lsn as u32 - 1), 32));
    }
    rig.now += Duration::from_millis(1100);
    rig.call(|store, now, out| store.timer(now, out));
    while step(&mut rig) {}

    streams.into_iter().for_each(|key| put(&mut rig, key, 33, 5, 1));
    rig.now += Duration::from_millis(1100);
    rig.call(|store, now, out| store.timer(now, out));
    let mut most = 0;
    while step(&mut rig) {
        most = bytes_in_flight(&rig).max(most);
    }

    assert_eq!(rig.store.usage().dirty_bytes, 0);
    assert!((128 * KIB..512 * KIB).contains(&most), "{most} bytes were in flight");
}

/// A learner installs a resync image of 100 blocks (400 KiB), and then reads them for a digest. The bytes in flight must
/// stay below 128 KiB if a client has just written, and only then.
#[test]
fn beside_a_client_a_resync_keeps_the_disks_queue_short() {
    for has_client in [false, true] {
        let mut rig = rig();
        let base = LogPosition::new(Epoch(1), Lsn(10));
        rig.run(key(0), StoreOrder::Reset { base, sealed: Epoch(2) });
        rig.idle();
        if has_client {
            put(&mut rig, write(2, 11, 1000, 1));
        }

        let image = |block| {
            let data = content(block, 1, 5);
            let checksum = holdfast_checksum::block_checksum(&data);
            ImageBlock { block: BlockIndex(block), lsn: Lsn(5), checksum, data: Some(data) }
        };
        let blocks = (0..100).map(image).collect();
        for order in [StoreOrder::InstallImage { blocks }, StoreOrder::Digest { extent: ExtentIndex(0) }] {
            let number = rig.order(key(0), order);
            let mut most = 0;
            while step(&mut rig) {
                most = bytes_in_flight(&rig).max(most);
            }

            assert_eq!(most < 128 * KIB, has_client, "{most} bytes were in flight");
            let is_good = |block: &&BlockDigest| matches!(block.content, BlockContent::Good(_));
            match &rig.outcomes[&number] {
                StoreOutcome::Digest { blocks, .. } => assert_eq!(blocks.iter().filter(is_good).count(), 100),
                outcome => assert_eq!(*outcome, StoreOutcome::Installed),
            }
        }
    }
}
