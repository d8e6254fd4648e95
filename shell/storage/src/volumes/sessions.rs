//! Drives the procedures that register, fence and end initiator sessions.

use holdfast_cluster::FenceTarget;
use holdfast_data::boot_time;
use holdfast_engine::{Input, Registration};
use holdfast_host::Shared;
use holdfast_host::procedures::drive;
use holdfast_host::rpc::host_requests;
use holdfast_procedures::Answer;
use holdfast_procedures::abandoned::{EndAbandonedSessions, ListSessions, SCAN_INTERVAL};
use holdfast_procedures::session::{
    EndSession, RegisterSession, SessionAction, SessionProcedures, is_of_earlier_daemon,
};
use holdfast_types::ConnectionId;
use std::sync::Arc;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;

host_requests! {
    /// Asks the host of a session whether its initiator is alive. The reply is `None` if that is not known yet.
    AskInitiator { target: FenceTarget } -> Option<bool>;
}

/// Session requests in flight to the control plane.
#[derive(Default)]
pub struct Registrations {
    in_flight: SessionProcedures<JoinHandle<()>>,
    /// Lock that serialises `EndSession` proposals. They are not urgent, so only one retries at a time.
    end_lock: Arc<Mutex<()>>,
}

impl Registrations {
    /// Starts registering a session, and cancels any request for an earlier session of the same nexus.
    pub fn begin(&mut self, shared: &Arc<Shared>, connection: ConnectionId, registration: Registration) {
        let shared = shared.clone();
        let procedure = RegisterSession::new(boot_time(), connection, registration.clone());
        self.spawn(&registration, async move {
            let outcome = drive(&shared, procedure, |action| Box::pin(act(&shared, action))).await;
            // This host was not told of the reservations that changed before it had a session (replication.md P8).
            shared.data.input(Input::Map(shared.map()));
            shared.data.input(outcome);
        });
    }

    /// Reports to the control plane that a session ended with no I/O in flight. Does nothing if a newer
    /// session has superseded it.
    pub fn end(&mut self, shared: &Arc<Shared>, registration: Registration) {
        if self.in_flight.is_superseded(&registration) {
            return;
        }
        let shared = shared.clone();
        let turn = self.end_lock.clone();
        let procedure = EndSession::new(&registration);
        self.spawn(&registration, async move {
            let _turn = turn.lock().await;
            drive(&shared, procedure, |never| match never {}).await;
        });
    }

    fn spawn(&mut self, registration: &Registration, work: impl Future<Output = ()> + Send + 'static) {
        if let Some(earlier) =
            self.in_flight.replace(registration, tokio::spawn(work), |task| !task.is_finished())
        {
            earlier.abort();
        }
    }
}

async fn act(shared: &Shared, action: SessionAction) -> Answer {
    match action {
        SessionAction::AnswerLogin(connection, reply) => {
            shared.data.input(Input::RegistrationDelayed(connection));
            reply.done()
        }
        SessionAction::IsLoggedIn(connection, reply) => {
            reply.with(shared.data.is_logged_in(connection).await)
        }
        SessionAction::IsInitiatorAlive(session, reply) => {
            let request = AskInitiator { target: session };
            reply.with(shared.peers.call_host(session.gateway.host, &request).await.ok().flatten())
        }
    }
}

/// Returns whether the initiator of a local session is alive, or `None` if that is not known yet.
pub async fn is_initiator_alive(shared: &Shared, target: FenceTarget) -> Option<bool> {
    if is_of_earlier_daemon(&shared.map(), target) {
        return Some(false);
    }
    shared.data.initiator_is_alive(target.session).await
}

/// Periodically ends abandoned sessions. Never returns.
pub async fn end_abandoned_sessions(shared: Arc<Shared>) {
    let procedure = EndAbandonedSessions::new(shared.host, SCAN_INTERVAL);
    drive(&shared, procedure, |action| Box::pin(list_sessions(&shared, action))).await;
}

async fn list_sessions(shared: &Shared, ListSessions(reply): ListSessions) -> Answer {
    let status = shared.data.status().await;
    reply.with(status.map(|status| status.sessions.iter().map(|open| open.session).collect()))
}
