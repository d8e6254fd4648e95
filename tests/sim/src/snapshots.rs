//! A simulated operator who takes, reads and deletes snapshots of all volumes that have clients.
//!
//! The first complete read of a snapshot enters [`crate::history`] as a read that was made while the snapshot was
//! being taken. Every later read, through any host, must return the same values.

use crate::client::value_of;
use crate::event::Event;
use crate::failure::{Checker, Failure};
use crate::history::Value;
use crate::machine::DISK_NUMBER;
use crate::nbd::ServerMessage;
use crate::options::FaultKind;
use crate::procedures::{Acted, Caller, ProcedureId};
use crate::reservations::SHARED_NUMBER;
use crate::session::Session;
use crate::world::{VOLUME, World};
use holdfast_cluster::{Command, CommandResult, NewSnapshot, SnapshotCommand, Subject, UnixSeconds};
use holdfast_director::protection::PENDING_LIMIT;
use holdfast_engine::Input;
use holdfast_procedures::snapshot::{SnapshotAction, SnapshotError, TakeSnapshot, responsible_host};
use holdfast_types::{
    ConnectionId, Duration, EXTENT_BYTES, HostId, SEGMENT_BYTES, SnapshotId, SnapshotKind, Time,
};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// Number of snapshots that the operator takes at the same time, perhaps of the same volume.
const MAX_CONCURRENT: usize = 2;
/// Number of kept snapshots at which the operator deletes one before taking another.
const MAX_KEPT: usize = 6;
/// Maximum pause between two turns of the operator, in milliseconds.
const MAX_PAUSE_MS: u64 = 100;
/// Time after which a read is given up, because its host may have died.
const READ_TIMEOUT: Duration = Duration::from_secs(3);
/// Number of attempts to read a snapshot after all faults have healed.
const ATTEMPTS: usize = 5;
/// Time within which the stores must free the space of deleted snapshots.
const FREED_WITHIN: Duration = Duration::from_secs(60);

/// The state of the operator who works with snapshots.
#[derive(Debug, Default)]
pub(crate) struct Snapshots {
    kept: BTreeMap<SnapshotId, Taken>,
    /// The snapshots that the map lists as begun but not yet finished.
    begun: BTreeMap<SnapshotId, Taken>,
    taking: Vec<ProcedureId>,
    /// The history's number for the first cell of each subject.
    first_cells: BTreeMap<Subject, usize>,
    reading: Option<Reading>,
    /// Counter for the names of snapshots.
    next: u64,
}

#[derive(Debug)]
struct Taken {
    /// The history's number for the volume's first cell.
    first_cell: usize,
    /// The history's logical times between which the snapshot was taken.
    period: Range<u64>,
    /// The value of each cell, once the snapshot has been read.
    values: Option<Vec<Value>>,
}

#[derive(Debug)]
struct Reading {
    id: SnapshotId,
    session: Session,
    since: Time,
    values: BTreeMap<u64, Value>,
}

impl Snapshots {
    pub(crate) fn is_reading_from(&self, connection: ConnectionId) -> bool {
        self.reading.as_ref().is_some_and(|reading| reading.session.connection == connection)
    }
}

impl World {
    /// Schedules the next turn, and advances the snapshot work that is under way. While faults are active, it may then
    /// begin to read, take or delete a snapshot.
    pub(crate) fn step_snapshots(&mut self) -> Result<(), Failure> {
        let pause = Duration::from_millis(1 + self.rng.below(MAX_PAUSE_MS));
        self.queue.after(pause, Event::SnapshotTurn);

        let now = self.queue.now();
        self.forget_deleted_snapshots();
        if self.snapshots.reading.as_ref().is_some_and(|reading| now.since(reading.since) > READ_TIMEOUT) {
            self.stop_reading()?;
        }
        self.step_rollback()?;
        self.snapshots.taking =
            self.snapshots.taking.iter().copied().filter(|id| self.is_in_progress(*id)).collect();

        if !self.faults.active {
            return Ok(());
        }

        // The numbers only weight the actions.
        let any = self.any_snapshot();
        match (self.rng.below(12), any) {
            (0..=5, Some(id)) if self.snapshots.reading.is_none() => {
                let host = HostId(1 + self.rng.below(self.hosts.len() as u64) as u16);
                self.begin_reading(id, host)?;
            }
            (6 | 7, _)
                if self.snapshots.kept.len() < MAX_KEPT && self.snapshots.taking.len() < MAX_CONCURRENT =>
            {
                self.begin_snapshot()
            }
            (8, Some(id)) if self.snapshots.kept.len() >= MAX_KEPT || self.rng.one_in(2) => {
                self.apply_snapshot_command(SnapshotCommand::Delete { snapshots: vec![id] });
            }
            _ => {}
        }
        Ok(())
    }

    fn forget_deleted_snapshots(&mut self) {
        let map = self.map();
        self.snapshots.kept.retain(|id, _| map.snapshot(*id).is_some_and(|snapshot| snapshot.is_listed()));
    }

    fn any_snapshot(&mut self) -> Option<SnapshotId> {
        let position = self.rng.below(self.snapshots.kept.len().max(1) as u64);
        self.snapshots.kept.keys().nth(position as usize).copied()
    }

    /// Returns a random snapshot with its values, if these are known.
    pub(crate) fn any_known_snapshot(&mut self) -> Option<(SnapshotId, Vec<Value>)> {
        let id = self.any_snapshot()?;
        Some((id, self.snapshots.kept[&id].values.clone()?))
    }

    /// Returns a random snapshot of the main volume or of the operator's, with the simulator's ID of that volume
    /// and with its values, if these are known.
    pub(crate) fn any_rollback_target(&mut self) -> Option<(SnapshotId, u64, Vec<Value>)> {
        let (id, values) = self.any_known_snapshot()?;
        let number = (self.snapshots.kept[&id].first_cell / self.layout.len()) as u64;
        (number != DISK_NUMBER && number != SHARED_NUMBER).then_some((id, number, values))
    }

    /// Returns a snapshot's values. If they are not known yet, returns `None`, and starts reading them unless a read is
    /// already running.
    pub(crate) fn ask_for_values(
        &mut self,
        id: SnapshotId,
        host: HostId,
    ) -> Result<Option<Vec<Value>>, Failure> {
        let Some(values) = self.snapshots.kept.get(&id).map(|taken| taken.values.clone()) else {
            return Ok(None);
        };
        if values.is_none() && self.snapshots.reading.is_none() {
            self.begin_reading(id, host)?;
        }
        Ok(values)
    }

    /// Applies a snapshot command to the map. Returns `None` if the control plane is unavailable or refuses.
    pub(crate) fn apply_snapshot_command(&mut self, command: SnapshotCommand) -> Option<CommandResult> {
        let result =
            (!self.control.unavailable).then(|| self.control.apply(Command::Snapshot(command.clone())))?;
        self.note(|| format!("operator: {command:?} -> {result:?}"));
        result.ok()
    }

    fn begin_snapshot(&mut self) {
        let mut subjects =
            Vec::from_iter(self.map().volume_named(VOLUME).map(|v| (0, Subject::Volume(v.id))));
        subjects.extend(self.operator.current.map(|(number, volume)| (number, Subject::Volume(volume))));
        subjects.extend(self.machine.vm.map(|(vm, _)| (DISK_NUMBER, Subject::Vm(vm))));
        subjects.extend(self.shared.volume.map(|volume| (SHARED_NUMBER, Subject::Volume(volume))));
        let (number, subject) = subjects[self.rng.below(subjects.len() as u64) as usize];
        let asked = HostId(1 + self.rng.below(self.hosts.len() as u64) as u16);
        let host = responsible_host(&self.local_map(asked), subject).unwrap_or(asked);
        self.take_snapshot(host, number, subject, None);
    }

    /// Makes a host take a snapshot of the volume with the simulator's ID `number`, for the operator or for a rollback.
    pub fn take_snapshot(
        &mut self,
        host: HostId,
        number: u64,
        subject: Subject,
        rollback: Option<Caller<Result<Vec<SnapshotId>, SnapshotError>>>,
    ) {
        self.snapshots.next += 1;
        self.snapshots.first_cells.insert(subject, number as usize * self.layout.len());
        let kind = if rollback.is_some() { SnapshotKind::Rollback } else { SnapshotKind::Manual };
        let new = NewSnapshot {
            subject,
            name: format!("s{}", self.snapshots.next),
            description: None,
            kind,
            now: UnixSeconds(0),
        };
        let procedure = TakeSnapshot::new(self.local_time(host), new);
        let id = self.spawn(host, procedure, World::act_for_snapshot, move |world, taken| {
            world.note(|| format!("host {host}: snapshot of {subject:?} -> {taken:?}"));
            world.watch.last_snapshot = Some(taken.clone().map(drop));
            if let Some(caller) = rollback {
                world.answer(caller, taken);
            }
            Ok(())
        });
        self.snapshots.taking.push(id);
    }

    fn act_for_snapshot(&mut self, id: ProcedureId, action: SnapshotAction) -> Acted {
        let host = id.host;
        match action {
            // The guest has no agent, and keeps writing. That is the harder case.
            SnapshotAction::Freeze(_, reply) => Ok(Some(reply.done())),
            SnapshotAction::Thaw(reply) => Ok(Some(reply.with(false))),
            SnapshotAction::UpdateEngine(reply) => {
                self.input(host, Input::Map(self.local_map(host)))?;
                Ok(Some(reply.done()))
            }
        }
    }

    /// Records the period between a snapshot's `Begin` and `Finish` commands. The history check later demands that the
    /// snapshot shows the volume at one instant of that period.
    ///
    /// The control plane calls this when it applies a command, because its reply to the host may get lost.
    pub(crate) fn watch_snapshot(&mut self, command: &SnapshotCommand, result: &CommandResult) {
        match (command, result) {
            (SnapshotCommand::Begin(new), CommandResult::Snapshots(ids)) => {
                let first_cell = self.snapshots.first_cells[&new.subject];
                let begun = self.history.moment();
                self.snapshots.begun.insert(ids[0], Taken { first_cell, period: begun..begun, values: None });
            }
            (SnapshotCommand::Finish { snapshots, .. }, _) => {
                if let Some(mut taken) = self.snapshots.begun.remove(&snapshots[0]) {
                    taken.period.end = self.history.moment();
                    self.snapshots.kept.insert(snapshots[0], taken);
                }
            }
            _ => {}
        }
    }

    fn begin_reading(&mut self, id: SnapshotId, host: HostId) -> Result<(), Failure> {
        let Some(name) = self.map().export_name(id.export_id()).filter(|_| self.hosts[&host].is_running())
        else {
            return Ok(());
        };
        self.note(|| format!("operator reads {name} through host {host}"));
        let session = self.open_session(host, name)?;
        let since = self.queue.now();
        self.snapshots.reading = Some(Reading { id, session, since, values: BTreeMap::new() });
        Ok(())
    }

    fn stop_reading(&mut self) -> Result<(), Failure> {
        self.snapshots.reading.take().map_or(Ok(()), |reading| self.close_session(&reading.session))
    }

    /// Handles bytes from the gateway through which a snapshot is being read.
    pub(crate) fn snapshot_bytes(&mut self, bytes: &[u8]) -> Result<(), Failure> {
        let Some(mut reading) = self.snapshots.reading.take() else { return Ok(()) };
        let is_listed = self.map().snapshot(reading.id).is_some_and(|snapshot| snapshot.is_listed());

        let mut send = Vec::new();
        let mut has_ended = !self.is_connected(&reading.session);
        for message in reading.session.nbd.received(bytes, &mut send) {
            match message {
                ServerMessage::Ready => send.extend(reading.session.read_all(&self.layout)),
                ServerMessage::Reply { cookie, error: 0, data } => {
                    reading.values.extend([(cookie, value_of(&data)?)])
                }

                // A read may fail if the snapshot was deleted meanwhile, or a fault has destroyed the cell.
                ServerMessage::Reply { cookie, .. } if !is_listed || self.is_destroyed(cookie as usize) => {
                    has_ended = true
                }
                ServerMessage::NoExport => has_ended = true,
                other => {
                    return Err(Failure::new(
                        Checker::NoError,
                        format!("reading {:?}: {other:?}", reading.id),
                    ));
                }
            }
        }

        if reading.values.len() == self.layout.len() {
            self.compare_snapshot(reading.id, reading.values.values().copied().collect())?;
            has_ended = true;
        }

        if has_ended {
            return self.close_session(&reading.session);
        }
        self.send_in_session(&reading.session, send)?;
        self.snapshots.reading = Some(reading);
        Ok(())
    }

    fn compare_snapshot(&mut self, id: SnapshotId, values: Vec<Value>) -> Result<(), Failure> {
        self.note(|| format!("operator has read {id:?}: {values:?}"));
        self.watch.snapshots_read += 1;
        let Some(taken) = self.snapshots.kept.get_mut(&id) else { return Ok(()) };
        let known = taken.values.get_or_insert_with(|| {
            self.history.snapshot(taken.first_cell, &values, taken.period.clone());
            values.clone()
        });
        match known.iter().zip(&values).enumerate().find(|(_, (before, now))| before != now) {
            Some((cell, (before, now))) => Err(Failure::new(
                Checker::Snapshots,
                format!("cell {cell} of {id:?} was {before} and is {now}"),
            )),
            None => Ok(()),
        }
    }

    /// Reads every snapshot through every host.
    pub(crate) fn read_every_snapshot(&mut self) -> Result<(), Failure> {
        self.run_until(PENDING_LIMIT + READ_TIMEOUT, "every snapshot is finished or aborted", |w| {
            w.snapshots.taking.is_empty()
                && w.control.map.lineages.values().all(|lineage| lineage.pending().is_none())
        })?;

        self.stop_reading()?;
        self.forget_deleted_snapshots();

        let hosts: Vec<HostId> = self.hosts.values().filter(|n| n.is_running()).map(|n| n.id).collect();
        for id in self.snapshots.kept.keys().copied().collect::<Vec<_>>() {
            for host in &hosts {
                let before = self.watch.snapshots_read;
                let mut attempts = 0..ATTEMPTS;
                while self.watch.snapshots_read == before && self.faults.destroyed.is_empty() {
                    let detail = || format!("{id:?} cannot be read through host {host}");
                    attempts.next().ok_or_else(|| Failure::new(Checker::Progress, detail()))?;
                    self.begin_reading(id, *host)?;
                    self.run_until(READ_TIMEOUT + READ_TIMEOUT, "a read ends", |w| {
                        w.snapshots.reading.is_none()
                    })?;
                }
            }
        }
        Ok(())
    }

    /// Deletes all snapshots but those that an interrupted rollback needs.
    pub(crate) fn delete_every_snapshot(&mut self) {
        let map = self.map();
        let unneeded = self.snapshots.kept.extract_if(.., |id, _| !map.rollback_needs(*id));
        let snapshots = unneeded.map(|(id, _)| id).collect();
        self.apply_snapshot_command(SnapshotCommand::Delete { snapshots });
    }

    /// Deletes all snapshots and clones. No copy may then have more extents than its cells need, unless an
    /// interrupted rollback keeps a snapshot of its volume.
    pub(crate) fn check_that_deleted_snapshots_are_freed(&mut self) -> Result<(), Failure> {
        if !self.options.faults.contains(&FaultKind::Snapshots) {
            return Ok(());
        }
        self.delete_operators_volume();
        self.delete_every_snapshot();
        let offsets = (0..self.layout.len()).map(|cell| self.layout.cell(cell).0);
        let extents: BTreeSet<(u64, u64)> =
            offsets.map(|at| (at / SEGMENT_BYTES, at / EXTENT_BYTES as u64)).collect();
        self.run_until(FREED_WITHIN, "the space of deleted snapshots is free", |w| {
            let map = &w.control.map;
            map.segments.values().filter(|s| !map.rollbacks.contains_key(&s.key.segment.volume)).all(|info| {
                let needed =
                    extents.iter().filter(|(segment, _)| *segment == u64::from(info.key.segment.index));
                info.active
                    .set
                    .iter()
                    .all(|copy| w.extents_of(info.key, copy) <= needed.clone().count() as u64)
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Options;

    #[test]
    fn a_snapshot_that_was_deleted_a_moment_ago_need_not_be_readable() -> Result<(), Failure> {
        let mut world = World::new(&Options { faults: [FaultKind::Snapshots].into(), ..Options::default() })?;
        world.begin_snapshot();
        world.run_until(Duration::from_secs(10), "a snapshot is taken", |w| !w.snapshots.kept.is_empty())?;
        let snapshots = world.snapshots.kept.keys().copied().collect();
        assert!(world.apply_snapshot_command(SnapshotCommand::Delete { snapshots }).is_some());
        world.read_every_snapshot()
    }
}
