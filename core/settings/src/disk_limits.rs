//! The limits on the requests of a VM's disk. QEMU enforces them (docs/design/vms.md#disk-limits).

use core::ops::RangeInclusive;
use serde::{Deserialize, Serialize};

/// The valid limits on requests per second. Below them, a full queue outlasts the 30 seconds that guests wait for a disk.
pub const IOPS_LIMITS: RangeInclusive<u64> = 10..=10_000_000;
/// The valid limits on bytes per second.
pub const BANDWIDTH_LIMITS: RangeInclusive<u64> = 1 << 20..=100 << 30;

/// The limits of a disk, for reads and writes together. Zero sets no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskLimits {
    /// Requests per second.
    pub iops: u64,
    /// Bytes per second.
    pub bandwidth: u64,
}

impl crate::DiskBus {
    /// Returns true if a disk on this bus can have limits. On the others, QEMU freezes the whole guest if it aborts a request
    /// that waits for a limit.
    pub fn takes_limits(self) -> bool {
        matches!(self, Self::Virtio | Self::VirtioScsi)
    }
}

impl DiskLimits {
    pub fn is_unlimited(&self) -> bool {
        *self == Self::default()
    }

    /// Returns true if a disk with this load is held back by a limit. A mean of a few seconds stays a little below it.
    pub fn are_reached_by(self, iops: u64, bandwidth: u64) -> bool {
        let is_reached = |limit: u64, load: u64| limit > 0 && load >= limit - limit / 10;
        is_reached(self.iops, iops) || is_reached(self.bandwidth, bandwidth)
    }
}
