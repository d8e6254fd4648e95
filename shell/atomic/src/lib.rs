//! Atomic file replacement.
//!
//! All small files in this project are written with [`write`]. After a crash the file has either the old or
//! the new content, and is never mixed or empty. For Holdfast's own formats, [`write_checked`] adds a
//! checksum and keeps the previous version as a fallback against corruption.
//!
//! Do not use this on the I/O path: each write costs two flushes.

use rustix::fs::{AtFlags, Mode, OFlags, openat, renameat, unlinkat};
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use thiserror::Error;

/// Mode of a file that holds a secret.
pub const PRIVATE: u32 = 0o600;
/// Mode of a file that anybody may read.
pub const PUBLIC: u32 = 0o644;
/// Maximum size of a checksummed file.
const MAX_CHECKED_BYTES: u64 = 16 << 20;
/// Maximum number of characters of a file's name that are copied into the name of its temporary file. The file's own name
/// may already have the maximum length.
const MAX_TEMPORARY_CHARS: usize = 50;

/// Counter that gives concurrent writers in one process distinct temporary files.
static SERIAL: AtomicU64 = AtomicU64::new(0);

/// Atomically replaces `path`. The process's umask applies to `mode`.
pub fn write(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    let name =
        path.file_name().ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "not a file name"))?;
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    replace(&File::open(folder)?, name, mode, |mut file| file.write_all(content))
}

/// Atomically replaces the entry `name` of an open folder. `fill` gives a temporary file its content and attributes.
/// This function then flushes the file, renames it, and flushes the folder. It never follows a link.
pub fn replace(
    folder: &File,
    name: &OsStr,
    mode: u32,
    fill: impl FnOnce(&File) -> io::Result<()>,
) -> io::Result<()> {
    let serial = SERIAL.fetch_add(1, Ordering::Relaxed);
    let short: String = name.to_string_lossy().chars().take(MAX_TEMPORARY_CHARS).collect();
    let temporary = format!(".{short}.{}-{serial}.tmp", std::process::id());
    // An existing entry may be a stale file, or a link that another user has planted.
    let remove = || _ = unlinkat(folder, &temporary, AtFlags::empty());
    remove();
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    let file = File::from(openat(folder, &temporary, flags, Mode::from_raw_mode(mode))?);
    fill(&file)
        .and_then(|()| file.sync_all())
        .and_then(|()| Ok(renameat(folder, &temporary, folder, name)?))
        .inspect_err(|_| remove())?;
    folder.sync_all()
}

/// Makes creations, renames and removals in a directory durable.
pub fn sync_dir(folder: &Path) -> io::Result<()> {
    File::open(folder)?.sync_all()
}

/// The reason why a checksummed file could not be read.
#[derive(Debug, Error)]
pub enum CheckedError {
    /// Neither the file nor its previous version exists.
    #[error("{path}: no such file")]
    Missing { path: PathBuf },
    #[error("{path}: {source}")]
    Io { path: PathBuf, source: io::Error },
    /// Neither the file nor its previous version is intact.
    #[error("{path}: {reason}, and no good copy of it at {previous}")]
    Corrupt {
        path: PathBuf,
        /// The path of the previous version.
        previous: PathBuf,
        reason: Damage,
    },
}

/// The reason why a checksummed file is unusable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Damage {
    /// The JSON envelope around the content, which holds the format version and checksum, is malformed.
    #[error("damaged (invalid first or last line)")]
    Malformed,
    /// Another version of Holdfast wrote the file.
    #[error("written in format {0}, which this version does not support")]
    Version(u32),
    /// The checksum does not match the content.
    #[error("damaged (checksum {found:08x}, its content has {computed:08x})")]
    Checksum {
        /// The checksum stored in the file.
        found: u32,
        /// The checksum of the actual content.
        computed: u32,
    },
    /// The file exceeds the size limit.
    #[error("longer than {MAX_CHECKED_BYTES} bytes")]
    TooLong,
    /// The file is missing, but its previous version exists.
    #[error("missing")]
    Missing,
}

/// The content of a checksummed file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checked {
    /// The JSON text that was given to [`write_checked`].
    pub content: String,
    /// The reason why the file was unusable, if `content` comes from its previous version.
    pub fell_back: Option<Damage>,
}

/// Version of the envelope that [`write_checked`] writes.
const ENVELOPE_VERSION: u32 = 2;

/// Returns the path where the previous version of a file is kept.
pub fn previous_path(path: &Path) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".prev");
    PathBuf::from(name)
}

/// Writes JSON text to `path`, inside a JSON envelope with a checksum. If the old file is intact, it is kept
/// as `<path>.prev`.
pub fn write_checked(path: &Path, content: &str, mode: u32) -> io::Result<()> {
    if let Ok(old) = fs::read(path)
        && unwrap(&old).is_ok()
    {
        write(&previous_path(path), &old, mode)?;
    }
    write(path, wrap(content).as_bytes(), mode)
}

/// Creates a file as [`write_checked`] does, together with its `.prev` copy, but flushes nothing. The caller writes
/// many such files, flushes their file system once, and only then relies on them.
pub fn write_checked_unflushed(path: &Path, content: &str, mode: u32) -> io::Result<()> {
    let wrapped = wrap(content);
    [previous_path(path), path.to_owned()].iter().try_for_each(|path| {
        File::options()
            .write(true)
            .create(true)
            .truncate(true)
            .mode(mode)
            .open(path)?
            .write_all(wrapped.as_bytes())
    })
}

/// Reads a file written by [`write_checked`]. Falls back to the previous version if the file is damaged.
pub fn read_checked(path: &Path) -> Result<Checked, CheckedError> {
    let damage = match read_one(path)? {
        Ok(content) => return Ok(Checked { content, fell_back: None }),
        Err(damage) => damage,
    };
    let previous = previous_path(path);
    match read_one(&previous)? {
        Ok(content) => Ok(Checked { content, fell_back: Some(damage) }),
        Err(Damage::Missing) if damage == Damage::Missing => Err(CheckedError::Missing { path: path.into() }),
        Err(_) => Err(CheckedError::Corrupt { path: path.into(), previous, reason: damage }),
    }
}

fn read_one(path: &Path) -> Result<Result<String, Damage>, CheckedError> {
    let io_error = |source| CheckedError::Io { path: path.into(), source };
    let file = match File::open(path) {
        Ok(file) => file,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return Ok(Err(Damage::Missing)),
        Err(e) => return Err(io_error(e)),
    };
    let mut bytes = Vec::new();
    file.take(MAX_CHECKED_BYTES + 1).read_to_end(&mut bytes).map_err(io_error)?;
    if bytes.len() as u64 > MAX_CHECKED_BYTES {
        return Ok(Err(Damage::TooLong));
    }
    Ok(unwrap(&bytes))
}

fn wrap(content: &str) -> String {
    let crc = holdfast_checksum::crc32c(content.as_bytes());
    format!("{{\"format\":{ENVELOPE_VERSION},\"crc32c\":\"{crc:08x}\",\"content\":\n{content}\n}}\n")
}

fn unwrap(bytes: &[u8]) -> Result<String, Damage> {
    let text = std::str::from_utf8(bytes).map_err(|_| Damage::Malformed)?;
    let (head, rest) = text.split_once('\n').ok_or(Damage::Malformed)?;
    let content = rest.strip_suffix("\n}\n").ok_or(Damage::Malformed)?;
    let head = head.strip_prefix("{\"format\":").ok_or(Damage::Malformed)?;
    let (version, head) = head.split_once(',').ok_or(Damage::Malformed)?;
    let version: u32 = version.parse().map_err(|_| Damage::Malformed)?;
    if version != ENVELOPE_VERSION {
        return Err(Damage::Version(version));
    }
    let crc = head.strip_prefix("\"crc32c\":\"").and_then(|h| h.strip_suffix("\",\"content\":"));
    let found = u32::from_str_radix(crc.ok_or(Damage::Malformed)?, 16).map_err(|_| Damage::Malformed)?;
    let computed = holdfast_checksum::crc32c(content.as_bytes());
    if found != computed {
        return Err(Damage::Checksum { found, computed });
    }
    Ok(content.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_write_replaces_the_whole_file_and_leaves_nothing_else() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file");
        write(&path, b"a long first content", PUBLIC).unwrap();
        write(&path, b"second", PRIVATE).unwrap();
        assert_eq!(fs::read(&path).unwrap(), b"second");
        assert_eq!(fs::metadata(&path).unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
    }

    #[test]
    fn a_write_that_fails_leaves_the_old_content_and_no_temporary_file() {
        let folder = tempfile::tempdir().unwrap();
        // A directory at the target path makes the rename fail after the content is written.
        let path = folder.path().join("file");
        fs::create_dir(&path).unwrap();
        assert!(write(&path, b"x", PUBLIC).is_err());
        assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
        assert!(write(&folder.path().join("none/file"), b"x", PUBLIC).is_err());
    }

    #[test]
    fn a_checked_file_with_a_flipped_bit_falls_back_to_its_previous_version() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file.json");
        write_checked(&path, "{\"n\": 1}", PUBLIC).unwrap();
        write_checked(&path, "{\"n\": 2}", PUBLIC).unwrap();
        let good = fs::read(&path).unwrap();
        assert_eq!(read_checked(&path).unwrap().content, "{\"n\": 2}");
        for at in 0..good.len() {
            let mut bad = good.clone();
            bad[at] ^= 1 << (at % 7);
            fs::write(&path, &bad).unwrap();
            let checked = read_checked(&path).unwrap();
            // Expect the previous version, unless the flip only changed the case of a hex digit in the
            // checksum.
            let harmless = checked.fell_back.is_none() && checked.content == "{\"n\": 2}";
            assert!(harmless || checked.content == "{\"n\": 1}", "byte {at}");
        }
        for len in 0..good.len() {
            fs::write(&path, &good[..len]).unwrap();
            assert_eq!(read_checked(&path).unwrap().content, "{\"n\": 1}", "cut at {len}");
        }
    }

    #[test]
    fn a_damaged_file_is_not_kept_as_the_previous_version() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("file.json");
        write_checked(&path, "1", PUBLIC).unwrap();
        write_checked(&path, "2", PUBLIC).unwrap();
        fs::write(&path, "rotten").unwrap();
        write_checked(&path, "3", PUBLIC).unwrap();
        fs::write(&path, "rotten again").unwrap();
        assert_eq!(
            read_checked(&path).unwrap(),
            Checked { content: "1".into(), fell_back: Some(Damage::Malformed) }
        );
        fs::remove_file(previous_path(&path)).unwrap();
        assert!(matches!(read_checked(&path), Err(CheckedError::Corrupt { .. })));
        fs::remove_file(&path).unwrap();
        assert!(matches!(read_checked(&path), Err(CheckedError::Missing { .. })));
    }
}
