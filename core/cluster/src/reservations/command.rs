//! The commands for reservations.

use super::apply;
use crate::apply::Outcome;
use crate::format::{Format, Handling};
use crate::{ClusterMap, SessionKey};
use holdfast_types::{GatewayId, Generation, ReservationChange, SessionId, VolumeId};
use serde::{Deserialize, Serialize};

/// The origin of a request about reservations.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Requester {
    pub key: SessionKey,
    /// The session's gateway. The session may since have moved to a later incarnation.
    pub gateway: GatewayId,
    pub session: SessionId,
    /// The session's ID for the request.
    pub tag: u64,
    /// The version of the reservations that the gateway knew when the request arrived.
    pub seen: u64,
}

/// A change to reservations. The order of variants is part of the log format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReservationCommand {
    /// Applies an initiator's change if the reservations have only gained keys since `version`, and
    /// [`ClusterMap::judge_change`] accepts it. That function also tells afterwards whether it was applied.
    Change { from: Requester, change: ReservationChange, version: u64 },
    /// Reports that every segment of the volume has committed `fence`.
    Settle { volume: VolumeId, fence: Generation },
    /// Removes all keys and reservations for an administrator.
    Clear { volume: VolumeId },
}

impl ReservationCommand {
    pub(crate) fn handling(&self) -> Handling {
        match self {
            Self::Change { .. } | Self::Settle { .. } => Handling::idempotent(Format::FIRST),
            Self::Clear { .. } => Handling::once(Format::FIRST),
        }
    }

    pub(crate) fn apply(self, map: &mut ClusterMap) -> Outcome {
        match self {
            Self::Change { from, change, version } => apply::change(map, &from, change, version),
            Self::Settle { volume, fence } => apply::settle(map, volume, fence),
            Self::Clear { volume } => apply::clear(map, volume),
        }
    }
}
