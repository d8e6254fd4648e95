use super::*;
use crate::block::records;
use crate::record::{KernelMessage, RecordData};
use proptest::prelude::*;

const FILE_BLOCKS: usize = 8;

/// A file in memory.
struct File(Vec<u8>);

impl File {
    fn write(&mut self, writes: &[Write]) {
        for write in writes {
            let at = usize::try_from(write.offset).expect("it is in the file");
            self.0[at..at + write.bytes.len()].copy_from_slice(&write.bytes);
        }
    }
    fn open(&mut self) -> Ring {
        let (ring, first) =
            Ring::open(self.0.len() as u64, Block::newest(&self.0).as_ref()).expect("it is long enough");
        self.write(first.as_slice());
        ring
    }
    fn numbers(&self) -> Vec<u64> {
        records(&self.0).map(|record| record.at_ms).collect()
    }
}

fn record(number: u64, length: usize) -> Record {
    let message = KernelMessage { sequence: number, level: 6, text: "x".repeat(length) };
    Record { at_ms: number, data: RecordData::Kernel(message) }
}

/// Returns one sample of `count` records, each with `length` bytes of text.
fn second(next: &mut u64, count: usize, length: usize) -> Vec<Record> {
    let records = (*next..).take(count).map(|number| record(number, length)).collect();
    *next += count as u64;
    records
}

proptest! {
    /// A power cut may turn all writes of one second into garbage. All records flushed earlier must survive.
    #[test]
    fn a_power_cut_loses_at_most_one_second(
        seconds in prop::collection::vec((1..6_usize, 1..900_usize, any::<bool>()), 1..80),
        garbage in any::<u8>(),
    ) {
        let mut file = File(vec![0; FILE_BLOCKS * BLOCK_BYTES]);
        let mut next = 0;
        let mut ring = file.open();

        // Each second appends `count` records, whose size `length` sets. It ends with a flush, or with a power cut if
        // `is_cut`.
        for (count, length, is_cut) in seconds {
            let flushed = file.numbers().last().copied();
            let before = next;
            let writes = ring.append(&second(&mut next, count, length));
            if !is_cut {
                file.write(&writes);
                ring.flushed();
                prop_assert_eq!(file.numbers().last().copied(), Some(next - 1));
                continue;
            }

            // The cut fills every written block with garbage. The newest flushed record must remain, also after reopening.
            let torn = |write: &Write| Write { offset: write.offset, bytes: vec![garbage; BLOCK_BYTES] };
            file.write(&writes.iter().map(torn).collect::<Vec<_>>());
            prop_assert_eq!(file.numbers().last().copied(), flushed);
            ring = file.open();
            prop_assert_eq!(file.numbers().last().copied(), flushed);
            // Reuse the numbers of the records lost in the power cut, so that the final check can expect
            // consecutive numbers.
            next = before;
        }

        // No record is missing between the oldest and the newest.
        let numbers = file.numbers();
        let first = numbers.first().copied().unwrap_or(next);
        prop_assert_eq!(numbers, (first..next).collect::<Vec<_>>());
    }

    /// A corrupt block does not affect other blocks, and no file content causes a panic.
    #[test]
    fn damage_affects_only_its_own_block(at in 0..FILE_BLOCKS * BLOCK_BYTES, flipped in 1..=u8::MAX, cut in 0..FILE_BLOCKS * BLOCK_BYTES) {
        let mut file = File(vec![0; FILE_BLOCKS * BLOCK_BYTES]);
        let mut next = 0;
        let mut ring = file.open();
        for _ in 0..40 {
            file.write(&ring.append(&second(&mut next, 1, 800)));
            ring.flushed();
        }
        let all = file.numbers();
        file.0[at] ^= flipped;
        let left = file.numbers();
        prop_assert!(left.iter().all(|number| all.contains(number)));
        prop_assert!(left.len() + 5 >= all.len(), "{} of {} are left", left.len(), all.len());
        prop_assert!(records(&file.0[..cut]).count() <= all.len());
        file.open();
    }

    #[test]
    fn arbitrary_bytes_cause_no_panic(bytes in prop::collection::vec(any::<u8>(), 0..3 * BLOCK_BYTES)) {
        let mut block = Block::new(0);
        block.push(&bytes[..bytes.len().min(2000)]);
        prop_assert!(records(&block.bytes()).count() <= 1);
        prop_assert_eq!(records(&bytes).count(), 0);
    }
}

#[test]
fn a_ring_file_that_is_too_short_is_refused() {
    assert!(Ring::open(2 * BLOCK_BYTES as u64, None).is_none());
}
