//! Problems of VMs and of high availability.

use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use holdfast_alarm::{Code, Noun, Problem, Subject};
use holdfast_cluster::{CRASH_RESET_SECONDS, ClusterMap, DesiredState, UnixSeconds, Vm};
use holdfast_director::ha;
use holdfast_director::vms::{PendingReason, place};

pub(crate) fn check_vms(map: &ClusterMap, now: UnixSeconds) -> Vec<Problem> {
    let mut found: Vec<Problem> = map.vms.values().filter_map(|vm| check_vm(map, vm, now)).collect();
    if map.disarmed_until > now {
        let what = format!("high availability is disarmed for {} s more", map.disarmed_until.0 - now.0);
        found.push(Problem::new(Code::HaDisarmed, Subject::cluster(), what));
    }
    found.extend(failover_capacity_problem(map, now));
    found
}

fn check_vm(map: &ClusterMap, vm: &Vm, now: UnixSeconds) -> Option<Problem> {
    if vm.wanted != DesiredState::Running {
        return None;
    }
    let problem = |code, what| Some(Problem::new(code, Subject::new(Noun::Vm, &vm.name), what));
    // Report a crash loop even while the VM is running between two crashes.
    if let Some(ended) = vm.ended.as_ref().filter(|e| e.crashes > 1 && now.0 < e.at.0 + CRASH_RESET_SECONDS) {
        let what = format!(
            "virtual machine {} has ended {} times, one soon after the other",
            vm.name, ended.crashes
        );
        let what = if ended.why.is_empty() { what } else { format!("{what}: {}", ended.why) };
        return problem(Code::VmCrashes, what);
    }
    match place(map, vm, now) {
        _ if vm.run.is_some() => None,
        // Report no problem if the VM is about to start or its disks are still being created.
        Ok(_) | Err(PendingReason::Task(_) | PendingReason::Backoff { .. }) => None,
        Err(waits) => problem(Code::VmWaits, format!("virtual machine {} waits: {waits}", vm.name)),
    }
}

/// Returns a problem for the first host whose failure would leave a VM without a place to run. Single-host
/// clusters are exempt.
fn failover_capacity_problem(map: &ClusterMap, now: UnixSeconds) -> Option<Problem> {
    if map.hosts.len() < 2 {
        return None;
    }
    let losses = ha::unprotected_vms(map, now);
    let (node, first) = losses.first()?;
    let of_first = losses.iter().filter(|(of, _)| of == node).count();
    let more = if of_first > 1 { format!(" and {} more", of_first - 1) } else { String::new() };
    let what = format!("if node {node} died, virtual machine {}{more} would find no place", first.name);
    Some(Problem::new(Code::HaNoRoom, Subject::cluster(), what))
}
