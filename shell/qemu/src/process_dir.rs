//! The working directory of a QEMU process, which holds its sockets, logs and launch parameters.
//!
//! Socket paths are limited to 108 bytes, so sockets are reached through the directory's file descriptor.
//! QEMU keeps its logs open for appending, so they are rotated by copying and truncating. Only one older file
//! is kept per log.
//!
//! Under systemd QEMU runs as another user. A guest that has compromised QEMU can put anything into the
//! directory. This module therefore never follows symlinks there and never blocks on special files.

use holdfast_atomic as atomic;
use holdfast_vm::{CONSOLE_LOG, ExitReason, Launch};
use rustix::fs::{Mode, OFlags};
use std::fs::{DirBuilder, File, OpenOptions, Permissions};
use std::io::{self, Read, Seek, SeekFrom};
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt};
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;
use tokio::net::UnixStream;

/// The file that stores the launch parameters.
const LAUNCH: &str = "launch.json";
/// The file that stores the exit reason.
const EXIT_REASON: &str = "ending.json";
/// The file that stores the kernel's ID of the boot in which the process started.
const BOOT: &str = "boot-id";
/// An empty file that exists while the guest is paused for an outgoing migration.
const OUTGOING: &str = "outgoing";
/// QEMU's stdout and stderr.
pub(crate) const QEMU_LOG: &str = "qemu.log";
/// The latest screenshot.
pub(crate) const SCREENSHOT: &str = "screen.png";
/// An uncompressed screenshot, which is removed as soon as it is read.
pub(crate) const RAW_SCREENSHOT: &str = "screen.ppm";
/// Maximum number of bytes read from any file. This exceeds the largest possible screenshot.
const MAX_FILE_BYTES: u64 = 64 << 20;
/// Size above which a log is rotated.
const MAX_LOG_BYTES: u64 = 4 << 20;

/// Runs file I/O on the blocking thread pool, because the disk under the directories may hang.
pub(crate) async fn blocking<T: Send + 'static, E: From<io::Error> + Send + 'static>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, E> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}

#[derive(Debug)]
pub(crate) struct ProcessDir {
    path: PathBuf,
    opened: OwnedFd,
}

impl ProcessDir {
    /// Creates the directory for a new process. Fails if it already exists.
    pub(crate) fn create(path: &Path, launch: &Launch) -> io::Result<Self> {
        DirBuilder::new().mode(0o700).create(path)?;
        let folder = Self::open(path)?;
        // This needs no flush. If a power cut loses the file, it still differs from the next boot's ID.
        std::fs::write(path.join(BOOT), crate::boot_id())?;
        folder.save_launch(launch)?;
        Ok(folder)
    }

    pub(crate) fn open(path: &Path) -> io::Result<Self> {
        let path = path.canonicalize()?;
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        let opened = rustix::fs::open(&path, flags, Mode::empty())?;
        Ok(Self { path, opened })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Makes the directory world-writable and sticky, so that QEMU can use it as another user. The parent
    /// directories restrict access to it.
    pub(crate) fn share(&self) -> io::Result<()> {
        std::fs::set_permissions(&self.path, Permissions::from_mode(0o1777))
    }

    pub(crate) fn launch(&self) -> io::Result<Launch> {
        Ok(serde_json::from_slice(&self.read(LAUNCH)?)?)
    }

    /// Stores the current launch parameters, replacing any earlier ones.
    pub(crate) fn save_launch(&self, launch: &Launch) -> io::Result<()> {
        atomic::write(&self.path.join(LAUNCH), &serde_json::to_vec_pretty(launch)?, atomic::PRIVATE)
    }

    /// Returns true if the process of the directory at `path` is no longer tracked.
    pub(crate) fn is_forgotten(path: &Path) -> bool {
        // An I/O error is no proof that the file is gone.
        path.join(LAUNCH).try_exists().is_ok_and(|exists| !exists)
    }

    /// Returns the reason why a process has ended while no daemon ran.
    pub(crate) fn unobserved_exit(&self) -> ExitReason {
        self.exit_reason().ok().flatten().unwrap_or_else(|| {
            if self.read(BOOT).unwrap_or_default() != crate::boot_id().as_bytes() {
                return ExitReason::HostRestarted;
            }
            let words = self.last_error().map(|w| format!(": {w}")).unwrap_or_default();
            ExitReason::Crashed { how: format!("exit status unknown{words}") }
        })
    }

    /// Reads the exit reason, if a daemon recorded one.
    pub(crate) fn exit_reason(&self) -> io::Result<Option<ExitReason>> {
        match self.read(EXIT_REASON) {
            Ok(text) => Ok(Some(serde_json::from_slice(&text)?)),
            Err(e) if e.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(e) => Err(e),
        }
    }

    /// Creates a file that QEMU may write to. Call this only before QEMU starts, while no other user can
    /// write to the directory.
    pub(crate) fn create_shared_file(&self, name: &str, content: &[u8]) -> io::Result<()> {
        let path = self.path.join(name);
        std::fs::write(&path, content)?;
        std::fs::set_permissions(&path, Permissions::from_mode(0o666))
    }

    /// Returns a file's modification time, or `None` if it is unavailable.
    pub(crate) fn modified_at(&self, name: &str) -> Option<SystemTime> {
        std::fs::symlink_metadata(self.path.join(name)).and_then(|file| file.modified()).ok()
    }

    pub(crate) fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        let file = open_file(OpenOptions::new().read(true), &self.path.join(name))?;
        let mut content = Vec::new();
        file.take(MAX_FILE_BYTES).read_to_end(&mut content)?;
        Ok(content)
    }

    /// Reads a file and removes it.
    pub(crate) fn take(&self, name: &str) -> io::Result<Vec<u8>> {
        let content = self.read(name);
        std::fs::remove_file(self.path.join(name))?;
        content
    }

    /// Stores the exit reason, so that it survives a daemon restart.
    pub(crate) fn save_exit_reason(&self, ending: &ExitReason) -> io::Result<()> {
        atomic::write(&self.path.join(EXIT_REASON), &serde_json::to_vec(ending)?, atomic::PRIVATE)
    }

    /// Notes whether the guest is paused for an outgoing migration. A blocked QEMU cannot tell the next daemon.
    pub(crate) fn set_outgoing(&self, is_outgoing: bool) -> io::Result<()> {
        let path = self.path.join(OUTGOING);
        match (self.was_outgoing(), is_outgoing) {
            (false, true) => File::create_new(path).map(drop),
            (true, false) => std::fs::remove_file(path),
            _ => Ok(()),
        }
    }

    pub(crate) fn was_outgoing(&self) -> bool {
        self.modified_at(OUTGOING).is_some()
    }

    /// Removes everything except the logs and the last screenshot.
    pub(crate) fn forget(&self) -> io::Result<()> {
        // Remove the launch file first. If the rest of the cleanup is interrupted, the directory already
        // counts as forgotten.
        std::fs::remove_file(self.path.join(LAUNCH))?;
        for entry in std::fs::read_dir(&self.path)?.flatten() {
            let name = entry.file_name();
            let name = name.to_string_lossy();
            if !name.contains(".log") && name != SCREENSHOT {
                let path = entry.path();
                std::fs::remove_file(&path).or_else(|_| std::fs::remove_dir_all(&path))?;
            }
        }
        Ok(())
    }

    /// Connects to one of the process's sockets.
    pub(crate) async fn connect(&self, socket: &str) -> io::Result<UnixStream> {
        let flags = OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        let socket = rustix::fs::openat(&self.opened, socket, flags, Mode::empty())?;
        UnixStream::connect(format!("/proc/self/fd/{}", socket.as_raw_fd())).await
    }

    /// Creates a non-blocking socket that QEMU can connect to even as another user. The parent directories restrict access
    /// to it.
    pub(crate) fn listen(&self, socket: &str) -> io::Result<UnixListener> {
        let path = self.path.join(socket);
        match std::fs::remove_file(&path) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => return Err(e),
            _ => {}
        }
        let listener = UnixListener::bind(format!("/proc/self/fd/{}/{socket}", self.opened.as_raw_fd()))?;
        std::fs::set_permissions(&path, Permissions::from_mode(0o666))?;
        listener.set_nonblocking(true)?;
        Ok(listener)
    }

    /// Opens QEMU's log for appending.
    pub(crate) fn log(&self) -> io::Result<File> {
        OpenOptions::new().append(true).create(true).open(self.path.join(QEMU_LOG))
    }

    /// Returns up to `bytes` bytes from the end of a log, including its rotated part.
    pub(crate) fn tail(&self, name: &str, bytes: usize) -> Vec<u8> {
        let end = read_end(&self.path.join(name), bytes);
        let missing = bytes - end.len();
        [read_end(&self.path.join(format!("{name}.1")), missing), end].concat()
    }

    /// Rotates logs that exceed the size limit. Output written during the rotation may be lost.
    pub(crate) fn trim_logs(&self) -> io::Result<()> {
        for name in [CONSOLE_LOG, QEMU_LOG] {
            let path = self.path.join(name);
            if path.metadata().is_ok_and(|m| m.len() > MAX_LOG_BYTES) {
                let mut log = open_file(OpenOptions::new().read(true).write(true), &path)?;
                let kept = self.path.join(format!("{name}.1"));
                let mut kept = open_file(OpenOptions::new().write(true).create(true).truncate(true), &kept)?;
                io::copy(&mut log, &mut kept)?;
                log.set_len(0)?;
            }
        }
        Ok(())
    }

    /// Returns QEMU's last error message, without timestamp and program name.
    pub(crate) fn last_error(&self) -> Option<String> {
        last_error(&String::from_utf8_lossy(&self.tail(QEMU_LOG, 16 << 10)))
    }
}

/// Returns the process IDs that have a directory, in ascending order.
pub(crate) fn process_ids(dir: &Path) -> io::Result<Vec<u64>> {
    let names = std::fs::read_dir(dir)?.flatten().map(|entry| entry.file_name());
    let mut numbers: Vec<u64> = names.filter_map(|name| name.to_str()?.parse().ok()).collect();
    numbers.sort_unstable();
    Ok(numbers)
}

/// Returns [`ProcessDir::last_error`] without blocking the caller's thread.
pub(crate) async fn read_last_error(folder: &Arc<ProcessDir>) -> Option<String> {
    let folder = Arc::clone(folder);
    blocking(move || io::Result::Ok(folder.last_error())).await.ok()?
}

/// Opens a regular file. Rejects symlinks, and special files that could block the daemon.
fn open_file(options: &mut OpenOptions, path: &Path) -> io::Result<File> {
    let flags = OFlags::NOFOLLOW | OFlags::NONBLOCK;
    let file = options.custom_flags(flags.bits().cast_signed()).open(path)?;
    match file.metadata()?.is_file() {
        true => Ok(file),
        false => Err(io::Error::new(io::ErrorKind::InvalidInput, "not a file")),
    }
}

/// Returns the last `bytes` bytes of a file, or nothing if the file is unreadable.
fn read_end(path: &Path, bytes: usize) -> Vec<u8> {
    let mut end = Vec::new();
    let read = |end: &mut Vec<u8>| {
        let mut file = open_file(OpenOptions::new().read(true), path)?;
        let start = file.metadata()?.len().saturating_sub(bytes as u64);
        file.seek(SeekFrom::Start(start))?;
        file.take(bytes as u64).read_to_end(end)
    };
    if let Err(e) = read(&mut end)
        && e.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(path = %path.display(), error = %e, "a log cannot be read");
    }
    end
}

/// Returns the last error in QEMU's log, skipping hints and warnings. Falls back to the last non-empty line.
fn last_error(log: &str) -> Option<String> {
    let own = |line: &str| line.split_once("qemu-system-x86_64: ").map(|(_, said)| said.to_owned());
    let error = log.lines().rev().filter_map(own).find(|said| !said.starts_with("warning: "));
    // The TPM's processes share the log, and never explain why QEMU has ended.
    let is_note = |line: &str| line.starts_with("swtpm: ") || line.starts_with("warning: ");
    let any = || log.lines().rev().map(str::trim).find(|l| !l.is_empty() && !is_note(l)).map(str::to_owned);
    error.or_else(any)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::fs::FileType;
    use std::os::unix::fs::symlink;

    #[test]
    fn a_log_that_is_too_long_is_emptied_and_its_end_kept() {
        let folder = tempfile::tempdir().unwrap();
        let log = folder.path().join(CONSOLE_LOG);
        let folder = ProcessDir::open(folder.path()).unwrap();
        let long = [vec![b'.'; MAX_LOG_BYTES as usize], b"the end".to_vec()].concat();
        std::fs::write(&log, &long).unwrap();
        folder.trim_logs().unwrap();
        assert_eq!(log.metadata().unwrap().len(), 0);
        std::fs::write(&log, b", and more").unwrap();
        assert_eq!(folder.tail(CONSOLE_LOG, 17), b"the end, and more");
        assert_eq!(folder.tail(CONSOLE_LOG, 4), b"more");
        assert_eq!(folder.tail("none", 4), b"");
    }

    /// A compromised QEMU can write to its process's directory. The daemon must not follow a link there to read or
    /// overwrite another file, and must not block on a FIFO.
    #[tokio::test]
    async fn symlinks_and_fifos_planted_by_a_guest_are_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let other = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        let secret = other.path().join("secret");
        std::fs::write(&secret, "secret").unwrap();
        let folder = ProcessDir::open(dir.path()).unwrap();

        symlink(&secret, path(SCREENSHOT)).unwrap();
        assert!(folder.read(SCREENSHOT).is_err());

        // Trimming an oversized log must not write through a link that has the name of the older log.
        symlink(&secret, path(CONSOLE_LOG)).unwrap();
        assert_eq!(folder.tail(CONSOLE_LOG, 9), b"");
        std::fs::remove_file(path(CONSOLE_LOG)).unwrap();
        std::fs::write(path(CONSOLE_LOG), vec![b'.'; MAX_LOG_BYTES as usize + 1]).unwrap();
        symlink(&secret, path("console.log.1")).unwrap();
        assert!(folder.trim_logs().is_err());

        rustix::fs::mknodat(rustix::fs::CWD, path(EXIT_REASON), FileType::Fifo, Mode::RWXU, 0).unwrap();
        assert!(folder.exit_reason().is_err());

        let _listener = std::os::unix::net::UnixListener::bind(other.path().join("socket")).unwrap();
        symlink(other.path().join("socket"), path("qmp.sock")).unwrap();
        assert!(folder.connect("qmp.sock").await.is_err());

        assert_eq!(std::fs::read(&secret).unwrap(), b"secret");

        // Forgetting the process removes what was planted, including folders.
        std::fs::create_dir(path("folder")).unwrap();
        std::fs::write(path(LAUNCH), "").unwrap();
        folder.forget().unwrap();
        assert!(!path("folder").exists() && !path(EXIT_REASON).exists());
    }

    #[test]
    fn the_last_error_skips_hints_and_warnings() {
        let log = "2026-12-20T16:57:01.5Z qemu-system-x86_64: unsupported machine type\nUse -machine help\n\
                   2026-12-20T16:57:01.6Z qemu-system-x86_64: warning: netdev a has no peer\n";
        assert_eq!(last_error(log).unwrap(), "unsupported machine type");
        assert_eq!(
            last_error("setsid: failed to execute qemu\n\n").unwrap(),
            "setsid: failed to execute qemu"
        );
        assert_eq!(last_error(""), None);
        assert_eq!(last_error("swtpm: Formatting a new store\n"), None);
    }
}
