//! Positions in a segment's log. An LSN identifies a record. Two logs are equal up to a record if that record
//! has the same (epoch, LSN) pair in both (replication.md I4).

use core::fmt;
use serde::{Deserialize, Serialize};

/// A generation of a segment's ownership and membership. The control plane grants epochs in strictly
/// increasing order. Zero means "before the first grant".
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Epoch(pub u64);

/// Log sequence number: a record's position in its segment's write order. The first record has LSN 1, and
/// zero means "no record".
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Lsn(pub u64);

impl Lsn {
    pub const fn next(self) -> Lsn {
        Lsn(self.0 + 1)
    }
}

/// A record's epoch and LSN. Positions compare by epoch first and then by LSN. A new owner adopts the log
/// whose last record has the highest position (replication.md §1, activation step 3).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LogPosition {
    /// The epoch in which the record was created.
    pub epoch: Epoch,
    pub lsn: Lsn,
}

impl LogPosition {
    /// The position before every record.
    pub const ZERO: LogPosition = LogPosition { epoch: Epoch(0), lsn: Lsn(0) };
    pub const fn new(epoch: Epoch, lsn: Lsn) -> Self {
        Self { epoch, lsn }
    }
}

impl fmt::Display for Epoch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}
impl fmt::Display for Lsn {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}
impl fmt::Display for LogPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.epoch, self.lsn)
    }
}
