//! Computes which copies of an in-sync set S survive the permanent loss of disks and hosts.
//!
//! A copy survives unless its disk is lost or was emptied; an unreachable, missing or failed disk may return. A
//! seal quorum is enough copies to overlap every write quorum, so a surviving seal quorum has every
//! acknowledged write. With fewer survivors, an acknowledged write may have existed only on the lost copies.
//! Only an operator, never a planner, may decide to continue in that case.

use crate::segments::damage::copy_to_salvage;
use crate::{ClusterMap, CopyCondition, Disk, Format};
use alloc::{collections::BTreeMap, collections::BTreeSet, string::String, sync::Arc, vec::Vec};
use holdfast_types::{
    DiskId, Epoch, Grant, HostId, LogPosition, ProcessIncarnation, ReplicaRef, SegmentId, SegmentInfo,
    seal_quorum,
};

/// All disks in the cluster map.
type Disks = BTreeMap<DiskId, Disk>;

/// An empty set for the `lost` argument of `survivors`. Only disks that the map already shows as lost or
/// emptied then count as lost.
pub(crate) static NO_DISKS: BTreeSet<DiskId> = BTreeSet::new();

/// The effect of lost hosts or disks on one volume, according to the cluster map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// Name of the volume.
    pub volume: String,
    /// Total number of segments in the volume.
    pub segments: usize,
    /// Number of segments whose surviving in-sync copies may lack acknowledged writes. A write needs only a
    /// quorum, so it may have reached only the lost copies.
    pub in_doubt: usize,
    /// Number of segments with no surviving in-sync copy.
    pub gone: usize,
}

/// Returns the volumes that have or may have lost data because of lost disks.
pub fn losses(map: &ClusterMap) -> Vec<Loss> {
    let segments = map.segments_to_repair().filter(|info| map.best_stray_copy(info).is_none());
    losses_by(map, segments, |info| survivors(&map.disks, &info.active.set, &NO_DISKS))
}

/// Returns the volumes that would or might lose data if `hosts` were permanently lost.
///
/// Checks each segment's granted in-sync set as well as its active one. The map may lack the last committed
/// commands, so a pending grant may in fact have been activated.
pub fn losses_without(map: &ClusterMap, hosts: &BTreeSet<HostId>) -> Vec<Loss> {
    let lost = map.disks.values().filter(|d| hosts.contains(&d.host)).map(|d| d.id).collect();
    losses_by(map, map.segments.values(), |info| {
        let pending = info.granted.epoch != info.active.epoch;
        match survivors(&map.disks, &info.active.set, &lost) {
            Survivors::Enough
                if is_exchanging(info)
                    || pending && survivors(&map.disks, &info.granted.set, &lost) != Survivors::Enough =>
            {
                Survivors::TooFew
            }
            left => left,
        }
    })
}

/// Returns true if the pending grant exchanges a copy for another one. If that grant was in fact
/// activated, the old copy lacks writes although its host survives.
pub(crate) fn is_exchanging(info: &SegmentInfo) -> bool {
    let exceeds = |set: &[ReplicaRef], other: &[ReplicaRef]| {
        set.iter().any(|copy| other.iter().all(|known| known.disk != copy.disk))
    };
    exceeds(&info.granted.set, &info.active.set) && exceeds(&info.active.set, &info.granted.set)
}

/// Counts the segments whose acknowledged writes may exist only on this disk or on lost disks.
pub(crate) fn last_copies_on(map: &ClusterMap, disk: &Disk) -> usize {
    let without = BTreeSet::from([disk.id]);
    let needs = |info: &SegmentInfo| {
        let set = &info.active.set;
        let has_last_complete_copy = || {
            copy_to_salvage(map, info, &without).is_some()
                && !map.has_condition(info.key.segment, disk.id, CopyCondition::Damaged)
        };
        set.iter().any(|r| r.disk == disk.id && r.incarnation == disk.incarnation)
            && (survivors(&map.disks, set, &without) != Survivors::Enough || has_last_complete_copy())
    };
    map.segments.on_host(disk.host).filter(|info| needs(info)).count()
}

fn losses_by<'a>(
    map: &ClusterMap,
    segments: impl Iterator<Item = &'a Arc<SegmentInfo>>,
    left: impl Fn(&SegmentInfo) -> Survivors,
) -> Vec<Loss> {
    let mut losses = BTreeMap::new();
    for (info, left) in segments.map(|info| (info, left(info))).filter(|(_, left)| *left != Survivors::Enough)
    {
        let Some(volume) = map.volumes.get(&info.key.segment.volume) else { continue };
        let loss = losses.entry(volume.id).or_insert_with(|| Loss {
            volume: volume.name.clone(),
            segments: map.segments.of_volume(volume.id).len(),
            in_doubt: 0,
            gone: 0,
        });
        loss.in_doubt += usize::from(left == Survivors::TooFew);
        loss.gone += usize::from(left == Survivors::None);
    }
    losses.into_values().collect()
}

/// A classification of how many copies of an in-sync set S survive. The threshold is the seal quorum: enough
/// copies to overlap every write quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Survivors {
    /// A seal quorum survives and has every acknowledged write.
    Enough,
    /// Some copies survive, but fewer than a seal quorum.
    TooFew,
    /// No in-sync copy survives.
    None,
}

/// Classifies the part of `set` that survives without the `lost` disks.
pub(crate) fn survivors(disks: &Disks, set: &[ReplicaRef], lost: &BTreeSet<DiskId>) -> Survivors {
    match remaining(disks, set, lost).count() {
        0 => Survivors::None,
        rest if rest < seal_quorum(set.len()) => Survivors::TooFew,
        _ => Survivors::Enough,
    }
}

/// Returns the copies of `set` that survive without the `lost` disks.
pub(crate) fn remaining<'a>(
    disks: &'a Disks,
    set: &'a [ReplicaRef],
    lost: &'a BTreeSet<DiskId>,
) -> impl Iterator<Item = ReplicaRef> + 'a {
    let has_content = |copy: &&ReplicaRef| {
        let disk = disks.get(&copy.disk).filter(|d| !lost.contains(&d.id));
        disk.is_some_and(|d| d.incarnation == copy.incarnation && !d.is_lost())
    };
    set.iter().filter(has_content).copied()
}

/// Returns the surviving copies of the in-sync set S, if they are too few to have every acknowledged write.
pub(crate) fn too_few_survivors(map: &ClusterMap, info: &SegmentInfo) -> Option<Vec<ReplicaRef>> {
    let too_few = survivors(&map.disks, &info.active.set, &NO_DISKS) == Survivors::TooFew;
    too_few.then(|| remaining(&map.disks, &info.active.set, &NO_DISKS).collect())
}

/// Shrinks the in-sync set S to `set`, which must not be empty. The caller must then call [`disown`].
///
/// These copies may lack records that other members have applied, and will reuse their LSNs. The other members
/// therefore get a tombstone and start again empty. So does a lost copy, whose disk an operator may take back.
pub(crate) fn continue_with(map: &mut ClusterMap, segment: SegmentId, set: Vec<ReplicaRef>) {
    assert!(!set.is_empty(), "S is never empty");
    let Some(info) = map.segments.get(&segment) else { return };
    let key = info.key;
    let members: Vec<_> = match map.format >= Format::V0_2 {
        true => info.members.clone(),
        false => remaining(&map.disks, &info.members, &NO_DISKS).collect(),
    };
    for copy in members.into_iter().filter(|copy| !set.contains(copy)) {
        map.add_tombstone(key, copy);
    }
    map.segments.update(segment, |info| {
        info.active.set = set;
        // Reset the recorded position of the epoch's START record, because the next activation must exceed
        // that position. A lagging survivor may never have received the record.
        info.active.tail = LogPosition::ZERO;
    });
}

/// Leaves the segment without a live owner, so that a normal takeover follows. Raises the granted epoch by
/// `after` and grants the active set to daemon incarnation zero, which never runs.
pub(crate) fn disown(map: &mut ClusterMap, segment: SegmentId, after: u64) {
    map.segments.update(segment, |info| {
        let set = info.active.set.clone();
        let owner = set.first().map_or(info.granted.owner, |r| r.host);
        let epoch = Epoch(info.granted.epoch.0 + after);
        info.granted = Grant { epoch, owner, owner_incarnation: ProcessIncarnation(0), set };
    });
}
