//! The control plane: a Raft group that orders the commands on the cluster map.
//!
//! This crate wraps openraft in its own types and stores the log and snapshots in redb. [`Control`] is a
//! host's handle to the group. It forwards proposals to the leader, publishes the map, and serves requests
//! from peers. [`Director`] runs the failure detector on every host, and proposes the resulting commands on
//! the leader.
//!
//! Promise: an acknowledged command is on stable storage on a majority, and every host applies the same
//! commands in the same order. [`Control::map`] may be stale on any host, so every critical command is a
//! compare-and-set.
//!
//! The meaning of commands is defined in holdfast-cluster. The caller provides the networking through a
//! [`Transport`] and a [`HeartbeatNetwork`].
//!
//! Async methods return boxed futures to save compile time. An unboxed future is compiled in the crate that
//! awaits it, and openraft is large.

mod blocking;
mod codec;
mod control;
mod director;
mod group;
mod heartbeat;
mod lead;
mod members;
mod network;
mod pace;
mod planner;
mod pre_vote;
mod raft_types;
mod recover;
mod rooms;
mod runtime;
mod search;
mod stalled;
mod state_machine;
mod store;
#[cfg(feature = "testing")]
pub mod testing;
mod transfer;
mod wire;

pub use blocking::blocking;
pub use control::{Control, ControlConfig, ControlMetrics, StartError, Timings};
pub use director::{Director, DirectorConfig, DirectorEvent};
pub use group::MembershipStatus;
pub use heartbeat::{HeartbeatEvent, HeartbeatNetwork, HeartbeatStatus};
pub use holdfast_cluster::ProposeError;
pub use members::MembershipError;
pub use network::{Transport, TransportError, TransportFault};
pub use recover::{GroupGeneration, ParseRecoveryError, RaftPosition, RecoveryTicket, StoppedControl};
pub use store::{DatabaseDamage, StoreError};
