//! Lists the backups that a change concerns, so that its dry run can say what it deletes (docs/design/backups.md#policies).

use super::listing::Listing;
use super::store::{histories, owner};
use super::{Repository, VM_OWNER};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_backup_core::Backup;
use holdfast_cluster::ClusterMap;
use holdfast_director::backup_losses::{
    Comparison, History, Owner, describe, restored_subject, targets_to_count,
};
use holdfast_host::{Shared, unix_seconds};
use holdfast_worker::Operation;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The backups of each owner.
pub(crate) type Histories<'a> = BTreeMap<&'a String, History<&'a Backup>>;

/// Returns a sentence for everything that the change from `before` to `after` deletes or leaves out.
///
/// It lists the backups in each target concerned, and counts those that retention would delete after the change. A history
/// is the list of the backups of one VM or volume, which the repository calls their owner.
pub async fn between(shared: &Arc<Shared>, before: &ClusterMap, after: &ClusterMap) -> Vec<String> {
    let mut deletions = BTreeMap::new();
    let mut risks = Vec::new();
    for target in targets_to_count(before, after) {
        let comparison = Comparison { before, after, target, now: unix_seconds() };
        let counted = match list(shared, after, target).await.and_then(Listing::complete) {
            Ok(listed) => {
                let mut all = histories(&listed);
                let count = |subject| {
                    let history = all.remove(&owner(after, subject)).unwrap_or_default();
                    (subject, comparison.count(Owner::Existing(subject), &history))
                };
                let counts = after.backup_subjects().map(count).collect();

                // The remaining histories have no subject in the map. Keep those of this cluster's deleted VMs.
                let own_vm_prefix = format!("{VM_OWNER}{}.", after.cluster);
                all.retain(|owner, _| owner.starts_with(&own_vm_prefix));
                let named =
                    all.into_values().filter_map(|history| Some((history.last()?.0.name.clone(), history)));
                risks.extend(comparison.deleted_vms(named));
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
    shared: &Arc<Shared>,
    before: &ClusterMap,
    after: &ClusterMap,
    target: &str,
) -> Result<(), ApiError> {
    let listed = list_if_retained(shared, before, after, target).await?;
    check_retention(before, after, target, &histories(&listed))
}

/// Works like [`check_restore`], for the backups of `target` that are listed already.
pub(crate) fn check_retention(
    before: &ClusterMap,
    after: &ClusterMap,
    target: &str,
    histories: &Histories<'_>,
) -> Result<(), ApiError> {
    let hint = "let its policies keep more, restore it with `new_identity`, or use `force` to accept this";
    let loss = loss_by_restore(before, after, target, histories);
    loss.map_or(Ok(()), |what| Err(ApiError::new(ErrorKind::Conflict, what).hint(hint)))
}

/// Refuses a restore from the bin if the object has more backups than its policies keep, or if they cannot be counted.
pub async fn check_bin_restore(
    shared: &Arc<Shared>,
    before: &ClusterMap,
    after: &ClusterMap,
) -> Result<(), ApiError> {
    let each = after.backup_targets.keys().map(|target| async move {
        let listed = list_if_retained(shared, before, after, target).await?;
        Ok(loss_by_restore(before, after, target, &histories(&listed)))
    });
    let counted =
        futures::future::try_join_all(each).await.map_err(|ApiError { kind, message, .. }| {
            let kind = if kind == ErrorKind::Unfinished { kind } else { ErrorKind::Refused };
            ApiError::new(
                kind,
                format!("the backups that retention may delete are not counted yet: {message}"),
            )
            .hint("use `force` to restore without counting them")
        })?;
    let losses = counted.into_iter().flatten().reduce(|all, next| format!("{all}; {next}"));
    let hint = "let its policies keep more, or use `force` to accept this";
    losses.map_or(Ok(()), |what| Err(ApiError::new(ErrorKind::Conflict, what).hint(hint)))
}

fn loss_by_restore(
    before: &ClusterMap,
    after: &ClusterMap,
    target: &str,
    histories: &Histories<'_>,
) -> Option<String> {
    let subject = restored_subject(before, after, target)?;
    let history = histories.get(&owner(after, subject))?;
    Comparison { before, after, target, now: unix_seconds() }.restored(subject, history)
}

/// Lists the backups of `target` only if retention applies to the object that a change restores.
async fn list_if_retained(
    shared: &Arc<Shared>,
    before: &ClusterMap,
    after: &ClusterMap,
    target: &str,
) -> Result<Vec<Backup>, ApiError> {
    match restored_subject(before, after, target) {
        // A file that the target withholds must not prevent the restore of another backup.
        Some(_) => Ok(list(shared, after, target).await?.readable),
        None => Ok(Vec::new()),
    }
}

async fn list(shared: &Arc<Shared>, map: &ClusterMap, target: &str) -> Result<Listing, ApiError> {
    let mut listing: Listing = Repository::find(shared, map, target)?.ask(Operation::ListReadable).await?;
    super::site::adoption::claim(map, target, &mut listing.readable);
    Ok(listing)
}
