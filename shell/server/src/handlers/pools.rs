//! API handlers for pools.

use crate::context::Context;
use crate::routes::Routes;
use crate::target::single;
use holdfast_api::ApiError;
use holdfast_api::list::{List, ListQuery};
use holdfast_api::pools::{CREATE_POOL, DELETE_POOL, POOL, POOLS, Pool, SET_RECLAIM, SetReclaim};
use holdfast_cluster::{Command, ObjectType, PoolCommand};
use holdfast_control::observe::health;
use holdfast_control::view;
use holdfast_events::ClusterAction;

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&POOLS, |ask| ask.host.pools(ask.query))
        .on(&POOL, |ask| single(ObjectType::Pool, "name", ask.path, |query| ask.host.pools(query)))
        .on(&CREATE_POOL, |ask| ask.host.create_pool(ask.body.name))
        .on(&DELETE_POOL, |ask| ask.host.delete_pool(ask.path))
        .on(&SET_RECLAIM, |ask| ask.host.set_reclaim(ask.path, ask.body))
}

impl Context {
    async fn pools(self, query: ListQuery) -> Result<List<Pool>, ApiError> {
        let map = view::observed_map(&self.shared);
        let mut pools = view::pools(&map);
        health::add_forecasts(&self.services.findings, &map, &mut pools);
        query.page(pools, map.version, |pool| pool.name.clone())
    }

    async fn create_pool(self, pool: String) -> Result<Pool, ApiError> {
        self.propose(Command::Pool(PoolCommand::Create { name: pool.clone() })).await?;
        self.audit(ClusterAction::PoolCreated { pool: pool.clone() });
        self.show_pool(pool).await
    }

    async fn delete_pool(self, pool: String) -> Result<(), ApiError> {
        self.propose(Command::Pool(PoolCommand::Delete { name: pool.clone() })).await?;
        self.audit(ClusterAction::PoolDeleted { pool });
        self.newest_map().await;
        Ok(())
    }

    async fn set_reclaim(self, pool: String, request: SetReclaim) -> Result<Pool, ApiError> {
        let SetReclaim { after_seconds } = request;
        let command = PoolCommand::SetReclaim { pool: pool.clone(), after_seconds };
        self.propose(Command::Pool(command)).await?;
        self.audit(ClusterAction::ReclaimSet { pool: pool.clone(), after_seconds });
        self.show_pool(pool).await
    }

    async fn show_pool(&self, pool: String) -> Result<Pool, ApiError> {
        let found = view::pools(&*self.newest_map().await).into_iter().find(|other| other.name == pool);
        found.ok_or_else(|| ApiError::not_found(ObjectType::Pool, &pool))
    }
}
