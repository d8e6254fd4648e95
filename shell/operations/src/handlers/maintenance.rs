//! API handlers for host maintenance. The leader plans which VMs are evacuated to which hosts
//! (holdfast-director).

use holdfast_api::maintenance::{MAINTAIN, MAINTENANCE, Maintenance, SetMaintenance, VmRelocation};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, Command, HostCommand, PlacementCommand, TaskWork, Vm};
use holdfast_director::migration::{PlannedMigration, evacuation, has_just_failed};
use holdfast_director::outage::Outage;
use holdfast_director::outlook::blocked_restarts;
use holdfast_director::promise::warnings_for_maintenance;
use holdfast_events::HostEvent;
use holdfast_host::request::{Context, Routes};
use holdfast_host::{unix_seconds, view};
use holdfast_types::HostId;

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&MAINTENANCE, |ask| get_maintenance(ask.host, ask.path))
        .on(&MAINTAIN, |ask| maintain(ask.host, ask.path, ask.body))
}

/// Converts a planned migration to its API representation: the target host, or the reason why the VM stays.
pub(super) fn leaving(leaves: PlannedMigration) -> VmRelocation {
    let to = leaves.to.as_ref().ok().map(|to| to.0);
    VmRelocation { vm: leaves.name, to, task: None, reason: leaves.to.err(), breaks_rule: leaves.breaks }
}

/// Describes a host's maintenance: the VMs that must still leave it or will return, and what stopping the host would
/// block.
fn maintenance(map: &ClusterMap, voters: &[HostId], host: HostId) -> Maintenance {
    let as_migrating = |vm: &Vm| {
        let target = vm.migration.filter(|_| vm.run.is_some_and(|run| run.host == host))?;
        Some(VmRelocation {
            vm: vm.name.clone(),
            to: Some(target.host.0),
            task: Some(target.task.0),
            ..VmRelocation::default()
        })
    };

    let failure = |vm: &Vm| {
        let has_failed = map.maintenance_since(host).is_some_and(|since| Some(since) <= vm.migration_failed);
        let why = "its migration failed and is retried after a minute; `holdfast task ls` shows the error";
        (has_failed && has_just_failed(vm, unix_seconds())).then(|| why.to_owned())
    };

    let mut staying_off = blocked_restarts(map);

    // For a VM that still waits, a recent failure of its migration replaces the planned destination.
    let waiting_vms = evacuation(map, host).into_iter().map(|planned| {
        let failure = map.vms.get(&planned.vm).and_then(|vm| failure(vm));
        let to = match (planned.to, failure) {
            (Ok(_), Some(failure)) => Err(failure),
            (Err(why), _) => Err(staying_off.remove(&planned.vm).unwrap_or(why)),
            (to, _) => to,
        };
        leaving(PlannedMigration { to, ..planned })
    });

    let vms = map.vms.values().filter_map(|vm| as_migrating(vm)).chain(waiting_vms).collect();

    // Split the volumes that need this host into those with a single copy and the others.
    let outage = Outage::of_planned_stop(map, voters, host);
    let names = |is_single: bool| {
        let volumes = outage.stopped.iter().filter_map(|id| map.volumes.get(id));
        volumes.filter(|v| (v.copies == 1) == is_single).map(|v| v.name.clone()).collect()
    };

    let mut warnings =
        Vec::from_iter(staying_off.values().map(|warning| format!("Virtual machine {warning}.")));
    warnings.extend(warnings_for_maintenance(map, host, unix_seconds()));
    warnings.extend(running_imports(map, host));
    warnings.extend(outage.blame_on_maintenance(map, voters, host).map(|names| {
        format!(
            "These hosts are in maintenance too, and count as switched off: {names}. End their maintenance before you \
             stop this one."
        )
    }));

    Maintenance {
        host: host.0,
        since_ms: map.maintenance_since(host).map(|since| since.as_millis()),
        vms,
        returning: map
            .real_vms()
            .filter(|vm| vm.recalled_to() == Some(host))
            .map(|vm| vm.name.clone())
            .collect(),
        stop_blocks_writes: !outage.stopped.is_empty(),
        single_copy_volumes: names(true),
        degraded_volumes: names(false),
        stop_loses_majority: outage.lacks_majority,
        warnings,
    }
}

/// Returns a warning for each import of VMs or of an image that runs on `host`. Maintenance does not move it.
fn running_imports(map: &ClusterMap, host: HostId) -> impl Iterator<Item = String> {
    map.tasks
        .values()
        .filter(move |task| task.host == host && task.ended.is_none())
        .filter(|task| matches!(task.work, TaskWork::Import { .. } | TaskWork::CreateImage))
        .map(|task| format!("Stopping the host interrupts task {}: {}.", task.id.0, task.description))
}

/// Returns the maintenance state of a host, given by ID or name.
async fn get_maintenance(cx: Context, host: String) -> Result<Maintenance, ApiError> {
    let voters = cx.shared.control.metrics().voters;
    Ok(maintenance(&view::observed_map(&cx.shared), &voters, cx.find_host(&host)?))
}

/// Enters or leaves maintenance mode.
async fn maintain(cx: Context, host: String, request: SetMaintenance) -> Result<Maintenance, ApiError> {
    let host = cx.find_host(&host)?;
    let command = match request {
        SetMaintenance { on, return_vms: false } => {
            Command::Host(HostCommand::SetMaintenance { host, on, now: unix_seconds() })
        }
        SetMaintenance { on: false, .. } => Command::Placement(PlacementCommand::Recall { host }),
        SetMaintenance { on: true, .. } => {
            let error =
                ApiError::new(ErrorKind::Invalid, "no VM can return to a host that enters maintenance");
            return Err(error.field("return_vms").hint("give `return_vms` when you end the maintenance"));
        }
    };
    cx.propose(command).await?;
    cx.audit(HostEvent::Maintenance { host, on: request.on });
    let voters = cx.shared.control.metrics().voters;
    Ok(maintenance(&*cx.newest_map().await, &voters, host))
}
