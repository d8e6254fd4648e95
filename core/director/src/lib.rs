//! What control's leader decides: which nodes are down or up, who owns the segments that lost their owner or their write
//! quorum, which lost copies are placed anew, which host runs which virtual machine, and when the cluster goes on to a later format.
//!
//! Promise: the same facts bring the same commands, and each command is a compare-and-set, so that two nodes who both
//! think that they lead, or one with an old map, do no harm. It does not: find out who lives (holdfast-cluster's detector does),
//! agree on the commands (shell/consensus), or plan for a single segment (holdfast-placement). The daemon and the
//! simulator drive the same code.
#![no_std]
#![forbid(unsafe_code)]
extern crate alloc;

mod decision;
pub mod ha;
mod hearing;
mod leader;
pub mod migration;
pub mod vms;

pub use decision::{Decision, DecisionOutcome};
pub use hearing::{DeafnessTracker, LeaderSearch};
pub use leader::{ACTIVATION_TIMEOUT, Leader, LeaderTimeouts, NodeObservation};
