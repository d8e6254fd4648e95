//! Events of the cluster: what each node has in its log, as one list.

use crate::backend::{Answer, EventStream};
use crate::client::Client;
use crate::endpoint::{Empty, Endpoint};
use crate::error::ApiError;
use crate::routes::Routes;
use futures::stream::BoxStream;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;

/// What happened: who, what, when, why.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Event {
    /// Counts up on each node; never used twice there.
    pub seq: u64,
    /// When, in milliseconds since 1970, UTC.
    pub time_ms: u64,
    /// The node that saw it.
    pub node: u16,
    /// How much it matters.
    pub level: EventLevel,
    /// Who did it: `operator`, `control`, `node 2`, `iqn.…`.
    pub who: String,
    /// What kind, for programs: `volume-created`, `node-down`.
    pub kind: String,
    /// What, for people, one line.
    pub what: String,
    /// Why, when something is known.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub why: String,
    /// What it is about, for programs: `vm` and its name, `node` and its number.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub about: BTreeMap<String, String>,
}

/// How much an event matters.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Default, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum EventLevel {
    /// As it should be.
    #[default]
    Info,
    /// Something is missing.
    Warning,
    /// Someone has to act.
    Error,
}

/// Which events are asked for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct EventQuery {
    /// Only those after these: what `next` said.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub after: Option<String>,
    /// Only those of this time and later, in milliseconds since 1970.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since_ms: Option<u64>,
    /// At most so many, the newest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last: Option<usize>,
    /// Only those of this node, by its number.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<u16>,
}

/// Events of several nodes, the oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Events {
    /// The events.
    pub items: Vec<Event>,
    /// What to give as `after` for those that come next.
    pub next: String,
    /// Nodes that did not answer: what they saw is not among these.
    pub silent: Vec<u16>,
}

/// How far the events of each node were read: by node, the number of the last one. As text `1.512,3.40`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EventCursor(pub BTreeMap<u16, u64>);

impl EventCursor {
    /// From its text. None: that is none.
    pub fn parse(text: &str) -> Option<Self> {
        let one = |part: &str| {
            let (node, seq) = part.split_once('.')?;
            Some((node.parse().ok()?, seq.parse().ok()?))
        };
        text.split(',').filter(|part| !part.is_empty()).map(one).collect::<Option<_>>().map(Self)
    }
    /// Takes note of an event.
    pub fn advance(&mut self, event: &Event) {
        let seq = self.0.entry(event.node).or_default();
        *seq = event.seq.max(*seq);
    }
}

impl fmt::Display for EventCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts: Vec<String> = self.0.iter().map(|(node, seq)| format!("{node}.{seq}")).collect();
        f.write_str(&parts.join(","))
    }
}

const EVENTS: Endpoint<(), EventQuery, Empty, Events> =
    Endpoint::get("/v1/events", "What happened, as every node has it in its log");
const FOLLOW: Endpoint<(), EventQuery, Empty, Event> =
    Endpoint::get("/v1/events/follow", "What happened, and then what happens");

/// What a node can be asked about events.
pub trait EventsOfNodes {
    /// Events of the logs of all nodes that answer, oldest first.
    fn events(&self, query: EventQuery) -> Answer<'_, Events>;
    /// The same, and then those that happen, until the stream is dropped.
    fn follow_events(&self, query: EventQuery) -> Answer<'_, EventStream>;
}

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&EVENTS, |ask| async move { ask.node.events(ask.query).await })
        .stream(&FOLLOW, |ask| async move { ask.node.follow_events(ask.query).await })
}

impl Client {
    /// See [`EventsOfNodes::events`].
    pub async fn events(&self, query: &EventQuery) -> Result<Events, ApiError> {
        self.query(&EVENTS, (), query).await
    }
    /// See [`EventsOfNodes::follow_events`].
    pub async fn follow_events(
        &self,
        query: &EventQuery,
    ) -> Result<BoxStream<'static, Result<Event, ApiError>>, ApiError> {
        self.lines(&FOLLOW, (), query).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_event_cursor_round_trips_through_text() {
        let mut read_to = EventCursor::parse("1.512,3.40").unwrap();
        read_to.advance(&Event { node: 3, seq: 39, ..Event::default() });
        read_to.advance(&Event { node: 2, seq: 7, ..Event::default() });
        assert_eq!(read_to.to_string(), "1.512,2.7,3.40");
        assert_eq!(EventCursor::parse(""), Some(EventCursor::default()));
        assert_eq!(EventCursor::parse("12"), None);
    }
}
