//! The condition under which a VM counts as ready, so that the VMs after it in the start order can start.

use serde::{Deserialize, Serialize};

/// The sign by which a virtual machine counts as ready.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Readiness {
    /// Its QEMU runs the guest.
    #[default]
    Running,
    /// Its guest agent has answered.
    Agent,
}
