//! Keeps room for the next start of each VM whose restart or rollback waits for its guest (docs/decisions/0153).
//!
//! A guest may ignore the request for days. The room therefore does not count as assigned memory. Every start avoids it
//! if it can, and no migration takes it. It never keeps off a VM that has failed, or one of a higher priority.

use crate::fit::ended;
use crate::host_index::HostLoad;
use crate::outlook::is_asked_to_exit;
use crate::{HostIndex, needed_mib};
use alloc::{sync::Arc, vec::Vec};
use core::cmp::Reverse;
use holdfast_cluster::{ClusterMap, Format, RuleKind, Vm};
use holdfast_types::HostId;

/// The room on one host for the next start of a VM.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeptRoom<'a> {
    vm: &'a Vm,
    /// The memory beyond that which the VM's process already has on this host.
    added_mib: u64,
}

/// Returns true if the VM starts again when its process has obeyed the request to end.
pub(crate) fn awaits_exit(map: &ClusterMap, vm: &Vm) -> bool {
    // In the first format, a VM loses its claim with its guest's exit. Another restart could then keep it off.
    is_asked_to_exit(vm)
        && map.format >= Format::V0_2
        && vm.run.is_some_and(|run| map.is_responsive(run.host))
}

/// Returns true if the VM must stay off rather than take the room of `keeper`.
pub(crate) fn yields_to(vm: &Vm, keeper: &Vm) -> bool {
    let was_running = vm.run.is_some() || vm.interrupted_on().is_some();
    !was_running && vm.spec.settings.priority <= keeper.spec.settings.priority
}

impl<'a> HostIndex<'a> {
    /// Chooses the room of each VM that [`awaits_exit`]. A VM that fits nowhere keeps none.
    pub(crate) fn keep_rooms_of_restarts(&mut self) {
        let map = self.map;
        let mut vms = Vec::from_iter(map.real_vms().map(|vm| &**vm).filter(|vm| awaits_exit(map, vm)));
        vms.sort_by_key(|vm| Reverse(vm.spec.settings.priority));

        for vm in vms {
            let next = ended(map, vm, vm.settings_at_start());
            let memory_mib = vm.spec.settings.memory_mib();
            let needed = needed_mib(next.spec.settings.memory_mib());

            vm.hosts().for_each(|host| self.release(host, vm));
            let chosen = self.host_after_exit(&next, needed);
            vm.hosts().for_each(|host| self.assign(host, memory_mib));

            let Some(host) = chosen else { continue };
            let held = if vm.hosts().any(|own| own == host) { needed_mib(memory_mib) } else { 0 };
            let room = KeptRoom { vm, added_mib: needed.saturating_sub(held) };
            Arc::make_mut(&mut self.kept).entry(host).or_default().push(room);
        }
    }

    /// Returns a host for a VM that has just ended. Prefers its last host, where it needs the least additional room.
    fn host_after_exit(&self, vm: &Vm, needed: u64) -> Option<HostId> {
        let is_free = |host: &&HostLoad| self.keeper_against(vm, host, needed, |_| true).is_none();
        let can_start = |host: &&HostLoad| {
            host.is_available
                && host.capabilities.lacks.is_empty()
                && host.free_mib() >= needed
                && self.wishes(vm).forbids_start(host.host).is_none()
                && self.obstacle_to_start(vm, host).is_none()
        };

        let last = self.host(vm.ended.as_ref()?.host).filter(can_start).filter(is_free);
        last.or_else(|| self.host(self.choose_host(vm).ok()?).filter(is_free)).map(|host| host.host)
    }

    /// Returns each VM that keeps room for its restart, with the host of that room.
    pub(crate) fn keepers(&self) -> impl Iterator<Item = (HostId, &'a Vm)> {
        self.kept.iter().flat_map(|(host, rooms)| rooms.iter().map(move |room| (*host, room.vm)))
    }

    /// Returns a VM that would lose its room if `vm` took `needed` MiB on the host. `counts` selects the keepers.
    pub(crate) fn keeper_against(
        &self,
        vm: &Vm,
        host: &HostLoad,
        needed: u64,
        counts: impl Fn(&Vm) -> bool,
    ) -> Option<&'a Vm> {
        let all = self.kept.get(&host.host)?;
        let rooms = || all.iter().filter(|room| room.added_mib > 0 && room.vm.id != vm.id && counts(room.vm));
        let is_short = host.free_mib() < needed + rooms().map(|room| room.added_mib).sum::<u64>();
        rooms().map(|room| room.vm).find(|keeper| is_short || self.must_stay_apart(vm, keeper))
    }

    fn must_stay_apart(&self, vm: &Vm, other: &Vm) -> bool {
        self.rules.of(vm.id).filter(|bound| matches!(bound.rule.kind, RuleKind::Apart)).any(|bound| {
            let own = bound.members[&vm.id];
            let member = bound.members.get(&other.id);
            member.is_some_and(|it| own.is_strict && it.is_strict && it.through != own.through)
        })
    }
}
