//! Holds VMs back until their predecessors are ready, and counts their waits (docs/design/failover.md#start-order).
//!
//! The map records how long each VM has waited. Every host times the waits, so a new leader loses no time. A restart
//! of all daemons loses one step at most. No wall clock takes part.

use crate::HostObservation;
use crate::hosts::current;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{string::String, vec::Vec};
use holdfast_cluster::{
    ClusterMap, MAX_WAIT_SECONDS, SingleCommand, StartGraph, StartRoom, StartWait, Vm, VmCommand,
};
use holdfast_liveness::Liveness;
use holdfast_types::{Duration, HostId, Time, VmId};

/// Interval at which the waits are recorded in the map.
const STEP_SECONDS: u32 = 5;

/// A summary of how a VM waited for its predecessors before it started.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Waited {
    pub seconds: u32,
    /// The names of the predecessors that were not ready within the limit.
    pub unready: Vec<String>,
}

/// A recorded wait, and the time at which this host saw it.
#[derive(Clone, Copy, Debug)]
struct Timer(StartWait, Time);

impl Timer {
    fn seconds(self, now: Time) -> u32 {
        let passed = now.since(self.1).0 / Duration::from_secs(1).0;
        self.0.seconds.saturating_add(passed.try_into().unwrap_or(u32::MAX))
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct StartGate {
    timers: BTreeMap<VmId, Timer>,
    /// The hosts whose current daemons send heartbeats to the leader. After a power cut, the map still lists the other
    /// hosts as up.
    heard: BTreeSet<HostId>,
}

impl StartGate {
    pub fn observe_map(&mut self, now: Time, map: &ClusterMap) {
        let waits = map.vms.values().filter_map(|vm| Some((vm.id, vm.start_progress.wait?)));
        let timer = |(id, wait): (VmId, StartWait)| {
            let keeps_up = |it: &Timer| it.0.began == wait.began && it.seconds(now) >= wait.seconds;
            (id, self.timers.get(&id).copied().filter(keeps_up).unwrap_or(Timer(wait, now)))
        };
        self.timers = waits.map(timer).collect();
    }

    pub fn observe_hosts(&mut self, map: &ClusterMap, seen: &BTreeMap<HostId, HostObservation>) {
        let heard =
            map.members().filter(|host| current(host, seen).is_some_and(|it| it.liveness == Liveness::Alive));
        self.heard = heard.map(|host| host.id).collect();
    }

    /// Returns true if the VM must not start yet.
    pub fn holds(&self, map: &ClusterMap, graph: &StartGraph, vm: &Vm) -> bool {
        let is_unheard =
            |it: &Vm| it.should_run() && it.run.is_some_and(|run| !self.heard.contains(&run.host));
        may_wait(vm) && graph.predecessors(vm).any(|it| map.holds_others_up(it) || is_unheard(it))
    }

    /// Returns the command that begins and advances waits, if one is needed now. `is_due` selects the VMs that need a start.
    ///
    /// A wait is the time for which a VM has waited for its predecessors in the start order. It begins anew, once, when a
    /// host has room for the VM after none had.
    pub fn count(
        &self,
        now: Time,
        map: &ClusterMap,
        is_due: impl Fn(&Vm) -> bool,
        has_room: impl Fn(&Vm) -> bool,
    ) -> Option<SingleCommand> {
        let graph = StartGraph::new(map);
        let mut waits = Vec::new();
        let mut is_needed = false;

        for vm in map.real_vms().filter(|vm| vm.should_run() && may_wait(vm)) {
            let Some(recorded) = vm.start_progress.wait else {
                // The VM has no wait yet. Begin one if its predecessors hold it back.
                if self.holds(map, &graph, vm) && vm.creation_task.is_none() && is_due(vm) {
                    waits.push((vm.id, StartWait { began: map.version, ..StartWait::default() }));
                    is_needed = true;
                }
                continue;
            };

            // A host has room again, so the wait begins anew.
            if recorded.room == StartRoom::Missing && is_due(vm) && has_room(vm) {
                waits.push((
                    vm.id,
                    StartWait { began: map.version, room: StartRoom::Regained, ..StartWait::default() },
                ));
                is_needed = true;
                continue;
            }

            if vm.wait_seconds_left() == 0 {
                continue;
            }

            let seconds = self.timers.get(&vm.id).map_or(0, |timer| timer.seconds(now)).max(recorded.seconds);
            let new_seconds = seconds - recorded.seconds;
            // Time spent behind a predecessor that is itself waiting does not count towards the limit. Otherwise all
            // limits of a chain would pass at once. A predecessor that keeps crashing is no excuse, because it waits again
            // and again.
            let is_excuse =
                |it: &Vm| graph.is_waiting(it) && it.ended.as_ref().is_none_or(|end| end.crashes < 2);
            let excused = if graph.predecessors(vm).any(is_excuse) { new_seconds } else { 0 };
            let excused_seconds = recorded.excused_seconds.saturating_add(excused).min(MAX_WAIT_SECONDS);

            let wait = StartWait { seconds, excused_seconds, ..recorded };
            is_needed |= new_seconds >= STEP_SECONDS || wait.seconds_left(&vm.start_order) == 0;
            if new_seconds > 0 {
                waits.push((vm.id, wait));
            }
        }

        // If a command is needed anyway, let it record which VMs lack a host with room.
        for (id, wait) in waits.iter_mut().filter(|(_, wait)| is_needed && wait.room == StartRoom::Present) {
            let vm: &Vm = &map.vms[&*id];
            if is_due(vm) && !has_room(vm) {
                wait.room = StartRoom::Missing;
            }
        }

        is_needed.then_some(SingleCommand::Vm(VmCommand::CountWaits(waits)))
    }
}

fn may_wait(vm: &Vm) -> bool {
    vm.wait_seconds_left() > 0 || vm.start_progress.wait.is_some_and(|wait| wait.room == StartRoom::Missing)
}

impl Waited {
    pub(crate) fn of(map: &ClusterMap, graph: &StartGraph, vm: &Vm) -> Option<Self> {
        let unready = graph.predecessors(vm).filter(|it| map.holds_others_up(it)).map(|it| it.name.clone());
        Some(Self { seconds: vm.start_progress.wait?.seconds, unready: unready.collect() })
    }
}
