//! What the cluster and its parts had to do in the last hours, for charts: each as its nodes have it on record.

use crate::backend::Answer;
use crate::client::Client;
use crate::endpoint::{Empty, Endpoint};
use crate::error::ApiError;
use crate::routes::Routes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// How far back charts go.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StatsQuery {
    /// 1 to 24 hours; 1 if nothing is said. Up to 4 hours have a point for each minute, longer spans one for each five.
    #[schemars(range(min = 1, max = 24))]
    pub hours: Option<u8>,
}

/// Charts of one thing. All have the same time axis.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Stats {
    /// When the first step begins.
    pub from_ms: u64,
    /// How long each step is.
    pub step_ms: u64,
    /// The charts.
    pub charts: Vec<Chart>,
    /// Nodes that told nothing: what they have on record is missing.
    pub silent: Vec<u16>,
}

/// A chart.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Chart {
    /// What it shows, for people.
    pub title: String,
    /// Of its points.
    pub unit: Unit,
    /// Its lines.
    pub lines: Vec<Line>,
}

/// What a point counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum Unit {
    /// Per second.
    #[default]
    PerSecond,
    /// Bytes per second.
    BytesPerSecond,
    /// Bytes.
    Bytes,
    /// Milliseconds.
    Milliseconds,
    /// Of a hundred.
    Percent,
}

/// A line of a chart.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Line {
    /// What it is, for people.
    pub name: String,
    /// The mean of each step. None: nothing is on record, or there was nothing to take the mean of.
    pub points: Vec<Option<f64>>,
}

const CLUSTER_STATS: Endpoint<(), StatsQuery, Empty, Stats> =
    Endpoint::get("/v1/stats", "What initiators had the cluster do in the last hours");
const OBJECT_STATS: Endpoint<String, StatsQuery, Empty, Stats> = Endpoint::get(
    "/v1/stats/{object}",
    "What a virtual machine, a node or a volume did in the last hours; `volume:web` is the volume",
);

/// What a node can be asked about the last hours.
pub trait Statistics {
    /// Charts of a virtual machine, a node or a volume, which are looked for in this order. `volume:web` is the volume. None: of
    /// the cluster.
    fn stats(&self, object: Option<String>, query: StatsQuery) -> Answer<'_, Stats>;
}

pub(crate) fn routes(routes: Routes) -> Routes {
    routes
        .on(&CLUSTER_STATS, |ask| async move { ask.node.stats(None, ask.query).await })
        .on(&OBJECT_STATS, |ask| async move { ask.node.stats(Some(ask.path), ask.query).await })
}

impl Client {
    /// See [`StatsOf::stats`].
    pub async fn stats(&self, object: Option<&str>, query: StatsQuery) -> Result<Stats, ApiError> {
        match object {
            Some(object) => self.query(&OBJECT_STATS, object.into(), &query).await,
            None => self.query(&CLUSTER_STATS, (), &query).await,
        }
    }
}
