//! A host's part in the shutdown of the whole cluster, and in the next start (docs/design/control-plane.md#shutdown).
//!
//! The hosts pass the order to each other, and each keeps the deadline by its own monotonic clock. A shutdown therefore
//! needs neither its client, nor a leader, nor a majority. The order lives only in memory, so it ends with the power.

mod timetable;

pub use timetable::{Timetable, Turn};

use crate::Action;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use holdfast_cluster::{
    ClusterMap, ShutdownCommand, ShutdownMemory, ShutdownOrder, ShutdownPhase, ShutdownReport, VmExitKind,
    VmRun,
};
use holdfast_types::{Duration, HostId, ProcessId, Time, UnixSeconds, VmId, VolumeId};
use holdfast_vm::Lifecycle;

/// Interval between two requests to a guest. A guest that is still booting ignores them.
const REQUEST_INTERVAL: Duration = Duration::from_secs(3);
/// The longest time for which the requests to the guests wait until the map has the order.
const RECORD_WAIT: Duration = Duration::from_secs(3);
/// Time for which a guest's exit is still attributed to a shutdown that was cancelled after the guest was asked.
/// The VM also starts again after a later exit, because the map has marked it.
const LATE_EXIT: Duration = Duration::from_secs(3600);
/// Maximum age of a report that still proves that its host is back.
const FRESH: Duration = Duration::from_secs(5);
/// The longest wait for a tie-breaker host. No VM needs that host, and nothing restarts its daemon if the host never lost
/// power.
const TIE_BREAKER_SECONDS: u64 = 60;

/// The facts from which a host decides.
#[derive(Clone, Debug)]
pub struct Facts<'a> {
    pub clock: UnixSeconds,
    pub map: &'a ClusterMap,
    /// `None` until the daemon has looked for its processes.
    pub processes: Option<BTreeMap<ProcessId, Lifecycle>>,
    /// The hosts whose heartbeats arrive.
    pub heard: BTreeSet<HostId>,
    pub has_majority: bool,
    /// See [`ShutdownReport::is_ready`].
    pub is_ready: bool,
    /// See [`ShutdownReport::clients`].
    pub clients: BTreeSet<VolumeId>,
}

/// The actions of one round. Save [`Participant::memory`] before executing them, and exchange the reports afterwards.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Round {
    /// The processes whose guests are asked to shut down.
    pub ask: Vec<ProcessId>,
    pub force: Vec<ProcessId>,
    /// A command to propose. Later rounds repeat it until the map shows its effect.
    pub propose: Option<ShutdownCommand>,
}

/// The activity of a host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Activity {
    Idle,
    StoppingGuests,
    /// The daemon must stop now.
    Halting,
    AwaitingHosts,
}

/// The state of one daemon.
#[derive(Debug, Default)]
pub struct Participant {
    host: HostId,
    memory: ShutdownMemory,
    /// The order, and its deadline.
    order: Option<(ShutdownOrder, Time)>,
    /// True once a round has run with the current order, so that the other hosts could learn of the order.
    has_told_others: bool,
    /// The last report of each host, this one included, and its time.
    reports: BTreeMap<HostId, (ShutdownReport, Time)>,
    /// The VMs of all hosts for which the shutdown still waits.
    running: BTreeSet<VmId>,
    asked: BTreeMap<ProcessId, Time>,
    last_round: Time,
    has_majority: bool,
    /// The time for which this daemon has awaited the other hosts without a majority. `waited` is the time with a
    /// majority, and only that ends the wait.
    waited_alone: Duration,
    waited: Duration,
}

impl Participant {
    pub fn new(now: Time, host: HostId, memory: ShutdownMemory) -> Self {
        let asked = memory.covered.iter().map(|process| (*process, now)).collect();
        Self { host, memory, asked, last_round: now, ..Self::default() }
    }

    /// Accepts an operator's order to shut down, and assigns the order's number.
    pub fn request(&mut self, now: Time, map: &ClusterMap, order: ShutdownOrder) {
        self.drop_if_over(map);
        let number = self.order.map_or(map.shutdown.number + 1, |(known, _)| known.number);
        self.adopt(ShutdownOrder { number, ..order }, now + order.length);
    }

    pub fn receive(&mut self, now: Time, map: &ClusterMap, from: HostId, report: ShutdownReport) {
        self.drop_if_over(map);
        if let Some((order, left)) = report.order.filter(|(order, _)| !is_over(order, map, self.has_majority))
        {
            self.adopt(order, now + left);
        }
        self.reports.insert(from, (report, now));
    }

    /// Merges `new` into the current order, or makes it the current order. The earlier deadline applies.
    fn adopt(&mut self, new: ShutdownOrder, deadline: Time) {
        if self.order.is_none() {
            self.reports.clear();
            self.has_told_others = false;
            self.memory.halted_for = None;
        }
        let (order, end) = self.order.get_or_insert((new, deadline));
        if deadline < *end {
            order.length = new.length;
            *end = deadline;
        }
        order.number = order.number.max(new.number);
        order.waits_for_clients |= new.waits_for_clients;
        order.is_unconfirmed &= new.is_unconfirmed;
    }

    /// Forgets an order that was cancelled, or that the majority might have refused.
    pub fn drop_if_over(&mut self, map: &ClusterMap) {
        self.order
            .take_if(|(order, _)| is_over(order, map, self.has_majority) && self.memory.halted_for.is_none());
    }

    /// Decides the next round. Call this at least once a second.
    ///
    /// A round is this host's next actions in a shutdown of the cluster: the guests to stop, and a command to propose.
    /// This also renews the report that the host sends to the others.
    pub fn plan(&mut self, now: Time, facts: &Facts<'_>) -> Round {
        let since_last_round = now.since(core::mem::replace(&mut self.last_round, now));
        self.has_majority = facts.has_majority;
        self.drop_if_over(facts.map);

        // The new report replaces the previous one, but keeps its record of the guests that were forced off.
        let previous = self.reports.remove(&self.host);
        let forced = previous.map(|(own_report, _)| own_report.forced).unwrap_or_default();
        let mut own_report = ShutdownReport {
            is_ready: facts.is_ready,
            forced,
            clients: facts.clients.clone(),
            ..Default::default()
        };

        let mut round = Round::default();
        match self.order(now) {
            Some((order, left)) => {
                let table = Timetable::new(facts.map, order.length);
                let elapsed = Duration(order.length.0.saturating_sub(left.0));
                self.stop_guests(facts, &table, elapsed, &mut own_report, &mut round);

                // The first round under an order never halts, so that the other hosts learn of the order first.
                let is_first_round = !core::mem::replace(&mut self.has_told_others, true);
                if !is_first_round {
                    self.approach_halt(facts, &table, elapsed, order, &mut round);
                }
            }
            None => self.forget(facts),
        }
        self.reports.insert(self.host, (own_report, now));

        match self.activity(facts.map) {
            Activity::AwaitingHosts => round.propose = self.await_hosts(facts, since_last_round),
            _ => (self.waited, self.waited_alone) = Default::default(),
        }
        round.propose = round.propose.or_else(|| self.report_requests(facts));
        round
    }

    /// Returns the command that marks the guests that were asked, until the map has them. The requests themselves cannot
    /// wait for a majority.
    fn report_requests(&self, facts: &Facts<'_>) -> Option<ShutdownCommand> {
        if self.asked.is_empty() || !facts.has_majority {
            return None;
        }

        let unmarked = facts.map.vms.values().flat_map(|vm| vm.unmarked_processes());
        let processes = BTreeSet::from_iter(unmarked.filter(|process| self.asked.contains_key(process)));
        (!processes.is_empty()).then_some(ShutdownCommand::Asked { processes, now: facts.clock })
    }

    fn stop_guests(
        &mut self,
        facts: &Facts<'_>,
        table: &Timetable<'_>,
        elapsed: Duration,
        own: &mut ShutdownReport,
        round: &mut Round,
    ) {
        let runs = || facts.map.vms.values().filter_map(|vm| Some((vm, vm.run?)));
        self.running =
            runs().filter(|(vm, run)| self.may_run(facts, vm.id, *run)).map(|(vm, _)| vm.id).collect();

        // The leader would start a quick guest again if its exit reached the map before the order.
        let may_ask = facts.map.is_shut_down() || !facts.has_majority || elapsed >= RECORD_WAIT;
        for (vm, VmRun { process, .. }) in runs().filter(|(_, run)| run.host == self.host) {
            own.running.extend(self.running.get(&vm.id));
            if !facts.processes.as_ref().and_then(|all| all.get(&process)).is_some_and(Lifecycle::is_alive) {
                continue;
            }
            self.memory.covered.insert(process);
            if elapsed >= table.turn(vm).force {
                self.memory.forced.insert(process);
                own.forced.insert(vm.id);
                round.force.push(process);
            } else if may_ask
                && table.is_due(vm, elapsed, &self.running)
                && self.asked.get(&process).is_none_or(|at| self.last_round.since(*at) >= REQUEST_INTERVAL)
            {
                self.asked.insert(process, self.last_round);
                round.ask.push(process);
            }
        }
    }

    /// Returns true while the shutdown must wait for a process. With a majority, it waits until the map has the exit.
    fn may_run(&self, facts: &Facts<'_>, vm: VmId, run: VmRun) -> bool {
        let exists = |all: &BTreeMap<ProcessId, Lifecycle>| {
            all.get(&run.process).is_some_and(|life| life.exit_reason().is_none())
        };
        match self.report_of_participant(run.host) {
            _ if run.host == self.host => facts.has_majority || facts.processes.as_ref().is_none_or(exists),
            // The guests of a daemon that has fallen silent may still write to this host's disks.
            Some(report) => {
                report.running.contains(&vm) || facts.has_majority && facts.heard.contains(&run.host)
            }
            None => facts.heard.contains(&run.host) || self.reports.contains_key(&run.host),
        }
    }

    fn report_of_participant(&self, host: HostId) -> Option<&ShutdownReport> {
        self.reports.get(&host).map(|(report, _)| report).filter(|it| it.order.is_some() || it.is_halting)
    }

    /// Proposes the shutdown's next command, and halts this host once the guests of all hosts have ended and the wait for
    /// other hosts and clients is over. At the latest time that `table` allows, the host halts in any case.
    fn approach_halt(
        &mut self,
        facts: &Facts<'_>,
        table: &Timetable<'_>,
        elapsed: Duration,
        order: ShutdownOrder,
        round: &mut Round,
    ) {
        let all_know =
            facts.heard.iter().all(|host| *host == self.host || self.report_of_participant(*host).is_some());
        let has_clients =
            !facts.clients.is_empty() || self.reports().any(|(_, report)| !report.clients.is_empty());
        let waits_for_clients = order.waits_for_clients && has_clients;
        let is_guest_time_over = elapsed >= table.end_of_guests();
        let is_wait_over = (all_know && !waits_for_clients) || is_guest_time_over;
        let is_done = self.running.is_empty() && is_wait_over;

        // Once the order is confirmed, the map must record it first, and the halt afterwards.
        let is_recorded = facts.map.shutdown.number >= order.number;
        round.propose = if order.is_unconfirmed {
            None
        } else if !is_recorded {
            Some(ShutdownCommand::Begin { order, now: facts.clock })
        } else if is_done || (is_guest_time_over && !self.hears_guests(facts)) {
            Some(ShutdownCommand::Halt { number: facts.map.shutdown.number })
        } else {
            None
        };

        // With a majority, the log decides between the halt and a cancellation.
        let is_final = is_recorded && facts.map.shutdown.phase == ShutdownPhase::Halted;
        let may_halt = is_done && (is_final || !facts.has_majority);
        if may_halt || elapsed >= table.latest_halt() {
            self.memory.halted_for = Some(order);
            // Force all live processes, because one side of a migration may still exist on this host.
            round.force = facts
                .processes
                .iter()
                .flatten()
                .filter(|(_, life)| life.is_alive())
                .map(|(id, _)| *id)
                .collect();
        }
    }

    fn hears_guests(&self, facts: &Facts<'_>) -> bool {
        self.running
            .iter()
            .filter_map(|vm| facts.map.vms.get(vm)?.run)
            .any(|run| facts.heard.contains(&run.host))
    }

    /// Forgets the processes whose exits are reported, and those that have outlived a shutdown.
    fn forget(&mut self, facts: &Facts<'_>) {
        let (Some(processes), ShutdownMemory { covered, forced, halted_for }) =
            (&facts.processes, &mut self.memory)
        else {
            return;
        };
        self.asked.retain(|_, at| self.last_round.since(*at) < LATE_EXIT);
        covered.retain(|id| {
            processes.get(id).is_some_and(|life| !life.is_alive() || self.asked.contains_key(id))
        });
        forced.retain(|id| processes.contains_key(id));
        halted_for.take_if(|_| facts.is_ready);
    }

    fn await_hosts(&mut self, facts: &Facts<'_>, step: Duration) -> Option<ShutdownCommand> {
        let counter = if facts.has_majority { &mut self.waited } else { &mut self.waited_alone };
        *counter = *counter + step;
        let is_due = self.missing_hosts(facts.map).is_empty() || self.wait_left(facts.map) == Duration::ZERO;
        (is_due && facts.has_majority && facts.map.is_shut_down())
            .then_some(ShutdownCommand::Resume { number: facts.map.shutdown.number, now: facts.clock })
    }

    pub fn activity(&self, map: &ClusterMap) -> Activity {
        match (self.order, self.memory.halted_for) {
            (Some(_), Some(_)) => Activity::Halting,
            (Some(_), None) => Activity::StoppingGuests,
            (None, None) if !map.is_shut_down() => Activity::Idle,
            (None, _) => Activity::AwaitingHosts,
        }
    }

    /// Returns the order, and the time until its deadline.
    pub fn order(&self, now: Time) -> Option<(ShutdownOrder, Duration)> {
        self.order.map(|(order, deadline)| (order, deadline.since(now)))
    }

    /// Returns this host's report for the other hosts, or `None` until a round has produced one.
    pub fn report(&self, now: Time) -> Option<ShutdownReport> {
        // A halting daemon leaves the order out of its report. Otherwise it could stop a daemon that an operator has
        // started again.
        let is_halting = self.order.and(self.memory.halted_for).is_some();
        let (own, _) = self.reports.get(&self.host)?;
        Some(ShutdownReport { order: self.order(now).filter(|_| !is_halting), is_halting, ..own.clone() })
    }

    pub fn reports(&self) -> impl Iterator<Item = (HostId, &ShutdownReport)> {
        self.reports.iter().map(|(host, (report, _))| (*host, report))
    }

    /// Returns the VMs for which the shutdown still waits. `None` before its first round.
    pub fn running(&self) -> Option<&BTreeSet<VmId>> {
        self.has_told_others.then_some(&self.running)
    }

    pub fn has_majority(&self) -> bool {
        self.has_majority
    }

    pub fn memory(&self) -> &ShutdownMemory {
        &self.memory
    }

    /// Returns the hosts for which the start still waits.
    pub fn missing_hosts(&self, map: &ClusterMap) -> Vec<HostId> {
        let is_back = |(report, at): &(ShutdownReport, Time)| {
            report.is_ready && !report.is_halting && self.last_round.since(*at) < FRESH
        };
        // Without a majority no daemon becomes ready, so only hosts that have sent no report count as missing then.
        let is_missing = |host: &HostId| match self.reports.get(host) {
            Some(report) => self.has_majority && !(is_back(report) && map.is_responsive(*host)),
            None => true,
        };
        map.expected_hosts().filter(is_missing).collect()
    }

    /// Returns the time until the missing hosts count as failed.
    pub fn wait_left(&self, map: &ClusterMap) -> Duration {
        let seconds = self.memory.halted_for.map_or(map.shutdown.wait_seconds, |order| order.wait_seconds);
        let missing = self.missing_hosts(map);
        let lacks_only_votes =
            self.has_majority && !missing.is_empty() && missing.iter().all(|host| map.is_tie_breaker(*host));
        let seconds = if lacks_only_votes { seconds.min(TIE_BREAKER_SECONDS) } else { seconds };
        let waited = if self.has_majority { self.waited } else { self.waited_alone };
        Duration(Duration::from_secs(seconds).0.saturating_sub(waited.0))
    }

    /// If a cluster shutdown caused the exit that `action` reports, changes the report to say so.
    pub fn explain(&self, process: ProcessId, action: &mut Action) {
        let (kind, reason) = match action {
            Action::ReportExit(VmExitKind::ShutDown, _) if self.memory.covered.contains(&process) => {
                (VmExitKind::WithCluster, "the guest powered off for the shutdown of the cluster")
            }
            Action::ReportExit(VmExitKind::Stopped, _) if self.memory.forced.contains(&process) => {
                (VmExitKind::ForcedOff, "the guest did not power off in time for the shutdown of the cluster")
            }
            _ => return,
        };
        *action = Action::ReportExit(kind, reason.into());
    }
}

fn is_over(order: &ShutdownOrder, map: &ClusterMap, has_majority: bool) -> bool {
    order.number <= map.shutdown.number && !map.is_shut_down() || order.is_unconfirmed && has_majority
}
