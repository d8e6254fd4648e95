//! The commands for backups.

use crate::format::{Format, Handling};
use crate::{BackupJob, BackupTarget, NewTask, Restored, StoredBackup, Subject};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use holdfast_types::{Growing, UnixSeconds};
use serde::{Deserialize, Serialize};

/// A change to the records of backups. The order of variants is part of the log format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BackupCommand {
    AddTarget {
        name: String,
        target: Growing<BackupTarget>,
        /// The highest sequence number of the backups that the repository has.
        last_sequence: u64,
    },
    /// Forgets a target that no policy or job uses. Its repository stays.
    RemoveTarget {
        name: String,
    },
    /// Records that a target's password is stored outside the cluster.
    ConfirmPassword {
        target: String,
    },
    /// Adds a policy, or replaces an existing one.
    SetPolicy {
        name: String,
        policy: Growing<crate::BackupPolicy>,
        is_new: bool,
    },
    /// Ends a policy. Its backups stay.
    RemovePolicy {
        name: String,
    },
    /// Records the name of the snapshot that a backup is about to take. Deletes the snapshot of the previous attempt.
    Prepare {
        subject: Subject,
        target: String,
        snapshot: String,
    },
    /// Starts any job except a restore. Returns `Task`.
    Begin {
        job: BackupJob,
        task: Growing<NewTask>,
        now: UnixSeconds,
    },
    /// Creates an object and starts the job that fills it. Returns `Task`.
    Restore {
        target: String,
        backup: String,
        new: Restored,
        accept_loss: bool,
        task: Growing<NewTask>,
        now: UnixSeconds,
    },
    /// Records a backup, and deletes the snapshots of earlier backups.
    Stored {
        subject: Subject,
        backup: Growing<StoredBackup>,
        /// The names of the plans that the backup belongs to.
        plans: alloc::vec::Vec<String>,
    },
    /// Records damage in a target, and ends its pruning.
    Damaged {
        target: String,
        reason: String,
        /// A backup that differs from its snapshots. The next backup of its subject reads everything.
        differing: Option<String>,
        /// See [`BackupDamage::vanished`].
        vanished: BTreeMap<String, String>,
        /// The packs that were found to have wrong content.
        bad_packs: BTreeSet<String>,
        /// True if the damage may affect backups that the last check has passed.
        has_spread: bool,
        now: UnixSeconds,
    },
    /// Gives up the backups that have vanished from a target, so that a check can pass without them.
    AcceptLoss {
        target: String,
    },
    /// Records the result of a check. It can clear only the damage that was known when it began.
    Checked {
        target: String,
        result: Growing<crate::CheckResult>,
    },
    /// Drops the record and the snapshots of a backup that is about to be deleted.
    Forget {
        backup: String,
    },
    /// Replaces a target's location, secrets and options with those of `new`, which must be the same repository.
    SetTarget {
        name: String,
        new: Growing<BackupTarget>,
    },
    /// Records the size of a target's repository.
    Measured {
        target: String,
        used_bytes: u64,
    },
    Restoring(crate::RestoreCommand),
    Site(crate::SiteCommand),
    Rehearsal(crate::RehearsalCommand),
    /// Updates a target's ledger from a listing.
    Listed {
        target: String,
        /// The map version before the listing.
        begun: u64,
        new: alloc::vec::Vec<crate::BackupKey>,
        /// The released backups that the listing lacks.
        gone: alloc::vec::Vec<crate::BackupKey>,
    },
    /// Tells a target's ledger that backups are about to be deleted.
    Release {
        target: String,
        backups: BTreeSet<crate::BackupKey>,
    },
    /// Records that retention has deleted a verified backup. `backup` is its [`crate::PassedBackup::id`].
    Expired {
        target: String,
        backup: String,
    },
    /// Records that the backup with the full ID `id` was read back, and is the newest verified one of its subject.
    /// Ignored if known damage may affect it.
    Passed {
        target: String,
        id: String,
        subject: Subject,
        backup: crate::PassedBackup,
    },
}

impl BackupCommand {
    pub(crate) fn handling(&self) -> Handling {
        match self {
            Self::AddTarget { target, .. } | Self::SetTarget { new: target, .. } => {
                let of_chunks = if target.chunk_bytes.is_some() { Format::V0_2 } else { Format::FIRST };
                Handling::once(of_chunks.max(target.integrity.format()))
            }
            Self::Restore { new, .. } => Handling::once(new.format()),
            Self::SetPolicy { policy, .. } => Handling::once(policy.format()),
            Self::Begin { job, .. } => Handling::once(job.work.format()),
            Self::Prepare { subject, .. } | Self::Stored { subject, .. } => {
                Handling::idempotent(subject.format())
            }
            Self::Checked { result, .. } => {
                let formats = result.passed.iter().map(|(subject, _)| subject.format());
                Handling::idempotent(formats.max().unwrap_or_default())
            }
            Self::ConfirmPassword { .. }
            | Self::Damaged { .. }
            | Self::Forget { .. }
            | Self::Measured { .. }
            | Self::Listed { .. }
            | Self::Release { .. }
            | Self::Expired { .. } => Handling::idempotent(Format::FIRST),
            Self::RemoveTarget { .. } | Self::RemovePolicy { .. } | Self::AcceptLoss { .. } => {
                Handling::once(Format::FIRST)
            }
            Self::Passed { subject, .. } => Handling::idempotent(subject.format().max(Format::V0_2)),
            Self::Restoring(command) => command.handling(),
            Self::Site(command) => command.handling(),
            Self::Rehearsal(command) => command.handling(),
        }
    }
}
