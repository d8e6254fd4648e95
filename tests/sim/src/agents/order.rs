//! The start order of a run's VMs. The checks ensure that a VM waits for its predecessors until its time limit, and no
//! longer.

use super::host::{Host, Memory};
use super::{Cluster, DEAD_AFTER, TICK, VMS};
use crate::failure::{Checker, Failure};
use holdfast_alarm::{Code, Problem};
use holdfast_cluster::{
    Command, DesiredState, Readiness, StartGraph, StartOrderChange, StartRoom, Vm, VmChange, VmCommand,
};
use holdfast_director::vms::PlannedStart;
use holdfast_types::{Duration, HostId, ProcessId, Time, VmId};
use holdfast_vm::{ExitReason, Lifecycle};
use std::collections::BTreeMap;

/// Time for which a guest must run before its agent answers.
const BOOT_TIME: Duration = Duration::from_secs(4);
/// Time by which a wait may exceed its limit, because it is recorded in steps.
const TOLERANCE: Duration = Duration::from_secs(20);
/// Time for which the cluster must list a problem after a VM has started at its wait limit, so that a notification is
/// sent.
const TOLD_FOR: Duration = Duration::from_secs(120);

impl Memory {
    /// Returns true if the guest's agent answers. In every fourth boot, it never does.
    pub(super) fn has_agent(self) -> bool {
        self.writes * TICK.0 >= BOOT_TIME.0 && !self.boot.0.is_multiple_of(4)
    }
}

/// Gives the VMs a random start order. The map refuses the links that would close a cycle.
pub(super) fn arrange(cluster: &mut Cluster) {
    for _ in 0..2 * VMS {
        let rng = &mut cluster.rng;
        let [vm, other] = [(); 2].map(|()| VmId(1 + rng.below(VMS.into())));
        let readiness = StartOrderChange {
            ready: Some(if rng.one_in(3) { Readiness::Running } else { Readiness::Agent }),
            ready_delay_seconds: Some(5 * rng.below(3) as u32),
            ..Default::default()
        };
        let wait_seconds = Some(10 + rng.below(80) as u32);
        let link = StartOrderChange { add_after: [other].into(), wait_seconds, ..Default::default() };
        for (vm, order) in [(other, readiness), (vm, link)] {
            let change = VmChange { start_order: order.into(), ..VmChange::default() }.into();
            cluster.propose(Command::Vm(VmCommand::Change { vm, change }));
        }
    }
}

/// The simulator's own account of the starts and waits.
#[derive(Default)]
pub(super) struct OrderChecks {
    booted: BTreeMap<ProcessId, Time>,
    /// The time of each VM's last start, and whether a predecessor was not ready then.
    granted: BTreeMap<VmId, (Time, bool)>,
    /// The time at which each VM began to wait for its predecessors.
    began: BTreeMap<VmId, Time>,
    /// The time for which each VM has been held back since it last ran or was switched off. Only time with a majority
    /// counts.
    held: BTreeMap<VmId, Duration>,
}

fn fail(vm: &Vm, what: &str) -> Result<(), Failure> {
    Err(Failure::new(
        Checker::StartOrder,
        format!("{} {what}: {:?}, {:?}", vm.name, vm.start_order, vm.start_progress),
    ))
}

impl OrderChecks {
    pub fn note_stop(&mut self, vm: VmId) {
        self.held.remove(&vm);
    }

    /// Records a boot. Fails if the VM has predecessors, and its start was granted before its daemon started.
    pub fn note_boot(
        &mut self,
        now: Time,
        vm: &Vm,
        process: ProcessId,
        daemon_since: Time,
    ) -> Result<(), Failure> {
        self.booted.insert(process, now);
        match !vm.start_order.after.is_empty() && self.granted[&vm.id].0 < daemon_since {
            true => fail(vm, "boots on a grant that is older than its daemon"),
            false => Ok(()),
        }
    }

    /// Returns true if the guest has become ready, and the leader could not know of a power cut since.
    fn was_ready(&self, now: Time, vm: &Vm, hosts: &BTreeMap<HostId, Host>) -> Option<bool> {
        let host = &hosts[&vm.run?.host];
        let qemu = host.processes.get(&vm.run?.process)?;
        let is_lost = qemu.life == Lifecycle::Ended(ExitReason::HostRestarted) && host.daemon.is_some()
            || now.since(host.last_heartbeat.0) > DEAD_AFTER;
        let age = now.since(self.booted[&qemu.memory?.boot]);
        let has_sign = vm.start_order.ready == Readiness::Running || qemu.memory?.has_agent();
        Some(!is_lost && has_sign && age >= Duration::from_secs(vm.start_order.ready_delay_seconds.into()))
    }
}

impl Cluster {
    pub(super) fn check_order_of(
        &mut self,
        start: &PlannedStart,
        hosts: &BTreeMap<HostId, Host>,
    ) -> Result<(), Failure> {
        let Self { now, map, order, counts, .. } = self;
        let vm = map.vm_named(&start.name).expect("no VM is deleted");
        let mut before = map.vms.values().filter(|it| vm.start_order.after.contains(&it.history));
        let is_early = before
            .any(|it| it.wanted == DesiredState::Running && order.was_ready(*now, it, hosts) != Some(true));
        let waited = order.began.remove(&vm.id).map(|began| now.since(began));
        if is_early && waited < Some(Duration::from_secs(vm.start_order.wait_seconds.into())) {
            return fail(vm, &format!("starts out of order after {waited:?}"));
        }
        order.granted.insert(vm.id, (*now, is_early));
        order.held.remove(&vm.id);
        let is_orderly = waited.is_some() && !is_early;
        let was_lost = vm.ended.as_ref().is_some_and(|it| it.ending == holdfast_cluster::VmExitKind::Lost);
        counts.early_starts += u64::from(is_early);
        counts.ordered_failovers += u64::from(is_orderly && vm.run.is_some());
        counts.ordered_cold_starts += u64::from(is_orderly && vm.run.is_none() && was_lost);
        Ok(())
    }

    /// Counts a tick with a majority, and checks that no wait outlasts its limit.
    pub(super) fn check_waits(&mut self, hosts: &BTreeMap<HostId, Host>) -> Result<(), Failure> {
        let Self { now, map, order, .. } = self;
        let graph = StartGraph::new(map);
        for vm in map.vms.values() {
            match vm.start_progress.wait {
                Some(_) => _ = order.began.entry(vm.id).or_insert(*now),
                None => _ = order.began.remove(&vm.id),
            }
            let run = vm.run.filter(|run| map.is_responsive(run.host));
            let qemu = run.and_then(|run| hosts[&run.host].processes.get(&run.process));
            let held = order.held.entry(vm.id).or_default();
            let lacks_room = vm.start_progress.wait.is_some_and(|wait| wait.room == StartRoom::Missing);
            if map.is_shut_down() || lacks_room || qemu.is_some_and(|qemu| qemu.life == Lifecycle::Running) {
                *held = Duration::ZERO;
            } else if graph.is_waiting(vm) && !graph.predecessors(vm).any(|it| graph.is_waiting(it)) {
                held.0 += TICK.0;
            }
            if *held > Duration::from_secs(vm.start_order.wait_seconds.into()) + TOLERANCE {
                return fail(vm, "waits beyond its limit");
            }
        }
        Ok(())
    }

    /// Checks that the cluster lists no problem for a VM that waits, but lists one for a VM that started at its wait
    /// limit.
    pub(super) fn check_problems_of_order(&self, found: &[Problem]) -> Result<(), Failure> {
        let graph = StartGraph::new(&self.map);
        for vm in self.map.vms.values() {
            if graph.is_waiting(vm)
                && found.iter().any(|it| it.code == Code::VmDown && it.summary.contains(&vm.name))
            {
                return fail(vm, "raises an alarm while it waits");
            }
            let is_early = self
                .order
                .granted
                .get(&vm.id)
                .is_some_and(|(at, is_early)| *is_early && self.now < *at + TOLD_FOR);
            let is_told = found.iter().any(|it| it.code == Code::VmStartedEarly && it.subject.id == vm.name);
            if is_early && vm.run.is_some() && !is_told {
                return fail(vm, "has started out of order, and nobody is told");
            }
        }
        Ok(())
    }
}
