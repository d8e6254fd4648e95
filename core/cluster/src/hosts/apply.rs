//! Command handlers for the life cycle of hosts, from admission to removal.

use super::expel::{check_not_expelled, yielding_name};
use super::leases;
use crate::apply::{Changed, Outcome, check_limit, check_name, check_path, set};
use crate::placement::apply::{forget_homes, note_homes, renew_attempts};
use crate::{
    ClusterMap, CommandError, DEFAULT_POOL, Format, Host, HostService, HostState, MAX_HOSTS, NameFault,
    NewHost, ObjectType, Pool, SingleResult, UnixSeconds,
};
use alloc::string::String;
use alloc::sync::Arc;
use holdfast_types::{ClusterId, HostId, ProcessIncarnation, ReplicaRef, SegmentInfo};

pub(crate) fn bootstrap(map: &mut ClusterMap, cluster: ClusterId, name: String, first: NewHost) -> Outcome {
    let id = HostId(1);
    if map.cluster != ClusterId::default() {
        let same = map.cluster == cluster && map.hosts.get(&id).is_some_and(|n| n.key == first.key);
        return match same {
            true => Ok((SingleResult::Host(id), Changed::No)),
            false => Err(CommandError::AlreadyBootstrapped { have: map.cluster }),
        };
    }
    if cluster == ClusterId::default() {
        return Err(CommandError::NotBootstrapped);
    }
    check_name("cluster", &name)?;
    check_name("host", &first.name)?;
    check_path("address", &first.address)?;
    *map = ClusterMap { cluster, name, next_host: 1, next_volume: 1, ..ClusterMap::default() };
    map.pools.insert(DEFAULT_POOL.into(), Pool::new(DEFAULT_POOL.into()));
    let admitted = admit(map, first);
    assert_eq!(admitted, id, "the first host has number 1");
    Ok((SingleResult::Host(id), Changed::Yes))
}

pub(crate) fn raise_format(map: &mut ClusterMap, to: Format) -> (SingleResult, Changed) {
    if to <= map.format {
        return (SingleResult::Done, Changed::No);
    }

    // The command has no date, so it cannot tell which marks have expired.
    if map.format < Format::V0_2 {
        for vm in map.vms.values_mut().filter(|vm| vm.restart.is_some()) {
            let vm = vm.make_mut();
            vm.expiring_restart = vm.restart.take();
        }
    }

    let before = core::mem::replace(&mut map.format, to);
    if before < Format::V0_3 && to >= Format::V0_3 {
        crate::sessions::chap::move_into_table(map);
        crate::networks::user::narrow(map, |vm| !vm.spec.uses_user_network());
        crate::backups::coverage::await_next_runs(map);
    }
    (SingleResult::Done, Changed::Yes)
}

pub(crate) fn add(map: &mut ClusterMap, new: NewHost) -> Outcome {
    if let Some(host) = map.host_named(&new.name)
        && (&host.address, host.key) == (&new.address, new.key)
    {
        return Ok((SingleResult::Host(host.id), Changed::No));
    }
    check_new(map, &new)?;
    let id = admit(map, new);
    Ok((SingleResult::Host(id), Changed::Yes))
}

/// Checks that the host may be admitted.
pub(crate) fn check_new(map: &ClusterMap, new: &NewHost) -> Result<(), CommandError> {
    crate::trust::apply::check_no_reset(map)?;
    check_host_name(&new.name)?;
    check_path("address", &new.address)?;
    // Host IDs are never reused, so the limit also counts removed hosts.
    check_limit("hosts", usize::from(map.next_host) - 1, MAX_HOSTS)?;
    match map.host_named(&new.name).filter(|_| yielding_name(map, &new.name).is_none()) {
        Some(_) => Err(CommandError::NameTaken { what: ObjectType::Host, name: new.name.clone() }),
        None => Ok(()),
    }
}

/// Admits a host that the caller has already validated.
pub(crate) fn admit(map: &mut ClusterMap, new: NewHost) -> HostId {
    if let Some((expelled, name)) = yielding_name(map, &new.name)
        && let Some(host) = map.hosts.get_mut(&expelled)
    {
        host.name = name;
    }
    let id = HostId(map.next_host);
    map.next_host += 1;
    map.hosts.insert(id, Host::new(id, new));
    id
}

pub(crate) fn started(map: &mut ClusterMap, host: HostId, boot_nonce: u64, address: String) -> Outcome {
    check_path("address", &address)?;
    check_not_expelled(map, host)?;
    let n = find(map, host)?;
    if n.incarnation != ProcessIncarnation(0) && n.boot_nonce == boot_nonce {
        return Ok((SingleResult::Incarnation(n.incarnation), Changed::No));
    }
    let is_planned = n.incarnation.0 == 0 || matches!(n.state, HostState::Stopping | HostState::Stopped);
    n.service = if is_planned { HostService::default() } else { n.service.after_crash() };
    n.highest_incarnation += 1;
    n.incarnation = ProcessIncarnation(n.highest_incarnation);
    n.boot_nonce = boot_nonce;
    n.failed_arrivals = 0;
    // A daemon in a crash loop counts as up only once it serves. Otherwise each start would delay the failover.
    enter(n, if n.service.fault.is_some() { HostState::Down } else { HostState::Up });
    n.address = address;
    n.is_confirmed_off = false;
    Ok((SingleResult::Incarnation(n.incarnation), Changed::Yes))
}

pub(crate) fn gateway_renewed(
    map: &mut ClusterMap,
    host: HostId,
    incarnation: ProcessIncarnation,
) -> Outcome {
    let n = current(map, host, incarnation)?;
    n.highest_incarnation += 1;
    let given = ProcessIncarnation(n.highest_incarnation);
    Ok((SingleResult::Incarnation(given), Changed::Yes))
}

/// Marks the host as down and invalidates its gateway incarnation, because its initiators may fail over to
/// other hosts. A daemon that was only frozen requests a new gateway incarnation (replication.md R9).
pub(crate) fn down(map: &mut ClusterMap, host: HostId, incarnation: ProcessIncarnation) -> Outcome {
    let n = current(map, host, incarnation)?;
    // Record a host that announced its shutdown as `Stopped` instead of `Down`, because it has not failed.
    let planned = matches!(n.state, HostState::Stopping | HostState::Stopped);
    if n.state.is_responsive() {
        n.highest_incarnation += 1;
    }
    set_state(map, host, incarnation, if planned { HostState::Stopped } else { HostState::Down })
}

pub(crate) fn up(map: &mut ClusterMap, host: HostId, incarnation: ProcessIncarnation) -> Outcome {
    let n = current(map, host, incarnation)?;
    // Ignore the report for a host that announced its shutdown. The host may still respond for a while, but
    // must not count as up again.
    if matches!(n.state, HostState::Stopping | HostState::Stopped) {
        return Ok((SingleResult::Done, Changed::No));
    }
    set_state(map, host, incarnation, HostState::Up)
}

pub(crate) fn stopping(map: &mut ClusterMap, host: HostId, incarnation: ProcessIncarnation) -> Outcome {
    let (result, changed) = set_state(map, host, incarnation, HostState::Stopping)?;
    if changed == Changed::Yes {
        // The daemon extends its leases now. They hold until the next daemon has replaced them.
        leases::remember_takeover_time(map, host, leases::RESTART_WITHIN);
    }
    Ok((result, changed))
}

/// Removes a host. A responsive host must be stopped first, because it may own segments and take part in
/// decisions.
pub(crate) fn remove(map: &mut ClusterMap, host: HostId) -> Outcome {
    if map.was_removed(host) {
        return Ok((SingleResult::Done, Changed::No));
    }
    let state = map.hosts.get(&host).ok_or(CommandError::NoSuchHost(host))?.state;
    if state.is_responsive() {
        return Err(CommandError::HostAnswers { host: map.host_name(host) });
    }
    match count_segments_with_copy(map, |copy| copy.host == host) {
        0 => {}
        copies => return Err(CommandError::HostInUse { host: map.host_name(host), copies }),
    }
    leases::check_no_endless_lease(map, host)?;
    map.hosts.remove(&host);
    forget_homes(map, host);
    map.disks.retain(|_, d| d.host != host);
    forget_tombstones(map, |copy| copy.host == host);
    Ok((SingleResult::Done, Changed::Yes))
}

pub(crate) fn set_service(
    map: &mut ClusterMap,
    host: HostId,
    incarnation: ProcessIncarnation,
    service: HostService,
) -> Outcome {
    set(&mut current(map, host, incarnation)?.service, service)
}

/// Checks a host name. A number is refused, because commands accept either a host's name or its ID.
fn check_host_name(name: &str) -> Result<(), CommandError> {
    if name.parse::<u16>().is_ok() {
        return Err(CommandError::BadName {
            what: "host".into(),
            name: name.into(),
            fault: NameFault::Number,
        });
    }
    check_name("host", name)
}

pub(crate) fn rename(map: &mut ClusterMap, host: HostId, name: String) -> Outcome {
    check_host_name(&name)?;
    if map.host_named(&name).is_some_and(|other| other.id != host) {
        return Err(CommandError::NameTaken { what: ObjectType::Host, name });
    }
    set(&mut find(map, host)?.name, name)
}

pub(crate) fn set_failure_domain(map: &mut ClusterMap, host: HostId, name: Option<String>) -> Outcome {
    name.iter().try_for_each(|name| check_name("failure domain", name))?;
    set(&mut find(map, host)?.failure_domain, name)
}

pub(crate) fn maintain(map: &mut ClusterMap, host: HostId, on: bool, now: UnixSeconds) -> Outcome {
    let is_repeated = find(map, host)?.maintenance_since.is_some() == on;
    // An update must not end a maintenance that an operator has asked for.
    let mut was_held = false;
    map.change_turn(host, |turn| was_held = core::mem::take(&mut turn.holds_maintenance));
    let is_renewed = on && renew_attempts(map, host);
    if is_repeated {
        return Ok((SingleResult::Done, if was_held || is_renewed { Changed::Yes } else { Changed::No }));
    }
    find(map, host)?.maintenance_since = on.then_some(now);
    match on {
        true => note_homes(map, host),
        false => forget_homes(map, host),
    }
    Ok((SingleResult::Done, Changed::Yes))
}

/// Counts the segments that have a matching copy among their members or in their active or granted in-sync
/// set.
pub(crate) fn count_segments_with_copy(map: &ClusterMap, is_such: impl Fn(&ReplicaRef) -> bool) -> usize {
    let has_one =
        |s: &&Arc<SegmentInfo>| s.members.iter().chain(&s.active.set).chain(&s.granted.set).any(&is_such);
    map.segments.values().filter(has_one).count()
}

/// Removes the matching copies from all tombstones. A removed or emptied disk has nothing left to free.
pub(crate) fn forget_tombstones(map: &mut ClusterMap, is_gone: impl Fn(&ReplicaRef) -> bool) {
    for tombstone in map.tombstones.values_mut() {
        tombstone.copies.retain(|c| !is_gone(c));
    }
    map.tombstones.retain(|_, t| !t.copies.is_empty());
}

/// Returns the host if `incarnation` is its current daemon incarnation. Reports about any other incarnation
/// are rejected.
fn current(
    map: &mut ClusterMap,
    host: HostId,
    incarnation: ProcessIncarnation,
) -> Result<&mut Host, CommandError> {
    let n = find(map, host)?;
    if n.incarnation != incarnation {
        return Err(CommandError::StaleHost {
            host: n.name.clone(),
            given: incarnation.0,
            current: n.incarnation.0,
        });
    }
    Ok(n)
}

fn set_state(
    map: &mut ClusterMap,
    host: HostId,
    incarnation: ProcessIncarnation,
    state: HostState,
) -> Outcome {
    check_not_expelled(map, host)?;
    let n = current(map, host, incarnation)?;
    let changed = if n.state == state { Changed::No } else { Changed::Yes };
    enter(n, state);
    Ok((SingleResult::Done, changed))
}

fn enter(host: &mut Host, state: HostState) {
    let has_failed =
        (host.state, state) == (HostState::Up, HostState::Down) && host.maintenance_since.is_none();
    host.recent_failures = host.recent_failures.saturating_add(has_failed.into());
    host.outages += u64::from(host.state.is_responsive() && !state.is_responsive());
    host.is_confirmed_off &= !state.is_responsive();
    host.is_declared_lost &= !state.is_responsive();
    host.state = state;
}

pub(crate) fn find(map: &mut ClusterMap, host: HostId) -> Result<&mut Host, CommandError> {
    map.hosts.get_mut(&host).ok_or(CommandError::NoSuchHost(host))
}
