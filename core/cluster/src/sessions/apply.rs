//! Command handlers for initiator sessions. Sessions are registered so that a delayed
//! write through an earlier gateway can be fenced (replication.md H13).

use crate::apply::{Changed, Outcome, check_limit, check_text};
use crate::reservations::apply::session_lost;
use crate::{
    ClusterMap, CommandError, FenceTarget, MAX_ENDED_SESSIONS, MAX_NEXUS_BYTES, MAX_SESSIONS, Session,
    SessionKey, SingleResult,
};
use alloc::{string::String, vec::Vec};
use holdfast_types::{GatewayId, SessionId, VolumeId};

/// Registers a login as the current session of its nexus, and returns the earlier sessions to fence.
///
/// `seen` is the map version that the gateway knew at login. The login is rejected if another session of the
/// nexus may have registered after that version. The gateway may have been paused while the initiator failed
/// over, so its queued writes must not be executed. An initiator that is rejected wrongly just logs in again.
pub(crate) fn register(map: &mut ClusterMap, key: SessionKey, me: FenceTarget, seen: u64) -> Outcome {
    check_text("nexus name", &key.nexus, MAX_NEXUS_BYTES)?;
    if !map.volumes.contains_key(&key.volume) {
        return Err(CommandError::NoSuchVolume(key.volume));
    }

    let superseded =
        CommandError::NoSuchSession { host: map.host_name(me.gateway.host), session: me.session.0 };
    let FenceTarget { gateway, session } = me;
    // Record the session under the version that the map will have after this command.
    let registered = map.version + 1;

    let Some(current) = map.sessions.get_mut(&key) else {
        if seen < map.sessions_forgotten {
            return Err(superseded);
        }
        check_limit("initiator sessions", map.sessions.len(), MAX_SESSIONS)?;
        map.sessions.insert(
            key,
            Session { gateway, session, registered, ended: false, unfenced: Vec::new(), last_change: None },
        );
        return Ok((SingleResult::Fence(Vec::new()), Changed::Yes));
    };

    let before = FenceTarget { gateway: current.gateway, session: current.session };
    if before == me && !current.ended {
        // This is a retry. Return the same fence targets until the gateway confirms that it has fenced them.
        return Ok((SingleResult::Fence(current.unfenced.clone()), Changed::No));
    }
    if seen < current.registered {
        return Err(superseded);
    }

    // Add the previous session to the fence targets only if it may have writes in flight. It has none if it
    // ended, or if it was still waiting to fence its own predecessors.
    if !current.ended && current.unfenced.is_empty() {
        current.unfenced.push(before);
    }

    current.gateway = gateway;
    current.session = session;
    current.registered = registered;
    current.ended = false;
    current.last_change = None;
    let unfenced = current.unfenced.clone();

    session_lost(map, &key);
    Ok((SingleResult::Fence(unfenced), Changed::Yes))
}

/// Moves a session to its gateway's new incarnation, unless the initiator may have failed over in the
/// meantime.
///
/// Fails if a later login replaced the session. Also fails if the initiator has or had a session to the
/// volume through another host, because multipath initiators switch paths without notice.
pub(crate) fn renew(map: &mut ClusterMap, key: SessionKey, me: FenceTarget, was: GatewayId) -> Outcome {
    let superseded =
        CommandError::NoSuchSession { host: map.host_name(me.gateway.host), session: me.session.0 };
    let is_elsewhere = map.sessions.iter().any(|(k, s)| is_other_path((k, s), &key, me.gateway));
    let forgotten = map.sessions_forgotten;
    let Some(have) = map.sessions.get_mut(&key).filter(|s| !s.ended && s.session == me.session) else {
        return Err(superseded);
    };
    if have.gateway == me.gateway {
        return Ok((SingleResult::Fence(have.unfenced.clone()), Changed::No));
    }
    if have.gateway != was || is_elsewhere || have.registered < forgotten {
        return Err(superseded);
    }
    have.gateway = me.gateway;
    Ok((SingleResult::Fence(have.unfenced.clone()), Changed::Yes))
}

/// Returns true if a session has the same initiator and volume as `key` but uses a different host than
/// `gateway`.
fn is_other_path((other, session): (&SessionKey, &Session), key: &SessionKey, gateway: GatewayId) -> bool {
    other.volume == key.volume && session.gateway.host != gateway.host && other.initiator() == key.initiator()
}

/// Evicts the oldest ended session once there are more than `MAX_ENDED_SESSIONS`. Raises
/// `sessions_forgotten`, so that logins older than the evicted session are still rejected.
fn forget_old_ended(map: &mut ClusterMap) {
    let ended = map.sessions.iter().filter(|(_, s)| s.ended);
    if ended.clone().count() <= MAX_ENDED_SESSIONS {
        return;
    }
    let oldest = ended.min_by_key(|(_, s)| s.registered).map(|(key, s)| (key.clone(), s.registered));
    if let Some((key, registered)) = oldest
        && let Some(gone) = map.sessions.remove(&key)
    {
        // If the initiator has a session through another host, raise `sessions_forgotten` above every
        // existing registration. `renew` then rejects that session, whose queued writes may be older than
        // those of the evicted session.
        let is_path = |(k, s): (&SessionKey, &Session)| is_other_path((k, s), &key, gone.gateway);
        let until = if map.sessions.iter().any(is_path) { map.version + 1 } else { registered };
        map.sessions_forgotten = map.sessions_forgotten.max(until);
    }
}

pub(crate) fn fenced(
    map: &mut ClusterMap,
    nexus: String,
    gateway: GatewayId,
    session: SessionId,
    volume: VolumeId,
) -> Outcome {
    let have = map.sessions.get_mut(&SessionKey { nexus, volume });
    let have = have.filter(|s| s.gateway == gateway && s.session == session && !s.ended);
    let Some(have) = have else {
        return Err(CommandError::NoSuchSession { host: map.host_name(gateway.host), session: session.0 });
    };
    let changed = if have.unfenced.is_empty() { Changed::No } else { Changed::Yes };
    have.unfenced.clear();
    Ok((SingleResult::Done, changed))
}

pub(crate) fn end(
    map: &mut ClusterMap,
    nexus: String,
    gateway: GatewayId,
    session: SessionId,
    volume: VolumeId,
) -> Outcome {
    // Do not end a session that has unfenced predecessors, so that the next session of this nexus still
    // fences them.
    let own =
        |s: &&mut Session| s.gateway == gateway && s.session == session && s.unfenced.is_empty() && !s.ended;
    let key = SessionKey { nexus, volume };
    let Some(have) = map.sessions.get_mut(&key).filter(own) else {
        return Ok((SingleResult::Done, Changed::No));
    };
    have.ended = true;
    session_lost(map, &key);
    forget_old_ended(map);
    Ok((SingleResult::Done, Changed::Yes))
}
