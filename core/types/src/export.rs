//! The exports of a gateway: all volumes of the cluster by name, and the iSCSI login credentials.

use crate::VolumeId;
use alloc::{collections::BTreeMap, string::String};
use core::fmt;

/// A volume as initiators see it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Export {
    pub volume: VolumeId,
    /// Size in bytes, a multiple of the block size.
    pub size: u64,
    /// Source of the SCSI serial number and NAA identifier. Immutable, and the same on every node.
    pub unique_id: u64,
}

/// A CHAP secret (RFC 1994). Never printed.
#[derive(Clone, PartialEq, Eq)]
pub struct ChapSecret {
    /// User name that the initiator must present.
    pub user: String,
    /// The secret, 12 to 255 bytes.
    pub secret: String,
}

impl fmt::Debug for ChapSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ChapSecret({})", self.user)
    }
}

/// Everything that a gateway serves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Exports {
    /// Volumes by name.
    pub volumes: BTreeMap<String, Export>,
    /// If set, iSCSI logins must pass CHAP with this secret.
    pub chap: Option<ChapSecret>,
    /// True if the node has never been admitted to its cluster. The volume list is then empty, whether or not
    /// volumes exist.
    pub not_joined: bool,
}

/// A client query about exported volumes. This node's cluster map may be too old to answer it, so a newer map
/// is fetched first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExportQuery {
    /// A volume that is missing from the exports. The client is refused only if a current cluster map also
    /// lacks the volume.
    Volume,
    /// The list of all volumes. Falls back to the known volumes if no current cluster map is available.
    List,
}

/// Error message for initiators that connect to a node that has never been admitted to its cluster.
pub const NOT_JOINED: &str =
    "this node has not joined its cluster yet; check `holdfast status` on another node";

impl Exports {
    pub fn by_id(&self, volume: VolumeId) -> Option<&Export> {
        self.volumes.values().find(|e| e.volume == volume)
    }
}
