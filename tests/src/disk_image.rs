//! Deliberately corrupts a host's disk file. Blocks are found by their content, so the module needs little
//! knowledge of the disk format. It knows only where the journal ends, and the header layout of an extent's
//! metadata page.

use crate::pattern::BLOCK;
use holdfast_checksum::{block_checksum, crc32c};
use rustix::fs::{Advice, SeekFrom, fadvise, seek};
use rustix::io::Errno;
use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

/// Size of the superblock area. The journal takes a sixteenth of the disk, within the bounds below. See
/// docs/formats.md.
const HEADER: u64 = 64 << 10;
const JOURNAL_MIN: u64 = 64 << 20;
const JOURNAL_MAX: u64 = 4 << 30;
const STEP: u64 = 1 << 20;

/// An open disk file of a host.
pub struct DiskImage {
    file: File,
    size: u64,
}

/// All non-zero blocks located after the journal, keyed by byte offset.
pub struct Snapshot(BTreeMap<u64, Vec<u8>>);

impl DiskImage {
    /// Opens a disk file. The daemon must be stopped, unless a method states otherwise.
    pub fn open(path: &Path) -> DiskImage {
        let file = File::options().read(true).write(true).open(path).expect("the disk file can be opened");
        let size = file.metadata().expect("a file has a size").len();
        // Disable read-ahead. Otherwise the kernel caches unwritten ranges, and `SEEK_DATA` then reports
        // those holes as data.
        fadvise(&file, 0, None, Advice::Random).expect("the disk is a regular file");
        DiskImage { file, size }
    }

    fn journal_end(&self) -> u64 {
        HEADER + (self.size / 16).clamp(JOURNAL_MIN, JOURNAL_MAX)
    }

    /// Returns true if the data area after the journal contains this block. The daemon may be running.
    pub fn holds(&self, content: &[u8]) -> bool {
        !self.find_offsets(self.journal_end(), content).is_empty()
    }

    /// Flips a bit in the last block on the disk that equals `content`. This damages the block in the data
    /// area and leaves its journal record intact. Panics if the block has not been written back from the
    /// journal yet.
    pub fn flip_bit_of(&self, content: &[u8]) {
        let places = self.find_offsets(0, content);
        let offset = *places.last().expect("the disk holds the block");
        assert!(offset >= self.journal_end(), "the block lies in the journal only: it was not written back");
        self.flip_bit_at(offset, content);
    }

    /// Returns the byte offset of this content in the journal. Panics unless it is the only occurrence on the
    /// disk.
    pub fn offset_in_journal(&self, content: &[u8]) -> u64 {
        let places = self.find_offsets(0, content);
        crate::wait::assert_in_time(places.len() < 2, "the block was written back before the daemon ended");
        assert!(matches!(places[..], [at] if at < self.journal_end()), "it is at {places:?}");
        places[0]
    }

    /// Flips a bit of this content in the journal. Panics unless it is the only occurrence on the disk.
    pub fn flip_bit_in_journal(&self, content: &[u8]) {
        self.flip_bit_at(self.offset_in_journal(content), content);
    }

    /// Flips a bit in the header of the journal batch that holds this content.
    pub fn flip_bit_in_batch_header(&self, content: &[u8]) {
        let end = self.find_offsets(0, content)[0];
        let mut header = None;
        self.each_block(HEADER, |offset, block| {
            if offset < end && block.starts_with(b"HFJOURNL") {
                header = Some((offset, block.to_vec()));
            }
        });
        let (offset, block) = header.expect("the journal has a batch");
        self.flip_bit_at(offset, &block);
    }

    /// Flips a bit in the newest metadata page of `extent` in the first segment, wherever that page is
    /// stored. The daemon may be running if it is not using the page.
    pub fn flip_bit_in_page(&self, extent: u32) {
        let newest = self.newest_page(extent);
        assert!(!newest.is_empty(), "the extent has a page");
        for offset in newest {
            let mut block = [0; BLOCK];
            self.file.read_exact_at(&mut block, offset).expect("the page can be read");
            self.flip_bit_at(offset, &block);
        }
    }

    /// Flips a bit of a block in the first segment, and gives its page the matching checksums. The copy then differs
    /// from the others, and its own disk cannot tell. If `is_older` is true, the block also gets a lower LSN.
    pub fn falsify(&self, block: u64, content: &[u8], is_older: bool) {
        self.flip_bit_of(content);
        let mut changed = content.to_vec();
        changed[100] ^= 1;
        for offset in self.newest_page((block / 256) as u32) {
            let mut page = [0; BLOCK];
            self.file.read_exact_at(&mut page, offset).expect("the page can be read");
            page[160 + 4 * (block % 256) as usize..][..4]
                .copy_from_slice(&block_checksum(&changed).to_le_bytes());
            page[1184 + 8 * (block % 256) as usize] -= u8::from(is_older);
            let checksum = crc32c(&page[12..]);
            page[8..12].copy_from_slice(&checksum.to_le_bytes());
            self.write(offset, &page);
        }
    }

    /// Overwrites both slots of the page of `extent` in the first segment with garbage.
    pub fn destroy_page(&self, extent: u32) {
        let slot = *self.newest_page(extent).first().expect("the extent has a page");
        let offset = slot - (slot - self.journal_end()) % (2 * BLOCK as u64);
        self.write(offset, &[0x5a; 2 * BLOCK]);
    }

    /// Returns the byte offsets of the newest metadata page of `extent` in the first segment. Each page has
    /// two slots on disk, and a page that was never rewritten occupies both. The daemon may be running.
    pub fn newest_page(&self, extent: u32) -> Vec<u64> {
        let mut newest = 0;
        let mut places = Vec::new();
        self.each_block(self.journal_end(), |offset, block| {
            let is_page = block.starts_with(b"HFEXTENT");
            let sequence = u64::from_le_bytes(block[24..32].try_into().expect("eight bytes"));
            if is_page && block[40..44] == [0; 4] && block[56..60] == extent.to_le_bytes() {
                if sequence > newest {
                    newest = sequence;
                    places = Vec::new();
                }
                if sequence == newest {
                    places.push(offset);
                }
            }
        });
        places
    }

    /// Returns the byte offsets of all blocks with this content, starting at `from`.
    fn find_offsets(&self, from: u64, content: &[u8]) -> Vec<u64> {
        let mut places = Vec::new();
        self.each_block(from, |offset, block| {
            if block == content {
                places.push(offset);
            }
        });
        places
    }

    fn flip_bit_at(&self, offset: u64, content: &[u8]) {
        self.write(offset + 100, &[content[100] ^ 1]);
    }

    /// Takes a snapshot of the area after the journal.
    pub fn snapshot(&self) -> Snapshot {
        let mut blocks = BTreeMap::new();
        self.each_block(self.journal_end(), |offset, block| {
            blocks.insert(offset, block.to_vec());
        });
        Snapshot(blocks)
    }

    /// Restores the blocks after the journal that differ from the snapshot.
    pub fn restore_data_area(&self, snapshot: &Snapshot) {
        let mut changed = Vec::new();
        self.each_block(self.journal_end(), |offset, block| {
            match snapshot.0.get(&offset) {
                Some(old) if old == block => {}
                Some(old) => changed.push((offset, old.clone())),
                None => changed.push((offset, vec![0; BLOCK])),
            };
        });
        assert!(!changed.is_empty(), "nothing changed behind the journal");
        changed.iter().for_each(|(offset, block)| self.write(*offset, block));
    }

    /// Overwrites bytes and syncs the file.
    pub fn write(&self, offset: u64, bytes: &[u8]) {
        self.file
            .write_all_at(bytes, offset)
            .and_then(|()| self.file.sync_all())
            .expect("the disk file can be written");
    }

    pub fn truncate(&self, size: u64) {
        self.file.set_len(size).expect("the disk file can be cut");
    }

    fn each_block(&self, from: u64, mut see: impl FnMut(u64, &[u8])) {
        let mut buffer = vec![0; STEP as usize];
        let zeros = [0; BLOCK];
        for start in (from..self.size).step_by(STEP as usize) {
            // Skip holes: most of the disk was never written.
            match seek(&self.file, SeekFrom::Data(start)) {
                Ok(data) if data >= start + STEP => continue,
                Err(Errno::NXIO) => return,
                _ => {}
            }
            let len = (self.size - start).min(STEP) as usize;
            self.file.read_exact_at(&mut buffer[..len], start).expect("the disk file can be read");
            for (i, block) in buffer[..len].chunks(BLOCK).enumerate() {
                // Compare whole slices for speed. There are gigabytes of zeros, and tests are built without
                // optimisation.
                if block != &zeros[..block.len()] {
                    see(start + (i * BLOCK) as u64, block);
                }
            }
        }
    }
}
