//! The disk witness: writes to a VM's disk continuously and reports when the disk does not hold the written
//! data.
//!
//! The last block of the disk is a text status: `NAME GENERATION COUNT`, `wrong N` (wrong blocks found since
//! boot), and `boot verified` once the slots have been checked. COUNT increases ten times per second and
//! resumes from the value on the disk. Before count n is written to the status, block n is written to slot n
//! modulo `SLOTS`. The slots are spread over the space after the image's file system. Each write is durable
//! before the next starts. COUNT therefore determines the content of every slot, even after a crash or on
//! another host.
//!
//! `PAUSE_SECONDS=N` on the kernel's command line adds a pause after each count, for hosts that are very slow.
//!
//! The witness never stops. It continues after a wrong block, and reports and retries after an I/O error.
//!
//! `make.sh` compiles this file. Run its tests with
//! `rustc --edition 2024 --test disk.rs -o disk.tmp && ./disk.tmp`.

use std::fs::{File, OpenOptions};
use std::io::{self, Seek, SeekFrom, Write};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

const BLOCK: usize = 4096;
const SLOTS: u64 = 64;
/// Minimum space after the image's file system for writing test blocks (slots). With less space, only the
/// status block is written.
const FREE_BYTES_MIN: u64 = 1 << 20;
const TICK: Duration = Duration::from_millis(100);
/// Tick duration above which a stall of the VM or its disk is reported.
const STILL: Duration = Duration::from_millis(500);
const MAGIC: &str = "holdfast-disk";
const O_DIRECT: i32 = 0o40000;
const O_DSYNC: i32 = 0o10000;

/// The content of a slot: a count and the identity of its writer.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Record {
    count: u64,
    generation: String,
    name: String,
}

impl std::fmt::Display for Record {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "count {} of {} {}", self.count, self.name, self.generation)
    }
}

/// The positions of the slots and the status block on a disk.
#[derive(Clone, Copy, Debug)]
struct Layout {
    disk_bytes: u64,
    /// Offset of the first slot and the distance between slots, or `None` if there is no space for slots.
    slots: Option<(u64, u64)>,
}

impl Layout {
    fn new(image_bytes: Option<u64>, disk_bytes: u64) -> Layout {
        let block = BLOCK as u64;
        let status_at = disk_bytes.saturating_sub(block);
        let slots = image_bytes.and_then(|image_bytes| {
            let start = image_bytes.next_multiple_of(block);
            let free = status_at.checked_sub(start).filter(|free| *free >= FREE_BYTES_MIN)?;
            Some((start, free / SLOTS / block * block))
        });
        Layout { disk_bytes, slots }
    }

    fn status_at(&self) -> u64 {
        self.disk_bytes.saturating_sub(BLOCK as u64)
    }

    /// Returns the offset of a slot, or `None` if the disk has no slots.
    fn place(&self, slot: u64) -> Option<u64> {
        self.slots.map(|(start, distance)| start + slot * distance)
    }

    /// Encodes a slot's block: a line of text, then a pattern derived from the line's hash, so that torn
    /// blocks are detected. The line includes the disk size, so that blocks from before a resize are not
    /// accepted. A disk that has grown has different slot positions, and counting starts over.
    fn encode(&self, slot: u64, record: &Record) -> Vec<u8> {
        let disk_bytes = self.disk_bytes;
        let Record { count, generation, name } = record;
        let mut block = format!("{MAGIC} {disk_bytes} {slot} {count} {generation} {name}\n").into_bytes();
        // Hash with FNV-1a to seed xorshift. The seed must not be 0.
        let hash = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3);
        let mut fill = block.iter().fold(0xcbf2_9ce4_8422_2325, hash) | 1;
        while block.len() < BLOCK {
            fill ^= fill << 13;
            fill ^= fill >> 7;
            fill ^= fill << 17;
            block.extend(fill.to_le_bytes());
        }
        block.truncate(BLOCK);
        block
    }

    /// Decodes the record in a slot's block. The error describes what the block contains instead.
    fn decode(&self, slot: u64, block: &[u8]) -> Result<Record, String> {
        if block.iter().all(|byte| *byte == 0) {
            return Err("zeros".into());
        }

        let line = block.split(|byte| *byte == b'\n').next().unwrap_or_default();
        let line = String::from_utf8_lossy(line);
        let mut words = line.splitn(6, ' ');
        if words.next() != Some(MAGIC) || words.next() != Some(&self.disk_bytes.to_string()) {
            return Err("a block that is no slot's of this disk".into());
        }

        let found_slot = words.next();
        let count = words.next().and_then(|count| count.parse().ok());
        let (Some(count), Some(generation), Some(name)) = (count, words.next(), words.next()) else {
            return Err("a damaged block".into());
        };
        let record = Record { count, generation: generation.into(), name: name.into() };

        if found_slot != Some(&slot.to_string()) {
            return Err(format!("{record}, which belongs to slot {}", found_slot.unwrap_or_default()));
        }
        if self.encode(slot, &record) != block {
            return Err(format!("a damaged or torn block, which began as {record}"));
        }
        Ok(record)
    }

    /// Verifies a slot against `count` from the status block. Returns the slot's record, or a description of
    /// the mismatch. The slot may already hold `count + 1`, because slots are written before the status. A
    /// slot that was never written may hold anything except a later count.
    fn judge(&self, slot: u64, count: u64, block: &[u8]) -> Result<Option<Record>, String> {
        let expected = expected(slot, count);
        match (expected, self.decode(slot, block)) {
            (_, Ok(record)) if Some(record.count) == expected || record.count == count + 1 => {
                Ok(Some(record))
            }
            (None, Err(_)) => Ok(None),
            (expected, found) => {
                let expected = expected.map_or("nothing yet".into(), |count| format!("count {count}"));
                let found = found.map_or_else(|other| other, |record| record.to_string());
                Err(format!("expected {expected}, found {found}"))
            }
        }
    }
}

/// Returns the highest count up to `count` that was written to `slot`. Counts start at 1.
fn expected(slot: u64, count: u64) -> Option<u64> {
    let behind = (count % SLOTS + SLOTS - slot) % SLOTS;
    count.checked_sub(behind).filter(|number| *number > 0)
}

/// Returns the size of the FAT file system that `make.sh` puts at the start of the disk.
fn image_bytes(first_block: &[u8]) -> Option<u64> {
    let number = |at: usize, length: usize| {
        first_block[at..at + length].iter().rev().fold(0, |sum, byte| sum << 8 | u64::from(*byte))
    };
    let sectors = if number(19, 2) > 0 { number(19, 2) } else { number(32, 4) };
    let is_fat = number(510, 2) == 0xaa55 && sectors > 0 && [512, 4096].contains(&number(11, 2));
    is_fat.then(|| sectors * number(11, 2))
}

/// Parses the count from a status block. Returns 0 if the block was never written.
fn count_of(status: &[u8]) -> Result<u64, String> {
    let line = first_line(status);
    if line.is_empty() {
        return Ok(0);
    }
    let mut words = line.rsplitn(3, ' ');
    let count = words.next().and_then(|count| count.parse().ok());
    count.filter(|_| words.count() == 2).ok_or(format!("expected NAME GENERATION COUNT, found {line:?}"))
}

fn first_line(status: &[u8]) -> String {
    let end = status.iter().position(|byte| matches!(byte, b'\n' | 0)).unwrap_or(status.len());
    String::from_utf8_lossy(&status[..end.min(100)]).into_owned()
}

/// Prints a line to the consoles. Starts with a newline, because a prompt may be showing. Write errors are
/// ignored.
fn log(text: &str) {
    let _ = io::stdout().write_all(format!("\n{text}\n").as_bytes());
}

/// A disk with synchronous writes and uncached reads.
struct Disk {
    file: File,
    /// A buffer large enough to contain one block with the alignment that direct I/O requires.
    buffer: Vec<u8>,
}

impl Disk {
    fn open(path: &Path) -> io::Result<Disk> {
        let file = OpenOptions::new().read(true).write(true).custom_flags(O_DIRECT | O_DSYNC).open(path)?;
        Ok(Disk { file, buffer: vec![0; 2 * BLOCK] })
    }

    fn bytes(&mut self) -> u64 {
        insist("size", || self.file.seek(SeekFrom::End(0)))
    }

    fn read(&mut self, at: u64) -> &[u8] {
        let start = self.buffer.as_ptr().align_offset(BLOCK);
        let block = &mut self.buffer[start..start + BLOCK];
        insist("read", || self.file.read_exact_at(block, at));
        block
    }

    fn write(&mut self, at: u64, text: &[u8]) {
        let start = self.buffer.as_ptr().align_offset(BLOCK);
        let block = &mut self.buffer[start..start + BLOCK];
        block.copy_from_slice(text);
        insist("write", || self.file.write_all_at(block, at));
    }
}

/// Retries `operation` until it succeeds. Reports only the first error.
fn insist<T>(what: &str, mut operation: impl FnMut() -> io::Result<T>) -> T {
    let mut is_told = false;
    loop {
        match operation() {
            Ok(done) => return done,
            Err(error) if !is_told => log(&format!("disk: {what}: {error}; trying again")),
            Err(_) => {}
        }
        is_told = true;
        sleep(TICK);
    }
}

struct Witness {
    disk: Disk,
    layout: Layout,
    generation: String,
    name: String,
    count: u64,
    wrong: u64,
    /// The known content of each slot. A slot that was wrong is `None` until it is rewritten.
    held: Vec<Option<Record>>,
    /// The status block as last written. `is_status_wrong` is true if the last check found different content.
    status: Vec<u8>,
    is_status_wrong: bool,
}

impl Witness {
    /// Verifies every slot of a disk and resumes from its count.
    fn start(mut disk: Disk, name: String, generation: String) -> Witness {
        let disk_bytes = disk.bytes();
        let layout = Layout::new(image_bytes(disk.read(0)), disk_bytes);
        let count = count_of(disk.read(layout.status_at()));
        let held = vec![None; SLOTS as usize];
        let wrong = 0;
        let status = Vec::new();
        let is_status_wrong = false;
        let mut witness =
            Witness { disk, layout, generation, name, count: 0, wrong, held, status, is_status_wrong };
        match count {
            Ok(count) => witness.count = count,
            Err(how) => witness.log_mismatch("status", &how),
        }
        witness.write_status("");
        for (slot, at) in (0..SLOTS).filter_map(|slot| Some((slot, layout.place(slot)?))) {
            match layout.judge(slot, witness.count, witness.disk.read(at)) {
                Ok(record) => witness.held[slot as usize] = record,
                Err(how) => witness.log_mismatch(&format!("slot {slot}"), &how),
            }
        }
        witness
    }

    fn tick(&mut self) {
        self.count += 1;
        let slot = self.count % SLOTS;
        if let Some(at) = self.layout.place(slot) {
            // Verify the slot's previous content before overwriting it, so that no wrong block goes
            // unnoticed.
            self.check_slot(slot, at);
            let record =
                Record { count: self.count, generation: self.generation.clone(), name: self.name.clone() };
            self.disk.write(at, &self.layout.encode(slot, &record));
            self.held[slot as usize] = Some(record);
        }
        self.check_status();
        self.write_status("boot verified\n");
    }

    fn check_slot(&mut self, slot: u64, at: u64) {
        let Some(expected) = self.held[slot as usize].take() else { return };
        let found = self.layout.decode(slot, self.disk.read(at));
        if found.as_ref() != Ok(&expected) {
            let found = found.map_or_else(|other| other, |record| record.to_string());
            self.log_mismatch(&format!("slot {slot}"), &format!("expected {expected}, found {found}"));
        }
    }

    /// Verifies the status block. A competing writer causes a mismatch at every tick, so all mismatches are
    /// counted but only the first in a series is printed.
    fn check_status(&mut self) {
        let found = self.disk.read(self.layout.status_at());
        if found == self.status {
            self.is_status_wrong = false;
            return;
        }
        let how = format!("expected {:?}, found {:?}", first_line(&self.status), first_line(found));
        if self.is_status_wrong {
            self.wrong += 1;
        } else {
            self.log_mismatch("status", &how);
        }
        self.is_status_wrong = true;
    }

    fn write_status(&mut self, verified: &str) {
        let Witness { name, generation, count, wrong, .. } = self;
        self.status = format!("{name} {generation} {count}\nwrong {wrong}\n{verified}").into_bytes();
        self.status.resize(BLOCK, b'\n');
        self.disk.write(self.layout.status_at(), &self.status);
    }

    fn log_mismatch(&mut self, place: &str, how: &str) {
        self.wrong += 1;
        log(&format!("WRONG {place}: {how}"));
    }
}

/// Waits for the VM's first disk to appear and returns its path.
fn first_disk() -> PathBuf {
    loop {
        let disks = ["/dev/vda", "/dev/sda"].map(PathBuf::from);
        if let Some(disk) = disks.into_iter().find(|disk| disk.exists()) {
            return disk;
        }
        sleep(TICK);
    }
}

fn watch(path: &Path, name: String, generation: String) -> ! {
    let disk = insist("open", || Disk::open(path));
    let mut witness = Witness::start(disk, name, generation);
    let pause =
        Duration::from_secs(std::env::var("PAUSE_SECONDS").map_or(0, |text| text.parse().unwrap_or(0)));
    let mut began = Instant::now();
    loop {
        witness.tick();
        sleep(TICK.saturating_sub(began.elapsed()));
        let took = began.elapsed();
        if took > STILL {
            log(&format!("disk: stood still for {} ms", took.as_millis()));
        }
        sleep(pause);
        began += took + pause;
    }
}

fn main() {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    let path = |given: &[&str]| given.first().map_or_else(first_disk, PathBuf::from);
    match words[..] {
        ["watch", name, generation, ref disk @ ..] if disk.len() < 2 => {
            watch(&path(disk), name.into(), generation.into())
        }
        ["show", ref disk @ ..] if disk.len() < 2 => {
            let mut disk = insist("open", || Disk::open(&path(disk)));
            let layout = Layout::new(None, disk.bytes());
            let status = disk.read(layout.status_at());
            println!("{}", String::from_utf8_lossy(status).trim_end_matches(['\n', '\0']));
        }
        _ => {
            eprintln!(
                "disk show [DISK]: what the witness wrote last\ndisk watch NAME GENERATION [DISK]: be it"
            );
            std::process::exit(2);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DISK: u64 = 64 << 20;

    fn layout() -> Layout {
        Layout::new(Some(20 << 20), DISK)
    }

    fn record(count: u64) -> Record {
        Record { count, generation: "7".into(), name: "web".into() }
    }

    #[test]
    fn the_slots_lie_between_the_image_and_the_status() {
        let layout = layout();
        assert_eq!(layout.place(0), Some(20 << 20));
        assert!(layout.place(SLOTS - 1).is_some_and(|last| last > DISK * 9 / 10));
        assert!(layout.place(SLOTS - 1).is_some_and(|last| last + BLOCK as u64 <= layout.status_at()));
        assert_eq!(Layout::new(Some(20 << 20), 21 << 20).place(0), None, "no room");
        assert_eq!(Layout::new(None, DISK).place(0), None, "the disk may hold anything");
    }

    #[test]
    fn a_slot_holds_the_greatest_count_that_was_written_to_it() {
        assert_eq!([expected(0, 0), expected(1, 0), expected(5, 4)], [None; 3]);
        assert_eq!(expected(0, 63), None);
        assert_eq!(expected(0, 64), Some(64));
        assert_eq!(expected(1, 64), Some(1));
        for count in 0..300 {
            for slot in 0..SLOTS {
                let greatest = (1..=count).rev().find(|number| number % SLOTS == slot);
                assert_eq!(expected(slot, count), greatest, "slot {slot} after {count}");
            }
        }
    }

    #[test]
    fn a_block_may_hold_the_expected_count_or_the_one_in_flight() {
        let layout = layout();
        let judge = |count, written| {
            layout.judge(written % SLOTS, count, &layout.encode(written % SLOTS, &record(written)))
        };
        assert_eq!(judge(100, 100), Ok(Some(record(100))));
        assert_eq!(judge(100, 37), Ok(Some(record(37))));
        assert_eq!(judge(100, 101), Ok(Some(record(101))));
        assert!(
            judge(100, 102).is_err_and(|how| how.contains("expected count 38, found count 102 of web 7"))
        );
        assert!(judge(100, 36).is_err_and(|how| how.contains("expected count 100, found count 36")));
        assert_eq!(judge(0, 1), Ok(Some(record(1))));
        assert!(judge(0, 5).is_err_and(|how| how.contains("expected nothing yet")), "the status went back");
    }

    #[test]
    fn a_block_that_is_damaged_torn_misplaced_or_missing_is_wrong() {
        let layout = layout();
        let good = layout.encode(5, &record(5));
        let how = |block: &[u8]| layout.judge(5, 5, block).expect_err("it is wrong");
        for at in [0, 20, 100, BLOCK - 1] {
            let mut block = good.clone();
            block[at] ^= 1;
            how(&block);
        }
        let torn = [&layout.encode(5, &record(69))[..512], &good[512..]].concat();
        assert!(how(&torn).contains("torn block, which began as count 69"));
        assert!(how(&layout.encode(6, &record(6))).contains("belongs to slot 6"));
        assert!(how(&[0; BLOCK]).ends_with("found zeros"));
    }

    #[test]
    fn a_slot_that_was_never_written_may_hold_anything() {
        let layout = layout();
        assert_eq!(layout.judge(5, 4 - 1, &[0; BLOCK]), Ok(None));
        assert_eq!(layout.judge(5, 0, &[b'x'; BLOCK]), Ok(None));
        let smaller = Layout::new(Some(20 << 20), DISK / 2);
        assert_eq!(layout.judge(0, 0, &smaller.encode(0, &record(640))), Ok(None), "the disk grew");
    }

    #[test]
    fn the_count_is_the_last_word_of_the_status() {
        assert_eq!(count_of(&[0; BLOCK]), Ok(0));
        assert_eq!(count_of(b"web 7 42\nwrong 0\n"), Ok(42));
        assert!(count_of(b"web 42\n").is_err());
        assert!(count_of(&[0xff; BLOCK]).is_err());
    }

    #[test]
    fn the_image_is_as_large_as_its_file_system_says() {
        let mut block = [0; BLOCK];
        assert_eq!(image_bytes(&block), None);
        block[12] = 2;
        block[510] = 0x55;
        block[511] = 0xaa;
        block[33] = 0xa0;
        assert_eq!(image_bytes(&block), Some(20 << 20));
        block[19] = 0;
        block[20] = 0x40;
        assert_eq!(image_bytes(&block), Some(8 << 20));
    }
}
