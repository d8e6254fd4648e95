//! Tells an operator what follows when a request meets an earlier one that still waits for a guest.
//!
//! Nobody can take back a press of the power button, or the request to release a disk. The later request is therefore
//! accepted or refused as usual, and these functions supply the rest of its answer.

use crate::fit::{Demand, NoRoom, check_fit};
use alloc::{format, string::String, vec::Vec};
use holdfast_cluster::{ClusterMap, DesiredState, Format, RuleBook, UnixSeconds, Vm, VmDisk};
use holdfast_types::VolumeId;

/// Returns a warning if the VM's restart is under way, and will find no host.
pub fn blocked_restart(map: &ClusterMap, vm: &Vm, clock: UnixSeconds) -> Option<String> {
    if !vm.is_restarting {
        return None;
    }

    // The check names the first VM of the list that stays off.
    let others =
        map.real_vms().map(|other| &**other).filter(|other| other.is_restarting && other.id != vm.id);
    let restarting = Vec::from_iter([vm].into_iter().chain(others));
    match check_fit(map, Demand::Restart(&restarting), clock) {
        Err(NoRoom::StaysOff { name, reason }) if name == vm.name => Some(format!(
            "{name} is restarting, and will stay off when its guest has shut down: {}",
            reason.describe(map)
        )),
        _ => None,
    }
}

/// Returns the warnings of [`blocked_restart`] for the VMs that the named rule binds.
pub fn restarts_blocked_under(map: &ClusterMap, rule: &str, clock: UnixSeconds) -> Vec<String> {
    let book = RuleBook::new(map);
    let members =
        book.rules.iter().filter(|bound| bound.name == rule).flat_map(|bound| bound.members.values());
    members.filter_map(|member| blocked_restart(map, member.vm, clock)).collect()
}

/// Returns a remark if a start of the VM cancels a request that its guest may have received.
pub fn cancelled_by_start(map: &ClusterMap, vm: &Vm) -> Option<String> {
    let request = if vm.is_restarting { "restart" } else { "shutdown" };
    let sequel =
        if map.format >= Format::V0_2 { "then starts again if it finds a host" } else { "may then stay off" };
    (vm.wanted_of_process() == DesiredState::ShutDown)
        .then(|| format!("its {request} is cancelled, but the guest may still obey it; the VM {sequel}"))
}

/// Returns true if the disk's volume remains after the deletion of its VM. The guest's exit first completes each detach.
pub fn is_kept(vm: &Vm, disk: &VmDisk) -> bool {
    if disk.detaching { !vm.disk_deletions.contains_key(&disk.volume) } else { disk.outlives_vm }
}

/// Returns the volumes that are deleted as a part of the VM, and share its entry in the recycle bin.
pub fn deleted_with(vm: &Vm) -> Vec<VolumeId> {
    vm.spec.own_volumes().filter(|volume| !is_detaching(vm, *volume)).collect()
}

/// A disk that has left its VM, or is leaving it.
#[derive(Clone, Debug)]
pub struct FormerDisk {
    /// A clause that says where the disk is.
    pub state: String,
    /// The steps that attach the disk again.
    pub advice: String,
}

/// Describes a former disk of the VM. Returns `None` if its volume no longer exists.
pub fn former_disk(map: &ClusterMap, vm: &Vm, id: VolumeId) -> Option<FormerDisk> {
    let volume = map.volumes.get(&id)?;
    let name = volume.former_name.as_ref().unwrap_or(&volume.name);
    let binned = map.bin.iter().find(|(_, entry)| entry.volumes.contains(&id));

    let release = format!("wait until the guest releases {name} or stop the VM, then ");
    let restore = |entry: &dyn core::fmt::Display| format!("run `holdfast bin restore {entry}`, then ");
    let detach = format!("detach {name} from the other VM, then ");
    let (state, first) = match binned {
        Some((number, entry)) if entry.vm.is_some() => {
            ("in the bin with another VM", restore(number) + &detach)
        }
        Some((number, _)) => ("in the bin", restore(number)),
        None if vm.disk_deletions.contains_key(&id) => {
            ("being detached and deleted", release + &restore(name))
        }
        None if is_detaching(vm, id) => ("being detached", release),
        None if map.used_by(id).is_some() => ("attached to another VM", detach),
        None => ("detached", String::new()),
    };
    Some(FormerDisk {
        state: format!("disk {name} is {state}"),
        advice: format!("{first}run `holdfast vm disk add {} --volume {name}`", vm.name),
    })
}

fn is_detaching(vm: &Vm, volume: VolumeId) -> bool {
    vm.spec.disks.iter().any(|disk| disk.volume == volume && disk.detaching)
}
