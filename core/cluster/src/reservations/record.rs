//! The record of a volume's reservations.

use crate::ClusterMap;
use crate::sessions::record::initiator_of;
use alloc::{collections::BTreeSet, string::String, sync::Arc};
use holdfast_scsi::Reservations;
use holdfast_types::{Generation, VolumeId};
use serde::{Deserialize, Serialize};

/// The reservations of a volume. The record outlives its last key, because gateways may not have seen its aborts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeReservations {
    /// The state by which gateways judge reads and writes.
    pub state: Arc<Reservations>,
    pub(crate) pending: Option<PendingChange>,
    /// The version of the last change that did more than add a key. Earlier proposals are void (replication.md P6).
    pub(crate) barrier: u64,
}

/// A change whose fence some segments may still lack (replication.md P2).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PendingChange {
    pub(crate) fence: Generation,
    /// The state that initiators see until the fence is complete.
    pub(crate) shown: Arc<Reservations>,
    /// The names of the initiators that have lost a key, except for the sender.
    pub(crate) victims: BTreeSet<String>,
}

impl VolumeReservations {
    /// Returns the state that the session of `nexus` may see. A pending change is visible only to that change's victims
    /// (replication.md P4, P5).
    pub fn shown_to(&self, nexus: &str) -> &Arc<Reservations> {
        let Some(PendingChange { shown, victims, .. }) = &self.pending else { return &self.state };
        let is_victim =
            victims.contains(initiator_of(nexus)) || self.state.aborted_since(nexus, shown.version());
        if is_victim { &self.state } else { shown }
    }
}

impl ClusterMap {
    /// Returns the volume's reservations, or `None` if it never had a key or a reservation.
    pub fn reservations_of(&self, volume: VolumeId) -> Option<&Reservations> {
        self.reservations.get(&volume).map(|record| &*record.state)
    }

    /// Returns the keys and the reservation that operators see, if there are any. A victim's key stays among them until
    /// its fence is complete (replication.md P5).
    pub fn shown_reservations(&self, volume: VolumeId) -> Option<&Reservations> {
        let record = self.reservations.get(&volume)?;
        let state = record.pending.as_ref().map_or(&*record.state, |pending| &*pending.shown);
        (!state.is_empty()).then_some(state)
    }

    /// Returns true if the volume has a key or a reservation.
    pub fn is_reserved(&self, volume: VolumeId) -> bool {
        self.reservations_of(volume).is_some_and(|state| !state.is_empty())
    }

    /// Returns the map version of the last change to the volume's reservations, or zero.
    pub fn reservations_version(&self, volume: VolumeId) -> u64 {
        self.reservations_of(volume).map_or(0, Reservations::version)
    }

    /// Returns the generation that all segments must fence to settle the volume's pending change.
    pub fn pending_reservation_fence(&self, volume: VolumeId) -> Option<Generation> {
        Some(self.reservations.get(&volume)?.pending.as_ref()?.fence)
    }
}
