//! Decides whether a change of reservations may happen now, and applies it.

use super::record::{PendingChange, VolumeReservations};
use crate::apply::{Changed, Outcome, set};
use crate::sessions::record::initiator_of;
use crate::{ClusterMap, CommandError, Requester, Session, SessionKey, SingleResult};
use alloc::{string::String, sync::Arc};
use holdfast_scsi::Reservations;
use holdfast_types::{Generation, ReservationChange, ReservationError, ReservationKey, VolumeId};

/// The map's decision about an initiator's change.
#[derive(Debug, PartialEq, Eq)]
pub enum ChangeVerdict {
    /// The change is possible, and would lead to this state.
    Accepted(Reservations, holdfast_scsi::Outcome),
    Refused(ReservationError),
    AlreadyApplied,
    /// The session has ended or was replaced.
    SessionGone,
    /// An earlier change must be settled first.
    Unsettled,
    /// The change must wait for a snapshot, or for the renewal of its session.
    Later,
}

impl ClusterMap {
    /// Returns the record of the requester's session, unless that has ended or was replaced.
    pub fn session_of(&self, from: &Requester) -> Option<&Session> {
        let host = self.hosts.get(&from.gateway.host)?;
        let session = self.sessions.get(&from.key)?;
        // A new daemon reuses the IDs of sessions.
        let is_same_daemon = session.gateway.host == host.id
            && session.gateway.incarnation.min(from.gateway.incarnation) >= host.incarnation;
        (is_same_daemon && session.session == from.session && !session.ended).then_some(session)
    }

    /// Returns true if the change is a reset, and no RESERVE (6) is held. Such a reset does not need the control plane
    /// (docs/design/clients.md#reservations).
    pub fn is_plain_reset(&self, volume: VolumeId, change: ReservationChange) -> bool {
        matches!(change, ReservationChange::Reset { .. })
            && self.reservations_of(volume).and_then(Reservations::reserve6_holder).is_none()
    }

    /// Decides about an initiator's change (replication.md P4 to P7).
    ///
    /// The change concerns the SCSI reservations of a volume. This only judges it, and leaves the map as it is.
    pub fn judge_change(&self, from: &Requester, change: ReservationChange) -> ChangeVerdict {
        let nexus = &from.key.nexus;
        let volume = from.key.volume;
        let Some(session) = self.session_of(from) else { return ChangeVerdict::SessionGone };
        if session.last_change == Some(from.tag) {
            return ChangeVerdict::AlreadyApplied;
        }
        if self.is_gateway_dead(session.gateway) {
            return ChangeVerdict::Later;
        }
        if self.pending_reservation_fence(volume).is_some() {
            return ChangeVerdict::Unsettled;
        }

        // Reservations are not supported for a volume that the cluster itself uses, for example as the disk of a VM.
        let has_process = self.writers.get(&volume).is_some_and(|writer| writer.process.is_some());
        if has_process || self.used_by(volume).is_some() || self.rollbacks.contains_key(&volume) {
            return ChangeVerdict::Refused(ReservationError::Unsupported);
        }

        let mut state = self.reservations_of(volume).cloned().unwrap_or_default();
        // A queued REGISTER of a fenced initiator would undo the fencing, even on a path that had no key. Resets and
        // logouts are not SCSI commands, so they are never refused here.
        let is_command = !matches!(change, ReservationChange::Reset { .. } | ReservationChange::NexusLoss);
        let is_own_port = |port: &str| initiator_of(port) == from.key.initiator();
        let is_victim = state.aborted_since(nexus, from.seen) || state.fenced_since(is_own_port, from.seen);
        if is_command && is_victim {
            return ChangeVerdict::Refused(ReservationError::Conflict);
        }

        // A change that needs a fence or brings a new key must wait until a pending snapshot is complete.
        let takes_snapshot = self.lineages.get(&volume).is_some_and(|lineage| lineage.pending().is_some());
        let is_new_key = introduces_key(&state, change);
        match state.apply(self.version + 1, nexus, change) {
            Ok(outcome) if (outcome.needs_fence || is_new_key) && takes_snapshot => ChangeVerdict::Later,
            Ok(outcome) => ChangeVerdict::Accepted(state, outcome),
            Err(error) => ChangeVerdict::Refused(error),
        }
    }
}

/// Returns true if the change registers a key that no port has yet. That starts a generation (replication.md P9).
fn introduces_key(before: &Reservations, change: ReservationChange) -> bool {
    let ReservationChange::Register { new_key, .. } = change else { return false };
    new_key != ReservationKey::NONE && before.registrations().values().all(|known| known.key != new_key)
}

/// Applies an initiator's change to the SCSI reservations of a volume, if it is still acceptable. `version` is the version
/// on which the proposal is based.
///
/// The barrier is the version of the last change that did more than add a key. A proposal that is based on an earlier
/// version is rejected, so that it cannot take effect late (replication.md P6).
///
/// A rejected change returns `Done` too, because the proposer ignores the result. It reads the newest map and calls
/// `judge_change` again, which tells it whether to answer the initiator, to wait or to propose again.
pub(super) fn change(
    map: &mut ClusterMap,
    from: &Requester,
    change: ReservationChange,
    version: u64,
) -> Outcome {
    let volume = from.key.volume;
    let (before, barrier) = map
        .reservations
        .get(&volume)
        .map(|record| (record.state.clone(), record.barrier))
        .unwrap_or_default();
    let is_new_request = map.session_of(from).is_some_and(|session| session.last_change < Some(from.tag));
    let is_current = version >= barrier && is_new_request;
    let (state, outcome) = match map.judge_change(from, change) {
        ChangeVerdict::Accepted(state, outcome) if is_current => (state, outcome),
        _ => return Ok((SingleResult::Done, Changed::No)),
    };

    let only_adds_key = matches!(change, ReservationChange::Register { .. })
        && before.registrations().iter().all(|(nexus, old)| state.registrations().get(nexus) == Some(old));
    let barrier = if only_adds_key { barrier } else { state.version() };

    // A new key raises the generation even if it needs no fence. A gateway shows its generation to a segment before it
    // reports the keys. If its map is too old to have the new key, it must then wait for a newer one (replication.md P9).
    let fence = map.next_generation(volume);
    if outcome.needs_fence || introduces_key(&before, change) {
        map.writers.entry(volume).or_default().make_mut().generation = fence;
    }

    // A change that needs a fence is pending until every segment has that fence. Meanwhile, all initiators except its
    // victims still see the state `before`.
    let pending = outcome.needs_fence.then(|| {
        let losers = outcome.removed.iter().map(|(nexus, _)| initiator_of(nexus));
        let victims = losers.filter(|name| *name != from.key.initiator()).map(String::from).collect();
        PendingChange { fence, shown: before, victims }
    });

    map.reservations.insert(volume, VolumeReservations { state: Arc::new(state), pending, barrier }.into());
    if let Some(session) = map.sessions.get_mut(&from.key) {
        session.last_change = Some(from.tag);
    }
    Ok((SingleResult::Done, Changed::Yes))
}

pub(super) fn settle(map: &mut ClusterMap, volume: VolumeId, fence: Generation) -> Outcome {
    let is_pending = map.pending_reservation_fence(volume) == Some(fence);
    match map.reservations.get_mut(&volume) {
        Some(record) if is_pending => set(&mut record.make_mut().pending, None),
        _ => Ok((SingleResult::Done, Changed::No)),
    }
}

pub(super) fn clear(map: &mut ClusterMap, volume: VolumeId) -> Outcome {
    if !map.volumes.contains_key(&volume) {
        return Err(CommandError::NoSuchVolume(volume));
    }
    Ok((SingleResult::Done, open_to_all(map, volume, "", ReservationChange::ForceClear)))
}

/// Ends the RESERVE (6) of a session that has ended or was replaced.
pub(crate) fn session_lost(map: &mut ClusterMap, key: &SessionKey) {
    if map.reservations_of(key.volume).and_then(Reservations::reserve6_holder) == Some(&key.nexus) {
        open_to_all(map, key.volume, &key.nexus, ReservationChange::NexusLoss);
    }
}

/// Applies a change that leaves no key and no reservation. It may overtake a pending change, because the resulting state
/// excludes no initiator.
fn open_to_all(map: &mut ClusterMap, volume: VolumeId, nexus: &str, change: ReservationChange) -> Changed {
    let Some(record) = map.reservations.get_mut(&volume) else { return Changed::No };
    let record = record.make_mut();
    if Arc::make_mut(&mut record.state).apply(map.version + 1, nexus, change).is_err() {
        return Changed::No;
    }
    record.barrier = record.state.version();
    if let Some(pending) = &mut record.pending {
        pending.shown = record.state.clone();
    }
    Changed::Yes
}
