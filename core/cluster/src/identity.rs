//! The identities of objects. An ID is never given to a second object of its type (docs/design/api.md#identities).
//!
//! Most records have an ID of their own. The objects that the map stores only by name get theirs from one table,
//! [`AssignedIds`], which follows every command. No handler of a command needs to know about it. The table is empty before
//! format 55.

use crate::{ClusterMap, Format, GrantId, ObjectType, TaskId};
use alloc::collections::BTreeMap;
use alloc::string::{String, ToString};
use alloc::{sync::Arc, vec::Vec};
use holdfast_types::HostId;
use serde::{Deserialize, Serialize};

/// The types whose IDs are in [`AssignedIds`]. None of them can be renamed.
const ASSIGNED_TYPES: [ObjectType; 7] = [
    ObjectType::Pool,
    ObjectType::Rule,
    ObjectType::BackupTarget,
    ObjectType::BackupPolicy,
    ObjectType::ApiToken,
    ObjectType::AlarmTarget,
    ObjectType::LoginProvider,
];

/// The IDs of the objects whose records have none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignedIds {
    /// The last ID that was assigned.
    pub(crate) last: u64,
    by_name: Arc<BTreeMap<ObjectType, BTreeMap<String, u64>>>,
}

/// The way in which a request selects an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Selector<'a> {
    /// A name, or the number of an object that is known by its number.
    Name(&'a str),
    Id(u64),
}

/// An object that exists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The text that selects only this object now: its name, or its number if names are missing or ambiguous.
    pub key: String,
    /// `None` if [`ClusterMap::lacks_ids`].
    pub id: Option<u64>,
}

impl ClusterMap {
    /// Returns true if objects of this type get their IDs only when the upgrade is confirmed.
    pub fn lacks_ids(&self, what: ObjectType) -> bool {
        self.format < Format::V0_2 && ASSIGNED_TYPES.contains(&what)
    }

    /// Returns the ID of an object whose record has none.
    pub fn assigned_id(&self, what: ObjectType, name: &str) -> Option<u64> {
        self.assigned_ids.by_name.get(&what)?.get(name).copied()
    }

    /// Returns the selected object. An object in the recycle bin does not exist, and returns from there with its ID.
    pub fn identify(&self, what: ObjectType, selector: Selector) -> Option<Identity> {
        let named = |name: &str, id: Option<u64>| {
            let is_meant = selector == Selector::Name(name) || id.map(Selector::Id) == Some(selector);
            is_meant.then(|| Identity { key: name.into(), id })
        };
        let (name, number) = match selector {
            Selector::Name(text) => (Some(text), text.parse().ok()),
            Selector::Id(id) => (None, Some(id)),
        };
        let alarms = self.alarms.as_ref();

        let id = match what {
            ObjectType::Vm => return self.vms.values().find_map(|it| named(&it.name, Some(it.id.0))),
            ObjectType::Volume => {
                let mut live = self.volumes.values().filter(|it| !it.is_hidden());
                return live.find_map(|it| named(&it.name, Some(it.id.0)));
            }
            // An image keeps its volume for life.
            ObjectType::Image => {
                return self.images.values().find_map(|it| named(&it.name, Some(it.volume.0)));
            }
            ObjectType::Network => return self.networks.values().find_map(|it| named(&it.name, Some(it.id))),
            ObjectType::User => {
                return self.people.users.values().find_map(|it| named(&it.name, Some(it.id.0)));
            }

            ObjectType::Host => {
                let id = number.and_then(|id| u16::try_from(id).ok()).map(HostId);
                let host = id.and_then(|id| self.hosts.get(&id)).or_else(|| self.host_named(name?));
                host.map(|host| host.id.0.into())
            }
            ObjectType::BinEntry => {
                let is_meant = |id, entry: &str| Some(id) == number || Some(entry) == name;
                self.bin.iter().find(|(id, entry)| is_meant(**id, &entry.name)).map(|(id, _)| *id)
            }
            ObjectType::Grant => number.filter(|id| self.people.grants.contains_key(&GrantId(*id))),
            ObjectType::Task => number.filter(|id| self.tasks.contains_key(&TaskId(*id))),
            ObjectType::Alarm => number.filter(|id| alarms.is_some_and(|it| it.alarms.contains_key(id))),
            ObjectType::Mute => number.filter(|id| alarms.is_some_and(|it| it.mutes.contains_key(id))),

            _ => return self.names(what).into_iter().find_map(|it| named(it, self.assigned_id(what, it))),
        };
        id.map(|id| Identity { key: id.to_string(), id: Some(id) })
    }

    /// Returns the sorted names of all objects of one of the [`ASSIGNED_TYPES`].
    fn names(&self, what: ObjectType) -> Vec<&String> {
        match what {
            ObjectType::Pool => self.pools.keys().collect(),
            ObjectType::Rule => self.rules.keys().collect(),
            ObjectType::BackupTarget => self.backup_targets.keys().collect(),
            ObjectType::BackupPolicy => self.backup_policies.keys().collect(),
            ObjectType::ApiToken => self.api_tokens.keys().collect(),
            ObjectType::AlarmTarget => self.alarms.iter().flat_map(|it| it.targets.keys()).collect(),
            ObjectType::LoginProvider => self.login_providers.keys().collect(),
            _ => Vec::new(),
        }
    }
}

/// Gives an ID to each new object, and drops the IDs of deleted ones. It also runs between the commands of a batch, so an
/// object that replaces another there gets a new ID.
pub(crate) fn assign(map: &mut ClusterMap) {
    if map.format < Format::V0_2 {
        return;
    }

    for what in ASSIGNED_TYPES {
        let names = map.names(what);
        let known = map.assigned_ids.by_name.get(&what).into_iter().flat_map(BTreeMap::keys);
        if known.eq(names.iter().copied()) {
            continue;
        }

        let mut last = map.assigned_ids.last;
        let mut ids = BTreeMap::new();
        for name in names {
            let id = map.assigned_id(what, name).unwrap_or(last + 1);
            last = last.max(id);
            ids.insert(name.clone(), id);
        }

        let assigned = &mut map.assigned_ids;
        assigned.last = last;
        Arc::make_mut(&mut assigned.by_name).insert(what, ids);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, NewHost, PoolCommand, SingleCommand, apply, recover};
    use alloc::{collections::BTreeSet, vec};
    use holdfast_types::ClusterId;

    #[test]
    fn ids_begin_with_the_confirmed_upgrade_and_are_never_reused() {
        let run = |map: &mut ClusterMap, command: Command| drop(apply(map, command).expect("it is accepted"));
        let create = || SingleCommand::Pool(PoolCommand::Create { name: "fast".into() });
        let delete = || SingleCommand::Pool(PoolCommand::Delete { name: "fast".into() });
        let id =
            |map: &ClusterMap| map.identify(ObjectType::Pool, Selector::Name("fast")).expect("it exists").id;

        let mut map = ClusterMap::default();
        let first = NewHost { name: "n".into(), address: "a".into(), key: Default::default() };
        run(&mut map, Command::Bootstrap { cluster: ClusterId(1), name: "c".into(), first });
        run(&mut map, Command::Batch(vec![create()]));
        assert_eq!(map.assigned_ids, AssignedIds::default(), "version 0.1 must compute the same map");
        assert_eq!(id(&map), None);

        run(&mut map, Command::RaiseFormat { to: Format::V0_2 });
        let old = id(&map).expect("it has an ID");
        let mut survivor = map.clone();
        run(&mut map, Command::Batch(vec![delete(), create()]));
        assert!(id(&map) > Some(old));
        assert_eq!(map.identify(ObjectType::Pool, Selector::Id(old)), None);

        // The survivor has missed the replacement.
        recover(&mut survivor, &BTreeSet::new());
        assert_eq!(id(&survivor), Some(old));
        run(&mut survivor, Command::Batch(vec![delete(), create()]));
        assert!(id(&survivor) > id(&map));
        assert!(survivor.people.last_user > 0 && survivor.people.last_grant > GrantId(0));
    }
}
