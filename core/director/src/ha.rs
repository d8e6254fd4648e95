//! High-availability analysis. Predicts where a host's VMs would restart if it died, and whether they would
//! all fit. Also lets an isolated host determine whether its VMs may have been restarted elsewhere.

use crate::HostIndex;
use crate::migration::PlannedMigration;
use crate::outage::has_majority_without;
use crate::waiting::keeps_room;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::format;
use alloc::string::{String, ToString};
use alloc::vec::Vec;
use holdfast_cluster::{ClusterMap, DesiredState, UnixSeconds, Vm};
use holdfast_types::{HostId, VolumeId};

/// Predicts where the VMs of `host` would restart if it died now. None restarts unless the other `voters`
/// keep a majority.
pub fn predict_failover(
    map: &ClusterMap,
    voters: &[HostId],
    host: HostId,
    clock: UnixSeconds,
) -> Vec<PlannedMigration> {
    let hosts = with_kept_room(map);
    let vms = vms_by_host(&hosts).remove(&host).unwrap_or_default();
    restart(hosts.without(host), vms, Outage::of(map, voters, host), clock).map(planned).collect()
}

/// The effects of one host's failure, apart from the loss of its capacity.
#[derive(Default)]
struct Outage {
    /// The failed host, or `None` if only capacity is examined.
    host: Option<HostId>,
    lacks_majority: bool,
    /// The volumes with data that only this host has.
    lost_volumes: BTreeSet<VolumeId>,
}

impl Outage {
    fn of(map: &ClusterMap, voters: &[HostId], host: HostId) -> Self {
        let only_here =
            map.segments.on_host(host).filter(|info| info.active.set.iter().all(|copy| copy.host == host));
        Self {
            host: Some(host),
            lacks_majority: !has_majority_without(map, voters, host),
            lost_volumes: only_here.map(|info| info.key.segment.volume).collect(),
        }
    }
}

/// Returns each VM that would not restart if its host died, paired with that host. Pinned VMs are excluded.
pub fn unprotected_vms(
    map: &ClusterMap,
    voters: &[HostId],
    clock: UnixSeconds,
) -> Vec<(HostId, PlannedMigration)> {
    left_behind(map, |host| Outage::of(map, voters, host), clock).collect()
}

/// Returns the part of [`unprotected_vms`] that no other host has the capacity for. Hosts are examined in ID
/// order, and only as far as the caller reads. A VM whose strict rules allow no other host lacks no capacity.
pub fn vms_without_capacity(
    map: &ClusterMap,
    clock: UnixSeconds,
) -> impl Iterator<Item = (HostId, PlannedMigration)> {
    let hosts = core::cell::LazyCell::new(move || HostIndex::new(map));
    left_behind(map, |_| Outage::default(), clock).filter(move |(host, left)| {
        map.rules.is_empty() || !hosts.without(*host).is_banned_everywhere(&map.vms[&left.vm])
    })
}

fn left_behind(
    map: &ClusterMap,
    outage_of: impl Fn(HostId) -> Outage,
    clock: UnixSeconds,
) -> impl Iterator<Item = (HostId, PlannedMigration)> {
    let hosts = with_kept_room(map);
    let is_running = |host: &HostId| map.capabilities(*host).is_some() && map.is_responsive(*host);
    let by_host = vms_by_host(&hosts);
    by_host.into_iter().filter(move |(host, _)| is_running(host)).flat_map(move |(host, vms)| {
        let restarts = restart(hosts.without(host), vms, outage_of(host), clock);
        let left = restarts.filter(|(vm, to, _)| to.is_err() && vm.spec.settings.high_availability);
        left.map(|left| (host, planned(left))).collect::<Vec<_>>()
    })
}

/// Returns the index in which a VM that keeps its room counts as running there, as it does between its crashes.
fn with_kept_room(map: &ClusterMap) -> HostIndex<'_> {
    HostIndex::new(map).place_waiting(|vm| keeps_room(map, vm))
}

/// Returns the VMs that should keep running on each host.
fn vms_by_host<'a>(hosts: &HostIndex<'a>) -> BTreeMap<HostId, Vec<&'a Vm>> {
    let mut by_host: BTreeMap<HostId, Vec<&Vm>> = BTreeMap::new();
    for vm in hosts.map.real_vms().filter(|vm| vm.wanted == DesiredState::Running) {
        hosts.source_of(vm).into_iter().for_each(|host| by_host.entry(host).or_default().push(vm));
    }
    by_host
}

/// A VM and the host on which it would restart, or the reason why it would not. The third field names a placement rule
/// that the VM would break on that host.
type Restart<'a> = (&'a Vm, Result<HostId, String>, Option<&'a str>);

/// Places the VMs in the scheduler's order. Each VM can use only the memory that the earlier VMs have left free.
fn restart<'a>(
    mut hosts: HostIndex<'a>,
    mut vms: Vec<&'a Vm>,
    outage: Outage,
    clock: UnixSeconds,
) -> impl Iterator<Item = Restart<'a>> {
    vms.sort_by_cached_key(|vm| hosts.start_rank(vm));
    vms.into_iter().map(move |vm| {
        if outage.lacks_majority {
            return (vm, Err("the control plane would have no majority without this host".to_string()), None);
        }
        if vm.spec.volumes().any(|volume| outage.lost_volumes.contains(&volume)) {
            return (vm, Err("this host has the only copy of some of its data".to_string()), None);
        }
        if let Some(host) = outage.host
            && hosts.pinned_host(vm).is_none()
            && needs_confirmation(hosts.map, host, vm)
        {
            let name = hosts.map.host_name(host);
            let why =
                format!("its guest may keep running, so it waits for `holdfast host confirm-off {name}`");
            return (vm, Err(why), None);
        }
        let to = hosts.place(vm, clock).inspect(|host| hosts.start(vm, *host));
        let to = to.or_else(|reason| hosts.keep_room(vm, reason));
        let breaks = to.as_ref().ok().and_then(|to| hosts.wishes(vm).broken_at(*to));
        (vm, to.map_err(|reason| reason.describe(hosts.map)), breaks)
    })
}

fn planned((vm, to, breaks): Restart<'_>) -> PlannedMigration {
    PlannedMigration { vm: vm.id, name: vm.name.clone(), to, breaks: breaks.map(String::from) }
}

/// A host's knowledge of the others, from their recent heartbeats.
#[derive(Clone, Debug, Default)]
pub struct Contact {
    /// The voters. There are two sets while they change, and none if this host has lost its Raft state.
    pub voter_sets: Vec<BTreeSet<HostId>>,
    /// The hosts whose heartbeats arrive. The value is true if the sender's map lists this host as responsive.
    pub heard: BTreeMap<HostId, bool>,
}

/// Returns true if other hosts may be about to restart this host's VM elsewhere.
///
/// A restart needs a majority of the voters that takes this host for down. The leader also leaves a VM alone
/// whose disks have their write quorums on this host's side of a partition.
pub fn may_run_elsewhere(map: &ClusterMap, me: HostId, contact: &Contact, vm: &Vm) -> bool {
    if map.allows_endless_lease(me, vm) {
        return false;
    }
    if !map.is_responsive(me) {
        return true;
    }
    let is_near = |host: HostId| host == me || contact.heard.get(&host) == Some(&true);
    let has_far_majority =
        |voters: &BTreeSet<HostId>| 2 * voters.iter().filter(|host| !is_near(**host)).count() > voters.len();
    if !contact.voter_sets.is_empty() && !contact.voter_sets.iter().any(has_far_majority) {
        return false;
    }
    let is_partition = contact.heard.values().all(|takes_me_for_up| *takes_me_for_up);
    let mut segments = vm.spec.disks.iter().flat_map(|disk| map.segments_of(disk.volume));
    !is_partition
        || vm.spec.disks.is_empty()
        || !segments.all(|segment| map.has_write_quorum_among(segment, is_near))
}

/// Returns true if the host is down and sends no heartbeats. A host that is down because of a fault still sends them.
pub fn is_silent(map: &ClusterMap, host: HostId) -> bool {
    map.hosts.get(&host).is_some_and(|host| !host.state.is_responsive() && host.service.fault.is_none())
}

/// Returns true if the guest may still run on its absent host, so that its VM waits until that host returns or an
/// operator confirms that it is off.
pub fn needs_confirmation(map: &ClusterMap, host: HostId, vm: &Vm) -> bool {
    let is_away = |host| !map.is_responsive(host);
    map.may_hold_endless_lease(host, vm)
        || is_silent(map, host)
            && !map.hosts[&host].is_confirmed_off
            && map.may_run_beyond_partition(vm, is_away)
}
