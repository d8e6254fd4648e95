//! The faults that hit all hosts a few seconds apart, and the operator's changes that shorten or lengthen leases.

use super::host::Host;
use super::procedures::Driven;
use super::{Simulation, VMS, add_host};
use holdfast_cluster::{Command, NodeCommand, VmChange, VmCommand, recover};
use holdfast_procedures::stop::PlannedStop;
use holdfast_types::{Duration, NodeId, Time, VmId};

/// A fault that all hosts share.
#[derive(Clone, Copy, Debug)]
pub(super) enum SharedFault {
    SwitchReboot,
    PowerCut,
    Upgrade,
}

/// The part of a shared fault that hits one host.
pub(super) struct Blow {
    fault: SharedFault,
    node: NodeId,
    from: Time,
    until: Time,
}

impl Simulation {
    pub(super) fn inject_shared_faults(&mut self) {
        let cluster = &mut self.cluster;
        if self.blows.is_empty() && cluster.rng.one_in(2500) {
            let fault = [SharedFault::SwitchReboot, SharedFault::PowerCut, SharedFault::Upgrade]
                [cluster.rng.below(3) as usize];
            let length = 10 + cluster.rng.below(30);
            for round in 0..[1, 3][cluster.rng.below(2) as usize] {
                let begins = Duration::from_secs(round * (length + 20));
                for node in self.hosts.keys().copied() {
                    let (from, until) = (
                        cluster.within(6) + begins,
                        cluster.within(15) + begins + Duration::from_secs(length),
                    );
                    self.blows.push(Blow { fault, node, from, until });
                }
            }
            cluster.counts.shared_faults += 1;
        }
        let now = cluster.now;
        for Blow { fault, node, until, .. } in self.blows.extract_if(.., |blow| blow.from <= now) {
            cluster.note(format!("node {node} suffers {fault:?}"));
            let Some(host) = self.hosts.get_mut(&node) else { continue };
            match (fault, &host.daemon) {
                (SharedFault::SwitchReboot, _) => host.cut_until = until,
                (SharedFault::PowerCut, _) => host.lose_power(until),
                (SharedFault::Upgrade, Some(daemon)) if self.stops.iter().all(|stop| stop.node != node) => {
                    self.stops.push(Driven::new(
                        node,
                        daemon.since,
                        PlannedStop::new(now, &daemon.map, node),
                    ));
                }
                (SharedFault::Upgrade, _) => {}
            }
        }
    }

    pub(super) fn change_leases(&mut self) {
        let cluster = &mut self.cluster;
        if !cluster.rng.one_in(150) {
            return;
        }
        let node = NodeId(1 + cluster.rng.below(self.hosts.len() as u64) as u16);
        let (vm, now) = (VmId(1 + cluster.rng.below(VMS.into())), cluster.clock());
        let (has_majority, is_whole) =
            (self.hosts.values().any(|host| host.has_control), self.hosts.values().all(|host| !host.is_gone));
        let is_down = |node: &NodeId| !cluster.map.nodes[node].state.is_responsive();
        let is_noticed = self.hosts.iter().all(|(node, host)| host.has_control != is_down(node));
        let may_leave = is_whole && is_noticed && is_down(&node) && !cluster.voters.contains(&node);
        let command = match cluster.rng.below(12) {
            0 if !has_majority && is_whole && self.hosts.len() == 2 => return self.recover_without(node),
            _ if !has_majority => return,
            0 if self.hosts.len() == 2 => return self.add_voter(),
            1 | 2 => Command::Vm(VmCommand::SetTakeoverTime {
                seconds: [10, 10, 25, 90][cluster.rng.below(4) as usize],
            }),
            3..=7 => {
                let mut change = VmChange::default();
                change.settings.make_mut().high_availability = Some(!cluster.rng.one_in(3));
                Command::Vm(VmCommand::Change { vm, change: change.into() })
            }
            8 if may_leave => Command::Node(NodeCommand::Expel { node, accept_loss: true, now }),
            9 if may_leave => Command::Node(NodeCommand::Lost { node, accept_loss: true }),
            _ if self.hosts[&node].is_off() => Command::Node(NodeCommand::ConfirmOff { node }),
            _ => return,
        };
        let leaves = matches!(command, Command::Node(NodeCommand::Expel { .. } | NodeCommand::Lost { .. }));
        if cluster.propose(command) {
            cluster.counts.lease_changes += 1;
            self.hosts.entry(node).and_modify(|host| host.is_gone |= leaves);
        }
    }

    fn add_voter(&mut self) {
        let node = NodeId(self.cluster.map.next_node);
        // The other faults choose among consecutive IDs, and a recovery skips some.
        if node == NodeId(3) {
            add_host(node).into_iter().for_each(|command| _ = self.cluster.propose(command));
            self.cluster.voters.insert(node);
            self.hosts.insert(node, Host::new(node));
        }
    }

    /// Recovers the control plane on the other host, although the guests of `lost` may still run.
    fn recover_without(&mut self, lost: NodeId) {
        self.cluster.note(format!("the control plane is recovered without node {lost}"));
        recover(&mut self.cluster.map, &[lost].into());
        self.cluster.voters.remove(&lost);
        for (node, host) in &mut self.hosts {
            host.is_gone = *node == lost;
            host.daemon.take_if(|_| *node != lost);
        }
    }

    /// Powers off the hosts that were given up, and tells the cluster so.
    pub(super) fn retire_gone_hosts(&mut self) {
        for (&node, host) in self.hosts.iter_mut().filter(|(_, host)| host.is_gone) {
            (host.processes, host.daemon) = Default::default();
            self.cluster.propose(Command::Node(NodeCommand::Expel {
                node,
                accept_loss: true,
                now: self.cluster.clock(),
            }));
            self.cluster.propose(Command::Node(NodeCommand::ConfirmOff { node }));
        }
    }
}
