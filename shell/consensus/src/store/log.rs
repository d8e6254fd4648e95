//! Implements openraft's log storage with an in-memory log and the writer thread.

use super::{Loaded, Writer};
use crate::codec;
use crate::raft_types::{Entry, LogId, TypeConfig, Vote, entry_format};
use crate::wire::MAX_COMMAND_BYTES;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{LogState, OptionalSend, RaftLogReader};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::fmt::Debug;
use std::io;
use std::ops::RangeBounds;
use std::sync::Arc;

#[derive(Debug, Default)]
struct Memory {
    log: BTreeMap<u64, Entry>,
    purged: Option<LogId>,
    vote: Option<Vote>,
    committed: Option<LogId>,
}

/// The Raft log. Clones share the same state.
#[derive(Clone)]
pub(crate) struct LogStore {
    writer: Writer,
    memory: Arc<Mutex<Memory>>,
}

impl LogStore {
    /// Creates the log store from the loaded database. The state machine handles the snapshot.
    pub(crate) fn new(writer: Writer, loaded: Loaded) -> Self {
        let Loaded { vote, committed, purged, log, snapshot: _, generation: _ } = loaded;
        Self { writer, memory: Arc::new(Mutex::new(Memory { log, purged, vote, committed })) }
    }

    pub(crate) fn last_log_id(&self) -> Option<LogId> {
        let memory = self.memory.lock();
        memory.log.last_key_value().map(|(_, e)| e.log_id).or(memory.purged)
    }

    /// Flushes the database, so that its monitor knows how fast the disk is now.
    pub(crate) async fn probe(&self) {
        // This fails only if the database is closed.
        _ = self.writer.flush().await;
    }
}

impl RaftLogReader<TypeConfig> for LogStore {
    async fn try_get_log_entries<RB: RangeBounds<u64> + Clone + Debug + OptionalSend>(
        &mut self,
        range: RB,
    ) -> io::Result<Vec<Entry>> {
        Ok(self.memory.lock().log.range(range).map(|(_, entry)| entry.clone()).collect())
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        Ok(self.memory.lock().vote)
    }

    /// Returns the entries for one append, which must arrive within one heartbeat interval. They have at most
    /// the size of the largest command.
    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        for (_, entry) in self.memory.lock().log.range(start..end) {
            bytes += postcard::serialized_size(entry).unwrap_or_default();
            if bytes > MAX_COMMAND_BYTES && !entries.is_empty() {
                break;
            }
            entries.push(entry.clone());
        }
        Ok(entries)
    }
}

impl RaftLogStorage<TypeConfig> for LogStore {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let last_log_id = self.last_log_id();
        Ok(LogState { last_purged_log_id: self.memory.lock().purged, last_log_id })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        let bytes = codec::encode(vote).map_err(io::Error::other)?;
        self.writer.put_vote(bytes).await?;
        self.memory.lock().vote = Some(*vote);
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.memory.lock().committed = committed;
        let Some(committed) = committed else { return Ok(()) };
        let bytes = codec::encode(&committed).map_err(io::Error::other)?;
        self.writer.put_committed(bytes)?;
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        let last = self.last_log_id();
        Ok(self.memory.lock().committed.min(last))
    }

    /// Returns only after the flush, which holds up Raft. A host with a hung disk thus collects no entries, and stops
    /// its heartbeats if it leads.
    async fn append<I>(&mut self, entries: I, callback: IOFlushed<TypeConfig>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut rows = Vec::new();
        for entry in entries {
            let log_id = entry.log_id;
            let format = entry_format(&entry);
            let bytes = codec::encode_in(format, &entry).map_err(io::Error::other)?;
            rows.push((log_id.index, bytes));
            self.memory.lock().log.insert(log_id.index, entry);
        }

        callback.io_completed(self.writer.append(rows).await);
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        let from = last.map_or(0, |id| id.index + 1);
        self.memory.lock().log.split_off(&from);
        self.writer.truncate(from).await
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        let bytes = codec::encode(&log_id).map_err(io::Error::other)?;
        {
            let mut memory = self.memory.lock();
            memory.log = memory.log.split_off(&(log_id.index + 1));
            memory.purged = Some(log_id);
        }
        self.writer.purge(log_id, bytes).await?;
        Ok(())
    }
}
