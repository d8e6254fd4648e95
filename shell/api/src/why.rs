//! What happened to a virtual machine, a node or a volume, and why.

use crate::backend::Answer;
use crate::client::Client;
use crate::endpoint::{Empty, Endpoint};
use crate::error::ApiError;
use crate::routes::Routes;
pub use holdfast_account::{Account, Claim, Evidence, Missing, Source, Verdict, format_utc};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Which time the account is about.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct WhyQuery {
    /// Milliseconds since 1970. None: that of the latest event of importance.
    pub at_ms: Option<u64>,
}

const WHY: Endpoint<String, WhyQuery, Empty, Account> = Endpoint::get(
    "/v1/why/{object}",
    "What happened to a virtual machine, a node or a volume, and why; `volume:web` is the volume",
);

/// What a node can be asked about the past.
pub trait Why {
    /// The account of a virtual machine, a node or a volume, which are looked for in this order. `volume:web` is the volume.
    fn why(&self, object: String, query: WhyQuery) -> Answer<'_, Account>;
}

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.on(&WHY, |ask| async move { ask.node.why(ask.path, ask.query).await })
}

impl Client {
    /// See [`Why::why`].
    pub async fn why(&self, object: &str, query: WhyQuery) -> Result<Account, ApiError> {
        self.query(&WHY, object.into(), &query).await
    }
}
