//! Chooses the steps of an update of the hosts (docs/design/control-plane.md#updates).
//!
//! ```text
//! Checking > Refreshing > Preparing > Draining > Rebooting > Settling > Returning
//!                           ^   v        v
//!                           Installing <-+
//! ```
//!
//! A host that needs no reboot goes from Preparing to Settling. Maintenance and the mover migrate the VMs.
//!
//! Promise: the cluster is checked right before each order, and every wait has a limit. The planner keeps only timers.

use crate::HostIndex;
use crate::migration::{evacuation, stranded_on};
use crate::moves::hold;
use crate::outage::{Outage, has_majority_without};
use crate::vms::{PendingReason, VmScheduler};
use alloc::collections::BTreeSet;
use alloc::{format, string::String, vec::Vec};
use holdfast_cluster::{
    ClusterMap, HostState, PlacementCommand, RebootPolicy, SingleCommand, TurnEnd, UpdateChange,
    UpdateCommand, UpdateStep, UpdateTurn, Vm,
};
use holdfast_types::text::name_some;
use holdfast_types::{Duration, HostId, ProcessIncarnation, Time, UnixSeconds, VolumeId};

/// Maximum time for which an update waits for a [`Delay::Obstacle`] to clear.
const OBSTACLE_SECONDS: u64 = 10 * 60;
/// Time limit for downloading the packages, and also for installing them.
const APT_SECONDS: u64 = 60 * 60;
/// Time limit for a step that waits for migrations, tasks or copies.
const WORK_SECONDS: u64 = 6 * 3600;
/// Time for which the cluster must be healthy and the host's daemon must not restart, both before the host's reboot and
/// after its update.
const STABLE_FOR: Duration = Duration::from_secs(10);
/// Minimum time between two updates of the reason for a wait, because each update changes the map.
const REASON_INTERVAL: Duration = Duration::from_secs(5);
const NO_MAJORITY: &str = "the control plane has no majority without it";

/// The reason why an update cannot take its next step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Delay {
    /// The cluster is doing something that will end by itself.
    Work(String),
    /// An operator may have to act.
    Obstacle(String),
}

impl Delay {
    pub fn into_reason(self) -> String {
        let (Self::Work(reason) | Self::Obstacle(reason)) = self;
        reason
    }
}

/// The leader's knowledge of the cluster and of the host in question.
#[derive(Clone, Debug)]
pub struct UpdateFacts<'a> {
    pub map: &'a ClusterMap,
    pub clock: UnixSeconds,
    pub voters: &'a [HostId],
    /// The problem for which an update waits (holdfast-health).
    pub problem: Option<Delay>,
    /// The volumes that clients other than VMs use through the host. `None` if the host is not ready.
    pub clients: Option<BTreeSet<VolumeId>>,
    /// The volumes among them with an NBD client. The map does not know such clients, and they have only one path.
    pub nbd_volumes: BTreeSet<VolumeId>,
}

/// The timers of the current step. A daemon that has lost them waits longer.
#[derive(Clone, Debug, Default)]
pub struct Updater {
    attempt: u64,
    began: Time,
    obstructed_since: Option<Time>,
    stable_since: Option<(ProcessIncarnation, Time)>,
    next_reason: Time,
}

impl Updater {
    /// Notes when a step begins. Hosts other than the leader call this instead of [`Self::plan`].
    pub fn follow(&mut self, now: Time, map: &ClusterMap) {
        let began = if self.attempt == map.update.attempt { self.began } else { now };
        *self = Self { attempt: map.update.attempt, began, ..Self::default() };
    }

    /// Returns the change to propose now.
    ///
    /// The change advances the rolling update, stops it after a timeout, or records a new reason for its wait.
    pub fn plan(&mut self, now: Time, facts: &UpdateFacts) -> Option<UpdateChange> {
        let update = &facts.map.update;
        let turn = update.running_turn()?;
        if self.attempt != update.attempt {
            self.follow(now, facts.map);
        }

        // Both timers are cleared here. They are set again below only if their condition still holds.
        let obstructed_since = self.obstructed_since.take();
        let stable_since = self.stable_since.take();
        let needs_stability = |change: &UpdateChange| {
            update.step == UpdateStep::Settling || *change == UpdateChange::Enter(UpdateStep::Rebooting)
        };
        let delay = match facts.next(turn) {
            Ok(change) if needs_stability(&change) => {
                // Before a reboot and after settling, the step must stay possible for `STABLE_FOR` under one incarnation
                // of the host's daemon.
                let run = facts.map.hosts.get(&turn.host)?.incarnation;
                let since = stable_since.filter(|(known, _)| *known == run).map_or(now, |(_, since)| since);
                self.stable_since = Some((run, since));
                if now.since(since) >= STABLE_FOR {
                    return Some(change);
                }
                Delay::Work("the cluster has yet to prove stable".into())
            }
            Ok(change) => return Some(change),
            Err(delay) => delay,
        };

        if matches!(delay, Delay::Obstacle(_)) {
            self.obstructed_since = Some(obstructed_since.unwrap_or(now));
        }

        let limit = match update.step {
            UpdateStep::Refreshing | UpdateStep::Installing => APT_SECONDS,
            UpdateStep::Rebooting => update.terms.boot_seconds,
            _ => WORK_SECONDS,
        };
        let reason = delay.into_reason();

        // Stop the update if an obstacle, or the step as a whole, has lasted too long.
        for (since, seconds) in [(self.obstructed_since, OBSTACLE_SECONDS), (Some(self.began), limit)] {
            if since.is_some_and(|since| now.since(since).as_millis() / 1000 >= seconds) {
                return Some(UpdateChange::Stop(format!("after {} min, {reason}", seconds / 60)));
            }
        }

        if now < self.next_reason || update.reason.as_ref() == Some(&reason) {
            return None;
        }
        self.next_reason = now + REASON_INTERVAL;
        Some(UpdateChange::Wait(reason))
    }
}

/// Returns the host whose maintenance the update gives up if the VM has no other host.
pub(crate) fn yielding_host(map: &ClusterMap, vm: &Vm) -> Option<HostId> {
    let host = map.host_held_by_update()?;
    // The operator has agreed that the VMs which cannot leave are off until the end of their host's turn.
    let has_stayed = vm.run.is_none() && vm.ended.as_ref().is_some_and(|ended| ended.host == host);
    let is_accepted = has_stayed && map.update.terms.allows_downtime && map.updating_host().is_some();
    (!is_accepted && !vm.is_temporary).then_some(host)
}

impl VmScheduler {
    /// Returns the next command that frees the host of an update for a VM that has no other.
    ///
    /// The update is stopped first, which fails if it has taken another step. Only a later decision ends the maintenance,
    /// when no order to install or to reboot can follow any more.
    pub(crate) fn free_held_host(
        &self,
        now: Time,
        clock: UnixSeconds,
        map: &ClusterMap,
    ) -> Option<SingleCommand> {
        let host = map.host_held_by_update()?;
        let is_due = |vm: &Vm| self.is_due(now, clock, map, vm);
        let hosts = core::cell::LazyCell::new(|| HostIndex::new(map).place_waiting(is_due));
        let mut due = map.real_vms().filter(|vm| is_due(vm));
        let vm = due.find(|vm| hosts.place(vm, clock) == Err(PendingReason::Update(host)))?;

        if map.updating_host().is_none() {
            return Some(SingleCommand::Placement(PlacementCommand::Recall { host }));
        }
        let change = UpdateChange::Stop(format!("virtual machine {} had no other host to start on", vm.name));
        Some(SingleCommand::Update(UpdateCommand::Advance {
            attempt: map.update.attempt,
            change,
            now: clock,
        }))
    }
}

/// Returns the reason why the update leaves a host out when its turn comes.
pub fn why_skipped(map: &ClusterMap, turn: &UpdateTurn) -> Option<&'static str> {
    if map.is_former_member(turn.host) || map.is_lost(turn.host) {
        return Some("it is lost, or has left the cluster");
    }
    // Somebody may be working on such a host, and would not expect its reboot.
    let is_reserved = map.is_in_maintenance(turn.host) && !turn.holds_maintenance;
    (is_reserved && !map.update.terms.includes_maintenance).then_some("it is in maintenance")
}

/// Checks that evacuated VMs could return to their hosts now.
pub fn check_returns_possible(map: &ClusterMap, clock: UnixSeconds) -> Result<(), Delay> {
    hold(map, clock)
        .map_or(Ok(()), |hold| Err(Delay::Obstacle(format!("no virtual machine returns while {hold}"))))
}

impl UpdateFacts<'_> {
    /// Returns the next change. This is the transition table of [`UpdateStep`].
    ///
    /// `turn` is the progress of the host that is being updated, and `turn.pending` counts its packages to install.
    /// Draining moves the host's VMs away. An error says why the update must wait.
    fn next(&self, turn: &UpdateTurn) -> Result<UpdateChange, Delay> {
        use UpdateChange::{End, Enter, Stop};
        use UpdateStep::*;
        let map = self.map;
        let update = &self.map.update;
        let host = turn.host;

        let will_reboot = match update.terms.reboot {
            RebootPolicy::IfNeeded => turn.needs_reboot,
            RebootPolicy::Always => turn.needs_reboot || !turn.has_rebooted,
            RebootPolicy::Never => false,
        };
        let must_drain = will_reboot || (turn.disturbs_guests && turn.pending > 0);

        match update.step {
            Checking => match why_skipped(map, turn) {
                Some(reason) => Ok(End(TurnEnd::Skipped(reason.into()))),
                None => self.check_health(host).map(|()| Enter(Refreshing)),
            },
            Refreshing | Installing | Rebooting => match &update.outcome {
                Some(Ok(())) if update.step == Rebooting => Ok(Enter(Settling)),
                Some(Ok(())) => Ok(Enter(Preparing)),
                Some(Err(error)) => Ok(Stop(error.clone())),
                None if map.is_former_member(host) => Ok(Stop("it has left the cluster".into())),
                None if update.step == Rebooting => Err(Delay::Work("it is not back from its reboot".into())),
                None => {
                    self.check_up(host)?;
                    Err(Delay::Work("apt has not finished".into()))
                }
            },
            Preparing if must_drain => self.check_absence(host).map(|()| Enter(Draining)),
            Preparing if turn.pending > 0 => self.check_restart(host).map(|()| Enter(Installing)),
            Preparing if turn.installed > 0 || turn.holds_maintenance => Ok(Enter(Settling)),
            Preparing => self.check_capabilities(turn).map(|()| End(TurnEnd::Done)),
            Draining if !map.is_in_maintenance(host) => {
                Ok(Stop("an operator has ended its maintenance".into()))
            }
            Draining => {
                self.check_absence(host)?;
                self.check_drained(host)?;
                Ok(Enter(if turn.pending > 0 { Installing } else { Rebooting }))
            }
            Settling => {
                self.check_health(host)?;
                self.check_capabilities(turn)?;
                Ok(if turn.holds_maintenance { Enter(Returning) } else { End(TurnEnd::Done) })
            }
            Returning
                if turn.stranded > 0 && map.hosts.get(&host).is_some_and(|it| it.failed_arrivals > 0) =>
            {
                Ok(Stop("the migrations back to it have failed; `holdfast task ls` shows why".into()))
            }
            Returning => self.check_health(host).and(self.check_returned(host)).map(|()| End(TurnEnd::Done)),
        }
    }

    fn check_up(&self, host: HostId) -> Result<(), Delay> {
        let is_up = self.map.hosts.get(&host).is_some_and(|it| it.state == HostState::Up);
        if is_up && self.clients.is_some() {
            Ok(())
        } else {
            Err(Delay::Obstacle("its daemon does not answer, or is still starting".into()))
        }
    }

    fn check_health(&self, host: HostId) -> Result<(), Delay> {
        self.check_up(host).and(self.problem.clone().map_or(Ok(()), Err))
    }

    /// Checks that the host still has all the capabilities that it had before the update. A lost capability raises no
    /// alarm while the host has no guests.
    fn check_capabilities(&self, turn: &UpdateTurn) -> Result<(), Delay> {
        let Some((before, now)) = turn.before.as_ref().zip(self.map.capabilities(turn.host)) else {
            return Ok(());
        };
        let programs = [
            ("QEMU", !before.qemu.is_empty() && now.qemu.is_empty()),
            ("the UEFI firmware", before.uefi && !now.uefi),
            ("the TPM emulator", before.tpm && !now.tpm),
        ];
        let programs = programs.into_iter().filter(|(_, is_lost)| *is_lost).map(|(name, _)| name.into());
        let is_lost = |id| before.networks.contains(&id) && !now.networks.contains(&id);
        let networks = self.map.networks.iter().filter(|(_, network)| is_lost(network.id));
        match Vec::from_iter(programs.chain(networks.map(|(name, _)| format!("network {name}")))) {
            lost if lost.is_empty() => Ok(()),
            lost => Err(Delay::Obstacle(format!(
                "it has lost {} since its turn began",
                name_some(lost.iter(), 5)
            ))),
        }
    }

    /// Checks that the host's daemon may restart, which ends its tasks.
    fn check_restart(&self, host: HostId) -> Result<(), Delay> {
        self.check_health(host)?;
        // A cluster with fewer than three voters loses its majority in any restart. Its clients just wait for the restart.
        let must_keep_majority = self.voters.len() > 2 && !self.map.update.terms.allows_downtime;
        if must_keep_majority && !has_majority_without(self.map, self.voters, host) {
            return Err(Delay::Obstacle(NO_MAJORITY.into()));
        }
        if self.map.unsettled_segments().any(|info| info.active.epoch != info.granted.epoch) {
            return Err(Delay::Work("segments are changing their owners or copies".into()));
        }
        let arrivals = self.map.vms.values().filter(|vm| is_on(vm, host)).filter_map(|vm| vm.migration);
        let arrivals = BTreeSet::from_iter(arrivals.map(|it| it.task));
        let mut running = self.map.tasks.values().filter(|task| task.ended.is_none());
        match running.find(|task| task.host == host || arrivals.contains(&task.id)) {
            Some(task) => {
                Err(Delay::Work(format!("task {} has not ended ({})", task.id.0, task.description)))
            }
            None => Ok(()),
        }
    }

    fn check_absence(&self, host: HostId) -> Result<(), Delay> {
        self.check_health(host)?;
        if self.map.update.step == UpdateStep::Preparing && self.map.real_vms().any(|vm| is_on(vm, host)) {
            check_returns_possible(self.map, self.clock)?;
        }
        let failing = stranded_on(self.map, host).next();
        if let Some(vm) = failing.filter(|_| self.map.update.step == UpdateStep::Draining) {
            let reason = format!("the migrations of {} fail; `holdfast task ls` shows why", vm.name);
            return Err(Delay::Obstacle(reason));
        }
        // Check the tasks before the downtime, because a task's workers count as clients too.
        self.check_restart(host)?;
        match self.downtime(host) {
            losses if losses.is_empty() || self.map.update.terms.allows_downtime => Ok(()),
            losses => Err(Delay::Obstacle(format!("its update would cause downtime: {}", losses.join("; ")))),
        }
    }

    /// Checks that only the VMs are left whose downtime [`Self::check_absence`] has accepted.
    fn check_drained(&self, host: HostId) -> Result<(), Delay> {
        let staying = evacuation(self.map, host).into_iter().filter(|it| it.to.is_err());
        let staying = BTreeSet::from_iter(staying.map(|it| it.vm));
        match self.map.vms.values().find(|vm| is_on(vm, host) && !staying.contains(&vm.id)) {
            Some(vm) => Err(Delay::Work(format!("virtual machine {} has not left", vm.name))),
            None => Ok(()),
        }
    }

    /// Checks that the mover has finished returning the host's VMs. The mover also finishes if some VMs cannot return.
    fn check_returned(&self, host: HostId) -> Result<(), Delay> {
        let is_away = |vm: &&Vm| vm.recalled_to() == Some(host);
        let Some(vm) = self.map.real_vms().map(|vm| &**vm).find(is_away) else { return Ok(()) };
        check_returns_possible(self.map, self.clock)
            .and(Err(Delay::Work(format!("virtual machine {} has not returned", vm.name))))
    }

    /// Describes everything that a reboot of the host would interrupt in spite of an evacuation.
    pub fn downtime(&self, host: HostId) -> Vec<String> {
        let list = |what: &str, volumes: BTreeSet<VolumeId>| {
            let names = name_some(volumes.iter().filter_map(|id| Some(&self.map.volumes.get(id)?.name)), 5);
            (!volumes.is_empty()).then(|| format!("{what} ({names})"))
        };
        let cut_off = self.clients.iter().flatten().copied().filter(|it| !self.has_other_paths(host, *it));
        let outage = Outage::of_planned_stop(self.map, self.voters, host);
        let resting = outage.blame_on_maintenance(self.map, self.voters, host);
        let of_storage = [
            outage.lacks_majority.then(|| NO_MAJORITY.into()),
            list("volumes have too few copies on other hosts", outage.stopped),
            resting.map(|names| format!("hosts in maintenance count as switched off ({names})")),
            list("iSCSI or NBD clients have no other path to their volumes", cut_off.collect()),
        ];
        let of_vms = evacuation(self.map, host)
            .into_iter()
            .filter_map(|it| Some(format!("virtual machine {} cannot leave ({})", it.name, it.to.err()?)));
        of_storage.into_iter().flatten().chain(of_vms).collect()
    }

    /// Returns true if the volume has initiators on the host, and each of them has a session on another host too.
    fn has_other_paths(&self, host: HostId, volume: VolumeId) -> bool {
        let initiators = |is_here: bool| {
            let open = self.map.sessions.iter().filter(|(key, it)| {
                key.volume == volume
                    && !it.ended
                    && !self.map.is_gateway_dead(it.gateway)
                    && (it.gateway.host == host) == is_here
            });
            BTreeSet::from_iter(open.map(|(key, _)| key.initiator()))
        };
        let here = initiators(true);
        !here.is_empty() && here.is_subset(&initiators(false)) && !self.nbd_volumes.contains(&volume)
    }
}

fn is_on(vm: &Vm, host: HostId) -> bool {
    vm.hosts().any(|it| it == host)
}
