//! The objects that should have a backup: VMs, standalone volumes and images.
//!
//! A standalone volume belongs to no VM, image or task, so no other backup has its data. Such volumes and images count
//! since format 56. The proof that one volume is standalone walks all VMs, so the lists here find them all at once.

use crate::{BackupPlan, ClusterMap, Format, Subject};
use alloc::collections::BTreeSet;
use holdfast_types::VolumeId;

impl ClusterMap {
    /// Returns the volumes that are a part of a VM or an image, or that end with a task.
    fn dependent_volumes(&self) -> impl Iterator<Item = VolumeId> {
        let temporary = self.tasks.values().flat_map(|task| &task.temporary);
        self.owned_volumes().chain(temporary.flat_map(|subject| self.volumes_of(*subject)))
    }

    /// Returns the standalone volumes and the images, which a policy for everything covers besides the VMs.
    pub fn standalone_subjects(&self) -> BTreeSet<Subject> {
        if self.format < Format::V0_3 {
            return BTreeSet::new();
        }

        let dependent: BTreeSet<VolumeId> = self.dependent_volumes().collect();
        let volumes = self.volumes.values().filter(|it| !it.is_hidden() && !dependent.contains(&it.id));
        let images = self.images.values().map(|image| Subject::Image(image.volume));
        volumes.map(|volume| Subject::Volume(volume.id)).chain(images).collect()
    }

    /// Returns true for one of the [`Self::standalone_subjects`].
    pub fn is_standalone(&self, subject: Subject) -> bool {
        let is_counted = self.format >= Format::V0_3 && self.has_subject(subject);
        match subject {
            Subject::Volume(id) => is_counted && self.dependent_volumes().all(|other| other != id),
            Subject::Image(_) => is_counted,
            Subject::Vm(_) => false,
        }
    }

    /// Returns all objects that should have a backup, and the other volumes that have a plan or a record of backups.
    pub fn backup_subjects(&self) -> impl Iterator<Item = Subject> {
        self.subjects_with(self.standalone_subjects())
    }

    fn subjects_with(&self, mut others: BTreeSet<Subject>) -> impl Iterator<Item = Subject> {
        // Volumes sort before the other subjects.
        let is_volume = |subject: &&Subject| matches!(subject, Subject::Volume(_));
        let named =
            self.backup_policies.values().flat_map(|policy| policy.subjects.iter().take_while(is_volume));
        let volumes = self.backups.keys().map(|(subject, _)| subject).take_while(is_volume).chain(named);
        others.extend(volumes.copied().filter(|volume| self.has_subject(*volume)));
        others.into_iter().chain(self.real_vms().map(|vm| Subject::Vm(vm.id)))
    }

    /// Returns the plans of all subjects.
    pub fn all_backup_plans(&self) -> impl Iterator<Item = (Subject, BackupPlan<'_>)> {
        let has_policies = !self.backup_policies.is_empty();
        let standalone = if has_policies { self.standalone_subjects() } else { BTreeSet::new() };

        self.subjects_with(standalone.clone()).flat_map(move |subject| {
            let is_standalone = standalone.contains(&subject);
            self.plans_of(subject, move || is_standalone).map(move |plan| (subject, plan))
        })
    }

    /// Returns false for a deleted subject, for one that is still being created or prepared, and for a VM without a disk.
    pub fn has_data_to_back_up(&self, subject: Subject) -> bool {
        match subject {
            Subject::Vm(id) => self
                .vms
                .get(&id)
                .filter(|vm| vm.creation_task.is_none() && self.preparation_of(vm).is_none())
                .is_some_and(|vm| vm.spec.volumes().next().is_some()),
            Subject::Volume(id) => {
                // A restore in place holds its volume as a rollback does.
                let is_unfinished = self.restoring(id).is_some() && !self.rollbacks.contains_key(&id);
                self.has_subject(subject) && !is_unfinished
            }
            Subject::Image(id) => self.image(id).is_some_and(|image| image.creation_task.is_none()),
        }
    }

    /// Returns true if the operator wants no backups of a subject: a policy excepts it, and it has no plan.
    pub fn is_excepted_from_backups(&self, subject: Subject) -> bool {
        // A policy for everything also leaves out temporary VMs, which it does not list.
        let is_vm = matches!(subject, Subject::Vm(_));
        let mut for_all = self.backup_policies.values().filter(|policy| policy.all_vms_except.is_some());
        for_all.any(|policy| is_vm || policy.excepts(subject)) && self.backup_plans(subject).next().is_none()
    }
}

/// Lets the subjects that format 56 adds to a policy wait for that policy's next run. An admin can except them only from now
/// on, and their first backups may fill the target.
pub(crate) fn await_next_runs(map: &mut ClusterMap) {
    let subjects = map.standalone_subjects();
    for (name, policy) in map.backup_policies.iter().filter(|(_, policy)| policy.all_vms_except.is_some()) {
        let states = map.backups.iter().filter(|((_, target), _)| *target == policy.target);
        let runs = states.filter_map(|(_, state)| state.last_runs.get(name).copied());
        let Some(last_run) = runs.max_by_key(|run| run.uptime) else { continue };

        for subject in subjects.iter().filter(|subject| !policy.subjects.contains(subject)) {
            let state = map.backups.entry((*subject, policy.target.clone())).or_default();
            state.make_mut().last_runs.entry(name.clone()).or_insert(last_run);
        }
    }
}
