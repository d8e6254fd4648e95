//! Command handlers for the life cycle of nodes, from admission to removal.

use super::expel::{check_not_expelled, yielding_name};
use super::leases;
use crate::apply::{Changed, Outcome, check_limit, check_name, check_path, set};
use crate::{
    ClusterMap, CommandError, DEFAULT_POOL, Format, MAX_NODES, NameFault, NewNode, Node, NodeService,
    NodeState, ObjectType, Pool, SingleResult, UnixSeconds,
};
use alloc::string::String;
use alloc::sync::Arc;
use holdfast_types::{ClusterId, NodeId, ProcessIncarnation, ReplicaRef, SegmentInfo};

pub(crate) fn bootstrap(map: &mut ClusterMap, cluster: ClusterId, name: String, first: NewNode) -> Outcome {
    let id = NodeId(1);
    if map.cluster != ClusterId::default() {
        let same = map.cluster == cluster && map.nodes.get(&id).is_some_and(|n| n.key == first.key);
        return match same {
            true => Ok((SingleResult::Node(id), Changed::No)),
            false => Err(CommandError::AlreadyBootstrapped { have: map.cluster }),
        };
    }
    if cluster == ClusterId::default() {
        return Err(CommandError::NotBootstrapped);
    }
    check_name("cluster", &name)?;
    check_name("node", &first.name)?;
    check_path("address", &first.address)?;
    *map = ClusterMap { cluster, name, next_node: 1, next_volume: 1, ..ClusterMap::default() };
    map.pools.insert(DEFAULT_POOL.into(), Pool::new(DEFAULT_POOL.into()));
    let admitted = admit(map, first);
    assert_eq!(admitted, id, "the first node has number 1");
    Ok((SingleResult::Node(id), Changed::Yes))
}

pub(crate) fn raise_format(map: &mut ClusterMap, to: Format) -> (SingleResult, Changed) {
    if to <= map.format {
        return (SingleResult::Done, Changed::No);
    }
    map.format = to;
    (SingleResult::Done, Changed::Yes)
}

pub(crate) fn add(map: &mut ClusterMap, new: NewNode) -> Outcome {
    if let Some(node) = map.node_named(&new.name)
        && (&node.address, node.key) == (&new.address, new.key)
    {
        return Ok((SingleResult::Node(node.id), Changed::No));
    }
    check_new(map, &new)?;
    let id = admit(map, new);
    Ok((SingleResult::Node(id), Changed::Yes))
}

/// Checks that the node may be admitted.
pub(crate) fn check_new(map: &ClusterMap, new: &NewNode) -> Result<(), CommandError> {
    crate::trust::apply::check_no_reset(map)?;
    check_node_name(&new.name)?;
    check_path("address", &new.address)?;
    // Node IDs are never reused, so the limit also counts removed nodes.
    check_limit("nodes", usize::from(map.next_node) - 1, MAX_NODES)?;
    match map.node_named(&new.name).filter(|_| yielding_name(map, &new.name).is_none()) {
        Some(_) => Err(CommandError::NameTaken { what: ObjectType::Node, name: new.name.clone() }),
        None => Ok(()),
    }
}

/// Admits a node that the caller has already validated.
pub(crate) fn admit(map: &mut ClusterMap, new: NewNode) -> NodeId {
    if let Some((expelled, name)) = yielding_name(map, &new.name)
        && let Some(node) = map.nodes.get_mut(&expelled)
    {
        node.name = name;
    }
    let id = NodeId(map.next_node);
    map.next_node += 1;
    map.nodes.insert(id, Node::new(id, new));
    id
}

pub(crate) fn started(map: &mut ClusterMap, node: NodeId, boot_nonce: u64, address: String) -> Outcome {
    check_path("address", &address)?;
    check_not_expelled(map, node)?;
    let n = find(map, node)?;
    if n.incarnation != ProcessIncarnation(0) && n.boot_nonce == boot_nonce {
        return Ok((SingleResult::Incarnation(n.incarnation), Changed::No));
    }
    let is_planned = n.incarnation.0 == 0 || matches!(n.state, NodeState::Stopping | NodeState::Stopped);
    n.service = if is_planned { NodeService::default() } else { n.service.after_crash() };
    n.highest_incarnation += 1;
    n.incarnation = ProcessIncarnation(n.highest_incarnation);
    n.boot_nonce = boot_nonce;
    // A daemon in a crash loop must serve first. Otherwise each start would put off the failover.
    enter(n, if n.service.fault.is_some() { NodeState::Down } else { NodeState::Up });
    (n.address, n.is_confirmed_off) = (address, false);
    Ok((SingleResult::Incarnation(n.incarnation), Changed::Yes))
}

pub(crate) fn gateway_renewed(
    map: &mut ClusterMap,
    node: NodeId,
    incarnation: ProcessIncarnation,
) -> Outcome {
    let n = current(map, node, incarnation)?;
    n.highest_incarnation += 1;
    let given = ProcessIncarnation(n.highest_incarnation);
    Ok((SingleResult::Incarnation(given), Changed::Yes))
}

/// Marks the node as down and invalidates its gateway incarnation, because its initiators may fail over to
/// other nodes. A daemon that was only frozen requests a new gateway incarnation (replication.md R9).
pub(crate) fn down(map: &mut ClusterMap, node: NodeId, incarnation: ProcessIncarnation) -> Outcome {
    let n = current(map, node, incarnation)?;
    // Record a node that announced its shutdown as `Stopped` instead of `Down`, because it has not failed.
    let planned = matches!(n.state, NodeState::Stopping | NodeState::Stopped);
    if n.state.is_responsive() {
        n.highest_incarnation += 1;
    }
    set_state(map, node, incarnation, if planned { NodeState::Stopped } else { NodeState::Down })
}

pub(crate) fn up(map: &mut ClusterMap, node: NodeId, incarnation: ProcessIncarnation) -> Outcome {
    let n = current(map, node, incarnation)?;
    // Ignore the report for a node that announced its shutdown. The node may still respond for a while, but
    // must not count as up again.
    if matches!(n.state, NodeState::Stopping | NodeState::Stopped) {
        return Ok((SingleResult::Done, Changed::No));
    }
    set_state(map, node, incarnation, NodeState::Up)
}

pub(crate) fn stopping(map: &mut ClusterMap, node: NodeId, incarnation: ProcessIncarnation) -> Outcome {
    let (result, changed) = set_state(map, node, incarnation, NodeState::Stopping)?;
    if changed == Changed::Yes {
        // The daemon extends its leases now. They hold until the next daemon has replaced them.
        leases::remember_takeover_time(map, node, leases::RESTART_WITHIN);
    }
    Ok((result, changed))
}

/// Removes a node. A responsive node must be stopped first, because it may own segments and take part in
/// decisions.
pub(crate) fn remove(map: &mut ClusterMap, node: NodeId) -> Outcome {
    if map.was_removed(node) {
        return Ok((SingleResult::Done, Changed::No));
    }
    let state = map.nodes.get(&node).ok_or(CommandError::NoSuchNode(node))?.state;
    if state.is_responsive() {
        return Err(CommandError::NodeAnswers { node });
    }
    match count_segments_with_copy(map, |copy| copy.node == node) {
        0 => {}
        copies => return Err(CommandError::NodeInUse { node, copies }),
    }
    leases::check_no_endless_lease(map, node)?;
    map.nodes.remove(&node);
    map.disks.retain(|_, d| d.node != node);
    forget_tombstones(map, |copy| copy.node == node);
    Ok((SingleResult::Done, Changed::Yes))
}

pub(crate) fn set_service(
    map: &mut ClusterMap,
    node: NodeId,
    incarnation: ProcessIncarnation,
    service: NodeService,
) -> Outcome {
    set(&mut current(map, node, incarnation)?.service, service)
}

/// Refuses a number, because commands take a node by its name or its ID.
fn check_node_name(name: &str) -> Result<(), CommandError> {
    if name.parse::<u16>().is_ok() {
        return Err(CommandError::BadName {
            what: "node".into(),
            name: name.into(),
            fault: NameFault::Number,
        });
    }
    check_name("node", name)
}

pub(crate) fn rename(map: &mut ClusterMap, node: NodeId, name: String) -> Outcome {
    check_node_name(&name)?;
    if map.node_named(&name).is_some_and(|other| other.id != node) {
        return Err(CommandError::NameTaken { what: ObjectType::Node, name });
    }
    set(&mut find(map, node)?.name, name)
}

pub(crate) fn set_failure_domain(map: &mut ClusterMap, node: NodeId, name: Option<String>) -> Outcome {
    name.iter().try_for_each(|name| check_name("failure domain", name))?;
    set(&mut find(map, node)?.failure_domain, name)
}

pub(crate) fn maintain(map: &mut ClusterMap, node: NodeId, on: bool, now: UnixSeconds) -> Outcome {
    let since = &mut find(map, node)?.maintenance_since;
    let wanted = on.then(|| since.unwrap_or(now));
    set(since, wanted)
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

/// Returns the node if `incarnation` is its current daemon incarnation. Reports about any other incarnation
/// are rejected.
fn current(
    map: &mut ClusterMap,
    node: NodeId,
    incarnation: ProcessIncarnation,
) -> Result<&mut Node, CommandError> {
    let n = find(map, node)?;
    if n.incarnation != incarnation {
        return Err(CommandError::StaleNode { node, given: incarnation.0, current: n.incarnation.0 });
    }
    Ok(n)
}

fn set_state(
    map: &mut ClusterMap,
    node: NodeId,
    incarnation: ProcessIncarnation,
    state: NodeState,
) -> Outcome {
    check_not_expelled(map, node)?;
    let n = current(map, node, incarnation)?;
    let changed = if n.state == state { Changed::No } else { Changed::Yes };
    enter(n, state);
    Ok((SingleResult::Done, changed))
}

fn enter(node: &mut Node, state: NodeState) {
    node.outages += u64::from(node.state.is_responsive() && !state.is_responsive());
    node.is_confirmed_off &= !state.is_responsive();
    node.state = state;
}

pub(crate) fn find(map: &mut ClusterMap, node: NodeId) -> Result<&mut Node, CommandError> {
    map.nodes.get_mut(&node).ok_or(CommandError::NoSuchNode(node))
}
