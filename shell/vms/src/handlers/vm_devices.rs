//! API handlers that change a VM's hardware.

use super::stated::stated;
use super::vm_refusals::explain;
use super::vms::{restarts_blocked_by, show_vm};
use crate::blueprint::new_mac;
use holdfast_api::start_order::ChangeStartOrder;
use holdfast_api::vm_devices::{
    ADD_VM_DISK, ADD_VM_INTERFACE, AddVmDisk, CHANGE_VM, CHANGE_VM_DISK, CHANGE_VM_INTERFACE,
    ChangeInterface, ChangeVm, ChangeVmDisk, ChangedVm, REMOVE_VM_DISK, REMOVE_VM_INTERFACE, VmAfterDetach,
};
use holdfast_api::vms::{
    CreateInterface, InterfaceModel, PHYSICAL_BLOCK_SIZES, Vm, VmSettingsPatch, VmState,
};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{
    ClusterMap, Command, Interface, InterfaceChange, LabelChange, NewDisk, ObjectType, SingleCommand,
    StartGraph, StartOrderChange, Subject, VmChange, VmCommand, VmDevice, VmDiskChange,
};
use holdfast_director::backup_losses::by_rename;
use holdfast_director::outlook::rule_conflicts;
use holdfast_director::vm_requests::{self, Change, Copies, DiskAddition};
use holdfast_events::{VmEvent, VolumeAction};
use holdfast_host::request::context::Basis;
use holdfast_host::request::races::Race;
use holdfast_host::request::{Context, Routes};
use holdfast_host::unix_seconds;
use holdfast_qemu::{UEFI_VARIABLES, UEFI_VOLUME_BYTES};
use holdfast_settings::{BANDWIDTH_LIMITS, IOPS_LIMITS};
use holdfast_settings::{EditedList, PortSettings, Rate, mac_text};
use holdfast_storage::handlers::preparing::propose_volume;
use holdfast_storage::handlers::volumes::{
    audit_copies, check_no_clients, check_remaining_copies, check_unused,
};
use holdfast_types::VmId;
use std::ops::RangeInclusive;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Time that a detach request waits for the guest to release the device.
const DETACH_TIMEOUT: Duration = Duration::from_secs(15);

/// Time that an attach request waits for the VM's host to have the network, and then for QEMU to have the device.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&CHANGE_VM, |ask| async move { change(&ask.host, &ask.path, ask.body).await })
        .on(&ADD_VM_DISK, |ask| async move { add_disk_to_vm(&ask.host, &ask.path, ask.body).await })
        .on(&REMOVE_VM_DISK, |ask| async move {
            remove_disk_of_vm(&ask.host, &ask.path.0, &ask.path.1, ask.query.delete).await
        })
        .on(
            &CHANGE_VM_DISK,
            |ask| async move { change_disk(&ask.host, &ask.path.0, &ask.path.1, ask.body).await },
        )
        .on(&ADD_VM_INTERFACE, |ask| add_vm_interface(ask.host, ask.path, ask.body))
        .on(&CHANGE_VM_INTERFACE, |ask| async move {
            change_interface(&ask.host, &ask.path.0, interface_change(&ask.path.1, ask.body)?).await
        })
        .on(&REMOVE_VM_INTERFACE, |ask| async move {
            remove_interface_of_vm(&ask.host, &ask.path.0, &ask.path.1).await
        })
}

/// Converts an interface request to the cluster map's representation, generating a MAC address if needed.
pub(super) fn interface(
    request: &CreateInterface,
    default_model: InterfaceModel,
) -> Result<Interface, ApiError> {
    let mac = request.mac.as_deref().map(parse_new_mac).transpose()?.unwrap_or_else(new_mac);
    let settings = PortSettings { is_down: request.down, ..PortSettings::default() };
    Ok(Interface {
        mac,
        network: request.network.clone(),
        model: request.model.unwrap_or(default_model),
        port: settings,
        ..Interface::default()
    })
}

pub(super) fn check_block_size(given: &VmSettingsPatch) -> Result<(), ApiError> {
    match given.physical_block_size.filter(|bytes| !PHYSICAL_BLOCK_SIZES.contains(bytes)) {
        Some(bytes) => {
            Err(ApiError::new(ErrorKind::Invalid, format!("a physical block cannot have {bytes} bytes"))
                .field("physical_block_size")
                .hint("use 512 or 4096"))
        }
        None => Ok(()),
    }
}

/// Returns the size of a volume for UEFI variables, if the settings ask for the firmware and this host has it.
pub(super) async fn uefi_bytes(given: &VmSettingsPatch) -> Option<u64> {
    if !vm_requests::asks_for_uefi(given) {
        return None;
    }
    tokio::fs::metadata(UEFI_VARIABLES).await.ok().map(|_| UEFI_VOLUME_BYTES)
}

/// Describes the settings of a request for the event log.
fn settings_text(request: &ChangeVm) -> String {
    match stated(&request.settings) {
        text if !request.upgrade_hardware => text,
        text if text.is_empty() => "the newest hardware".into(),
        text => text + ", the newest hardware",
    }
}

fn interface_change(mac: &str, request: ChangeInterface) -> Result<InterfaceChange, ApiError> {
    let ChangeInterface { network, model, down, rate, allow, deny } = request;
    let invalid = |what: String| ApiError::new(ErrorKind::Invalid, what);
    if let Some(both) = allow.iter().find(|allowance| deny.contains(allowance)) {
        return Err(invalid(format!("{} cannot be both allowed and denied", both.name())));
    }
    let limit = |bits| match bits {
        0 => Ok(None),
        _ => Rate::try_from(bits).map(Some).map_err(|e| invalid(format!("invalid rate {bits}: {e}"))),
    };
    Ok(InterfaceChange {
        mac: parse_mac(mac)?,
        network,
        model,
        is_down: down,
        rate: rate.map(limit).transpose()?,
        allow: allow.into_iter().collect(),
        deny: deny.into_iter().collect(),
    })
}

fn predecessor_names(map: &ClusterMap, vm: &holdfast_cluster::Vm) -> Vec<String> {
    StartGraph::new(map).predecessors(vm).map(|it| it.name.clone()).collect()
}

/// Parses the address of a new interface. An existing one may have any address that [`parse_mac`] accepts.
fn parse_new_mac(text: &str) -> Result<[u8; 6], ApiError> {
    let mac = parse_mac(text)?;
    if mac == [0; 6] {
        return Err(ApiError::new(ErrorKind::Invalid, "a MAC address of zeros is not valid")
            .hint("omit `mac` to get a random address")
            .field("mac"));
    }
    Ok(mac)
}

fn parse_mac(text: &str) -> Result<[u8; 6], ApiError> {
    let bytes =
        text.split([':', '-']).map(|byte| u8::from_str_radix(byte, 16).ok()).collect::<Option<Vec<_>>>();
    // Reject multicast addresses, which have the lowest bit of the first byte set.
    bytes.and_then(|bytes| <[u8; 6]>::try_from(bytes).ok()).filter(|mac| mac[0] & 1 == 0).ok_or_else(|| {
        let what = format!("invalid MAC address {text:?}");
        ApiError::new(ErrorKind::Invalid, what).hint("use the form 52:54:00:12:34:56").field("mac")
    })
}

/// Changes a VM's name, labels, start order, settings and copies in one proposal, and logs each kind of change.
pub async fn change(cx: &Context, name: &str, request: ChangeVm) -> Result<ChangedVm, ApiError> {
    let map = cx.newest_map().await;
    let current = cx.find_vm(&map, name)?;
    let change = translate_change(cx, &map, current, request.clone()).await?;

    let is_renamed = change.record.name.is_some();
    let mut warnings = Vec::from_iter(is_renamed.then(|| by_rename(&map, current.id)).flatten());
    // A client reconnects by name, and would reach the next volume with it.
    if is_renamed && !request.force {
        check_no_clients(cx, &map, &Vec::from_iter(current.spec.own_volumes()), "force").await?;
    }

    let vm = current.id;
    let plan = |map: &ClusterMap| {
        let latest = map.vms.get(&vm).ok_or_else(|| ApiError::not_found(ObjectType::Vm, name))?;
        let commands = vm_requests::change(map, latest, change.clone()).map_err(|why| explain(map, why))?;
        if request.copies.is_some() {
            check_remaining_copies(cx, map, &commands)?;
        }
        Ok(commands)
    };
    // Simultaneous requests must not all count on the same free memory.
    let basis = if request.settings.memory.is_some() { Basis::SameMap } else { Basis::AnyMap };
    cx.propose_planned(basis, plan).await?;

    let after = cx.newest_map().await;
    let changed = after.vms.get(&vm).ok_or_else(|| ApiError::not_found(ObjectType::Vm, name))?;
    let name = &changed.name;

    // A dry run reports what the VM would lose with its new tags.
    let losses = match cx.caller().dry_run && changed.labels.tags != current.labels.tags {
        true => cx.backups.losses(&cx.shared, &map, &after).await,
        false => Vec::new(),
    };

    let start_order = &request.start_order;
    audit_name_order_and_labels(cx, &after, current, changed, start_order);
    if request.upgrade_hardware
        || changed.spec != current.spec
        || changed.pending_config != current.pending_config
    {
        cx.audit(VmEvent::Changed { settings: settings_text(&request) }.of(name));
    }
    let changed_copies = request.copies.map(|copies| audit_copies(cx, &map, &after, copies));

    let vm = show_vm(cx, &after, name).await?;
    warnings.extend(restarts_blocked_by(cx, &map, &after, Some(changed.id)));
    if !changed.labels.tags.is_subset(&current.labels.tags) && cx.limit().is_none() {
        warnings.extend(rule_conflicts(&after, changed));
    }

    // Readiness matters only to VMs that start after this one. Warn if the caller probably meant a predecessor.
    let sets_readiness = start_order.ready.is_some() || start_order.ready_delay_seconds.is_some();
    if sets_readiness && vm.start_order.is_ready.is_none() && !vm.start_order.after.is_empty() {
        warnings.push(format!(
            "This readiness is that of {name} itself, and nothing starts after {name} yet. To change what {name} \
             waits for, set the readiness of {}.",
            vm.start_order.after.join(", ")
        ));
    }

    let vm = wait_for_cdroms(cx, name, vm, request.settings.cdroms.is_some()).await?;
    Ok(ChangedVm { vm, losses, warnings, changed_copies })
}

/// Converts a request, and looks up the tags and VMs that it names.
async fn translate_change(
    cx: &Context,
    map: &ClusterMap,
    vm: &holdfast_cluster::Vm,
    request: ChangeVm,
) -> Result<Change, ApiError> {
    let ChangeVm { tags, add_tags, remove_tags, note, .. } = request;
    let old_tags = Vec::from_iter(vm.labels.tags.iter().cloned());
    if let Some(tag) = EditedList::new(&old_tags, tags.clone(), &add_tags, &remove_tags).absent {
        let list = format!("tags of virtual machine {}", vm.name);
        return Err(ApiError::not_among(&tag, &list, &old_tags).field("remove_tags"));
    }
    check_block_size(&request.settings)?;

    let uefi_bytes = uefi_bytes(&request.settings).await;
    let record = VmChange {
        upgrade_hardware: request.upgrade_hardware,
        name: request.name.filter(|new| *new != vm.name),
        labels: LabelChange { tags, add_tags, remove_tags, note }.into(),
        start_order: start_order_change(cx, map, vm, request.start_order)?.into(),
        now: unix_seconds(),
        ..request.settings.into()
    };
    let copies = request.copies.map(|count| Copies { count, may_lower: request.lower });
    Ok(Change { record, copies, overcommit: request.overcommit, uefi_bytes })
}

/// Logs an event for each change of a VM's name, start order or labels. `after` is the map with the change.
fn audit_name_order_and_labels(
    cx: &Context,
    after: &ClusterMap,
    current: &holdfast_cluster::Vm,
    changed: &holdfast_cluster::Vm,
    start_order: &ChangeStartOrder,
) {
    let name = &changed.name;
    if *name != current.name {
        cx.audit(VmEvent::Renamed { from: current.name.clone() }.of(name));
    }

    if changed.start_order != current.start_order {
        // The event shows the resulting list of predecessors instead of the request's additions and removals.
        let have_predecessors_changed = changed.start_order.after != current.start_order.after;
        let shown_change = ChangeStartOrder {
            after: have_predecessors_changed.then(|| predecessor_names(after, changed)),
            add_after: Vec::new(),
            remove_after: Vec::new(),
            ..start_order.clone()
        };
        cx.audit(VmEvent::Changed { settings: stated(&shown_change) }.of(name));
    }

    if changed.labels != current.labels {
        let tags = changed.labels.tags.iter().cloned().collect();
        cx.audit(
            VmEvent::Labelled { tags, has_new_note: changed.labels.note != current.labels.note }.of(name),
        );
    }
}

/// Waits until a change of the CD-ROMs is in effect, if the request `has_cdroms`. Fails if that takes too long.
async fn wait_for_cdroms(cx: &Context, name: &str, vm: Vm, has_cdroms: bool) -> Result<Vm, ApiError> {
    let is_pending = |vm: &Vm| has_cdroms && (vm.changing_cdroms || vm.state == VmState::Unknown);
    let vm = wait_while(cx, vm, DETACH_TIMEOUT, is_pending).await?;
    if !is_pending(&vm) || cx.caller().dry_run {
        return Ok(vm);
    }

    let why = vm.reason.map(|reason| format!(": {reason}")).unwrap_or_default();
    let what = format!("the change of the CD-ROMs is stored, but not in effect yet{why}");
    Err(ApiError::new(ErrorKind::Conflict, what)
        .hint(format!("its host keeps trying; see `holdfast vm show {name}`")))
}

fn start_order_change(
    cx: &Context,
    map: &ClusterMap,
    vm: &holdfast_cluster::Vm,
    request: ChangeStartOrder,
) -> Result<StartOrderChange, ApiError> {
    let ChangeStartOrder { after, add_after, remove_after, wait_seconds, ready, ready_delay_seconds } =
        request;
    let old = predecessor_names(map, vm);
    if let Some(name) = EditedList::new(&old, after.clone(), &add_after, &remove_after).absent {
        let list = format!("predecessors of virtual machine {}", vm.name);
        return Err(ApiError::not_among(&name, &list, &old).field("remove_after"));
    }
    let ids = |names: Vec<String>| -> Result<_, ApiError> {
        names.iter().map(|name| Ok(cx.find_vm(map, name).map_err(|error| error.field("after"))?.id)).collect()
    };
    let after = after.map(ids).transpose()?;
    let add_after = ids(add_after)?;
    let remove_after = ids(remove_after)?;
    Ok(StartOrderChange { after, add_after, remove_after, wait_seconds, ready, ready_delay_seconds })
}

/// Changes a disk, and waits until the VM has the limits of the request. After a timeout it fails, but the change stays
/// stored.
async fn change_disk(cx: &Context, name: &str, volume: &str, request: ChangeVmDisk) -> Result<Vm, ApiError> {
    let ChangeVmDisk { bus, boot_first, iops_limit, bandwidth_limit } = request;
    check_limit("iops_limit", iops_limit, IOPS_LIMITS, |limit| format!("{limit} IOPS"))?;
    check_limit("bandwidth_limit", bandwidth_limit, BANDWIDTH_LIMITS, |limit| {
        format!("{}/s", holdfast_api::size::show(limit))
    })?;

    let map = cx.newest_map().await;
    let found = cx.find_vm(&map, name)?;
    let vm = found.id;
    let id = map.volume_named(volume).ok_or_else(|| ApiError::not_found(ObjectType::Volume, volume))?.id;
    if let Some(disk) = found.spec.disks.iter().find(|disk| disk.volume == id) {
        check_bus_takes_limits(disk, found.run.is_some(), &request)?;
    }

    let disk = VmDiskChange { volume: id, bus, boot_first, iops_limit, bandwidth_limit };
    let change = VmChange { disk: Some(disk.into()), ..VmChange::default() };
    cx.propose(Command::Vm(VmCommand::Change { vm, change: change.into() })).await?;

    let settings = format!("{} for disk {volume}", stated(&request));
    let vm = audit_and_show(cx, name, VmEvent::Changed { settings }).await?;
    if iops_limit.or(bandwidth_limit).is_none() {
        return Ok(vm);
    }

    let is_pending = |vm: &Vm| vm.disks.iter().any(|disk| disk.volume == volume && disk.pending_limits);
    wait_for_effect(cx, vm, &format!("disk {volume}"), "", is_pending).await
}

/// Logs a change and returns the updated VM.
async fn audit_and_show(cx: &Context, name: &str, change: VmEvent) -> Result<Vm, ApiError> {
    cx.audit(change.of(name));
    let map = cx.newest_map().await;
    show_vm(cx, &map, name).await
}

/// Attaches an existing volume to a VM, or creates one if the request has a size. Waits briefly for the attachment.
async fn add_disk_to_vm(cx: &Context, name: &str, request: AddVmDisk) -> Result<Vm, ApiError> {
    let race = Race::ForName { is_given: request.volume.is_some() };
    let event = race.run(|| propose_disk(cx, name, request.clone())).await?;
    wait_until_attached(cx, audit_and_show(cx, name, event).await?).await
}

/// Adds a disk to the VM's record, or keeps one that is being detached. Returns the event to log.
async fn propose_disk(cx: &Context, name: &str, request: AddVmDisk) -> Result<VmEvent, ApiError> {
    let map = cx.newest_map().await;
    let vm = cx.find_vm(&map, name)?;
    let AddVmDisk { volume, size, copies, pool, bus, force } = request;
    let request = DiskAddition { volume, size, pool, copies, bus };
    if let Some(device) = vm_requests::disk_to_keep(&map, vm, &request).map_err(|why| explain(&map, why))? {
        cx.propose(Command::Vm(VmCommand::KeepDevice { vm: vm.id, device })).await?;
        return Ok(VmEvent::DiskKept { volume: request.volume.unwrap_or_default() });
    }

    let disk = vm_requests::add_disk(&map, vm, request, unix_seconds()).map_err(|why| explain(&map, why))?;

    // Other clients lose their write access to the volume.
    if !force && let Some(volume) = disk.volume {
        check_unused(cx, volume, "force").await?;
    }

    let NewDisk { name: volume, pool, .. } = disk.new.clone();
    let add = VmCommand::AddDisk { vm: vm.id, disk: disk.into() };
    if cx.is_delegate() {
        // The share of the pool is checked against one version of the map, so this cannot wait for new disks.
        cx.propose_atomically(vec![SingleCommand::Vm(add)]).await?;
    } else {
        propose_volume(cx, Command::Vm(add), &pool).await?;
    }
    Ok(VmEvent::DiskAdded { volume })
}

/// Returns the VM once its process has all its devices, or as it is after a short wait.
async fn wait_until_attached(cx: &Context, vm: Vm) -> Result<Vm, ApiError> {
    let is_attaching =
        |vm: &Vm| vm.disks.iter().any(|disk| disk.attaching) || vm.interfaces.iter().any(|i| i.attaching);
    wait_while(cx, vm, ATTACH_TIMEOUT, is_attaching).await
}

/// Returns the VM once it is no longer pending, or as it is after `limit`.
async fn wait_while(
    cx: &Context,
    mut vm: Vm,
    limit: Duration,
    is_pending: impl Fn(&Vm) -> bool,
) -> Result<Vm, ApiError> {
    let until = Instant::now() + limit;
    while is_pending(&vm) && Instant::now() < until && !cx.caller().dry_run {
        sleep(POLL_INTERVAL).await;
        vm = show_vm(cx, &cx.shared.map(), &vm.name).await?;
    }
    Ok(vm)
}

/// Changes the network interface with the MAC address `change.mac`, and waits until the VM uses the change. After a
/// timeout it fails, but the change stays stored.
async fn change_interface(cx: &Context, name: &str, change: InterfaceChange) -> Result<Vm, ApiError> {
    let map = cx.newest_map().await;
    let mac = mac_text(change.mac);
    let vm = cx.find_vm(&map, name)?.id;
    if let Some(network) = &change.network {
        check_host_has_network(cx, vm, network).await?;
    }

    let model = change.model.map(|model| format!(", model {}", model.name())).unwrap_or_default();
    cx.propose(Command::Vm(VmCommand::ChangeInterface { vm, change: change.into() })).await?;

    let vm = show_vm(cx, &*cx.newest_map().await, name).await?;
    if let Some(interface) = vm.interfaces.iter().find(|i| i.mac == mac) {
        let network = &interface.network;
        let settings = interface.settings.port_text() + model.as_str();
        cx.audit(
            VmEvent::InterfaceChanged { mac: interface.mac.clone(), network: network.clone(), settings }
                .of(name),
        );
    }

    let is_pending = |vm: &Vm| vm.interfaces.iter().any(|i| i.mac == mac && i.attaching);
    wait_for_effect(cx, vm, &mac, " and `holdfast network check`", is_pending).await
}

/// Returns the VM once the change of its `device` is in effect. Fails if that takes long, or if its host does not report.
async fn wait_for_effect(
    cx: &Context,
    vm: Vm,
    device: &str,
    more_advice: &str,
    is_pending: impl Fn(&Vm) -> bool,
) -> Result<Vm, ApiError> {
    let may_be_pending = |vm: &Vm| matches!(vm.state, VmState::Unknown | VmState::Starting) || is_pending(vm);
    let vm = wait_while(cx, vm, DETACH_TIMEOUT, may_be_pending).await?;
    if !may_be_pending(&vm) || cx.caller().dry_run {
        return Ok(vm);
    }

    let why = vm.reason.map(|reason| format!(": {reason}")).unwrap_or_default();
    Err(ApiError::new(
        ErrorKind::Conflict,
        format!("the change of {device} is stored, but not in effect yet{why}"),
    )
    .hint(format!("its host keeps trying; see `holdfast vm show {}`{more_advice}", vm.name)))
}

/// Fails if the VM runs on a host that lacks the network. A host needs a moment to report a new network.
async fn check_host_has_network(cx: &Context, vm: VmId, network: &str) -> Result<(), ApiError> {
    let missing = |map: &ClusterMap| {
        let host = map.vms.get(&vm)?.run?.host;
        Some((host, map.capabilities(host)?.lacks_network(map.networks.get(network)?)?))
    };
    let _ = timeout(ATTACH_TIMEOUT, cx.shared.control.map().wait_for(|map| missing(map).is_none())).await;
    let Some((host, why)) = missing(&cx.shared.map()) else { return Ok(()) };
    Err(ApiError::new(
        ErrorKind::Refused,
        format!("the VM runs on {}, which lacks network {network}: {why}", cx.shared.map().host_name(host)),
    )
    .hint("set the network up there, or migrate the VM to a host that has it; see `holdfast network ls`"))
}

/// Detaches the device `what`, logs `event`, and waits for the guest to release the device.
/// `to_delete` is the name of a disk's volume that then goes to the recycle bin.
async fn detach_device(
    cx: &Context,
    name: &str,
    device: VmDevice,
    what: &str,
    event: VmEvent,
    to_delete: Option<&str>,
) -> Result<Vm, ApiError> {
    let map = cx.newest_map().await;
    let current = cx.find_vm(&map, name)?;
    let vm = current.id;

    // Some buses and models cannot be unplugged from a running VM, so there is nothing to wait for.
    let non_removable_model = fixed_model(current, device);

    let removal = match device {
        VmDevice::Disk(volume) if to_delete.is_some() => {
            VmCommand::DetachAndDelete { vm, volume, now: unix_seconds() }
        }
        _ => VmCommand::RemoveDevice { vm, device },
    };
    cx.propose(Command::Vm(removal)).await?;
    cx.audit(event.of(name));

    // This host's map must have the mark before its absence means anything.
    cx.newest_map().await;
    let mut maps = cx.shared.control.map();
    let waits = |map: &ClusterMap| map.vms.get(&vm).is_some_and(|vm| vm.is_detaching(device));
    let limit = if non_removable_model.is_some() { Duration::ZERO } else { DETACH_TIMEOUT };
    let _ = timeout(limit, maps.wait_for(|map| !waits(map))).await;
    let map = cx.newest_map().await;
    let shown = show_vm(cx, &map, name).await?;

    if !map.vms.get(&vm).is_some_and(|vm| vm.has_device(device)) {
        return Ok(shown);
    }

    if !waits(&map) {
        let why = format!("another request has added {what} to {name} again");
        return Err(ApiError::new(ErrorKind::Conflict, why).hint(format!("see `holdfast vm show {name}`")));
    }

    let (why, when) = match non_removable_model {
        None => (
            format!("the guest of {name} has not released {what} yet"),
            "the guest releases it or the VM stops",
        ),
        Some(model) => {
            (format!("{what} uses {model}, so it stays attached while {name} runs"), "the VM stops")
        }
    };
    let rest = to_delete.map(|_| ", and its volume then goes to the recycle bin");
    let way_back = command_to_keep(&map, current, device)
        .map(|command| format!("; to keep it attached, {}", cx.admins_step(&format!("run `{command}`"))));
    let hint =
        format!("it is detached when {when}{}{}", rest.unwrap_or_default(), way_back.unwrap_or_default());
    Err(ApiError::new(ErrorKind::Conflict, why).hint(hint))
}

async fn remove_disk_of_vm(
    cx: &Context,
    name: &str,
    volume: &str,
    delete: bool,
) -> Result<VmAfterDetach, ApiError> {
    let map = cx.newest_map().await;
    let id = map.volume_named(volume).map(|volume| volume.id);
    let id = id.ok_or_else(|| ApiError::not_found(ObjectType::Volume, volume))?;
    if delete && cx.find_vm(&map, name)?.has_device(VmDevice::Disk(id)) {
        let way_out = format!("holdfast vm disk rm {name} {volume} && holdfast volume rm {volume} --force");
        check_no_clients(cx, &map, &[id], &way_out).await.map_err(|mut error| {
            // Only an admin of the whole cluster may take that way out, or end a reservation.
            if error.kind == ErrorKind::Conflict {
                error.hint = error.hint.map(|hint| cx.admins_step(&hint));
            }
            error
        })?;
    }

    let event = if delete {
        VmEvent::DiskDeletionRequested { volume: volume.into() }
    } else {
        VmEvent::DiskDetaching { volume: volume.into() }
    };
    let vm = detach_device(
        cx,
        name,
        VmDevice::Disk(id),
        &format!("disk {volume}"),
        event,
        delete.then_some(volume),
    )
    .await?;

    // A later request may have withdrawn the deletion.
    if !delete || cx.newest_map().await.volumes.get(&id).is_some_and(|it| !it.is_hidden()) {
        return Ok(VmAfterDetach { vm, deleted: None });
    }
    let mut deleted = cx.show_deleted(&[id]).await;
    deleted.losses = cx.losses_of(&map, Subject::Volume(id));
    // The leader logs a deletion that has waited.
    if !map.vm_named(name).is_some_and(|before| map.defers_deletion(before)) {
        cx.audit(VolumeAction::Deleted { name: volume.into(), held_by: deleted.holders() });
    }
    Ok(VmAfterDetach { vm, deleted: Some(deleted) })
}

async fn remove_interface_of_vm(cx: &Context, name: &str, mac: &str) -> Result<Vm, ApiError> {
    let event = VmEvent::InterfaceDetaching { mac: mac.into() };
    detach_device(cx, name, VmDevice::Interface(parse_mac(mac)?), &format!("interface {mac}"), event, None)
        .await
}

/// Attaches a network interface, or keeps one that is being detached. The VM may be running.
async fn add_vm_interface(cx: Context, name: String, request: CreateInterface) -> Result<Vm, ApiError> {
    let map = cx.newest_map().await;
    let current = cx.find_vm(&map, &name)?;
    let vm = current.id;
    let interface = interface(&request, InterfaceModel::default())?;

    let kept = vm_requests::interface_to_keep(current, &interface, request.model);
    if let Some(device) = kept.map_err(|why| explain(&map, why))? {
        cx.propose(Command::Vm(VmCommand::KeepDevice { vm, device })).await?;
        let event = VmEvent::InterfaceKept { mac: mac_text(interface.mac) };
        return wait_until_attached(&cx, audit_and_show(&cx, &name, event).await?).await;
    }

    check_host_has_network(&cx, vm, &interface.network).await?;
    cx.propose(Command::Vm(VmCommand::AddInterface { vm, interface: interface.into() })).await?;
    let added = VmEvent::InterfaceAdded { network: request.network };
    wait_until_attached(&cx, audit_and_show(&cx, &name, added).await?).await
}

/// Returns the command line that withdraws the removal of a device.
fn command_to_keep(map: &ClusterMap, vm: &holdfast_cluster::Vm, device: VmDevice) -> Option<String> {
    match device {
        VmDevice::Disk(volume) => {
            Some(format!("holdfast vm disk add {} --volume {}", vm.name, map.volumes.get(&volume)?.name))
        }
        VmDevice::Interface(mac) => {
            let network = &vm.spec.interfaces.iter().find(|its| its.mac == mac)?.network;
            Some(format!("holdfast vm interface add {} {network} --mac {}", vm.name, mac_text(mac)))
        }
        VmDevice::EjectedCdrom(_) => None,
    }
}

/// Refuses a request that gives a disk a limit or a bus, if it then has a limit on a bus that takes none.
fn check_bus_takes_limits(
    disk: &holdfast_cluster::VmDisk,
    runs: bool,
    request: &ChangeVmDisk,
) -> Result<(), ApiError> {
    let iops = request.iops_limit.unwrap_or(disk.limits.iops);
    let bandwidth = request.bandwidth_limit.unwrap_or(disk.limits.bandwidth);
    let sets_limit = request.iops_limit.max(request.bandwidth_limit) > Some(0);
    let is_concerned = sets_limit || request.bus.is_some() && iops.max(bandwidth) > 0;

    let next = request.bus.or(disk.pending_bus).unwrap_or(disk.bus);
    let mut buses = [next].into_iter().chain((runs && sets_limit).then_some(disk.bus));
    let Some(bus) = buses.find(|bus| is_concerned && !bus.takes_limits()) else { return Ok(()) };
    let message =
        format!("a disk on the bus {} cannot have limits, because they could freeze its guest", bus.name());
    Err(ApiError::new(ErrorKind::Invalid, message)
        .hint("only disks on virtio or virtio-scsi can; a limit of 0 removes it"))
}

/// Refuses a limit that is neither 0 nor `valid`. `show` words a limit with its unit.
fn check_limit(
    field: &str,
    limit: Option<u64>,
    valid: RangeInclusive<u64>,
    show: impl Fn(u64) -> String,
) -> Result<(), ApiError> {
    let Some(limit) = limit.filter(|limit| *limit != 0 && !valid.contains(limit)) else { return Ok(()) };
    let [given, least, most] = [limit, *valid.start(), *valid.end()].map(show);
    Err(ApiError::new(ErrorKind::Invalid, format!("a disk's limit is from {least} to {most}, not {given}"))
        .field(field)
        .hint("0 removes the limit"))
}

/// Returns the bus or model of a device that cannot be unplugged from its running VM.
fn fixed_model(vm: &holdfast_cluster::Vm, device: VmDevice) -> Option<String> {
    let bus = vm.spec.disks.iter().find(|disk| VmDevice::Disk(disk.volume) == device).map(|disk| disk.bus);
    let interface = vm.spec.interfaces.iter().find(|i| VmDevice::Interface(i.mac) == device);
    let bus = bus.filter(|bus| !bus.is_hot_pluggable()).map(|bus| bus.name().into());
    let model =
        interface.filter(|it| !it.model.is_hot_pluggable_in(it.slot)).map(|it| it.model.name_in(it.slot));
    vm.run.and(bus.or(model))
}
