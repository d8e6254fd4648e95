//! The state stream, `GET /v1/watch`: a full snapshot followed by every change, as JSON lines. A slow reader
//! may miss intermediate states, but always receives the latest state of each object.

use crate::alarms::Alarm;
use crate::cluster::Cluster;
use crate::disks::Disk;
use crate::endpoint::{Empty, Endpoint, Scope};
use crate::hosts::Host;
use crate::images::Image;
use crate::networks::Network;
use crate::pools::Pool;
use crate::tasks::Task;
use crate::vms::Vm;
use crate::volumes::Volume;
use futures::stream::BoxStream;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::iter;

pub use crate::cluster::ObjectType;

/// A message in the watch stream.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum WatchEvent {
    /// The current state of a new or changed object.
    Set {
        /// Object type.
        #[serde(rename = "type")]
        object_type: ObjectType,
        /// Name or ID of the object.
        id: String,
        /// The object in its usual API representation.
        object: serde_json::Value,
    },
    /// An object was removed.
    Removed {
        /// Object type.
        #[serde(rename = "type")]
        object_type: ObjectType,
        /// Name or ID of the object.
        id: String,
    },
    /// A marker that all changes up to `revision` have been sent. The marker is repeated periodically while
    /// nothing changes.
    Current {
        /// Version of the cluster map.
        revision: u64,
    },
}

/// A live stream of state changes.
pub type WatchEventStream = BoxStream<'static, WatchEvent>;

/// A watched object in its API representation.
#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(untagged)]
pub enum Object {
    Cluster(Box<Cluster>),
    Host(Host),
    Pool(Pool),
    Disk(Disk),
    Volume(Volume),
    Image(Image),
    Network(Network),
    Vm(Box<Vm>),
    Alarm(Box<Alarm>),
    Task(Box<Task>),
}

/// The type of an object, and its name or ID.
pub type ObjectKey = (ObjectType, String);

impl Object {
    fn key(&self) -> ObjectKey {
        match self {
            Object::Cluster(_) => (ObjectType::Cluster, String::new()),
            Object::Host(host) => (ObjectType::Host, host.id.to_string()),
            Object::Pool(pool) => (ObjectType::Pool, pool.name.clone()),
            Object::Disk(disk) => (ObjectType::Disk, disk.id.clone()),
            Object::Volume(volume) => (ObjectType::Volume, volume.name.clone()),
            Object::Image(image) => (ObjectType::Image, image.name.clone()),
            Object::Network(network) => (ObjectType::Network, network.name.clone()),
            Object::Vm(vm) => (ObjectType::Vm, vm.name.clone()),
            Object::Alarm(alarm) => (ObjectType::Alarm, alarm.id.to_string()),
            Object::Task(task) => (ObjectType::Task, task.id.to_string()),
        }
    }
}

/// All watched objects. They are compared as they are, and only changed ones are turned into JSON.
#[derive(Debug, Default, PartialEq)]
pub struct Objects {
    objects: Vec<Object>,
    /// The key and position of each object, ordered by key.
    keys: Vec<(ObjectKey, usize)>,
}

impl FromIterator<Object> for Objects {
    fn from_iter<I: IntoIterator<Item = Object>>(objects: I) -> Self {
        let objects: Vec<Object> = objects.into_iter().collect();
        let mut keys: Vec<_> = objects.iter().map(Object::key).zip(0..).collect();
        keys.sort_unstable();
        Self { objects, keys }
    }
}

impl Objects {
    pub fn iter(&self) -> impl Iterator<Item = &Object> {
        self.objects.iter()
    }

    /// Returns the keys of the objects that were added, changed or removed since `before`.
    pub fn changed_since(&self, before: &Objects) -> Vec<ObjectKey> {
        let mut changed = Vec::new();
        let mut old = before.keys.iter().peekable();
        for (key, at) in &self.keys {
            changed.extend(iter::from_fn(|| old.next_if(|(was, _)| was < key)).map(|(was, _)| was.clone()));
            let was = old.next_if(|(was, _)| was == key).map(|(_, at)| &before.objects[*at]);
            if was != Some(&self.objects[*at]) {
                changed.push(key.clone());
            }
        }
        changed.extend(old.map(|(was, _)| was.clone()));
        changed
    }

    /// Returns the event that gives a subscriber the current state of an object.
    pub fn event(&self, key: ObjectKey) -> WatchEvent {
        let found = self.keys.binary_search_by(|(other, _)| other.cmp(&key));
        let (object_type, id) = key;
        match found.map(|at| &self.objects[self.keys[at].1]) {
            // Serialising plain fields cannot fail.
            Ok(object) => {
                WatchEvent::Set { object_type, id, object: serde_json::to_value(object).unwrap_or_default() }
            }
            Err(_) => WatchEvent::Removed { object_type, id },
        }
    }
}

pub const WATCH: Endpoint<(), Empty, Empty, WatchEvent> =
    Endpoint::get("/v1/watch", "Stream all objects, then every change").scoped(Scope::Filtered);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_cover_exactly_the_differences_between_two_states() {
        let pool = |(name, disks): &(&str, u32)| {
            Object::Pool(Pool { name: (*name).into(), disks: *disks, ..Pool::default() })
        };
        let before: Objects = [("a", 1), ("c", 1), ("b", 1), ("e", 1)].iter().map(pool).collect();
        let now: Objects = [("d", 1), ("b", 1), ("c", 2)].iter().map(pool).collect();
        let describe = |key| match now.event(key) {
            WatchEvent::Set { id, object, .. } => format!("{id} has {}", object["disks"]),
            WatchEvent::Removed { id, .. } => format!("{id} is removed"),
            WatchEvent::Current { .. } => panic!("no object is a marker"),
        };
        let events: Vec<String> = now.changed_since(&before).into_iter().map(describe).collect();
        assert_eq!(events, ["a is removed", "c has 2", "d has 1", "e is removed"]);
        assert!(now.changed_since(&now).is_empty());
    }
}
