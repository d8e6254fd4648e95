//! Passes the disk identities and backup plans of a deleted VM to a restored VM that has the same history.

use crate::{ClusterMap, Subject, Vm};
use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    vec::Vec,
};
use holdfast_types::{VmId, VolumeId};
use serde::{Deserialize, Serialize};

/// Number of deleted VMs whose plans a target remembers.
const MAX_DELETED_VMS: usize = 1000;

/// The plans that a deleted VM had in one target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerPlans {
    history: u128,
    /// The VM's last tags. Those in an older backup may select other policies.
    tags: BTreeSet<String>,
    policies: BTreeMap<String, Membership>,
}

/// The entries of one policy for one VM.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Membership {
    is_named: bool,
    is_excepted: bool,
    /// The identities of the excluded disks.
    excluded: Vec<String>,
}

impl ClusterMap {
    /// Returns the identity of a volume in backups. The disks of a restored `vm` have those of their originals.
    pub fn disk_identity(&self, vm: Option<&Vm>, volume: VolumeId) -> String {
        let inherited = vm.and_then(|vm| vm.restored_disks.get(&volume)).cloned();
        inherited.unwrap_or_else(|| format!("{}.{}", self.cluster, volume.0))
    }

    /// Returns the VM's disk with this identity.
    pub fn identified_disk(&self, vm: &Vm, identity: &str) -> Option<VolumeId> {
        vm.spec.volumes().find(|volume| self.disk_identity(Some(vm), *volume) == identity)
    }

    /// Records the plans of a VM that is about to be deleted.
    ///
    /// The plans are the VM's tags and its entries in backup policies. Each backup target keeps them for its latest
    /// deleted VMs, so that a VM that is restored from there gets them back.
    pub(crate) fn remember_backup_plans(&mut self, id: VmId) {
        let Some(vm) = self.vms.get(&id).cloned() else { return };

        // The tags matter only to targets that may hold a backup of the VM. A restored VM does not record its source
        // target, so all targets count for it.
        let subject = Subject::Vm(id);
        let mut targets = Vec::from_iter(self.backup_states(subject).map(|(target, _)| target));
        let covering = self.backup_policies.values().filter(|policy| policy.covers(self, subject));
        let covering = covering.map(|policy| policy.target.as_str());
        targets
            .extend(covering.filter(|name| self.backup_targets.get(*name).is_some_and(|it| it.had_backups)));
        if targets.is_empty() && !vm.restored_disks.is_empty() {
            targets.extend(self.backup_targets.keys().map(String::as_str));
        }

        let mut plans_by_target: BTreeMap<String, FormerPlans> =
            targets.into_iter().map(|target| (target.into(), FormerPlans::default())).collect();
        for (name, policy) in &self.backup_policies {
            let excluded = vm.spec.volumes().filter(|volume| policy.excluded_disks.contains(volume));
            let membership = Membership {
                is_named: policy.subjects.contains(&Subject::Vm(id)),
                is_excepted: policy.all_vms_except.as_ref().is_some_and(|except| except.contains(&id)),
                excluded: excluded.map(|volume| self.disk_identity(Some(&vm), volume)).collect(),
            };
            if membership != Membership::default() {
                plans_by_target
                    .entry(policy.target.clone())
                    .or_default()
                    .policies
                    .insert(name.clone(), membership);
            }
        }

        for (target, plans) in plans_by_target {
            let Some(target) = self.backup_targets.get_mut(&target) else { continue };
            let deleted = &mut target.make_mut().deleted_vms;
            deleted.push(FormerPlans { history: vm.history, tags: vm.labels.tags.clone(), ..plans }.into());
            deleted.drain(..deleted.len().saturating_sub(MAX_DELETED_VMS));
        }
    }

    /// Gives a VM the backup plans of the deleted VM that had the same history.
    ///
    /// A history is the identity that a VM keeps across a restore. The plans are its tags and its entries in policies.
    pub(crate) fn resume_backup_plans(&mut self, id: VmId) {
        let Some(vm) = self.vms.get(&id).cloned() else { return };

        let mut former = Vec::new();
        for target in self.backup_targets.values_mut() {
            if let Some(at) = target.deleted_vms.iter().position(|plans| plans.history == vm.history) {
                former.push(target.make_mut().deleted_vms.remove(at));
            }
        }

        if let Some((plans, vm)) = former.first().zip(self.vms.get_mut(&id)) {
            vm.make_mut().labels.make_mut().tags = plans.tags.clone();
        }

        for plans in former {
            for (name, membership) in &plans.policies {
                let excluded: Vec<_> =
                    membership.excluded.iter().filter_map(|it| self.identified_disk(&vm, it)).collect();
                let Some(policy) = self.backup_policies.get_mut(name) else { continue };
                let policy = policy.make_mut();
                policy.excluded_disks.extend(excluded);

                // A policy either covers all VMs with some exceptions, or names its subjects.
                match &mut policy.all_vms_except {
                    Some(except) if membership.is_excepted => {
                        except.insert(id);
                    }
                    None if membership.is_named => {
                        policy.subjects.insert(Subject::Vm(id));
                    }
                    _ => {}
                }
            }
        }
    }
}
