//! The model state of one segment: the three copies, the knowledge of every owner ever granted, and the
//! control plane's records.
//!
//! The transitions are in [`super::steps`].

use super::rules::Bounds;

/// Number of copies. Each has its own disk and its own engine, even if it shares a host.
pub const COPIES: usize = 3;
/// The highest epoch that a state can represent.
pub const MAX_EPOCHS: Epoch = 7;
/// Maximum number of distinct client writes. A log can hold these plus a START record for each epoch after
/// the first.
pub const MAX_WRITES: u8 = 6;
/// Maximum number of records in a log.
pub const MAX_LOG_LEN: usize = MAX_WRITES as usize + MAX_EPOCHS as usize - 1;

/// A generation of ownership. Epochs start at 1; zero means "none".
pub type Epoch = u8;

/// A log entry. The LSN is the entry's position in the log, starting at 1.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// The epoch in which an owner created the record.
    pub epoch: Epoch,
    /// The ID of the client write, starting at 1. Zero marks a START record.
    pub write: u8,
}

impl Record {
    /// A placeholder for a skipped record. Only a mutated rule creates holes.
    pub const HOLE: Record = Record { epoch: 15, write: 15 };
}

/// A log or a prefix of a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Log {
    /// The records. Entries beyond `length` have the default value.
    records: [Record; MAX_LOG_LEN],
    length: usize,
}

impl Log {
    /// Returns the number of records, which equals the last LSN.
    pub fn len(&self) -> usize {
        self.length
    }

    pub fn records(&self) -> &[Record] {
        &self.records[..self.length]
    }

    pub fn is_full(&self) -> bool {
        self.length == MAX_LOG_LEN
    }

    /// Returns the epoch of the last record, or zero if the log is empty.
    pub fn last_epoch(&self) -> Epoch {
        self.records().last().map_or(0, |record| record.epoch)
    }

    pub fn push(&mut self, record: Record) {
        self.records[self.length] = record;
        self.length += 1;
    }

    /// Removes every record after LSN `keep`.
    pub fn cut_after(&mut self, keep: usize) {
        if keep < self.length {
            self.records[keep..self.length].fill(Record::default());
            self.length = keep;
        }
    }

    /// Returns the length of the common prefix of both logs.
    pub fn matches(&self, other: &Log) -> usize {
        self.records().iter().zip(other.records()).take_while(|(a, b)| a == b).count()
    }
}

/// A set of copies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CopySet(pub u8);

impl CopySet {
    pub const ALL: CopySet = CopySet(0b111);

    pub fn contains(self, copy: usize) -> bool {
        self.0 >> copy & 1 == 1
    }

    pub fn len(self) -> usize {
        self.0.count_ones() as usize
    }

    pub fn insert(&mut self, copy: usize) {
        self.0 |= 1 << copy;
    }

    pub fn remove(&mut self, copy: usize) {
        self.0 &= !(1 << copy);
    }

    pub fn iter(self) -> impl Iterator<Item = usize> {
        (0..COPIES).filter(move |copy| self.contains(*copy))
    }

    /// Returns w(S): the number of copies of the in-sync set S that must have a record before it is
    /// committed.
    pub fn write_quorum(self) -> usize {
        self.len() / 2 + 1
    }

    /// Returns r(S): the number of copies of the in-sync set S needed to intersect every write quorum.
    pub fn seal_quorum(self) -> usize {
        self.len() - self.write_quorum() + 1
    }
}

/// The on-disk state of one copy of the segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Replica {
    pub log: Log,
    /// The LSN up to which the log survives a crash. Only a failed write or a mutated rule leaves a part unflushed.
    pub flushed: usize,
    /// The highest promised epoch. The copy rejects messages from older epochs.
    pub promised: Epoch,
    /// The disk's incarnation: the latest granted epoch when the disk was wiped, or zero. Only later grants
    /// list the current incarnation.
    pub wiped_in: Epoch,
    /// The epoch whose owner holds a read lease from this copy, or zero.
    pub lease: Epoch,
    /// True from an error of the disk until it returns or is emptied. The copy answers nothing meanwhile.
    pub has_failed: bool,
}

/// The life cycle phase of an owner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Phase {
    #[default]
    NotGranted,
    /// The owner seals copies and selects the most up-to-date of their logs.
    Sealing,
    /// The owner replicates the adopted log to the copies of its set.
    Equalising,
    /// The owner serves clients.
    Active,
    /// The owner crashed, or its engine owns the segment in a later epoch. Its messages may still arrive.
    Ended,
}

/// The grant for one epoch and the state of its owner. The model keeps one for every epoch, because a
/// replaced owner may not know that it was replaced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ownership {
    /// The owner's own copy.
    pub owner: usize,
    /// The in-sync set that was granted with the epoch (S' in replication.md).
    pub set: CopySet,
    /// The epoch that was active when this one was granted.
    pub base_epoch: Epoch,
    /// The set of `base_epoch`, which holds the previously committed records.
    pub base_set: CopySet,
    pub phase: Phase,
    /// True once the owner has started sending its log. A sent message may arrive at any time, repeatedly or
    /// never. `log` therefore represents all messages ever sent, and is kept after the owner has ended.
    pub sends: bool,
    /// The sealed copies whose replies the owner has counted.
    pub seals: CopySet,
    pub log: Log,
    /// The LSN up to which the owner considers its log committed.
    pub committed: usize,
    /// The LSN that each copy has acknowledged. A delayed acknowledgement is modelled as a delayed commit
    /// step.
    pub acknowledged: [usize; COPIES],
    /// The copies from which the owner believes it holds a read lease.
    pub leases: CopySet,
    /// The copies that were sent a release, and have granted no later request of this owner.
    pub releases: CopySet,
    /// The previously promised epoch of the copy whose log was adopted. Only
    /// [`super::rules::Mutation::TailByPromise`] uses this field.
    pub tail_promise: Epoch,
}

/// The complete state of the model at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct State {
    pub replicas: [Replica; COPIES],
    /// Ownerships indexed by epoch. Index zero is unused.
    pub ownerships: [Ownership; MAX_EPOCHS as usize + 1],
    /// The latest epoch that the control plane granted.
    pub granted: Epoch,
    /// The latest epoch that the control plane activated.
    pub active: Epoch,
    /// All records that any owner ever committed. The model makes the strictest assumption: each is
    /// immediately acknowledged to its client and read by others.
    pub history: Log,
    /// The highest write ID that any client has sent.
    pub writes: u8,
    pub crashes: u8,
    pub wipes: u8,
    pub errors: u8,
}

impl State {
    /// Creates a new segment: epoch 1 is active with one copy on each host, and the owner has copy 0.
    pub fn new(bounds: &Bounds) -> State {
        let set = if bounds.shared_host { CopySet(0b101) } else { CopySet::ALL };
        let mut state = State {
            replicas: [Replica { promised: 1, ..Replica::default() }; COPIES],
            ownerships: [Ownership::default(); MAX_EPOCHS as usize + 1],
            granted: 1,
            active: 1,
            history: Log::default(),
            writes: 0,
            crashes: 0,
            wipes: 0,
            errors: 0,
        };

        state.ownerships[1] = Ownership {
            set,
            base_epoch: 1,
            base_set: set,
            phase: Phase::Active,
            sends: true,
            seals: set,
            ..Ownership::default()
        };
        state
    }

    pub fn ownership(&self, epoch: Epoch) -> &Ownership {
        &self.ownerships[usize::from(epoch)]
    }

    pub fn ownership_mut(&mut self, epoch: Epoch) -> &mut Ownership {
        &mut self.ownerships[usize::from(epoch)]
    }

    /// Returns the epochs granted so far.
    pub fn epochs(&self) -> impl Iterator<Item = Epoch> + use<> {
        1..=self.granted
    }
}
