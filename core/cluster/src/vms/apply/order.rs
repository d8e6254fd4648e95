//! Command handlers for the start order.

use crate::apply::Changed;
use crate::vms::{change, check, find};
use crate::{
    ClusterMap, CommandError, MAX_PREDECESSORS, MAX_WAIT_SECONDS, SingleResult, StartGraph, StartOrder,
    StartOrderChange, StartProgress, StartRoom, StartWait, Vm, VmResource,
};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use holdfast_types::{ProcessId, ProcessIncarnation, VmId};

pub(super) fn check_limits(order: &StartOrder) -> Result<(), CommandError> {
    check(VmResource::Predecessors, order.after.len() as u64, 0, MAX_PREDECESSORS as u64)?;
    check(VmResource::Wait, order.wait_seconds.into(), 1, MAX_WAIT_SECONDS.into())?;
    check(VmResource::ReadyDelay, order.ready_delay_seconds.into(), 0, MAX_WAIT_SECONDS.into())
}

pub(super) fn reorder(map: &ClusterMap, vm: &mut Vm, change: &StartOrderChange) -> Result<(), CommandError> {
    if change.after.is_some() || !change.add_after.is_empty() || !change.remove_after.is_empty() {
        let graph = StartGraph::new(map);
        let base = change.after.clone().unwrap_or_else(|| graph.predecessors(vm).map(|it| it.id).collect());
        let after = &(&base | &change.add_after) - &change.remove_after;
        let downstream = graph.downstream(vm);
        let history = |id: &VmId| match find(map, *id)? {
            other if other.id == vm.id => Err(CommandError::StartsAfterItself { name: vm.name.clone() }),
            other if other.is_rehearsal => Err(CommandError::VmIsRehearsal { name: other.name.clone() }),
            other if downstream.contains(&other.history) => {
                Err(CommandError::StartCycle { name: vm.name.clone(), other: other.name.clone() })
            }
            other => Ok(other.history),
        };
        vm.start_order.after = after.iter().map(history).collect::<Result<_, _>>()?;
    }

    if change.ready.is_some_and(|ready| ready != vm.start_order.ready) {
        vm.start_progress.ready = None;
    }

    let order = &mut vm.start_order;
    order.wait_seconds = change.wait_seconds.unwrap_or(order.wait_seconds);
    order.ready = change.ready.unwrap_or(order.ready);
    order.ready_delay_seconds = change.ready_delay_seconds.unwrap_or(order.ready_delay_seconds);
    check_limits(order)
}

/// Prepares a VM that returns from the bin or a backup. It loses the predecessors that now start after it, because a
/// cycle must not prevent a restore.
pub(crate) fn admit(map: &ClusterMap, vm: &mut Vm) {
    vm.start_progress = StartProgress::default();
    if !vm.start_order.after.is_empty() {
        vm.start_order.after = &vm.start_order.after - &StartGraph::new(map).downstream(vm);
    }
}

/// Returns the progress of a VM that starts now.
pub(super) fn progress_at_start(map: &ClusterMap, vm: &Vm) -> StartProgress {
    let unready = (vm.wait_seconds_left() == 0).then(|| {
        let before = map.vms.values().filter(|other| vm.start_order.after.contains(&other.history));
        BTreeSet::from_iter(before.filter(|other| map.holds_others_up(other)).map(|other| other.id))
    });
    StartProgress { started_before: unready.filter(|it| !it.is_empty()), ..StartProgress::default() }
}

pub(crate) fn count_waits(map: &mut ClusterMap, waits: &[(VmId, StartWait)]) -> (SingleResult, Changed) {
    let mut changed = Changed::No;
    for (id, wait) in waits {
        let is_news = |vm: &Vm| match vm.start_progress.wait {
            Some(known) if (known.room, wait.room) == (StartRoom::Missing, StartRoom::Regained) => {
                known.began < wait.began
            }
            Some(known) => known.began == wait.began && known.seconds < wait.seconds,
            None => wait.seconds == 0 && vm.should_run(),
        };
        if map.vms.get(id).is_some_and(|vm| is_news(vm)) {
            change(map, *id, |vm| vm.start_progress.wait = Some(*wait));
            changed = Changed::Yes;
        }
    }
    (SingleResult::Done, changed)
}

pub(crate) fn ready(
    map: &mut ClusterMap,
    id: VmId,
    stamp: (ProcessId, ProcessIncarnation),
) -> (SingleResult, Changed) {
    let is_news = |vm: &Vm| {
        vm.run.and_then(|run| map.readiness_stamp(run)) == Some(stamp)
            && vm.start_progress.ready != Some(stamp)
    };
    if !map.vms.get(&id).is_some_and(|vm| is_news(vm)) {
        return (SingleResult::Done, Changed::No);
    }
    change(map, id, |vm| vm.start_progress.ready = Some(stamp));
    let early =
        map.vms.values().filter(|vm| vm.start_progress.started_before.iter().any(|it| it.contains(&id)));
    for other in Vec::from_iter(early.map(|vm| vm.id)) {
        change(map, other, |vm| {
            vm.start_progress.started_before.iter_mut().for_each(|it| _ = it.remove(&id))
        });
    }
    (SingleResult::Done, Changed::Yes)
}

pub(crate) fn survived(map: &mut ClusterMap, id: VmId, process: ProcessId) -> (SingleResult, Changed) {
    let is_news = |vm: &Vm| {
        vm.run.is_some_and(|run| run.process == process && map.is_responsive(run.host))
            && vm.start_progress.wait.is_some()
    };
    if !map.vms.get(&id).is_some_and(|vm| is_news(vm)) {
        return (SingleResult::Done, Changed::No);
    }
    change(map, id, |vm| vm.start_progress.wait = None);
    (SingleResult::Done, Changed::Yes)
}
