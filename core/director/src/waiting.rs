//! Gives the VMs that wait for a start their hosts in a [`HostIndex`], in the scheduler's order (docs/design/failover.md#room).
//!
//! Promise: a migration that is checked against such an index keeps none of these VMs off, by its memory or by a rule.
//! Each waiting VM is placed once, so build the index once per map.

use crate::HostIndex;
use crate::vms::PendingReason;
use alloc::collections::BTreeMap;
use alloc::sync::Arc;
use alloc::vec::Vec;
use holdfast_cluster::{ClusterMap, DesiredState, Vm};
use holdfast_types::HostId;

/// Returns true if the VM should run, but has no process on a host that answers.
pub fn waits_for_host(map: &ClusterMap, vm: &Vm) -> bool {
    vm.wanted == DesiredState::Running && !vm.hosts().any(|host| map.is_responsive(host))
}

/// Returns true if the VM has no process, and may keep its room for long: its rollback runs, or it crashes repeatedly.
pub(crate) fn keeps_room(map: &ClusterMap, vm: &Vm) -> bool {
    let is_crashing = vm.ended.as_ref().is_some_and(|ended| ended.crashes > 1);
    vm.run.is_none() && vm.should_run() && map.rollback_of(vm).map_or(is_crashing, |it| it.task.is_some())
}

impl<'a> HostIndex<'a> {
    /// Returns the index in which all waiting VMs have got their hosts. [`Self::place`] then tells each one's result.
    pub fn with_waiting_placed(map: &'a ClusterMap) -> Self {
        Self::new(map).place_waiting(|vm| waits_for_host(map, vm))
    }

    /// Places the VMs that `is_waiting` selects. A delay after a crash makes no difference, so this needs no clock.
    pub(crate) fn place_waiting(mut self, is_waiting: impl Fn(&Vm) -> bool) -> Self {
        let map = self.map;
        let mut vms = Vec::from_iter(map.real_vms().map(|vm| &**vm).filter(|vm| is_waiting(vm)));
        vms.sort_by_cached_key(|vm| self.start_rank(vm));

        let before = self.clone();
        let mut keepers: BTreeMap<HostId, &Vm> = BTreeMap::new();
        let mut results = BTreeMap::new();
        for vm in vms {
            let mut result = match self.hindrance(vm) {
                Some(reason) => self.keep_room(vm, reason),
                None => self.take_room(vm),
            };

            match result {
                Ok(host) if keeps_room(map, vm) => {
                    keepers.insert(host, vm);
                }
                // Kept room looks free to an operator, so the reason names the VM that keeps it.
                Err(
                    PendingReason::NoHost { .. }
                    | PendingReason::HostFull { .. }
                    | PendingReason::Rule { .. },
                ) if !keepers.is_empty() => {
                    if let Ok(host) = before.choose_host(vm)
                        && let Some(keeper) = keepers.get(&host)
                    {
                        result = Err(PendingReason::RoomKept { host, name: keeper.name.clone() });
                    }
                }
                _ => {}
            }
            results.insert(vm.id, result);
        }

        self.waiting = Arc::new(results);
        self
    }
}
