//! What can happen next, and what comes of it: the rules of `docs/replication.md` §1, each with the changes that leave it out.
//!
//! Any step that is possible may be the next one, or never come. So a pause is a step that does not come, a lost message
//! is one that never does, and a late one comes after others. Time exists only as leases that end.

use super::checks::{self, Fault};
use super::rules::{Bounds, Mutation, Rules};
use super::state::{COPIES, CopySet, Epoch, Log, Phase, Record, Replica, State};

/// One thing that happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Control grants the next epoch.
    Grant { owner: usize, set: CopySet },
    /// A copy promises an epoch to its owner. The answer may get lost.
    Seal { epoch: Epoch, copy: usize, answered: bool },
    /// An owner has enough promises: the best log is its own from now on.
    Adopt { epoch: Epoch },
    /// A copy receives an append: the first record in which its log differs from the owner's.
    Append { epoch: Epoch, copy: usize },
    /// Control records an epoch as active.
    Activate { epoch: Epoch },
    /// A client's write reaches an owner, for the first time or as a repeat.
    Write { epoch: Epoch, write: u8 },
    /// An owner hears enough acknowledgements to commit its next record.
    Commit { epoch: Epoch },
    /// A node's daemon crashes and starts again.
    Crash { node: usize },
    /// A node's disk comes back empty.
    Wipe { node: usize },
    /// A copy flushes what it acknowledged already.
    Flush { copy: usize },
    /// A copy gives an owner a read lease. The answer may get lost.
    Lease { epoch: Epoch, copy: usize, answered: bool },
    /// An owner's lease of a copy ends by the owner's clock.
    OwnersLeaseEnds { epoch: Epoch, copy: usize },
    /// The lease that a copy gave ends by the copy's clock.
    CopysLeaseEnds { copy: usize },
}

/// The sets that control may grant: those of one copy come last.
const SETS: [CopySet; 7] = [
    CopySet::ALL,
    CopySet(0b011),
    CopySet(0b101),
    CopySet(0b110),
    CopySet(0b001),
    CopySet(0b010),
    CopySet(0b100),
];
const SETS_OF_MORE_THAN_ONE: usize = 4;

/// Lists what can happen next.
pub fn possible(state: &State, bounds: &Bounds, rules: Rules, steps: &mut Vec<Step>) {
    steps.clear();
    for epoch in state.epochs() {
        let phase = state.ownership(epoch).phase;
        if phase == Phase::Sealing {
            sealing(state, epoch, rules, steps);
        }
        if state.ownership(epoch).sends {
            appending(state, epoch, rules, steps);
        }
        if phase == Phase::Equalising && may_activate(state, epoch, rules) {
            steps.push(Step::Activate { epoch });
        }
        if phase == Phase::Active {
            serving(state, epoch, bounds, rules, steps);
        }
    }
    for (copy, replica) in state.replicas.iter().enumerate() {
        // H10: a lease is shorter at its owner than at the copy, by more than clocks drift.
        let in_use = replica.lease != 0 && state.ownership(replica.lease).leases.contains(copy);
        if replica.lease != 0 && (!in_use || rules.has(Mutation::ClocksDrift)) {
            steps.push(Step::CopysLeaseEnds { copy });
        }
        if replica.flushed < replica.log.len() && rules.has(Mutation::AcknowledgesEarly) {
            steps.push(Step::Flush { copy });
        }
    }
    if state.crashes < bounds.crashes {
        steps.extend((0..COPIES).map(|node| Step::Crash { node }));
    }
    if state.wipes < bounds.wipes {
        steps.extend((0..COPIES).map(|node| Step::Wipe { node }));
    }
    if state.granted < bounds.epochs {
        let sets = if bounds.single_copies { &SETS[..] } else { &SETS[..SETS_OF_MORE_THAN_ONE] };
        for set in sets {
            steps.extend(set.iter().map(|owner| Step::Grant { owner, set: *set }));
        }
    }
}

/// Activation, steps 2 and 3: promises are collected until r(S) of the set that was active have given one.
fn sealing(state: &State, epoch: Epoch, rules: Rules, steps: &mut Vec<Step>) {
    let ownership = state.ownership(epoch);
    for (copy, replica) in state.replicas.iter().enumerate() {
        if replica.promised <= epoch && !ownership.seals.contains(copy) {
            steps.push(Step::Seal { epoch, copy, answered: true });
            if replica.promised < epoch {
                steps.push(Step::Seal { epoch, copy, answered: false });
            }
        }
    }
    let seals_new = rules.has(Mutation::SealsNewSet);
    let counted = if seals_new { ownership.set } else { ownership.base_set };
    let needed = if rules.has(Mutation::SealsOne) { 1 } else { counted.seal_quorum() };
    let own_sealed = ownership.seals.contains(ownership.owner);
    if CopySet(counted.0 & ownership.seals.0).len() >= needed && (own_sealed || !seals_new) {
        steps.push(Step::Adopt { epoch });
    }
}

/// Appends that would change something at a copy, or at the owner by their acknowledgement.
fn appending(state: &State, epoch: Epoch, rules: Rules, steps: &mut Vec<Step>) {
    let ownership = state.ownership(epoch);
    for (copy, replica) in state.replicas.iter().enumerate() {
        if replica.promised > epoch && !rules.has(Mutation::TakesOldEpochs) {
            continue;
        }
        let matched = ownership.log.matches(&replica.log);
        let lacks = matched < ownership.log.len();
        let unheard = matched > ownership.acknowledged[copy];
        if lacks || unheard || replica.promised < epoch || has_old_tail(replica, &ownership.log, epoch) {
            steps.push(Step::Append { epoch, copy });
        }
    }
}

/// Whether a copy's log goes on after the owner's, with records of an earlier epoch.
fn has_old_tail(replica: &Replica, owners: &Log, epoch: Epoch) -> bool {
    replica.log.len() > owners.len() && replica.log.last_epoch() < epoch
}

/// Activation, steps 4 to 6: enough copies have the log, no earlier owner can still read, and no later epoch was granted.
fn may_activate(state: &State, epoch: Epoch, rules: Rules) -> bool {
    let ownership = state.ownership(epoch);
    let is_newest = state.granted == epoch || rules.has(Mutation::ActivatesBlindly);
    // H3: the log, with the START record at its end, is on w(S') copies of the set that was granted.
    let equal = if rules.has(Mutation::EqualisesSealed) {
        let has_all = |copy| ownership.acknowledged[copy] >= ownership.log.len();
        ownership.seals.iter().all(has_all) && ownership.seals.contains(ownership.owner)
    } else {
        is_on_quorum(state, epoch, ownership.log.len(), rules)
    };
    is_newest && equal && leases_have_ended(state, epoch, rules)
}

/// H9, as decision 0015 has it: an earlier owner reads under w(S) leases. Copies that promised this epoch renew none, so once
/// r(S) of them have given none that still runs, too few are left.
fn leases_have_ended(state: &State, epoch: Epoch, rules: Rules) -> bool {
    let ownership = state.ownership(epoch);
    let is_free = |copy: &usize| [0, epoch].contains(&state.replicas[*copy].lease);
    if rules.has(Mutation::IgnoresLeases) {
        return true;
    }
    let needed = if rules.has(Mutation::OneFreeCopy) { 1 } else { ownership.base_set.seal_quorum() };
    ownership.seals.iter().filter(is_free).count() >= needed
}

/// An active owner takes writes, commits what enough copies acknowledged, and renews the leases under which it reads.
fn serving(state: &State, epoch: Epoch, bounds: &Bounds, rules: Rules, steps: &mut Vec<Step>) {
    let ownership = state.ownership(epoch);
    // Only with repeats that are not recognised can a log become full.
    if !ownership.log.is_full() {
        for write in 1..=bounds.writes.min(state.writes + 1) {
            // H12: a repeat is found in the log, whoever ordered it.
            let found = |record: &Record| {
                record.write == write && (record.epoch == epoch || !rules.has(Mutation::DedupInMemory))
            };
            if !ownership.log.records().iter().any(found) {
                steps.push(Step::Write { epoch, write });
            }
        }
    }
    if ownership.committed < ownership.log.len() && is_on_quorum(state, epoch, ownership.committed + 1, rules)
    {
        steps.push(Step::Commit { epoch });
    }
    if !bounds.leases {
        return;
    }
    for (copy, replica) in state.replicas.iter().enumerate() {
        let has_lease = ownership.leases.contains(copy);
        // H5: the owner takes a lease only of the incarnation that its set lists.
        let listed =
            ownership.set.contains(copy) && (is_listed(replica, epoch) || rules.has(Mutation::WipedLeases));
        let may_give = replica.promised <= epoch && [0, epoch].contains(&replica.lease);
        if listed && may_give && !has_lease {
            steps.push(Step::Lease { epoch, copy, answered: true });
            if replica.lease == 0 {
                steps.push(Step::Lease { epoch, copy, answered: false });
            }
        }
        if has_lease {
            steps.push(Step::OwnersLeaseEnds { epoch, copy });
        }
    }
}

/// H5: whether a set that was granted with an epoch lists the copy's disk as it is now.
fn is_listed(replica: &Replica, epoch: Epoch) -> bool {
    replica.wiped_in < epoch
}

/// H6: whether w(S) copies of the epoch's set acknowledged everything up to an LSN.
fn is_on_quorum(state: &State, epoch: Epoch, lsn: usize, rules: Rules) -> bool {
    let ownership = state.ownership(epoch);
    let counted = if rules.has(Mutation::LearnersCount) { CopySet::ALL } else { ownership.set };
    let have = counted.iter().filter(|copy| ownership.acknowledged[*copy] >= lsn).count();
    have >= ownership.set.write_quorum()
}

/// Carries a step out. It is an error if something that was promised is lost by it.
pub fn take(state: &mut State, rules: Rules, step: Step) -> Result<(), Fault> {
    match step {
        Step::Grant { owner, set } => {
            let (base_epoch, base_set) = (state.active, state.ownership(state.active).set);
            state.granted += 1;
            let ownership = state.ownership_mut(state.granted);
            (ownership.owner, ownership.set, ownership.phase) = (owner, set, Phase::Sealing);
            (ownership.base_epoch, ownership.base_set) = (base_epoch, base_set);
        }
        Step::Seal { epoch, copy, answered } => seal(state, epoch, copy, answered, rules),
        Step::Adopt { epoch } => {
            let ownership = state.ownership_mut(epoch);
            ownership.tail_promise = 0;
            // H2: from here on the tail of this epoch outranks every older one.
            if !ownership.log.is_full() && !rules.has(Mutation::NoStartRecord) {
                ownership.log.push(Record { epoch, write: 0 });
            }
            ownership.sends = true;
            // H7: nothing is served before control recorded the epoch.
            let serves = rules.has(Mutation::ServesEarly);
            ownership.phase = if serves { Phase::Active } else { Phase::Equalising };
        }
        Step::Append { epoch, copy } => append(state, epoch, copy, rules)?,
        Step::Activate { epoch } => {
            state.active = epoch;
            let ownership = state.ownership_mut(epoch);
            (ownership.phase, ownership.committed) = (Phase::Active, ownership.log.len());
            checks::activated_log_has_all(state, epoch)?;
            checks::commit(state, epoch)?;
        }
        Step::Write { epoch, write } => {
            state.ownership_mut(epoch).log.push(Record { epoch, write });
            state.writes = state.writes.max(write);
        }
        Step::Commit { epoch } => {
            state.ownership_mut(epoch).committed += 1;
            checks::commit(state, epoch)?;
        }
        Step::Crash { node } => crash(state, node, rules),
        Step::Wipe { node } => {
            state.wipes += 1;
            // The lease that it gave is remembered: a copy that has just started reports a full one (H9).
            let lease = state.replicas[node].lease;
            state.replicas[node] = Replica { wiped_in: state.granted, lease, ..Replica::default() };
            for epoch in state.epochs() {
                if state.ownership(epoch).owner == node && state.ownership(epoch).seals.len() > 0 {
                    end(state, epoch);
                }
            }
        }
        Step::Flush { copy } => state.replicas[copy].flushed = state.replicas[copy].log.len(),
        Step::Lease { epoch, copy, answered } => {
            let replica = &mut state.replicas[copy];
            (replica.promised, replica.lease) = (replica.promised.max(epoch), epoch);
            if answered {
                state.ownership_mut(epoch).leases.insert(copy);
            }
        }
        Step::OwnersLeaseEnds { epoch, copy } => state.ownership_mut(epoch).leases.remove(copy),
        Step::CopysLeaseEnds { copy } => state.replicas[copy].lease = 0,
    }
    forget_ended(state, rules);
    checks::reads(state, rules)
}

/// A copy promises an epoch, and the owner compares its log with the best one so far.
fn seal(state: &mut State, epoch: Epoch, copy: usize, answered: bool, rules: Rules) {
    // Activation, step 1: the node's own older epochs end first.
    for older in 1..epoch {
        if state.ownership(older).owner == state.ownership(epoch).owner {
            end(state, older);
        }
    }
    let replica = &mut state.replicas[copy];
    let promised_before = std::mem::replace(&mut replica.promised, epoch);
    let replica = *replica;
    let ownership = state.ownership_mut(epoch);
    // H1: who counts is the set that was active, in the incarnation that it listed (H5). A learner's log may be hollow (H6).
    let (counted, listed_in) = if rules.has(Mutation::SealsNewSet) {
        (ownership.set, epoch)
    } else {
        (ownership.base_set, ownership.base_epoch)
    };
    let counts =
        counted.contains(copy) && (is_listed(&replica, listed_in) || rules.has(Mutation::WipedCounts));
    if !answered || !counts {
        return;
    }
    // H2: the best log is that with the highest epoch in its last record, and of those the longest.
    let rank = |log: &Log, promise: Epoch| {
        let first = if rules.has(Mutation::TailByPromise) {
            promise
        } else if rules.has(Mutation::LongestLog) {
            0
        } else {
            log.last_epoch()
        };
        (first, log.len())
    };
    let is_better = rank(&replica.log, promised_before) > rank(&ownership.log, ownership.tail_promise);
    if is_better || ownership.seals.len() == 0 {
        ownership.log = replica.log;
        if rules.has(Mutation::TailByPromise) {
            ownership.tail_promise = promised_before;
        }
    }
    ownership.seals.insert(copy);
}

/// A copy takes the first record in which its log differs from the owner's, or cuts what is left of earlier epochs.
fn append(state: &mut State, epoch: Epoch, copy: usize, rules: Rules) -> Result<(), Fault> {
    let ownership = &mut state.ownerships[usize::from(epoch)];
    let replica = &mut state.replicas[copy];
    replica.promised = replica.promised.max(epoch);
    let (owners, matched) = (ownership.log, ownership.log.matches(&replica.log));
    if rules.has(Mutation::TakesGaps) && owners.len() > replica.log.len() {
        while replica.log.len() + 1 < owners.len() {
            replica.log.push(Record::HOLE);
        }
        replica.log.push(owners.records()[owners.len() - 1]);
        replica.flushed = owners.len();
        ownership.acknowledged[copy] = owners.len();
        return Ok(());
    }
    if let Some(next) = owners.records().get(matched) {
        if rules.has(Mutation::AppliesOnReceipt) && matched < replica.log.len() {
            return Err(Fault::AppliedIsCut { copy, lsn: matched + 1 });
        }
        replica.log.cut_after(matched);
        replica.flushed = replica.flushed.min(matched);
        replica.log.push(*next);
    } else if has_old_tail(replica, &owners, epoch) {
        replica.log.cut_after(owners.len());
    }
    // I7: a copy acknowledges what it has flushed.
    let acknowledges_early = rules.has(Mutation::AcknowledgesEarly);
    let durable = if acknowledges_early { replica.flushed } else { usize::MAX };
    replica.flushed = durable.min(replica.log.len());
    if is_listed(replica, epoch) || rules.has(Mutation::WipedCounts) {
        let acknowledged = &mut ownership.acknowledged[copy];
        *acknowledged = owners.matches(&replica.log).max(*acknowledged);
    }
    Ok(())
}

/// A node's daemon starts again with what its disk has.
fn crash(state: &mut State, node: usize, rules: Rules) {
    state.crashes += 1;
    let replica = &mut state.replicas[node];
    replica.log.cut_after(replica.flushed);
    if rules.has(Mutation::ForgetsPromise) {
        replica.promised = replica.log.last_epoch();
    }
    if rules.has(Mutation::ForgetsLeases) {
        replica.lease = 0;
    }
    let log = replica.log;
    for epoch in state.epochs() {
        let ownership = state.ownership_mut(epoch);
        // An owner that has no promise yet begins as one that was just granted.
        if ownership.owner != node || ownership.seals.len() == 0 {
            continue;
        }
        if ownership.phase == Phase::Active && rules.has(Mutation::OwnerKeepsEpoch) {
            (ownership.log, ownership.leases) = (log, CopySet::default());
            ownership.committed = ownership.committed.min(log.len());
        } else {
            // H4: a restarted owner needs a new epoch.
            end(state, epoch);
        }
    }
}

fn end(state: &mut State, epoch: Epoch) {
    let ownership = state.ownership_mut(epoch);
    (ownership.phase, ownership.leases) = (Phase::Ended, CopySet::default());
}

/// An owner that has ended is only what it sent. When no copy can take that any more it is nothing, and states that differ in
/// it are one.
fn forget_ended(state: &mut State, rules: Rules) {
    if rules.has(Mutation::TakesOldEpochs) {
        return;
    }
    for epoch in state.epochs() {
        let sealed_off = state.replicas.iter().all(|replica| replica.promised > epoch);
        let ownership = state.ownership_mut(epoch);
        if ownership.phase != Phase::Ended {
            continue;
        }
        ownership.acknowledged = [0; COPIES];
        if sealed_off {
            (ownership.log, ownership.committed) = (Log::default(), 0);
            (ownership.sends, ownership.seals) = (false, CopySet::default());
        }
    }
}
