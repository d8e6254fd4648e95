//! The requests with which a session reads or changes the SCSI reservations of its volume, and their errors.
//! The rules are in `core/scsi`.
//!
//! Source: SPC-4 6.16, SPC-2 5.5.

use core::fmt;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The number under which an initiator registers. It is no secret, and several initiator ports may share it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ReservationKey(pub u64);

impl ReservationKey {
    /// The key of an initiator port that is not registered.
    pub const NONE: ReservationKey = ReservationKey(0);
}

impl fmt::Display for ReservationKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:#x}", self.0)
    }
}

/// The type of a persistent reservation, with its code in a CDB.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReservationType {
    WriteExclusive = 1,
    ExclusiveAccess = 3,
    WriteExclusiveRegistrantsOnly = 5,
    ExclusiveAccessRegistrantsOnly = 6,
    WriteExclusiveAllRegistrants = 7,
    ExclusiveAccessAllRegistrants = 8,
}

impl ReservationType {
    pub const ALL: [ReservationType; 6] = [
        Self::WriteExclusive,
        Self::ExclusiveAccess,
        Self::WriteExclusiveRegistrantsOnly,
        Self::ExclusiveAccessRegistrantsOnly,
        Self::WriteExclusiveAllRegistrants,
        Self::ExclusiveAccessAllRegistrants,
    ];
}

/// A change of a volume's reservations. In each variant, `key` must be the sender's registered key.
///
/// An optional `kind` is `None` if the CDB has an invalid type or scope. That is an error only in some states.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReservationChange {
    Register {
        /// The current key, or `None` for REGISTER AND IGNORE EXISTING KEY.
        key: Option<ReservationKey>,
        /// The new key. [`ReservationKey::NONE`] removes the registration.
        new_key: ReservationKey,
        /// The bit ALL_TG_PT.
        all_ports: bool,
        /// The bit APTPL.
        persist: bool,
    },
    Reserve {
        key: ReservationKey,
        kind: ReservationType,
    },
    Release {
        key: ReservationKey,
        kind: Option<ReservationType>,
    },
    Clear {
        key: ReservationKey,
    },
    Preempt {
        key: ReservationKey,
        victim: ReservationKey,
        kind: Option<ReservationType>,
        abort: bool,
    },
    Reserve6,
    Release6,
    /// A reset of the logical unit or the target, which ends any RESERVE (6). A cold reset also ends all sessions.
    Reset {
        cold: bool,
    },
    /// The end of the sender's session, which ends its own RESERVE (6).
    NexusLoss,
    /// An administrator's removal of all keys and reservations.
    ForceClear,
}

/// A session's request about the reservations of its volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReservationRequest {
    /// Brings the session's copy of the reservations up to date, because the initiator wants to read them.
    Refresh,
    Change(ReservationChange),
}

/// The reason why the reservations of a volume refuse a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error, Serialize, Deserialize)]
pub enum ReservationError {
    #[error("the request conflicts with a SCSI reservation of the volume")]
    Conflict,
    #[error("the initiator released a reservation of another type than it holds")]
    InvalidRelease,
    #[error("the initiator named an invalid type or scope of reservation")]
    InvalidType,
    #[error("the initiator named no key to preempt")]
    NoVictim,
    #[error("the volume has no room for another key; remove the keys that are no longer used")]
    TooManyKeys,
    #[error("snapshots, images and the disks of VMs take no reservations")]
    Unsupported,
}
