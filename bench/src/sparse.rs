//! A large disk that takes little space: a loop device on a sparse file. The daemon would allocate the whole
//! of a plain file.

use crate::command::run;
use crate::error::BenchError;
use std::fs::File;
use std::path::{Path, PathBuf};

/// Size at which the disk is formatted. A small size keeps the journal small, which matters because the whole journal is
/// eventually written.
const FORMATTED_BYTES: u64 = 4 << 30;
/// Final size. The pool must accept the largest volume of any row.
const GROWN_BYTES: u64 = 1 << 40;
/// Space that the file may come to occupy: the journal, and a block and a page for each written extent.
const OCCUPIED_MIB: u64 = 1536;

/// A loop device that disappears with its last user, even if the benchmark is killed.
pub struct SparseDisk {
    file: PathBuf,
    device: String,
    _keeps_attached: File,
}

impl SparseDisk {
    /// Checks that `count` sparse disks can be created in `folder`.
    pub fn probe(folder: &Path, count: usize) -> Result<(), BenchError> {
        check_space(folder, OCCUPIED_MIB * count as u64)?;
        SparseDisk::create(&folder.join("probe"))?.grow()
    }

    pub fn create(file: &Path) -> Result<SparseDisk, BenchError> {
        SparseDisk::with_size(file, FORMATTED_BYTES)
    }

    pub fn with_size(file: &Path, bytes: u64) -> Result<SparseDisk, BenchError> {
        resize(file, bytes)?;
        SparseDisk::attach(file, false)
    }

    /// Attaches an existing file. The kernel then calls it a hard disk if `is_rotational` is set.
    pub fn attach(file: &Path, is_rotational: bool) -> Result<SparseDisk, BenchError> {
        let device = run("losetup", &["--find", "--show", "--direct-io=on", &file.to_string_lossy()])
            .map_err(|source| BenchError::NoLoopDevice { source: Box::new(source) })?;
        let device = device.trim().to_owned();
        let opened = File::open(&device).map_err(BenchError::io(&device));
        // The kernel postpones the detach until the device is closed.
        run("losetup", &["--detach", &device])?;

        let flag = device.replace("/dev/", "/sys/block/") + "/queue/rotational";
        std::fs::write(&flag, u8::from(is_rotational).to_string()).map_err(BenchError::io(&flag))?;
        Ok(SparseDisk { file: file.to_owned(), device, _keeps_attached: opened? })
    }

    pub fn device(&self) -> &str {
        &self.device
    }

    /// Gives the formatted disk its final size.
    pub fn grow(&self) -> Result<(), BenchError> {
        resize(&self.file, GROWN_BYTES)?;
        run("losetup", &["--set-capacity", &self.device]).map(drop)
    }

    /// Returns the kernel's count of completed writes.
    pub fn writes(&self) -> Option<u64> {
        let stat = std::fs::read_to_string(self.device.replace("/dev/", "/sys/block/") + "/stat").ok()?;
        stat.split_whitespace().nth(4)?.parse().ok()
    }
}

/// Checks that `folder` has `needed_mib` MiB of free space.
pub fn check_space(folder: &Path, needed_mib: u64) -> Result<(), BenchError> {
    let said = run("df", &["--output=avail", "-m", &folder.to_string_lossy()])?;
    let free_mib = said.split_whitespace().last().and_then(|n| n.parse().ok()).unwrap_or(0);
    if free_mib < needed_mib {
        return Err(BenchError::NoSpace { path: folder.to_owned(), needed_mib, free_mib });
    }
    Ok(())
}

fn resize(file: &Path, bytes: u64) -> Result<(), BenchError> {
    let opened = File::options().create(true).append(true).open(file);
    opened.and_then(|opened| opened.set_len(bytes)).map_err(BenchError::io(file))
}
