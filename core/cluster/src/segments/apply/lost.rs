//! Handlers for the operator commands that declare a host or disk permanently lost, and that salvage a volume
//! afterwards.

use crate::apply::{Changed, Outcome};
use crate::hosts::leases;
use crate::segments::apply::aftermath;
use crate::segments::damage::copy_to_salvage;
use crate::segments::loss::{NO_DISKS, Survivors, continue_with, disown, survivors, too_few_survivors};
use crate::segments::{gone, stray};
use crate::{
    ClusterMap, CommandError, CopyCondition, Format, SingleResult, UnixSeconds, VmExit, VmExitKind, vms,
};
use alloc::{collections::BTreeSet, sync::Arc, vec, vec::Vec};
use holdfast_types::{DiskId, HostId, SegmentId, SegmentInfo, VolumeId};

pub(crate) fn host(map: &mut ClusterMap, host: HostId, accept_loss: bool) -> Outcome {
    let state = map.hosts.get(&host).ok_or(CommandError::NoSuchHost(host))?.state;
    if state.is_responsive() {
        return Err(CommandError::HostAnswers { host: map.host_name(host) });
    }
    let disks = map.disks_of(host).map(|d| d.id).collect();
    let outcome = declare_lost(map, &disks, accept_loss)?;

    let is_recorded = map.format >= crate::Format::V0_2;
    let record = crate::hosts::find(map, host)?;
    if record.is_declared_lost || !is_recorded {
        return Ok(outcome);
    }
    record.is_declared_lost = true;
    Ok((SingleResult::Done, Changed::Yes))
}

pub(crate) fn disk(map: &mut ClusterMap, disk: DiskId, accept_loss: bool) -> Outcome {
    let d = map.disks.get(&disk).ok_or(CommandError::NoSuchDisk(disk))?;
    let is_damaged = map.copy_reports.keys().any(|s| map.has_condition(*s, disk, CopyCondition::Damaged));
    if d.serves() && !d.slow && !is_damaged && map.is_responsive(d.host) {
        return Err(CommandError::DiskServes { disk });
    }
    leases::shortening(map, .., leases::may_run_on, |map| {
        declare_lost(map, &BTreeSet::from([disk]), accept_loss)
    })
}

/// Marks the disks as lost. Requires `accept_loss` if this may lose acknowledged writes in any segment.
pub(crate) fn declare_lost(map: &mut ClusterMap, lost: &BTreeSet<DiskId>, accept_loss: bool) -> Outcome {
    let left = |info: &SegmentInfo, lost| {
        (survivors(&map.disks, &info.active.set, lost), copy_to_salvage(map, info, lost).is_some())
    };
    let loses = |info: &&Arc<SegmentInfo>| left(info, lost) != left(info, &NO_DISKS);
    let segments = map.segments.values().filter(loses).count();
    if segments > 0 && !accept_loss {
        return Err(CommandError::WouldLose { segments });
    }
    let mut changed = Changed::No;
    for disk in map.disks.values_mut().filter(|d| lost.contains(&d.id) && !d.is_lost()) {
        disk.give_up();
        changed = Changed::Yes;
    }
    Ok((SingleResult::Done, changed))
}

/// Lets a volume continue with the best copies that are left, although they may lack writes. From format 0.2 on, segments
/// without any copy are recreated. A stray copy is one that a recovery of the cluster has made the map forget.
pub(crate) fn salvage(map: &mut ClusterMap, volume: VolumeId, now: UnixSeconds) -> Outcome {
    let name = map.volumes.get(&volume).ok_or(CommandError::NoSuchVolume(volume))?.name.clone();
    map.segments_of(volume).try_for_each(|info| map.check_strays_known(info))?;
    let recreated = gone::plan(map, volume)?;

    // A stale or stray copy returns the volume to older data, on which no guest may keep running.
    let goes_back =
        map.segments_of(volume).any(|info| map.stale_source(info).or(map.best_stray_copy(info)).is_some());
    if goes_back {
        end_guests(map, volume, now)?;
    }

    // Choose a new S for each segment that needs one. `gone` counts the segments of which no in-sync copy survives.
    let mut changed = Changed::No;
    let mut gone = 0;
    for info in map.segments_of(volume).cloned().collect::<Vec<_>>() {
        let segment = info.key.segment;
        // Prefer a single salvageable copy, then the survivors of S even without a quorum, and then a stale copy.
        let set = if let Some(copy) = map.salvage_source(&info) {
            if map.has_condition(segment, copy.disk, CopyCondition::Damaged) {
                set_condition(map, segment, copy.disk, CopyCondition::LossAccepted);
            }
            if !info.active.set.contains(&copy) {
                stray::adopt(map, &info, copy);
            }
            vec![copy]
        } else if let Some(survivors) = too_few_survivors(map, &info) {
            survivors
        } else if let Some(copy) = map.stale_source(&info) {
            set_condition(map, segment, copy.disk, CopyCondition::StaleAccepted);
            vec![copy]
        } else {
            if survivors(&map.disks, &info.active.set, &NO_DISKS) == Survivors::None {
                gone += 1;
            }
            continue;
        };

        continue_with(map, segment, set);

        // Leave the segment without an owner, one epoch later, so that a normal takeover follows.
        disown(map, segment, 1);
        if map.format >= Format::V0_2 && map.segments[&segment].active.set.len() == 1 {
            // The other copies start empty, so no choice between them is left.
            map.differences.remove(&segment);
        }
        changed = Changed::Yes;
    }
    for (info, first) in recreated {
        gone::recreate(map, &info, first);
        changed = Changed::Yes;
    }
    if changed == Changed::No {
        return Err(CommandError::NothingToSalvage { name, gone });
    }

    if map.format >= Format::V0_2 {
        aftermath::follow_salvage(map, volume, goes_back, now);
    } else {
        crate::snapshots::mark_doubtful(map, volume);
    }
    Ok((SingleResult::Done, changed))
}

/// Ends the processes that use the volume. A guest that remembers lost writes would damage its file systems.
fn end_guests(map: &mut ClusterMap, volume: VolumeId, now: UnixSeconds) -> Result<(), CommandError> {
    let guests = leases::guests(map, .., |_, vm| vm.spec.volumes().any(|its| its == volume));
    let may_run_on =
        |host| map.hosts.get(host).is_some_and(|it| !it.state.is_responsive() && !it.is_confirmed_off);
    if let Some((host, vm)) = guests.iter().find(|(host, _)| may_run_on(host)) {
        return Err(CommandError::GuestMayRun { name: map.vms[vm].name.clone(), host: map.host_name(*host) });
    }
    for (_, vm) in guests {
        // The end of a migration's target may give the VM back to its source.
        while let Some(run) = map.vms[&vm].run {
            let reason = "its disk was salvaged from a stale copy".into();
            let exit = VmExit { ending: VmExitKind::Stopped, reason, host: run.host, at: now, crashes: 0 };
            vms::ended(map, vm, run.process, &exit)?;
        }
    }
    Ok(())
}

fn set_condition(map: &mut ClusterMap, segment: SegmentId, disk: DiskId, condition: CopyCondition) {
    if let Some(report) = map.copy_reports.get_mut(&segment).and_then(|reports| reports.get_mut(&disk)) {
        report.make_mut().condition = condition;
    }
}
