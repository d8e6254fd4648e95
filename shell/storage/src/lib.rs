//! A host's disks and the work on volumes, with their API.
#![forbid(unsafe_code)]

pub mod disks;
pub mod handlers;
pub mod volumes;
