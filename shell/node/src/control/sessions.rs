//! Registers initiator sessions with the control plane.
//!
//! Before a new session may write, its initiator's stale sessions are fenced in the log of every segment of
//! the volume (replication.md R9, H13). As with all other I/O, the session waits without a timeout.
//!
//! Stale sessions are earlier sessions of the same nexus, and unused sessions under the initiator's other
//! ISIDs (docs/decisions/0034).

use super::{RETRY_DELAY, Shared, node_requests};
use futures::StreamExt;
use holdfast_cluster::{Command, CommandResult, FenceTarget, SessionKey, SiblingSessions};
use holdfast_engine::{Input, Registration};
use holdfast_types::{ConnectionId, SegmentKey, SessionId, VolumeId};
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::task::AbortHandle;

/// Maximum number of segments in which a session is fenced concurrently. The limit keeps fencing fast on
/// large volumes without crowding out other requests.
const MAX_CONCURRENT_FENCES: usize = 32;
/// Time after which a session counts as stale unless its node confirms that the initiator is alive. A hung
/// node is declared down much sooner.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(5);
/// Timeout for asking a node whether the initiator of a session is alive. The query is retried unless the
/// node is down.
const QUERY_TIMEOUT: Duration = Duration::from_millis(500);

/// Maximum time for which a login waits for its registration. Without a quorum, an initiator must still log in.
const LOGIN_DELAY: Duration = Duration::from_secs(1);

/// Session requests in flight to the control plane, at most one per nexus and volume. Without this limit, an
/// initiator that keeps reconnecting during a loss of quorum would pile up tasks.
#[derive(Default)]
pub struct Registrations {
    in_flight: HashMap<(String, VolumeId), (SessionId, AbortHandle)>,
    /// Lock that serialises `EndSession` proposals. They are not urgent, so only one retries at a time.
    end_lock: Arc<Mutex<()>>,
}

impl Registrations {
    /// Starts registering a session, and cancels any request for an earlier session of the same nexus.
    pub fn begin(&mut self, shared: &Arc<Shared>, connection: ConnectionId, registration: Registration) {
        let (nexus, session) = ((registration.nexus.clone(), registration.volume), registration.session);
        let shared = shared.clone();
        let task = tokio::spawn(async move {
            let mut registered = std::pin::pin!(register(shared.clone(), connection, registration));
            if tokio::time::timeout(LOGIN_DELAY, &mut registered).await.is_err() {
                shared.data.input(Input::RegistrationDelayed(connection));
                registered.await;
            }
        });
        self.replace_task(nexus, session, task.abort_handle());
    }

    /// Reports to the control plane that a session ended with no I/O in flight. Does nothing if a newer
    /// session has superseded it.
    pub fn end(&mut self, shared: &Arc<Shared>, registration: Registration) {
        let Registration { nexus, volume, gateway, session, .. } = registration;
        let key = (nexus.clone(), volume);
        if self.in_flight.get(&key).is_some_and(|(latest, _)| *latest != session) {
            return;
        }
        let (shared, turn) = (shared.clone(), self.end_lock.clone());
        let task = tokio::spawn(async move {
            let _turn = turn.lock().await;
            let _ = shared.propose_until_done(Command::EndSession { nexus, gateway, session, volume }).await;
        });
        self.replace_task(key, session, task.abort_handle());
    }

    fn replace_task(&mut self, nexus: (String, VolumeId), session: SessionId, task: AbortHandle) {
        self.in_flight.retain(|_, (_, task)| !task.is_finished());
        if let Some((_, earlier)) = self.in_flight.insert(nexus, (session, task)) {
            earlier.abort();
        }
    }
}

/// Registers or renews a session. Then notifies the engine that the session may write, or that its initiator
/// has moved elsewhere.
async fn register(shared: Arc<Shared>, connection: ConnectionId, registration: Registration) {
    let moved = || shared.data.input(Input::SessionMoved(connection));
    let Registration { nexus, volume, gateway, session, seen, renews } = registration.clone();
    let Some(targets) = propose(&shared, connection, &registration).await else { return moved() };
    let (key, me) = (SessionKey { nexus: nexus.clone(), volume }, FenceTarget { gateway, session });
    // Fetch the latest map, so that no segment is missed when earlier sessions are fenced below. Their
    // in-flight writes may target any segment that existed when this session was registered.
    let map = shared.wait_for_newest_map().await;
    // Find the initiator's other sessions to this volume, so that stale ones can be fenced. Skip this for a
    // renewal: the first registration did it, and the initiator has not logged in elsewhere since.
    let beside =
        if renews.is_none() { SiblingSessions::find(&map, &key, seen) } else { SiblingSessions::default() };
    if beside.is_overtaken && !is_in_use(&shared, me).await {
        return moved();
    }
    let left = stale_sessions(&shared, beside.open).await;
    for target in targets.iter().chain(left.values().flatten()) {
        fence_everywhere(&shared, map.segments_of(volume).map(|s| s.key), *target).await;
    }
    for (key, target) in left.iter().filter_map(|(key, targets)| Some((key, targets.last()?))) {
        forget(&shared, key, *target).await;
    }
    if !targets.is_empty() {
        let done = Command::SessionFenced { nexus, gateway, session, volume };
        if shared.propose_until_done(done).await.is_err() {
            return moved();
        }
    }
    shared.data.input(Input::SessionRegistered { connection, registration });
}

/// Records a session in the map, and returns its predecessors. Returns `None` if a later login may have replaced it.
async fn propose(
    shared: &Shared,
    connection: ConnectionId,
    registration: &Registration,
) -> Option<Vec<FenceTarget>> {
    let Registration { ref nexus, volume, gateway, session, mut seen, renews } = *registration;
    loop {
        let command = match renews {
            None => Command::RegisterSession { nexus: nexus.clone(), gateway, session, volume, seen },
            Some(was) => Command::RenewSession { nexus: nexus.clone(), gateway, session, volume, was },
        };
        if let Ok(CommandResult::Fence(targets)) = shared.propose_until_done(command).await {
            return Some(targets);
        }
        let map = shared.wait_for_newest_map().await;
        let rival = map.sessions.get(&SessionKey { nexus: nexus.clone(), volume });
        let rival = rival.filter(|rival| renews.is_none() && seen < rival.registered)?;
        if !rival.is_older_than_open_login(gateway, shared.data.is_logged_in(connection).await?) {
            return None;
        }
        seen = map.version;
    }
}

/// Returns the sessions that the initiator no longer uses, or whose node does not reply.
async fn stale_sessions(
    shared: &Arc<Shared>,
    sessions: BTreeMap<SessionKey, Vec<FenceTarget>>,
) -> BTreeMap<SessionKey, Vec<FenceTarget>> {
    let ask = async |(key, targets): (SessionKey, Vec<FenceTarget>)| {
        let in_use = is_in_use(shared, *targets.last()?);
        let in_use = tokio::time::timeout(LIVENESS_TIMEOUT, in_use).await.unwrap_or(false);
        (!in_use).then_some((key, targets))
    };
    futures::future::join_all(sessions.into_iter().map(ask)).await.into_iter().flatten().collect()
}

/// Returns true if the session's initiator is still alive. Polls the session's node until it gives a definite
/// reply or goes down.
async fn is_in_use(shared: &Arc<Shared>, session: FenceTarget) -> bool {
    while shared.map().nodes.get(&session.gateway.node).is_some_and(|n| n.state.is_responsive()) {
        let answer =
            tokio::time::timeout(QUERY_TIMEOUT, node_requests::is_initiator_alive(shared, session)).await;
        match answer {
            Ok(Some(is_there)) => return is_there,
            Ok(None) => tokio::time::sleep(RETRY_DELAY).await,
            Err(_) => {}
        }
    }
    false
}

/// Returns whether the initiator of a local session is alive, or `None` if that is not known yet.
pub(super) async fn is_initiator_alive(shared: &Shared, target: FenceTarget) -> Option<bool> {
    let run = shared.map().nodes.get(&shared.node).map(|n| n.incarnation);
    // Treat a session from before the daemon's last restart as dead. Do not look up its ID, because session
    // IDs are reused after a restart.
    if run.is_none_or(|run| target.gateway.incarnation < run) {
        return Some(false);
    }
    shared.data.initiator_is_alive(target.session).await
}

/// Ends a fully fenced session in the cluster map. The control plane rejects this if the volume was deleted
/// or a later login already ended the session.
pub(super) async fn forget(shared: &Arc<Shared>, key: &SessionKey, target: FenceTarget) {
    let FenceTarget { gateway, session } = target;
    let SessionKey { nexus, volume } = key.clone();
    let fenced = Command::SessionFenced { nexus: nexus.clone(), gateway, session, volume };
    if shared.propose_until_done(fenced).await.is_ok() {
        let _ = shared.propose_until_done(Command::EndSession { nexus, gateway, session, volume }).await;
    }
}

/// Fences `target` in all `segments`, and waits until every fence is committed.
pub(super) async fn fence_everywhere(
    shared: &Arc<Shared>,
    segments: impl Iterator<Item = SegmentKey>,
    target: FenceTarget,
) {
    let fence = |segment| fence(shared, segment, target);
    futures::stream::iter(segments).for_each_concurrent(MAX_CONCURRENT_FENCES, fence).await;
}

/// Fences `target` in one segment, retrying until the fence is committed or the segment is deleted.
pub(super) async fn fence(shared: &Arc<Shared>, segment: SegmentKey, target: FenceTarget) {
    loop {
        let map = shared.map();
        let Some(info) = map.segments.get(&segment.segment).filter(|s| s.key == segment) else { break };
        if node_requests::fence(shared, info.granted.owner, segment, target).await {
            break;
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}
