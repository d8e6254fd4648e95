//! Watches the cluster: finds its problems, raises alarms, and records load and history.
#![forbid(unsafe_code)]

pub mod alarms;
pub mod guard;
pub mod handlers;
pub mod health;
pub mod history;
pub mod load;
pub mod log_bundles;
pub mod measurements;
pub mod network_check;
pub mod recorder;
pub mod report;
pub mod usage;
