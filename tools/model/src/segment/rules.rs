//! The rules as a list of what can be changed about them. Without a change they are those of `docs/replication.md`; each
//! change leaves one rule out, or does what seems to be as good.

/// How much may happen in the histories that are explored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bounds {
    /// Epochs that control grants, the first one included.
    pub epochs: u8,
    /// Different writes of clients. Each may be sent again at any time, to any owner.
    pub writes: u8,
    /// Daemons that crash and start again.
    pub crashes: u8,
    /// Disks that come back empty.
    pub wipes: u8,
    /// Owners read from their own copy under leases.
    pub leases: bool,
    /// Control also grants sets of one copy.
    pub single_copies: bool,
}

/// Changes to the rules.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Rules(u32);

impl Rules {
    pub fn with(self, change: Mutation) -> Rules {
        Rules(self.0 | 1 << change as u32)
    }

    /// Whether this change was made.
    pub fn has(self, change: Mutation) -> bool {
        self.0 >> change as u32 & 1 == 1
    }
}

/// A rule that is left out or done otherwise. [`super::mutants`] has the names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutation {
    /// An owner seals a quorum of the set that was granted to it, and not of the one that was active before.
    SealsNewSet,
    /// No START record is written when an epoch begins.
    NoStartRecord,
    /// The longest log is adopted, whatever the epoch of its last record.
    LongestLog,
    /// The log of the copy with the highest promise is adopted.
    TailByPromise,
    /// Before an epoch is activated, the sealed copies have its log, and not w(S') of the granted set.
    EqualisesSealed,
    /// A restarted owner goes on in its epoch, with what its own copy kept.
    OwnerKeepsEpoch,
    /// A wiped disk counts under its old identity.
    WipedCounts,
    /// A wiped disk gives a read lease to an owner whose set lists what it was before.
    WipedLeases,
    /// Acknowledgements count of copies that are not in S.
    LearnersCount,
    /// An owner serves before control recorded its epoch as active.
    ServesEarly,
    /// Control records an epoch as active although a later one was granted.
    ActivatesBlindly,
    /// A copy applies what its owner calls committed by number, without having compared its log.
    AppliesByNumber,
    /// A copy applies a record when it receives it.
    AppliesOnReceipt,
    /// A copy stores a record although it lacks the one before.
    TakesGaps,
    /// A restarted copy has forgotten the read lease that it gave.
    ForgetsLeases,
    /// A new owner waits for no lease of an earlier one.
    IgnoresLeases,
    /// A new owner waits until one sealed copy has no lease left, and not r(S).
    OneFreeCopy,
    /// One copy's lease is enough to read.
    OneLease,
    /// A copy's clock runs so fast that its lease ends before the owner thinks so.
    ClocksDrift,
    /// An owner reads what it has not committed.
    ReadsUncommitted,
    /// Repeats of a write are recognised by the owner that ordered it, and not by its log.
    DedupInMemory,
    /// One promise is enough to go on, and not r(S).
    SealsOne,
    /// A restarted copy has forgotten what it promised.
    ForgetsPromise,
    /// A copy takes appends of an epoch below the one that it promised.
    TakesOldEpochs,
    /// A copy acknowledges before it has flushed.
    AcknowledgesEarly,
}
