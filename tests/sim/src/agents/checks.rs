//! The properties that every run must have.

use super::host::{Host, Memory};
use crate::failure::{Checker, Failure};
use holdfast_agent::{Action, Outcome, Step};
use holdfast_cluster::{ClusterMap, DesiredState, HostFault};
use holdfast_types::{Duration, HostId, ProcessId, Time, VmId};
use std::collections::{BTreeMap, BTreeSet};

/// Time that a working daemon may take to receive the map and end a process.
const ENDED_WITHIN: Duration = Duration::from_secs(10);
/// Time within which a host must be marked as down if its data thread is stuck, its daemon is in a crash loop, or both
/// happen in turn.
const NOTICED_WITHIN: Duration = Duration::from_secs(25);
/// The shortest time after which a failed action may be repeated.
const REPEATED_AFTER: Duration = Duration::from_secs(1);

#[derive(Default)]
pub(super) struct Checks {
    started: BTreeSet<ProcessId>,
    /// The memory of each VM's guest after its last write.
    written: BTreeMap<VmId, Memory>,
    written_at: BTreeMap<VmId, Time>,
    /// The processes that an operator has stopped, and the time for which their daemon has been able to end them.
    doomed: BTreeMap<ProcessId, Duration>,
    /// The time for which each host has served nothing but counted as up, although the leader could have noticed the
    /// fault.
    unnoticed: BTreeMap<HostId, Duration>,
    /// The last failed action of each process, and its time.
    failures: BTreeMap<ProcessId, (Action, Time)>,
}

fn fail(checker: Checker, detail: String) -> Result<(), Failure> {
    Err(Failure::new(checker, detail))
}

impl Checks {
    pub fn note_start(&mut self, process: ProcessId) -> Result<(), Failure> {
        if self.started.insert(process) {
            Ok(())
        } else {
            fail(Checker::OneProcess, format!("process {process} starts twice"))
        }
    }

    pub fn note_request(&mut self, map: &ClusterMap, vm: VmId, wanted: DesiredState) {
        if let Some(run) = map.vms[&vm].run.filter(|_| wanted == DesiredState::Stopped) {
            self.doomed.entry(run.process).or_insert(Duration::ZERO);
        }
    }

    pub fn note_step(&mut self, now: Time, step: &Step, outcome: &Outcome) -> Result<(), Failure> {
        if self
            .failures
            .get(&step.process)
            .is_some_and(|(action, at)| *action == step.action && now.since(*at) < REPEATED_AFTER)
        {
            return fail(Checker::Progress, format!("{step:?} is repeated at once"));
        }
        if matches!(outcome, Outcome::Failed(_)) {
            self.failures.insert(step.process, (step.action.clone(), now));
        }
        Ok(())
    }

    /// Forgets the failed actions, as a daemon does when it restarts.
    pub fn note_daemon_started(&mut self) {
        self.failures.clear();
    }

    pub fn written_at(&self, vm: VmId) -> Option<Time> {
        self.written_at.get(&vm).copied()
    }

    pub fn write(
        &mut self,
        now: Time,
        vm: VmId,
        process: ProcessId,
        memory: Option<&mut Memory>,
    ) -> Result<(), Failure> {
        let last = self.written.get(&vm).copied();
        let is_current =
            |memory: &&mut Memory| last.is_none_or(|last| last == **memory || last.boot < memory.boot);
        let Some(memory) = memory.filter(is_current) else {
            return fail(
                Checker::OneProcess,
                format!("process {process} writes without the memory of {last:?}"),
            );
        };
        memory.writes += 1;
        self.written_at.insert(vm, now);
        self.written.insert(vm, *memory);
        Ok(())
    }

    /// Checks after each tick that a host which serves nothing is soon marked as down, that a QEMU process soon obeys a
    /// stop request, and that no two processes of one VM can send.
    pub fn check(
        &mut self,
        now: Time,
        map: &ClusterMap,
        hosts: &BTreeMap<HostId, Host>,
    ) -> Result<(), Failure> {
        let mut senders = BTreeMap::new();
        for (host_id, host) in hosts {
            // A daemon that is absent or in a crash loop counts as having every fault.
            let has_fault = |fault| {
                host.daemon.as_ref().is_none_or(|daemon| daemon.has(fault)) || now < host.crashes_until
            };

            let is_unnoticed = host.has_control
                && has_fault(HostFault::DataThreadStuck)
                && map.hosts[host_id].state.is_responsive();
            let unnoticed = self.unnoticed.entry(*host_id).or_default();
            if is_unnoticed {
                unnoticed.0 += super::TICK.0;
            } else {
                unnoticed.0 = 0;
            }
            if *unnoticed > NOTICED_WITHIN {
                return fail(Checker::Progress, format!("host {host_id} serves nothing, and counts as up"));
            }

            for (id, qemu) in host.processes.iter().filter(|(_, qemu)| qemu.life.is_alive()) {
                // A doomed process was asked to stop. Its time starts again whenever its host cannot act on that.
                if let Some(waited) = self.doomed.get_mut(id) {
                    waited.0 = if host.has_control && !has_fault(HostFault::ControlThreadStuck) {
                        waited.0 + super::TICK.0
                    } else {
                        0
                    };
                    if *waited > ENDED_WITHIN {
                        return fail(Checker::Progress, format!("process {id} survives a stop request"));
                    }
                }

                if qemu.can_send()
                    && let Some(other) = senders.insert(qemu.vm, id)
                {
                    return fail(
                        Checker::OneProcess,
                        format!("processes {other} and {id} can both send: {:?}", map.vms[&qemu.vm].run),
                    );
                }
            }
        }
        Ok(())
    }
}

/// Checks that each VM is in its desired state, and that no other process is left.
pub(super) fn settled(map: &ClusterMap, hosts: &BTreeMap<HostId, Host>) -> Result<(), Failure> {
    for vm in map.vms.values() {
        let all = hosts.values().flat_map(|host| &host.processes).filter(|(_, qemu)| qemu.vm == vm.id);
        let found: Vec<(ProcessId, bool)> = all.map(|(id, qemu)| (*id, qemu.runs_guest())).collect();
        let expected = Vec::from_iter(vm.run.map(|run| (run.process, true)));
        let wanted = if vm.run.is_some() { DesiredState::Running } else { DesiredState::Stopped };
        if found != expected
            || vm.wanted_of_process() != wanted
            || vm.migration.is_some()
            || vm.stall.is_some()
        {
            return fail(Checker::Progress, format!("the processes are {found:?} for {vm:?}"));
        }
    }
    Ok(())
}
