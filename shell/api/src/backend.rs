//! The interface between the API server and the node. The node implements it, and tests use a fake. Any node
//! may receive any call; the backend forwards calls that the leader must decide.

use crate::access::Access;
use crate::alarms::Alarms;
use crate::backups::Backups;
use crate::bin::Bin;
use crate::certificate::Certificates;
use crate::chap::Logins;
use crate::cluster::Clusters;
use crate::diagnosis::Diagnoses;
use crate::disks::Disks;
use crate::endpoint::Caller;
use crate::error::ApiError;
use crate::events::{Event, EventsOfNodes};
use crate::ha::HighAvailability;
use crate::idempotency::IdempotencyStore;
use crate::images::Images;
use crate::joining::Joining;
use crate::login::WebLogins;
use crate::maintenance::Maintenances;
use crate::network_check::NetworkChecks;
use crate::networks::Networks;
use crate::nodes::Nodes;
use crate::pools::Pools;
use crate::rebalancing::Rebalancings;
use crate::snapshots::Snapshots;
use crate::stats::Statistics;
use crate::tasks::Tasks;
use crate::vm_devices::VmDevices;
use crate::vms::Vms;
use crate::volumes::Volumes;
use crate::watch::Watch;
use crate::why::Why;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use std::sync::Arc;

/// A live stream of events.
pub type EventStream = BoxStream<'static, Event>;
/// The future returned by a backend call.
pub type Answer<'a, T> = BoxFuture<'a, Result<T, ApiError>>;

/// All API operations of a node, combined from one trait per resource.
pub trait Backend:
    Clusters
    + Nodes
    + Disks
    + Pools
    + Rebalancings
    + Volumes
    + Vms
    + VmDevices
    + Snapshots
    + Bin
    + Backups
    + Images
    + Networks
    + NetworkChecks
    + Tasks
    + EventsOfNodes
    + Maintenances
    + HighAvailability
    + Watch
    + Why
    + Diagnoses
    + Statistics
    + Alarms
    + Access
    + Joining
    + Certificates
    + Logins
    + WebLogins
    + IdempotencyStore
    + Send
    + Sync
    + 'static
{
    /// Returns a backend for the same node that acts on behalf of `caller`.
    fn with_caller(&self, caller: Caller) -> Arc<dyn Backend>;
}
