//! The openraft state machine, which applies commands to the cluster map and takes snapshots of it.
//!
//! Subscribers see each batch of applied commands as one change. On a stalled host they may see the leader's
//! map early (stalled.rs), but the version never goes backwards.

use crate::blocking::blocking;
use crate::codec;
use crate::raft_types::{Entry, LogId, Proposal, Snapshot, SnapshotMeta, StoredMembership, TypeConfig};
use crate::stalled::publish_map;
use crate::store::{StoredSnapshot, Writer};
use bytes::Bytes;
use futures::{Stream, TryStreamExt};
use holdfast_cluster::{ClusterMap, CommandError, CommandResult};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use std::io;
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
            EntryPayload::Normal(Proposal(command)) => {
                holdfast_cluster::apply(Arc::make_mut(&mut self.map), command)
            }
            EntryPayload::Membership(membership) => {
                self.membership = StoredMembership::new(Some(entry.log_id), membership);
                Ok(CommandResult::Done)
            }
        }
    }

    /// Returns the metadata for a snapshot of this state.
    pub(crate) fn meta(&self) -> SnapshotMeta {
        SnapshotMeta { last_log_id: self.applied, last_membership: self.membership.clone() }
    }
}

/// The Raft state machine, which holds the cluster map.
pub(crate) struct StateMachine {
    writer: Writer,
    state: State,
    map_sender: watch::Sender<Arc<ClusterMap>>,
    snapshot: Arc<parking_lot::Mutex<Option<Snapshot>>>,
}

impl StateMachine {
    /// Restores the state machine from the stored snapshot. openraft applies the rest of the log.
    pub(crate) fn new(
        writer: Writer,
        snapshot: Option<StoredSnapshot>,
    ) -> Result<(Self, watch::Sender<Arc<ClusterMap>>), codec::CodecError> {
        let state = State::from_snapshot(snapshot.as_ref())?;
        let (shown, _) = watch::channel(Arc::clone(&state.map));
        let snapshot = Arc::new(parking_lot::Mutex::new(snapshot.map(to_raft_snapshot)));
        Ok((Self { writer, state, map_sender: shown.clone(), snapshot }, shown))
    }
}

impl RaftStateMachine<TypeConfig> for StateMachine {
    type SnapshotData = Bytes;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.state.applied, self.state.membership.clone()))
    }

    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<TypeConfig>>> + Unpin + OptionalSend,
    {
        let (entries, responders): (Vec<_>, Vec<_>) = entries.try_collect().await?;
        let mut state = std::mem::take(&mut self.state);
        let map_sender = self.map_sender.clone();
        let (state, replies) = blocking(move || {
            let replies = Vec::from_iter(entries.into_iter().map(|entry| state.apply(entry)));
            publish_map(&map_sender, &state.map);
            (state, replies)
        })
        .await;
        self.state = state;

        for (responder, reply) in responders.into_iter().zip(replies) {
            if let Some(responder) = responder {
                responder.send(reply);
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder {
            map: Arc::clone(&self.state.map),
            meta: self.state.meta(),
            writer: self.writer.clone(),
            current: Arc::clone(&self.snapshot),
        }
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, data: Bytes) -> io::Result<()> {
        let snapshot = StoredSnapshot { meta: meta.clone(), data: data.into() };
        let (state, snapshot) = blocking(move || (State::from_snapshot(Some(&snapshot)), snapshot)).await;
        let state = state.map_err(io::Error::other)?;
        store(&self.writer, &self.snapshot, snapshot, true).await?;
        let replaced = std::mem::replace(&mut self.state, state);
        publish_map(&self.map_sender, &self.state.map);
        // The new map shares no segment with the old one, so freeing the old one takes a while.
        blocking(move || drop(replaced)).await;
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        Ok(self.snapshot.lock().clone())
    }
}

/// A snapshot builder, which captures the map at the time of its creation.
pub(crate) struct Builder {
    map: Arc<ClusterMap>,
    meta: SnapshotMeta,
    writer: Writer,
    current: Arc<parking_lot::Mutex<Option<Snapshot>>>,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = Bytes;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        let map = self.map.clone();
        let data = blocking(move || codec::encode_in(map.format, &*map)).await.map_err(io::Error::other)?;
        let snapshot = StoredSnapshot { meta: self.meta.clone(), data };
        store(&self.writer, &self.current, snapshot, false).await
    }
}

/// Flushes a snapshot to disk and then makes it the current one. The order matters, because openraft purges
/// the log entries that the current snapshot covers. With `replaces_log`, these entries are purged in the
/// same transaction.
async fn store(
    writer: &Writer,
    current: &parking_lot::Mutex<Option<Snapshot>>,
    snapshot: StoredSnapshot,
    replaces_log: bool,
) -> io::Result<Snapshot> {
    let last = snapshot.meta.last_log_id;
    let (bytes, snapshot) = blocking(move || (snapshot.encode(), snapshot)).await;
    let bytes = bytes.map_err(io::Error::other)?;
    writer.put_snapshot(last, bytes, replaces_log).await?;
    // A newer snapshot may have arrived while this one was being built. Keep the newer one, as the writer
    // does on disk.
    let snapshot = to_raft_snapshot(snapshot);
    let mut current = current.lock();
    if current.as_ref().is_none_or(|have| have.meta.last_log_id <= last) {
        *current = Some(snapshot.clone());
    }
    Ok(snapshot)
}

/// openraft asks for the snapshot at each attempt to reach a host that is away, so a clone must be cheap.
fn to_raft_snapshot(snapshot: StoredSnapshot) -> Snapshot {
    Snapshot { meta: snapshot.meta, snapshot: snapshot.data.into() }
}
