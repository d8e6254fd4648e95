//! Limits and timeouts of replication. The defaults are the production values.

use holdfast_types::Duration;

/// Maximum bytes of records in flight to one copy.
const COPY_IN_FLIGHT_BYTES: usize = 8 << 20;
/// Maximum bytes of records that a host keeps in memory for lagging copies.
const RETAINED_BYTES: usize = 32 << 20;

/// The method by which an owner confirms, before it answers a read, that no newer owner exists.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadCheck {
    /// The owner holds leases from a write quorum of copies. This adds no cost per read.
    Lease,
    /// The owner queries a write quorum of copies for each burst of reads. Intended for hosts whose clock may
    /// stop, which makes leases unsafe (replication.md H10).
    Quorum,
}

/// Settings shared by all replicas.
#[derive(Clone, Debug)]
pub struct ReplicaConfig {
    /// Lease duration, counted from when the lease is granted. Must be equal on all hosts.
    pub lease: Duration,
}

impl Default for ReplicaConfig {
    fn default() -> Self {
        Self { lease: Duration::from_secs(1) }
    }
}

/// Settings shared by all owners.
#[derive(Clone, Debug)]
pub struct OwnerConfig {
    /// Lease duration. Must be equal on all hosts.
    pub lease: Duration,
    /// Maximum clock drift between two hosts, in thousandths. The owner shortens its leases by this fraction.
    pub drift_per_mille: u64,
    pub reads: ReadCheck,
    /// Maximum bytes of records that are uncommitted or not yet in the local copy. Further requests are
    /// queued.
    pub in_flight_bytes: usize,
    /// Maximum number of uncommitted records.
    pub in_flight_records: usize,
    /// Maximum number of queued requests. Beyond it, the gateway must retry.
    pub queued_requests: usize,
    /// Maximum bytes of data in queued requests.
    pub queued_bytes: usize,
    /// Maximum bytes of records in flight to one copy.
    pub copy_in_flight_bytes: usize,
    /// Maximum bytes of committed records that all owners of a host together keep in memory for lagging
    /// copies. Older records are read from the local journal. A copy that needs trimmed records is dropped
    /// from the in-sync set S.
    pub retained_bytes: usize,
    /// Time after which an unreachable or stuck copy is dropped from the in-sync set S.
    pub drop_after: Duration,
    /// Shorter timeout that applies instead of `drop_after` if no write quorum is possible without the copy.
    /// All writes are blocked until the copy responds or is dropped.
    pub drop_after_blocking: Duration,
    /// Timeout that applies instead of `drop_after_blocking` if the copy is reachable and has free space, but
    /// acknowledges nothing.
    ///
    /// It is longer because the cause may be network congestion: a packet may only arrive with its fourth
    /// attempt, three seconds later. Dropping the copy too early leaves the data on a single disk. A failed
    /// host or disk is detected sooner by other means.
    pub stuck_after_blocking: Duration,
    /// Timeout for each activation phase. When it expires, the owner tries to continue without the
    /// unresponsive copy, or asks another host to take over.
    pub activation_timeout: Duration,
    /// Initial interval for resending unanswered messages. Later intervals grow.
    pub resend: Duration,
    /// Maximum resend interval.
    pub resend_max: Duration,
    /// Delay before the commit LSN is sent to the copies separately, if no append has carried it.
    pub commit_heartbeat: Duration,
    /// Time that requests may wait without any commit before a stall event is reported.
    pub stall: Duration,
    /// Maximum number of extents that a resync has in flight.
    pub resync_window: usize,
    /// Maximum number of extent transfers and comparisons in flight across all resyncs of a host. Each covers up
    /// to 1 MiB. As many segments of each urgency have their turn at a time. Operations of stuck resyncs
    /// do not count against the others, and those of the others do not count against resyncs for which writes wait.
    pub resync_ops: usize,
    /// Lower limit that applies instead of `resync_ops` while clients are active.
    pub resync_ops_with_clients: usize,
}

impl OwnerConfig {
    /// Returns the settings for one of a host's `shards` engines. They divide the host's limits, but each keeps what a
    /// single segment needs.
    #[must_use]
    pub fn divided_by(self, shards: usize) -> Self {
        let share = |total: usize, least: usize| (total / shards).max(least).min(total);
        Self {
            retained_bytes: share(self.retained_bytes, self.copy_in_flight_bytes),
            resync_ops: share(self.resync_ops, self.resync_window),
            resync_ops_with_clients: share(self.resync_ops_with_clients, 1),
            ..self
        }
    }
}

impl Default for OwnerConfig {
    fn default() -> Self {
        Self {
            lease: Duration::from_secs(1),
            drift_per_mille: 10,
            reads: ReadCheck::Lease,
            in_flight_bytes: 32 << 20,
            in_flight_records: 1024,
            queued_requests: 4096,
            queued_bytes: 64 << 20,
            copy_in_flight_bytes: COPY_IN_FLIGHT_BYTES,
            retained_bytes: RETAINED_BYTES,
            drop_after: Duration::from_secs(10),
            drop_after_blocking: Duration::from_millis(1500),
            stuck_after_blocking: Duration::from_secs(4),
            activation_timeout: Duration::from_millis(750),
            resend: Duration::from_millis(100),
            resend_max: Duration::from_secs(1),
            commit_heartbeat: Duration::from_millis(50),
            stall: Duration::from_secs(1),
            resync_window: 4,
            resync_ops: 16,
            resync_ops_with_clients: 4,
        }
    }
}
