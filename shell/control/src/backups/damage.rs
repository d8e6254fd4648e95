//! Records damage in a backup target, and runs the check that clears it (docs/decisions/0063).

use super::Repository;
use crate::unix_seconds;
use crate::worker::{self, Operation};
use holdfast_api::ApiError;
use holdfast_api::backups::TargetReport;
use holdfast_backup::{Backup, Error, ErrorKind, Findings};
use holdfast_cluster::{BackupCommand, ClusterMap, Command, MAX_VANISHED_BACKUPS};
use std::collections::{BTreeMap, BTreeSet};

/// Number of files, and of backups, that a message names.
const MAX_NAMED: usize = 12;

/// Returns a sentence that names some of `all`, or `None` if there are none.
fn name_some(what: &str, all: impl IntoIterator<Item = String>) -> Option<String> {
    let mut all = all.into_iter();
    let named: Vec<String> = all.by_ref().take(MAX_NAMED).collect();
    let more = Some(all.count()).filter(|count| *count > 0).map(|count| format!(" and {count} more"));
    (!named.is_empty()).then(|| format!("{what}: {}{}", named.join(", "), more.unwrap_or_default()))
}

/// Backups that the repository should have but lacks: the ID and a description of each.
type Vanished = BTreeMap<String, String>;

fn describe(vanished: &Vanished) -> Option<String> {
    name_some("backups that have vanished", vanished.values().cloned())
}

impl Repository<'_> {
    /// Pauses the target's retention and pruning. `differing` is a backup that differs from its snapshots.
    pub(super) async fn record_damage(&self, reason: &str, differing: Option<&str>) {
        self.propose_damage(reason.into(), differing.map(String::from), Vanished::new()).await;
    }

    async fn propose_damage(&self, reason: String, differing: Option<String>, vanished: Vanished) {
        let (target, now) = (self.name.into(), unix_seconds());
        let command = BackupCommand::Damaged { target, reason, differing, vanished, now };
        // This command is never refused.
        let _ = self.services.propose_until_done(Command::Backup(command)).await;
    }

    /// Returns the backups, oldest first, and a description of those that have vanished. Records these as damage.
    pub(super) async fn list_with_vanished(&self) -> Result<(Vec<Backup>, Option<String>), ApiError> {
        // A backup is recorded after it is stored, and its record is dropped before it is deleted. The repository
        // must therefore have those that are recorded both before and after the listing.
        let before = self.services.wait_for_newest_map().await;
        let all: Vec<Backup> = self.run(Operation::List).await?;
        let after = self.services.wait_for_newest_map().await;
        let recorded = before.last_backups(self.name).filter(|(subject, last)| {
            after
                .backups
                .get(subject)
                .and_then(|state| state.last.as_ref())
                .is_some_and(|now| now.id == last.id)
        });
        let recorded = recorded.map(|(subject, last)| {
            (last.id.clone(), format!("{:.8} of {}", last.id, after.describe(subject)))
        });
        // A later backup replaces the record of a vanished one, so the damage remembers it.
        let known = after.backup_damage(self.name).map(|damage| damage.vanished.clone()).unwrap_or_default();
        let listed: BTreeSet<&String> = all.iter().map(|backup| &backup.id).collect();
        let missing = known.clone().into_iter().chain(recorded).filter(|(id, _)| !listed.contains(id));
        let vanished: Vanished = missing.take(MAX_VANISHED_BACKUPS).collect();
        let reason = describe(&vanished);
        if let Some(reason) = reason.clone().filter(|_| vanished.keys().any(|id| !known.contains_key(id))) {
            self.propose_damage(reason, None, vanished).await;
        }
        Ok((all, reason))
    }

    pub(super) async fn fail_with_damage(&self, message: String) -> ApiError {
        self.record_damage(&message, None).await;
        worker::api_error(Error { kind: ErrorKind::Damaged, message })
    }

    /// Reads the whole repository. If it is intact, clears the damage that `map` knows.
    pub async fn check(&self, map: &ClusterMap) -> Result<TargetReport, ApiError> {
        let Findings { files, backups } = self.run(Operation::Check).await?;
        let (all, vanished) = self.list_with_vanished().await?;
        let differs = |id: &String| map.backup_damage(self.name).is_some_and(|d| d.differing.contains(id));
        let affected = all.iter().filter(|backup| backups.contains(&backup.id) || differs(&backup.id));
        let affected = name_some("affected backups", affected.map(|b| format!("{:.8} of {}", b.id, b.name)));
        let found: Vec<String> =
            [name_some("damaged files", files), affected, vanished].into_iter().flatten().collect();
        if !found.is_empty() {
            return Err(self.fail_with_damage(found.join("; ")).await);
        }
        let command = BackupCommand::Checked { target: self.name.into(), begun: map.version };
        // This command is never refused.
        let _ = self.services.propose_until_done(Command::Backup(command)).await;
        match self.services.wait_for_newest_map().await.backup_damage(self.name) {
            None => Ok(TargetReport { target: self.name.into(), backups: all.len() as u64 }),
            Some(damage) => {
                let message = format!("another job has found damage during the check: {}", damage.reason);
                Err(worker::api_error(Error { kind: ErrorKind::Damaged, message }))
            }
        }
    }
}
