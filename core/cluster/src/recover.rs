//! Recovers the cluster map from one host's log after a majority of the control plane is permanently lost.
//!
//! The log may lack the last committed commands. To avoid reusing values that they assigned, recovery skips
//! ahead in epochs, daemon incarnations, the map version and all IDs. The next epoch is thus
//! higher than any epoch that a copy has seen, and gateway IDs stay unique (replication.md, H4, H12). Join
//! tokens are dropped, because they may have been used.
//!
//! The disks of lost hosts are given up. They do not return with their data unless an operator takes them back (H21),
//! because the lost hosts may have kept writing to them.
//!
//! If less than a seal quorum of the in-sync set S survives, the survivors become S, and acknowledged writes
//! may be lost. [`crate::losses_without`] lists the affected volumes, so that the operator can decide
//! beforehand. A segment with no surviving copy of S keeps its set and waits, because its other copies were
//! not in sync.

use crate::backups::restore;
use crate::hosts::leases;
use crate::segments::loss::{continue_with, disown, is_exchanging, too_few_survivors};
use crate::snapshots::apply::rollback::task_has_space;
use crate::snapshots::mark_doubtful;
use crate::{ClusterMap, Disk, Format, HostState, MAX_TASK_MOVES, Rollback, tasks, vms};
use alloc::{collections::BTreeSet, vec::Vec};
use holdfast_types::{Generation, HostId, LogPosition, Lsn, ProcessIncarnation, SnapshotNumber};

/// Amount by which recovery raises epochs, daemon incarnations and the map version. No cluster assigns this
/// many values, so none from the lost part of the log is reused.
pub(crate) const LEAP: u64 = 1 << 32;
/// Number of IDs of each kind of object that recovery skips, because the lost part of the log may have assigned them.
const ID_LEAP: u64 = 1 << 20;
/// Number of host IDs that recovery skips, for hosts that joined in the lost part of the log. It is small
/// because host IDs are scarce.
const HOST_LEAP: u16 = 16;
/// Number of snapshot numbers that recovery skips in each volume.
const SNAPSHOT_LEAP: u32 = 4096;

/// Rewrites the map so that the cluster continues without the `lost` hosts and reuses no epoch, incarnation,
/// or ID of an object.
///
/// The end of the control plane's log may be lost with these hosts. These numbers therefore leap past the values that the
/// lost part could have assigned.
pub fn recover(map: &mut ClusterMap, lost: &BTreeSet<HostId>) {
    // The lost part of the log may have made any lease endless.
    let all_guests = leases::guests(map, .., |_, _| true);
    leases::remember_endless(map, all_guests);

    map.version += LEAP;
    map.next_volume += ID_LEAP;
    map.last_vm += ID_LEAP;
    map.last_task += ID_LEAP;
    map.next_host = map.next_host.saturating_add(HOST_LEAP);
    map.end_join_tokens(|_, _, _| true);
    map.stop_update("the cluster was recovered");
    map.update.make_mut().attempt += LEAP;

    stop_writing_tasks(map);
    if map.format >= Format::V0_2 {
        // The lost part of the log may have withdrawn a deletion.
        vms::deletion::cancel_all(map);

        map.assigned_ids.last += ID_LEAP;
        map.people.make_mut().last_user += ID_LEAP;
        map.people.make_mut().last_grant.0 += ID_LEAP;
    }

    map.disks.values_mut().filter(|d| lost.contains(&d.host)).for_each(Disk::give_up);
    // The lost part of the log may have repaired these copies. Hosts report again what is still true.
    map.copy_reports.clear();

    // Shrink S where too few copies survive, or where a pending grant exchanges a copy. Then take the owner from every
    // segment, so that a normal takeover follows.
    for segment in map.segments.values().map(|info| info.key.segment).collect::<Vec<_>>() {
        let info = &map.segments[&segment];
        let before_exchange = is_exchanging(info).then(|| info.active.set.clone());
        if let Some(set) = too_few_survivors(map, info).or(before_exchange) {
            // A survivor may lag. An empty one was freed in the lost part of the log, and must not serve zeros.
            let first_record = LogPosition { lsn: info.active.tail.lsn.min(Lsn(1)), ..info.active.tail };
            continue_with(map, segment, set);
            map.segments.update(segment, |info| info.active.tail = first_record);
        }
        disown(map, segment, LEAP);
    }

    skip_snapshots(map);
    for host in map.hosts.values_mut().filter(|n| n.incarnation != ProcessIncarnation(0)) {
        host.highest_incarnation += LEAP;
        host.incarnation = ProcessIncarnation(host.highest_incarnation);
        host.state = HostState::Down;
    }

    #[cfg(debug_assertions)]
    crate::apply::invariants::check(map);
}

/// Makes the leader fail all tasks that write volumes, and leaves these volumes read-only.
///
/// The lost part of the log may have finished such a task. Continuing it would then overwrite later writes, and deleting
/// its new volumes would lose them.
fn stop_writing_tasks(map: &mut ClusterMap) {
    // The lost part of the log may have let a rollback write.
    for task in BTreeSet::from_iter(map.rollbacks.values().filter_map(|rollback| rollback.task)) {
        task_has_space(map, task);
    }

    let mut new_volumes = restore::abandon_all(map);
    let unfinished = map.real_vms().filter(|vm| vm.creation_task.is_some());
    for vm in Vec::from_iter(unfinished.cloned()) {
        new_volumes.extend(vm.spec.own_volumes());
        tasks::finish_creation(map, vm.id);
        // A repeated import must not take the VM for complete.
        vms::change(map, vm.id, |vm| vm.imported_from = None);
    }

    // The record of an interrupted rollback raises an alarm, and keeps a VM from starting on half-written disks.
    new_volumes.retain(|volume| map.volumes.contains_key(volume));
    for volume in new_volumes {
        map.rollbacks.insert(volume, Rollback { has_begun: true, ..Rollback::default() }.into());
        vms::make_read_only(map, volume);
    }

    if map.format >= Format::V0_2 {
        map.rollbacks.values_mut().for_each(|rollback| rollback.make_mut().moves = MAX_TASK_MOVES);
    }
}

/// Skips the numbers and generations of snapshots that the lost part of the log may have taken. It may also have
/// deleted snapshots, whose blocks are then gone.
fn skip_snapshots(map: &mut ClusterMap) {
    for volume in map.volumes.keys().copied().collect::<Vec<_>>() {
        mark_doubtful(map, volume);
        let lineage = map.lineages.entry(volume).or_default().make_mut();
        lineage.last = SnapshotNumber((lineage.last.0 + SNAPSHOT_LEAP).min(SnapshotNumber::LIVE.0 - 1));
        // A VM's process keeps its generation, because the lost part of the log may have replaced that process.
        let writer = map.writers.entry(volume).or_default().make_mut();
        if writer.process.is_none() {
            writer.generation = Generation::new(map.version, lineage.last);
        }
    }
}
