//! The start order of VMs: its records, and the queries about it (docs/design/failover.md#start-order).
//!
//! A VM names its predecessors by their [`Vm::history`]. The link therefore survives a rename, the bin and a restore,
//! and has no effect while the predecessor does not exist. The VMs of a map never form a cycle.

use crate::{ClusterMap, Vm, VmRun};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use holdfast_settings::Readiness;
use holdfast_types::{ProcessId, ProcessIncarnation, VmId};
use serde::{Deserialize, Serialize};

pub use holdfast_settings::DEFAULT_WAIT_SECONDS;
/// The upper limit of a wait, of a delay, and of [`StartWait::excused_seconds`].
pub const MAX_WAIT_SECONDS: u32 = 3600;
pub const MAX_PREDECESSORS: usize = 16;

/// The operator's settings for a VM's place in the start order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartOrder {
    /// The histories of the VM's predecessors.
    pub after: BTreeSet<u128>,
    /// The time after which the VM starts although a predecessor is not ready.
    pub wait_seconds: u32,
    /// The condition under which this VM counts as ready.
    pub ready: Readiness,
    pub ready_delay_seconds: u32,
}

impl Default for StartOrder {
    fn default() -> Self {
        let (after, ready) = Default::default();
        Self { after, wait_seconds: DEFAULT_WAIT_SECONDS, ready, ready_delay_seconds: 0 }
    }
}

/// A change of a [`StartOrder`]. Fields that are `None` stay as they are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartOrderChange {
    pub after: Option<BTreeSet<VmId>>,
    pub add_after: BTreeSet<VmId>,
    pub remove_after: BTreeSet<VmId>,
    pub wait_seconds: Option<u32>,
    pub ready: Option<Readiness>,
    pub ready_delay_seconds: Option<u32>,
}

/// The progress of a VM through the start order. Each start resets it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartProgress {
    pub wait: Option<StartWait>,
    /// The process in which the guest was last found ready, and the daemon that found it so.
    pub ready: Option<(ProcessId, ProcessIncarnation)>,
    /// The predecessors that have not become ready since the VM started. Set only if the VM started because its wait had
    /// expired.
    pub started_before: Option<BTreeSet<VmId>>,
}

/// The time for which a VM has waited for its predecessors, as the leaders have counted it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartWait {
    /// The map version at which the wait began. It tells two waits of one VM apart.
    pub began: u64,
    pub seconds: u32,
    /// The part of `seconds` in which a predecessor was waiting itself. It does not count towards the limit.
    pub excused_seconds: u32,
    pub room: StartRoom,
}

/// Whether some host had room for a VM during its wait. If no host had, the predecessors may have lacked a host too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum StartRoom {
    #[default]
    Present,
    /// The wait begins anew as soon as a host can take the VM.
    Missing,
    /// The wait has begun anew. That happens only once, so a host that comes and goes cannot prolong it further.
    Regained,
}

impl StartWait {
    pub fn seconds_left(self, order: &StartOrder) -> u32 {
        order.wait_seconds.saturating_sub(self.seconds.saturating_sub(self.excused_seconds))
    }
}

impl Vm {
    /// Returns the time for which the VM may still wait for its predecessors.
    pub fn wait_seconds_left(&self) -> u32 {
        self.start_progress.wait.unwrap_or_default().seconds_left(&self.start_order)
    }
}

impl ClusterMap {
    /// Returns the value of [`StartProgress::ready`] that is valid for this process now. A report of an earlier daemon
    /// is not valid, because the host may have lost power since.
    pub fn readiness_stamp(&self, run: VmRun) -> Option<(ProcessId, ProcessIncarnation)> {
        let host = self.hosts.get(&run.host).filter(|host| host.state.is_responsive())?;
        Some((run.process, host.incarnation))
    }

    /// Returns true if the VMs that start after `vm` need not wait for it. Only predecessors are ever found ready.
    pub fn is_ready(&self, vm: &Vm) -> bool {
        let stamp = vm.run.and_then(|run| self.readiness_stamp(run));
        let goes_on = vm.should_run() && !vm.is_restarting && vm.stall.is_none();
        goes_on && stamp.is_some() && stamp == vm.start_progress.ready
    }

    /// Returns true if `vm` is meant to run, and is not ready. Nothing waits for a VM that was switched off.
    pub fn holds_others_up(&self, vm: &Vm) -> bool {
        vm.wanted == crate::DesiredState::Running && !self.is_ready(vm)
    }
}

/// An index of the start order. Building it reads every VM twice, so build it once per map.
#[derive(Debug)]
pub struct StartGraph<'a> {
    map: &'a ClusterMap,
    /// The VMs that are predecessors, by their histories.
    predecessors: BTreeMap<u128, &'a Vm>,
    followers: BTreeMap<u128, Vec<&'a Vm>>,
}

impl<'a> StartGraph<'a> {
    pub fn new(map: &'a ClusterMap) -> Self {
        let all = map.vms.values().map(|vm| &**vm);
        let mut followers = BTreeMap::<_, Vec<_>>::new();
        for vm in all.clone() {
            vm.start_order.after.iter().for_each(|history| followers.entry(*history).or_default().push(vm));
        }
        let named = all.filter(|vm| followers.contains_key(&vm.history));
        Self { map, predecessors: named.map(|vm| (vm.history, vm)).collect(), followers }
    }

    /// Returns the VMs after which `vm` starts.
    pub fn predecessors(&self, vm: &Vm) -> impl Iterator<Item = &'a Vm> {
        vm.start_order.after.iter().filter_map(|history| self.predecessors.get(history).copied())
    }

    /// Returns the VMs that start directly after `vm`.
    pub fn followers(&self, vm: &Vm) -> &[&'a Vm] {
        self.followers.get(&vm.history).map_or(&[], Vec::as_slice)
    }

    /// Returns the predecessors for which `vm` waits now.
    pub fn awaited_by(&self, vm: &Vm) -> impl Iterator<Item = &'a Vm> {
        // During a failover, the map still has the process on the failed host.
        let lacks_guest =
            vm.run.is_none_or(|run| vm.start_progress.wait.is_some() && !self.map.is_responsive(run.host));
        let may_wait = vm.should_run() && lacks_guest && vm.wait_seconds_left() > 0;
        self.predecessors(vm).filter(move |other| may_wait && self.map.holds_others_up(other))
    }

    pub fn is_waiting(&self, vm: &Vm) -> bool {
        self.awaited_by(vm).next().is_some()
    }

    /// Returns the stage of each VM that has predecessors: one more than the highest of theirs. Other VMs have stage 0.
    pub fn stages(&self) -> BTreeMap<VmId, u32> {
        let mut stages = BTreeMap::new();
        let mut open = BTreeMap::new();
        let first = self.predecessors.values().filter(|vm| self.predecessors(vm).next().is_none());
        let mut settled = Vec::from_iter(first.map(|vm| (*vm, 0)));
        while let Some((vm, stage)) = settled.pop() {
            for next in self.followers(vm) {
                let highest: &mut u32 = stages.entry(next.id).or_default();
                *highest = (*highest).max(stage + 1);
                let left = open.entry(next.id).or_insert_with(|| self.predecessors(next).count());
                *left -= 1;
                settled.extend((*left == 0).then_some((*next, *highest)));
            }
        }
        stages
    }

    /// Returns the histories of `vm` and of all VMs that start after it, directly or not. `vm` need not be in the map.
    pub(crate) fn downstream(&self, vm: &Vm) -> BTreeSet<u128> {
        let mut found = BTreeSet::from([vm.history]);
        let mut open = self.followers(vm).to_vec();
        while let Some(next) = open.pop() {
            if found.insert(next.history) {
                open.extend(self.followers(next));
            }
        }
        found
    }
}
