//! Measuring and freeing the space of a repository (docs/design/backups.md#locks).
//!
//! Pruning must write a lock and a new index before it can delete anything. The reserve keeps room for that.

use std::collections::BTreeSet;
use std::time::Duration;

use holdfast_backup_core::{Error, ErrorKind, Result};
use rustic_core::jiff::{Span, Timestamp};
use rustic_core::{FileType, Id, LimitOption, PruneOptions, PrunePlan};

use crate::lock::{Access, seal};
use crate::survey::Survey;
use crate::transport::Kind;
use crate::{Repository, layout};

const RESERVE_BYTES_MIN: u64 = 1 << 20;
/// Divisor of the data's size that gives the extra reserve for rewriting partly used packs, and the limit of that extra.
const REPACK_DIVISOR: u64 = 16;
const REPACK_BYTES_MAX: u64 = 256 << 20;
/// Sizes of the reserve's files. With several files, most of the reserve returns even if not all of it fits.
const FILLER_BYTES_MIN: u64 = 256 << 10;
const FILLER_BYTES_MAX: u64 = 16 << 20;
const PLAN_ATTEMPTS: usize = 8;
const CENTURY_SECONDS: u64 = 100 * 365 * 24 * 3600;

fn backups_kept_arriving() -> Error {
    Error::new(ErrorKind::Locked, "backups kept arriving while the pruning was planned; try again later")
}

impl Repository {
    /// Adapts the reserve to the repository's size, and returns the bytes that both use.
    pub fn measure(&self) -> std::result::Result<u64, Error> {
        self.operation(|| {
            let index = self.bytes_of(Kind::Content(FileType::Index))?;
            let data = self.bytes_of(Kind::PACK)?;
            let content = index + data + self.bytes_of(Kind::Content(FileType::Snapshot))?;
            if !self.gate.keeps_reserve() {
                return Ok(content);
            }
            // A full target gets the rest of its reserve after the next pruning.
            _ = self
                .fill_reserve(RESERVE_BYTES_MIN + 2 * index + (data / REPACK_DIVISOR).min(REPACK_BYTES_MAX));
            Ok(content + self.bytes_of(Kind::Reserve)?)
        })
    }

    /// Removes old checkpoints, marks unused data, and deletes data that was marked long enough ago.
    ///
    /// Other hosts may back up meanwhile. It may use up the reserve, which [`Self::measure`] restores.
    pub fn prune(&self) -> std::result::Result<(), Error> {
        let keep = Span::new().seconds(self.settings.keep_unused.as_secs().min(CENTURY_SECONDS) as i64);
        let options = || PruneOptions::default().keep_pack(keep).keep_marked(keep);
        let prune = |options| self.prune_once(Access::Prune, self.settings.keep_checkpoints, &options);
        match prune(options()) {
            Err(error) if self.may_be_full(&error) => {
                self.shrink_reserve(0).map_err(|_| error)?;
                prune(options().max_repack(LimitOption::Percentage(0)))
            }
            result => result,
        }
    }

    /// Deletes all checkpoints and the unused data at once. Fails while any other job holds a lock.
    pub fn prune_now(&self) -> std::result::Result<(), Error> {
        let prune = |repack: LimitOption| {
            let options = PruneOptions::default().instant_delete(true).max_repack(repack);
            self.prune_once(Access::Alone, Duration::ZERO, &options)
        };
        let error = match prune(LimitOption::Unlimited) {
            Err(error) if self.may_be_full(&error) => error,
            result => return result,
        };
        // The target may be full. Each round rewrites only what fits into the space that the earlier ones have freed.
        let capacity = self.shrink_reserve(0).map_err(|_| error)? + self.bytes_of(Kind::PACK)?;
        prune(LimitOption::Percentage(0))?;
        let mut used = self.bytes_of(Kind::PACK)?;
        loop {
            let room = capacity.saturating_sub(used + self.bytes_of(Kind::Content(FileType::Index))?);
            prune(self.explain(format!("{}B", room / 4 * 3).parse())?)?;
            let before = std::mem::replace(&mut used, self.bytes_of(Kind::PACK)?);
            if used >= before {
                return Ok(());
            }
        }
    }

    /// Returns the reason why the last pruning could not abort the unfinished uploads.
    pub fn remaining_uploads(&self) -> Option<Error> {
        self.remaining_uploads.lock().clone()
    }

    /// Returns true if the target may be full. Servers have no common way to report that, so every refused change counts.
    fn may_be_full(&self, error: &Error) -> bool {
        self.gate.take_failed_change() && error.kind == ErrorKind::Storage
    }

    fn prune_once(&self, access: Access, keep_checkpoints: Duration, options: &PruneOptions) -> Result<()> {
        self.gate.check_may_delete()?;
        let prune = || {
            let age = keep_checkpoints.min(self.settings.keep_unused);
            self.gate.transport().remove_unfinished(age);
            // A key without the rights for this must still free the space of deleted backups.
            *self.remaining_uploads.lock() = self.gate.transport().abort_uploads(age).err();

            let now = Timestamp::now();
            let mut all = self.snapshots_to_change()?.complete()?;
            let old = all.readable.extract_if(.., |snapshot| {
                let age = Duration::try_from(now.duration_since(snapshot.time.timestamp()));
                snapshot.tags.contains(layout::INCOMPLETE) && age.unwrap_or_default() >= keep_checkpoints
            });
            self.remove_snapshots(old.map(|snapshot| snapshot.id))?;
            let known = all.readable.iter().map(|snapshot| *snapshot.id).collect();
            let mut survey = Survey::new(self, &|| {})?;
            self.discard_damage(&mut survey, all)?;
            let repository = self.opened()?;
            let plan = self.plan_pruning(known, || {
                survey.refresh()?;
                let view = survey.without_outdated_marks()?;
                let plan = self.explain(view.prune_plan(options))?;
                if plan.stats.packs_to_delete.recover == 0 || options.instant_delete {
                    return Ok(plan);
                }

                // A backup that has just ended needs marked packs. Rustic would move them to a list that neither restic
                // nor Holdfast reads. The survey returns them to the index instead.
                let all = self.snapshots_to_change()?.complete()?;
                survey.refresh()?;
                self.discard_damage(&mut survey, all)?;
                Err(backups_kept_arriving())
            })?;
            self.explain(repository.prune(options, plan))
        };
        self.operation_on_copies(|| self.locked(access, prune))
    }

    /// Plans a pruning. Rustic reads the index before the snapshots, so a backup that ends in between seems to lack its
    /// data. That backup also deletes its checkpoints. A failure therefore counts only if the snapshots still equal
    /// `known`.
    fn plan_pruning(
        &self,
        mut known: BTreeSet<Id>,
        mut plan: impl FnMut() -> Result<PrunePlan>,
    ) -> Result<PrunePlan> {
        for _ in 0..PLAN_ATTEMPTS {
            let error = match plan() {
                Ok(plan) => return Ok(plan),
                Err(error) => error,
            };
            let listed =
                BTreeSet::from_iter(self.list_files(FileType::Snapshot)?.into_iter().map(|(id, _)| id));
            if listed == known {
                return Err(error);
            }
            known = listed;
        }
        Err(backups_kept_arriving())
    }

    fn fill_reserve(&self, wanted: u64) -> Result<()> {
        self.shrink_reserve(2 * wanted)?;
        let key = self.opened()?.key();
        let mut missing = wanted.saturating_sub(self.bytes_of(Kind::Reserve)?);
        while missing > 0 {
            let length = (missing / 2).clamp(FILLER_BYTES_MIN, FILLER_BYTES_MAX);
            // No file system can compress encrypted zeros.
            let (id, filler) = seal(&key, &vec![0; length as usize]);
            self.gate.transport().write(Kind::Reserve, &id, &[filler.into()])?;
            missing = missing.saturating_sub(length);
        }
        Ok(())
    }

    /// Deletes the part of the reserve that exceeds `limit`, and returns its size.
    fn shrink_reserve(&self, mut limit: u64) -> Result<u64> {
        let transport = self.gate.transport();
        let mut freed = 0;
        let files = if self.gate.keeps_reserve() { transport.list(Kind::Reserve)? } else { Vec::new() };
        for (id, size) in files {
            match limit.checked_sub(size.into()) {
                Some(rest) => limit = rest,
                None => freed += transport.remove(Kind::Reserve, &id).map(|()| u64::from(size))?,
            }
        }
        Ok(freed)
    }

    fn bytes_of(&self, kind: Kind) -> Result<u64> {
        Ok(self.gate.transport().list(kind)?.iter().map(|(_, size)| u64::from(*size)).sum())
    }
}
