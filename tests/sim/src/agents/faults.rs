//! The faults, and the operator's commands.

use super::procedures::Driven;
use super::{Simulation, VMS};
use crate::failure::Failure;
use holdfast_cluster::{Command, DesiredState, HostCommand, HostFault, VmCommand};
use holdfast_director::{HostIndex, migration};
use holdfast_procedures::stop::PlannedStop;
use holdfast_types::{Duration, HostId, Time, VmId};

impl Simulation {
    /// Sometimes injects one fault or operator action on a random host and VM. `cluster.within(n)` draws a time within the
    /// next n seconds.
    pub(super) fn inject_faults(&mut self) -> Result<(), Failure> {
        let cluster = &mut self.cluster;
        // Migrations are short, so faults are more frequent during them.
        let usual_odds = if self.is_calm { 200 } else { 40 };
        let odds = if self.transfers.is_empty() { usual_odds } else { 15 };
        if !cluster.rng.one_in(odds) {
            return Ok(());
        }

        let host_id = HostId(1 + cluster.rng.below(self.hosts.len() as u64) as u16);
        let vm = VmId(1 + cluster.rng.below(VMS.into()));
        let now = cluster.now;
        let clock = cluster.clock();
        let Some(host) = self.hosts.get_mut(&host_id) else { return Ok(()) };
        let qemu = host.processes.values_mut().find(|qemu| qemu.vm == vm && qemu.life.is_alive());

        // The numbers only weight the cases. Each arm returns its description for the trace.
        let choice = cluster.rng.below(30);
        let want = |wanted| Command::Vm(VmCommand::SetDesiredState { vm, wanted, now: clock });
        let what = match (choice, qemu) {
            (0, _) => {
                host.lose_power(cluster.within(30));
                "loses power"
            }
            (1, _) => {
                host.daemon = None;
                host.down_until = cluster.within(15);
                "loses its daemon"
            }
            (2 | 3, _) => {
                host.cut_until = cluster.within(25);
                "is cut off"
            }
            (4 | 5, Some(qemu)) => {
                qemu.crash();
                "has a QEMU that crashes"
            }
            (6, Some(qemu)) => {
                qemu.hangs_since.get_or_insert(now);
                "has a QEMU that hangs"
            }
            (7, Some(qemu)) if qemu.is_unresponsive(now) => {
                qemu.stop(now);
                "resets a VM"
            }
            (8, _) if cluster.rng.one_in(3) => {
                cluster.full_until = cluster.within(40);
                "fills the disks"
            }
            (9, _) if host.has_control => {
                let wanted =
                    if host_id.0.is_multiple_of(2) { DesiredState::ShutDown } else { DesiredState::Stopped };
                cluster.propose(want(wanted));
                cluster.order.note_stop(vm);
                cluster.checks.note_request(&cluster.map, vm, wanted);
                if cluster.rng.one_in(2) {
                    cluster.propose(want(DesiredState::Running));
                }
                "stops a VM"
            }
            (10..=13, _) if host.has_control => {
                cluster.propose(want(DesiredState::Running));
                "starts a VM"
            }
            (14, _) if host.has_control => {
                let on = cluster.map.in_maintenance().next().is_none();
                let host_id = cluster.map.in_maintenance().next().unwrap_or(host_id);
                cluster.propose(Command::Host(HostCommand::SetMaintenance { host: host_id, on, now: clock }));
                "switches a maintenance"
            }
            (15, _) if cluster.rng.one_in(2) => {
                let fault = if cluster.rng.one_in(2) {
                    HostFault::DataThreadStuck
                } else {
                    HostFault::ControlThreadStuck
                };
                if let Some(daemon) = &mut host.daemon {
                    daemon.stuck.get_or_insert((fault, cluster.within(50)));
                }
                "has a stuck thread"
            }
            (16, _) if cluster.rng.one_in(2) => {
                host.crashes_until = cluster.within(40);
                "has a daemon in a crash loop"
            }
            (17, _) if cluster.rng.one_in(3) && self.stops.iter().all(|stop| stop.host != host_id) => {
                let Some(daemon) = &host.daemon else { return Ok(()) };
                self.stops.push(Driven::new(
                    host_id,
                    daemon.since,
                    PlannedStop::new(now, &daemon.map, host_id),
                ));
                "stops its daemon"
            }
            (18, _) => {
                let until = cluster.within(30);
                self.hosts.range_mut(host_id..).for_each(|(_, host)| host.split_until = until);
                "and all later ones are split off"
            }
            (19.., _) if host.has_control => {
                let map = &cluster.map;
                let vm = &cluster.map.vms[&vm];
                let to = HostIndex::new(map).migration_target(vm).ok();
                if let Some(to) = to
                    && let Some(command) = migration::command(map, vm, to, clock)
                {
                    let id = vm.id;
                    let is_start = false;
                    cluster.check_placement(id, to, is_start)?;
                    cluster.propose(command);
                }
                "migrates a VM"
            }
            _ => return Ok(()),
        };

        cluster.note(format!("host {host_id} {what}"));
        Ok(())
    }

    /// Cuts the power of a host with several guests for so long that they fail over together.
    pub(super) fn fail_crowded_host(&mut self) {
        if let Some((host_id, host)) = self.hosts.iter_mut().find(|(_, host)| host.processes.len() > 1) {
            host.lose_power(self.cluster.now + self.cluster.map.takeover_time() + Duration::from_secs(20));
            self.cluster.note(format!("host {host_id} loses power"));
        }
    }

    pub(super) fn heal(&mut self) {
        let cluster = &mut self.cluster;
        cluster.has_faults = false;
        cluster.full_until = Time(0);
        for (host_id, host) in &mut self.hosts {
            [host.down_until, host.cut_until, host.split_until, host.crashes_until] = [Time(0); 4];
            host.processes.values_mut().for_each(|qemu| qemu.hangs_since = None);
            cluster.propose(Command::Host(HostCommand::SetMaintenance {
                host: *host_id,
                on: false,
                now: cluster.clock(),
            }));
        }
        cluster.note("everything heals");
    }
}
