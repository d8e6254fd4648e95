//! The records of initiator sessions, and the CHAP account.

use alloc::{string::String, vec::Vec};
use core::fmt;
use holdfast_types::{GatewayId, SessionId, VolumeId};
use serde::{Deserialize, Serialize};

/// An initiator's nexus and the volume that it writes to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SessionKey {
    /// The name by which the initiator identifies itself; for iSCSI, its initiator name and ISID. It is the
    /// same on every gateway.
    pub nexus: String,
    pub volume: VolumeId,
}

impl SessionKey {
    /// Returns the initiator name: the `NAME` part of the nexus `NAME,i,0xISID` (RFC 7143 4.2.7.1).
    pub fn initiator(&self) -> &str {
        initiator_of(&self.nexus)
    }
}

pub(crate) fn initiator_of(nexus: &str) -> &str {
    nexus.rsplit_once(",i,").map_or(nexus, |(name, _)| name)
}

/// The current session of a nexus, and its predecessors that are not fenced yet (replication.md H13).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    pub gateway: GatewayId,
    pub session: SessionId,
    /// The map version at which this session was registered. Another login of the nexus is rejected as
    /// outdated if its gateway knew only an earlier version.
    pub registered: u64,
    /// True if the session logged out with no requests in flight. The record is kept only to reject older
    /// logins.
    pub ended: bool,
    /// Earlier sessions that must be fenced in a segment's log before this session writes to that segment.
    pub unfenced: Vec<crate::FenceTarget>,
    /// The tag of the last request with which this session changed the reservations (replication.md P6).
    pub last_change: Option<u64>,
}

/// A CHAP account. Its secret is never printed.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Chap {
    pub user: String,
    pub secret: String,
}

impl fmt::Debug for Chap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Chap({})", self.user)
    }
}
