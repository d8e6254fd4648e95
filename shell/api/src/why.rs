//! Incident reports that explain what happened to a VM, node or volume, and why.

use crate::backend::Answer;
use crate::client::Client;
use crate::endpoint::{Empty, Endpoint};
use crate::error::ApiError;
use crate::routes::Routes;
pub use holdfast_why::{Claim, Evidence, Explanation, MissingEvidence, Source, Verdict, format_utc};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The time that an incident report should cover.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WhyQuery {
    /// Time of the incident, in milliseconds since 1970. If omitted, the report covers the object's latest
    /// significant event.
    pub at_ms: Option<u64>,
}

const WHY: Endpoint<String, WhyQuery, Empty, Explanation> = Endpoint::get(
    "/v1/why/{object}",
    "Explain what happened to a virtual machine, node or volume; `volume:web` selects a volume",
);

/// Operations that explain past incidents.
pub trait Why {
    /// Returns the incident report for a VM, node or volume; the name is looked up in that order. A prefix
    /// selects the type, as in `volume:web`.
    fn why(&self, object: String, query: WhyQuery) -> Answer<'_, Explanation>;
}

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.on(&WHY, |ask| async move { ask.node.why(ask.path, ask.query).await })
}

impl Client {
    /// See [`Why::why`].
    pub async fn why(&self, object: &str, query: WhyQuery) -> Result<Explanation, ApiError> {
        self.query(&WHY, object.into(), &query).await
    }
}
