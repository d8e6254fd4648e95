//! The state of a running restore, which lets any host continue it (docs/design/backups.md#restores).
//!
//! A restore in place holds its volumes as a rollback does, so an unfinished one leaves them read-only.

use crate::apply::{Changed, Outcome};
use crate::format::{Format, Handling};
use crate::snapshots::apply::rollback;
use crate::{
    BackupJob, BackupWork, ClusterMap, CommandError, DiskBus, NewTask, Rollback, SingleResult, Subject,
    TaskId, TaskWork, UnixSeconds, tasks, vms,
};
use alloc::{string::String, vec::Vec};
use core::ops::Range;
use holdfast_types::{Growing, HostId, SnapshotNumber, VolumeId};
use serde::{Deserialize, Serialize};

/// Maximum number of lost ranges, so that they fit into the result of a task.
const MAX_LOST_RANGES: usize = 400;

/// The options and the progress of a restore.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreState {
    /// True if data that cannot be read becomes zeros.
    pub accept_loss: bool,
    /// The object that is overwritten. `None` if the volumes are new.
    pub in_place: Option<Subject>,
    /// The buses that the disks of an overwritten VM get back. The restored guest may lack the drivers for other buses.
    pub(crate) buses: Vec<(VolumeId, DiskBus)>,
    pub point: RestorePoint,
    /// Number of moves to another daemon since the last progress.
    moves: u8,
    /// The parameters of the rehearsal, if the restore is one. A rehearsal ends when its daemon stops.
    pub rehearsal: Option<crate::Rehearsing>,
}

impl RestoreState {
    pub(crate) fn new(accept_loss: bool, in_place: Option<Subject>) -> Growing<Self> {
        Self { accept_loss, in_place, ..Self::default() }.into()
    }

    pub fn may_move(&self) -> bool {
        self.moves < crate::MAX_TASK_MOVES && self.rehearsal.is_none()
    }
}

/// The point up to which a restore has written everything. Disks are counted in the order of the job's volumes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestorePoint {
    pub disk: usize,
    pub offset: u64,
    pub lost_bytes: u64,
    /// Ascending ranges that include all lost bytes, each with its disk.
    pub lost: Vec<(usize, Range<u64>)>,
}

impl RestorePoint {
    /// Adds a lost range of the current disk. The closest two ranges are joined if there are too many.
    pub fn lose(&mut self, range: Range<u64>) {
        self.lost_bytes += range.end - range.start;
        self.lost.push((self.disk, range));
        let pairs = self.lost.windows(2).enumerate().filter(|(_, pair)| pair[0].0 == pair[1].0);
        let closest = pairs.map(|(at, pair)| (pair[1].1.start.saturating_sub(pair[0].1.end), at)).min();
        if let Some((_, at)) = closest.filter(|(gap, _)| *gap == 0 || self.lost.len() > MAX_LOST_RANGES) {
            self.lost[at].1.end = self.lost.remove(at + 1).1.end;
        }
    }
}

/// A change to restores. The order of variants is part of the log format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RestoreCommand {
    /// Starts the job that overwrites volumes of `subject`. Returns `Task`.
    InPlace {
        target: String,
        backup: String,
        subject: Subject,
        volumes: Vec<(VolumeId, u16)>,
        buses: Vec<(VolumeId, DiskBus)>,
        accept_loss: bool,
        task: Growing<NewTask>,
        now: UnixSeconds,
    },
    /// Records progress, unless the task has left `host`.
    Advance { task: TaskId, host: HostId, point: RestorePoint },
    /// Gives the task to the current daemon of `host`, and fences its former worker.
    Move { task: TaskId, host: HostId },
}

impl ClusterMap {
    /// Returns a running restore that reads the backup.
    pub fn restore_from(&self, id: &str) -> Option<TaskId> {
        let reads = |job: &BackupJob| matches!(&job.work, BackupWork::Restore { backup, .. } if backup == id);
        self.backup_jobs().find(|(_, job)| reads(job)).map(|(task, _)| *task)
    }

    /// Returns the state of a running restore.
    pub fn restore_state(&self, task: TaskId) -> Option<&RestoreState> {
        match &self.backup_job(task)?.work {
            BackupWork::Restore { state, .. } | BackupWork::RestoreSite { state, .. } => Some(state),
            _ => None,
        }
    }
}

impl RestoreCommand {
    pub(crate) fn handling(&self) -> Handling {
        match self {
            Self::Advance { .. } | Self::Move { .. } => Handling::idempotent(Format::FIRST),
            Self::InPlace { subject, .. } => Handling::once(subject.format()),
        }
    }

    pub(super) fn apply(self, map: &mut ClusterMap) -> Outcome {
        let (task, host, point) = match self {
            Self::InPlace { target, backup, subject, volumes, buses, accept_loss, task, now } => {
                super::check_target(map, &target)?;
                let ids: Vec<VolumeId> = volumes.iter().map(|(volume, _)| *volume).collect();
                let mut state = RestoreState::new(accept_loss, Some(subject));
                state.make_mut().buses = buses;
                let work = BackupWork::Restore { backup, volumes, state };
                check_free(map, subject, &ids)?;
                let task = tasks::begin(map, &task, TaskWork::Backup(BackupJob { target, work }), now)?;
                ids.into_iter().for_each(|volume| hold(map, volume, task));
                return Ok((SingleResult::Task(task), Changed::Yes));
            }
            Self::Advance { task, host, point } => (task, host, Some(point)),
            Self::Move { task, host } => (task, host, None),
        };
        Ok((SingleResult::Done, update(map, task, host, point).map_or(Changed::No, |()| Changed::Yes)))
    }
}

/// Records the restore's progress `point`. Without a point, moves the task to `host`. Returns `None` if nothing has
/// changed.
///
/// Only the daemon that runs the task may record progress. `moves` counts the task's moves since its last progress.
fn update(map: &mut ClusterMap, task: TaskId, host: HostId, point: Option<RestorePoint>) -> Option<()> {
    let run = map.hosts.get(&host)?.incarnation;
    let task = map.tasks.get_mut(&task).filter(|task| task.ended.is_none())?.make_mut();
    let TaskWork::Backup(job) = &mut task.work else { return None };
    let (volumes, state) = match &mut job.work {
        BackupWork::Restore { volumes, state, .. } => (volumes.clone(), state),
        BackupWork::RestoreSite { state, .. } => (Vec::new(), state),
        _ => return None,
    };

    let state = state.make_mut();
    let runs_on_host = (task.host, task.run) == (host, run);
    if let Some(point) = point {
        let is_acceptable = runs_on_host && point.lost.len() <= MAX_LOST_RANGES;
        if !is_acceptable || point == state.point {
            return None;
        }
        state.point = point;
        state.moves = 0;
        return Some(());
    }

    // Without a point, `host` takes the task over, and with it the right to write to the volumes.
    if runs_on_host {
        return None;
    }
    task.host = host;
    task.run = run;
    state.moves = state.moves.saturating_add(1);
    for (volume, _) in volumes {
        if map.volumes.contains_key(&volume) {
            vms::reserve_for_task(map, volume);
        }
    }
    Some(())
}

/// Makes all restores end with their daemons. Takes the new volumes from them, which their failure would delete, and
/// returns these. A rehearsal is not changed.
pub(crate) fn abandon_all(map: &mut ClusterMap) -> Vec<VolumeId> {
    let mut new_volumes = Vec::new();
    for task in map.tasks.values_mut().filter(|task| task.ended.is_none()) {
        let TaskWork::Backup(job) = &mut task.make_mut().work else { continue };
        match &mut job.work {
            BackupWork::Restore { volumes, state, .. } if state.rehearsal.is_none() => {
                state.make_mut().moves = crate::MAX_TASK_MOVES;
                if state.in_place.is_none() {
                    new_volumes.extend(core::mem::take(volumes).into_iter().map(|(volume, _)| volume));
                }
            }
            BackupWork::RestoreSite { state, .. } => state.make_mut().moves = crate::MAX_TASK_MOVES,
            _ => {}
        }
    }
    new_volumes
}

fn check_free(map: &ClusterMap, subject: Subject, volumes: &[VolumeId]) -> Result<(), CommandError> {
    let own = map.volumes_of(subject);
    volumes.iter().try_for_each(|&id| {
        let volume = map.volumes.get(&id).filter(|_| own.contains(&id));
        rollback::check_free(map, id, volume.ok_or(CommandError::NoSuchVolume(id))?.name.clone())
    })
}

fn hold(map: &mut ClusterMap, volume: VolumeId, task: TaskId) {
    // No snapshot has the default number.
    let snapshot = SnapshotNumber::default();
    let has_begun = map.rollbacks.contains_key(&volume);
    let former = map.rollbacks.get(&volume).and_then(|earlier| earlier.former);
    map.rollbacks.insert(
        volume,
        Rollback { snapshot, task: Some(task), has_begun, former, ..Rollback::default() }.into(),
    );
    vms::reserve_for_task(map, volume);
}
