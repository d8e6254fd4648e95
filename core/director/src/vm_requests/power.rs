//! Plans the start, stop or restart of VMs.

use super::Refusal;
use crate::fit::{Demand, check_fit};
use alloc::vec::Vec;
use holdfast_cluster::{ClusterMap, DesiredState, SingleCommand, StartGraph, UnixSeconds, Vm, VmCommand};

/// A request that the leader and the hosts carry out once it is in the map.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Power {
    Want(DesiredState),
    Restart,
}

/// Returns the affected VMs with their commands, in the order in which to propose them.
///
/// A restart skips the VMs that do not run. It is refused as a whole if one of the others could not start again.
/// A start skips the VMs whose import is unfinished, and is refused if there are no others.
pub fn power<'a>(
    map: &ClusterMap,
    mut vms: Vec<&'a Vm>,
    request: Power,
    now: UnixSeconds,
) -> Result<Vec<(&'a Vm, SingleCommand)>, Refusal> {
    // Predecessors go into the first batches, because nothing waits for a VM that is still switched off.
    let stages = StartGraph::new(map).stages();
    vms.sort_by_key(|vm| stages.get(&vm.id));

    if request == Power::Restart {
        vms.retain(|vm| vm.can_restart());
        check_fit(map, Demand::Restart(&vms), now)?;
    }

    if request == Power::Want(DesiredState::Running) {
        let refusal = vms.first().and_then(|vm| map.check_import_is_over(vm).err());
        vms.retain(|vm| map.check_import_is_over(vm).is_ok());
        if let Some(error) = refusal.filter(|_| vms.is_empty()) {
            return Err(error.into());
        }
    }

    let command = |vm| match request {
        Power::Want(wanted) => VmCommand::SetDesiredState { vm, wanted, now },
        Power::Restart => VmCommand::Restart { vm },
    };
    Ok(vms.into_iter().map(|vm| (vm, SingleCommand::Vm(command(vm.id)))).collect())
}
