//! What is left of a set when disks and nodes are gone for good, and the set that goes on with it. A copy is left while
//! its disk has not failed and was not emptied; one that is away or missing may come back. Where a seal quorum is left
//! nothing is lost: it has every acknowledged write. Where fewer are, an acknowledged write may have been on the others
//! only: to go on without it is for an operator to say, never for a plan.

use crate::{ClusterMap, Disk, DiskState};
use alloc::{collections::BTreeMap, collections::BTreeSet, string::String, vec::Vec};
use holdfast_types::{
    DiskId, Epoch, Grant, LogPosition, NodeId, ProcessIncarnation, ReplicaRef, SegmentInfo, seal_quorum,
};

/// Every disk that control knows.
type Disks = BTreeMap<DiskId, Disk>;

/// No disk is lost but those that have failed.
pub(crate) static NO_DISKS: BTreeSet<DiskId> = BTreeSet::new();

/// What the loss of nodes does to a volume, as far as the map knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loss {
    /// Its name.
    pub volume: String,
    /// How many segments it has.
    pub segments: usize,
    /// Of how many so few in-sync copies are left that acknowledged writes may be lost.
    pub in_doubt: usize,
    /// Of how many no in-sync copy is left.
    pub gone: usize,
}

/// What is lost with the disks that have failed.
pub fn losses(map: &ClusterMap) -> Vec<Loss> {
    losses_by(map, |info| survivors(&map.disks, &info.active.set, &NO_DISKS))
}

/// What is lost with these nodes, by a map that may lack the last commands that were answered: that a set that it knows
/// to be granted was activated may be among these, so that what is left of that one counts as well.
pub fn losses_without(map: &ClusterMap, nodes: &BTreeSet<NodeId>) -> Vec<Loss> {
    let lost = map.disks.values().filter(|d| nodes.contains(&d.node)).map(|d| d.id).collect();
    losses_by(map, |info| {
        let pending = info.granted.epoch != info.active.epoch;
        match survivors(&map.disks, &info.active.set, &lost) {
            Survivors::Enough
                if pending && survivors(&map.disks, &info.granted.set, &lost) != Survivors::Enough =>
            {
                Survivors::TooFew
            }
            left => left,
        }
    })
}

/// Of how many segments acknowledged writes may be on this disk only, or on others that have failed as well. A failed disk is
/// not to start anew, thus empty, while there are any: one write that failed is no reason to erase the last copy.
pub fn segments_needing_disk(map: &ClusterMap, disk: DiskId) -> usize {
    let Some(disk) = map.disks.get(&disk) else { return 0 };
    let without = BTreeSet::from([disk.id]);
    let needs = |set: &[ReplicaRef]| {
        let is_in_it = set.iter().any(|r| r.disk == disk.id && r.incarnation == disk.incarnation);
        is_in_it && survivors(&map.disks, set, &without) != Survivors::Enough
    };
    map.segments.values().filter(|info| needs(&info.active.set)).count()
}

fn losses_by(map: &ClusterMap, left: impl Fn(&SegmentInfo) -> Survivors) -> Vec<Loss> {
    let loss = |volume: &crate::Volume| {
        let left: Vec<Survivors> = map.segments_of(volume.id).map(|info| left(info)).collect();
        let count = |which| left.iter().filter(|l| **l == which).count();
        Loss {
            volume: volume.name.clone(),
            segments: left.len(),
            in_doubt: count(Survivors::TooFew),
            gone: count(Survivors::None),
        }
    };
    map.volumes.values().map(loss).filter(|l| l.in_doubt + l.gone > 0).collect()
}

/// How much of S is left.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Survivors {
    /// A seal quorum, which has every acknowledged write.
    Enough,
    /// Fewer.
    TooFew,
    /// No copy that was in sync.
    None,
}

/// How much of a set is left without these disks.
pub(crate) fn survivors(disks: &Disks, set: &[ReplicaRef], lost: &BTreeSet<DiskId>) -> Survivors {
    match remaining(disks, set, lost).count() {
        0 => Survivors::None,
        rest if rest < seal_quorum(set.len()) => Survivors::TooFew,
        _ => Survivors::Enough,
    }
}

fn remaining<'a>(
    disks: &'a Disks,
    set: &'a [ReplicaRef],
    lost: &'a BTreeSet<DiskId>,
) -> impl Iterator<Item = ReplicaRef> + 'a {
    let has_content = |copy: &&ReplicaRef| {
        let disk = disks.get(&copy.disk).filter(|d| !lost.contains(&d.id));
        disk.is_some_and(|d| d.incarnation == copy.incarnation && d.state != DiskState::Failed)
    };
    set.iter().filter(has_content).copied()
}

/// What is left of S, which is something, is S from now on. The copies that are gone return only empty, so that none of
/// them meets a log that went on without what it had.
pub(crate) fn shrink_to_survivors(disks: &Disks, info: &mut SegmentInfo) {
    info.active.set = remaining(disks, &info.active.set, &NO_DISKS).collect();
    assert!(!info.active.set.is_empty(), "S is never empty");
    // A copy that lagged is behind the START record that a write quorum had.
    info.active.tail = LogPosition::ZERO;
}

/// A grant of S, `after` the one that stands, to nobody that runs: the next one follows it as after any owner's death.
pub(crate) fn disown(info: &mut SegmentInfo, after: u64) {
    let set = info.active.set.clone();
    let owner = set.first().map_or(info.granted.owner, |r| r.node);
    let epoch = Epoch(info.granted.epoch.0 + after);
    info.granted = Grant { epoch, owner, owner_incarnation: ProcessIncarnation(0), set };
}
