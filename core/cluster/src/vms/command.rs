//! The commands for VMs.

use crate::apply::Outcome;
use crate::format::{Format, Handling};
use crate::hosts::leases;
use crate::vms::apply::deletion;
use crate::vms::apply::devices;
use crate::vms::apply::migration;
use crate::{
    AddedDisk, ClusterMap, DesiredState, Interface, InterfaceChange, NewTask, NewVm, VmChange, VmDevice,
    VmExit, VmStall, vms,
};
use alloc::{collections::BTreeMap, string::String};
use holdfast_types::{Growing, HostId, ProcessId, ProcessIncarnation, UnixSeconds, VmId, VolumeId};
use serde::{Deserialize, Serialize};

/// A change to VMs. The order of variants is part of the log format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VmCommand {
    /// Creates a VM, its disks, and the task that fills them. A retry with the same UUID gets the same VM.
    /// Returns `Vm`.
    Create(Growing<NewVm>),
    /// Changes a VM's settings. For a running VM, hardware changes take effect at the next start.
    Change { vm: VmId, change: Growing<VmChange> },
    /// Sets the desired state of a VM.
    SetDesiredState { vm: VmId, wanted: DesiredState, now: UnixSeconds },
    /// Assigns the VM a new process on `host`. This is a compare-and-set: `expect` must be the VM's current
    /// process.
    Start { vm: VmId, expect: Option<ProcessId>, host: HostId, now: UnixSeconds },
    /// Reports that a process has stalled, or that it makes progress again. Ignored unless it is the VM's current one.
    Stalled { vm: VmId, process: ProcessId, stall: Option<VmStall> },
    /// Reports that a VM process has exited.
    Ended { vm: VmId, process: ProcessId, ended: Growing<VmExit> },
    /// Starts a live migration to `host`. `expect` must be the VM's current process. Returns `Task`.
    Migrate { vm: VmId, expect: ProcessId, host: HostId, task: Growing<NewTask>, now: UnixSeconds },
    /// Passes ownership of the VM's disks to the migration target `process` while the guest is paused.
    Switch { vm: VmId, process: ProcessId },
    /// Reports that the migration target has loaded all memory. The guest then resumes on the target, and can
    /// no longer resume on the source.
    Loaded { vm: VmId, process: ProcessId, now: UnixSeconds },
    /// Adds a disk to a VM, which may be running. Returns `Volume`.
    AddDisk { vm: VmId, disk: Growing<AddedDisk> },
    /// Adds a network interface to a VM, which may be running.
    AddInterface { vm: VmId, interface: Growing<Interface> },
    /// Changes a network interface of a VM, which may be running.
    ChangeInterface { vm: VmId, change: Growing<InterfaceChange> },
    /// Removes a device from a VM: immediately if the VM is stopped, otherwise when the guest releases the
    /// device.
    RemoveDevice { vm: VmId, device: VmDevice },
    /// Reports that the guest in `process` has released the device.
    DeviceGone { vm: VmId, device: VmDevice, process: ProcessId },
    /// Deletes a stopped VM and its disks, except those that existed before they were attached.
    Delete { vm: VmId },
    /// Suspends HA until the given time: the VMs of an unresponsive host are not restarted elsewhere.
    DisarmHa { until: UnixSeconds },
    /// Sets the time for which a host may be down before its VMs restart elsewhere.
    SetTakeoverTime { seconds: u64 },
    /// Asks the guest to shut down, and lets the VM start again afterwards. Ignored unless [`crate::Vm::can_restart`].
    Restart { vm: VmId },
    /// Begins or advances the waits of VMs for their predecessors. Entries for waits that have ended are ignored.
    CountWaits(alloc::vec::Vec<(VmId, crate::StartWait)>),
    /// Reports that a guest is ready. Ignored unless the process and its host's daemon are the current ones.
    Ready { vm: VmId, process: ProcessId, daemon: ProcessIncarnation },
    /// Reports that a guest still runs, although its VM has begun to wait for a start elsewhere. This ends the wait.
    Survived { vm: VmId, process: ProcessId },
    /// Stops a VM, and deletes it as soon as it has no process.
    StopAndDelete { vm: VmId, deletion: crate::Deletion },
    /// Works like `RemoveDevice`, and moves the volume to the recycle bin as soon as it is detached.
    DetachAndDelete { vm: VmId, volume: VolumeId, now: UnixSeconds },
    /// Prepares the VM's seed for another first-boot configuration, which the caller then writes. Returns `Volume`.
    PrepareSeed { vm: VmId, seed: Growing<crate::NewSeed> },
    /// Withdraws the removal of a device that its guest has not released, and the deletion of a disk's volume.
    KeepDevice { vm: VmId, device: VmDevice },
    /// Records the static addresses, by MAC address, on the seed that `task` has rolled back or restored. Since format 55.
    SeedRestored { task: crate::TaskId, addresses: BTreeMap<[u8; 6], String> },
    /// Records how much of its source a volume of an unfinished import holds. Since format 55.
    Copied { task: crate::TaskId, volume: VolumeId, checkpoint: crate::Checkpoint },
}

impl VmCommand {
    pub(crate) fn handling(&self) -> Handling {
        match self {
            // Each repeat inserts the CD-ROMs again.
            Self::Change { change, .. } if change.settings.cdroms.is_some() => {
                Handling::once(change.format())
            }
            Self::Change { change, .. } => Handling::idempotent(change.format()),
            Self::Stalled { stall: Some(VmStall::ThawOverdue | VmStall::Disconnected), .. } => {
                Handling::idempotent(Format::V0_2)
            }
            Self::StopAndDelete { .. } | Self::DetachAndDelete { .. } | Self::KeepDevice { .. } => {
                Handling::once(Format::V0_2)
            }
            Self::Create(new) => Handling::idempotent(new.format()),
            Self::PrepareSeed { .. } | Self::SeedRestored { .. } | Self::Copied { .. } => {
                Handling::idempotent(Format::V0_2)
            }
            Self::SetDesiredState { .. }
            | Self::Stalled { .. }
            | Self::Ended { .. }
            | Self::Switch { .. }
            | Self::Loaded { .. }
            | Self::DeviceGone { .. }
            | Self::DisarmHa { .. }
            | Self::SetTakeoverTime { .. }
            | Self::CountWaits(..)
            | Self::Ready { .. }
            | Self::Survived { .. } => Handling::idempotent(Format::FIRST),
            Self::Start { .. }
            | Self::Migrate { .. }
            | Self::AddDisk { .. }
            | Self::AddInterface { .. }
            | Self::ChangeInterface { .. }
            | Self::RemoveDevice { .. }
            | Self::Delete { .. }
            | Self::Restart { .. } => Handling::once(Format::FIRST),
        }
    }

    /// Applies the command. The temporary VM of a test restore can be neither changed nor migrated, and gets no devices.
    pub(crate) fn apply(self, map: &mut ClusterMap) -> Outcome {
        if let Self::Change { vm, .. }
        | Self::Migrate { vm, .. }
        | Self::AddDisk { vm, .. }
        | Self::AddInterface { vm, .. }
        | Self::DetachAndDelete { vm, .. }
        | Self::PrepareSeed { vm, .. }
        | Self::RemoveDevice { vm, .. } = &self
            && let Some(copy) = map.vms.get(vm).filter(|vm| vm.is_rehearsal)
        {
            return Err(crate::CommandError::VmIsRehearsal { name: copy.name.clone() });
        }

        match self {
            Self::Create(new) => vms::create(map, &new),
            Self::Change { vm, change } => {
                leases::shortening(map, vm..=vm, ClusterMap::allows_endless_lease, |map| {
                    devices::change(map, vm, &change)
                })
            }
            Self::SetTakeoverTime { seconds } => leases::set_takeover_time(map, seconds),
            Self::SetDesiredState { vm, wanted, now } => vms::set_desired_state(map, vm, wanted, now),
            Self::Start { vm, expect, host, now } => vms::start(map, vm, expect, host, now),
            Self::Stalled { vm, process, stall } => Ok(vms::stalled(map, vm, process, stall)),
            Self::Ended { vm, process, ended } => {
                vms::ended(map, vm, process, &ended).inspect(|_| deletion::finish(map, vm))
            }
            Self::Migrate { vm, expect, host, task, now } => {
                migration::begin(map, vm, expect, (host, &task), now)
            }
            Self::Switch { vm, process } => migration::switch(map, vm, process),
            Self::Loaded { vm, process, now } => migration::loaded(map, vm, process, now),
            Self::AddDisk { vm, disk } => devices::add_disk(map, vm, &disk),
            Self::PrepareSeed { vm, seed } => devices::prepare_seed(map, vm, &seed),
            Self::SeedRestored { task, addresses } => Ok(devices::seed_restored(map, task, &addresses)),
            Self::Copied { task, volume, checkpoint } => vms::imports::record(map, task, volume, checkpoint),
            Self::AddInterface { vm, interface } => devices::add_interface(map, vm, interface),
            Self::ChangeInterface { vm, change } => devices::change_interface(map, vm, &change),
            Self::RemoveDevice { vm, device } => devices::remove(map, vm, device, None),
            Self::KeepDevice { vm, device } => devices::keep(map, vm, device),
            Self::DetachAndDelete { vm, volume, now } => deletion::detach_and_delete(map, vm, volume, now),
            Self::StopAndDelete { vm, deletion } => deletion::stop_and_delete(map, vm, deletion),
            Self::DeviceGone { vm, device, process } => devices::unplugged(map, vm, device, process),
            Self::CountWaits(waits) => Ok(vms::order::count_waits(map, &waits)),
            Self::Ready { vm, process, daemon } => Ok(vms::order::ready(map, vm, (process, daemon))),
            Self::Survived { vm, process } => Ok(vms::order::survived(map, vm, process)),
            Self::Restart { vm } => vms::restart(map, vm),
            Self::Delete { vm } => vms::delete(map, vm),
            Self::DisarmHa { until } => Ok(vms::disarm(map, until)),
        }
    }
}
