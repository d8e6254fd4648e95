//! The task of a rollback (docs/decisions/0058). It keeps the current state as a snapshot, claims the space, and
//! then overwrites the blocks that differ from the wanted snapshot.

use crate::{Context, Procedure, Reply};
use alloc::vec::Vec;
use core::marker::PhantomData;
use core::ops::Range;
use core::task::{Poll, ready};
use holdfast_cluster::{ClusterMap, Command, ProposeError, SpaceNeed, TaskCommand, TaskId};
use holdfast_types::SnapshotId;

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

/// Executes a rollback that the map has recorded.
pub struct RollBack<E> {
    task: TaskId,
    volumes: Vec<Difference>,
    state: State,
    error: PhantomData<E>,
}

enum State {
    Keeping,
    ReadingMap(Vec<SnapshotId>),
    /// The index of the volume whose changes are being listed.
    Listing(usize),
    Measuring,
    Claiming(SpaceNeed),
    Overwriting,
}

impl<E> RollBack<E> {
    pub fn new(task: TaskId) -> Self {
        Self { task, volumes: Vec::new(), state: State::Keeping, error: PhantomData }
    }

    fn estimate(&self, map: &ClusterMap) -> State {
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

    /// Returns the task's volumes to their snapshots. It first keeps the current state as a snapshot, lists what differs
    /// from the wanted one, and claims the space. Only then does it overwrite the differences.
    fn advance(&mut self, cx: &mut Context<'_, RollbackAction<E>>) -> Poll<Self::Outcome> {
        let task = self.task;
        Poll::Ready(loop {
            self.state = match &self.state {
                State::Keeping => State::ReadingMap(
                    ready!(cx.act(RollbackAction::KeepCurrentState)).map_err(RollbackError::Action)?,
                ),
                State::ReadingMap(kept) => {
                    let map = ready!(cx.newest_map());
                    for (&volume, rollback) in
                        map.rollbacks.iter().filter(|(_, rollback)| rollback.task == Some(task))
                    {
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
