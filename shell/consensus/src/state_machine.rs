//! The openraft state machine, which applies commands to the cluster map and takes snapshots of it.
//!
//! Subscribers see each batch of applied commands as one change. On a stalled host they may see the leader's
//! map early (stalled.rs), but the version never goes backwards.

use crate::blocking::blocking;
use crate::codec;
use crate::raft_types::{Entry, LogId, SnapshotMeta, StorageError, StoredMembership, TypeConfig};
use crate::stalled::publish_map;
use crate::store::{StoredSnapshot, Writer};
use holdfast_cluster::{ClusterMap, CommandError, CommandResult};
use openraft::storage::RaftStateMachine;
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder, Snapshot, StorageIOError};
use std::io::Cursor;
use std::sync::Arc;
use tokio::sync::watch;

/// The state produced by applying the log up to `applied`.
#[derive(Default)]
pub(crate) struct State {
    pub(crate) map: Arc<ClusterMap>,
    pub(crate) applied: Option<LogId>,
    pub(crate) membership: StoredMembership,
}

impl State {
    /// Restores the state from a snapshot, or returns the empty state for `None`.
    pub(crate) fn from_snapshot(snapshot: Option<&StoredSnapshot>) -> Result<Self, codec::CodecError> {
        let Some(StoredSnapshot { meta, data }) = snapshot else { return Ok(Self::default()) };
        let map = Arc::new(codec::decode(data)?);
        Ok(Self { map, applied: meta.last_log_id, membership: meta.last_membership.clone() })
    }

    pub(crate) fn apply(&mut self, entry: Entry) -> Result<CommandResult, CommandError> {
        self.applied = Some(entry.log_id);
        match entry.payload {
            EntryPayload::Blank => Ok(CommandResult::Done),
            EntryPayload::Normal(command) => holdfast_cluster::apply(Arc::make_mut(&mut self.map), command),
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
                Ok(CommandResult::Done)
            }
        }
    }

    /// Returns the metadata for a snapshot of this state.
    pub(crate) fn meta(&self) -> SnapshotMeta {
        let index = self.applied.map_or(0, |id| id.index);
        SnapshotMeta {
            last_log_id: self.applied,
            last_membership: self.membership.clone(),
            // Snapshots with the same ID have the same content, because the log index determines the map.
            snapshot_id: format!("{index}-{}", self.map.version),
        }
    }
}

/// The Raft state machine, which holds the cluster map.
pub(crate) struct StateMachine {
    writer: Writer,
    state: State,
    map_sender: watch::Sender<Arc<ClusterMap>>,
    snapshot: Arc<parking_lot::Mutex<Option<StoredSnapshot>>>,
}

impl StateMachine {
    /// Restores the state machine from the stored snapshot. openraft applies the rest of the log.
    pub(crate) fn new(
        writer: Writer,
        snapshot: Option<StoredSnapshot>,
    ) -> Result<(Self, watch::Sender<Arc<ClusterMap>>), codec::CodecError> {
        let state = State::from_snapshot(snapshot.as_ref())?;
        let (shown, _) = watch::channel(Arc::clone(&state.map));
        let snapshot = Arc::new(parking_lot::Mutex::new(snapshot));
        Ok((Self { writer, state, map_sender: shown.clone(), snapshot }, shown))
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), StorageError> {
        Ok((self.state.applied, self.state.membership.clone()))
    }

    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Result<CommandResult, CommandError>>, StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();
        let mut state = std::mem::take(&mut self.state);
        let map_sender = self.map_sender.clone();
        let (state, replies) = blocking(move || {
            let replies = entries.into_iter().map(|entry| state.apply(entry)).collect();
            publish_map(&map_sender, &state.map);
            (state, replies)
        })
        .await;
        self.writer.note_format(state.map.format);
        self.state = state;
        Ok(replies)
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder {
            map: Arc::clone(&self.state.map),
            meta: self.state.meta(),
            writer: self.writer.clone(),
            current: Arc::clone(&self.snapshot),
        }
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<Cursor<Vec<u8>>>, StorageError> {
        Ok(Box::new(Cursor::new(Vec::new())))
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Box<Cursor<Vec<u8>>>,
    ) -> Result<(), StorageError> {
        let snapshot = StoredSnapshot { meta: meta.clone(), data: snapshot.into_inner() };
        let fault = |e: &codec::CodecError| StorageIOError::read_snapshot(Some(meta.signature()), e);
        let (state, snapshot) = blocking(move || (State::from_snapshot(Some(&snapshot)), snapshot)).await;
        let state = state.map_err(|e| fault(&e))?;
        store(&self.writer, &self.snapshot, snapshot, true).await?;
        let replaced = std::mem::replace(&mut self.state, state);
        publish_map(&self.map_sender, &self.state.map);
        // The new map shares no segment with the old one, so freeing the old one takes a while.
        blocking(move || drop(replaced)).await;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<TypeConfig>>, StorageError> {
        Ok(self.snapshot.lock().clone().map(to_raft_snapshot))
    }
}

/// A snapshot builder, which captures the map at the time of its creation.
pub(crate) struct Builder {
    map: Arc<ClusterMap>,
    meta: SnapshotMeta,
    writer: Writer,
    current: Arc<parking_lot::Mutex<Option<StoredSnapshot>>>,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    async fn build_snapshot(&mut self) -> Result<Snapshot<TypeConfig>, StorageError> {
        let fault = |e: &codec::CodecError| StorageIOError::write_snapshot(Some(self.meta.signature()), e);
        let map = self.map.clone();
        let data = blocking(move || codec::encode_in(map.format, &*map)).await.map_err(|e| fault(&e))?;
        let snapshot = StoredSnapshot { meta: self.meta.clone(), data };
        store(&self.writer, &self.current, snapshot.clone(), false).await?;
        Ok(to_raft_snapshot(snapshot))
    }
}

/// Flushes a snapshot to disk and then makes it the current one. The order matters, because openraft purges
/// the log entries that the current snapshot covers. With `replaces_log`, these entries are purged in the
/// same transaction.
#[expect(clippy::result_large_err, reason = "openraft chooses the type of the error")]
async fn store(
    writer: &Writer,
    current: &parking_lot::Mutex<Option<StoredSnapshot>>,
    snapshot: StoredSnapshot,
    replaces_log: bool,
) -> Result<(), StorageError> {
    let last = snapshot.meta.last_log_id;
    let signature = Some(snapshot.meta.signature());
    let (bytes, snapshot) = blocking(move || (snapshot.encode(), snapshot)).await;
    let bytes = bytes.map_err(|e| StorageIOError::write_snapshot(signature.clone(), &e))?;
    let stored = writer.put_snapshot(last, bytes, replaces_log).await;
    stored.map_err(|e| StorageIOError::write_snapshot(signature, &e))?;
    // A newer snapshot may have arrived while this one was being built. Keep the newer one, as the writer
    // does on disk.
    let mut current = current.lock();
    if current.as_ref().is_none_or(|have| have.meta.last_log_id <= last) {
        *current = Some(snapshot);
    }
    Ok(())
}

fn to_raft_snapshot(snapshot: StoredSnapshot) -> Snapshot<TypeConfig> {
    Snapshot { meta: snapshot.meta, snapshot: Box::new(Cursor::new(snapshot.data)) }
}
