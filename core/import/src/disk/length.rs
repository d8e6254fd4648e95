//! Detects truncated images. QEMU does not: it reads zeros after the end, and treats a lost table as an empty one.
//!
//! Sources: QEMU's "Qcow2 Image File Format", Microsoft's MS-VHDX and "Virtual Hard Disk Image Format Specification",
//! ECMA-119, and chapter 5 of the UEFI specification.

use super::{DiskError, SECTOR, big, little, need};
use alloc::vec::Vec;

const QCOW2_OFFSET: u64 = 0x00ff_ffff_ffff_fe00;
const QCOW2_COMPRESSED: u64 = 1 << 62;
const QCOW2_ZERO: u64 = 1;
const QCOW2_SUBCLUSTERS: u64 = 1 << 4;
const QCOW2_MAX_L1_BYTES: u64 = 32 << 20;
const VHDX_REGIONS_AT: u64 = 192 << 10;
const VHDX_HEADERS_AT: [u64; 2] = [64 << 10, 128 << 10];
/// The first fields of the GUIDs of the metadata region, and of its item with the file's parameters.
const VHDX_METADATA: u64 = 0x8b7c_a206;
const VHDX_PARAMETERS: u64 = 0xcaa1_6737;
const VHDX_HAS_PARENT: u64 = 2;
const VHD_DIFFERENCING: u64 = 4;
const ISO_VOLUME_AT: usize = 32 << 10;
const MBR_PROTECTIVE: u8 = 0xee;
/// Number of bytes at the start of a raw disk that hold its partition table. A VHDX's region table has the same size.
const TABLE_BYTES: u64 = 64 << 10;

/// The `format` of a VHDX that `qemu-img` has refused. [`check_length`] then fails only if it finds the reason.
pub const REFUSED_VHDX: &str = "refused-vhdx";

/// Checks a file that `qemu-img` has opened in this `format`. `read` returns the bytes at an offset.
pub fn check_length<E: From<DiskError>>(
    format: &str,
    length: u64,
    read: impl Fn(u64, usize) -> Result<Vec<u8>, E>,
) -> Result<(), E> {
    let read = |at: u64, bytes: u64| -> Result<Vec<u8>, E> {
        need(at.saturating_add(bytes), length)?;
        read(at, bytes as usize)
    };
    let needed = match format {
        "qcow2" => qcow2_end(read)?,
        REFUSED_VHDX if vhdx_has_parent(|at, bytes| read(at, bytes).ok()) == Some(true) => {
            return Err(DiskError::Checkpoint.into());
        }
        REFUSED_VHDX if vhdx_has_open_log(|at, bytes| read(at, bytes).ok()) => {
            return Err(DiskError::OpenLog.into());
        }
        REFUSED_VHDX => 0,
        // QEMU itself checks that the data blocks lie within the file, in whole sectors. It does not check the table that
        // lists them.
        "vhdx" => {
            let table = read(VHDX_REGIONS_AT, TABLE_BYTES)?;
            let regions = table[16..].chunks(32).take(little(&table, 8, 4) as usize);
            let ends = regions.map(|region| little(region, 16, 8).saturating_add(little(region, 24, 4)));
            ends.fold(length.next_multiple_of(SECTOR), u64::max)
        }
        "vpc" => match read(length.saturating_sub(SECTOR), SECTOR)? {
            footer if !footer.starts_with(b"conectix") => return Err(DiskError::EndMissing("footer").into()),
            footer if big(&footer, 60, 4) == VHD_DIFFERENCING => return Err(DiskError::Differencing.into()),
            // A dynamic disk also begins with its footer.
            _ => 2 * SECTOR,
        },
        _ => return Ok(check_raw_length(&read(0, length.min(TABLE_BYTES))?, length)?),
    };
    Ok(need(needed, length)?)
}

/// Follows the region table and the metadata table to the file's parameters (MS-VHDX 2.2.3 and 2.6).
fn vhdx_has_parent(read: impl Fn(u64, u64) -> Option<Vec<u8>>) -> Option<bool> {
    let regions = read(VHDX_REGIONS_AT, TABLE_BYTES)?;
    let region = regions[16..].chunks(32).find(|entry| little(entry, 0, 4) == VHDX_METADATA)?;
    let start = little(region, 16, 8);
    let items = read(start, TABLE_BYTES)?;
    let item = items.chunks(32).find(|entry| little(entry, 0, 4) == VHDX_PARAMETERS)?;
    let parameters = read(start.checked_add(little(item, 16, 4))?, 8)?;
    Some(little(&parameters, 4, 4) & VHDX_HAS_PARENT != 0)
}

/// Returns true if the header with the higher sequence number has the GUID of a log (MS-VHDX 2.2.2).
fn vhdx_has_open_log(read: impl Fn(u64, u64) -> Option<Vec<u8>>) -> bool {
    let headers = VHDX_HEADERS_AT.into_iter().filter_map(|at| read(at, 64));
    let current = headers.filter(|it| it.starts_with(b"head")).max_by_key(|it| little(it, 8, 8));
    current.is_some_and(|header| header[48..].iter().any(|byte| *byte != 0))
}

/// Reads all tables, and returns the end of the last data.
///
/// A qcow2 file stores data in clusters. Its L1 table points to L2 tables, whose entries point to the clusters. `read`
/// takes an offset and a length, and `big` reads the big-endian field with a given offset and width.
fn qcow2_end<E: From<DiskError>>(read: impl Fn(u64, u64) -> Result<Vec<u8>, E>) -> Result<u64, E> {
    let header = read(0, SECTOR)?;
    let cluster_bits = big(&header, 20, 4);
    let disk_bytes = big(&header, 24, 8);
    let l1_bytes = big(&header, 36, 4) * 8;
    if !(9..=21).contains(&cluster_bits) || l1_bytes > QCOW2_MAX_L1_BYTES {
        return Err(DiskError::Damaged("header").into());
    }

    let version = big(&header, 4, 4);
    let incompatible_features = big(&header, 72, 8);
    let has_subclusters = version > 2 && incompatible_features & QCOW2_SUBCLUSTERS != 0;
    let cluster = 1_u64 << cluster_bits;
    let entry_bytes = if has_subclusters { 16 } else { 8 };
    let l1_offset = big(&header, 40, 8);

    let mut end = 0;
    let mut seen = alloc::collections::BTreeSet::new();
    for (index, table) in (0_u64..).zip(read(l1_offset, l1_bytes)?.chunks(8)) {
        let table = big(table, 0, 8) & QCOW2_OFFSET;
        if table == 0 || !seen.insert(table) {
            continue;
        }

        // Number the clusters across all L2 tables, which gives their position on the virtual disk.
        let first_cluster = index * (cluster / entry_bytes);
        let entries = read(table, cluster)?;
        for (number, bytes) in (first_cluster..).zip(entries.chunks(entry_bytes as usize)) {
            let entry = big(bytes, 0, 8);
            if entry & QCOW2_COMPRESSED != 0 {
                // The entry of a compressed cluster holds its offset, and above that the number of additional sectors.
                let offset_bits = 62 - (cluster_bits - 8);
                let at = entry % (1 << offset_bits);
                let more_sectors = (entry % QCOW2_COMPRESSED) >> offset_bits;
                end = end.max((at / SECTOR + 1 + more_sectors) * SECTOR);
            } else if entry & QCOW2_ZERO == 0 && entry & QCOW2_OFFSET != 0 {
                // A cluster has 32 subclusters. Count them up to the last one that is allocated.
                let parts = if has_subclusters {
                    let allocation_bitmap = big(bytes, 12, 4);
                    u64::BITS - allocation_bitmap.leading_zeros()
                } else {
                    32
                };

                // The disk may end within its last cluster.
                let left_on_disk = disk_bytes.saturating_sub(number * cluster);
                let used = (cluster / 32 * u64::from(parts)).min(left_on_disk);
                if used > 0 {
                    end = end.max((entry & QCOW2_OFFSET) + used);
                }
            }
        }
    }
    Ok(end)
}

/// Checks a raw file against the partition table or the ISO volume in its first bytes. Nothing else states its length.
pub fn check_raw_length(head: &[u8], length: u64) -> Result<(), DiskError> {
    let from = |at: usize| head.get(at..).unwrap_or_default();
    let volume = from(ISO_VOLUME_AT);
    let gpt = from(SECTOR as usize);
    // An ISO has each number in both byte orders.
    if volume.starts_with(b"\x01CD001") && little(volume, 80, 4) == big(volume, 84, 4) {
        return need(little(volume, 80, 4) * little(volume, 128, 2), length);
    }
    let mbr = || from(446).chunks(16).take(4);
    let sectors = if !from(510).starts_with(b"\x55\xaa") || mbr().any(|entry| entry[0] & 0x7f != 0) {
        None
    } else if mbr().all(|entry| entry[4] != MBR_PROTECTIVE) {
        mbr().filter(|entry| entry[4] != 0).map(|entry| little(entry, 8, 4) + little(entry, 12, 4)).max()
    } else if gpt.starts_with(b"EFI PART") && little(gpt, 84, 4) == 128 {
        let entries = from(little(gpt, 72, 8).saturating_mul(SECTOR) as usize).chunks(128);
        let used = entries.take(little(gpt, 80, 4) as usize).filter(|entry| little(entry, 0, 8) != 0);
        used.map(|entry| little(entry, 40, 8).saturating_add(1)).max()
    } else {
        None
    };
    let needed = sectors.unwrap_or(0).saturating_mul(SECTOR);
    if length < needed { Err(DiskError::PartitionCut { length, needed }) } else { Ok(()) }
}
