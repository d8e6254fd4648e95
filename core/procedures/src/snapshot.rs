//! Takes snapshots (docs/replication.md §5).
//!
//! The map first records pending snapshots, while the guest is frozen. Every segment then logs the boundary, and
//! the map finishes the snapshots. The leader aborts those of a host that fails in between.

use crate::fencing::Fences;
use crate::running::RETRY_DELAY;
use crate::{Context, Procedure, Reply};
use alloc::vec::Vec;
use core::convert::Infallible;
use core::task::{Poll, ready};
use holdfast_cluster::{
    ClusterMap, Command, CommandError, CommandResult, FenceTarget, NewSnapshot, ProposeError,
    SnapshotCommand, Subject, UnixSeconds, VmRun,
};
use holdfast_director::protection::time_limit;
use holdfast_health::UnhealthySegments;
use holdfast_types::{Duration, HostId, ProcessId, SnapshotId, Time, VolumeId};

/// Time to wait for another snapshot of the same volume, or for its segments to accept writes.
const READY_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest time for the fences. With the other steps, it stays below the timeout of API clients.
const MAX_FENCE_TIME: Duration = Duration::from_secs(30);

/// The work that a snapshot leaves to its driver.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum SnapshotAction {
    /// Tries to freeze a guest's file systems, for a limited time.
    Freeze(ProcessId, Reply),
    /// Gives the host's map to the engines, so that it applies to every request from now on.
    UpdateEngine(Reply),
    /// Ends the freeze, if any. The result is true if the guest was frozen until now.
    Thaw(Reply<bool>),
}

/// The reason why no snapshot was taken.
#[derive(Clone, Debug, PartialEq)]
pub enum SnapshotError {
    /// Some segments accept no writes.
    Stalled,
    Proposal(ProposeError),
    UnexpectedResult,
}

/// Returns the process of a subject that is a running VM.
pub fn run_of(map: &ClusterMap, subject: Subject) -> Option<VmRun> {
    if let Subject::Vm(id) = subject { map.vms.get(&id)?.run } else { None }
}

fn process_to_freeze(map: &ClusterMap, subject: Subject) -> Option<ProcessId> {
    let Subject::Vm(id) = subject else { return None };
    Some(map.vms.get(&id).filter(|vm| vm.spec.settings.freeze)?.run?.process)
}

/// Returns the host that must take a snapshot, or `None` if any host can. Only a VM's host can freeze its guest,
/// and knows when the guest's writes belong after the snapshot.
pub fn responsible_host(map: &ClusterMap, subject: Subject) -> Option<HostId> {
    let host = run_of(map, subject)?.host;
    map.hosts.get(&host)?.state.is_responsive().then_some(host)
}

/// Takes a snapshot of each of the subject's volumes, at one instant.
pub struct TakeSnapshot {
    new: NewSnapshot,
    began: Time,
    snapshots: Vec<SnapshotId>,
    was_frozen: bool,
    state: State,
}

enum State {
    Checking {
        at: Time,
    },
    Freezing(Option<ProcessId>),
    Beginning(UnixSeconds),
    ReadingMap,
    /// The guest may continue once this host's gateway gives its writes the new generation.
    UpdatingEngine,
    Thawing(Result<(), SnapshotError>),
    /// The boundary of each snapshot, with its deadline.
    Fencing(Vec<(Fences, Time)>),
    Finishing,
    Aborting,
}

impl TakeSnapshot {
    /// Prepares a snapshot. `new` has the wall-clock time that corresponds to `now`.
    pub fn new(now: Time, new: NewSnapshot) -> Self {
        Self { new, began: now, snapshots: Vec::new(), was_frozen: false, state: State::Checking { at: now } }
    }

    fn may_wait(&self, now: Time) -> bool {
        now.since(self.began) < READY_TIMEOUT
    }

    fn check(&self, now: Time, map: &ClusterMap) -> Result<State, SnapshotError> {
        let volumes = map.volumes_of(self.new.subject);
        let mut segments = volumes.iter().map(|volume| UnhealthySegments::of_volume(map, *volume));
        // A frozen guest should not wait for a new owner.
        let is_stalled = segments.any(|it| it.stalled + it.changing_owner > 0);
        let is_pending =
            volumes.iter().any(|volume| map.lineages.get(volume).is_some_and(|l| l.pending().is_some()));
        if self.may_wait(now) && (is_stalled || is_pending) {
            Ok(State::Checking { at: now + RETRY_DELAY })
        } else if is_stalled {
            Err(SnapshotError::Stalled)
        } else {
            Ok(State::Freezing(process_to_freeze(map, self.new.subject)))
        }
    }

    fn after_thaw(
        &self,
        now: Time,
        map: &ClusterMap,
        begun: Result<(), SnapshotError>,
    ) -> Result<State, SnapshotError> {
        let limited =
            |id: &SnapshotId| Some((boundary(map, *id)?, now + time_limit(map, *id).min(MAX_FENCE_TIME)));
        match begun {
            Ok(()) => Ok(self
                .snapshots
                .iter()
                .map(limited)
                .collect::<Option<_>>()
                .map_or(State::Aborting, State::Fencing)),
            Err(SnapshotError::Proposal(ProposeError::Rejected(CommandError::SnapshotPending {
                ..
            }))) if self.may_wait(now) => Ok(State::Checking { at: now }),
            Err(error) => Err(error),
        }
    }
}

impl Procedure for TakeSnapshot {
    type Action = SnapshotAction;
    type Outcome = Result<Vec<SnapshotId>, SnapshotError>;

    fn advance(&mut self, cx: &mut Context<'_, SnapshotAction>) -> Poll<Self::Outcome> {
        Poll::Ready(loop {
            self.state = match &mut self.state {
                State::Checking { at } => {
                    ready!(cx.wait_until(*at));
                    ready!(cx.refresh_map());
                    self.check(cx.now, cx.map)?
                }
                State::Freezing(process) => {
                    if let Some(process) = *process {
                        ready!(cx.act(|reply| SnapshotAction::Freeze(process, reply)));
                    }
                    State::Beginning(UnixSeconds(
                        self.new.now.0 + cx.now.since(self.began).as_millis() / 1000,
                    ))
                }
                State::Beginning(now) => {
                    let begin = SnapshotCommand::Begin(NewSnapshot { now: *now, ..self.new.clone() }.into());
                    match ready!(cx.propose_once(Command::Snapshot(begin))) {
                        Ok(CommandResult::Snapshots(snapshots)) => {
                            self.snapshots = snapshots;
                            State::ReadingMap
                        }
                        Ok(_) => State::Thawing(Err(SnapshotError::UnexpectedResult)),
                        Err(error) => State::Thawing(Err(SnapshotError::Proposal(error))),
                    }
                }
                State::ReadingMap => {
                    ready!(cx.newest_map());
                    State::UpdatingEngine
                }
                State::UpdatingEngine => {
                    ready!(cx.act(SnapshotAction::UpdateEngine));
                    State::Thawing(Ok(()))
                }
                State::Thawing(begun) => {
                    self.was_frozen = ready!(cx.act(SnapshotAction::Thaw));
                    let begun = begun.clone();
                    self.after_thaw(cx.now, cx.map, begun)?
                }
                State::Fencing(volumes) => {
                    volumes.retain_mut(|(fences, _)| fences.advance(cx).is_pending());
                    match volumes.iter().map(|(_, deadline)| *deadline).min() {
                        None => State::Finishing,
                        Some(deadline) if cx.has_passed(deadline) => State::Aborting,
                        Some(_) => return Poll::Pending,
                    }
                }
                State::Finishing => {
                    let (subject, snapshots) = (self.new.subject, self.snapshots.clone());
                    let finish = SnapshotCommand::Finish { subject, snapshots, was_frozen: self.was_frozen };
                    let finished = ready!(cx.propose(Command::Snapshot(finish)));
                    break finished.map(|_| self.snapshots.clone()).map_err(|_| SnapshotError::Stalled);
                }
                State::Aborting => {
                    let abort = SnapshotCommand::Abort { snapshots: self.snapshots.clone() };
                    _ = ready!(cx.propose(Command::Snapshot(abort)));
                    break Err(SnapshotError::Stalled);
                }
            };
        })
    }
}

/// Logs the last boundary of a salvaged volume again. The remaining copy may have missed it, and would then never
/// serve the snapshot or its clones.
pub struct RestoreBoundary {
    volume: VolumeId,
    fencing: Option<(SnapshotId, Fences)>,
}

impl RestoreBoundary {
    pub fn new(volume: VolumeId) -> Self {
        Self { volume, fencing: None }
    }
}

impl Procedure for RestoreBoundary {
    type Action = Infallible;
    type Outcome = ();

    fn advance(&mut self, cx: &mut Context<'_, Infallible>) -> Poll<()> {
        if self.fencing.is_none() {
            let (map, volume) = (ready!(cx.newest_map()), self.volume);
            let last = map
                .lineages
                .get(&volume)
                .and_then(|lineage| lineage.snapshots.iter().rfind(|s| !s.is_pending));
            let id = last.map(|snapshot| SnapshotId { volume, number: snapshot.number });
            self.fencing = id.and_then(|id| Some((id, boundary(&map, id)?)));
        }
        match &mut self.fencing {
            Some((id, fences)) if cx.map.snapshot(*id).is_some() => fences.advance(cx),
            _ => Poll::Ready(()),
        }
    }
}

/// Returns the fences that log a snapshot's boundary, or `None` if the snapshot is gone.
fn boundary(map: &ClusterMap, id: SnapshotId) -> Option<Fences> {
    let target = FenceTarget::below(map.snapshot(id)?.generation);
    Some(Fences::of_volume(map, id.volume, &[target]))
}
