//! Backup policies, and the plans that follow from them for each subject (docs/design/backups.md#policies).

use crate::{BackupState, ClusterMap, Format, MAX_TASKS, Moment, Schedule, Subject, UnixSeconds};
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
    /// The excepted VMs, if the policy covers everything: all VMs, and the [`ClusterMap::standalone_subjects`].
    pub all_vms_except: Option<BTreeSet<VmId>>,
    /// The subjects that the policy names.
    pub subjects: BTreeSet<Subject>,
    /// The disks that the backups of VMs leave out.
    pub excluded_disks: BTreeSet<VolumeId>,
    pub rehearsal: Option<crate::RehearsalPlan>,
    /// The policy also covers each VM that has one of these tags.
    pub tags: BTreeSet<String>,
    /// The standalone volumes and the images that a policy for everything leaves out. Since format 56.
    pub excepted_data: BTreeSet<Subject>,
}

impl BackupPolicy {
    pub fn covers(&self, map: &ClusterMap, subject: Subject) -> bool {
        self.covers_with(map, subject, || map.is_standalone(subject))
    }

    /// Works like [`Self::covers`]. It calls `is_standalone` only if the answer depends on it.
    fn covers_with(&self, map: &ClusterMap, subject: Subject, is_standalone: impl Fn() -> bool) -> bool {
        if self.subjects.contains(&subject) {
            return true;
        }

        let is_among_all = self.all_vms_except.is_some() && !self.excepts(subject);
        let Subject::Vm(vm) = subject else { return is_among_all && is_standalone() };
        let has_tag = |tag: &String| map.vms.get(&vm).is_some_and(|vm| vm.labels.tags.contains(tag));
        is_among_all || self.tags.iter().any(has_tag)
    }

    /// Returns true if the policy is one for everything, and lists the subject as an exception.
    pub fn excepts(&self, subject: Subject) -> bool {
        self.all_vms_except.as_ref().is_some_and(|vms| match subject {
            Subject::Vm(id) => vms.contains(&id),
            Subject::Volume(_) | Subject::Image(_) => self.excepted_data.contains(&subject),
        })
    }

    /// Returns the first format that can store the policy.
    pub(crate) fn format(&self) -> Format {
        let of_subjects = self.subjects.iter().map(|subject| subject.format()).max().unwrap_or_default();
        if self.excepted_data.is_empty() { of_subjects } else { Format::V0_3 }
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
    /// The time when the subject was created, or when a VM last got a tag.
    created: Option<UnixSeconds>,
    /// True if the plan may be much younger than both the policy and the subject, as that of a detached disk.
    has_unknown_start: bool,
}

impl<'a> BackupPlan<'a> {
    /// Returns the plan of a subject for which the policy has not run yet.
    pub fn unstarted(name: &'a str, policy: &'a BackupPolicy) -> Self {
        Self {
            name,
            target: &policy.target,
            schedule: &policy.schedule,
            state: None,
            created: None,
            has_unknown_start: false,
        }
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
        // A policy may be much older than the subject.
        let created = self.created.filter(|created| {
            self.last_run().is_none() && created.0 <= now.date.0.saturating_add(self.schedule.grace_seconds())
        });
        created.map_or(due, |created| due.max(created.min(now.date)))
    }

    /// Returns true if the next backup should have ended by now. If the start of the plan is unknown, its first backup is
    /// late only once it has failed.
    pub fn is_overdue(&self, now: Moment) -> bool {
        let attempt = self.state.and_then(|state| state.attempt.as_ref());
        let has_failed = attempt.is_some_and(|attempt| attempt.error.is_some());
        if self.has_unknown_start && self.last_run().is_none() && !has_failed {
            return false;
        }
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

    /// Returns the policies that cover a subject. Use [`Self::all_backup_plans`] for many subjects.
    pub fn backup_plans(&self, subject: Subject) -> impl Iterator<Item = BackupPlan<'_>> {
        self.plans_of(subject, move || self.is_standalone(subject))
    }

    pub(super) fn plans_of(
        &self,
        subject: Subject,
        is_standalone: impl Fn() -> bool + Copy,
    ) -> impl Iterator<Item = BackupPlan<'_>> {
        let vm = if let Subject::Vm(id) = subject { self.vms.get(&id) } else { None };
        let is_temporary = vm.is_some_and(|vm| vm.is_temporary);
        let policies = self
            .backup_policies
            .iter()
            .filter(move |(_, policy)| !is_temporary && policy.covers_with(self, subject, is_standalone));

        policies.map(move |(name, policy)| BackupPlan {
            name,
            target: &policy.target,
            schedule: &policy.schedule,
            state: self.backup_state(subject, &policy.target),
            created: match subject {
                Subject::Vm(_) => vm.map(|vm| vm.created.max(vm.tagged)),
                Subject::Volume(id) | Subject::Image(id) => self.volumes.get(&id).map(|it| it.created),
            },
            has_unknown_start: vm.is_none() && !policy.subjects.contains(&subject),
        })
    }

    pub fn backup_plans_to(&self, subject: Subject, target: &str) -> Vec<BackupPlan<'_>> {
        self.backup_plans(subject).filter(|plan| plan.target == target).collect()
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
