//! Command handlers for the life cycle of VMs.
//!
//! A process receives all of a VM's disks at once, under a new generation. The generation is the map version
//! that records the change, so it is never reused.

pub(crate) mod deletion;
pub(crate) mod devices;
pub(crate) mod migration;
mod naming;
pub(crate) mod order;

use super::imports;
use crate::apply::{Changed, Outcome, check_limit, check_text};
use crate::limits::FIRST_MAX_VM_INTERFACES;
use crate::snapshots::apply::rollback;
use crate::volumes::{self, NewVolume};
use crate::{
    CRASH_RESET_SECONDS, ClusterMap, CommandError, DesiredState, DiskContent, Downtime, MAX_SEED_BYTES,
    MAX_VM_DISKS, MAX_VM_INTERFACES, MAX_VMS, NewDisk, NewVm, SingleResult, Subject, TaskWork, UnixSeconds,
    Vm, VmDisk, VmExit, VmExitKind, VmRun, VmSpec, VmStall, VolumeWriter, networks, tasks,
};
use crate::{FirstStart, ObjectType, VmResource};
use alloc::string::String;
use alloc::vec::Vec;
use holdfast_types::{DiskRole, Generation, Growing, HostId, ProcessId, SnapshotId, VmId, VolumeId};

pub(crate) fn create(map: &mut ClusterMap, new: &NewVm) -> Outcome {
    // A VM that continues an import keeps its earlier history, so its origin tells a retry.
    let is_retry = |vm: &&Growing<Vm>| {
        let is_same_run = new.import_run.is_some() && vm.imported_from == new.imported_from;
        vm.uuid == new.uuid && (vm.history == new.history() || is_same_run)
    };
    if let Some(vm) = map.vms.values().find(is_retry) {
        return Ok((SingleResult::Vm(vm.id), Changed::No));
    }

    let old = imports::predecessor(map, new)?;
    let before = map.clone();
    if let Some(old) = &old {
        imports::make_way(map, old, new);
    }
    check_new(map, new).and_then(|()| make(map, new, old.as_deref())).inspect_err(|_| *map = before)
}

fn check_new(map: &mut ClusterMap, new: &NewVm) -> Result<(), CommandError> {
    if let Some(vm) = map.vms.values().find(|vm| vm.clashes_with(new.uuid, new.history())) {
        return Err(CommandError::UuidTaken { name: vm.name.clone() });
    }

    let has_other_vms = new.checked_after.is_some_and(|last| last != map.last_vm);
    if has_other_vms || new.checked_memory.is_some_and(|checked| map.wanted_memory() > checked) {
        return Err(CommandError::MapChanged);
    }
    if let Some(task) = new.imported_from.and_then(|origin| origin.task) {
        tasks::running(map, task)?;
    }

    naming::check_free(map, &new.name)?;
    check_limit("virtual machines", map.vms.len(), MAX_VMS)?;
    check_spec(map, new)?;
    naming::check_labels(&new.labels)?;
    order::check_limits(&new.start_order)?;
    let mut bridged = new.spec.interfaces.iter().filter(|interface| interface.is_bridged());
    bridged.try_for_each(|interface| networks::check_exists(map, &interface.network))?;
    devices::check_macs_are_free(map, &new.spec.interfaces)
}

/// Adds the VM `new` and its volumes to the map. A disk's slot is its place on the guest's bus. `old` is the
/// unfinished import whose place the VM takes.
fn make(map: &mut ClusterMap, new: &NewVm, old: Option<&Vm>) -> Outcome {
    let mut spec = new.spec.clone();
    let VmSpec { settings, disks, interfaces, uefi_variables, .. } = spec.make_mut();
    devices::assign_slots(interfaces);

    // Successive VMs take the suggested hosts in turn. The volumes are placed near the chosen one.
    let suggested = new.hosts.get(map.last_vm as usize % new.hosts.len().max(1)).copied();
    let first_host = old.map_or(suggested, |old| old.first_host);
    let mut uefi_source = None;
    for (position, disk) in new.disks.iter().enumerate() {
        let NewDisk { role, slot, content, .. } = NewDisk::clone(disk);
        let origin = if let Some(DiskContent::Clone(origin)) = content { Some(origin) } else { None };
        let volume = match new.import_run.as_ref().zip(slot).and_then(|(run, slot)| run.kept.get(&slot)) {
            Some(kept) => *kept,
            None => {
                let restored = new.uncounted_bytes.get(position).copied();
                let volume = NewVolume { origin, near: first_host, restored, ..disk.volume(new.created) };
                add_derived_volume(map, &new.name, volume)?
            }
        };
        if role == DiskRole::Uefi {
            *uefi_variables = Some(volume);
            if let Some(DiskContent::Image(source)) = content.filter(|_| map.format >= crate::Format::V0_2) {
                uefi_source = Some(source);
            }
        } else {
            let taken =
                disks.iter().map(|disk| disk.slot).chain(new.disks.iter().filter_map(|disk| disk.slot));
            let slot = slot.unwrap_or_else(|| devices::free_slot(taken));
            let outlives_vm = new.outliving_slots.contains(&slot);
            let placed = VmDisk { volume, role, slot, content, outlives_vm, ..VmDisk::default() };
            disks.push(placed.with_settings(new.settings_of(disk, slot)).into());
        }
    }

    // A snapshot without UEFI variables dates from before the change to UEFI, so its clone needs the BIOS.
    settings.make_mut().uefi &= uefi_variables.is_some();
    settings.make_mut().secure_boot &= uefi_variables.is_some();
    settings.make_mut().tpm &= uefi_variables.is_some();

    // If a task has yet to fill the disks, only that task may write to them.
    let id = old.map_or(VmId(map.last_vm + 1), |old| old.id);
    let creation_task = new
        .task
        .as_ref()
        .map(|task| tasks::begin(map, task, TaskWork::CreateVm(id), new.created))
        .transpose()?;
    if creation_task.is_some() {
        spec.volumes().for_each(|volume| reserve_for_task(map, volume));
    }
    map.last_vm = map.last_vm.max(id.0);

    // The CPU baselines that deleted VMs have left do not bind the only VM of a cluster.
    if map.vms.is_empty() {
        map.cpu_baselines.clear();
    }

    let mut vm = Vm {
        id,
        name: new.name.clone(),
        uuid: new.uuid,
        history: new.history(),
        spec,
        wanted: new.wanted,
        image: new.image.clone(),
        labels: new.labels.clone(),
        start_order: new.start_order.clone(),
        creation_task,
        first_host,
        uefi_source,
        imported_from: new.imported_from,
        created: new.created,
        has_narrow_reach: map.format >= crate::Format::V0_3 && !new.keeps_wide_reach,
        ..Vm::default()
    };

    if let Some(run) = &new.import_run {
        imports::begin_run(&mut vm, run, old);
    }
    vm.settle_serial_numbers();
    order::admit(map, &mut vm);
    vm.renew_generation_id(map.version + 1);
    map.vms.insert(id, vm.into());
    Ok((SingleResult::Vm(id), Changed::Yes))
}

fn check_spec(map: &ClusterMap, new: &NewVm) -> Result<(), CommandError> {
    let VmSpec { disks, interfaces, .. } = &*new.spec;
    devices::check_settings(map, &new.spec.settings)?;
    let new_disks = new.disks.iter().filter(|disk| disk.role != DiskRole::Uefi).count();
    check(VmResource::Disks, (new_disks + disks.len()) as u64, 1, MAX_VM_DISKS as u64)?;
    for disk in &new.disks {
        if !(disk.is_cdrom() && map.format >= crate::Format::V0_2) {
            devices::check_bus(&disk.name, disk.bus, disk.read_only)?;
        }
        if let Some(DiskContent::Seed(seed)) = &disk.content {
            check_text("text for the guest's first boot", seed, MAX_SEED_BYTES)?;
        }
    }
    check_interface_count(map, interfaces.len())
}

fn check_interface_count(map: &ClusterMap, count: usize) -> Result<(), CommandError> {
    let most = if map.format >= crate::Format::V0_2 { MAX_VM_INTERFACES } else { FIRST_MAX_VM_INTERFACES };
    check(VmResource::Interfaces, count as u64, 0, most as u64)
}

pub(crate) fn check(what: VmResource, given: u64, min: u64, max: u64) -> Result<(), CommandError> {
    match (min..=max).contains(&given) {
        true => Ok(()),
        false => Err(CommandError::BadVm { what, given, min, max }),
    }
}

/// Works like [`add_volume`] for a name that was derived from `owner`, and may be taken or too long.
pub(crate) fn add_derived_volume(
    map: &mut ClusterMap,
    owner: &str,
    new: NewVolume,
) -> Result<VolumeId, CommandError> {
    let name = map.free_volume_name(owner, &new.name);
    add_volume(map, NewVolume { name, ..new })
}

/// Creates a volume that belongs to a VM or an image.
pub(crate) fn create_volume(
    map: &mut ClusterMap,
    disk: &NewDisk,
    origin: Option<SnapshotId>,
    near: Option<HostId>,
    created: UnixSeconds,
) -> Result<VolumeId, CommandError> {
    add_volume(map, NewVolume { origin, near, ..disk.volume(created) })
}

impl NewDisk {
    /// Returns the request for an empty volume without a preferred host.
    pub(crate) fn volume(&self, created: UnixSeconds) -> NewVolume {
        let NewDisk { name, size, copies, pool, .. } = self.clone();
        NewVolume { name, size, copies, pool, created, origin: None, near: None, restored: None }
    }
}

pub(crate) fn add_volume(map: &mut ClusterMap, new: NewVolume) -> Result<VolumeId, CommandError> {
    let name = new.name.clone();
    match volumes::create(map, new)? {
        (SingleResult::Volume(volume), _) => Ok(volume),
        _ => Err(CommandError::NoSuchName { what: ObjectType::Volume, name }),
    }
}

pub(crate) fn delete(map: &mut ClusterMap, id: VmId) -> Outcome {
    let vm = find(map, id)?;
    if vm.run.is_some() {
        return Err(CommandError::VmRuns { name: vm.name.clone() });
    }
    delete_with_disks(map, id);
    Ok((SingleResult::Done, Changed::Yes))
}

/// Deletes a VM and the volumes that were created for it.
pub(crate) fn delete_with_disks(map: &mut ClusterMap, id: VmId) {
    map.remember_backup_plans(id);
    let Some(vm) = map.vms.remove(&id) else { return };
    map.forget_schedules(Subject::Vm(id));
    for volume in vm.spec.own_volumes() {
        // Ignore the error: the volume may already be deleted.
        let _ = volumes::delete_unused(map, volume);
    }
}

pub(crate) fn set_desired_state(
    map: &mut ClusterMap,
    id: VmId,
    wanted: DesiredState,
    now: UnixSeconds,
) -> Outcome {
    let vm = find(map, id)?;
    if wanted == DesiredState::Running {
        map.check_import_is_over(vm)?;
    }
    // Turn a shutdown request into `Stopped` if the VM is not running, because there is no guest to shut
    // down.
    let wanted =
        if wanted == DesiredState::ShutDown && vm.run.is_none() { DesiredState::Stopped } else { wanted };
    if vm.wanted == wanted && !vm.is_restarting {
        return Ok((SingleResult::Done, Changed::No));
    }
    let stops = wanted == DesiredState::Stopped && vm.run.is_some();
    let records_downtime = vm.run.is_none() && vm.ended.is_some() && map.format >= crate::Format::V0_2;
    if vm.run.is_none() && map.defers_memory(vm) {
        let may_grow = wanted == DesiredState::Stopped;
        devices::apply_pending_changes(map, id, may_grow, now);
    }
    change(map, id, |vm| {
        vm.is_stopping |= stops;
        vm.resumes_in_place &= wanted == DesiredState::Running;
        vm.start_progress.wait = None;
        if wanted == DesiredState::Running && vm.run.is_some() {
            vm.restart = Some(now);
        }
        if records_downtime {
            vm.downtime = Downtime::SwitchedOff;
        }
        vm.wanted = wanted;
        vm.deletion.take_if(|_| wanted == DesiredState::Running);
        vm.is_restarting = false;
        // Reset the crash count, so that a manual start is not delayed by the backoff from earlier crashes.
        vm.ended.iter_mut().for_each(|ended| ended.crashes = 0);
    });
    Ok((SingleResult::Done, Changed::Yes))
}

pub(crate) fn restart(map: &mut ClusterMap, id: VmId) -> Outcome {
    let vm = find(map, id)?;
    if vm.is_restarting || !vm.can_restart() {
        return Ok((SingleResult::Done, Changed::No));
    }
    change(map, id, |vm| vm.is_restarting = true);
    Ok((SingleResult::Done, Changed::Yes))
}

pub(crate) fn disarm(map: &mut ClusterMap, until: UnixSeconds) -> (SingleResult, Changed) {
    let was = core::mem::replace(&mut map.disarmed_until, until);
    (SingleResult::Done, if was == until { Changed::No } else { Changed::Yes })
}

/// Assigns the VM a new process on `host_id`, and hands the disks to it. `expect` is the process that the leader saw when
/// it planned the start. A guest with an endless lease may still run, so it is not started again.
pub(crate) fn start(
    map: &mut ClusterMap,
    id: VmId,
    expect: Option<ProcessId>,
    host_id: HostId,
    now: UnixSeconds,
) -> Outcome {
    let vm = find(map, id)?;
    let is_as_planned = vm.run.map(|run| run.process) == expect && vm.wanted == DesiredState::Running;
    if !is_as_planned || vm.creation_task.is_some() || map.rollback_of(vm).is_some() {
        return Err(CommandError::StaleVm { name: vm.name.clone() });
    }
    map.check_not_shut_down()?;
    if !map.hosts.contains_key(&host_id) {
        return Err(CommandError::NoSuchHost(host_id));
    }

    // An operator may have pinned the VM since the leader planned this start. An indispensable host is exempt, because no
    // leader can decide without that host.
    if let Some(old) = vm.run
        && !map.is_indispensable(old.host)
        && map.may_hold_endless_lease(old.host, vm)
    {
        return Err(CommandError::GuestMayRun { name: vm.name.clone(), host: map.host_name(old.host) });
    }
    map.check_rules_of_start(vm, host_id)?;
    map.check_memory_of_start(vm, host_id)?;

    migration::abort(map, id, "the machine was started anew meanwhile", now);
    let may_grow = false;
    devices::apply_pending_changes(map, id, may_grow, now);
    let process = ProcessId(map.version + 1);
    let generation = assign_disks(map, id, Some(process));

    let hardware = map.capabilities(host_id).map(|host| hardware(&host.qemu));
    let settings = find(map, id)?.spec.settings.clone();
    let cpu = map.assign_cpu(host_id, &settings.cpu);
    let progress = order::progress_at_start(map, find(map, id)?);
    let format = map.format;

    change(map, id, |vm| {
        // The new guest knows nothing of a request to the one that a failover replaces.
        vm.restart.take_if(|_| format >= crate::Format::V0_2);
        vm.expiring_restart = None;
        let is_first = vm.first_start == FirstStart::Refused || (vm.run.is_none() && vm.ended.is_none());
        if format >= crate::Format::V0_2 && is_first {
            vm.first_start = FirstStart::Process(process);
        }
        vm.cpu = cpu;
        vm.start_progress = progress;
        vm.forget_moves();
        vm.resumes_in_place = false;
        let taken_from = vm.run.map(|old| old.host);
        vm.run =
            Some(VmRun { process, host: host_id, generation, since: now, loading_memory: false, taken_from });
        vm.hardware = vm.kept_hardware().map(String::from).or(hardware);
        vm.is_stopping = false;
        vm.is_restarting = false;
        vm.stall = None;
        vm.upgrades_hardware = false;
    });
    map.record_boot(id);
    Ok((SingleResult::Done, Changed::Yes))
}

/// Returns the part of a QEMU version that determines the guest's virtual hardware, such as `7.2` for
/// `7.2.22`.
fn hardware(qemu: &str) -> String {
    qemu.split('.').take(2).collect::<Vec<_>>().join(".")
}

/// Records the exit of one of a VM's processes. If it was the current one, and the VM cannot fall back to the source of a
/// migration, this releases the disks, counts crashes in a row, and decides whether the VM should run again.
pub(crate) fn ended(map: &mut ClusterMap, id: VmId, process: ProcessId, ended: &VmExit) -> Outcome {
    let Some(vm) = map.vms.get(&id) else { return Ok((SingleResult::Done, Changed::No)) };
    let Some(run) = vm.run.filter(|run| run.process == process) else {
        // The exited process is not the VM's current one. Its exit matters only if it is the other side of a
        // migration. Otherwise it was superseded or already reported.
        return Ok((SingleResult::Done, migration::other_ended(map, id, process, ended)));
    };
    // A failure is no answer to a request that still waits for the guest.
    let is_requested = vm.wanted_of_process() != DesiredState::Running
        && matches!(ended.ending, VmExitKind::Stopped | VmExitKind::ShutDown);
    if migration::try_roll_back(map, id, ended) {
        return Ok((SingleResult::Done, Changed::Yes));
    }

    migration::abort(map, id, "the machine has ended", ended.at);
    let is_shut_down = map.is_shut_down();
    let format = map.format;
    assign_disks(map, id, None);
    change(map, id, |vm| {
        vm.forget_moves();
        if ended.ending == VmExitKind::Refused && vm.first_start == FirstStart::Process(process) {
            vm.first_start = FirstStart::Refused;
        }

        let crashes_before = vm.ended.as_ref().map_or(0, |before| before.crashes);
        let has_run_long = ended.at.0.saturating_sub(run.since.0) >= CRASH_RESET_SECONDS;
        let mut ended = ended.clone();
        ended.crashes = match ended.ending {
            VmExitKind::Stopped | VmExitKind::ShutDown | VmExitKind::Lost => 0,
            VmExitKind::WithCluster | VmExitKind::ForcedOff => 0,
            VmExitKind::Crashed | VmExitKind::Refused | VmExitKind::Panicked if has_run_long => 1,
            VmExitKind::Crashed | VmExitKind::Refused | VmExitKind::Panicked => crashes_before + 1,
        };

        // A guest that powers off of its own accord stays off.
        let has_powered_off =
            ended.ending == VmExitKind::ShutDown && !vm.was_asked_to_power_off(format, ended.at);
        if vm.wanted == DesiredState::ShutDown || has_powered_off {
            vm.wanted = DesiredState::Stopped;
        }

        // A VM that should run resumes on its host if a cluster shutdown has ended it. A host that lost power during a
        // shutdown may report that only after the cluster has resumed.
        let has_ended_with_cluster = matches!(ended.ending, VmExitKind::WithCluster | VmExitKind::ForcedOff);
        let keeps_place = vm.resumes_in_place && (is_shut_down || ended.ending == VmExitKind::Lost);
        vm.resumes_in_place = vm.wanted == DesiredState::Running && (has_ended_with_cluster || keeps_place);

        if format >= crate::Format::V0_2 {
            vm.downtime = match vm.wanted {
                DesiredState::Running => Downtime::Interruption,
                DesiredState::ShutDown | DesiredState::Stopped => Downtime::SwitchedOff,
            };
        }

        vm.restart = None;
        vm.expiring_restart = None;
        vm.is_restarting = false;
        vm.run = None;
        vm.ended = Some(ended);
        vm.is_stopping = false;
        vm.stall = None;
    });

    let may_grow = is_requested || !find(map, id)?.should_run();
    devices::apply_pending_changes(map, id, may_grow, ended.at);
    rollback::guest_ended(map, id);
    Ok((SingleResult::Done, Changed::Yes))
}

pub(crate) fn stalled(
    map: &mut ClusterMap,
    id: VmId,
    process: ProcessId,
    stall: Option<VmStall>,
) -> (SingleResult, Changed) {
    let is_new = |vm: &Growing<Vm>| vm.run.is_some_and(|run| run.process == process) && vm.stall != stall;
    if !map.vms.get(&id).is_some_and(is_new) {
        return (SingleResult::Done, Changed::No);
    }
    change(map, id, |vm| vm.stall = stall);
    (SingleResult::Done, Changed::Yes)
}

/// Makes the volume read-only for all clients.
pub(crate) fn make_read_only(map: &mut ClusterMap, volume: VolumeId) {
    set_writer(map, volume, Some(ProcessId::NOBODY));
}

/// Makes the task that fills a new volume its only writer. The end of the task fences it like a VM's process.
pub(crate) fn reserve_for_task(map: &mut ClusterMap, volume: VolumeId) {
    set_writer(map, volume, Some(ProcessId(map.version + 1)));
}

/// Assigns write access to the volume under a new generation. `None` lets any client write.
pub(crate) fn set_writer(map: &mut ClusterMap, volume: VolumeId, process: Option<ProcessId>) {
    let generation = map.next_generation(volume);
    map.writers.insert(volume, VolumeWriter { generation, process, next: None, since: generation }.into());
}

/// Assigns write access to all of the VM's disks under a new generation. Returns that generation as it
/// is for a volume without snapshots.
pub(crate) fn assign_disks(map: &mut ClusterMap, id: VmId, process: Option<ProcessId>) -> Generation {
    let generation = Generation(map.version + 1);
    let vm = map.vms.get(&id);
    let disks: Vec<VolumeId> = vm.iter().flat_map(|vm| vm.spec.volumes()).collect();
    disks.into_iter().for_each(|volume| set_writer(map, volume, process));
    generation
}

pub(crate) fn find(map: &ClusterMap, id: VmId) -> Result<&Growing<Vm>, CommandError> {
    map.vms.get(&id).ok_or(CommandError::NoSuchVm(id))
}

pub(crate) fn change(map: &mut ClusterMap, id: VmId, how: impl FnOnce(&mut Vm)) {
    if let Some(vm) = map.vms.get_mut(&id) {
        how(vm.make_mut());
    }
}
