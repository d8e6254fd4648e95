//! Builds the API representation of the failure domains and of their promise.

use holdfast_api::domains::{
    self as api, Domain, DomainObstacle, DomainObstacleCode, DomainPool, DomainPromise,
};
use holdfast_cluster::{ClusterMap, DiskState, Exposure, Host, usable_mib};
use holdfast_director::HostIndex;
use holdfast_director::promise::{
    MAX_NAMED, Obstacle, ObstacleKind, broken_path, obstacles, single_copy_volumes,
};
use holdfast_director::spread_plan::SpreadPlan;
use holdfast_types::HostId;
use holdfast_types::text::name_some;
use std::collections::{BTreeMap, BTreeSet};

/// Returns `None` for a cluster without domains. `broken` has the pairs of hosts without a direct path. `is_current` is
/// false if no majority has confirmed the map.
pub fn promise(
    map: &ClusterMap,
    exposure: &Exposure,
    voters: &[HostId],
    broken: &BTreeSet<(HostId, HostId)>,
    is_current: bool,
) -> Option<DomainPromise> {
    let spread = map.spreads_over_domains;
    if !spread && map.members().all(|host| host.failure_domain.is_none()) {
        return None;
    }

    let mut obstacles =
        Vec::from_iter(obstacles(map, exposure, voters, crate::unix_seconds()).into_iter().map(obstacle));
    obstacles.extend(broken_path(map, broken).map(obstacle));
    if obstacles.is_empty() && !is_current {
        obstacles.push(DomainObstacle {
            code: DomainObstacleCode::Unconfirmed,
            text: "the control plane has not confirmed this status".into(),
            advice: "ask again, or ask another host".into(),
        });
    }

    let single = name_some(single_copy_volumes(map).filter(|_| spread), MAX_NAMED);
    let exempt = (!single.is_empty()).then(|| format!("volumes with one copy are exempt: {single}"));
    Some(DomainPromise { spread, any_may_fail: obstacles.is_empty(), obstacles, exempt })
}

pub fn obstacle(Obstacle { kind, text, advice }: Obstacle) -> DomainObstacle {
    let code = match kind {
        ObstacleKind::SpreadOff => DomainObstacleCode::SpreadOff,
        ObstacleKind::TooFewDomains => DomainObstacleCode::TooFewDomains,
        ObstacleKind::NoTieBreaker => DomainObstacleCode::NoTieBreaker,
        ObstacleKind::HostWithoutDomain => DomainObstacleCode::HostWithoutDomain,
        ObstacleKind::Votes => DomainObstacleCode::Votes,
        ObstacleKind::BrokenPath => DomainObstacleCode::BrokenPath,
        ObstacleKind::PlannedStop => DomainObstacleCode::PlannedStop,
        ObstacleKind::DiskFull => DomainObstacleCode::DiskFull,
        ObstacleKind::VolumeUnspreadable => DomainObstacleCode::VolumeUnspreadable,
        ObstacleKind::CopiesMisplaced => DomainObstacleCode::CopiesMisplaced,
        ObstacleKind::CopiesMissing => DomainObstacleCode::CopiesMissing,
        ObstacleKind::VmOnOneCopy => DomainObstacleCode::VmOnOneCopy,
        ObstacleKind::Capacity => DomainObstacleCode::Capacity,
        ObstacleKind::StrictRule => DomainObstacleCode::StrictRule,
        ObstacleKind::NeedsConfirmation => DomainObstacleCode::NeedsConfirmation,
        ObstacleKind::HaDisarmed => DomainObstacleCode::HaDisarmed,
        ObstacleKind::ClusterShutdown => DomainObstacleCode::ClusterShutdown,
    };
    DomainObstacle { code, text, advice }
}

/// Returns the domains that the hosts name, also while the cluster does not spread over them.
pub fn domains(map: &ClusterMap, voters: &[HostId]) -> Vec<Domain> {
    let mut by_name = BTreeMap::<&String, Vec<&Host>>::new();
    for host in map.members() {
        host.failure_domain.iter().for_each(|name| by_name.entry(name).or_default().push(host));
    }

    let index = HostIndex::new(map);
    let domain = |(name, hosts): (&String, Vec<&Host>)| Domain {
        name: name.clone(),
        hosts: hosts.iter().map(|host| host.name.clone()).collect(),
        hosts_up: hosts.iter().filter(|host| host.state.is_responsive()).count(),
        votes: hosts.iter().filter(|host| voters.contains(&host.id)).count(),
        memory: hosts
            .iter()
            .filter_map(|host| map.capabilities(host.id))
            .map(|it| usable_mib(it) << 20)
            .sum(),
        free_memory: hosts
            .iter()
            .filter(|host| host.state.is_responsive())
            .map(|host| index.free_mib_on(host.id) << 20)
            .sum(),
        pools: pools(map, &hosts),
    };
    by_name.into_iter().map(domain).collect()
}

fn pools(map: &ClusterMap, hosts: &[&Host]) -> Vec<DomainPool> {
    let mut pools = BTreeMap::new();
    let disks = hosts.iter().flat_map(|host| map.disks_of(host.id));
    for disk in disks.filter(|disk| !matches!(disk.state, DiskState::Failed | DiskState::Missing)) {
        let pool = pools
            .entry(&disk.pool)
            .or_insert_with(|| DomainPool { name: disk.pool.clone(), ..DomainPool::default() });
        pool.size += disk.size;
        pool.free += disk.free;
        pool.copies += map.copies_on_disk(disk);
    }
    pools.into_values().collect()
}

/// Returns `None` unless the cluster spreads over domains. This reads every segment.
pub fn plan(map: &ClusterMap) -> Option<api::SpreadPlan> {
    let plan = map.spreads_over_domains.then(|| SpreadPlan::of(map))?;
    let unspreadable = plan.unspreadable.iter().map(|id| map.volumes[id].name.as_str());
    Some(api::SpreadPlan {
        copies: plan.copies,
        bytes: plan.bytes,
        has_space: plan.shortages.is_empty(),
        unprotected_volumes: unspreadable.chain(single_copy_volumes(map)).map(String::from).collect(),
        sentences: plan.sentences(map),
    })
}
