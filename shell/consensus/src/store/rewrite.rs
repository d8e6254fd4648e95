//! Replaces the content of a stopped host's database in one transaction. A backup is made first, so that an
//! operator's mistake can be undone.

use super::StoreError;
use super::content::{COMMITTED, GENERATION, NUMBER, PURGED, SNAPSHOT, StoredSnapshot, VOTE};
use super::database::{self, Change, Failure};
use super::pair::{FILE, Pair, open};
use crate::raft_types::LogId;
use crate::{codec, recover::GroupGeneration};
use holdfast_types::HostId;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

/// Chunk size for copying a file. All-zero chunks become holes.
const PIECE_BYTES: usize = 4096;
/// Maximum number of unreadable pieces that a copy skips. More than a few bad pieces mean that the whole disk is failing.
const MAX_BAD_PIECES: usize = 16;
/// Linux's error number for "Input/output error". `std::io::ErrorKind` has no name for it.
const EIO: i32 = 5;

/// The new content of a rewritten database.
pub(crate) enum Rewritten {
    /// The state of the only member of a new Raft group: a snapshot up to `last` and an empty log. The stored
    /// vote is preserved.
    Alone { last: LogId, snapshot: StoredSnapshot, generation: GroupGeneration },
    /// No state except the generation of the group to join.
    Empty { generation: GroupGeneration },
}

/// Replaces the database's content with `state`. Returns the path of the backup.
pub(crate) fn rewrite(dir: &Path, pair: Pair, host: HostId, state: Rewritten) -> Result<PathBuf, StoreError> {
    let number = pair.number + 1;
    drop(pair);
    let path = &dir.join(FILE);
    let generation = match &state {
        Rewritten::Alone { generation, .. } | Rewritten::Empty { generation } => *generation,
    };
    let io = |source| StoreError::Io { path: path.into(), source };
    let kept = path.with_file_name(format!("{FILE}.before-{:016x}", generation.0));
    copy(path, &kept).map_err(io)?;
    let bad = |what: String| StoreError::Corrupt { path: path.into(), what };
    let rows = rows(state).map_err(|e| bad(e.to_string()))?;
    write(path, &rows, number).map_err(|e| e.at(path))?;
    // Reopen the database to verify the result and to update the mirror file.
    open(dir, host).map(|_| kept)
}

/// Moves an unusable file aside with an atomic rename. Returns its new path.
pub(super) fn put_aside(path: &Path) -> Result<PathBuf, StoreError> {
    let io = |source| StoreError::Io { path: path.into(), source };
    let dir = parent_dir(path);
    let name = path.file_name().unwrap_or_default().to_string_lossy();
    let free = |n: &u32| !dir.join(format!("{name}.damaged-{n}")).exists();
    let kept = dir.join(format!("{name}.damaged-{}", (1..u32::MAX).find(free).unwrap_or(u32::MAX)));
    fs::rename(path, &kept).map_err(io)?;
    File::open(dir).and_then(|d| d.sync_all()).map_err(io)?;
    Ok(kept)
}

/// Replaces `path` with a copy of the closed file `by`. If both are the same, the file is rewritten.
pub(super) fn replace(path: &Path, by: &Path) -> Result<(), StoreError> {
    copy(by, path).map_err(|source| StoreError::Io { path: path.into(), source })
}

/// Copies a file atomically. The caller must have read all its entries just before.
///
/// The data is written explicitly, because a reflink would share blocks, and damage would then affect both
/// files. The copy is sparse, because redb makes its files much larger than their content.
fn copy(path: &Path, to: &Path) -> io::Result<()> {
    let unfinished = to.with_extension("unfinished");
    let file = File::open(path)?;
    let content = read_pieces(file.metadata()?.len(), |piece, offset| file.read_exact_at(piece, offset))?;
    let done = write_copy(&content, &unfinished).and_then(|()| fs::rename(&unfinished, to));
    if done.is_err() {
        // Remove the partial copy, because it may occupy the file system's last free space.
        let _ = fs::remove_file(&unfinished);
    }
    done?;
    File::open(parent_dir(to))?.sync_all()
}

/// Reads a database file whose entries are all readable. A bad sector is then in an unused page, and reads as zeros.
pub(super) fn read_pieces(
    len: u64,
    read_at: impl Fn(&mut [u8], u64) -> io::Result<()>,
) -> io::Result<Vec<u8>> {
    let mut content = vec![0; len as usize];
    let mut bad = 0;
    for (n, piece) in content.chunks_mut(PIECE_BYTES).enumerate() {
        match read_at(piece, (n * PIECE_BYTES) as u64) {
            Err(error) if is_bad_sector(&error) && bad < MAX_BAD_PIECES => bad += 1,
            result => result?,
        }
    }
    Ok(content)
}

pub(super) fn is_bad_sector(error: &io::Error) -> bool {
    error.raw_os_error() == Some(EIO)
}

fn write_copy(content: &[u8], to: &Path) -> io::Result<()> {
    let file = File::create(to)?;
    file.set_len(content.len() as u64)?;
    for (n, piece) in content.chunks(PIECE_BYTES).enumerate() {
        if ![0; PIECE_BYTES].starts_with(piece) {
            file.write_all_at(piece, (n * PIECE_BYTES) as u64)?;
        }
    }
    file.sync_all()
}

fn parent_dir(path: &Path) -> &Path {
    path.parent().unwrap_or(Path::new("."))
}

type Rows = Vec<(&'static str, Option<Vec<u8>>)>;

fn rows(state: Rewritten) -> Result<Rows, codec::CodecError> {
    Ok(match state {
        Rewritten::Alone { last, snapshot, generation } => vec![
            (SNAPSHOT, Some(snapshot.encode()?)),
            (PURGED, Some(codec::encode(&last)?)),
            (COMMITTED, Some(codec::encode(&last)?)),
            (GENERATION, Some(codec::encode(&generation.0)?)),
        ],
        Rewritten::Empty { generation } => vec![
            (SNAPSHOT, None),
            (PURGED, None),
            (COMMITTED, None),
            (VOTE, None),
            (GENERATION, Some(codec::encode(&generation.0)?)),
        ],
    })
}

/// Empties the log and sets the rows, in the transaction `number`.
fn write(path: &Path, rows: &Rows, number: u64) -> Result<(), Failure> {
    let number = number.to_le_bytes();
    let mut changes = vec![Change::RemoveEntries(0..=u64::MAX), Change::Put(NUMBER, &number)];
    changes.extend(rows.iter().map(|(key, value)| match value {
        Some(value) => Change::Put(key, value),
        None => Change::Remove(key),
    }));
    database::open(path)?.commit(&changes, true)
}
