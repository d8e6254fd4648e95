//! The HTTP API, its client, the metrics page and the event log: everything by which a person or a program
//! asks a node something, and nothing that answers it.
//!
//! Each noun has a module with its types, its endpoints, and the trait of what a node can be asked about it; [`Backend`] is all of these, which
//! the node implements. The types are the same for the server, the client and `--json`: ids of clusters and disks are 32 hexadecimal digits,
//! sizes are bytes, times are milliseconds since 1970, UTC. A field may be added; none is renamed or given another meaning. Promises: every request is
//! answered within its limits or refused with a typed error; nothing here changes state by itself. Does not
//! forward to another node (the backend does) and does not know what a volume is made of.
#![forbid(unsafe_code)]

pub mod access;
pub mod alarms;
pub mod backend;
pub mod chap;
pub mod checks;
pub mod client;
pub mod cluster;
pub mod console;
pub mod disks;
pub mod endpoint;
pub mod error;
pub mod event_log;
pub mod events;
#[cfg(any(test, feature = "fake"))]
pub mod fake;
pub mod ha;
pub mod idempotency;
pub mod images;
pub mod joining;
pub mod list;
pub mod login;
pub mod maintenance;
pub mod metrics;
pub mod networks;
pub mod nodes;
pub mod openapi;
mod pages;
pub mod pools;
pub mod recovery;
mod refusal;
mod routes;
pub mod server;
pub mod session;
pub mod size;
pub mod stats;
pub mod tasks;
pub mod token;
pub mod vm_devices;
pub mod vms;
pub mod volumes;
pub mod watch;
mod web;
pub mod why;

pub use backend::Backend;
pub use client::Client;
pub use error::{ApiError, ErrorKind};
pub use event_log::EventLog;
pub use metrics::Metrics;
