//! The part of a disk's journal that its copies and their snapshots take, even while they hold no data. A store
//! measures it, and the control plane refuses what would not fit (docs/design/store.md#headroom).

use serde::{Deserialize, Serialize};

/// The figures that determine how full a journal is for a given number of copies. All are in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JournalFill {
    /// The size of the journal.
    pub size: u64,
    /// The part of the journal that copies may take. It counts as 100 %.
    pub limit: u64,
    /// The charge for a new copy.
    pub per_copy: u64,
    /// The charge for one snapshot in one copy.
    pub per_snapshot: u64,
    /// The sum of all charges beyond `per_copy`: those for snapshots, and for what the copies remember about clients.
    pub extra: u64,
}

impl JournalFill {
    /// The fill from which an alarm is raised.
    pub const WARNING_PERCENT: u64 = 70;

    /// Returns the bytes that this many copies take.
    pub fn used(&self, copies: u64) -> u64 {
        copies.saturating_mul(self.per_copy).saturating_add(self.extra)
    }

    /// Returns [`Self::used`] as a share of the limit. It can exceed 100.
    pub fn percent(&self, copies: u64) -> u64 {
        self.used(copies).saturating_mul(100) / self.limit.max(1)
    }
}
