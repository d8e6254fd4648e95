//! A host's decisions about its VM processes. The leader decides where each VM runs (holdfast-director). The agent
//! makes the host's QEMU processes match that, and reports what happens to them.
//!
//! [`Agent::plan`] compares the cluster map with the processes and returns [`Step`]s. The daemon or the simulator
//! executes each, and calls [`Agent::finish`]. [`Case::action`] is the table of decisions.
//!
//! Guarantees:
//! - A process ID is started at most once.
//! - No other action can delay the stop of a process, or the pause of a guest on an isolated host.
//! - An action that fails is repeated after growing delays.
//! - A guest whose file systems may be frozen is asked to thaw them until it confirms that.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

mod action;
mod agent;
mod cases;
mod devices;
mod freeze;
mod isolation;
mod launch;
mod lease;
mod migration;
mod readiness;
pub mod shutdown;

pub use action::{Action, Outcome, Step, may_resume};
pub use agent::{Agent, LocalProcess, PLAN_INTERVAL};
pub use cases::{Case, Role};
pub use devices::{has_cdroms, has_interface};
pub use freeze::{Freeze, FreezeId, FreezeRefusal};
pub use isolation::HEARTBEAT_TIMEOUT;
pub use launch::{HostFeatures, launch};
pub use lease::{Deadline, Leases, RENEW_INTERVAL, lease_length};
pub use migration::{MigrationState, OutgoingMigration};
