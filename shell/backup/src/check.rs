//! Checking a whole repository: the structure of all backups, and the content of some or all packs.
//!
//! A pack is read even if no backup uses it, because the next backup may reuse its chunks. A check deletes nothing.

use std::cell::Cell;

use holdfast_backup_core::{Error, Findings, Reading, Result};
use rustic_core::FileType;
use rustic_core::repofile::SnapshotFile;

use crate::repository::Snapshots;
use crate::storage::file_name;
use crate::survey::{State, Survey};
use crate::{Repository, layout};

impl Repository {
    /// Checks that every backup is complete. `progress` receives the finished and the total bytes.
    ///
    /// Backups may run meanwhile, but no pruning.
    ///
    /// A pack is a file with the backups' data. `reading` selects the packs whose content is read too. Each backup is a
    /// restic snapshot.
    pub fn check(
        &self,
        reading: Reading,
        progress: impl Fn(u64, u64),
    ) -> std::result::Result<Findings, Error> {
        self.operation_on_copies(|| {
            self.drop_copies(reading)?;

            let done = Cell::new(0);
            let total = Cell::new(0);
            let tick = || progress(done.get(), total.get());

            let mut survey = Survey::new(self, &tick)?.for_reading();
            survey.review_bad_packs()?;

            // Order the packs by the first bits of their IDs, and select those to read in this run.
            let mut packs = survey.present_packs();
            packs.retain(|id, _| !self.bad_packs.contains(id));
            let mut packs: Vec<_> =
                packs.into_iter().map(|(id, size)| (id.as_u32(), u64::from(size), (id, size))).collect();
            packs.sort_unstable();
            let (packs, unread_from) = reading.choose(packs.into_iter());

            total.set(packs.iter().map(|(_, size)| u64::from(*size)).sum());
            for (id, size) in packs {
                done.set(done.get() + u64::from(size));
                survey.read_pack(&id)?;
            }

            // Reading the packs may have taken hours. The backups that were made meanwhile must be examined too.
            let Snapshots { readable, wrong, .. } = self.snapshots()?.complete()?;
            survey.refresh()?;

            // Separate the incomplete backups from other damaged snapshots. Those that will be stored again are no
            // finding.
            let mut backups = Vec::new();
            let mut others = wrong;
            for snapshot in incomplete(&mut survey, readable)? {
                match layout::backup_of(&snapshot) {
                    Some(backup) => backups.push(backup.id),
                    None if is_replaceable(&snapshot) => {}
                    None => others.push(*snapshot.id),
                }
            }

            let snapshots = others.iter().map(|id| file_name(FileType::Snapshot, id)).collect();
            Ok(Findings {
                files: survey.damaged_files(),
                snapshots,
                backups,
                bad_packs: self.bad_packs.ids(),
                unread_from,
                read_bytes: total.get(),
            })
        })
    }

    /// Deletes damaged files before a pruning, which might otherwise keep the bad copy of a chunk and delete the good
    /// copy. Fails, and deletes nothing, while a backup needs data that is left in the damaged files.
    ///
    /// The survey must be younger than the list of snapshots.
    pub(crate) fn discard_damage(&self, survey: &mut Survey<'_>, snapshots: Snapshots) -> Result<()> {
        let Snapshots { readable, wrong, .. } = snapshots;
        let (replaceable, others): (Vec<_>, Vec<_>) =
            incomplete(survey, readable)?.into_iter().partition(is_replaceable);
        if let Some(id) = wrong.into_iter().chain(others.iter().map(|snapshot| *snapshot.id)).next() {
            return Err(Error::damaged(format!("backup {id} is not complete")));
        }
        // The index may have been rebuilt from the packs' headers, which can be forged too.
        if survey.test_claims()? {
            return Err(Error::damaged("a pack lacks chunks that its header lists"));
        }
        for old in &replaceable {
            self.renew_site(old)?;
            self.storage.files.remove(FileType::Snapshot, &old.id)?;
        }
        survey.discard_damaged_files()
    }
}

/// Returns true for a checkpoint and for a cluster's description. These are stored again if they lack data.
fn is_replaceable(snapshot: &SnapshotFile) -> bool {
    snapshot.tags.contains(layout::INCOMPLETE) || snapshot.tags.contains(layout::SITE)
}

fn incomplete(survey: &mut Survey<'_>, snapshots: Vec<SnapshotFile>) -> Result<Vec<SnapshotFile>> {
    survey.test_claims()?;
    let (states, _) = survey.examine(&snapshots.iter().map(|snapshot| snapshot.tree).collect::<Vec<_>>())?;
    Ok(snapshots
        .into_iter()
        .zip(states)
        .filter(|(_, state)| *state != State::Complete)
        .map(|(s, _)| s)
        .collect())
}
