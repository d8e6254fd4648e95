//! Which requests the log holds, and who is fenced: the memory by which a repeat is answered and not applied
//! again (replication.md H12, after RIFL). It covers the whole log, what is not committed included, thus an entry
//! carries the LSN of its record and goes when that record is cut.
//!
//! Only success is in the log, so the answer to a request found here is always "done". A compare that found
//! another content leaves no record: its repeat is compared anew, which is as good as an answer that was delayed.
//!
//! A gateway sends a write under a later run's number only when none from before waits for an answer. So that write's record
//! ends the earlier runs of its node: nothing of them is kept any more, however often a node comes and goes.
//!
//! Fences of sessions add up while a run lasts, one for each initiator that died with writes under way. Beyond a limit the whole
//! gateway is fenced instead, and begins a new run.

use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use holdfast_types::{
    DedupState, GatewayDedupState, GatewayId, Generation, Lsn, ProcessIncarnation, Record, RecordBody,
    ReplicaState, RequestId, RequestTag, SessionId,
};
use serde::{Deserialize, Serialize};

/// How far a gateway's numbers may reach above its `low`.
pub const WINDOW: u64 = 1024;
/// The most sessions of a gateway's run that are fenced one by one.
pub const MAX_FENCED_SESSIONS: usize = 64;

/// A fence that the log holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fence {
    /// Its record.
    pub lsn: Lsn,
    /// It is against everything of the gateway, not against one session.
    pub whole_gateway: bool,
}

/// The latest generation of writers that the log fences the earlier ones for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LatestWriter {
    /// The generation.
    pub generation: Generation,
    /// The fence's record.
    pub lsn: Lsn,
}

/// The repeats of a whole log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DedupTable {
    gateways: BTreeMap<GatewayId, Entry>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Entry {
    /// 0: nothing of this run was ever in the log.
    low: u64,
    done: BTreeMap<u64, Lsn>,
    fenced: Option<Lsn>,
    sessions: BTreeMap<SessionId, Lsn>,
}

impl DedupTable {
    /// The table of a copy as its store found it.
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

    /// Adds what was trimmed elsewhere.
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

    /// Takes note of a record that is now in the log.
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

    /// Records after `lsn` were cut. What a gateway said of its answers stays: that was no record.
    pub fn cut_after(&mut self, lsn: Lsn) {
        for entry in self.gateways.values_mut() {
            entry.done.retain(|_, at| *at <= lsn);
            entry.sessions.retain(|_, at| *at <= lsn);
            entry.fenced = entry.fenced.filter(|at| *at <= lsn);
        }
        // A generation of writers is nothing but its fence.
        self.gateways
            .retain(|gateway, entry| Generation::from_fence(*gateway).is_none() || entry.fenced.is_some());
    }

    /// Who writes, by the latest fence against earlier generations, committed or not.
    pub fn latest_writer(&self) -> Option<LatestWriter> {
        let (gateway, entry) = self.generations().next_back()?;
        Some(LatestWriter { generation: Generation::from_fence(*gateway)?, lsn: entry.fenced? })
    }

    /// The generations of writers that the log fences, in their order.
    fn generations(&self) -> impl DoubleEndedIterator<Item = (&GatewayId, &Entry)> {
        self.gateways.range(..=Generation(u64::MAX).fence())
    }

    /// The gateway said that everything below `low` was answered.
    pub fn raise_low(&mut self, gateway: GatewayId, low: u64) {
        if let Some(entry) = self.gateways.get_mut(&gateway).filter(|e| e.low > 0) {
            entry.low = entry.low.max(low);
            entry.trim();
        }
    }

    /// Whether the gateway has the answer to that write, or no use for one any more: it comes late.
    pub fn is_stale(&self, id: RequestId) -> bool {
        let last_run = GatewayId { incarnation: ProcessIncarnation(u64::MAX), ..id.gateway };
        let mut since = self.gateways.range(id.gateway..=last_run);
        since.any(|(gateway, e)| if *gateway == id.gateway { id.seq < e.low } else { e.low > 0 })
    }

    /// The record that carried the request out, if the log holds one.
    pub fn done(&self, id: RequestId) -> Option<Lsn> {
        self.gateways.get(&id.gateway)?.done.get(&id.seq).copied()
    }

    /// The record that fenced the session or its whole gateway. The session's own counts first: its initiator is
    /// known to go on elsewhere.
    pub fn fenced(&self, gateway: GatewayId, session: Option<SessionId>) -> Option<Fence> {
        let entry = self.gateways.get(&gateway)?;
        let own = session.and_then(|s| entry.sessions.get(&s)).map(|lsn| (*lsn, false));
        let (lsn, whole_gateway) = own.or(entry.fenced.map(|lsn| (lsn, true)))?;
        Some(Fence { lsn, whole_gateway })
    }

    /// What is to be fenced so that the session is: itself, or its whole gateway when that has too many fences, or is none but a
    /// generation of writers.
    pub fn fence_for(&self, gateway: GatewayId, session: SessionId) -> Option<SessionId> {
        let fences = self.gateways.get(&gateway).map_or(0, |e| e.sessions.len());
        (fences < MAX_FENCED_SESSIONS && Generation::from_fence(gateway).is_none()).then_some(session)
    }

    /// Everything up to there is committed. Where that has a fence of the whole gateway, those of its sessions say nothing more, and
    /// of the generations of writers the latest says all.
    pub fn fold(&mut self, committed: Lsn) {
        let fenced = self.gateways.values_mut().filter(|e| e.fenced.is_some_and(|at| at <= committed));
        fenced.for_each(|e| e.sessions.clear());
        let latest = self.generations().rfind(|(_, e)| e.fenced.is_some_and(|at| at <= committed));
        if let Some(latest) = latest.map(|(gateway, _)| *gateway) {
            self.gateways.extract_if(latest.earlier_incarnations(), |_, _| true).for_each(drop);
        }
    }

    /// Every gateway of which something is known.
    pub fn gateways(&self) -> impl Iterator<Item = GatewayId> {
        self.gateways.keys().copied()
    }

    /// The part up to `lsn`, as a store keeps it.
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
        self.done = self.done.split_off(&self.low);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_types::NodeId;

    #[test]
    fn a_gateways_fence_takes_the_place_of_its_sessions_once_it_cannot_be_cut() {
        let gateway = GatewayId { node: NodeId(1), incarnation: ProcessIncarnation(1) };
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
