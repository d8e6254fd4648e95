//! The encryption of disks, as their hosts report it (docs/design/copies.md#encrypted-disks).
//!
//! A locked disk has the state [`DiskState::Silent`], so every rule waits for it as for a host that is down. The report
//! only tells operators the reason.

use crate::{ClusterMap, Disk, DiskCommand, DiskState, Format};
use holdfast_types::DiskId;
use serde::{Deserialize, Serialize};

/// The encryption below a disk. The order of variants is part of the format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Encryption {
    /// At least a part of the disk reaches a drive in clear.
    Plain,
    Unlocked,
    /// The host's last search has found the disk's LUKS device, but nobody had unlocked it.
    Locked,
}

impl Disk {
    /// Returns true if the disk is out of service only because it waits for its key.
    pub fn is_locked(&self) -> bool {
        self.state == DiskState::Silent && self.encryption == Some(Encryption::Locked)
    }

    /// Returns `None` until the disk's host has reported on it.
    pub fn is_encrypted(&self) -> Option<bool> {
        self.encryption.map(|it| it != Encryption::Plain)
    }
}

impl ClusterMap {
    /// Returns the command that records what a host has found, unless the map knows it or cannot hold it yet.
    pub fn encryption_report(&self, disk: DiskId, encryption: Encryption) -> Option<DiskCommand> {
        let is_news = self.disks.get(&disk)?.encryption != Some(encryption);
        (is_news && self.format >= Format::V0_2).then_some(DiskCommand::ReportEncryption { disk, encryption })
    }
}
