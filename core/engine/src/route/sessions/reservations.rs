//! Enforces the map's SCSI reservations on this gateway's sessions, and passes their changes to the control plane
//! (replication.md P1 to P9).

use super::{FrontEnd, Session, Sessions};
use crate::io::{Output, Outputs};
use crate::{Engine, Work};
use alloc::{collections::VecDeque, vec::Vec};
use holdfast_cluster::{ClusterMap, Requester, SessionKey};
use holdfast_scsi::Access;
use holdfast_types::{
    BlockError, BlockReply, CloseReason, ConnectionId, ReservationChange, ReservationError, ReservationKey,
    ReservationRequest, SessionId, SnapshotId, Time, VolumeId,
};

/// Maximum number of reservation changes that a session may have queued. The command window is no limit, because aborted
/// changes leave it.
const MAX_WAITING_CHANGES: usize = 1024;

/// A session's unanswered reservation changes. They run one at a time, because the map remembers only the last change
/// (P6).
#[derive(Default)]
pub(super) struct Changes {
    /// The tag of the change in progress.
    running: Option<u64>,
    waiting: VecDeque<(Requester, ReservationChange)>,
}

impl Session {
    fn nexus(&self) -> &str {
        self.login.as_ref().map_or("", |login| &login.nexus)
    }

    fn volume(&self) -> Option<VolumeId> {
        self.login.as_ref()?.volume
    }
}

impl Sessions {
    /// Fails if the volume's reservations deny a session this access (P1).
    pub(super) fn check_access(
        &self,
        map: &ClusterMap,
        session: SessionId,
        volume: VolumeId,
        access: Access,
    ) -> Result<(), BlockError> {
        let Some(state) = map.reservations_of(volume) else { return Ok(()) };
        let nexus = self.open.get(&ConnectionId(session.0)).map_or("", Session::nexus);
        if state.allows(nexus, access) {
            Ok(())
        } else {
            Err(BlockError::Reservation(ReservationError::Conflict))
        }
    }
}

impl Engine {
    /// Lets the sessions raise their unit attentions, and abort the commands of victims (P4).
    pub(crate) fn reservations_changed(&mut self, now: Time, before: &ClusterMap, out: &mut Outputs) {
        let has_changed = |volume| before.reservations.get(&volume) != self.map.reservations.get(&volume);
        let affected =
            self.sessions.open.iter().filter(|(_, session)| session.volume().is_some_and(has_changed));
        for connection in Vec::from_iter(affected.map(|(connection, _)| *connection)) {
            self.show_reservations(now, connection, out);
        }
    }

    pub(super) fn show_reservations(&mut self, now: Time, connection: ConnectionId, out: &mut Outputs) {
        let shown = |s: &Session| Some(self.map.reservations.get(&s.volume()?)?.shown_to(s.nexus()).clone());
        let Some(state) = self.sessions.open.get(&connection).and_then(shown) else { return };
        self.with_session(now, connection, out, |front, exports, o| {
            if let FrontEnd::Iscsi(session) = front {
                session.reservations_changed(&state, exports, o);
            }
        });
    }

    /// Passes a session's request about SCSI reservations on to the control plane. A refresh goes at once, and changes
    /// wait in the session's queue. The session is closed if that queue is full.
    pub(super) fn request_reservations(
        &mut self,
        now: Time,
        connection: ConnectionId,
        tag: u64,
        volume: VolumeId,
        request: ReservationRequest,
        out: &mut Outputs,
    ) {
        // A snapshot has no reservations, so there is nothing to refresh or reset.
        if SnapshotId::from_export_id(volume).is_some() {
            let result = match request {
                ReservationRequest::Refresh | ReservationRequest::Change(ReservationChange::Reset { .. }) => {
                    Ok(())
                }
                ReservationRequest::Change(_) => Err(ReservationError::Unsupported),
            };
            return self.answer_reservations(connection, tag, result);
        }

        let Some(session) = self.sessions.open.get_mut(&connection) else { return };
        session.requests += 1;
        let from = Requester {
            key: SessionKey { nexus: session.nexus().into(), volume },
            gateway: self.gateway.id().0,
            session: SessionId(connection.0),
            tag,
            seen: self.map.reservations_version(volume),
        };

        match request {
            ReservationRequest::Refresh => out.push(Output::ServeReservations { from, request }),
            ReservationRequest::Change(change) if session.changes.waiting.len() < MAX_WAITING_CHANGES => {
                session.changes.waiting.push_back((from, change));
                self.start_change(connection, out);
            }
            ReservationRequest::Change(_) => {
                self.session_closed(now, connection, out);
                let reason = CloseReason::Protocol("too many changes of reservations are unanswered");
                out.push(Output::SessionClose { connection, reason });
            }
        }
    }

    /// Starts the session's next change. Like a write, it waits until the initiator's earlier sessions are fenced.
    pub(super) fn start_change(&mut self, connection: ConnectionId, out: &mut Outputs) {
        let Some(Session { changes, registered, .. }) = self.sessions.open.get_mut(&connection) else {
            return;
        };
        let Some((next, change)) = changes.waiting.front() else { return };
        if changes.running.is_none()
            && (registered.is_some() || self.map.is_plain_reset(next.key.volume, *change))
            && let Some((from, change)) = changes.waiting.pop_front()
        {
            changes.running = Some(from.tag);
            out.push(Output::ServeReservations { from, request: ReservationRequest::Change(change) });
        }
    }

    /// Answers a reservation request. Before a report or a registration is answered, the volume must confirm that this
    /// host's map is current (P9).
    pub(crate) fn reservations_served(
        &mut self,
        now: Time,
        connection: ConnectionId,
        tag: u64,
        request: ReservationRequest,
        result: Result<(), ReservationError>,
        out: &mut Outputs,
    ) {
        let Some(session) = self.sessions.open.get_mut(&connection) else { return };
        session.changes.running.take_if(|running| *running == tag);
        let needs_confirmation = match request {
            ReservationRequest::Refresh => true,
            ReservationRequest::Change(ReservationChange::Register { new_key, .. }) => {
                new_key != ReservationKey::NONE
            }
            ReservationRequest::Change(_) => false,
        };
        match session.volume().filter(|_| needs_confirmation && result.is_ok()) {
            Some(volume) => {
                let from = (SessionId(connection.0), tag);
                let map = self.map.clone();
                self.with_gateway(out, |gateway, o| gateway.confirm_map(now, from, &map, volume, o));
            }
            None => self.answer_reservations(connection, tag, result),
        }
        self.start_change(connection, out);
    }

    fn answer_reservations(
        &mut self,
        connection: ConnectionId,
        tag: u64,
        result: Result<(), ReservationError>,
    ) {
        let result = result.map(|()| BlockReply::Done).map_err(BlockError::Reservation);
        self.work.push_back(Work::Complete { session: SessionId(connection.0), tag, result });
    }

    /// Tells the volume's other sessions of a reset.
    pub(crate) fn unit_reset(&mut self, now: Time, sender: &SessionKey, cold: bool, out: &mut Outputs) {
        let is_other = |s: &Session| s.volume() == Some(sender.volume) && s.nexus() != sender.nexus;
        let others = self.sessions.open.iter().filter(|(_, session)| is_other(session));
        for connection in Vec::from_iter(others.map(|(connection, _)| *connection)) {
            self.with_session(now, connection, out, |front, _, o| {
                if let FrontEnd::Iscsi(session) = front {
                    session.unit_reset(cold, o);
                }
            });
        }
    }
}
