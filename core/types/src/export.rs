//! The exports of a gateway: all volumes of the cluster by name, their clients, and the iSCSI login credentials.

use crate::{ClientOrigin, ConnectedClient, Growing, Lineage, Snapshot, SnapshotId, VolumeClient, VolumeId};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{string::String, vec::Vec};
use core::fmt;

/// A volume or a snapshot as initiators see it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Export {
    pub volume: VolumeId,
    /// Size in bytes, a multiple of the block size.
    pub size: u64,
    /// Source of the SCSI serial number and NAA identifier. Immutable, and the same on every host.
    pub unique_id: u64,
}

impl Export {
    /// Returns true for a snapshot.
    pub fn is_read_only(&self) -> bool {
        SnapshotId::from_export_id(self.volume).is_some()
    }

    fn of_snapshot(&self, snapshot: &Snapshot) -> Export {
        let volume = SnapshotId { volume: self.volume, number: snapshot.number }.export_id();
        Export { volume, size: snapshot.size, unique_id: self.unique_id ^ u64::from(snapshot.number.0) }
    }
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
    /// The snapshots of the volumes. They can be opened by name, but are not listed.
    pub lineages: BTreeMap<VolumeId, Growing<Lineage>>,
    /// The clients of each volume that has any.
    pub clients: BTreeMap<VolumeId, Vec<VolumeClient>>,
    /// The volumes that every admitted client may open, because the cluster's format has no lists of clients yet.
    pub unrestricted: BTreeSet<VolumeId>,
    /// The CHAP accounts. If there are any, every iSCSI login must prove the secret of one.
    pub chap: Vec<ChapSecret>,
    /// True if the host has never been admitted to its cluster. The volume list is then empty, whether or not
    /// volumes exist.
    pub not_joined: bool,
}

/// A client query about exported volumes. This host's cluster map may be too old to answer it, so a newer map
/// is fetched first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExportQuery {
    /// A volume that is missing from the exports. The client is refused only if a current cluster map also
    /// lacks the volume.
    Volume,
    /// The list of all volumes. Falls back to the known volumes if no current cluster map is available.
    List,
}

/// Error message for initiators that connect to a host that has never been admitted to its cluster.
pub const NOT_JOINED: &str =
    "this host has not joined its cluster yet; check `holdfast status` on another host";

impl Exports {
    /// Returns true if the client may open the volume. A snapshot is open to the clients of its volume.
    pub fn is_open_to(&self, connected: ConnectedClient<'_>, id: VolumeId) -> bool {
        let volume = SnapshotId::from_export_id(id).map_or(id, |snapshot| snapshot.volume);
        let mut clients = self.clients.get(&volume).into_iter().flatten();
        *connected.origin == ClientOrigin::Privileged
            || self.unrestricted.contains(&volume)
            || clients.any(|client| client.matches(connected))
    }

    /// Returns only the volumes that the client may open, with their snapshots.
    pub fn open_to(&self, connected: ConnectedClient<'_>) -> Exports {
        let mut open = Exports { not_joined: self.not_joined, ..Exports::default() };
        for (name, export) in &self.volumes {
            if self.is_open_to(connected, export.volume) {
                open.volumes.insert(name.clone(), *export);
                open.lineages.extend(self.lineages.get(&export.volume).map(|it| (export.volume, it.clone())));
            }
        }
        open
    }

    pub fn by_id(&self, id: VolumeId) -> Option<Export> {
        let volume = |id| self.volumes.values().find(|export| export.volume == id);
        let Some(snapshot) = SnapshotId::from_export_id(id) else { return volume(id).copied() };
        let listed = self.lineages.get(&snapshot.volume)?.get(snapshot.number).filter(|s| s.is_listed())?;
        Some(volume(snapshot.volume)?.of_snapshot(listed))
    }

    /// Looks up `VOLUME` or `VOLUME@SNAPSHOT`. A dot may replace the `@`, which iSCSI names must not contain.
    pub fn named(&self, name: &str) -> Option<Export> {
        let Some((volume, snapshot)) = name.split_once(['@', '.']) else {
            return self.volumes.get(name).copied();
        };
        let volume = self.volumes.get(volume)?;
        Some(volume.of_snapshot(self.lineages.get(&volume.volume)?.named(snapshot)?))
    }
}
