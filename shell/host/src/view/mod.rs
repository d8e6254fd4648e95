//! Builds the API representation of the cluster from the cluster map, the consensus state and heartbeats.

pub mod alarm_targets;
pub mod domains;
mod revisions;
pub mod schedules;
pub mod tasks;

pub use revisions::{revision_of, vm_revision};

use crate::Shared;
use holdfast_alarm::{Problem, Severity};
use holdfast_api::cluster::{Cluster, ProblemEffect, SegmentCounts, Status};
use holdfast_api::local::Ports;
use holdfast_api::placement::RuleKind;
use holdfast_api::rebalancing::BalanceState;
use holdfast_api::volumes::{self, CopyState, RollbackState, VolumeUrls};
use holdfast_api::{disks, hosts as api_hosts, pools as api_pools};
use holdfast_cluster::{
    ClusterMap, ConsoleCertificate, DiskState, HostState, MoveObstacle, ObjectType, Spreading, Waiting,
    plan_balance, unmovable_copies,
};
use holdfast_health::{Health, SegmentHealth, UnhealthySegments, health};
use holdfast_types::{DiskId, HostId, ReplicaRef, SegmentInfo};
use revisions::{host_revision, volume_revision};
use std::cell::OnceCell;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

/// Time without a heartbeat after which a host counts as silent. Equals ten heartbeats, as in the failure
/// detector.
const SILENT_AFTER: Duration = Duration::from_secs(1);

pub fn rule_kind(kind: &holdfast_cluster::RuleKind) -> RuleKind {
    match kind {
        holdfast_cluster::RuleKind::Apart => RuleKind::Apart,
        holdfast_cluster::RuleKind::Together => RuleKind::Together,
        holdfast_cluster::RuleKind::OnlyOn(_) => RuleKind::OnlyOn,
    }
}

/// Returns the state of a pool's rebalancing, and its explanation.
pub fn balance_state(map: &ClusterMap, pool: &str) -> (BalanceState, String) {
    if map.is_balancing_paused(pool) {
        let reason = format!("no further moves start until `holdfast pool rebalance {pool} --resume`");
        return (BalanceState::Paused, reason);
    }
    if map.running_moves(pool).next().is_some() {
        let first = if map.spreads_over_domains { "to other failure domains, " } else { "" };
        let reason = format!("copies move {first}to emptier disks, or to the hosts of their VMs");
        return (BalanceState::Rebalancing, reason);
    }

    let waits = |why: &str| {
        (BalanceState::Waiting, format!("copies have yet to move to other failure domains, but {why}"))
    };
    match map.spreading(pool) {
        Spreading::Done => {}
        Spreading::Moves => {
            return (BalanceState::Rebalancing, "copies move to other failure domains".into());
        }
        Spreading::Waits(obstacle) => return waits(&obstacle_text(map, obstacle)),
        Spreading::LacksTarget => {
            return waits("no disk can take them now; `holdfast domain ls` shows the space");
        }
    }

    if !map.is_uneven(pool) {
        let limit = if map.spreads_over_domains { ", as far as the failure domains allow" } else { "" };
        return (BalanceState::Balanced, format!("the disks are about equally full{limit}"));
    }
    // Try to plan a single move.
    let turn = 0;
    let limit = 1;
    if plan_balance(map, pool, turn, limit).is_empty() {
        let reason = "no move would help: the emptier disks are too small for the copies, slow or failing, or \
                      their hosts already have a copy of each segment; add a disk to the host with the fullest disk";
        return (BalanceState::Uneven, reason.into());
    }

    match map.move_obstacle(pool) {
        None => (BalanceState::Rebalancing, "copies move from fuller disks to emptier ones".into()),
        Some(obstacle) => (BalanceState::Waiting, obstacle_text(map, obstacle)),
    }
}

fn obstacle_text(map: &ClusterMap, obstacle: MoveObstacle) -> String {
    match obstacle {
        MoveObstacle::HostAway(host) => format!("{} is not up, or is in maintenance", map.host_name(host)),
        MoveObstacle::Update => "the hosts are being updated".into(),
        MoveObstacle::Repair => "copies must first be rebuilt or evacuated".into(),
    }
}

fn host_state(state: HostState) -> api_hosts::HostState {
    match state {
        HostState::Up => api_hosts::HostState::Up,
        HostState::Down => api_hosts::HostState::Down,
        HostState::Stopping => api_hosts::HostState::Stopping,
        HostState::Stopped => api_hosts::HostState::Stopped,
    }
}

pub fn hosts(map: &ClusterMap, leader: Option<HostId>, voters: &[HostId]) -> Vec<api_hosts::Host> {
    let owned = map.owned_by_host();
    map.hosts.values().map(|n| host(map, n, leader, voters, &owned)).collect()
}

/// `owned` is the result of [`ClusterMap::owned_by_host`].
pub fn host(
    map: &ClusterMap,
    host: &holdfast_cluster::Host,
    leader: Option<HostId>,
    voters: &[HostId],
    owned: &BTreeMap<HostId, u64>,
) -> api_hosts::Host {
    api_hosts::Host {
        id: host.id.0,
        name: host.name.clone(),
        revision: host_revision(host),
        address: host.address.clone(),
        state: if host.is_expelled { api_hosts::HostState::Expelled } else { host_state(host.state) },
        leader: leader == Some(host.id) && host.state.is_responsive(),
        voter: voters.contains(&host.id),
        tie_breaker: host.is_tie_breaker,
        failure_domain: host.failure_domain.clone(),
        fault: host.service.fault.map(|fault| fault.to_string()),
        incarnation: host.incarnation.0,
        disks: map.disks_of(host.id).count() as u32,
        owned_segments: owned.get(&host.id).copied().unwrap_or(0),
        copies: map.disks_of(host.id).map(|disk| map.copies_on_disk(disk)).sum(),
        maintenance: map.is_in_maintenance(host.id),
        quarantine_reason: map.quarantine_reason(host.id),
        guard: map.guard(host.id).map(|summary| guard(map, host.id, summary)),
    }
}

fn guard(map: &ClusterMap, host: HostId, summary: &holdfast_alarm::GuardSummary) -> api_hosts::Guard {
    let witnessed = holdfast_health::witness_findings(map, host);
    let witnesses = running_witnesses(map, host);
    let findings =
        witnessed.iter().copied().chain(&summary.findings).cloned().map(|finding| api_hosts::HostFinding {
            id: finding.id,
            severity: finding.severity,
            text: finding.text,
            advice: finding.advice,
            since_ms: finding.since.map(|since| since.as_millis()),
        });

    let open =
        summary.approvals.iter().filter(|it| it.ended.is_none() && it.until() >= crate::unix_seconds());
    let approvals = open.filter(|_| !map.is_expelled(host)).map(|approval| api_hosts::HostApproval {
        id: holdfast_guard_core::approval_key(approval).id().into(),
        text: approval.to_string(),
        until_ms: approval.until().as_millis(),
    });

    api_hosts::Guard {
        approvals: approvals.collect(),
        running: summary.is_running,
        findings: findings.collect(),
        total: summary.total + witnessed.len() as u32,
        witnesses: witnesses.iter().map(|host_id| host_id.0).collect(),
        not_checked: summary.not_checked.clone(),
    }
}

/// Returns the API representation of several disks. Searches the map for unmovable copies at most once.
pub fn disks<'a>(
    map: &ClusterMap,
    disks: impl Iterator<Item = &'a holdfast_cluster::Disk>,
) -> impl Iterator<Item = disks::Disk> {
    let unmovable = OnceCell::new();
    disks.map(move |disk| disk_with(map, disk, &unmovable))
}

pub fn disk(map: &ClusterMap, disk: &holdfast_cluster::Disk) -> disks::Disk {
    disk_with(map, disk, &OnceCell::new())
}

/// Returns a disk as the API shows it. `unmovable` caches the copies that evacuations cannot move, so that a list of disks
/// computes them at most once.
fn disk_with(
    map: &ClusterMap,
    disk: &holdfast_cluster::Disk,
    unmovable: &OnceCell<BTreeMap<DiskId, Waiting>>,
) -> disks::Disk {
    let copies = map.copies_on_disk(disk);
    let evacuation = map.is_evacuating(disk.id).then(|| {
        let waiting =
            unmovable.get_or_init(|| unmovable_copies(map)).get(&disk.id).cloned().unwrap_or_default();
        disks::Evacuation {
            unmovable_copies: waiting.copies,
            unmovable_bytes: waiting.bytes,
            available_bytes: waiting.shortage.map_or(0, |shortage| shortage.available()),
        }
    });

    disks::Disk {
        id: disk.id.to_string(),
        host: disk.host.0,
        path: disk.path.clone(),
        state: match disk.state {
            _ if evacuation.is_some() && copies == 0 => disks::DiskState::Evacuated,
            DiskState::Ok | DiskState::Full if evacuation.is_some() => disks::DiskState::Evacuating,
            DiskState::Ok if disk.slow => disks::DiskState::Slow,
            DiskState::Ok => disks::DiskState::Ok,
            DiskState::Full if disk.free == 0 => disks::DiskState::Full,
            DiskState::Full => disks::DiskState::NearlyFull,
            DiskState::Failed => disks::DiskState::Failed,
            DiskState::Missing => disks::DiskState::Missing,
            DiskState::Silent if disk.is_locked() => disks::DiskState::Locked,
            DiskState::Silent => disks::DiskState::Silent,
        },
        incarnation: disk.incarnation.0,
        pool: disk.pool.clone(),
        size: disk.size,
        free: disk.free,
        copies,
        evacuation,
        encrypted: disk.is_encrypted(),
        journal: disk
            .journal
            .as_ref()
            .map(|fill| disks::Journal { size: fill.size, fill_percent: fill.percent(copies) }),
        smart: disk.wear.smart.clone().map(
            |holdfast_cluster::Smart {
                 model, serial, wear_percent, celsius, warnings, is_outdated, ..
             }| disks::Smart {
                model,
                serial,
                wear_percent,
                celsius,
                outdated: is_outdated,
                warnings: warnings.into_iter().collect(),
            },
        ),
    }
}

pub fn pools(map: &ClusterMap) -> Vec<api_pools::Pool> {
    let pool = |name: &String| {
        let disks = || map.disks.values().filter(|d| d.pool == *name);
        let present = || disks().filter(|d| d.is_present());
        let copies = map.copies_in_pool(name);
        let volumes = || map.volumes.values().filter(|v| v.pool == *name && !v.is_hidden());
        api_pools::Pool {
            name: name.clone(),
            id: map.assigned_id(ObjectType::Pool, name),
            revision: revision_of(map, ObjectType::Pool, name),
            disks: disks().count() as u32,
            size: map.usable_bytes(name, copies, |d| if d.is_present() { d.size } else { 0 }),
            free: map.usable_bytes(name, copies, |d| if d.is_present() { d.free } else { 0 }),
            used: present().map(|d| d.used()).sum(),
            full_ms: None,
            provisioned: volumes().map(|v| v.size * u64::from(v.copies)).sum(),
            volumes: volumes().count() as u32,
            balance: balance_state(map, name).0,
            reclaim_after_seconds: map.pools[name].reclaim_after_seconds,
        }
    };
    map.pools.keys().map(pool).collect()
}

fn copy_state(map: &ClusterMap, info: &SegmentInfo, copy: &ReplicaRef) -> CopyState {
    let in_set = info.active.set.contains(copy);
    match (in_set, map.reachable(copy)) {
        (true, true) => CopyState::InSync,
        (true, false) => CopyState::Unavailable,
        (false, true) => CopyState::Resyncing,
        (false, false) => CopyState::Behind,
    }
}

/// Converts a segment to its API representation, without resync progress.
pub fn segment(map: &ClusterMap, info: &SegmentInfo) -> volumes::Segment {
    let copy = |r: &ReplicaRef| volumes::SegmentCopy {
        host: r.host.0,
        disk: r.disk.to_string(),
        state: copy_state(map, info, r),
        resync: None,
    };
    volumes::Segment {
        index: info.key.segment.index,
        owner: info.granted.owner.0,
        granted_epoch: info.granted.epoch.0,
        active_epoch: info.active.epoch.0,
        copies: info.members.iter().map(copy).collect(),
    }
}

/// Returns the API representation of all volumes.
pub fn volumes(map: &ClusterMap, segments: &SegmentHealth) -> impl Iterator<Item = volumes::Volume> {
    let listed = map.volumes.values().filter(|volume| !volume.is_hidden());
    listed.map(|volume| volume_with_health(map, volume, segments.of_volume(volume.id)))
}

pub fn volume(map: &ClusterMap, volume: &holdfast_cluster::Volume) -> volumes::Volume {
    volume_with_health(map, volume, UnhealthySegments::of_volume(map, volume.id).health())
}

/// Returns a volume as the API shows it, with the `health` that the caller has computed.
fn volume_with_health(
    map: &ClusterMap,
    volume: &holdfast_cluster::Volume,
    health: Health,
) -> volumes::Volume {
    let lineage = map.lineages.get(&volume.id);
    let origin = map
        .origin_at(holdfast_types::SnapshotId::live(volume.id))
        .and_then(|id| map.export_name(id.export_id()));
    let is_preparation = |task| map.prepared_by(task).is_some();
    let rollback = map.rollbacks.get(&volume.id).filter(|it| !it.task.is_some_and(is_preparation));
    let rollback = rollback.map(|rollback| match rollback.task {
        Some(_) => RollbackState::Running,
        None => RollbackState::Interrupted,
    });

    volumes::Volume {
        id: volume.id.0,
        name: volume.name.clone(),
        size: volume.size,
        pool: volume.pool.clone(),
        copies: volume.copies,
        health: api_health(health),
        created_ms: volume.created.as_millis(),
        iqn: [holdfast_iscsi::IQN_PREFIX, &volume.name].concat(),
        revision: volume_revision(map, volume),
        snapshots: lineage.map_or(0, |lineage| lineage.listed().count() as u32),
        origin: origin.map(|name| name.trim_end_matches('@').into()),
        lost_segments: map.segments_with_losses(holdfast_types::SnapshotId::live(volume.id)).len() as u32,
        reservations_version: map.shown_reservations(volume.id).map(|it| it.version()),
        rollback,
        clients: volume.clients.iter().map(ToString::to_string).collect(),
    }
}

/// Returns the iSCSI and NBD URLs of a volume for each host. The URLs contain a loopback address, so they
/// work only on that host.
pub fn urls(map: &ClusterMap, name: &str, ports: Ports) -> Vec<VolumeUrls> {
    let host = |address: &str| {
        let ip = address.parse::<SocketAddr>().map(|a| a.ip()).ok();
        ip.filter(IpAddr::is_loopback).map_or_else(|| "127.0.0.1".to_owned(), |ip| ip.to_string())
    };
    let url = |n: &holdfast_cluster::Host| VolumeUrls {
        host: n.id.0,
        iscsi: format!("iscsi://{}:{}/{}{name}/0", host(&n.address), ports.iscsi, holdfast_iscsi::IQN_PREFIX),
        nbd: format!("nbd://{}:{}/{name}", host(&n.address), ports.nbd),
    };
    map.members().map(url).collect()
}

/// This host's connectivity to the other hosts, based on received heartbeats.
pub struct Connectivity {
    /// Time since this host last had heartbeats from a majority of voters. `None` if it never had them since
    /// the daemon started.
    pub age: Option<Duration>,
    /// Hosts without a recent heartbeat.
    pub silent: Vec<HostId>,
    /// Number of reachable voters, including this host, and the total number of voters.
    pub voters: (usize, usize),
}

/// Returns the local cluster map for display. If quorum is lost, silent hosts are marked as down. The map
/// cannot record failures without quorum, and would otherwise look healthy.
pub fn observed_map(shared: &Shared) -> Arc<ClusterMap> {
    let alone = Connectivity::now(shared);
    if alone.lost_majority() { map_with_silent_down(shared, &alone) } else { shared.map() }
}

/// Returns the local cluster map with the silent hosts marked as down.
pub fn map_with_silent_down(shared: &Shared, alone: &Connectivity) -> Arc<ClusterMap> {
    Arc::new(mark_down(&shared.map(), &alone.silent))
}

impl Connectivity {
    /// Takes a snapshot of the current connectivity.
    pub fn now(shared: &Shared) -> Self {
        let map = shared.map();
        let control = shared.control.metrics();
        let heard = shared.peers.heartbeats().last_received();
        let now = Instant::now();
        let hears = |n: &HostId| {
            *n == shared.host || heard.get(n).is_some_and(|at| now.duration_since(*at) < SILENT_AFTER)
        };
        let silent: Vec<HostId> = map.hosts.keys().filter(|n| !hears(n)).copied().collect();
        let voters = (control.voters.iter().filter(|n| hears(n)).count(), control.voters.len());
        let age =
            last_majority_contact(&control.voters, shared.host, &heard, now).map(|at| now.duration_since(at));
        Self { age, silent, voters }
    }

    pub fn hears_majority(&self) -> bool {
        2 * self.voters.0 > self.voters.1
    }

    /// Returns true if this host had contact with a majority of voters and has lost it. Querying the control
    /// plane is then pointless.
    pub fn lost_majority(&self) -> bool {
        self.age.is_some_and(|age| age >= SILENT_AFTER)
    }
}

fn mark_down(map: &ClusterMap, silent: &[HostId]) -> ClusterMap {
    let mut map = map.clone();
    for host in silent {
        if let Some(host) = map.hosts.get_mut(host).filter(|n| n.state.is_responsive()) {
            host.state = HostState::Down;
        }
    }
    map
}

/// Returns the time when this host last had heartbeats from a majority of voters.
fn last_majority_contact(
    voters: &[HostId],
    me: HostId,
    heard: &BTreeMap<HostId, Instant>,
    now: Instant,
) -> Option<Instant> {
    let at = |n: &HostId| if *n == me { Some(now) } else { heard.get(n).copied() };
    let mut times: Vec<Instant> = voters.iter().filter_map(at).collect();
    times.sort_unstable_by(|a, b| b.cmp(a));
    times.get(voters.len() / 2).copied()
}

/// Builds the cluster summary. `alone` is set if this host cannot reach a majority.
pub fn cluster_summary(
    map: &ClusterMap,
    segments: &SegmentHealth,
    leader: Option<HostId>,
    alone: Option<&Connectivity>,
    answered_by: HostId,
    problems: Vec<Problem>,
) -> Cluster {
    Cluster {
        cluster: map.cluster.to_string(),
        name: map.name.clone(),
        answered_by: answered_by.0,
        version: env!("CARGO_PKG_VERSION").into(),
        leader: leader.filter(|_| alone.is_none()).map(|n| n.0),
        control_quorum: alone.is_none(),
        map_version: map.version,
        map_age_ms: alone.and_then(|a| a.age).map(|age| age.as_millis() as u64),
        unreachable_hosts: alone.map_or_else(Vec::new, |a| a.silent.iter().map(|n| n.0).collect()),
        health: api_health(health(&problems)),
        effects: effects(&problems),
        problems,
        segments: segment_counts(map, segments),
        rebuild: None,
        domains: None,
    }
}

/// Returns the problems that follow from another one. An informational problem is never a cause, because it would hide
/// its effects.
fn effects(problems: &[Problem]) -> Vec<ProblemEffect> {
    // The most severe problems come first.
    let causes = &problems[..problems.iter().take_while(|it| it.severity > Severity::Info).count()];
    let effect = |(position, problem): (usize, &Problem)| {
        let cause = problem.cause_in(causes)?;
        Some(ProblemEffect { problem: position, cause: causes.iter().position(|it| it == cause)? })
    };
    problems.iter().enumerate().filter_map(effect).collect()
}

/// Builds the cluster summary together with all hosts, pools and volumes.
pub fn status(
    map: &ClusterMap,
    segments: &SegmentHealth,
    leader: Option<HostId>,
    voters: &[HostId],
    alone: Option<&Connectivity>,
    answered_by: HostId,
    problems: Vec<Problem>,
) -> Status {
    Status {
        whole: cluster_summary(map, segments, leader, alone, answered_by, problems),
        hosts: hosts(map, leader.filter(|_| alone.is_none()), voters),
        pools: pools(map),
        volumes: volumes(map, segments).collect(),
    }
}

fn segment_counts(map: &ClusterMap, segments: &SegmentHealth) -> SegmentCounts {
    let total = map.segments.len() as u64;
    let UnhealthySegments { degraded, stalled, resyncing, .. } = segments.total();
    SegmentCounts { total, healthy: total - degraded - stalled, degraded, stalled, resyncing }
}

const fn api_health(value: Health) -> holdfast_api::cluster::Health {
    match value {
        Health::Healthy => holdfast_api::cluster::Health::Healthy,
        Health::Degraded => holdfast_api::cluster::Health::Degraded,
        Health::Stalled => holdfast_api::cluster::Health::Stalled,
    }
}

/// Returns the start of all links to the console, without a final slash.
pub fn console_url(installed: Option<&ConsoleCertificate>, api: SocketAddr) -> String {
    match installed {
        Some(certificate) => format!("https://{}:{}", certificate.name, api.port()),
        None => format!("https://{api}"),
    }
}

pub fn hosts_with_liveness(map: &ClusterMap) -> Vec<(HostId, bool)> {
    map.hosts.values().map(|host| (host.id, host.state.is_responsive())).collect()
}

/// Returns the hosts that witness a host and are up.
pub fn running_witnesses(map: &ClusterMap, host: HostId) -> Vec<HostId> {
    let hosts = hosts_with_liveness(map);
    holdfast_guard_core::witnesses_of(host, &hosts)
        .into_iter()
        .filter(|host_id| hosts.contains(&(*host_id, true)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_contact_with_a_majority_is_that_with_its_stalest_member() {
        let now = Instant::now();
        let ago = |s| now.checked_sub(Duration::from_secs(s)).expect("the machine runs for longer");
        let voters: Vec<HostId> = (1..=5).map(HostId).collect();
        let heard = BTreeMap::from([(2, 7), (3, 0), (4, 9)].map(|(n, s)| (HostId(n), ago(s))));
        assert_eq!(last_majority_contact(&voters, HostId(1), &heard, now), Some(ago(7)));
        // Host 9 is not a voter, so it must hear from three of the five voters. The expected result is the
        // third most recent heartbeat, which is nine seconds old.
        assert_eq!(last_majority_contact(&voters, HostId(9), &heard, now), Some(ago(9)));
        assert_eq!(last_majority_contact(&voters, HostId(1), &BTreeMap::new(), now), None);
        assert_eq!(last_majority_contact(&[HostId(1)], HostId(1), &BTreeMap::new(), now), Some(now));
    }
}
