//! A deterministic, single-threaded cluster simulator. It runs the daemon's real engine and procedures on simulated
//! disks, network, clock and control plane, and injects faults chosen by a seed.
//!
//! A run depends only on its options: the same seed produces the same events, and a failure reports its seed.
//! The simulator checks the results that clients see and the content of the copies. [`failure::Checker`]
//! lists the properties.
//!
//! Consensus, sockets and TLS are not simulated. The control plane ([`control`]) is a single cluster map that
//! can be slow, unavailable or lose replies. A link is a FIFO queue that loses all frames in flight when it
//! breaks.
//!
//! [`faults`] describes the limits on injected faults, which stay within the tolerance of the replication
//! rules.
#![forbid(unsafe_code)]

mod breaches;
pub mod client;
pub mod control;
pub mod disk;
mod disk_errors;
mod double_faults;
pub mod event;
pub mod failure;
pub mod faults;
pub mod finish;
mod flood;
pub mod history;
pub mod host;
pub mod iscsi;
pub mod layout;
mod machine;
pub mod nbd;
pub mod net;
mod operator;
pub mod options;
pub mod procedures;
pub mod released;
pub mod reservations;
mod rollbacks;
pub mod rooms;
pub mod run;
mod session;
pub mod shards;
mod snapshots;
pub mod space;
pub mod step;
pub mod watch;
pub mod world;

pub use failure::{Checker, Failure, Report};
pub use options::{FaultKind, FormatPlan, Options};
pub use run::{Summary, run_seed};
pub use world::World;

/// The global allocator, which is the daemon's too (docs/design/store.md#memory-allocation).
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
