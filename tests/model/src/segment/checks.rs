//! Checks for the invariants of `docs/replication.md` §2 that the model can observe.

use super::rules::{Mutation, Rules};
use super::state::{Epoch, Record, State};
use super::steps::is_listed;

/// An invariant violation. LSNs and epochs refer to the explored history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// A committed record changed (violates invariant I1).
    Changed { lsn: usize, was: Record, is: Record },
    /// An epoch was activated although its log lacks a committed record (violates invariant I2).
    Missing { epoch: Epoch, lsn: usize, record: Record },
    /// A committed log has a gap (violates invariant I4).
    Hole { lsn: usize },
    /// A copy has to truncate a record that it has already applied (violates invariant I6).
    AppliedIsCut { copy: usize, lsn: usize },
    /// A copy applied a record that its owner did not commit (violates invariant I6).
    AppliedIsOther { copy: usize },
    /// A write took effect twice (violates invariant I9).
    Twice { write: u8 },
    /// An owner can read stale data under its leases (violates invariant I10).
    StaleRead { epoch: Epoch, reads: usize, committed: usize },
    /// A read returned a record that a crash may undo (violates invariant I2).
    UncommittedRead { lsn: usize },
    /// No disk was lost, but too few copies are left to activate another epoch (violates invariant I16).
    Unreachable,
}

/// Checks the owner's log up to `committed` against the global history, and appends the new records to the
/// history.
pub fn commit(state: &mut State, epoch: Epoch) -> Result<(), Fault> {
    let ownership = *state.ownership(epoch);
    for (index, record) in ownership.log.records()[..ownership.committed].iter().enumerate() {
        let lsn = index + 1;
        if *record == Record::HOLE {
            return Err(Fault::Hole { lsn });
        }
        match state.history.records().get(index) {
            Some(was) if was != record => return Err(Fault::Changed { lsn, was: *was, is: *record }),
            Some(_) => {}
            None => {
                let is_same = |earlier: &Record| earlier.write == record.write;
                if record.write != 0 && state.history.records().iter().any(is_same) {
                    return Err(Fault::Twice { write: record.write });
                }
                state.history.push(*record);
            }
        }
    }
    Ok(())
}

/// Checks that the log of an activated epoch contains every record that was ever committed.
pub fn activated_log_has_all(state: &State, epoch: Epoch) -> Result<(), Fault> {
    let matched = state.history.matches(&state.ownership(epoch).log);
    match state.history.records().get(matched) {
        Some(record) => Err(Fault::Missing { epoch, lsn: matched + 1, record: *record }),
        None => Ok(()),
    }
}

/// Checks that every owner whose leases allow reading would read the latest committed state.
///
/// A mutation is a deliberate break of one protocol rule, which the model must detect as a fault.
pub fn reads(state: &State, rules: Rules) -> Result<(), Fault> {
    let committed = state.history.len();
    for epoch in state.epochs() {
        let ownership = state.ownership(epoch);
        if ownership.phase != super::state::Phase::Active {
            continue;
        }

        let needed = if rules.has(Mutation::OneLease) { 1 } else { ownership.set.write_quorum() };
        if ownership.leases.len() >= needed {
            if ownership.committed != committed {
                return Err(Fault::StaleRead { epoch, reads: ownership.committed, committed });
            }
            if rules.has(Mutation::ReadsUncommitted) && ownership.log.len() > committed {
                return Err(Fault::UncommittedRead { lsn: ownership.log.len() });
            }
        }

        if rules.has(Mutation::AppliesByNumber) {
            // With this mutation, a copy that hears "committed up to N" applies its own first N records
            // unchecked. Report a fault if they differ from the committed history.
            let applies = |copy: &usize| {
                let replica = &state.replicas[*copy];
                replica.promised <= epoch && replica.log.len() >= ownership.committed
            };
            let is_other = |copy: &usize| {
                state.replicas[*copy].log.records()[..ownership.committed]
                    != state.history.records()[..ownership.committed]
            };
            if let Some(copy) = (0..state.replicas.len()).filter(applies).find(is_other) {
                return Err(Fault::AppliedIsOther { copy });
            }
        }
    }
    Ok(())
}

/// Checks that a seal quorum of the active set would be left if all failed disks worked again.
pub fn errors_cost_nothing(state: &State) -> Result<(), Fault> {
    if state.errors == 0 || state.wipes > 0 {
        return Ok(());
    }

    let set = state.ownership(state.active).set;
    let left = set.iter().filter(|copy| is_listed(&state.replicas[*copy], state.active)).count();
    if left >= set.seal_quorum() { Ok(()) } else { Err(Fault::Unreachable) }
}
