//! Takes snapshots (docs/replication.md §5).
//!
//! The map first records pending snapshots, while the guest is frozen. Every segment then logs the boundary, and
//! the map finishes the snapshots. A snapshot is given up only if it makes no progress. The leader aborts those of a
//! host that fails in between.

use crate::fencing::Fences;
use crate::running::RETRY_DELAY;
use crate::{Context, Procedure, Reply};
use alloc::vec::Vec;
use core::task::{Poll, ready};
use holdfast_cluster::{
    ClusterMap, Command, CommandError, CommandResult, FenceTarget, NewSnapshot, ProposeError,
    SnapshotCommand, Subject, UnixSeconds, VmRun,
};
use holdfast_director::protection::{HOLD_LIMIT, time_limit};
use holdfast_health::UnhealthySegments;
use holdfast_types::{Duration, HostId, ProcessId, SnapshotId, Time};

/// Time to wait for another snapshot of the same volume, or for a further segment to accept writes.
const READY_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest time without progress of the fences. With the other steps, it stays below the timeout of API clients.
const MAX_STALL: Duration = Duration::from_secs(30);
/// Interval between the reports to the map. Most snapshots finish before their first report.
const REPORT_INTERVAL: Duration = Duration::from_secs(2);

// The wait for another snapshot sees several of its reports, or outlasts its limit.
const _: () = assert!(3 * REPORT_INTERVAL.0 < READY_TIMEOUT.0 && HOLD_LIMIT.0 <= READY_TIMEOUT.0);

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
    /// The map shows that some segments accept no writes.
    Stalled,
    /// No further segment has confirmed its boundary for this long.
    NoProgress {
        segments_left: usize,
        waited: Duration,
    },
    /// The leader or an operator has removed the pending snapshot.
    Removed,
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
    /// The lowest number of segments that accepted no writes, and the time since which it has not fallen.
    fewest_stalled: u64,
    waits_since: Time,
    /// The pending snapshots that were in the way at the first check, with their progress then.
    obstacles: Option<Vec<(SnapshotId, u32)>>,
    snapshots: Vec<SnapshotId>,
    was_frozen: bool,
    state: State,
}

enum State {
    Checking {
        at: Time,
    },
    /// The snapshots in the way are aborted, because their proposer has left them.
    Clearing,
    Freezing(Option<ProcessId>),
    Beginning(UnixSeconds),
    ReadingMap,
    /// The guest may continue once this host's gateway gives its writes the new generation.
    UpdatingEngine,
    Thawing(Result<(), SnapshotError>),
    Fencing(Boundaries),
    Finishing,
    Aborting(SnapshotError),
}

/// The fencing of all volumes of a snapshot.
struct Boundaries {
    volumes: Vec<(SnapshotId, Fences)>,
    /// The number of fenced segments in the last report, or in the one that is being proposed.
    reported: u32,
    /// The number of that report.
    reports: u32,
    /// The earliest time of the next report. `None` while a report is being proposed.
    report_at: Option<Time>,
}

impl Boundaries {
    fn new(now: Time, map: &ClusterMap, snapshots: &[SnapshotId]) -> Option<Self> {
        let volumes = snapshots.iter().map(|id| Some((*id, boundary(map, *id)?))).collect::<Option<_>>()?;
        Some(Self { volumes, reported: 0, reports: 0, report_at: Some(now + REPORT_INTERVAL) })
    }

    fn advance(&mut self, cx: &mut Context<'_, SnapshotAction>) -> Poll<Result<(), SnapshotError>> {
        let mut is_finished = true;
        for (id, fences) in &mut self.volumes {
            if cx.map.snapshot(*id).is_none() {
                return Poll::Ready(Err(SnapshotError::Removed));
            }
            if fences.advance(cx).is_ready() {
                continue;
            }

            let waited = time_limit(cx.map, *id).min(MAX_STALL);
            if fences.is_stuck(cx, waited) {
                return Poll::Ready(Err(SnapshotError::NoProgress {
                    segments_left: fences.uncommitted(),
                    waited,
                }));
            }
            is_finished = false;
        }

        if is_finished {
            return Poll::Ready(Ok(()));
        }
        self.report_progress(cx);
        Poll::Pending
    }

    /// Shows that the snapshots are not abandoned, so that neither the leader nor another snapshot aborts them.
    fn report_progress(&mut self, cx: &mut Context<'_, SnapshotAction>) {
        let fenced: u32 = self.volumes.iter().map(|(_, fences)| fences.committed() as u32).sum();
        // A report restarts the leader's limit. If clients wait for the snapshot, only progress justifies that.
        let holds_writes = self.volumes.iter().any(|(id, _)| time_limit(cx.map, *id) == HOLD_LIMIT);
        let may_report = fenced > self.reported || !holds_writes;
        if may_report && self.report_at.is_some_and(|at| cx.has_passed(at)) {
            self.reported = fenced;
            self.reports += 1;
            self.report_at = None;
        }

        if self.report_at.is_none() {
            let snapshots = self.volumes.iter().map(|(id, _)| *id).collect();
            let progress = SnapshotCommand::Progress { snapshots, report: self.reports };
            if cx.propose(Command::Snapshot(progress)).is_ready() {
                self.report_at = Some(cx.now + REPORT_INTERVAL);
                self.report_progress(cx);
            }
        }
    }
}

impl TakeSnapshot {
    /// Prepares a snapshot. `new` has the wall-clock time that corresponds to `now`.
    pub fn new(now: Time, new: NewSnapshot) -> Self {
        Self {
            new,
            began: now,
            fewest_stalled: u64::MAX,
            waits_since: now,
            obstacles: None,
            snapshots: Vec::new(),
            was_frozen: false,
            state: State::Checking { at: now },
        }
    }

    fn may_wait(&self, now: Time) -> bool {
        now.since(self.waits_since) < READY_TIMEOUT
    }

    fn check(&mut self, now: Time, map: &ClusterMap) -> Result<State, SnapshotError> {
        let volumes = map.volumes_of(self.new.subject);
        let segments = volumes.iter().map(|volume| UnhealthySegments::of_volume(map, *volume));
        // A frozen guest should not wait for a new owner.
        let stalled: u64 = segments.map(|it| it.stalled + it.changing_owner).sum();
        if stalled < self.fewest_stalled {
            self.fewest_stalled = stalled;
            self.waits_since = now;
        }

        let is_stalled = stalled > 0;
        let pending = Vec::from_iter(volumes.iter().filter_map(|&volume| {
            let snapshot = map.lineages.get(&volume)?.pending()?;
            Some((SnapshotId { volume, number: snapshot.number }, snapshot.progress))
        }));
        let is_pending = !pending.is_empty();
        // A live proposer would have reported meanwhile.
        let is_abandoned = *self.obstacles.get_or_insert(pending.clone()) == pending;
        if self.may_wait(now) && (is_stalled || is_pending) {
            Ok(State::Checking { at: now + RETRY_DELAY })
        } else if is_stalled {
            Err(SnapshotError::Stalled)
        } else if is_pending && is_abandoned {
            Ok(State::Clearing)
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
        match begun {
            Ok(()) => {
                let boundaries = Boundaries::new(now, map, &self.snapshots);
                Ok(boundaries.map_or(State::Aborting(SnapshotError::Removed), State::Fencing))
            }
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

    /// Takes a snapshot: freezes the guest's file systems, records the snapshot as pending, thaws the guest, fences older
    /// writes in the segments, and marks the snapshot as finished. The guest is thawed after a failure too.
    fn advance(&mut self, cx: &mut Context<'_, SnapshotAction>) -> Poll<Self::Outcome> {
        Poll::Ready(loop {
            self.state = match &mut self.state {
                State::Checking { at } => {
                    ready!(cx.wait_until(*at));
                    ready!(cx.refresh_map());
                    self.check(cx.now, cx.map)?
                }
                State::Clearing => {
                    let snapshots = self.obstacles.iter().flatten().map(|(id, _)| *id).collect();
                    let abort = Command::Snapshot(SnapshotCommand::Abort { snapshots });
                    ready!(cx.propose(abort)).map_err(SnapshotError::Proposal)?;
                    State::Freezing(process_to_freeze(cx.map, self.new.subject))
                }
                State::Freezing(process) => {
                    if let Some(process) = *process {
                        ready!(cx.act(|reply| SnapshotAction::Freeze(process, reply)));
                    }

                    // Date the snapshot now: add the seconds that have passed since the request.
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
                State::Fencing(boundaries) => match ready!(boundaries.advance(cx)) {
                    Ok(()) => State::Finishing,
                    Err(error) => State::Aborting(error),
                },
                State::Finishing => {
                    let subject = self.new.subject;
                    let snapshots = self.snapshots.clone();
                    let finish = SnapshotCommand::Finish { subject, snapshots, was_frozen: self.was_frozen };
                    let finished = ready!(cx.propose(Command::Snapshot(finish)));
                    break match finished {
                        Ok(_) => Ok(self.snapshots.clone()),
                        Err(ProposeError::Rejected(CommandError::SnapshotGone)) => {
                            Err(SnapshotError::Removed)
                        }
                        Err(error) => Err(SnapshotError::Proposal(error)),
                    };
                }
                State::Aborting(error) => {
                    let abort = SnapshotCommand::Abort { snapshots: self.snapshots.clone() };
                    _ = ready!(cx.propose(Command::Snapshot(abort)));
                    break Err(error.clone());
                }
            };
        })
    }
}

/// Returns the fences that log a snapshot's boundary, or `None` if the snapshot is gone.
fn boundary(map: &ClusterMap, id: SnapshotId) -> Option<Fences> {
    let target = FenceTarget::below(map.snapshot(id)?.generation);
    Some(Fences::of_volume(map, id.volume, &[target]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{VOLUME, cluster};
    use crate::{Answer, Order, Output, Running};
    use alloc::sync::Arc;
    use holdfast_cluster::{VolumeWriter, apply};
    use holdfast_types::{SnapshotKind, SnapshotNumber};

    const FIRST: SnapshotId = SnapshotId { volume: VOLUME, number: SnapshotNumber(1) };

    fn snapshot(now: Time, name: &str) -> Running<TakeSnapshot> {
        let new = NewSnapshot {
            subject: Subject::Volume(VOLUME),
            name: name.into(),
            description: None,
            kind: SnapshotKind::Manual,
            now: UnixSeconds(0),
        };
        Running::new(TakeSnapshot::new(now, new))
    }

    /// Executes the orders that are due, but answers no fence. Returns true if the procedure has ended.
    fn step(running: &mut Running<TakeSnapshot>, now: Time, map: &mut ClusterMap) -> bool {
        let mut answer: Option<Answer> = None;
        loop {
            let mut out = Vec::new();
            if running.handle(now, map, answer, &mut out).is_some() {
                return true;
            }

            answer = out.into_iter().find_map(|output| match output {
                Output::Start(_, Order::Propose(command, reply)) => {
                    Some(reply.with(apply(map, *command).map_err(ProposeError::Rejected)))
                }
                Output::Start(_, Order::ReadMap { reply, .. }) => {
                    Some(reply.with(Some(Arc::new(map.clone()))))
                }
                Output::Start(_, Order::Act(SnapshotAction::UpdateEngine(reply))) => Some(reply.done()),
                Output::Start(_, Order::Act(SnapshotAction::Thaw(reply))) => Some(reply.with(false)),
                _ => None,
            });
            if answer.is_none() {
                return false;
            }
        }
    }

    #[test]
    fn a_second_snapshot_aborts_a_stalled_one_only_if_its_proposer_is_gone() {
        for is_alive in [true, false] {
            let mut map = cluster();
            let writer = VolumeWriter { process: Some(ProcessId(1)), ..VolumeWriter::default() };
            map.writers.insert(VOLUME, writer.into());

            let mut first = snapshot(Time(0), "first");
            assert!(!step(&mut first, Time(0), &mut map));
            assert!(map.snapshot(FIRST).is_some());

            let mut second = snapshot(Time(0), "second");
            for seconds in 0..15 {
                let now = Time(0) + Duration::from_secs(seconds);
                if is_alive {
                    assert!(!step(&mut first, now, &mut map));
                }
                if step(&mut second, now, &mut map) {
                    break;
                }
            }
            assert_eq!(map.snapshot(FIRST).is_some(), is_alive);
        }
    }
}
