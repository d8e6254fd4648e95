//! Writer generations, which ensure that only the latest process of a VM can use its disks.
//!
//! The control plane allocates a generation whenever the writer may change: when a VM is started, migrated or
//! stopped. Each request carries the generation of its client. A segment serves no generation below the
//! latest that it has seen (docs/replication.md, W1 to W5).

use crate::{GatewayId, HostId, ProcessIncarnation, SnapshotNumber};
use serde::{Deserialize, Serialize};

/// A number that identifies a period in which a volume's writer does not change. The control plane allocates
/// a higher generation whenever the volume's VM is started, migrated or stopped, for each snapshot, and when a
/// reservation takes a right away.
///
/// A generation also names the volume's last snapshot, so that its fence is that snapshot's boundary.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Generation(pub u64);

/// The bit that marks a generation which names a snapshot. Such generations follow all others.
const HAS_SNAPSHOT: u64 = 1 << 63;

impl Generation {
    /// The generation of clients that are not subject to VM fences.
    pub const NONE: Generation = Generation(0);
    /// The generation of reads from a volume that has none yet. It needs no fence, but every fence supersedes it. The
    /// control plane never assigns it, because the first map has no volumes.
    pub const INITIAL: Generation = Generation(1);

    /// Returns the generation that the map version `version` starts, for a volume whose last snapshot is
    /// `snapshot`.
    pub const fn new(version: u64, snapshot: SnapshotNumber) -> Generation {
        match snapshot.0 {
            0 => Generation(version),
            number => Generation(HAS_SNAPSHOT | version << SnapshotNumber::BITS | number as u64),
        }
    }

    /// Returns the map version that started this generation.
    pub const fn version(self) -> u64 {
        if self.0 & HAS_SNAPSHOT == 0 { self.0 } else { (self.0 & !HAS_SNAPSHOT) >> SnapshotNumber::BITS }
    }

    /// Returns the last snapshot that does not contain the writes of this generation.
    pub const fn snapshot(self) -> SnapshotNumber {
        if self.0 & HAS_SNAPSHOT == 0 { SnapshotNumber::NONE } else { SnapshotNumber::unpack(self.0) }
    }

    /// Returns a pseudo gateway ID that encodes this generation. A fence record with this ID fences all lower
    /// generations.
    ///
    /// The encoding lets copies store, send and trim this fence like a gateway's fence. It uses host 0, which
    /// does not exist, so it never collides with a real gateway.
    pub const fn fence(self) -> GatewayId {
        GatewayId { host: HostId(0), incarnation: ProcessIncarnation(self.0) }
    }

    /// Decodes an ID created by [`Self::fence`]. Returns `None` for the ID of a real gateway.
    pub fn from_fence(gateway: GatewayId) -> Option<Generation> {
        (gateway.host == HostId(0)).then_some(Generation(gateway.incarnation.0))
    }
}
