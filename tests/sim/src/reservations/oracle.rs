//! Checks the replies on the shared volume against the sequential model.
//!
//! A change takes effect when the control plane commits it, which must happen once, between its command and its reply.
//! The commits thus give a sequence of states. Every reply must fit a state that was current during its command.
//!
//! A state is *reported* once a reply has shown it. From then on, no request may take effect under an earlier one.
//! The oracle gives such a write a deadline in the [`History`], so that a read reveals it if it lands unacknowledged.
//!
//! A gateway may refuse or report by its own old map only where replication.md P5, P8 and P9 allow that.

use super::unit::{Change, Query, Refusal, Unit};
use crate::client::NOT_PERMITTED;
use crate::history::{History, Ticket};
use crate::iscsi::{CONFLICT, ILLEGAL_REQUEST, MISCOMPARE, NOT_BEGUN, TASK_ABORTED};
use holdfast_cluster::ClusterMap;
use holdfast_types::{ConnectionId, Duration, Time};
use std::collections::BTreeMap;

/// A time that is shorter than every timeout of the procedures. A command that is answered within it cannot have skipped a
/// wait.
const PROMPT: Duration = Duration::from_millis(1900);

/// A command's connection and tag.
pub(crate) type CommandId = (ConnectionId, u64);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Io { writes: bool },
    Query(Query),
    Change(Change),
}

/// Counters of the situations that have occurred in a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReservationCounts {
    pub changes: u64,
    pub reports: u64,
    /// Reads and writes that succeeded while the volume was reserved.
    pub served: u64,
    /// Reads and writes that were refused.
    pub conflicts: u64,
    /// Reads and writes that another initiator has aborted.
    pub aborted: u64,
    /// Writes that a gateway had admitted, and that were still unanswered when a reply showed that their client may no
    /// longer write.
    pub fenced: u64,
}

#[derive(Debug, Default)]
struct State {
    unit: Unit,
    /// The version of the first map with this state.
    version: u64,
    /// The clients whose commands the change has aborted.
    aborted: Vec<usize>,
    /// True if the change did not wait for earlier changes. Such a state does not prove that their fences are complete.
    overtakes: bool,
}

/// An unanswered command. States are named by their positions in the sequence.
#[derive(Debug)]
struct Open {
    client: usize,
    kind: Kind,
    sent: Time,
    /// The reported state when the command was sent.
    reported: usize,
    /// The oldest state that the gateway may still have.
    oldest: usize,
    /// The state in the gateway's map when the command arrived there.
    arrived_in: Option<usize>,
    /// The state that the command has led to.
    applied: Option<usize>,
    /// The sessions that must know `applied` before the reply.
    audience: Vec<ConnectionId>,
    tickets: Vec<Ticket>,
    /// The tickets that the oracle has given a deadline.
    stopped: Vec<Ticket>,
}

#[derive(Debug)]
pub(crate) struct Oracle {
    states: Vec<State>,
    reported: usize,
    /// The last state that has introduced a key whose REGISTER has returned. No report may be older (P9).
    confirmed: usize,
    open: BTreeMap<CommandId, Open>,
    /// The last state that each session's gateway had to apply (P8).
    told: BTreeMap<ConnectionId, usize>,
    /// The session that holds RESERVE (6).
    reserving: Option<ConnectionId>,
    pub(crate) counts: ReservationCounts,
}

impl Open {
    fn is_aborted(&self, states: &[State]) -> bool {
        let aborts = |state: &State| state.aborted.contains(&self.client);
        self.arrived_in.is_some_and(|known| states.iter().skip(known + 1).any(aborts))
    }

    /// Returns true if a read or write may take effect in the state `first` or a later one.
    fn may_run(&self, states: &[State], first: usize, writes: bool) -> bool {
        (first..states.len())
            .any(|n| states[n].unit.allows(self.client, writes) && !self.is_aborted(&states[..=n]))
    }
}

impl Default for Oracle {
    fn default() -> Self {
        Self {
            states: vec![State::default()],
            reported: 0,
            confirmed: 0,
            open: BTreeMap::new(),
            told: BTreeMap::new(),
            reserving: None,
            counts: ReservationCounts::default(),
        }
    }
}

impl Oracle {
    pub(crate) fn unit(&self) -> &Unit {
        &self.states[self.states.len() - 1].unit
    }

    /// Returns true if the last change has stopped the writes of a client that had a key.
    pub(crate) fn is_victim(&self, client: usize) -> bool {
        let [.., before, last] = &self.states[..] else { return false };
        let could_write = before.unit.key(client) != 0 && before.unit.allows(client, true);
        could_write && (last.aborted.contains(&client) || !last.unit.allows(client, true))
    }

    pub(crate) fn unanswered(&self) -> impl Iterator<Item = Kind> {
        self.open.values().map(|open| open.kind)
    }

    pub(crate) fn sent(&mut self, now: Time, id: CommandId, client: usize, kind: Kind, tickets: Vec<Ticket>) {
        let told = self.told.get(&id.0).copied().unwrap_or(0);
        let open = Open {
            client,
            kind,
            sent: now,
            reported: self.reported,
            oldest: if matches!(kind, Kind::Query(_)) { told.max(self.confirmed) } else { told },
            arrived_in: None,
            applied: None,
            audience: Vec::new(),
            tickets,
            stopped: Vec::new(),
        };
        self.open.insert(id, open);
    }

    pub(crate) fn arrived(&mut self, id: CommandId, map_version: u64, history: &mut History) {
        let Some(open) = self.open.get_mut(&id) else { return };
        let known = self.states.partition_point(|state| state.version <= map_version) - 1;
        open.arrived_in = Some(known);
        // The last change may still be pending in the gateway's map.
        open.oldest = open.oldest.max(known.saturating_sub(1)).min(open.reported);
        self.set_deadlines(history);
    }

    /// Forgets a command that ABORT TASK has ended. It must not be committed later.
    pub(crate) fn withdrawn(&mut self, id: CommandId) {
        self.open.remove(&id);
    }

    /// Forgets the commands of a client's other sessions, which must not be committed any more.
    pub(crate) fn moved(&mut self, client: usize, to: ConnectionId) {
        self.open.retain(|id, open| open.client != client || id.0 == to);
    }

    /// Executes the change that a session has in flight, because `map` has just committed one for that session.
    pub(crate) fn committed(&mut self, session: ConnectionId, map: &ClusterMap) -> Result<(), String> {
        let unit = self.unit().clone();
        let waiting = self.open.iter_mut().find_map(|(id, open)| match open.kind {
            Kind::Change(change) if id.0 == session && open.applied.is_none() => Some((change, open)),
            _ => None,
        });
        let (change, open) = waiting.ok_or(format!("a change of {session:?} is committed late or twice"))?;
        if open.is_aborted(&self.states) {
            return Err(format!("{open:?} is committed although it was aborted"));
        }
        let refused = |refusal| format!("{open:?} is committed, but {unit:?} answers {refusal:?}");
        let (unit, aborted) = unit.after(open.client, change).map_err(refused)?;
        open.applied = Some(self.states.len());
        open.audience = map.sessions.values().map(|known| ConnectionId(known.session.0)).collect();
        self.reserving = unit.reserve6.and(self.reserving.or(Some(session)));
        self.states.push(State { unit, version: map.version, aborted, overtakes: false });
        Ok(())
    }

    /// Records that an administrator has cleared the reservations.
    pub(crate) fn cleared(&mut self, version: u64) {
        self.overtake(self.unit().cleared(), version);
    }

    /// Follows the sessions and hosts of a new map. The end of a session ends its RESERVE (6).
    pub(crate) fn map_changed(&mut self, map: &ClusterMap, history: &mut History) {
        let session = |id: ConnectionId| map.sessions.values().find(|it| it.session.0 == id.0 && !it.ended);
        if self.reserving.is_some_and(|id| session(id).is_none()) {
            self.overtake(Unit { reserve6: None, ..self.unit().clone() }, map.version);
        }
        for open in self.open.values_mut() {
            open.audience.retain(|id| session(*id).is_some_and(|it| map.is_responsive(it.gateway.host)));
        }
        self.set_deadlines(history);
    }

    /// Checks a reply. The error says what the model expects.
    ///
    /// The model keeps every state that the reservations have had, and refers to them by index. A reply is correct if a
    /// state that the command may have met explains it.
    pub(crate) fn answered(
        &mut self,
        now: Time,
        id: CommandId,
        (error, data): (u32, &[u8]),
        history: &mut History,
    ) -> Result<(), String> {
        let Some(open) = self.open.remove(&id) else { return Ok(()) };
        let is_prompt = now.since(open.sent) < PROMPT;
        let is_explained = match (open.kind, open.applied) {
            // The command has produced this state, so it must report success.
            (_, Some(state)) => {
                self.counts.changes += 1;
                self.reported = self.reported.max(state);

                // A reply to a registration also confirms the state in which its key appeared.
                if let Kind::Change(Change::Register { new_key: new_key @ 1.., .. }) = open.kind {
                    let lacks_key = |earlier: &State| earlier.unit.keys.values().all(|key| *key != new_key);
                    let introduced = self.states[..state].iter().rposition(lacks_key).map_or(0, |n| n + 1);
                    self.confirmed = self.confirmed.max(introduced);
                }

                for session in open.audience.iter().filter(|_| is_prompt) {
                    let told = self.told.entry(*session).or_default();
                    *told = state.max(*told);
                }
                error == 0
            }
            _ if error == NOT_BEGUN => true,
            _ if error == TASK_ABORTED => {
                self.counts.aborted += 1;
                open.is_aborted(&self.states)
            }
            (Kind::Io { writes }, _) => self.explains_io(&open, writes, error),
            (Kind::Query(_), _) if error == CONFLICT => {
                self.states[open.oldest..].iter().any(|state| state.unit.reserve6.is_some())
            }
            (Kind::Query(query), _) => {
                self.counts.reports += 1;
                let first = if is_prompt { open.reported } else { open.oldest };
                self.shows(open.client, first, |unit| unit.answers(query, data))
            }
            (Kind::Change(change), _) => self.explains_refusal(&open, change, error),
        };

        if !is_explained {
            let states = self.states.iter().enumerate().skip(open.oldest);
            let states = String::from_iter(states.map(|(n, state)| format!("\n  {n}: {state:?}")));
            return Err(format!(
                "no state explains the reply {error:#x} {data:x?} to {id:?}, {open:?}{states}"
            ));
        }

        self.set_deadlines(history);
        Ok(())
    }

    fn explains_io(&mut self, open: &Open, writes: bool, error: u32) -> bool {
        match error {
            0 | MISCOMPARE => {
                self.counts.served += u64::from(self.unit().reservation.is_some());
                open.may_run(&self.states, open.reported, writes)
            }
            CONFLICT | NOT_PERMITTED => {
                self.counts.conflicts += 1;
                self.states[open.oldest..].iter().any(|state| !state.unit.allows(open.client, writes))
            }
            // Other errors have nothing to do with reservations. The client's general checks judge them.
            _ => true,
        }
    }

    fn explains_refusal(&mut self, open: &Open, change: Change, error: u32) -> bool {
        let refusal = match error {
            CONFLICT if open.is_aborted(&self.states) => return true,
            CONFLICT => Refusal::Conflict,
            ILLEGAL_REQUEST => Refusal::IllegalRequest,
            _ => return false,
        };
        self.shows(open.client, open.reported, |unit| unit.after(open.client, change) == Err(refusal))
    }

    /// Finds the earliest state from `first` onwards that fits a reply to `client`, and usually marks it as reported.
    /// Returns false if no state fits.
    fn shows(&mut self, client: usize, first: usize, fits: impl Fn(&Unit) -> bool) -> bool {
        let Some(n) = (first..self.states.len()).find(|n| fits(&self.states[*n].unit)) else { return false };
        let before = &self.states[n.saturating_sub(1)];
        let state = &self.states[n];
        let lost_key = before.unit.key(client) != 0 && state.unit.key(client) == 0;
        // A victim learns of a change before its fences are complete, so a reply to a victim does not count as a report.
        if !state.overtakes && !lost_key && !state.aborted.contains(&client) {
            self.reported = self.reported.max(n);
        }
        true
    }

    fn overtake(&mut self, unit: Unit, version: u64) {
        self.reserving = None;
        self.states.push(State { unit, version, aborted: Vec::new(), overtakes: true });
    }

    /// Stops the writes that have lost their right, and resumes those that have regained it without an abort.
    fn set_deadlines(&mut self, history: &mut History) {
        for open in self.open.values_mut().filter(|open| open.kind == Kind::Io { writes: true }) {
            if open.may_run(&self.states, self.reported, true) {
                open.stopped.drain(..).for_each(|ticket| history.resumed(ticket));
            } else if open.stopped.is_empty() {
                open.stopped.extend(open.tickets.iter().filter(|ticket| history.superseded(**ticket)));
                let was_let_in =
                    open.arrived_in.is_some_and(|n| self.states[n].unit.allows(open.client, true));
                self.counts.fenced += u64::from(was_let_in && !open.stopped.is_empty());
            }
        }
    }
}
