//! An initiator's session, which consists of exactly one connection.
//!
//! ```text
//! Login --> FullFeature --> Closed
//!    \________________________^
//! ```
//!
//! This module splits the stream into PDUs and passes each to the current phase.

use crate::{
    framer::{FrameError, Framer},
    full_feature::FullFeature,
    login::{Login, Progress},
    params::LOGIN_RECEIVE_BYTES,
    pdu::{Digests, Pdu, encode, request},
};
use alloc::{boxed::Box, string::String, sync::Arc, vec, vec::Vec};
use bytes::Bytes;
use core::fmt;
use holdfast_scsi::Reservations;
use holdfast_types::{
    BlockResult, ClientOrigin, CloseReason, Duration, ExportQuery, Exports, SessionId, SessionOutput, Time,
};

/// Timeout for the whole login phase.
pub const LOGIN_TIMEOUT: Duration = Duration::from_secs(15);
/// Idle time after which the target pings the initiator. A missing reply never closes the session; TCP
/// keepalive detects dead connections.
pub const PING_AFTER: Duration = Duration::from_secs(30);
/// Maximum amount of command data that a session has solicited or submitted to the volume. Further commands
/// queue in the session.
pub const MAX_IN_FLIGHT_BYTES: usize = 8 << 20;
/// Memory use above which a session stops reading input. It allows for [`MAX_IN_FLIGHT_BYTES`] plus the
/// unsolicited data (`FirstBurstLength`) of every command in the command window. An initiator that respects
/// the window stays below this limit.
pub const MAX_HELD_BYTES: usize = 24 << 20;

/// The settings that the gateway provides to a new session.
#[derive(Clone)]
pub struct SessionConfig {
    /// The portal's address as the initiator sees it, such as "127.0.0.1:3260", for SendTargets.
    pub portal: String,
    /// True if login requires CHAP, because other hosts can reach the portal.
    pub needs_chap: bool,
    pub origin: ClientOrigin,
    /// Random bytes, fresh for every session: the source of CHAP challenges.
    pub entropy: [u8; 32],
}

impl fmt::Debug for SessionConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SessionConfig").field("portal", &self.portal).finish_non_exhaustive()
    }
}

#[derive(Debug)]
enum Phase {
    Login {
        login: Box<Login>,
        deadline: Time,
        /// A login request that is waiting, without timeout, for a cluster map refresh. Later input stays
        /// unparsed until then.
        held: Option<Pdu>,
    },
    FullFeature(Box<FullFeature>),
    Closed,
}

/// An iSCSI session, which turns received bytes into bytes to send and block requests.
#[derive(Debug)]
pub struct Session {
    config: SessionConfig,
    framer: Framer,
    phase: Phase,
}

impl Session {
    /// Creates the session for a newly accepted connection.
    pub fn new(now: Time, id: SessionId, config: SessionConfig) -> Self {
        // Derive the session handle (TSIH) from `id`. It must not be zero (RFC 7143 11.13.4). Handles repeat
        // after 65535 sessions, which is harmless because they are never used for lookups.
        let tsih = (id.0 % u64::from(u16::MAX)) as u16 + 1;
        let login = Box::new(Login::new(config.clone(), tsih));
        Session {
            config,
            framer: Framer::default(),
            phase: Phase::Login { login, deadline: now + LOGIN_TIMEOUT, held: None },
        }
    }

    /// Processes received bytes, which may be split at any point.
    pub fn received(&mut self, now: Time, bytes: Bytes, exports: &Exports, out: &mut Vec<SessionOutput>) {
        if matches!(self.phase, Phase::Closed) {
            return;
        }

        self.framer.push(bytes);
        loop {
            let (digests, max_data) = match &self.phase {
                Phase::Login { held: Some(_), .. } => return,
                Phase::Login { .. } => (Digests::default(), LOGIN_RECEIVE_BYTES as usize),
                Phase::FullFeature(full) => (full.params.digests, full.max_receive_bytes as usize),
                Phase::Closed => return,
            };

            match self.framer.next(digests, max_data) {
                Ok(None) => return,
                Ok(Some(pdu)) => self.pdu(now, pdu, exports, out),
                Err(FrameError::HeaderDigest) => {
                    self.close(CloseReason::Protocol("header digest differs"), out)
                }
                Err(FrameError::TooLong) => {
                    self.close(CloseReason::Protocol("data segment is too long"), out)
                }
            }
        }
    }

    /// Continues the login after the cluster map refresh requested by [`SessionOutput::RefreshExports`].
    /// `found` is true if the refresh succeeded, so that `exports` is at least as recent as that request.
    pub fn lookup_finished(
        &mut self,
        now: Time,
        found: bool,
        exports: &Exports,
        out: &mut Vec<SessionOutput>,
    ) {
        let Phase::Login { login, deadline, held } = &mut self.phase else { return };
        let Some(pdu) = held.take() else { return };
        if !found && login.needed_lookup(&pdu, exports) == Some(ExportQuery::Volume) {
            *held = Some(pdu);
            return out.push(SessionOutput::RefreshExports);
        }
        *deadline = now + LOGIN_TIMEOUT;
        self.login(now, &pdu, exports, out);
        self.received(now, Bytes::new(), exports, out);
    }

    /// Handles the result of a submitted request.
    pub fn completed(
        &mut self,
        _now: Time,
        tag: u64,
        result: BlockResult,
        exports: &Exports,
        out: &mut Vec<SessionOutput>,
    ) {
        let Phase::FullFeature(full) = &mut self.phase else { return };
        full.completed(tag, result, exports, out);
        if let Some(reason) = full.finished() {
            self.close(reason, out);
        }
    }

    /// Sets the reservations against which new commands are checked. Applies the unit attentions and aborts of all changes
    /// since the last call.
    pub fn reservations_changed(
        &mut self,
        state: &Arc<Reservations>,
        exports: &Exports,
        out: &mut Vec<SessionOutput>,
    ) {
        if let Phase::FullFeature(full) = &mut self.phase {
            full.reservations_changed(state, exports, out);
        }
    }

    /// Handles a reset that another session of the volume has received.
    pub fn unit_reset(&mut self, cold: bool, out: &mut Vec<SessionOutput>) {
        let Phase::FullFeature(full) = &mut self.phase else { return };
        full.raise_reset();
        if cold && full.closing.is_none() {
            self.close(CloseReason::ColdReset, out);
        }
    }

    /// Records whether the initiator is reading its responses. While it is not, queued commands do not start,
    /// which bounds the unsent output.
    pub fn set_peer_reading(&mut self, takes: bool, exports: &Exports, out: &mut Vec<SessionOutput>) {
        if let Phase::FullFeature(full) = &mut self.phase {
            full.tasks.output_blocked = !takes;
            full.start_queued(exports, out);
        }
    }

    /// Sends a ping, which a live initiator or its host's TCP stack will acknowledge.
    pub fn ping(&mut self, out: &mut Vec<SessionOutput>) {
        if let Phase::FullFeature(full) = &mut self.phase {
            full.ping(out);
        }
    }

    /// Handles the creation, resize or deletion of a volume.
    pub fn exports_changed(&mut self, _now: Time, exports: &Exports, out: &mut Vec<SessionOutput>) {
        if let Phase::FullFeature(full) = &mut self.phase
            && let Some(reason) = full.exports_changed(exports, out)
        {
            self.close(reason, out);
        }
    }

    /// Handles the expiry of the timer from [`Session::next_timer`].
    pub fn timer(&mut self, now: Time, _exports: &Exports, out: &mut Vec<SessionOutput>) {
        match &mut self.phase {
            Phase::Login { deadline, held: None, .. } if now >= *deadline => {
                self.close(CloseReason::Timeout, out)
            }
            Phase::FullFeature(full) => full.ping_when_due(now, out),
            Phase::Login { .. } | Phase::Closed => {}
        }
    }

    /// Returns the time at which [`Session::timer`] should be called next.
    pub fn next_timer(&self) -> Option<Time> {
        match &self.phase {
            Phase::Login { held: Some(_), .. } => None,
            Phase::Login { deadline, .. } => Some(*deadline),
            Phase::FullFeature(full) => full.ping_at(),
            Phase::Closed => None,
        }
    }

    /// Returns true if more bytes may be read from the peer.
    pub fn wants_input(&self) -> bool {
        match &self.phase {
            Phase::Login { held: None, .. } => true,
            // Keep reading a limited amount while the login waits for a cluster map refresh. Otherwise a
            // disconnect would go unnoticed.
            Phase::Login { held: Some(_), .. } => self.framer.buffered() <= LOGIN_RECEIVE_BYTES as usize,
            Phase::FullFeature(full) => full.held_bytes() + self.framer.buffered() <= MAX_HELD_BYTES,
            Phase::Closed => false,
        }
    }

    /// Returns the number of bytes that are buffered or in flight to the volume. Used for metrics and tests.
    pub fn held_bytes(&self) -> usize {
        let held = match &self.phase {
            Phase::FullFeature(full) => full.held_bytes(),
            Phase::Login { .. } | Phase::Closed => 0,
        };
        held + self.framer.buffered()
    }

    fn pdu(&mut self, now: Time, pdu: Pdu, exports: &Exports, out: &mut Vec<SessionOutput>) {
        let closing = match &mut self.phase {
            Phase::Login { login, held, .. } => {
                if pdu.header.opcode() == request::LOGIN && login.needed_lookup(&pdu, exports).is_some() {
                    *held = Some(pdu);
                    return out.push(SessionOutput::RefreshExports);
                }
                return self.login(now, &pdu, exports, out);
            }
            Phase::FullFeature(full) => full.pdu(now, pdu, &self.config.portal, exports, out),
            Phase::Closed => None,
        };
        if let Some(reason) = closing {
            self.close(reason, out);
        }
    }

    fn login(&mut self, now: Time, pdu: &Pdu, exports: &Exports, out: &mut Vec<SessionOutput>) {
        let Phase::Login { login, .. } = &mut self.phase else { return };
        //= RFC 7143 6.3
        if pdu.header.opcode() != request::LOGIN {
            return self.close(CloseReason::Protocol("not a login request"), out);
        }
        let (header, text, progress) = login.request(pdu, exports);
        if let Progress::Established(established) = &progress {
            out.push(SessionOutput::LoggedIn(established.login.clone()));
        }
        out.extend(
            encode(header, vec![Bytes::from(text)], Digests::default()).into_iter().map(SessionOutput::Send),
        );
        match progress {
            Progress::More => {}
            Progress::Refused(reason) => self.close(reason, out),
            Progress::Established(established) => {
                self.phase = Phase::FullFeature(Box::new(FullFeature::new(now, established, exports)));
            }
        }
    }

    fn close(&mut self, reason: CloseReason, out: &mut Vec<SessionOutput>) {
        self.phase = Phase::Closed;
        self.framer = Framer::default();
        out.push(SessionOutput::Close(reason));
    }
}
