//! The descriptions of whole clusters in a repository, and the choice of which to keep (docs/design/backups.md#restoring-a-site).

use crate::{Backup, Error, Manifest};
use alloc::{collections::BTreeMap, string::String, vec, vec::Vec};
use serde::{Deserialize, Serialize};

const HOUR_SECONDS: u64 = 3600;
/// Pairs of a period's length in seconds and a count. The last description of that many recent periods is kept.
const KEPT_PERIODS: [(u64, usize); 3] =
    [(HOUR_SECONDS, 24), (24 * HOUR_SECONDS, 60), (30 * 24 * HOUR_SECONDS, 36)];
const KEPT_LATEST: usize = 10;

/// A description of a cluster. The repository does not interpret its text.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredSite {
    /// The ID of the cluster.
    pub cluster: String,
    /// The version of the cluster's map. It orders the descriptions of one cluster, whatever the clocks said.
    pub version: u64,
    /// The time of the content, in seconds since 1970.
    pub created: u64,
    /// The number of the cluster's last adoption in this repository. Later adoptions have higher numbers.
    pub adoption: u64,
    /// The adopted clusters by their IDs, each with the time from which its backups are rejected.
    pub predecessors: BTreeMap<String, u64>,
    pub text: String,
}

impl StoredSite {
    /// Returns true if this cluster has taken the repository over from `cluster`, whose adoption number is `adoption`.
    pub fn has_replaced(&self, cluster: &str, adoption: u64) -> bool {
        self.predecessors.contains_key(cluster) && self.adoption > adoption
    }

    /// Returns true if a predecessor made the backup after the point in time to which the site was restored.
    pub fn has_rejected(&self, backup: &Backup) -> bool {
        self.predecessors.get(cluster_of(&backup.owner)).is_some_and(|from| backup.created >= *from)
    }
}

/// Returns the ID of the cluster in a backup's owner.
pub fn cluster_of(owner: &str) -> &str {
    owner.split('.').nth(1).unwrap_or_default()
}

/// The latest backup of one owner.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LatestBackup {
    pub backup: Backup,
    pub manifest: Result<Manifest, Error>,
    /// An upper bound of each disk's data. The list is empty if the backup does not state it.
    pub data_bytes: Vec<u64>,
    /// The owner's latest backup that lacks no blocks, if this one lacks some.
    pub last_whole: Option<Backup>,
}

/// The facts from a repository with which the restore of a site is planned.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Inventory {
    /// The latest readable description of each cluster.
    pub sites: Vec<StoredSite>,
    /// The highest [`StoredSite::adoption`] that the repository has ever had.
    pub last_adoption: u64,
    /// The latest backup of each owner. If a site has rejected it, the latest one before the rejection is here too.
    pub backups: Vec<LatestBackup>,
    /// The paths of the snapshot files that are withheld, wrong or without content. Each may be newer than the rest.
    pub unreadable: Vec<String>,
}

/// Returns whether to keep each of a cluster's descriptions, given their times from the newest to the oldest.
///
/// Old descriptions allow a restore to the time before a break-in. The rules count periods and ignore age, so a wrong
/// clock displaces only a few descriptions.
pub fn kept_sites(times: &[u64]) -> Vec<bool> {
    let mut kept = vec![false; times.len()];
    kept.iter_mut().take(KEPT_LATEST).for_each(|kept| *kept = true);
    for (seconds, count) in KEPT_PERIODS {
        let ends_period = |at: &usize| *at == 0 || times[*at] / seconds != times[*at - 1] / seconds;
        (0..times.len()).filter(ends_period).take(count).for_each(|at| kept[at] = true);
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flood_of_changes_does_not_displace_the_description_of_yesterday() {
        let times: Vec<u64> = (90_000..170_000).rev().step_by(10).chain([5000]).collect();
        let kept = kept_sites(&times);
        assert_eq!((kept[0], kept.last()), (true, Some(&true)));
        assert!(kept.iter().filter(|kept| **kept).count() < 40);
    }
}
