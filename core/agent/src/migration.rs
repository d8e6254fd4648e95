//! The decisions of a migration's source host.
//!
//! The source sends memory while the guest runs. It then pauses the guest, proposes [`OutgoingMigration::handover`],
//! fences every segment of the disks (docs/replication.md, W2) and sends the rest. The target cannot run without that
//! rest. Until it is sent, the source may therefore resume, whatever the outcome of the proposal.

use crate::{HostFeatures, launch};
use alloc::{string::String, vec::Vec};
use core::num::NonZeroU64;
use holdfast_cluster::{ClusterMap, Command, FenceTarget, Migration, TaskId, Vm, VmCommand};
use holdfast_types::{ProcessId, VmId, VolumeId};
use holdfast_vm::LaunchInterface;

/// A migration of a VM away from this host.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OutgoingMigration {
    pub vm: VmId,
    /// Name of the VM.
    pub name: String,
    pub source: ProcessId,
    pub target: Migration,
}

/// The state of a migration according to a cluster map.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MigrationState {
    UnderWay,
    /// The guest runs on the target.
    Arrived,
    Aborted,
}

impl OutgoingMigration {
    /// Returns the migration that `task` executes. Returns `None` for other tasks and for aborted migrations.
    pub fn of_task(map: &ClusterMap, task: TaskId) -> Option<Self> {
        let leaves = |vm: &Vm| {
            let target = vm.migration.filter(|other| other.task == task)?;
            let run = vm.run.filter(|run| !run.loading_memory)?;
            Some(Self { vm: vm.id, name: vm.name.clone(), source: run.process, target })
        };
        map.vms.values().find_map(|vm| leaves(vm))
    }

    pub fn state(&self, map: &ClusterMap) -> MigrationState {
        match map.vms.get(&self.vm) {
            Some(vm) if vm.migration.is_some_and(|other| other.task == self.target.task) => {
                MigrationState::UnderWay
            }
            Some(vm) if self.is_with_target(vm) => MigrationState::Arrived,
            _ => MigrationState::Aborted,
        }
    }

    /// Returns the bits per second at which the memory of the running guest may be sent, or `None` for no limit.
    ///
    /// All migrations from one host share that host's limit equally, and so do all migrations to one host. By default, the
    /// limit is half of the host's link speed. `links` has the speeds of the source and the target, if they are known.
    pub fn rate(&self, map: &ClusterMap, links: [Option<NonZeroU64>; 2]) -> Option<NonZeroU64> {
        let ends = |vm: &Vm| Some([vm.run.filter(|run| !run.loading_memory)?.host, vm.migration?.host]);
        let own = ends(map.vms.get(&self.vm)?)?;
        let share = |end: usize| {
            let by_default = links[end].map(|speed| speed.get() / 2);
            let limit = map.migration_rate.map(|rate| rate.bits_per_second()).or(by_default)?;
            let sharing = map.vms.values().filter_map(|vm| ends(vm)).filter(|other| other[end] == own[end]);
            NonZeroU64::new(limit.div_ceil(sharing.count() as u64))
        };
        (0..own.len()).filter_map(share).min()
    }

    /// Returns an adapter whose number of queues on the source differs from that on the target. The target could not load
    /// a guest with such an adapter.
    pub fn outdated_adapter<'a>(
        &self,
        map: &ClusterMap,
        plugged: &'a [LaunchInterface],
    ) -> Option<&'a LaunchInterface> {
        let wanted =
            launch(map, &HostFeatures::default(), map.vms.get(&self.vm)?, self.target.process).interfaces;
        plugged.iter().find(|has| wanted.iter().any(|it| it.slot == has.slot && it.queues != has.queues))
    }

    /// Returns the command that passes the disks to the target.
    pub fn handover(&self) -> Command {
        Command::Vm(VmCommand::Switch { vm: self.vm, process: self.target.process })
    }

    /// Returns the fence for each disk, given a map that includes the handover. Returns `None` if the target does not own
    /// the disks in that map. The rest of the memory must then not be sent.
    pub fn fences(&self, map: &ClusterMap) -> Option<Vec<(VolumeId, FenceTarget)>> {
        let vm = map.vms.get(&self.vm).filter(|vm| self.is_with_target(vm))?;
        let fence = |volume| {
            let generation = map.writers.get(&volume).map(|writer| writer.generation).unwrap_or_default();
            (volume, FenceTarget::below(generation))
        };
        Some(vm.spec.volumes().map(fence).collect())
    }

    fn is_with_target(&self, vm: &Vm) -> bool {
        vm.run.is_some_and(|run| run.process == self.target.process)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_cluster::VmRun;
    use holdfast_types::HostId;

    #[test]
    fn migrations_share_the_limits_of_their_source_and_of_their_target() {
        let mut map = ClusterMap::default();
        for (id, from, to) in [(1, 1, 2), (2, 1, 3), (3, 4, 3), (4, 5, 3), (5, 2, 1)] {
            let run = Some(VmRun { host: HostId(from), ..VmRun::default() });
            let migration = Some(Migration { host: HostId(to), task: TaskId(id), ..Migration::default() });
            map.vms.insert(VmId(id), Vm { id: VmId(id), run, migration, ..Vm::default() }.into());
        }
        let rates = |map: &ClusterMap, links: [u64; 2]| {
            let migrations = [1, 2, 3, 4, 5].map(|id| OutgoingMigration::of_task(map, TaskId(id)).unwrap());
            migrations.map(|it| it.rate(map, links.map(NonZeroU64::new)).map(NonZeroU64::get))
        };
        assert_eq!(rates(&map, [0, 0]), [None; 5]);
        assert_eq!(rates(&map, [1200, 1200]), [300, 200, 200, 200, 600].map(Some));
        assert_eq!(rates(&map, [0, 120]), [60, 20, 20, 20, 60].map(Some));
        map.migration_rate = "6M".parse().ok();
        assert_eq!(rates(&map, [1200, 0]), [3, 2, 2, 2, 6].map(|it| Some(it * 1_000_000)));
    }
}
