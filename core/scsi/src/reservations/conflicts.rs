//! The table of the commands that are allowed while another nexus holds a reservation. Commands with equal rows in the
//! standards share an [`Access`], and `opcodes.rs` assigns one to each command.
//!
//! Source: SPC-4 5.13.1, SBC-3 4.17, SPC-2 5.5.1.

use super::{Reservation, Reservations, admits_registrants};
use holdfast_types::{BlockRequest, ReservationType};

/// The right that a command needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// No right, as for INQUIRY. The reservation commands have rules of their own.
    Free,
    /// The right to ask whether the unit is ready.
    Probe,
    Read,
    Write,
}

impl Access {
    /// Returns the right that a request needs. A flush needs none, because it only waits.
    pub fn of_request(request: &BlockRequest) -> Access {
        match request {
            BlockRequest::Flush => Access::Free,
            BlockRequest::Read { .. } | BlockRequest::Status { .. } => Access::Read,
            BlockRequest::Write { .. } | BlockRequest::Zero { .. } | BlockRequest::CompareAndWrite { .. } => {
                Access::Write
            }
        }
    }
}

/// A column of the table of conflicts: the kind of reservation that restricts a nexus.
enum Column {
    /// No reservation, or one that the nexus holds or shares as a registrant.
    Admitted,
    WriteExclusive,
    ExclusiveAccess,
    Reserve6,
}

const ALLOWED: bool = true;
const CONFLICT: bool = false;

#[rustfmt::skip]
const TABLE: [[bool; 4]; 4] = [
    // Admitted  WriteExclusive  ExclusiveAccess  Reserve6
    [  ALLOWED,  ALLOWED,        ALLOWED,         ALLOWED  ], // Free
    [  ALLOWED,  ALLOWED,        ALLOWED,         CONFLICT ], // Probe
    [  ALLOWED,  ALLOWED,        CONFLICT,        CONFLICT ], // Read
    [  ALLOWED,  CONFLICT,       CONFLICT,        CONFLICT ], // Write
];

impl Reservations {
    /// Returns true if `nexus` has the right `access`.
    pub fn allows(&self, nexus: &str, access: Access) -> bool {
        TABLE[access as usize][self.column(nexus) as usize]
    }

    fn column(&self, nexus: &str) -> Column {
        use ReservationType::*;
        match &self.reservation {
            Some(Reservation::Reserve6 { holder }) if holder != nexus => Column::Reserve6,
            Some(Reservation::Persistent { kind, .. }) if !self.shares_reservation(nexus) => match kind {
                WriteExclusive | WriteExclusiveRegistrantsOnly | WriteExclusiveAllRegistrants => {
                    Column::WriteExclusive
                }
                ExclusiveAccess | ExclusiveAccessRegistrantsOnly | ExclusiveAccessAllRegistrants => {
                    Column::ExclusiveAccess
                }
            },
            _ => Column::Admitted,
        }
    }

    /// Returns true if a persistent reservation exists and gives `nexus` full access.
    pub(super) fn shares_reservation(&self, nexus: &str) -> bool {
        self.is_holder(nexus)
            || (self.kind().is_some_and(admits_registrants) && self.registrations.contains_key(nexus))
    }
}
