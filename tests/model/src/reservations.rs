//! A model of persistent reservations on a volume with two segments and two initiators (`docs/replication.md`, P1 to P8).
//!
//! Both initiators change the reservation, whose type is Exclusive Access, Registrants Only. An operator may take a
//! snapshot. The initiators are alike, as are the segments, and requests affect each other only through fences. The
//! model therefore follows the requests of initiator 0 to segment 0, one at a time. Its gateway may have any earlier map.
//!
//! Every step may come late or never. This covers delayed messages, and gateways that are frozen or cut off. It also
//! covers a gateway that crashes between a change and its fences. Any change may overtake a pending one, although the
//! product allows that only for a few.
//!
//! A map is *reported* once a reply has shown it, or a later one, to an initiator. Invariants:
//! - A request takes effect only if the reported map or a later one allows it.
//! - A request takes no effect once its abort is reported.
//! - A gateway refuses no request by a map older than the reported one, unless the reply has skipped that gateway.
//! - A snapshot contains no write that follows a write which it lacks (N2).
//!
//! Omitting any [`Rule`] violates one of them. Not modelled: the other types, and repeated proposals (P6).
//! The simulator covers these.

use crate::explore::{Explored, breadth_first};
use std::fmt;

const SEGMENTS: usize = 2;
/// The highest version that a map can have.
pub const MAX_CHANGES: usize = 5;

/// A rule that makes a reservation hold on every gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// A change that takes an access right from an initiator starts a new generation.
    LossStartsGeneration,
    /// PREEMPT AND ABORT starts a generation, even on a volume that is not reserved.
    AbortStartsGeneration,
    /// A change returns only when every segment has its fence.
    ChangeAwaitsFences,
    /// A change also waits for the fences of earlier changes, whose gateways may have crashed.
    ChangeAwaitsEarlierFences,
    /// READ KEYS shows a state only after the fences of that state have reached every segment.
    PendingIsHidden,
    /// The gateway checks a superseded request against the reservation again, before it resends the request with a later
    /// generation.
    JudgedAgain,
    /// The map remembers an abort, even if the victim regains its rights.
    AbortIsRemembered,
    /// Fences stop an initiator's reads, even if its gateway knows no generation yet.
    ReadsAreFenced,
    /// A change returns only when every gateway that responds has applied it.
    GatewaysApplyFirst,
    /// No generation reaches the gateways while a snapshot is pending.
    SnapshotComesFirst,
}

/// The rules, each with a description of the behaviour without it.
pub const RULES: [(Rule, &str); 10] = [
    (Rule::LossStartsGeneration, "only an abort starts a generation (breaks P2)"),
    (Rule::AbortStartsGeneration, "only the loss of a right starts a generation (breaks P2)"),
    (Rule::ChangeAwaitsFences, "a change returns after the fence of one segment (breaks P2)"),
    (Rule::ChangeAwaitsEarlierFences, "a change waits only for its own fences (breaks P5)"),
    (Rule::PendingIsHidden, "READ KEYS shows a pending change (breaks P5)"),
    (Rule::JudgedAgain, "a superseded request continues unchecked (breaks P3)"),
    (Rule::AbortIsRemembered, "a superseded request is judged only by the current keys (breaks P4)"),
    (Rule::ReadsAreFenced, "a read without a generation passes every fence (breaks P1)"),
    (Rule::GatewaysApplyFirst, "a change does not wait for the other gateways (breaks P8)"),
    (Rule::SnapshotComesFirst, "a generation starts while a snapshot is pending (breaks P7)"),
];

/// A PERSISTENT RESERVE OUT command. A preemption removes the key of the other initiator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    Register,
    Reserve,
    Preempt,
    PreemptAndAbort,
    Clear,
}

const CHANGES: [Change; 5] =
    [Change::Register, Change::Reserve, Change::Preempt, Change::PreemptAndAbort, Change::Clear];

/// A version of the cluster map. A generation is the version that started it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Map {
    has_key: [bool; 2],
    is_reserved: bool,
    /// The generation that gateways give to requests.
    generation: u8,
    /// The last generation that a change of the reservation has started.
    needs_fence: u8,
    /// The version that last aborted the requests of initiator 0.
    aborted: u8,
}

impl Map {
    fn allows(&self, initiator: usize) -> bool {
        !self.is_reserved || self.has_key[initiator]
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Request {
    writes: bool,
    generation: u8,
    /// The fence that has rejected the request. The gateway waits for a map with that generation.
    superseded_by: Option<u8>,
    /// The last abort that was committed when the request arrived. Only the invariants read it.
    follows_abort: u8,
    /// The oldest map that may justify a refusal. Only the invariants read it.
    oldest_map: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Snapshot {
    NotBegun,
    Pending { generation: u8, lacks_a_write: bool },
    Ended,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct State {
    /// The maps by their versions.
    maps: [Map; MAX_CHANGES + 1],
    committed: u8,
    reported: u8,
    /// The version of the gateway's map.
    applied: u8,
    /// True if replies need not wait for the gateway. This lasts until the gateway has the newest map.
    is_skipped: bool,
    /// The lowest generation that each segment still serves.
    fences: [u8; SEGMENTS],
    request: Option<Request>,
    snapshot: Snapshot,
}

/// An atomic event in the model.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Commits { initiator: usize, change: Change, version: u8 },
    Fences { segment: usize, generation: u8 },
    ChangeReturns { version: u8 },
    ReadKeysReturns { version: u8 },
    GatewayApplies { version: u8 },
    Sends { writes: bool },
    SkipsGateway,
    Arrives,
    JudgesAgain,
    OtherWrites,
    SnapshotBegins,
    SnapshotEnds,
}

/// An invariant violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    ForbiddenAccess,
    AbortedAccess,
    WrongConflict,
    TornSnapshot,
}

/// Visits every state with up to `changes` changes of the map, optionally with one rule omitted.
pub fn explore(changes: u8, left_out: Option<Rule>) -> Explored<Step, Fault> {
    breadth_first(State::start(), |state| {
        let mut next = Vec::new();
        let rules = Rules { left_out };
        if state.committed < changes {
            state.changes(rules, &mut next);
            state.snapshots(&mut next);
        }
        state.deliveries(&mut next);
        state.replies(rules, &mut next);
        state.requests(rules, &mut next);
        next.extend(state.written_by_other().map(|state| (Step::OtherWrites, Ok(state))));
        next
    })
}

#[derive(Clone, Copy)]
struct Rules {
    left_out: Option<Rule>,
}

impl Rules {
    fn has(self, rule: Rule) -> bool {
        self.left_out != Some(rule)
    }
}

type Next = Vec<(Step, Result<State, Fault>)>;

impl State {
    /// Returns the initial state, in which both initiators have keys and the volume has no generation.
    fn start() -> State {
        State {
            maps: [Map { has_key: [true; 2], ..Map::default() }; MAX_CHANGES + 1],
            committed: 0,
            reported: 0,
            applied: 0,
            is_skipped: false,
            fences: [0; SEGMENTS],
            request: None,
            snapshot: Snapshot::NotBegun,
        }
    }

    fn map(&self, version: u8) -> Map {
        self.maps[usize::from(version)]
    }

    fn commit(mut self, map: Map) -> State {
        self.committed += 1;
        self.maps[usize::from(self.committed)] = map;
        self
    }

    fn is_fenced(&self, generation: u8) -> bool {
        self.fences.iter().all(|fence| *fence >= generation)
    }

    fn changes(&self, rules: Rules, next: &mut Next) {
        for (initiator, change) in [0, 1].into_iter().flat_map(|n| CHANGES.map(|change| (n, change))) {
            let step = Step::Commits { initiator, change, version: self.committed + 1 };
            next.extend(self.changed(initiator, change, rules).map(|state| (step, Ok(state))));
        }
    }

    /// Returns the state after one of the two initiators, 0 or 1, has made a change. Returns `None` if the change is
    /// refused, has no effect, or must wait.
    fn changed(&self, initiator: usize, change: Change, rules: Rules) -> Option<State> {
        let old = self.map(self.committed);
        let version = self.committed + 1;
        let victim = 1 - initiator;

        let mut map = old;
        match change {
            Change::Register => map.has_key[initiator] = true,
            _ if !old.has_key[initiator] => {}
            Change::Reserve => map.is_reserved = true,
            Change::Preempt | Change::PreemptAndAbort => map.has_key[victim] = false,
            Change::Clear => (map.has_key, map.is_reserved) = ([false; 2], false),
        }
        if map == old {
            return None;
        }

        let aborts = change == Change::PreemptAndAbort;
        if aborts && victim == 0 {
            map.aborted = version;
        }

        // A new reservation always takes a right from initiators without a key.
        let takes_right = change == Change::Reserve || old.allows(victim) && !map.allows(victim);

        // Start a new writer generation, whose fence keeps out the writes that the victim still has in flight.
        let fences_loss = takes_right && rules.has(Rule::LossStartsGeneration);
        let fences_abort = aborts && rules.has(Rule::AbortStartsGeneration);
        if fences_loss || fences_abort {
            if matches!(self.snapshot, Snapshot::Pending { .. }) && rules.has(Rule::SnapshotComesFirst) {
                return None;
            }
            map.generation = version;
            map.needs_fence = version;
        }

        Some(self.commit(map))
    }

    /// Adds the next step of the snapshot. An aborted snapshot ends too, so its end does not wait for fences.
    fn snapshots(&self, next: &mut Next) {
        let mut map = self.map(self.committed);
        let (step, snapshot) = match self.snapshot {
            Snapshot::NotBegun => (
                Step::SnapshotBegins,
                Snapshot::Pending { generation: self.committed + 1, lacks_a_write: false },
            ),
            Snapshot::Pending { generation, .. } => {
                map.generation = map.generation.max(generation);
                (Step::SnapshotEnds, Snapshot::Ended)
            }
            Snapshot::Ended => return,
        };
        next.push((step, Ok(State { snapshot, ..self.commit(map) })));
    }

    /// Completes a write of initiator 1 that the pending snapshot lacks, if that is possible.
    fn written_by_other(mut self) -> Option<State> {
        let map = self.map(self.committed);
        let Snapshot::Pending { generation, .. } = self.snapshot else { return None };
        self.snapshot = Snapshot::Pending { generation, lacks_a_write: true };
        self.fences[1] = map.generation;
        (map.allows(1) && map.generation >= generation && self.request.is_none()).then_some(self)
    }

    /// Adds the arrival of any generation at a segment, and of any later map at the gateway.
    fn deliveries(&self, next: &mut Next) {
        let pending = match self.snapshot {
            Snapshot::Pending { generation, .. } => Some(generation),
            Snapshot::NotBegun | Snapshot::Ended => None,
        };
        for generation in (1..=self.committed).map(|version| self.map(version).generation).chain(pending) {
            for segment in (0..SEGMENTS).filter(|segment| self.fences[*segment] < generation) {
                let mut state = *self;
                state.fences[segment] = generation;
                next.push((Step::Fences { segment, generation }, Ok(state)));
            }
        }
        for version in self.applied + 1..=self.committed {
            let is_skipped = self.is_skipped && version < self.committed;
            next.push((
                Step::GatewayApplies { version },
                Ok(State { applied: version, is_skipped, ..*self }),
            ));
        }
        if self.applied < self.committed {
            next.push((Step::SkipsGateway, Ok(State { is_skipped: true, ..*self })));
        }
    }

    /// Adds the replies, through any gateway, that report a map.
    fn replies(&self, rules: Rules, next: &mut Next) {
        for version in self.reported + 1..=self.committed {
            let lags = self.applied < version;
            let waits = lags && !self.is_skipped && rules.has(Rule::GatewaysApplyFirst);
            let needed = self.map(version).needs_fence;
            let state = State { reported: version, ..*self };
            let is_early = !rules.has(Rule::ChangeAwaitsFences) && self.fences[1] >= needed
                || !rules.has(Rule::ChangeAwaitsEarlierFences) && needed < version;
            if !waits && (self.is_fenced(needed) || is_early) {
                next.push((Step::ChangeReturns { version }, Ok(state)));
            }
            if self.is_fenced(needed) || !rules.has(Rule::PendingIsHidden) {
                next.push((
                    Step::ReadKeysReturns { version },
                    Ok(State { is_skipped: self.is_skipped || lags, ..state }),
                ));
            }
        }
    }

    /// Adds the next step of the request, or the start of a new one.
    fn requests(&self, rules: Rules, next: &mut Next) {
        let map = self.map(self.applied);
        match self.request {
            None => {
                for writes in [true, false] {
                    let request = Request {
                        writes,
                        generation: map.generation,
                        superseded_by: None,
                        follows_abort: self.map(self.committed).aborted,
                        oldest_map: if self.is_skipped { self.applied } else { self.reported },
                    };
                    next.push((Step::Sends { writes }, self.judged(request, map.allows(0))));
                }
            }
            Some(request @ Request { superseded_by: None, .. }) => {
                next.push((Step::Arrives, self.executed(request, rules)))
            }
            Some(request) if request.superseded_by <= Some(map.generation) => {
                let result = if request.generation < map.aborted && rules.has(Rule::AbortIsRemembered) {
                    Ok(State { request: None, ..*self })
                } else {
                    let renewed = Request { generation: map.generation, superseded_by: None, ..request };
                    self.judged(renewed, map.allows(0) || !rules.has(Rule::JudgedAgain))
                };
                next.push((Step::JudgesAgain, result));
            }
            Some(_) => {}
        }
    }

    /// Sends the request to its segment, or ends it with RESERVATION CONFLICT.
    fn judged(&self, request: Request, is_allowed: bool) -> Result<State, Fault> {
        if !is_allowed && (request.oldest_map..=self.committed).all(|version| self.map(version).allows(0)) {
            return Err(Fault::WrongConflict);
        }
        Ok(State { request: is_allowed.then_some(request), ..*self })
    }

    /// Lets the segment execute the request, or reject it as superseded.
    fn executed(mut self, request: Request, rules: Rules) -> Result<State, Fault> {
        let fence = &mut self.fences[0];
        let is_observer = !request.writes && request.generation == 0 && !rules.has(Rule::ReadsAreFenced);
        if request.generation < *fence && !is_observer {
            self.request = Some(Request { superseded_by: Some(*fence), ..request });
            return Ok(self);
        }
        *fence = request.generation.max(*fence);
        self.request = None;
        if !(self.reported..=self.committed).any(|version| self.map(version).allows(0)) {
            return Err(Fault::ForbiddenAccess);
        }
        if self.map(self.reported).aborted > request.follows_abort {
            return Err(Fault::AbortedAccess);
        }
        if let (Snapshot::Pending { generation, lacks_a_write: true }, true) = (self.snapshot, request.writes)
            && request.generation < generation
        {
            return Err(Fault::TornSnapshot);
        }
        Ok(self)
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Step::Commits { initiator, change, version } => {
                write!(f, "{change:?} of initiator {initiator} is committed as map {version}")
            }
            Step::Fences { segment, generation } => write!(f, "segment {segment} gets fence {generation}"),
            Step::ChangeReturns { version } => write!(f, "a change returns with the result of map {version}"),
            Step::ReadKeysReturns { version } => write!(f, "READ KEYS returns the keys of map {version}"),
            Step::GatewayApplies { version } => write!(f, "the gateway applies map {version}"),
            Step::SkipsGateway => write!(f, "the wait for the gateway times out"),
            Step::Sends { writes } => {
                write!(f, "initiator 0 sends a {} for segment 0", if writes { "write" } else { "read" })
            }
            Step::Arrives => write!(f, "the request arrives at its segment"),
            Step::JudgesAgain => write!(f, "the gateway reviews the superseded request"),
            Step::OtherWrites => write!(f, "initiator 1 writes to segment 1 under the newest map"),
            Step::SnapshotBegins => write!(f, "a snapshot begins"),
            Step::SnapshotEnds => write!(f, "the snapshot ends"),
        }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Fault::ForbiddenAccess => "the request takes effect after its initiator was reported as excluded",
            Fault::AbortedAccess => "the request takes effect after it was reported as aborted",
            Fault::WrongConflict => "the request is refused although its initiator has the right",
            Fault::TornSnapshot => "the snapshot contains this write, but lacks an earlier one",
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn with_all_rules_a_reservation_holds_on_a_gateway_with_any_map() {
        assert_eq!(explore(3, None), Explored { states: 114_719, fault: None });
    }

    #[test]
    fn without_any_one_of_the_rules_an_invariant_is_violated() {
        for (rule, _) in RULES {
            assert!(explore(3, Some(rule)).fault.is_some(), "nothing goes wrong without {rule:?}");
        }
    }
}
