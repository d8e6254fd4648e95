//! Everything that can differ between two moments in the life of one segment: what its three copies keep, what each owner
//! that was ever granted knows, and what control recorded.
//!
//! Nothing here decides anything; [`super::steps`] does.

/// Copies, each on a node of its own. A node has the number of its copy.
pub const COPIES: usize = 3;
/// The highest epoch that a state has room for.
pub const MAX_EPOCHS: Epoch = 7;
/// Different writes of clients. A log has room for them and for a START record of each epoch after the first.
pub const MAX_WRITES: u8 = 6;
/// Records in a log.
pub const MAX_LOG_LEN: usize = MAX_WRITES as usize + MAX_EPOCHS as usize - 1;

/// A generation of ownership. The first one that is granted is 1; zero is "none".
pub type Epoch = u8;

/// An entry of a log. Its LSN is its place there, from 1 on.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// The epoch in which an owner ordered it.
    pub epoch: Epoch,
    /// Which of the clients' writes, from 1 on; zero is a START record.
    pub write: u8,
}

impl Record {
    /// What a log has where a record was left out. Only a changed rule makes holes.
    pub const HOLE: Record = Record { epoch: 15, write: 15 };
}

/// A log, or a part of one from its beginning.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Log {
    /// Empty beyond `length`.
    records: [Record; MAX_LOG_LEN],
    length: usize,
}

impl Log {
    /// How many records it has, which is the LSN of the last one.
    pub fn len(&self) -> usize {
        self.length
    }

    pub fn records(&self) -> &[Record] {
        &self.records[..self.length]
    }

    pub fn is_full(&self) -> bool {
        self.length == MAX_LOG_LEN
    }

    /// The epoch of the last record; zero when there is none.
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

    /// Up to which LSN both logs have the same records.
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

    /// w(S): so many copies of S must have a record before it is committed.
    pub fn write_quorum(self) -> usize {
        self.len() / 2 + 1
    }

    /// r(S): so many copies of S meet every write quorum of S.
    pub fn seal_quorum(self) -> usize {
        self.len() - self.write_quorum() + 1
    }
}

/// One copy of the segment, on its disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Replica {
    pub log: Log,
    /// Up to which LSN the log survives a crash. Only a changed rule lets it be less than the whole log.
    pub flushed: usize,
    /// The highest epoch that it promised: it takes nothing of older ones.
    pub promised: Epoch,
    /// The disk's incarnation: the epoch that was granted last when the disk was wiped, or zero. Only grants after that one
    /// list the copy as it is now.
    pub wiped_in: Epoch,
    /// The epoch whose owner has a read lease of this copy, or zero.
    pub lease: Epoch,
}

/// How far an owner is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Phase {
    #[default]
    NotGranted,
    /// It collects promises and looks for the best log.
    Sealing,
    /// It sends that log to the copies of its set.
    Equalising,
    /// It serves clients.
    Active,
    /// It crashed, or its node owns the segment in a later epoch. What it sent may still arrive.
    Ended,
}

/// What was granted for one epoch, and what its owner knows. There is one for each epoch, as an owner that was replaced may
/// not have heard of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ownership {
    /// The owner's node.
    pub owner: usize,
    /// The set S' that was granted with the epoch.
    pub set: CopySet,
    /// The epoch that was active when this one was granted.
    pub base_epoch: Epoch,
    /// The set of that epoch: who has what was committed before.
    pub base_set: CopySet,
    pub phase: Phase,
    /// It has begun to send its log. A message once sent can arrive at any time, any number of times or never, so "all
    /// messages ever sent" is simply `log`, kept after the owner has ended.
    pub sends: bool,
    /// Whose promises it counted.
    pub seals: CopySet,
    pub log: Log,
    /// Up to which LSN it considers its log committed.
    pub committed: usize,
    /// Up to which LSN each copy acknowledged the log. That the owner has not received an acknowledgement yet is the same as
    /// that it has not committed yet.
    pub acknowledged: [usize; COPIES],
    /// Which copies' read leases it believes to have.
    pub leases: CopySet,
    /// What the copy whose log was adopted had promised before. Only [`super::rules::Change::TailByPromise`] looks at it.
    pub tail_promise: Epoch,
}

/// One moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct State {
    pub replicas: [Replica; COPIES],
    /// By epoch; the one of epoch zero is not used.
    pub ownerships: [Ownership; MAX_EPOCHS as usize + 1],
    /// Control: the epoch that was granted last.
    pub granted: Epoch,
    /// Control: the epoch that was activated last.
    pub active: Epoch,
    /// What any owner ever committed. It is taken for acknowledged to its client and read by others at once, which is the
    /// strictest view.
    pub history: Log,
    /// The highest number of a write that any client has sent.
    pub writes: u8,
    pub crashes: u8,
    pub wipes: u8,
}

impl State {
    /// A new segment: epoch 1 is active with all three copies, and node 0 owns it.
    pub fn new() -> State {
        let mut state = State {
            replicas: [Replica { promised: 1, ..Replica::default() }; COPIES],
            ownerships: [Ownership::default(); MAX_EPOCHS as usize + 1],
            granted: 1,
            active: 1,
            history: Log::default(),
            writes: 0,
            crashes: 0,
            wipes: 0,
        };
        state.ownerships[1] = Ownership {
            set: CopySet::ALL,
            base_epoch: 1,
            base_set: CopySet::ALL,
            phase: Phase::Active,
            sends: true,
            seals: CopySet::ALL,
            ..Ownership::default()
        };
        state
    }

    /// What was granted for an epoch.
    pub fn ownership(&self, epoch: Epoch) -> &Ownership {
        &self.ownerships[usize::from(epoch)]
    }

    pub fn ownership_mut(&mut self, epoch: Epoch) -> &mut Ownership {
        &mut self.ownerships[usize::from(epoch)]
    }

    /// The epochs that were granted so far.
    pub fn epochs(&self) -> impl Iterator<Item = Epoch> + use<> {
        1..=self.granted
    }
}
