//! The interface from a front-end session to the engine. iSCSI and NBD sessions produce the same outputs, so
//! the engine and the shell handle both alike.
//!
//! A session gives each request a tag that is unique within the session. The engine returns the result with
//! that tag exactly once, with no time limit.

use crate::{BlockRequest, ProcessId, ReservationRequest, VolumeId};
use alloc::string::String;
use bytes::Bytes;
use core::fmt;

/// An action that a session requests from the engine. Actions take effect in the order emitted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SessionOutput {
    /// Sends bytes to the peer.
    Send(Bytes),
    /// Submits a request to a volume. The result is returned with the same tag.
    Submit {
        /// Request ID, unique within the session.
        tag: u64,
        volume: VolumeId,
        request: BlockRequest,
    },
    /// Reads or changes the reservations of a volume. The result is returned like that of a `Submit`, after the
    /// session has been given the resulting reservations. The request is never abandoned. iSCSI only.
    Reservations { tag: u64, volume: VolumeId, request: ReservationRequest },
    /// The peer abandoned a request and may retry it over another path. Any part of a write that has not
    /// reached the volume yet must never reach it. The result is still delivered once the volume is
    /// available.
    Abandon { tag: u64 },
    /// Requests a newer cluster map, because the local map may be too old to answer the peer's
    /// [`crate::ExportQuery`]. The session waits until the engine has tried to fetch a map that is at least
    /// as recent as the query.
    RefreshExports,
    /// The peer has logged in, so any older session of the same nexus must be closed. An iSCSI session emits
    /// its login response after this output, and the engine may delay that response.
    LoggedIn(SessionLogin),
    /// Ends the session and closes the connection after all earlier output has been sent.
    Close(CloseReason),
}

/// The initiator and the target of a login.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SessionLogin {
    /// The name that the initiator presented. Empty for NBD.
    pub initiator: String,
    /// The iSCSI initiator name and ISID, which identify an initiator port on every gateway. Empty for NBD,
    /// which has no equivalent.
    pub nexus: String,
    /// The session's volume, or `None` for a discovery session.
    pub volume: Option<VolumeId>,
    /// The VM process that the client specified in the export name. NBD only.
    pub process: Option<ProcessId>,
    /// The CHAP account whose secret the initiator has proven. iSCSI only.
    pub chap_user: Option<String>,
}

/// The reason why a session ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CloseReason {
    Logout,
    /// The peer violated the protocol. The string describes the violation.
    Protocol(&'static str),
    AuthenticationFailed,
    /// Authentication is required, but no secret is configured.
    NoSecret,
    /// The peer asked for a volume that does not exist.
    NoSuchTarget,
    /// The host does not know its exports yet.
    NotReady,
    /// The peer did not finish its login in time.
    Timeout,
    /// The volume was deleted.
    VolumeGone,
    /// The peer closed the connection.
    PeerClosed,
    /// An initiator of the volume sent TARGET COLD RESET.
    ColdReset,
    /// The peer is not among the volume's clients, or is no longer among them.
    NotAClient,
}

impl fmt::Display for CloseReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CloseReason::Logout => f.write_str("logged out"),
            CloseReason::Protocol(what) => write!(f, "protocol error: {what}"),
            CloseReason::AuthenticationFailed => f.write_str("authentication failed"),
            CloseReason::NoSecret => f.write_str("CHAP is needed and no secret is set"),
            CloseReason::NoSuchTarget => f.write_str("no such target"),
            CloseReason::NotReady => f.write_str("this host does not know the volumes yet"),
            CloseReason::Timeout => f.write_str("login timed out"),
            CloseReason::VolumeGone => f.write_str("the volume was deleted"),
            CloseReason::ColdReset => f.write_str("an initiator reset the target"),
            CloseReason::NotAClient => f.write_str("the volume is not open to this client"),
            CloseReason::PeerClosed => f.write_str("the peer closed the connection"),
        }
    }
}
