//! The settings that apply to all hosts of the cluster.

use crate::endpoint::{Empty, Endpoint, Role};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The settings of the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ClusterSettings {
    /// Limit for all migrations from or to one host, in bits per second; null means half of its link's speed.
    pub migration_rate: Option<u64>,
}

/// A request to change the settings of the cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ChangeClusterSettings {
    /// Limit for all migrations from or to one host, in bits per second; 0 means half of its link's speed.
    pub migration_rate: u64,
}

pub const CLUSTER_SETTINGS: Endpoint<(), Empty, Empty, ClusterSettings> =
    Endpoint::get("/v1/cluster/settings", "Get the settings of the cluster");
pub const CHANGE_CLUSTER_SETTINGS: Endpoint<(), Empty, ChangeClusterSettings, ClusterSettings> =
    Endpoint::patch("/v1/cluster/settings", Role::Admin, "Set the rate limit of migrations").harmless();
