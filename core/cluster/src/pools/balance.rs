//! Balances the disks of a pool: extracts their state from the map, and says when moves must wait.
//!
//! holdfast-placement chooses the moves (docs/design/copies.md#balancing). A copy then moves by the rules of
//! [`crate::segments::evacuate`], so its segment never has fewer copies than before.

use crate::segments::outages::resyncing;
use crate::segments::slots::{MAX_STARTS, Slots};
use crate::volumes::space::Room;
use crate::{
    ClusterMap, CopyCommand, Disk, DiskState, FREE_SPACE_REPORT_FRACTION, HostState, Replacement,
    ReplacementReason, SingleCommand, Volume,
};
use alloc::{collections::BTreeMap, vec::Vec};
use holdfast_placement::mix;
use holdfast_placement::{
    BalanceMove, Busy, DiskUsage, Goal, MovableSegment, Spread, USAGE_ERROR_PERCENT, balance, is_uneven,
};
use holdfast_types::{EXTENT_BYTES, HostId, ReplicaRef, SEGMENT_BYTES, SegmentId, SegmentInfo};

/// Maximum number of segments that one plan reads. In a larger pool, each turn searches a different part.
pub(crate) const MAX_SEARCHED_SEGMENTS: usize = 8192;

const _: () = assert!(USAGE_ERROR_PERCENT * FREE_SPACE_REPORT_FRACTION >= 100);

/// The reason why no copy of a pool moves automatically at the moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MoveObstacle {
    /// A host with a disk in the pool is not up, or is in maintenance.
    HostAway(HostId),
    /// A segment of the pool lacks a copy, or copies are being rebuilt or evacuated in any pool.
    Repair,
    /// The hosts are being updated.
    Update,
}

impl ClusterMap {
    /// Returns the disks that balancing compares: those that serve and are not evacuating.
    pub fn disks_to_balance(&self, pool: &str) -> impl Iterator<Item = &Disk> {
        self.disks.values().filter(move |d| d.pool == pool && d.serves() && !d.is_evacuating)
    }

    /// Returns true if the pool's disks differ by more than balancing tolerates.
    pub fn is_uneven(&self, pool: &str) -> bool {
        is_uneven(&usages(self, pool, |_| 0), Goal::Balance)
    }

    /// Returns the pool's balancing moves that are in progress.
    pub fn running_moves(&self, pool: &str) -> impl Iterator<Item = BalanceMove> {
        self.balancing.iter().filter(move |(id, _)| is_in_pool(self, **id, pool)).filter_map(|(id, disk)| {
            let info = self.segments.get(id)?;
            let from = *info.members.iter().find(|member| member.disk == *disk)?;
            Some(BalanceMove { segment: info.key, from, to: *info.members.last()? })
        })
    }

    /// Returns the reason why the pool must not start an optional move now.
    pub fn move_obstacle(&self, pool: &str) -> Option<MoveObstacle> {
        let disks = || self.disks.values().filter(|d| d.pool == pool);
        let is_away = |host: &HostId| {
            self.hosts.get(host).is_none_or(|n| n.state != HostState::Up) || self.is_in_maintenance(*host)
        };
        // A host that was declared lost has only failed disks, and will not return.
        if let Some(host) = disks().filter(|d| d.state != DiskState::Failed).map(|d| d.host).find(is_away) {
            return Some(MoveObstacle::HostAway(host));
        }
        let is_degraded = |info: &SegmentInfo| {
            let id = info.key.segment;
            let in_sync = info.members.iter().filter(|member| info.active.set.contains(member)).count();
            let volume = self.volumes.get(&id.volume).filter(|volume| volume.pool == pool);
            volume.is_some_and(|v| in_sync < v.copies.into() || self.copy_reports.contains_key(&id))
        };
        let needs_repair = disks().any(|d| !d.serves() && self.copies_on_disk(d) > 0)
            || self.unsettled_segments().any(|info| is_degraded(info))
            || resyncing(self).any(|(key, _)| !self.balancing.contains_key(&key.segment));
        needs_repair.then_some(MoveObstacle::Repair).or(self.updating_host().map(|_| MoveObstacle::Update))
    }

    /// Returns the size that balancing assumes for a copy. It is at least the segment's length, because clients can
    /// fill a thin segment while it moves.
    pub fn max_move_bytes(&self, volume: &Volume, index: u32) -> u64 {
        let rest = volume.size.saturating_sub(u64::from(index) * SEGMENT_BYTES);
        let length = rest.min(SEGMENT_BYTES).next_multiple_of(EXTENT_BYTES as u64);
        length.max(self.max_copy_bytes(SegmentId { volume: volume.id, index }))
    }
}

/// Returns up to `limit` moves that would balance the pool, even if it is paused or has a [`MoveObstacle`].
/// `turn` selects the segments that are tried first, which spreads the moves over the volumes.
pub fn plan_balance(map: &ClusterMap, pool: &str, turn: u64, limit: usize) -> Vec<BalanceMove> {
    if !map.is_uneven(pool) {
        return Vec::new();
    }
    plan_moves(map, pool, turn, Goal::Balance, limit, |_| Ok(()))
}

fn plan_moves(
    map: &ClusterMap,
    pool: &str,
    turn: u64,
    goal: Goal,
    limit: usize,
    admit: impl FnMut(&BalanceMove) -> Result<(), Busy>,
) -> Vec<BalanceMove> {
    let room = Room::new(map);
    let mut disks = usages(map, pool, |d| if map.is_good_target(d) { room.on(d.id) } else { 0 });
    // Count the running moves as done, so that no further move closes the same gap.
    for BalanceMove { segment, from, to } in map.running_moves(pool) {
        let bytes = map.max_copy_bytes(segment.segment);
        for disk in disks.iter_mut().filter(|disk| [from, to].contains(&disk.replica)) {
            disk.used = if disk.replica == to { disk.used + bytes } else { disk.used.saturating_sub(bytes) };
        }
    }
    // The pool is uneven now, but the running moves may be enough to balance it.
    if !is_uneven(&disks, goal) {
        return Vec::new();
    }
    let volumes: Vec<&Volume> = map.volumes.values().filter(|volume| volume.pool == pool).collect();
    let segments = rotated(&volumes, mix(0, turn)).flat_map(|volume| {
        rotated(map.segments.of_volume(volume.id), mix(volume.id.0, turn)).map(move |info| (*volume, info))
    });
    let settled = segments.take(MAX_SEARCHED_SEGMENTS).filter(|(_, info)| may_balance(map, info));
    let users = map.data_hosts();
    let movable = settled.map(|(volume, info)| movable(map, volume, info, users.get(&volume.id).copied()));
    balance(&disks, &movable.collect::<Vec<_>>(), &map.spread(pool), goal, limit, admit)
}

/// Returns the commands that start the moves for which there are slots, unless the pool must wait.
pub fn start_balancing(map: &ClusterMap, pool: &str, turn: u64, slots: &mut Slots) -> Vec<Replacement> {
    if map.is_balancing_paused(pool) || !map.is_uneven(pool) || map.move_obstacle(pool).is_some() {
        return Vec::new();
    }
    start_moves(map, pool, turn, Goal::Balance, MAX_STARTS, slots)
}

pub(crate) fn start_moves(
    map: &ClusterMap,
    pool: &str,
    turn: u64,
    goal: Goal,
    limit: usize,
    slots: &mut Slots,
) -> Vec<Replacement> {
    let start = |planned| start_move(map, planned, ReplacementReason::Balancing);
    let admit = |planned: &BalanceMove| slots.take(map, &map.segments[&planned.segment.segment], planned.to);
    plan_moves(map, pool, turn, goal, limit.min(MAX_STARTS), admit).into_iter().map(start).collect()
}

pub(crate) fn movable<'a>(
    map: &ClusterMap,
    volume: &Volume,
    info: &'a SegmentInfo,
    user: Option<HostId>,
) -> MovableSegment<'a> {
    let max_bytes = map.max_move_bytes(volume, info.key.segment.index);
    MovableSegment { key: info.key, max_bytes, owner: info.granted.owner, user, copies: &info.members }
}

pub(crate) fn start_move(map: &ClusterMap, planned: BalanceMove, reason: ReplacementReason) -> Replacement {
    let BalanceMove { segment, from, to } = planned;
    let expect = map.segments[&segment.segment].granted.epoch;
    let command = SingleCommand::Copy(CopyCommand::Balance { segment, expect, from, to });
    Replacement { command, segment, from, to, reason }
}

/// Returns true if all members of the segment are in sync, and nothing else is changing them.
pub(crate) fn may_balance(map: &ClusterMap, info: &SegmentInfo) -> bool {
    let is_settled = |m: &ReplicaRef| info.active.set.contains(m) && !map.is_evacuating(m.disk);
    info.active.epoch == info.granted.epoch
        && info.members.iter().all(is_settled)
        && !crate::segments::evacuate::has_extra_member(map, info)
        && !map.tombstones.contains_key(&info.key)
        && !map.unreadable_segments.contains(&info.key.segment)
        && !map.differences.contains_key(&info.key.segment)
}

/// Returns the disks to balance, except those of hosts that get no copies because they have no failure domain.
pub(crate) fn usages(map: &ClusterMap, pool: &str, room: impl Fn(&Disk) -> u64) -> Vec<DiskUsage> {
    let spread = map.spread(pool);
    let vacancies = vacancies(map, pool, &spread);
    let usage = |d: &Disk| DiskUsage {
        replica: ReplicaRef { host: d.host, disk: d.id, incarnation: d.incarnation },
        size: d.size,
        used: d.used(),
        room: room(d),
        saturated_domain: spread.domain(d.host).filter(|domain| !vacancies.contains_key(domain)),
    };
    map.disks_to_balance(pool).filter(|d| spread.admits(1, &[], d.host)).map(usage).collect()
}

/// Returns the number of further copies that each failure domain may hold, unless that is zero.
fn vacancies(map: &ClusterMap, pool: &str, spread: &Spread) -> BTreeMap<usize, u64> {
    let mut vacancies = BTreeMap::new();
    if !spread.has_domains() {
        return vacancies;
    }

    let mut segments_by_copies = BTreeMap::<u8, u64>::new();
    for volume in map.volumes.values().filter(|volume| volume.pool == pool) {
        *segments_by_copies.entry(volume.copies).or_default() += volume.size.div_ceil(SEGMENT_BYTES);
    }
    for (copies, segments) in segments_by_copies {
        for (domain, places) in spread.places_by_domain(copies.into()).enumerate() {
            *vacancies.entry(domain).or_default() += segments * places as u64;
        }
    }

    for disk in map.disks.values().filter(|disk| disk.pool == pool) {
        if let Some(left) = spread.domain(disk.host).and_then(|domain| vacancies.get_mut(&domain)) {
            *left = left.saturating_sub(map.copies_on_disk(disk));
        }
    }
    vacancies.retain(|_, left| *left > 0);
    vacancies
}

fn is_in_pool(map: &ClusterMap, segment: SegmentId, pool: &str) -> bool {
    map.volumes.get(&segment.volume).is_some_and(|volume| volume.pool == pool)
}

/// Returns all items once, beginning at position `start` modulo their number.
pub(crate) fn rotated<T>(items: &[T], start: u64) -> impl Iterator<Item = &T> {
    let (before, after) = items.split_at((start % items.len().max(1) as u64) as usize);
    after.iter().chain(before)
}
