//! Tells the event log who was not let in and who does not let this node in: an expired certificate, a host of
//! another cluster, another version. At once when it begins, and then seldom, for what dials does so many times a
//! second. What merely is no peer (a port scan, a probe that hangs up) is a number on the page of metrics.

use super::Shared;
use super::events::Events;
use holdfast_net::{ConnectError, RefusalReason, RefusalStats};
use holdfast_types::NodeId;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::time::Instant;

/// Between two events about the same thing.
const LOG_INTERVAL: Duration = Duration::from_secs(600);
/// Between looks at which browsers were refused.
const BROWSER_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Runs for ever.
pub async fn report(shared: Arc<Shared>) -> anyhow::Result<()> {
    let mut told = LoggedRefusals::default();
    loop {
        shared.refusals.changed().await;
        let now = Instant::now();
        for (refusal, refused) in shared.refusals.snapshot() {
            if let Some(count) = told.take_unlogged(now, refusal, refused) {
                shared.events.refused(refusal, count, refused.last.ip());
            }
        }
    }
}

/// The same for browsers: cookies that nobody here signed, and pages of other servers that ask with somebody's session.
pub async fn report_browsers(shared: Arc<Shared>) -> anyhow::Result<()> {
    let (mut when, mut untold) = (RateLimiter::default(), BTreeMap::new());
    loop {
        tokio::time::sleep(BROWSER_POLL_INTERVAL).await;
        for (stranger, (count, from)) in shared.accepted.take_rejections() {
            let (before, last) = untold.entry(stranger).or_insert((0, None));
            (*before, *last) = (*before + count, from);
        }
        let now = Instant::now();
        untold.retain(|stranger, (count, from)| {
            let is_told = when.try_acquire(now, *stranger);
            if is_told {
                shared.events.browser_refused(*stranger, *count, *from);
            }
            !is_told
        });
    }
}

/// When something was last told.
struct RateLimiter<K>(BTreeMap<K, Instant>);

// Derived, it would ask for a default of K.
impl<K> Default for RateLimiter<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord> RateLimiter<K> {
    /// Whether it may be told now; it is then taken for told.
    fn try_acquire(&mut self, now: Instant, what: K) -> bool {
        let due = self.0.get(&what).is_none_or(|at| now - *at >= LOG_INTERVAL);
        if due {
            self.0.insert(what, now);
        }
        due
    }
}

/// What the event log was told of refused connections.
#[derive(Default)]
struct LoggedRefusals {
    limiter: RateLimiter<RefusalReason>,
    /// How many it knows of.
    known: BTreeMap<RefusalReason, u64>,
}

impl LoggedRefusals {
    /// How many connections the log does not know of, if it is to be told now.
    fn take_unlogged(&mut self, now: Instant, refusal: RefusalReason, refused: RefusalStats) -> Option<u64> {
        if matches!(refusal, RefusalReason::NotHoldfast | RefusalReason::TooSlow | RefusalReason::Closed) {
            return None;
        }
        let known = self.known.entry(refusal).or_default();
        let more = refused.count - *known;
        if more == 0 || !self.limiter.try_acquire(now, refusal) {
            return None;
        }
        *known = refused.count;
        Some(more)
    }
}

/// Tells the event log of nodes that do not let this one in, or are not the nodes that were meant.
pub struct ConnectFailureLog {
    events: Events,
    limiter: Mutex<RateLimiter<NodeId>>,
}

impl ConnectFailureLog {
    /// Nothing was told yet.
    pub fn new(events: Events) -> Self {
        Self { events, limiter: Mutex::default() }
    }

    /// A connection did not come about. That a node is silent is the failure detector's to say.
    pub fn report(&self, to: NodeId, error: &ConnectError) {
        let refused = matches!(error, ConnectError::NotThePeer { .. } | ConnectError::PeerRefuses { .. });
        let mut told = self.limiter.lock().unwrap_or_else(|e| e.into_inner());
        if refused && told.try_acquire(Instant::now(), to) {
            self.events.connect_failed(to, error);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_are_logged_immediately_and_then_rate_limited_with_a_count() {
        let (mut told, start) = (LoggedRefusals::default(), Instant::now());
        let refused = |count| RefusalStats { count, last: "192.0.2.7:40000".parse().unwrap() };
        assert_eq!(told.take_unlogged(start, RefusalReason::Expired, refused(1)), Some(1));
        assert_eq!(told.take_unlogged(start + LOG_INTERVAL / 2, RefusalReason::Expired, refused(300)), None);
        assert_eq!(
            told.take_unlogged(start + LOG_INTERVAL / 2, RefusalReason::OtherCluster, refused(2)),
            Some(2)
        );
        assert_eq!(told.take_unlogged(start + LOG_INTERVAL, RefusalReason::Expired, refused(301)), Some(300));
        assert_eq!(
            told.take_unlogged(start + LOG_INTERVAL * 3, RefusalReason::Expired, refused(301)),
            None,
            "none since"
        );
        assert_eq!(told.take_unlogged(start, RefusalReason::NotHoldfast, refused(9)), None, "a port scan");
    }
}
