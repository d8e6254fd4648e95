//! Network paths between hosts.

use serde::{Deserialize, Serialize};

/// The route that traffic to a host takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum PeerPath {
    Direct,
    /// Traffic goes through a third host because the direct path is broken.
    Relayed,
}

/// Counters of the packets sent to a host.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Packets {
    /// Number of packets sent, including retransmissions.
    pub sent: u32,
    /// Number of sent packets that did not arrive.
    pub lost: u32,
}

impl Packets {
    /// Returns the sum of both sets of counters.
    pub fn plus(self, other: Packets) -> Packets {
        Packets { sent: self.sent.saturating_add(other.sent), lost: self.lost.saturating_add(other.lost) }
    }

    /// Returns the increase since the snapshot `before`.
    pub fn since(self, before: Packets) -> Packets {
        Packets { sent: self.sent.saturating_sub(before.sent), lost: self.lost.saturating_sub(before.lost) }
    }
}
