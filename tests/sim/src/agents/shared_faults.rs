//! The faults that hit all hosts a few seconds apart, and the operator's changes that shorten or lengthen leases.

use super::host::Host;
use super::procedures::Driven;
use super::{Simulation, VMS, add_host};
use holdfast_cluster::{Command, HostCommand, VmChange, VmCommand, recover};
use holdfast_procedures::stop::PlannedStop;
use holdfast_types::{Duration, HostId, Time, VmId};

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
    host: HostId,
    from: Time,
    until: Time,
}

impl Simulation {
    /// Rarely plans a fault that hits all hosts, once or three times in a row, and applies what is due. A blow is the part
    /// of such a fault that hits one host, at slightly different times for each.
    pub(super) fn inject_shared_faults(&mut self) {
        let cluster = &mut self.cluster;
        if self.blows.is_empty() && cluster.rng.one_in(2500) {
            let fault = [SharedFault::SwitchReboot, SharedFault::PowerCut, SharedFault::Upgrade]
                [cluster.rng.below(3) as usize];
            let length = 10 + cluster.rng.below(30);
            for round in 0..[1, 3][cluster.rng.below(2) as usize] {
                let begins = Duration::from_secs(round * (length + 20));
                for host_id in self.hosts.keys().copied() {
                    let from = cluster.within(6) + begins;
                    let until = cluster.within(15) + begins + Duration::from_secs(length);
                    self.blows.push(Blow { fault, host: host_id, from, until });
                }
            }
            cluster.counts.shared_faults += 1;
        }

        let now = cluster.now;
        for Blow { fault, host: host_id, until, .. } in self.blows.extract_if(.., |blow| blow.from <= now) {
            cluster.note(format!("host {host_id} suffers {fault:?}"));
            let Some(host) = self.hosts.get_mut(&host_id) else { continue };
            match (fault, &host.daemon) {
                (SharedFault::SwitchReboot, _) => host.cut_until = until,
                (SharedFault::PowerCut, _) => host.lose_power(until),
                (SharedFault::Upgrade, Some(daemon))
                    if self.stops.iter().all(|stop| stop.host != host_id) =>
                {
                    self.stops.push(Driven::new(
                        host_id,
                        daemon.since,
                        PlannedStop::new(now, &daemon.map, host_id),
                    ));
                }
                (SharedFault::Upgrade, _) => {}
            }
        }
    }

    /// Sometimes acts as an operator who changes what the leases depend on: the voters, the takeover time, a VM's high
    /// availability, or the status of a host.
    pub(super) fn change_leases(&mut self) {
        let cluster = &mut self.cluster;
        if !cluster.rng.one_in(150) {
            return;
        }

        let host_id = HostId(1 + cluster.rng.below(self.hosts.len() as u64) as u16);
        let vm = VmId(1 + cluster.rng.below(VMS.into()));
        let now = cluster.clock();

        // A host may be expelled or declared lost only if no host is gone yet. It must be down and have no vote, and the
        // map must be right about every host.
        let has_majority = self.hosts.values().any(|host| host.has_control);
        let is_whole = self.hosts.values().all(|host| !host.is_gone);
        let is_down = |host_id: &HostId| !cluster.map.hosts[host_id].state.is_responsive();
        let is_noticed = self.hosts.iter().all(|(host_id, host)| host.has_control != is_down(host_id));
        let may_leave = is_whole && is_noticed && is_down(&host_id) && !cluster.voters.contains(&host_id);

        // The numbers only weight the actions.
        let command = match cluster.rng.below(12) {
            0 if !has_majority && is_whole && self.hosts.len() == 2 => return self.recover_without(host_id),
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
            8 if may_leave => Command::Host(HostCommand::Expel { host: host_id, accept_loss: true, now }),
            9 if may_leave => Command::Host(HostCommand::Lost { host: host_id, accept_loss: true }),
            _ if self.hosts[&host_id].is_off() => Command::Host(HostCommand::ConfirmOff { host: host_id }),
            _ => return,
        };

        let leaves = matches!(command, Command::Host(HostCommand::Expel { .. } | HostCommand::Lost { .. }));
        if cluster.propose(command) {
            cluster.counts.lease_changes += 1;
            self.hosts.entry(host_id).and_modify(|host| host.is_gone |= leaves);
        }
    }

    fn add_voter(&mut self) {
        let host = HostId(self.cluster.map.next_host);
        // Add the host only if it gets ID 3. The other faults choose among consecutive host IDs, but a recovery skips some
        // IDs.
        if host == HostId(3) {
            add_host(host, false).into_iter().for_each(|command| _ = self.cluster.propose(command));
            self.cluster.voters.insert(host);
            self.hosts.insert(host, Host::new(host));
        }
    }

    /// Recovers the control plane on the other host, although the guests of `lost` may still run.
    fn recover_without(&mut self, lost: HostId) {
        self.cluster.note(format!("the control plane is recovered without host {lost}"));
        recover(&mut self.cluster.map, &[lost].into());
        self.cluster.voters.remove(&lost);
        for (host_id, host) in &mut self.hosts {
            host.is_gone = *host_id == lost;
            host.daemon.take_if(|_| *host_id != lost);
        }
    }

    /// Powers off the hosts that were expelled or declared lost, and tells the cluster that they are off.
    pub(super) fn retire_gone_hosts(&mut self) {
        for (&host_id, host) in self.hosts.iter_mut().filter(|(_, host)| host.is_gone) {
            (host.processes, host.daemon) = Default::default();
            self.cluster.propose(Command::Host(HostCommand::Expel {
                host: host_id,
                accept_loss: true,
                now: self.cluster.clock(),
            }));
            self.cluster.propose(Command::Host(HostCommand::ConfirmOff { host: host_id }));
        }
    }
}
