//! A model of how QEMU transfers a guest's memory. The daemon's real procedure for a migration's source drives it.

use super::host::{Host, Qemu};
use super::procedures::Driven;
use super::{Cluster, Simulation};
use holdfast_agent::OutgoingMigration;
use holdfast_cluster::{Command, HostFault, TaskCommand};
use holdfast_procedures::Answer;
use holdfast_procedures::migration::{MigrationAction, MigrationError, SendVm};
use holdfast_types::{HostId, ProcessId, Time};
use holdfast_vm::{Lifecycle, MemoryTransfer, PauseReason};
use std::collections::BTreeMap;

/// The state of the transfer in the source's QEMU.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stream {
    Idle,
    Copying { until: Time },
    BeforeSwitchover,
    SendingRest { until: Time },
}

pub(super) struct Transfer {
    migration: OutgoingMigration,
    procedure: Driven<SendVm>,
    stream: Stream,
    /// The procedure's error, until the daemon has ended the task with it.
    failure: Option<MigrationError>,
}

impl Simulation {
    pub(super) fn drive_transfers(&mut self) {
        for (host_id, daemon) in
            self.hosts.iter().filter_map(|(host_id, host)| Some((*host_id, host.daemon.as_ref()?)))
        {
            let map = &daemon.map;
            let run = daemon.map.hosts[&host_id].incarnation;
            let tasks = map
                .tasks
                .values()
                .filter(|task| task.ended.is_none() && (task.host, task.run) == (host_id, run));

            for migration in tasks.filter_map(|task| OutgoingMigration::of_task(map, task.id)) {
                if self.transfers.iter().all(|known| known.migration.target.task != migration.target.task) {
                    let procedure =
                        Driven::new(host_id, daemon.since, SendVm::new(self.cluster.now, migration.clone()));
                    self.transfers.push(Transfer {
                        migration,
                        procedure,
                        stream: Stream::Idle,
                        failure: None,
                    });
                }
            }
        }

        self.transfers.retain_mut(|transfer| transfer.advance(&mut self.cluster, &mut self.hosts));
    }
}

impl Transfer {
    /// Runs the migration task for one tick. Returns false when the task has ended.
    fn advance(&mut self, cluster: &mut Cluster, hosts: &mut BTreeMap<HostId, Host>) -> bool {
        let is_connected = self.carry_memory(cluster.now, hosts);
        let source = self.migration.source;
        let Some(host) = hosts.get_mut(&self.procedure.host).filter(|host| self.procedure.has_daemon(host))
        else {
            self.disconnect(hosts);
            return false;
        };

        // A failed migration lasts until its host can report the failure to the control plane.
        if let Some(error) = &self.failure {
            if !host.has_control {
                return true;
            }

            let task = self.migration.target.task;
            let error = Some(error.to_string());
            cluster.propose(Command::Task(TaskCommand::End { task, error, now: cluster.clock() }));
            if let Some(daemon) = &mut host.daemon {
                daemon.map = cluster.map.clone();
            }
            return false;
        }

        let outcome = self.procedure.tick(cluster, host, |cluster, host, action| {
            self.stream.act(cluster, host, source, is_connected, *action)
        });
        let Some(outcome) = outcome else { return true };

        cluster.note(format!("migration of process {source}: {outcome:?}"));
        cluster.counts.migrations += u64::from(outcome.is_ok());
        cluster.counts.rollbacks += u64::from(matches!(outcome, Err(MigrationError::NotReceived)));
        self.disconnect(hosts);

        // After a failure, the task needs another tick to report it.
        self.failure = outcome.err();
        self.failure.is_some()
    }

    /// Lets the two QEMU processes work for one tick. Returns true if the source's daemon reaches the target.
    fn carry_memory(&mut self, now: Time, hosts: &mut BTreeMap<HostId, Host>) -> bool {
        let host_id = self.procedure.host;
        let target = self.migration.target;
        let target_answers = self.target(hosts).is_some_and(|qemu| qemu.life.is_alive() && qemu.answers());
        let host = &hosts[&host_id];
        let daemon_works = self.procedure.has_daemon(host)
            && host.daemon.as_ref().is_some_and(|daemon| !daemon.has(HostFault::ControlThreadStuck));
        let is_connected = target_answers
            && daemon_works
            && host.side(now).is_some()
            && host.side(now) == hosts[&target.host].side(now);

        let source = hosts.get_mut(&host_id).and_then(|host| host.processes.get_mut(&self.migration.source));
        let Some(source) = source.filter(|qemu| qemu.life.is_alive()) else {
            self.disconnect(hosts);
            return false;
        };

        // When the bulk of the memory is copied, the source pauses. After the rest, the target holds the guest's memory,
        // paused.
        let flows = is_connected && source.answers();
        let memory = source.memory;
        self.stream = match self.stream {
            Stream::Copying { until } if flows && now >= until => {
                source.life = Lifecycle::Paused(PauseReason::Outgoing);
                Stream::BeforeSwitchover
            }
            // The agent's resumption cancels the migration in QEMU.
            Stream::BeforeSwitchover if source.life == Lifecycle::Running => Stream::Idle,
            Stream::SendingRest { until } if flows && now >= until => {
                if let Some(qemu) = self.target(hosts) {
                    qemu.life = Lifecycle::Paused(PauseReason::ByUs);
                    qemu.memory = memory;
                }
                Stream::Idle
            }
            same => same,
        };
        is_connected
    }

    fn target<'a>(&self, hosts: &'a mut BTreeMap<HostId, Host>) -> Option<&'a mut Qemu> {
        hosts.get_mut(&self.migration.target.host)?.processes.get_mut(&self.migration.target.process)
    }

    /// Closes the connection. The target's QEMU exits unless it has received all of the guest's memory.
    fn disconnect(&self, hosts: &mut BTreeMap<HostId, Host>) {
        if let Some(qemu) = self.target(hosts).filter(|qemu| qemu.memory.is_none()) {
            qemu.crash();
        }
    }
}

impl Stream {
    /// Performs an action of the migration on the QEMU process `source`. Returns `None` while the answer must wait.
    /// `is_connected` is true if the target is reachable.
    fn act(
        &mut self,
        cluster: &mut Cluster,
        host: &mut Host,
        source: ProcessId,
        is_connected: bool,
        action: MigrationAction,
    ) -> Option<Answer> {
        use MigrationAction::*;
        let is_held = host.holds_paused(source);
        let fails = cluster.has_faults && cluster.rng.one_in(50);
        let qemu = host.processes.get_mut(&source).filter(|qemu| qemu.life.is_alive());

        // Answer the queries and waits here. For a command, only take out its reply handle.
        let reply = match action {
            IsHeldPaused(reply) => return Some(reply.with(is_held)),
            AwaitUnresponsive(reply) => return qemu?.is_unresponsive(cluster.now).then(|| reply.done()),
            AwaitEvent(reply) => return (*self == Self::BeforeSwitchover).then(|| reply.with(Ok(()))),
            _ if qemu.as_ref().is_some_and(|qemu| !qemu.answers()) => return None,
            QueryProgress(reply) => {
                return Some(reply.with_result(qemu.map(|_| self.progress()).ok_or("QEMU has exited")));
            }
            Connect(reply) | SendMemory(reply) | SwitchOver(reply) | Cancel(reply) => reply,
            AllowDowntime { reply, .. } => reply,
        };

        // Execute the command.
        let failed = |why: &str| Some(reply.with_result(Err(why)));
        match (action, qemu) {
            (_, None) => return failed("QEMU has exited"),
            (Connect(_), _) if !is_connected => return None,
            _ if fails => return failed("refused"),
            (SendMemory(_), _) => *self = Self::Copying { until: cluster.within(5) },
            (SwitchOver(_), _) if *self != Self::BeforeSwitchover => return failed("cancelled"),
            (SwitchOver(_), _) => *self = Self::SendingRest { until: cluster.within(2) },
            (Cancel(_), Some(qemu)) => (*self, qemu.life) = (Self::Idle, Lifecycle::Running),
            _ => {}
        }

        cluster.note(format!("migration of process {source}: {action:?}"));
        Some(reply.with(Ok(())))
    }

    fn progress(self) -> MemoryTransfer {
        match self {
            Self::Idle => MemoryTransfer::Failed("cancelled".into()),
            Self::BeforeSwitchover => MemoryTransfer::PreSwitchover,
            Self::Copying { .. } | Self::SendingRest { .. } => {
                MemoryTransfer::Copying { done: 0, total: 1, is_repeating: true }
            }
        }
    }
}
