//! The length of the leases under which a host's guests may run (docs/decisions/0100).
//!
//! A host that is cut off keeps the leases that it last knew of. A command that shortens them therefore records the
//! former ones. Those count until the host confirms the change, or an operator confirms that the host is off.

use super::find;
use crate::apply::{Changed, Outcome, set};
use crate::{ClusterMap, CommandError, NodeFault, NodeState, SingleResult, Vm};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::ops::RangeBounds;
use core::ops::RangeInclusive;
use holdfast_types::{Duration, NodeId, SegmentInfo, VmId, write_quorum};
use serde::{Deserialize, Serialize};

/// The possible takeover times. The shortest is the default.
pub const TAKEOVER_SECONDS: RangeInclusive<u64> = 10..=600;
/// The least takeover time after a planned stop of a daemon. It covers an upgrade, during which the VMs keep running.
pub const RESTART_WITHIN: Duration = Duration::from_secs(60);

/// The leases that a host may still hold, although the map now allows only shorter ones.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FormerLeases {
    /// The version of the map that the host must confirm.
    pub until_version: u64,
    /// The longest takeover time from which a lease may follow.
    takeover_seconds: u64,
    /// The VMs whose leases may have no end.
    endless: BTreeSet<VmId>,
}

impl ClusterMap {
    /// Returns the time for which a host may be down before its VMs restart elsewhere.
    pub fn takeover_time(&self) -> Duration {
        Duration::from_secs(self.takeover_seconds.unwrap_or(*TAKEOVER_SECONDS.start()))
    }

    /// Returns the takeover time that covers all finite leases which this node may hold.
    pub fn takeover_time_of(&self, node: NodeId) -> Duration {
        let former = self.former_leases(node).map_or(0, |former| former.takeover_seconds);
        self.takeover_time().max(Duration::from_secs(former))
    }

    pub fn former_leases(&self, node: NodeId) -> Option<&FormerLeases> {
        self.nodes.get(&node)?.former_leases.as_ref()
    }

    /// Returns true if the guest's lease on `node` has no end, because nobody could start its VM elsewhere.
    pub fn allows_endless_lease(&self, node: NodeId, vm: &Vm) -> bool {
        !vm.spec.settings.high_availability || self.is_indispensable(node)
    }

    /// Returns true if the guest may run on `node` however long that node is away.
    pub fn may_hold_endless_lease(&self, node: NodeId, vm: &Vm) -> bool {
        self.nodes.get(&node).is_some_and(|node| !node.is_confirmed_off)
            && (self.allows_endless_lease(node, vm)
                || self.former_leases(node).is_some_and(|former| former.endless.contains(&vm.id)))
    }

    /// Returns true if the cluster is too small to have a majority without this node.
    pub(crate) fn is_indispensable(&self, node: NodeId) -> bool {
        !self.is_former_member(node) && self.members().filter(|node| node.incarnation.0 > 0).nth(2).is_none()
    }

    /// Returns true if a VM may still run on its silent host, with its disks, among the nodes that are away.
    ///
    /// Only the first segment of the oldest disk counts, because those nodes may not know of later ones.
    pub fn may_run_beyond_partition(&self, vm: &Vm, is_away: impl Fn(NodeId) -> bool) -> bool {
        let oldest = vm.spec.disks.iter().map(|disk| disk.volume).min();
        let first = oldest.and_then(|volume| self.segments_of(volume).next());
        first.is_some_and(|segment| self.has_write_quorum_among(segment, is_away))
    }

    pub fn has_write_quorum_among(&self, segment: &SegmentInfo, is_on_side: impl Fn(NodeId) -> bool) -> bool {
        let set = &segment.active.set;
        set.iter().filter(|copy| is_on_side(copy.node) && self.intact(copy)).count()
            >= write_quorum(set.len())
    }
}

/// Returns the host and the VM of each selected process of `vms`.
pub(crate) fn guests(
    map: &ClusterMap,
    vms: impl RangeBounds<VmId>,
    is_selected: impl Fn(NodeId, &Vm) -> bool,
) -> Vec<(NodeId, VmId)> {
    let all = map.vms.range(vms).flat_map(|(_, vm)| vm.nodes().map(move |node| (node, vm)));
    all.filter(|(node, vm)| is_selected(*node, vm)).map(|(node, vm)| (node, vm.id)).collect()
}

fn former(map: &mut ClusterMap, node: NodeId) -> Option<&mut FormerLeases> {
    let former = map.nodes.get_mut(&node)?.former_leases.get_or_insert_default();
    former.until_version = map.version + 1;
    Some(former)
}

/// Records that the node may hold leases which follow from this takeover time.
pub(crate) fn remember_takeover_time(map: &mut ClusterMap, node: NodeId, time: Duration) {
    if let Some(former) = former(map, node) {
        former.takeover_seconds = former.takeover_seconds.max(time.as_millis() / 1000);
    }
}

pub(crate) fn remember_endless(map: &mut ClusterMap, guests: Vec<(NodeId, VmId)>) {
    for (node, vm) in guests {
        former(map, node).into_iter().for_each(|former| _ = former.endless.insert(vm));
    }
}

/// Applies a change, and records the guests of `vms` for which it ends the condition `is_endless`.
pub(crate) fn shortening(
    map: &mut ClusterMap,
    vms: impl RangeBounds<VmId>,
    is_endless: impl Fn(&ClusterMap, NodeId, &Vm) -> bool,
    change: impl FnOnce(&mut ClusterMap) -> Outcome,
) -> Outcome {
    let mut ended = guests(map, vms, |node, vm| is_endless(map, node, vm));
    let outcome = change(map)?;
    ended.retain(|(node, vm)| map.vms.get(vm).is_some_and(|vm| !is_endless(map, *node, vm)));
    remember_endless(map, ended);
    Ok(outcome)
}

/// Returns true if the guest may keep its lease without end, also by renewals beyond a partition. The hosts there do
/// not learn that their disks were declared lost.
pub(crate) fn may_run_on(map: &ClusterMap, node: NodeId, vm: &Vm) -> bool {
    let is_away = |node| map.nodes.get(&node).is_some_and(|node| !node.state.is_responsive());
    map.allows_endless_lease(node, vm) || is_away(node) && map.may_run_beyond_partition(vm, is_away)
}

pub(crate) fn set_takeover_time(map: &mut ClusterMap, seconds: u64) -> Outcome {
    if !TAKEOVER_SECONDS.contains(&seconds) {
        return Err(CommandError::BadTakeoverTime { seconds });
    }
    let before = map.takeover_time();
    if Duration::from_secs(seconds) < before {
        for node in Vec::from_iter(map.nodes.keys().copied()) {
            remember_takeover_time(map, node, before);
        }
    }
    set(&mut map.takeover_seconds, Some(seconds))
}

pub(crate) fn confirm(map: &mut ClusterMap, node: NodeId, map_version: u64) -> Outcome {
    let node = find(map, node)?;
    // The takeover time of a node that is down has begun to run before its leases were shortened.
    let confirmed = node
        .former_leases
        .take_if(|former| node.state == NodeState::Up && former.until_version <= map_version);
    Ok((SingleResult::Done, if confirmed.is_some() { Changed::Yes } else { Changed::No }))
}

pub(crate) fn confirm_off(map: &mut ClusterMap, id: NodeId) -> Outcome {
    let node = find(map, id)?;
    // A crash loop is the only fault that stays on record when a node falls silent.
    if node.state.is_responsive() || node.service.fault.is_some_and(|fault| fault != NodeFault::CrashLoop) {
        return Err(CommandError::HostIsOn { node: id });
    }
    set(&mut node.is_confirmed_off, true)
}

/// Refuses to forget a node on which a guest may still run.
pub(crate) fn check_no_endless_lease(map: &ClusterMap, node: NodeId) -> Result<(), CommandError> {
    match guests(map, .., |host, vm| host == node && map.may_hold_endless_lease(node, vm)).first() {
        Some((_, vm)) => Err(CommandError::GuestMayRun { name: map.vms[vm].name.clone(), node }),
        None => Ok(()),
    }
}
