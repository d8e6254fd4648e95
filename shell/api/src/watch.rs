//! The state stream, `GET /v1/watch`: a full snapshot followed by every change, as JSON lines. A slow reader
//! may miss intermediate states, but always receives the latest state of each object.

use crate::backend::Answer;
use crate::client::Client;
pub use crate::cluster::ObjectType;
use crate::endpoint::{Empty, Endpoint};
use crate::error::ApiError;
use crate::routes::Routes;
use futures::stream::BoxStream;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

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

/// All watched objects, keyed by type and name.
pub type Objects = BTreeMap<(ObjectType, String), serde_json::Value>;

/// Returns the events that transform `before` into `now`.
pub fn changes(before: &Objects, now: &Objects) -> Vec<WatchEvent> {
    let gone = before.keys().filter(|key| !now.contains_key(*key));
    let gone =
        gone.map(|(object_type, id)| WatchEvent::Removed { object_type: *object_type, id: id.clone() });
    let set = now.iter().filter(|(key, object)| before.get(*key) != Some(*object));
    let set = set.map(|((object_type, id), object)| WatchEvent::Set {
        object_type: *object_type,
        id: id.clone(),
        object: object.clone(),
    });
    gone.chain(set).collect()
}

const WATCH: Endpoint<(), Empty, Empty, WatchEvent> =
    Endpoint::get("/v1/watch", "Stream all objects, then every change");

/// Subscription to changes of the cluster state.
pub trait Watch {
    /// Streams a full snapshot and then every change, until the stream is dropped.
    fn watch(&self) -> Answer<'_, WatchEventStream>;
}

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.stream(&WATCH, |ask| async move { ask.node.watch().await })
}

impl Client {
    /// See [`Watch::watch`].
    pub async fn watch(&self) -> Result<BoxStream<'static, Result<WatchEvent, ApiError>>, ApiError> {
        self.lines(&WATCH, (), &Empty {}).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changes_cover_exactly_the_differences_between_two_states() {
        let objects = |all: &[(&str, u8)]| -> Objects {
            all.iter().map(|(id, state)| ((ObjectType::Vm, (*id).to_owned()), (*state).into())).collect()
        };
        let (before, now) =
            (objects(&[("a", 1), ("b", 1), ("c", 1)]), objects(&[("b", 1), ("c", 2), ("d", 1)]));
        let said: Vec<String> =
            changes(&before, &now).iter().map(|c| serde_json::to_string(c).unwrap_or_default()).collect();
        assert_eq!(
            said,
            [
                r#"{"removed":{"type":"vm","id":"a"}}"#,
                r#"{"set":{"type":"vm","id":"c","object":2}}"#,
                r#"{"set":{"type":"vm","id":"d","object":1}}"#
            ]
        );
        assert!(changes(&now, &now).is_empty());
    }
}
