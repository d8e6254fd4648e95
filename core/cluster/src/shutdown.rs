//! The shutdown of the whole cluster: its record in the map, and what the hosts tell each other (docs/design/control-plane.md#shutdown).
//!
//! The hosts execute a shutdown themselves (holdfast-agent). The record only keeps the leader from reacting to it.

use crate::apply::{Changed, Outcome};
use crate::format::{Format, Handling};
use crate::vms::apply::migration;
use crate::{ClusterMap, CommandError, SingleResult, tasks, vms};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::ops::RangeInclusive;
use holdfast_types::{Duration, HostId, ProcessId, UnixSeconds, VmId, VolumeId};
use serde::{Deserialize, Serialize};

/// The allowed range of a shutdown's deadline, and of the wait for missing hosts. It also limits how long alarms are
/// suppressed.
pub const SHUTDOWN_SECONDS: RangeInclusive<u64> = 10..=3600;

/// The last shutdown of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shutdown {
    /// See [`ShutdownOrder::number`]. Zero before the first shutdown.
    pub number: u64,
    pub phase: ShutdownPhase,
    /// The hosts that took part, and are expected back.
    pub hosts: BTreeSet<HostId>,
    pub wait_seconds: u64,
    /// The time when the cluster last resumed its work.
    pub resumed: Option<UnixSeconds>,
}

/// The progress of a shutdown, as far as a majority could record it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShutdownPhase {
    #[default]
    Over,
    /// The guests are shutting down, unless the power has failed meanwhile.
    Stopping,
    /// The daemons stop, or have stopped. The shutdown can no longer be cancelled.
    Halted,
}

/// The terms of a shutdown.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShutdownOrder {
    /// A number that rises with each shutdown, so that a cancelled order cannot come back.
    pub number: u64,
    /// The time from the request until the deadline.
    pub length: Duration,
    /// The time for which the next start waits for missing hosts.
    pub wait_seconds: u64,
    pub waits_for_clients: bool,
    /// True if no majority could check the caller's token or session. Only hosts without a majority follow the order.
    pub is_unconfirmed: bool,
}

/// A host's message to the other hosts during a shutdown and the next start.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShutdownReport {
    /// The order that the host executes, and the time until its deadline.
    pub order: Option<(ShutdownOrder, Duration)>,
    pub is_halting: bool,
    /// True if the daemon has opened its disks, and can start VMs.
    pub is_ready: bool,
    pub running: BTreeSet<VmId>,
    pub forced: BTreeSet<VmId>,
    /// The volumes that clients other than VMs use through this host.
    pub clients: BTreeSet<VolumeId>,
}

/// The facts that a host keeps in a file, because it may have no majority to report them to.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShutdownMemory {
    /// The processes that ran during a shutdown. Their VMs start again even if their guests have powered off.
    pub covered: BTreeSet<ProcessId>,
    pub forced: BTreeSet<ProcessId>,
    /// The order for which the daemon has stopped, until the next daemon is ready.
    pub halted_for: Option<ShutdownOrder>,
}

/// A change to the record of the shutdown. The order of variants is part of the log format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ShutdownCommand {
    /// Records an order, unless its number was used before. Ends all migrations, and the tasks that have temporary VMs.
    Begin { order: ShutdownOrder, now: UnixSeconds },
    /// Records that the daemons stop. Ignored if the shutdown is over.
    Halt { number: u64 },
    /// Cancels a shutdown. Fails if the daemons are already stopping.
    Cancel { number: u64 },
    /// Ends the wait for the hosts.
    Resume { number: u64, now: UnixSeconds },
    /// Sets the mark [`crate::Vm::restart`] for the guests of these processes, even if the shutdown is over.
    Asked { processes: BTreeSet<ProcessId>, now: UnixSeconds },
}

impl ShutdownCommand {
    pub(crate) fn handling(&self) -> Handling {
        match self {
            Self::Begin { .. } | Self::Halt { .. } | Self::Cancel { .. } | Self::Resume { .. } => {
                Handling::idempotent(Format::FIRST)
            }
            Self::Asked { .. } => Handling::idempotent(Format::V0_2),
        }
    }

    pub(crate) fn apply(self, map: &mut ClusterMap) -> Outcome {
        use ShutdownPhase::{Halted, Over, Stopping};
        let current = map.shutdown.number;
        let phase = match (self, map.shutdown.phase) {
            (Self::Asked { processes, now }, _) => {
                return Ok((SingleResult::Done, mark_asked(map, &processes, now)));
            }
            (Self::Begin { order, now }, before) if order.number > current => {
                begin(map, order, now);
                // A halted cluster stays halted. While it waits for its hosts, new grants would drop the copies on the
                // late hosts.
                if before == Halted { Halted } else { Stopping }
            }
            (Self::Halt { number }, Stopping) if number == current => Halted,
            (Self::Cancel { number }, Stopping) if number == current => Over,
            (Self::Cancel { .. }, Stopping | Halted) => return Err(CommandError::ShutdownGoesOn),
            (Self::Resume { number, now }, Stopping | Halted) if number == current => {
                map.shutdown.make_mut().resumed = Some(now);
                Over
            }
            _ => return Ok((SingleResult::Done, Changed::No)),
        };

        let up = Vec::from_iter(map.hosts.keys().copied().filter(|host| map.is_responsive(*host)));
        let shutdown = map.shutdown.make_mut();
        shutdown.phase = phase;
        match phase {
            Over => shutdown.hosts.clear(),
            Stopping | Halted => shutdown.hosts.extend(up),
        }
        Ok((SingleResult::Done, Changed::Yes))
    }
}

fn begin(map: &mut ClusterMap, order: ShutdownOrder, now: UnixSeconds) {
    const REASON: &str = "the cluster shuts down";
    map.stop_update("a shutdown of the cluster has interrupted it");
    let shutdown = map.shutdown.make_mut();
    shutdown.number = order.number;
    shutdown.wait_seconds = order.wait_seconds;
    let trials = [map.running_rehearsal().map(|task| task.id), map.cluster_test().map(|task| task.id)];
    for task in trials.into_iter().flatten() {
        // This fails only for an unknown task.
        let _ = tasks::end(map, task, Some(REASON.into()), now);
    }
    // The time spent waiting for the hosts must not count against the VMs' time limits in the start order.
    for vm in map.vms.values_mut().filter(|vm| vm.start_progress.wait.is_some()) {
        vm.make_mut().start_progress.wait = None;
    }
    for (id, run) in Vec::from_iter(map.vms.values().filter_map(|vm| Some((vm.id, vm.run?)))) {
        if !run.loading_memory {
            migration::abort(map, id, REASON, now);
        }
        vms::change(map, id, |vm| vm.resumes_in_place = vm.should_run());
    }
}

fn mark_asked(map: &mut ClusterMap, processes: &BTreeSet<ProcessId>, now: UnixSeconds) -> Changed {
    let mut changed = Changed::No;
    for vm in map.vms.values_mut().filter(|vm| vm.unmarked_processes().any(|id| processes.contains(&id))) {
        vm.make_mut().restart = Some(now);
        changed = Changed::Yes;
    }
    changed
}

impl crate::Vm {
    /// Returns the processes of a guest that lacks the mark [`Self::restart`]. A migrating guest has two.
    pub fn unmarked_processes(&self) -> impl Iterator<Item = ProcessId> {
        let both = [self.run.map(|run| run.process), self.migration.map(|other| other.process)];
        both.into_iter().flatten().filter(|_| self.restart.is_none())
    }

    /// Returns the host on which the VM ran until the cluster shut down, unless it has started since.
    pub fn resumes_on(&self) -> Option<HostId> {
        self.ended.as_ref().filter(|_| self.resumes_in_place && self.run.is_none()).map(|ended| ended.host)
    }
}

impl ClusterMap {
    /// Returns true from the beginning of a shutdown until the hosts are back. No VM starts or moves meanwhile.
    pub fn is_shut_down(&self) -> bool {
        self.shutdown.phase != ShutdownPhase::Over
    }

    /// Returns the hosts that took part in the shutdown, except those that an operator has given up.
    pub fn expected_hosts(&self) -> impl Iterator<Item = HostId> {
        let took_part = self.members().filter(|host| self.shutdown.hosts.contains(&host.id));
        took_part.filter(|host| !self.is_given_up(host)).map(|host| host.id)
    }

    /// Returns true if the host is confirmed to be off, or was declared lost.
    pub fn is_given_up(&self, host: &crate::Host) -> bool {
        host.is_confirmed_off || self.is_lost(host.id)
    }

    pub(crate) fn check_not_shut_down(&self) -> Result<(), CommandError> {
        if self.is_shut_down() { Err(CommandError::ClusterIsShutDown) } else { Ok(()) }
    }
}
