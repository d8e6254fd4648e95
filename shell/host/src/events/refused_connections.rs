//! Logs refused connections in both directions, for example due to an expired certificate, another cluster or
//! another version.
//!
//! The first refusal is logged immediately. Later ones are rate-limited, because peers reconnect many times
//! per second. Port scans and probes that hang up are only counted in the metrics.

use crate::callers::AcceptedTokens;
use crate::events::Events;
use holdfast_events::PathChange;
use holdfast_net::{ConnectError, RefusalReason, RefusalStats, Refusals};
use holdfast_types::HostId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// Minimum interval between two events with the same cause.
const LOG_INTERVAL: Duration = Duration::from_secs(600);
/// Interval between checks for refused browser requests.
const BROWSER_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Logs refused incoming connections. Never returns.
pub async fn report(events: Events, refusals: Refusals) -> anyhow::Result<()> {
    let mut told = LoggedRefusals::default();
    loop {
        refusals.changed().await;
        let now = Instant::now();
        for (refusal, refused) in refusals.snapshot() {
            if let Some(count) = told.take_unlogged(now, refusal, refused) {
                events.refused(refusal, count, refused.last.ip());
            }
        }
    }
}

/// Logs refused browser requests: forged session cookies and cross-site requests. Never returns.
pub async fn report_browsers(events: Events, accepted: AcceptedTokens) -> anyhow::Result<()> {
    let mut when = RateLimiter::default();
    let mut untold = BTreeMap::new();
    loop {
        tokio::time::sleep(BROWSER_POLL_INTERVAL).await;
        for (stranger, (count, from)) in accepted.take_rejections() {
            let (before, last) = untold.entry(stranger).or_insert((0, None));
            *before += count;
            *last = from;
        }
        let now = Instant::now();
        untold.retain(|stranger, (count, from)| {
            let is_told = when.try_acquire(now, *stranger);
            if is_told {
                events.browser_refused(*stranger, *count, *from);
            }
            !is_told
        });
    }
}

/// Rate limiter that allows one event per key in each `LOG_INTERVAL`.
struct RateLimiter<K>(BTreeMap<K, Instant>);

// A derived implementation would require `K: Default`.
impl<K> Default for RateLimiter<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord> RateLimiter<K> {
    /// Returns true if an event for `what` may be logged, and then restarts its interval.
    fn try_acquire(&mut self, now: Instant, what: K) -> bool {
        let due = self.0.get(&what).is_none_or(|at| now - *at >= LOG_INTERVAL);
        if due {
            self.0.insert(what, now);
        }
        due
    }
}

/// Record of the refused connections that were already logged.
#[derive(Default)]
struct LoggedRefusals {
    limiter: RateLimiter<RefusalReason>,
    /// Number of connections logged so far, by reason.
    known: BTreeMap<RefusalReason, u64>,
}

impl LoggedRefusals {
    /// Returns the number of unlogged refusals and marks them as logged. Returns `None` if no event is due.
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

/// Rate-limited logger for outgoing connections that the peer rejected or that reached the wrong host.
pub struct ConnectFailureLog {
    events: Events,
    limiter: Mutex<RateLimiter<HostId>>,
}

impl ConnectFailureLog {
    pub fn new(events: Events) -> Self {
        Self { events, limiter: Mutex::default() }
    }

    /// Logs a failed connection if it was rejected or reached the wrong host. Ignores other errors, because
    /// the failure detector already reports unresponsive hosts.
    pub fn report(&self, to: HostId, error: &ConnectError) {
        let refused = matches!(error, ConnectError::NotThePeer { .. } | ConnectError::PeerRefuses { .. });
        let mut told = self.limiter.lock();
        if refused && told.try_acquire(Instant::now(), to) {
            let advice = match error {
                ConnectError::NotThePeer {
                    reason: holdfast_net::connect::PeerMismatch::OtherCluster,
                    ..
                } => "; a host that was down during a trust reset needs `holdfast trust rejoin`",
                _ => "",
            };
            self.events.record(PathChange::NoConnection { host: to, reason: format!("{error}{advice}") });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_are_logged_immediately_and_then_rate_limited_with_a_count() {
        let mut told = LoggedRefusals::default();
        let start = Instant::now();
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
