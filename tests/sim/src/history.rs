//! Records client operations and checks each cell's history for linearizability.
//!
//! A cell is the unit of atomicity: a block, or a sector in a block that is written by sectors. A COMPARE AND
//! WRITE succeeds or miscompares at a single instant between request and reply.
//!
//! An unanswered write may take effect at any time after it was sent, or never. Once a read has returned its
//! value, it has taken effect. If its session is superseded, it takes effect before that point or never.
//!
//! The check is complete: it explores every order of the open operations that explains the results so far
//! (Wing and Gong 1993). Completed operations are dropped to keep the state small.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// A cell's content: zero, or the number of the write that filled it.
pub type Value = u64;

/// Maximum number of candidate states (`Explanation`s) that the linearizability check tracks before it gives
/// up. Unit tests are not optimised, and need minutes to reach the real limit.
const MAX_EXPLANATIONS: usize = if cfg!(test) { 20_000 } else { 1_000_000 };
/// Placeholder for every written value that no read returned and no COMPARE AND WRITE expected. No reply
/// distinguishes these values, so merging them shrinks the search.
const UNOBSERVED: Value = Value::MAX;

/// The client number under which snapshots, clones and rollbacks appear.
pub(crate) const OPERATOR: usize = 9999;

/// The kind of an operation, with its values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Write(Value),
    /// A read and its result, which is `None` until the reply arrives.
    Read(Option<Value>),
    /// A write that takes effect only if the cell contains `expect`.
    CompareAndWrite {
        expect: Value,
        /// The value to write if the comparison succeeds.
        write: Value,
        /// True if the comparison succeeded. `None` until the reply arrives.
        done: Option<bool>,
    },
}

/// An operation on one cell.
#[derive(Clone, Copy, Debug)]
pub struct Operation {
    pub client: usize,
    pub action: Action,
    /// Logical time of the request. All requests and replies share one counter.
    pub sent: u64,
    /// Logical time of the reply, if any.
    pub answered: Option<u64>,
    /// Logical time from which the operation could no longer take effect, for example because its session was
    /// replaced. A write that is acknowledged later must have taken effect by this time.
    pub superseded: Option<u64>,
    /// True if the operation was rejected and so never takes effect.
    pub refused: bool,
    /// True if the operation was sent after all faults had healed.
    pub last: bool,
}

/// A linearizability failure: no valid order was found for the operations on one cell (block or sector).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub cell: usize,
    /// Logical time of the reply that no order explains.
    pub answered: u64,
    /// True if the search exceeded its limits. The history may still be valid.
    pub gave_up: bool,
    /// True if the offending operation was sent after all faults had healed.
    pub last: bool,
    /// Human-readable descriptions of the surrounding operations.
    pub around: Vec<String>,
}

/// A handle for recording the outcome of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ticket {
    cell: usize,
    index: usize,
}

/// Every operation of a run.
#[derive(Debug, Default)]
pub struct History {
    cells: BTreeMap<usize, Vec<Operation>>,
    moments: u64,
}

/// A bit set of operations in flight. Each operation is assigned a bit until it ends.
type Set = u128;

/// A candidate state that is consistent with all replies so far. It consists of the cell's value and the
/// operations in flight that have already taken effect.
type Explanation = (Value, Set);

impl Ticket {
    pub fn cell(&self) -> usize {
        self.cell
    }
}

impl History {
    /// Records that a client has sent an operation.
    pub fn sent(&mut self, client: usize, cell: usize, action: Action, last: bool) -> Ticket {
        let sent = self.moment();
        let operations = self.cells.entry(cell).or_default();
        operations.push(Operation {
            client,
            action,
            sent,
            answered: None,
            superseded: None,
            refused: false,
            last,
        });
        Ticket { cell, index: operations.len() - 1 }
    }

    /// Advances the logical clock and returns the new time.
    pub(crate) fn moment(&mut self) -> u64 {
        self.moments += 1;
        self.moments
    }

    fn operation(&mut self, ticket: Ticket) -> Option<&mut Operation> {
        self.cells.get_mut(&ticket.cell)?.get_mut(ticket.index)
    }

    /// Records the reply to an operation. `read` is the value that a read returned.
    pub fn answered(&mut self, ticket: Ticket, read: Option<Value>) {
        let now = self.moment();
        if let Some(operation) = self.operation(ticket) {
            operation.answered = Some(now);
            if let Action::Read(value) = &mut operation.action {
                *value = read;
            }
        }
    }

    /// Gives a cell of a new clone the value that it inherits.
    pub(crate) fn starts_with(&mut self, cell: usize, value: Value) {
        let ticket = self.sent(OPERATOR, cell, Action::Write(value), false);
        self.answered(ticket, None);
    }

    /// Records a snapshot as one read of all cells from `first_cell`, made within `period`.
    ///
    /// The snapshot must show one instant. That instant follows the request of every write that it contains, so
    /// the reads of the other cells begin only then.
    pub(crate) fn snapshot(&mut self, first_cell: usize, values: &[Value], period: Range<u64>) {
        let cells = || (first_cell..).zip(values.iter().copied());
        let sent = |(cell, value): (usize, Value)| {
            let writes = |o: &&Operation| match o.action {
                Action::Write(write) | Action::CompareAndWrite { write, .. } => value != 0 && write == value,
                Action::Read(_) => false,
            };
            Some((self.cells.get(&cell)?.iter().find(writes)?.sent, cell))
        };
        let latest = cells().filter_map(sent).filter(|(sent, _)| period.contains(sent)).max();
        for (cell, value) in cells() {
            self.cells.entry(cell).or_default().push(Operation {
                client: OPERATOR,
                action: Action::Read(Some(value)),
                sent: latest.filter(|(_, of)| *of != cell).map_or(period.start, |(sent, _)| sent),
                answered: Some(period.end),
                superseded: None,
                refused: false,
                last: false,
            });
        }
    }

    /// Records the reply to a COMPARE AND WRITE.
    pub fn compared(&mut self, ticket: Ticket, equal: bool) {
        self.answered(ticket, None);
        if let Some(Operation { action: Action::CompareAndWrite { done, .. }, .. }) = self.operation(ticket) {
            *done = Some(equal);
        }
    }

    /// Records that an unanswered operation can no longer take effect, although its reply may still arrive.
    /// Returns false if it was already superseded.
    pub fn superseded(&mut self, ticket: Ticket) -> bool {
        let now = self.moment();
        let operation = self.operation(ticket).filter(|o| o.superseded.is_none());
        operation.map(|o| o.superseded = Some(now)).is_some()
    }

    /// Undoes [`History::superseded`].
    pub(crate) fn resumed(&mut self, ticket: Ticket) {
        if let Some(operation) = self.operation(ticket) {
            operation.superseded = None;
        }
    }

    /// Records that an operation was rejected.
    pub fn refused(&mut self, ticket: Ticket) {
        if let Some(operation) = self.operation(ticket) {
            operation.refused = true;
        }
    }

    /// Checks that every cell behaved as a register with the initial value zero.
    pub fn check(&self) -> Result<(), Violation> {
        self.cells.iter().try_for_each(|(cell, operations)| check_cell(*cell, operations))
    }
}

/// Checks that the operations on one cell are linearizable: some order of them explains every reply. It first simplifies
/// the history, so that the search for that order stays small.
fn check_cell(cell: usize, operations: &[Operation]) -> Result<(), Violation> {
    let observed_value = |o: &Operation| match o.action {
        Action::Read(value) => value,
        Action::CompareAndWrite { expect, done: Some(true), .. } => Some(expect),
        _ => None,
    };
    let seen: BTreeSet<Value> = operations.iter().filter_map(observed_value).collect();

    // Count the COMPARE AND WRITEs that miscompared. A miscompare does not reveal the value that it saw, so
    // every write then counts as possibly observed.
    let unequal = |o: &Operation| matches!(o.action, Action::CompareAndWrite { done: Some(false), .. });
    let miscompares = operations.iter().filter(|o| unequal(o)).count();

    // Values that no operation has seen or expected cannot be told apart, so they all get one name.
    let expected = |o: &Operation| match o.action {
        Action::CompareAndWrite { expect, .. } => Some(expect),
        Action::Read(_) | Action::Write(_) => None,
    };
    let distinguished: BTreeSet<Value> =
        seen.iter().copied().chain(operations.iter().filter_map(expected)).collect();
    let name = |value: Value| if distinguished.contains(&value) { value } else { UNOBSERVED };
    let named = |action: Action| match action {
        Action::Write(value) => Action::Write(name(value)),
        Action::CompareAndWrite { expect, write, done } => {
            Action::CompareAndWrite { expect, write: name(write), done }
        }
        read => read,
    };

    // Decide which unanswered operations the search must include. It can skip reads, which returned nothing.
    // It can also skip writes that were never observed, by assuming that they never happened.
    let may_matter = |o: &Operation| match o.action {
        Action::Write(value) | Action::CompareAndWrite { write: value, .. } => {
            miscompares > 0 || seen.contains(&value)
        }
        Action::Read(_) => false,
    };

    // Each miscompare needs at most one unobserved write to explain it. Such writes are interchangeable unless they were
    // superseded, so keep only as many of them as there are miscompares, beginning with the earliest.
    let mut interchangeable_writes = 0;
    let mut matters = |o: &Operation| {
        if o.refused {
            return false;
        }
        if o.answered.is_some() {
            return true;
        }
        if !may_matter(o) {
            return false;
        }
        let is_interchangeable = o.superseded.is_none() && named(o.action) == Action::Write(UNOBSERVED);
        interchangeable_writes += usize::from(is_interchangeable);
        !is_interchangeable || interchangeable_writes <= miscompares
    };

    // Put the start and the end of each operation on one timeline. A superseded operation can have no later effect.
    let mut moments: BTreeMap<u64, (usize, Moment)> = BTreeMap::new();
    for (index, operation) in operations.iter().enumerate().filter(|(_, o)| matters(o)) {
        moments.insert(operation.sent, (index, Moment::Sent));
        if let Some(answered) = operation.answered {
            // A write that was superseded and yet succeeded must have taken effect before it was superseded.
            let is_write = matches!(operation.action, Action::Write(_));
            let end = if is_write { operation.superseded.unwrap_or(answered) } else { answered };
            moments.insert(end, (index, Moment::Answered));
        } else if let Some(superseded) = operation.superseded {
            moments.insert(superseded, (index, Moment::Superseded));
        }
    }

    search_orders(cell, operations, moments, name(0), named)
}

/// Replays the `moments` in order, and fails at the first reply that no order of the operations explains.
/// `initial` is the cell's first value. `named` replaces the unobserved values in an action by [`UNOBSERVED`].
///
/// An explanation is a possible value of the cell, with the set of open operations that have already taken effect. In that
/// set, each open operation has one bit.
fn search_orders(
    cell: usize,
    operations: &[Operation],
    moments: BTreeMap<u64, (usize, Moment)>,
    initial: Value,
    named: impl Fn(Action) -> Action,
) -> Result<(), Violation> {
    let mut open: BTreeMap<usize, Open> = BTreeMap::new();
    let mut explanations: BTreeSet<Explanation> = BTreeSet::from([(initial, 0)]);
    for (moment, (index, kind)) in moments {
        let gave_up = || violation(cell, operations, index, moment, true);
        let unexplained = || violation(cell, operations, index, moment, false);

        if kind == Moment::Sent {
            let free = !open.values().fold(0, |used, o| used | o.bit);
            // Assign the operation a free bit in `Set`, and give up if there is none. With that many
            // operations in flight, the search would exceed `MAX_EXPLANATIONS` anyway.
            let Some(bit) = Set::checked_shl(1, free.trailing_zeros()) else {
                return Err(gave_up());
            };

            let Operation { action, answered, superseded, .. } = operations[index];
            let action = named(action);
            let is_answered = answered.is_some();
            let until = superseded.unwrap_or(u64::MAX);
            // Prune the search by fixing an order among identical operations that are never answered. They
            // differ only in their deadline (`until`), so this one may take effect only after those with no
            // later deadline.
            let same = open.values().filter(|o| !is_answered && !o.is_answered && o.action == action);
            let after = same.filter(|o| o.until <= until).fold(0, |bits, o| bits | o.bit);
            open.insert(index, Open { action, bit, after, until, is_answered });
            continue;
        }

        let Some(all) = reachable_states(explanations, &open) else {
            return Err(gave_up());
        };

        // The operation ends. If it was answered, keep only the states in which it has taken effect.
        let bit = open.remove(&index).expect("what is answered was sent before").bit;
        open.values_mut().for_each(|o| o.after &= !bit);
        let may_lack_effect = kind == Moment::Superseded;
        let has_taken_effect = |done: Set| done & bit != 0;
        explanations = all
            .into_iter()
            .filter(|(_, done)| may_lack_effect || has_taken_effect(*done))
            .map(|(value, done)| (value, done & !bit))
            .collect();
        if explanations.is_empty() {
            return Err(unexplained());
        }
    }
    Ok(())
}

/// A point in the life of an operation.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Moment {
    Sent,
    Answered,
    Superseded,
}

/// An operation that is in flight at the current point of the search.
struct Open {
    action: Action,
    bit: Set,
    /// Operations that must take effect before this one.
    after: Set,
    /// The latest logical time at which the operation can take effect.
    until: u64,
    is_answered: bool,
}

/// Returns all states reachable by applying open operations in any order, or `None` if there are too many.
/// Reads and failed comparisons are applied as early as possible. They change nothing, so delaying them
/// cannot allow additional histories.
fn reachable_states(
    from: BTreeSet<Explanation>,
    open: &BTreeMap<usize, Open>,
) -> Option<BTreeSet<Explanation>> {
    let apply_reads = |(value, mut done): Explanation| {
        for Open { action, bit, .. } in open.values() {
            let is_explained = match action {
                Action::Read(read) => *read == Some(value),
                Action::CompareAndWrite { expect, done: Some(false), .. } => value != *expect,
                Action::Write(_) | Action::CompareAndWrite { .. } => false,
            };
            if is_explained {
                done |= *bit;
            }
        }
        (value, done)
    };

    let mut all: BTreeSet<Explanation> = from.into_iter().map(apply_reads).collect();
    let mut todo: Vec<Explanation> = all.iter().copied().collect();
    while let Some((value, done)) = todo.pop() {
        // `done` has the bit of each open operation that has taken effect. Try each of the others as the next write.
        let are_done = |operations: Set| done & operations == operations;
        for Open { action, bit, after: predecessors, .. } in open.values() {
            if are_done(*bit) || !are_done(*predecessors) {
                continue;
            }

            let written = match action {
                Action::Write(written) => *written,
                Action::CompareAndWrite { expect, write, done: has_matched }
                    if *has_matched != Some(false) && value == *expect =>
                {
                    *write
                }
                Action::Read(_) | Action::CompareAndWrite { .. } => continue,
            };

            let next = apply_reads((written, done | bit));
            if all.insert(next) {
                todo.push(next);
            }
        }

        if all.len() > MAX_EXPLANATIONS {
            return None;
        }
    }
    Some(all)
}

fn violation(cell: usize, operations: &[Operation], index: usize, moment: u64, gave_up: bool) -> Violation {
    let first = index.saturating_sub(8);
    let line = |(i, o): (usize, &Operation)| {
        let mark = match (i == index, gave_up) {
            (false, _) => "",
            (true, false) => "  <- not explained",
            (true, true) => "  <- too many explanations to follow from here on: not checked",
        };
        format!("client {} {:?} sent {} answered {:?}{mark}", o.client, o.action, o.sent, o.answered)
    };
    let around = operations.iter().enumerate().skip(first).take(14).map(line).collect();
    Violation { cell, answered: moment, gave_up, last: operations[index].last, around }
}

#[cfg(test)]
mod tests;
