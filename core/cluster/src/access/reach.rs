//! Finds the objects on which a caller has a role. A role on a tag reaches the VMs that have the tag now, also in the
//! bin, with their disks, tasks, alarms and backups (docs/design/security.md#roles-on-a-tag).

use crate::{ClusterMap, ObjectType, Rights, Role, Subject, Vm};
use alloc::collections::BTreeSet;
use holdfast_types::VmId;

/// The objects of one map on which a caller has at least a certain role.
#[derive(Debug, Default)]
pub struct Reach<'a> {
    is_everything: bool,
    subjects: BTreeSet<Subject>,
    names: BTreeSet<(ObjectType, &'a str)>,
    bin: BTreeSet<u64>,
    tasks: BTreeSet<u64>,
    alarms: BTreeSet<u64>,
}

impl Rights {
    /// Returns true if these rights include `role` on the VM.
    pub fn allow(&self, role: Role, vm: &Vm) -> bool {
        // The copy that a rehearsal boots has the tags of its backup, which the original may have lost since.
        (if vm.is_rehearsal { self.cluster_role() } else { self.role_on(&vm.labels.tags) }) >= Some(role)
    }
}

impl ClusterMap {
    /// Returns the VMs in the bin, oldest first, and then the live VMs. If several VMs share a history, the last of them
    /// decides who may access its backups.
    pub fn deleted_and_live_vms(&self) -> impl Iterator<Item = &Vm> {
        self.bin.values().filter_map(|entry| entry.vm.as_ref()).chain(self.vms.values()).map(|vm| &**vm)
    }
}

impl<'a> Reach<'a> {
    /// Collects the objects for which `rights` give at least `role`: the VMs with their volumes, tasks and active alarms.
    /// A VM in the recycle bin counts without its volumes and alarms. A role for the whole cluster reaches everything.
    pub fn new(map: &'a ClusterMap, rights: &Rights, role: Role) -> Self {
        let mut reach = Self { is_everything: rights.cluster_role() >= Some(role), ..Self::default() };
        if reach.is_everything {
            return reach;
        }

        for vm in map.vms.values().filter(|vm| rights.allow(role, vm)) {
            reach.subjects.insert(Subject::Vm(vm.id));
            reach.names.insert((ObjectType::Vm, &vm.name));
            for volume in vm.spec.volumes().filter_map(|id| map.volumes.get(&id)) {
                reach.subjects.insert(Subject::Volume(volume.id));
                reach.names.insert((ObjectType::Volume, &volume.name));
            }
        }

        for (id, entry) in &map.bin {
            if let Some(vm) = entry.vm.as_ref().filter(|vm| rights.allow(role, vm)) {
                reach.subjects.insert(Subject::Vm(vm.id));
                reach.bin.insert(*id);
            }
        }

        let tasks = map.tasks.values().filter(|task| task.work.subject().is_some_and(|it| reach.has(it)));
        reach.tasks = tasks.map(|task| task.id.0).collect();

        // An alarm records only the name of its subject. After the alarm has ended, another user's VM may take that name.
        let alarms =
            map.alarms.iter().flat_map(|book| book.alarms.values()).filter(|alarm| alarm.is_active());
        reach.alarms =
            alarms.filter(|alarm| reach.is_concerned_by(&alarm.subject)).map(|alarm| alarm.id).collect();
        reach
    }

    pub fn is_everything(&self) -> bool {
        self.is_everything
    }

    pub fn has(&self, subject: Subject) -> bool {
        self.is_everything || self.subjects.contains(&subject)
    }

    /// Returns true if `name` is the current name of a VM or volume on which the caller has the role.
    pub fn has_named(&self, object_type: ObjectType, name: &str) -> bool {
        self.is_everything || self.names.contains(&(object_type, name))
    }

    /// Returns true if the caller has the role on the subject of a current problem.
    pub fn is_concerned_by(&self, subject: &holdfast_alarm::Subject) -> bool {
        self.has_named(subject.object_type, &subject.id)
    }

    pub fn has_bin_entry(&self, id: u64) -> bool {
        self.is_everything || self.bin.contains(&id)
    }

    pub fn has_task(&self, id: u64) -> bool {
        self.is_everything || self.tasks.contains(&id)
    }

    pub fn has_alarm(&self, id: u64) -> bool {
        self.is_everything || self.alarms.contains(&id)
    }

    /// Returns the VMs on which the caller has the role, or `None` if the role applies to the whole cluster.
    pub fn only_vms(&self) -> Option<BTreeSet<VmId>> {
        let vms =
            self.subjects.iter().filter_map(|it| if let Subject::Vm(id) = it { Some(*id) } else { None });
        (!self.is_everything).then(|| vms.collect())
    }
}
