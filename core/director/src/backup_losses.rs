//! Says which protection a change to backup policies or targets gives up (docs/decisions/0113).
//!
//! The functions compare the map before the change with the map after it, so they need not know the command.

use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{format, string::String, vec::Vec};
use holdfast_cluster::{ClusterMap, Retention, Schedule, Subject};

/// Number of objects that one sentence names.
const MAX_NAMES: usize = 100;

/// The number of each subject's existing backups that a change deletes in one target, or the reason why it is unknown.
pub type Deletions = Result<Vec<(Subject, usize)>, String>;

/// Returns the targets in which the change may delete existing backups.
pub fn targets_to_count<'a>(before: &ClusterMap, after: &'a ClusterMap) -> BTreeSet<&'a str> {
    // A new policy counts too, because it takes over the backups of a former one with its name.
    let changed = after.backup_policies.iter().filter(|(name, new)| {
        before.backup_policies.get(*name) != Some(new) || !deletes(before, &new.target)
    });
    changed.map(|(_, policy)| policy.target.as_str()).filter(|target| deletes(after, target)).collect()
}

/// Returns true if the target may have backups, and this cluster applies the retention to them.
pub fn deletes(map: &ClusterMap, target: &str) -> bool {
    map.backup_targets.get(target).is_some_and(|it| !it.is_append_only && (it.is_used || it.had_backups))
}

/// Returns a sentence for each loss. `deletions` has an entry for each of [`targets_to_count`].
pub fn describe(
    before: &ClusterMap,
    after: &ClusterMap,
    deletions: &BTreeMap<&str, Deletions>,
) -> Vec<String> {
    let (mut all, mut shortened) = (Vec::new(), BTreeSet::new());
    for (name, old) in &before.backup_policies {
        let new = after.backup_policies.get(name);
        let rules = new.map(|new| shorter_rules(&old.schedule, &new.schedule)).unwrap_or_default();
        if !rules.is_empty() {
            all.push(format!("Policy {name} will keep {}.", rules.join(", and ")));
            shortened.extend(new.map(|new| new.target.as_str()));
        }
        if old.all_vms_except.is_some() && new.is_none_or(|new| new.all_vms_except.is_none()) {
            all.push(format!("Policy {name} will no longer cover future virtual machines."));
        }
    }
    for (target, counted) in deletions {
        match counted {
            Ok(counts) => all.extend(deleted(after, target, counts)),
            Err(reason) if shortened.contains(target) || !deletes(before, target) => all.push(format!(
                "Retention may delete existing backups in target {target}, which could not be counted: {reason}."
            )),
            Err(_) => {}
        }
    }
    all.extend(left_out(before, after));
    all.extend(removed_targets(before, after));
    all
}

fn shorter_rules(old: &Schedule, new: &Schedule) -> Vec<String> {
    let counts = |Retention { last, daily, weekly, monthly, yearly }| [last, daily, weekly, monthly, yearly];
    let pairs = counts(old.retention).into_iter().zip(counts(new.retention));
    let fewer =
        pairs.zip(["latest", "daily", "weekly", "monthly", "yearly"]).filter(|((old, new), _)| new < old);
    let mut all: Vec<String> =
        fewer.map(|((old, new), rule)| format!("{new} instead of {old} {rule} backups")).collect();
    // A rule counts only the periods that have a backup, so any rule can reach less far back with more runs.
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
    let (mut dropped, mut disks) = (BTreeMap::<_, Vec<_>>::new(), BTreeMap::<_, Vec<_>>::new());
    let mut unprotected = Vec::new();
    for subject in before.backup_subjects() {
        let plans =
            |map| BTreeSet::from_iter(ClusterMap::backup_plans(map, subject).map(|it| (it.name, it.target)));
        let (old, new) = (plans(before), plans(after));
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
    let mut all = Vec::from_iter(dropped.into_iter().map(|((policy, target), names)| {
        format!(
            "Policy {policy} will no longer back up {} to target {target}. Existing backups stay.",
            list(names)
        )
    }));
    all.extend((!unprotected.is_empty()).then(|| format!("No other policy covers {}.", list(unprotected))));
    all.extend(
        disks
            .into_iter()
            .map(|(target, names)| format!("Backups to target {target} will leave out {}.", list(names))),
    );
    all
}

fn removed_targets(before: &ClusterMap, after: &ClusterMap) -> Vec<String> {
    let mut all = Vec::new();
    for (name, target) in
        before.backup_targets.iter().filter(|(name, _)| !after.backup_targets.contains_key(*name))
    {
        all.push(format!(
            "The cluster will forget the password of target {name}, without which nothing can be restored."
        ));
        if target.is_password_unconfirmed {
            all.push("Nobody has confirmed that this password is stored elsewhere.".into());
        }
        let subjects = before.last_backups(name).map(|(subject, _)| subject);
        let only_there =
            subjects.filter(|it| after.backup_states(*it).all(|(_, state)| state.last.is_none()));
        let names: Vec<String> = only_there.map(|subject| before.describe(subject)).collect();
        all.extend(
            (!names.is_empty())
                .then(|| format!("The cluster knows no backup of {} in another target.", list(names))),
        );
    }
    all
}

fn list(mut names: Vec<String>) -> String {
    let more = names.split_off(names.len().min(MAX_NAMES)).len();
    names.extend((more > 0).then(|| format!("and {more} more")));
    names.join(", ")
}
