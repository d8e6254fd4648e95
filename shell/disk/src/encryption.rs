//! Finds out whether dm-crypt lies below a device or a file, and recognises a LUKS header (docs/design/copies.md#encrypted-disks).
//!
//! This module only reads. It sees through partitions, loop devices, LVM and RAID. It does not see a drive's own
//! encryption, or the devices of a file system that manages them itself, such as Btrfs or ZFS.
//!
//! Source: "LUKS2 On-Disk Format Specification", section 2.1. LUKS1 has its magic and its UUID in the same places.

use crate::devices::{BACKING_FILE, attribute, node_of, sysfs_folder};
use crate::error::DiskError;
use crate::signatures::partition_offsets;
use std::fs;
use std::ops::Range;
use std::os::unix::fs::{FileExt, FileTypeExt, MetadataExt};
use std::path::{Path, PathBuf};

const LUKS_MAGIC: &[u8] = b"LUKS\xba\xbe";
const LUKS_UUID_BYTES: Range<usize> = 168..208;
/// Maximum number of devices on top of each other. A loop device can lead back to itself through a mount.
const MAX_DEPTH: u32 = 16;

/// The encryption below a device or file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layers {
    /// True if every byte passes through dm-crypt on its way to a drive.
    pub is_encrypted: bool,
    /// The UUIDs of the LUKS devices that must be unlocked first, as in [`luks_uuid`].
    pub luks_uuids: Vec<String>,
}

/// Returns the encryption below a device, a file or a folder. Blocks for as long as a file system on the way hangs.
pub fn encryption_below(path: &Path) -> Layers {
    below_path(path, MAX_DEPTH)
}

/// Returns the UUID in the LUKS header with which `head` begins, as 32 hexadecimal digits.
pub fn luks_uuid(head: &[u8]) -> Option<String> {
    let field = head.get(LUKS_UUID_BYTES).filter(|_| head.starts_with(LUKS_MAGIC))?;
    Some(field.iter().filter(|byte| byte.is_ascii_hexdigit()).map(|byte| char::from(*byte)).collect())
}

/// Returns true if a device or file, or one of its partitions, begins with a LUKS header.
pub fn contains_luks(path: &Path) -> Result<bool, DiskError> {
    let file = fs::File::open(path).map_err(|e| DiskError::os(path, "open it", e))?;
    let has_header = |offset: u64| {
        let mut magic = [0; LUKS_MAGIC.len()];
        // A table may list a partition beyond the end of the device.
        file.read_exact_at(&mut magic, offset).is_ok() && magic == LUKS_MAGIC
    };
    Ok(has_header(0) || partition_offsets(path)?.into_iter().any(has_header))
}

/// Returns the device that holds the ciphertext of a dm-crypt device. Returns `None` for any other path.
pub fn ciphertext_device(path: &Path) -> Option<PathBuf> {
    let device = fs::metadata(path).ok().filter(|meta| meta.file_type().is_block_device())?;
    node_of(&ciphertext_folder(&sysfs_folder(device.rdev()))?)
}

/// Like [`ciphertext_device`], but for folders in sysfs.
pub(crate) fn ciphertext_folder(folder: &Path) -> Option<PathBuf> {
    crypt_layer(folder).and_then(|_| lower_devices(folder).pop())
}

fn below_path(path: &Path, depth: u32) -> Layers {
    let Ok(meta) = fs::metadata(path) else { return Layers::default() };
    let device = if meta.file_type().is_block_device() { meta.rdev() } else { meta.dev() };
    below_device(&sysfs_folder(device), depth)
}

fn below_device(folder: &Path, depth: u32) -> Layers {
    let Some(depth) = depth.checked_sub(1) else { return Layers::default() };
    if let Some(layer) = crypt_layer(folder) {
        return layer;
    }
    if attribute(folder, "partition").is_some() {
        return below_device(&folder.join(".."), depth);
    }
    if let Some(file) = attribute(folder, BACKING_FILE) {
        return below_path(Path::new(&file), depth);
    }

    // A single plain member of a mirror or a volume group reveals data.
    let members = Vec::from_iter(lower_devices(folder).iter().map(|member| below_device(member, depth)));
    Layers {
        is_encrypted: !members.is_empty() && members.iter().all(|member| member.is_encrypted),
        luks_uuids: members.into_iter().flat_map(|member| member.luks_uuids).collect(),
    }
}

/// Returns the layer that a device is, if it encrypts. cryptsetup names its devices `CRYPT-TYPE-[UUID-]NAME`, also those
/// that only check their data.
fn crypt_layer(folder: &Path) -> Option<Layers> {
    let id = attribute(folder, "dm/uuid")?;
    let luks_uuids = match id.split('-').collect::<Vec<_>>()[..] {
        ["CRYPT", "LUKS1" | "LUKS2", uuid, ..] => vec![uuid.to_owned()],
        ["CRYPT", "PLAIN", ..] => Vec::new(),
        _ => return None,
    };
    Some(Layers { is_encrypted: true, luks_uuids })
}

/// Returns the folders of the devices from which the device mapper or md has built a device.
fn lower_devices(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder.join("slaves")).into_iter().flatten().flatten();
    let mut devices = Vec::from_iter(entries.map(|entry| entry.path()));
    devices.sort();
    devices
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each case lists files of sysfs below the folder `top`, with their content.
    #[test]
    fn a_device_is_encrypted_only_if_all_ways_to_a_drive_are() {
        let check = |device: &str, files: &[(&str, &str)], is_encrypted: bool, uuids: &[&str]| {
            let sysfs = tempfile::tempdir().unwrap();
            for (name, content) in files {
                let file = sysfs.path().join(name);
                fs::create_dir_all(file.parent().unwrap()).unwrap();
                fs::write(file, format!("{content}\n")).unwrap();
            }
            let expected = Layers { is_encrypted, luks_uuids: uuids.iter().map(|it| (*it).into()).collect() };
            assert_eq!(below_device(&sysfs.path().join(device), MAX_DEPTH), expected, "{files:?}");
        };

        let first = ("top/slaves/dm-1/dm/uuid", "CRYPT-LUKS2-aa-data-1");
        let second = ("top/slaves/dm-2/dm/uuid", "CRYPT-LUKS1-bb-data-2");
        check("top", &[("top/size", "8")], false, &[]);
        check("top", &[("top/dm/uuid", "CRYPT-LUKS2-aa-data-1")], true, &["aa"]);
        check("top", &[("top/dm/uuid", "CRYPT-PLAIN-swap")], true, &[]);
        check("top", &[("top/dm/uuid", "CRYPT-INTEGRITY-data"), ("top/slaves/sda/size", "8")], false, &[]);
        check("top", &[("top/dm/uuid", "LVM-x"), first, second], true, &["aa", "bb"]);
        check("top", &[("top/dm/uuid", "LVM-x"), first, ("top/slaves/sda/size", "8")], false, &["aa"]);
        check("top/p1", &[("top/p1/partition", "1"), first], true, &["aa"]);
    }
}
