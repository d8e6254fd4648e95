//! The engine's routing logic, with one module per kind of component or input.

pub(crate) mod activations;
mod breaches;
mod changed;
pub mod copies;
mod damage;
pub mod disks;
pub mod early;
mod failed_disks;
pub mod fences;
pub mod follow;
mod formats;
pub mod lookup;
pub mod map;
pub mod messages;
pub mod resyncs;
pub mod sessions;
mod slow;
