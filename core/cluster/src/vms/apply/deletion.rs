//! Deletions that wait for a guest (docs/design/control-plane.md#operations).
//!
//! The request marks the VM or the disk. The command that records the guest's exit, or its release of the disk, then
//! deletes it. Nothing depends on the daemon that took the request.

use super::{change, devices, find, set_desired_state};
use crate::apply::{Changed, Outcome};
use crate::{ClusterMap, Deletion, DesiredState, SingleResult, Subject, UnixSeconds, VmDevice, trash};
use alloc::vec::Vec;
use holdfast_types::{VmId, VolumeId};

impl ClusterMap {
    /// Returns true if a deletion of the VM, or of one of its disks, would be a mark that waits for the guest.
    pub fn defers_deletion(&self, vm: &crate::Vm) -> bool {
        self.format >= crate::Format::V0_2 && vm.run.is_some()
    }

    /// Returns the disks and VMs whose deletion waited in the map `before`, and that are deleted now.
    pub fn deletions_finished_since(&self, before: &ClusterMap) -> Vec<Subject> {
        let marked = before.vms.values().flat_map(|vm| {
            let disks = vm.disk_deletions.keys().copied().map(Subject::Volume);
            disks.chain(vm.deletion.is_some().then_some(Subject::Vm(vm.id)))
        });
        marked.filter(|subject| crate::snapshots::check_exists(self, *subject).is_err()).collect()
    }
}

pub(crate) fn stop_and_delete(map: &mut ClusterMap, id: VmId, deletion: Deletion) -> Outcome {
    set_desired_state(map, id, DesiredState::Stopped, deletion.requested)?;
    change(map, id, |vm| vm.deletion = Some(deletion));
    finish(map, id);
    Ok((SingleResult::Done, Changed::Yes))
}

/// Deletes the VM if it is marked and has no process. A VM that is meant for the bin stays if the bin cannot keep it.
pub(crate) fn finish(map: &mut ClusterMap, id: VmId) {
    let Ok(vm) = find(map, id) else { return };
    let Some(deletion) = vm.deletion.filter(|_| vm.run.is_none()) else { return };
    let suits_bin = vm.keeps_own_disk();
    let now = vm.ended.as_ref().map_or(deletion.requested, |ended| ended.at.max(deletion.requested));

    change(map, id, |vm| vm.deletion = None);
    if deletion.is_permanent {
        super::delete_with_disks(map, id);
    } else if suits_bin {
        move_to_bin(map, Subject::Vm(id), now);
    }
}

pub(crate) fn detach_and_delete(
    map: &mut ClusterMap,
    id: VmId,
    volume: VolumeId,
    now: UnixSeconds,
) -> Outcome {
    crate::volumes::check_unreserved(map, volume)?;
    devices::remove(map, id, VmDevice::Disk(volume), Some(now))
}

/// Moves the subject to the bin as a part of another command. A volume that the bin refuses is kept.
pub(super) fn move_to_bin(map: &mut ClusterMap, subject: Subject, now: UnixSeconds) {
    if trash::add(map, subject, now).is_ok() {
        // The version is the entry's ID, and one exit may delete a VM and several disks.
        map.version += 1;
    }
}

/// Withdraws all deletions that wait.
pub(crate) fn cancel_all(map: &mut ClusterMap) {
    for vm in map.vms.values_mut() {
        let vm = vm.make_mut();
        vm.deletion = None;
        vm.disk_deletions.clear();
    }
}
