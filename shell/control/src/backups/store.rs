//! Stores a backup from snapshots, and applies the retention.
//!
//! The snapshots of the last backup stay. The storage tells what has changed since, whatever happened to the VM.

use super::{Description, Repository, SCHEDULED_SOURCE, VM_OWNER};
use crate::snapshots::{self, queries, timed_name};
use crate::vms::blueprint::Blueprint;
use crate::worker::{Operation, Source, SourceDisk, deleted, snapshot_export};
use holdfast_api::backups::BackupReport;
use holdfast_api::{ApiError, ErrorKind};
use holdfast_backup::{Backup, Statistics};
use holdfast_cluster::{
    BackupCommand, ClusterMap, Command, Moment, StoredBackup, Subject, UnixSeconds, Uptime,
};
use holdfast_types::{SnapshotId, SnapshotKind};
use serde_json::json;

/// The starts of the names of snapshots for manual and for scheduled backups.
const MANUAL_SNAPSHOT: &str = "backup-";
const SCHEDULED_SNAPSHOT: &str = "auto-backup-";

/// Returns the identity of a subject across all clusters that share a repository.
pub(super) fn owner(map: &ClusterMap, subject: Subject) -> String {
    match subject {
        Subject::Vm(id) => format!("{VM_OWNER}{}.{}", map.cluster, id.0),
        Subject::Volume(id) => format!("volume.{}.{}", map.cluster, id.0),
    }
}

/// Returns the time of a backup's content. The source ends with the uptime of the cluster that stored it.
pub(super) fn moment(backup: &Backup) -> Moment {
    let uptime = backup.source.rsplit('.').next().and_then(|text| text.parse().ok());
    Moment { date: UnixSeconds(backup.created), uptime: Uptime(uptime.unwrap_or_default()) }
}

/// Returns the snapshots of a backup that was begun and never recorded.
fn interrupted(map: &ClusterMap, subject: Subject) -> Option<Vec<SnapshotId>> {
    let (_, ids) =
        map.snapshots_of(subject).into_iter().rfind(|(snapshot, _)| snapshot.kind == SnapshotKind::Backup)?;
    let mut recorded = map.backups.values().flat_map(|state| &state.last).flat_map(|last| &last.snapshots);
    let is_usable = ids.iter().map(|id| id.volume).eq(map.volumes_of(subject))
        && ids.iter().all(|id| map.snapshot(*id).is_some_and(|snapshot| !snapshot.is_doubtful));
    (is_usable && !recorded.any(|id| ids.contains(id))).then_some(ids)
}

impl Repository<'_> {
    /// Backs up the subject's current state. An interrupted backup is finished first, from its last checkpoint.
    pub async fn store(&self, subject: Subject, is_scheduled: bool) -> Result<BackupReport, ApiError> {
        // Take no snapshot while the target is unreachable.
        let existing = self.list().await?;
        let map = self.services.wait_for_newest_map().await;
        let resumed = match interrupted(&map, subject) {
            // Go on after a failure, because the old snapshot may be the cause.
            Some(ids) => self.store_snapshots(subject, ids, &existing).await.unwrap_or_default(),
            None => BackupReport::default(),
        };
        let name = timed_name(&map, subject, if is_scheduled { SCHEDULED_SNAPSHOT } else { MANUAL_SNAPSHOT });
        let ids = snapshots::take(self.services, subject, name, SnapshotKind::Backup).await?;
        let mut report = self.store_snapshots(subject, ids, &existing).await?;
        report.read_bytes += resumed.read_bytes;
        report.added_bytes += resumed.added_bytes;
        self.measure().await;
        if is_scheduled && !self.target.options.is_append_only {
            self.apply_retention(&[subject]).await?;
        }
        Ok(report)
    }

    async fn store_snapshots(
        &self,
        subject: Subject,
        ids: Vec<SnapshotId>,
        existing: &[Backup],
    ) -> Result<BackupReport, ApiError> {
        let source =
            self.source(&*self.services.wait_for_newest_map().await, subject, &ids, existing).await?;
        let (backup, Statistics { read_bytes, added_bytes }) =
            match existing.iter().find(|b| b.source == source.source) {
                // The interruption came after the repository had the backup.
                Some(backup) => (backup.clone(), Statistics::default()),
                None => self.run(Operation::Store(source.into())).await?,
            };
        let (target, created) = (self.name.into(), moment(&backup));
        let stored = StoredBackup {
            target,
            id: backup.id.clone(),
            snapshots: ids,
            created,
            sequence: backup.sequence,
        }
        .into();
        let backup = self.show(backup);
        let command = Command::Backup(BackupCommand::Stored {
            subject,
            backup: stored,
            is_scheduled: backup.scheduled,
        });
        let recorded = self.services.propose_until_done(command).await;
        recorded.map_err(|e| ApiError::new(ErrorKind::Refused, format!("the backup is stored, but {e}")))?;
        Ok(BackupReport { backup, read_bytes, added_bytes })
    }

    async fn source(
        &self,
        map: &ClusterMap,
        subject: Subject,
        ids: &[SnapshotId],
        existing: &[Backup],
    ) -> Result<Source, ApiError> {
        let last = map
            .backups
            .get(&subject)
            .and_then(|state| state.last.as_ref())
            .filter(|last| last.target == self.name);
        let mut disks = Vec::new();
        for (position, &id) in ids.iter().enumerate() {
            // The repository takes unchanged parts from the parent's disk at the same position.
            let base =
                last.and_then(|last| last.snapshots.get(position)).filter(|base| base.volume == id.volume);
            let base = base.filter(|base| {
                base.number < id.number && map.snapshot(**base).is_some_and(|s| !s.is_doubtful)
            });
            // Read everything if the changes are unknown.
            let changed = match base {
                Some(base) => queries::changed(self.services, map, *base, id).await.ok(),
                None => None,
            };
            let name = map.export_name(id.volume).ok_or_else(deleted)?;
            disks.push(SourceDisk { name, export: snapshot_export(map, id)?, changed });
        }
        let pools = ids.iter().map(|id| map.volumes.get(&id.volume).map(|v| (v.pool.clone(), v.copies)));
        let pools = pools.collect::<Option<Vec<_>>>().ok_or_else(deleted)?;
        let vm = match subject {
            Subject::Vm(id) => {
                Some(map.vms.get(&id).and_then(|vm| Blueprint::of(map, vm, ids)).ok_or_else(deleted)?)
            }
            Subject::Volume(_) => None,
        };
        let snapshot = ids.first().and_then(|id| map.snapshot(*id)).ok_or_else(deleted)?;
        let kind = if snapshot.name.starts_with(SCHEDULED_SNAPSHOT) { SCHEDULED_SOURCE } else { "" };
        let owner = owner(map, subject);
        Ok(Source {
            name: map.name_of(subject).unwrap_or_default().into(),
            source: format!(
                "{kind}{owner}.{}.{}.{}",
                snapshot.generation.version(),
                snapshot.created.0,
                snapshot.uptime.0
            ),
            owner,
            created: snapshot.created.0,
            sequence: map
                .next_backup_sequence(snapshot.created, existing.iter().map(|backup| backup.sequence)),
            description: json!(Description { vm, pools }).to_string(),
            parent: last.map(|last| last.id.clone()),
            disks,
        })
    }

    /// Forgets the scheduled backups that the subjects' schedules no longer keep. The daily pruning frees their data.
    pub(super) async fn apply_retention(&self, subjects: &[Subject]) -> Result<(), ApiError> {
        let mut by_owner = std::collections::BTreeMap::<String, Vec<_>>::new();
        for backup in self.list().await?.iter().filter(|backup| backup.source.starts_with(SCHEDULED_SOURCE)) {
            by_owner.entry(backup.owner.clone()).or_default().push((backup.id.clone(), moment(backup)));
        }
        // Read the map last, so that it has the damage that the listing has found.
        let map = self.services.wait_for_newest_map().await;
        let mut backups = Vec::new();
        for &subject in subjects {
            let all = by_owner.remove(&owner(&map, subject)).unwrap_or_default();
            backups.extend(map.expired_backups(subject, self.name, all));
        }
        // A backup that still runs may be listed already. Its predecessor would then count as vanished.
        let recorded: std::collections::BTreeSet<&String> =
            map.last_backups(self.name).map(|(_, last)| &last.id).collect();
        backups.retain(|id| !recorded.contains(id));
        if backups.is_empty() { Ok(()) } else { self.run(Operation::Forget { backups }).await }
    }
}
