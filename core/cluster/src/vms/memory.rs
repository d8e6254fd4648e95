//! The memory that VMs take on a host, in MiB.
//!
//! The leader plans starts, and any host plans the migrations that operators request. Two planners can therefore count
//! the same free memory, and only the order of the log decides between them. These figures are part of the format,
//! because every host must refuse the same commands.

use crate::placement::book::migration_target;
use crate::{ClusterMap, CommandError, Format, HostCapabilities, Vm};
use holdfast_types::HostId;

/// Share of a host's memory that is left to its kernel, its daemon and its other programs.
pub const HOST_RESERVE_PER_CENT: u64 = 10;
/// The least memory that is left to a host, unless that is more than half of its memory.
const MIN_HOST_RESERVE_MIB: u64 = 2048;
/// Memory of a QEMU process besides its guest's. Page tables and similar structures add 1 % of the guest's memory.
const QEMU_MIB: u64 = 128;

/// Returns the total memory that VMs may use on the host.
pub fn usable_mib(host: &HostCapabilities) -> u64 {
    let total = u64::from(host.memory_mib);
    total - (total * HOST_RESERVE_PER_CENT / 100).max(MIN_HOST_RESERVE_MIB.min(total / 2))
}

/// Returns the host memory that a guest of this size needs together with its QEMU.
pub fn needed_mib(guest_mib: u32) -> u64 {
    u64::from(guest_mib) + u64::from(guest_mib) / 100 + QEMU_MIB
}

impl ClusterMap {
    /// Refuses a migration whose memory another VM has taken since it was planned.
    pub(crate) fn check_memory_of_migration(&self, vm: &Vm, host: HostId) -> Result<(), CommandError> {
        self.check_memory(vm, vm.spec.settings.memory_mib(), host)
    }

    /// Refuses a start whose memory a migration has taken since it was planned. Two starts cannot conflict, because one
    /// leader plans both.
    pub(crate) fn check_memory_of_start(&self, vm: &Vm, host: HostId) -> Result<(), CommandError> {
        if !self.real_vms().any(|other| migration_target(other) == Some(host)) {
            return Ok(());
        }
        self.check_memory(vm, self.memory_at_start(vm), host)
    }

    fn check_memory(&self, vm: &Vm, guest_mib: u32, host: HostId) -> Result<(), CommandError> {
        let Some(capabilities) = self.capabilities(host).filter(|_| self.format >= Format::V0_2) else {
            return Ok(());
        };

        // A start ends the VM's earlier processes.
        let others = self.real_vms().filter(|other| other.id != vm.id && other.hosts().any(|at| at == host));
        let assigned: u64 = others.map(|other| needed_mib(other.spec.settings.memory_mib())).sum();
        if assigned + needed_mib(guest_mib) > usable_mib(capabilities) {
            return Err(CommandError::MemoryTaken { name: vm.name.clone(), host: self.host_name(host) });
        }
        Ok(())
    }
}
