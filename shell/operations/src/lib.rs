//! The operation of the cluster as a whole: hosts, failure domains, maintenance, placement, updates and the cluster test.
#![forbid(unsafe_code)]

pub mod handlers;
pub mod update;
