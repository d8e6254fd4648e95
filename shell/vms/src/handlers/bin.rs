//! API handlers for the bin.

use super::cloud_init::renew_seed;
use super::snapshots::USAGE_TIMEOUT;
use crate::blueprint::{new_mac, new_uuid};
use crate::snapshots::queries;
use holdfast_api::bin::{
    BIN, BinEntry, DELETE_FROM_BIN, Deleted, HELD_SPACE, HeldSpace, HeldSpaceList, RESTORE_FROM_BIN,
    RestoreFromBin,
};
use holdfast_api::list::{List, ListQuery};
use holdfast_api::snapshots::{SnapshotQuery, SubjectType};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{
    BinCommand, ClusterMap, Command, CommandError, Holders, ObjectType, Reach, SingleCommand, Subject,
};
use holdfast_events::SnapshotAction;
use holdfast_host::request::deletions::api_holders;
use holdfast_host::request::{Context, Routes};
use holdfast_host::{Shared, unix_seconds, view};
use holdfast_types::VolumeId;
use tokio::time::{Instant, timeout_at};

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&BIN, |ask| bin(ask.host, ask.query))
        .on(&RESTORE_FROM_BIN, |ask| restore_from_bin(ask.host, ask.path, ask.body))
        .on(&DELETE_FROM_BIN, |ask| delete_from_bin(ask.host, ask.path))
        .on(&HELD_SPACE, |ask| held_space(ask.host, ask.query))
}

fn entries(host: &Context, map: &ClusterMap) -> impl Iterator<Item = BinEntry> {
    let holders = Holders::new(map);
    let visible = host.visible(map);
    map.bin.iter().filter(move |(id, _)| visible.has_bin_entry(**id)).map(move |(id, entry)| BinEntry {
        id: *id,
        subject_type: match (&entry.vm, &entry.image) {
            (Some(_), _) => SubjectType::Vm,
            (None, Some(_)) => SubjectType::Image,
            (None, None) => SubjectType::Volume,
        },
        name: entry.name.clone(),
        tags: entry.vm.iter().flat_map(|vm| vm.labels.tags.iter().cloned()).collect(),
        size: entry
            .volumes
            .iter()
            .filter_map(|volume| map.volumes.get(volume))
            .map(|volume| volume.size)
            .sum(),
        deleted_ms: entry.deleted.as_millis(),
        expires_ms: unix_seconds().as_millis() + entry.seconds_left(map.uptime) * 1000,
        held_by: api_holders(map, &holders.of_volumes(&entry.volumes)),
        warnings: Vec::new(),
    })
}

/// Finds an entry by its ID, or by a name that no other entry has.
fn find(host: &Context, map: &ClusterMap, text: &str) -> Result<BinEntry, ApiError> {
    let mut found: Vec<BinEntry> =
        entries(host, map).filter(|e| e.id.to_string() == text || e.name == text).collect();
    if found.len() > 1 {
        let what = format!("{} entries of the bin are called {text:?}", found.len());
        return Err(ApiError::new(ErrorKind::Conflict, what).hint("use an ID from `holdfast bin ls`"));
    }
    let entry = found.pop().ok_or_else(|| ApiError::not_found(ObjectType::BinEntry, text))?;
    host.require(map, (ObjectType::BinEntry, text), |reach| reach.has_bin_entry(entry.id))?;
    Ok(entry)
}

async fn bin(cx: Context, query: ListQuery) -> Result<List<BinEntry>, ApiError> {
    let map = view::observed_map(&cx.shared);
    query.page(entries(&cx, &map).collect(), map.version, |entry: &BinEntry| format!("{:020}", entry.id))
}

/// Returns the former entry, with the object's new name.
///
/// Restores an object from the recycle bin. With `new_identity`, a VM gets a new UUID and new MAC addresses. A
/// successor is an existing VM that continues the deleted VM's history.
async fn restore_from_bin(cx: Context, entry: String, request: RestoreFromBin) -> Result<BinEntry, ApiError> {
    let map = cx.newest_map().await;
    let entry = find(&cx, &map, &entry)?;
    let name = request.name.unwrap_or(entry.name.clone());

    let vm = map.bin.get(&entry.id).and_then(|entry| entry.vm.as_ref());
    let identity = vm.map(|vm| (new_uuid(), vm.spec.interfaces.iter().map(|_| new_mac()).collect()));
    let identity = identity.filter(|_| request.new_identity);
    let command = BinCommand::Restore { entry: entry.id, name: name.clone(), identity };

    // Try the command on a copy of the map first.
    let mut after = ClusterMap::clone(&map);
    let has_successor = vm.is_some_and(|vm| map.vms.values().any(|other| other.history == vm.history));
    match holdfast_cluster::apply(&mut after, Command::Bin(command.clone())) {
        Ok(_) if !request.force => cx.backups.check_bin_restore(&cx.shared, &map, &after).await?,
        Err(error @ (CommandError::UuidTaken { .. } | CommandError::MacTaken { .. })) if !has_successor => {
            return Err(ApiError::new(ErrorKind::Conflict, error.to_string())
                .hint(cx.admins_step("restore it with `new_identity`, or delete that virtual machine first"))
                .field("new_identity"));
        }
        // The proposal explains any other rejection.
        _ => {}
    }

    cx.propose_atomically(vec![SingleCommand::Bin(command)]).await?;

    // Wait until this host's map has the restored object.
    cx.newest_map().await;
    cx.audit(SnapshotAction::RestoredFromBin { object: entry.subject_type.named(&name) });

    let needs_seed = vm.is_some() && request.new_identity && !cx.caller().dry_run;
    let mut warnings = Vec::from_iter(if needs_seed { renew_seed(&cx, &name).await } else { None });
    let attached = map.bin.get(&entry.id).into_iter().flat_map(|entry| &entry.attached);
    warnings.extend(attached.map(|volume| missing_disk_warning(&cx, &map, &name, *volume)));
    Ok(BinEntry { name, warnings, ..entry })
}

/// Says that a restored VM lacks a volume that was attached to it. Names the volume only if the caller may see it.
fn missing_disk_warning(cx: &Context, map: &ClusterMap, vm: &str, volume: VolumeId) -> String {
    let found = map.volumes.get(&volume).filter(|it| !it.is_hidden());
    match found.filter(|_| cx.visible(map).has(Subject::Volume(volume))).map(|it| &it.name) {
        Some(name) => format!(
            "{vm} returns without the volume {name}, which was only attached to it. To attach it again, run \
             `holdfast vm disk add {vm} --volume {name}`. Its bus, its limits and its slot are not kept."
        ),
        None => format!("{vm} returns without a volume that was only attached to it."),
    }
}

async fn delete_from_bin(cx: Context, entry: String) -> Result<Deleted, ApiError> {
    let map = cx.newest_map().await;
    let BinEntry { id, subject_type, name, .. } = find(&cx, &map, &entry)?;
    let volumes = map.bin.get(&id).map_or(&[][..], |entry| &entry.volumes);
    cx.propose(Command::Bin(BinCommand::Delete { entry: id })).await?;
    let deleted = cx.show_deleted(volumes).await;
    cx.audit(SnapshotAction::DeletedFromBin {
        object: subject_type.named(&name),
        held_by: deleted.holders(),
    });
    Ok(deleted)
}

async fn held_space(cx: Context, query: SnapshotQuery) -> Result<HeldSpaceList, ApiError> {
    let map = view::observed_map(&cx.shared);
    Ok(list_held(&cx.shared, &map, &cx.visible(&map), query.sizes).await)
}

async fn list_held(shared: &Shared, map: &ClusterMap, visible: &Reach<'_>, sizes: bool) -> HeldSpaceList {
    let holders = Holders::new(map);
    let until = Instant::now() + USAGE_TIMEOUT;
    let mut items = Vec::new();

    for held in holders.all() {
        let Some(volume) = map.volumes.get(&held.volume).filter(|it| visible.has(Subject::Volume(it.id)))
        else {
            continue;
        };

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
