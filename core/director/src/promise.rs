//! Decides whether any one failure domain may fail, and otherwise names what is missing (docs/design/control-plane.md#the-promise).
//!
//! The promise means that no acknowledged write is lost, that I/O continues, and that all VMs with high availability
//! return without an operator. Volumes with one copy are exempt, unless such a VM needs them.

use crate::HostIndex;
use crate::ha::{FailureUnit, needed_volumes, stranded_vms};
use crate::migration::evacuation;
use crate::outage::responding_voters;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;
use alloc::{format, vec, vec::Vec};
use holdfast_cluster::{
    ClusterMap, Command, DesiredState, DiskState, Exposure, Host, HostCommand, HostState, UnixSeconds, Vm,
    apply,
};
use holdfast_types::text::name_some;
use holdfast_types::{HostId, VolumeId};

/// Number of hosts, volumes or VMs that one sentence names.
pub const MAX_NAMED: usize = 5;

/// The kind of thing that is missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ObstacleKind {
    SpreadOff,
    TooFewDomains,
    NoTieBreaker,
    HostWithoutDomain,
    Votes,
    BrokenPath,
    PlannedStop,
    VolumeUnspreadable,
    CopiesMisplaced,
    CopiesMissing,
    DiskFull,
    VmOnOneCopy,
    Capacity,
    StrictRule,
    NeedsConfirmation,
    HaDisarmed,
    ClusterShutdown,
}

/// A reason why some domain must not fail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Obstacle {
    pub kind: ObstacleKind,
    pub text: String,
    /// The operator's next step.
    pub advice: String,
}

impl Obstacle {
    fn new(kind: ObstacleKind, text: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { kind, text: text.into(), advice: advice.into() }
    }
}

/// Returns all that is missing, causes before their effects. Any one domain may fail if the result is empty.
pub fn obstacles(
    map: &ClusterMap,
    exposure: &Exposure,
    voters: &[HostId],
    clock: UnixSeconds,
) -> Vec<Obstacle> {
    if !map.spreads_over_domains {
        return vec![Obstacle::new(
            ObstacleKind::SpreadOff,
            "copies and spare memory are not placed by failure domains",
            "`holdfast domain spread on --dry-run` shows what that would take",
        )];
    }

    let mut found = Vec::from_iter(unnamed_hosts(map));
    let rooms = working_domains(map);
    if rooms.len() < 2 {
        // Everything else would only repeat this.
        found.push(Obstacle::new(
            ObstacleKind::TooFewDomains,
            "the hosts are in fewer than two failure domains",
            "put them into three domains, or into two with a tie-breaker elsewhere",
        ));
        return found;
    }

    found.extend(missing_tie_breaker(map, &rooms).or_else(|| missing_votes(map, voters)));
    found.extend(planned_stop(map));
    found.extend(exposed_data(map, exposure));
    found.extend(full_disk(map, &[]));
    found.extend(vms_on_one_copy(map));
    found.extend(vms_without_host(map, clock));
    found.extend(unconfirmed_guests(map));
    found.extend(paused_failover(map, clock));
    found
}

/// Returns the obstacle that the map does not show: two hosts that reach each other only through a third.
///
/// The relay may fail with its domain. `broken` has the pairs whose direct path is broken.
pub fn broken_path(map: &ClusterMap, broken: &BTreeSet<(HostId, HostId)>) -> Option<Obstacle> {
    let is_relayed = |(a, b): &&(HostId, HostId)| map.is_responsive(*a) && map.is_responsive(*b);
    let (a, b) = broken.iter().find(is_relayed).filter(|_| map.spreads_over_domains)?;
    let text = format!(
        "{} and {} reach each other only through another host, which may fail with its domain",
        map.host_name(*a),
        map.host_name(*b)
    );
    Some(Obstacle::new(ObstacleKind::BrokenPath, text, "repair their path; see `holdfast network check`"))
}

/// Returns the obstacles that a prediction for the loss of the `failed` hosts leaves out. They may make that loss worse.
pub fn caveats(map: &ClusterMap, broken: &BTreeSet<(HostId, HostId)>, failed: &[HostId]) -> Vec<Obstacle> {
    let among_survivors = broken.iter().filter(|(a, b)| !failed.contains(a) && !failed.contains(b));
    let relayed = broken_path(map, &among_survivors.copied().collect());
    relayed.into_iter().chain(planned_stop(map)).chain(full_disk(map, failed)).collect()
}

/// Returns the obstacle of a host that still responds, but may stop although a domain has just failed.
///
/// An update checks the cluster before each order. But it notices a failure only after seconds, and cannot take an order
/// back. Each of its steps therefore counts.
fn planned_stop(map: &ClusterMap) -> Option<Obstacle> {
    if !map.spreads_over_domains || map.is_shut_down() {
        return None;
    }

    let may_finish_order = |host: &HostId| map.is_responsive(*host) && map.awaits_idle_report(*host);
    let updating = map.updating_host().or_else(|| map.members().map(|host| host.id).find(may_finish_order));
    if let Some(host) = updating {
        let text = format!("an update may restart {} at any moment", map.host_name(host));
        return Some(Obstacle::new(ObstacleKind::PlannedStop, text, "wait until the update has ended"));
    }

    let stopping = map.members().find(|host| host.state == HostState::Stopping)?;
    let text = format!("{} is stopping", stopping.name);
    Some(Obstacle::new(ObstacleKind::PlannedStop, text, "start its daemon again when the host is ready"))
}

/// Returns warnings for a change of domains or rules, in whole sentences. They name the obstacles that the change adds,
/// except for those that the cluster mends by itself.
pub fn warnings_for_change(before: &ClusterMap, after: &ClusterMap, clock: UnixSeconds) -> Vec<String> {
    if !after.spreads_over_domains {
        return Vec::new();
    }

    // Votes and copies follow the domains, so their present places do not matter.
    let lasting = |map: &ClusterMap| {
        let exposure = Exposure { unspreadable: Exposure::of(map).unspreadable, ..Exposure::default() };
        obstacles(map, &exposure, &[], clock).into_iter().filter(|it| it.kind != ObstacleKind::Votes)
    };
    let known = Vec::from_iter(lasting(before).map(|it| it.text));
    let added = lasting(after).filter(|it| !known.contains(&it.text));
    let mut warnings = Vec::from_iter(added.map(|it| {
        format!("With this change, not every failure domain may fail: {}; {}.", it.text, it.advice)
    }));

    let old = working_domains(before);
    let new = working_domains(after);
    if before.has_two_rooms() && new.len() > 2 {
        warnings.push(format!(
            "With this change, the two rooms become the failure domains {}, and new volumes get three copies. Check the \
             name if you did not mean that.",
            new.join(", ")
        ));
    }
    for (name, rule) in &after.rules {
        let has_host_in = |domains: &[&str]| domains.iter().any(|domain| rule.domains.contains(*domain));
        if has_host_in(&old) && !has_host_in(&new) {
            warnings.push(format!(
                "With this change, rule {name} has no host left; name other domains with `holdfast rule set {name} --domains`."
            ));
        }
    }
    warnings
}

/// Returns the warnings for a host that is in maintenance. They look ahead to the time when its VMs have left it.
pub fn warnings_for_maintenance(map: &ClusterMap, host: HostId, clock: UnixSeconds) -> Vec<String> {
    if !map.spreads_over_domains || !map.is_in_maintenance(host) {
        return Vec::new();
    }

    let mut before = map.clone();
    let end = Command::Host(HostCommand::SetMaintenance { host, on: false, now: clock });
    if apply(&mut before, end).is_err() {
        return Vec::new();
    }

    let mut after = map.clone();
    for planned in evacuation(map, host) {
        let run = after.vms.get_mut(&planned.vm).and_then(|vm| vm.make_mut().run.as_mut());
        if let (Some(run), Ok(to)) = (run, planned.to) {
            run.host = to;
        }
    }
    warnings_for_change(&before, &after, clock)
}

/// Returns the hosts that need a domain and have none. A tie-breaker without one stands alone.
pub fn hosts_without_domain(map: &ClusterMap) -> impl Iterator<Item = &Host> {
    map.members()
        .filter(|host| host.failure_domain.is_none() && !host.is_tie_breaker && !host.is_declared_lost)
}

/// Returns the domains that have a host other than a tie-breaker.
pub(crate) fn working_domains(map: &ClusterMap) -> Vec<&str> {
    let domains = map.domains().into_iter();
    domains.filter(|(_, hosts)| hosts.iter().any(|host| !host.is_tie_breaker)).map(|(name, _)| name).collect()
}

/// Returns the names of the volumes to which the promise does not apply.
pub fn single_copy_volumes(map: &ClusterMap) -> impl Iterator<Item = &str> {
    map.volumes.values().filter(|it| it.copies == 1 && !it.is_hidden()).map(|it| it.name.as_str())
}

/// Names some volumes for a sentence. Those in the bin come last, under the names that the bin's commands take.
pub fn volume_names(map: &ClusterMap, volumes: impl IntoIterator<Item = VolumeId>) -> String {
    let entries = bin_entries(map);
    let (binned, others): (Vec<_>, Vec<_>) = volumes.into_iter().partition(|id| entries.contains_key(id));
    let binned = BTreeSet::from_iter(binned.iter().map(|id| format!("{} (in the bin)", entries[id])));
    let others = others.iter().filter_map(|id| map.volumes.get(id)).map(|volume| match &volume.former_name {
        Some(name) => format!("{name} (deleted, but it has clones)"),
        None => volume.name.clone(),
    });
    name_some(others.chain(binned), MAX_NAMED)
}

/// Returns the name of the entry that holds each volume in the bin.
fn bin_entries(map: &ClusterMap) -> BTreeMap<VolumeId, &str> {
    map.bin
        .values()
        .flat_map(|entry| entry.volumes.iter().map(move |id| (*id, entry.name.as_str())))
        .collect()
}

/// Returns the next step for `volumes` that have more copies than their domains can keep apart.
pub(crate) fn unspreadable_advice(map: &ClusterMap, volumes: &[VolumeId]) -> String {
    let mut advice = String::from(match map.has_two_rooms() {
        true => {
            "lower each volume to two copies with `holdfast volume set` or `holdfast vm set`, clones before their images \
             and templates, and give each pool disks in both rooms"
        }
        false => "add disks to their pools in further domains, or change their number of copies",
    });

    let entries = bin_entries(map);
    if volumes.iter().any(|id| entries.contains_key(id)) {
        advice += "; what is in the bin needs `holdfast bin restore` before its copies can change, or `holdfast bin rm`";
    }

    let outside_bin = volumes.iter().filter(|id| !entries.contains_key(id));
    let deleted = outside_bin.filter_map(|id| map.volumes.get(id)).find(|volume| volume.is_hidden());
    if let Some(name) = deleted.map(|volume| &volume.name) {
        advice += &match map.has_two_rooms() {
            true => format!(
                "; a deleted origin follows its clones, and if these have two copies already, run \
                 `holdfast volume set {name} --copies 2`"
            ),
            false => format!("; `holdfast volume set {name} --copies` changes a deleted origin"),
        };
    }
    advice
}

fn unnamed_hosts(map: &ClusterMap) -> Option<Obstacle> {
    let first = &hosts_without_domain(map).next()?.name;
    let names = name_some(hosts_without_domain(map).map(|host| &host.name), MAX_NAMED);
    Some(Obstacle::new(
        ObstacleKind::HostWithoutDomain,
        format!("these hosts have no failure domain, and get no copies: {names}"),
        format!("run `holdfast host set {first} --failure-domain NAME`"),
    ))
}

fn missing_tie_breaker(map: &ClusterMap, rooms: &[&str]) -> Option<Obstacle> {
    let [first, second] = rooms else { return None };
    let is_elsewhere = |host: &Host| map.domain_of(host.id).is_none_or(|domain| !rooms.contains(&domain));
    let tie_breakers = || map.members().filter(|host| host.is_tie_breaker);
    if tie_breakers().any(is_elsewhere) {
        return None;
    }

    let advice = match tie_breakers().next() {
        Some(Host { name, .. }) => format!(
            "the tie-breaker {name} is in one of them, so move it to a third site, and run \
             `holdfast host set {name} --failure-domain ''`"
        ),
        None if map.volumes.values().any(|volume| volume.copies > 2) => {
            "add a host in a third domain; a tie-breaker is enough only if no volume has more than two copies"
                .into()
        }
        None => "add a host at a third site with `holdfast join --tie-breaker`, or add a third domain".into(),
    };
    let text =
        format!("{first} and {second} are the only failure domains, and no tie-breaker is outside them");
    Some(Obstacle::new(ObstacleKind::NoTieBreaker, text, advice))
}

fn missing_votes(map: &ClusterMap, voters: &[HostId]) -> Option<Obstacle> {
    let left_without = |domain| responding_voters(map, voters, &FailureUnit::Domain(domain).hosts(map));
    let (left, domain) = map.domains().into_keys().map(|domain| (left_without(domain), domain)).min()?;
    let advice = match responding_voters(map, voters, &[]) < voters.len() {
        true => "bring back the voters that are away",
        false => "add hosts to the other domains; `holdfast domain ls` shows the votes",
    };
    (2 * left <= voters.len()).then(|| {
        let all = voters.len();
        let text = format!("if {domain} failed, {left} of {all} votes would remain, which is no majority");
        Obstacle::new(ObstacleKind::Votes, text, advice)
    })
}

fn exposed_data(map: &ClusterMap, exposure: &Exposure) -> Vec<Obstacle> {
    let mut found = Vec::new();
    if !exposure.unspreadable.is_empty() {
        let names = volume_names(map, exposure.unspreadable.iter().copied());
        let advice = unspreadable_advice(map, &exposure.unspreadable);
        let text =
            format!("these volumes have more copies than the domains of their pools can keep apart: {names}");
        found.push(Obstacle::new(ObstacleKind::VolumeUnspreadable, text, advice));
    }

    let segments = |counts: &BTreeMap<VolumeId, u64>| {
        let count: u64 = counts.values().sum();
        let noun = if count == 1 { "segment" } else { "segments" };
        format!("{count} {noun} of {}", volume_names(map, counts.keys().copied()))
    };
    if !exposure.misplaced.is_empty() {
        let mut pools = exposure.misplaced.keys().filter_map(|id| Some(&map.volumes.get(id)?.pool));
        let advice = match pools.find(|pool| map.is_balancing_paused(pool)) {
            Some(pool) => format!("their moves are paused; run `holdfast pool rebalance {pool} --resume`"),
            None => "they move by themselves while all hosts are up; `holdfast domain ls` shows the progress and the space".into(),
        };
        found.push(Obstacle::new(
            ObstacleKind::CopiesMisplaced,
            format!("copies have yet to move to other domains in {}", segments(&exposure.misplaced)),
            advice,
        ));
    }
    if !exposure.incomplete.is_empty() {
        found.push(Obstacle::new(
            ObstacleKind::CopiesMissing,
            format!("too few copies are current in {}", segments(&exposure.incomplete)),
            "bring back the hosts and disks that are away, and wait for the resync",
        ));
    }
    found
}

/// Returns the obstacle of a disk that may refuse writes just when its copies are needed for a quorum. The disks of the
/// `failed` hosts do not count.
fn full_disk(map: &ClusterMap, failed: &[HostId]) -> Option<Obstacle> {
    let mut full =
        map.disks.values().filter(|disk| disk.state == DiskState::Full && !failed.contains(&disk.host));
    let is_protected =
        |pool: &str| map.volumes.values().any(|volume| volume.pool == pool && volume.copies > 1);
    let disk = full.find(|disk| map.spreads_over_domains && is_protected(&disk.pool))?;
    let text =
        format!("disk {} of {} is nearly full, so writes may fail", disk.path, map.host_name(disk.host));
    Some(Obstacle::new(ObstacleKind::DiskFull, text, "delete data, or add a disk in its domain"))
}

/// Returns the VMs that must return after a failure.
fn protected_vms(map: &ClusterMap) -> impl Iterator<Item = &Vm> {
    let vms = map.real_vms().map(|vm| &**vm);
    vms.filter(|vm| vm.wanted == DesiredState::Running && vm.spec.settings.high_availability)
}

/// Names the VMs for a sentence. Returns `None` if there are none.
fn vm_names<'a>(vms: impl Iterator<Item = &'a Vm>) -> Option<String> {
    Some(name_some(vms.map(|vm| &vm.name), MAX_NAMED)).filter(|names| !names.is_empty())
}

fn vms_on_one_copy(map: &ClusterMap) -> Option<Obstacle> {
    let has_one_copy = |volume| map.volumes.get(&volume).is_some_and(|it| it.copies == 1);
    let names = vm_names(protected_vms(map).filter(|vm| needed_volumes(map, vm).any(has_one_copy)))?;
    Some(Obstacle::new(
        ObstacleKind::VmOnOneCopy,
        format!("these VMs with high availability need a disk or an image that has one copy: {names}"),
        "raise the copies with `holdfast vm set VM --copies`, eject the image, or run `holdfast vm set VM --no-ha`",
    ))
}

/// Returns the first domain whose VMs lack capacity, and the first whose VMs strict rules hold back.
fn vms_without_host(map: &ClusterMap, clock: UnixSeconds) -> Vec<Obstacle> {
    if map.is_shut_down() {
        return Vec::new();
    }

    let stranded = Vec::from_iter(stranded_vms(HostIndex::with_waiting_placed(map), clock));
    let obstacle = |(kind, is_banned, remedy)| {
        let alike = || stranded.iter().filter(|it| it.is_banned == is_banned);
        let first = alike().next()?;
        let names = name_some(alike().filter(|it| it.unit == first.unit).map(|it| &it.vm.name), MAX_NAMED);
        let text = format!(
            "if {} failed, {names} could not restart: {}",
            first.unit.describe(map),
            first.vm.to.as_ref().err()?
        );
        let failed = first.unit.hosts(map);
        let resting = map.in_maintenance().find(|host| !failed.contains(host));
        let first_step = resting.map_or_else(String::new, |host| {
            format!("end the maintenance with `holdfast host maintenance off {}`, or ", map.host_name(host))
        });
        let advice = format!("{first_step}{remedy}; `{}` has the details", first.unit.what_if(map));
        Some(Obstacle::new(kind, text, advice))
    };
    let kinds = [
        (ObstacleKind::Capacity, false, "give the other domains what is missing, or stop unneeded VMs"),
        (
            ObstacleKind::StrictRule,
            true,
            "make the rule a preference, or turn the VMs' high availability off",
        ),
    ];
    kinds.into_iter().filter_map(obstacle).collect()
}

fn unconfirmed_guests(map: &ClusterMap) -> Option<Obstacle> {
    let may_run_on = |vm: &&Vm| vm.hosts().any(|host| map.may_hold_endless_lease(host, vm));
    let names = vm_names(protected_vms(map).filter(may_run_on))?;
    Some(Obstacle::new(
        ObstacleKind::NeedsConfirmation,
        format!(
            "these VMs would wait for `holdfast host confirm-off`, because their guests may keep running: {names}"
        ),
        "this ends when their hosts are up, and have confirmed the change of their leases",
    ))
}

fn paused_failover(map: &ClusterMap, clock: UnixSeconds) -> Option<Obstacle> {
    if map.is_shut_down() {
        let text = "no VM restarts until the cluster resumes after its shutdown";
        return Some(Obstacle::new(ObstacleKind::ClusterShutdown, text, "`holdfast cluster resume` ends it"));
    }
    (clock < map.disarmed_until).then(|| {
        Obstacle::new(ObstacleKind::HaDisarmed, "high availability is disarmed", "run `holdfast ha arm`")
    })
}
