//! Connects taps to this host's Linux bridges and Open vSwitch bridges, and filters their frames (docs/design/vms.md#port-filters).
//!
//! Guarantees:
//! - A tap is raised only after its filter is loaded, and its bridge has it in the right VLANs.
//! - Ports and filters are in the kernel, so they outlive the daemon.
//! - [`Bridges::reconcile`] repairs what another program has removed. [`Bridges::guard_filters`] does so at once for filters.
//! - A hanging Open vSwitch changes no working port, and never delays the removal of a tap for long.
//!
//! [`probes`] tests the networks through the same bridges.

mod bridges;
mod filter;
pub mod links;
mod name_servers;
mod notifications;
pub mod ovs;
mod ports;
pub mod probes;
mod survey;
mod uplinks;
mod vlan_aware;

pub use bridges::{BridgeStatus, Bridges, HostNetwork, SwitchFault};
pub use filter::Drops;
pub use name_servers::DnsLimit;
