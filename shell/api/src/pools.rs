//! Pools: the disks that volumes are placed on.

use crate::backend::Answer;
use crate::client::Client;
use crate::endpoint::{Empty, Endpoint};
use crate::error::ApiError;
use crate::list::{List, ListQuery};
use crate::routes::Routes;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A pool.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct Pool {
    /// Its name.
    pub name: String,
    /// How many disks it has.
    pub disks: u32,
    /// Their size.
    pub size: u64,
    /// What is free on them.
    pub free: u64,
    /// The sizes of its volumes times their copies: thin volumes may promise more than there is.
    pub promised: u64,
    /// How many volumes it holds.
    pub volumes: u32,
}

const POOLS: Endpoint<(), ListQuery, Empty, List<Pool>> = Endpoint::get("/v1/pools", "Every pool, by name");

/// What a node can be asked about pools.
pub trait Pools {
    /// Every pool.
    fn pools(&self, query: ListQuery) -> Answer<'_, List<Pool>>;
}

pub(crate) fn routes(routes: Routes) -> Routes {
    routes.on(&POOLS, |ask| async move { ask.node.pools(ask.query).await })
}

impl Client {
    /// See [`Pools::pools`]; all pages.
    pub async fn pools(&self) -> Result<Vec<Pool>, ApiError> {
        self.all_pages(&POOLS).await
    }
}
