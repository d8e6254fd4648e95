//! The deduplication table, which tracks logged requests and fences so that a retry is not applied twice
//! (replication.md H12; the design follows the RIFL paper).
//!
//! The table covers the whole log, including uncommitted records. Each entry therefore carries the LSN of its
//! record, and is removed if that record is truncated.
//!
//! Only successful requests are logged, so the reply to a request in the table is always "done". A COMPARE
//! AND WRITE that finds different content leaves no record. The owner remembers this failure in memory and
//! repeats it for a retry. Only a new owner compares again, as if the original request had been delayed.
//!
//! A gateway writes under a new incarnation only when no write of an earlier incarnation awaits a reply. The
//! first record of a new incarnation therefore removes the entries of that host's earlier incarnations. This
//! bounds the table however often a host restarts.
//!
//! A store forgets a request only when a later record carries a higher `low`. A gateway that stops writing therefore
//! sends a notice ([`RETIRE_SESSION`]), and the owner logs its `low` in a record without data.
//!
//! Session fences accumulate during an incarnation, one for each initiator that died with writes in flight.
//! Beyond a limit, the whole gateway is fenced instead and starts a new incarnation.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use holdfast_types::{
    DedupState, GatewayDedupState, GatewayId, Generation, Lsn, ProcessIncarnation, Record, RecordBody,
    ReplicaState, RequestId, RequestTag, SessionId,
};
use serde::{Deserialize, Serialize};

/// Size of the deduplication window: how far a gateway's sequence numbers may run ahead of its oldest
/// unanswered write.
pub const WINDOW: u64 = 1024;
/// Maximum number of individually fenced sessions per gateway incarnation.
pub const MAX_FENCED_SESSIONS: usize = 64;
/// The session of a gateway's notice that only reports `low`. No connection has this number. The notice is a status
/// request.
pub const RETIRE_SESSION: SessionId = SessionId(u64::MAX - 1);

/// A fence in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fence {
    /// LSN of the fence record.
    pub lsn: Lsn,
    /// True if the fence covers the whole gateway instead of a single session.
    pub whole_gateway: bool,
}

/// The latest writer generation that has a fence in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LatestWriter {
    pub generation: Generation,
    /// LSN of the log record that fenced all older generations.
    pub lsn: Lsn,
}

/// The logged requests and fences of a whole log, by gateway incarnation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DedupTable {
    gateways: BTreeMap<GatewayId, Entry>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    /// The sequence number below which the gateway will not retry any request. Zero if no request of this
    /// incarnation was ever logged.
    low: u64,
    done: BTreeMap<u64, Lsn>,
    fenced: Option<Lsn>,
    sessions: BTreeMap<SessionId, Lsn>,
}

impl DedupTable {
    /// Builds the table from a copy's stored state.
    pub fn from_state(state: &ReplicaState) -> Self {
        let mut table = Self::default();
        table.merge(&state.dedup);
        for (lsn, tag) in &state.tags {
            table.note_tag(*lsn, tag);
        }
        for (lsn, gateway, session) in &state.fences {
            table.note_fence(*lsn, *gateway, *session);
        }
        table
    }

    /// Adds the deduplication state of records that are no longer in the log.
    pub fn merge(&mut self, state: &DedupState) {
        for (gateway, repeats) in &state.gateways {
            let entry = self.gateways.entry(*gateway).or_default();
            entry.low = entry.low.max(repeats.low);
            entry.done.extend(repeats.done.iter().map(|(seq, lsn)| (*seq, *lsn)));
            if repeats.fenced {
                entry.fenced.get_or_insert(Lsn(0));
            }
            for session in &repeats.fenced_sessions {
                entry.sessions.entry(*session).or_insert(Lsn(0));
            }
            entry.trim();
        }
    }

    /// Updates the table for a newly appended record.
    pub fn note(&mut self, record: &Record) {
        if let Some(tag) = &record.request {
            self.note_tag(record.position.lsn, tag);
        }
        if let RecordBody::Fence { gateway, session } = &record.body {
            self.note_fence(record.position.lsn, *gateway, *session);
        }
    }

    fn note_tag(&mut self, lsn: Lsn, tag: &RequestTag) {
        self.gateways.extract_if(tag.gateway.earlier_incarnations(), |_, _| true).for_each(drop);
        let entry = self.gateways.entry(tag.gateway).or_default();
        entry.low = entry.low.max(tag.low).max(1);
        if tag.seq >= entry.low {
            entry.done.insert(tag.seq, lsn);
        }
        entry.trim();
    }

    fn note_fence(&mut self, lsn: Lsn, gateway: GatewayId, session: Option<SessionId>) {
        let entry = self.gateways.entry(gateway).or_default();
        match session {
            None => {
                entry.fenced.get_or_insert(lsn);
            }
            Some(session) => {
                entry.sessions.entry(session).or_insert(lsn);
            }
        }
    }

    /// Removes the entries of the records after `lsn`, when the log is truncated there. Keeps each gateway's
    /// low-water mark, because truncation does not change which replies the gateway has received.
    pub fn cut_after(&mut self, lsn: Lsn) {
        for entry in self.gateways.values_mut() {
            entry.done.retain(|_, at| *at <= lsn);
            entry.sessions.retain(|_, at| *at <= lsn);
            entry.fenced = entry.fenced.filter(|at| *at <= lsn);
        }
        // Remove the entries of writer generations whose fence was just truncated. These entries hold nothing
        // else.
        self.gateways
            .retain(|gateway, entry| Generation::from_fence(*gateway).is_none() || entry.fenced.is_some());
    }

    /// Returns the latest writer generation with a fence in the log, whether committed or not.
    pub fn latest_writer(&self) -> Option<LatestWriter> {
        let (gateway, entry) = self.generations().next_back()?;
        Some(LatestWriter { generation: Generation::from_fence(*gateway)?, lsn: entry.fenced? })
    }

    /// Iterates over the entries of writer generations in ascending order.
    fn generations(&self) -> impl DoubleEndedIterator<Item = (&GatewayId, &Entry)> {
        self.gateways.range(..=Generation(u64::MAX).fence())
    }

    /// Records that the gateway has the replies to all requests below `low`.
    pub fn raise_low(&mut self, gateway: GatewayId, low: u64) {
        if let Some(entry) = self.gateways.get_mut(&gateway).filter(|e| e.low > 0) {
            entry.low = entry.low.max(low);
            entry.trim();
        }
    }

    /// Returns true if this incarnation has logged a request, and no later one has.
    pub fn has_written(&self, gateway: GatewayId) -> bool {
        self.gateways.get(&gateway).is_some_and(|e| e.low > 0)
    }

    /// Returns true for a late duplicate of a write: the gateway already has the reply or no longer needs it.
    pub fn is_stale(&self, id: RequestId) -> bool {
        let last_run = GatewayId { incarnation: ProcessIncarnation(u64::MAX), ..id.gateway };
        let mut since = self.gateways.range(id.gateway..=last_run);
        since.any(|(gateway, e)| if *gateway == id.gateway { id.seq < e.low } else { e.low > 0 })
    }

    /// Returns the LSN of the request's record, if the request is in the log.
    pub fn done(&self, id: RequestId) -> Option<Lsn> {
        self.gateways.get(&id.gateway)?.done.get(&id.seq).copied()
    }

    /// Returns the fence against the session or its whole gateway. A session fence takes precedence, because
    /// the initiator is then known to have failed over.
    pub fn fenced(&self, gateway: GatewayId, session: Option<SessionId>) -> Option<Fence> {
        let entry = self.gateways.get(&gateway)?;
        let own = session.and_then(|s| entry.sessions.get(&s)).map(|lsn| (*lsn, false));
        let (lsn, whole_gateway) = own.or(entry.fenced.map(|lsn| (lsn, true)))?;
        Some(Fence { lsn, whole_gateway })
    }

    /// Chooses the scope of a fence against `session`. Returns `None` (the whole gateway) if the gateway has
    /// too many session fences or represents a writer generation.
    pub fn fence_for(&self, gateway: GatewayId, session: SessionId) -> Option<SessionId> {
        let fences = self.gateways.get(&gateway).map_or(0, |e| e.sessions.len());
        (fences < MAX_FENCED_SESSIONS && Generation::from_fence(gateway).is_none()).then_some(session)
    }

    /// Removes fences that are redundant as of `committed`. A committed gateway fence replaces its session
    /// fences, and the latest committed generation fence replaces earlier ones.
    pub fn fold(&mut self, committed: Lsn) {
        let fenced = self.gateways.values_mut().filter(|e| e.fenced.is_some_and(|at| at <= committed));
        fenced.for_each(|e| e.sessions.clear());
        let latest = self.generations().rfind(|(_, e)| e.fenced.is_some_and(|at| at <= committed));
        if let Some(latest) = latest.map(|(gateway, _)| *gateway) {
            self.gateways.extract_if(latest.earlier_incarnations(), |_, _| true).for_each(drop);
        }
    }

    /// Iterates over all gateways that have an entry.
    pub fn gateways(&self) -> impl Iterator<Item = GatewayId> {
        self.gateways.keys().copied()
    }

    /// Returns the state up to `lsn`, in the form that a store persists.
    pub fn state_at(&self, lsn: Lsn) -> DedupState {
        let part = |e: &Entry| GatewayDedupState {
            low: e.low,
            done: e.done.iter().filter(|(_, at)| **at <= lsn).map(|(seq, at)| (*seq, *at)).collect(),
            fenced: e.fenced.is_some_and(|at| at <= lsn),
            fenced_sessions: e
                .sessions
                .iter()
                .filter(|(_, at)| **at <= lsn)
                .map(|(s, _)| *s)
                .collect::<Vec<_>>(),
        };
        DedupState { gateways: self.gateways.iter().map(|(g, e)| (*g, part(e))).collect() }
    }
}

impl Entry {
    fn trim(&mut self) {
        while let Some(answered) = self.done.first_entry().filter(|first| *first.key() < self.low) {
            answered.remove();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::HostId;

    #[test]
    fn a_committed_gateway_fence_replaces_its_session_fences() {
        let gateway = GatewayId { host: HostId(1), incarnation: ProcessIncarnation(1) };
        let mut table = DedupTable::default();
        table.note_fence(Lsn(1), gateway, Some(SessionId(5)));
        table.note_fence(Lsn(2), gateway, None);
        table.fold(Lsn(1));
        let mut cut = table.clone();
        cut.cut_after(Lsn(1));
        assert_eq!(
            cut.fenced(gateway, Some(SessionId(5))),
            Some(Fence { lsn: Lsn(1), whole_gateway: false })
        );
        table.fold(Lsn(2));
        assert_eq!(
            table.fenced(gateway, Some(SessionId(5))),
            Some(Fence { lsn: Lsn(2), whole_gateway: true })
        );
        assert!(table.state_at(Lsn(2)).gateways[&gateway].fenced_sessions.is_empty());
    }
    #[test]
    fn the_latest_committed_generation_survives_truncation_of_later_ones() {
        let mut table = DedupTable::default();
        assert_eq!(table.latest_writer(), None);
        for (lsn, generation) in [(1, 5), (2, 9), (3, 12)] {
            table.note_fence(Lsn(lsn), Generation(generation).fence(), None);
        }
        let latest = |table: &DedupTable| table.latest_writer().map(|w| (w.generation.0, w.lsn.0));
        assert_eq!(latest(&table), Some((12, 3)));
        table.fold(Lsn(2));
        assert_eq!(table.gateways().count(), 2, "the first is of no use any more");
        table.cut_after(Lsn(2));
        assert_eq!((latest(&table), table.gateways().count()), (Some((9, 2)), 1));
        assert_eq!(table.state_at(Lsn(2)).gateways.len(), 1, "a learner hears of it");
    }
}
