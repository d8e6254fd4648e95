//! The model's transitions: the rules of `docs/replication.md` §1, each with its mutations.
//!
//! Any possible step may happen next, later or never. This models pauses, delayed messages and lost messages.
//! Time appears only as lease expiry.

use super::checks::{self, Fault};
use super::failed_disks;
use super::rules::{Bounds, Mutation, Rules};
use super::state::{COPIES, CopySet, Epoch, Log, Phase, Record, Replica, State};

/// An atomic event in the model.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The control plane grants the next epoch.
    Grant { owner: usize, set: CopySet },
    /// An owner seals a copy, which promises to refuse older epochs. `answered` is false if the reply is
    /// lost.
    Seal { epoch: Epoch, copy: usize, answered: bool },
    /// An owner has sealed enough copies and adopts the most up-to-date of their logs.
    Adopt { epoch: Epoch },
    /// A copy receives an append: the first record in which its log differs from the owner's.
    Append { epoch: Epoch, copy: usize },
    /// The control plane records an epoch as active.
    Activate { epoch: Epoch },
    /// A client's write reaches an owner, for the first time or as a retry.
    Write { epoch: Epoch, write: u8 },
    /// An owner receives enough acknowledgements to commit its next record.
    Commit { epoch: Epoch },
    /// A host's daemon crashes and restarts, with the engines of all its copies.
    Crash { host: CopySet },
    /// A copy's disk is wiped.
    Wipe { copy: usize },
    /// A copy's disk reports an error. The failed write may have left the next record of `epoch` in its cache.
    Fail { copy: usize, epoch: Option<Epoch> },
    /// A failed disk returns in the same incarnation, with or without the content of its cache.
    Return { copy: usize, has_cache: bool },
    /// A failed disk returns empty, in a new incarnation.
    Empty { copy: usize },
    /// A copy flushes records that it has already acknowledged.
    Flush { copy: usize },
    /// A copy grants an owner a read lease. The reply may be lost.
    Lease { epoch: Epoch, copy: usize, answered: bool },
    /// A lease expires according to the owner's clock.
    OwnersLeaseEnds { epoch: Epoch, copy: usize },
    /// A lease expires according to the clock of the copy that granted it.
    CopysLeaseEnds { copy: usize },
    /// An owner forgets its leases and sends a release to its set. It may request new leases afterwards.
    Release { epoch: Epoch },
    /// A release reaches a copy and ends its lease.
    ReleaseArrives { epoch: Epoch, copy: usize },
}

/// All sets that are not empty.
const SETS: [CopySet; 7] = [
    CopySet::ALL,
    CopySet(0b011),
    CopySet(0b101),
    CopySet(0b110),
    CopySet(0b001),
    CopySet(0b010),
    CopySet(0b100),
];

/// Fills `steps` with all steps that are possible in `state`.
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
        if phase == Phase::Equalising && may_activate(state, epoch, bounds, rules) {
            steps.push(Step::Activate { epoch });
        }
        if phase == Phase::Active {
            serving(state, epoch, bounds, rules, steps);
        }

        // A lease is stored as its epoch, and 0 means none. A release in flight can end it.
        for copy in state.ownership(epoch).releases.iter() {
            let Replica { promised, lease, .. } = state.replicas[copy];
            if promised <= epoch && lease != 0 && is_free_for(state, epoch, copy, bounds, rules) {
                steps.push(Step::ReleaseArrives { epoch, copy });
            }
        }
    }

    for (copy, replica) in state.replicas.iter().enumerate() {
        // Let a lease expire at the copy only after it has expired at the owner. The owner's lease ends
        // earlier by more than the clock drift (rule H10). The `ClocksDrift` mutation removes this guarantee.
        let in_use = replica.lease != 0 && state.ownership(replica.lease).leases.contains(copy);
        if replica.lease != 0 && (!in_use || rules.has(Mutation::ClocksDrift)) {
            steps.push(Step::CopysLeaseEnds { copy });
        }
        if replica.flushed < replica.log.len() && rules.has(Mutation::AcknowledgesEarly) {
            steps.push(Step::Flush { copy });
        }
    }

    // Add the faults and grants that the bounds still allow. A host crashes as a whole, so list it only for its first
    // copy.
    if state.crashes < bounds.crashes {
        let firsts = (0..COPIES).filter(|copy| bounds.host_of(*copy).iter().next() == Some(*copy));
        steps.extend(firsts.map(|copy| Step::Crash { host: bounds.host_of(copy) }));
    }
    if state.wipes < bounds.wipes {
        steps.extend((0..COPIES).map(|copy| Step::Wipe { copy }));
    }
    if state.granted < bounds.epochs {
        for set in SETS.iter().filter(|set| bounds.allows(**set)) {
            steps.extend(set.iter().map(|owner| Step::Grant { owner, set: *set }));
        }
    }
    if bounds.errors > 0 {
        failed_disks::adjust_steps(state, bounds, rules, steps);
    }
}

/// Adds the possible `Seal` steps, and `Adopt` once a seal quorum of the previously active set has replied
/// (replication.md, activation steps 2 and 3).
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

/// Adds an `Append` step for each copy where it has an effect: on the copy, or on the owner through the
/// acknowledgement.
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

/// Returns true if the copy's log extends beyond the owner's log with records of an earlier epoch.
fn has_old_tail(replica: &Replica, owners: &Log, epoch: Epoch) -> bool {
    replica.log.len() > owners.len() && replica.log.last_epoch() < epoch
}

/// Returns true if enough copies have the log, no earlier owner can still read, and no later epoch was
/// granted (replication.md, activation steps 4 to 6).
fn may_activate(state: &State, epoch: Epoch, bounds: &Bounds, rules: Rules) -> bool {
    let ownership = state.ownership(epoch);
    let is_newest = state.granted == epoch || rules.has(Mutation::ActivatesBlindly);
    // Require the whole log, including its START record, on a write quorum of the granted set (rule H3). The
    // `EqualisesSealed` mutation checks the sealed copies instead.
    let equal = if rules.has(Mutation::EqualisesSealed) {
        let has_all = |copy| ownership.acknowledged[copy] >= ownership.log.len();
        ownership.seals.iter().all(has_all) && ownership.seals.contains(ownership.owner)
    } else {
        is_on_quorum(state, epoch, ownership.log.len(), rules)
    };
    is_newest && equal && leases_have_ended(state, epoch, bounds, rules)
}

/// Returns true if no earlier owner can still read (rule H9, docs/design/copies.md#read-leases). Reading requires leases from a
/// write quorum, and sealed copies renew no older lease. Once `seal_quorum` sealed copies have no such lease
/// running, the other copies are too few for a write quorum.
fn leases_have_ended(state: &State, epoch: Epoch, bounds: &Bounds, rules: Rules) -> bool {
    let ownership = state.ownership(epoch);
    let is_free = |copy: &usize| is_free_for(state, epoch, *copy, bounds, rules);
    if rules.has(Mutation::IgnoresLeases) {
        return true;
    }
    let needed = if rules.has(Mutation::OneFreeCopy) { 1 } else { ownership.base_set.seal_quorum() };
    ownership.seals.iter().filter(is_free).count() >= needed
}

/// Returns true if `copy` has no running lease, or if the owner of `epoch` counts as its holder. A lease belongs to
/// the owner's disk, whatever the epoch (rule H9). The `LeasePerHost` mutation extends it to the whole host.
fn is_free_for(state: &State, epoch: Epoch, copy: usize, bounds: &Bounds, rules: Rules) -> bool {
    let lease = state.replicas[copy].lease;
    let holder = state.ownership(lease).owner;
    let owner = state.ownership(epoch).owner;
    lease == 0
        || holder == owner
        || rules.has(Mutation::LeasePerHost) && bounds.host_of(holder).contains(owner)
}

/// Adds the steps of an active owner: accepting writes, committing acknowledged records and renewing read
/// leases.
fn serving(state: &State, epoch: Epoch, bounds: &Bounds, rules: Rules, steps: &mut Vec<Step>) {
    let ownership = state.ownership(epoch);
    // Accept writes only while the log has room. It can fill up only if a mutation breaks the deduplication
    // of retries.
    if !ownership.log.is_full() {
        for write in 1..=bounds.writes.min(state.writes + 1) {
            // Skip a write that is already in the log, whichever owner appended it (rule H12). The
            // `DedupInMemory` mutation finds only writes of the owner's own epoch.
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
    if bounds.releases && ownership.releases != ownership.set {
        steps.push(Step::Release { epoch });
    }

    for (copy, replica) in state.replicas.iter().enumerate() {
        let has_lease = ownership.leases.contains(copy);
        // The owner accepts a lease only from the disk incarnation that its set lists (rule H5). The
        // `WipedLeases` mutation also accepts one from a wiped disk.
        let listed =
            ownership.set.contains(copy) && (is_listed(replica, epoch) || rules.has(Mutation::WipedLeases));
        let may_give = replica.promised <= epoch && is_free_for(state, epoch, copy, bounds, rules);

        if listed && may_give && !has_lease {
            steps.push(Step::Lease { epoch, copy, answered: true });
            if replica.lease != epoch {
                steps.push(Step::Lease { epoch, copy, answered: false });
            }
        }
        if has_lease {
            steps.push(Step::OwnersLeaseEnds { epoch, copy });
        }
    }
}

/// Returns true if the copy's disk has not been wiped since `epoch` was granted, so that the grant refers to
/// its current incarnation (rule H5).
pub(super) fn is_listed(replica: &Replica, epoch: Epoch) -> bool {
    replica.wiped_in < epoch
}

/// Returns true if a write quorum of the epoch's set has acknowledged all records up to `lsn` (rule H6).
fn is_on_quorum(state: &State, epoch: Epoch, lsn: usize, rules: Rules) -> bool {
    let ownership = state.ownership(epoch);
    let counted = if rules.has(Mutation::LearnersCount) { CopySet::ALL } else { ownership.set };
    let have = counted.iter().filter(|copy| ownership.acknowledged[*copy] >= lsn).count();
    have >= ownership.set.write_quorum()
}

/// Executes a step. Returns an error if the step violates an invariant.
pub fn take(state: &mut State, rules: Rules, step: Step) -> Result<(), Fault> {
    match step {
        Step::Grant { owner, set } => {
            let base_epoch = state.active;
            let base_set = state.ownership(state.active).set;
            state.granted += 1;
            let ownership = state.ownership_mut(state.granted);
            ownership.owner = owner;
            ownership.set = set;
            ownership.phase = Phase::Sealing;
            ownership.base_epoch = base_epoch;
            ownership.base_set = base_set;
        }
        Step::Seal { epoch, copy, answered } => seal(state, epoch, copy, answered, rules),
        Step::Adopt { epoch } => {
            let ownership = state.ownership_mut(epoch);
            ownership.tail_promise = 0;
            // Append a START record, so that later owners prefer this log to any log that ends in an older
            // epoch (rule H2).
            if !ownership.log.is_full() && !rules.has(Mutation::NoStartRecord) {
                ownership.log.push(Record { epoch, write: 0 });
            }
            ownership.sends = true;
            // The owner serves nothing before the control plane has activated the epoch (rule H7). The
            // `ServesEarly` mutation breaks this rule by making the owner active at once.
            let serves = rules.has(Mutation::ServesEarly);
            ownership.phase = if serves { Phase::Active } else { Phase::Equalising };
        }
        Step::Append { epoch, copy } => append(state, epoch, copy, rules)?,
        Step::Activate { epoch } => {
            state.active = epoch;
            let ownership = state.ownership_mut(epoch);
            ownership.phase = Phase::Active;
            ownership.committed = ownership.log.len();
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
        Step::Crash { host } => {
            state.crashes += 1;
            host.iter().for_each(|copy| crash(state, copy, rules));
        }
        Step::Wipe { copy } => {
            state.wipes += 1;
            wipe(state, copy);
        }
        Step::Fail { copy, epoch } => failed_disks::fail(state, copy, epoch),
        Step::Return { copy, has_cache } => failed_disks::bring_back(state, copy, has_cache, rules),
        Step::Empty { copy } => failed_disks::empty(state, copy, rules),
        Step::Flush { copy } => state.replicas[copy].flushed = state.replicas[copy].log.len(),
        Step::Lease { epoch, copy, answered } => lease(state, epoch, copy, answered, rules),
        Step::Release { epoch } => {
            let ownership = state.ownership_mut(epoch);
            ownership.releases = ownership.set;
            if !rules.has(Mutation::ReadsAfterRelease) {
                ownership.leases = CopySet::default();
            }
        }
        Step::OwnersLeaseEnds { epoch, copy } => state.ownership_mut(epoch).leases.remove(copy),
        Step::CopysLeaseEnds { copy } | Step::ReleaseArrives { copy, .. } => state.replicas[copy].lease = 0,
    }

    forget_ended(state, rules);
    checks::errors_cost_nothing(state)?;
    checks::reads(state, rules)
}

/// Seals a copy at `epoch`. If the reply arrives and counts, the owner keeps the copy's log if it is the most
/// up-to-date so far.
fn seal(state: &mut State, epoch: Epoch, copy: usize, answered: bool, rules: Rules) {
    // First end all older epochs that the same engine owns (replication.md, activation step 1). Another engine
    // of the host has its own map, so its owner continues.
    for older in 1..epoch {
        if state.ownership(older).owner == state.ownership(epoch).owner {
            end(state, older);
        }
    }

    let replica = &mut state.replicas[copy];
    let promised_before = std::mem::replace(&mut replica.promised, epoch);
    let replica = *replica;
    let ownership = state.ownership_mut(epoch);

    // Count only copies of the previously active set (rule H1), and only if they have not been wiped since
    // its grant (rule H5). A learner's log may be incomplete (rule H6). The mutations `SealsNewSet` and
    // `WipedCounts` break the first two rules.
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

    // Rank logs by the epoch of their last record, then by length (rule H2). The mutations `TailByPromise`
    // and `LongestLog` replace the first criterion.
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

/// Gives a copy the first record in which its log differs from the owner's, or truncates leftover records of
/// earlier epochs.
fn append(state: &mut State, epoch: Epoch, copy: usize, rules: Rules) -> Result<(), Fault> {
    let ownership = &mut state.ownerships[usize::from(epoch)];
    let replica = &mut state.replicas[copy];
    replica.promised = replica.promised.max(epoch);
    let trusts_cache = rules.has(Mutation::ReturnsUnflushed) && replica.flushed < replica.log.len();
    let owner_log = ownership.log;
    let matched = ownership.log.matches(&replica.log);

    // The `TakesGaps` mutation accepts the owner's last record at once, and leaves holes before it.
    if rules.has(Mutation::TakesGaps) && owner_log.len() > replica.log.len() {
        while replica.log.len() + 1 < owner_log.len() {
            replica.log.push(Record::HOLE);
        }
        replica.log.push(owner_log.records()[owner_log.len() - 1]);
        replica.flushed = owner_log.len();
        ownership.acknowledged[copy] = owner_log.len();
        return Ok(());
    }

    if let Some(next) = owner_log.records().get(matched) {
        if rules.has(Mutation::AppliesOnReceipt) && matched < replica.log.len() {
            return Err(Fault::AppliedIsCut { copy, lsn: matched + 1 });
        }
        replica.log.cut_after(matched);
        replica.flushed = replica.flushed.min(matched);
        replica.log.push(*next);
    } else if has_old_tail(replica, &owner_log, epoch) {
        replica.log.cut_after(owner_log.len());
    }

    // Flush the whole log before acknowledging, because a copy may acknowledge only flushed records
    // (invariant I7). The `AcknowledgesEarly` mutation breaks this rule by skipping the flush.
    let acknowledges_early = rules.has(Mutation::AcknowledgesEarly) || trusts_cache;
    replica.flushed =
        if acknowledges_early { replica.flushed.min(replica.log.len()) } else { replica.log.len() };
    if is_listed(replica, epoch) || rules.has(Mutation::WipedCounts) {
        let acknowledged = &mut ownership.acknowledged[copy];
        *acknowledged = owner_log.matches(&replica.log).max(*acknowledged);
    }
    Ok(())
}

fn lease(state: &mut State, epoch: Epoch, copy: usize, answered: bool, rules: Rules) {
    let replica = &mut state.replicas[copy];
    replica.promised = replica.promised.max(epoch);
    replica.lease = epoch;
    let ownership = state.ownership_mut(epoch);
    if answered {
        ownership.leases.insert(copy);
    }
    // The request has a higher number than all releases so far, so the copy will ignore them (docs/design/copies.md#handovers).
    if !rules.has(Mutation::ReleasesNewerLease) {
        ownership.releases.remove(copy);
    }
}

pub(super) fn wipe(state: &mut State, copy: usize) {
    // Keep the lease across the wipe. A real copy forgets its leases, but after a start it reports a lease of
    // full duration (rule H9).
    let lease = state.replicas[copy].lease;
    state.replicas[copy] = Replica { wiped_in: state.granted, lease, ..Replica::default() };
    for epoch in state.epochs() {
        if state.ownership(epoch).owner == copy && state.ownership(epoch).seals.len() > 0 {
            end(state, epoch);
        }
    }
}

/// Restarts a copy's engine from the state on its disk.
fn crash(state: &mut State, copy: usize, rules: Rules) {
    let replica = &mut state.replicas[copy];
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
        // Skip the epochs of other engines, and those whose owner has counted no seal yet. The latter have no
        // state to lose in a crash.
        if ownership.owner != copy || ownership.seals.len() == 0 {
            continue;
        }

        if ownership.phase == Phase::Active && rules.has(Mutation::OwnerKeepsEpoch) {
            ownership.log = log;
            ownership.leases = CopySet::default();
            ownership.committed = ownership.committed.min(log.len());
        } else {
            // End the epoch, because a restarted owner needs a new one (rule H4).
            end(state, epoch);
        }
    }
}

pub(super) fn end(state: &mut State, epoch: Epoch) {
    let ownership = state.ownership_mut(epoch);
    ownership.phase = Phase::Ended;
    ownership.leases = CopySet::default();
}

/// Clears irrelevant state of ended owners, so that equivalent states merge. Only an ended owner's sent
/// messages matter, and only while a copy can still accept them.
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
            ownership.log = Log::default();
            ownership.committed = 0;
            ownership.sends = false;
            ownership.seals = CopySet::default();
            ownership.releases = CopySet::default();
        }
    }
}
