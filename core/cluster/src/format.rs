//! Format versions, which define the commands and map fields that a build of Holdfast supports.
//!
//! Hosts are upgraded one at a time, so the control plane temporarily runs two builds. Commands of a new
//! format are proposed only after every node has reported support for it. The map then records the agreed
//! format, and an older build rejects the map with an explicit error (docs/decisions/0036).

use core::fmt;
use serde::{Deserialize, Serialize};

/// A format version of the control plane's commands and map. Each version is a superset of the earlier ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Format(pub u16);

impl Format {
    /// The initial format, implied when a map records none.
    pub const FIRST: Format = Format(0);
    /// Adds `RaiseFormat`, with which the cluster agrees on a format.
    pub const AGREED: Format = Format(1);
    /// Adds VMs.
    pub const VMS: Format = Format(2);
    /// Adds live migration and networks.
    pub const MIGRATION: Format = Format(3);
    /// Adds VM device changes, CD-ROMs, UEFI, and disks imported from files.
    pub const DEVICES: Format = Format(4);
    /// Adds named API tokens, idempotent requests, and the requester of a task.
    pub const ACCESS: Format = Format(5);
    /// Adds reports of damaged copies and unreadable blocks, and the evacuation of disks.
    pub const REPAIR: Format = Format(6);
    /// The latest format that this build supports.
    pub const KNOWN: Format = Format::REPAIR;
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}
