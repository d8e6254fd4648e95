//! Accepts an opened disk, or reformats it, in agreement with the control plane.
//!
//! Every opening has a random nonce, which the control plane stores by compare-and-set. This detects a disk
//! that was rolled back to an older state (replication.md H20). The data directory stores the last accepted
//! nonce and the pending ones, so that a crash during an opening is not mistaken for a rollback. It also stores
//! the superblocks' generation, which reveals a rollback within one opening.

use crate::{Context, Fallible, Procedure, Reply};
use alloc::{collections::BTreeSet, string::String, vec::Vec};
use core::task::{Poll, ready};
use holdfast_cluster::{
    ClusterMap, Command, CommandError, CommandResult, DiskCommand, KeepDisk, ProposeError,
    segments_needing_disk,
};
use holdfast_store::{DiskIdentity, OpenError, OpenReport};
use holdfast_types::{DiskId, DiskIncarnation, Duration, HostId, Time, seal_quorum};
use serde::{Deserialize, Serialize};

/// Delay between attempts to open or accept a disk.
pub const OPEN_RETRY_DELAY: Duration = Duration::from_secs(5);
/// Maximum number of unconfirmed nonces stored per disk.
const MAX_TRIED_NONCES: usize = 1024;

/// The nonces with which a disk was opened.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenNonces {
    /// The last nonce that the control plane is known to have accepted.
    accepted: u64,
    /// Nonces of opening attempts after `accepted`. Each may have been written to the disk, and the control
    /// plane may have accepted one of them. No copy was used during these attempts, so the disk's data is the
    /// same under all these nonces.
    tried: Vec<u64>,
    /// True from the decision to reformat the disk until the disk has opened.
    #[serde(default)]
    reformatting: bool,
    /// A generation that both superblocks have reached under the nonce `accepted`.
    #[serde(default)]
    generation: u64,
}

impl OpenNonces {
    /// Returns the nonces of a disk for which the control plane holds `nonce`.
    pub fn accepted(nonce: u64) -> Self {
        Self { accepted: nonce, ..Self::default() }
    }

    pub fn is_reformatting(&self) -> bool {
        self.reformatting
    }

    /// Records an attempt to open the disk. The nonces must be saved before the attempt. Fails for a lost disk
    /// whose data may still be needed, because an opening writes to the disk. `on_disk` is the nonce that it has now.
    /// See [`ClusterMap::check_may_empty`] for `heard`.
    pub fn begin_opening(
        &mut self,
        map: &ClusterMap,
        heard: &BTreeSet<HostId>,
        disk: DiskId,
        on_disk: Option<u64>,
        nonce: u64,
    ) -> Result<(), KeepDisk> {
        map.check_may_open(disk, heard)?;

        // A disk may fail to open for days. If a nonce that is in use were forgotten, the disk would be mistaken for an
        // old image.
        let in_use = [on_disk, map.disks.get(&disk).map(|known| known.boot_nonce)];
        if self.tried.len() >= MAX_TRIED_NONCES
            && let Some(oldest) = self.tried.iter().position(|tried| !in_use.contains(&Some(*tried)))
        {
            self.tried.remove(oldest);
        }
        self.tried.push(nonce);
        Ok(())
    }

    /// Returns true if a device with this identity holds an older state of its disk than the map knows.
    pub fn is_old_image(&self, map: &ClusterMap, found: &DiskIdentity) -> bool {
        map.disks.get(&found.disk).is_some_and(|known| self.is_outdated(found.boot_nonce, known.boot_nonce))
    }

    /// Notes the generation that both superblocks of an open disk have reached. Ignores a disk that is about to be
    /// reformatted, because it keeps its nonce and counts its generations anew.
    pub fn note_generation(&mut self, map: &ClusterMap, open: &DiskIdentity, generation: u64) {
        let known = map.disks.get(&open.disk).map(|known| (known.incarnation, known.boot_nonce));
        if known == Some((open.incarnation, open.boot_nonce)) && open.boot_nonce == self.accepted {
            self.generation = self.generation.max(generation);
        }
    }

    /// Returns true if a superblock is from the last opening, but older than the disk has been since. That does not
    /// matter for a lost disk, which starts empty.
    pub fn is_reverted(&self, map: &ClusterMap, found: &DiskIdentity, generation: u64) -> bool {
        found.boot_nonce == self.accepted
            && generation < self.generation
            && map.disks.get(&found.disk).is_some_and(|known| !known.is_lost())
    }

    /// Returns the nonces with which an operator takes a reverted disk back, or `None` if no segment waits for it.
    pub fn accept_reverted(self, map: &ClusterMap, found: &DiskIdentity) -> Option<Self> {
        let is_awaited = map.segments.on_host(found.host).map(|info| &info.active.set).any(|set| {
            let others = set.iter().filter(|copy| copy.disk != found.disk && map.reachable(copy));
            set.iter().any(|copy| copy.disk == found.disk) && others.count() < seal_quorum(set.len())
        });
        is_awaited.then_some(Self { generation: 0, ..self })
    }

    /// Returns true if the disk was rolled back: its nonce differs from the control plane's, and this host's own
    /// interrupted openings do not explain that.
    fn is_outdated(&self, on_disk: u64, at_control: u64) -> bool {
        let ours = |nonce| nonce == self.accepted || self.tried.contains(&nonce);
        on_disk != at_control && !(self.tried.contains(&on_disk) && ours(at_control))
    }
}

/// The work that the acceptance of a disk leaves to its driver.
#[derive(Clone, Debug, PartialEq)]
pub enum DiskAction {
    /// Stores the disk's nonces durably in the data directory.
    SaveNonces(DiskId, OpenNonces, Reply<Fallible>),
    /// Closes the disk, and formats it.
    Format(DiskIdentity, Reply<Fallible>),
    /// Tells the operator why the procedure waits.
    Report(Obstacle, Reply),
}

/// A reason to try again later.
#[derive(Clone, Debug, PartialEq)]
pub enum Obstacle {
    /// The disk has failed, and may hold the only copy of acknowledged writes.
    StillNeeded(CommandError),
    NoncesNotSaved(String),
}

/// The control plane's decision about an opened disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenOutcome {
    /// The disk has the expected state.
    Accepted,
    /// The disk was lost, or was rolled back to an older state. It starts empty, with a new incarnation.
    Regressed,
}

/// The reason why an opened disk is not used.
#[derive(Debug, thiserror::Error)]
pub enum AcceptError {
    #[error(transparent)]
    Proposal(ProposeError),
    #[error("unexpected response from the control plane: expected a disk incarnation")]
    UnexpectedResult,
    #[error("{0}")]
    Format(String),
}

/// Validates a newly opened disk with the control plane, and reformats it if its incarnation is outdated.
pub struct AcceptDisk {
    identity: DiskIdentity,
    previous_nonce: u64,
    nonces: OpenNonces,
    has_reported: bool,
    state: State,
}

enum State {
    ReadingMap,
    Proposing {
        expect_nonce: u64,
    },
    Saving(DiskIncarnation),
    /// The host learns the new incarnation before it empties the disk.
    RefreshingMap(DiskIncarnation),
    Formatting(DiskIncarnation),
    Reporting(Obstacle),
    Waiting(Time),
}

impl AcceptDisk {
    pub fn new(report: &OpenReport, nonces: OpenNonces) -> Self {
        let identity = report.identity;
        let previous_nonce = report.previous_boot_nonce;
        Self { identity, previous_nonce, nonces, has_reported: false, state: State::ReadingMap }
    }

    /// Returns the procedure that reformats a refused disk again, if an interrupted reformatting explains the refusal.
    ///
    /// Formatting overwrites the journal before the superblocks. The store reports a damaged journal only after it has
    /// checked the disk's identity, so another device at the same path is never formatted.
    pub fn after_refusal(
        map: &ClusterMap,
        disk: DiskId,
        error: &OpenError,
        nonces: OpenNonces,
    ) -> Option<Self> {
        let is_half_formatted = nonces.reformatting && matches!(error, OpenError::JournalCorrupt { .. });
        if !is_half_formatted || segments_needing_disk(map, disk) > 0 {
            return None;
        }
        let cluster = map.cluster;
        let host = map.disks.get(&disk)?.host;
        let boot_nonce = *nonces.tried.last()?;
        // No disk has nonce zero or incarnation zero, so this disk gets a new incarnation like any outdated disk.
        let identity = DiskIdentity { cluster, host, disk, incarnation: DiskIncarnation(0), boot_nonce };
        Some(Self { identity, previous_nonce: 0, nonces, has_reported: false, state: State::ReadingMap })
    }
}

impl Procedure for AcceptDisk {
    type Action = DiskAction;
    type Outcome = Result<OpenOutcome, AcceptError>;

    /// Reports the opened disk to the control plane, and formats it if the answer is a new incarnation. Each opening has a
    /// nonce, by which the control plane detects a disk that has returned to an older state. After an obstacle, the
    /// procedure pauses and tries again. Only the first obstacle is reported.
    fn advance(&mut self, cx: &mut Context<'_, DiskAction>) -> Poll<Self::Outcome> {
        let DiskIdentity { disk, boot_nonce: new_nonce, .. } = self.identity;
        Poll::Ready(loop {
            self.state = match self.state {
                // The disk has just been formatted.
                State::ReadingMap if new_nonce == self.nonces.accepted => match self.nonces.reformatting {
                    true => State::Saving(self.identity.incarnation),
                    false => break Ok(OpenOutcome::Accepted),
                },
                State::ReadingMap => {
                    let map = ready!(cx.newest_map());
                    let known = map.disks.get(&disk).map(|known| known.boot_nonce).unwrap_or_default();
                    State::Proposing { expect_nonce: known }
                }
                State::Proposing { expect_nonce } => {
                    let is_outdated = self.nonces.is_outdated(self.previous_nonce, expect_nonce);
                    let opened = DiskCommand::Opened { disk, expect_nonce, new_nonce, is_outdated };
                    match ready!(cx.propose(Command::Disk(opened))) {
                        Ok(CommandResult::DiskIncarnation(incarnation)) => State::Saving(incarnation),
                        Ok(_) => break Err(AcceptError::UnexpectedResult),
                        Err(ProposeError::Rejected(error @ CommandError::WouldLose { .. })) => {
                            State::Reporting(Obstacle::StillNeeded(error))
                        }
                        Err(ProposeError::Rejected(CommandError::MapChanged)) => State::ReadingMap,
                        Err(error) => break Err(AcceptError::Proposal(error)),
                    }
                }
                State::Saving(incarnation) => {
                    let reformatting = incarnation != self.identity.incarnation;
                    let nonces = OpenNonces { reformatting, ..OpenNonces::accepted(new_nonce) };
                    match ready!(cx.act(|reply| DiskAction::SaveNonces(disk, nonces.clone(), reply))) {
                        Err(why) => State::Reporting(Obstacle::NoncesNotSaved(why)),
                        Ok(()) if !reformatting => break Ok(OpenOutcome::Accepted),
                        Ok(()) => State::RefreshingMap(incarnation),
                    }
                }
                State::RefreshingMap(incarnation) => {
                    ready!(cx.refresh_map());
                    State::Formatting(incarnation)
                }
                State::Formatting(incarnation) => {
                    let identity = DiskIdentity { incarnation, ..self.identity };
                    ready!(cx.act(|reply| DiskAction::Format(identity, reply)))
                        .map_err(AcceptError::Format)?;
                    break Ok(OpenOutcome::Regressed);
                }
                State::Reporting(ref obstacle) => {
                    if !self.has_reported {
                        ready!(cx.act(|reply| DiskAction::Report(obstacle.clone(), reply)));
                        self.has_reported = true;
                    }
                    State::Waiting(cx.now + OPEN_RETRY_DELAY)
                }
                State::Waiting(until) => {
                    ready!(cx.wait_until(until));
                    State::ReadingMap
                }
            };
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    #[test]
    fn an_interrupted_opening_does_not_make_a_disk_outdated() {
        let openings = OpenNonces { accepted: 5, tried: vec![6, 7], ..OpenNonces::default() };
        assert!(!openings.is_outdated(5, 5));
        assert!(!openings.is_outdated(6, 5));
        assert!(!openings.is_outdated(6, 6));
        assert!(!openings.is_outdated(7, 6));
    }

    #[test]
    fn the_nonce_on_the_disk_outlasts_any_number_of_failed_openings() {
        let mut openings = OpenNonces::accepted(5);
        for nonce in 6..3000 {
            openings
                .begin_opening(&ClusterMap::default(), &BTreeSet::new(), DiskId(1), Some(6), nonce)
                .expect("it is not lost");
        }
        assert!(!openings.is_outdated(6, 5));
        assert_eq!(openings.tried.len(), MAX_TRIED_NONCES);
    }

    #[test]
    fn an_old_image_of_a_disk_is_outdated() {
        let openings = OpenNonces { accepted: 5, tried: vec![6], ..OpenNonces::default() };
        assert!(openings.is_outdated(4, 5));
        assert!(openings.is_outdated(6, 9));
    }
}
