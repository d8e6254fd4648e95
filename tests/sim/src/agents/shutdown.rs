//! Drives each daemon's part in the shutdown of the cluster. Checks that the shutdown keeps its deadline, and switches no
//! VM off permanently.

use super::{Cluster, Simulation, TICK};
use crate::failure::{Checker, Failure};
use holdfast_agent::shutdown::{Activity, Facts};
use holdfast_cluster::{Command, DesiredState, HostFault, ShutdownOrder, VmCommand};
use holdfast_types::{Duration, HostId};
use holdfast_vm::ExitReason;
use std::collections::BTreeSet;

const ROUND_INTERVAL: Duration = Duration::from_millis(500);

impl Simulation {
    /// Sends the order to shut down the cluster to a random host, which may have no majority.
    pub(super) fn request_shutdown(&mut self) {
        let cluster = &mut self.cluster;
        let host = HostId(1 + cluster.rng.below(self.hosts.len() as u64) as u16);
        let Some(daemon) = self.hosts.get_mut(&host).and_then(|host| host.daemon.as_mut()) else { return };
        let length = Duration::from_secs(20 + cluster.rng.below(40));
        let order = ShutdownOrder { length, wait_seconds: 30, ..ShutdownOrder::default() };
        daemon.participant.request(cluster.now, &daemon.map, order);
        cluster.note(format!("host {host} is told to shut the cluster down within {length:?}"));
    }

    pub(super) fn drive_shutdown(&mut self) -> Result<(), Failure> {
        let now = self.cluster.now;
        if now.0 % ROUND_INTERVAL.0 >= TICK.0 {
            return Ok(());
        }
        Vec::from_iter(self.hosts.keys().copied()).into_iter().try_for_each(|host| self.play_round(host))
    }

    /// Runs one round of the cluster shutdown on a host, unless its daemon is absent or stuck. Fails if the host halts
    /// with a running guest, or misses the deadline.
    fn play_round(&mut self, id: HostId) -> Result<(), Failure> {
        let now = self.cluster.now;
        let cluster = &mut self.cluster;
        let host = self.hosts.get_mut(&id).expect("it was listed");
        let Some(mut daemon) = host.daemon.take_if(|it| !it.has(HostFault::ControlThreadStuck)) else {
            return Ok(());
        };

        let facts = Facts {
            clock: cluster.clock(),
            map: &daemon.map,
            processes: Some(host.processes.iter().map(|(id, qemu)| (*id, qemu.life.clone())).collect()),
            heard: daemon.contact(now).heard.into_keys().chain([id]).collect(),
            has_majority: host.has_control,
            is_ready: true,
            clients: BTreeSet::new(),
        };
        // A host that gets the order late still passes it on for one round.
        let has_begun = daemon.participant.running().is_some();
        let round = daemon.participant.plan(now, &facts);
        host.shutdown_memory.clone_from(daemon.participant.memory());

        // A forced guest stops at once. A guest that is only asked obeys in half of the rounds.
        for (process, qemu) in &mut host.processes {
            if round.force.contains(process) {
                qemu.stop(now);
            } else if round.ask.contains(process) && qemu.runs_guest() && cluster.rng.one_in(2) {
                qemu.end(ExitReason::ShutDownByGuest);
                cluster.ended_for_shutdown.insert(*process);
            }
        }

        if let Some(command) = round.propose.filter(|_| host.has_control) {
            let was_down = cluster.map.is_shut_down();
            cluster.propose(Command::Shutdown(command));
            cluster.counts.resumptions += u64::from(was_down && !cluster.map.is_shut_down());
        }

        let activity = daemon.participant.activity(&daemon.map);
        let side = host.side(now);
        let is_over =
            has_begun && daemon.participant.order(now).is_some_and(|(_, left)| left == Duration::ZERO);
        if activity == Activity::Halting {
            cluster.note(format!("host {id} halts"));
            host.has_control = false;
            host.down_until = cluster.within(30) + Duration::from_secs(10);
        }

        let has_guests = host.processes.values().any(|qemu| qemu.runs_guest());
        let leaves_guest_running = activity == Activity::Halting && has_guests;
        let misses_deadline = activity != Activity::Halting && is_over;
        if leaves_guest_running || misses_deadline {
            return Err(Failure::new(
                Checker::Shutdown,
                format!("host {id} misses the deadline, or leaves a guest running"),
            ));
        }

        // Exchange shutdown reports with the daemons on the same side of the network.
        if let Some(report) =
            daemon.participant.report(now).filter(|_| activity != Activity::Idle && side.is_some())
        {
            for (other, host) in self.hosts.iter_mut().filter(|(_, host)| host.side(now) == side) {
                let Some(peer) = host.daemon.as_mut().filter(|it| !it.has(HostFault::ControlThreadStuck))
                else {
                    continue;
                };
                peer.participant.receive(now, &peer.map, id, report.clone());
                if let Some(answer) = peer.participant.report(now) {
                    daemon.participant.receive(now, &daemon.map, *other, answer);
                }
            }
        }

        // Put the daemon back, unless the host has halted.
        self.hosts
            .entry(id)
            .and_modify(|host| host.daemon = (activity != Activity::Halting).then_some(daemon));
        Ok(())
    }
}

impl Cluster {
    /// Proposes an agent's report. Checks that a VM stays switched on if its guest has powered off for the shutdown.
    pub(super) fn report(&mut self, command: Command) -> Result<bool, Failure> {
        let Command::Vm(VmCommand::Ended { vm, process, .. }) = command else {
            return Ok(self.propose(command));
        };
        let must_return =
            self.ended_for_shutdown.contains(&process) && self.map.vms[&vm].wanted == DesiredState::Running;
        let is_accepted = self.propose(command);
        if must_return && self.map.vms[&vm].wanted != DesiredState::Running {
            return Err(Failure::new(Checker::Shutdown, format!("the VM of process {process} stays off")));
        }
        Ok(is_accepted)
    }
}
