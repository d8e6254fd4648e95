//! Plans the commands that the leader proposes to replace lost copies.
//!
//! A copy is lost when its host runs without its disk. It is also lost when its host is down or its disk is
//! silent beyond the grace period.
//!
//! The copy must first leave the in-sync set S. The segment's owner drops copies on down hosts. This planner
//! drops copies on lost or emptied disks, because an idle owner does not notice them. It does so even without
//! a replacement disk, because the smaller S survives one more loss. Another disk then replaces the copy
//! among the members, and the owner resyncs it like any learner.
//!
//! A copy is placed only on a disk that has room for it ([`crate::volumes::space`]). A copy outside S also counts as
//! lost if its disk stays full, or becomes nearly full while the copy is built from nothing. Only one copy
//! leaves a disk at a time, because the freed space may suffice for the next. Copies in S move to free
//! space only through [`crate::pools::balance`].
//!
//! Copies on evacuating disks move with the capacity that lost copies leave unused. See [`crate::segments::evacuate`].
//!
//! To prevent rebuild storms, drops are limited, and rebuilds need [`Slots`]. Copies on down
//! hosts are not replaced while more than a third of the hosts are down, which suggests a wider outage. Neither are they
//! replaced while their whole failure domain is down (docs/design/copies.md#failure-domains).

use crate::disks::headroom::{JOURNAL_COPIES_PERCENT, JOURNAL_REBUILD_PERCENT};
use crate::segments::evacuate::{finish_move, has_extra_member, wanted_copies};
use crate::segments::schedule::{Wanted, schedule};
use crate::volumes::space::Room;
use crate::{
    ClusterMap, DiskState, ExpiredOutages, HostState, Shortage, SingleCommand, Slots,
    pools::candidates::candidates,
};
use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    vec::Vec,
};
use core::cell::LazyCell;
use holdfast_placement::{Candidate, Spread};
use holdfast_types::{
    DiskId, GrantReason, HostId, ReplicaRef, SegmentCommand, SegmentId, SegmentInfo, SegmentKey, seal_quorum,
    write_quorum,
};

/// Maximum number of drop grants per plan. Each grant briefly stalls a segment's I/O.
const MAX_DROPS: usize = 32;

/// The commands to propose for lost copies, and the copies that cannot be replaced.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplacementPlan {
    /// Grants that drop lost copies from the in-sync set S, and commands that finish moves. Each is a
    /// compare-and-set.
    pub drops: Vec<SingleCommand>,
    pub replacements: Vec<Replacement>,
    /// Lost copies for which no replacement disk is available.
    pub unplaced: Vec<Unplaced>,
}

/// The planned replacement of a copy that is lost or moves to another disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replacement {
    /// The command to propose, which is a compare-and-set.
    pub command: SingleCommand,
    pub segment: SegmentKey,
    /// The old copy.
    pub from: ReplicaRef,
    /// The new copy.
    pub to: ReplicaRef,
    pub reason: ReplacementReason,
}

/// A lost copy for which no replacement disk is available.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Unplaced {
    pub segment: SegmentKey,
    /// The lost copy.
    pub copy: ReplicaRef,
    /// The pool that lacks space.
    pub pool: String,
    pub reason: ReplacementReason,
}

/// A summary of the copies that no disk can take.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Waiting {
    pub copies: u64,
    /// The sum of their reported sizes.
    pub bytes: u64,
    /// The lack of space for the largest copy, on the roomiest disk that may take it. `None` if no disk may.
    pub shortage: Option<Shortage>,
    /// The name of a disk that has the space for the largest copy, but no room in its journal.
    pub full_journal: Option<String>,
    /// The failure domains in which new disks would help. It is empty unless the cluster spreads over domains.
    pub domains: BTreeSet<String>,
}

impl Waiting {
    /// Returns the summary for lost copies.
    pub fn of_unplaced(map: &ClusterMap, unplaced: &[&Unplaced]) -> Self {
        let copies: Vec<_> = unplaced.iter().map(|u| (u.segment.segment, u.copy)).collect();
        Self::new(map, &copies, &Room::beside_tasks(map), JOURNAL_REBUILD_PERCENT)
    }

    fn new(map: &ClusterMap, copies: &[(SegmentId, ReplicaRef)], room: &Room, journal_percent: u64) -> Self {
        let obstacles = |(segment, from): &(SegmentId, ReplicaRef)| {
            let info = map.segments.get(segment)?;
            let pool = &map.volumes.get(&segment.volume)?.pool;
            // Nearly full disks are no candidates, but their figures tell the operator where to free space.
            let usable = map.disks_to_balance(pool).filter(|d| map.hosts[&d.host].state == HostState::Up);
            let spread = map.spread(pool);
            let admits = admits(map, &spread, info, from);
            let targets: Vec<_> = usable.filter(|d| admits(d.host)).collect();

            let bytes = map.max_copy_bytes(*segment);
            let snapshots = map.snapshot_count(segment.volume);
            let roomiest = targets.iter().max_by_key(|d| (room.on(d.id), d.free))?;
            let full_journal = targets
                .iter()
                .filter(|d| d.id != from.disk && room.on(d.id) >= bytes)
                .find(|d| map.copies_fitting_journal(d, snapshots, journal_percent) == 0)
                .map(|d| format!("disk {} of {}", d.path, map.host_name(d.host)));
            Some((room.shortage(roomiest.id, bytes), full_journal))
        };

        let largest = copies.iter().max_by_key(|(segment, _)| map.copy_bytes(*segment));
        let (shortage, full_journal) = largest.and_then(obstacles).unwrap_or_default();
        let one_per_disk = BTreeMap::from_iter(copies.iter().map(|(segment, from)| (from, *segment)));
        let domains =
            one_per_disk.into_iter().filter_map(|(from, segment)| domain_for_copy(map, segment, from));
        Self {
            copies: copies.len() as u64,
            bytes: copies.iter().map(|(segment, _)| map.copy_bytes(*segment)).sum(),
            shortage,
            full_journal,
            domains: domains.map(String::from).collect(),
        }
    }
}

/// Returns a failure domain that may take the copy `from`, preferably its own.
fn domain_for_copy<'a>(map: &'a ClusterMap, segment: SegmentId, from: &ReplicaRef) -> Option<&'a str> {
    let info = map.segments.get(&segment)?;
    let spread = map.spread(&map.volumes.get(&segment.volume)?.pool);
    let admits = admits(map, &spread, info, from);
    let hosts = core::iter::once(from.host).chain(map.hosts.keys().copied());
    hosts.filter(|host| admits(*host)).find_map(|host| map.domain_of(host))
}

/// The reason why a copy must be replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplacementReason {
    /// The copy's disk has failed.
    Failed,
    /// The copy's host is running but cannot find the disk.
    Missing,
    /// The copy's host has been down for longer than the grace period.
    Away,
    /// The copy's disk has been silent for longer than the grace period.
    Silent,
    /// The copy is outside the in-sync set S, and its disk has no space to rebuild it.
    NoRoom,
    /// The copy is on an evacuating disk, and serves until its successor is in sync.
    Evacuating,
    /// The copy moves to an emptier disk, and serves until its successor is in sync.
    Balancing,
    /// The copy moves to the host of its VM, and serves until its successor is in sync.
    Locality,
    /// The copy breaks the rule for failure domains, and serves until its successor is in sync.
    Spreading,
}

/// Plans drops and replacements of lost copies, for all activated segments whose owner is up.
pub fn plan_replacements(map: &ClusterMap, given_up: &ExpiredOutages) -> ReplacementPlan {
    let (mut plan, wanted) = survey(map, given_up);
    if !wanted.is_empty() {
        plan.replacements = schedule(map, Slots::new(map, &given_up.resyncs), wanted);
    }
    plan
}

/// Returns only [`ReplacementPlan::unplaced`], which takes less time.
pub fn unplaced_copies(map: &ClusterMap, given_up: &ExpiredOutages) -> Vec<Unplaced> {
    survey(map, given_up).0.unplaced
}

/// Returns the plan without its replacements, and the copies that could be replaced now.
///
/// `given_up` lists the outages that have outlasted their grace period. The plan has the commands that drop copies, and
/// the copies for which no disk has a place.
fn survey<'a>(map: &'a ClusterMap, given_up: &ExpiredOutages) -> (ReplacementPlan, Vec<Wanted<'a>>) {
    let mut plan = ReplacementPlan::default();
    let waits_for_hosts = too_many_hosts_down(map);
    let in_down_domains = hosts_of_down_domains(map);
    let mut targets_by_pool: BTreeMap<&str, Targets> = BTreeMap::new();
    let room = LazyCell::new(|| Room::new(map));
    let disks_with_tombstones = LazyCell::new(|| {
        BTreeSet::from_iter(map.tombstones.values().flat_map(|t| &t.copies).map(|c| c.disk))
    });

    let mut wanted = Vec::new();
    for info in map.segments_to_repair().filter(|info| is_served(map, info)) {
        let may_drop = plan.drops.len() < MAX_DROPS;
        let drop = if may_drop { drop_of_lost(map, info, given_up) } else { None };

        // A segment whose copies differ only drops copies, and gets no new ones.
        if let Some(difference) = map.differences.get(&info.key.segment) {
            if may_drop {
                plan.drops.extend(drop.or_else(|| difference.drop_wrong_copies(map, info)));
            }
            continue;
        }

        let pool = map.volumes.get(&info.key.segment.volume).map_or("", |volume| volume.pool.as_str());
        let targets = &*targets_by_pool.entry(pool).or_insert_with(|| Targets::new(map, pool));

        // Finish a move that is under way before planning another one.
        let is_lost = |copy: &ReplicaRef| reason(map, info.key, copy, given_up).is_some();
        if drop.is_none()
            && let Some(command) = finish_move(map, &targets.spread, info, is_lost)
        {
            if may_drop {
                plan.drops.push(command);
            }
            continue;
        }

        // If this plan drops a copy from the segment's in-sync set, postpone the segment's replacements until
        // that grant is activated.
        let is_dropping = drop.is_some();
        plan.drops.extend(drop);

        let has_place = |from: &ReplicaRef, journal_percent: u64| {
            first_place(map, info, from, targets, &room, journal_percent).is_some()
        };

        // Plan at most one replacement per segment. The map does not show it yet, so a second one could choose the same host.
        let mut next = None;
        for from in &info.members {
            let Some(reason) = reason(map, info.key, from, given_up) else { continue };
            if reason == ReplacementReason::Away && (waits_for_hosts || in_down_domains.contains(&from.host))
            {
                continue;
            }
            if !has_place(from, JOURNAL_REBUILD_PERCENT) {
                let segment = info.key;
                let copy = *from;
                plan.unplaced.push(Unplaced { segment, copy, pool: pool.into(), reason });
                continue;
            }

            // A copy must leave S first. A full disk that is about to free other copies may have room again soon.
            let is_in_set = info.active.set.iter().any(|r| r.disk == from.disk);
            let waits_for_space =
                reason == ReplacementReason::NoRoom && disks_with_tombstones.contains(&from.disk);
            if !is_dropping && !is_in_set && !waits_for_space {
                next.get_or_insert((*from, reason));
            }
        }

        // If no lost copy can be replaced, move a copy that is being evacuated.
        if next.is_none() && !is_dropping {
            let mut leaving = copies_to_move(map, info).filter(|from| map.reachable(from));
            next = leaving
                .find(|from| has_place(from, JOURNAL_COPIES_PERCENT))
                .map(|from| (*from, ReplacementReason::Evacuating));
        }

        if let Some((from, reason)) = next {
            wanted.push(Wanted { info, pool, from, reason });
        }
    }

    (plan, wanted)
}

/// Returns, for each evacuating disk, the copies that would be left when the other disks have taken all they can.
pub fn unmovable_copies(map: &ClusterMap) -> BTreeMap<DiskId, Waiting> {
    if map.evacuating().next().is_none() {
        return BTreeMap::new();
    }
    let mut unmovable: BTreeMap<DiskId, Vec<_>> = BTreeMap::new();
    let mut pools: BTreeMap<&str, Targets> = BTreeMap::new();
    // Ignore the copies that are being built. A part of each is already missing from the free space.
    let mut room = Room::beside_tasks(map);
    for info in map.segments_to_repair() {
        let segment = info.key.segment;
        for from in copies_to_move(map, info) {
            let Some(volume) = map.volumes.get(&segment.volume) else { continue };
            let targets = pools.entry(&volume.pool).or_insert_with(|| Targets::new(map, &volume.pool));
            match first_place(map, info, from, targets, &room, JOURNAL_COPIES_PERCENT) {
                Some(to) => room.promise(to.disk, map.copy_bytes(segment)),
                None => unmovable.entry(from.disk).or_default().push((segment, *from)),
            }
        }
    }
    unmovable
        .into_iter()
        .map(|(disk, copies)| (disk, Waiting::new(map, &copies, &room, JOURNAL_COPIES_PERCENT)))
        .collect()
}

/// Returns the segment's copies on evacuating disks, unless one of its copies is already moving.
fn copies_to_move<'a>(map: &'a ClusterMap, info: &'a SegmentInfo) -> impl Iterator<Item = &'a ReplicaRef> {
    info.members.iter().filter(|m| map.is_evacuating(m.disk) && !has_extra_member(map, info))
}

/// Returns the reason why the copy is lost, or `None` if it is healthy or may return soon.
fn reason(
    map: &ClusterMap,
    segment: SegmentKey,
    copy: &ReplicaRef,
    given_up: &ExpiredOutages,
) -> Option<ReplacementReason> {
    let host = map.hosts.get(&copy.host)?;
    let disk = map.disks.get(&copy.disk)?;
    match disk.state {
        // Replace a copy on a failed disk without a grace period, even if its host is down. The disk returns
        // only for segments that cannot do without it.
        DiskState::Failed => Some(ReplacementReason::Failed),
        _ if !host.state.is_responsive() => {
            given_up.hosts.contains(&copy.host).then_some(ReplacementReason::Away)
        }
        DiskState::Missing => Some(ReplacementReason::Missing),
        DiskState::Silent => given_up.disks.contains(&copy.disk).then_some(ReplacementReason::Silent),
        DiskState::Full if map.is_paused_copy(segment.segment, copy.disk) => Some(ReplacementReason::NoRoom),
        DiskState::Full if disk.free == 0 && given_up.copies.contains(&(segment, *copy)) => {
            Some(ReplacementReason::NoRoom)
        }
        DiskState::Ok | DiskState::Full => None,
    }
}

/// Returns true if more than a third of the hosts that ever started are unresponsive.
fn too_many_hosts_down(map: &ClusterMap) -> bool {
    let ran = || map.members().filter(|n| n.incarnation.0 > 0);
    ran().filter(|n| !n.state.is_responsive()).count() * 3 > ran().count()
}

/// Returns the hosts of the failure domains in which no host responds.
fn hosts_of_down_domains(map: &ClusterMap) -> BTreeSet<HostId> {
    let down =
        map.domains().into_values().filter(|hosts| hosts.iter().all(|host| !host.state.is_responsive()));
    down.flatten().map(|host| host.id).collect()
}

/// Returns true if the segment's granted owner is up and has activated the grant.
fn is_served(map: &ClusterMap, info: &SegmentInfo) -> bool {
    let owner = map.hosts.get(&info.granted.owner);
    info.active.epoch == info.granted.epoch
        && map.owner_lives(info)
        && owner.is_some_and(|n| n.state == HostState::Up)
}

/// The disks of a pool that may get copies, and the rule that they must obey.
pub(crate) struct Targets {
    pub disks: Vec<Candidate>,
    pub spread: Spread,
}

impl Targets {
    pub fn new(map: &ClusterMap, pool: &str) -> Self {
        Self { disks: candidates(map, pool), spread: map.spread(pool) }
    }
}

/// Returns the first disk that may take the copy, however busy it is.
pub(super) fn first_place(
    map: &ClusterMap,
    info: &SegmentInfo,
    from: &ReplicaRef,
    targets: &Targets,
    room: &Room,
    journal_percent: u64,
) -> Option<ReplicaRef> {
    let admits = admits(map, &targets.spread, info, from);
    let fits = fits(map, info, room, journal_percent);
    targets.disks.iter().filter(|disk| disk.may_replace(from, &admits)).find(fits).map(|disk| disk.replica)
}

/// Returns a predicate that accepts a host if it may hold the segment's copy instead of `from`.
pub(crate) fn admits(
    map: &ClusterMap,
    spread: &Spread,
    info: &SegmentInfo,
    from: &ReplicaRef,
) -> impl Fn(HostId) -> bool {
    let copies = wanted_copies(map, info);
    move |host| spread.admits_move(copies, &info.members, from, host)
}

/// Returns a predicate that accepts a disk if it has room for a copy of the segment, and holds no unfreed copy of it.
pub(crate) fn fits(
    map: &ClusterMap,
    info: &SegmentInfo,
    room: &Room,
    journal_percent: u64,
) -> impl Fn(&&Candidate) -> bool {
    let bytes = map.max_copy_bytes(info.key.segment);
    let unfreed = map.tombstones.get(&info.key);
    let snapshots = map.snapshot_count(info.key.segment.volume);
    move |candidate| {
        let disk = candidate.replica.disk;
        room.on(disk) >= bytes
            && unfreed.is_none_or(|t| t.copies.iter().all(|c| c.disk != disk))
            && map.copies_fitting_journal(&map.disks[&disk], snapshots, journal_percent) > 0
    }
}

/// Returns a grant that drops one copy on a lost or emptied disk from the in-sync set S.
fn drop_of_lost(map: &ClusterMap, info: &SegmentInfo, given_up: &ExpiredOutages) -> Option<SingleCommand> {
    let is_lost = |copy: &&ReplicaRef| {
        let began_anew = map.disks.get(&copy.disk).is_none_or(|d| d.incarnation != copy.incarnation);
        let reason = || reason(map, info.key, copy, given_up);
        began_anew
            || matches!(
                reason(),
                Some(ReplacementReason::Failed | ReplacementReason::Missing | ReplacementReason::Silent)
            )
    };
    info.active.set.iter().filter(is_lost).find_map(|copy| drop_from_set(map, info, copy))
}

/// Returns a grant to the same owner for the in-sync set S without `lost`. Returns `None` unless the
/// remaining copies can seal S and form a write quorum.
fn drop_from_set(map: &ClusterMap, info: &SegmentInfo, lost: &ReplicaRef) -> Option<SingleCommand> {
    let active = &info.active.set;
    let set: Vec<ReplicaRef> = active.iter().filter(|r| r.disk != lost.disk).copied().collect();
    let reachable = set.iter().filter(|r| map.reachable(r)).count();
    let owner = info.granted.owner;
    let has_owner = set.iter().any(|r| r.host == owner && map.reachable(r));
    if !has_owner || reachable < seal_quorum(active.len()) || reachable < write_quorum(set.len()) {
        return None;
    }
    Some(SingleCommand::Segment(SegmentCommand::Grant {
        segment: info.key,
        expect: info.granted.epoch,
        owner,
        owner_incarnation: info.granted.owner_incarnation,
        set,
        reason: GrantReason::Drop,
    }))
}
