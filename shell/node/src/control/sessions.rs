//! Registers initiators' sessions with control and has what their initiators left behind fenced in the logs of the
//! volume's segments, before the new one writes (replication.md R9, H13). A session waits for this as for
//! anything else: without a limit.
//!
//! Left behind are the earlier sessions of the same nexus, and of those under the initiator's other ISIDs the ones that nobody
//! uses any more (docs/decisions/0034).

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

/// A volume of many segments shall not take long, and its first fences not the room of everybody else's requests.
const MAX_CONCURRENT_FENCES: usize = 32;
/// A session of which nobody says for so long that its initiator is there counts as left. A node that stands still is declared
/// down well before.
const LIVENESS_TIMEOUT: Duration = Duration::from_secs(5);
/// A node that has not answered by then is asked again, if it is not down.
const QUERY_TIMEOUT: Duration = Duration::from_millis(500);

/// What is asked of control for sessions, one thing at a time for each nexus and volume: an initiator may log in and hang up
/// again and again while there is no quorum.
#[derive(Default)]
pub struct Registrations {
    in_flight: HashMap<(String, VolumeId), (SessionId, AbortHandle)>,
    /// Whoever ends a session has it. They are in no hurry, and only one of them asks again and again.
    end_lock: Arc<Mutex<()>>,
}

impl Registrations {
    /// Registers a session. What is still under way for an earlier one of its nexus is void.
    pub fn begin(&mut self, shared: &Arc<Shared>, connection: ConnectionId, registration: Registration) {
        let (nexus, session) = ((registration.nexus.clone(), registration.volume), registration.session);
        let task = tokio::spawn(register(shared.clone(), connection, registration));
        self.replace_task(nexus, session, task.abort_handle());
    }

    /// Control may forget a session that ended with nothing under way. One that was superseded meanwhile need not be forgotten.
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

/// Registers a session, or renews its registration, then tells the engine that it may write, or that its initiator went elsewhere.
async fn register(shared: Arc<Shared>, connection: ConnectionId, registration: Registration) {
    let moved = || shared.data.input(Input::SessionMoved(connection));
    let Registration { nexus, volume, gateway, session, seen, renews } = registration.clone();
    let command = match renews {
        None => Command::RegisterSession { nexus: nexus.clone(), gateway, session, volume, seen },
        Some(was) => Command::RenewSession { nexus: nexus.clone(), gateway, session, volume, was },
    };
    let Ok(CommandResult::Fence(targets)) = shared.propose_until_done(command).await else { return moved() };
    let (key, me) = (SessionKey { nexus: nexus.clone(), volume }, FenceTarget { gateway, session });
    // What earlier sessions left under way may be for any segment that there was when this one was registered.
    let map = shared.wait_for_newest_map().await;
    // One that is renewed was checked when it was registered, and its initiator has been nowhere else since.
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

/// Of an initiator's sessions, those that it does not use any more, or whose node does not answer.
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

/// Whether a session's initiator is still at the other end of it. Its node is asked for as long as it is up and does not know.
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

/// Whether the initiator of a session of this node is there; None: that is not known yet.
pub(super) async fn is_initiator_alive(shared: &Shared, target: FenceTarget) -> Option<bool> {
    let run = shared.map().nodes.get(&shared.node).map(|n| n.incarnation);
    // An earlier daemon's sessions had the same numbers.
    if run.is_none_or(|run| target.gateway.incarnation < run) {
        return Some(false);
    }
    shared.data.initiator_is_alive(target.session).await
}

/// Has control end a session that is fenced everywhere. It refuses where the volume was deleted, or a later login did it.
pub(super) async fn forget(shared: &Arc<Shared>, key: &SessionKey, target: FenceTarget) {
    let FenceTarget { gateway, session } = target;
    let SessionKey { nexus, volume } = key.clone();
    let fenced = Command::SessionFenced { nexus: nexus.clone(), gateway, session, volume };
    if shared.propose_until_done(fenced).await.is_ok() {
        let _ = shared.propose_until_done(Command::EndSession { nexus, gateway, session, volume }).await;
    }
}

/// Returns once all of these segments' logs have the fence.
pub(super) async fn fence_everywhere(
    shared: &Arc<Shared>,
    segments: impl Iterator<Item = SegmentKey>,
    target: FenceTarget,
) {
    let fence = |segment| fence(shared, segment, target);
    futures::stream::iter(segments).for_each_concurrent(MAX_CONCURRENT_FENCES, fence).await;
}

/// Returns once the segment's log has the fence, or the segment is gone.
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
