//! Lists the backups that a change concerns, so that its dry run can say what it deletes (docs/decisions/0113).

use super::listing::Listing;
use super::store::{moment, owner, plans};
use super::{Repository, VM_OWNER};
use crate::services::Services;
use crate::unix_seconds;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_backup_core::Backup;
use holdfast_cluster::{ClusterMap, Subject};
use holdfast_director::backup_losses::{deletes, describe, targets_to_count};
use holdfast_types::VmId;
use holdfast_worker::Operation;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Stands for any deleted VM after its restore. No real VM has this ID.
const RETURNED: Subject = Subject::Vm(VmId(0));
/// Number of deleted VMs that one sentence names.
const MAX_NAMES: usize = 100;

/// The backups of each owner, oldest first.
type Histories = BTreeMap<String, Vec<Backup>>;

/// The retention in one target, before and after a change.
struct Comparison<'a> {
    before: ClusterMap,
    after: ClusterMap,
    target: &'a str,
}

/// Returns a sentence for everything that the change from `before` to `after` deletes or leaves out.
pub async fn between(services: &Arc<Services>, before: &ClusterMap, after: &ClusterMap) -> Vec<String> {
    let (mut deletions, mut risks) = (BTreeMap::new(), Vec::new());
    for target in targets_to_count(before, after) {
        let comparison = Comparison::new(before, after, target);
        let counted = match list(services, after, target).await.and_then(Listing::complete).map(histories) {
            Ok(mut all) => {
                let count = |subject| {
                    let history = all.remove(&owner(after, subject)).unwrap_or_default();
                    (subject, comparison.count(subject, &history))
                };
                let counts = after.backup_subjects().map(count).collect();
                risks.extend(comparison.deleted_vms(&all));
                Ok(counts)
            }
            Err(error) => {
                risks.extend(comparison.takeovers(&error.message));
                Err(error.message)
            }
        };
        deletions.insert(target, counted);
    }
    [describe(before, after, &deletions), risks].concat()
}

/// Refuses a restore from `target` if the VM already has more backups there than its policies keep.
pub async fn check_restore(
    services: &Arc<Services>,
    before: &ClusterMap,
    after: &ClusterMap,
    target: &str,
) -> Result<(), ApiError> {
    let new = after.vms.keys().find(|id| !before.vms.contains_key(id)).map(|id| Subject::Vm(*id));
    let Some(vm) = new.filter(|vm| deletes(after, target) && !after.backup_plans_to(*vm, target).is_empty())
    else {
        return Ok(());
    };
    // A file that the target withholds must not prevent the restore of another backup.
    let listed = list(services, after, target).await?.readable;
    let history = histories(listed).remove(&owner(after, vm)).unwrap_or_default();
    let comparison = Comparison::new(before, after, target);
    // Every backup displaces an old one, so the next one is no reason to refuse.
    if comparison.expired(&comparison.after, vm, &history, false).is_empty() {
        return Ok(());
    }
    let what = format!(
        "after the restore, retention would delete {} of the {} backups of {} in target {target}",
        comparison.expired(&comparison.after, vm, &history, true).len(),
        history.len(),
        after.describe(vm)
    );
    Err(ApiError::new(ErrorKind::Conflict, what)
        .hint("let its policies keep more, restore it with --new-identity, or add --force to accept this"))
}

async fn list(services: &Arc<Services>, map: &ClusterMap, target: &str) -> Result<Listing, ApiError> {
    let mut listing: Listing = Repository::find(services, map, target)?.ask(Operation::ListReadable).await?;
    super::site::adoption::claim(map, target, &mut listing.readable);
    Ok(listing)
}

fn histories(listed: Vec<Backup>) -> Histories {
    let mut all = Histories::new();
    for backup in listed {
        all.entry(backup.owner.clone()).or_default().push(backup);
    }
    all
}

impl<'a> Comparison<'a> {
    fn new(before: &ClusterMap, after: &ClusterMap, target: &'a str) -> Self {
        let [before, after] = [before, after].map(|map| {
            let mut map = map.clone();
            // Damage only postpones the deletions.
            map.backup_targets.entry(target.into()).and_modify(|it| it.make_mut().damage = None);
            // A deleted VM may return to any policy. One that is widened to all VMs may not have covered it before.
            for (name, policy) in &mut map.backup_policies {
                if after.backup_policies.get(name).is_none_or(|new| new.all_vms_except.is_none()) {
                    policy.make_mut().subjects.insert(RETURNED);
                }
            }
            map
        });
        Self { before, after, target }
    }

    /// Returns the positions of the expired backups. `with_due` includes those that a backup which is due displaces.
    fn expired(
        &self,
        map: &ClusterMap,
        subject: Subject,
        history: &[Backup],
        with_due: bool,
    ) -> BTreeSet<usize> {
        if !deletes(map, self.target) {
            return BTreeSet::new();
        }
        let now = map.moment(unix_seconds());
        let mut all: Vec<_> =
            history.iter().enumerate().map(|(at, it)| (Some(at), moment(it), plans(it))).collect();
        if with_due && map.backup_plans_to(subject, self.target).iter().any(|plan| plan.due(now) <= now.date)
        {
            all.push((None, now, map.plans_served(subject, self.target, now)));
        }
        map.expired_backups(subject, self.target, all).into_iter().flatten().collect()
    }

    /// Returns the number of backups that expire only because of the change.
    fn count(&self, subject: Subject, history: &[Backup]) -> usize {
        let [old, new] = [&self.before, &self.after].map(|map| self.expired(map, subject, history, true));
        new.difference(&old).count()
    }

    /// Says what this cluster's deleted VMs lose when they return. `others` has no owner that exists here.
    fn deleted_vms(&self, others: &Histories) -> Option<String> {
        let own = format!("{VM_OWNER}{}.", self.after.cluster);
        let mut each =
            others.iter().filter(|(owner, _)| owner.starts_with(&own)).filter_map(|(_, history)| {
                let (count, name) = (self.count(RETURNED, history), &history.last()?.name);
                (count > 0).then(|| format!("{count} of {name}"))
            });
        let mut named: Vec<String> = each.by_ref().take(MAX_NAMES).collect();
        named.extend(each.next().map(|_| "and more".into()));
        (!named.is_empty()).then(|| {
            format!(
                "If deleted virtual machines are restored, retention may delete their backups in target {}: {}.",
                self.target,
                named.join(", ")
            )
        })
    }

    /// Returns a sentence for each policy that gains a subject, in a target that cannot be listed for this `reason`.
    fn takeovers(&self, reason: &str) -> Vec<String> {
        let (target, mut gaining) = (self.target, BTreeSet::new());
        for subject in self.after.backup_subjects().chain([RETURNED]) {
            let [old, new] = [&self.before, &self.after].map(|map| map.backup_plans_to(subject, target));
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
}
