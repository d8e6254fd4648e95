//! Starts the moves of [`Plan`], one at a time, and only in a calm cluster (docs/design/failover.md#mover).
//!
//! Requests and failures are in the map. The mover keeps only timers, and a daemon that has lost them waits longer.

use crate::migration::{Motive, command, has_just_failed};
use crate::moves::{Move, Plan, expected_hosts, hold};
use crate::{Decision, HostIndex, HostObservation};
use alloc::collections::BTreeMap;
use alloc::{string::String, vec::Vec};
use holdfast_cluster::{ClusterMap, HostState, PlacementCommand, SingleCommand, StartGraph, UnixSeconds};
use holdfast_liveness::Liveness;
use holdfast_types::{Duration, HostId, ProcessIncarnation, Time};

/// Time for which all hosts must have been up before a VM moves.
pub const CALM_BEFORE_MOVES: Duration = Duration::from_secs(30);
/// Time for which a host must stay up until its failures are forgotten.
pub(crate) const FORGET_AFTER_MINUTES: u64 = 30;
/// Least time between two plans, each of which reads all VMs.
const PLAN_INTERVAL: Duration = Duration::from_secs(3);
/// Time that a VM's QEMU gets to start before it is asked to migrate.
const STARTUP_SECONDS: u64 = 15;

/// The mover's part of a decision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MoverStep {
    Move(Move),
    /// The operator's requests need no further move. The named VMs could not return to their hosts.
    Finish {
        stranded: Vec<String>,
    },
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Mover {
    /// For each host that is up: its daemon and its number of outages, and the time when they were first seen.
    up_since: BTreeMap<HostId, ((ProcessIncarnation, u64), Time)>,
    next_plan: Time,
}

impl Mover {
    pub fn observe_map(&mut self, now: Time, map: &ClusterMap) {
        let up = map.members().filter(|host| host.state == HostState::Up).map(|host| {
            let life = (host.incarnation, host.outages);
            let known = self.up_since.get(&host.id).filter(|(known, _)| *known == life);
            (host.id, known.copied().unwrap_or((life, now)))
        });
        self.up_since = up.collect();
    }

    /// Adds the next step to a decision, unless that decision deals with a fault or starts a VM.
    ///
    /// A step migrates one VM to satisfy a rule, to return it after maintenance, or to balance memory. This also clears
    /// the recent failures of hosts that have been up for long enough.
    pub fn plan(
        &mut self,
        (now, clock): (Time, UnixSeconds),
        map: &ClusterMap,
        seen: &BTreeMap<HostId, HostObservation>,
        decision: &mut Decision,
    ) {
        if now < self.next_plan {
            return;
        }
        self.next_plan = now + PLAN_INTERVAL;
        self.observe_map(now, map);

        let is_up_for =
            |host, time| self.up_since.get(&host).is_some_and(|(_, since)| now.since(*since) >= time);
        for host in map.members().filter(|host| host.recent_failures > 0) {
            if is_up_for(host.id, Duration::from_secs(60 * FORGET_AFTER_MINUTES)) {
                let forget = PlacementCommand::ForgetFailures { host: host.id, outages: host.outages };
                decision.commands.push(SingleCommand::Placement(forget));
            }
        }

        let is_heard = |host| seen.get(&host).is_some_and(|it| it.liveness == Liveness::Alive);
        let is_calm = expected_hosts(map)
            .all(|host| is_heard(host.id) && is_up_for(host.id, CALM_BEFORE_MOVES))
            && hold(map, clock).is_none()
            && decision.starts.is_empty()
            && map.vms.values().all(|vm| vm.migration.is_none());

        if is_calm {
            decision.mover = next_step(map, clock);
            decision.commands.extend(decision.mover.iter().map(|(command, _)| command.clone()));
        }
    }
}

fn next_step(map: &ClusterMap, clock: UnixSeconds) -> Option<(SingleCommand, MoverStep)> {
    let balancing = &map.vm_balancing;
    let is_requested = map.has_requested_moves();
    let is_automatic = balancing.is_automatic && map.updating_host().is_none();
    if !is_requested && !is_automatic && map.rules.is_empty() {
        return None;
    }
    let Some(next) = Plan::new(map, balancing.is_requested || is_automatic).next() else {
        let end = SingleCommand::Placement(PlacementCommand::EndRequests { requests: balancing.requests });
        let away = map.real_vms().filter(|vm| vm.awaited_at().is_some());
        let stranded = away.map(|vm| vm.name.clone()).collect();
        return is_requested.then_some((end, MoverStep::Finish { stranded }));
    };
    // A VM that is waiting for its predecessors to start may need the target's memory. That wait has a time limit.
    let order = StartGraph::new(map);
    if map.real_vms().any(|vm| order.is_waiting(vm)) || takes_awaited_room(map, &next) {
        return None;
    }
    let vm = &map.vms[&next.vm];
    if has_just_failed(vm, clock) || clock.0.abs_diff(vm.run?.since.0) < STARTUP_SECONDS {
        return None;
    }
    Some((command(map, vm, next.to, clock)?, MoverStep::Move(next)))
}

/// Returns true if the move is possible only because some VMs wait for their start.
fn takes_awaited_room(map: &ClusterMap, next: &Move) -> bool {
    let hosts = HostIndex::with_waiting_placed(map);
    let vm = &map.vms[&next.vm];
    hosts.check_migration(vm, &hosts.wishes(vm), next.to, Motive::Improvement).is_err()
}
