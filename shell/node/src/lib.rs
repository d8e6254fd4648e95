//! The node daemon: startup, shutdown and configuration. This is the only crate that knows all components.
//!
//! The daemon has two main threads. The data thread (`holdfast_data`) owns the engine, the disks and every
//! connection that carries I/O. The `control` thread runs consensus, heartbeats and the API. The threads
//! exchange reports and commands through queues and share nothing else.

pub mod config;
pub mod control;
mod files;
pub mod recover;
pub mod run;
pub mod setup;

pub use run::{RunOptions, run};
