//! The stream of state, `GET /v1/watch`: all there is, then every change, as lines of JSON. A reader that is slow misses steps between, never the last
//! state of anything.

use crate::backend::Answer;
use crate::client::Client;
pub use crate::cluster::Noun;
use crate::endpoint::{Empty, Endpoint};
use crate::error::ApiError;
use crate::routes::Routes;
use futures::stream::BoxStream;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A line of the stream.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum WatchEvent {
    /// An object is so now.
    Set {
        /// What it is.
        noun: Noun,
        /// Its name or number.
        id: String,
        /// As the API shows it.
        object: serde_json::Value,
    },
    /// An object is gone.
    Gone {
        /// What it was.
        noun: Noun,
        /// Its name or number.
        id: String,
    },
    /// Everything up to here was said; also from time to time, when nothing changes.
    Current {
        /// The version of the cluster's map.
        revision: u64,
    },
}

/// Changes as they happen.
pub type WatchEventStream = BoxStream<'static, WatchEvent>;

/// Everything that is watched, by what it is and its name.
pub type Objects = BTreeMap<(Noun, String), serde_json::Value>;

/// What leads from one state to the next.
pub fn changes(before: &Objects, now: &Objects) -> Vec<WatchEvent> {
    let gone = before.keys().filter(|key| !now.contains_key(*key));
    let gone = gone.map(|(noun, id)| WatchEvent::Gone { noun: *noun, id: id.clone() });
    let set = now.iter().filter(|(key, object)| before.get(*key) != Some(*object));
    let set = set.map(|((noun, id), object)| WatchEvent::Set {
        noun: *noun,
        id: id.clone(),
        object: object.clone(),
    });
    gone.chain(set).collect()
}

const WATCH: Endpoint<(), Empty, Empty, WatchEvent> =
    Endpoint::get("/v1/watch", "All there is, then every change");

/// What a node can be asked to tell from now on.
pub trait Watch {
    /// All there is, then what changes, until the stream is dropped.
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
            all.iter().map(|(id, state)| ((Noun::Vm, (*id).to_owned()), (*state).into())).collect()
        };
        let (before, now) =
            (objects(&[("a", 1), ("b", 1), ("c", 1)]), objects(&[("b", 1), ("c", 2), ("d", 1)]));
        let said: Vec<String> =
            changes(&before, &now).iter().map(|c| serde_json::to_string(c).unwrap_or_default()).collect();
        assert_eq!(
            said,
            [
                r#"{"gone":{"noun":"vm","id":"a"}}"#,
                r#"{"set":{"noun":"vm","id":"c","object":2}}"#,
                r#"{"set":{"noun":"vm","id":"d","object":1}}"#
            ]
        );
        assert!(changes(&now, &now).is_empty());
    }
}
