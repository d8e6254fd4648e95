//! Mirrors the control plane's database in `control.redb` and `control.copy.redb`.
//!
//! Each transaction is flushed to both files before it is acknowledged. If one file is unreadable, the other
//! has the complete Raft state, so the host recovers without help from its peers.
//!
//! Transactions are numbered, and if both files are readable, the higher number wins. The numbers differ
//! after a crash between the two flushes, or after an older file was restored.

use super::content::{Loaded, LoadedFile, read_file};
use super::database::Database;
use super::rewrite::{is_bad_sector, put_aside, replace};
use super::{DatabaseDamage, StoreError};
use holdfast_types::HostId;
use std::fs::File;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};

pub(super) const FILE: &str = "control.redb";
pub(super) const COPY: &str = "control.copy.redb";

/// The two mirrored database files, open and identical. The field order closes `main` last, so a process that
/// acquires the lock on `main` can open both.
pub(crate) struct Pair {
    pub(super) copy: Database,
    pub(super) main: Database,
    /// Sequence number of the last transaction.
    pub(super) number: u64,
}

/// The result of opening the database.
pub(crate) struct Opened {
    pub(crate) pair: Pair,
    pub(crate) loaded: Loaded,
    /// The damage found, if one file was damaged and has been restored from the other.
    pub(crate) repaired: Option<DatabaseDamage>,
}

/// The state in which one database file was found.
enum FileState {
    /// The file is missing or empty.
    Nothing,
    /// The file was read successfully and is open.
    Good(Box<LoadedFile>),
    Damaged(String),
    /// The disk reported an I/O error, as it does for a bad sector. The content may still be intact.
    Unreadable(StoreError),
}

/// Opens or creates the host's database in `dir`, and reads all of it.
///
/// The database is kept in two mirrored files, each with the number of its last transaction. A file that is behind,
/// missing or damaged is recreated from the other.
pub(crate) fn open(dir: &Path, host: HostId) -> Result<Opened, StoreError> {
    let main = dir.join(FILE);
    let copy = dir.join(COPY);
    std::fs::create_dir_all(dir).map_err(|source| StoreError::Io { path: dir.into(), source })?;

    let mut damage = None;
    // Choose the file to recreate (`to`) and its source (`from`).
    let (from, to) = match for_both(&main, &copy, |path| inspect_file(path, host))? {
        (FileState::Good(a), FileState::Good(b)) if a.number == b.number => return Ok(opened(*a, *b, None)),
        (FileState::Good(a), FileState::Good(b)) if a.number < b.number => (&copy, &main),
        (FileState::Good(_), FileState::Damaged(what)) => {
            damage = Some(what);
            (&main, &copy)
        }
        (FileState::Damaged(what), FileState::Good(_)) => {
            damage = Some(what);
            (&copy, &main)
        }
        // The good file may lack the last transaction, but that transaction was then never acknowledged.
        (FileState::Good(_), FileState::Unreadable(error)) => {
            damage = Some(error.to_string());
            (&main, &copy)
        }
        (FileState::Unreadable(error), FileState::Good(_)) => {
            damage = Some(error.to_string());
            (&copy, &main)
        }
        // Without a good file, fail and replace nothing, because the disk may recover.
        (FileState::Unreadable(error), _) | (_, FileState::Unreadable(error)) => return Err(error),
        (FileState::Good(_), _) => (&main, &copy),
        (FileState::Nothing, FileState::Good(_)) => (&copy, &main),
        (FileState::Nothing, FileState::Nothing) => {
            drop(read_file(&main, host)?);
            (&main, &copy)
        }
        (FileState::Damaged(what), _) => return Err(StoreError::Corrupt { path: main, what }),
        (_, FileState::Damaged(what)) => return Err(StoreError::Corrupt { path: copy, what }),
    };

    // Move a damaged file aside, then recreate it from the good file. This is safe because the `match` above
    // has closed both files.
    let damage = damage.map(|what| put_aside(to).map(|kept| DatabaseDamage { what, kept })).transpose()?;
    replace(to, from)?;

    // A new file survives a power cut only after its directory is flushed.
    let flushed = File::open(dir).and_then(|d| d.sync_all());
    flushed.map_err(|source| StoreError::Io { path: dir.into(), source })?;

    let (main, copy) = for_both(&main, &copy, |path| read_file(path, host))?;
    Ok(opened(main, copy, damage))
}

/// Works on both files in parallel, so that their flushes overlap.
pub(super) fn for_both<F: Sync, T: Send, E: Send>(
    main: &F,
    copy: &F,
    work: impl Fn(&F) -> Result<T, E> + Sync,
) -> Result<(T, T), E> {
    std::thread::scope(|threads| {
        let other = threads.spawn(|| work(copy));
        let main = work(main);
        let copy = other.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        Ok((main?, copy?))
    })
}

/// Reopens the database after a failed write or flush.
///
/// Cached pages may never have reached the disk, even if later flushes succeed. Both files are therefore
/// rewritten from their readable content and replaced atomically.
pub(crate) fn reopen_after_failure(dir: &Path, host: HostId) -> Result<Pair, StoreError> {
    if let Some(DatabaseDamage { what, kept }) = open(dir, host)?.repaired {
        tracing::warn!(what, kept = %kept.display(), "restored a control plane database file from its mirror");
    }
    let main = dir.join(FILE);
    let copy = dir.join(COPY);
    replace(&main, &main)?;
    replace(&copy, &copy)?;
    open(dir, host).map(|opened| opened.pair)
}

fn opened(main: LoadedFile, copy: LoadedFile, mended: Option<DatabaseDamage>) -> Opened {
    let LoadedFile { database, number, loaded } = main;
    Opened { pair: Pair { copy: copy.database, main: database, number }, loaded, repaired: mended }
}

/// Moves both unusable database files aside. Returns the new path of the first file.
pub(crate) fn put_both_aside(dir: &Path) -> Result<PathBuf, StoreError> {
    let there: Vec<PathBuf> = [FILE, COPY].map(|f| dir.join(f)).into_iter().filter(|p| p.exists()).collect();
    let kept = there.iter().map(|path| put_aside(path)).collect::<Result<Vec<_>, _>>()?;
    Ok(kept.into_iter().next().unwrap_or_else(|| dir.join(FILE)))
}

fn inspect_file(path: &Path, host: HostId) -> Result<FileState, StoreError> {
    if path.metadata().map_or(true, |m| m.len() == 0) {
        return Ok(FileState::Nothing);
    }
    // Treat a panic as a damaged file, because redb panics on some kinds of damage.
    match catch_unwind(AssertUnwindSafe(|| read_file(path, host))) {
        Ok(Ok(read)) => Ok(FileState::Good(Box::new(read))),
        Ok(Err(StoreError::Corrupt { what, .. })) => Ok(FileState::Damaged(what)),
        Ok(Err(StoreError::Io { path, source })) if is_bad_sector(&source) => {
            Ok(FileState::Unreadable(StoreError::Io { path, source }))
        }
        // Do not repair a file that belongs to another host, has an unknown version, or is in use.
        Ok(Err(error)) => Err(error),
        Err(_) => Ok(FileState::Damaged("the database library panicked".into())),
    }
}
