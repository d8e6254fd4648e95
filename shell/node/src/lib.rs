//! The node daemon: startup, shutdown and configuration. This is the only crate that knows all components.
//!
//! The daemon has three main threads. The data thread (`holdfast_data`) owns the engine, the disks and every
//! connection that carries I/O. The `liveness` thread runs heartbeats, failure detection and consensus. The
//! `control` thread runs the API, alarms, VMs and everything else.

pub mod config;
pub mod control;
pub mod diagnose;
mod files;
pub mod liveness;
pub mod recover;
pub mod run;
pub mod setup;

pub use diagnose::sibling_program;
pub use run::{RunOptions, run};
pub mod watchdog;
pub mod worker;
