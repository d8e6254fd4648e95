//! Tells an operator what follows when a request meets an earlier one that still waits for a guest.
//!
//! Nobody can take back a press of the power button, or the request to release a disk. The later request is therefore
//! accepted or refused as usual, and these functions supply the rest of its answer.

use crate::fit::staying_off;
use crate::vms::PendingReason;
use alloc::{collections::BTreeMap, format, string::String, vec::Vec};
use holdfast_cluster::{ClusterMap, DesiredState, RuleBook, Vm, VmDisk};
use holdfast_types::{VmId, VolumeId};

/// Returns a warning for each VM whose restart or rollback waits for its guest, and will find no host.
///
/// This plays all these restarts, so call it once per request.
pub fn blocked_restarts(map: &ClusterMap) -> BTreeMap<VmId, String> {
    let vms = Vec::from_iter(map.real_vms().map(|vm| &**vm).filter(|vm| is_asked_to_exit(vm)));
    if vms.is_empty() {
        return BTreeMap::new();
    }

    let warning = |(vm, reason): (&Vm, PendingReason)| {
        let fate = match vm.is_stopping {
            true => "is being stopped, and will stay off although it should start again",
            false => "is restarting, and will stay off when its guest has shut down",
        };
        (vm.id, format!("{} {fate}: {}", vm.name, reason.describe(map)))
    };
    staying_off(map, &vms).into_iter().map(warning).collect()
}

/// Returns the warnings of [`blocked_restarts`] that a request has caused, and in any case that of the VM `changed`.
pub fn restarts_blocked_by(
    before: &ClusterMap,
    after: &ClusterMap,
    changed: Option<VmId>,
) -> BTreeMap<VmId, String> {
    let earlier = core::cell::LazyCell::new(|| blocked_restarts(before));
    let mut blocked = blocked_restarts(after);
    blocked.retain(|vm, _| Some(*vm) == changed || !earlier.contains_key(vm));
    blocked
}

/// Returns the warnings of [`blocked_restarts`] for the VMs that the named rule binds.
pub fn restarts_blocked_under(map: &ClusterMap, rule: &str) -> Vec<String> {
    let mut blocked = blocked_restarts(map);
    let book = RuleBook::new(map);
    let members =
        book.rules.iter().filter(|bound| bound.name == rule).flat_map(|bound| bound.members.values());
    members.filter_map(|member| blocked.remove(&member.vm.id)).collect()
}

/// Returns the conflicts of the rules that select a VM by one of its tags.
pub fn rule_conflicts(map: &ClusterMap, vm: &Vm) -> Vec<String> {
    let book = RuleBook::new(map);
    let selecting = book.rules.iter().filter(|bound| !bound.rule.tags.is_disjoint(&vm.labels.tags));
    selecting.flat_map(|bound| book.conflicts(map, bound)).collect()
}

/// Returns true if the VM should run, but its present process must end first.
pub(crate) fn is_asked_to_exit(vm: &Vm) -> bool {
    vm.wanted == DesiredState::Running && vm.wanted_of_process() != DesiredState::Running
}

/// Returns a remark if a start of the VM cancels a request that its guest may have received.
pub fn cancelled_by_start(vm: &Vm) -> Option<String> {
    let request = if vm.is_restarting { "restart" } else { "shutdown" };
    (vm.wanted_of_process() == DesiredState::ShutDown)
        .then(|| format!("its {request} is cancelled, but the guest may still obey it; the VM then starts again if it finds a host"))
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
