//! Backup policies, and the plans that follow from them for each subject (docs/decisions/0088).

use crate::{BackupState, ClusterMap, MAX_TASKS, Moment, Schedule, Subject, UnixSeconds};
use alloc::collections::BTreeSet;
use alloc::{string::String, vec::Vec};
use holdfast_types::{Growing, SnapshotId, SnapshotKind, VmId, VolumeId};
use serde::{Deserialize, Serialize};

/// Maximum number of running jobs in one target. At this number, scheduled backups wait.
const MAX_JOBS_PER_TARGET: usize = 32;

/// A schedule for many subjects. The IDs of deleted objects may stay in it, because IDs are never reused.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupPolicy {
    pub target: String,
    pub schedule: Growing<Schedule>,
    /// The exceptions, if the policy covers all VMs.
    pub all_vms_except: Option<BTreeSet<VmId>>,
    /// The subjects that the policy names.
    pub subjects: BTreeSet<Subject>,
    /// The disks that the backups of VMs leave out.
    pub excluded_disks: BTreeSet<VolumeId>,
    pub rehearsal: Option<crate::RehearsalPlan>,
    /// The policy also covers each VM that has one of these tags.
    pub tags: BTreeSet<String>,
}

impl BackupPolicy {
    pub fn covers(&self, map: &ClusterMap, subject: Subject) -> bool {
        let is_among_all = |vm| self.all_vms_except.as_ref().is_some_and(|except| !except.contains(&vm));
        let has_tag =
            |vm| self.tags.iter().any(|tag| map.vms.get(&vm).is_some_and(|vm| vm.labels.tags.contains(tag)));
        self.subjects.contains(&subject)
            || matches!(subject, Subject::Vm(vm) if is_among_all(vm) || has_tag(vm))
    }

    /// Returns true if the policy may cover VMs that it does not name.
    pub fn covers_future_vms(&self) -> bool {
        self.all_vms_except.is_some() || !self.tags.is_empty()
    }
}

/// A policy as it applies to one subject.
#[derive(Clone, Copy)]
pub struct BackupPlan<'a> {
    /// The name of the policy.
    pub name: &'a str,
    pub target: &'a str,
    pub schedule: &'a Schedule,
    pub state: Option<&'a BackupState>,
    /// The time when the VM was created, or last got a tag.
    created: Option<UnixSeconds>,
}

impl<'a> BackupPlan<'a> {
    /// Returns the plan of a subject for which the policy has not run yet.
    pub fn unstarted(name: &'a str, policy: &'a BackupPolicy) -> Self {
        Self { name, target: &policy.target, schedule: &policy.schedule, state: None, created: None }
    }

    /// Works like [`ClusterMap::plans_served`] for a subject with these plans.
    pub fn served(plans: &[Self], created: Moment) -> Vec<String> {
        let due: Vec<String> = plans
            .iter()
            .filter(|plan| plan.due(created) <= created.date)
            .map(|plan| plan.name.into())
            .collect();
        let frequent = plans.iter().min_by_key(|plan| plan.schedule.every_seconds);
        if due.is_empty() { Vec::from_iter(frequent.map(|plan| plan.name.into())) } else { due }
    }

    /// Works like [`ClusterMap::expired_backups`] for a subject with these plans, in a target without damage.
    pub fn expired<T>(plans: &[Self], mut all: Vec<(T, Moment, Vec<String>)>) -> Vec<T> {
        all.retain(|(_, _, plans)| !plans.is_empty());
        for plan in plans {
            let own: Vec<_> =
                all.iter_mut().filter(|(_, _, plans)| plans.iter().any(|name| name == plan.name)).collect();
            let times: Vec<Moment> = own.iter().map(|(_, created, _)| *created).collect();
            for ((_, _, plans), keeps) in own.into_iter().zip(plan.schedule.keeps(&times)) {
                plans.retain(|name| keeps || name != plan.name);
            }
        }
        all.into_iter().filter(|(_, _, plans)| plans.is_empty()).map(|(backup, ..)| backup).collect()
    }

    fn last_run(&self) -> Option<Moment> {
        self.state?.last_runs.get(self.name).copied()
    }

    /// Returns the date, on the clock of `now`, when the next backup is due. The first one is due at once.
    pub fn due(&self, now: Moment) -> UnixSeconds {
        let due = self.schedule.due_after(self.last_run(), now);
        // A policy may be much older than the VM.
        let created = self.created.filter(|created| {
            self.last_run().is_none() && created.0 <= now.date.0.saturating_add(self.schedule.grace_seconds())
        });
        created.map_or(due, |created| due.max(created.min(now.date)))
    }

    /// Returns true if the next backup should have ended by now.
    pub fn is_overdue(&self, now: Moment) -> bool {
        now.date.0 >= self.due(now).0.saturating_add(self.schedule.grace_seconds())
    }
}

impl ClusterMap {
    /// Returns the state of a subject's backups in each target, with the target's name.
    pub fn backup_states(&self, subject: Subject) -> impl Iterator<Item = (&str, &BackupState)> {
        let all =
            self.backups.range((subject, String::new())..).take_while(move |((of, _), _)| *of == subject);
        all.map(|((_, target), state)| (target.as_str(), &**state))
    }

    pub fn backup_state(&self, subject: Subject, target: &str) -> Option<&BackupState> {
        self.backup_states(subject).find(|(name, _)| *name == target).map(|(_, state)| state)
    }

    /// Returns all VMs, and the volumes that have a plan or a record of backups.
    pub fn backup_subjects(&self) -> impl Iterator<Item = Subject> {
        // Volumes sort before VMs.
        let is_volume = |subject: &&Subject| matches!(subject, Subject::Volume(_));
        let named =
            self.backup_policies.values().flat_map(|policy| policy.subjects.iter().take_while(is_volume));
        let volumes = self.backups.keys().map(|(subject, _)| subject).take_while(is_volume).chain(named);
        let volumes: BTreeSet<Subject> =
            volumes.copied().filter(|volume| self.has_data_to_back_up(*volume)).collect();
        volumes.into_iter().chain(self.real_vms().map(|vm| Subject::Vm(vm.id)))
    }

    /// Returns false for a deleted subject, and for a VM that has no disk or is still being created or prepared.
    pub fn has_data_to_back_up(&self, subject: Subject) -> bool {
        match subject {
            Subject::Vm(id) => self
                .vms
                .get(&id)
                .filter(|vm| vm.creation_task.is_none() && self.preparation_of(vm).is_none())
                .is_some_and(|vm| vm.spec.volumes().next().is_some()),
            Subject::Volume(id) => self.volumes.get(&id).is_some_and(|volume| !volume.is_hidden()),
        }
    }

    /// Returns the policies that cover a subject.
    pub fn backup_plans(&self, subject: Subject) -> impl Iterator<Item = BackupPlan<'_>> {
        let is_temporary =
            matches!(subject, Subject::Vm(id) if self.vms.get(&id).is_some_and(|vm| vm.is_temporary));
        let policies = self
            .backup_policies
            .iter()
            .filter(move |(_, policy)| !is_temporary && policy.covers(self, subject));
        policies.map(move |(name, policy)| {
            let target = policy.target.as_str();
            let schedule = &*policy.schedule;
            let vm = if let Subject::Vm(id) = subject { self.vms.get(&id) } else { None };
            BackupPlan {
                name,
                target,
                schedule,
                state: self.backup_state(subject, target),
                created: vm.map(|vm| vm.created.max(vm.tagged)),
            }
        })
    }

    pub fn backup_plans_to(&self, subject: Subject, target: &str) -> Vec<BackupPlan<'_>> {
        self.backup_plans(subject).filter(|plan| plan.target == target).collect()
    }

    /// Returns true if the operator wants no backups of a VM: a policy excepts it, and it has no plan.
    pub fn is_excepted_from_backups(&self, subject: Subject) -> bool {
        matches!(subject, Subject::Vm(_))
            && self.backup_policies.values().any(|policy| policy.all_vms_except.is_some())
            && self.backup_plans(subject).next().is_none()
    }

    /// Returns the names of the plans that a scheduled backup belongs to, given the time `created` of its content. If no
    /// plan was due, the backup goes to the most frequent plan, where it displaces the least history.
    pub fn plans_served(&self, subject: Subject, target: &str, created: Moment) -> Vec<String> {
        BackupPlan::served(&self.backup_plans_to(subject, target), created)
    }

    /// Returns the volumes that a backup stores. A disk is left out only if all plans for the target exclude it.
    pub fn volumes_to_back_up(&self, subject: Subject, target: &str) -> Vec<VolumeId> {
        let plans = self.backup_plans_to(subject, target);
        let mut volumes = self.volumes_of(subject);
        if matches!(subject, Subject::Vm(_)) && !plans.is_empty() {
            let policies = || plans.iter().map(|plan| self.backup_policies.get(plan.name));
            volumes.retain(|volume| {
                policies().any(|policy| policy.is_none_or(|it| !it.excluded_disks.contains(volume)))
            });
        }
        volumes
    }

    /// Returns the snapshots of a backup that was begun and is not stored yet.
    pub fn unfinished_backup(&self, subject: Subject, target: &str) -> Vec<SnapshotId> {
        let name = self.backup_state(subject, target).and_then(|state| state.unfinished.as_ref());
        let found = name.and_then(|name| {
            self.snapshots_of(subject)
                .into_iter()
                .find(|(s, _)| s.kind == SnapshotKind::Backup && s.name == *name)
        });
        found.map(|(_, ids)| ids).unwrap_or_default()
    }

    /// Returns those of a subject's backups in `target` that retention deletes. `all` lists them in their order, each
    /// with the names of its plans. A backup expires when all its plans exist, and none keeps it.
    pub fn expired_backups<T>(
        &self,
        subject: Subject,
        target: &str,
        all: Vec<(T, Moment, Vec<String>)>,
    ) -> Vec<T> {
        if self.backup_damage(target).is_some() {
            return Vec::new();
        }
        BackupPlan::expired(&self.backup_plans_to(subject, target), all)
    }

    /// Returns the number of running jobs in one target at which scheduled backups wait. The limit keeps a hung target
    /// from using up the tasks that other targets and VMs need.
    pub fn backup_slots(&self) -> usize {
        (MAX_TASKS / 2 / self.backup_targets.len().max(1)).min(MAX_JOBS_PER_TARGET)
    }
}
