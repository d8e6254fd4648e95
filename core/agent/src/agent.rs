//! The agent's memory of each process, and the choice of its next step.

use crate::cases::PROCESS_LOST;
use crate::devices::device_actions;
use crate::isolation::Isolation;
use crate::readiness::Signs;
use crate::{Action, Case, Freeze, HostFeatures, Outcome, Role, Step, launch};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{string::String, sync::Arc, vec::Vec};
use holdfast_cluster::{ClusterMap, DesiredState, HostState, StartGraph, Vm, VmExitKind, VmStall};
use holdfast_director::ha::{Contact, may_run_elsewhere};
use holdfast_types::{Duration, HostId, ProcessId, Time};
use holdfast_vm::{Launch, Lifecycle, PauseReason};

/// The longest time between two calls of [`Agent::plan`]. Also call it when the map or a process has changed, and
/// after each step.
pub const PLAN_INTERVAL: Duration = Duration::from_secs(2);
/// Interval between requests that a guest may ignore, and between attempts to repeat a failed disk request.
const REQUEST_INTERVAL: Duration = Duration::from_secs(10);
/// Delay after the first failure of an action. It doubles with each further failure.
const FIRST_DELAY: Duration = Duration::from_secs(1);
const MAX_DELAY: Duration = Duration::from_secs(30);
/// Time for which a guest must run after a disk error before it no longer counts as stalled.
const RECOVERED_AFTER: Duration = Duration::from_secs(5);
/// The shortest pause after which the guest's clock is set. The hardware clock is accurate only to a second.
const LONG_PAUSE: Duration = Duration::from_secs(3);
const START_RETURNED: &str = "its host's daemon has restarted, so its start order is checked again";

/// A QEMU process on this host.
#[derive(Clone, Debug)]
pub struct LocalProcess {
    /// The launch parameters, including later device changes.
    pub launch: Arc<Launch>,
    pub life: Lifecycle,
    /// True if QEMU has stopped answering.
    pub is_unresponsive: bool,
    /// True if the guest's TPM has stopped answering.
    pub is_tpm_stalled: bool,
    /// The number of resets that this daemon has seen, including the guest's own reboots.
    pub resets: u64,
    /// A number that rises whenever QEMU may have removed a device.
    pub removals: u64,
}

/// An action that must not be repeated yet.
#[derive(Debug)]
struct Delay {
    action: Action,
    length: Duration,
    until: Time,
}

/// The agent's memory of one process.
#[derive(Debug, Default)]
struct History {
    /// The actions in progress: at most one that is urgent, one that is not, and a thaw.
    running: Vec<Action>,
    delays: Vec<Delay>,
    /// The exit to report if the process disappears. It is `None` until the process has been started or seen.
    exit: Option<(VmExitKind, String)>,
    /// The disk sizes that the guest was last told.
    sizes: Vec<(u8, u64)>,
    /// The value of [`LocalProcess::removals`] at the last search for released devices.
    removals: u64,
    /// True if the guest was told to pause because this host is cut off, and the host is still cut off.
    is_held: bool,
    /// The start of the current pause. It is zero if the pause began before this agent did.
    paused_since: Option<Time>,
    needs_clock: bool,
    /// The last time at which a disk error kept the guest paused.
    disk_error: Option<Time>,
    signs: Signs,
    freeze: Freeze,
}

/// The decision state of one host's daemon.
#[derive(Debug)]
pub struct Agent {
    host: HostId,
    features: HostFeatures,
    isolation: Isolation,
    histories: BTreeMap<ProcessId, History>,
    has_planned: bool,
}

impl Agent {
    pub fn new(host: HostId, features: HostFeatures) -> Self {
        Self {
            host,
            features,
            isolation: Isolation::default(),
            histories: BTreeMap::new(),
            has_planned: false,
        }
    }

    pub fn features(&self) -> HostFeatures {
        self.features
    }

    pub fn set_features(&mut self, features: HostFeatures) {
        self.features = features;
    }

    /// Returns the steps to begin now. `contact` has the heartbeats that are younger than
    /// [`crate::HEARTBEAT_TIMEOUT`].
    ///
    /// The first `map` must be at least as new as the control plane's was when the daemon started. An older one may
    /// assign this host a VM that already runs elsewhere.
    pub fn plan(
        &mut self,
        now: Time,
        map: &ClusterMap,
        processes: &[LocalProcess],
        contact: &Contact,
    ) -> Vec<Step> {
        let assigned = assigned_processes(map, self.host);

        // The guests of a daemon that stops in good order run on under their leases.
        let is_stopped = map.hosts.get(&self.host).is_some_and(|host| host.state == HostState::Stopped);
        let at_risk =
            assigned.values().filter(|(_, vm)| !is_stopped && may_run_elsewhere(map, self.host, contact, vm));
        self.isolation.update(now, at_risk.map(|(_, vm)| vm.id));

        let existing: BTreeMap<ProcessId, &LocalProcess> =
            processes.iter().map(|p| (ProcessId(p.launch.process), p)).collect();
        let all: BTreeSet<ProcessId> = existing.keys().chain(assigned.keys()).copied().collect();
        self.histories.retain(|id, history| all.contains(id) || !history.running.is_empty());
        for (_, history) in self.histories.iter_mut().filter(|(id, _)| !all.contains(id)) {
            history.freeze = Freeze::default();
        }

        // Each process that exists or is assigned to this host gets at most one step: its first action that may begin.
        let graph = StartGraph::new(map);
        let is_first_plan = !core::mem::replace(&mut self.has_planned, true);
        let mut steps = Vec::new();
        for id in all {
            let process = existing.get(&id).copied();
            let (role, vm) = assigned.get(&id).copied().unzip();

            let case = Case {
                role,
                life: process.map(|process| &process.life),
                wanted: vm.map_or(DesiredState::Stopped, Vm::wanted_of_process),
                is_cut_off: vm
                    .is_some_and(|vm| self.isolation.is_cut_off(now, vm.id, map.takeover_time_of(self.host))),
                is_unresponsive: process.is_some_and(|process| process.is_unresponsive),
            };

            let history = self.histories.entry(id).or_default();
            // The order to start this VM may date from before a power cut. Return it to the leader, which alone knows
            // whether the VM's predecessors are still ready.
            let is_unstarted_at_boot = is_first_plan && process.is_none();
            if is_unstarted_at_boot && vm.is_some_and(|vm| graph.predecessors(vm).next().is_some()) {
                history.exit = Some((VmExitKind::Stopped, START_RETURNED.into()));
            }
            history.observe(now, &case);
            let resets = process.map_or(0, |process| process.resets);
            history.freeze.observe(now, &case, vm.and_then(|vm| vm.stall), resets);

            // List the possible actions, the most urgent first. Those for the devices come last.
            let mut actions = Vec::from_iter(history.lifecycle_action(&case));
            if let (Some(vm), Some(process)) = (vm, process) {
                actions.extend(history.stall_report(now, vm, &case, process));
                actions.extend(history.freeze.is_thaw_due(&case).then_some(Action::Thaw));
                if runs_undisturbed(&case) {
                    actions.extend(history.signs.action(now, map, &graph, vm));
                    if history.needs_clock {
                        actions.push(Action::SetClock);
                    }
                    // A request to unplug cannot be cancelled, so a guest may release a device that is wanted again.
                    if process.removals != history.removals {
                        actions.push(Action::FindReleased(process.removals));
                    }
                    let wanted = launch(map, &self.features, vm, id);
                    actions.extend(device_actions(map, vm, (&process.launch, &wanted), &history.sizes));
                }
            }

            if let Some(action) = actions.into_iter().find(|action| history.may_begin(now, action)) {
                let is_repeat = history.begin(&action);
                steps.push(Step { process: id, vm: vm.map(|vm| vm.id), action, is_repeat });
            }
        }

        steps
    }

    /// Records the end of a step.
    pub fn finish(&mut self, now: Time, step: &Step, outcome: Outcome) {
        let Some(history) = self.histories.get_mut(&step.process) else { return };
        let action = &step.action;
        history.running.retain(|running| running != action);
        let earlier = history.delays.extract_if(.., |delay| delay.action == *action).last();
        if *action == Action::Thaw {
            history.freeze.finish_thaw(now, &outcome);
        }

        let length = match (action, outcome) {
            (Action::Start, Outcome::Failed(reason)) => {
                return history.exit = Some((VmExitKind::Refused, reason));
            }
            (Action::Grow(sizes), Outcome::Done) => return history.sizes = sizes.clone(),
            (Action::FindReleased(removals), Outcome::Done) => return history.removals = *removals,
            (Action::PingAgent, Outcome::Done) => return history.signs.answered = Some(now),
            (Action::PingAgent, _) => FIRST_DELAY,
            (Action::Thaw, Outcome::Done) => return,
            (Action::Thaw, _) if !history.freeze.is_unknown() => FIRST_DELAY,
            // Do not retry after a failure. A guest without a working agent has to correct its clock by itself.
            (Action::SetClock, Outcome::Done | Outcome::Failed(_)) => return history.needs_clock = false,
            (_, Outcome::Failed(_) | Outcome::NoGuestAgent) => {
                earlier.map_or(FIRST_DELAY, |delay| MAX_DELAY.min(Duration(2 * delay.length.0)))
            }
            (Action::ShutDown | Action::Pause | Action::RetryDisk | Action::SetClock, _) => REQUEST_INTERVAL,
            _ => return,
        };
        history.delays.push(Delay { action: action.clone(), length, until: now + length });
    }

    /// Returns the record in which a freeze must be begun before the guest is asked. Plan again after changing it.
    pub fn freeze(&mut self, process: ProcessId) -> Option<&mut Freeze> {
        let history = self.histories.get_mut(&process)?;
        // The backoff from a time without a guest agent must not prolong a freeze.
        history.delays.retain(|delay| delay.action != Action::Thaw || delay.length <= FIRST_DELAY);
        Some(&mut history.freeze)
    }

    /// Returns the time after which [`Agent::plan`] must be called again.
    pub fn next_plan_in(&self, now: Time) -> Duration {
        let deadlines = self.histories.values().filter_map(|history| history.freeze.deadline());
        deadlines.map(|at| at.max(now).since(now)).fold(PLAN_INTERVAL, Duration::min)
    }

    /// Returns true if the guest was told to pause because this host is cut off. QEMU's state does not show this: QEMU
    /// confirms a pause only after the guest's disk requests complete, and they hang on an isolated host.
    pub fn holds_paused(&self, process: ProcessId) -> bool {
        self.histories.get(&process).is_some_and(|history| history.is_held)
    }
}

impl History {
    fn observe(&mut self, now: Time, case: &Case<'_>) {
        self.is_held &= case.is_cut_off;
        let is_held = self.is_held;
        self.delays
            .retain(|delay| now < delay.until + MAX_DELAY && (is_held || delay.action != Action::Pause));
        // A process from an earlier daemon counts as starting until QEMU has reported its state.
        let Some(life) = case.life.filter(|life| **life != Lifecycle::Starting) else { return };
        let is_adopted = self.exit.is_none();
        self.exit.get_or_insert_with(lost);
        if *life == Lifecycle::Paused(PauseReason::IoError) {
            self.disk_error = Some(now);
        }
        let is_paused = is_held
            || matches!(
                life,
                Lifecycle::Paused(PauseReason::ByUs | PauseReason::IoError | PauseReason::Outgoing)
            );
        let since = self.paused_since.unwrap_or(if is_adopted { Time(0) } else { now });
        if !is_paused && self.paused_since.is_some() {
            self.needs_clock |= since == Time(0) || now.since(since) >= LONG_PAUSE;
        }
        self.paused_since = is_paused.then_some(since);
    }

    fn lifecycle_action(&self, case: &Case<'_>) -> Option<Action> {
        match (case.action()?, self.exit.clone()) {
            (Action::Start, Some((kind, reason))) => Some(Action::ReportExit(kind, reason)),
            (action, _) => Some(action),
        }
    }

    fn stall_report(&self, now: Time, vm: &Vm, case: &Case<'_>, process: &LocalProcess) -> Option<Action> {
        let has_disk_error = self.disk_error.is_some_and(|at| now.since(at) < RECOVERED_AFTER);
        let is_thaw_overdue = self.freeze.is_overdue();
        let is_disconnected = process.launch.interfaces.iter().any(|it| it.is_unplugging);
        let stall = case
            .is_unresponsive
            .then_some(VmStall::Unresponsive)
            .or(has_disk_error.then_some(VmStall::DiskError))
            .or(process.is_tpm_stalled.then_some(VmStall::Tpm))
            .or(is_thaw_overdue.then_some(VmStall::ThawOverdue))
            .or(is_disconnected.then_some(VmStall::Disconnected));
        let is_current = case.reports_stalls() && case.life?.is_alive();
        let may_report = is_current && !case.is_cut_off;
        (may_report && stall != vm.stall).then_some(Action::ReportStall(stall))
    }

    fn may_begin(&self, now: Time, action: &Action) -> bool {
        !self.running.iter().any(|running| action.waits_for(running))
            && !self.delays.iter().any(|delay| delay.action == *action && now < delay.until)
    }

    /// Records the start of an action. Returns true if it is a repetition.
    fn begin(&mut self, action: &Action) -> bool {
        self.exit.get_or_insert_with(lost);
        self.is_held |= *action == Action::Pause;
        if *action == Action::Thaw {
            self.freeze.begin_thaw();
        }
        self.running.push(action.clone());
        self.delays.iter().any(|delay| delay.action == *action)
    }
}

fn lost() -> (VmExitKind, String) {
    (VmExitKind::Lost, PROCESS_LOST.into())
}

/// Returns true if the guest runs, and its devices and clock may be changed.
fn runs_undisturbed(case: &Case<'_>) -> bool {
    let runs = case.role == Some(Role::Active) && case.life == Some(&Lifecycle::Running);
    runs && case.wanted != DesiredState::Stopped && !case.is_cut_off && !case.is_unresponsive
}

/// Returns the processes that the map assigns to `host`, with their roles and VMs.
pub(crate) fn assigned_processes(map: &ClusterMap, host: HostId) -> BTreeMap<ProcessId, (Role, &Vm)> {
    let mut assigned = BTreeMap::new();
    for vm in map.vms.values() {
        let Some(run) = vm.run else { continue };
        let (role, other_role) = match (run.loading_memory, vm.migration) {
            (true, _) => (Role::Loading, Role::Outgoing),
            (false, Some(_)) => (Role::Sending, Role::Incoming),
            (false, None) => (Role::Active, Role::Incoming),
        };
        if run.host == host {
            assigned.insert(run.process, (role, &**vm));
        }
        if let Some(other) = vm.migration.filter(|m| m.host == host && !m.has_exited) {
            assigned.insert(other.process, (other_role, vm));
        }
    }
    assigned
}
