//! The orders that an update gives to a host, and the host's reports.
//!
//! Promise: an order holds no text. It can name neither a program, nor a package, nor a source of packages.

use alloc::string::String;
use serde::{Deserialize, Serialize};

/// Longest text of a report. A longer one is cut.
pub const MAX_UPDATE_TEXT_BYTES: usize = 1000;

/// A value that changes each time that a host boots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootId(pub u128);

/// An order to one host. It stays in the map until the host reports on it, or the update stops.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateOrder {
    /// A number that no other order in this cluster has.
    pub attempt: u64,
    pub action: UpdateAction,
}

/// The work that an order asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum UpdateAction {
    /// Refreshes the lists of packages, and counts the updates. It installs nothing.
    Refresh,
    /// Installs the updates from the host's own sources.
    Install,
    /// Reboots the host if its boot ID is still `from`. With any other boot ID, the order counts as done.
    Reboot { from: BootId },
}

/// A host's report on an order that has ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UpdateReport {
    /// The reason why the order has failed. The other fields then mean nothing.
    pub error: Option<String>,
    /// Number of packages that an installation would change. Only the report on a refresh has it.
    pub packages: u32,
    /// Number of updates that apt holds back. Only the report on a refresh has it.
    pub kept_back: u32,
    /// True if the host needs a reboot now. After a refresh, also true if the installation will need one.
    pub needs_reboot: bool,
    /// True if the VMs must leave before the installation. Only the report on a refresh has it.
    pub disturbs_guests: bool,
    pub boot: BootId,
}
