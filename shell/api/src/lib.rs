//! The types and endpoints of the HTTP API, and its client. This crate links neither the server nor the cluster map.
//!
//! Each kind of object has a module with its types and endpoint constants. [`Client`] calls any of these constants.
//!
//! The server, the client and `--json` share the same types. Cluster and disk IDs are 32 hexadecimal digits,
//! sizes are bytes, and times are milliseconds since 1970, UTC. Fields may be added, but are never renamed or
//! given another meaning.
#![forbid(unsafe_code)]

pub mod access;
pub mod alarms;
pub mod backup_files;
pub mod backup_policies;
pub mod backups;
pub mod bin;
pub mod certificate;
pub mod chap;
pub mod checks;
pub mod client;
pub mod cloud_init;
pub mod cluster;
pub mod cluster_settings;
pub mod cluster_test;
pub mod console;
pub mod cpu;
pub mod credentials;
pub mod danger;
pub mod defaults;
pub mod device_settings;
pub mod diagnosis;
pub mod disk_spec;
pub mod disks;
pub mod domains;
pub mod endpoint;
pub mod error;
pub mod events;
pub mod ha;
pub mod hosts;
pub mod images;
pub mod imports;
pub mod joining;
pub mod list;
pub mod local;
pub mod login;
pub mod login_providers;
pub mod losses;
pub mod maintenance;
pub mod network_check;
pub mod networks;
pub mod paths;
pub mod pins;
pub mod placement;
pub mod pools;
pub mod programs;
pub mod rebalancing;
pub mod recovery;
pub mod rehearsals;
pub mod reservations;
pub mod shutdown;
pub mod site_restore;
pub mod size;
pub mod snapshots;
pub mod start_order;
pub mod stats;
pub mod summary;
pub mod tasks;
mod text;
pub mod token;
pub mod trust;
pub mod update;
pub mod users;
pub mod vm_batch;
pub mod vm_devices;
pub mod vms;
pub mod volumes;
pub mod watch;
pub mod why;

pub use client::Client;
pub use error::{ApiError, ErrorKind};
