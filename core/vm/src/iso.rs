//! Builds the image of a CD that holds a Windows answer file.
//!
//! Windows Setup searches only removable media, and expects `Autounattend.xml` or `Unattend.xml`, depending on its
//! version and phase. The one file therefore has both names. The same file always yields the same bytes.
//!
//! Source: ECMA-119, interchange level 2; Microsoft's "Windows Setup Automation Overview".

use alloc::{vec, vec::Vec};

const SECTOR: usize = 2048;
/// The image is a volume, whose size must be a multiple of this.
const BLOCK: usize = 4096;
/// The numbers of the sectors that follow the empty system area.
const PRIMARY_DESCRIPTOR: usize = 16;
const TERMINATOR: usize = 17;
const LITTLE_ENDIAN_PATHS: usize = 18;
const BIG_ENDIAN_PATHS: usize = 19;
const ROOT: usize = 20;
const CONTENT: usize = 21;
/// The file's names, in the order that a directory requires.
const NAMES: [&[u8]; 2] = [b"AUTOUNATTEND.XML;1", b"UNATTEND.XML;1"];
/// Length of a directory record without its name.
const RECORD_HEAD: usize = 33;
/// Length of a path table that has only the root.
const PATH_TABLE_BYTES: usize = 10;
const DIRECTORY_FLAG: u8 = 2;

/// Builds the image.
pub(crate) fn disc(content: &[u8]) -> Vec<u8> {
    let bytes = (CONTENT * SECTOR + content.len()).next_multiple_of(BLOCK);
    let mut disc = vec![0; bytes];
    let mut put = |sector: usize, bytes: &[u8]| disc[sector * SECTOR..][..bytes.len()].copy_from_slice(bytes);

    put(PRIMARY_DESCRIPTOR, &primary_descriptor(bytes / SECTOR));
    put(TERMINATOR, b"\xffCD001\x01");
    put(LITTLE_ENDIAN_PATHS, &[1, 0, ROOT as u8, 0, 0, 0, 1, 0]);
    put(BIG_ENDIAN_PATHS, &[1, 0, 0, 0, 0, ROOT as u8, 0, 1]);

    // A directory begins with itself and its parent, whose names are the bytes 0 and 1.
    let mut root = [[0], [1]].map(|name| record(&name, ROOT, SECTOR, DIRECTORY_FLAG)).concat();
    root.extend(NAMES.iter().flat_map(|name| record(name, CONTENT, content.len(), 0)));
    put(ROOT, &root);
    put(CONTENT, content);
    disc
}

/// Returns the file of an image that [`disc`] has built.
pub(crate) fn file(disc: &[u8]) -> Option<&[u8]> {
    let record = disc.get(ROOT * SECTOR + 2 * (RECORD_HEAD + 1)..)?;
    let is_ours = disc[PRIMARY_DESCRIPTOR * SECTOR..].starts_with(b"\x01CD001")
        && record.get(RECORD_HEAD..)?.starts_with(NAMES[0]);
    if !is_ours {
        return None;
    }
    let bytes = u32::from_le_bytes(*record[10..].first_chunk()?) as usize;
    disc.get(CONTENT * SECTOR..)?.get(..bytes)
}

/// Builds the primary volume descriptor (ECMA-119 8.4).
fn primary_descriptor(sectors: usize) -> Vec<u8> {
    let mut descriptor = vec![0; SECTOR];
    // The identifiers are padded with spaces.
    descriptor[8..72].fill(b' ');
    descriptor[190..813].fill(b' ');
    let mut put = |at: usize, bytes: &[u8]| descriptor[at..at + bytes.len()].copy_from_slice(bytes);

    put(0, b"\x01CD001\x01");
    put(40, b"UNATTEND");
    put(80, &both_orders(sectors));
    // The size of the volume set, the number of this volume, and the sector size, each in both byte orders.
    put(120, &[1, 0, 0, 1, 1, 0, 0, 1, 0, 8, 8, 0]);
    put(132, &both_orders(PATH_TABLE_BYTES));
    put(140, &(LITTLE_ENDIAN_PATHS as u32).to_le_bytes());
    put(148, &(BIG_ENDIAN_PATHS as u32).to_be_bytes());
    put(156, &record(&[0], ROOT, SECTOR, DIRECTORY_FLAG));
    // Four dates that are not specified, and the version of the file structure.
    for at in [813, 830, 847, 864] {
        put(at, &[b'0'; 16]);
    }
    put(881, &[1]);
    descriptor
}

/// Builds a directory record (ECMA-119 9.1).
fn record(name: &[u8], sector: usize, bytes: usize, flags: u8) -> Vec<u8> {
    let length = (RECORD_HEAD + name.len()).next_multiple_of(2);
    let mut record = vec![length as u8, 0];
    record.extend(both_orders(sector));
    record.extend(both_orders(bytes));
    // 1 January 2000.
    record.extend([100, 1, 1, 0, 0, 0, 0]);
    // The file is not interleaved, and is on the first volume.
    record.extend([flags, 0, 0, 1, 0, 0, 1, name.len() as u8]);
    record.extend(name);
    record.resize(length, 0);
    record
}

fn both_orders(number: usize) -> Vec<u8> {
    let number = number as u32;
    [number.to_le_bytes(), number.to_be_bytes()].concat()
}
