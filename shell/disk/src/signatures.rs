//! The signatures by which udev, mdadm and LVM recognise a device as theirs. Some lie at its end. wipefs(8) of
//! util-linux knows them all.

use crate::error::{DiskError, DiskErrorKind};
use holdfast_types::SECTOR_BYTES;
use std::path::Path;
use std::process::{Command, Output};

/// Returns the types of the signatures on a device or in a file, such as `ext4` or `linux_raid_member`.
pub fn signatures(path: &Path) -> Result<Vec<String>, DiskError> {
    let mut types: Vec<_> =
        wipefs(path, &["--noheadings", "--output=TYPE"])?.split_whitespace().map(String::from).collect();
    types.dedup();
    Ok(types)
}

/// Erases all signatures, even if the caller holds the device exclusively.
pub fn erase_signatures(path: &Path) -> Result<(), DiskError> {
    wipefs(path, &["--all", "--force", "--quiet"]).map(drop)
}

/// Returns the offsets in bytes at which the partitions of a device or file begin.
pub fn partition_offsets(path: &Path) -> Result<Vec<u64>, DiskError> {
    // partx(8) fails, and prints no row, if there is no usable table.
    let output = run("partx", path, &["--noheadings", "--raw", "--output=START"])?;
    let starts = String::from_utf8_lossy(&output.stdout);
    let sectors = starts.lines().filter_map(|sector| sector.parse::<u64>().ok());
    Ok(sectors.map(|sector| sector.saturating_mul(SECTOR_BYTES as u64)).collect())
}

fn wipefs(path: &Path, options: &[&str]) -> Result<String, DiskError> {
    let output = run("wipefs", path, options)?;
    if !output.status.success() {
        let why = String::from_utf8_lossy(&output.stderr).trim().replace('\n', "; ");
        return Err(DiskError::new(path, DiskErrorKind::Signatures(why)));
    }
    Ok(String::from_utf8_lossy(&output.stdout).into())
}

fn run(program: &str, path: &Path, options: &[&str]) -> Result<Output, DiskError> {
    // An ordinary user's search path lacks these folders.
    let mut command = Command::new(program);
    command.env("PATH", "/usr/sbin:/sbin:/usr/bin:/bin").args(options).arg("--").arg(path);
    command
        .output()
        .map_err(|error| DiskError::new(path, DiskErrorKind::Signatures(format!("{program}: {error}"))))
}
