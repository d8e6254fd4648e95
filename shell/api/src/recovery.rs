//! Reports of `holdfast recover`, which runs on a stopped host.

use serde::{Deserialize, Serialize};

/// The result of `holdfast recover`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoverReport {
    /// Cluster ID.
    pub cluster: String,
    /// Cluster name.
    pub name: String,
    /// ID of the local host.
    pub host: u16,
    /// End of the host's Raft log, as `TERM.INDEX`. `None` if the host was never admitted to the control
    /// plane.
    pub position: Option<String>,
    /// Voters of the control plane.
    pub voters: Vec<u16>,
    /// Hosts that the operator declared lost.
    pub lost: Vec<u16>,
    /// Volumes that may lose acknowledged writes, because those writes may exist only on the hosts in `lost`.
    pub losses: Vec<VolumeLoss>,
    /// Ticket to pass to `holdfast recover --follow` on the other surviving hosts. `None` if the command
    /// changed nothing, as in a dry run.
    pub ticket: Option<String>,
    /// Path of a backup of the control plane database as it was before the recovery. `None` if the command
    /// changed nothing, as in a dry run.
    pub backup_path: Option<String>,
}

/// The potential data loss of one volume due to lost hosts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeLoss {
    /// Volume name.
    pub volume: String,
    /// Total number of segments.
    pub segments: u64,
    /// Number of segments whose acknowledged writes may exist only on the lost hosts.
    pub in_doubt: u64,
    /// Number of segments with no in-sync copy left.
    pub lost: u64,
}

/// The result of `holdfast recover --follow`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FollowReport {
    /// ID of the local host.
    pub host: u16,
    /// ID of the host on which the control plane was recovered, and which the local host now follows.
    pub follows: u16,
    /// Path of a backup of the local control plane database as it was before this command.
    pub backup_path: String,
}
