//! The problems that guests and clients experience. They are found without a known cause (docs/design/alarms.md#health).

use crate::HealthFacts;
use crate::segments::name_list;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::{format, string::String, vec::Vec};
use holdfast_alarm::{Code, ObjectType, Problem, Severity, Subject};
use holdfast_cluster::{ClientReport, ClusterMap, DesiredState, StartGraph, Vm};
use holdfast_director::HostIndex;
use holdfast_director::ha::needs_confirmation;
use holdfast_types::{Duration, HostId, ProcessId, Time, VmId, VolumeId};
use holdfast_vm::{Lifecycle, PauseReason};

/// Time for which a request or a VM may wait before that is a problem.
const PATIENCE: Duration = Duration::from_secs(30);
/// Maximum length of each list in a report, which keeps heartbeats small.
const MAX_REPORTED: usize = 256;

/// The state of a guest, as its host sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GuestState {
    /// The guest runs, or has suspended itself.
    Running,
    /// The guest is paused or frozen, because another host may start its VM.
    Frozen,
    Down,
}

impl GuestState {
    /// Returns the state of a process's guest. `is_held` is true if the agent or the watchdog keeps the guest from
    /// running.
    pub fn of(life: &Lifecycle, is_held: bool, is_unresponsive: bool) -> Self {
        match life {
            _ if life.is_alive() && is_held => Self::Frozen,
            Lifecycle::Running | Lifecycle::Paused(PauseReason::Asleep) if !is_unresponsive => Self::Running,
            _ => Self::Down,
        }
    }
}

/// For each watched VM that does not run, the time since which it has not run.
#[derive(Debug, Default)]
pub struct ClientWatch(BTreeMap<VmId, Time>);

impl ClientWatch {
    /// Returns this host's report. `requests` has the start of each volume's oldest unanswered request. The host that
    /// `leads` also watches the VMs that have no host.
    pub fn report(
        &mut self,
        now: Time,
        map: &ClusterMap,
        (me, leads): (HostId, bool),
        requests: &[(VolumeId, Time)],
        guest: impl Fn(ProcessId) -> GuestState,
    ) -> ClientReport {
        let graph = StartGraph::new(map);
        let before = core::mem::take(&mut self.0);
        let mut frozen = Vec::new();
        for vm in map.real_vms().filter(|vm| vm.run.map_or(leads, |run| run.host == me)) {
            match vm.run.map_or(GuestState::Down, |run| guest(run.process)) {
                GuestState::Frozen => frozen.push(vm.id),
                // After a shutdown, many VMs wait for their turn. A VM that no host can take has its own problem.
                GuestState::Down if map.is_shut_down() || vm.resumes_in_place && vm.run.is_none() => {}
                GuestState::Down if should_run(map, &graph, vm) => {
                    _ = self.0.insert(vm.id, before.get(&vm.id).copied().unwrap_or(now))
                }
                GuestState::Down | GuestState::Running => {}
            }
        }
        frozen.truncate(MAX_REPORTED);
        ClientReport {
            waiting: overdue(now, requests.iter().copied()),
            frozen,
            down: overdue(now, self.0.clone()),
        }
    }
}

fn overdue<T>(now: Time, waiting: impl IntoIterator<Item = (T, Time)>) -> Vec<T> {
    waiting
        .into_iter()
        .filter(|(_, since)| now >= *since + PATIENCE)
        .map(|(it, _)| it)
        .take(MAX_REPORTED)
        .collect()
}

fn should_run(map: &ClusterMap, graph: &StartGraph, vm: &Vm) -> bool {
    vm.wanted == DesiredState::Running
        && vm.creation_task.is_none()
        // A rollback does not begin while the host of the old process is silent.
        && (map.rollback_of(vm).is_none() || vm.run.is_some_and(|run| !map.is_responsive(run.host)))
        && !graph.is_waiting(vm)
}

/// Returns the problems of guests and clients. A VM with a critical problem among the `known` ones gets no second one,
/// unless its host is away.
pub(crate) fn client_problems(facts: &HealthFacts<'_>, known: &[Problem]) -> Vec<Problem> {
    let map = facts.map;
    let mut found = Vec::new();

    let waiting = facts.clients.values().flat_map(|report| &report.waiting);
    let volumes = BTreeSet::from_iter(waiting.filter_map(|volume| map.export_name(*volume)));
    if !volumes.is_empty() {
        let names = name_list("volume", volumes.iter().map(String::as_str).collect());
        let what = format!("requests to {names} have waited for more than {} s", PATIENCE.as_millis() / 1000);
        found.push(Problem::new(Code::IoWaiting, Subject::cluster(), what).affecting(volumes.len()));
    }

    // Collect the names of the VMs that already have a problem which explains why they are down.
    let explained = BTreeSet::from_iter(
        known
            .iter()
            .filter(|problem| {
                problem.subject.object_type == ObjectType::Vm && problem.severity == Severity::Critical
            })
            .map(|problem| &problem.subject.id),
    );

    // Group the frozen VMs, and those that are down but should run, by problem and host.
    let graph = StartGraph::new(map);
    let mut groups: BTreeMap<(Code, Option<HostId>), Vec<&Vm>> = BTreeMap::new();
    for vm in map.real_vms() {
        let host = vm.run.map(|run| run.host);

        // Consult the report of the VM's host, or all reports if the VM has no host.
        let reporters = match host {
            Some(host) => host..=host,
            None => HostId(0)..=HostId(u16::MAX),
        };
        let reports = || facts.clients.range(reporters.clone()).map(|(_, report)| report);

        // A host without a majority does not know what has become of the other hosts' VMs.
        let is_away = facts.isolation.is_none() && host.is_some_and(|host_id| !map.is_responsive(host_id));
        let is_frozen = reports().any(|report| report.frozen.contains(&vm.id));
        let is_reported = reports().any(|report| report.down.contains(&vm.id));
        let is_down = is_away || is_reported && !explained.contains(&vm.name);
        if is_frozen {
            groups.entry((Code::VmFrozen, host)).or_default().push(vm);
        } else if is_down && should_run(map, &graph, vm) {
            groups.entry((Code::VmDown, host)).or_default().push(vm);
        }
    }

    // Report each group once, and say what prevents a failover.
    let hosts = core::cell::LazyCell::new(|| HostIndex::with_waiting_placed(map));
    for ((code, host), vms) in groups {
        let mut problem = describe(map, code, host, &vms);
        if problem.code == Code::VmDown
            && host.is_some_and(|host| !map.is_responsive(host))
            && let Some((vm, why)) =
                vms.iter().find_map(|vm| Some((vm, hosts.obstacle_to_failover(vm, facts.now)?)))
        {
            problem = problem.advice(format!("{} cannot fail over, because {why}", vm.name));
        }
        found.push(problem);
    }
    found
}

/// Returns one problem for VMs of the same host that are frozen or down, as `code` says. `host` is `None` for VMs that
/// have no host yet.
fn describe(map: &ClusterMap, code: Code, host: Option<HostId>, vms: &[&Vm]) -> Problem {
    let names = name_list("virtual machine", vms.iter().map(|vm| vm.name.as_str()).collect());
    let is = if vms.len() == 1 { "is" } else { "are" };

    let problem = |code, subject, what: String| Problem::new(code, subject, what).affecting(vms.len());
    let Some(host_id) = host else {
        return problem(code, Subject::cluster(), format!("{names} {is} still waiting to be started"));
    };

    let host = map.host_name(host_id);
    let subject = Subject::new(ObjectType::Host, host_id);
    if code == Code::VmFrozen {
        return problem(code, subject, format!("{names} {is} frozen on {host}"));
    }
    if map.is_responsive(host_id) {
        return problem(code, subject, format!("{names} should run on {host}, but {is} not running"));
    }

    // The host is silent. A VM may be able to leave it once an operator confirms that the host is off.
    let awaits_confirmation = |vm: &Vm| {
        let may_fail_over = vm.spec.settings.high_availability || map.is_expelled(host_id);
        may_fail_over && needs_confirmation(map, host_id, vm)
    };
    if !vms.iter().copied().any(awaits_confirmation) {
        let has = if vms.len() == 1 { "has" } else { "have" };
        let what = match vms.iter().any(|vm| vm.spec.settings.high_availability) {
            true => format!("{names} ran on {host}, and {has} not restarted elsewhere yet"),
            false => format!("{names} {is} waiting for {host}"),
        };
        return problem(code, subject, what);
    }

    let what = format!("{names} {is} waiting for {host}, or for an operator");
    problem(Code::FailoverUnconfirmed, subject, what).advice(format!(
        "restart that host's daemon, or power the host off and run `holdfast host confirm-off {host}`"
    ))
}
