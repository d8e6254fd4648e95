//! Lists the block devices of this host, and reads their content without locking out other programs.

use crate::encryption::ciphertext_folder;
use crate::error::{DiskError, DiskErrorKind};
use crate::open::{is_device, read_at};
use holdfast_types::{BLOCK_BYTES, SECTOR_BYTES};
use std::fs::{self, Metadata, OpenOptions};
use std::os::unix::fs::{FileTypeExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

/// The folder in which udev keeps the properties of each device.
const UDEV_DATA: &str = "/run/udev/data";
/// The attribute that names the file behind a loop device.
pub(crate) const BACKING_FILE: &str = "loop/backing_file";

/// Returns the block devices and partitions that have at least `min_bytes`.
pub fn block_devices(min_bytes: u64) -> Vec<PathBuf> {
    let path_of = |entry: fs::DirEntry| {
        let read = |name| attribute(&entry.path(), name);
        let sectors: u64 = read("size")?.parse().ok()?;
        // The number of a device-mapper device changes at boot, but its name does not.
        let path = match read("dm/name") {
            Some(name) => Path::new("/dev/mapper").join(name),
            None => node_of(&entry.path())?,
        };
        (sectors >= min_bytes / SECTOR_BYTES as u64).then_some(path)
    };
    fs::read_dir("/sys/class/block").into_iter().flatten().flatten().filter_map(path_of).collect()
}

/// Returns the IDs that distinguish a device or file from its copies, and that survive a change of its name: world wide
/// names, serial numbers and UUIDs, or the time of a file's creation. Some devices and file systems have none.
pub fn medium_ids(path: &Path) -> Vec<String> {
    let Ok(meta) = fs::metadata(path) else { return Vec::new() };
    if meta.file_type().is_block_device() {
        return device_ids(&sysfs_folder(meta.rdev()));
    }
    let created = meta.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    Vec::from_iter(created.map(|time| format!("file created at {}", time.as_nanos())))
}

/// Returns the folder in sysfs of the device with this number.
pub(crate) fn sysfs_folder(device: u64) -> PathBuf {
    format!("/sys/dev/block/{}:{}", libc::major(device), libc::minor(device)).into()
}

/// Returns an attribute of the device with this folder in sysfs.
pub(crate) fn attribute(folder: &Path, name: &str) -> Option<String> {
    Some(fs::read_to_string(folder.join(name)).ok()?.trim().to_owned()).filter(|value| !value.is_empty())
}

/// Returns the device of a partition or the file of a loop device, and the offset in bytes at which `device` begins there.
pub(crate) fn underlying(device: &Metadata) -> Option<(PathBuf, u64)> {
    let folder = sysfs_folder(device.rdev());
    let number = |name| attribute(&folder, name)?.parse::<u64>().ok();
    match number("start") {
        Some(sector) => Some((node_of(folder.canonicalize().ok()?.parent()?)?, sector * SECTOR_BYTES as u64)),
        None => Some((attribute(&folder, BACKING_FILE)?.into(), number("loop/offset")?)),
    }
}

/// Returns the path in `/dev` of the device with this folder in sysfs.
pub(crate) fn node_of(folder: &Path) -> Option<PathBuf> {
    Some(Path::new("/dev").join(folder.file_name()?.to_string_lossy().replace('!', "/")))
}

/// Returns true for a write-protected device. Linux opens such a device for writing, and refuses only the writes.
pub(crate) fn is_write_protected(device: &Metadata) -> bool {
    attribute(&sysfs_folder(device.rdev()), "ro").is_some_and(|flag| flag == "1")
}

/// Returns true if the kernel takes a device for a hard disk. Device-mapper and RAID devices inherit this from their drives.
pub(crate) fn is_rotational(device: &Metadata) -> bool {
    let folder = sysfs_folder(device.rdev());
    // A partition has no queue of its own.
    let flag = attribute(&folder, "queue/rotational").or_else(|| attribute(&folder, "../queue/rotational"));
    flag.is_some_and(|flag| flag == "1")
}

/// Returns the IDs (see [`medium_ids`]) of the device with this folder in sysfs.
fn device_ids(folder: &Path) -> Vec<String> {
    let read = |name| attribute(folder, name);
    if let Some(number) = read("partition") {
        return device_ids(&folder.join("..")).iter().map(|id| format!("{id}, partition {number}")).collect();
    }
    if let Some(file) = read(BACKING_FILE) {
        return medium_ids(Path::new(&file));
    }

    // The ID of a dm-crypt device contains its name, which an operator chooses at each unlocking.
    let of_drive = ciphertext_folder(folder).map(|drive| device_ids(&drive)).unwrap_or_default();
    let own = ["wwid", "device/wwid", "serial", "device/serial", "dm/uuid", "md/uuid"];
    own.into_iter().filter_map(read).chain(of_drive).collect()
}

/// Refuses a device that is a single path of a multipath device. udev marks such a path even before multipathd claims it.
pub(crate) fn check_not_multipath(path: &Path, device: &Metadata) -> Result<(), DiskError> {
    let name = format!("b{}:{}", libc::major(device.rdev()), libc::minor(device.rdev()));
    let properties = fs::read_to_string(Path::new(UDEV_DATA).join(name)).unwrap_or_default();
    match properties.lines().any(|line| line == "E:DM_MULTIPATH_DEVICE_PATH=1") {
        true => Err(DiskError::new(path, DiskErrorKind::MultipathPath)),
        false => Ok(()),
    }
}

/// Returns those of the blocks at `offsets` that can be read, and fails if none can. Refuses a device that is mounted
/// or claimed otherwise. Blocks for as long as the device hangs.
pub fn peek(path: &Path, offsets: &[u64]) -> Result<Vec<Vec<u8>>, DiskError> {
    let meta = fs::metadata(path).map_err(|e| DiskError::os(path, "read its metadata", e))?;
    let open = |flags| {
        let opened = OpenOptions::new().read(true).custom_flags(flags | libc::O_NONBLOCK).open(path);
        opened.map_err(|e| DiskError::opening(path, e))
    };
    if is_device(path, &meta)? {
        check_not_multipath(path, &meta)?;
        // An exclusive open tests for other users of the device, because only the kernel knows them all. Close it at once,
        // so that it locks out no other program.
        drop(open(libc::O_EXCL)?);
    }
    let file = open(libc::O_DIRECT)?;
    let (read, failed): (Vec<_>, Vec<_>) =
        offsets.iter().map(|offset| read_at(&file, *offset, BLOCK_BYTES)).partition(Result::is_ok);
    let blocks = if read.is_empty() { failed } else { read };
    blocks.into_iter().collect::<Result<_, _>>().map_err(|e| DiskError::os(path, "read it", e))
}
