//! Initiators' sessions: their bytes go to the protocol's machine, its requests to the gateway, the answers back.
//! A session outlives every loss of peers and of quorum: its requests wait at the gateway.

use crate::io::{ConnectionInfo, EngineEvent, FrontEndKind, Output, Outputs, Registration};
use crate::timers::TimerKey;
use crate::{Engine, gateway};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use bytes::Bytes;
use holdfast_cluster::SessionKey;
use holdfast_types::{
    BlockError, BlockRequest, BlockResult, CloseReason, ConnectionId, Exports, GatewayId, Generation,
    SegmentKey, SessionId, SessionLogin, SessionOutput, Time, VolumeId,
};

/// The sessions of this node, by connection. A session's id is its connection's number.
#[derive(Default)]
pub struct Sessions {
    open: BTreeMap<ConnectionId, Session>,
    /// Sessions that hung up while requests were under way. An initiator has limits of its own: a
    /// kernel fails a command after some sessions that did not bring it further, but a login it repeats for as long as it
    /// takes. So its next login is answered when the volume serves again (docs/decisions/0033).
    unanswered: BTreeSet<SessionKey>,
}

/// So many of `unanswered` are kept, without those that control has ended. Beyond them a login is answered at once.
const MAX_UNANSWERED: usize = 1024;

struct Session {
    front: FrontEnd,
    kind: FrontEndKind,
    login: Option<SessionLogin>,
    /// What tells the initiator that it is logged in, while that is held back.
    held_output: Option<Vec<Bytes>>,
    /// The version of the map that was known at the login.
    seen: u64,
    /// As control knows it, or is about to.
    registration: Option<Registration>,
    /// The gateway's number under which control said that it is registered.
    registered: Option<GatewayId>,
    requests: u64,
}

/// A protocol's machine. Both speak alike to the engine.
enum FrontEnd {
    Iscsi(alloc::boxed::Box<holdfast_iscsi::Session>),
    Nbd(alloc::boxed::Box<holdfast_nbd::Session>),
}

impl FrontEnd {
    /// In NBD the server speaks first.
    fn start(&mut self, out: &mut Vec<SessionOutput>) {
        match self {
            FrontEnd::Iscsi(_) => {}
            FrontEnd::Nbd(s) => s.start(out),
        }
    }
    fn received(&mut self, now: Time, bytes: Bytes, exports: &Exports, out: &mut Vec<SessionOutput>) {
        match self {
            FrontEnd::Iscsi(s) => s.received(now, bytes, exports, out),
            FrontEnd::Nbd(s) => s.received(now, bytes, exports, out),
        }
    }
    fn completed(
        &mut self,
        now: Time,
        tag: u64,
        result: BlockResult,
        ex: &Exports,
        out: &mut Vec<SessionOutput>,
    ) {
        match self {
            FrontEnd::Iscsi(s) => s.completed(now, tag, result, ex, out),
            FrontEnd::Nbd(s) => s.completed(now, tag, result, ex, out),
        }
    }
    fn exports_changed(&mut self, now: Time, exports: &Exports, out: &mut Vec<SessionOutput>) {
        match self {
            FrontEnd::Iscsi(s) => s.exports_changed(now, exports, out),
            FrontEnd::Nbd(s) => s.exports_changed(now, exports, out),
        }
    }
    fn timer(&mut self, now: Time, exports: &Exports, out: &mut Vec<SessionOutput>) {
        match self {
            FrontEnd::Iscsi(s) => s.timer(now, exports, out),
            FrontEnd::Nbd(s) => s.timer(now, exports, out),
        }
    }
    fn next_timer(&self) -> Option<Time> {
        match self {
            FrontEnd::Iscsi(s) => s.next_timer(),
            FrontEnd::Nbd(s) => s.next_timer(),
        }
    }
    fn map_refresh_done(&mut self, now: Time, found: bool, exports: &Exports, out: &mut Vec<SessionOutput>) {
        match self {
            FrontEnd::Iscsi(s) => s.lookup_finished(now, found, exports, out),
            FrontEnd::Nbd(s) => s.lookup_finished(now, found, exports, out),
        }
    }
    fn set_writable(&mut self, takes: bool, exports: &Exports, out: &mut Vec<SessionOutput>) {
        match self {
            FrontEnd::Iscsi(s) => s.set_peer_reading(takes, exports, out),
            FrontEnd::Nbd(s) => s.set_peer_reading(takes, exports, out),
        }
    }
    /// NBD's server says nothing unasked.
    fn ping(&mut self, out: &mut Vec<SessionOutput>) {
        match self {
            FrontEnd::Iscsi(s) => s.ping(out),
            FrontEnd::Nbd(_) => {}
        }
    }
    fn wants_input(&self) -> bool {
        match self {
            FrontEnd::Iscsi(s) => s.wants_input(),
            FrontEnd::Nbd(s) => s.wants_input(),
        }
    }
}

/// A session as an operator sees it.
#[derive(Clone, Debug)]
pub struct SessionStatus {
    /// Its number on this node.
    pub session: SessionId,
    /// What it speaks.
    pub kind: FrontEndKind,
    /// The initiator's name, if it has one.
    pub initiator: String,
    /// The volume; None before the login and for discovery.
    pub volume: Option<VolumeId>,
    /// Requests so far.
    pub requests: u64,
}

impl Engine {
    pub(crate) fn open_session(
        &mut self,
        now: Time,
        connection: ConnectionId,
        opening: ConnectionInfo,
        out: &mut Outputs,
    ) {
        let ConnectionInfo { kind, for_vms, portal, entropy } = opening;
        let id = SessionId(connection.0);
        let front = match kind {
            FrontEndKind::Iscsi => {
                let config = holdfast_iscsi::SessionConfig {
                    portal,
                    needs_chap: self.config.iscsi_needs_chap,
                    entropy,
                };
                FrontEnd::Iscsi(alloc::boxed::Box::new(holdfast_iscsi::Session::new(now, id, config)))
            }
            FrontEndKind::Nbd => {
                let config = holdfast_nbd::SessionConfig { for_vms, ..Default::default() };
                FrontEnd::Nbd(alloc::boxed::Box::new(holdfast_nbd::Session::new(now, id, config)))
            }
        };
        self.timers.set(TimerKey::Session(connection), front.next_timer());
        self.sessions.open.insert(
            connection,
            Session {
                front,
                kind,
                login: None,
                held_output: None,
                seen: 0,
                registration: None,
                registered: None,
                requests: 0,
            },
        );
        self.with_session(now, connection, out, |front, _, o| front.start(o));
    }

    pub(crate) fn session_bytes(
        &mut self,
        now: Time,
        connection: ConnectionId,
        bytes: Bytes,
        out: &mut Outputs,
    ) {
        if !self.early.buffer(connection, &bytes) {
            self.with_session(now, connection, out, |front, exports, o| {
                front.received(now, bytes, exports, o)
            });
        }
    }

    pub(crate) fn session_writable(
        &mut self,
        now: Time,
        connection: ConnectionId,
        takes: bool,
        out: &mut Outputs,
    ) {
        self.with_session(now, connection, out, |front, exports, o| front.set_writable(takes, exports, o));
    }

    pub(crate) fn session_timer(&mut self, now: Time, connection: ConnectionId, out: &mut Outputs) {
        self.with_session(now, connection, out, |front, exports, o| front.timer(now, exports, o));
    }

    pub(crate) fn session_map_refresh_done(
        &mut self,
        now: Time,
        connection: ConnectionId,
        found: bool,
        out: &mut Outputs,
    ) {
        self.with_session(now, connection, out, |front, exports, o| {
            front.map_refresh_done(now, found, exports, o)
        });
    }

    pub(crate) fn session_completed(
        &mut self,
        now: Time,
        session: SessionId,
        tag: u64,
        result: BlockResult,
        out: &mut Outputs,
    ) {
        let connection = ConnectionId(session.0);
        self.with_session(now, connection, out, |front, exports, o| {
            front.completed(now, tag, result, exports, o)
        });
    }

    pub(crate) fn exports_changed(&mut self, now: Time, out: &mut Outputs) {
        let connections: Vec<ConnectionId> = self.sessions.open.keys().copied().collect();
        for connection in connections {
            self.with_session(now, connection, out, |front, exports, o| {
                front.exports_changed(now, exports, o)
            });
        }
    }

    /// The connection is gone, or is about to be.
    pub(crate) fn session_closed(&mut self, now: Time, connection: ConnectionId, out: &mut Outputs) {
        self.early.forget(connection);
        if let Some(closed) = self.sessions.open.remove(&connection) {
            self.timers.set(TimerKey::Session(connection), None);
            let session = SessionId(connection.0);
            let under_way = self.gateway.has_requests(session);
            if let Some(registration) = closed.registration {
                if under_way {
                    self.remember_unanswered(&registration);
                }
                // Before it was registered nothing of it was sent.
                if !under_way || closed.registered.is_none() {
                    out.push(Output::EndSession(registration));
                }
            }
            self.with_gateway(out, |gateway, o| gateway.session_closed(now, session, o));
        }
    }

    /// Most initiators never log in again under the same name: their sessions are ended meanwhile.
    fn remember_unanswered(&mut self, of: &Registration) {
        let unanswered = &mut self.sessions.unanswered;
        if unanswered.len() == MAX_UNANSWERED {
            unanswered.retain(|key| self.map.sessions.get(key).is_some_and(|s| !s.ended));
        }
        if unanswered.len() < MAX_UNANSWERED {
            unanswered.insert(SessionKey { nexus: of.nexus.clone(), volume: of.volume });
        }
    }

    fn with_session(
        &mut self,
        now: Time,
        connection: ConnectionId,
        out: &mut Outputs,
        call: impl FnOnce(&mut FrontEnd, &Exports, &mut Vec<SessionOutput>),
    ) {
        let Some(session) = self.sessions.open.get_mut(&connection) else { return };
        let mut orders = Vec::new();
        call(&mut session.front, &self.exports, &mut orders);
        self.timers.set(TimerKey::Session(connection), session.front.next_timer());
        for order in orders {
            match order {
                SessionOutput::Send(bytes) => self.send_to_initiator(connection, bytes, out),
                SessionOutput::Submit { tag, volume, request } => {
                    self.submit(now, connection, tag, volume, request, out);
                }
                SessionOutput::Abandon { tag } => {
                    self.with_gateway(out, |gateway, o| {
                        gateway.abandon(now, SessionId(connection.0), tag, o)
                    });
                }
                SessionOutput::RefreshExports => self.request_map_refresh(connection, out),
                SessionOutput::LoggedIn(login) => self.logged_in(now, connection, login, out),
                SessionOutput::Close(reason) => {
                    self.session_closed(now, connection, out);
                    out.push(Output::SessionClose { connection, reason });
                }
            }
        }
    }

    fn send_to_initiator(&mut self, connection: ConnectionId, bytes: Bytes, out: &mut Outputs) {
        match self.sessions.open.get_mut(&connection).and_then(|s| s.held_output.as_mut()) {
            Some(unsaid) => unsaid.push(bytes),
            None => out.push(Output::SessionSend { connection, bytes }),
        }
    }

    fn submit(
        &mut self,
        now: Time,
        connection: ConnectionId,
        tag: u64,
        volume: VolumeId,
        request: BlockRequest,
        out: &mut Outputs,
    ) {
        let map = self.map.clone();
        let is_read = matches!(request, BlockRequest::Read { .. } | BlockRequest::Status { .. });
        let writer = map.writers.get(&volume).filter(|_| !is_read);
        if let Some(session) = self.sessions.open.get_mut(&connection) {
            session.requests += 1;
            let is_bystander = session.login.as_ref().is_none_or(|login| login.process.is_none());
            if is_bystander && writer.is_some_and(|w| w.process.is_some()) && request != BlockRequest::Flush {
                return self.session_completed(
                    now,
                    SessionId(connection.0),
                    tag,
                    Err(BlockError::InUse),
                    out,
                );
            }
        }
        let size = map.volumes.get(&volume).map(|v| v.size);
        let key = |segment| map.segments.get(&segment).map(|info| -> SegmentKey { info.key });
        let generation = writer.map(|w| w.generation).unwrap_or_default();
        let from = gateway::Origin { session: SessionId(connection.0), tag, generation };
        self.with_gateway(out, |gateway: &mut gateway::Gateway, o| {
            gateway.submit(now, from, (volume, size), request, key, o);
        });
    }

    /// A login by a nexus that has a session here already takes that one's place (RFC 7143 6.3.5).
    fn logged_in(&mut self, now: Time, connection: ConnectionId, login: SessionLogin, out: &mut Outputs) {
        let same = |s: &Session| {
            s.login.as_ref().is_some_and(|l| l.nexus == login.nexus && l.volume == login.volume)
        };
        let older: Vec<ConnectionId> = if login.nexus.is_empty() || login.volume.is_none() {
            Vec::new()
        } else {
            self.sessions.open.iter().filter(|(c, s)| **c != connection && same(s)).map(|(c, _)| *c).collect()
        };
        for old in older {
            self.session_closed(now, old, out);
            out.push(Output::SessionClose { connection: old, reason: CloseReason::Logout });
        }
        let Some(session) = self.sessions.open.get_mut(&connection) else { return };
        let key = login.volume.map(|volume| SessionKey { nexus: login.nexus.clone(), volume });
        session.held_output = key.filter(|k| self.sessions.unanswered.contains(k)).map(|_| Vec::new());
        session.login = Some(login);
        session.seen = self.map.version;
        self.admit_process(now, connection, out);
        let Some(session) = self.sessions.open.get_mut(&connection) else { return };
        if session.held_output.is_none() {
            self.finish_login(connection, out);
        }
        self.register(connection, out);
    }

    /// Somebody else may write to disks of virtual machines.
    pub(crate) fn writers_changed(&mut self, now: Time, out: &mut Outputs) {
        for connection in self.sessions.open.keys().copied().collect::<Vec<_>>() {
            self.admit_process(now, connection, out);
        }
    }

    /// Serves a virtual machine's process while control names it as the one that has the volume, and lets it wait otherwise.
    fn admit_process(&mut self, now: Time, connection: ConnectionId, out: &mut Outputs) {
        let login = self.sessions.open.get(&connection).and_then(|s| s.login.as_ref());
        let Some((volume, process)) = login.and_then(|l| Some((l.volume?, l.process?))) else { return };
        let generation = self.map.writers.get(&volume).and_then(|writer| match Some(process) {
            whose if whose == writer.process => Some(writer.generation),
            whose if whose == writer.next => Some(Generation::NONE),
            _ => None,
        });
        let session = SessionId(connection.0);
        self.with_gateway(out, |gateway, o| gateway.admit(now, session, generation, o));
    }

    fn finish_login(&mut self, connection: ConnectionId, out: &mut Outputs) {
        let Some(session) = self.sessions.open.get_mut(&connection) else { return };
        let Some(login) = &session.login else { return };
        let volume = login.volume.and_then(|v| self.map.volumes.get(&v)).map(|v| v.name.clone());
        out.push(Output::Event(EngineEvent::LoggedIn {
            session: SessionId(connection.0),
            kind: session.kind,
            initiator: login.initiator.to_string(),
            volume,
        }));
        let unsaid = session.held_output.take().unwrap_or_default();
        out.extend(unsaid.into_iter().map(|bytes| Output::SessionSend { connection, bytes }));
    }

    /// Has control know of a session of a nexus that can be told from others, before it writes. NBD knows no
    /// nexus: its clients are fenced with their node only.
    fn register(&mut self, connection: ConnectionId, out: &mut Outputs) {
        let (gateway, started) = self.gateway.id();
        let Some(open) = self.sessions.open.get_mut(&connection) else { return };
        let Some(login) = open.login.as_ref().filter(|l| !l.nexus.is_empty()) else { return };
        let Some(volume) = login.volume else { return };
        let session = SessionId(connection.0);
        self.gateway.hold(session);
        if started {
            let (nexus, seen) = (login.nexus.clone(), open.seen);
            let renews = open.registered;
            let registration = Registration { nexus, volume, gateway, session, seen, renews };
            open.registration = Some(registration.clone());
            out.push(Output::RegisterSession { connection, registration });
        }
    }

    /// The gateway has a number. Sessions that waited for one are registered under it. Those that are registered
    /// under an earlier one are renewed: this node was taken for dead, and control knows whether their initiators may
    /// have gone on elsewhere. One whose registration was still under way ends; its initiator logs in again. These end
    /// last: the gateway sends what it has when a session ends, and by then all others must be held.
    pub(crate) fn register_all(&mut self, now: Time, out: &mut Outputs) {
        let is_under_way = |s: &Session| s.registration.is_some() && s.registered.is_none();
        let open = self.sessions.open.iter();
        let (end, stay): (Vec<_>, Vec<_>) = open.map(|(c, s)| (*c, is_under_way(s))).partition(|(_, u)| *u);
        stay.into_iter().for_each(|(connection, _)| self.register(connection, out));
        end.into_iter().for_each(|(connection, _)| self.session_moved(now, connection, out));
    }

    /// The session may write, unless the gateway has yet another number by now. One that closed meanwhile sent
    /// nothing under this registration.
    pub(crate) fn session_registered(
        &mut self,
        now: Time,
        connection: ConnectionId,
        registration: Registration,
        out: &mut Outputs,
    ) {
        let Some(session) = self.sessions.open.get_mut(&connection) else {
            return out.push(Output::EndSession(registration));
        };
        if session.registration.as_ref() == Some(&registration) {
            session.registered = Some(registration.gateway);
            if session.held_output.is_some() {
                self.finish_login(connection, out);
            }
            let Registration { nexus, volume, .. } = registration;
            self.sessions.unanswered.remove(&SessionKey { nexus, volume });
            self.with_gateway(out, |gateway, o| gateway.release(now, SessionId(connection.0), o));
        }
    }

    /// The initiator goes on elsewhere, or may: what this session still has under way must not take effect any more.
    pub(crate) fn session_moved(&mut self, now: Time, connection: ConnectionId, out: &mut Outputs) {
        if let Some(session) = self.sessions.open.get_mut(&connection) {
            session.registration = None;
            self.session_closed(now, connection, out);
            out.push(Output::SessionClose { connection, reason: CloseReason::Logout });
        }
    }

    /// Sends an initiator something to acknowledge.
    pub(crate) fn ping_initiator(&mut self, now: Time, connection: ConnectionId, out: &mut Outputs) {
        self.with_session(now, connection, out, |front, _, o| front.ping(o));
    }

    /// Whether an initiator may have sent commands already; None: it has no such session. One whose login is not answered
    /// has not, and is not to be asked.
    pub fn is_in_use(&self, connection: ConnectionId) -> Option<bool> {
        self.sessions.open.get(&connection).map(|s| s.held_output.is_none())
    }

    /// Whether the shell should read on from an initiator.
    pub fn wants_input(&self, connection: ConnectionId) -> bool {
        self.sessions.open.get(&connection).is_some_and(|s| s.front.wants_input())
    }

    /// Every open session.
    pub fn session_status(&self) -> Vec<SessionStatus> {
        let status = |(connection, s): (&ConnectionId, &Session)| SessionStatus {
            session: SessionId(connection.0),
            kind: s.kind,
            initiator: s.login.as_ref().map_or_else(String::new, |l| l.initiator.clone()),
            volume: s.login.as_ref().and_then(|l| l.volume),
            requests: s.requests,
        };
        self.sessions.open.iter().map(status).collect()
    }
}

#[cfg(test)]
#[path = "sessions_tests.rs"]
mod tests;
