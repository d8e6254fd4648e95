//! Opening a disk exclusively and with O_DIRECT. An unsuitable disk is rejected with a specific error.

use crate::{
    buffer::{ALIGN, BufferPool},
    devices::{check_not_multipath, is_rotational, is_write_protected, underlying},
    error::{DiskError, DiskErrorKind},
};
use holdfast_types::BLOCK_BYTES;
use std::{
    ffi::{CStr, CString},
    fs::{File, Metadata, OpenOptions, TryLockError},
    io::{self, Seek, SeekFrom},
    mem::MaybeUninit,
    os::{
        fd::{AsRawFd, RawFd},
        unix::{
            ffi::OsStrExt,
            fs::{FileExt, FileTypeExt, OpenOptionsExt},
        },
    },
    path::Path,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

/// Minimum alignment for passing a buffer to the kernel without copying. A lower alignment would split blocks
/// into many small I/O segments.
const MEMORY_ALIGN_MIN: usize = 512;
/// Time for which a busy device is retried, and the longer time that applies while udev is handling events.
const BUSY_WAIT: Duration = Duration::from_secs(1);
const UDEV_WAIT: Duration = Duration::from_secs(30);
/// The file that exists while udev has events to handle.
const UDEV_QUEUE: &str = "/run/udev/queue";
const LOCK_RETRY: Duration = Duration::from_millis(20);

/// A disk that this process holds exclusively. Dropping the value releases the disk.
#[derive(Debug)]
pub struct OpenDisk {
    file: Arc<File>,
    /// For a device, the device itself and the devices and files below it. Their locks prevent a second disk in the same
    /// bytes.
    levels: Vec<File>,
    is_device: bool,
    is_rotational: bool,
    size: u64,
    memory_align: usize,
}

/// A view of a disk file's length, which does not keep the disk open.
#[derive(Clone, Debug)]
pub struct LengthWatch {
    file: Weak<File>,
    size: u64,
}

impl LengthWatch {
    /// Returns the number of bytes that the file has lost since it was opened, or `None` once the disk is closed. It does
    /// not ask the server of a share, which may hang.
    pub fn lost_bytes(&self) -> Option<u64> {
        let file = self.file.upgrade()?;
        let flags = libc::AT_EMPTY_PATH | libc::AT_STATX_DONT_SYNC;
        let about = statx(file.as_raw_fd(), c"", flags, libc::STATX_SIZE);
        Some(about.map_or(0, |about| self.size.saturating_sub(about.stx_size)))
    }
}

impl OpenDisk {
    /// Opens a file or block device with O_DIRECT and locks it against other daemons. Blocks for as long as
    /// the device hangs.
    pub fn open(path: &Path) -> Result<OpenDisk, DiskError> {
        let fail = |kind| DiskError::new(path, kind);
        let meta = std::fs::metadata(path).map_err(|e| DiskError::os(path, "read its metadata", e))?;
        let device = is_device(path, &meta)?;
        if device {
            check_not_multipath(path, &meta)?;
        }

        // Refuse a file without write permission, even though root could write to it. The permission was
        // removed deliberately.
        if meta.permissions().readonly() || device && is_write_protected(&meta) {
            return Err(fail(DiskErrorKind::ReadOnly));
        }

        // `when_free` retries while a device is briefly busy.
        let file = when_free(device, || open_file(path, device))?;
        when_free(device, || locked(file.try_lock(), path))?;
        if device {
            // udev postpones the events of a device with an exclusive lock, and `udevadm settle` then waits for minutes.
            // A shared lock still excludes other daemons and the tools that format disks.
            file.unlock().map_err(|e| DiskError::os(path, "unlock it", e))?;
            when_free(device, || locked(file.try_lock_shared(), path))?;
        }

        // The metadata of a block device does not contain its size, so seek to the end.
        let size = (&file).seek(SeekFrom::End(0)).map_err(|e| DiskError::os(path, "find its size", e))?;
        let size = size - size % BLOCK_BYTES as u64;

        // Also lock the bytes that a device occupies on the devices or files beneath it.
        let levels = if device { when_free(device, || lock_bytes(path, size))? } else { Vec::new() };
        Ok(OpenDisk {
            file: Arc::new(file),
            is_device: device,
            is_rotational: device && is_rotational(&meta),
            levels,
            size,
            memory_align: memory_align(path),
        })
    }

    /// Returns true for a loop device whose file has lost its name. Its bytes are not locked in that file.
    pub fn has_deleted_file(&self) -> bool {
        let lowest = self.levels.last().and_then(|level| level.metadata().ok());
        lowest.and_then(|meta| underlying(&meta)).is_some_and(|(file, _)| is_deleted(&file))
    }

    /// Returns a view of the file's length, because a truncated file silently accepts writes beyond its end. Returns
    /// `None` for a device, which refuses such writes.
    pub fn watch_length(&self) -> Option<LengthWatch> {
        (!self.is_device).then(|| LengthWatch { file: Arc::downgrade(&self.file), size: self.size })
    }

    /// Reads the first `len` bytes, a multiple of the block size.
    pub fn read_head(&self, len: usize) -> io::Result<Vec<u8>> {
        read_at(&self.file, 0, len)
    }

    /// Durably overwrites the first `len` bytes, a multiple of the block size, with zeros.
    pub fn clear_head(&self, len: usize) -> io::Result<()> {
        let mut zeros = BufferPool::default().take(len);
        zeros.as_mut_slice().fill(0);
        self.file.write_all_at(zeros.as_ref(), 0)?;
        self.file.sync_all()
    }

    pub(crate) fn fd(&self) -> RawFd {
        self.file.as_raw_fd()
    }

    pub(crate) fn file(&self) -> &File {
        &self.file
    }

    /// Returns the size in bytes, without a last block that is incomplete.
    pub fn size(&self) -> u64 {
        self.size
    }

    /// Returns true for a device that the kernel takes for a hard disk. A file never counts as one.
    pub fn is_rotational(&self) -> bool {
        self.is_rotational
    }

    /// Returns the alignment that a buffer needs in order to be written without copying.
    pub(crate) fn memory_align(&self) -> usize {
        self.memory_align
    }
}

impl Drop for OpenDisk {
    fn drop(&mut self) {
        // Unlock explicitly: the kernel may keep the file open briefly for just-completed requests, which
        // would delay the next opener. If unlocking fails, closing the file releases the lock.
        let _ = self.file.unlock();
    }
}

/// Returns true for a block device, and false for a regular file.
pub(crate) fn is_device(path: &Path, meta: &Metadata) -> Result<bool, DiskError> {
    match meta.file_type().is_block_device() {
        false if !meta.is_file() => Err(DiskError::new(path, DiskErrorKind::WrongType)),
        is_device => Ok(is_device),
    }
}

/// Reads whole blocks from a file that was opened with O_DIRECT.
pub(crate) fn read_at(file: &File, offset: u64, len: usize) -> io::Result<Vec<u8>> {
    let mut blocks = BufferPool::default().take(len);
    file.read_exact_at(blocks.as_mut_slice(), offset)?;
    Ok(blocks.as_ref().to_vec())
}

/// Repeats an attempt while a device is busy. udev briefly holds a device at boot, and whenever a writer has closed it.
fn when_free<T>(is_device: bool, attempt: impl Fn() -> Result<T, DiskError>) -> Result<T, DiskError> {
    let began = Instant::now();
    loop {
        let waited = began.elapsed();
        let may_wait =
            is_device && (waited < BUSY_WAIT || waited < UDEV_WAIT && Path::new(UDEV_QUEUE).exists());
        match attempt() {
            Err(error) if may_wait && matches!(error.kind, DiskErrorKind::Busy) => {
                std::thread::sleep(LOCK_RETRY)
            }
            result => return result,
        }
    }
}

/// Locks the `size` bytes of a device on each level below it: a partition lies in a device, and a loop device in a file
/// or another device. Several disks may use different parts of one level.
fn lock_bytes(path: &Path, size: u64) -> Result<Vec<File>, DiskError> {
    let mut files = Vec::new();
    let mut next = Some((path.to_owned(), 0));
    // A file that was deleted, or lies outside of this mount namespace, cannot be opened.
    while let Some((level, start)) = next.take()
        && !is_deleted(&level)
        && let Ok(file) = File::open(level)
    {
        let meta = file.metadata().map_err(|e| DiskError::os(path, "read the metadata of its file", e))?;
        locked(lock_range(&file, start, size), path)?;
        if meta.is_file() {
            // A file that is a disk itself has only this kind of lock.
            locked(file.try_lock_shared(), path)?;
        } else {
            next = underlying(&meta).map(|(below, offset)| (below, start + offset));
        }
        files.push(file);
    }
    Ok(files)
}

/// Returns true if the kernel has marked this path as that of a deleted file (proc_pid_maps(5)).
fn is_deleted(path: &Path) -> bool {
    path.as_os_str().as_bytes().ends_with(b" (deleted)")
}

/// Locks bytes of a file that is open only for reading, and so permits only a shared lock. The lock is taken first,
/// and then the kernel is asked for other holders (fcntl(2), "Open file description locks").
fn lock_range(file: &File, start: u64, len: u64) -> Result<(), TryLockError> {
    let call = |command, kind: libc::c_int| {
        let l_type = kind as libc::c_short;
        let l_whence = libc::SEEK_SET as libc::c_short;
        let mut range = libc::flock { l_type, l_whence, l_start: start as i64, l_len: len as i64, l_pid: 0 };
        // SAFETY: both commands take a pointer to one `flock`, which outlives the call.
        match unsafe { libc::fcntl(file.as_raw_fd(), command, &raw mut range) } {
            0 => Ok(libc::c_int::from(range.l_type)),
            _ => Err(TryLockError::Error(io::Error::last_os_error())),
        }
    };
    call(libc::F_OFD_SETLK, libc::F_RDLCK)?;
    match call(libc::F_OFD_GETLK, libc::F_WRLCK)? {
        libc::F_UNLCK => Ok(()),
        _ => Err(TryLockError::WouldBlock),
    }
}

fn locked(attempt: Result<(), TryLockError>, path: &Path) -> Result<(), DiskError> {
    attempt.map_err(|error| match error {
        TryLockError::WouldBlock => DiskError::new(path, DiskErrorKind::Busy),
        TryLockError::Error(e) => DiskError::os(path, "lock it", e),
    })
}

fn open_file(path: &Path, device: bool) -> Result<File, DiskError> {
    // O_EXCL on a block device refuses one that is mounted or part of an array.
    let exclusive = if device { libc::O_EXCL } else { 0 };
    let opened = OpenOptions::new()
        .read(true)
        .write(true)
        .custom_flags(libc::O_DIRECT | libc::O_CLOEXEC | exclusive)
        .open(path);
    opened.map_err(|e| match e.raw_os_error() {
        // Report a device as read-only rather than as a permission problem. A write-protected device returns
        // these errors even to root.
        Some(libc::EACCES | libc::EPERM) if device => DiskError::new(path, DiskErrorKind::ReadOnly),
        _ => DiskError::opening(path, e),
    })
}

/// Returns the O_DIRECT memory alignment that statx(2) reports, or the page size if it reports none.
fn memory_align(path: &Path) -> usize {
    let Ok(name) = CString::new(path.as_os_str().as_bytes()) else { return ALIGN };
    statx(libc::AT_FDCWD, &name, 0, libc::STATX_DIOALIGN)
        .filter(|about| about.stx_dio_mem_align != 0)
        .map_or(ALIGN, |about| (about.stx_dio_mem_align as usize).clamp(MEMORY_ALIGN_MIN, ALIGN))
}

/// Calls statx(2). Returns `None` if that fails, or does not report `field`.
fn statx(base: RawFd, name: &CStr, flags: libc::c_int, field: libc::c_uint) -> Option<libc::statx> {
    let mut answer = MaybeUninit::<libc::statx>::zeroed();
    // SAFETY: `name` is NUL-terminated and `answer` is large enough for the structure; both outlive the call.
    let result = unsafe { libc::statx(base, name.as_ptr(), flags, field, answer.as_mut_ptr()) };
    // SAFETY: the structure holds only integers and was zeroed, so it is valid even if `statx` failed.
    let answer = unsafe { answer.assume_init() };
    (result == 0 && answer.stx_mask & field != 0).then_some(answer)
}
