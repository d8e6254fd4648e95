//! The failure detector, and the selection of the path to each peer.
//!
//! Both decide from heartbeats and packet counters alone. They never read the cluster map, so their cost does not
//! grow with the number of volumes or VMs.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

mod detector;
mod packets;
mod paths;

pub use detector::{Detector, DetectorConfig, Liveness, LivenessChange};
pub use paths::{PathChange, PathConfig, PathEvent, PathFault, Paths};
