//! Command handlers for volumes. Copies are placed when the command is applied, using only the map,
//! so every host computes the same placement.

pub(crate) mod copies;
pub(crate) mod space;

use crate::apply::{Changed, Outcome, check_name};
use crate::volumes::space::Room;
use crate::{
    ClusterMap, CommandError, MAX_COPIES, MAX_VOLUME_BYTES, OVERCOMMIT, ObjectType, SingleResult, Subject,
    UnixSeconds, Volume, VolumeSpace, pools::candidates::candidates, snapshots,
};
use alloc::{collections::BTreeMap, format, string::String, sync::Arc, vec::Vec};
use holdfast_placement::mix;
use holdfast_placement::{Capacity, PlaceError, Placement, place_segments};
use holdfast_types::{
    ActiveConfig, BLOCK_BYTES, ClusterId, DiskId, Epoch, Grant, HostId, Lineage, LogPosition, ReplicaRef,
    SEGMENT_BYTES, SegmentId, SegmentIncarnation, SegmentInfo, SegmentKey, SnapshotId, VolumeId,
};

/// A volume to be created.
pub(crate) struct NewVolume {
    pub(crate) name: String,
    pub(crate) size: u64,
    pub(crate) copies: u8,
    pub(crate) pool: String,
    pub(crate) created: UnixSeconds,
    /// The snapshot of which the volume is a clone.
    pub(crate) origin: Option<SnapshotId>,
    /// The host of the volume's VM, which should get a copy of each segment.
    pub(crate) near: Option<HostId>,
    /// For a volume that a restore fills, the [`ClusterMap::uncounted_bytes`] of its original.
    pub(crate) restored: Option<u64>,
}

/// Creates a volume and places its segments. A clone must be at least as large as its origin.
pub(crate) fn create(map: &mut ClusterMap, new: NewVolume) -> Outcome {
    check_name("volume", &new.name)?;
    check_blocks(new.size)?;
    crate::apply::check_limit("volumes", map.volumes.len(), crate::MAX_VOLUME_COUNT)?;
    check_copies(new.copies)?;
    check_rooms(map, new.copies)?;
    if map.volume_named(&new.name).is_some() {
        return Err(CommandError::NameTaken { what: ObjectType::Volume, name: new.name });
    }
    if !map.pools.contains_key(&new.pool) {
        return Err(CommandError::NoSuchName { what: ObjectType::Pool, name: new.pool });
    }

    let id = VolumeId(map.next_volume);
    let inherited = new.origin.map(|origin| snapshots::check_origin(map, origin)).transpose()?.unwrap_or(0);
    if new.size < inherited {
        return Err(CommandError::CannotShrink { name: new.name, current: inherited, asked: new.size });
    }
    match new.restored {
        None => check_capacity(map, &new.pool, new.copies, (new.size, inherited), None)?,
        // Nobody can choose the size of a restore. Its task fails if the data does not fit.
        Some(_) if new.size <= MAX_VOLUME_BYTES => {}
        Some(_) => return Err(bad_size(new.size)),
    }

    // Place and add all segments, from index 0 on.
    let plan = plan_segments(map, &new.pool, new.copies, 0, new.size, new.near)?;

    map.next_volume += 1;
    let unique_id = unique_id(map.cluster, id);
    add_segments(map, id, new.copies, 0, plan);

    let NewVolume { name, size, copies, pool, created, origin, restored, .. } = new;
    let space = VolumeSpace { uncounted_bytes: restored.unwrap_or(0).min(size), ..VolumeSpace::default() };
    if origin.is_some() {
        map.lineages.insert(id, Lineage { origin, ..Lineage::default() }.into());
    }
    map.volumes.insert(
        id,
        Volume {
            id,
            name,
            size,
            pool,
            copies,
            unique_id,
            created,
            former_name: None,
            space: space.into(),
            departures: Default::default(),
            clients: Vec::new(),
            has_inherited_clients: false,
        },
    );
    Ok((SingleResult::Volume(id), Changed::Yes))
}

pub(crate) fn resize(map: &mut ClusterMap, volume: VolumeId, size: u64) -> Outcome {
    let v = map.volumes.get(&volume).ok_or(CommandError::NoSuchVolume(volume))?;
    check_blocks(size)?;
    if size < v.size {
        return Err(CommandError::CannotShrink { name: v.name.clone(), current: v.size, asked: size });
    }
    if size == v.size {
        return Ok((SingleResult::Done, Changed::No));
    }
    crate::images::check_not_of_template(map, volume)?;
    // The next run of an import would not recognise a volume of another size.
    map.vm_with_disk(volume).map_or(Ok(()), |vm| map.check_import_is_over(vm))?;

    let have = segment_count(v.size);
    let copies = v.copies;
    check_capacity(map, &v.pool, copies, (size, map.uncounted_bytes(v)), Some(volume))?;
    let near = map.vm_with_disk(volume).and_then(|vm| vm.data_host());
    let plan = plan_segments(map, &v.pool, copies, have, size, near)?;
    add_segments(map, volume, copies, have, plan);
    if let Some(v) = map.volumes.get_mut(&volume) {
        v.size = size;
    }
    Ok((SingleResult::Done, Changed::Yes))
}

pub(crate) fn delete(map: &mut ClusterMap, volume: VolumeId) -> Outcome {
    snapshots::check_exists(map, Subject::Volume(volume))?;
    check_unattached(map, volume)?;
    delete_unused(map, volume)
}

/// Fails if a VM or an image uses the volume, or if initiators have reserved it.
pub(crate) fn check_unattached(map: &ClusterMap, volume: VolumeId) -> Result<(), CommandError> {
    match map.used_by(volume).zip(map.volumes.get(&volume)) {
        Some((used_by, v)) => Err(CommandError::VolumeUsed { name: v.name.clone(), used_by }),
        None => check_unreserved(map, volume),
    }
}

/// Fails if the volume has a SCSI reservation or keys. Their owners rely on the volume even while they are logged out.
pub(crate) fn check_unreserved(map: &ClusterMap, volume: VolumeId) -> Result<(), CommandError> {
    match map.volumes.get(&volume).filter(|_| map.is_reserved(volume)) {
        Some(v) => Err(CommandError::VolumeReserved { name: v.name.clone() }),
        None => Ok(()),
    }
}

/// Deletes a volume without checking whether a VM or image uses it. If it has clones, it stays hidden in the map
/// until they are deleted too.
pub(crate) fn delete_unused(map: &mut ClusterMap, volume: VolumeId) -> Outcome {
    if !map.volumes.contains_key(&volume) {
        return Err(CommandError::NoSuchVolume(volume));
    }
    hide(map, volume);
    map.rollbacks.remove(&volume);
    snapshots::remove_all(map, volume);
    drop_if_unneeded(map, volume);
    Ok((SingleResult::Done, Changed::Yes))
}

/// Makes a volume inaccessible to its clients, and frees its name.
pub(crate) fn hide(map: &mut ClusterMap, volume: VolumeId) {
    if let Some(v) = map.volumes.get_mut(&volume).filter(|v| !v.is_hidden()) {
        v.former_name = Some(v.name.clone());
        v.name = format!("{}~{}", v.name, volume.0);
    }
    map.sessions.retain(|key, _| key.volume != volume);
    map.forget_schedules(Subject::Volume(volume));
}

/// Removes a hidden volume that is not in the bin and has no clones. Its own origin may then be unneeded too,
/// and so may that of a flattened clone which stays.
pub(crate) fn drop_if_unneeded(map: &mut ClusterMap, volume: VolumeId) {
    let is_needed = map.volumes.get(&volume).is_none_or(|v| !v.is_hidden())
        || map.lineages.get(&volume).is_some_and(|lineage| !lineage.snapshots.is_empty())
        || map.bin.values().any(|entry| entry.volumes.contains(&volume));
    if is_needed {
        return snapshots::release_unread_origin(map, volume);
    }
    map.volumes.remove(&volume);
    for info in map.segments.remove_volume(volume) {
        map.copy_reports.remove(&info.key.segment);
        map.unreadable_segments.remove(&info.key.segment);
        map.balancing.remove(&info.key.segment);
        map.differences.remove(&info.key.segment);
        // List only the segment's members in the tombstone, because no other live copy exists. A copy that
        // appears only in the in-sync set S was lost with an earlier incarnation of its disk.
        info.members.iter().for_each(|copy| map.add_tombstone(info.key, *copy));
    }
    map.writers.remove(&volume);
    map.reservations.remove(&volume);
    let origin = map.lineages.remove(&volume).and_then(|lineage| lineage.origin);
    snapshots::delete_if_nameless(map, origin);
}

pub(crate) fn segment_freed(
    map: &mut ClusterMap,
    segment: SegmentKey,
    disk: DiskId,
    map_version: u64,
) -> Outcome {
    let Some(tombstone) = map.tombstones.get_mut(&segment) else {
        // No tombstone exists. If the segment is deleted or the disk is no longer a member, the copy was
        // already freed, so accept the report as a retry. This is safe because segment IDs are never reused.
        let member = |s: &Arc<SegmentInfo>| s.key != segment || s.members.iter().any(|m| m.disk == disk);
        return match map.segments.get(&segment.segment).is_some_and(member) {
            true => Err(CommandError::NoSuchTombstone(segment)),
            false => Ok((SingleResult::Done, Changed::No)),
        };
    };
    // The report may concern an earlier copy on this disk. The host reports again once it sees this tombstone.
    if map_version < tombstone.since {
        return Ok((SingleResult::Done, Changed::No));
    }
    let before = tombstone.copies.len();
    tombstone.copies.retain(|c| c.disk != disk);
    let changed = if tombstone.copies.len() == before { Changed::No } else { Changed::Yes };
    if tombstone.copies.is_empty() {
        map.tombstones.remove(&segment);
    }
    if matches!(changed, Changed::Yes) {
        crate::segments::apply::differences::copy_emptied(map, segment, disk);
    }
    Ok((SingleResult::Done, changed))
}

fn check_copies(copies: u8) -> Result<(), CommandError> {
    match copies {
        1..=MAX_COPIES => Ok(()),
        _ => Err(CommandError::BadCopies { copies, max: MAX_COPIES }),
    }
}

/// Refuses a third copy in two rooms. One room would have a write quorum, and could acknowledge a write alone.
fn check_rooms(map: &ClusterMap, copies: u8) -> Result<(), CommandError> {
    match map.has_two_rooms() && copies > map.default_copies() {
        true => Err(CommandError::TooManyCopiesForTwoRooms { copies }),
        false => Ok(()),
    }
}

fn check_blocks(size: u64) -> Result<(), CommandError> {
    match size != 0 && size.is_multiple_of(BLOCK_BYTES as u64) {
        true => Ok(()),
        false => Err(bad_size(size)),
    }
}

fn bad_size(size: u64) -> CommandError {
    CommandError::BadSize { size, block: BLOCK_BYTES as u64, max: MAX_VOLUME_BYTES }
}

fn segment_count(size: u64) -> u32 {
    // The cast cannot truncate: `MAX_VOLUME_BYTES` keeps the count far below `u32::MAX`.
    size.div_ceil(SEGMENT_BYTES) as u32
}

/// Checks a volume size against the pool's overcommit limit and against `MAX_VOLUME_BYTES`. Volumes are
/// thin-provisioned, so a pool may be overcommitted. Deleted volumes and [`ClusterMap::uncounted_bytes`] do not
/// count. Neither does the space that a large failure domain cannot use.
///
/// If both limits are exceeded, the error reports the pool's limit. Otherwise a user could reduce the size to
/// `MAX_VOLUME_BYTES` and be rejected again.
fn check_capacity(
    map: &ClusterMap,
    pool: &str,
    copies: u8,
    (size, inherited): (u64, u64),
    instead_of: Option<VolumeId>,
) -> Result<(), CommandError> {
    let raw: u64 = map.disks.values().filter(|d| d.pool == pool).map(|d| d.size).fold(0, u64::saturating_add);
    let usable = map.usable_bytes(pool, copies, |disk| disk.size);
    let others =
        map.volumes.values().filter(|v| v.pool == pool && Some(v.id) != instead_of && !v.is_hidden());
    // Compute in raw bytes over all copies, because volumes in a pool may have different numbers of copies.
    let used_raw: u128 =
        others.map(|v| u128::from(v.size - map.uncounted_bytes(v)) * u128::from(v.copies)).sum();
    let asked_raw = u128::from(size - inherited) * u128::from(copies);
    let limit_raw = u128::from(usable) * u128::from(OVERCOMMIT);
    let fits_pool = used_raw + asked_raw <= limit_raw;

    // Skip the overcommit check for a pool without disks. Placement then fails with a clearer error about the missing
    // disks.
    let has_no_disks = usable == 0;
    if fits_pool || has_no_disks {
        return if size <= MAX_VOLUME_BYTES { Ok(()) } else { Err(bad_size(size)) };
    }

    let per_copy = |raw: u128| u64::try_from(raw / u128::from(copies)).unwrap_or(u64::MAX);
    let pool = pool.into();
    let [used, limit] = [used_raw, limit_raw].map(per_copy);
    Err(match per_copy(usable.into()) < per_copy(raw.into()) {
        true => CommandError::DomainTooSmall { pool, asked: size, used, limit, copies },
        false => {
            CommandError::PoolTooSmall { pool, asked: size, used, limit, raw, copies, overcommit: OVERCOMMIT }
        }
    })
}

/// Places the segments of a volume of `size` bytes, from the index `first` on.
pub(crate) fn plan_segments(
    map: &ClusterMap,
    pool: &str,
    copies: u8,
    first: u32,
    size: u64,
    near: Option<HostId>,
) -> Result<Vec<Placement>, CommandError> {
    let owned = map.owned_by_host();
    let candidates = candidates(map, pool);
    let room = Room::new(map);
    let lengths =
        (first..segment_count(size)).map(|index| SEGMENT_BYTES.min(size - u64::from(index) * SEGMENT_BYTES));

    // The disks of a host share its memory, which limits their headroom: the number of new copies that they may get.
    let mut disks_per_host: BTreeMap<HostId, u64> = BTreeMap::new();
    candidates.iter().for_each(|disk| *disks_per_host.entry(disk.replica.host).or_default() += 1);
    let awaited = map.awaited_snapshots();
    let headroom = |copy: ReplicaRef| {
        map.headroom(copy.disk, disks_per_host[&copy.host], awaited.get(&copy.disk).copied().unwrap_or(0))
    };
    let capacity = |copy: ReplicaRef| Capacity { bytes: room.on(copy.disk), copies: headroom(copy).copies };

    let spread = map.spread(pool);
    place_segments(&candidates, &spread, capacity, &owned, usize::from(copies), lengths, near).map_err(
        |error| match error {
            PlaceError::TooFewHosts { need, have, up, need_up } => {
                CommandError::NotEnoughDisks { pool: pool.into(), copies, need, have, up, need_up }
            }
            PlaceError::TooFewDomains { have, up } => {
                let limit = spread.limit(copies.into());
                CommandError::NotEnoughDomains { pool: pool.into(), copies, limit, have, up }
            }
            PlaceError::TooManyCopies(copy) => headroom(copy).refusal(map),
        },
    )
}

fn add_segments(map: &mut ClusterMap, volume: VolumeId, copies: u8, first: u32, plan: Vec<Placement>) {
    for (index, members) in (first..).zip(plan) {
        let segment = SegmentId { volume, index };
        let owner = members[0].host;
        // The lookup cannot panic, because copies are placed only on hosts that are in the map.
        let owner_incarnation = map.hosts[&owner].incarnation;
        let info = SegmentInfo {
            key: SegmentKey { segment, incarnation: SegmentIncarnation(1) },
            active: ActiveConfig { epoch: Epoch(0), set: members.clone(), tail: LogPosition::ZERO },
            granted: Grant { epoch: Epoch(1), owner, owner_incarnation, set: members.clone() },
            members,
            min_copies: copies::min_copies(copies),
        };
        map.segments.insert(info);
    }
}

/// Derives an ID from the cluster and the volume, so that initiators can distinguish volumes of different
/// clusters.
fn unique_id(cluster: ClusterId, volume: VolumeId) -> u64 {
    mix((cluster.0 >> 64) as u64 ^ cluster.0 as u64, volume.0)
}
