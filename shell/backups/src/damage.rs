//! Records damage in a backup target, and runs the check that locates or clears it (docs/design/backups.md#damage).

use super::Repository;
use super::listing::Listing;
use super::store::{moment, owner};
use holdfast_api::ApiError;
use holdfast_api::backups::TargetReport;
use holdfast_backup_core::{Backup, Error, ErrorKind, Findings, Reading};
use holdfast_cluster::{
    BackupCommand, BackupKey, CheckResult, ClusterMap, Command, MAX_FINDINGS, MAX_VANISHED_BACKUPS,
    PassedBackup, Subject,
};
use holdfast_host::tasks::worker;
use holdfast_host::unix_seconds;
use holdfast_worker::{Ended, Operation};
use std::collections::{BTreeMap, BTreeSet};

/// Number of files, and of backups, that a message names.
const MAX_NAMED: usize = 12;

/// Returns a sentence that names some of `all`, or `None` if there are none.
fn name_some(what: &str, all: impl IntoIterator<Item = String>) -> Option<String> {
    let named = holdfast_types::text::name_some(all, MAX_NAMED);
    (!named.is_empty()).then(|| format!("{what}: {named}"))
}

/// Backups that the repository should have but lacks: the ID and a description of each.
type Vanished = BTreeMap<String, String>;

/// Returns the keys under which a backup may be recorded. `restic tag` does not change the first key.
fn keys(backup: &Backup) -> impl Iterator<Item = BackupKey> {
    backup.ids().filter_map(|id| BackupKey::of(id))
}

fn describe(vanished: &Vanished) -> Option<String> {
    name_some("backups that have vanished", vanished.values().cloned())
}

impl Repository<'_> {
    /// Pauses the target's retention and pruning. `differing` is a backup that differs from its snapshots.
    pub(super) async fn record_damage(&self, reason: &str, differing: Option<&str>) {
        self.propose_damage(
            reason.into(),
            differing.map(String::from),
            Vanished::new(),
            BTreeSet::new(),
            false,
        )
        .await;
    }

    pub(super) fn bad_packs(&self, map: &ClusterMap) -> BTreeSet<String> {
        map.backup_targets.get(self.name).map(|target| target.integrity.bad_packs.clone()).unwrap_or_default()
    }

    /// Records the damage that an operation has met, and returns the operation's result. A check that has finished records
    /// its own findings. `backup` is the backup that the operation has read.
    ///
    /// A pack is a data file of the repository. `bypassed` describes damage that did not make the operation fail, and
    /// `is_shared` says that several backups may share it.
    pub(super) async fn record_findings<T>(
        &self,
        ended: Result<Ended<T>, Error>,
        is_check: bool,
        backup: Option<String>,
    ) -> Result<T, Error> {
        let Ended { result, bypassed, is_shared, bad_packs, unlocked } =
            ended.unwrap_or_else(|error| Ended {
                result: Err(error),
                bypassed: None,
                is_shared: false,
                bad_packs: BTreeSet::new(),
                unlocked: None,
            });
        if let Some(key) = unlocked {
            self.shared.backup_program.keys.lock().insert(self.name.to_owned(), key);
        }

        // Describe the damage: prefer the failure, then the bypassed damage, then the damaged packs.
        let failure = result.as_ref().err().filter(|error| error.kind == ErrorKind::Damaged);
        let reason = failure.map(|error| error.message.clone()).or(bypassed);
        let reason = reason.or_else(|| name_some("damaged packs", bad_packs.iter().cloned()));
        let is_finished_check = is_check && result.is_ok();
        if let Some(reason) = reason
            && self.target.repository.is_some()
            && !is_finished_check
        {
            let bad_packs = bad_packs.into_iter().take(MAX_FINDINGS).collect();

            // Damage in a backup that is already known to be affected casts no doubt on the other backups.
            let map = self.shared.map();
            let is_expected = map
                .backup_damage(self.name)
                .zip(backup)
                .is_some_and(|(damage, id)| damage.affected.contains(&id));
            let has_spread = (failure.is_some() || is_shared) && !is_expected;
            self.propose_damage(reason, None, Vanished::new(), bad_packs, has_spread).await;
        }

        result
    }

    async fn propose_damage(
        &self,
        reason: String,
        differing: Option<String>,
        vanished: Vanished,
        bad_packs: BTreeSet<String>,
        has_spread: bool,
    ) {
        let target = self.name.into();
        let now = unix_seconds();
        let command =
            BackupCommand::Damaged { target, reason, differing, vanished, bad_packs, has_spread, now };
        // This command is never refused.
        let _ = self.shared.propose_until_done(Command::Backup(command)).await;
    }

    /// Returns the backups, oldest first, and a description of those that have vanished. Records these as damage.
    ///
    /// A backup has vanished if the map knows it but the repository does not list it. The map knows each subject's last
    /// backup, the backups that have vanished earlier, and those in the target's ledger of backups that must exist.
    pub(super) async fn list_with_vanished(&self) -> Result<(Listing, Option<String>), ApiError> {
        // A backup is recorded after it is stored, and its record is dropped before it is deleted. The repository
        // must therefore have those that are recorded both before and after the listing.
        let before = self.shared.wait_for_newest_map().await;
        let mut listing: Listing = self.run(Operation::ListReadable).await?;
        super::site::adoption::claim(&before, self.name, &mut listing.readable);
        if let Some(error) = listing.withheld.values().next() {
            tracing::warn!("backup target {} withholds a file, so nothing in it expires: {error}", self.name);
            // The withheld file may hold any missing backup, because `restic tag` changes IDs.
            return Ok((listing, None));
        }

        let all = &listing.readable;
        let after = self.shared.wait_for_newest_map().await;
        let recorded = before.last_backups(self.name).filter(|(subject, last)| {
            after
                .backup_state(*subject, self.name)
                .and_then(|state| state.last.as_ref())
                .is_some_and(|now| now.id == last.id)
        });
        let recorded = recorded.map(|(subject, last)| {
            (last.id.clone(), format!("{:.8} of {}", last.id, after.describe(subject)))
        });

        // A later backup replaces the record of a vanished one, so the damage remembers it.
        let known = after.backup_damage(self.name).map(|damage| damage.vanished.clone()).unwrap_or_default();
        let listed: BTreeSet<BackupKey> = all.iter().flat_map(keys).collect();
        let mut missing = BTreeMap::new();

        // Compare the listing with the ledger in both directions, and bring the ledger up to date.
        if let Some(old) = before.backup_targets.get(self.name)
            && let Some(new) = after.backup_targets.get(self.name)
        {
            // A backup is lost if the ledger demanded it both before and after the listing, which lacks it.
            let lost = old.ledger.kept().difference(&listed).filter(|key| new.ledger.kept().contains(key));
            missing.extend(lost.map(|key| (*key, (key.to_string(), key.to_string()))));

            // The ledger learns of listed backups that it lacks, and of released ones that have been deleted.
            let unknown =
                all.iter().filter_map(|backup| keys(backup).next()).filter(|key| new.ledger_lacks(*key));
            let gone = old.ledger.released().difference(&listed).copied();

            // A command holds only a limited number of keys. Later listings record the rest.
            let limit = BackupKey::PER_COMMAND;
            self.update_ledger(before.version, unknown.take(limit).collect(), gone.take(limit).collect())
                .await;
        }

        // Add the earlier vanished backups and the last backups, if they are not listed.
        for (id, description) in known.clone().into_iter().chain(recorded) {
            if let Some(key) = BackupKey::of(&id)
                && !listed.contains(&key)
            {
                missing.insert(key, (id, description));
            }
        }
        let vanished: Vanished = missing.into_values().take(MAX_VANISHED_BACKUPS).collect();

        // Record the damage only if a backup has newly vanished.
        let reason = describe(&vanished);
        let has_newly_vanished = vanished.keys().any(|id| !known.contains_key(id));
        if has_newly_vanished && let Some(reason) = reason.clone() {
            let has_spread = false;
            self.propose_damage(reason, None, vanished, BTreeSet::new(), has_spread).await;
        }
        Ok((listing, reason))
    }

    async fn update_ledger(&self, begun: u64, new: Vec<BackupKey>, gone: Vec<BackupKey>) {
        if !new.is_empty() || !gone.is_empty() {
            let command = BackupCommand::Listed { target: self.name.into(), begun, new, gone };
            // This command is never refused.
            let _ = self.shared.propose_until_done(Command::Backup(command)).await;
        }
    }

    /// Records that backups are about to be deleted, so that they do not count as vanished.
    pub async fn release(&self, ids: &[String]) {
        let all: Vec<BackupKey> = ids.iter().filter_map(|id| BackupKey::of(id)).collect();
        for some in all.chunks(BackupKey::PER_COMMAND) {
            let command =
                BackupCommand::Release { target: self.name.into(), backups: some.iter().copied().collect() };
            // This command is never refused.
            let _ = self.shared.propose_until_done(Command::Backup(command)).await;
        }
    }

    pub(super) async fn fail_with_damage(&self, message: String) -> ApiError {
        self.record_damage(&message, None).await;
        worker::api_error(Error { kind: ErrorKind::Damaged, message })
    }

    /// Checks the structure of all backups, reads some packs, and records the result. Fails if damage remains.
    /// Also returns the size of those packs.
    ///
    /// A pack is a data file of the repository, and `reading` selects the packs to read. A snapshot file is the
    /// repository's record of one backup.
    pub(super) async fn check(&self, reading: Reading) -> Result<(TargetReport, u64), ApiError> {
        let (listing, vanished) = self.list_with_vanished().await?;
        let all = listing.complete()?;
        let map = self.shared.wait_for_newest_map().await;
        let Findings { files, snapshots, backups, bad_packs, unread_from, read_bytes } = self
            .run(Operation::Check { reading, is_damaged: map.backup_damage(self.name).is_some() })
            .await?;

        for some in files.chunks(MAX_NAMED) {
            tracing::warn!("backup target {} has damaged files: {}", self.name, some.join(", "));
        }

        // A backup is affected if this check says so, or if an earlier verification found that it differs from its source.
        let names: BTreeMap<&String, &String> = all.iter().map(|backup| (&backup.id, &backup.name)).collect();
        let differs =
            |id: &String| map.backup_damage(self.name).is_some_and(|damage| damage.differing.contains(id));
        let differing = all.iter().filter(|backup| backup.ids().any(differs));
        let affected: BTreeSet<String> = differing.map(|backup| backup.id.clone()).chain(backups).collect();
        let describe = |id: &String| {
            names.get(id).map_or_else(|| format!("{id:.8}"), |name| format!("{id:.8} of {name}"))
        };

        // The list may have come from this host's copy of a snapshot file that is wrong in the target.
        let has_passed = |backup: &&Backup| {
            !affected.contains(&backup.id) && !snapshots.iter().any(|path| path.ends_with(&backup.id))
        };
        let passed = newest(&map, all.iter().filter(has_passed));

        // Damaged files that no backup needs are not part of the reason.
        let damaged_files = name_some("damaged files", files.clone());
        let found = [
            if affected.is_empty() { None } else { damaged_files.clone() },
            name_some("affected backups", affected.iter().map(describe)),
            name_some("damaged snapshot files", snapshots),
            vanished,
        ];
        let result = CheckResult {
            begun: map.version,
            damaged_files,
            slice: if let Reading::Slice { number, .. } = reading { Some(number) } else { None },
            unread_from,
            has_read_all: reading == Reading::Everything,
            reason: found.into_iter().flatten().reduce(|all, next| format!("{all}; {next}")),
            passed,
            affected: affected.into_iter().take(MAX_FINDINGS).collect(),
            cleared_packs: &self.bad_packs(&map) - &bad_packs,
            bad_packs: bad_packs.into_iter().take(MAX_FINDINGS).collect(),
        };

        let command = BackupCommand::Checked { target: self.name.into(), result: result.into() };
        // This command is never refused.
        let _ = self.shared.propose_until_done(Command::Backup(command)).await;

        // The map now combines this result with the earlier findings, so it has the verdict.
        match self.shared.wait_for_newest_map().await.backup_damage(self.name) {
            None => Ok((
                TargetReport {
                    target: self.name.into(),
                    backups: all.len() as u64,
                    unneeded_damaged_files: files.len() as u64,
                    damaged_files: files.into_iter().take(MAX_NAMED).collect(),
                },
                read_bytes,
            )),
            Some(damage) => {
                Err(worker::api_error(Error { kind: ErrorKind::Damaged, message: damage.reason.clone() }))
            }
        }
    }

    /// Counts a backup that was read back as verified, unless one of the `later` backups of its subject already is.
    pub(super) async fn record_passed(&self, read: &Backup, later: &[Backup]) {
        let map = self.shared.wait_for_newest_map().await;
        let Some((subject, backup)) = newest(&map, std::iter::once(read)).pop() else { return };
        let known = map.passed_backup(subject, self.name);
        let is_superseded = known.is_some_and(|known| later.iter().any(|it| it.id.starts_with(&known.id)));

        if !is_superseded {
            let command =
                BackupCommand::Passed { target: self.name.into(), id: read.id.clone(), subject, backup };
            // This command is never refused.
            let _ = self.shared.propose_until_done(Command::Backup(command)).await;
        }
    }
}

/// Returns the last of the `backups` of each subject.
fn newest<'a>(map: &ClusterMap, backups: impl Iterator<Item = &'a Backup>) -> Vec<(Subject, PassedBackup)> {
    let by_owner: BTreeMap<&String, &Backup> = backups.map(|backup| (&backup.owner, backup)).collect();
    let passed = |subject| {
        let backup = by_owner.get(&owner(map, subject))?;
        Some((subject, PassedBackup { id: format!("{:.12}", backup.id), created: moment(backup) }))
    };
    super::all_subjects(map).filter_map(passed).collect()
}
