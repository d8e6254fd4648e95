//! The task of a rollback (docs/decisions/0058). It keeps the current state as a snapshot, claims the space, and
//! then overwrites the blocks that differ from the wanted snapshot.

use crate::{Answer, Context, Procedure};
use alloc::vec::Vec;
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

/// The work that a rollback leaves to its driver.
#[derive(Clone, Debug, PartialEq)]
pub enum RollbackAction {
    /// Takes a snapshot of the task's subject. The answer is `Snapshots`.
    KeepCurrentState,
    /// Asks the copies which extents differ. The answer is `Ranges`.
    ListChanges { wanted: SnapshotId, current: SnapshotId },
    /// Counts the blocks that differ. The answer is `Need`.
    Measure(Vec<Difference>),
    /// Overwrites the blocks that differ.
    Overwrite(Vec<Difference>),
}

/// The reason why a rollback did not finish.
#[derive(Debug)]
pub enum RollbackError {
    /// An action has failed. The driver knows why.
    Action,
    /// The snapshot of the current state lacks one of the volumes.
    VolumeGone,
    Claim(ProposeError),
}

/// Executes a rollback that the map has recorded.
pub struct RollBack {
    task: TaskId,
    volumes: Vec<Difference>,
    state: State,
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

impl RollBack {
    pub fn new(task: TaskId) -> Self {
        Self { task, volumes: Vec::new(), state: State::Keeping }
    }

    fn estimate(&self, map: &ClusterMap) -> State {
        let mut need = SpaceNeed::default();
        for volume in &self.volumes {
            need.add_ranges(volume.wanted.volume, volume.changed.iter().cloned());
        }
        // The estimate counts whole extents, of which few blocks may differ. An exact count must read them all.
        if map.check_space(&need).is_ok() { State::Claiming(need) } else { State::Measuring }
    }
}

impl Procedure for RollBack {
    type Action = RollbackAction;
    type Outcome = Result<(), RollbackError>;

    fn advance(&mut self, cx: &mut Context<'_, RollbackAction>) -> Poll<Self::Outcome> {
        let task = self.task;
        Poll::Ready(loop {
            self.state = match &self.state {
                State::Keeping => match ready!(cx.act(RollbackAction::KeepCurrentState)) {
                    Answer::Snapshots(kept) => State::ReadingMap(kept),
                    _ => break Err(RollbackError::Action),
                },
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
                    match ready!(cx.act(RollbackAction::ListChanges { wanted, current })) {
                        Answer::Ranges(changed) => self.volumes[index].changed = changed,
                        _ => break Err(RollbackError::Action),
                    }
                    State::Listing(index + 1)
                }
                State::Measuring => match ready!(cx.act(RollbackAction::Measure(self.volumes.clone()))) {
                    Answer::Need(need) => State::Claiming(need),
                    _ => break Err(RollbackError::Action),
                },
                State::Claiming(need) => {
                    ready!(cx.propose(Command::Task(TaskCommand::ClaimSpace { task, need: need.clone() })))
                        .map_err(RollbackError::Claim)?;
                    State::Overwriting
                }
                State::Overwriting => match ready!(cx.act(RollbackAction::Overwrite(self.volumes.clone()))) {
                    Answer::Done => break Ok(()),
                    _ => break Err(RollbackError::Action),
                },
            };
        })
    }
}
