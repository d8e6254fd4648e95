//! Problems of VMs and of high availability.

use alloc::format;
use alloc::vec::Vec;
use holdfast_alarm::{Code, ObjectType, Problem, Subject};
use holdfast_cluster::{CRASH_RESET_SECONDS, ClusterMap, DesiredState, Host, UnixSeconds, Vm, VmStall};
use holdfast_director::migration::stranded_on;
use holdfast_director::moves::Plan;
use holdfast_director::vms::PendingReason;
use holdfast_director::{HostIndex, ha, has_kvm};

/// Minimum time for which an early start is reported, so that a notification about it is sent.
const EARLY_START_SECONDS: u64 = 600;

pub(crate) fn check_vms(map: &ClusterMap, now: UnixSeconds) -> Vec<Problem> {
    let hosts = HostIndex::with_waiting_placed(map);
    let mut found: Vec<Problem> = map.real_vms().filter_map(|vm| check_vm(map, &hosts, vm, now)).collect();
    found.extend(map.real_vms().filter_map(|vm| stall(map, vm)));
    found.extend(map.real_vms().filter_map(|vm| waiting_shutdown(map, vm)));
    found.extend(map.real_vms().filter_map(|vm| early_start(map, vm, now)));
    found.extend(unfit_hosts(map));
    found.extend(map.hosts.values().filter_map(|host| failed_evacuation(map, host)));
    found.extend(broken_rules(map, &hosts, now));
    if map.disarmed_until > now {
        let what = format!("high availability is disarmed for another {} s", map.disarmed_until.0 - now.0);
        found.push(Problem::new(Code::HaDisarmed, Subject::cluster(), what));
    }
    found.extend(map.hosts.values().filter_map(|host| quarantine(map, host)));
    found.extend(failover_capacity_problem(map, now));
    found
}

fn broken_rules(map: &ClusterMap, hosts: &HostIndex, now: UnixSeconds) -> Vec<Problem> {
    let plan = core::cell::LazyCell::new(|| Plan::new(map, false));
    let broken = hosts.rules.rules.iter().filter(|rule| !rule.offenders(map).is_empty());
    let problems = broken.filter_map(|rule| {
        let what = format!("rule {} is broken: {}", rule.name, plan.describe_breach(rule, now)?);
        let advice = Code::RuleBroken.entry().advice.replace("RULE", rule.name);
        Some(Problem::new(Code::RuleBroken, Subject::new(ObjectType::Rule, rule.name), what).advice(advice))
    });
    problems.collect()
}

fn failed_evacuation(map: &ClusterMap, Host { id, name, .. }: &Host) -> Option<Problem> {
    if !map.is_in_maintenance(*id) || !map.is_responsive(*id) {
        return None;
    }
    let stranded = Vec::from_iter(stranded_on(map, *id).map(|vm| &vm.name));
    (!stranded.is_empty()).then(|| {
        let names = holdfast_types::text::name_some(stranded.iter(), 5);
        let what = format!("{name} is not evacuated, because the migrations of {names} keep failing");
        Problem::new(Code::EvacuationFailed, Subject::new(ObjectType::Host, id), what)
    })
}

/// Returns a problem if the host was reset repeatedly.
fn quarantine(map: &ClusterMap, Host { id, name, .. }: &Host) -> Option<Problem> {
    let summary = format!("{name} is quarantined: {}", map.quarantine_reason(*id)?);
    let advice = Code::HostQuarantined.entry().advice.replace("HOST", name);
    Some(Problem::new(Code::HostQuarantined, Subject::new(ObjectType::Host, id), summary).advice(advice))
}

/// Returns a problem for each host that has QEMU, but cannot run guests as the others do.
pub fn unfit_hosts(map: &ClusterMap) -> impl Iterator<Item = Problem> {
    let others_have_kvm = has_kvm(map);
    map.working_hosts().filter_map(move |Host { id, name, capabilities, .. }| {
        let host = capabilities.as_ref().filter(|host| !host.qemu.is_empty())?;
        let (code, what) = match host.kvm {
            _ if !host.lacks.is_empty() => {
                (Code::HostUnusable, format!("starts no virtual machines: {}", host.lacks))
            }
            false if others_have_kvm => {
                (Code::HostWithoutKvm, "has no KVM, and starts no virtual machines".into())
            }
            false if host.expects_kvm => {
                (Code::HostWithoutKvm, "has no KVM, so its guests are emulated and slow".into())
            }
            _ => (
                Code::CpuBelowBaseline,
                format!("is below the baseline: it {}", map.meets_cpu_baseline(&host.cpu).err()?),
            ),
        };
        Some(Problem::new(code, Subject::new(ObjectType::Host, id), format!("{name} {what}")))
    })
}

/// Returns a problem if the VM's host is up and has reported that the guest makes no progress.
fn stall(map: &ClusterMap, vm: &Vm) -> Option<Problem> {
    let stall = vm.stall?;
    let host = vm.run?.host;
    let name = &vm.name;
    let (code, what) = match stall {
        VmStall::Unresponsive => {
            (Code::VmUnresponsive, format!("the QEMU of virtual machine {name} does not answer"))
        }
        VmStall::Tpm => (Code::TpmUnresponsive, format!("the TPM of virtual machine {name} does not answer")),
        VmStall::ThawOverdue => (
            Code::VmThawOverdue,
            format!("virtual machine {name} has not confirmed the thaw of its file systems"),
        ),
        VmStall::Disconnected => {
            (Code::VmDisconnected, format!("an interface of virtual machine {name} has lost its tap"))
        }
        VmStall::DiskError => (Code::VmPaused, format!("virtual machine {name} is paused by a disk error")),
    };
    if !map.is_responsive(host) {
        return None;
    }

    let problem = Problem::new(code, Subject::new(ObjectType::Vm, name), what);
    if code == Code::VmPaused && vm.spec.volumes().any(|volume| map.may_have_unreadable_blocks(volume)) {
        return Some(problem.advice(format!(
            "unless a disk is full, the guest has met an unreadable block; run `holdfast vm stop {name}` and \
             `holdfast vm start {name}`, and it gets I/O errors for such blocks instead"
        )));
    }
    Some(problem)
}

/// Returns a problem if the VM has started before a predecessor that is still not ready, or has done so recently.
fn early_start(map: &ClusterMap, vm: &Vm, now: UnixSeconds) -> Option<Problem> {
    let missed = vm.start_progress.started_before.as_ref()?;
    let run = vm.run?;
    let name = &vm.name;
    let is_needed = |other: &Vm| vm.start_order.after.contains(&other.history) && map.holds_others_up(other);
    let unready = missed.iter().filter_map(|id| map.vms.get(id)).filter(|other| is_needed(other));
    let state = match Vec::from_iter(unready.map(|other| other.name.as_str()))[..] {
        [] if now.0.abs_diff(run.since.0) >= EARLY_START_SECONDS => return None,
        [] => "before its predecessors were ready".into(),
        [one] => format!("without {one}, which is still not ready"),
        ref many => format!("without {}, which are still not ready", many.join(", ")),
    };
    let what = format!("virtual machine {name} had to start {state}");
    let advice = Code::VmStartedEarly.entry().advice.replace("VM", name);
    Some(Problem::new(Code::VmStartedEarly, Subject::new(ObjectType::Vm, name), what).advice(advice))
}

/// Returns a problem while a guest runs that is being asked to shut down.
fn waiting_shutdown(map: &ClusterMap, vm: &Vm) -> Option<Problem> {
    if vm.wanted_of_process() != DesiredState::ShutDown || !map.is_responsive(vm.run?.host) {
        return None;
    }

    let name = &vm.name;
    let (code, what) = match vm.should_run() {
        true => (
            Code::VmRestartWaiting,
            format!("the restart of virtual machine {name} waits for its guest to shut down"),
        ),
        false => (
            Code::VmShutdownWaiting,
            format!("virtual machine {name} was asked to shut down, but still runs"),
        ),
    };
    let advice = code.entry().advice.replace("VM", name);
    Some(Problem::new(code, Subject::new(ObjectType::Vm, name), what).advice(advice))
}

fn check_vm(map: &ClusterMap, hosts: &HostIndex<'_>, vm: &Vm, now: UnixSeconds) -> Option<Problem> {
    if vm.wanted != DesiredState::Running {
        return None;
    }

    let problem = |code, what| Some(Problem::new(code, Subject::new(ObjectType::Vm, &vm.name), what));
    // Report a crash loop even while the VM is running between two crashes.
    if let Some(ended) = vm.ended.as_ref().filter(|e| e.crashes > 1 && now.0 < e.at.0 + CRASH_RESET_SECONDS) {
        let what =
            format!("virtual machine {} has exited {} times in quick succession", vm.name, ended.crashes);
        let what = if ended.reason.is_empty() { what } else { format!("{what}: {}", ended.reason) };
        return problem(Code::VmCrashing, what);
    }

    if vm.run.is_some() {
        return None;
    }
    match hosts.place(vm, now) {
        // Report no problem if the VM is about to start or its disks are still being created.
        Ok(_) | Err(PendingReason::Task(_) | PendingReason::Rollback(_) | PendingReason::Backoff { .. }) => {
            None
        }
        Err(reason) => problem(
            Code::VmPending,
            format!("virtual machine {} is pending: {}", vm.name, reason.describe(map)),
        ),
    }
}

/// Returns a problem for the first host or domain whose failure would leave a VM without a place to run. Single-host
/// clusters are exempt.
fn failover_capacity_problem(map: &ClusterMap, now: UnixSeconds) -> Option<Problem> {
    if map.all_capabilities().count() < 2 {
        return None;
    }
    let mut losses = ha::vms_without_capacity(map, now);
    let (unit, first) = losses.next()?;
    let others = losses.take_while(|(of, _)| *of == unit).map(|(_, vm)| vm.name);
    let names = holdfast_types::text::name_some([first.name].into_iter().chain(others), 1);
    let what = format!("if {} failed, virtual machine {names} could not be restarted", unit.describe(map));
    let problem = Problem::new(Code::HaNoCapacity, Subject::cluster(), what);
    Some(match unit {
        ha::FailureUnit::Host(_) => problem,
        ha::FailureUnit::Domain(_) => problem.advice(format!(
            "add hosts or memory to the other domains, or stop unneeded VMs; `{}` lists the affected VMs",
            unit.what_if(map)
        )),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_evacuation_that_has_given_up_is_a_problem() {
        use holdfast_cluster::{HostState, NewHost, VmRun};
        for (failed_migrations, maintenance_since, expected) in
            [(3, Some(UnixSeconds(0)), true), (2, Some(UnixSeconds(0)), false), (3, None, false)]
        {
            let mut map = ClusterMap::default();
            let run = VmRun::default();
            let new = NewHost { name: "n".into(), address: "a".into(), key: Default::default() };
            map.hosts.insert(
                run.host,
                Host { maintenance_since, state: HostState::Up, ..Host::new(run.host, new) },
            );
            let vm = Vm { run: Some(run), failed_migrations, ..Vm::default() };
            map.vms.insert(vm.id, vm.into());

            let found = check_vms(&map, UnixSeconds(1));
            assert_eq!(found.iter().any(|it| it.code == Code::EvacuationFailed), expected);
        }
    }

    /// Returns the problems of a VM that has a process on a host in this state.
    fn problems_of(vm: &Vm, state: holdfast_cluster::HostState, high_availability: bool) -> Vec<Problem> {
        let run = holdfast_cluster::VmRun::default();
        let new =
            holdfast_cluster::NewHost { name: "n".into(), address: "a".into(), key: Default::default() };
        let mut map = ClusterMap::default();
        // In so small a cluster, a failover needs the operator's confirmation.
        map.hosts.insert(
            run.host,
            Host { state, is_confirmed_off: high_availability, ..Host::new(run.host, new) },
        );
        let mut vm = Vm { run: Some(run), ..vm.clone() };
        vm.settings_mut().high_availability = high_availability;
        map.vms.insert(vm.id, vm.into());

        let mut found = crate::problems(&crate::HealthFacts::from_map(&map, run.host));
        found.retain(|problem| problem.code != Code::HostDown);
        found
    }

    fn codes_of(vm: &Vm, state: holdfast_cluster::HostState) -> Vec<Code> {
        problems_of(vm, state, false).iter().map(|problem| problem.code).collect()
    }

    #[test]
    fn only_a_vm_without_high_availability_is_said_to_wait_for_its_dead_host() {
        let vm = Vm { name: "web".into(), wanted: DesiredState::Running, ..Vm::default() };
        for (high_availability, expected) in [
            (false, "virtual machine web is waiting for n"),
            (true, "virtual machine web ran on n, and has not restarted elsewhere yet"),
        ] {
            let found = problems_of(&vm, holdfast_cluster::HostState::Down, high_availability);
            let down = found.iter().find(|problem| problem.code == Code::VmDown);
            assert_eq!(down.map(|problem| problem.summary.as_str()), Some(expected), "{found:?}");
        }
    }

    #[test]
    fn a_guest_that_does_not_obey_is_a_problem_which_never_hides_the_death_of_its_host() {
        use Code::*;
        use holdfast_cluster::HostState::{Down, Up};
        let running = Vm { wanted: DesiredState::Running, ..Vm::default() };
        let restarting = Vm { is_restarting: true, ..running.clone() };
        let shutting_down = Vm { wanted: DesiredState::ShutDown, ..Vm::default() };
        let frozen = Vm { stall: Some(VmStall::ThawOverdue), ..running.clone() };
        let ended = Some(holdfast_cluster::VmExit { crashes: 2, ..Default::default() });
        let crashing = Vm { ended, ..running.clone() };

        assert_eq!(codes_of(&running, Up), []);
        assert_eq!(codes_of(&restarting, Up), [VmRestartWaiting]);
        assert_eq!(codes_of(&shutting_down, Up), [VmShutdownWaiting]);
        assert_eq!(codes_of(&frozen, Up), [VmThawOverdue]);
        assert_eq!(codes_of(&restarting, Down), [VmDown]);
        assert_eq!(codes_of(&crashing, Down), [VmCrashing, VmDown]);
    }
}
