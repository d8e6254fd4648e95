//! Test helpers for building store requests and records.
#![allow(dead_code, reason = "each test file uses some of them")]

use bytes::Bytes;
use holdfast_checksum::block_checksums;
use holdfast_store::StoreConfig;
use holdfast_store::testing::Rig;
use holdfast_types::*;

pub const MIB: u64 = 1 << 20;

pub fn small() -> StoreConfig {
    StoreConfig {
        journal_bytes: Some(16 * MIB),
        dirty_limit_bytes: 512 << 10,
        page_cache_bytes: 64 << 10,
        log_memory_bytes: 256 << 10,
        log_retain_bytes: MIB,
        ..StoreConfig::default()
    }
}

pub fn key(n: u32) -> SegmentKey {
    SegmentKey { segment: SegmentId { volume: VolumeId(1), index: n }, incarnation: SegmentIncarnation(1) }
}

/// Returns data in which each block encodes its index and the LSN.
pub fn content(block: u32, count: u32, lsn: u64) -> Bytes {
    let mut data = Vec::with_capacity(count as usize * BLOCK_BYTES);
    for b in block..block + count {
        let word = (u64::from(b) << 40 | lsn).to_le_bytes();
        (0..BLOCK_BYTES / 8).for_each(|_| data.extend_from_slice(&word));
    }
    Bytes::from(data)
}

pub fn write(epoch: u64, lsn: u64, block: u32, count: u32) -> Record {
    let data = content(block, count, lsn);
    let checksums = block_checksums(&data, BLOCK_BYTES).into();
    let range = BlockRange::new(BlockIndex(block), count);
    record(epoch, lsn, RecordBody::Write(WriteData { range, data, checksums }))
}

pub fn zero(epoch: u64, lsn: u64, block: u32, count: u32) -> Record {
    record(epoch, lsn, RecordBody::Zero(BlockRange::new(BlockIndex(block), count)))
}

/// Returns the record at which a snapshot ends.
pub fn boundary(lsn: u64, snapshot: u32) -> Record {
    let gateway = Generation::new(lsn, SnapshotNumber(snapshot)).fence();
    record(1, lsn, RecordBody::Fence { gateway, session: None })
}

pub fn read_snapshot(snapshot: u32, block: u32, count: u32) -> StoreOrder {
    let range = BlockRange::new(BlockIndex(block), count);
    StoreOrder::Snapshot(SnapshotOp::Read { snapshot: SnapshotNumber(snapshot), range })
}

pub fn record(epoch: u64, lsn: u64, body: RecordBody) -> Record {
    Record { position: LogPosition::new(Epoch(epoch), Lsn(lsn)), body, request: None }
}

pub fn append(records: Vec<Record>) -> StoreOrder {
    let sealed = records.last().map_or(Epoch(1), |r| r.position.epoch);
    StoreOrder::Append { cut_after: None, records, sealed }
}

pub fn read(block: u32, count: u32) -> StoreOrder {
    StoreOrder::Read { range: BlockRange::new(BlockIndex(block), count) }
}

pub fn joined(outcome: StoreOutcome) -> Vec<u8> {
    match outcome {
        StoreOutcome::Read { data } | StoreOutcome::Snapshot(SnapshotAnswer::Blocks { data, .. }) => {
            data.concat()
        }
        other => panic!("no data: {other:?}"),
    }
}

/// Returns a formatted disk with a copy of segment 0.
pub fn rig() -> Rig {
    let mut rig = Rig::format(48 * MIB, small(), 1);
    assert!(matches!(rig.opened, Some(Ok(_))), "{:?}", rig.opened);
    rig.call(|s, _, out| s.create_replica(key(0), out));
    rig
}

/// Appends a record to segment 0 and commits it.
pub fn put(rig: &mut Rig, record: Record) {
    let lsn = record.position.lsn;
    assert!(matches!(rig.run(key(0), append(vec![record])), StoreOutcome::Appended { .. }));
    rig.order(key(0), StoreOrder::Commit { lsn });
}

/// Returns the numbers of the disk blocks that hold `content`.
pub fn places_of(rig: &Rig, content: &[u8]) -> Vec<u64> {
    (0..rig.disk.size() / BLOCK_BYTES as u64).filter(|n| rig.disk.peek(*n)[..] == *content).collect()
}

/// Returns the numbers of the disk blocks that hold an extent page.
pub fn page_blocks(rig: &Rig) -> Vec<u64> {
    let used = rig.disk.used_blocks(0..rig.disk.size());
    used.into_iter().filter(|block| rig.disk.peek(*block).starts_with(b"HFEXTENT")).collect()
}

/// Rewrites a superblock with a different format version and a valid checksum.
pub fn as_version(rig: &mut Rig, superblock: u64, version: u8) {
    let mut block = rig.disk.peek(superblock);
    block[12] = version;
    let crc = holdfast_checksum::crc32c(&block[12..]).to_le_bytes();
    block[8..12].copy_from_slice(&crc);
    let old = rig.disk.peek(superblock);
    for (at, (old, new)) in old.into_iter().zip(block).enumerate() {
        for bit in (0..8).filter(|bit| (old ^ new) >> bit & 1 == 1) {
            rig.disk.flip_bit(superblock * BLOCK_BYTES as u64 + at as u64, bit);
        }
    }
}

/// Returns the snapshots `numbers` of a volume that has had `known` snapshots.
pub fn kept(known: u32, numbers: &[u32]) -> KeptSnapshots {
    KeptSnapshots {
        known: SnapshotNumber(known),
        numbers: numbers.iter().copied().map(SnapshotNumber).collect(),
    }
}

/// Returns the blocks of a snapshot's read, with zeros for the absent ones.
pub fn snapshot_content(outcome: StoreOutcome) -> Vec<u8> {
    let StoreOutcome::Snapshot(SnapshotAnswer::Blocks { runs, data }) = outcome else {
        panic!("no data: {outcome:?}")
    };
    let data = data.concat();
    let mut all = Vec::new();
    let mut blocks = data.chunks(BLOCK_BYTES);
    for is_present in runs.into_iter().flat_map(|(count, is_present)| (0..count).map(move |_| is_present)) {
        all.extend_from_slice(if is_present { blocks.next().expect("a block") } else { &[0; BLOCK_BYTES] });
    }
    all
}

/// Lets the disk be idle for so long that writeback begins.
pub fn begin_writeback(rig: &mut Rig) {
    rig.now += rig.config.idle_writeback;
    rig.call(|s, now, out| s.timer(now, out));
}

/// Runs until the only disk requests left are those that `faults.held` stalls.
pub fn run_until_blocked(rig: &mut Rig) {
    while rig.step() {}
}
