//! API handlers for pools.

use crate::disks::forecasts::PoolForecasts;
use holdfast_api::ApiError;
use holdfast_api::list::{List, ListQuery};
use holdfast_api::pools::{CREATE_POOL, DELETE_POOL, POOL, POOLS, Pool, SET_RECLAIM, SetReclaim};
use holdfast_cluster::{Command, ObjectType, PoolCommand};
use holdfast_events::ClusterAction;
use holdfast_host::request::target::single;
use holdfast_host::request::{Context, Routes};
use holdfast_host::view;

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&POOLS, |ask| pools(ask.host, ask.query))
        .on(&POOL, |ask| single(ObjectType::Pool, "name", ask.path, |query| pools(ask.host, query)))
        .on(&CREATE_POOL, |ask| create_pool(ask.host, ask.body.name))
        .on(&DELETE_POOL, |ask| delete_pool(ask.host, ask.path))
        .on(&SET_RECLAIM, |ask| set_reclaim(ask.host, ask.path, ask.body))
}

async fn pools(cx: Context, query: ListQuery) -> Result<List<Pool>, ApiError> {
    let map = view::observed_map(&cx.shared);
    let mut pools = view::pools(&map);
    cx.state::<PoolForecasts>().add_to(&map, &mut pools);
    query.page(pools, map.version, |pool| pool.name.clone())
}

async fn create_pool(cx: Context, pool: String) -> Result<Pool, ApiError> {
    cx.propose(Command::Pool(PoolCommand::Create { name: pool.clone() })).await?;
    cx.audit(ClusterAction::PoolCreated { pool: pool.clone() });
    show_pool(&cx, pool).await
}

async fn delete_pool(cx: Context, pool: String) -> Result<(), ApiError> {
    cx.propose(Command::Pool(PoolCommand::Delete { name: pool.clone() })).await?;
    cx.audit(ClusterAction::PoolDeleted { pool });
    cx.newest_map().await;
    Ok(())
}

async fn set_reclaim(cx: Context, pool: String, request: SetReclaim) -> Result<Pool, ApiError> {
    let SetReclaim { after_seconds } = request;
    let command = PoolCommand::SetReclaim { pool: pool.clone(), after_seconds };
    cx.propose(Command::Pool(command)).await?;
    cx.audit(ClusterAction::ReclaimSet { pool: pool.clone(), after_seconds });
    show_pool(&cx, pool).await
}

async fn show_pool(cx: &Context, pool: String) -> Result<Pool, ApiError> {
    let found = view::pools(&*cx.newest_map().await).into_iter().find(|other| other.name == pool);
    found.ok_or_else(|| ApiError::not_found(ObjectType::Pool, &pool))
}
