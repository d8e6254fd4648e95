//! Drives the daemon's procedures tick by tick, and performs the actions of a planned stop.

use super::host::Host;
use super::{Cluster, Simulation};
use holdfast_cluster::{HostFault, ProposeError};
use holdfast_procedures::stop::{PlannedStop, StopAction};
use holdfast_procedures::{Answer, Order, Output, Procedure, Running, Ticket};
use holdfast_types::{HostId, Time};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A procedure of one daemon, with its open orders.
pub(super) struct Driven<P: Procedure> {
    pub host: HostId,
    /// The start time of the daemon.
    daemon: Time,
    running: Running<P>,
    /// The orders, each with the earliest time at which it takes effect.
    open: BTreeMap<Ticket, (Time, Order<P::Action>)>,
}

impl<P: Procedure> Driven<P> {
    pub fn new(host: HostId, daemon: Time, procedure: P) -> Self {
        Self { host, daemon, running: Running::new(procedure), open: BTreeMap::new() }
    }

    pub fn has_daemon(&self, host: &Host) -> bool {
        host.daemon.as_ref().is_some_and(|daemon| daemon.since == self.daemon)
    }

    /// Executes every order that is due. `act` returns `None` for an action that has to wait.
    pub fn tick(
        &mut self,
        cluster: &mut Cluster,
        host: &mut Host,
        mut act: impl FnMut(&mut Cluster, &mut Host, &P::Action) -> Option<Answer>,
    ) -> Option<P::Outcome> {
        let now = cluster.now;
        let mut answer = None;
        loop {
            let daemon = host.daemon.as_ref().filter(|daemon| !daemon.has(HostFault::ControlThreadStuck))?;
            let mut outputs = Vec::new();
            if let Some(outcome) = self.running.handle(now, &daemon.map, answer, &mut outputs) {
                return Some(outcome);
            }
            outputs.into_iter().for_each(|output| self.record(cluster, output));
            let mut due = self.open.iter().filter(|(_, (at, _))| *at <= now);
            let (ticket, result) = due
                .find_map(|(ticket, (_, order))| Some((*ticket, execute(cluster, host, order, &mut act)?)))?;
            self.open.remove(&ticket);
            answer = Some(result);
            if cluster.has_faults && cluster.rng.one_in(400) {
                cluster.note(format!("host {} loses its daemon between two steps", self.host));
                host.daemon = None;
                host.down_until = cluster.within(15);
            }
        }
    }

    fn record(&mut self, cluster: &mut Cluster, output: Output<P::Action>) {
        match output {
            Output::Start(ticket, order) => {
                let is_slow = !matches!(order, Order::Act(_)) && cluster.rng.one_in(2);
                let seconds = 1 + cluster.rng.below(5) / 4;
                self.open
                    .insert(ticket, (if is_slow { cluster.within(seconds) } else { cluster.now }, order));
            }
            Output::Cancel(ticket) => {
                if let Some((at, Order::Propose(command, _))) = self.open.remove(&ticket) {
                    cluster.late_proposals.push((at, self.host, *command));
                }
            }
        }
    }
}

fn execute<A>(
    cluster: &mut Cluster,
    host: &mut Host,
    order: &Order<A>,
    act: impl FnOnce(&mut Cluster, &mut Host, &A) -> Option<Answer>,
) -> Option<Answer> {
    let is_lost = |cluster: &mut Cluster| cluster.has_faults && cluster.rng.one_in(10);
    let is_unanswered = !matches!(order, Order::Act(_)) && (!host.has_control || is_lost(cluster));
    Some(match order {
        Order::Act(action) => act(cluster, host, action)?,
        Order::Propose(_, reply) if is_unanswered => reply.with(Err(ProposeError::Unknown)),
        Order::Propose(command, reply) => {
            let result = cluster.apply((**command).clone()).map_err(ProposeError::Rejected);
            reply.with(if is_lost(cluster) { Err(ProposeError::Unknown) } else { result })
        }
        Order::ReadMap { reply, .. } if is_unanswered => reply.with(None),
        Order::ReadMap { reply, .. } => {
            host.daemon.as_mut()?.map = cluster.map.clone();
            reply.with(Some(Arc::new(cluster.map.clone())))
        }
        Order::Fence { reply, .. } if is_unanswered => reply.with(Vec::new()),
        Order::Fence { segments, reply, .. } => {
            reply.with(segments.iter().map(|key| key.segment.index).collect())
        }
    })
}

impl Simulation {
    /// Applies the proposals that reach the control plane after their procedure has cancelled them.
    pub(super) fn apply_late_proposals(&mut self) {
        let now = self.cluster.now;
        for (_, host, command) in
            Vec::from_iter(self.cluster.late_proposals.extract_if(.., |(at, ..)| *at <= now))
        {
            if self.hosts[&host].has_control {
                self.cluster.propose(command);
            }
        }
    }

    pub(super) fn drive_stops(&mut self) {
        self.stops.retain_mut(|stop: &mut Driven<PlannedStop>| {
            let Some(host) = self.hosts.get_mut(&stop.host).filter(|host| stop.has_daemon(host)) else {
                return false;
            };
            if stop.tick(&mut self.cluster, host, |_, host, action| act_for_stop(host, *action)).is_some() {
                host.daemon = None;
                host.down_until = self.cluster.within(if self.is_calm { 300 } else { 90 });
            }
            host.daemon.is_some()
        });
    }
}

fn act_for_stop(host: &mut Host, action: StopAction) -> Option<Answer> {
    let daemon = host.daemon.as_ref()?;
    match action {
        StopAction::CountOwnedSegments(_) | StopAction::WriteBack(_)
            if daemon.has(HostFault::DataThreadStuck) =>
        {
            None
        }
        StopAction::CountOwnedSegments(reply) => Some(reply.with(0)),
        StopAction::AwaitExitReports(reply) => {
            let mut local = daemon.map.vms.values().filter_map(|vm| host.processes.get(&vm.run?.process));
            local.all(|qemu| qemu.life.is_alive()).then_some(reply.done())
        }
        StopAction::ExtendLeases { asked_at, reply } => {
            host.extend_leases(asked_at);
            Some(reply.done())
        }
        StopAction::HandOverSegments(reply)
        | StopAction::HandOverLead(reply)
        | StopAction::WriteBack(reply)
        | StopAction::Close(reply) => Some(reply.done()),
    }
}
