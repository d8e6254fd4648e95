//! Gives a session to the shard of its volume, at the moment of its login and before the login is answered.

use super::Session;
use crate::Engine;
use crate::io::{FrontEndKind, Output, Outputs};
use crate::shards::{Layout, ShardId};
use crate::timers::TimerKey;
use alloc::{boxed::Box, sync::Arc, vec::Vec};
use bytes::Bytes;
use holdfast_cluster::ClusterMap;
use holdfast_types::{CloseReason, ConnectionId, ProcessIncarnation, SessionLogin, SessionOutput, Time};

/// A session on its way to another shard.
pub struct SessionTransfer {
    to: ShardId,
    session: Session,
    login: SessionLogin,
    /// The protocol's outputs after the login.
    outputs: Vec<SessionOutput>,
    /// Input that the protocol has not seen.
    received: Vec<Bytes>,
    /// The layout, map and incarnation that admitted the login. The receiving shard may not have them yet.
    layout: Arc<Layout>,
    map: Arc<ClusterMap>,
    incarnation: Option<ProcessIncarnation>,
}

impl SessionTransfer {
    pub(super) fn receive(&mut self, bytes: Bytes) {
        self.received.push(bytes);
    }
}

impl core::fmt::Debug for SessionTransfer {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("SessionTransfer").field("login", &self.login).finish_non_exhaustive()
    }
}

impl Engine {
    pub(super) fn begin_transfer(
        &mut self,
        to: ShardId,
        connection: ConnectionId,
        login: SessionLogin,
        outputs: Vec<SessionOutput>,
    ) {
        let Some(session) = self.sessions.open.remove(&connection) else { return };
        self.timers.set(TimerKey::Session(connection), None);
        let layout = self.layout.clone();
        let map = self.map.clone();
        let incarnation = self.incarnation;
        let transfer =
            SessionTransfer { to, session, login, outputs, received: Vec::new(), layout, map, incarnation };
        self.sessions.leaving.insert(connection, transfer);
    }

    pub(crate) fn finish_transfers(&mut self, out: &mut Outputs) {
        while let Some((connection, session)) = self.sessions.leaving.pop_first() {
            out.push(Output::TransferSession { to: session.to, connection, session: Box::new(session) });
        }
    }

    pub(crate) fn adopt_session(
        &mut self,
        now: Time,
        connection: ConnectionId,
        transfer: SessionTransfer,
        out: &mut Outputs,
    ) {
        let SessionTransfer { session, login, outputs, received, layout, map, incarnation, .. } = transfer;
        self.layout_changed(now, layout, map.clone(), out);
        if let Some(incarnation) = incarnation {
            self.started(now, incarnation, out);
        }
        let is_disconnected =
            session.kind == FrontEndKind::Iscsi && map.iscsi_disconnects != self.map.iscsi_disconnects;
        // A login that a slow shard has delayed must not replace a later login of the same initiator.
        if is_disconnected || self.sessions_of_nexus(&login).iter().any(|other| *other > connection) {
            return out.push(Output::SessionClose { connection, reason: CloseReason::Logout });
        }
        if session.is_forbidden(&login, &self.exports) {
            return out.push(Output::SessionClose { connection, reason: CloseReason::NotAClient });
        }
        self.sessions.open.insert(connection, session);
        self.logged_in(now, connection, login, map.version, out);
        self.session_outputs(now, connection, outputs.into_iter(), out);
        // Update the session's exports, because this shard's map may be newer than the sending shard's.
        self.with_session(now, connection, out, |front, exports, o| front.exports_changed(now, exports, o));
        received.into_iter().for_each(|bytes| self.session_bytes(now, connection, bytes, out));
    }
}
