//! A host's part in the network checks: sockets, probe taps, and the list of its devices. holdfast-netcheck builds the
//! probes and judges the results.
//!
//! A check that lacks a privilege or a program logs that once, and finds nothing.

mod clock;
mod host;
mod pings;
mod survey;
mod sys;
mod taps;

pub use clock::is_clock_synchronised;
pub use host::{HostProbes, Situation};
pub use pings::ping_socket;
pub use survey::link_speed;
pub use taps::ProbedNetwork;
