//! Finds sibling sessions: sessions of the same initiator to the same volume under other ISIDs.
//!
//! With multipath, all siblings are in use at once. With libiscsi, which picks a random ISID for each login,
//! all but the latest are abandoned. The map cannot distinguish these cases, so the hosts that hold the
//! connections are queried (docs/design/clients.md#abandoned-sessions).

use crate::{ClusterMap, FenceTarget, Session, SessionKey};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// The other sessions that a session's initiator has to the same volume.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SiblingSessions {
    /// The siblings that have not ended. Each value lists the sessions to fence if that sibling is abandoned:
    /// its unfenced predecessors and itself.
    pub open: BTreeMap<SessionKey, Vec<FenceTarget>>,
    /// True if a sibling may have been registered after this session's login. The initiator may then already
    /// have switched to that sibling.
    pub is_overtaken: bool,
}

impl SiblingSessions {
    /// Finds the siblings of the session `key`. `seen` is the map version that its gateway knew at login.
    pub fn find(map: &ClusterMap, key: &SessionKey, seen: u64) -> Self {
        let is_beside = |other: &SessionKey| {
            other != key && other.volume == key.volume && other.initiator() == key.initiator()
        };
        let others = map.sessions.iter().filter(|(other, _)| is_beside(other));
        let is_overtaken = map.sessions_forgotten > seen || others.clone().any(|(_, s)| s.registered > seen);
        let open = others.filter(|(_, s)| !s.ended).map(|(key, s)| (key.clone(), s.targets())).collect();
        Self { open, is_overtaken }
    }
}

impl Session {
    /// Returns true if this registered session is certainly older than a login of the same nexus that is still open.
    ///
    /// A gateway closes the older of two such logins. A login that is not answered yet has sent no request, so it
    /// comes after everything that is registered.
    pub fn is_older_than_open_login(&self, gateway: holdfast_types::GatewayId, is_answered: bool) -> bool {
        self.gateway == gateway || !is_answered
    }

    /// Returns the session's unfenced predecessors, followed by the session itself.
    fn targets(&self) -> Vec<FenceTarget> {
        let me = FenceTarget { gateway: self.gateway, session: self.session };
        self.unfenced.iter().copied().chain([me]).collect()
    }
}
