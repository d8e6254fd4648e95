//! Keeps a description of the cluster in each backup target, and restores a whole site from one (docs/design/backups.md#restoring-a-site).
//!
//! `description`, `settings`, `parts`, `plan`, `trial` and `adoption` decide without I/O. The other modules do the I/O.

pub mod adoption;
mod clients;
mod description;
pub mod devices;
mod origins;
mod parts;
mod people;
mod plan;
mod rules;
mod run;
mod settings;
#[cfg(test)]
mod tests;
mod trial;

use super::Repository;
use description::Site;
use holdfast_api::site_restore::{RestoreSite, SitePlan};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_backup_core::site::{Inventory, StoredSite};
use holdfast_cluster::{Attempt, BackupCommand, ClusterMap, Command, MAX_TEXT_BYTES, SiteCommand};
use holdfast_director::schedules::due_descriptions;
use holdfast_host::{Shared, unix_seconds};
use holdfast_worker::Operation;
use plan::Plan;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;

/// Interval between two checks whether a description has changed. Each check may walk over all VMs.
const LOOK_INTERVAL: Duration = Duration::from_secs(20);
/// Number of digits of a cluster's ID in messages.
const SHORT_ID: usize = 8;
/// Number of names in one sentence.
const MAX_NAMES: usize = 20;

/// Joins the first names of a list for a sentence.
fn some_names(names: &[String]) -> String {
    holdfast_types::text::name_some(names, MAX_NAMES)
}

/// Returns the description for a target as text, and its digest. If a later version computes another digest, that only
/// causes one more comparison with the target.
fn current(map: &ClusterMap, target: &str) -> (String, u64) {
    // Serialising strings and lists cannot fail.
    let text = serde_json::to_string(&Site::of(map, target)).unwrap_or_default();
    let digest = BuildHasherDefault::<DefaultHasher>::default().hash_one(&text);
    (text, digest)
}

/// Returns the facts that a target stores beside the text of this cluster's description.
pub(super) fn stored(map: &ClusterMap, target: &str) -> StoredSite {
    let adopted = map.backup_targets.get(target).map(|it| it.adopted.clone()).unwrap_or_default();
    StoredSite {
        cluster: map.cluster.to_string(),
        version: map.version,
        created: unix_seconds().0,
        adoption: adopted.number,
        predecessors: adopted.predecessors.clone(),
        text: String::new(),
    }
}

/// Fills a request with the choices of the last restore. Otherwise a later `--start` without the time of a break-in
/// would restore and start the intruder's VMs.
pub fn with_earlier_choices(map: &ClusterMap, request: RestoreSite) -> RestoreSite {
    let last = map.last_site_request.as_ref().filter(|_| !request.afresh);
    let last: RestoreSite = last.and_then(|text| serde_json::from_str(text).ok()).unwrap_or_default();
    let is_id = |text: &str| text.len() >= SHORT_ID && text.chars().all(|c| c.is_ascii_hexdigit());
    if request
        .cluster
        .as_ref()
        .zip(last.cluster.as_ref())
        .is_some_and(|(new, old)| is_id(new) && !old.starts_with(new))
    {
        // The choices were made for another site.
        return request;
    }
    RestoreSite {
        cluster: request.cluster.or(last.cluster),
        before_ms: request.before_ms.or(last.before_ms),
        networks: last.networks.into_iter().chain(request.networks).collect(),
        pool: request.pool.or(last.pool),
        copies: request.copies.or(last.copies),
        except: if request.except.is_empty() { last.except } else { request.except },
        ..request
    }
}

/// Stores the descriptions that have changed between two backups, and forgets removed targets, until the host stops.
pub async fn keep_described(shared: Arc<Shared>) -> anyhow::Result<()> {
    // Each target has its own job, so that a hung one delays no other.
    let mut jobs = BTreeMap::<String, tokio::task::JoinHandle<_>>::new();
    loop {
        tokio::time::sleep(LOOK_INTERVAL).await;
        jobs.retain(|_, job| !job.is_finished());
        let map = shared.map();
        shared.backup_program.forget_removed_targets(&map);
        for name in due_descriptions(&map, shared.host, unix_seconds(), |name| current(&map, name).1) {
            let shared = shared.clone();
            let map = map.clone();
            let name = name.to_owned();
            jobs.entry(name.clone()).or_insert_with(|| {
                tokio::spawn(async move { Repository::find(&shared, &map, &name)?.describe_site().await })
            });
        }
    }
}

impl Repository<'_> {
    /// Makes sure that the target has the current description, and records the attempt. A failure becomes an alarm.
    pub(super) async fn describe_site(&self) -> Result<(), ApiError> {
        let map = self.shared.wait_for_newest_map().await;
        self.store_description(&map, current(&map, self.name)).await
    }

    async fn store_description(
        &self,
        map: &ClusterMap,
        (text, digest): (String, u64),
    ) -> Result<(), ApiError> {
        let site = StoredSite { text, ..stored(map, self.name) };
        let stored = self.run(Operation::StoreSite(site)).await;
        let error = stored.as_ref().err().map(|error| error.message.chars().take(MAX_TEXT_BYTES).collect());
        let attempt = Attempt { ended: unix_seconds(), error }.into();
        let command = SiteCommand::Described { target: self.name.into(), digest, attempt };
        // This command is never refused.
        let _ = self.shared.propose_until_done(Command::Backup(BackupCommand::Site(command))).await;
        stored
    }

    /// Stores the description after a backup, unless the last attempt has stored the same description.
    pub(super) async fn describe_changed_site(&self) {
        let map = self.shared.wait_for_newest_map().await;
        let (text, digest) = current(&map, self.name);
        let is_current = map.backup_targets.get(self.name).is_some_and(|target| {
            target.described.as_ref().is_some_and(|attempt| attempt.error.is_none())
                && target.description_digest == digest
        });
        if !is_current {
            // The backup is valid without the description, and the failure has its own alarm.
            let _ = self.store_description(&map, (text, digest)).await;
        }
    }

    fn inventory_operation(&self, map: &ClusterMap, before_ms: Option<u64>) -> Operation {
        let avoided = map.backup_damage(self.name).map(|damage| &damage.affected | &damage.differing);
        Operation::Inventory {
            before: before_ms.map_or(u64::MAX, |ms| ms / 1000),
            avoided: avoided.unwrap_or_default(),
        }
    }

    /// Returns the latest descriptions and backups, for an API client that waits.
    pub async fn inventory(&self, before_ms: Option<u64>) -> Result<Inventory, ApiError> {
        self.ask(self.inventory_operation(&self.shared.map(), before_ms)).await
    }

    /// Returns what the restore of a site would do.
    pub async fn plan_site(&self, request: &RestoreSite) -> Result<SitePlan, ApiError> {
        Ok(self.plan(self.inventory(request.before_ms).await?, request).await?.shown)
    }

    /// Plans on another thread, because the plan tries the creation of every VM on a copy of the map.
    async fn plan(&self, inventory: Inventory, request: &RestoreSite) -> Result<Plan, ApiError> {
        let map = self.shared.newest_map().await;
        let target = self.name.to_owned();
        let request = request.clone();
        let devices = devices::Devices::ask(self.shared, &map).await;
        let may_delete = !request.force && map.backup_policies.values().any(|policy| policy.target == target);
        let listed = match may_delete {
            true => self.ask::<crate::listing::Listing>(Operation::ListReadable).await?.readable,
            false => Vec::new(),
        };

        let planned = tokio::task::spawn_blocking(move || {
            Plan::new(&map, &target, inventory, listed, &request, &devices)
        });
        planned
            .await
            .map_err(|error| ApiError::new(ErrorKind::Internal, format!("the planning failed: {error}")))?
    }
}
