//! The rules by which reservations change. A refused change leaves the state as it was.
//!
//! Source: SPC-4 5.13.3, 5.13.7, 5.13.9, 5.13.11; SPC-2 5.5.1.

use super::{
    Access, MAX_REGISTRATIONS, Registration, Reservation, Reservations, admits_registrants, notices::Notice,
};
use alloc::{string::String, vec::Vec};
use holdfast_types::{
    ReservationChange as Change, ReservationError as Error, ReservationKey, ReservationType,
};
use serde::{Deserialize, Serialize};

/// The consequences of a change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outcome {
    /// True if a client has lost a right, or its commands were aborted. Requests in flight must then be fenced.
    pub needs_fence: bool,
    /// The registrations that the change has removed, by nexus.
    pub removed: Vec<(String, ReservationKey)>,
}

impl Reservations {
    /// Applies a change that `nexus` has sent. `version` must be higher than that of every earlier change.
    pub fn apply(&mut self, version: u64, nexus: &str, change: Change) -> Result<Outcome, Error> {
        let mut next = self.clone();
        next.notices.version = version;
        next.change(nexus, change)?;
        let loses = |client: &str| {
            [Access::Read, Access::Write]
                .iter()
                .any(|&access| self.allows(client, access) && !next.allows(client, access))
        };
        let needs_fence = matches!(change, Change::Preempt { abort: true, .. })
            || loses("")
            || self.registrations.keys().any(|client| loses(client));
        let removed =
            self.registrations.iter().filter(|(client, _)| !next.registrations.contains_key(*client));
        let removed = removed.map(|(client, registration)| (client.clone(), registration.key)).collect();
        *self = next;
        Ok(Outcome { needs_fence, removed })
    }

    /// Applies a change that `nexus` has sent to the registrations and the reservation. A release by a registrant that
    /// holds nothing succeeds without effect. The variants ending in 6 are the older RESERVE (6) and RELEASE (6).
    fn change(&mut self, nexus: &str, change: Change) -> Result<(), Error> {
        self.check_sender(nexus, change)?;

        match change {
            Change::Register { new_key, all_ports, persist, .. } => {
                self.register(nexus, Registration { key: new_key, all_ports }, persist)?;
            }
            Change::Reserve { kind, .. } => match self.kind() {
                None => self.reserve(nexus, kind),
                Some(held) if held == kind && self.is_holder(nexus) => {}
                Some(_) => return Err(Error::Conflict),
            },
            Change::Release { .. } if !self.is_holder(nexus) => {}
            Change::Release { kind, .. } if kind != self.kind() => return Err(Error::InvalidRelease),
            Change::Release { .. } => self.release(nexus),
            Change::Clear { .. } | Change::ForceClear => {
                self.notify_others(nexus, Notice::Cleared);
                self.registrations.clear();
                self.reservation = None;
            }
            Change::Preempt { victim, kind, abort, .. } => self.preempt(nexus, victim, kind, abort)?,
            Change::Reserve6 => {
                self.reservation.get_or_insert_with(|| Reservation::Reserve6 { holder: nexus.into() });
            }
            Change::Release6 | Change::NexusLoss if self.reserve6_holder() == Some(nexus) => {
                self.reservation = None
            }
            Change::Reset { .. } if self.reserve6_holder().is_some() => self.reservation = None,
            Change::Release6 | Change::NexusLoss | Change::Reset { .. } => {}
        }

        //= SPC-4 6.15.2
        if matches!(
            change,
            Change::Register { .. } | Change::Clear { .. } | Change::ForceClear | Change::Preempt { .. }
        ) {
            self.generation = self.generation.wrapping_add(1);
        }
        Ok(())
    }

    /// Checks the sender's key, and keeps the two kinds of reservation apart.
    fn check_sender(&self, nexus: &str, change: Change) -> Result<(), Error> {
        let own = self.key_of(nexus);
        let allowed = match change {
            Change::Register { key, .. } => {
                self.reserve6_holder().is_none() && key.is_none_or(|key| key == own)
            }
            Change::Reserve { key, .. }
            | Change::Release { key, .. }
            | Change::Clear { key }
            | Change::Preempt { key, .. } => key == own && own != ReservationKey::NONE,
            //= SPC-4 5.13.3
            Change::Reserve6 | Change::Release6 if !self.registrations.is_empty() => {
                self.shares_reservation(nexus)
            }
            Change::Reserve6 => self.reserve6_holder().is_none_or(|holder| holder == nexus),
            Change::Release6 | Change::Reset { .. } | Change::NexusLoss | Change::ForceClear => true,
        };
        if allowed { Ok(()) } else { Err(Error::Conflict) }
    }

    //= SPC-4 5.13.7, 5.13.11.3
    fn register(&mut self, nexus: &str, new: Registration, persist: bool) -> Result<(), Error> {
        if new.key != ReservationKey::NONE {
            self.registrations.entry(nexus.into()).or_insert(new).key = new.key;
        } else if self.registrations.remove(nexus).is_none() {
            return Ok(());
        }
        if self.registrations.len() > MAX_REGISTRATIONS {
            return Err(Error::TooManyKeys);
        }
        self.persist = persist;
        self.release_without_holder(nexus);
        Ok(())
    }

    fn reserve(&mut self, nexus: &str, kind: ReservationType) {
        use ReservationType::{ExclusiveAccessAllRegistrants, WriteExclusiveAllRegistrants};
        let all_hold = matches!(kind, WriteExclusiveAllRegistrants | ExclusiveAccessAllRegistrants);
        self.reservation = Some(Reservation::Persistent { kind, holder: (!all_hold).then(|| nexus.into()) });
    }

    //= SPC-4 5.13.11.2
    fn release(&mut self, sender: &str) {
        if self.kind().is_some_and(admits_registrants) {
            self.notify_others(sender, Notice::Released);
        }
        self.reservation = None;
    }

    /// Releases the reservation if its last holder is no longer registered.
    fn release_without_holder(&mut self, sender: &str) {
        if !self.registrations.keys().any(|nexus| self.is_holder(nexus)) {
            self.release(sender);
        }
    }

    //= SPC-4 5.13.11.4, 5.13.11.5
    /// Removes the registrations with the key `victim`. If that is the reservation's key, the sender stays
    /// registered and takes the reservation over.
    ///
    /// The key zero names all other registrants, and is valid only if it is the reservation's key. With `abort`, the
    /// victims' commands are aborted too.
    fn preempt(
        &mut self,
        sender: &str,
        victim: ReservationKey,
        kind: Option<ReservationType>,
        abort: bool,
    ) -> Result<(), Error> {
        let takes_over = self.reservation_key() == Some(victim);
        let everybody_else = victim == ReservationKey::NONE;
        let is_victim =
            |nexus: &&String| if everybody_else { *nexus != sender } else { self.key_of(nexus) == victim };
        let victims: Vec<String> = self.registrations.keys().filter(is_victim).cloned().collect();

        if !takes_over && everybody_else {
            return Err(Error::NoVictim);
        }
        if !takes_over && victims.is_empty() {
            return Err(Error::Conflict);
        }

        for nexus in &victims {
            if abort {
                self.notices.post(nexus, Notice::Aborted);
            }
            if nexus != sender {
                self.notices.post(nexus, Notice::Preempted);
            }
            let stays_registered = takes_over && nexus == sender;
            if !stays_registered {
                self.registrations.remove(nexus);
            }
        }

        if takes_over {
            // To the other registrants, a change of the type is a release of the old reservation.
            if kind != self.kind() {
                self.notify_others(sender, Notice::Released);
            }
            self.reserve(sender, kind.ok_or(Error::InvalidType)?);
        }

        self.release_without_holder(sender);
        Ok(())
    }

    fn notify_others(&mut self, sender: &str, notice: Notice) {
        for nexus in self.registrations.keys().filter(|nexus| *nexus != sender) {
            self.notices.post(nexus, notice);
        }
    }
}
