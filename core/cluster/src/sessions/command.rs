//! The commands for initiator sessions.

use crate::apply::Outcome;
use crate::format::{Format, Handling};
use crate::{Chap, ClusterMap, SessionKey, sessions};
use alloc::string::String;
use holdfast_types::{GatewayId, Generation, SessionId, VolumeId};
use serde::{Deserialize, Serialize};

/// A session whose requests must be fenced.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FenceTarget {
    pub gateway: GatewayId,
    pub session: SessionId,
}

impl FenceTarget {
    /// Returns the target that stands for all writers of lower generations.
    pub fn below(generation: Generation) -> Self {
        Self { gateway: generation.fence(), session: SessionId(0) }
    }
}

/// A change to initiator sessions. The order of variants is part of the log format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SessionCommand {
    /// Records that an initiator's nexus writes to a volume through `gateway`. `seen` is the map version that
    /// the gateway knew at login. Returns `Fence` with the earlier sessions to fence.
    Register { nexus: String, gateway: GatewayId, session: SessionId, volume: VolumeId, seen: u64 },
    /// Reports that the earlier sessions returned by `Register` are fenced in the segment logs.
    Fenced { nexus: String, gateway: GatewayId, session: SessionId, volume: VolumeId },
    /// Moves a session from the gateway incarnation `was` to a later one. Used when a host was declared dead
    /// but the initiator stayed connected. Returns `Fence`.
    Renew { nexus: String, gateway: GatewayId, session: SessionId, volume: VolumeId, was: GatewayId },
    /// Reports that an initiator's session has ended and has no requests in flight.
    End { nexus: String, gateway: GatewayId, session: SessionId, volume: VolumeId },
    /// Sets a CHAP account, or removes all of them. `disconnect` also ends all iSCSI sessions.
    SetChap { chap: Option<Chap>, disconnect: bool },
    /// Removes a CHAP account, and its access to all volumes.
    RemoveChap { user: String },
}

impl SessionCommand {
    pub(crate) fn handling(&self) -> Handling {
        match self {
            Self::Register { .. }
            | Self::Fenced { .. }
            | Self::Renew { .. }
            | Self::End { .. }
            | Self::SetChap { .. } => Handling::idempotent(Format::FIRST),
            Self::RemoveChap { .. } => Handling::idempotent(Format::V0_3),
        }
    }

    pub(crate) fn apply(self, map: &mut ClusterMap) -> Outcome {
        match self {
            Self::Register { nexus, gateway, session, volume, seen } => {
                sessions::register(map, SessionKey { nexus, volume }, FenceTarget { gateway, session }, seen)
            }
            Self::Fenced { nexus, gateway, session, volume } => {
                sessions::fenced(map, nexus, gateway, session, volume)
            }
            Self::Renew { nexus, gateway, session, volume, was } => {
                sessions::renew(map, SessionKey { nexus, volume }, FenceTarget { gateway, session }, was)
            }
            Self::End { nexus, gateway, session, volume } => {
                sessions::end(map, nexus, gateway, session, volume)
            }
            Self::SetChap { chap, disconnect } => sessions::chap::set(map, chap, disconnect),
            Self::RemoveChap { user } => sessions::chap::remove(map, &user),
        }
    }
}
