//! Damages each block of a small disk in turn. The damage may cost the copies whose data the block held, and nothing
//! else. Reads never return wrong data.

use crate::common::*;
use holdfast_store::StoreEvent;
use holdfast_store::format::page::Page;
use holdfast_store::format::superblock::{SUPERBLOCK_OFFSETS, Superblock};
use holdfast_store::testing::{Cut, Rig, SimDisk};
use holdfast_types::*;
use std::collections::{BTreeMap, BTreeSet};

const BLOCK: u64 = BLOCK_BYTES as u64;
/// The first block of the second copy's data. A block's content thus shows its copy.
const SECOND: u32 = 8 * EXTENT_BLOCKS;

/// A disk with two copies, each of which has a snapshot.
struct Sample {
    rig: Rig,
    /// For each copy, the last LSN, and the LSN of each block's content in the snapshot and now. Zero is a hole.
    copies: [(u64, BTreeMap<u32, [u64; 2]>); 2],
}

impl Sample {
    /// Appends a record to both copies. `make` builds the record from an LSN and the copy's first block.
    fn log(&mut self, make: impl Fn(u64, u32) -> Record) {
        for (n, (lsn, blocks)) in (0..).zip(&mut self.copies) {
            *lsn += 1;
            let record = make(*lsn, n * SECOND);
            match &record.body {
                RecordBody::Fence { .. } => blocks.values_mut().for_each(|lsns| lsns[0] = lsns[1]),
                body => {
                    let content = if matches!(body, RecordBody::Write(_)) { *lsn } else { 0 };
                    let range = record.range().into_iter().flat_map(BlockRange::blocks);
                    range.for_each(|block| blocks.entry(block.0).or_default()[1] = content);
                }
            }
            assert!(matches!(self.rig.run(key(n), append(vec![record])), StoreOutcome::Appended { .. }));
            self.rig.order(key(n), StoreOrder::Commit { lsn: Lsn(*lsn) });
        }
    }

    /// Returns a disk whose last records are acknowledged, but not written back.
    fn new() -> Self {
        let mut sample = Self { rig: rig(), copies: Default::default() };
        sample.rig.call(|store, _, out| store.create_replica(key(1), out));
        sample.log(|lsn, first| write(1, lsn, first + 1, 3));
        sample.log(|lsn, first| write(1, lsn, first + EXTENT_BLOCKS, 16));
        sample.rig.idle();
        sample.log(|lsn, _| boundary(lsn, 1));
        sample.log(|lsn, first| write(1, lsn, first + 2, 3));
        sample.log(|lsn, first| zero(1, lsn, first + EXTENT_BLOCKS, 2));
        sample.rig.idle();
        sample.log(|lsn, first| write(1, lsn, first + 1, 2));
        sample.log(|lsn, first| write(1, lsn, first + 2 * EXTENT_BLOCKS + 1, 1));
        sample
    }

    fn stopped_cleanly() -> Self {
        let mut sample = Self::new();
        sample.rig.close();
        sample
    }

    /// Cuts the power while writeback waits for the disk.
    fn after_power_cut() -> Self {
        let mut sample = Self::new();
        let rig = &mut sample.rig;
        rig.disk.faults.held =
            holdfast_store::layout(rig.disk.size(), &rig.config).expect("it fits").metadata.start..u64::MAX;
        rig.now += rig.config.idle_writeback;
        rig.call(|store, now, out| store.timer(now, out));
        while rig.step() {}
        rig.now += rig.config.idle_writeback;
        while rig.step() {}
        rig.disk.faults.held = 0..0;
        rig.disk.power_cut(Cut::LoseAll);
        sample
    }

    /// Reads every block of both copies and their snapshots. Returns the copies that fail to serve one.
    fn harmed_copies(&mut self, what: &str) -> BTreeSet<u32> {
        let mut harmed = BTreeSet::new();
        for (n, (_, blocks)) in (0..).zip(&self.copies) {
            for (block, [old, new]) in blocks {
                for (order, lsn) in [(read_snapshot(1, *block, 1), *old), (read(*block, 1), *new)] {
                    let expected =
                        if lsn == 0 { vec![0; BLOCK_BYTES] } else { content(*block, 1, lsn).to_vec() };

                    match self.rig.run(key(n), order) {
                        found @ StoreOutcome::Read { .. } => {
                            assert!(joined(found) == expected, "{what}: block {block}")
                        }
                        found @ StoreOutcome::Snapshot(SnapshotAnswer::Blocks { .. }) => {
                            assert!(
                                snapshot_content(found) == expected,
                                "{what}: block {block} of the snapshot"
                            );
                        }
                        _ => drop(harmed.insert(n)),
                    }
                }
            }
        }
        harmed
    }

    /// Opens `disk`, and returns the copies that are harmed before or after writeback.
    fn open(&mut self, disk: SimDisk, what: &str) -> BTreeSet<u32> {
        self.rig.disk = disk;
        self.rig.reopen();
        assert!(matches!(self.rig.opened, Some(Ok(_))), "{what}: {:?}", self.rig.opened);
        for (n, (lsn, _)) in (0..).zip(&self.copies) {
            assert_eq!(
                self.rig.store.replica_state(key(n)).map(|state| state.last.lsn.0),
                Some(*lsn),
                "{what}"
            );
            self.rig.order(key(n), StoreOrder::Commit { lsn: Lsn(*lsn) });
        }
        let before = self.harmed_copies(what);
        self.rig.idle();
        &before | &self.harmed_copies(what)
    }
}

/// Returns the copy whose page or data a disk block holds.
fn copy_in(disk: &SimDisk, block: u64) -> Option<u32> {
    let nonce = Superblock::decode(&disk.peek(0)).expect("the sample is intact").format_nonce;
    let bytes = disk.peek(block);
    let first = u64::from_le_bytes(bytes[..8].try_into().expect("eight bytes"));
    let of_data =
        (first > 0 && bytes[8..] == bytes[..BLOCK_BYTES - 8]).then_some((first >> 40) as u32 / SECOND);
    Page::decode(&bytes, nonce).map(|page| page.key.segment.index).or(of_data)
}

/// Applies `harm` to each block in use. `harm` returns the blocks that it has damaged.
fn exhaust(harm: fn(&mut SimDisk, u64) -> std::ops::Range<u64>) {
    for (stop, mut sample) in
        [("clean stop", Sample::stopped_cleanly()), ("power cut", Sample::after_power_cut())]
    {
        let intact = sample.rig.disk.clone();
        assert_eq!(sample.open(intact.clone(), stop), BTreeSet::new());
        let mut was_harmed = false;
        for block in intact.used_blocks(0..intact.size()) {
            let mut disk = intact.clone();
            let what = format!("{stop}, disk block {block}");
            let held: BTreeSet<u32> =
                harm(&mut disk, block).filter_map(|block| copy_in(&intact, block)).collect();
            let harmed = sample.open(disk, &what);
            assert!(harmed.is_subset(&held), "{what}: copies {harmed:?} are harmed, but it held {held:?}");
            was_harmed |= !harmed.is_empty();
        }
        assert!(was_harmed, "the damage is real");
    }
}

#[test]
fn a_flipped_bit_in_any_block_costs_only_its_copy() {
    exhaust(|disk, block| {
        // Vary the place, so that headers, tables and unused parts are all hit.
        disk.flip_bit(block * BLOCK + [9, 26, 57, 90, 200, 4000][block as usize % 6], 2);
        block..block + 1
    });
}

#[test]
fn any_zeroed_block_costs_only_its_copy() {
    exhaust(|disk, block| {
        disk.overwrite(block, [0; BLOCK_BYTES]);
        block..block + 1
    });
}

#[test]
fn any_four_unreadable_neighbours_cost_only_their_copies() {
    exhaust(|disk, block| {
        let blocks = block.saturating_sub(1)..block + 3;
        disk.faults.reads.extend(blocks.clone());
        blocks
    });
}

#[test]
fn a_scrub_finds_and_removes_damage_to_each_superblock_and_header() {
    let blocks = Sample::new().rig.disk.used_blocks(0..48 * MIB);
    let is_metadata = |disk: &SimDisk, block: u64| {
        [b"HOLDFAST", b"HFJOURNL"].iter().any(|m| disk.peek(block).starts_with(*m))
    };
    for block in blocks {
        let mut sample = Sample::new();
        if !is_metadata(&sample.rig.disk, block) {
            continue;
        }
        sample.rig.disk.flip_bit(block * BLOCK + 30, 0);
        sample.rig.run(key(0), StoreOrder::Digest { extent: ExtentIndex(0) });
        sample.rig.idle();
        assert_eq!(
            core::mem::take(&mut sample.rig.events),
            [StoreEvent::JournalRecovered { offset: block * BLOCK }]
        );
        let disk = sample.rig.disk.clone();
        assert!(SUPERBLOCK_OFFSETS.iter().all(|at| Superblock::decode(&disk.peek(at / BLOCK)).is_ok()));
        assert_eq!(sample.open(disk, "after a scrub"), BTreeSet::new());
        assert_eq!(sample.rig.events, [], "no start needs block {block} any more");
    }
}

/// Undoes the last write of each page slot in turn, as if the disk had dropped it.
#[test]
fn a_dropped_page_write_never_yields_old_data() {
    for is_clean in [true, false] {
        let mut sample = Sample::new();
        let before = sample.rig.disk.clone();

        // Advance the journal's tail, so that replay cannot repeat the writes.
        sample.rig.idle();
        sample.rig.call(|store, _, out| store.create_replica(key(2), out));
        for lsn in 1..=16 {
            sample.rig.run(key(2), append(vec![write(1, lsn, 1, 64)]));
            sample.rig.order(key(2), StoreOrder::Commit { lsn: Lsn(lsn) });
            sample.rig.idle();
        }
        if is_clean {
            sample.rig.close();
        }

        let after = sample.rig.disk.clone();
        let written = page_blocks(&sample.rig).into_iter().filter(|block| copy_in(&after, *block) < Some(2));
        let mut noticed = 0;
        for block in written.filter(|block| before.peek(*block) != after.peek(*block)) {
            let mut disk = after.clone();
            disk.overwrite(block, before.peek(block));
            noticed += sample.open(disk, &format!("disk block {block}")).len();
        }

        assert!(noticed >= 4, "a live page and a page of versions of each copy: {noticed}");
    }
}
