//! High-availability analysis. Predicts where the VMs of a host or a failure domain would restart if it died, and whether
//! they would all fit. Also lets an isolated host determine whether its VMs may have been restarted elsewhere.

use crate::HostIndex;
use crate::migration::PlannedMigration;
use crate::outage::{Outage, lacks_majority};
use crate::promise::{hosts_without_domain, working_domains};
use crate::vms::is_held_by_disarming;
use crate::waiting::keeps_room;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::vec::Vec;
use alloc::{format, vec};
use holdfast_cluster::{ClusterMap, DesiredState, Host, UnixSeconds, Vm};
use holdfast_types::{HostId, SnapshotId, VolumeId};

/// The hosts that are assumed to fail together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FailureUnit<'a> {
    Host(HostId),
    /// A failure domain, with the hosts that have none and may stand in it.
    Domain(&'a str),
}

impl FailureUnit<'_> {
    pub(crate) fn hosts(self, map: &ClusterMap) -> Vec<HostId> {
        match self {
            Self::Host(host) => vec![host],
            Self::Domain(name) => {
                let named = map.members().filter(|host| host.failure_domain.as_deref() == Some(name));
                named.chain(hosts_without_domain(map)).map(|host| host.id).collect()
            }
        }
    }

    fn noun(self) -> &'static str {
        match self {
            Self::Host(_) => "host",
            Self::Domain(_) => "domain",
        }
    }

    pub fn describe(self, map: &ClusterMap) -> String {
        match self {
            Self::Host(host) => map.host_name(host),
            Self::Domain(name) => format!("domain {name}"),
        }
    }

    /// Returns the command that predicts this failure.
    pub fn what_if(self, map: &ClusterMap) -> String {
        match self {
            Self::Host(host) => format!("holdfast ha what-if {}", map.host_name(host)),
            Self::Domain(name) => format!("holdfast ha what-if --domain {name}"),
        }
    }
}

/// Returns true if the failover capacity must cover a whole domain. No reserve could cover the only one that is up.
pub fn reserves_for_domains(map: &ClusterMap) -> bool {
    let is_up =
        |hosts: &&Vec<&Host>| hosts.iter().any(|host| !host.is_tie_breaker && map.is_responsive(host.id));
    map.spreads_over_domains && map.domains().values().filter(is_up).count() > 1
}

/// Predicts where the VMs of `host` would restart if it died now. None restarts unless the other `voters`
/// keep a majority.
pub fn predict_failover(
    map: &ClusterMap,
    voters: &[HostId],
    host: HostId,
    clock: UnixSeconds,
) -> Vec<PlannedMigration> {
    let mut hosts = with_kept_room(map);
    if let Some(domain) = map.domain_of(host) {
        hosts.refuges.plan(map, domain);
    }
    let vms = vms_by_host(&hosts).remove(&host).unwrap_or_default();
    let failure = Failure::of(map, voters, FailureUnit::Host(host));
    restart(hosts.without(&[host]), vms, Some(failure), clock).map(planned).collect()
}

/// The predicted effects of a failure domain's loss.
#[derive(Clone, Debug)]
pub struct DomainLoss {
    pub hosts: Vec<HostId>,
    pub keeps_majority: bool,
    /// The volumes whose I/O would wait.
    pub stopped: BTreeSet<VolumeId>,
    pub vms: Vec<PlannedMigration>,
}

/// Predicts what would happen if a domain failed now. The cluster need not spread over its domains.
pub fn predict_domain_loss(
    map: &ClusterMap,
    voters: &[HostId],
    domain: &str,
    clock: UnixSeconds,
) -> DomainLoss {
    let failed = FailureUnit::Domain(domain).hosts(map);
    let outage = Outage::of(map, voters, &failed);

    let hosts = HostIndex::with_waiting_placed(map);
    let vms = vms_on(&vms_by_host(&hosts), &failed);
    let failure = Some(Failure::of(map, voters, FailureUnit::Domain(domain)));
    let vms = restart(hosts.without(&failed), vms, failure, clock).map(planned).collect();
    DomainLoss { hosts: failed, keeps_majority: !outage.lacks_majority, stopped: outage.stopped, vms }
}

/// The effects of a failure on VMs, apart from the loss of capacity.
struct Failure<'a> {
    unit: FailureUnit<'a>,
    hosts: Vec<HostId>,
    lacks_majority: bool,
}

impl<'a> Failure<'a> {
    fn of(map: &ClusterMap, voters: &[HostId], unit: FailureUnit<'a>) -> Self {
        let hosts = unit.hosts(map);
        Self { unit, lacks_majority: lacks_majority(map, voters, &hosts), hosts }
    }

    /// Returns the reason why the scheduler would not start the VM, whatever room the other hosts have.
    fn obstacle_to_start(&self, hosts: &HostIndex, vm: &Vm, clock: UnixSeconds) -> Option<String> {
        if self.lacks_majority {
            return Some(format!(
                "the control plane would have no majority without this {}",
                self.unit.noun()
            ));
        }
        if is_held_by_disarming(hosts.map, vm, clock) {
            return Some("high availability is disarmed; `holdfast ha arm` ends that".into());
        }

        let host = hosts.source_of(vm).filter(|_| hosts.pinned_host(vm).is_none())?;
        needs_confirmation(hosts.map, host, vm).then(|| {
            let name = hosts.map.host_name(host);
            format!("its guest may keep running, so it waits for `holdfast host confirm-off {name}`")
        })
    }

    /// Returns the reason why a new process of the VM would wait for its disks.
    fn obstacle_to_run(&self, map: &ClusterMap, vm: &Vm) -> Option<String> {
        let is_stopped = needed_volumes(map, vm).any(|volume| map.is_stopped_by(volume, &self.hosts));
        is_stopped
            .then(|| format!("some of its data has too few current copies outside this {}", self.unit.noun()))
    }
}

/// Returns the VM's disks and CD-ROMs, and the volumes from which they inherit blocks.
pub(crate) fn needed_volumes(map: &ClusterMap, vm: &Vm) -> impl Iterator<Item = VolumeId> {
    let own = vm.spec.volumes().chain(map.cdrom_volumes(&vm.spec.settings));
    let with_origins =
        |volume| core::iter::successors(Some(SnapshotId::live(volume)), |it| map.origin_at(*it));
    own.flat_map(with_origins).map(|state| state.volume)
}

/// Returns each VM that would not restart if its host died, paired with that host. Pinned VMs are excluded.
pub fn unprotected_vms(
    map: &ClusterMap,
    voters: &[HostId],
    clock: UnixSeconds,
) -> Vec<(HostId, PlannedMigration)> {
    let hosts = with_kept_room(map);
    let running = vms_by_host(&hosts).into_iter().filter(|(host, _)| is_running(map, *host));
    let left_by = |(host, vms)| {
        let failure = Some(Failure::of(map, voters, FailureUnit::Host(host)));
        let restarts = restart(hosts.without(&[host]), vms, failure, clock);
        restarts.filter(is_left_behind).map(move |left| (host, planned(left)))
    };
    running.flat_map(left_by).collect()
}

/// Returns the VMs that no other host has the capacity for, if their host fails, or their domain in a cluster that spreads
/// over domains. The units are examined in order, and only as far as the caller reads. A VM whose strict rules allow no
/// other host lacks no capacity.
pub fn vms_without_capacity(
    map: &ClusterMap,
    clock: UnixSeconds,
) -> impl Iterator<Item = (FailureUnit<'_>, PlannedMigration)> {
    stranded_vms(with_kept_room(map), clock).filter(|it| !it.is_banned).map(|it| (it.unit, it.vm))
}

/// A VM with high availability that would find no host after a failure.
pub(crate) struct Stranded<'a> {
    pub unit: FailureUnit<'a>,
    pub vm: PlannedMigration,
    /// True if strict rules keep it off all remaining hosts.
    pub is_banned: bool,
}

pub(crate) fn stranded_vms<'a>(
    hosts: HostIndex<'a>,
    clock: UnixSeconds,
) -> impl Iterator<Item = Stranded<'a>> {
    let map = hosts.map;
    let by_host = vms_by_host(&hosts);
    let units: Vec<FailureUnit> = match reserves_for_domains(map) {
        true => working_domains(map).into_iter().map(FailureUnit::Domain).collect(),
        false => {
            by_host.keys().copied().filter(|host| is_running(map, *host)).map(FailureUnit::Host).collect()
        }
    };

    units.into_iter().flat_map(move |unit| {
        let failed = unit.hosts(map);
        let rest = core::cell::LazyCell::new(|| hosts.without(&failed));
        let restarts = restart(hosts.without(&failed), vms_on(&by_host, &failed), None, clock);
        let stranded = restarts.filter(is_left_behind).map(|left| {
            let is_banned = !map.rules.is_empty() && rest.is_banned_everywhere(left.0);
            Stranded { unit, vm: planned(left), is_banned }
        });
        stranded.collect::<Vec<_>>()
    })
}

fn is_running(map: &ClusterMap, host: HostId) -> bool {
    map.capabilities(host).is_some() && map.is_responsive(host)
}

fn is_left_behind((vm, to, _): &Restart) -> bool {
    to.is_err() && vm.spec.settings.high_availability
}

fn vms_on<'a>(by_host: &BTreeMap<HostId, Vec<&'a Vm>>, hosts: &[HostId]) -> Vec<&'a Vm> {
    hosts.iter().filter_map(|host| by_host.get(host)).flatten().copied().collect()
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
/// Without a `failure`, only the capacity is examined.
fn restart<'a>(
    mut hosts: HostIndex<'a>,
    mut vms: Vec<&'a Vm>,
    failure: Option<Failure<'a>>,
    clock: UnixSeconds,
) -> impl Iterator<Item = Restart<'a>> {
    vms.sort_by_cached_key(|vm| hosts.start_rank(vm));
    vms.into_iter().map(move |vm| {
        if let Some(why) = failure.as_ref().and_then(|it| it.obstacle_to_start(&hosts, vm, clock)) {
            return (vm, Err(why), None);
        }

        // A VM whose disks wait takes its room all the same.
        let to = hosts.place(vm, clock).inspect(|host| hosts.start(vm, *host));
        let to = to.or_else(|reason| hosts.keep_room(vm, reason));
        if let Some(why) = failure.as_ref().and_then(|it| it.obstacle_to_run(hosts.map, vm)) {
            return (vm, Err(why), None);
        }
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
