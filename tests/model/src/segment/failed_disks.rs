//! The transitions of a disk that reports an error and may work again (`docs/replication.md`, rule H21).
//!
//! In the model, a failed disk may return at any time. The product waits until a segment needs the disk, so its histories
//! are a subset of the model's.

use super::rules::{Bounds, Mutation, Rules};
use super::state::{COPIES, Epoch, Record, State};
use super::steps::{Step, end, is_listed, wipe};

/// Removes the steps that would use a failed disk. Adds the steps in which a disk fails, returns or is emptied.
pub fn adjust_steps(state: &State, bounds: &Bounds, rules: Rules, steps: &mut Vec<Step>) {
    steps.retain(|step| match step {
        Step::Seal { copy, .. } | Step::Append { copy, .. } | Step::Lease { copy, .. } => {
            !state.replicas[*copy].has_failed
        }
        _ => true,
    });

    for copy in 0..COPIES {
        if state.replicas[copy].has_failed {
            steps.extend([true, false].map(|has_cache| Step::Return { copy, has_cache }));
            if is_spare(state) || rules.has(Mutation::EmptiesNeededDisk) {
                steps.push(Step::Empty { copy });
            }
        } else if state.errors < bounds.errors {
            let senders = state.epochs().filter(|epoch| next_record(state, *epoch, copy).is_some());
            steps.extend(senders.map(Some).chain([None]).map(|epoch| Step::Fail { copy, epoch }));
        }
    }
}

/// Returns true if a seal quorum of the active set works, so that no failed disk is needed.
fn is_spare(state: &State) -> bool {
    let set = state.ownership(state.active).set;
    let works = |copy: &usize| {
        let replica = &state.replicas[*copy];
        is_listed(replica, state.active) && !replica.has_failed
    };
    set.iter().filter(works).count() >= set.seal_quorum()
}

/// Returns the record that the owner of `epoch` would append next to the copy's log.
fn next_record(state: &State, epoch: Epoch, copy: usize) -> Option<Record> {
    let ownership = state.ownership(epoch);
    let replica = &state.replicas[copy];

    let is_prefix = ownership.log.matches(&replica.log) == replica.log.len();
    let is_accepted = ownership.sends && replica.promised <= epoch && is_prefix;
    ownership.log.records().get(replica.log.len()).copied().filter(|_| is_accepted)
}

pub fn fail(state: &mut State, copy: usize, epoch: Option<Epoch>) {
    state.errors += 1;
    state.replicas[copy].has_failed = true;

    if let Some(epoch) = epoch
        && let Some(record) = next_record(state, epoch, copy)
    {
        state.replicas[copy].promised = epoch;
        state.replicas[copy].log.push(record);
    }
}

/// Opens a failed disk as after a power cut. It is flushed before anything is read.
pub fn bring_back(state: &mut State, copy: usize, has_cache: bool, rules: Rules) {
    let replica = &mut state.replicas[copy];
    replica.has_failed = false;
    if !has_cache {
        replica.log.cut_after(replica.flushed);
    }
    if !rules.has(Mutation::ReturnsUnflushed) {
        replica.flushed = replica.log.len();
    }

    for epoch in state.epochs() {
        if state.ownership(epoch).owner == copy {
            end(state, epoch);
        }
    }
    withdraw_grant(state, copy);
}

pub fn empty(state: &mut State, copy: usize, rules: Rules) {
    let pending = *state.ownership(state.granted);
    withdraw_grant(state, copy);
    wipe(state, copy);

    // The owner may have proposed the activation before the error.
    if rules.has(Mutation::GrantOutlivesDisk) && state.granted != state.active {
        *state.ownership_mut(state.granted) = pending;
    }
}

/// Prevents the activation of a pending grant that lists the copy.
fn withdraw_grant(state: &mut State, copy: usize) {
    if state.granted != state.active && state.ownership(state.granted).set.contains(copy) {
        end(state, state.granted);
    }
}
