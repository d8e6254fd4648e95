//! API handlers for the current load, the state of backups and recent restarts. They work without a majority.

use holdfast_api::ApiError;
use holdfast_api::summary::{
    HostSummary, Load, Protection, ProtectionCount, Restarts, SUMMARY, Summary, TotalLoad, VM_SUMMARIES,
    VmSummaries, VmSummary,
};
use holdfast_cluster::{ClusterMap, Moment, Subject, UnixSeconds, Vm};
use holdfast_host::request::{Context, Routes};
use holdfast_host::{unix_seconds, view};
use holdfast_observe::load;
use std::collections::BTreeMap;

pub(super) fn routes(routes: Routes) -> Routes {
    routes.on(&SUMMARY, |ask| summary(ask.host)).on(&VM_SUMMARIES, |ask| vm_summaries(ask.host))
}

async fn summary(cx: Context) -> Result<Summary, ApiError> {
    let map = view::observed_map(&cx.shared);
    let now = unix_seconds();
    let mut answers = load::ask(&cx.shared, &map, map.hosts.keys().copied().collect()).await;
    let hosts = Vec::from_iter(map.hosts.keys().map(|id| HostSummary {
        host: id.0,
        cpus: map.hosts[id].capabilities.as_ref().map_or(0, |has| has.cpus.into()),
        memory: map.hosts[id].capabilities.as_ref().map_or(0, |has| u64::from(has.memory_mib) << 20),
        live: answers.remove(id).map(|answer| answer.host),
    }));
    let mut backups = BTreeMap::new();
    for vm in map.real_vms() {
        *backups.entry(protection(&map, vm, map.moment(now))).or_insert(0) += 1;
    }
    Ok(Summary {
        total: total(&hosts),
        hosts,
        ha: super::ha::status(&cx.shared, &map),
        backups: backups.into_iter().map(|(state, vms)| ProtectionCount { state, vms }).collect(),
        restarts: restarts(&map, now),
    })
}

async fn vm_summaries(cx: Context) -> Result<VmSummaries, ApiError> {
    let map = view::observed_map(&cx.shared);
    let visible = cx.visible(&map);
    let vms = Vec::from_iter(map.real_vms().filter(|vm| visible.has(Subject::Vm(vm.id))));
    let hosts = vms.iter().filter_map(|vm| Some(vm.run?.host)).collect();
    let answers = load::ask(&cx.shared, &map, hosts).await;
    let now = map.moment(unix_seconds());
    let vms = vms.into_iter().map(|vm| VmSummary {
        id: vm.id.0,
        load: vm.run.and_then(|run| answers.get(&run.host)?.processes.get(&run.process.0).copied()),
        disk_load: vm.run.and_then(|run| answers.get(&run.host)?.disk_load(vm, run.process)),
        backup: protection(&map, vm, now),
        last_backup_ms: holdfast_health::last_backup(&map, vm).map(|at| at.as_millis()),
    });
    Ok(VmSummaries { at_ms: now.date.as_millis(), vms: vms.collect() })
}

fn total(hosts: &[HostSummary]) -> Option<TotalLoad> {
    let measured = || hosts.iter().filter_map(|host| Some((host, host.live.as_ref()?.load?)));
    let cpus = measured().map(|(host, _)| host.cpus).sum();
    let busy: u64 = measured().map(|(host, load)| host.cpus * load.cpu_percent).sum();
    let memory_used = measured().map(|(_, load)| load.memory_used).sum();
    Some(TotalLoad {
        hosts: measured().count(),
        cpus,
        memory: measured().map(|(host, _)| host.memory).sum(),
        load: Load { cpu_percent: busy.checked_div(cpus)?, memory_used },
    })
}

fn protection(map: &ClusterMap, vm: &Vm, now: Moment) -> Protection {
    match holdfast_health::protection(map, vm, now) {
        holdfast_health::Protection::Current => Protection::Current,
        holdfast_health::Protection::Failed => Protection::Failed,
        holdfast_health::Protection::Overdue => Protection::Overdue,
        holdfast_health::Protection::Awaited => Protection::Awaited,
        holdfast_health::Protection::Unscheduled => Protection::Unscheduled,
        holdfast_health::Protection::Excepted => Protection::Excepted,
    }
}

fn restarts(map: &ClusterMap, now: UnixSeconds) -> Vec<Restarts> {
    let restarts = map.real_vms().filter_map(|vm| Some((vm.id, holdfast_health::recent_restart(vm, now)?)));
    let show = |holdfast_health::RestartGroup { last, vms }| Restarts {
        host_name: map.host_name(last.from),
        host_failed: last.cause == holdfast_cluster::BootCause::HostFailure,
        at_ms: last.at.as_millis(),
        vms: vms.iter().map(|vm| map.vms[vm].name.clone()).collect(),
    };
    holdfast_health::group_restarts(restarts).into_iter().map(show).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_api::summary::LiveHost;

    #[test]
    fn the_total_weighs_hosts_by_their_cpus_and_never_counts_a_silent_host_as_idle() {
        let host = |cpus, percent: Option<u64>| {
            let load = percent.map(|cpu_percent| Load { cpu_percent, memory_used: 3 });
            HostSummary { host: 1, cpus, memory: 10, live: Some(LiveHost { load, ..LiveHost::default() }) }
        };
        let load = Load { cpu_percent: 80, memory_used: 6 };
        let hosts = [host(12, Some(100)), host(4, Some(20)), host(64, None)];
        assert_eq!(total(&hosts), Some(TotalLoad { hosts: 2, cpus: 16, memory: 20, load }));
        assert_eq!(total(&hosts[2..]), None);
    }
}
