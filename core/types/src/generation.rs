//! Generations of a volume's writers: of the processes that a virtual machine had, only the latest may use its disks.
//!
//! Control draws one whenever somebody else may write: a machine is started, moved or stopped. Each request says the generation that its
//! client has, and a segment serves none below the latest that it has seen (docs/replication.md, W1 to W5).

use crate::{GatewayId, NodeId, ProcessIncarnation};
use serde::{Deserialize, Serialize};

/// A generation of a volume's writers. Control never draws one twice, and later ones are higher.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Generation(pub u64);

impl Generation {
    /// Of a client that no virtual machine's fence concerns.
    pub const NONE: Generation = Generation(0);

    /// How a log names the fence against everything below this generation: as one of a gateway, on the node 0, which there is
    /// not. So copies keep, send and trim it like any other fence.
    pub const fn fence(self) -> GatewayId {
        GatewayId { node: NodeId(0), incarnation: ProcessIncarnation(self.0) }
    }

    /// The generation of such a fence; None: it is a gateway's.
    pub fn from_fence(gateway: GatewayId) -> Option<Generation> {
        (gateway.node == NodeId(0)).then_some(Generation(gateway.incarnation.0))
    }
}
