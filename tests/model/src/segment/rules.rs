//! The possible mutations of the rules. Without mutations, the model follows `docs/replication.md`. Each
//! mutation omits one rule or replaces it with a plausible alternative.

use super::state::{CopySet, MAX_EPOCHS, MAX_WRITES};
use clap::value_parser;

/// The largest number of crashes, wipes or errors, because `fingerprint` packs each into five bits.
const MAX_FAULTS: i64 = 31;

/// Limits on the events in an explored history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::Args)]
pub struct Bounds {
    /// Maximum number of epochs granted, including the first.
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u8).range(1..=MAX_EPOCHS as i64))]
    pub epochs: u8,
    /// Maximum number of distinct client writes. Each may be retried at any time, with any owner.
    #[arg(long, default_value_t = 2, value_parser = value_parser!(u8).range(0..=MAX_WRITES as i64))]
    pub writes: u8,
    /// Maximum number of daemon crashes, each followed by a restart.
    #[arg(long, default_value_t = 1, value_parser = value_parser!(u8).range(0..=MAX_FAULTS))]
    pub crashes: u8,
    /// Maximum number of disk wipes.
    #[arg(long, default_value_t = 0, value_parser = value_parser!(u8).range(0..=MAX_FAULTS))]
    pub wipes: u8,
    /// Maximum number of disk errors, each of which may pass.
    #[arg(long, default_value_t = 0, value_parser = value_parser!(u8).range(0..=MAX_FAULTS))]
    pub errors: u8,
    /// True if owners read from their own copy under leases.
    #[arg(long, default_value_if("releases", "true", "true"))]
    pub leases: bool,
    /// True if the control plane may also grant sets with a single copy.
    #[arg(long)]
    pub single_copies: bool,
    /// True if owners may release their leases, as they do before a move.
    #[arg(long)]
    pub releases: bool,
    /// True if the first two copies are on two disks of one host.
    #[arg(long)]
    pub shared_host: bool,
}

impl Bounds {
    /// Returns the copies on the host of `copy`, including itself.
    pub fn host_of(&self, copy: usize) -> CopySet {
        if self.shared_host && copy < 2 { CopySet(0b011) } else { CopySet(1 << copy) }
    }

    /// Returns true if the control plane may grant `set`. A set never lists a host twice.
    pub fn allows(&self, set: CopySet) -> bool {
        let is_alone = |copy| CopySet(self.host_of(copy).0 & set.0).len() == 1;
        (self.single_copies || set.len() > 1) && set.iter().all(is_alone)
    }
}

/// The set of active rule mutations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rules(u32);

impl Rules {
    pub fn with(self, change: Mutation) -> Rules {
        Rules(self.0 | 1 << change as u32)
    }

    /// Returns true if the mutation is active.
    pub fn has(self, change: Mutation) -> bool {
        self.0 >> change as u32 & 1 == 1
    }
}

/// An omitted or altered rule. [`super::mutants`] defines the command-line names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    /// An owner seals a quorum of its newly granted set instead of the previously active set.
    SealsNewSet,
    /// No START record is written when an epoch begins.
    NoStartRecord,
    /// The longest log is adopted, whatever the epoch of its last record.
    LongestLog,
    /// A new owner adopts the log of the copy that had promised the highest epoch, whatever the epoch of its
    /// last record.
    TailByPromise,
    /// Activation waits for the sealed copies to have the log, instead of a write quorum of the newly granted
    /// set.
    EqualisesSealed,
    /// A restarted owner continues in its old epoch, with the log of its own copy.
    OwnerKeepsEpoch,
    /// A wiped disk still counts towards quorums, as if it had kept its data.
    WipedCounts,
    /// A wiped disk grants a read lease to an owner whose set lists the disk's previous incarnation.
    WipedLeases,
    /// Acknowledgements from copies outside the in-sync set S count towards the quorum.
    LearnersCount,
    /// An owner serves requests before the control plane has recorded its epoch as active.
    ServesEarly,
    /// The control plane activates an epoch although a later one was granted.
    ActivatesBlindly,
    /// A copy applies records up to the owner's commit LSN without first comparing the logs.
    AppliesByNumber,
    /// A copy applies a record when it receives it.
    AppliesOnReceipt,
    /// A copy stores a record although the preceding record is missing.
    TakesGaps,
    /// A restarted copy forgets the read lease that it granted.
    ForgetsLeases,
    /// A new owner does not wait for the leases of earlier owners to expire.
    IgnoresLeases,
    /// A new owner waits for only one sealed copy to be free of leases, instead of `seal_quorum` copies.
    OneFreeCopy,
    /// A lease from a single copy is enough to read.
    OneLease,
    /// A lease belongs to the owner's host, so a new owner does not wait for another disk of that host.
    LeasePerHost,
    /// An owner keeps using the leases that it has released.
    ReadsAfterRelease,
    /// A delayed release also ends a lease that was requested after it.
    ReleasesNewerLease,
    /// A copy's clock runs so fast that a lease expires at the copy before it expires at the owner.
    ClocksDrift,
    /// An owner reads uncommitted records.
    ReadsUncommitted,
    /// Retries are deduplicated only in the memory of the write's original owner, not through the log.
    DedupInMemory,
    /// A new owner proceeds after sealing one copy instead of `seal_quorum` copies.
    SealsOne,
    /// A restarted copy forgets its promised epoch.
    ForgetsPromise,
    /// A copy accepts appends from an epoch below its promised epoch.
    TakesOldEpochs,
    /// A copy acknowledges before it has flushed.
    AcknowledgesEarly,
    /// A failed disk returns without a flush, and takes what it reads from its cache for durable.
    ReturnsUnflushed,
    /// A failed disk is emptied although the other disks of its set have failed too.
    EmptiesNeededDisk,
    /// A grant that lists a failed disk can still be activated after that disk was emptied.
    GrantOutlivesDisk,
}
