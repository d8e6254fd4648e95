//! The task of a rollback (docs/design/snapshots.md#rollbacks). It keeps the current state as a snapshot, claims the space, and
//! then overwrites the blocks that differ from the wanted snapshot.
//!
//! An attempt may end anywhere. The next one compares the same two snapshots, and so repeats the same writes
//! (docs/design/snapshots.md#rollbacks).

use crate::{Context, Procedure, Reply};
use alloc::vec::Vec;
use core::iter::successors;
use core::ops::Range;
use core::task::{Poll, ready};
use holdfast_cluster::{ClusterMap, Command, ProposeError, SpaceNeed, TaskCommand, TaskId};
use holdfast_health::UnhealthySegments;
use holdfast_types::{Duration, SnapshotId, Time};

/// Pauses before the further attempts of one daemon. Together they outlast the start or the stop of a host.
const PAUSE_SECONDS: [u64; 8] = [1, 2, 4, 8, 15, 30, 30, 30];

/// The difference between a volume's current state and the wanted snapshot.
#[derive(Clone, Debug, PartialEq)]
pub struct Difference {
    pub wanted: SnapshotId,
    pub current: SnapshotId,
    /// The byte ranges in which blocks may differ.
    pub changed: Vec<Range<u64>>,
}

/// The work that a rollback leaves to its driver. `E` is the driver's error.
#[derive(Clone, Debug, PartialEq)]
pub enum RollbackAction<E> {
    /// Takes a snapshot of the task's subject.
    KeepCurrentState(Reply<Result<Vec<SnapshotId>, E>>),
    /// Asks the copies which extents differ. The result has ascending byte ranges.
    ListChanges { wanted: SnapshotId, current: SnapshotId, reply: Reply<Result<Vec<Range<u64>>, E>> },
    /// Counts the blocks that differ.
    Measure(Vec<Difference>, Reply<Result<SpaceNeed, E>>),
    /// Overwrites the blocks that differ.
    Overwrite(Vec<Difference>, Reply<Result<(), E>>),
}

/// The reason why a rollback did not finish.
#[derive(Debug)]
pub enum RollbackError<E> {
    Action(E),
    /// The snapshot of the current state lacks one of the volumes.
    VolumeGone,
    Claim(ProposeError),
}

/// Returns true if a rollback or a restore in place may have changed its volumes, and lacks the copies to continue.
///
/// The task must then wait without a limit, because its failure would keep the VM off after the copies have returned.
pub fn awaits_copies(map: &ClusterMap, task: TaskId) -> bool {
    map.rollbacks_by(task).filter(|(_, rollback)| rollback.has_begun).any(|(volume, rollback)| {
        let wanted = SnapshotId { volume, number: rollback.snapshot };
        successors(Some(wanted), |id| map.origin_at(*id))
            .any(|id| UnhealthySegments::of_volume(map, id.volume).stalled > 0)
    })
}

/// Executes a rollback that the map has recorded.
pub struct RollBack<E> {
    task: TaskId,
    volumes: Vec<Difference>,
    state: State,
    /// The driver's test for an error that may pass by itself.
    may_pass: fn(&E) -> bool,
    failures: usize,
}

enum State {
    Pausing(Time),
    AwaitingVolumes,
    Keeping,
    ReadingMap(Vec<SnapshotId>),
    /// The index of the volume whose changes are being listed.
    Listing(usize),
    Measuring,
    Claiming(SpaceNeed),
    Overwriting,
}

impl<E> RollBack<E> {
    pub fn new(task: TaskId, may_pass: fn(&E) -> bool) -> Self {
        Self { task, volumes: Vec::new(), state: State::AwaitingVolumes, may_pass, failures: 0 }
    }

    /// Returns the snapshot that an earlier attempt took before the first write.
    fn kept(&self, map: &ClusterMap) -> Option<Vec<SnapshotId>> {
        let parts =
            map.rollbacks_by(self.task).map(|(volume, it)| Some(SnapshotId { volume, number: it.kept? }));
        parts.collect::<Option<Vec<_>>>().filter(|parts| !parts.is_empty())
    }

    /// Returns the pause before the next attempt, or `None` if the error ends the task.
    fn pause_after(&self, map: &ClusterMap, error: &RollbackError<E>) -> Option<Duration> {
        let RollbackError::Action(error) = error else { return None };
        // Giving up on a half-written volume costs more than any futile attempt.
        let is_worthwhile = matches!(self.state, State::Overwriting) || (self.may_pass)(error);
        let is_possible = map.rollbacks_by(self.task).next().is_some();

        let seconds = PAUSE_SECONDS.get(self.failures).filter(|_| is_worthwhile && is_possible)?;
        Some(Duration::from_secs(*seconds))
    }

    fn estimate(&self, map: &ClusterMap) -> State {
        if map.tasks.get(&self.task).is_some_and(|task| task.claim.is_some()) {
            return State::Overwriting;
        }

        let mut need = SpaceNeed::default();
        for volume in &self.volumes {
            need.add_ranges(volume.wanted.volume, volume.changed.iter().cloned());
        }
        // The estimate counts whole extents, although few of their blocks may differ. An exact count must read all these
        // extents, so measure only if the estimate does not fit.
        if map.check_space(&need).is_ok() { State::Claiming(need) } else { State::Measuring }
    }
}

impl<E: Clone + PartialEq + 'static> Procedure for RollBack<E> {
    type Action = RollbackAction<E>;
    type Outcome = Result<(), RollbackError<E>>;

    fn advance(&mut self, cx: &mut Context<'_, RollbackAction<E>>) -> Poll<Self::Outcome> {
        while let Err(error) = ready!(self.attempt(cx)) {
            let pause = self.pause_after(cx.map, &error).ok_or(error)?;
            self.failures += 1;
            self.volumes.clear();
            self.state = State::Pausing(cx.now + pause);
        }
        Poll::Ready(Ok(()))
    }
}

impl<E: Clone + PartialEq + 'static> RollBack<E> {
    /// Returns the task's volumes to their snapshots. It first keeps the current state as a snapshot, lists what differs
    /// from the wanted one, and claims the space. Only then does it overwrite the differences.
    fn attempt(&mut self, cx: &mut Context<'_, RollbackAction<E>>) -> Poll<Result<(), RollbackError<E>>> {
        let task = self.task;
        Poll::Ready(loop {
            self.state = match &self.state {
                State::Pausing(until) => {
                    ready!(cx.wait_until(*until));
                    State::AwaitingVolumes
                }
                State::AwaitingVolumes => {
                    if cx.map.rollbacks_by(task).any(|(volume, _)| cx.map.is_held_by_guest(volume)) {
                        return Poll::Pending;
                    }
                    if awaits_copies(cx.map, task) {
                        // The outage explains the failures so far.
                        self.failures = 0;
                        return Poll::Pending;
                    }
                    self.kept(cx.map).map_or(State::Keeping, State::ReadingMap)
                }
                State::Keeping => State::ReadingMap(
                    ready!(cx.act(RollbackAction::KeepCurrentState)).map_err(RollbackError::Action)?,
                ),
                State::ReadingMap(kept) => {
                    let map = ready!(cx.newest_map());
                    for (volume, rollback) in map.rollbacks_by(task) {
                        let wanted = SnapshotId { volume, number: rollback.snapshot };
                        let current =
                            *kept.iter().find(|id| id.volume == volume).ok_or(RollbackError::VolumeGone)?;
                        self.volumes.push(Difference { wanted, current, changed: Vec::new() });
                    }
                    State::Listing(0)
                }
                &State::Listing(index) if index == self.volumes.len() => self.estimate(cx.map),
                &State::Listing(index) => {
                    let Difference { wanted, current, .. } = self.volumes[index];
                    let list = |reply| RollbackAction::ListChanges { wanted, current, reply };
                    self.volumes[index].changed = ready!(cx.act(list)).map_err(RollbackError::Action)?;
                    State::Listing(index + 1)
                }
                State::Measuring => {
                    let measure = |reply| RollbackAction::Measure(self.volumes.clone(), reply);
                    State::Claiming(ready!(cx.act(measure)).map_err(RollbackError::Action)?)
                }
                State::Claiming(need) => {
                    ready!(cx.propose(Command::Task(TaskCommand::ClaimSpace { task, need: need.clone() })))
                        .map_err(RollbackError::Claim)?;
                    State::Overwriting
                }
                State::Overwriting => {
                    let overwrite = |reply| RollbackAction::Overwrite(self.volumes.clone(), reply);
                    break ready!(cx.act(overwrite)).map_err(RollbackError::Action);
                }
            };
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{HOST, VOLUME, cluster};
    use crate::{Order, Output, Running};
    use holdfast_cluster::{HostState, Rollback, Vm, VmRun, VmSpec};
    use holdfast_types::{SnapshotNumber, VmId};

    const TASK: TaskId = TaskId(1);

    fn map_with(kept: Option<SnapshotNumber>) -> ClusterMap {
        let mut map = cluster();
        map.rollbacks.insert(VOLUME, Rollback { task: Some(TASK), kept, ..Rollback::default() }.into());
        map
    }

    fn first_output(map: &ClusterMap) -> Option<Output<RollbackAction<()>>> {
        let mut out = Vec::new();
        Running::new(RollBack::new(TASK, |()| false)).handle(Time(0), map, None, &mut out);
        out.pop()
    }

    #[test]
    fn a_rollback_does_nothing_while_the_guest_runs() {
        let mut map = map_with(None);
        let spec = VmSpec { uefi_variables: Some(VOLUME), ..VmSpec::default() }.into();
        map.vms.insert(VmId(1), Vm { spec, run: Some(VmRun::default()), ..Vm::default() }.into());
        assert!(first_output(&map).is_none());
    }

    #[test]
    fn a_later_attempt_takes_no_snapshot_of_the_mixed_state() {
        let first = first_output(&map_with(Some(SnapshotNumber(2))));
        assert!(matches!(first, Some(Output::Start(_, Order::ReadMap { .. }))));
    }

    #[test]
    fn only_a_rollback_that_has_begun_waits_for_absent_copies() {
        for (has_begun, state, waits) in
            [(true, HostState::Down, true), (true, HostState::Up, false), (false, HostState::Down, false)]
        {
            let mut map = map_with(Some(SnapshotNumber(2)));
            map.rollbacks.get_mut(&VOLUME).unwrap().make_mut().has_begun = has_begun;
            map.hosts.get_mut(&HOST).unwrap().state = state;
            assert_eq!(first_output(&map).is_none(), waits, "{has_begun} {state:?}");
        }
    }

    #[test]
    fn only_an_error_that_may_pass_is_retried_and_not_for_ever() {
        for (may_pass, retries) in [(false, 0), (true, PAUSE_SECONDS.len())] {
            let map = map_with(None);
            let mut running = Running::new(RollBack::new(TASK, |may_pass: &bool| *may_pass));
            let mut out = Vec::new();

            for attempt in 0..=retries {
                let now = running.next_timer().unwrap_or(Time(0));
                running.handle(now, &map, None, &mut out);
                let Some(Output::Start(_, Order::Act(RollbackAction::KeepCurrentState(reply)))) = out.pop()
                else {
                    panic!("attempt {attempt} has not begun")
                };
                let outcome = running.handle(now, &map, Some(reply.with(Err(may_pass))), &mut out);
                assert_eq!(outcome.is_some(), attempt == retries);
            }
        }
    }
}
