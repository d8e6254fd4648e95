//! Lists the backups that a change concerns, so that its dry run can say what it deletes (docs/decisions/0113).

use super::Repository;
use super::store::expired_ids;
use crate::services::Services;
use holdfast_backup_core::Backup;
use holdfast_cluster::{ClusterMap, Subject};
use holdfast_director::backup_losses::{Deletions, deletes, describe, targets_to_count};
use holdfast_worker::Operation;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Returns a sentence for everything that the change from `before` to `after` deletes or leaves out.
pub async fn between(services: &Arc<Services>, before: &ClusterMap, after: &ClusterMap) -> Vec<String> {
    let mut deletions = BTreeMap::new();
    for target in targets_to_count(before, after) {
        deletions.insert(target, count(services, before, after, target).await);
    }
    describe(before, after, &deletions)
}

async fn count(services: &Arc<Services>, before: &ClusterMap, after: &ClusterMap, target: &str) -> Deletions {
    let listing = async { Repository::find(services, after, target)?.ask(Operation::List).await };
    let listed: Vec<Backup> = listing.await.map_err(|error| error.message)?;
    let subjects: Vec<Subject> = after.backup_subjects().collect();
    let expired = |map: &ClusterMap| {
        // Damage only postpones the deletions.
        let mut map = map.clone();
        map.backup_targets.entry(target.into()).and_modify(|it| it.make_mut().damage = None);
        expired_ids(&map, target, &subjects, if deletes(&map, target) { &listed } else { &[] })
    };
    let pairs = expired(before).into_iter().zip(expired(after));
    let counts = pairs.map(|(old, new)| new.iter().filter(|id| !old.contains(id)).count());
    Ok(subjects.into_iter().zip(counts).collect())
}
