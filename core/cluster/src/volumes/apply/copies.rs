//! The command handler that changes the number of copies (docs/design/copies.md#moves).
//!
//! New copies are placed at once, as learners that the owners resync. Surplus copies leave like the old copy of a move
//! ([`crate::segments::evacuate`]).

use super::{check_capacity, check_copies, check_rooms, space};
use crate::apply::{Changed, Outcome};
use crate::disks::headroom::Headroom;
use crate::segments::evacuate::is_available;
use crate::segments::replace::Targets;
use crate::volumes::space::Room;
use crate::{ClusterMap, CommandError, SingleResult, Subject, Volume, snapshots};
use alloc::{collections::BTreeSet, vec, vec::Vec};
use holdfast_placement::replacement;
use holdfast_types::{DiskId, HostId, ReplicaRef, SegmentInfo, VolumeId, seal_quorum};

/// Sets the number of copies for a volume, or for all volumes of a VM. Origins with fewer copies are raised too, because
/// their clones read from them. Lowering the number needs `may_lower`, and includes the [`followers`].
pub(crate) fn set_copies(map: &mut ClusterMap, subject: Subject, copies: u8, may_lower: bool) -> Outcome {
    check_copies(copies)?;

    // A deleted volume may still be the origin of clones.
    let subject_volumes = match subject {
        Subject::Volume(volume) if map.volumes.contains_key(&volume) => vec![volume],
        _ => snapshots::check_exists(map, subject).map(|()| map.volumes_of(subject))?,
    };
    let inherited = subject_volumes.iter().flat_map(|volume| origins(map, *volume));
    let weaker = inherited.filter(|origin| map.volumes[origin].copies < copies);
    let asked: BTreeSet<_> = subject_volumes.iter().copied().chain(weaker).collect();
    let followers = &followers(map, &subject_volumes, copies) - &asked;
    let changing = &asked | &followers;

    // Work on a copy, because a refusal must leave the map unchanged.
    let mut next = map.clone();
    let mut changed = Changed::No;
    let mut room = Room::new(map);
    for volume in
        asked.iter().chain(&followers).map(|id| &map.volumes[id]).filter(|volume| volume.copies != copies)
    {
        if map.has_difference(volume.id) {
            return Err(CommandError::CopiesDiffer { name: volume.name.clone() });
        }
        if copies > volume.copies {
            check_rooms(map, copies)?;
            add_members(&mut next, &mut room, volume, copies)?;
        } else {
            check_lowering(map, volume, copies, &changing)?;
            if !may_lower {
                return Err(CommandError::WouldLower { name: volume.name.clone(), copies: volume.copies });
            }
        }

        next.volumes.entry(volume.id).and_modify(|volume| volume.copies = copies);
        next.balancing.retain(|segment, _| segment.volume != volume.id);
        for info in map.segments_of(volume.id) {
            next.segments.update(info.key.segment, |info| update_min_copies(info, copies));
        }
        changed = Changed::Yes;
    }

    *map = next;
    Ok((SingleResult::Done, changed))
}

/// Returns the minimum size of the in-sync set S: 2 of 3 copies, 1 of 2, 1 of 1. Below this size, writes wait
/// (replication.md H22).
pub(crate) const fn min_copies(copies: u8) -> u8 {
    copies.div_ceil(2)
}

/// Adapts a segment's minimum to its volume's number of copies. The minimum rises only as new copies come into sync,
/// so that no write waits for them.
pub(crate) fn update_min_copies(info: &mut SegmentInfo, copies: u8) {
    let reached = min_copies(copies.min(info.active.set.len() as u8));
    info.min_copies = info.min_copies.clamp(reached, min_copies(copies));
}

/// Returns the volumes from which a clone or its snapshots inherit blocks, the nearest first.
fn origins(map: &ClusterMap, clone: VolumeId) -> impl Iterator<Item = VolumeId> {
    let origin = |volume: &VolumeId| Some(map.lineages.get(volume)?.origin?.volume);
    core::iter::successors(origin(&clone), origin)
}

/// Returns the deleted volumes that go down to two copies together with `lowered`, in a cluster with two rooms.
///
/// These are the deleted origins of `lowered`, and the deleted clones of both. They would otherwise keep a third copy that
/// no list of volumes shows. A volume keeps its copies while a clone that is not deleted has more than two.
fn followers(map: &ClusterMap, lowered: &[VolumeId], copies: u8) -> BTreeSet<VolumeId> {
    if !map.has_two_rooms() || copies != map.default_copies() {
        return BTreeSet::new();
    }

    let clones = || map.clones().map(|(clone, _)| clone);
    let has_more = |id: &VolumeId| map.volumes[id].copies > copies;
    let is_deleted = |id: &VolumeId| map.volumes[id].is_hidden();
    let stronger = clones().filter(|id| has_more(id) && !is_deleted(id) && !lowered.contains(id));
    let needed = BTreeSet::from_iter(stronger.flat_map(|clone| origins(map, clone)));
    let may_follow = |id: &VolumeId| has_more(id) && is_deleted(id) && !needed.contains(id);

    let above = BTreeSet::from_iter(lowered.iter().flat_map(|id| origins(map, *id)).filter(may_follow));
    let is_lowered = |id: VolumeId| lowered.contains(&id) || above.contains(&id);
    let below = clones().filter(|id| may_follow(id) && origins(map, *id).any(is_lowered));
    below.chain(above.iter().copied()).collect()
}

fn check_lowering(
    map: &ClusterMap,
    volume: &Volume,
    copies: u8,
    changing: &BTreeSet<VolumeId>,
) -> Result<(), CommandError> {
    let name = volume.name.clone();
    let clones = map.clones().map(|(clone, _)| &map.volumes[&clone]);
    let stronger = clones.filter(|clone| clone.copies > copies && !changing.contains(&clone.id));
    let blocking = stronger.filter(|clone| origins(map, clone.id).any(|o| o == volume.id));
    // In two rooms a deleted clone follows its own clones, so the operator must begin with these.
    let has_two_rooms = map.has_two_rooms();
    if let Some(clone) = blocking.min_by_key(|clone| has_two_rooms && clone.is_hidden()) {
        return Err(CommandError::CloneHasMoreCopies {
            name,
            clone: clone.name.clone(),
            copies: clone.copies,
        });
    }
    let is_ready = |info: &SegmentInfo| {
        let segment = info.key.segment;
        let set = &info.active.set;
        let available = set.iter().filter(|copy| is_available(map, info, copy)).count();
        available >= seal_quorum(set.len()).max(copies.into()) && !map.unreadable_segments.contains(&segment)
    };
    match map.segments_of(volume.id).filter(|info| !is_ready(info)).count() {
        0 => Ok(()),
        segments => Err(CommandError::TooFewInSync { name, segments }),
    }
}

/// Adds learners until each segment of the volume has members on `copies` hosts.
fn add_members(
    map: &mut ClusterMap,
    room: &mut Room,
    volume: &Volume,
    copies: u8,
) -> Result<(), CommandError> {
    // A disk's headroom is the number of new copies that its journal and its host's memory allow. It depends on `awaited`,
    // the snapshots that the disk's new copies have yet to receive.
    let mut targets = Targets::new(map, &volume.pool);
    let mut awaited = map.awaited_snapshots();
    let snapshots = map.snapshot_count(volume.id);

    for info in map.segments_of(volume.id).cloned().collect::<Vec<_>>() {
        let segment = info.key.segment;
        let mut hosts: Vec<_> =
            BTreeSet::from_iter(info.members.iter().map(|m| m.host)).into_iter().collect();
        while hosts.len() < copies.into() {
            let headroom = |disk: DiskId| map.headroom(disk, 1, awaited.get(&disk).unwrap_or(&0) + snapshots);
            let to = place(map, (room, headroom), volume, &info, &targets, &hosts, copies)?;

            *awaited.entry(to.disk).or_default() += snapshots;
            targets.disks.iter_mut().filter(|disk| disk.replica == to).for_each(|disk| disk.copies += 1);
            room.promise(to.disk, map.max_copy_bytes(segment));
            map.segments.update(segment, |info| info.members.push(to));
            space::copy_begun(map, segment, to.disk);
            hosts.push(to.host);
        }
    }

    // A deleted volume does not count towards the pool's capacity.
    let sizes = (volume.size, map.uncounted_bytes(volume));
    if volume.is_hidden() {
        Ok(())
    } else {
        check_capacity(map, &volume.pool, copies, sizes, Some(volume.id))
    }
}

/// Chooses the disk for a further copy of a segment that has members on `hosts`.
///
/// `headroom` tells how many new copies a disk's journal and its host's memory allow. If no disk qualifies, the error
/// explains why the disks that came closest do not.
fn place(
    map: &ClusterMap,
    (room, headroom): (&Room, impl Fn(DiskId) -> Headroom),
    volume: &Volume,
    info: &SegmentInfo,
    Targets { disks, spread }: &Targets,
    hosts: &[HostId],
    copies: u8,
) -> Result<ReplicaRef, CommandError> {
    let bytes = map.max_copy_bytes(info.key.segment);
    let admits = |host| spread.admits(copies.into(), hosts, host);
    let on_other_hosts = || disks.iter().filter(|disk| admits(disk.replica.host));
    let usable = || on_other_hosts().filter(|disk| disk.up && !map.has_tombstone(info.key, &disk.replica));
    let roomy = || usable().filter(|disk| room.on(disk.replica.disk) >= bytes);
    let eligible = roomy().filter(|disk| headroom(disk.replica.disk).copies > 0);

    replacement(eligible, &info.members[0], admits, false, |_| Some(0)).ok_or_else(|| {
        if let Some(full) = roomy().map(|disk| headroom(disk.replica.disk)).find(|spare| spare.copies == 0) {
            return full.refusal(map);
        }

        let roomiest = usable().map(|disk| disk.replica.disk).max_by_key(|disk| room.on(*disk));
        if let Some(shortage) = roomiest.and_then(|disk| room.shortage(disk, bytes)) {
            return CommandError::NoSpace(shortage.into());
        }

        if on_other_hosts().any(|disk| disk.up) {
            return CommandError::CopiesAreFreed { name: volume.name.clone() };
        }

        let down = BTreeSet::from_iter(on_other_hosts().map(|disk| disk.replica.host)).len();
        let pool = volume.pool.clone();
        let need = usize::from(copies);
        let up = hosts.len();
        if disks.iter().any(|disk| !hosts.contains(&disk.replica.host) && !admits(disk.replica.host)) {
            let have = need.min(up + down);
            return CommandError::NotEnoughDomains { pool, copies, limit: spread.limit(need), have, up };
        }
        CommandError::NotEnoughDisks { pool, copies, need, have: up + down, up, need_up: need }
    })
}
