//! The commands for networks.

use crate::apply::Outcome;
use crate::format::{Format, Handling};
use crate::{ClusterMap, Network, NetworkChange, networks};
use alloc::string::String;
use holdfast_types::Growing;
use serde::{Deserialize, Serialize};

/// A change to networks. The order of variants is part of the log format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NetworkCommand {
    /// Creates a VM network. If the network has an uplink, the control plane chooses the bridge name.
    Create(Growing<Network>),
    /// Deletes a network that no VM uses.
    Delete { name: String },
    /// Changes a network's device or VLANs (docs/design/vms.md#networks).
    Change { name: String, change: Growing<NetworkChange> },
    /// Changes what guests reach from the built-in network. Since format 56.
    ChangeUser(Growing<crate::UserNetworkChange>),
}

impl NetworkCommand {
    pub(crate) fn handling(&self) -> Handling {
        match self {
            Self::Create(new) if new.last_change != 0 => Handling::once(Format::V0_2),
            Self::Create(..) | Self::Delete { .. } => Handling::once(Format::FIRST),
            Self::Change { .. } => Handling::idempotent(Format::V0_2),
            Self::ChangeUser(..) => Handling::idempotent(Format::V0_3),
        }
    }

    pub(crate) fn apply(self, map: &mut ClusterMap) -> Outcome {
        match self {
            Self::Create(new) => networks::create(map, new),
            Self::Change { name, change } => networks::change(map, name, &change),
            Self::ChangeUser(change) => networks::user::change(map, &change),
            Self::Delete { name } => networks::delete(map, &name),
        }
    }
}
