//! The event log: cluster events as seen by this host, persisted across restarts. Events are stored as
//! `<crc32c> <json>` lines in files of about one megabyte. Only the newest few files are kept, so the size is
//! always bounded.
//!
//! Guarantees:
//! - Every appended event has a sequence number that is unique on this host.
//! - A torn last line left by a crash is truncated.
//! - A line with a bad checksum is counted and skipped.
//! - Appending never waits for the disk. A background thread writes each event immediately and flushes
//!   warnings and errors. Other events become durable with the next flush or file rotation.
//! - If the disk fails or hangs, unwritten events stay in memory with the most recent ones.

mod files;
mod writer;

use holdfast_api::events::Event;
use holdfast_cluster::{ClusterMap, Reach, Rights, Role};
use holdfast_events::{Audience, Entry};
use holdfast_types::VmId;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, VecDeque};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;
use thiserror::Error;
use tokio::sync::watch;

pub use files::{KEPT_FILES, MAX_FILE_BYTES};

/// Number of recent events kept in memory for subscribers.
const RECENT: usize = 1024;
/// Maximum length of a text field of an event, in bytes. Longer text is truncated.
const MAX_TEXT: usize = 2048;
/// Maximum number of events that one query returns.
pub const MAX_QUERY_EVENTS: usize = 10_000;

/// A failure to open or write the event log.
#[derive(Debug, Error)]
#[error("event log {path}: {source}")]
pub struct EventLogError {
    /// The affected file or directory.
    pub path: PathBuf,
    pub source: io::Error,
}

/// A filter for reading the event log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogQuery {
    /// Exclusive lower bound on the sequence number.
    pub since: Option<u64>,
    /// Maximum number of events; the newest are returned.
    pub last: Option<usize>,
    /// The object whose events are returned; see [`Event::is_about`].
    pub about: Option<String>,
    /// The VMs whose events are returned. `None` also selects the events that concern no VM.
    pub vms: Option<BTreeSet<VmId>>,
    /// A further limit like `vms`, for the events that need the role operator.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operator_vms: Option<BTreeSet<VmId>>,
    /// A further limit like `vms`, for the events that need the role admin.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admin_vms: Option<BTreeSet<VmId>>,
}

impl LogQuery {
    /// Returns the query for all events that a caller with these rights may see.
    pub fn visible_to(rights: &Rights, map: &ClusterMap) -> Self {
        let [vms, operator_vms, admin_vms] =
            [Role::Viewer, Role::Operator, Role::Admin].map(|role| Reach::new(map, rights, role).only_vms());
        Self { vms, operator_vms, admin_vms, ..Self::default() }
    }

    /// Returns true if the event concerns the objects that the query selects.
    pub fn selects(&self, event: &Event) -> bool {
        self.about.as_ref().is_none_or(|object| event.is_about(object))
            && is_within(self.vms.as_ref(), event)
            && self.has_role_for(event)
    }

    /// Returns true if the reader has the role that the event's kind needs.
    pub fn has_role_for(&self, event: &Event) -> bool {
        match Audience::of(&event.kind) {
            Audience::Viewers => true,
            Audience::Operators => is_within(self.operator_vms.as_ref(), event),
            Audience::Admins => is_within(self.admin_vms.as_ref(), event),
        }
    }
}

fn is_within(vms: Option<&BTreeSet<VmId>>, event: &Event) -> bool {
    vms.is_none_or(|vms| event.vm_id().is_some_and(|id| vms.contains(&VmId(id))))
}

/// The event log of one host. Cheap to clone.
#[derive(Clone)]
pub struct EventLog(Arc<Shared>);

struct Shared {
    host: u16,
    inner: Mutex<Inner>,
    last: watch::Sender<u64>,
    /// Read access to the events already on disk.
    written: files::LogReader,
    damaged: u64,
}

struct Inner {
    writer: writer::Writer,
    recent: VecDeque<Event>,
    next_seq: u64,
}

impl Inner {
    /// Drops the oldest events from memory until `RECENT` remain. Keeps up to `MAX_QUEUED` more if they have
    /// not been written to a file yet.
    fn trim_recent(&mut self) {
        let written = self.writer.written_to();
        while let Some(oldest) = self.recent.front().filter(|_| self.recent.len() > RECENT) {
            if oldest.seq > written && self.recent.len() <= RECENT + writer::MAX_QUEUED {
                return;
            }
            self.recent.pop_front();
        }
    }
}

impl EventLog {
    /// Opens the log in `folder`, creating the directory if needed.
    pub fn open(folder: &Path, host: u16) -> Result<Self, EventLogError> {
        let (files, newest) = files::Files::open(folder, RECENT)?;
        let next_seq = files.next_seq().max(newest.back().map_or(1, |e| e.seq + 1));
        let (last, _) = watch::channel(next_seq - 1);
        let written = files.written();
        let damaged = files.damaged();
        let inner = Inner { writer: writer::Writer::start(files)?, recent: newest, next_seq };
        Ok(Self(Arc::new(Shared { host, inner: Mutex::new(inner), last, written, damaged })))
    }

    /// Returns the ID of the host that owns the log.
    pub fn host(&self) -> u16 {
        self.0.host
    }

    /// Appends an event with the current time and returns its sequence number.
    pub fn append(&self, event: Entry) -> u64 {
        let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        self.append_at(event, now.as_millis() as u64)
    }

    /// Appends an event with the given time and returns its sequence number.
    pub fn append_at(&self, event: Entry, time_ms: u64) -> u64 {
        let mut inner = self.lock();
        let seq = inner.next_seq;
        inner.next_seq += 1;
        let event = Event {
            seq,
            time_ms,
            host: self.0.host,
            level: event.level,
            actor: truncate_text(event.actor),
            kind: event.kind.to_owned(),
            message: truncate_text(event.message),
            reason: truncate_text(event.reason),
            subjects: event.subjects,
            host_name: event.host_name,
            clue: event.clue.and_then(|clue| serde_json::to_value(clue).ok()),
        };

        // Queue the event while still holding the lock, so that the writer thread receives events in sequence
        // order.
        inner.writer.write(event.clone());
        inner.recent.push_back(event);
        inner.trim_recent();
        drop(inner);

        // Notify subscribers only if `seq` is the highest number so far. The lock has been released, so
        // concurrent appends may arrive here out of order.
        self.0.last.send_if_modified(|last| {
            let rises = seq > *last;
            *last = seq.max(*last);
            rises
        });
        seq
    }

    /// Waits until all appended events are durable. Returns false on timeout or failure.
    pub fn flush(&self) -> bool {
        let flushed = self.lock().writer.flush();
        flushed.recv_timeout(writer::FLUSH_TIMEOUT).is_ok()
    }

    /// Returns the events that match `query`, oldest first.
    pub fn tail(&self, query: LogQuery) -> Result<Vec<Event>, EventLogError> {
        let since = query.since.unwrap_or(0);
        let last = query.last.unwrap_or(MAX_QUERY_EVENTS).min(MAX_QUERY_EVENTS);
        let inner = self.lock();
        let oldest = inner.recent.front().map_or(inner.next_seq, |e| e.seq);
        let is_wanted = |e: &Event| e.seq > since && query.selects(e);
        let newest: Vec<Event> = inner.recent.iter().filter(|e| is_wanted(e)).cloned().collect();
        let enough = since.saturating_add(1) >= oldest || newest.len() >= last;
        drop(inner);
        // Read the files only for events older than those in memory. The newest events come from memory,
        // because they may not be in the files yet.
        let mut events = if enough { Vec::new() } else { self.0.written.read(since)? };
        events.retain(|e| e.seq < oldest && is_wanted(e));
        events.extend(newest);
        let surplus = events.len().saturating_sub(last);
        events.drain(..surplus);
        Ok(events)
    }

    /// Returns a receiver that tracks the sequence number of the latest event.
    pub fn subscribe(&self) -> watch::Receiver<u64> {
        self.0.last.subscribe()
    }

    /// Returns the number of lines that failed their checksum when the log was opened.
    pub fn damaged_lines(&self) -> u64 {
        self.0.damaged
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        self.0.inner.lock()
    }
}

fn truncate_text(mut text: String) -> String {
    if text.len() > MAX_TEXT {
        let end = (0..=MAX_TEXT).rev().find(|i| text.is_char_boundary(*i)).unwrap_or(0);
        text.truncate(end);
    }
    text
}

#[cfg(test)]
mod tests;
