//! Moves the copies that break the rule for failure domains, and says how much space the rule leaves
//! (docs/design/copies.md#failure-domains).
//!
//! A copy moves as it does for balance. Each move leaves its segment with one misplaced copy less, and no other command
//! adds one, so the moves end.

use crate::disks::headroom::JOURNAL_COPIES_PERCENT;
use crate::pools::balance::{MAX_SEARCHED_SEGMENTS, may_balance, rotated, start_move};
use crate::pools::candidates::candidates;
use crate::segments::replace::{admits, fits};
use crate::segments::schedule::MAX_EXAMINED;
use crate::segments::slots::{MAX_STARTS, Urgency, source};
use crate::volumes::space::Room;
use crate::{
    ClusterMap, Disk, DiskState, MoveObstacle, Replacement, ReplacementReason, Slots, Volume,
    misplaced_copies,
};
use alloc::vec::Vec;
use holdfast_placement::{BalanceMove, Candidate, Spread, mix, replacement};
use holdfast_types::{HostId, ReplicaRef, SegmentInfo};

/// The state of the moves of a pool's misplaced copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Spreading {
    /// No copy is misplaced.
    Done,
    Moves,
    Waits(MoveObstacle),
    /// No disk can take a misplaced copy at present.
    LacksTarget,
}

impl Disk {
    /// Returns true if the disk's space counts for its pool.
    pub fn is_present(&self) -> bool {
        !matches!(self.state, DiskState::Failed | DiskState::Missing)
    }
}

impl ClusterMap {
    /// Tells whether misplaced copies can move, in a pool that is not paused and has no move in progress.
    pub fn spreading(&self, pool: &str) -> Spreading {
        let spread = self.spread(pool);
        let has_misplaced = |volume: &Volume| {
            let mut suspects =
                self.segments.with_hosts(volume.id, 0, spread.has_misplaced(volume.copies.into()));
            suspects.any(|info| misplaced_copies(info, volume, &spread) > 0)
        };
        if !spread.has_domains() || !self.volumes.values().filter(|it| it.pool == pool).any(has_misplaced) {
            return Spreading::Done;
        }

        match self.move_obstacle(pool) {
            Some(obstacle) => Spreading::Waits(obstacle),
            None if start_spreading(self, pool, 0, &mut Slots::default()).is_empty() => {
                Spreading::LacksTarget
            }
            None => Spreading::Moves,
        }
    }

    /// Sums `bytes` over a pool's disks, but only as far as volumes with so many `copies` can fill them.
    pub fn usable_bytes(&self, pool: &str, copies: u8, bytes: impl Fn(&Disk) -> u64) -> u64 {
        let disks = self.disks.values().filter(|disk| disk.pool == pool);
        self.spread(pool).usable(copies.into(), disks.map(|disk| (disk.host, bytes(disk))))
    }

    /// Returns the number of copies for which a pool's space is counted: the most that one of its volumes has.
    /// A domain whose disks have all failed does not count, because the volumes still grow in the others.
    pub fn copies_in_pool(&self, pool: &str) -> u8 {
        let volumes = self.volumes.values().filter(|volume| volume.pool == pool);
        let most = volumes.map(|volume| volume.copies).max().unwrap_or_else(|| self.default_copies());

        let present = self.disks.values().filter(|disk| disk.pool == pool && disk.is_present());
        let places = self.spread(pool).places(most.into(), present.map(|disk| disk.host));
        places.clamp(1, most.into()) as u8
    }
}

/// Returns the commands that move misplaced copies, as many as there are slots for, unless the pool must wait. `turn`
/// selects the segments that are tried first, so that those without a target do not hide the others.
pub fn start_spreading(map: &ClusterMap, pool: &str, turn: u64, slots: &mut Slots) -> Vec<Replacement> {
    let spread = map.spread(pool);
    if !spread.has_domains() || map.is_balancing_paused(pool) || map.move_obstacle(pool).is_some() {
        return Vec::new();
    }

    let volumes: Vec<&Volume> = map.volumes.values().filter(|volume| volume.pool == pool).collect();
    let misplaced = rotated(&volumes, mix(0, turn)).flat_map(|volume| {
        let start = mix(volume.id.0, turn);
        map.segments.with_hosts(volume.id, start, spread.has_misplaced(volume.copies.into()))
    });

    let users = map.data_hosts();
    let mut room = Room::new(map);
    let mut disks = candidates(map, pool);
    disks.retain(|disk| map.is_good_target(&map.disks[&disk.replica.disk]));
    let mut examined = 0;
    let mut started = Vec::new();

    for info in misplaced.take(MAX_SEARCHED_SEGMENTS) {
        if started.len() == MAX_STARTS || examined >= MAX_EXAMINED {
            break;
        }
        if slots.load(source(info), Urgency::Move).is_none() || !may_balance(map, info) {
            continue;
        }
        let segment = info.key.segment;
        let Some(from) = surplus_copy(map, &spread, info, users.get(&segment.volume).copied()) else {
            continue;
        };

        // The segment has all its copies, so its move must not take the space that guests will need.
        examined += disks.len();
        let bytes = map.max_copy_bytes(segment);
        let has_spare = |disk: &&Candidate| room.spare(&map.disks[&disk.replica.disk]) >= bytes;
        let roomy = disks.iter().filter(fits(map, info, &room, JOURNAL_COPIES_PERCENT)).filter(has_spare);
        let load = |to| slots.load(to, Urgency::Move);
        let Some(to) = replacement(roomy, &from, admits(map, &spread, info, &from), false, load) else {
            continue;
        };

        if slots.take(map, info, to).is_ok() {
            disks.iter_mut().filter(|disk| disk.replica == to).for_each(|disk| disk.copies += 1);
            room.promise(to.disk, bytes);
            let planned = BalanceMove { segment: info.key, from, to };
            started.push(start_move(map, planned, ReplacementReason::Spreading));
        }
    }
    started
}

/// Returns a copy that must move. In a crowded domain, the copy on the host of the VM stays, then the owner's, and then
/// the one on the emptiest disk.
fn surplus_copy(
    map: &ClusterMap,
    spread: &Spread,
    info: &SegmentInfo,
    user: Option<HostId>,
) -> Option<ReplicaRef> {
    let mut ranked = info.members.clone();
    ranked.sort_by_key(|copy| {
        let disk = &map.disks[&copy.disk];
        let percent = u128::from(disk.used()) * 100 / u128::from(disk.size.max(1));
        (Some(copy.host) != user, copy.host != info.granted.owner, percent)
    });
    crowded_out(spread, ranked.len(), &ranked).pop()
}

/// Returns the copies for which the earlier ones in `ranked` leave no place.
pub(crate) fn crowded_out(spread: &Spread, copies: usize, ranked: &[ReplicaRef]) -> Vec<ReplicaRef> {
    let mut kept = Vec::new();
    let mut surplus = Vec::new();
    for copy in ranked {
        match spread.admits(copies, &kept, copy.host) {
            true => kept.push(copy.host),
            false => surplus.push(*copy),
        }
    }
    surplus
}
