//! API handlers that resume volumes with their remaining copies, and list the blocks that are lost.

use super::snapshots::find_snapshot;
use crate::snapshots;
use holdfast_api::backups::LostRange;
use holdfast_api::volumes::{LossQuery, Losses, SALVAGE_ALL, SALVAGE_VOLUME, Salvaged, VOLUME_LOSSES};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{ClusterMap, CommandError, SingleCommand, Subject, VolumeCommand, apply};
use holdfast_events::VolumeAction;
use holdfast_host::rejection::rejected;
use holdfast_host::request::{Context, Routes};
use holdfast_host::unix_seconds;
use holdfast_types::{SnapshotId, VolumeId};
use std::collections::BTreeSet;
use std::ops::Range;

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&SALVAGE_VOLUME, |ask| salvage_volume(ask.host, ask.path))
        .on(&SALVAGE_ALL, |ask| salvage_all(ask.host))
        .on(&VOLUME_LOSSES, |ask| losses(ask.host, ask.path, ask.query))
}

/// Number of ranges after which a list of losses ends with the current segment.
const PAGE_RANGES: usize = 1000;

fn show(volume: &str, range: Range<u64>) -> LostRange {
    LostRange { volume: volume.into(), offset: range.start, length: range.end - range.start }
}

/// Simulates the salvage of `volumes`, and returns those that it changes, or the first refusal.
///
/// Salvaging a volume fails the task that was creating it. That deletes the task's other volumes, which are skipped.
fn try_out(map: &ClusterMap, volumes: BTreeSet<VolumeId>) -> Result<BTreeSet<VolumeId>, ApiError> {
    let mut trial = map.clone();
    let mut salvaged = BTreeSet::new();

    for volume in volumes {
        if trial.volumes.contains_key(&volume) {
            apply(&mut trial, command(volume)).map_err(|error| refusal(map, volume, error))?;
            salvaged.insert(volume);
        }
    }
    Ok(salvaged)
}

fn refusal(map: &ClusterMap, volume: VolumeId, error: CommandError) -> ApiError {
    if !matches!(error, CommandError::NothingToSalvage { .. }) {
        return rejected(error);
    }

    match holdfast_health::awaited_copies_advice(map, volume) {
        Some(advice) => rejected(error).hint(advice),
        None if map.ranges_without_copy(volume).is_empty() => rejected(error),
        None => rejected(CommandError::FormatNotAgreed),
    }
}

fn command(volume: VolumeId) -> SingleCommand {
    SingleCommand::Volume(VolumeCommand::Salvage { volume, now: unix_seconds() })
}

async fn salvage_volume(cx: Context, name: String) -> Result<Salvaged, ApiError> {
    let map = cx.confirmed_map().await?;
    salvage(&cx, &map, [cx.find_stored_volume(&name)?.id].into()).await
}

async fn salvage_all(cx: Context) -> Result<Salvaged, ApiError> {
    let map = cx.confirmed_map().await?;
    let volumes = map.volumes_to_salvage();
    if volumes.is_empty() {
        return Err(ApiError::new(ErrorKind::Refused, "no volume can be salvaged now").hint(
            "a volume waits for an absent host or disk until you declare that lost; `holdfast status` has the steps",
        ));
    }
    salvage(&cx, &map, volumes).await
}

/// Makes volumes usable again by giving up the data that no current copy has, and reports the losses. A dry run only
/// reports.
///
/// A stray copy is one that a recovery of the control plane has forgotten. A volume is mixed if its segments may now
/// be from different times.
async fn salvage(cx: &Context, map: &ClusterMap, volumes: BTreeSet<VolumeId>) -> Result<Salvaged, ApiError> {
    let volumes = try_out(map, volumes)?;

    let mut stale = map.stale_volumes();
    stale.retain(|id, it| it.given_up > 0 && volumes.contains(id));
    let mut done = Salvaged { losses: holdfast_health::stale_losses(map, &stale), ..Salvaged::default() };
    done.losses.extend(holdfast_health::lost_disk_losses(map, &volumes));

    let volumes = Vec::from_iter(volumes.iter().filter_map(|id| map.volumes.get(id)));
    if !cx.caller().dry_run {
        let on_salvaged = |position: usize| {
            let volume = volumes[position];
            cx.audit(VolumeAction::Salvaged { name: volume.name.clone() });
        };
        let commands = volumes.iter().map(|volume| command(volume.id)).collect();
        cx.propose_together(commands, on_salvaged).await?;
    }

    // The survivor of a lost quorum may lag by another amount in each segment.
    let mut uneven = holdfast_cluster::losses(map);
    uneven.retain(|loss| loss.in_doubt > 0 && loss.segments > 1);

    for volume in volumes {
        done.losses.extend(holdfast_health::damage_losses(map, volume));
        done.losses.extend(holdfast_health::gone_losses(map, volume));
        if let Some(advice) = holdfast_health::awaited_copies_advice(map, volume.id) {
            done.losses.push(format!("A part of volume {} keeps waiting: {advice}.", volume.name));
        }
        done.lost
            .extend(map.ranges_without_copy(volume.id).into_iter().map(|range| show(&volume.name, range)));

        let has_stray = map.segments_of(volume.id).any(|info| map.best_stray_copy(info).is_some());
        if has_stray {
            done.losses.push(format!(
                "The copies of volume {} that a recovery had forgotten may lack the latest writes. A salvage cuts \
                 the power of a virtual machine that uses it.",
                volume.name
            ));
        }
        done.volumes.push(volume.name.clone());
        // A forgotten copy may be older than the volume's other segments, or may have been catching up.
        let has_mixing = stale.get(&volume.id).is_some_and(|it| it.mixing.is_some());
        if has_stray || has_mixing || uneven.iter().any(|loss| loss.volume == volume.name) {
            done.mixed.push(volume.name.clone());
        }
    }
    Ok(done)
}

async fn losses(cx: Context, name: String, query: LossQuery) -> Result<Losses, ApiError> {
    let map = cx.newest_map().await;
    let volume = cx.find_stored_volume(&name)?.id;
    let state = match &query.snapshot {
        Some(snapshot) => find_snapshot(&map, Subject::Volume(volume), snapshot)?[0],
        None => SnapshotId::live(volume),
    };

    let mut lost = Vec::new();
    for index in map.segments_with_losses(state).into_iter().filter(|index| *index >= query.from) {
        if lost.len() >= PAGE_RANGES {
            return Ok(Losses { lost, next: Some(index) });
        }
        let ranges = snapshots::queries::lost_in_segment(&cx.shared, state, index).await?;
        lost.extend(ranges.into_iter().map(|range| show(&name, range)));
    }
    Ok(Losses { lost, next: None })
}
