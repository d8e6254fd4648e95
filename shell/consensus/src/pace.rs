//! The speed of the control plane's disks, from which its time limits follow (docs/design/control-plane.md#slow-system-disks).

use crate::store::{SLOW_WRITE, WriteMonitor};
use holdfast_types::HostId;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Number of flushes for which a request to a peer may wait: one in progress, a vote, and its own entries.
const FLUSHES_PER_REQUEST: u32 = 3;
/// Number of flushes for which a proposal may wait. A proposal needs two flushes, and also waits for the flushes of other
/// proposals.
const FLUSHES_PER_PROPOSAL: u32 = 10;

/// The flush times of this host and of the peers that it hears. Clones share the same state.
#[derive(Clone)]
pub(crate) struct Pace {
    own: WriteMonitor,
    peers: Arc<Mutex<BTreeMap<HostId, Duration>>>,
}

impl Pace {
    pub(crate) fn new(own: WriteMonitor) -> Self {
        Self { own, peers: Arc::default() }
    }

    /// Records a peer's flush time. `None` means that the peer has not measured it yet, or is dead.
    pub(crate) fn note(&self, host: HostId, flush: Option<Duration>) {
        match flush {
            Some(flush) => self.peers.lock().insert(host, flush),
            None => self.peers.lock().remove(&host),
        };
    }

    pub(crate) fn has_proved_fast(&self, host: HostId) -> bool {
        self.peers.lock().get(&host).is_some_and(|flush| *flush < SLOW_WRITE)
    }

    /// Returns the time that disks may add to a request to this peer. A disk of unknown speed counts as equal to this
    /// host's disk.
    pub(crate) fn request_delay(&self, host: HostId) -> Duration {
        FLUSHES_PER_REQUEST
            * self.own.flush_time().max(self.peers.lock().get(&host).copied().unwrap_or_default())
    }

    /// Returns the time that disks may add to a proposal. Slow disks of a minority of the peers add nothing.
    pub(crate) fn proposal_delay(&self) -> Duration {
        let mut peers = Vec::from_iter(self.peers.lock().values().copied());
        peers.sort_unstable();
        let median = peers.get(peers.len().saturating_sub(1) / 2).copied().unwrap_or_default();
        FLUSHES_PER_PROPOSAL * self.own.flush_time().max(self.own.last_flush_time()).max(median)
    }
}
