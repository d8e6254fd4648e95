//! What else the initiator of a session has to the same volume: sessions under other ISIDs. With multipath all of them are
//! in use at once; with libiscsi, which draws an ISID for each login, all but the last are what it left behind.
//! The map cannot tell one from the other, and who holds the connections is asked (docs/decisions/0034).

use crate::{ClusterMap, FenceTarget, Session, SessionKey};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;

/// See the module's text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SiblingSessions {
    /// Those that have not ended, each with what it had still to fence itself: what is to be fenced if it was left.
    pub open: BTreeMap<SessionKey, Vec<FenceTarget>>,
    /// Another one may have been registered after the login: the initiator may have gone on by then.
    pub is_overtaken: bool,
}

impl SiblingSessions {
    /// What there is beside the session of `key`, whose gateway knew the map of version `seen` at the login.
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
    /// The session, last, and those that it had to fence.
    fn targets(&self) -> Vec<FenceTarget> {
        let me = FenceTarget { gateway: self.gateway, session: self.session };
        self.unfenced.iter().copied().chain([me]).collect()
    }
}
