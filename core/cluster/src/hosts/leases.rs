//! The length of the leases under which a host's guests may run (docs/design/failover.md#leases).
//!
//! A host that is cut off keeps the leases that it last knew of. A command that shortens them therefore records the
//! former ones. Those count until the host confirms the change, or an operator confirms that the host is off.

use super::find;
use crate::apply::{Changed, Outcome, set};
use crate::{ClusterMap, CommandError, HostFault, HostState, SingleResult, Vm};
use alloc::collections::BTreeSet;
use alloc::vec::Vec;
use core::ops::RangeBounds;
use core::ops::RangeInclusive;
use holdfast_types::{Duration, HostId, SegmentInfo, VmId, write_quorum};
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
    /// The longest takeover time on which one of the host's leases may be based.
    takeover_seconds: u64,
    /// The VMs whose leases may have no end.
    endless: BTreeSet<VmId>,
}

impl ClusterMap {
    /// Returns the time for which a host may be down before its VMs restart elsewhere.
    pub fn takeover_time(&self) -> Duration {
        Duration::from_secs(self.takeover_seconds.unwrap_or(*TAKEOVER_SECONDS.start()))
    }

    /// Returns the takeover time that covers all finite leases which this host may hold.
    pub fn takeover_time_of(&self, host: HostId) -> Duration {
        let former = self.former_leases(host).map_or(0, |former| former.takeover_seconds);
        self.takeover_time().max(Duration::from_secs(former))
    }

    pub fn former_leases(&self, host: HostId) -> Option<&FormerLeases> {
        self.hosts.get(&host)?.former_leases.as_ref()
    }

    /// Returns true if the guest's lease on `host` has no end, because nobody could start its VM elsewhere.
    pub fn allows_endless_lease(&self, host: HostId, vm: &Vm) -> bool {
        !vm.spec.settings.high_availability || self.is_indispensable(host)
    }

    /// Returns true if the guest may run on `host` however long that host is away.
    pub fn may_hold_endless_lease(&self, host: HostId, vm: &Vm) -> bool {
        self.hosts.get(&host).is_some_and(|host| !host.is_confirmed_off)
            && (self.allows_endless_lease(host, vm)
                || self.former_leases(host).is_some_and(|former| former.endless.contains(&vm.id)))
    }

    /// Returns true if the cluster is too small to have a majority without this host.
    pub(crate) fn is_indispensable(&self, host: HostId) -> bool {
        !self.is_former_member(host) && self.members().filter(|host| host.incarnation.0 > 0).nth(2).is_none()
    }

    /// Returns true if a VM may still run on its silent host, with its disks, among the hosts that are away.
    ///
    /// Only the first segment of the oldest disk counts, because those hosts may not know of later ones.
    pub fn may_run_beyond_partition(&self, vm: &Vm, is_away: impl Fn(HostId) -> bool) -> bool {
        let oldest = vm.spec.disks.iter().map(|disk| disk.volume).min();
        let first = oldest.and_then(|volume| self.segments_of(volume).next());
        first.is_some_and(|segment| self.has_write_quorum_among(segment, is_away))
    }

    pub fn has_write_quorum_among(&self, segment: &SegmentInfo, is_on_side: impl Fn(HostId) -> bool) -> bool {
        let set = &segment.active.set;
        set.iter().filter(|copy| is_on_side(copy.host) && self.intact(copy)).count()
            >= write_quorum(set.len())
    }
}

/// Returns the host and the VM of each selected process of `vms`.
pub(crate) fn guests(
    map: &ClusterMap,
    vms: impl RangeBounds<VmId>,
    is_selected: impl Fn(HostId, &Vm) -> bool,
) -> Vec<(HostId, VmId)> {
    let all = map.vms.range(vms).flat_map(|(_, vm)| vm.hosts().map(move |host| (host, vm)));
    all.filter(|(host, vm)| is_selected(*host, vm)).map(|(host, vm)| (host, vm.id)).collect()
}

fn former(map: &mut ClusterMap, host: HostId) -> Option<&mut FormerLeases> {
    let former = map.hosts.get_mut(&host)?.former_leases.get_or_insert_default();
    former.until_version = map.version + 1;
    Some(former)
}

/// Records that the host may hold leases which are based on this takeover time.
pub(crate) fn remember_takeover_time(map: &mut ClusterMap, host: HostId, time: Duration) {
    if let Some(former) = former(map, host) {
        former.takeover_seconds = former.takeover_seconds.max(time.as_millis() / 1000);
    }
}

pub(crate) fn remember_endless(map: &mut ClusterMap, guests: Vec<(HostId, VmId)>) {
    for (host, vm) in guests {
        former(map, host).into_iter().for_each(|former| _ = former.endless.insert(vm));
    }
}

/// Applies a change. Records each guest of `vms` for which `is_endless` was true before the change, and is false after it.
pub(crate) fn shortening(
    map: &mut ClusterMap,
    vms: impl RangeBounds<VmId>,
    is_endless: impl Fn(&ClusterMap, HostId, &Vm) -> bool,
    change: impl FnOnce(&mut ClusterMap) -> Outcome,
) -> Outcome {
    let mut ended = guests(map, vms, |host, vm| is_endless(map, host, vm));
    let outcome = change(map)?;
    ended.retain(|(host, vm)| map.vms.get(vm).is_some_and(|vm| !is_endless(map, *host, vm)));
    remember_endless(map, ended);
    Ok(outcome)
}

/// Returns true if the guest may keep its lease forever, if only through renewals on the far side of a network partition.
/// The hosts on that side do not learn that their disks were declared lost.
pub(crate) fn may_run_on(map: &ClusterMap, host: HostId, vm: &Vm) -> bool {
    let is_away = |host| map.hosts.get(&host).is_some_and(|host| !host.state.is_responsive());
    map.allows_endless_lease(host, vm) || is_away(host) && map.may_run_beyond_partition(vm, is_away)
}

pub(crate) fn set_takeover_time(map: &mut ClusterMap, seconds: u64) -> Outcome {
    if !TAKEOVER_SECONDS.contains(&seconds) {
        return Err(CommandError::BadTakeoverTime { seconds });
    }
    let before = map.takeover_time();
    if Duration::from_secs(seconds) < before {
        for host in Vec::from_iter(map.hosts.keys().copied()) {
            remember_takeover_time(map, host, before);
        }
    }
    set(&mut map.takeover_seconds, Some(seconds))
}

pub(crate) fn confirm(map: &mut ClusterMap, host: HostId, map_version: u64) -> Outcome {
    let host = find(map, host)?;
    // The takeover time of a host that is down has begun to run before its leases were shortened.
    let confirmed = host
        .former_leases
        .take_if(|former| host.state == HostState::Up && former.until_version <= map_version);
    Ok((SingleResult::Done, if confirmed.is_some() { Changed::Yes } else { Changed::No }))
}

pub(crate) fn confirm_off(map: &mut ClusterMap, id: HostId) -> Outcome {
    let host = find(map, id)?;
    // A crash loop is the only fault that stays on record when a host falls silent.
    if host.state.is_responsive() || host.service.fault.is_some_and(|fault| fault != HostFault::CrashLoop) {
        return Err(CommandError::HostIsOn { host: map.host_name(id) });
    }
    set(&mut host.is_confirmed_off, true)
}

/// Refuses to forget a host on which a guest may still run.
pub(crate) fn check_no_endless_lease(map: &ClusterMap, host_id: HostId) -> Result<(), CommandError> {
    match guests(map, .., |host, vm| host == host_id && map.may_hold_endless_lease(host_id, vm)).first() {
        Some((_, vm)) => {
            Err(CommandError::GuestMayRun { name: map.vms[vm].name.clone(), host: map.host_name(host_id) })
        }
        None => Ok(()),
    }
}
