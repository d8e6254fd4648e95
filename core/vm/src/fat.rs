//! Builds a disk image that holds a few files, in FAT12 with long file names.
//!
//! A sector, a cluster, each of the two FATs and the root directory are all 4096 bytes long. Linux mounts FAT
//! only if its sectors are at least as large as those of the device. This size therefore works on any kind of
//! disk and on a CD-ROM. The same files always yield the same bytes. The image is written once and has no
//! subdirectories.
//!
//! Source: Microsoft FAT Specification, 30 August 2005.

use alloc::{format, vec, vec::Vec};

/// Size of a sector, a cluster, a FAT and the root directory.
const BLOCK: usize = 4096;
/// Number of blocks before the first cluster: the boot sector, two FATs and the root directory.
const HEADER_BLOCKS: usize = 4;
/// The first cluster's number.
const FIRST_CLUSTER: usize = 2;
/// Number of clusters that a one-block FAT with 12-bit entries can describe.
const CLUSTERS_MAX: usize = BLOCK * 8 / 12 - FIRST_CLUSTER;
/// The FAT entry that marks the last cluster of a file.
const END_OF_CHAIN: usize = 0xfff;
/// Byte offsets of the characters in a long-name directory entry.
const CHARACTERS_AT: [usize; 13] = [1, 3, 5, 7, 9, 14, 16, 18, 20, 22, 24, 28, 30];
/// 1 January 1980, the earliest date in FAT.
const DATE: u16 = 1 << 5 | 1;

/// Builds the image, or returns `None` if the files do not fit. Each name must have at least six characters
/// and no dot.
///
/// The image is a FAT12 file system: a boot sector, two copies of the allocation table, the root folder and the data. A
/// cluster is its unit of allocation, here one block.
pub(crate) fn disk(label: &[u8; 11], files: &[(&str, &[u8])]) -> Option<Vec<u8>> {
    let clusters: usize = files.iter().map(|(_, content)| content.len().div_ceil(BLOCK)).sum();
    if clusters > CLUSTERS_MAX {
        return None;
    }

    let mut disk = boot_sector(label, HEADER_BLOCKS + clusters);
    let mut table = vec![0; BLOCK];
    // The first two entries belong to no cluster.
    set(&mut table, 0, 0xff8);
    set(&mut table, 1, END_OF_CHAIN);

    // The attribute 0x08 marks the first entry of the folder as the volume label.
    let mut folder = entry(label, 0x08, 0, 0).to_vec();
    let mut data = Vec::new();

    for (number, (name, content)) in (1..).zip(files) {
        let first = FIRST_CLUSTER + data.len() / BLOCK;

        // Each file has a long name, and a short one of 11 characters such as `USER-D~1`. An empty file has no cluster.
        let short = format!("{:.6}~{number}   ", name.to_ascii_uppercase());
        let attributes = 0;
        let start_cluster = if content.is_empty() { 0 } else { first };
        folder.extend(long_name(name, short.as_bytes()));
        folder.extend(entry(short.as_bytes(), attributes, start_cluster, content.len()));

        data.extend_from_slice(content);
        data.resize(data.len().next_multiple_of(BLOCK), 0);

        // Each entry of the table names the next cluster of the file.
        let end = FIRST_CLUSTER + data.len() / BLOCK;
        for cluster in first..end {
            set(&mut table, cluster, if cluster + 1 == end { END_OF_CHAIN } else { cluster + 1 });
        }
    }

    folder.resize(BLOCK, 0);
    for part in [&table, &table, &folder, &data] {
        disk.extend_from_slice(part);
    }
    Some(disk)
}

/// Returns the content of a file in an image that [`disk`] has built. The clusters of its files are in order.
pub(crate) fn file<'a>(disk: &'a [u8], name: &str) -> Option<&'a [u8]> {
    let short = format!("{:.6}~", name.to_ascii_uppercase());
    let folder = disk.get((HEADER_BLOCKS - 1) * BLOCK..HEADER_BLOCKS * BLOCK)?;
    let entry = folder.chunks(32).find(|entry| entry[11] == 0 && entry.starts_with(short.as_bytes()))?;

    let cluster = usize::from(u16::from_le_bytes([entry[26], entry[27]]));
    let bytes = u32::from_le_bytes(*entry.last_chunk()?) as usize;
    disk.get((HEADER_BLOCKS + cluster.saturating_sub(FIRST_CLUSTER)) * BLOCK..)?.get(..bytes)
}

fn boot_sector(label: &[u8; 11], blocks: usize) -> Vec<u8> {
    let mut sector = vec![0; BLOCK];
    let mut put = |at: usize, bytes: &[u8]| sector[at..at + bytes.len()].copy_from_slice(bytes);
    put(0, &[0xeb, 0x3c, 0x90]);
    put(3, b"HOLDFAST");
    put(11, &(BLOCK as u16).to_le_bytes());
    // Sectors per cluster, reserved sectors, number of FATs.
    put(13, &[1, 1, 0, 2]);
    put(17, &(BLOCK as u16 / 32).to_le_bytes());
    put(19, &(blocks as u16).to_le_bytes());
    // Media type (fixed disk), sectors per FAT, sectors per track, number of heads.
    put(21, &[0xf8, 1, 0, 1, 0, 1, 0]);
    // BIOS drive number, a reserved byte, and the signature which says that a serial number, label and file
    // system type follow.
    put(36, &[0x80, 0, 0x29]);
    put(39, b"seed");
    put(43, label);
    put(54, b"FAT12   ");
    // Boot code: try the next boot device (int 18h), and halt if there is none.
    put(62, &[0xcd, 0x18, 0xf4, 0xeb, 0xfd]);
    put(510, &[0x55, 0xaa]);
    sector
}

/// Sets the FAT entry of `cluster`. Two entries share three bytes.
fn set(table: &mut [u8], cluster: usize, next: usize) {
    let at = cluster * 3 / 2;
    let shift = cluster % 2 * 4;
    table[at] |= (next << shift) as u8;
    table[at + 1] |= (next << shift >> 8) as u8;
}

/// Builds a directory entry.
fn entry(name: &[u8], attributes: u8, cluster: usize, bytes: usize) -> [u8; 32] {
    let mut entry = [0; 32];
    entry[..11].copy_from_slice(name);
    entry[11] = attributes;
    for at in [16, 18, 24] {
        entry[at..at + 2].copy_from_slice(&DATE.to_le_bytes());
    }
    entry[26..28].copy_from_slice(&(cluster as u16).to_le_bytes());
    entry[28..].copy_from_slice(&(bytes as u32).to_le_bytes());
    entry
}

/// Builds the long-name entries that precede the short-name entry. The last part of the name comes first.
fn long_name(name: &str, short: &[u8]) -> Vec<u8> {
    let sum = short.iter().fold(0u8, |sum, byte| sum.rotate_right(1).wrapping_add(*byte));
    let characters: Vec<u16> = name.encode_utf16().collect();
    let parts = characters.chunks(CHARACTERS_AT.len());
    let count = parts.len();
    let mut entries = Vec::new();
    for (before, part) in parts.enumerate().rev() {
        let mut entry = [0; 32];
        entry[0] = (before as u8 + 1) | if before + 1 == count { 0x40 } else { 0 };
        entry[11] = 0x0f;
        entry[13] = sum;
        let padded = part.iter().copied().chain([0]).chain(core::iter::repeat(0xffff));
        for (at, character) in CHARACTERS_AT.into_iter().zip(padded) {
            entry[at..at + 2].copy_from_slice(&character.to_le_bytes());
        }
        entries.extend(entry);
    }
    entries
}
