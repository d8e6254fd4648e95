//! The content of heartbeats, and the interface of their transport.

use bytes::Bytes;
use futures::future::BoxFuture;
use holdfast_cluster::{ClientReport, Format, FormatSupport, ServiceReport};
use holdfast_types::{HostId, Packets, PeerPath, ProcessIncarnation};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// A transport for heartbeats, which uses dedicated connections.
pub trait HeartbeatNetwork: Send + Sync + 'static {
    /// Sends a heartbeat over `path`, or drops it. Never blocks.
    fn send(&self, to: HostId, address: &str, path: PeerPath, beat: Bytes);
    /// Discards the state of all peers that are not in `hosts`.
    fn keep_paths(&self, hosts: &BTreeSet<HostId>);
    /// Selects the path for all traffic to the host. `None` means that no path is known.
    fn use_path(&self, to: HostId, path: Option<PeerPath>);
    /// Returns the peers that this host cannot reach directly for some or all kinds of traffic.
    fn broken(&self) -> Vec<HostId>;
    /// Records the status that a host sent in a heartbeat. Also called with this host's own status on every
    /// round.
    fn record_status(&self, from: HostId, said: HeartbeatStatus, support: FormatSupport);
    /// Waits for the next event. This method is cancel safe.
    fn receive(&self) -> BoxFuture<'_, HeartbeatEvent>;
}

/// The status that a host sends with each heartbeat, so that any other host can report its problems.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct HeartbeatStatus {
    /// Peers that the sender cannot reach directly.
    pub broken: Vec<HostId>,
    /// Peers to which the sender loses packets, with the recent packet counts.
    pub lossy: Vec<(HostId, Packets)>,
    /// True if the sender cannot write its control plane database.
    pub write_stalled: bool,
    /// True if the sender's control plane database writes are slow.
    pub slow: bool,
    /// The time that a write to the sender's control plane database takes. `None` until the sender has measured it.
    pub flush_time: Option<std::time::Duration>,
    pub service: ServiceReport,
    pub clients: ClientReport,
    /// The version of the sender's map.
    pub map_version: u64,
    /// The hosts that are down or stopped in the sender's map.
    pub down: Vec<HostId>,
    /// The sender's term and sets of voters, if it leads.
    pub lead: Option<(u64, Vec<BTreeSet<HostId>>)>,
}

/// An event from the heartbeat transport.
#[derive(Clone, Debug)]
pub enum HeartbeatEvent {
    /// A heartbeat arrived from an authenticated host.
    Beat {
        from: HostId,
        /// The path over which the heartbeat arrived.
        path: PeerPath,
        /// The encoded heartbeat.
        beat: Bytes,
    },
    /// The state of the direct connection to a host. Reported with each heartbeat, and when the connection
    /// fails.
    Sent {
        to: HostId,
        /// The packets since the previous report.
        packets: Packets,
        /// True if the host's kernel acknowledges the heartbeats.
        is_acknowledged: bool,
    },
    /// A connection was refused: the host is up, but no process is listening.
    Refused { host: HostId },
}

/// The content of a heartbeat.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Beat {
    pub incarnation: ProcessIncarnation,
    /// True if the sender considers its direct path to the receiver faulty.
    pub deaf: bool,
    pub status: HeartbeatStatus,
    /// Padding that tests whether the network carries large packets. See [`filler`].
    pub filler: Bytes,
    /// The latest format that the sender supports.
    pub max_format: Format,
}

/// Size of a heartbeat's padding, which exceeds a jumbo frame.
const FILLER_BYTES: usize = 9216;
/// Interval between padded heartbeats, counted in heartbeats.
const FILLED_EVERY: u64 = 5;

/// Returns the padding for the heartbeat with this sequence number.
///
/// Some heartbeats are padded so that they need maximum-size packets. A network that drops large packets
/// cannot carry data, so a host behind it must not count as alive.
pub(crate) fn filler(number: u64) -> Bytes {
    match number.is_multiple_of(FILLED_EVERY) {
        true => Bytes::from_static(&[0; FILLER_BYTES]),
        false => Bytes::new(),
    }
}
