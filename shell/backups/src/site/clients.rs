//! Takes the clients of volumes through the restore of a site. The secrets of CHAP accounts stay behind.

use super::description::Object;
use holdfast_access::clients::{parse, texts};
use holdfast_api::ApiError;
use holdfast_cluster::{ClusterMap, Command, Subject, Volume, VolumeCommand};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The clients of one volume.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Clients {
    list: Vec<String>,
    /// See [`Volume::has_inherited_clients`].
    are_inherited: bool,
}

fn volumes(map: &ClusterMap, subject: Subject) -> impl Iterator<Item = &Volume> {
    map.volumes_of(subject).into_iter().filter_map(|id| map.volumes.get(&id))
}

/// Returns the value of [`Object::clients`].
pub(super) fn describe(map: &ClusterMap, subject: Subject) -> BTreeMap<String, Clients> {
    let opened = volumes(map, subject).filter(|volume| !volume.clients.is_empty());
    let clients = |it: &Volume| Clients { list: texts(&it.clients), are_inherited: it.has_inherited_clients };
    opened.map(|volume| (volume.name.clone(), clients(volume))).collect()
}

/// Returns the commands that open the volumes of `subject`, which was restored from `object`, to their former clients.
pub(super) fn restore(map: &ClusterMap, subject: Subject, object: &Object) -> Result<Vec<Command>, ApiError> {
    let mut commands = Vec::new();
    for volume in volumes(map, subject) {
        if let Some(clients) = object.clients.get(&volume.name) {
            commands.push(Command::Volume(VolumeCommand::SetClients {
                volume: volume.id,
                clients: parse(&clients.list)?,
                are_inherited: clients.are_inherited,
            }));
        }
    }
    Ok(commands)
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_cluster::UnixSeconds;
    use holdfast_types::{VolumeClient, VolumeId};

    #[test]
    fn clients_that_no_admin_has_named_return_as_such() {
        let id = VolumeId(1);
        let clients = vec![VolumeClient::Chap("files".into())];
        for are_inherited in [false, true] {
            let volume = Volume {
                id,
                name: "share".into(),
                size: 1 << 20,
                pool: "default".into(),
                copies: 1,
                unique_id: 1,
                created: UnixSeconds(0),
                former_name: None,
                space: Default::default(),
                departures: Default::default(),
                clients: clients.clone(),
                has_inherited_clients: are_inherited,
            };
            let map = ClusterMap { volumes: [(id, volume)].into(), ..ClusterMap::default() };
            let object = Object { clients: describe(&map, Subject::Volume(id)), ..Object::default() };
            let stored = serde_json::from_str(&serde_json::to_string(&object).unwrap()).unwrap();

            let expected = VolumeCommand::SetClients { volume: id, clients: clients.clone(), are_inherited };
            assert_eq!(restore(&map, Subject::Volume(id), &stored).unwrap(), [Command::Volume(expected)]);
        }
    }
}
