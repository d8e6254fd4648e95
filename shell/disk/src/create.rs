//! Creation and allocation of a file to serve as a disk, and prewriting of its journal before first use.

use crate::{
    buffer::BufferPool,
    error::{DiskError, DiskErrorKind},
    open::OpenDisk,
};
use holdfast_types::{BLOCK_BYTES, SECTOR_BYTES};
use std::{
    ffi::CString,
    fs::{File, OpenOptions},
    io,
    mem::MaybeUninit,
    ops::Range,
    os::{
        fd::AsRawFd,
        unix::ffi::OsStrExt,
        unix::fs::{FileExt, FileTypeExt, MetadataExt},
    },
    path::Path,
};

/// Number of bytes to allocate between two progress reports.
const RESERVE_STEP: u64 = 256 << 20;
/// Number of bytes to write between two progress reports.
const WRITE_STEP: u64 = 1 << 20;

/// Creates a fully allocated file of `size` bytes. Fails if the file exists, if `size` is not a positive
/// multiple of the block size, or if the file system lacks space. A failure leaves no file behind. `progress`
/// receives the number of bytes allocated so far.
pub fn create_file(path: &Path, size: u64, progress: &mut dyn FnMut(u64)) -> Result<(), DiskError> {
    if size == 0 || !size.is_multiple_of(BLOCK_BYTES as u64) || i64::try_from(size).is_err() {
        return Err(DiskError::new(path, DiskErrorKind::BadSize { size }));
    }
    if path.exists() {
        return Err(DiskError::new(path, DiskErrorKind::Exists));
    }

    let folder = match path.parent() {
        Some(parent) if !parent.as_os_str().is_empty() => parent,
        _ => Path::new("."),
    };
    let free = free_bytes(folder).map_err(|e| DiskError::os(folder, "query its free space", e))?;
    if size > free {
        return Err(DiskError::new(path, DiskErrorKind::NoSpace { need: size, free }));
    }

    let file = OpenOptions::new()
        .read(true)
        .write(true)
        .create_new(true)
        .open(path)
        .map_err(|e| DiskError::os(path, "create it", e))?;

    let made = reserve(&file, size, progress)
        .and_then(|()| file.sync_all())
        .and_then(|()| File::open(folder)?.sync_all());
    made.map_err(|error| {
        // Remove the partial file. If that fails too, still report the original error.
        let _ = std::fs::remove_file(path);
        match error.raw_os_error() {
            Some(libc::ENOSPC) => DiskError::new(path, DiskErrorKind::NoSpace { need: size, free }),
            _ => DiskError::os(path, "reserve its space", error),
        }
    })
}

/// Allocates the holes of the existing disk file at `path`, without changing its content. A sparse file would
/// promise space that its file system may not have. A block device is left unchanged.
pub fn fill_holes(disk: &OpenDisk, path: &Path) -> Result<(), DiskError> {
    let meta = disk.file().metadata().map_err(|e| DiskError::os(path, "read its metadata", e))?;
    let holes = disk.size().saturating_sub(meta.blocks() * SECTOR_BYTES as u64);
    if !meta.is_file() || holes == 0 {
        return Ok(());
    }
    let free = free_bytes(path).map_err(|e| DiskError::os(path, "query its free space", e))?;
    let too_sparse = || DiskError::new(path, DiskErrorKind::HolesTooLarge { holes, free });
    if holes > free {
        return Err(too_sparse());
    }
    let filled = reserve(disk.file(), disk.size(), &mut |_| {}).and_then(|()| disk.file().sync_all());
    filled.map_err(|e| match e.raw_os_error() {
        Some(libc::ENOSPC) => too_sparse(),
        Some(libc::EOPNOTSUPP) => DiskError::new(path, DiskErrorKind::HolesUnfillable),
        _ => DiskError::os(path, "fill its holes", e),
    })
}

fn reserve(file: &File, size: u64, progress: &mut dyn FnMut(u64)) -> io::Result<()> {
    let mut done = 0;
    while done < size {
        let len = RESERVE_STEP.min(size - done);
        // SAFETY: `fallocate` takes no pointers.
        let result = unsafe { libc::fallocate(file.as_raw_fd(), 0, done as i64, len as i64) };
        if result != 0 {
            let error = io::Error::last_os_error();
            if error.kind() == io::ErrorKind::Interrupted {
                continue;
            }
            return Err(error);
        }
        done += len;
        progress(done);
    }
    Ok(())
}

fn free_bytes(folder: &Path) -> io::Result<u64> {
    let name = CString::new(folder.as_os_str().as_bytes())
        .map_err(|_| io::Error::from_raw_os_error(libc::ENOENT))?;
    let mut answer = MaybeUninit::<libc::statvfs>::zeroed();
    // SAFETY: `name` is NUL-terminated and `answer` is large enough for the structure; both outlive the call.
    if unsafe { libc::statvfs(name.as_ptr(), answer.as_mut_ptr()) } != 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: the structure holds only integers. It was zeroed and then filled in by the kernel.
    let answer = unsafe { answer.assume_init() };
    Ok(answer.f_bavail.saturating_mul(answer.f_frsize))
}

/// Durably writes zeros to `ranges` of a file. Later durable writes to these ranges then change no file
/// system metadata and cost only one flush. A block device is left unchanged.
///
/// The disk must not be in use. Fails if the file system lacks the space to fill the file's holes. `progress`
/// receives the number of bytes written so far.
pub fn prewrite(path: &Path, ranges: &[Range<u64>], progress: &mut dyn FnMut(u64)) -> Result<(), DiskError> {
    let disk = OpenDisk::open(path)?;
    for range in ranges {
        let aligned = [range.start, range.end].iter().all(|offset| offset.is_multiple_of(BLOCK_BYTES as u64));
        if !aligned || range.end > disk.size() {
            return Err(DiskError::new(
                path,
                DiskErrorKind::OutOfRange { end: range.end, size: disk.size() },
            ));
        }
    }

    let meta = disk.file().metadata().map_err(|e| DiskError::os(path, "read its metadata", e))?;
    if meta.file_type().is_block_device() {
        return Ok(());
    }

    let folder = path.parent().unwrap_or(Path::new("/"));
    let free = free_bytes(folder).map_err(|e| DiskError::os(folder, "query its free space", e))?;
    let need = ranges
        .iter()
        .map(|r| r.end - r.start)
        .sum::<u64>()
        .saturating_sub(meta.blocks() * SECTOR_BYTES as u64);
    if need > free {
        return Err(DiskError::new(path, DiskErrorKind::NoSpace { need, free }));
    }

    let mut zeros = BufferPool::default().take(WRITE_STEP as usize);
    zeros.as_mut_slice().fill(0);
    let mut done = 0;
    for range in ranges {
        let mut offset = range.start;
        while offset < range.end {
            let len = WRITE_STEP.min(range.end - offset);
            disk.file()
                .write_all_at(&zeros.as_ref()[..len as usize], offset)
                .map_err(|e| DiskError::os(path, "write zeros to it", e))?;
            offset += len;
            done += len;
            progress(done);
        }
    }

    disk.file().sync_all().map_err(|e| DiskError::os(path, "flush it", e))
}
