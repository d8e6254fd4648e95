//! API types and endpoints for the SCSI reservations of a volume. Only iSCSI initiators create them.

use crate::danger::Danger;
use crate::endpoint::{Empty, Endpoint, Role};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The SCSI reservation of a volume, and its registered keys.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Reservations {
    /// The type of the reservation. Null if keys are only registered, which keeps no client out.
    pub kind: Option<ReservationKind>,
    /// The initiator ports that have a key or hold the reservation, sorted by name.
    pub initiators: Vec<ReservingInitiator>,
}

/// The type of a reservation: one of the six persistent types of SPC-4, or `legacy` for RESERVE (6).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum ReservationKind {
    WriteExclusive,
    ExclusiveAccess,
    WriteExclusiveRegistrantsOnly,
    ExclusiveAccessRegistrantsOnly,
    WriteExclusiveAllRegistrants,
    ExclusiveAccessAllRegistrants,
    Legacy,
}

/// An initiator port that has a key or holds the reservation. A client with multipath has one for each path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReservingInitiator {
    /// The initiator's name and session identifier, as `NAME,i,0xISID`.
    pub port: String,
    /// The registered key in hexadecimal, such as `0x1a2b0001`. Null for the holder of a legacy reservation.
    pub key: Option<String>,
    /// True if this port holds the reservation.
    pub is_holder: bool,
}

pub const UNRESERVE_VOLUME: Endpoint<String, Empty, Empty, Empty> = Endpoint::delete(
    "/v1/volumes/{volume}/reservations",
    Role::Admin,
    "Remove a volume's SCSI reservation and all its keys",
)
.dangerous(&[Danger::irreversible(
    "Volume {volume} loses its reservation and all keys. Clients that were fenced can write again, and clients \
     that watch their key may reboot.",
)]);
