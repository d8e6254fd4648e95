//! The task on a migration's source host, and the connection that carries the memory.

use super::host::{Host, Qemu};
use super::{Cluster, Simulation};
use holdfast_agent::{MigrationState, OutgoingMigration};
use holdfast_cluster::{Command, NodeFault, TaskCommand};
use holdfast_types::{NodeId, Time};
use holdfast_vm::{Lifecycle, PauseReason};
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    /// The guest runs while its memory is copied.
    Copying,
    /// The guest is paused, and the handover has not been proposed.
    Paused,
    /// The handover is proposed, and the segments are being fenced.
    Fencing,
    /// QEMU is sending the rest of the memory. The source no longer resumes by itself.
    Sending,
    Sent,
    /// The source has given up, and reports that.
    Failed,
}

pub(super) struct Transfer {
    migration: OutgoingMigration,
    node: NodeId,
    /// The start time of the daemon that executes the task.
    daemon: Time,
    phase: Phase,
    /// The time of the next phase.
    next_at: Time,
    /// The time when the handover has taken too long.
    deadline: Time,
}

impl Simulation {
    pub(super) fn drive_transfers(&mut self) {
        for (node, daemon) in
            self.hosts.iter().filter_map(|(node, host)| Some((*node, host.daemon.as_ref()?)))
        {
            let (map, run) = (&daemon.map, daemon.map.nodes[&node].incarnation);
            let tasks = map
                .tasks
                .values()
                .filter(|task| task.ended.is_none() && (task.node, task.run) == (node, run));
            for migration in tasks.filter_map(|task| OutgoingMigration::of_task(map, task.id)) {
                if self.transfers.iter().all(|known| known.migration.target.task != migration.target.task) {
                    let (phase, next_at) = (Phase::Copying, self.cluster.within(5));
                    self.transfers.push(Transfer {
                        migration,
                        node,
                        daemon: daemon.since,
                        phase,
                        next_at,
                        deadline: Time::NEVER,
                    });
                }
            }
        }
        self.transfers.retain_mut(|transfer| transfer.advance(&mut self.cluster, &mut self.hosts));
    }
}

impl Transfer {
    /// Returns false when the task has ended.
    fn advance(&mut self, cluster: &mut Cluster, hosts: &mut BTreeMap<NodeId, Host>) -> bool {
        let (now, host) = (cluster.now, &hosts[&self.node]);
        let Some(daemon) = host.daemon.as_ref().filter(|daemon| daemon.since == self.daemon) else {
            self.disconnect(hosts);
            return false;
        };
        if daemon.has(NodeFault::ControlThreadStuck) {
            return true;
        }
        let (state, limit, has_control) =
            (self.migration.state(&daemon.map), self.migration.handover_limit(&daemon.map), host.has_control);
        let source = host.processes.get(&self.migration.source).filter(|qemu| qemu.life.is_alive());
        let target_host = &hosts[&self.migration.target.node];
        let target = target_host.processes.get(&self.migration.target.process);
        let works = |qemu: Option<&Qemu>| qemu.is_some_and(|qemu| qemu.life.is_alive() && qemu.answers());
        let flows = works(source)
            && works(target)
            && host.side(now).is_some()
            && host.side(now) == target_host.side(now);
        let has_broken =
            source.is_none_or(|qemu| qemu.is_unresponsive(now)) || state == MigrationState::Aborted;
        // The agent's resumption cancels the migration in QEMU.
        let is_cancelled = source.is_some_and(|qemu| qemu.life == Lifecycle::Running);
        let (before, memory, is_due) = (self.phase, source.and_then(|qemu| qemu.memory), now >= self.next_at);
        self.phase = match self.phase {
            Phase::Failed if has_control => {
                let (task, error) = (self.migration.target.task, "failed".into());
                cluster.propose(Command::Task(TaskCommand::End {
                    task,
                    error: Some(error),
                    now: cluster.clock(),
                }));
                hosts
                    .entry(self.node)
                    .and_modify(|host| host.daemon.iter_mut().for_each(|d| d.map = cluster.map.clone()));
                return false;
            }
            Phase::Sending | Phase::Sent if state != MigrationState::UnderWay => {
                cluster.counts.migrations += u64::from(state == MigrationState::Arrived);
                cluster.counts.rollbacks += u64::from(state == MigrationState::Aborted);
                self.disconnect(hosts);
                return false;
            }
            Phase::Copying if has_broken => self.fail(hosts),
            Phase::Paused | Phase::Fencing if is_cancelled || now >= self.deadline => self.fail(hosts),
            Phase::Copying if flows && is_due => {
                self.source(hosts)
                    .into_iter()
                    .for_each(|qemu| qemu.life = Lifecycle::Paused(PauseReason::Outgoing));
                self.deadline = now + limit;
                Phase::Paused
            }
            Phase::Paused if has_control && is_due => {
                if cluster.propose(self.migration.handover()) {
                    Phase::Fencing
                } else {
                    self.fail(hosts)
                }
            }
            Phase::Fencing if has_control && is_due => match self.migration.fences(&cluster.map) {
                Some(_) => {
                    hosts
                        .entry(self.node)
                        .and_modify(|host| host.daemon.iter_mut().for_each(|d| d.map = cluster.map.clone()));
                    Phase::Sending
                }
                None => self.fail(hosts),
            },
            Phase::Sending if source.is_none() => {
                self.disconnect(hosts);
                Phase::Sent
            }
            Phase::Sending if flows && is_due => {
                self.target(hosts).into_iter().for_each(|qemu| {
                    (qemu.life, qemu.memory) = (Lifecycle::Paused(PauseReason::ByUs), memory)
                });
                Phase::Sent
            }
            same => same,
        };
        if self.phase != before {
            let seconds = 1 + cluster.rng.below(5) / 4;
            self.next_at = cluster.within(seconds);
            cluster.note(format!("migration of process {}: {:?}", self.migration.source, self.phase));
        }
        true
    }

    fn source<'a>(&self, hosts: &'a mut BTreeMap<NodeId, Host>) -> Option<&'a mut Qemu> {
        hosts.get_mut(&self.node)?.processes.get_mut(&self.migration.source)
    }

    fn target<'a>(&self, hosts: &'a mut BTreeMap<NodeId, Host>) -> Option<&'a mut Qemu> {
        hosts.get_mut(&self.migration.target.node)?.processes.get_mut(&self.migration.target.process)
    }

    /// Resumes the source, unless it hangs, and closes the connection.
    fn fail(&self, hosts: &mut BTreeMap<NodeId, Host>) -> Phase {
        let is_paused =
            |qemu: &&mut Qemu| qemu.life == Lifecycle::Paused(PauseReason::Outgoing) && qemu.answers();
        if let Some(qemu) = self.source(hosts).filter(is_paused) {
            qemu.life = Lifecycle::Running;
        }
        self.disconnect(hosts);
        Phase::Failed
    }

    /// Closes the connection. A target exits unless it has all memory.
    fn disconnect(&self, hosts: &mut BTreeMap<NodeId, Host>) {
        self.target(hosts).filter(|qemu| qemu.memory.is_none()).into_iter().for_each(Qemu::crash);
    }
}
