//! Limits each session to the volumes that are open to its client, at the login and afterwards.

use super::Session;
use crate::Engine;
use crate::io::{ClientKind, FrontEndKind, Output, Outputs};
use alloc::vec::Vec;
use holdfast_cluster::ClusterMap;
use holdfast_types::{ClientOrigin, CloseReason, ConnectedClient, ConnectionId, Exports, SessionLogin, Time};

impl Session {
    /// Returns the volumes among which the client may choose, or `None` if its front end may see all of them. iSCSI checks
    /// for itself, because it learns the client's account only during the login.
    pub(super) fn choice_of_volumes(&self, map: &ClusterMap, exports: &Exports) -> Option<Exports> {
        // A VM's process that loses its volume later must see no error, so `admit_process` then holds its requests.
        if self.login.is_some() {
            return None;
        }
        if let ClientKind::Vm(process) = self.client {
            return Some(map.exports_for(process));
        }

        let is_limited = self.kind == FrontEndKind::Nbd && self.origin != ClientOrigin::Privileged;
        is_limited.then(|| exports.open_to(ConnectedClient { origin: &self.origin, chap_user: None }))
    }

    /// Returns true if the client has lost the right to its login. The front end itself handles a deleted volume.
    pub(super) fn is_forbidden(&self, login: &SessionLogin, exports: &Exports) -> bool {
        let connected = ConnectedClient { origin: &self.origin, chap_user: login.chap_user.as_deref() };
        match login.volume {
            Some(volume) => !exports.is_open_to(connected, volume) && exports.by_id(volume).is_some(),
            // A discovery session must not list the volumes of a later account with the same name.
            None => connected.chap_user.is_some_and(|user| exports.chap.iter().all(|it| it.user != user)),
        }
    }
}

impl Engine {
    pub(super) fn end_forbidden_sessions(&mut self, now: Time, out: &mut Outputs) {
        let mut ending: Vec<ConnectionId> = Vec::new();
        for (connection, session) in &self.sessions.open {
            if session.login.as_ref().is_some_and(|login| session.is_forbidden(login, &self.exports)) {
                ending.push(*connection);
            }
        }

        for connection in ending {
            self.session_closed(now, connection, out);
            out.push(Output::SessionClose { connection, reason: CloseReason::NotAClient });
        }
    }
}
