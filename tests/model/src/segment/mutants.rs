//! The rule mutations, each with a history in which it violates an invariant. If such a history stops
//! failing, the model no longer needs or enforces that rule.

use super::rules::{Bounds, Mutation, Rules};
use super::search::{self, Counterexample};
use super::state::CopySet;
use super::steps::Step;

/// A rule mutation and a history in which it violates an invariant.
#[derive(Clone, Copy, Debug)]
pub struct Mutant {
    pub change: Mutation,
    /// The name used on the command line.
    pub name: &'static str,
    /// The rule of `docs/replication.md` that the mutation breaks.
    pub rule: &'static str,
    bounds: Bounds,
    reproducer: Reproducer,
}

#[derive(Clone, Copy, Debug)]
enum Reproducer {
    /// The seed of a random history. If the model's steps change, `segment walk --change NAME` finds a new
    /// seed.
    BySeed(u64),
    /// An explicit history that is too rare to find at random.
    ByHistory(&'static [Step]),
}

const TAKEOVERS: Bounds = Bounds {
    epochs: 5,
    writes: 3,
    crashes: 2,
    wipes: 0,
    errors: 0,
    leases: false,
    single_copies: false,
    releases: false,
    shared_host: false,
};
const LEASES: Bounds = Bounds { leases: true, ..TAKEOVERS };
const MOVES: Bounds = Bounds { releases: true, shared_host: true, ..LEASES };
const WIPES: Bounds = Bounds { wipes: 1, ..TAKEOVERS };
const WIPES_AND_LEASES: Bounds = Bounds { leases: true, ..WIPES };
const ERRORS: Bounds = Bounds { errors: 3, single_copies: true, ..TAKEOVERS };

pub const MUTANTS: &[Mutant] = &[
    mutant(Mutation::SealsNewSet, "seals-new-set", "H1", TAKEOVERS, Reproducer::BySeed(112)),
    mutant(Mutation::NoStartRecord, "no-start-record", "H2", TAKEOVERS, Reproducer::ByHistory(FIGURE_8)),
    mutant(Mutation::LongestLog, "longest-log", "H2", TAKEOVERS, Reproducer::BySeed(7701)),
    mutant(Mutation::TailByPromise, "tail-by-promise", "H2", TAKEOVERS, Reproducer::BySeed(100)),
    mutant(Mutation::EqualisesSealed, "equalises-sealed-only", "H3", TAKEOVERS, Reproducer::BySeed(21_564)),
    mutant(Mutation::OwnerKeepsEpoch, "restarted-owner-goes-on", "H4", TAKEOVERS, Reproducer::BySeed(108)),
    mutant(Mutation::WipedCounts, "wiped-disk-counts", "H5", WIPES, Reproducer::BySeed(431)),
    mutant(
        Mutation::WipedLeases,
        "wiped-disk-gives-leases",
        "H5",
        WIPES_AND_LEASES,
        Reproducer::BySeed(4220),
    ),
    mutant(Mutation::LearnersCount, "learners-count", "H6", TAKEOVERS, Reproducer::BySeed(588)),
    mutant(Mutation::ServesEarly, "serves-before-activated", "H7", TAKEOVERS, Reproducer::BySeed(4420)),
    mutant(Mutation::ActivatesBlindly, "activated-without-compare", "H7", TAKEOVERS, Reproducer::BySeed(205)),
    mutant(Mutation::AppliesByNumber, "applies-by-number", "H8", TAKEOVERS, Reproducer::BySeed(98)),
    mutant(Mutation::AppliesOnReceipt, "applies-on-receipt", "H8", TAKEOVERS, Reproducer::BySeed(12)),
    mutant(Mutation::TakesGaps, "takes-gaps", "H8", TAKEOVERS, Reproducer::BySeed(2)),
    mutant(Mutation::ForgetsLeases, "forgets-leases", "H9", LEASES, Reproducer::BySeed(1437)),
    mutant(Mutation::IgnoresLeases, "ignores-leases", "H9", LEASES, Reproducer::BySeed(1219)),
    mutant(Mutation::OneFreeCopy, "one-copy-without-lease", "H9", LEASES, Reproducer::BySeed(1437)),
    mutant(Mutation::OneLease, "one-lease-is-enough", "H9", LEASES, Reproducer::BySeed(368)),
    mutant(Mutation::LeasePerHost, "lease-per-host", "H9", MOVES, Reproducer::BySeed(3283)),
    mutant(Mutation::ReadsAfterRelease, "reads-after-release", "H9", MOVES, Reproducer::BySeed(7)),
    mutant(Mutation::ReleasesNewerLease, "releases-newer-lease", "H9", MOVES, Reproducer::BySeed(152)),
    mutant(Mutation::ClocksDrift, "clocks-drift", "H10", LEASES, Reproducer::BySeed(3205)),
    mutant(Mutation::ReadsUncommitted, "reads-uncommitted", "H11", LEASES, Reproducer::BySeed(1)),
    mutant(Mutation::DedupInMemory, "repeats-in-memory", "H12", TAKEOVERS, Reproducer::BySeed(1)),
    mutant(
        Mutation::ReturnsUnflushed,
        "returns-unflushed",
        "H21",
        ERRORS,
        Reproducer::ByHistory(CACHED_RECORD),
    ),
    mutant(
        Mutation::EmptiesNeededDisk,
        "empties-needed-disk",
        "H21",
        ERRORS,
        Reproducer::ByHistory(TWO_ERRORS),
    ),
    mutant(
        Mutation::GrantOutlivesDisk,
        "grant-outlives-disk",
        "H21",
        ERRORS,
        Reproducer::ByHistory(LATE_ACTIVATION),
    ),
    mutant(Mutation::TakesOldEpochs, "takes-old-epochs", "I3", TAKEOVERS, Reproducer::BySeed(5)),
    mutant(Mutation::ForgetsPromise, "forgets-promise", "I5", TAKEOVERS, Reproducer::BySeed(3854)),
    mutant(
        Mutation::AcknowledgesEarly,
        "acknowledges-before-flush",
        "I7",
        TAKEOVERS,
        Reproducer::BySeed(1341),
    ),
    mutant(Mutation::SealsOne, "seals-one", "I8", TAKEOVERS, Reproducer::BySeed(141)),
];

const fn mutant(
    change: Mutation,
    name: &'static str,
    rule: &'static str,
    bounds: Bounds,
    found: Reproducer,
) -> Mutant {
    Mutant { change, name, rule, bounds, reproducer: found }
}

impl Mutant {
    /// Returns the counterexample for this mutation, or `None` if its history violates no invariant.
    pub fn find(&self) -> Option<Counterexample> {
        let rules = Rules::default().with(self.change);
        match self.reproducer {
            Reproducer::BySeed(seed) => search::walk(&self.bounds, rules, seed).err(),
            Reproducer::ByHistory(history) => search::replay(&self.bounds, rules, history),
        }
    }
}

/// A history that loses a committed record if epochs have no START record (figure 8 of the Raft paper).
///
/// Epoch 3 commits a record of epoch 1. Epoch 4 then prefers a log that ends in an unacknowledged record of
/// epoch 2. A START record of epoch 3 prevents this, because it ranks higher. About one in two million random
/// histories has this pattern.
const FIGURE_8: &[Step] = &[
    Step::Write { epoch: 1, write: 1 },
    Step::Append { epoch: 1, copy: 2 },
    // The owner of epoch 2 seals only copies that lack write 1. It adopts an empty log and appends the
    // client's retry.
    Step::Grant { owner: 2, set: CopySet::ALL },
    Step::Seal { epoch: 2, copy: 0, answered: true },
    Step::Seal { epoch: 2, copy: 1, answered: true },
    Step::Adopt { epoch: 2 },
    Step::Activate { epoch: 2 },
    Step::Write { epoch: 2, write: 1 },
    Step::Append { epoch: 2, copy: 1 },
    // Epoch 3 adopts the record from epoch 1, replicates it to a quorum and commits it.
    Step::Grant { owner: 1, set: CopySet::ALL },
    Step::Seal { epoch: 3, copy: 0, answered: true },
    Step::Seal { epoch: 3, copy: 2, answered: true },
    Step::Adopt { epoch: 3 },
    Step::Append { epoch: 3, copy: 0 },
    Step::Append { epoch: 3, copy: 2 },
    Step::Activate { epoch: 3 },
    // The owner of epoch 4 prefers the log that ends in epoch 2, and so loses the committed record of
    // epoch 1.
    Step::Grant { owner: 1, set: CopySet(0b110) },
    Step::Seal { epoch: 4, copy: 0, answered: true },
    Step::Seal { epoch: 4, copy: 1, answered: true },
    Step::Adopt { epoch: 4 },
    Step::Append { epoch: 4, copy: 2 },
    Step::Append { epoch: 4, copy: 1 },
    Step::Activate { epoch: 4 },
];

/// A history in which a copy acknowledges a record that a failed write has left in its cache.
const CACHED_RECORD: &[Step] = &[
    Step::Write { epoch: 1, write: 1 },
    Step::Append { epoch: 1, copy: 0 },
    Step::Fail { copy: 1, epoch: Some(1) },
    Step::Return { copy: 1, has_cache: true },
    Step::Append { epoch: 1, copy: 1 },
    Step::Commit { epoch: 1 },
    Step::Crash { host: CopySet(0b010) },
    Step::Grant { owner: 1, set: CopySet(0b110) },
    Step::Seal { epoch: 2, copy: 1, answered: true },
    Step::Seal { epoch: 2, copy: 2, answered: true },
    Step::Adopt { epoch: 2 },
    Step::Append { epoch: 2, copy: 1 },
    Step::Append { epoch: 2, copy: 2 },
    Step::Activate { epoch: 2 },
];

const TWO_ERRORS: &[Step] = &[
    Step::Fail { copy: 0, epoch: None },
    Step::Fail { copy: 1, epoch: None },
    Step::Empty { copy: 0 },
    Step::Empty { copy: 1 },
];

/// A history in which the active set can spare a disk, but the granted set cannot.
const LATE_ACTIVATION: &[Step] = &[
    Step::Grant { owner: 0, set: CopySet(0b011) },
    Step::Seal { epoch: 2, copy: 0, answered: true },
    Step::Seal { epoch: 2, copy: 1, answered: true },
    Step::Adopt { epoch: 2 },
    Step::Append { epoch: 2, copy: 0 },
    Step::Append { epoch: 2, copy: 1 },
    Step::Activate { epoch: 2 },
    Step::Grant { owner: 0, set: CopySet(0b001) },
    Step::Seal { epoch: 3, copy: 0, answered: true },
    Step::Adopt { epoch: 3 },
    Step::Append { epoch: 3, copy: 0 },
    Step::Fail { copy: 0, epoch: None },
    Step::Empty { copy: 0 },
    Step::Activate { epoch: 3 },
];
