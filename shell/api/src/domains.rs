//! Failure domains: the racks or rooms whose hosts may fail together.

use crate::endpoint::{Empty, Endpoint, Role};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A request to turn the spreading over failure domains on or off.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ChangeDomains {
    /// True to place copies, votes and spare memory such that any one failure domain may fail.
    pub spread: bool,
}

pub const CHANGE_DOMAINS: Endpoint<(), Empty, ChangeDomains, Empty> =
    Endpoint::patch("/v1/domains", Role::Admin, "Turn the spreading over failure domains on or off")
        .dry_run()
        .harmless();
