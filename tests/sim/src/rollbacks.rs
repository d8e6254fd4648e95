//! Rolls volumes back while their clients keep running, with the daemon's procedure (docs/design/snapshots.md#rollbacks).
//!
//! This file stands in for the worker process.
//!
//! The task takes a snapshot of the current state, and asks the copies which extents differ from the wanted
//! snapshot. It overwrites the cells that differ in these extents, and [`crate::history`] records those writes.
//! The volume must then equal the wanted snapshot. That holds only if the list was complete, and if no write of
//! a client took effect after the task's snapshot.

use crate::client::{NO_SPACE, content_of, value_of};
use crate::failure::{Checker, Failure};
use crate::history::{Action, OPERATOR, Ticket, Value};
use crate::nbd::{ServerMessage, Verb};
use crate::procedures::{Acted, Caller, ProcedureId};
use crate::session::Session;
use crate::world::{VOLUME_BYTES, World};
use bytes::Bytes;
use holdfast_cluster::{
    Command, CommandResult, NewTask, SnapshotCommand, SpaceNeed, Subject, TaskCommand, TaskId, UnixSeconds,
};
use holdfast_engine::{Input, SnapshotQuery};
use holdfast_procedures::rollback::{RollBack, RollbackAction};
use holdfast_procedures::snapshot::SnapshotError;
use holdfast_types::{
    ConnectionId, Duration, EXTENT_BYTES, HostId, SEGMENT_BYTES, SegmentId, SnapshotAnswer, SnapshotId, Time,
    VolumeId,
};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// Time after which a task is given up, which leaves its volume read-only if it has begun.
const TASK_TIMEOUT: Duration = Duration::from_secs(5);
/// Odds that the operator retries an interrupted rollback: one in this many turns.
const RETRY_ONE_IN: u64 = 8;

/// The state of the operator's rollbacks.
#[derive(Debug, Default)]
pub(crate) struct Rollbacks {
    task: Option<Task>,
    /// The volumes that have been rolled back, by the simulator's ID.
    held: BTreeMap<u64, Hold>,
    /// Counter for the numbers of queries.
    next: u64,
}

/// The last period in which a volume refused the writes of its clients.
#[derive(Clone, Copy, Debug)]
enum Hold {
    /// The cluster map has a rollback of the volume.
    InMap(VolumeId),
    /// The map has no rollback of the volume from this version on, but some gateway still has an older map.
    Ending(u64),
    Ended(Time),
}

#[derive(Debug)]
struct Task {
    id: TaskId,
    procedure: ProcedureId,
    since: Time,
    /// The simulator's ID of the volume.
    number: u64,
    wanted: SnapshotId,
    values: Vec<Value>,
    /// The values of the state before the rollback, once they are read.
    current: Vec<Value>,
    stage: Stage,
}

type Changes = Result<Vec<Range<u64>>, SnapshotError>;

/// The action that is being performed for the procedure.
#[derive(Debug)]
enum Stage {
    Idle,
    /// The snapshot of the current state is being read, before its changes are listed.
    Reading(Caller<Changes>, SnapshotId),
    Listing {
        caller: Caller<Changes>,
        /// The index of each segment that has not answered, by the number of the query.
        unanswered: BTreeMap<u64, u32>,
        /// The listed extents, counted from the start of the volume.
        changed: BTreeSet<u64>,
    },
    Copying(Copying),
}

#[derive(Debug)]
struct Copying {
    caller: Caller<Result<(), SnapshotError>>,
    session: Session,
    /// The cells that differ.
    cells: Vec<usize>,
    /// The unanswered writes, by cookie.
    writes: BTreeMap<u64, Ticket>,
    /// Number of cells that were read back after the last write.
    verified: usize,
}

impl Rollbacks {
    pub(crate) fn is_writing_to(&self, connection: ConnectionId) -> bool {
        let stage = self.task.as_ref().map(|task| &task.stage);
        matches!(stage, Some(Stage::Copying(copying)) if copying.session.connection == connection)
    }

    /// Returns true if a rollback explains the refusal of a write that was sent to this volume at this time.
    pub(crate) fn may_refuse(&self, number: u64, sent: Time) -> bool {
        self.held.get(&number).is_some_and(|hold| !matches!(hold, Hold::Ended(at) if *at < sent))
    }

    /// Handles the answer to a query. The task times out if a segment gave none.
    pub(crate) fn listed(&mut self, number: u64, answer: Option<SnapshotAnswer>) {
        if let Some(Task { stage: Stage::Listing { unanswered, changed, .. }, .. }) = &mut self.task
            && let Some(SnapshotAnswer::Changed(extents)) = answer
            && let Some(index) = unanswered.remove(&number)
        {
            let first = u64::from(index) * SEGMENT_BYTES / EXTENT_BYTES as u64;
            changed.extend(extents.iter().map(|extent| first + u64::from(extent.0)));
        }
    }
}

impl World {
    /// Begins a rollback to a random snapshot, unless one is running.
    pub(crate) fn begin_rollback(&mut self) {
        let host = HostId(1 + self.rng.below(self.hosts.len() as u64) as u16);
        let run = self.hosts[&host].process.as_ref().and_then(|process| process.incarnation);
        let Some(run) = run.filter(|_| self.rollbacks.task.is_none() && self.reaches_control(host)) else {
            return;
        };
        let Some((wanted, number, values)) = self.any_rollback_target() else { return };
        let subject = Subject::Volume(wanted.volume);
        let task = NewTask { host, run, ..NewTask::default() }.into();
        let command =
            SnapshotCommand::Rollback { subject, snapshots: vec![wanted], task, now: UnixSeconds(0) };
        let Some(CommandResult::Task(id)) = self.apply_snapshot_command(command) else { return };
        let procedure =
            self.spawn(host, RollBack::new(id, |_| false), World::act_for_rollback, |world, outcome| {
                world.end_rollback(&outcome.err().map(|error| format!("{error:?}")).unwrap_or_default())
            });
        let since = self.queue.now();
        let current = Vec::new();
        let stage = Stage::Idle;
        self.rollbacks.task = Some(Task { id, procedure, since, number, wanted, values, current, stage });
        self.rollbacks.held.insert(number, Hold::InMap(wanted.volume));
    }

    /// Continues the action of the running rollback, or gives the rollback up.
    pub(crate) fn step_rollback(&mut self) -> Result<(), Failure> {
        self.watch_holds();
        let Some(task) = &self.rollbacks.task else {
            if self.faults.active && !self.control.map.rollbacks.is_empty() && self.rng.one_in(RETRY_ONE_IN) {
                self.begin_rollback();
            }
            return Ok(());
        };
        let is_late = self.queue.now().since(task.since) > TASK_TIMEOUT;
        if is_late || !self.holds_volume(task) || !self.is_in_progress(task.procedure) {
            return self.end_rollback("the task was given up");
        }
        if self.hosts[&task.procedure.host].is_running()
            && let Some(mut task) = self.rollbacks.task.take()
        {
            let queries = self.list_changes(&mut task)?;
            let host = task.procedure.host;
            // Put the task back before sending the queries, because a copy on the same host may answer at once.
            self.rollbacks.task = Some(task);
            queries.into_iter().try_for_each(|query| self.input(host, query))?;
        }
        Ok(())
    }

    fn watch_holds(&mut self) {
        let map = &self.control.map;
        let now = self.queue.now();
        let oldest =
            self.hosts.values().flat_map(|host| &host.process).map(|process| process.map_version()).min();
        for hold in self.rollbacks.held.values_mut() {
            match *hold {
                Hold::InMap(volume) if !map.rollbacks.contains_key(&volume) => {
                    *hold = Hold::Ending(map.version)
                }
                Hold::Ending(version) if oldest >= Some(version) => *hold = Hold::Ended(now),
                _ => {}
            }
        }
    }

    fn holds_volume(&self, task: &Task) -> bool {
        self.control.map.rollbacks.get(&task.wanted.volume).is_some_and(|r| r.task == Some(task.id))
    }

    fn act_for_rollback(&mut self, id: ProcedureId, action: RollbackAction<SnapshotError>) -> Acted {
        let Some(mut task) = self.rollbacks.task.take() else { return Ok(None) };
        match action {
            RollbackAction::KeepCurrentState(reply) => self.take_snapshot(
                id.host,
                task.number,
                Subject::Volume(task.wanted.volume),
                Some((id, reply)),
            ),
            RollbackAction::ListChanges { current, reply, .. } => {
                task.stage = Stage::Reading((id, reply), current)
            }
            // Understate the space that the rollback needs, so that some rollbacks fill a disk while they write.
            RollbackAction::Measure(_, reply) => self.answer((id, reply), Ok(SpaceNeed::default())),
            RollbackAction::Overwrite(volumes, reply) => {
                let changed = Vec::from_iter(volumes.into_iter().flat_map(|volume| volume.changed));
                task.stage = self.begin_copying((id, reply), &task, &changed)?;
            }
        }
        self.rollbacks.task = Some(task);
        Ok(None)
    }

    fn begin_copying(
        &mut self,
        caller: Caller<Result<(), SnapshotError>>,
        task: &Task,
        changed: &[Range<u64>],
    ) -> Result<Stage, Failure> {
        let map = self.local_map(caller.0.host);
        let volume = task.wanted.volume;
        let is_listed = |cell: usize| changed.iter().any(|range| range.contains(&self.layout.cell(cell).0));
        let differs = |cell: &usize| is_listed(*cell) && task.current[*cell] != task.values[*cell];
        let cells = (0..self.layout.len()).filter(differs).collect();
        let writer = map.writers.get(&volume).and_then(|writer| writer.process);
        let Some((name, writer)) = map.export_name(volume).zip(writer) else { return Ok(Stage::Idle) };
        let session = self.open_session(caller.0.host, format!("{name}={}@task.{}", volume.0, writer.0))?;
        Ok(Stage::Copying(Copying { caller, session, cells, writes: BTreeMap::new(), verified: 0 }))
    }

    /// Continues to list the extents that differ. Returns the inputs for the task's host.
    ///
    /// The task first reads the volume's current values. It then asks each segment for the extents that have changed since
    /// the wanted snapshot, and answers the procedure with their byte ranges once all have replied.
    fn list_changes(&mut self, task: &mut Task) -> Result<Vec<Input>, Failure> {
        let map = self.local_map(task.procedure.host);
        let volume = task.wanted.volume;
        match &task.stage {
            &Stage::Reading(caller, id) => {
                let Some(current) = self.ask_for_values(id, caller.0.host)? else { return Ok(Vec::new()) };
                task.current = current;

                let query = SnapshotQuery::Changed { since: task.wanted.number, until: id.number };
                let mut inputs = vec![Input::Map(map)];
                let mut unanswered = BTreeMap::new();
                for index in 0..(VOLUME_BYTES / SEGMENT_BYTES) as u32 {
                    self.rollbacks.next += 1;
                    let number = self.rollbacks.next;
                    let segment = SegmentId { volume, index };
                    unanswered.insert(number, index);
                    inputs.push(Input::QuerySnapshots { number, segment, query });
                }

                task.stage = Stage::Listing { caller, unanswered, changed: BTreeSet::new() };
                return Ok(inputs);
            }
            Stage::Listing { caller, unanswered, changed } if unanswered.is_empty() => {
                let starts = changed.iter().map(|extent| extent * EXTENT_BYTES as u64);
                self.answer(*caller, Ok(starts.map(|start| start..start + EXTENT_BYTES as u64).collect()));
                task.stage = Stage::Idle;
            }
            Stage::Idle | Stage::Listing { .. } | Stage::Copying(_) => {}
        }
        Ok(Vec::new())
    }

    /// Handles bytes from the gateway through which the task writes.
    pub(crate) fn rollback_bytes(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        let Some(mut task) = self.rollbacks.task.take() else { return Ok(()) };
        let end =
            if self.holds_volume(&task) { self.copy(&mut task, bytes)? } else { Some("the task has ended") };
        self.rollbacks.task = Some(task);
        end.map_or(Ok(()), |error| self.end_rollback(error))
    }

    /// Writes the cells that differ, and then reads all cells back. Returns the task's error if it has failed.
    ///
    /// `bytes` have just arrived on the task's NBD session. A cell is a small range of the volume whose value the history
    /// tracks, and a read's cookie is its cell's number.
    fn copy(&mut self, task: &mut Task, bytes: &[u8]) -> Result<Option<&'static str>, Failure> {
        let Stage::Copying(copying) = &mut task.stage else { return Ok(None) };
        if !self.is_connected(&copying.session) {
            return Ok(Some("the host has stopped"));
        }

        let mut send = Vec::new();
        let first_cell = task.number as usize * self.layout.len();
        for message in copying.session.nbd.received(bytes, &mut send) {
            match message {
                ServerMessage::Ready => send.extend(self.write_cells(copying, first_cell, &task.values)),
                ServerMessage::Reply { cookie, error: 0, data } => {
                    if let Some(ticket) = copying.writes.remove(&cookie) {
                        self.history.answered(ticket, None);
                    } else {
                        // A reply that belongs to no write answers one of the verifying reads.
                        let value = value_of(&data)?;
                        let wanted = task.values[cookie as usize];
                        if value != wanted {
                            let detail =
                                format!("cell {cookie} is {value}, but {wanted} in {:?}", task.wanted);
                            return Err(Failure::new(Checker::Rollbacks, detail));
                        }
                        copying.verified += 1;
                        continue;
                    }
                }
                ServerMessage::Reply { error: NO_SPACE, .. } if self.options.may_lack_space() => {
                    return Ok(Some("a disk is full"));
                }
                ServerMessage::Reply { .. } if !self.faults.destroyed.is_empty() => {
                    return Ok(Some("a block is lost"));
                }
                other => {
                    return Err(Failure::new(
                        Checker::NoError,
                        format!("rolling back to {:?}: {other:?}", task.wanted),
                    ));
                }
            }

            // Once no write is outstanding, begin the verifying reads.
            if copying.writes.is_empty() {
                send.extend(copying.session.read_all(&self.layout));
            }
        }

        self.send_in_session(&copying.session, send)?;
        if copying.verified == self.layout.len() {
            self.answer(copying.caller, Ok(()));
        }
        Ok(None)
    }

    fn write_cells(&mut self, copying: &mut Copying, first_cell: usize, values: &[Value]) -> Vec<Bytes> {
        let write = |&cell: &usize| {
            // Reads use the cell's number as their cookie, so writes use the numbers above those.
            let (offset, size) = self.layout.cell(cell);
            let cookie = (self.layout.len() + cell) as u64;
            let ticket = self.history.sent(OPERATOR, first_cell + cell, Action::Write(values[cell]), false);
            copying.writes.insert(cookie, ticket);
            let (verb, data) = match values[cell] {
                0 => (Verb::WriteZeroes, Vec::new()),
                value => (Verb::Write, content_of(value, size, &self.options)),
            };
            copying.session.nbd.command(verb, cookie, offset, size as u32, &data)
        };
        copying.cells.iter().map(write).collect()
    }

    /// Ends the running task, if any. An empty error stands for success. After an error, the task's unanswered
    /// writes may still take effect.
    pub(crate) fn end_rollback(&mut self, error: &str) -> Result<(), Failure> {
        let Some(task) = self.rollbacks.task.take() else { return Ok(()) };
        let result = self.control.apply(Command::Task(TaskCommand::End {
            task: task.id,
            error: (!error.is_empty()).then(|| error.into()),
            now: UnixSeconds(0),
        }));
        self.note(|| format!("operator: the rollback to {:?} ends ({error:?}) -> {result:?}", task.wanted));
        self.drop_procedure(task.procedure);
        self.watch.rollbacks += u64::from(error.is_empty());
        match task.stage {
            Stage::Copying(copying) => self.close_session(&copying.session),
            _ => Ok(()),
        }
    }
}
