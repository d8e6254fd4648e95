//! Starts the scheduled backup jobs that fall to this host (holdfast-director).

use crate::begin_command;
use holdfast_cluster::Command;
use holdfast_director::schedules::due_backup_job;
use holdfast_host::{Shared, unix_seconds};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;

const TICK_INTERVAL: Duration = Duration::from_secs(1);
/// Starts scheduled backups, verifications and prunings until the host stops.
pub async fn start_backup_jobs(shared: Arc<Shared>) -> anyhow::Result<()> {
    loop {
        sleep(TICK_INTERVAL).await;
        if due_backup_job(&shared.map(), shared.host, unix_seconds()).is_none() {
            continue;
        }
        if let Some(job) = due_backup_job(&*shared.wait_for_newest_map().await, shared.host, unix_seconds())
            && let Err(error) =
                shared.control.propose(Command::Backup(begin_command(&shared, None, job))).await
        {
            tracing::debug!(%error, "cannot start a scheduled backup job yet");
        }
    }
}
