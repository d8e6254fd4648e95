//! The shared table of paths to other hosts.
//!
//! The heartbeat code publishes here whether each host is reachable directly or through a relay. Users of a
//! connection on an outdated path close it and reconnect. This module also limits how many connections this
//! host relays for others.

use crate::Purpose;
use holdfast_types::{HostId, PeerPath};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::Instant;

/// Minimum interval between attempts to connect through a relay to a host that heartbeats do not reach.
const DETOUR_RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of connections that a host relays at a time. Further requests are refused. Two hosts with
/// eight shards each need 36.
pub const MAX_RELAYS: usize = 1024;

/// The table of paths to other hosts. Clones are cheap and share the same state.
#[derive(Clone)]
pub struct Paths(Arc<Inner>);

/// The path to each host that this host has sent heartbeats to. `None` means that no path reaches that host.
type PathTable = BTreeMap<HostId, Option<PeerPath>>;

struct Inner {
    known: watch::Sender<PathTable>,
    /// The time of the last attempt to connect through a relay, for each unreachable host and purpose.
    last_detour_attempt: Mutex<BTreeMap<(HostId, Purpose), Instant>>,
    /// Number of detours to each host: connections that use a relay although heartbeats have found no broken
    /// path.
    detours: Mutex<BTreeMap<HostId, usize>>,
    relays: Arc<Semaphore>,
    /// The hosts that relay nothing, which may include this one.
    non_relays: watch::Sender<BTreeSet<HostId>>,
}

/// A guard that counts one detour until it is dropped. A detour is a connection that uses a relay although
/// heartbeats have found no broken path.
pub(crate) struct Detour {
    paths: Paths,
    to: HostId,
}

impl Drop for Detour {
    fn drop(&mut self) {
        let mut detours = self.paths.0.detours.lock();
        if let Some(count) = detours.get_mut(&self.to) {
            *count -= 1;
        }
        detours.retain(|_, count| *count > 0);
    }
}

/// The route that a connection takes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Route {
    /// The relaying host, or `None` for a direct connection.
    pub relay: Option<HostId>,
    /// True if the path that the heartbeats have chosen did not work, so that the connection takes the other one.
    pub is_detour: bool,
}

impl Route {
    pub fn path(self) -> PeerPath {
        if self.relay.is_some() { PeerPath::Relayed } else { PeerPath::Direct }
    }
}

impl Default for Paths {
    fn default() -> Self {
        let relays = Arc::new(Semaphore::new(MAX_RELAYS));
        Self(Arc::new(Inner {
            known: watch::channel(PathTable::new()).0,
            last_detour_attempt: Mutex::default(),
            detours: Mutex::default(),
            relays,
            non_relays: watch::Sender::default(),
        }))
    }
}

impl Paths {
    /// Records the path to a host. `None` means that the host is unreachable.
    pub fn set(&self, to: HostId, path: Option<PeerPath>) {
        self.0.known.send_modify(|known| {
            known.insert(to, path);
        });
    }

    /// Removes the entries of all hosts except `hosts`.
    pub fn retain(&self, hosts: &BTreeSet<HostId>) {
        self.0.known.send_if_modified(|known| {
            let before = known.len();
            known.retain(|host, _| hosts.contains(host));
            known.len() != before
        });
        self.0.last_detour_attempt.lock().retain(|(host, _), _| hosts.contains(host));
    }

    /// Returns the path to a host, if heartbeats have found one.
    pub fn get(&self, to: HostId) -> Option<PeerPath> {
        self.0.known.borrow().get(&to).copied().flatten()
    }

    /// Returns true if a failed direct connection may be retried through a relay.
    ///
    /// If heartbeats do not reach the host, it is probably down, so retries are rate-limited. They are not
    /// forbidden, because the host may have just started.
    pub(crate) fn may_make_detour(&self, to: HostId, purpose: Purpose) -> bool {
        let is_heard = self.0.known.borrow().get(&to).is_none_or(Option::is_some);
        if is_heard {
            return true;
        }
        let now = Instant::now();
        let mut looked_for = self.0.last_detour_attempt.lock();
        let is_due = looked_for.get(&(to, purpose)).is_none_or(|at| now - *at >= DETOUR_RETRY_INTERVAL);
        if is_due {
            looked_for.insert((to, purpose), now);
        }
        is_due
    }

    /// Returns the hosts that need a relay for at least one purpose.
    pub fn relayed(&self) -> Vec<HostId> {
        let known = self.0.known.borrow();
        let broken =
            known.iter().filter(|(_, path)| **path == Some(PeerPath::Relayed)).map(|(host, _)| *host);
        let detours = self.0.detours.lock();
        broken.chain(detours.keys().copied()).collect::<BTreeSet<_>>().into_iter().collect()
    }

    /// Records that a connection to `to` fell back to a relay ([`Route::is_detour`]). Hold the guard for the
    /// lifetime of the connection.
    pub(crate) fn detour(&self, to: HostId) -> Detour {
        *self.0.detours.lock().entry(to).or_default() += 1;
        Detour { paths: self.clone(), to }
    }

    /// Waits until heartbeats report a path to `to` other than `used`. Cancel safe.
    pub(crate) async fn path_changed(&self, used: PeerPath, to: HostId) {
        let is_other = |known: &PathTable| known.get(&to).copied().flatten().is_some_and(|path| path != used);
        let mut known = self.0.known.subscribe();
        // The wait cannot fail, because `self` keeps the channel's sender alive.
        let _ = known.wait_for(is_other).await;
    }

    /// Waits until heartbeats stop reaching the route's relay host directly, after having reached it. Never
    /// returns for a route without a relay. Cancel safe.
    pub async fn relay_lost(&self, route: Route) {
        let Some(relay) = route.relay else { return std::future::pending().await };
        let mut was_reached = false;
        let is_lost = |known: &PathTable| {
            let is_reached = known.get(&relay) == Some(&Some(PeerPath::Direct));
            was_reached |= is_reached;
            was_reached && !is_reached
        };
        let mut known = self.0.known.subscribe();
        let _ = known.wait_for(is_lost).await;
    }

    /// Returns the number of connections that this host is relaying for others.
    pub fn relays(&self) -> usize {
        MAX_RELAYS - self.0.relays.available_permits()
    }

    /// Sets the hosts that relay nothing. If this host is among them, the connections that it relays end.
    pub fn set_non_relays(&self, hosts: BTreeSet<HostId>) {
        self.0.non_relays.send_if_modified(|known| std::mem::replace(known, hosts) != *known);
    }

    pub(crate) fn may_relay(&self, host: HostId) -> bool {
        !self.0.non_relays.borrow().contains(&host)
    }

    /// Waits until `host` may no longer relay. Cancel safe.
    pub(crate) async fn relaying_ended(&self, host: HostId) {
        let mut non_relays = self.0.non_relays.subscribe();
        // The wait cannot fail, because `self` keeps the channel's sender alive.
        let _ = non_relays.wait_for(|hosts| hosts.contains(&host)).await;
    }

    /// Returns a permit to relay one connection, or `None` at the limit.
    pub(crate) fn relay_permit(&self) -> Option<OwnedSemaphorePermit> {
        self.0.relays.clone().try_acquire_owned().ok()
    }
}
