//! Performs the actions of the procedures for initiator sessions.

use super::{Acted, Caller, ControlThread, ProcedureId};
use crate::failure::Failure;
use crate::world::World;
use holdfast_cluster::FenceTarget;
use holdfast_engine::{Input, Registration};
use holdfast_procedures::abandoned::{EndAbandonedSessions, ListSessions, SCAN_INTERVAL};
use holdfast_procedures::session::{EndSession, RegisterSession, SessionAction, is_of_earlier_daemon};
use holdfast_types::{ConnectionId, Duration, HostId};

/// Interval between the scans for abandoned sessions in half of the runs. The daemon's real interval is so long that few
/// runs would see two scans.
const SHORT_SCAN_INTERVAL: Duration = Duration::from_secs(1);

impl World {
    pub(crate) fn register_session(
        &mut self,
        host: HostId,
        connection: ConnectionId,
        registration: &Registration,
    ) -> Result<(), Failure> {
        let procedure = RegisterSession::new(self.local_time(host), connection, registration.clone());
        let id = self.spawn(host, procedure, World::act_for_session, move |world, input| {
            world.input(host, Input::Map(world.local_map(host)))?;
            world.input(host, input)
        });
        self.replace_session_procedure(registration, id);
        // Answering a login before its session is registered is the harder case. Most logins are therefore told at once
        // that their registration is delayed.
        if self.rng.one_in(4) { Ok(()) } else { self.input(host, Input::RegistrationDelayed(connection)) }
    }

    pub(crate) fn end_session(&mut self, host: HostId, registration: &Registration) {
        if self.control_thread(host).is_some_and(|thread| !thread.sessions.is_superseded(registration)) {
            let id =
                self.spawn(host, EndSession::new(registration), |_, _, never| match never {}, |_, ()| Ok(()));
            self.replace_session_procedure(registration, id);
        }
    }

    pub(crate) fn end_abandoned_sessions(&mut self, host: HostId) {
        let interval = if self.options.seed.is_multiple_of(2) { SCAN_INTERVAL } else { SHORT_SCAN_INTERVAL };
        self.spawn(host, EndAbandonedSessions::new(host, interval), World::list_sessions, |_, never| {
            match never {}
        });
    }

    fn list_sessions(&mut self, id: ProcedureId, ListSessions(reply): ListSessions) -> Acted {
        self.ask_all(
            id.host,
            |engine| Vec::from_iter(engine.session_status()),
            move |world, open| {
                world.answer((id, reply), Some(open.iter().flatten().map(|status| status.session).collect()))
            },
        )?;
        Ok(None)
    }

    fn replace_session_procedure(&mut self, registration: &Registration, id: ProcedureId) {
        if let Some(ControlThread { sessions, running, .. }) = self.control_thread(id.host)
            && let Some(earlier) = sessions.replace(registration, id, |id| running.contains_key(&id.number))
        {
            self.drop_procedure(earlier);
        }
    }

    fn act_for_session(&mut self, id: ProcedureId, action: SessionAction) -> Acted {
        let host = id.host;
        match action {
            SessionAction::AnswerLogin(connection, reply) => {
                self.input(host, Input::RegistrationDelayed(connection)).map(|()| Some(reply.done()))
            }
            SessionAction::IsLoggedIn(connection, reply) => {
                self.ask_any(
                    host,
                    move |engine| engine.is_logged_in(connection),
                    move |world, is_so| {
                        world.answer((id, reply), is_so);
                        Ok(())
                    },
                )?;
                Ok(None)
            }
            SessionAction::IsInitiatorAlive(session, reply) => self.ping_initiator((id, reply), session),
        }
    }

    /// Asks a session's gateway whether the initiator still uses it. An abandoned session randomly appears either
    /// disconnected or unresponsive.
    fn ping_initiator(&mut self, (id, reply): Caller<Option<bool>>, session: FenceTarget) -> Acted {
        let host = session.gateway.host;
        let connection = ConnectionId(session.session.0);
        if !self.hosts[&host].is_running() || !self.has_path(id.host, host) {
            return Ok(None);
        }
        if is_of_earlier_daemon(&self.local_map(host), session) {
            return Ok(Some(reply.with(Some(false))));
        }
        self.ask_any(
            host,
            move |engine| engine.is_in_use(connection),
            move |world, is_in_use| {
                world
                    .result_of_ping(host, connection, is_in_use)
                    .map(|answer| world.answer((id, reply), answer))
            },
        )?;
        Ok(None)
    }

    fn result_of_ping(
        &mut self,
        host: HostId,
        connection: ConnectionId,
        is_in_use: Option<bool>,
    ) -> Result<Option<bool>, Failure> {
        Ok(match is_in_use {
            None => Some(false),
            Some(false) => Some(true),
            Some(true) if self.clients.iter().any(|client| client.uses(connection)) => Some(true),
            Some(true) if self.rng.one_in(2) => None,
            Some(true) => {
                self.connections.remove(&connection);
                self.socket_input(host, connection, Input::SessionClosed(connection))?;
                Some(false)
            }
        })
    }
}
