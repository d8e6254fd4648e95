//! The reservations of a logical unit: registered keys, the persistent reservation, and the older RESERVE (6).
//!
//! [`Reservations::apply`] changes the state, and [`Reservations::allows`] judges a command. The cluster map stores
//! the state, so it survives a loss of power whatever the initiator's APTPL bit says.
//!
//! All gateways form one target port. An I_T nexus is therefore named by its initiator port alone, as
//! `NAME,i,0xISID`, and keeps its rights on every host. The empty name stands for a client that cannot register.
//!
//! Source: SPC-4 5.13, SPC-2 5.5.

mod apply;
pub(crate) mod commands;
mod conflicts;
mod notices;
pub(crate) mod reports;

use alloc::{collections::BTreeMap, string::String};
pub use apply::Outcome;
pub use conflicts::Access;
use holdfast_types::{ReservationKey, ReservationType};
use notices::Notices;
use serde::{Deserialize, Serialize};

/// Maximum number of registrations of a volume. It is enough for 128 hosts with four paths each.
pub const MAX_REGISTRATIONS: usize = 512;

/// The reservation state of a volume.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reservations {
    generation: u32,
    registrations: BTreeMap<String, Registration>,
    reservation: Option<Reservation>,
    /// The APTPL bit of the last registration. It is reported to initiators, but has no other effect.
    persist: bool,
    notices: Notices,
}

/// The registration of a nexus.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Registration {
    pub key: ReservationKey,
    /// The bit ALL_TG_PT. It is only reported, because there is one target port.
    pub all_ports: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Reservation {
    /// A persistent reservation. Its holder is registered, or `None` if all registrants hold it.
    Persistent { kind: ReservationType, holder: Option<String> },
    /// A reservation by RESERVE (6). It exists only while nobody is registered.
    Reserve6 { holder: String },
}

impl Reservations {
    /// Returns true if the volume has no key and no reservation.
    pub fn is_empty(&self) -> bool {
        self.registrations.is_empty() && self.reservation.is_none()
    }

    /// Returns PRGENERATION, which counts the commands that may have changed the registrations.
    pub fn generation(&self) -> u32 {
        self.generation
    }

    /// Returns the registrations by nexus.
    pub fn registrations(&self) -> &BTreeMap<String, Registration> {
        &self.registrations
    }

    /// Returns the type of the persistent reservation.
    pub fn kind(&self) -> Option<ReservationType> {
        match self.reservation {
            Some(Reservation::Persistent { kind, .. }) => Some(kind),
            _ => None,
        }
    }

    //= SPC-4 5.13.10
    /// Returns true if `nexus` holds the persistent reservation.
    pub fn is_holder(&self, nexus: &str) -> bool {
        match &self.reservation {
            Some(Reservation::Persistent { holder: Some(holder), .. }) => holder == nexus,
            Some(Reservation::Persistent { holder: None, .. }) => self.registrations.contains_key(nexus),
            _ => false,
        }
    }

    /// Returns the nexus that has reserved the volume with RESERVE (6).
    pub fn reserve6_holder(&self) -> Option<&str> {
        match &self.reservation {
            Some(Reservation::Reserve6 { holder }) => Some(holder),
            _ => None,
        }
    }

    fn key_of(&self, nexus: &str) -> ReservationKey {
        self.registrations.get(nexus).map_or(ReservationKey::NONE, |registration| registration.key)
    }

    /// Returns the key of the persistent reservation, which is zero if all registrants hold it.
    fn reservation_key(&self) -> Option<ReservationKey> {
        let Some(Reservation::Persistent { holder, .. }) = &self.reservation else { return None };
        Some(holder.as_ref().map_or(ReservationKey::NONE, |holder| self.key_of(holder)))
    }
}

/// Returns true if a reservation of this type gives every registrant full access.
fn admits_registrants(kind: ReservationType) -> bool {
    !matches!(kind, ReservationType::WriteExclusive | ReservationType::ExclusiveAccess)
}

#[cfg(test)]
mod tests;
