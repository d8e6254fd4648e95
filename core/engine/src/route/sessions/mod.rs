//! Initiator sessions. Passes received bytes to the protocol state machine, its requests to the gateway, and
//! the results back.
//!
//! A session survives any loss of peers or quorum; its requests wait at the gateway.

mod access;
mod reservations;
mod transfer;

pub use transfer::SessionTransfer;

use crate::io::{ClientKind, ConnectionInfo, EngineEvent, FrontEndKind, Output, Outputs, Registration};
use crate::timers::TimerKey;
use crate::{Engine, Work, gateway};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use bytes::Bytes;
use holdfast_cluster::{ClusterMap, SessionKey};
use holdfast_scsi::Access;
use holdfast_types::{
    BlockError, BlockRequest, BlockResult, ClientOrigin, CloseReason, ConnectionId, Exports, GatewayId,
    Generation, ProcessId, SegmentKey, SessionId, SessionLogin, SessionOutput, SnapshotId, Time, VolumeId,
};

/// The sessions of this host, by connection. A session's ID equals its connection's ID.
#[derive(Default)]
pub struct Sessions {
    open: BTreeMap<ConnectionId, Session>,
    /// Sessions that go to another shard at the end of this burst.
    leaving: BTreeMap<ConnectionId, SessionTransfer>,
    /// Sessions that disconnected with requests in flight. Their next login is answered only when the volume
    /// is available again (docs/design/clients.md#aborts-and-resets).
    ///
    /// Delaying the login avoids I/O errors. The Linux initiator retries a login indefinitely, but fails a
    /// command after several sessions without progress.
    unanswered: BTreeSet<SessionKey>,
}

/// Maximum number of entries in `Sessions::unanswered`. If a disconnected session does not fit, its next
/// login is answered immediately instead of being delayed.
const MAX_UNANSWERED: usize = 1024;

struct Session {
    front: FrontEnd,
    kind: FrontEndKind,
    client: ClientKind,
    origin: ClientOrigin,
    login: Option<SessionLogin>,
    /// The login response, while it is being held back.
    held_output: Option<Vec<Bytes>>,
    /// The local map version at the time of the login.
    seen: u64,
    /// The session's completed or pending registration with the control plane.
    registration: Option<Registration>,
    /// The gateway incarnation under which the control plane confirmed the registration.
    registered: Option<GatewayId>,
    requests: u64,
    changes: reservations::Changes,
}

/// The state machine of a protocol. Both protocols have the same interface to the engine.
enum FrontEnd {
    Iscsi(alloc::boxed::Box<holdfast_iscsi::Session>),
    Nbd(alloc::boxed::Box<holdfast_nbd::Session>),
}

impl FrontEnd {
    /// Sends the server greeting, which only NBD has.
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
    /// Pings the initiator. Does nothing for NBD, whose server sends no unsolicited messages.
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
    /// The session's ID on this host.
    pub session: SessionId,
    pub kind: FrontEndKind,
    /// The initiator's name, if it has one.
    pub initiator: String,
    /// True if the client is the process of a VM.
    pub is_vm: bool,
    /// The session's volume. `None` before the login and for discovery sessions.
    pub volume: Option<VolumeId>,
    /// Number of requests received so far.
    pub requests: u64,
}

impl Engine {
    /// Creates the session of a new connection, and starts its front end: the state machine that speaks iSCSI or NBD.
    pub(crate) fn open_session(
        &mut self,
        now: Time,
        connection: ConnectionId,
        opening: ConnectionInfo,
        out: &mut Outputs,
    ) {
        let ConnectionInfo { kind, client, origin, portal, entropy } = opening;
        let id = SessionId(connection.0);
        let front = match kind {
            FrontEndKind::Iscsi => {
                let config = holdfast_iscsi::SessionConfig {
                    portal,
                    needs_chap: self.config.iscsi_needs_chap,
                    origin: origin.clone(),
                    entropy,
                };
                FrontEnd::Iscsi(alloc::boxed::Box::new(holdfast_iscsi::Session::new(now, id, config)))
            }
            FrontEndKind::Nbd => {
                let for_vms = client != ClientKind::Initiator;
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
                client,
                origin,
                login: None,
                held_output: None,
                seen: 0,
                registration: None,
                registered: None,
                requests: 0,
                changes: reservations::Changes::default(),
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
        if let Some(leaving) = self.sessions.leaving.get_mut(&connection) {
            leaving.receive(bytes);
        } else if !self.early.buffer(connection, &bytes) {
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
        self.end_forbidden_sessions(now, out);

        let connections: Vec<ConnectionId> = self.sessions.open.keys().copied().collect();
        for connection in connections {
            self.with_session(now, connection, out, |front, exports, o| {
                front.exports_changed(now, exports, o)
            });
        }
    }

    /// Removes the session of a connection that is closed or about to be closed.
    pub(crate) fn session_closed(&mut self, now: Time, connection: ConnectionId, out: &mut Outputs) {
        self.early.forget(connection);
        self.sessions.leaving.remove(&connection);
        if let Some(closed) = self.sessions.open.remove(&connection) {
            self.timers.set(TimerKey::Session(connection), None);
            let session = SessionId(connection.0);
            let under_way = self.gateway.has_requests(session);
            if let Some(registration) = closed.registration {
                if under_way {
                    self.remember_unanswered(&registration);
                }
                // Let the control plane forget the session if none of its requests can still take effect.
                // Either none is pending, or the registration never completed, so that none was sent to an
                // owner.
                if !under_way || closed.registered.is_none() {
                    out.push(Output::EndSession(registration));
                }
            }
            self.reader.forget_session(session);
            self.with_gateway(out, |gateway, o| gateway.session_closed(now, session, o));
        }
    }

    /// Adds a session to `unanswered`. If the set is full, first removes the sessions that the control plane
    /// has ended. These accumulate because most initiators never log in again under the same name.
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
        let mut orders = self.buffers.session.take();
        let own = session.choice_of_volumes(&self.map, &self.exports);
        call(&mut session.front, own.as_ref().unwrap_or(&self.exports), &mut orders);
        self.timers.set(TimerKey::Session(connection), session.front.next_timer());
        self.session_outputs(now, connection, orders.drain(..), out);
        self.buffers.session.put(orders);
    }

    /// Executes the orders of a session's front end. After a login to a volume that another shard serves, the session
    /// moves to that shard together with its remaining orders.
    fn session_outputs(
        &mut self,
        now: Time,
        connection: ConnectionId,
        mut orders: impl Iterator<Item = SessionOutput>,
        out: &mut Outputs,
    ) {
        while let Some(order) = orders.next() {
            match order {
                SessionOutput::Send(bytes) => self.send_to_initiator(connection, bytes, out),
                SessionOutput::Submit { tag, volume, request } => {
                    self.submit(now, connection, tag, volume, request, out);
                }
                SessionOutput::Reservations { tag, volume, request } => {
                    self.request_reservations(now, connection, tag, volume, request, out);
                }
                SessionOutput::Abandon { tag } => {
                    self.with_gateway(out, |gateway, o| {
                        gateway.abandon(now, SessionId(connection.0), tag, o)
                    });
                }
                SessionOutput::RefreshExports => self.request_map_refresh(connection, out),
                SessionOutput::LoggedIn(login) => match login.volume.and_then(|id| self.layout.of_volume(id))
                {
                    Some(to) if to != self.shard => {
                        return self.begin_transfer(to, connection, login, orders.collect());
                    }
                    _ => self.logged_in(now, connection, login, self.map.version, out),
                },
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

    /// Checks that a session may make this request, and passes it to the gateway, or to the reader if it addresses a
    /// snapshot. The request gets a writer generation, by which owners reject superseded writers.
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
        let access = Access::of_request(&request);
        let is_read = access == Access::Read;
        let writer = map.writers.get(&volume).map(|writer| **writer).unwrap_or_default();

        if let Some(session) = self.sessions.open.get_mut(&connection) {
            session.requests += 1;

            // While a VM process is the volume's writer, other clients may not write.
            let is_bystander = session.login.as_ref().is_none_or(|login| login.process.is_none());
            if is_bystander && writer.process.is_some() && access == Access::Write {
                return self.session_completed(
                    now,
                    SessionId(connection.0),
                    tag,
                    Err(BlockError::InUse),
                    out,
                );
            }
        }

        if let Some(snapshot) = SnapshotId::from_export_id(volume) {
            return self.read_for_session(now, (SessionId(connection.0), tag), snapshot, request, out);
        }

        let size = map.volumes.get(&volume).filter(|_| self.is_gateway_of(volume)).map(|v| v.size);
        let key = |segment| map.segments.get(&segment).map(|info| -> SegmentKey { info.key });
        let session = SessionId(connection.0);
        if let Err(conflict) = self.sessions.check_access(&map, session, volume, access) {
            return self.work.push_back(Work::Complete { session, tag, result: Err(conflict) });
        }

        let generation = match (writer.process, is_read) {
            // While a VM process is the writer, the reads of other clients carry no generation. The gateway gives the
            // requests of a VM process that process's own generation.
            (Some(_), true) => Generation::NONE,
            // A client may write back what it has read, so its reads must fence the previous process too
            // (replication.md W1). A reservation must be able to fence them in turn (P1).
            (None, true) => writer.generation.max(Generation::INITIAL),
            (_, false) => writer.generation,
        };

        let from = gateway::Origin { session, tag, generation };
        self.with_gateway(out, |gateway: &mut gateway::Gateway, o| {
            gateway.submit(now, from, (volume, size), request, key, o);
        });
    }

    /// Returns the sessions with the nexus and the volume of a new login.
    fn sessions_of_nexus(&self, login: &SessionLogin) -> Vec<ConnectionId> {
        if login.nexus.is_empty() || login.volume.is_none() {
            return Vec::new();
        }
        let same = |s: &Session| {
            s.login.as_ref().is_some_and(|l| l.nexus == login.nexus && l.volume == login.volume)
        };
        self.sessions.open.iter().filter(|(_, s)| same(s)).map(|(c, _)| *c).collect()
    }

    /// Handles a login under the map version `seen`. It replaces any local session of the same nexus and volume
    /// (RFC 7143 6.3.5).
    fn logged_in(
        &mut self,
        now: Time,
        connection: ConnectionId,
        mut login: SessionLogin,
        seen: u64,
        out: &mut Outputs,
    ) {
        for old in self.sessions_of_nexus(&login) {
            self.session_closed(now, old, out);
            out.push(Output::SessionClose { connection: old, reason: CloseReason::Logout });
        }
        let Some(session) = self.sessions.open.get_mut(&connection) else { return };
        if let ClientKind::Vm(process) = session.client {
            // Trust the socket, not the export name. Only a CD-ROM, which nobody can write, is read anonymously.
            let writer = login.volume.and_then(|volume| self.map.writers.get(&volume)?.process);
            login.process = (writer != Some(ProcessId::NOBODY)).then_some(process);
        }
        session.held_output = Some(Vec::new());
        session.login = Some(login);
        session.seen = seen;
        self.show_reservations(now, connection, out);
        self.admit_process(now, connection, out);
        self.register(connection, out);
        // The response waits for the registration, so that the initiator's next login is registered after this one.
        if self.sessions.open.get(&connection).is_some_and(|session| session.registration.is_none()) {
            self.answer_login(connection, out);
        }
    }

    /// Sends a login response that is held back, unless the initiator has left requests unanswered.
    pub(crate) fn answer_login(&mut self, connection: ConnectionId, out: &mut Outputs) {
        let held = self.sessions.open.get(&connection).filter(|session| session.held_output.is_some());
        let Some(login) = held.and_then(|session| session.login.as_ref()) else { return };
        let key = login.volume.map(|volume| SessionKey { nexus: login.nexus.clone(), volume });
        if !key.is_some_and(|key| self.sessions.unanswered.contains(&key)) {
            self.finish_login(connection, out);
        }
    }

    /// Re-evaluates all sessions after the writer of a VM disk has changed.
    pub(crate) fn writers_changed(&mut self, now: Time, out: &mut Outputs) {
        for connection in self.sessions.open.keys().copied().collect::<Vec<_>>() {
            self.admit_process(now, connection, out);
        }
    }

    /// Re-evaluates the requests that a later generation has superseded (replication.md P3).
    pub(crate) fn review_superseded(&mut self, now: Time, out: &mut Outputs) {
        let mut actions = Vec::new();
        let check = |session, volume, access| self.sessions.check_access(&self.map, session, volume, access);
        self.gateway.review_superseded(now, &self.map, check, &mut actions);
        self.with_gateway(out, |_, o| o.extend(actions));
    }

    /// Serves a VM process while the control plane lists it as the volume's writer. A migration target may
    /// only read, and any other process waits.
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
        let volume = login.volume.and_then(|id| self.map.export_name(id));
        out.push(Output::Event(EngineEvent::LoggedIn {
            session: SessionId(connection.0),
            kind: session.kind,
            initiator: login.initiator.to_string(),
            volume,
        }));
        let unsaid = session.held_output.take().unwrap_or_default();
        out.extend(unsaid.into_iter().map(|bytes| Output::SessionSend { connection, bytes }));
    }

    /// Registers a session with the control plane, and holds its requests until that completes. NBD clients
    /// have no identity (nexus), so they are not registered. They are fenced only when their host's whole
    /// gateway is fenced.
    fn register(&mut self, connection: ConnectionId, out: &mut Outputs) {
        let (gateway, started) = self.gateway.id();
        let Some(open) = self.sessions.open.get_mut(&connection) else { return };
        let Some(login) = open.login.as_ref().filter(|l| !l.nexus.is_empty()) else { return };
        // A snapshot has no writes to fence.
        let Some(volume) = login.volume.filter(|id| SnapshotId::from_export_id(*id).is_none()) else {
            return;
        };
        let session = SessionId(connection.0);
        self.gateway.hold(session);
        if started {
            let nexus = login.nexus.clone();
            let seen = open.seen;
            let renews = open.registered;
            let registration = Registration { nexus, volume, gateway, session, seen, renews };
            open.registration = Some(registration.clone());
            out.push(Output::RegisterSession { connection, registration });
        }
    }

    /// Registers all sessions under the gateway's new incarnation.
    ///
    /// Sessions registered under an earlier incarnation must renew their registration. Their initiators may
    /// have failed over while this host was considered down, which only the control plane can tell.
    ///
    /// Sessions whose registration was still in flight are closed, and their initiators log in again. They
    /// are closed last, because closing a session makes the gateway send the other sessions' queued requests.
    /// These sessions must already be held by then.
    pub(crate) fn register_all(&mut self, now: Time, out: &mut Outputs) {
        let is_under_way = |s: &Session| s.registration.is_some() && s.registered.is_none();
        let open = self.sessions.open.iter();
        let (end, stay): (Vec<_>, Vec<_>) = open.map(|(c, s)| (*c, is_under_way(s))).partition(|(_, u)| *u);
        stay.into_iter().for_each(|(connection, _)| self.register(connection, out));
        end.into_iter().for_each(|(connection, _)| self.session_moved(now, connection, out));
    }

    /// Lets a registered session write, unless the gateway's incarnation has changed again. If the session
    /// has closed in the meantime, its registration is unused and is ended.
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
            self.start_change(connection, out);
        }
    }

    /// Closes a session whose initiator has or may have failed over. Its pending requests must no longer take
    /// effect.
    pub(crate) fn session_moved(&mut self, now: Time, connection: ConnectionId, out: &mut Outputs) {
        if let Some(session) = self.sessions.open.get_mut(&connection) {
            session.registration = None;
            self.session_closed(now, connection, out);
            out.push(Output::SessionClose { connection, reason: CloseReason::Logout });
        }
    }

    /// Closes those sessions of a newly salvaged volume that the map has replaced or ended. Only their fences kept these
    /// sessions from writing, and the salvage may have removed the fences.
    pub(crate) fn end_replaced_sessions(&mut self, now: Time, before: &ClusterMap, out: &mut Outputs) {
        let salvages =
            |map: &ClusterMap, volume| map.lineages.get(&volume).map_or(0, |lineage| lineage.salvages);
        let is_replaced = |of: &Registration| {
            let current = self.map.sessions.get(&SessionKey { nexus: of.nexus.clone(), volume: of.volume });
            current
                .is_none_or(|it| it.ended || it.gateway.host != of.gateway.host || it.session != of.session)
        };
        let must_end = |session: &Session| {
            let registration = session.registration.as_ref().filter(|_| session.registered.is_some());
            registration.is_some_and(|of| {
                salvages(before, of.volume) != salvages(&self.map, of.volume) && is_replaced(of)
            })
        };

        let ending = self.sessions.open.iter().filter(|(_, session)| must_end(session));
        for connection in Vec::from_iter(ending.map(|(connection, _)| *connection)) {
            self.session_moved(now, connection, out);
        }
    }

    /// Closes all iSCSI connections, including those that have authenticated but not finished their login.
    pub(crate) fn end_iscsi_sessions(&mut self, now: Time, out: &mut Outputs) {
        let iscsi = self.sessions.open.iter().filter(|(_, s)| matches!(s.front, FrontEnd::Iscsi(_)));
        for connection in Vec::from_iter(iscsi.map(|(connection, _)| *connection)) {
            self.session_closed(now, connection, out);
            out.push(Output::SessionClose { connection, reason: CloseReason::Logout });
        }
    }

    /// Sends a ping that the initiator must acknowledge.
    pub(crate) fn ping_initiator(&mut self, now: Time, connection: ConnectionId, out: &mut Outputs) {
        self.with_session(now, connection, out, |front, _, o| front.ping(o));
    }

    /// Returns whether the initiator may already have sent commands, or `None` if the session does not exist.
    /// An initiator whose login response is held back has sent none, and must not be pinged.
    pub fn is_in_use(&self, connection: ConnectionId) -> Option<bool> {
        self.sessions.open.get(&connection).map(|s| s.held_output.is_none())
    }

    /// Returns whether a session's login was answered, or its initiator has sent requests without waiting for the answer.
    /// Returns `None` if the session does not exist.
    pub fn is_logged_in(&self, connection: ConnectionId) -> Option<bool> {
        self.sessions.open.get(&connection).map(|s| s.held_output.is_none() || s.requests > 0)
    }

    /// Returns true if the shell should keep reading from the initiator.
    pub fn wants_input(&self, connection: ConnectionId) -> bool {
        self.sessions.open.get(&connection).is_some_and(|s| s.front.wants_input())
    }

    /// Returns the status of every open session.
    pub fn session_status(&self) -> Vec<SessionStatus> {
        let status = |(connection, s): (&ConnectionId, &Session)| SessionStatus {
            session: SessionId(connection.0),
            kind: s.kind,
            initiator: s.login.as_ref().map_or_else(String::new, |l| l.initiator.clone()),
            volume: s.login.as_ref().and_then(|l| l.volume),
            requests: s.requests,
            is_vm: matches!(s.client, ClientKind::Vm(_)),
        };
        self.sessions.open.iter().map(status).collect()
    }
}

#[cfg(test)]
mod tests;
