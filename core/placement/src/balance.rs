//! Chooses the copies that move from fuller disks to emptier ones (docs/design/copies.md#balancing).
//!
//! Segments are thin, so only an upper bound of their size is known. A move is planned only if it is right for
//! every size up to that bound: the target stays emptier than the source was, and the source stays fuller than
//! the target was. The spread between the fullest and the emptiest disk therefore never grows, and no sequence
//! of moves returns to its start.

use crate::Spread;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use core::cmp::Reverse;
use holdfast_types::{DiskId, HostId, ReplicaRef, SegmentKey};

/// A disk's fill is the used share of its size, in millionths.
pub(crate) const PERCENT: u64 = 10_000;
/// Difference between two fills that is not worth a move.
pub(crate) const TOLERANCE: u64 = 10 * PERCENT;
/// Fill from which a disk counts as filling up.
pub(crate) const FILLING_FROM: u64 = 85 * PERCENT;
/// Tolerance for a disk that is filling up, because writes fail as soon as one disk is full, and for [`Goal::Locality`].
const NARROW_TOLERANCE: u64 = 4 * PERCENT;
/// Number of moves that may be refused for a busy source or target. Planning stops at this number.
const MAX_REFUSALS: usize = 128;
/// Maximum error of [`DiskUsage::used`], in percent of the disk's size.
pub const USAGE_ERROR_PERCENT: u64 = 1;

/// A disk that takes part in balancing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiskUsage {
    pub replica: ReplicaRef,
    /// Size in bytes.
    pub size: u64,
    /// Used bytes, as last reported.
    pub used: u64,
    /// Bytes that new copies may use. Zero if the disk may only give copies away.
    pub room: u64,
    /// The disk's failure domain, if that holds all the copies that it may. It then takes none from other domains.
    pub saturated_domain: Option<usize>,
}

impl DiskUsage {
    fn may_relieve(&self, source: &DiskUsage) -> bool {
        self.saturated_domain.is_none() || self.saturated_domain == source.saturated_domain
    }
}

/// A healthy segment whose copies may move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MovableSegment<'a> {
    pub key: SegmentKey,
    /// Upper bound of the space that one copy uses. With snapshots, it can far exceed the segment's length.
    pub max_bytes: u64,
    pub owner: HostId,
    /// The host of the segment's VM.
    pub user: Option<HostId>,
    pub copies: &'a [ReplicaRef],
}

/// A planned move of one copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BalanceMove {
    pub segment: SegmentKey,
    pub from: ReplicaRef,
    pub to: ReplicaRef,
}

/// The purpose of a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// No disk is much fuller than another.
    Balance,
    /// The disks are even enough for [`crate::localize`] to move copies. No VM loses the copy on its host for this goal.
    Locality,
}

/// The side of a move that can take no further work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Busy {
    /// The disk or the host of the segment's owner.
    Source,
    Target,
}

/// A disk during planning. The earlier moves of the plan leave its usage known only as a range.
struct Estimate<'a> {
    disk: &'a DiskUsage,
    least_used: u64,
    most_used: u64,
    is_busy: bool,
}

impl<'a> Estimate<'a> {
    fn new(disk: &'a DiskUsage) -> Self {
        Self { disk, least_used: disk.used, most_used: disk.used, is_busy: false }
    }

    fn least_fill(&self) -> u64 {
        fill(self.least_used, self.disk.size)
    }

    fn most_fill(&self) -> u64 {
        fill(self.most_used, self.disk.size)
    }

    fn room(&self) -> u64 {
        self.disk.room.saturating_sub(self.most_used - self.disk.used)
    }

    /// Returns how much fuller this disk is than `target`, unless the difference is tolerated.
    fn gap_to(&self, target: &Estimate, goal: Goal) -> Option<u64> {
        let is_narrow = goal == Goal::Locality || self.least_fill() >= FILLING_FROM;
        let tolerance = if is_narrow { NARROW_TOLERANCE } else { TOLERANCE };
        self.least_fill().checked_sub(target.most_fill()).filter(|gap| *gap >= tolerance)
    }
}

pub(crate) fn fill(bytes: u64, size: u64) -> u64 {
    (u128::from(bytes) * u128::from(100 * PERCENT) / u128::from(size.max(1))) as u64
}

/// Returns true if the disks differ by more than the tolerance. Otherwise the goal needs no move. A difference
/// that the failure domains enforce does not count.
pub fn is_uneven(disks: &[DiskUsage], goal: Goal) -> bool {
    let all = || disks.iter().map(Estimate::new);
    BTreeSet::from_iter(disks.iter().map(|disk| disk.saturated_domain)).into_iter().any(|group| {
        let emptiest = all().filter(|it| it.disk.saturated_domain == group).min_by_key(Estimate::most_fill);
        emptiest.is_some_and(|emptiest| {
            let fullest =
                all().filter(|it| emptiest.disk.may_relieve(it.disk)).max_by_key(Estimate::least_fill);
            fullest.is_some_and(|fullest| fullest.gap_to(&emptiest, goal).is_some())
        })
    })
}

/// Plans at most `limit` moves, and at most one per segment. Earlier entries of `segments` are preferred.
/// The plan has exactly the moves that `admit` accepts.
pub fn balance(
    disks: &[DiskUsage],
    segments: &[MovableSegment],
    spread: &Spread,
    goal: Goal,
    limit: usize,
    mut admit: impl FnMut(&BalanceMove) -> Result<(), Busy>,
) -> Vec<BalanceMove> {
    let mut on_disk: BTreeMap<DiskId, Vec<&MovableSegment>> = BTreeMap::new();
    for segment in segments {
        segment.copies.iter().for_each(|copy| on_disk.entry(copy.disk).or_default().push(segment));
    }

    let mut disks: Vec<Estimate> = disks.iter().map(Estimate::new).collect();
    let mut moves = Vec::new();
    let mut refusals = 0;
    while moves.len() < limit && refusals < MAX_REFUSALS {
        // A refused move only waits for its turn. It is no reason to take a copy away from its VM instead.
        let may_leave_vm = goal == Goal::Balance && refusals == 0;
        let Some((segment, from, to)) = next_move(&disks, &mut on_disk, spread, goal, may_leave_vm) else {
            break;
        };

        let planned = BalanceMove { segment: segment.key, from, to };
        let verdict = admit(&planned);

        // Update the estimates. An accepted move may shift up to `bytes`, and a busy target gets no further offers.
        let bytes = if verdict.is_ok() { segment.max_bytes } else { 0 };
        for estimate in &mut disks {
            if estimate.disk.replica == from {
                estimate.least_used = estimate.least_used.saturating_sub(bytes);
            } else if estimate.disk.replica == to {
                estimate.most_used += bytes;
                estimate.is_busy = verdict == Err(Busy::Target);
            }
        }

        // The segment is done with, unless only its target was busy and another one may take it.
        if verdict != Err(Busy::Target) {
            for copy in segment.copies {
                on_disk.entry(copy.disk).or_default().retain(|other| other.key != segment.key);
            }
        }

        match verdict {
            Ok(()) => moves.push(planned),
            Err(_) => refusals += 1,
        }
    }
    moves
}

/// Returns a move from the fullest disk that has a movable copy, to the emptiest disk that can take the copy.
///
/// If `may_leave_vm` is false, no copy leaves the host of its VM. The caller passes false, for example, while other moves
/// only wait for their turn.
fn next_move<'a>(
    disks: &[Estimate],
    on_disk: &mut BTreeMap<DiskId, Vec<&'a MovableSegment<'a>>>,
    spread: &Spread,
    goal: Goal,
    may_leave_vm: bool,
) -> Option<(&'a MovableSegment<'a>, ReplicaRef, ReplicaRef)> {
    let mut sources: Vec<&Estimate> = disks.iter().collect();
    sources.sort_by_cached_key(|source| (Reverse(source.least_fill()), source.disk.replica));
    let mut targets: Vec<&Estimate> =
        disks.iter().filter(|target| target.room() > 0 && !target.is_busy).collect();
    targets.sort_by_cached_key(|target| (target.most_fill(), target.disk.replica));

    sources.into_iter().find_map(|source| {
        let from = source.disk.replica;
        let segments = on_disk.get(&from.disk)?;

        // Find a segment that fits an emptier target. `stays_on` tells which copies must not leave their host. The copy
        // must be smaller than the gap between the two fills, even if both reports err.
        let search = |stays_on: fn(&MovableSegment, HostId) -> bool| {
            let open = targets.iter().filter(|target| target.disk.may_relieve(source.disk));
            let mut emptier = open.map_while(|target| Some((target, source.gap_to(target, goal)?)));
            emptier.find_map(|(target, gap)| {
                let to = target.disk.replica;
                let smaller = target.disk.size.min(source.disk.size);
                let fits = |segment: &&&MovableSegment| {
                    let may_leave = to.host == from.host || !stays_on(segment, from.host);
                    let is_admitted =
                        || spread.admits_move(segment.copies.len(), segment.copies, &from, to.host);
                    let narrows_gap =
                        || fill(segment.max_bytes, smaller) + 2 * USAGE_ERROR_PERCENT * PERCENT < gap;
                    may_leave && is_admitted() && segment.max_bytes <= target.room() && narrows_gap()
                };
                Some((*segments.iter().find(fits)?, from, to))
            })
        };

        // Spare first the hosts of both the VM and the owner, then only the VM's host, and at last neither. Ownership
        // follows the I/O, so the owner's copy is likely to be on the host that uses it.
        let found = search(|segment, host| segment.user == Some(host) || segment.owner == host)
            .or_else(|| search(|segment, host| segment.user == Some(host)))
            .or_else(|| if may_leave_vm { search(|_, _| false) } else { None });

        if found.is_none() {
            // The gaps only shrink during a plan, so another search would fail too.
            on_disk.remove(&from.disk);
        }
        found
    })
}

#[cfg(test)]
#[path = "balance_tests.rs"]
mod tests;
