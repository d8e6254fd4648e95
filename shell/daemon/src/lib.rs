//! The host daemon: setup, recovery, startup and shutdown. This is the only crate that knows all components.
//!
//! The daemon has three kinds of threads. The data threads (`holdfast_data`) own the engines, the disks and every
//! connection that carries I/O. The `liveness` thread runs heartbeats, failure detection and consensus. The
//! `control` thread runs the API, alarms, VMs and everything else.
#![forbid(unsafe_code)]

mod control;
mod dispatch;
mod files;
mod first_format;
mod host_metrics;
mod listen;
pub mod recover;
pub mod routes;
pub mod run;
mod services;
pub mod setup;
mod stop;
mod vm_batch;

pub use files::keep_files_private;
pub use run::run;

#[cfg(test)]
mod testing;
