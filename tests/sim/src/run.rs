//! Runs one seed: setup, client requests during faults, and the final checks.

use crate::client::{Client, ClientRole};
use crate::failure::{Checker, Failure, Report};
use crate::options::{FormatPlan, Options};
use crate::reservations::ReservationCounts;
use crate::shards::ShardCounts;
use crate::world::World;
use holdfast_cluster::{Command, Format};
use holdfast_engine::FrontEndKind;
use holdfast_store::testing::Cut;
use holdfast_types::{Duration, HostId, Time};
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Maximum time from the last trim on nearly full disks to the restart, in milliseconds.
const MAX_STRAIN_MS: u64 = 2000;

/// Statistics of a successful run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Summary {
    /// Requests that were answered.
    pub answered: u64,
    /// Writes that were refused because a disk was full.
    pub refused: u64,
    /// Epochs that were activated.
    pub activations: u64,
    /// Copies that were resynced.
    pub resyncs: u64,
    /// Successful COMPARE AND WRITE commands.
    pub swapped: u64,
    /// Background comparisons of copies that completed.
    pub checks: u64,
    /// 1 if a disk failed or an operator declared a disk or host lost, otherwise 0.
    pub said_lost: u64,
    /// Blocks that were damaged.
    pub damaged: u64,
    /// Disks that were added.
    pub added: u64,
    /// Volumes created during the fault phase.
    pub volumes: u64,
    /// Volumes that were deleted while their writes waited for a full journal.
    pub deleted_in_flood: u64,
    /// Snapshots that were read completely.
    pub snapshots_read: u64,
    /// Clones created during the fault phase.
    pub clones: u64,
    /// Rollbacks that succeeded.
    pub rollbacks: u64,
    /// 1 if requests waited at the end of the run until snapshots were deleted, otherwise 0.
    pub waited_for_space: u64,
    /// Completed planned stops.
    pub stopped: u64,
    /// Operations that were still unanswered when a newer session or VM process superseded them.
    pub superseded: u64,
    /// Requests that were aborted before they were answered.
    pub aborted: u64,
    /// iSCSI sessions that a gateway ended while their client still used them. Counts only clients that use a
    /// new ISID for each login.
    pub ended_in_use: u64,
    /// VM starts that replaced a process which the control plane still considered running.
    pub vms_taken_over: u64,
    /// VM process exits that were reported to the control plane.
    pub vms_ended: u64,
    /// Writes by other clients to the VM's disk that were rejected because the VM was running.
    pub kept_out: u64,
    /// Copies that were relocated to another disk.
    pub replaced: u64,
    /// The part of `replaced` that was caused by an evacuation.
    pub evacuated: u64,
    /// Changes of a volume's number of copies.
    pub copies_set: u64,
    /// The part of `replaced` that was caused by balancing.
    pub balanced: u64,
    /// The part of `replaced` that was caused by a lack of space.
    pub moved_for_room: u64,
    /// Copies that fit on no disk at the end of the run.
    pub without_room: u64,
    pub shards: ShardCounts,
    pub reservations: ReservationCounts,
    /// Simulated time, in milliseconds.
    pub simulated_ms: u64,
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Summary { answered, refused, activations, resyncs, swapped, checks, superseded, .. } = self;
        let Summary {
            aborted,
            stopped,
            volumes,
            damaged,
            added,
            said_lost,
            replaced,
            moved_for_room,
            without_room,
            vms_taken_over,
            kept_out,
            snapshots_read,
            clones,
            rollbacks,
            waited_for_space,
            ..
        } = self;
        write!(
            f,
            "{answered} answers, {refused} refused, {activations} activations, {resyncs} resyncs, {swapped} compared and \
             written, {checks} checks, {superseded} superseded, {aborted} aborted, {stopped} stopped, {vms_taken_over} machines taken over, {kept_out} writes kept out of them, {volumes} volumes, {snapshots_read} snapshots read, {clones} clones, {rollbacks} rollbacks, {waited_for_space} waits for space, {said_lost} taken for \
             lost, {damaged} blocks damaged, {added} disks added, {replaced} placed anew, {moved_for_room} of them for room, \
             {without_room} without room in {} ms, {:?}, {:?}",
            self.simulated_ms, self.shards, self.reservations
        )
    }
}

/// Runs one complete simulation with `options.seed`.
pub fn run_seed(options: &Options) -> Result<Summary, Report> {
    let report = |failure, trace| Report { seed: options.seed, failure, trace };
    let mut world = match without_panic(|| World::new(options)) {
        Ok(world) => world,
        Err(failure) => return Err(report(failure, Vec::new())),
    };
    match drive(&mut world, World::under_faults) {
        Ok(()) => Ok(world.summary()),
        Err(failure) => Err(report(failure, world.trace.lines())),
    }
}

/// Runs a scenario and converts a panic into a [`Failure`].
pub fn drive(world: &mut World, run: impl FnOnce(&mut World) -> Result<(), Failure>) -> Result<(), Failure> {
    without_panic(|| run(world))
}

fn without_panic<T>(run: impl FnOnce() -> Result<T, Failure>) -> Result<T, Failure> {
    match catch_unwind(AssertUnwindSafe(run)) {
        Ok(result) => result,
        Err(panic) => {
            let text = panic.downcast_ref::<String>().map(String::as_str);
            let text = text.or_else(|| panic.downcast_ref::<&str>().copied()).unwrap_or("a panic");
            Err(Failure::new(Checker::NoPanic, text))
        }
    }
}

impl World {
    /// Returns the statistics of the run so far.
    pub fn summary(&self) -> Summary {
        Summary {
            answered: self.watch.answered,
            refused: self.watch.refused,
            activations: self.watch.activations,
            resyncs: self.watch.resyncs,
            swapped: self.watch.swapped,
            checks: self.watch.checks,
            superseded: self.watch.superseded,
            aborted: self.watch.aborted,
            ended_in_use: self.watch.ended_in_use,
            vms_taken_over: self.watch.vms_taken_over,
            vms_ended: self.watch.vms_ended,
            kept_out: self.watch.kept_out,
            said_lost: (!self.faults.declared_lost.is_empty()).into(),
            damaged: self.faults.damaged,
            added: self.operator.added.into(),
            stopped: self.watch.stopped,
            volumes: self.watch.volumes,
            deleted_in_flood: self.flood.deleted,
            snapshots_read: self.watch.snapshots_read,
            clones: self.watch.clones,
            rollbacks: self.watch.rollbacks,
            waited_for_space: self.watch.waited_for_space,
            replaced: self.watch.replaced,
            evacuated: self.watch.evacuated,
            copies_set: self.watch.copies_set,
            balanced: self.watch.balanced,
            moved_for_room: self.watch.moved_for_room,
            without_room: self.count_unplaceable_copies() as u64,
            shards: self.watch.shards,
            reservations: self.shared.oracle.counts,
            simulated_ms: self.queue.now().0 / 1_000_000,
        }
    }

    fn under_faults(&mut self) -> Result<(), Failure> {
        self.watch.requests_left = self.options.steps;
        self.watch.think_us = self.options.think_ms * 1000;
        self.inject_faults();
        let until = self.queue.now() + Duration::from_secs(self.options.fault_seconds.into());
        if self.options.format == FormatPlan::Raised {
            let requests_left = self.rng.below(self.options.steps.max(1));
            self.run_clients(requests_left, until)?;
            self.confirm_upgrade()?;
        }
        self.run_clients(0, until)?;
        if self.options.nearly_full {
            self.strain_full_disks()?;
        }
        self.finish()
    }

    /// Runs until the clients have only `requests_left` requests left to send, or until the time `until`.
    fn run_clients(&mut self, requests_left: u64, until: Time) -> Result<(), Failure> {
        while self.watch.requests_left > requests_left && self.queue.now() < until {
            self.run_for(Duration::from_millis(50))?;
        }
        Ok(())
    }

    /// Raises the format as an operator does. Each host learns of it with its next map.
    pub fn confirm_upgrade(&mut self) -> Result<(), Failure> {
        self.note(|| format!("operator: confirms format {}", Format::KNOWN));
        let raised = self.control.apply(Command::RaiseFormat { to: Format::KNOWN });
        raised.map(drop).map_err(|error| Failure::new(Checker::NoError, error.to_string()))
    }

    /// Ends the workload with a trim, and often with a restart of all hosts. Both can stall a nearly full disk. They come
    /// last, because earlier in the run the operator would soon hide the stall by deleting a snapshot.
    fn strain_full_disks(&mut self) -> Result<(), Failure> {
        self.faults.active = false;
        let can_trim =
            |c: &Client| c.role() == ClientRole::User && c.kind() == FrontEndKind::Nbd && c.is_ready();
        if let Some(client) = self.clients.iter().position(can_trim) {
            self.trim_dense_extents(client);
        }
        let pause = Duration::from_millis(self.rng.below(MAX_STRAIN_MS));
        self.run_for(pause)?;
        if self.faults.victim.is_none() && !self.rng.one_in(3) {
            (1..=self.options.hosts).for_each(|host| self.crash(HostId(host), Cut::Torn));
        }
        Ok(())
    }
}
