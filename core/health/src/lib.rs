//! What is wrong with a cluster: facts in, problems out.
//!
//! Promise: the same facts bring the same problems, the gravest first. It does not: ask nodes for their facts (shell/node does), or say
//! how something came about (holdfast-account does).
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;
#[cfg(test)]
extern crate std;

mod disk_problems;
mod find;
mod host_problems;
mod vm_problems;

pub use disk_problems::unplaced_problems;
pub use find::{Health, HealthFacts, Isolation, format_packet_loss, health, problems, segment_health};
pub use host_problems::{HostFacts, SpaceHistory};
