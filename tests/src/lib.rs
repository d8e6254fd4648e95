//! Shared harness for the cluster tests and the benchmark. It provides clusters of real daemons on loopback
//! addresses, third-party initiators, and a writer that verifies every acknowledged write.
//!
//! The harness uses only the product's external interfaces: the command line, its JSON output and the network
//! ports. It links no product crate, so a wrong assumption in shared code cannot hide a bug.

pub mod browser;
pub mod cluster;
pub mod command;
pub mod deaths;
pub mod diagnosis;
pub mod disk_image;
pub mod esxi;
pub mod guard;
pub mod guest;
pub mod initiator;
pub mod libiscsi;
pub mod metrics;
pub mod namespaces;
pub mod nbd;
pub mod ovs;
pub mod pattern;
pub mod post;
pub mod postfix;
pub mod powered;
pub mod preload;
pub mod process;
pub mod qemu_io;
pub mod record;
pub mod reservations;
pub mod se_sparse;
pub mod small_fs;
pub mod snapshots;
pub mod socket;
pub mod systemd;
pub mod tap;
pub mod vms;
pub mod wait;
pub mod wired;
pub mod writer;

// Cargo.toml names this crate only for the sake of its features.
use tokio as _;

pub use cluster::{Cluster, Options};
pub use command::{output_of, run, succeed};
pub use record::{fail_run, record_measurement};
pub use wait::{until, wait_for};
pub use writer::{Report, Writer};
