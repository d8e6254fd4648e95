//! The list of a target that may withhold some snapshot files (docs/design/backups.md#failed-downloads).

use super::Repository;
use super::store::{owner, vm_history, vm_owner};
use holdfast_api::snapshots::SubjectType;
use holdfast_api::{ApiError, backups as api};
use holdfast_backup_core::{Backup, Error};
use holdfast_cluster::{ClusterMap, Subject};
use holdfast_host::tasks::worker;
use holdfast_types::{VmId, VolumeId};
use holdfast_worker::Operation;
use serde::Deserialize;
use std::collections::BTreeMap;

/// The result of [`Operation::ListReadable`].
#[derive(Deserialize)]
pub(super) struct Listing {
    /// The backups, oldest first.
    pub(super) readable: Vec<Backup>,
    /// The IDs of the snapshot files that the target lists but does not send, each with its answer.
    pub(super) withheld: BTreeMap<String, Error>,
}

impl Listing {
    /// Returns the backups. Fails if the target withholds any.
    pub(super) fn complete(mut self) -> Result<Vec<Backup>, ApiError> {
        self.withheld.pop_first().map_or(Ok(self.readable), |(_, error)| Err(worker::api_error(error)))
    }
}

/// Gives the backups of renamed VMs and of their volumes the current names. The old name may be another VM's by now.
fn follow_renames(map: &ClusterMap, target: &str, listed: &mut [Backup]) {
    let mut names = BTreeMap::new();
    for vm in map.deleted_and_live_vms().filter(|vm| vm.is_renamed) {
        names.insert(vm_owner(map, vm.history), &vm.name);
        for volume in vm.spec.own_volumes().filter_map(|id| map.volumes.get(&id)) {
            names.insert(
                owner(map, Subject::Volume(volume.id)),
                volume.former_name.as_ref().unwrap_or(&volume.name),
            );
        }
    }
    if names.is_empty() {
        return;
    }
    let adopted_owner = super::site::adoption::adopted_owners(map, target);
    for backup in listed {
        if let Some(&name) = names.get(adopted_owner(backup).as_ref().unwrap_or(&backup.owner)) {
            backup.name.clone_from(name);
        }
    }
}

/// Finds the objects that have the names of backups now.
struct Namesakes<'a> {
    map: &'a ClusterMap,
    vms: BTreeMap<&'a str, u128>,
    volumes: BTreeMap<&'a str, VolumeId>,
    /// The identities of the volumes whose backups the disks of restored VMs continue.
    restored_disks: BTreeMap<&'a VolumeId, &'a String>,
}

impl<'a> Namesakes<'a> {
    fn new(map: &'a ClusterMap) -> Self {
        let listed = map.volumes.values().filter(|volume| !volume.is_hidden());
        Self {
            map,
            vms: map.vms.values().map(|vm| (vm.name.as_str(), vm.history)).collect(),
            volumes: listed.map(|volume| (volume.name.as_str(), volume.id)).collect(),
            restored_disks: map.vms.values().flat_map(|vm| &vm.restored_disks).collect(),
        }
    }

    /// Returns true if `name` belongs to another object than the one whose backups have the owner `of`.
    fn has_other(&self, subject_type: SubjectType, name: &str, of: &str) -> bool {
        let heir = self.map.heirs.get(of).and_then(|heir| self.map.name_of(heir.subject));
        match subject_type {
            _ if heir == Some(name) => false,
            SubjectType::Vm => vm_history(of).zip(self.vms.get(name)).is_some_and(|(then, now)| then != *now),
            SubjectType::Volume => self.volumes.get(name).is_some_and(|id| {
                let identity = of.split_once('.').map(|(_, identity)| identity);
                owner(self.map, Subject::Volume(*id)) != of
                    && self.restored_disks.get(id).map(|it| it.as_str()) != identity
            }),
            SubjectType::Image => self
                .map
                .images
                .get(name)
                .is_some_and(|image| owner(self.map, Subject::Image(image.volume)) != of),
        }
    }
}

impl Repository<'_> {
    /// Returns all backups for an API client, including the withheld ones. Each comes with its VM, if that exists
    /// or is in the bin.
    pub async fn show_all(&self) -> Result<Vec<(api::Backup, Option<VmId>)>, ApiError> {
        let Listing { mut readable, withheld } = self.ask(Operation::ListReadable).await?;
        let map = self.shared.map();
        follow_renames(&map, self.name, &mut readable);
        let namesakes = Namesakes::new(&map);
        let mut vms = BTreeMap::new();
        vms.extend(map.deleted_and_live_vms().map(|vm| (vm_owner(&map, vm.history), vm.id)));
        let adopted_owner = super::site::adoption::adopted_owners(&map, self.name);
        let with_vm = |backup: Backup| {
            let owner = adopted_owner(&backup).unwrap_or_else(|| backup.owner.clone());
            let shown = self.show(backup);
            let name_reused = namesakes.has_other(shown.subject_type, &shown.name, &owner);
            (api::Backup { name_reused, ..shown }, vms.get(&owner).copied())
        };
        let withheld = withheld.into_iter().map(|(id, error)| self.show_withheld(id, &error));
        Ok(withheld.chain(readable.into_iter().map(with_vm)).collect())
    }

    /// Returns the IDs under which a backup may be recorded, or `None` if the target lacks it.
    pub async fn ids_of(&self, id: &str) -> Result<Option<Vec<String>>, ApiError> {
        let Listing { readable, withheld } = self.ask(Operation::ListReadable).await?;
        let ids =
            readable.iter().find(|backup| backup.id == id).map(|backup| backup.ids().cloned().collect());
        Ok(ids.or_else(|| withheld.contains_key(id).then(|| vec![id.into()])))
    }

    /// Describes a withheld backup. If it is a subject's last backup, it keeps its name and place, so that the name does
    /// not select an older backup.
    fn show_withheld(&self, id: String, error: &Error) -> (api::Backup, Option<VmId>) {
        let map = self.shared.map();
        let known = map.last_backups(self.name).find(|(_, last)| last.id == id);
        let vm = if let Some((Subject::Vm(vm), _)) = known { Some(vm) } else { None };
        let backup = api::Backup {
            id,
            target: self.name.into(),
            subject_type: known
                .map(|(subject, _)| holdfast_host::view::schedules::subject_type(subject))
                .unwrap_or_default(),
            name: known.and_then(|(subject, _)| map.name_of(subject)).unwrap_or("(unknown)").into(),
            created_ms: known.map_or(0, |(_, last)| last.created.date.as_millis()),
            sequence: known.map_or(0, |(_, last)| last.sequence),
            warning: Some(format!("cannot be read: {error}")),
            withheld: true,
            ..api::Backup::default()
        };
        (backup, vm)
    }
}
