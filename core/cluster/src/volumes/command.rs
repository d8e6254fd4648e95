//! The commands for volumes.

use crate::apply::Outcome;
use crate::format::{Format, Handling};
use crate::segments::apply::{differences, lost};
use crate::volumes::apply::{copies, space};
use crate::{ClusterMap, Subject, vms, volumes};
use alloc::{string::String, vec::Vec};
use holdfast_types::{HostId, SegmentId, UnixSeconds, VolumeClient, VolumeId};
use serde::{Deserialize, Serialize};

/// A change to volumes. The order of variants is part of the log format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeCommand {
    /// Creates a volume. Its copies are placed when the command is applied. Returns `Volume`.
    Create { name: String, size: u64, copies: u8, pool: String, created: UnixSeconds },
    /// Grows a volume.
    Resize { volume: VolumeId, size: u64 },
    /// Reports the extents that the owners' copies of segments hold. See [`crate::ClusterMap::size_report`].
    ReportSizes(Vec<(SegmentId, u32)>),
    /// Shrinks the in-sync set S to the surviving copies, in each of the volume's segments that has too few
    /// survivors for an activation. Acknowledged writes may be lost.
    Salvage { volume: VolumeId, now: UnixSeconds },
    /// Deletes a volume and leaves tombstones for its segments.
    Delete { volume: VolumeId },
    /// Changes the number of copies of a volume, or of all volumes of a VM. Origins with fewer copies are raised to the
    /// same number.
    SetCopies { subject: Subject, copies: u8, may_lower: bool },
    /// Resolves the volume's segments whose copies differ: the copy on `host` stays, and the others are rebuilt.
    Resolve { volume: VolumeId, host: HostId },
    /// Replaces the clients that may open a volume. `are_inherited` sets [`crate::Volume::has_inherited_clients`].
    SetClients { volume: VolumeId, clients: Vec<VolumeClient>, are_inherited: bool },
    /// Keeps the access of the CHAP account and of these clients to the volumes that they can open before format 56. It
    /// precedes `RaiseFormat` in one batch.
    InheritClients(Vec<VolumeClient>),
}

impl VolumeCommand {
    pub(crate) fn handling(&self) -> Handling {
        match self {
            Self::Resize { .. } | Self::ReportSizes(..) => Handling::idempotent(Format::FIRST),
            Self::SetCopies { subject, .. } => Handling::idempotent(subject.format()),
            Self::Create { .. } | Self::Salvage { .. } | Self::Delete { .. } | Self::Resolve { .. } => {
                Handling::once(Format::FIRST)
            }
            Self::SetClients { .. } | Self::InheritClients(_) => Handling::idempotent(Format::V0_3),
        }
    }

    pub(crate) fn apply(self, map: &mut ClusterMap) -> Outcome {
        match self {
            Self::Create { name, size, copies, pool, created } => volumes::create(
                map,
                volumes::NewVolume {
                    name,
                    size,
                    copies,
                    pool,
                    created,
                    origin: None,
                    near: None,
                    restored: None,
                },
            ),
            Self::Resize { volume, size } => volumes::resize(map, volume, size),
            Self::ReportSizes(sizes) => space::report_sizes(map, sizes),
            Self::Salvage { volume, now } => {
                // A salvage may end the process of the volume's VM.
                let vm = map.vm_with_disk(volume).map(|vm| vm.id);
                let outcome = lost::salvage(map, volume, now)?;
                vm.into_iter().for_each(|vm| vms::deletion::finish(map, vm));
                Ok(outcome)
            }
            Self::Delete { volume } => volumes::delete(map, volume),
            Self::SetCopies { subject, copies, may_lower } => {
                copies::set_copies(map, subject, copies, may_lower)
            }
            Self::Resolve { volume, host } => differences::resolve(map, volume, host),
            Self::SetClients { volume, clients, are_inherited } => {
                volumes::clients::set(map, volume, clients, are_inherited)
            }
            Self::InheritClients(clients) => volumes::clients::inherit(map, clients),
        }
    }
}
