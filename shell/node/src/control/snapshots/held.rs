//! Shows the space that clones keep in use after their origin was deleted.

use super::api::USAGE_TIMEOUT;
use super::queries;
use crate::control::Shared;
use holdfast_api::bin::{self as api, HeldSpace, HeldSpaceList, HolderType};
use holdfast_cluster::{ClusterMap, Holder, Holders};
use std::collections::BTreeSet;
use tokio::time::{Instant, timeout_at};

pub(super) fn api_holders(map: &ClusterMap, holders: &BTreeSet<Holder>) -> Vec<api::Holder> {
    let show = |holder: &Holder| {
        let (holder_type, name) = match *holder {
            Holder::Clone(volume) => (HolderType::Clone, map.export_name(volume)?),
            Holder::Snapshot(id) => (HolderType::Snapshot, map.export_name(id.export_id())?),
            Holder::BinEntry(id) => (HolderType::BinEntry, map.bin.get(&id)?.name.clone()),
        };
        Some(api::Holder { holder_type, name })
    };
    holders.iter().filter_map(show).collect()
}

pub(super) async fn list(shared: &Shared, map: &ClusterMap, sizes: bool) -> HeldSpaceList {
    let (holders, until, mut items) = (Holders::new(map), Instant::now() + USAGE_TIMEOUT, Vec::new());
    for held in holders.all() {
        let Some(volume) = map.volumes.get(&held.volume) else { continue };
        let usage = match sizes && Instant::now() < until {
            true => timeout_at(until, queries::volume_usage(shared, map, held.volume)).await.ok().flatten(),
            false => None,
        };
        items.push(HeldSpace {
            volume: volume.name.clone(),
            deleted: held.is_deleted,
            pool: volume.pool.clone(),
            copies: volume.copies,
            bytes: usage.map(|usage| holders.bytes(&held, &usage)),
            held_by: api_holders(map, &held.holders),
        });
    }
    HeldSpaceList { items }
}
