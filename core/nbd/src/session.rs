//! The state machine of an NBD connection. The current phase determines how input is parsed.

use crate::{
    command::{Header, Transmission},
    input::Input,
    negotiate::{Negotiation, Step, needed_lookup},
    wire,
};
use alloc::{string::String, vec::Vec};
use bytes::{Buf, BufMut, Bytes};
use holdfast_types::{
    BlockResult, CloseReason, Duration, ExportQuery, Exports, SessionId, SessionLogin, SessionOutput, Time,
    VolumeId,
};

/// The settings of an NBD session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SessionConfig {
    /// Time after which a client that has not opened a volume is disconnected.
    pub handshake_timeout: Duration,
    /// True if only the daemon or a VM's process can reach the socket. The export name may then name a process.
    pub for_vms: bool,
}

impl Default for SessionConfig {
    fn default() -> Self {
        Self { handshake_timeout: Duration::from_secs(15), for_vms: false }
    }
}

/// The server side of one NBD connection.
///
/// The server sends the first message, which [`Session::start`] emits. Calling it is optional:
/// [`Session::next_timer`] is due immediately, and [`Session::timer`] also sends the greeting.
#[derive(Debug)]
pub struct Session {
    id: SessionId,
    for_vms: bool,
    is_read_only: bool,
    opened: Time,
    deadline: Time,
    /// The time of the last input, or the end of the last wait for a cluster map refresh. It is used to
    /// exclude those waits from the handshake timeout.
    last_activity: Time,
    input: Input,
    /// An option that is waiting, without timeout, for a cluster map refresh. Later input stays unparsed
    /// until then.
    held: Option<(u32, Bytes)>,
    phase: Phase,
}

#[derive(Debug)]
enum Phase {
    /// The greeting has not been sent yet.
    New,
    /// Waiting for the client's flags.
    Greeted,
    Options(Negotiation),
    Commands(Transmission),
    Closed,
}

impl Session {
    /// Creates the session for a newly accepted connection.
    pub fn new(now: Time, id: SessionId, config: SessionConfig) -> Self {
        let deadline = now + config.handshake_timeout;
        let input = Input::default();
        let held = None;
        Self {
            id,
            for_vms: config.for_vms,
            is_read_only: false,
            opened: now,
            deadline,
            last_activity: now,
            input,
            held,
            phase: Phase::New,
        }
    }

    /// Announces every export as read-only. The caller must still refuse the writes of a client that ignores this.
    #[must_use]
    pub fn read_only(self) -> Self {
        Self { is_read_only: true, ..self }
    }

    pub fn id(&self) -> SessionId {
        self.id
    }

    /// Sends the greeting, unless it has been sent already.
    pub fn start(&mut self, out: &mut Vec<SessionOutput>) {
        if !matches!(self.phase, Phase::New) {
            return;
        }
        let mut greeting = Vec::with_capacity(18);
        greeting.put_u64(wire::INIT_MAGIC);
        greeting.put_u64(wire::OPTION_MAGIC);
        greeting.put_u16(wire::FLAG_FIXED_NEWSTYLE | wire::FLAG_NO_ZEROES);
        out.push(SessionOutput::Send(greeting.into()));
        self.phase = Phase::Greeted;
    }

    /// Processes bytes received from the client.
    pub fn received(&mut self, now: Time, bytes: Bytes, exports: &Exports, out: &mut Vec<SessionOutput>) {
        self.start(out);
        if let Phase::Closed = self.phase {
            return;
        }
        self.last_activity = now;
        self.input.push(bytes);
        self.read(exports, out);
    }

    /// Continues negotiation after the cluster map refresh requested by [`SessionOutput::RefreshExports`].
    /// `found` is true if the refresh succeeded, so that `exports` is at least as recent as that request.
    pub fn lookup_finished(
        &mut self,
        now: Time,
        found: bool,
        exports: &Exports,
        out: &mut Vec<SessionOutput>,
    ) {
        let Some((number, data)) = self.held.take() else { return };
        if !found && needed_lookup(number, &data, exports, self.for_vms) == Some(ExportQuery::Volume) {
            self.held = Some((number, data));
            return out.push(SessionOutput::RefreshExports);
        }
        // Extend the handshake deadline by the time spent waiting for the cluster map.
        self.deadline += now.since(self.last_activity);
        self.last_activity = now;
        self.option(number, data, exports, out);
        self.read(exports, out);
    }

    /// Handles the result of a submitted request. Unknown tags are ignored.
    pub fn completed(
        &mut self,
        _now: Time,
        tag: u64,
        result: BlockResult,
        exports: &Exports,
        out: &mut Vec<SessionOutput>,
    ) {
        let Phase::Commands(transmission) = &mut self.phase else { return };
        if let Some(reason) = transmission.completed(tag, result, out) {
            return self.close(reason, out);
        }
        self.read(exports, out);
    }

    /// Records whether the client is reading its replies. While it is not, no new command starts, which
    /// bounds the unsent output.
    pub fn set_peer_reading(&mut self, takes: bool, exports: &Exports, out: &mut Vec<SessionOutput>) {
        if let Phase::Commands(transmission) = &mut self.phase {
            transmission.output_blocked = !takes;
            self.read(exports, out);
        }
    }

    /// Handles the creation, resize or deletion of a volume. A client of a deleted volume is disconnected
    /// once its commands have completed. A new size applies from the next command.
    pub fn exports_changed(&mut self, _now: Time, exports: &Exports, out: &mut Vec<SessionOutput>) {
        self.end_if_due(exports, out);
    }

    /// Handles the expiry of the timer from [`Session::next_timer`].
    pub fn timer(&mut self, now: Time, _exports: &Exports, out: &mut Vec<SessionOutput>) {
        self.start(out);
        let is_late = self.held.is_none() && now >= self.deadline;
        if matches!(self.phase, Phase::Greeted | Phase::Options(_)) && is_late {
            self.close(CloseReason::Timeout, out);
        }
    }

    /// Returns the time at which [`Session::timer`] should be called next.
    pub fn next_timer(&self) -> Option<Time> {
        match self.phase {
            Phase::New => Some(self.opened),
            Phase::Options(_) if self.held.is_some() => None,
            Phase::Greeted | Phase::Options(_) => Some(self.deadline),
            Phase::Commands(_) | Phase::Closed => None,
        }
    }

    /// Returns true if more bytes may be read from the client. False applies back-pressure, for example at
    /// the in-flight limit.
    pub fn wants_input(&self) -> bool {
        match &self.phase {
            Phase::New | Phase::Greeted => true,
            // Keep reading a limited amount while an option waits for a cluster map refresh. Otherwise a
            // disconnect would go unnoticed.
            Phase::Options(_) => self.held.is_none() || self.input.len() <= wire::MAX_OPTION_BYTES,
            Phase::Commands(transmission) => transmission.can_accept_command(),
            Phase::Closed => false,
        }
    }

    /// Returns the volume that the client has opened, if any.
    pub fn volume(&self) -> Option<VolumeId> {
        match &self.phase {
            Phase::Commands(transmission) => Some(transmission.volume()),
            _ => None,
        }
    }

    /// Processes complete messages from the input while there is capacity.
    fn read(&mut self, exports: &Exports, out: &mut Vec<SessionOutput>) {
        while self.read_one(exports, out) {}
        self.end_if_due(exports, out);
    }

    fn read_one(&mut self, exports: &Exports, out: &mut Vec<SessionOutput>) -> bool {
        match &mut self.phase {
            Phase::Greeted => self.read_client_flags(out),
            Phase::Options(_) => self.read_option(exports, out),
            Phase::Commands(_) => self.read_command(exports, out),
            Phase::New | Phase::Closed => false,
        }
    }

    fn read_client_flags(&mut self, out: &mut Vec<SessionOutput>) -> bool {
        let Some(flags) = self.input.peek::<{ wire::CLIENT_FLAGS_LEN }>() else { return false };
        self.input.skip(flags.len());
        match Negotiation::new(u32::from_be_bytes(flags), self.for_vms, self.is_read_only) {
            Some(negotiation) => self.phase = Phase::Options(negotiation),
            None => self.close(CloseReason::Protocol("unknown client flags"), out),
        }
        true
    }

    /// Handles the next negotiation option if it has arrived completely. Returns true if the caller may read on.
    fn read_option(&mut self, exports: &Exports, out: &mut Vec<SessionOutput>) -> bool {
        if self.held.is_some() {
            return false;
        }

        let Some(header) = self.input.peek::<{ wire::OPTION_HEADER_LEN }>() else { return false };
        let mut header = header.as_slice();
        if header.get_u64() != wire::OPTION_MAGIC {
            self.close(CloseReason::Protocol("expected an option"), out);
            return false;
        }

        let number = header.get_u32();
        let len = header.get_u32() as usize;
        if len > wire::MAX_OPTION_BYTES {
            self.close(CloseReason::Protocol("an option is too long"), out);
            return false;
        }
        if self.input.len() < wire::OPTION_HEADER_LEN + len {
            return false;
        }

        self.input.skip(wire::OPTION_HEADER_LEN);
        let data = self.input.take_whole(len);

        // Hold the option back until the list of exports has been refreshed.
        if needed_lookup(number, &data, exports, self.for_vms).is_some() {
            self.held = Some((number, data));
            out.push(SessionOutput::RefreshExports);
            return false;
        }

        self.option(number, data, exports, out);
        true
    }

    fn option(&mut self, number: u32, data: Bytes, exports: &Exports, out: &mut Vec<SessionOutput>) {
        let Phase::Options(negotiation) = &mut self.phase else { return };
        match negotiation.option(number, data, exports, out) {
            Step::Stay => {}
            Step::Close(reason) => self.close(reason, out),
            Step::Transmit(agreed) => {
                let initiator = String::new();
                let nexus = String::new();
                let volume = Some(agreed.volume);
                let process = agreed.process;
                let login = SessionLogin { initiator, nexus, volume, process, chap_user: None };
                out.push(SessionOutput::LoggedIn(login));
                self.phase = Phase::Commands(Transmission::new(agreed));
            }
        }
    }

    fn read_command(&mut self, exports: &Exports, out: &mut Vec<SessionOutput>) -> bool {
        let Phase::Commands(transmission) = &mut self.phase else { return false };
        if !transmission.can_accept_command() {
            return false;
        }
        let Some(header) = self.input.peek::<{ wire::REQUEST_LEN }>() else { return false };
        let Some(header) = Header::parse(&header) else {
            self.close(CloseReason::Protocol("expected a command"), out);
            return false;
        };
        if header.payload() > wire::MAX_PAYLOAD_BYTES as usize {
            self.close(CloseReason::Protocol("a write is too long"), out);
            return false;
        }
        if self.input.len() < wire::REQUEST_LEN + header.payload() {
            return false;
        }
        self.input.skip(wire::REQUEST_LEN);
        let data = self.input.take(header.payload());
        transmission.command(header, data, exports, out);
        true
    }

    fn end_if_due(&mut self, exports: &Exports, out: &mut Vec<SessionOutput>) {
        if let Phase::Commands(transmission) = &self.phase
            && let Some(reason) = transmission.close_reason(exports)
        {
            self.close(reason, out);
        }
    }

    fn close(&mut self, reason: CloseReason, out: &mut Vec<SessionOutput>) {
        self.phase = Phase::Closed;
        self.input.clear();
        self.held = None;
        out.push(SessionOutput::Close(reason));
    }
}
