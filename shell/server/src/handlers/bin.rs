//! API handlers for the bin.

use super::snapshots::USAGE_TIMEOUT;
use crate::context::Context;
use crate::routes::Routes;
use holdfast_api::bin::{
    self as api, BIN, BinEntry, DELETE_FROM_BIN, Deleted, HELD_SPACE, HeldSpace, HeldSpaceList, HolderType,
    RESTORE_FROM_BIN, RestoreFromBin,
};
use holdfast_api::list::{List, ListQuery};
use holdfast_api::snapshots::{SnapshotQuery, SubjectType};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{
    BinCommand, ClusterMap, Command, CommandError, Holder, Holders, ObjectType, Reach, Role, SingleCommand,
    Subject, VmCommand, VolumeCommand,
};
use holdfast_control::backups::losses;
use holdfast_control::snapshots::queries;
use holdfast_control::vms::blueprint::{new_mac, new_uuid};
use holdfast_control::{Shared, unix_seconds, view};
use holdfast_events::SnapshotAction;
use holdfast_types::VolumeId;
use std::collections::BTreeSet;
use tokio::time::{Instant, timeout_at};

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&BIN, |ask| ask.host.bin(ask.query))
        .on(&RESTORE_FROM_BIN, |ask| ask.host.restore_from_bin(ask.path, ask.body))
        .on(&DELETE_FROM_BIN, |ask| ask.host.delete_from_bin(ask.path))
        .on(&HELD_SPACE, |ask| ask.host.held_space(ask.query))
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

impl Context {
    /// Returns the command that deletes a subject, or moves it to the bin.
    pub(super) fn delete_command(subject: Subject, is_permanent: bool) -> SingleCommand {
        match subject {
            Subject::Volume(volume) if is_permanent => {
                SingleCommand::Volume(VolumeCommand::Delete { volume })
            }
            Subject::Vm(vm) if is_permanent => SingleCommand::Vm(VmCommand::Delete { vm }),
            _ => SingleCommand::Bin(BinCommand::Add { subject, now: unix_seconds() }),
        }
    }

    /// Reports where deleted volumes are, and what holds their space. Also updates the local map, so that the next
    /// request to this host no longer finds them.
    pub(super) async fn show_deleted(&self, volumes: &[VolumeId]) -> Deleted {
        let map = self.newest_map().await;
        let found =
            map.bin.iter().find(|(_, entry)| volumes.iter().any(|volume| entry.volumes.contains(volume)));
        let held_by = api_holders(&map, &Holders::new(&map).of_volumes(volumes));
        let bin_entry = found.map(|(id, _)| *id);
        let may_restore = |id| Reach::new(&map, &self.caller().rights, Role::Admin).has_bin_entry(id);
        let restore_needs_admin = bin_entry.is_some_and(|id| !may_restore(id));
        Deleted { bin_entry, held_by, restore_needs_admin, losses: Vec::new() }
    }

    async fn bin(self, query: ListQuery) -> Result<List<BinEntry>, ApiError> {
        let map = view::observed_map(&self.shared);
        query
            .page(entries(&self, &map).collect(), map.version, |entry: &BinEntry| format!("{:020}", entry.id))
    }

    /// Returns the former entry, with the object's new name.
    ///
    /// Restores an object from the recycle bin. With `new_identity`, a VM gets a new UUID and new MAC addresses. A
    /// successor is an existing VM that continues the deleted VM's history.
    async fn restore_from_bin(self, entry: String, request: RestoreFromBin) -> Result<BinEntry, ApiError> {
        let map = self.newest_map().await;
        let entry = find(&self, &map, &entry)?;
        let name = request.name.unwrap_or(entry.name.clone());

        let vm = map.bin.get(&entry.id).and_then(|entry| entry.vm.as_ref());
        let identity = vm.map(|vm| (new_uuid(), vm.spec.interfaces.iter().map(|_| new_mac()).collect()));
        let identity = identity.filter(|_| request.new_identity);
        let command = BinCommand::Restore { entry: entry.id, name: name.clone(), identity };

        // Try the command on a copy of the map first.
        let mut after = ClusterMap::clone(&map);
        let has_successor = vm.is_some_and(|vm| map.vms.values().any(|other| other.history == vm.history));
        match holdfast_cluster::apply(&mut after, Command::Bin(command.clone())) {
            Ok(_) if !request.force => losses::check_bin_restore(&self.shared, &map, &after).await?,
            Err(error @ (CommandError::UuidTaken { .. } | CommandError::MacTaken { .. }))
                if !has_successor =>
            {
                return Err(ApiError::new(ErrorKind::Conflict, error.to_string())
                    .hint(
                        self.admins_step(
                            "restore it with `new_identity`, or delete that virtual machine first",
                        ),
                    )
                    .field("new_identity"));
            }
            // The proposal explains any other rejection.
            _ => {}
        }

        self.propose_atomically(vec![SingleCommand::Bin(command)]).await?;

        // Wait until this host's map has the restored object.
        self.newest_map().await;
        self.audit(SnapshotAction::RestoredFromBin { object: entry.subject_type.named(&name) });

        let needs_seed = vm.is_some() && request.new_identity && !self.caller().dry_run;
        let mut warnings = Vec::from_iter(if needs_seed { self.renew_seed(&name).await } else { None });
        let attached = map.bin.get(&entry.id).into_iter().flat_map(|entry| &entry.attached);
        warnings.extend(attached.map(|volume| self.missing_disk_warning(&map, &name, *volume)));
        Ok(BinEntry { name, warnings, ..entry })
    }

    /// Says that a restored VM lacks a volume that was attached to it. Names the volume only if the caller may see it.
    fn missing_disk_warning(&self, map: &ClusterMap, vm: &str, volume: VolumeId) -> String {
        let found = map.volumes.get(&volume).filter(|it| !it.is_hidden());
        match found.filter(|_| self.visible(map).has(Subject::Volume(volume))).map(|it| &it.name) {
            Some(name) => format!(
                "{vm} returns without the volume {name}, which was only attached to it. To attach it again, run \
                 `holdfast vm disk add {vm} --volume {name}`."
            ),
            None => format!("{vm} returns without a volume that was only attached to it."),
        }
    }

    async fn delete_from_bin(self, entry: String) -> Result<Deleted, ApiError> {
        let map = self.newest_map().await;
        let BinEntry { id, subject_type, name, .. } = find(&self, &map, &entry)?;
        let volumes = map.bin.get(&id).map_or(&[][..], |entry| &entry.volumes);
        self.propose(Command::Bin(BinCommand::Delete { entry: id })).await?;
        let deleted = self.show_deleted(volumes).await;
        self.audit(SnapshotAction::DeletedFromBin {
            object: subject_type.named(&name),
            held_by: deleted.holders(),
        });
        Ok(deleted)
    }

    async fn held_space(self, query: SnapshotQuery) -> Result<HeldSpaceList, ApiError> {
        let map = view::observed_map(&self.shared);
        Ok(list_held(&self.shared, &map, &self.visible(&map), query.sizes).await)
    }
}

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
