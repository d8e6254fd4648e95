//! Stores a backup from snapshots, and applies the retention.
//!
//! The snapshots of the last backup stay. The storage tells what has changed since, whatever happened to the VM.

use super::footprint::Footprint;
use super::images::StoredImage;
use super::{Description, IMAGE_OWNER, Repository, SCHEDULED_SOURCE, VM_OWNER};
use holdfast_api::backups::{BackupReport, LostRange};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_backup_core::{Backup, Statistics};
use holdfast_cluster::{
    BackupCommand, ClusterMap, Command, Moment, SnapshotCommand, StoredBackup, Subject, UnixSeconds, Uptime,
};
use holdfast_director::backup_losses::History;
use holdfast_host::tasks::worker::{self, deleted, snapshot_export};
use holdfast_types::{SnapshotId, SnapshotKind};
use holdfast_vms::blueprint::Blueprint;
use holdfast_vms::snapshots::{self, queries, timed_name};
use holdfast_worker::{Operation, Source, SourceDisk};
use serde_json::json;
use std::collections::BTreeMap;
use std::ops::Range;

/// The prefixes of the names of snapshots for manual and for scheduled backups.
const MANUAL_SNAPSHOT: &str = "backup-";
const SCHEDULED_SNAPSHOT: &str = "auto-backup-";

/// Maximum number of missing ranges in a report, so that they fit into the result of a task.
const MAX_REPORTED_RANGES: usize = 100;

/// Returns the identity of a subject across all clusters that share a repository.
pub(super) fn owner(map: &ClusterMap, subject: Subject) -> String {
    match subject {
        // A restored VM has another ID, and still owns its backups.
        Subject::Vm(id) => vm_owner(map, map.vms.get(&id).map_or(0, |vm| vm.history)),
        Subject::Volume(id) => format!("volume.{}.{}", map.cluster, id.0),
        Subject::Image(id) => format!("{IMAGE_OWNER}{}.{}", map.cluster, id.0),
    }
}

pub(super) fn vm_owner(map: &ClusterMap, history: u128) -> String {
    format!("{VM_OWNER}{}.{history:x}", map.cluster)
}

/// Returns the history in a [`vm_owner`] of any cluster.
pub(super) fn vm_history(owner: &str) -> Option<u128> {
    u128::from_str_radix(owner.strip_prefix(VM_OWNER)?.split_once('.')?.1, 16).ok()
}

/// Returns the time of a backup's content. The source ends with the uptime of the cluster that stored it.
pub(super) fn moment(backup: &Backup) -> Moment {
    let uptime = backup.source.rsplit('.').next().and_then(|text| text.parse().ok());
    Moment { date: UnixSeconds(backup.created), uptime: Uptime(uptime.unwrap_or_default()) }
}

/// Returns the version that the cluster's map had when the backup's snapshots were taken.
pub(super) fn map_version(backup: &Backup) -> u64 {
    backup.source.rsplit('.').nth(2).and_then(|text| text.parse().ok()).unwrap_or_default()
}

/// Returns the names of the plans that a backup belongs to. A manual one has none.
pub(super) fn plans(backup: &Backup) -> Vec<String> {
    let names = backup.source.strip_prefix(SCHEDULED_SOURCE).and_then(|rest| rest.split('.').next());
    names.into_iter().flat_map(|names| names.split('+')).map(String::from).collect()
}

/// Groups the listed backups by their owners.
pub(super) fn histories(listed: &[Backup]) -> BTreeMap<&String, History<&Backup>> {
    let mut all = BTreeMap::<_, Vec<_>>::new();
    for backup in listed {
        all.entry(&backup.owner).or_default().push((backup, moment(backup), plans(backup)));
    }
    all
}

/// Returns the IDs of the listed backups that the policies of `subjects` no longer keep.
fn expired_ids(map: &ClusterMap, target: &str, subjects: &[Subject], listed: &[Backup]) -> Vec<String> {
    let mut all = histories(listed);
    let expired = |&subject: &Subject| {
        map.expired_backups(subject, target, all.remove(&owner(map, subject)).unwrap_or_default())
    };
    let expired = subjects.iter().flat_map(expired).filter(|backup| !is_last_whole(backup, listed));
    expired.map(|backup| backup.id.clone()).collect()
}

/// Returns true if all later backups of the same owner lack blocks that were lost. Only `backup` can then restore those
/// blocks.
fn is_last_whole(backup: &Backup, listed: &[Backup]) -> bool {
    let later = listed.iter().filter(|other| other.owner == backup.owner && other.sequence > backup.sequence);
    backup.missing_bytes == 0 && later.map(|other| other.missing_bytes).min().is_some_and(|least| least > 0)
}

/// Returns the first of the ranges that a backup lacks.
fn missing_ranges(disks: &[SourceDisk]) -> Vec<LostRange> {
    let all = disks.iter().flat_map(|disk| disk.missing.iter().map(move |range| (disk, range)));
    let show = |(disk, range): (&SourceDisk, &Range<u64>)| LostRange {
        volume: disk.name.clone(),
        offset: range.start,
        length: range.end - range.start,
    };
    all.take(MAX_REPORTED_RANGES).map(show).collect()
}

/// Returns the snapshots of a backup that was begun and never recorded, if they can still be stored.
fn interrupted(map: &ClusterMap, subject: Subject, target: &str) -> Option<Vec<SnapshotId>> {
    let ids = map.unfinished_backup(subject, target);
    let is_usable = ids.iter().map(|id| id.volume).eq(map.volumes_to_back_up(subject, target))
        && ids.iter().all(|id| map.snapshot(*id).is_some_and(|snapshot| !snapshot.is_doubtful));
    (is_usable && !ids.is_empty()).then_some(ids)
}

/// Describes the subject of a backup, whose `disks` come from the snapshots `ids`.
pub(crate) fn describe(
    map: &ClusterMap,
    subject: Subject,
    ids: &[SnapshotId],
    disks: &[SourceDisk],
) -> Result<Description, ApiError> {
    let volumes: Vec<_> =
        ids.iter().map(|id| map.volumes.get(&id.volume)).collect::<Option<_>>().ok_or_else(deleted)?;

    let vm = match subject {
        Subject::Vm(id) => {
            Some(map.vms.get(&id).and_then(|vm| Blueprint::of(map, vm, ids)).ok_or_else(deleted)?)
        }
        Subject::Volume(_) | Subject::Image(_) => None,
    };
    let image = match subject {
        Subject::Image(id) => Some(StoredImage::of(map.image(id).ok_or_else(deleted)?)),
        Subject::Volume(_) | Subject::Vm(_) => None,
    };

    // The snapshots were taken as a group. Those of its volumes that are not in `ids` are excluded from the backup.
    let snapshot = ids.first().and_then(|id| map.snapshot(*id)).ok_or_else(deleted)?;
    let excluded = snapshot.group.iter().filter(|volume| ids.iter().all(|id| id.volume != **volume));
    let excluded: Vec<_> = excluded.copied().collect();
    let machine = if let Subject::Vm(id) = subject { map.vms.get(&id).map(|vm| &**vm) } else { None };
    let identities = ids.iter().map(|id| map.disk_identity(machine, id.volume)).collect();
    let name = String::from(map.name_of(subject).unwrap_or_default());
    let gaps = machine.zip(vm.as_ref()).map(|(vm, stored)| super::disks::gaps(map, vm, stored, &excluded));

    let mut description = Description {
        name,
        excluded: excluded
            .iter()
            .map(|id| map.export_name(*id).unwrap_or_else(|| id.0.to_string()))
            .collect(),
        gaps: gaps.unwrap_or_default(),
        networks: vm.iter().flat_map(|vm| super::networks::definitions(map, vm)).collect(),
        vm,
        image,
        pools: volumes.iter().map(|volume| (volume.pool.clone(), volume.copies)).collect(),
        uncounted_bytes: volumes.iter().map(|volume| map.uncounted_bytes(volume)).collect(),
        identities,
        ..Description::default()
    };
    description.guest = description.guest_devices(&Vec::from_iter(disks.iter().map(|disk| &*disk.name)));
    Ok(description)
}

impl Repository<'_> {
    /// Backs up the subject's current state. An interrupted backup is finished first, from its last checkpoint.
    pub async fn store(&self, subject: Subject, is_scheduled: bool) -> Result<BackupReport, ApiError> {
        self.check_adopted()?;
        // Take no snapshot while the target is unreachable.
        let existing = self.list().await?.readable;
        let map = self.shared.wait_for_newest_map().await;
        let resumed = match interrupted(&map, subject, self.name) {
            Some(ids) => match self.store_snapshots(subject, ids, &existing).await? {
                // New snapshots help only if those of the interrupted backup cannot be read.
                Err(error) if error.kind == holdfast_backup_core::ErrorKind::Disk => BackupReport::default(),
                other => other.map_err(worker::api_error)?,
            },
            None => BackupReport::default(),
        };
        let ids = self.take_snapshots(subject, is_scheduled).await?;
        let mut report = self.store_snapshots(subject, ids, &existing).await?.map_err(worker::api_error)?;
        report.read_bytes += resumed.read_bytes;
        report.added_bytes += resumed.added_bytes;
        self.describe_changed_site().await;
        self.measure().await;
        if is_scheduled && !self.target.options.is_append_only {
            self.apply_retention(&[subject]).await?;
        }
        Ok(report)
    }

    /// Takes the snapshots for a backup. They replace those of an unfinished one.
    async fn take_snapshots(
        &self,
        subject: Subject,
        is_scheduled: bool,
    ) -> Result<Vec<SnapshotId>, ApiError> {
        let map = self.shared.wait_for_newest_map().await;
        if map.volumes_to_back_up(subject, self.name).is_empty() {
            let what = format!("{} has no disk to back up", map.describe(subject));
            return Err(ApiError::new(ErrorKind::Refused, what)
                .hint("`holdfast backup policy ls` shows the excluded disks"));
        }
        let name = timed_name(&map, subject, if is_scheduled { SCHEDULED_SNAPSHOT } else { MANUAL_SNAPSHOT });
        // A backup to another target may begin in the same second.
        let name = format!("{name}-{}", self.task.unwrap_or_default().0);
        let prepare = BackupCommand::Prepare { subject, target: self.name.into(), snapshot: name.clone() };
        let refused = |error| ApiError::new(ErrorKind::Refused, format!("the backup cannot begin: {error}"));
        self.shared.propose_until_done(Command::Backup(prepare)).await.map_err(refused)?;
        let all = snapshots::take(self.shared, subject, name, SnapshotKind::Backup).await?;
        let wanted = self.shared.map().volumes_to_back_up(subject, self.name);
        let (ids, snapshots): (Vec<_>, Vec<_>) = all.into_iter().partition(|id| wanted.contains(&id.volume));
        if !snapshots.is_empty() {
            // The snapshot of an excluded disk would only hold space.
            let delete = Command::Snapshot(SnapshotCommand::Delete { snapshots });
            self.shared.propose_until_done(delete).await.map_err(refused)?;
        }
        Ok(ids)
    }

    /// Stores and records a backup. The inner error is that of the worker's job.
    async fn store_snapshots(
        &self,
        subject: Subject,
        ids: Vec<SnapshotId>,
        existing: &[Backup],
    ) -> Result<Result<BackupReport, holdfast_backup_core::Error>, ApiError> {
        let source = self.source(&*self.shared.wait_for_newest_map().await, subject, &ids, existing).await?;
        let missing = missing_ranges(&source.disks);

        let (backup, Statistics { read_bytes, added_bytes }) =
            match existing.iter().find(|b| b.source == source.source) {
                // An interrupted attempt has already stored this backup, but has not recorded it.
                Some(backup) => (backup.clone(), Statistics::default()),
                None => match self.outcome(Operation::Store(source.into())).await? {
                    Ok(stored) => stored,
                    Err(error) => return Ok(Err(error)),
                },
            };

        let target = self.name.into();
        let created = moment(&backup);
        let stored = StoredBackup {
            target,
            id: backup.id.clone(),
            snapshots: ids,
            created,
            sequence: backup.sequence,
        }
        .into();

        let plans = plans(&backup);
        let backup = self.show(backup);
        let command = Command::Backup(BackupCommand::Stored { subject, backup: stored, plans });
        let recorded = self.shared.propose_until_done(command).await;
        recorded.map_err(|e| ApiError::new(ErrorKind::Refused, format!("the backup is stored, but {e}")))?;
        Ok(Ok(BackupReport { backup, read_bytes, added_bytes, missing }))
    }

    /// Returns what the worker needs to store the snapshots `ids` as a backup of `subject`. `existing` has the backups in
    /// the repository. The subject's last backup is the parent. If a disk's changes since then are known, only they are
    /// read.
    async fn source(
        &self,
        map: &ClusterMap,
        subject: Subject,
        ids: &[SnapshotId],
        existing: &[Backup],
    ) -> Result<Source, ApiError> {
        let last = map.backup_state(subject, self.name).and_then(|state| state.last.as_ref());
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
                Some(base) => queries::changed(self.shared, map, *base, id).await.ok(),
                None => None,
            };

            let name = map.export_name(id.volume).ok_or_else(deleted)?;
            let missing = queries::lost(self.shared, map, id).await?;
            let empty = queries::empty_segments(self.shared, map, id, changed.as_deref()).await;
            disks.push(SourceDisk { name, export: snapshot_export(map, id)?, changed, missing, empty });
        }

        // Build a text that identifies these snapshots, by which a later attempt recognises the backup. For a scheduled
        // backup, it begins with the plans that the backup serves.
        let snapshot = ids.first().and_then(|id| map.snapshot(*id)).ok_or_else(deleted)?;
        let kind = if snapshot.name.starts_with(SCHEDULED_SNAPSHOT) {
            format!(
                "{SCHEDULED_SOURCE}{}.",
                map.plans_served(subject, self.name, Moment::of(snapshot)).join("+")
            )
        } else {
            String::new()
        };

        let owner = owner(map, subject);
        let mut description = describe(map, subject, ids, &disks)?;
        for id in ids {
            description.footprints.push(Footprint::measure(self.shared, map, *id).await);
        }

        Ok(Source {
            name: description.name.clone(),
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
            description: json!(description).to_string(),
            parent: last.map(|last| last.id.clone()),
            disks,
        })
    }

    /// Forgets the scheduled backups that the subjects' schedules no longer keep. The daily pruning frees their data.
    pub(super) async fn apply_retention(&self, subjects: &[Subject]) -> Result<(), ApiError> {
        // A withheld file only postpones the retention. The daily check and the pruning report it.
        let Ok(listed) = self.list().await?.complete() else { return Ok(()) };
        // Read the map last, so that it has the damage that the listing has found.
        let map = self.shared.wait_for_newest_map().await;

        let mut expiring = expired_ids(&map, self.name, subjects, &listed);
        expiring.sort();

        // Keep each subject's recorded last backup. A newer one that still runs may be listed already, and make it expire.
        // It would then count as vanished. Also keep a backup that is being restored.
        let recorded: std::collections::BTreeSet<&String> =
            map.last_backups(self.name).map(|(_, last)| &last.id).collect();
        let (expired, kept): (Vec<_>, Vec<_>) = listed.into_iter().partition(|backup| {
            let is_needed = backup.ids().any(|id| recorded.contains(id) || map.restore_from(id).is_some());
            expiring.binary_search(&backup.id).is_ok() && !is_needed
        });

        // Release the expired backups in the map before they are deleted, so that they do not count as vanished.
        self.release(&Vec::from_iter(expired.iter().flat_map(Backup::ids).cloned())).await;
        let backups: Vec<String> = expired.into_iter().map(|backup| backup.id).collect();
        let kept_ids: std::collections::BTreeSet<&String> = kept.iter().flat_map(Backup::ids).collect();

        // Tell the map if a subject's last verified backup is not kept.
        let verified = subjects.iter().filter(|it| map.last_verified_backup(**it, self.name).is_some());
        let verified: Vec<_> = verified.filter_map(|it| map.passed_backup(*it, self.name)).collect();
        for passed in verified {
            // The map may have only a prefix of the ID. The full ID is then the next one in sorted order.
            let is_kept =
                kept_ids.range::<String, _>(&passed.id..).next().is_some_and(|id| id.starts_with(&passed.id));
            if !is_kept {
                let expired = BackupCommand::Expired { target: self.name.into(), backup: passed.id.clone() };
                // After a failure, the next retention repeats this.
                let _ = self.shared.propose_until_done(Command::Backup(expired)).await;
            }
        }

        if backups.is_empty() { Ok(()) } else { self.run(Operation::Forget { backups }).await }
    }
}
