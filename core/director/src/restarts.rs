//! Keeps room for the next start of each VM whose restart or rollback waits for its guest (docs/design/failover.md#room).
//!
//! A guest may ignore the request for days. The room therefore does not count as assigned memory. Every start avoids it
//! if it can, and no migration takes it. It never keeps off a VM that has failed, or one of a higher priority.

use crate::HostIndex;
use crate::fit::ended;
use crate::host_index::HostLoad;
use crate::outlook::is_asked_to_exit;
use crate::rules::Wishes;
use alloc::{collections::BTreeSet, sync::Arc, vec::Vec};
use core::cmp::Reverse;
use holdfast_cluster::{ClusterMap, RuleKind, Vm, needed_mib};
use holdfast_types::HostId;

/// The rooms on one host.
#[derive(Clone, Debug, Default)]
pub(crate) struct KeptRooms<'a> {
    keepers: Vec<&'a Vm>,
    /// The rooms that need free memory, sorted by [`order`].
    added: Vec<KeptRoom<'a>>,
}

/// The room for the next start of a VM, and of the strict group that moves with it.
#[derive(Clone, Copy, Debug)]
struct KeptRoom<'a> {
    vm: &'a Vm,
    /// The memory beyond that which the VM's process already has on this host.
    added_mib: u64,
    /// The sum of `added_mib` over this room and the earlier ones on its host.
    total_mib: u64,
}

/// A host for the next start of a VM.
struct Choice<'a> {
    host: HostId,
    /// The memory of the VM and its companions, in MiB.
    needed: u64,
    /// The other members of a strict group that moves to the host.
    companions: Vec<&'a Vm>,
}

/// Returns true if the VM starts again when its process has obeyed the request to end.
pub(crate) fn awaits_exit(map: &ClusterMap, vm: &Vm) -> bool {
    is_asked_to_exit(vm) && vm.run.is_some_and(|run| map.is_responsive(run.host))
}

/// Returns true if the VM must stay off rather than take the room of `keeper`.
pub(crate) fn yields_to(vm: &Vm, keeper: &Vm) -> bool {
    let was_running = vm.run.is_some() || vm.interrupted_on().is_some();
    !was_running && vm.spec.settings.priority <= keeper.spec.settings.priority
}

/// Returns the sort key of the order in which restarts get their rooms.
fn order(vm: &Vm) -> impl Ord + use<> {
    (Reverse(vm.spec.settings.priority), vm.id)
}

impl<'a> HostIndex<'a> {
    /// Chooses the room of each VM that [`awaits_exit`]. A VM that fits nowhere keeps none.
    pub(crate) fn keep_rooms_of_restarts(&mut self) {
        let map = self.map;
        let mut vms = Vec::from_iter(map.real_vms().map(|vm| &**vm).filter(|vm| awaits_exit(map, vm)));
        vms.sort_by_key(|vm| order(vm));

        let mut provided = BTreeSet::new();
        for vm in vms {
            if provided.contains(&vm.id) {
                continue;
            }
            let next = ended(vm, vm.settings_at_start());
            let memory_mib = vm.spec.settings.memory_mib();

            vm.hosts().for_each(|host| self.release(host, vm));
            let chosen = self.room_after_exit(&next);
            vm.hosts().for_each(|host| self.assign(host, memory_mib));

            let Some(Choice { host, needed, companions }) = chosen else { continue };
            provided.extend(companions.iter().map(|other| other.id));
            let rooms = Arc::make_mut(&mut self.kept).entry(host).or_default();
            rooms.keepers.push(vm);
            rooms.keepers.extend(companions);

            let held = if vm.hosts().any(|own| own == host) { needed_mib(memory_mib) } else { 0 };
            let added_mib = needed.saturating_sub(held);
            if added_mib > 0 {
                let total_mib = added_mib + rooms.added.last().map_or(0, |room| room.total_mib);
                rooms.added.push(KeptRoom { vm, added_mib, total_mib });
            }
        }
    }

    /// Returns the room for a VM that has just ended. Prefers its last host, where it needs the least additional room.
    fn room_after_exit(&self, vm: &Vm) -> Option<Choice<'a>> {
        let wishes = self.wishes(vm);
        let needed = needed_mib(vm.spec.settings.memory_mib());
        let alone = |hosts: Vec<HostLoad<'a>>| {
            let host = self.choose_unkept(vm, &wishes, needed, hosts)?;
            Some(Choice { host, needed, companions: Vec::new() })
        };

        let last = self.host(vm.ended.as_ref()?.host);
        alone(Vec::from_iter(last.copied()))
            .or_else(|| self.room_of_group(vm))
            .or_else(|| alone(self.all().copied().collect()))
    }

    /// Returns the room for the VM's whole strict group, if all its running members restart. Only then can it move.
    fn room_of_group(&self, vm: &Vm) -> Option<Choice<'a>> {
        let map = self.map;
        let present = self.wishes(vm);
        let is_held = present.companions.iter().any(|(other, at)| at.is_some() && !awaits_exit(map, other));
        if is_held || !present.group.is_some_and(|(_, is_strict)| is_strict) {
            return None;
        }

        // A member whose guest has already ended waits for the others.
        let members = present.companions.iter().map(|(other, _)| *other);
        let companions =
            Vec::from_iter(members.filter(|it| awaits_exit(map, it) || it.interrupted_on().is_some()));
        let exited = Vec::from_iter(companions.iter().map(|it| ended(it, it.settings_at_start())));
        let needed: u64 = exited.iter().chain([vm]).map(|it| needed_mib(it.spec.settings.memory_mib())).sum();

        let mut wishes = self.wishes(vm);
        wishes.companions = exited.iter().map(|other| (other, None)).collect();
        let hosts = self.all().filter(|host| self.can_start_group(vm, &wishes, host)).copied().collect();
        let host = self.choose_unkept(vm, &wishes, needed, hosts)?;
        Some(Choice { host, needed, companions })
    }

    /// Chooses among those `hosts` on which `needed` MiB take no room from an earlier restart.
    fn choose_unkept(
        &self,
        vm: &Vm,
        wishes: &Wishes,
        needed: u64,
        mut hosts: Vec<HostLoad>,
    ) -> Option<HostId> {
        hosts.retain(|host| self.keeper_against(vm, host, needed, |_| true).is_none());
        self.choose_among(vm, wishes, &hosts).ok()
    }

    /// Returns each VM that keeps room for its restart, with the host of that room.
    pub(crate) fn keepers(&self) -> impl Iterator<Item = (HostId, &'a Vm)> {
        self.kept.iter().flat_map(|(host, rooms)| rooms.keepers.iter().map(move |vm| (*host, *vm)))
    }

    /// Returns a VM that would lose its room if `vm` took `needed` MiB on the host.
    ///
    /// `counts` selects the keepers from some priority upwards. Each placement asks this for every host, so it must not
    /// read all rooms.
    pub(crate) fn keeper_against(
        &self,
        vm: &Vm,
        host: &HostLoad,
        needed: u64,
        counts: impl Fn(&Vm) -> bool,
    ) -> Option<&'a Vm> {
        if self.kept.is_empty() {
            return None;
        }
        let rooms_on = |host: HostId| {
            let all = &self.kept.get(&host)?.added;
            Some(&all[..all.partition_point(|room| counts(room.vm))]).filter(|rooms| !rooms.is_empty())
        };
        let room_of = |keeper: &Vm, host: HostId| {
            let rooms = rooms_on(host)?;
            rooms.binary_search_by_key(&order(keeper), |room| order(room.vm)).ok().map(|at| rooms[at])
        };

        if let Some(rooms @ [.., last]) = rooms_on(host.host) {
            let kept = last.total_mib - room_of(vm, host.host).map_or(0, |room| room.added_mib);
            if host.free_mib() < needed + kept {
                return rooms.iter().map(|room| room.vm).find(|keeper| keeper.id != vm.id);
            }
        }

        self.rules.of(vm.id).filter(|bound| matches!(bound.rule.kind, RuleKind::Apart)).find_map(|bound| {
            let own = bound.members[&vm.id];
            let others = bound.members.values().filter(|it| it.through != own.through);
            let rivals = others.filter(|it| own.is_strict && it.is_strict);
            let near = [host.host].into_iter().chain(self.domain_around(bound, host.host));
            let mut keeping = near.filter(|host| self.kept.contains_key(host));
            keeping.find_map(|host| rivals.clone().find_map(|it| Some(room_of(it.vm, host)?.vm)))
        })
    }
}
