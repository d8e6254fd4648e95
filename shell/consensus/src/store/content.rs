//! The rows of the control plane's database, and the checks with which a file is read.

use super::StoreError;
use super::database::{self, Change, Content, Database};
use crate::codec::{self, CodecError};
use crate::raft_types::{Entry, LogId, SnapshotMeta, Vote};
use crate::recover::GroupGeneration;
use holdfast_cluster::Format;
use holdfast_types::HostId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::Path;

const IDENTITY: &str = "identity";
pub(super) const VOTE: &str = "vote";
pub(super) const COMMITTED: &str = "committed";
pub(super) const PURGED: &str = "purged";
pub(super) const SNAPSHOT: &str = "snapshot";
pub(super) const GENERATION: &str = "generation";
/// Key of the last transaction's sequence number, which shows which of the two files is newer.
pub(super) const NUMBER: &str = "number";
/// Version of the table layout. The stored values are versioned separately (codec.rs).
const LAYOUT_VERSION: u32 = 2;

/// The stored form of a snapshot.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct StoredSnapshot {
    pub(crate) meta: SnapshotMeta,
    pub(crate) data: Vec<u8>,
}

impl StoredSnapshot {
    /// Encodes the snapshot with the same version byte as the map inside it.
    pub(crate) fn encode(&self) -> Result<Vec<u8>, codec::CodecError> {
        codec::encode_around(&self.data, self)
    }
}

/// The content of the database at the time it was opened.
#[derive(Debug, Default)]
pub(crate) struct Loaded {
    pub(crate) vote: Option<Vote>,
    pub(crate) committed: Option<LogId>,
    pub(crate) purged: Option<LogId>,
    pub(crate) log: BTreeMap<u64, Entry>,
    pub(crate) snapshot: Option<StoredSnapshot>,
    /// The generation of this host's Raft group. `None` means that the host joins the first group that
    /// contacts it.
    pub(crate) generation: Option<GroupGeneration>,
}

impl Loaded {
    /// Returns true if the database has never held a vote, log entry or snapshot.
    pub(crate) fn is_empty(&self) -> bool {
        self.vote.is_none() && self.snapshot.is_none() && self.log.is_empty() && self.purged.is_none()
    }
}

/// An open database file and its content.
pub(super) struct LoadedFile {
    pub(super) database: Database,
    /// Sequence number of the file's last transaction.
    pub(super) number: u64,
    pub(super) loaded: Loaded,
}

/// Opens or creates one database file, and reads all of it.
pub(super) fn read_file(path: &Path, host: HostId) -> Result<LoadedFile, StoreError> {
    let database = database::open(path).map_err(|failure| failure.at(path))?;
    let content = database.read().map_err(|failure| failure.at(path))?;

    match content.meta.get(IDENTITY) {
        Some(identity) => check_identity(identity, path, host)?,
        None => {
            let identity = [&LAYOUT_VERSION.to_le_bytes()[..], &host.0.to_le_bytes()].concat();
            database.commit(&[Change::Put(IDENTITY, &identity)], true).map_err(|failure| failure.at(path))?;
        }
    }

    let number = content.meta.get(NUMBER).and_then(|bytes| bytes.first_chunk().copied());
    let loaded = decode_all(&content, path)?;
    Ok(LoadedFile { database, number: number.map_or(0, u64::from_le_bytes), loaded })
}

/// Verifies the identity record. It has a fixed format: the layout version (4 bytes) and the host ID (2 bytes).
fn check_identity(identity: &[u8], path: &Path, host: HostId) -> Result<(), StoreError> {
    let too_short = || corrupt(path, "its identity is too short".into());
    let (version, rest) = identity.split_first_chunk().ok_or_else(too_short)?;
    let version = u32::from_le_bytes(*version);
    if version != LAYOUT_VERSION {
        return Err(StoreError::UnknownVersion { path: path.into(), found: version, known: LAYOUT_VERSION });
    }

    let found = HostId(u16::from_le_bytes(*rest.first_chunk().ok_or_else(too_short)?));
    if found != host {
        return Err(StoreError::OtherHost { path: path.into(), found, expected: host });
    }
    Ok(())
}

/// Decodes the whole Raft state, and checks that its log has no gap.
fn decode_all(content: &Content, path: &Path) -> Result<Loaded, StoreError> {
    let mut loaded = Loaded {
        vote: decode_row(content, VOTE, path)?,
        committed: decode_row(content, COMMITTED, path)?,
        purged: decode_row(content, PURGED, path)?,
        snapshot: decode_row(content, SNAPSHOT, path)?,
        generation: decode_row(content, GENERATION, path)?.map(GroupGeneration),
        log: BTreeMap::new(),
    };

    // Report damage if the log was purged beyond the snapshot, because acknowledged entries are then missing.
    let covered = loaded.snapshot.as_ref().and_then(|snapshot| snapshot.meta.last_log_id);
    if let Some(purged) = loaded.purged
        && Some(purged) > covered
    {
        let snapshot = covered.map_or(0, |id| id.index);
        let what =
            format!("the log was purged up to {}, and the snapshot goes only up to {snapshot}", purged.index);
        return Err(corrupt(path, what));
    }

    let mut last = loaded.purged.map(|id| id.index);
    for (&index, bytes) in &content.log {
        if let Some(after) = last
            && index != after + 1
        {
            return Err(corrupt(path, format!("the log jumps from {after} to {index}")));
        }
        last = Some(index);

        let entry =
            codec::decode(bytes).map_err(|error| unreadable(path, &format!("log entry {index}"), error))?;
        loaded.log.insert(index, entry);
    }

    // A non-empty database without a stored generation belongs to the initial group.
    loaded.generation = loaded.generation.or((!loaded.is_empty()).then_some(GroupGeneration::default()));
    Ok(loaded)
}

fn decode_row<T: DeserializeOwned>(
    content: &Content,
    key: &str,
    path: &Path,
) -> Result<Option<T>, StoreError> {
    let Some(bytes) = content.meta.get(key) else { return Ok(None) };
    codec::decode(bytes).map(Some).map_err(|error| unreadable(path, key, error))
}

fn unreadable(path: &Path, row: &str, error: CodecError) -> StoreError {
    match error {
        CodecError::Version { found } => StoreError::UnknownVersion {
            path: path.into(),
            found: found.into(),
            known: Format::KNOWN.0.into(),
        },
        other => corrupt(path, format!("{row}: {other}")),
    }
}

fn corrupt(path: &Path, what: String) -> StoreError {
    StoreError::Corrupt { path: path.into(), what }
}
