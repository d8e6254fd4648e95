//! The lists of the clients that may open a volume.
//!
//! Before format 56, every admitted client may open all volumes that belong to no VM or image. The confirmation of that
//! format turns this access into lists, so that no client loses its volume.

use crate::apply::{Changed, Outcome};
use crate::{ClusterMap, CommandError, Format, MAX_VOLUME_CLIENTS, SingleResult};
use alloc::{collections::BTreeSet, vec::Vec};
use holdfast_types::{VolumeClient, VolumeId};

impl ClusterMap {
    /// Returns true if every admitted client may open the volume, because the format has no lists of clients yet.
    pub fn is_open_to_all(&self, volume: VolumeId) -> bool {
        self.format < Format::V0_3 && self.volumes_without_owner().contains(&volume)
    }

    /// Returns the volumes that belong to a VM or an image.
    pub(crate) fn owned_volumes(&self) -> impl Iterator<Item = VolumeId> {
        let of_vms =
            self.vms.values().flat_map(|vm| vm.spec.volumes().chain(vm.disk_deletions.keys().copied()));
        of_vms.chain(self.images.values().flat_map(|image| image.volumes()))
    }

    /// Returns the volumes that are not deleted, and belong to no VM or image.
    pub(crate) fn volumes_without_owner(&self) -> BTreeSet<VolumeId> {
        let live = self.volumes.values().filter(|volume| !volume.is_hidden());
        let mut free: BTreeSet<VolumeId> = live.map(|volume| volume.id).collect();

        for owned in self.owned_volumes() {
            free.remove(&owned);
        }
        free
    }
}

/// Replaces a volume's clients. A CHAP account need not exist, because the restore of a site brings no secrets.
pub(crate) fn set(
    map: &mut ClusterMap,
    id: VolumeId,
    clients: Vec<VolumeClient>,
    are_inherited: bool,
) -> Outcome {
    if clients.len() > MAX_VOLUME_CLIENTS {
        return Err(CommandError::LimitReached {
            what: "clients of a volume".into(),
            limit: MAX_VOLUME_CLIENTS,
        });
    }
    let volume = map.volumes.get_mut(&id).ok_or(CommandError::NoSuchVolume(id))?;

    let is_same = volume.clients == clients && volume.has_inherited_clients == are_inherited;
    volume.clients = clients;
    volume.has_inherited_clients = are_inherited;
    Ok((SingleResult::Done, if is_same { Changed::No } else { Changed::Yes }))
}

/// Opens every volume without an owner to the CHAP account and to `clients`. Does nothing once the format is raised, so
/// that a late repeat opens no newer volume.
pub(crate) fn inherit(map: &mut ClusterMap, mut clients: Vec<VolumeClient>) -> Outcome {
    clients.extend(map.chap.iter().map(|account| VolumeClient::Chap(account.user.clone())));
    if map.format >= Format::V0_3 || clients.is_empty() {
        return Ok((SingleResult::Done, Changed::No));
    }

    let free = map.volumes_without_owner();
    let mut changed = Changed::No;
    for volume in map.volumes.values_mut().filter(|it| free.contains(&it.id) && it.clients != clients) {
        volume.clients = clients.clone();
        volume.has_inherited_clients = true;
        changed = Changed::Yes;
    }
    Ok((SingleResult::Done, changed))
}

/// Removes the inherited clients of the volumes that a VM or an image has taken, because no admin has named them.
pub(crate) fn close_taken(map: &mut ClusterMap) {
    if !map.volumes.values().any(|volume| volume.has_inherited_clients) {
        return;
    }

    let free = map.volumes_without_owner();
    for volume in map.volumes.values_mut() {
        if volume.has_inherited_clients && !volume.is_hidden() && !free.contains(&volume.id) {
            volume.clients.clear();
            volume.has_inherited_clients = false;
        }
    }
}
