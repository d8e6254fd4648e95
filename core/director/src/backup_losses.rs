//! Says which protection a change to backup policies or targets gives up (docs/design/backups.md#policies).
//!
//! The functions compare the map before the change with the map after it, so they need not know the command.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{format, string::String, vec::Vec};
use holdfast_cluster::{BackupPlan, ClusterMap, Moment, Retention, Schedule, Subject, UnixSeconds};
use holdfast_types::VmId;

/// Maximum number of objects that one sentence names.
const MAX_NAMES: usize = 100;

/// The number of each subject's existing backups that a change deletes in one target, or the reason why it is unknown.
pub type Deletions = Result<Vec<(Subject, usize)>, String>;

/// The backups of one owner, oldest first. Each entry has a value that the caller chooses, the backup's time, and the
/// names of its plans.
pub type History<T> = Vec<(T, Moment, Vec<String>)>;

/// The retention in one target, before and after a change. It ignores damage, which only postpones the deletions.
pub struct Comparison<'a> {
    pub before: &'a ClusterMap,
    pub after: &'a ClusterMap,
    pub target: &'a str,
    pub now: UnixSeconds,
}

/// The object to which a history belongs.
#[derive(Clone, Copy)]
pub enum Owner {
    Existing(Subject),
    /// A deleted VM, as it would be after its restore.
    DeletedVm,
}

impl<'a> Comparison<'a> {
    /// Returns the number of backups that expire only because of the change.
    pub fn count<T>(&self, owner: Owner, history: &History<T>) -> usize {
        let [old, new] = [self.before, self.after].map(|map| self.expired(map, owner, history, true));
        new.difference(&old).count()
    }

    /// Describes the backups that retention would delete once the change has restored `subject`. Returns `None` unless the
    /// subject already has more backups than its policies keep.
    pub fn restored<T>(&self, subject: Subject, history: &History<T>) -> Option<String> {
        let count = |with_due| self.expired(self.after, Owner::Existing(subject), history, with_due).len();
        // Every new backup displaces an old one, so a deletion that only the next backup causes is not reported.
        (count(false) > 0).then(|| {
            format!(
                "after the restore, retention would delete {} of the {} backups of {} in target {}",
                count(true),
                history.len(),
                self.after.describe(subject),
                self.target
            )
        })
    }

    /// Describes the backups that the named deleted VMs would lose if they were restored.
    pub fn deleted_vms<T>(&self, all: impl Iterator<Item = (String, History<T>)>) -> Option<String> {
        let counts = all.map(|(name, history)| (self.count(Owner::DeletedVm, &history), name));
        let each = Vec::from_iter(
            counts.filter(|(count, _)| *count > 0).map(|(count, name)| format!("{count} of {name}")),
        );
        (!each.is_empty()).then(|| {
            format!(
                "If deleted virtual machines are restored, retention may delete their backups in target {}: {}.",
                self.target,
                list(each)
            )
        })
    }

    /// Returns a sentence for each policy that gains a subject, in a target that cannot be listed for this `reason`.
    pub fn takeovers(&self, reason: &str) -> Vec<String> {
        let target = self.target;
        let mut gaining = BTreeSet::new();
        for owner in self.after.backup_subjects().map(Owner::Existing).chain([Owner::DeletedVm]) {
            let [old, new] = [self.before, self.after].map(|map| self.plans(map, owner));
            gaining.extend(new.iter().map(|it| it.name).filter(|name| old.iter().all(|it| it.name != *name)));
        }
        let sentence = |name| {
            format!(
                "Policy {name} may delete earlier backups that carry its name in target {target}, \
                 which could not be counted: {reason}."
            )
        };
        gaining.into_iter().map(sentence).collect()
    }

    fn plans(&self, map: &'a ClusterMap, owner: Owner) -> Vec<BackupPlan<'a>> {
        if let Owner::Existing(subject) = owner {
            return map.backup_plans_to(subject, self.target);
        }
        let covers_all = |map: &ClusterMap, name: &str| {
            map.backup_policies.get(name).is_some_and(|it| it.all_vms_except.is_some())
        };
        // A deleted VM may have belonged to any policy. A policy that the change widens to all VMs may not have covered
        // it.
        let is_widened = |name| covers_all(self.after, name) && !covers_all(map, name);
        let all = map.backup_policies.iter().map(|(name, policy)| BackupPlan::unstarted(name, policy));
        all.filter(|plan| plan.target == self.target && !is_widened(plan.name)).collect()
    }

    /// Returns the positions of the expired backups in `history`. With `with_due`, also returns the backups that would
    /// expire once a due backup is stored.
    fn expired<T>(
        &self,
        map: &'a ClusterMap,
        owner: Owner,
        history: &History<T>,
        with_due: bool,
    ) -> BTreeSet<usize> {
        if !deletes(map, self.target) {
            return BTreeSet::new();
        }
        let now = map.moment(self.now);
        let plans = self.plans(map, owner);
        let mut all: Vec<_> = history
            .iter()
            .enumerate()
            .map(|(at, (_, created, names))| (Some(at), *created, names.clone()))
            .collect();
        if with_due && plans.iter().any(|plan| plan.due(now) <= now.date) {
            all.push((None, now, BackupPlan::served(&plans, now)));
        }
        BackupPlan::expired(&plans, all).into_iter().flatten().collect()
    }
}

/// Returns the subject that the change restores, if retention then applies to its backups in `target`.
pub fn restored_subject(before: &ClusterMap, after: &ClusterMap, target: &str) -> Option<Subject> {
    let old: BTreeSet<Subject> = before.backup_subjects().collect();
    let mut new = after.backup_subjects().filter(|subject| !old.contains(subject));
    new.find(|subject| deletes(after, target) && !after.backup_plans_to(*subject, target).is_empty())
}

/// Returns the targets in which the change may delete existing backups.
pub fn targets_to_count<'a>(before: &ClusterMap, after: &'a ClusterMap) -> BTreeSet<&'a str> {
    let tags = |vm: &VmId| Some((&after.vms.get(vm)?.labels.tags, &before.vms.get(vm)?.labels.tags));
    let moved = BTreeSet::from_iter(
        after.vms.keys().filter_map(tags).flat_map(|(new, old)| new.symmetric_difference(old)),
    );
    // A new policy counts as changed too, because it takes over the backups of a former policy of the same name.
    let changed = after.backup_policies.iter().filter(|(name, new)| {
        new.tags.iter().any(|tag| moved.contains(tag))
            || before.backup_policies.get(*name) != Some(new)
            || !deletes(before, &new.target)
    });
    changed.map(|(_, policy)| policy.target.as_str()).filter(|target| deletes(after, target)).collect()
}

/// Returns true if the target may have backups, and this cluster applies the retention to them.
fn deletes(map: &ClusterMap, target: &str) -> bool {
    map.backup_targets.get(target).is_some_and(|it| !it.is_append_only && (it.is_used || it.had_backups))
}

/// Returns a sentence for each loss. `deletions` has an entry for each of [`targets_to_count`].
///
/// A loss is any protection by backups that the map `before` gives, and the map `after` does not.
pub fn describe(
    before: &ClusterMap,
    after: &ClusterMap,
    deletions: &BTreeMap<&str, Deletions>,
) -> Vec<String> {
    let mut sentences = Vec::new();
    let mut shortened_targets = BTreeSet::new();

    for (name, old) in &before.backup_policies {
        let new = after.backup_policies.get(name);
        let rules = new.map(|new| shorter_rules(&old.schedule, &new.schedule)).unwrap_or_default();
        if !rules.is_empty() {
            sentences.push(format!("Policy {name} will keep {}.", rules.join(", and ")));
            shortened_targets.extend(new.map(|new| new.target.as_str()));
        }

        if old.all_vms_except.is_some() && new.is_none_or(|new| new.all_vms_except.is_none()) {
            sentences.push(format!(
                "Policy {name} will no longer cover future virtual machines, volumes and images."
            ));
        }

        let is_kept =
            |tag: &String| new.is_some_and(|new| new.all_vms_except.is_some() || new.tags.contains(tag));
        for tag in old.tags.iter().filter(|tag| !is_kept(tag)) {
            sentences
                .push(format!("Policy {name} will no longer cover virtual machines that get the tag {tag}."));
        }
    }

    // If the deletions could not be counted, warn only where retention has become shorter or deleted nothing before.
    for (target, counted) in deletions {
        match counted {
            Ok(counts) => sentences.extend(deleted(after, target, counts)),
            Err(reason) if shortened_targets.contains(target) || !deletes(before, target) => sentences.push(format!(
                "Retention may delete existing backups in target {target}, which could not be counted: {reason}."
            )),
            Err(_) => {}
        }
    }

    sentences.extend(left_out(before, after));
    sentences.extend(removed_targets(before, after));
    sentences
}

/// Warns if no policy covers a renamed VM. It may be a restored copy that takes the place of its original.
pub fn by_rename(map: &ClusterMap, vm: VmId) -> Option<String> {
    (!map.backup_policies.is_empty() && map.backup_plans(Subject::Vm(vm)).next().is_none()).then(|| {
        "No policy backs it up. It does not inherit the tags or the policies of an earlier machine with this name.".into()
    })
}

fn shorter_rules(old: &Schedule, new: &Schedule) -> Vec<String> {
    let counts = |Retention { last, daily, weekly, monthly, yearly }| [last, daily, weekly, monthly, yearly];
    let pairs = counts(old.retention).into_iter().zip(counts(new.retention));
    let fewer =
        pairs.zip(["latest", "daily", "weekly", "monthly", "yearly"]).filter(|((old, new), _)| new < old);
    let mut all: Vec<String> =
        fewer.map(|((old, new), rule)| format!("{new} instead of {old} {rule} backups")).collect();
    // A retention rule counts only the periods that have a backup. With more frequent backups, the oldest kept backup may
    // therefore be younger.
    let reach = |schedule: &Schedule| {
        let periods = [0, 1, 7, 30, 365].map(|days| schedule.every_seconds.max(days * 24 * 3600));
        counts(schedule.retention)
            .into_iter()
            .zip(periods)
            .map(|(count, period)| period.saturating_mul(count.into()))
            .max()
    };
    if new.every_seconds < old.every_seconds && reach(new) < reach(old) {
        all.push("a shorter history, because it runs more often".into());
    }
    all
}

fn deleted(map: &ClusterMap, target: &str, counts: &[(Subject, usize)]) -> Option<String> {
    let affected = counts.iter().filter(|(_, count)| *count > 0);
    let each = affected.map(|(subject, count)| format!("{count} of {}", map.describe(*subject)));
    let total: usize = counts.iter().map(|(_, count)| count).sum();
    let noun = if total == 1 { "backup" } else { "backups" };
    (total > 0).then(|| {
        format!("Retention will delete {total} existing {noun} in target {target}: {}.", list(each.collect()))
    })
}

/// Describes the subjects and the disks that future backups lack.
fn left_out(before: &ClusterMap, after: &ClusterMap) -> Vec<String> {
    let mut dropped = BTreeMap::<_, Vec<_>>::new();
    let mut disks = BTreeMap::<_, Vec<_>>::new();
    let mut unprotected = Vec::new();

    for subject in before.backup_subjects() {
        let plans =
            |map| BTreeSet::from_iter(ClusterMap::backup_plans(map, subject).map(|it| (it.name, it.target)));
        let old = plans(before);
        let new = plans(after);

        for plan in old.difference(&new) {
            dropped.entry(*plan).or_default().push(before.describe(subject));
        }

        if new.is_empty() && !old.is_empty() {
            unprotected.push(before.describe(subject));
        }

        for target in BTreeSet::from_iter(old.iter().map(|(_, target)| *target)) {
            let kept = after.volumes_to_back_up(subject, target);
            for disk in before.volumes_to_back_up(subject, target).into_iter().filter(|it| !kept.contains(it))
            {
                let name = before.name_of(Subject::Volume(disk)).unwrap_or_default();
                disks.entry(target).or_default().push(format!("disk {name} of {}", before.describe(subject)));
            }
        }
    }

    let mut sentences = Vec::from_iter(dropped.into_iter().map(|((policy, target), names)| {
        format!(
            "Policy {policy} will no longer back up {} to target {target}. Existing backups stay.",
            list(names)
        )
    }));
    if !unprotected.is_empty() {
        sentences.push(format!("No other policy covers {}.", list(unprotected)));
    }
    for (target, names) in disks {
        sentences.push(format!("Backups to target {target} will leave out {}.", list(names)));
    }
    sentences
}

fn removed_targets(before: &ClusterMap, after: &ClusterMap) -> Vec<String> {
    let mut sentences = Vec::new();
    for (name, target) in
        before.backup_targets.iter().filter(|(name, _)| !after.backup_targets.contains_key(*name))
    {
        sentences.push(format!(
            "The cluster will forget the password of target {name}, without which nothing can be restored."
        ));
        if target.is_password_unconfirmed {
            sentences.push("Nobody has confirmed that this password is stored elsewhere.".into());
        }

        for (policy, _) in before.backup_policies.iter().filter(|(_, policy)| policy.target == *name) {
            sentences
                .push(format!("Policy {policy} will be removed too. It covers nothing that still exists."));
        }

        let subjects = before.last_backups(name).map(|(subject, _)| subject);
        let only_there =
            subjects.filter(|it| after.backup_states(*it).all(|(_, state)| state.last.is_none()));
        let names: Vec<String> = only_there.map(|subject| before.describe(subject)).collect();
        if !names.is_empty() {
            sentences.push(format!("The cluster knows no backup of {} in another target.", list(names)));
        }
    }

    sentences
}

fn list(names: Vec<String>) -> String {
    holdfast_types::text::name_some(names, MAX_NAMES)
}
