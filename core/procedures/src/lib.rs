//! A host's procedures that protect data, as state machines. The daemon and the simulator drive the same ones
//! (docs/design/build.md#procedures).
//!
//! A procedure decides the order of its steps, their time limits and their retries. Its driver puts it into a
//! [`Running`], executes each [`Order`] once, and returns the [`Answer`]. A procedure may be dropped between any two
//! steps, as it is when its daemon crashes.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

pub mod abandoned;
pub mod disk;
mod fencing;
pub mod migration;
mod order;
pub mod reservation;
pub mod rollback;
mod running;
pub mod session;
pub mod snapshot;
pub mod stop;
#[cfg(test)]
mod testing;

pub use order::{Answer, Fallible, Order, Output, Proposed, Reply, Ticket};
pub use running::{Context, Procedure, Running};
