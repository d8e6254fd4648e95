//! Opens, measures and prunes backup targets (docs/design/backups.md#locks).

use super::Repository;
use holdfast_api::backups::PruneReport;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{BackupCommand, Command};
use holdfast_host::Shared;
use holdfast_host::rpc::host_requests;
use holdfast_worker::{Operation, Priority};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

host_requests! {
    /// Tests whether the host can open the repository of a backup target.
    OpenBackupTarget { name: String } -> Result<(), ApiError>;
}

pub async fn open_here(shared: &Arc<Shared>, name: &str) -> Result<(), ApiError> {
    let map = shared.newest_map().await;
    Repository::find(shared, &map, name)?.check_opens().await
}

/// Lets all other hosts open a target. Returns those that failed, by name, each with the reason.
pub async fn open_elsewhere(shared: &Shared, name: &str, within: Duration) -> BTreeMap<String, String> {
    let map = shared.newest_map().await;
    let others = map.working_hosts().map(|host| host.id).filter(|id| *id != shared.host).collect();
    let request = |_| OpenBackupTarget { name: name.into() };
    let answers = shared.peers.ask_hosts(&map, others, within, request, Some).await;
    let failed =
        answers.answered.into_iter().filter_map(|(id, result)| Some((id, result.err()?.to_string())));
    let silent =
        answers.silent.into_iter().map(|id| (id, "the host or the target did not answer".to_owned()));
    failed.chain(silent).filter_map(|(id, reason)| Some((map.hosts.get(&id)?.name.clone(), reason))).collect()
}

impl Repository<'_> {
    /// Sets the chunk size for the creation of the repository.
    pub fn with_chunk_bytes(mut self, chunk_bytes: Option<u64>) -> Self {
        self.target.options.chunk_bytes = chunk_bytes;
        self
    }

    /// Fails unless the settings open the target's own repository.
    pub async fn check_opens(mut self) -> Result<(), ApiError> {
        // Without the ID, the content of a wrong location is not recorded as damage.
        let expected = self.target.repository.take().unwrap_or_default();
        let found: String = self.ask(Operation::Open).await?;
        if found == expected {
            return Ok(());
        }
        let what = format!(
            "{} has repository {found:.8}, but this target is repository {expected:.8}",
            self.target.location
        );
        Err(ApiError::new(ErrorKind::Refused, what).hint("check the location, and mount the right share"))
    }

    /// Fails if the target is append-only.
    pub fn check_may_delete(&self) -> Result<(), ApiError> {
        if !self.target.options.is_append_only {
            return Ok(());
        }
        Err(ApiError::new(ErrorKind::Refused, format!("backup target {} is append-only", self.name))
            .hint("see \"Prune from another computer\" in the manual"))
    }

    /// Restores the target's reserve and records its used space. After a failure, the next job tries again.
    pub(super) async fn measure(&self) {
        if let Ok(used_bytes) = self.run(Operation::Measure).await {
            self.record_size(used_bytes).await;
        }
    }

    /// Works like [`Self::measure`], while an API client waits.
    pub async fn measure_for_request(self) {
        Self { priority: Priority::Normal, ..self }.measure().await;
    }

    async fn record_size(&self, used_bytes: u64) {
        let command = BackupCommand::Measured { target: self.name.into(), used_bytes };
        // This command is never refused.
        let _ = self.shared.propose_until_done(Command::Backup(command)).await;
    }

    pub(super) async fn prune(&self, is_now: bool) -> Result<PruneReport, ApiError> {
        // The data of a vanished backup looks unused, but a copy of its snapshot file would bring the backup back.
        let (listing, vanished) = self.list_with_vanished().await?;
        listing.complete()?;
        if let Some(reason) = vanished {
            return Err(self.fail_with_damage(reason).await);
        }
        // No backup succeeds in a full target, so nothing else would apply a shorter retention.
        let map = self.shared.map();
        self.apply_retention(&Vec::from_iter(super::all_subjects(&map))).await?;

        let (used_bytes, warning): (u64, Option<String>) = self.run(Operation::Prune { is_now }).await?;
        if let Some(warning) = &warning {
            tracing::warn!("backup target {}: {warning}", self.name);
        }
        self.record_size(used_bytes).await;
        if map.backup_targets.get(self.name).is_some_and(|target| target.is_used) {
            // The pruning deletes a description that has lost data. A failure has its own alarm.
            let _ = self.describe_site().await;
        }
        Ok(PruneReport { used_bytes, warning })
    }
}
