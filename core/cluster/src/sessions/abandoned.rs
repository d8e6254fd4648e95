//! Finds initiator sessions that are still registered in the cluster map but no longer open.
//!
//! When an initiator or its host's daemon dies, the session's in-flight requests may still arrive. The
//! control plane therefore keeps the session until a later session of the same nexus (initiator name and
//! ISID) has fenced it. Many initiators use a new nexus on every start (libiscsi's ISIDs are random). Without
//! this cleanup, their sessions would accumulate.

use crate::{ClusterMap, FenceTarget, SessionKey};
use alloc::collections::{BTreeMap, BTreeSet};
use holdfast_types::{HostId, SessionId};

/// Returns the abandoned sessions that `host` must fence and end.
///
/// Each host handles the sessions of its own gateway. The responsive host with the lowest ID also handles the sessions
/// of former members, and those of absent hosts that lock all other clients out with a RESERVE (6).
/// `open` lists the daemon's open sessions and must be read after `map`.
pub fn abandoned_sessions(
    map: &ClusterMap,
    host: HostId,
    open: &BTreeSet<SessionId>,
) -> BTreeMap<SessionKey, FenceTarget> {
    let Some(run) = map.hosts.get(&host).map(|n| n.incarnation) else { return BTreeMap::new() };
    let is_first = map.members().find(|it| it.state.is_responsive()).is_some_and(|first| first.id == host);
    let is_holder = |key: &SessionKey| {
        map.reservations_of(key.volume).is_some_and(|state| state.reserve6_holder() == Some(&key.nexus))
    };
    let is_abandoned = |key: &SessionKey, of: &FenceTarget| match of.gateway.host == host {
        // Session IDs are reused across daemon incarnations, so check the incarnation too.
        true => of.gateway.incarnation < run || !open.contains(&of.session),
        false => {
            is_first
                && map
                    .hosts
                    .get(&of.gateway.host)
                    .is_none_or(|host| host.is_expelled || !host.state.is_responsive() && is_holder(key))
        }
    };
    let kept = map.sessions.iter().filter(|(_, s)| !s.ended);
    let named = kept.map(|(key, s)| (key, FenceTarget { gateway: s.gateway, session: s.session }));
    named.filter(|(key, of)| is_abandoned(key, of)).map(|(key, of)| (key.clone(), of)).collect()
}
