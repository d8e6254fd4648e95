//! The HTTP API, its client, the metrics page and the event log. This crate defines how users and programs
//! query a node; the node itself supplies the responses.
//!
//! Each resource has a module with its types, its endpoints and a trait of its operations. [`Backend`]
//! combines these traits, and the node implements it.
//!
//! The server, the client and `--json` share the same types. Cluster and disk IDs are 32 hexadecimal digits,
//! sizes are bytes, and times are milliseconds since 1970, UTC. Fields may be added, but are never renamed or
//! given another meaning.
//!
//! Every request gets a response within its limits or is rejected with a typed error. This crate changes no
//! state on its own and knows nothing of volume internals. Forwarding to other nodes is left to the backend.
#![forbid(unsafe_code)]

pub mod access;
pub mod alarms;
pub mod backend;
pub mod backups;
pub mod bin;
pub mod certificate;
pub mod chap;
pub mod checks;
pub mod client;
pub mod cluster;
pub mod console;
pub mod diagnosis;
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
mod lifetime;
pub mod list;
pub mod login;
pub mod maintenance;
pub mod metrics;
pub mod network_check;
pub mod networks;
pub mod nodes;
pub mod openapi;
mod pages;
pub mod pools;
pub mod rebalancing;
pub mod recovery;
mod refusal;
mod routes;
pub mod server;
pub mod session;
pub mod size;
pub mod snapshots;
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
