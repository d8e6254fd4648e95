//! Fences and ends sessions that no gateway holds any more ([`abandoned_sessions`]).
//!
//! This cleanup is not urgent, because a new login under the same name fences the old session anyway.

use crate::fencing::Fences;
use crate::session::EndFenced;
use crate::{Context, Procedure, Reply};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{sync::Arc, vec::Vec};
use core::convert::Infallible;
use core::task::{Poll, ready};
use holdfast_cluster::{ClusterMap, FenceTarget, SessionKey, abandoned_sessions};
use holdfast_types::{Duration, HostId, SessionId, Time};

/// The daemon's interval between scans. A session is ended only if two consecutive scans find it abandoned.
pub const SCAN_INTERVAL: Duration = Duration::from_secs(30);
/// Time without progress after which the fencing of a session is left to the next scan.
const FENCE_TIMEOUT: Duration = Duration::from_secs(5);

/// Asks the engine for its open sessions. The result is `None` if the engine does not answer.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct ListSessions(pub Reply<Option<BTreeSet<SessionId>>>);

/// Ends abandoned sessions for as long as the daemon runs.
pub struct EndAbandonedSessions {
    host: HostId,
    interval: Duration,
    /// The result of the last scan.
    found: BTreeMap<SessionKey, FenceTarget>,
    /// The sessions that the last two scans have found, and that are not handled yet.
    due: Vec<(SessionKey, FenceTarget)>,
    state: State,
}

enum State {
    Choosing,
    Sleeping(Time),
    ReadingMap,
    /// The map must be older than the list of open sessions.
    Listing(Arc<ClusterMap>),
    Fencing {
        key: SessionKey,
        session: FenceTarget,
        fences: Fences,
    },
    Ending(EndFenced),
}

impl EndAbandonedSessions {
    pub fn new(host: HostId, interval: Duration) -> Self {
        Self { host, interval, found: BTreeMap::new(), due: Vec::new(), state: State::Choosing }
    }

    fn choose(&mut self, now: Time, map: &ClusterMap) -> State {
        let Some((key, session)) = self.due.pop() else { return State::Sleeping(now + self.interval) };
        let mut targets = map.sessions.get(&key).map(|known| known.unfenced.clone()).unwrap_or_default();
        targets.push(session);
        let fences = Fences::of_volume(map, key.volume, &targets);
        State::Fencing { key, session, fences }
    }
}

impl Procedure for EndAbandonedSessions {
    type Action = ListSessions;
    type Outcome = Infallible;

    /// Looks forever for sessions that the map lists for this host, but that are no longer open here. It fences and ends
    /// each of them.
    fn advance(&mut self, cx: &mut Context<'_, ListSessions>) -> Poll<Infallible> {
        loop {
            self.state = match &mut self.state {
                State::Choosing => self.choose(cx.now, cx.map),
                State::Sleeping(until) => {
                    ready!(cx.wait_until(*until));
                    if cx.map.sessions.values().all(|session| session.ended) {
                        State::Choosing
                    } else {
                        State::ReadingMap
                    }
                }
                // A stale map could lack segments to which a session has written.
                State::ReadingMap => State::Listing(ready!(cx.newest_map())),
                State::Listing(map) => {
                    if let Some(open) = ready!(cx.act(ListSessions)) {
                        // A session is due only if two listings in a row have found it abandoned.
                        let found_now = abandoned_sessions(map, self.host, &open);
                        let found_before = core::mem::replace(&mut self.found, found_now);
                        let found_twice = found_before
                            .into_iter()
                            .filter(|(key, session)| self.found.get(key) == Some(session));
                        self.due.extend(found_twice);
                    }
                    State::Choosing
                }
                State::Fencing { key, session, fences } => match fences.advance(cx) {
                    Poll::Ready(()) => State::Ending(EndFenced::new(key.clone(), *session)),
                    Poll::Pending if fences.is_stuck(cx, FENCE_TIMEOUT) => State::Choosing,
                    Poll::Pending => return Poll::Pending,
                },
                State::Ending(end) => {
                    ready!(end.advance(cx));
                    State::Choosing
                }
            };
        }
    }
}
