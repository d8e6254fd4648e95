//! What must hold whatever happens: the invariants of `docs/replication.md` §2, as far as the model can see them.

use super::rules::{Mutation, Rules};
use super::state::{Epoch, Record, State};

/// A promise that was broken. LSNs and epochs are those of the history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// I1.
    Changed { lsn: usize, was: Record, is: Record },
    /// I2.
    Missing { epoch: Epoch, lsn: usize, record: Record },
    /// I4.
    Hole { lsn: usize },
    /// I6.
    AppliedIsCut { copy: usize, lsn: usize },
    /// I6, by a copy that applied what its owner did not commit.
    AppliedIsOther { copy: usize },
    /// I9.
    Twice { write: u8 },
    /// I10.
    StaleRead { epoch: Epoch, reads: usize, committed: usize },
    /// I2, by a reader who saw what a crash may take back.
    UncommittedRead { lsn: usize },
}

/// An owner considers its log committed up to `committed`. It becomes a part of the history.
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

/// Whoever is activated has everything that was ever committed.
pub fn activated_log_has_all(state: &State, epoch: Epoch) -> Result<(), Fault> {
    let matched = state.history.matches(&state.ownership(epoch).log);
    match state.history.records().get(matched) {
        Some(record) => Err(Fault::Missing { epoch, lsn: matched + 1, record: *record }),
        None => Ok(()),
    }
}

/// An owner that may read now, by its leases, would read what was committed last.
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
            // A copy hears "committed up to N" and applies its own records up to there.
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
