//! Finds what stands in the way of a restart, a rollback or a restore in place, and names the operator's next step.
//!
//! These functions only explain. The map decides whether a command takes effect.

use crate::outlook::{FormerDisk, former_disk};
use alloc::{format, string::String};
use holdfast_cluster::{ClusterMap, Subject, Vm};

/// The reason why a restart would have no effect.
#[derive(Clone, Debug)]
pub struct NoRestart {
    /// A sentence about the VM.
    pub state: String,
    pub advice: String,
}

/// Returns `None` if the VM can restart.
pub fn no_restart(vm: &Vm) -> Option<NoRestart> {
    if vm.can_restart() {
        return None;
    }

    let name = &vm.name;
    let start = format!("`holdfast vm start {name}`");
    let (state, advice) = if vm.is_rehearsal {
        ("belongs to a rehearsal", "`holdfast backup restore NAME --as NEW` gives a VM that stays".into())
    } else if vm.run.is_none() && vm.should_run() {
        ("has not started yet", format!("`holdfast vm show {name}` tells what it waits for"))
    } else if vm.run.is_none() {
        ("is not running", format!("{start} starts it"))
    } else if vm.is_stopping {
        ("is being stopped", format!("after {start}, it boots again once it is off"))
    } else {
        ("is shutting down", format!("run {start} once it is off, or now to cancel the shutdown"))
    };
    Some(NoRestart { state: format!("virtual machine {name} {state}"), advice })
}

/// Returns the running VM that has a volume of the subject as a disk.
pub fn running_user(map: &ClusterMap, subject: Subject) -> Option<&Vm> {
    let volumes = map.volumes_of(subject);
    let mut users = volumes.into_iter().filter_map(|volume| map.vm_with_disk(volume));
    users.find(|vm| vm.run.is_some()).map(|vm| &**vm)
}

/// Describes the former disk of the VM that has this identity in backups. Returns `None` if it cannot come back.
pub fn missing_disk(map: &ClusterMap, vm: &Vm, identity: &str) -> Option<FormerDisk> {
    // A restored disk shares its identity with the original, which may still exist.
    let mut candidates = vm.restored_disks.keys().chain(map.volumes.keys()).copied();
    let id = candidates.find(|id| map.disk_identity(Some(vm), *id) == identity)?;

    let is_binned = map.bin.values().any(|entry| entry.volumes.contains(&id));
    let can_return = is_binned || !map.volumes.get(&id)?.is_hidden();
    former_disk(map, vm, id).filter(|_| can_return)
}
