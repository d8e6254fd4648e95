//! API handlers for the hosts' CPUs and their baselines.

use holdfast_api::ApiError;
use holdfast_api::cpu::{CPUS, CpuBaseline, Cpus, HostHardware, UPDATE_CPU_BASELINES};
use holdfast_cluster::{ClusterMap, Command, GuestCpu, Host, HostCommand, HostCpu};
use holdfast_events::ClusterAction;
use holdfast_host::request::{Context, Routes};

pub(super) fn routes(routes: Routes) -> Routes {
    routes.on(&CPUS, |ask| cpus(ask.host)).on(&UPDATE_CPU_BASELINES, |ask| update_cpu_baselines(ask.host))
}

async fn cpus(cx: Context) -> Result<Cpus, ApiError> {
    Ok(show(&cx.shared.map()))
}

async fn update_cpu_baselines(cx: Context) -> Result<Cpus, ApiError> {
    cx.propose(Command::Host(HostCommand::UpdateCpuBaselines)).await?;
    let cpus = show(&*cx.newest_map().await);
    cx.audit(ClusterAction::CpuBaselinesSet {
        models: cpus.baselines.iter().map(|it| it.model.clone()).collect(),
    });
    Ok(cpus)
}

fn show(map: &ClusterMap) -> Cpus {
    Cpus {
        baselines: map.common_cpus().values().map(|common| baseline(map, common)).collect(),
        hosts: map.working_hosts().filter_map(|host| hardware(map, host)).collect(),
    }
}

fn baseline(map: &ClusterMap, common: &GuestCpu) -> CpuBaseline {
    let current = map.cpu_baseline(&common.vendor).unwrap_or(common);
    let hosts = || map.host_cpus().filter(|(_, cpu)| cpu.vendor == common.vendor);
    let limits =
        |cpu: &HostCpu| hosts().filter_map(|(_, other)| other.models.first()).any(|best| !cpu.offers(best));
    CpuBaseline {
        vendor: common.vendor.clone(),
        model: current.name().into(),
        flags: current.flags.iter().cloned().collect(),
        after_update: (current != common).then(|| common.name().into()),
        limited_by: hosts().filter(|(_, cpu)| limits(cpu)).map(|(name, _)| name.into()).collect(),
    }
}

pub(super) fn hardware(map: &ClusterMap, member: &Host) -> Option<HostHardware> {
    let host = member.capabilities.as_ref()?;
    Some(HostHardware {
        name: member.name.clone(),
        processor: host.cpu.name.clone(),
        cpus: host.cpus,
        memory: u64::from(host.memory_mib) << 20,
        kvm: host.kvm,
        qemu: host.qemu.clone(),
        models: host.cpu.models.clone(),
        below_baseline: map.meets_cpu_baseline(&host.cpu).err(),
    })
}
