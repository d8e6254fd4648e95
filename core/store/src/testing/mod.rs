//! A simulated disk and a store on top of it, for tests in this and other crates.

mod colliding;
mod rig;
mod sim_disk;

pub use crate::format::superblock::SUPERBLOCK_OFFSETS;
pub use colliding::{colliding_block, colliding_number};
pub use rig::{RIG_DISK, Rig, identity};
pub use sim_disk::{Cut, Faults, Rng, SimDisk, Traces};
