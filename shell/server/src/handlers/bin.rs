//! API handlers for the bin.

use super::held::{self, api_holders};
use crate::control::api::NodeBackend;
use crate::control::{unix_seconds, view};
use holdfast_api::backend::Answer;
use holdfast_api::bin::{Bin, BinEntry, Deleted, HeldSpaceList, RestoreFromBin};
use holdfast_api::list::{List, ListQuery};
use holdfast_api::snapshots::{SnapshotQuery, SubjectType};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{
    BinCommand, ClusterMap, Command, Holders, SingleCommand, Subject, VmCommand, VolumeCommand,
};
use holdfast_events::SnapshotAction;
use holdfast_types::VolumeId;

fn entries(map: &ClusterMap) -> impl Iterator<Item = BinEntry> {
    let holders = Holders::new(map);
    map.bin.iter().map(move |(id, entry)| BinEntry {
        id: *id,
        subject_type: if entry.vm.is_some() { SubjectType::Vm } else { SubjectType::Volume },
        name: entry.name.clone(),
        size: entry
            .volumes
            .iter()
            .filter_map(|volume| map.volumes.get(volume))
            .map(|volume| volume.size)
            .sum(),
        deleted_ms: entry.deleted.as_millis(),
        expires_ms: unix_seconds().as_millis() + entry.seconds_left(map.uptime) * 1000,
        held_by: api_holders(map, &holders.of_volumes(&entry.volumes)),
    })
}

/// Finds an entry by its ID, or by a name that no other entry has.
fn find(map: &ClusterMap, text: &str) -> Result<BinEntry, ApiError> {
    let mut found: Vec<BinEntry> =
        entries(map).filter(|e| e.id.to_string() == text || e.name == text).collect();
    if found.len() > 1 {
        let what = format!("{} entries of the bin are called {text:?}", found.len());
        return Err(ApiError::new(ErrorKind::Conflict, what).hint("use an ID from `holdfast bin ls`"));
    }
    found.pop().ok_or_else(|| ApiError::not_found("bin entry", text))
}

impl NodeBackend {
    /// Returns the command that deletes a subject, or moves it to the bin.
    pub(in crate::control) fn delete_command(subject: Subject, is_permanent: bool) -> SingleCommand {
        match subject {
            Subject::Volume(volume) if is_permanent => {
                SingleCommand::Volume(VolumeCommand::Delete { volume })
            }
            Subject::Vm(vm) if is_permanent => SingleCommand::Vm(VmCommand::Delete { vm }),
            _ => SingleCommand::Bin(BinCommand::Add { subject, now: unix_seconds() }),
        }
    }

    /// Reports where deleted volumes are, and what holds their space. Also updates the local map, so that the next
    /// request to this node no longer finds them.
    pub(in crate::control) async fn show_deleted(&self, volumes: &[VolumeId]) -> Deleted {
        let map = self.newest_map().await;
        let found =
            map.bin.iter().find(|(_, entry)| volumes.iter().any(|volume| entry.volumes.contains(volume)));
        let held_by = api_holders(&map, &Holders::new(&map).of_volumes(volumes));
        Deleted { bin_entry: found.map(|(id, _)| *id), held_by }
    }
}

impl Bin for NodeBackend {
    fn bin(&self, query: ListQuery) -> Answer<'_, List<BinEntry>> {
        Box::pin(async move {
            let map = view::observed_map(&self.0);
            query.page(entries(&map).collect(), map.version, |entry: &BinEntry| format!("{:020}", entry.id))
        })
    }
    fn restore_from_bin(&self, entry: String, request: RestoreFromBin) -> Answer<'_, BinEntry> {
        Box::pin(async move {
            let entry = find(&*self.newest_map().await, &entry)?;
            let name = request.name.unwrap_or(entry.name.clone());
            let command = BinCommand::Restore { entry: entry.id, name: name.clone() };
            self.propose(Command::Bin(command)).await?;
            self.audit(SnapshotAction::RestoredFromBin { object: entry.subject_type.named(&name) });
            self.newest_map().await;
            Ok(BinEntry { name, ..entry })
        })
    }
    fn delete_from_bin(&self, entry: String) -> Answer<'_, Deleted> {
        Box::pin(async move {
            let map = self.newest_map().await;
            let BinEntry { id, subject_type, name, .. } = find(&map, &entry)?;
            let volumes = map.bin.get(&id).map_or(&[][..], |entry| &entry.volumes);
            self.propose(Command::Bin(BinCommand::Delete { entry: id })).await?;
            let deleted = self.show_deleted(volumes).await;
            self.audit(SnapshotAction::DeletedFromBin {
                object: subject_type.named(&name),
                held_by: deleted.holders(),
            });
            Ok(deleted)
        })
    }
    fn held_space(&self, query: SnapshotQuery) -> Answer<'_, HeldSpaceList> {
        Box::pin(async move { Ok(held::list(&self.0, &view::observed_map(&self.0), query.sizes).await) })
    }
}
