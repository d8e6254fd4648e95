//! Pure planners for placing new segments, replacing lost copies, balancing disks, and taking over from a lost
//! owner.
//!
//! Promise: the same input yields the same plan on every host, regardless of input order. A plan never puts
//! a copy where [`Spread`] does not admit it.
//!
//! The planners do not depend on the cluster map; holdfast-cluster passes in the data they need. They change
//! nothing: the control plane decides whether to execute a plan.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

mod balance;
mod localize;
mod mix;
mod place;
mod replace;
mod spread;
mod takeover;

pub use balance::{
    BalanceMove, Busy, DiskUsage, Goal, MovableSegment, USAGE_ERROR_PERCENT, balance, is_uneven,
};
pub use localize::localize;
pub use mix::mix;
pub use place::{Candidate, Capacity, PlaceError, Placement, Shares, place_segments};
pub use replace::replacement;
pub use spread::Spread;
pub use takeover::{CopyAvailability, NextGrant, TakeoverInput, next_grant};
