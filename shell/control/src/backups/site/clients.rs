//! Takes the clients of volumes through the restore of a site. The secrets of CHAP accounts stay behind.

use super::description::Object;
use crate::volumes::clients::{parse, texts};
use holdfast_api::ApiError;
use holdfast_cluster::{ClusterMap, Command, Subject, Volume, VolumeCommand};
use std::collections::BTreeMap;

fn volumes(map: &ClusterMap, subject: Subject) -> impl Iterator<Item = &Volume> {
    map.volumes_of(subject).into_iter().filter_map(|id| map.volumes.get(&id))
}

/// Returns the value of [`Object::clients`].
pub(super) fn describe(map: &ClusterMap, subject: Subject) -> BTreeMap<String, Vec<String>> {
    let opened = volumes(map, subject).filter(|volume| !volume.clients.is_empty());
    opened.map(|volume| (volume.name.clone(), texts(&volume.clients))).collect()
}

/// Returns the commands that open the volumes of `subject`, which was restored from `object`, to their former clients.
pub(super) fn restore(map: &ClusterMap, subject: Subject, object: &Object) -> Result<Vec<Command>, ApiError> {
    let mut commands = Vec::new();
    for volume in volumes(map, subject) {
        if let Some(clients) = object.clients.get(&volume.name) {
            commands.push(Command::Volume(VolumeCommand::SetClients {
                volume: volume.id,
                clients: parse(clients)?,
            }));
        }
    }
    Ok(commands)
}
