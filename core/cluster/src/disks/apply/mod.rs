//! Command handlers for the life cycle of disks.
//!
//! A disk in a new incarnation stays a member of its segments, and its copies must be resynced. These copies
//! are not in the in-sync set S until a grant lists them (replication.md H5, H20, H21).

pub(crate) mod errors;
pub(crate) mod wear;

use crate::apply::{Changed, Outcome, check_limit, check_path, set};
use crate::hosts::expel::check_not_expelled;
use crate::hosts::{count_segments_with_copy, forget_tombstones};
use crate::volumes::apply::space;
use crate::{
    ClusterMap, CommandError, Disk, DiskErrors, DiskState, Encryption, MAX_DISKS, MAX_RECLAIMABLE,
    ObjectType, Reclaimable, SingleResult,
};
use alloc::{string::String, vec::Vec};
use holdfast_types::{DiskId, DiskIncarnation, HostId};

/// A disk that joins a pool.
pub(crate) struct NewDisk {
    pub(crate) disk: DiskId,
    pub(crate) host: HostId,
    pub(crate) size: u64,
    pub(crate) path: String,
    pub(crate) pool: String,
    pub(crate) boot_nonce: u64,
}

impl NewDisk {
    pub(crate) fn into_disk(self) -> Disk {
        Disk {
            id: self.disk,
            host: self.host,
            incarnation: DiskIncarnation(1),
            state: DiskState::Ok,
            size: self.size,
            free: self.size,
            path: self.path,
            boot_nonce: self.boot_nonce,
            pool: self.pool,
            slow: false,
            is_evacuating: false,
            wear: Default::default(),
            reclaimable: Default::default(),
            journal: None,
            errors: Default::default(),
            encryption: None,
        }
    }
}

pub(crate) fn add(map: &mut ClusterMap, new: NewDisk) -> Outcome {
    if let Some(have) = map.disks.get(&new.disk) {
        return match have.host == new.host {
            true => Ok((SingleResult::DiskIncarnation(have.incarnation), Changed::No)),
            false => Err(CommandError::DiskTaken { disk: new.disk, host: map.host_name(have.host) }),
        };
    }
    check_not_expelled(map, new.host)?;
    map.check_not_tie_breaker(new.host)?;
    check_path("path", &new.path)?;
    check_limit("disks", map.disks.len(), MAX_DISKS)?;
    if !map.hosts.contains_key(&new.host) {
        return Err(CommandError::NoSuchHost(new.host));
    }
    if !map.pools.contains_key(&new.pool) {
        return Err(CommandError::NoSuchName { what: ObjectType::Pool, name: new.pool });
    }

    let disk = new.into_disk();
    let incarnation = disk.incarnation;
    map.disks.insert(disk.id, disk);
    Ok((SingleResult::DiskIncarnation(incarnation), Changed::Yes))
}

pub(crate) fn opened(
    map: &mut ClusterMap,
    disk: DiskId,
    expect_nonce: u64,
    new_nonce: u64,
    is_outdated: bool,
) -> Outcome {
    let d = find_of_member(map, disk)?;
    if d.boot_nonce == new_nonce {
        // The map already has the new nonce, so this command is a retry. Return the incarnation that the
        // first attempt produced.
        return Ok((SingleResult::DiskIncarnation(d.incarnation), Changed::No));
    }
    if d.boot_nonce != expect_nonce {
        return Err(CommandError::MapChanged);
    }

    // See replication.md H20 and H21.
    if d.state == DiskState::Failed {
        errors::reopened(map, disk, is_outdated)?;
    } else if is_outdated {
        start_next_incarnation(map, disk);
    } else {
        d.state = state_by_free_space(d);
    }

    let entry = find(map, disk)?;
    entry.boot_nonce = new_nonce;
    Ok((SingleResult::DiskIncarnation(entry.incarnation), Changed::Yes))
}

pub(crate) fn new_incarnation(
    map: &mut ClusterMap,
    disk: DiskId,
    expect: DiskIncarnation,
    boot_nonce: u64,
) -> Outcome {
    let d = find_of_member(map, disk)?;
    if d.incarnation != expect {
        let repeat = d.boot_nonce == boot_nonce && d.incarnation.0 == expect.0.wrapping_add(1);
        return match repeat {
            true => Ok((SingleResult::DiskIncarnation(d.incarnation), Changed::No)),
            false => Err(stale(d, expect)),
        };
    }
    d.boot_nonce = boot_nonce;
    start_next_incarnation(map, disk);
    Ok((SingleResult::DiskIncarnation(map.disks[&disk].incarnation), Changed::Yes))
}

pub(crate) fn missing(map: &mut ClusterMap, disk: DiskId, incarnation: DiskIncarnation) -> Outcome {
    set_state(map, disk, incarnation, DiskState::Missing)
}

pub(crate) fn found(map: &mut ClusterMap, disk: DiskId, path: String) -> Outcome {
    check_path("path", &path)?;
    let d = find_of_member(map, disk)?;
    let state = if d.state == DiskState::Missing { state_by_free_space(d) } else { d.state };
    let found = Disk { path, state, ..d.clone() };
    set(d, found)
}

pub(crate) fn silent(
    map: &mut ClusterMap,
    disk: DiskId,
    incarnation: DiskIncarnation,
    silent: bool,
) -> Outcome {
    let d = map.disks.get(&disk).ok_or(CommandError::NoSuchDisk(disk))?;
    let state = match (d.state, silent) {
        (DiskState::Ok | DiskState::Full, true) => DiskState::Silent,
        (DiskState::Silent, false) => state_by_free_space(d),
        (other, _) => other,
    };
    set_state(map, disk, incarnation, state)
}

pub(crate) fn slow(map: &mut ClusterMap, disk: DiskId, incarnation: DiskIncarnation, slow: bool) -> Outcome {
    let d = find(map, disk)?;
    if d.incarnation != incarnation {
        return Err(stale(d, incarnation));
    }
    let changed = if d.slow == slow { Changed::No } else { Changed::Yes };
    d.slow = slow;
    Ok((SingleResult::Done, changed))
}

pub(crate) fn free(map: &mut ClusterMap, disk: DiskId, size: u64, free: u64) -> Outcome {
    let d = find(map, disk)?;
    let before = (d.size, d.free, d.state);
    d.size = size;
    d.free = free.min(size);
    if d.serves() {
        d.state = state_by_free_space(d);
    }
    let changed = if before == (d.size, d.free, d.state) { Changed::No } else { Changed::Yes };
    Ok((SingleResult::Done, changed))
}

pub(crate) fn evacuate(map: &mut ClusterMap, disk: DiskId, on: bool) -> Outcome {
    // A cancellation means that the operator wants to keep using a failing disk.
    let is_kept = !on && map.symptom(disk).is_some();
    let d = find(map, disk)?;
    if is_kept {
        d.wear.make_mut().is_kept = true;
        d.errors.returns = 0;
        d.is_evacuating = false;
        return Ok((SingleResult::Done, Changed::Yes));
    }
    set(&mut d.is_evacuating, on)
}

/// Removes a disk that holds no copies and is evacuated, failed, missing, or on a host that is down. If the
/// disk reappears, it must be added as a new disk.
pub(crate) fn remove(map: &mut ClusterMap, disk: DiskId) -> Outcome {
    let d = map.disks.get(&disk).ok_or(CommandError::NoSuchDisk(disk))?;
    let is_out = matches!(d.state, DiskState::Failed | DiskState::Missing) || d.is_evacuating;
    if !is_out && map.is_responsive(d.host) {
        return Err(CommandError::DiskServes { disk });
    }
    match count_segments_with_copy(map, |copy| copy.disk == disk) {
        0 => {}
        copies => return Err(CommandError::DiskInUse { disk, copies }),
    }
    map.disks.remove(&disk);
    forget_tombstones(map, |copy| copy.disk == disk);
    Ok((SingleResult::Done, Changed::Yes))
}

pub(crate) fn report_reclaimable(map: &mut ClusterMap, disk: DiskId, mut items: Vec<Reclaimable>) -> Outcome {
    items.truncate(MAX_RECLAIMABLE);
    set(&mut find(map, disk)?.reclaimable, items.into())
}

pub(crate) fn report_encryption(map: &mut ClusterMap, disk: DiskId, encryption: Encryption) -> Outcome {
    set(&mut find(map, disk)?.encryption, Some(encryption))
}

fn find(map: &mut ClusterMap, disk: DiskId) -> Result<&mut Disk, CommandError> {
    map.disks.get_mut(&disk).ok_or(CommandError::NoSuchDisk(disk))
}

/// Like `find`, but refuses the disk of an expelled host, which must stay failed.
fn find_of_member(map: &mut ClusterMap, disk: DiskId) -> Result<&mut Disk, CommandError> {
    let host = find(map, disk)?.host;
    check_not_expelled(map, host)?;
    find(map, disk)
}

fn state_by_free_space(disk: &Disk) -> DiskState {
    if disk.is_nearly_full(disk.free) { DiskState::Full } else { DiskState::Ok }
}

fn stale(disk: &Disk, given: DiskIncarnation) -> CommandError {
    CommandError::StaleDisk { disk: disk.id, given: given.0, current: disk.incarnation.0 }
}

fn set_state(map: &mut ClusterMap, disk: DiskId, incarnation: DiskIncarnation, state: DiskState) -> Outcome {
    let d = find(map, disk)?;
    if d.incarnation != incarnation {
        return Err(stale(d, incarnation));
    }
    // Never change the state of a failed disk here. Only an opening or a new incarnation clears `Failed`.
    if d.state == state || d.state == DiskState::Failed {
        return Ok((SingleResult::Done, Changed::No));
    }
    d.state = state;
    Ok((SingleResult::Done, Changed::Yes))
}

/// Starts the disk's next incarnation, in which it is empty. Its copies remain members of their segments, but
/// are outside the in-sync set S until they are resynced.
fn start_next_incarnation(map: &mut ClusterMap, disk: DiskId) {
    // The caller has already looked up the disk.
    let d = map.disks.get_mut(&disk).expect("the disk is in the map");
    d.incarnation.0 += 1;
    d.free = d.size;
    d.state = DiskState::Ok;
    d.slow = false;
    d.errors = DiskErrors { returns: d.errors.returns, ..DiskErrors::default() };
    let host = d.host;
    let now = d.incarnation;
    let on_disk = map.segments.on_host(host).filter(|info| info.members.iter().any(|m| m.disk == disk));
    for segment in on_disk.map(|info| info.key.segment).collect::<Vec<_>>() {
        map.segments.update(segment, |info| {
            info.members.iter_mut().filter(|m| m.disk == disk).for_each(|m| m.incarnation = now);
        });
        space::copy_begun(map, segment, disk);
    }
    crate::segments::stray::forget_disk(map, disk);
    // Remove the disk from all tombstones, because it is now empty and has no copies left to free.
    forget_tombstones(map, |copy| copy.disk == disk);
}
