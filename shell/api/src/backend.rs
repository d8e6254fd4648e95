//! What a node can be asked. The node implements it; the server calls it; tests give a fake one. Every call
//! may come to any node: where the leader has to decide, the backend forwards.

use crate::access::Access;
use crate::alarms::Alarms;
use crate::chap::Logins;
use crate::cluster::Clusters;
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
use crate::networks::Networks;
use crate::nodes::Nodes;
use crate::pools::Pools;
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

/// Events as they happen.
pub type EventStream = BoxStream<'static, Event>;
/// What a call comes to.
pub type Answer<'a, T> = BoxFuture<'a, Result<T, ApiError>>;

/// What a node can be asked: a trait for each noun.
pub trait Backend:
    Clusters
    + Nodes
    + Disks
    + Pools
    + Volumes
    + Vms
    + VmDevices
    + Images
    + Networks
    + Tasks
    + EventsOfNodes
    + Maintenances
    + HighAvailability
    + Watch
    + Why
    + Statistics
    + Alarms
    + Access
    + Joining
    + Logins
    + WebLogins
    + IdempotencyStore
    + Send
    + Sync
    + 'static
{
    /// The same node, asked by this one.
    fn with_caller(&self, caller: Caller) -> Arc<dyn Backend>;
}
