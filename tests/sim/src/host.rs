//! A simulated host: its daemon (engines, clock and shell state), its disks, and the events held back while
//! the daemon is paused.

use crate::disk::Disk;
use crate::event::Event;
use crate::procedures::ControlThread;
use crate::shards::{Shard, Socket};
use holdfast_engine::shards::Dispatcher;
use holdfast_engine::{Engine, EngineConfig};
use holdfast_replication::CheckReport;
use holdfast_types::{ConnectionId, DiskId, HostId, ProcessIncarnation, Time};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum drift of a simulated host's clock, in parts per million. It stays below the drift that the owners'
/// leases tolerate.
pub const MAX_DRIFT_PPM: u64 = 4000;

/// A host's boot clock, with its own offset and rate.
#[derive(Clone, Copy, Debug, Default)]
pub struct Clock {
    /// The global time at which the clock started.
    pub started: Time,
    /// The clock's reading at `started`.
    pub initial: u64,
    /// The clock's drift in parts per million, offset by [`MAX_DRIFT_PPM`] to keep it unsigned. A value of
    /// [`MAX_DRIFT_PPM`] means no drift, and higher values run faster.
    pub pace: u64,
}

const MILLION: u64 = 1_000_000;

impl Clock {
    fn rate(&self) -> u128 {
        u128::from(MILLION - MAX_DRIFT_PPM + self.pace)
    }

    /// Converts global time to this clock's time.
    pub fn local(&self, now: Time) -> Time {
        let passed = u128::from(now.since(self.started).0) * self.rate() / u128::from(MILLION);
        Time(self.initial + passed as u64)
    }

    /// Returns the earliest global time at which this clock shows at least `local`.
    pub fn global(&self, local: Time) -> Time {
        let left = u128::from(local.0.saturating_sub(self.initial)) * u128::from(MILLION);
        Time(self.started.0.saturating_add(left.div_ceil(self.rate()) as u64))
    }
}

/// The state of a running daemon, which is lost when the daemon exits.
pub struct Process {
    pub(crate) shards: Vec<Shard>,
    pub(crate) dispatcher: Dispatcher,
    pub(crate) sockets: BTreeMap<ConnectionId, Socket>,
    pub(crate) control: ControlThread,
    pub clock: Clock,
    /// The incarnation assigned by the control plane. `None` until the daemon has registered.
    pub incarnation: Option<ProcessIncarnation>,
    /// Open client connections.
    pub connections: BTreeSet<ConnectionId>,
    /// Results of completed comparisons of a segment's copies, keyed by the `Input::Check` number. `None`
    /// means that this host did not own the segment.
    pub checks: BTreeMap<u64, Option<CheckReport>>,
}

impl Process {
    pub fn engines(&self) -> impl Iterator<Item = &Engine> + Clone {
        self.shards.iter().map(|shard| &shard.engine)
    }

    /// Returns the version of the newest cluster map that all engines have received.
    pub fn map_version(&self) -> u64 {
        self.shards.iter().map(|shard| shard.map).min().unwrap_or_default()
    }
}

/// A simulated host with its disks and daemon.
pub struct Host {
    pub id: HostId,
    pub config: EngineConfig,
    pub disks: BTreeMap<DiskId, Disk>,
    /// The daemon, or `None` while it is down.
    pub process: Option<Process>,
    /// Number of daemon starts so far, which identifies the current incarnation.
    pub run: u64,
    /// True while a planned stop is in progress.
    pub stopping: bool,
    /// Events held back while the daemon is paused. `None` if it is not paused.
    pub paused: Option<Vec<Event>>,
}

impl Host {
    /// Returns no engines while the daemon is down.
    pub fn engines(&self) -> impl Iterator<Item = &Engine> + Clone {
        self.process.iter().flat_map(Process::engines)
    }

    pub(crate) fn has_paused_shard(&self) -> bool {
        self.process.iter().flat_map(|process| &process.shards).any(|shard| shard.paused.is_some())
    }

    /// Returns true if the daemon is up and not paused.
    pub fn is_running(&self) -> bool {
        self.process.is_some() && self.paused.is_none()
    }
}
