//! Builds the API representation of VMs, images, networks and tasks from the cluster map and the hosts'
//! process reports.

use holdfast_agent::{has_cdroms, has_interface};
use holdfast_api::images::{Image, Template, TemplateDisk, TemplateInterface};
use holdfast_api::networks::{MissingBridge, Network};
use holdfast_api::start_order::StartOrder;
use holdfast_api::vms::{Vm, VmDisk, VmEnded, VmInterface, VmState};
use holdfast_cluster::{
    ClusterMap, DesiredState, HostState, Interface, Readiness, StartGraph, UnixSeconds, VmExitKind,
    VmSettings, VmStall,
};
use holdfast_director::HostIndex;
use holdfast_director::ha::needs_confirmation;
use holdfast_host::reports::{ProcessReport, ProcessState, Reports};
use holdfast_qemu::GuestInterface;
use holdfast_settings::Vlans;
use holdfast_types::{DiskRole, HostId, ProcessId};
use holdfast_vm::{mac_text, uuid_text};
use std::collections::BTreeMap;

/// Returns a VM as the API shows it. It combines the map with the hosts' `reports` on their VM processes. A device is
/// attaching while the map has it but the process does not.
pub fn vm(
    map: &ClusterMap,
    hosts: &HostIndex,
    vm: &holdfast_cluster::Vm,
    reports: &Reports,
    clock: UnixSeconds,
    has_majority: bool,
) -> Vm {
    let (state, reason) = state(map, hosts, vm, reports, clock, has_majority);
    let process = report_of(vm, reports);
    let lacks_disk = |slot| process.is_some_and(|process| !process.plugged.disks.contains(&slot));
    let disk = |disk: &holdfast_cluster::VmDisk| {
        let volume = map.volumes.get(&disk.volume);
        VmDisk {
            volume: volume.map(|v| v.name.clone()).unwrap_or_default(),
            size: volume.map_or(0, |v| v.size),
            pool: volume.map(|v| v.pool.clone()).unwrap_or_default(),
            copies: volume.map_or(0, |v| v.copies),
            cloud_init: disk.role == holdfast_types::DiskRole::Seed,
            settings: disk.settings().into(),
            pending_bus: disk.pending_bus,
            pending_boot: vm.spec.disks[0].volume == disk.volume
                && vm.booted_disk.is_some_and(|it| it != disk.volume),
            detaching: disk.detaching,
            deleting: vm.disk_deletions.contains_key(&disk.volume),
            attaching: !disk.detaching && lacks_disk(disk.slot),
            outlives_vm: holdfast_director::outlook::is_kept(vm, disk),
            pending_limits: process
                .is_some_and(|process| process.plugged.lacks_limits(disk.slot, disk.limits)),
        }
    };

    let lacks_interface = |i: &Interface| {
        process.is_some_and(|p| !has_interface(map, ProcessId(p.process), &p.plugged.interfaces, i))
    };
    let show_interface = |adapter: &Interface| VmInterface {
        attaching: !adapter.detaching && lacks_interface(adapter),
        dropped_frames: process
            .iter()
            .flat_map(|it| &it.drops)
            .filter(|(mac, _)| *mac == adapter.mac)
            .flat_map(|(_, drops)| drops.clone())
            .collect(),
        ..interface(adapter, process.map_or(&[], |process| &process.interfaces))
    };

    // Predict the host of a pending VM only if it waits for neither a majority nor another VM.
    let creation = vm.creation_task.filter(|_| vm.paused_import().is_none());
    let may_start = state == VmState::Pending && has_majority && !hosts.start_graph.is_waiting(vm);
    let starts_on = if may_start { hosts.place(vm, clock).ok() } else { None };

    let writer = vm.spec.disks.first().and_then(|disk| map.writers.get(&disk.volume));
    Vm {
        name: vm.name.clone(),
        id: vm.id.0,
        uuid: format!("{:032x}", vm.uuid),
        canonical_uuid: uuid_text(vm.uuid),
        state,
        should_run: vm.wanted == DesiredState::Running,
        temporary: vm.is_temporary || vm.is_rehearsal,
        reason: with_deletion(vm, reason),
        host: vm.run.map(|run| run.host.0),
        host_name: vm.run.map(|run| map.host_name(run.host)),
        generation: writer.map_or(0, |writer| writer.since.version()),
        generation_id: uuid_text(vm.generation_id),
        tags: vm.labels.tags.iter().cloned().collect(),
        note: vm.labels.note.clone(),
        start_order: start_order(map, &hosts.start_graph, vm),
        settings: VmSettings::clone(&vm.spec.settings),
        image: vm.image.clone(),
        running_cpu: vm.run.map(|_| vm.cpu.name().into()),
        emulated: vm.run.and_then(|run| map.capabilities(run.host)).is_some_and(|host| !host.kvm),
        disks: vm.spec.disks.iter().map(|d| disk(d)).collect(),
        local_data_percent: map.local_data_percent(vm),
        changing_cdroms: !vm.ejecting.is_empty()
            || process.is_some_and(|process| !has_cdroms(map, vm, &process.plugged.cdroms)),
        interfaces: vm.spec.interfaces.iter().map(|it| show_interface(it)).collect(),
        pending_config: vm.pending_config.clone(),
        upgrade_hardware: vm.upgrades_hardware,
        task: creation.or_else(|| map.preparation_of(vm)).map(|task| task.0),
        imported_bytes: map.imported_bytes(vm),
        starts_on: starts_on.map(|host_id| host_id.0),
        start_failed: matches!(state, VmState::Pending | VmState::Starting) && has_failed_to_start(vm),
        migration_target: vm
            .migration
            .filter(|_| vm.run.is_some_and(|run| !run.loading_memory))
            .map(|target| target.host.0),
        started_ms: vm.run.map(|run| run.since.as_millis()),
        ended: last_exit(map, vm),
        created_ms: vm.created.as_millis(),
        revision: holdfast_host::view::vm_revision(map, vm),
    }
}

/// Adds a deletion that waits for the VM's exit to the reason for its state.
fn with_deletion(vm: &holdfast_cluster::Vm, reason: Option<String>) -> Option<String> {
    let Some(deletion) = vm.deletion else { return reason };
    let fate = if deletion.is_permanent { "is deleted permanently" } else { "goes to the recycle bin" };
    let first = reason.map(|reason| reason + "; ").unwrap_or_default();
    Some(format!("{first}it {fate} once it has stopped, unless you run `holdfast vm start {}`", vm.name))
}

fn start_order(map: &ClusterMap, graph: &StartGraph, vm: &holdfast_cluster::Vm) -> StartOrder {
    let holdfast_cluster::StartOrder { wait_seconds, ready, ready_delay_seconds, .. } = vm.start_order;
    let after = sorted_names(graph.predecessors(vm));
    let waits_for = sorted_names(graph.awaited_by(vm));
    let is_ready = (!graph.followers(vm).is_empty()).then(|| map.is_ready(vm));
    StartOrder { after, wait_seconds, ready, ready_delay_seconds, is_ready, waits_for }
}

fn sorted_names<'a>(vms: impl Iterator<Item = &'a holdfast_cluster::Vm>) -> Vec<String> {
    let mut names = Vec::from_iter(vms.map(|vm| vm.name.clone()));
    names.sort();
    names
}

/// Says for which predecessors the VM waits, and for how long.
fn wait_text(map: &ClusterMap, graph: &StartGraph, vm: &holdfast_cluster::Vm) -> Option<String> {
    let describe = |other: &holdfast_cluster::Vm| {
        let runs = other.run.is_some_and(|run| map.is_responsive(run.host));
        let what = match (other.start_order.ready, other.start_order.ready_delay_seconds) {
            _ if graph.is_waiting(other) => "waits itself".into(),
            _ if !runs => "does not run yet".into(),
            _ if other.stall == Some(VmStall::Disconnected) => "has lost a network".into(),
            _ if other.stall.is_some() => "stands still".into(),
            _ if other.is_restarting => "restarts".into(),
            (Readiness::Agent, 0) => "its guest agent has not answered".into(),
            (Readiness::Agent, delay) => format!("ready {delay} s after its guest agent answers"),
            (Readiness::Running, 0) => "is starting".into(),
            (Readiness::Running, delay) => format!("ready {delay} s after its start"),
        };
        format!("{} ({what})", other.name)
    };
    let awaited = Vec::from_iter(graph.awaited_by(vm).map(describe)).join(", ");
    let left = vm.wait_seconds_left();
    (!awaited.is_empty()).then(|| format!("its start waits for {awaited}, with {left} s of its limit left"))
}

/// Returns the report about the VM's current process.
fn report_of<'a>(vm: &holdfast_cluster::Vm, reports: &'a Reports) -> Option<&'a ProcessReport> {
    let run = vm.run?;
    reports.get(&run.host)?.iter().find(|report| report.process == run.process.0)
}

fn interface(interface: &Interface, said: &[GuestInterface]) -> VmInterface {
    let mac = mac_text(interface.mac);
    let addresses = said.iter().find(|said| said.mac.eq_ignore_ascii_case(&mac)).map(|said| &said.addresses);
    VmInterface {
        addresses: addresses.cloned().unwrap_or_default(),
        mac,
        network: interface.network.clone(),
        settings: interface.settings().into(),
        pending_model: interface.pending_model,
        static_address: interface.static_address.clone(),
        detaching: interface.detaching,
        attaching: false,
        dropped_frames: BTreeMap::new(),
    }
}

/// Returns the state of a VM for the API, with an explanation if it needs one. The map decides for a VM without a process.
/// Otherwise the report of the VM's host does, if that host answers.
fn state(
    map: &ClusterMap,
    hosts: &HostIndex,
    vm: &holdfast_cluster::Vm,
    reports: &Reports,
    clock: UnixSeconds,
    has_majority: bool,
) -> (VmState, Option<String>) {
    if vm.paused_import().is_some() {
        let copied = holdfast_types::Size(map.imported_bytes(vm).unwrap_or_default());
        let reason = format!(
            "its import has copied {copied}; repeat `holdfast vm import` for the rest, but not as a warm run"
        );
        return (VmState::Unfinished, Some(reason));
    }
    if let Some(task) = vm.creation_task {
        return (VmState::Creating, Some(format!("task {} is creating its disks", task.0)));
    }
    if let Some(task) = map.preparation_of(vm) {
        return (VmState::Creating, Some(format!("task {} is preparing its guest", task.0)));
    }

    let Some(run) = vm.run else {
        if vm.wanted != DesiredState::Running {
            return (VmState::Stopped, None);
        }
        let reason = match has_majority.then(|| hosts.place(vm, clock)) {
            None => "no VM starts until the control plane has a majority".into(),
            Some(Ok(host_id)) => wait_text(map, &hosts.start_graph, vm)
                .unwrap_or_else(|| format!("it is about to start, probably on {}", map.host_name(host_id))),
            Some(Err(reason)) => reason.describe(map),
        };
        let failure = last_failure(map, vm).map(|failure| format!("{failure}; ")).unwrap_or_default();
        return (VmState::Pending, Some(failure + &reason));
    };

    let host_id = run.host;
    let is_frozen = report_of(vm, reports).is_some_and(|report| report.state == ProcessState::Frozen);
    if !is_frozen && !map.is_responsive(host_id) {
        let host = map.host_name(host_id);
        let next = outlook_on_silent_host(map, hosts, vm, host_id, clock, has_majority);
        return (VmState::Unknown, Some(format!("{host} does not answer: {next}")));
    }

    if !reports.contains_key(&host_id) {
        return (
            VmState::Unknown,
            Some(format!("{} does not report the state of its VMs", map.host_name(host_id))),
        );
    }

    match report_of(vm, reports).map(|report| &report.state) {
        Some(ProcessState::Frozen) => {
            (VmState::Frozen, Some("its host cannot reach a majority, so another host may start it".into()))
        }
        Some(_) if vm.stall == Some(VmStall::Unresponsive) && !vm.is_stopping => {
            let name = &vm.name;
            (
                VmState::Unknown,
                Some(format!(
                    "its QEMU does not answer; it may wait for a disk, or need `holdfast vm reset {name}`"
                )),
            )
        }
        _ if vm.is_restarting => (VmState::Restarting, Some("it waits for its guest to shut down".into())),
        Some(_) if vm.wanted_of_process() != DesiredState::Running => (VmState::ShuttingDown, None),
        None | Some(ProcessState::Starting) => (VmState::Starting, last_failure(map, vm)),
        Some(ProcessState::Running) if vm.stall == Some(VmStall::ThawOverdue) => {
            (VmState::Running, Some("its file systems may still be frozen".into()))
        }
        Some(ProcessState::Running) if vm.stall == Some(VmStall::Disconnected) && vm.migration.is_none() => {
            (VmState::Running, Some("an interface has lost its tap; migrate or restart the VM".into()))
        }
        Some(ProcessState::Running) => (
            VmState::Running,
            vm.migration.map(|target| format!("migrating to {}", map.host_name(target.host))),
        ),
        Some(ProcessState::Paused(why)) => (VmState::Paused, Some(why.clone())),
        Some(ProcessState::Ending) => (VmState::ShuttingDown, None),
    }
}

/// Says what happens next to a VM whose host does not answer.
fn outlook_on_silent_host(
    map: &ClusterMap,
    hosts: &HostIndex,
    vm: &holdfast_cluster::Vm,
    host_id: HostId,
    clock: UnixSeconds,
    has_majority: bool,
) -> String {
    // Such a VM waits for its host, and is not restarted elsewhere.
    let stays = !vm.spec.settings.high_availability
        && vm.wanted == DesiredState::Running
        && !map.is_expelled(host_id);
    let host = map.host_name(host_id);
    let takeover = map.takeover_time_of(host_id).as_millis() / 1000;
    let obstacle =
        || hosts.obstacle_to_failover(vm, clock).or_else(|| wait_text(map, &hosts.start_graph, vm));

    let has_stopped_daemon = map.hosts.get(&host_id).is_some_and(|it| matches!(it.state, HostState::Stopped));

    if has_majority && !stays && needs_confirmation(map, host_id, vm) {
        format!(
            "the VM may still run there; if that host is powered off, run `holdfast host confirm-off {host}`"
        )
    } else if vm.wanted != DesiredState::Running {
        "the VM was requested to stop, and will be marked as stopped".into()
    } else if has_majority && map.is_expelled(host_id) {
        let restart = "after the takeover time, the VM will restart on another host that has capacity";
        format!("it was expelled; {}", obstacle().as_deref().unwrap_or(restart))
    } else if !vm.spec.settings.high_availability {
        format!(
            "the VM has no high availability and waits for that host; `holdfast vm set {} --ha` lets it move",
            vm.name
        )
    } else if has_stopped_daemon && !hosts.start_graph.is_waiting(vm) {
        let otherwise = obstacle().map_or("or restarts elsewhere if that takes long".into(), |why| {
            format!("and cannot restart elsewhere: {why}")
        });
        format!("its daemon was stopped; the VM continues when the daemon is back, {otherwise}")
    } else if !has_majority {
        "the VM cannot restart elsewhere until the control plane has a majority".into()
    } else if map.is_shut_down() {
        "the VM waits until the cluster resumes after its shutdown".into()
    } else if clock < map.disarmed_until {
        "the VM waits, because high availability is disarmed".into()
    } else if let Some(obstacle) = obstacle() {
        obstacle
    } else {
        format!(
            "after the takeover time of {takeover} s, the VM will restart on another host that has capacity"
        )
    }
}

/// Returns the API representation of the end of a VM's last process.
fn last_exit(map: &ClusterMap, vm: &holdfast_cluster::Vm) -> Option<VmEnded> {
    vm.ended.as_ref().map(|ended| VmEnded {
        cause: match ended.ending {
            VmExitKind::Stopped => "stopped",
            VmExitKind::ShutDown => "shut-down",
            VmExitKind::Crashed | VmExitKind::Panicked => "crashed",
            VmExitKind::WithCluster => "cluster-shutdown",
            VmExitKind::ForcedOff => "forced-off",
            VmExitKind::Lost => "lost",
            VmExitKind::Refused => "refused",
        }
        .into(),
        reason: ended.reason.clone(),
        host: ended.host.0,
        host_name: map.host_name(ended.host),
        at_ms: ended.at.as_millis(),
    })
}

/// Describes the last exit of a VM that a host could not start, or that keeps crashing.
fn last_failure(map: &ClusterMap, vm: &holdfast_cluster::Vm) -> Option<String> {
    let ended = vm.ended.as_ref()?;
    let host = map.host_name(ended.host);
    let reason = &ended.reason;
    match has_failed_to_start(vm) {
        true => Some(format!("its last start failed on {host}: {reason}")),
        false => (ended.crashes > 1).then(|| format!("it last exited on {host}: {reason}")),
    }
}

/// Returns true if the VM's last process could not be started. A stop or a start by an operator ends that.
fn has_failed_to_start(vm: &holdfast_cluster::Vm) -> bool {
    vm.ended.as_ref().is_some_and(|ended| ended.ending == VmExitKind::Refused && ended.crashes > 0)
}

/// Returns the API representation of all images.
pub fn images(map: &ClusterMap) -> impl Iterator<Item = Image> {
    let mut all = BTreeMap::from_iter(map.images.iter().map(|(name, it)| (name, unused_image(map, it))));
    for vm in map.vms.values() {
        let origin = vm.image.as_ref().and_then(|name| all.get_mut(name));
        // An older VM comes from a deleted image that had the same name.
        if let Some(image) = origin.filter(|image| image.created_ms <= vm.created.as_millis()) {
            image.vms.push(vm.name.clone());
        }
        for name in &vm.spec.settings.cdroms {
            if let Some(image) = all.get_mut(name).filter(|image| image.inserted_in.last() != Some(&vm.name))
            {
                image.inserted_in.push(vm.name.clone());
            }
        }
    }
    all.into_values()
}

fn unused_image(map: &ClusterMap, image: &holdfast_cluster::Image) -> Image {
    let volume = map.volumes.get(&image.volume);
    Image {
        name: image.name.clone(),
        id: Some(image.volume.0),
        revision: holdfast_host::view::revision_of(map, holdfast_cluster::ObjectType::Image, &image.name),
        size: volume.map_or(0, |v| v.size),
        volume: volume.map(|v| v.name.clone()).unwrap_or_default(),
        volumes: image.volumes().filter_map(|id| Some(map.volumes.get(&id)?.name.clone())).collect(),
        pool: volume.map(|v| v.pool.clone()).unwrap_or_default(),
        copies: volume.map_or(0, |v| v.copies),
        source: holdfast_host::system::curl::without_secrets(&image.source),
        checksum: image.checksum.clone(),
        task: image.creation_task.map(|task| task.0),
        created_ms: image.created.as_millis(),
        kind: image.kind,
        vms: Vec::new(),
        inserted_in: Vec::new(),
        template: image.template.as_ref().map(|it| template(map, it)),
    }
}

fn template(map: &ClusterMap, template: &holdfast_cluster::Template) -> Template {
    let disk = |part: &holdfast_cluster::TemplatePart| {
        let volume = map.volumes.get(&part.volume)?;
        Some(TemplateDisk {
            volume: volume.name.clone(),
            size: volume.size,
            settings: part.settings().into(),
        })
    };
    let interface =
        |it: &Interface| TemplateInterface { network: it.network.clone(), settings: it.settings().into() };
    Template {
        settings: VmSettings::clone(&template.settings),
        disks: template.parts_with(DiskRole::Disk).filter_map(disk).collect(),
        interfaces: template.interfaces.iter().map(|it| interface(it)).collect(),
        passes_on_login: template.parts_with(DiskRole::Seed).next().is_some(),
    }
}

/// Returns the API representation of all networks.
pub fn networks(map: &ClusterMap) -> impl Iterator<Item = Network> {
    let mut vms: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for vm in map.vms.values() {
        for interface in &vm.spec.interfaces {
            let names = vms.entry(&interface.network).or_default();
            // A VM may have several interfaces on one network.
            if names.last() != Some(&vm.name) {
                names.push(vm.name.clone());
            }
        }
    }
    map.networks
        .iter()
        .map(move |(name, its)| network(map, its, vms.remove(name.as_str()).unwrap_or_default()))
}

fn network(map: &ClusterMap, network: &holdfast_cluster::Network, vms: Vec<String>) -> Network {
    let hosts = || map.all_capabilities().map(|(host_id, host)| (host_id.0, host.lacks_network(network)));
    let missing =
        hosts().filter_map(|(host_id, reason)| Some(MissingBridge { host: host_id, reason: reason? }));
    Network {
        name: network.name.clone(),
        id: Some(network.id),
        revision: holdfast_host::view::revision_of(map, holdfast_cluster::ObjectType::Network, &network.name),
        bridge: network.bridge.clone(),
        uplink: network.uplink.clone(),
        vlan: if let Vlans::Access(id) = network.vlans { Some(id) } else { None },
        trunk: if let Vlans::Trunk(set) = &network.vlans { Some(set.to_string()) } else { None },
        hosts: hosts().filter(|(_, missing)| missing.is_none()).map(|(host_id, _)| host_id).collect(),
        missing: missing.collect(),
        pending: map.hosts_yet_to_report(network).map(|host| host.0).collect(),
        vms,
        created_ms: network.created.as_millis(),
    }
}

/// Returns the name of a process's VM, which may have changed since the launch.
pub(super) fn current_name<'a>(map: &'a ClusterMap, launch: &'a holdfast_vm::Launch) -> &'a str {
    map.vms.values().find(|vm| vm.uuid == launch.uuid).map_or(&launch.name, |vm| &vm.name)
}
