//! The signatures by which udev, mdadm and LVM recognise a device as theirs. Some lie at its end. wipefs(8) of
//! util-linux knows them all.

use crate::error::{DiskError, DiskErrorKind};
use std::path::Path;
use std::process::Command;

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

fn wipefs(path: &Path, options: &[&str]) -> Result<String, DiskError> {
    let failed = |why: String| DiskError::new(path, DiskErrorKind::Wipefs(why));
    // An ordinary user's search path lacks these folders.
    let mut command = Command::new("wipefs");
    command.env("PATH", "/usr/sbin:/sbin:/usr/bin:/bin").args(options).arg("--").arg(path);
    let output = command.output().map_err(|error| failed(error.to_string()))?;
    match output.status.success() {
        true => Ok(String::from_utf8_lossy(&output.stdout).into()),
        false => Err(failed(String::from_utf8_lossy(&output.stderr).trim().replace('\n', "; "))),
    }
}
