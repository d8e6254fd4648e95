//! API handlers for the rebalancing of pools. The leader starts the actual moves (holdfast-director).

use holdfast_api::ApiError;
use holdfast_api::rebalancing::{
    CopyMove, DiskFill, REBALANCING, Rebalancing, SET_REBALANCING, SetRebalancing,
};
use holdfast_cluster::{BalanceMove, ClusterMap, Command, Disk, ObjectType, PoolCommand, plan_balance};
use holdfast_events::ClusterAction;
use holdfast_host::request::{Context, Routes};
use holdfast_host::view::{self, balance_state};
use holdfast_types::SegmentId;
use std::cmp::Reverse;

/// Maximum number of planned moves in a preview.
const MAX_PREVIEW_MOVES: usize = 20;

pub(super) fn routes(routes: Routes) -> Routes {
    routes
        .on(&REBALANCING, |ask| get_rebalancing(ask.host, ask.path))
        .on(&SET_REBALANCING, |ask| set_rebalancing(ask.host, ask.path, ask.body))
}

fn rebalancing(map: &ClusterMap, pool: String) -> Result<Rebalancing, ApiError> {
    if !map.pools.contains_key(&pool) {
        return Err(ApiError::not_found(ObjectType::Pool, &pool));
    }
    let (state, reason) = balance_state(map, &pool);
    let mut disks: Vec<DiskFill> = map.disks_to_balance(&pool).map(disk_fill).collect();
    disks.sort_by_key(|d| Reverse((u128::from(d.used) << 32) / u128::from(d.size.max(1))));
    let running = map.running_moves(&pool).map(|copy| (copy, true));
    let planned = plan_balance(map, &pool, 0, MAX_PREVIEW_MOVES).into_iter().map(|copy| (copy, false));
    let moves = running.chain(planned).filter_map(|(copy, running)| copy_move(map, copy, running)).collect();
    Ok(Rebalancing { pool, state, reason, excess: excess(&disks), disks, moves })
}

/// Returns the bytes by which the disks exceed their share of the used space.
fn excess(disks: &[DiskFill]) -> u64 {
    let total = |bytes: fn(&DiskFill) -> u64| disks.iter().map(|d| u128::from(bytes(d))).sum::<u128>();
    let used = total(|d| d.used);
    let size = total(|d| d.size).max(1);
    disks.iter().map(|d| d.used.saturating_sub((used * u128::from(d.size) / size) as u64)).sum()
}

fn disk_fill(d: &Disk) -> DiskFill {
    DiskFill { id: d.id.to_string(), host: d.host.0, path: d.path.clone(), size: d.size, used: d.used() }
}

fn copy_move(map: &ClusterMap, copy: BalanceMove, running: bool) -> Option<CopyMove> {
    let SegmentId { volume, index } = copy.segment.segment;
    let volume = map.volumes.get(&volume)?;
    Some(CopyMove {
        volume: volume.name.clone(),
        segment: index,
        from: disk_fill(map.disks.get(&copy.from.disk)?),
        to: disk_fill(map.disks.get(&copy.to.disk)?),
        max_bytes: map.max_move_bytes(volume, index),
        running,
    })
}

/// Returns the pool's balance and plan. A paused pool has a plan too.
async fn get_rebalancing(cx: Context, pool: String) -> Result<Rebalancing, ApiError> {
    rebalancing(&view::observed_map(&cx.shared), pool)
}

/// Pauses or resumes the rebalancing.
async fn set_rebalancing(
    cx: Context,
    pool: String,
    request: SetRebalancing,
) -> Result<Rebalancing, ApiError> {
    let SetRebalancing { paused } = request;
    cx.propose(Command::Pool(PoolCommand::PauseBalancing { pool: pool.clone(), paused })).await?;
    cx.audit(ClusterAction::Rebalancing { pool: pool.clone(), paused });
    rebalancing(&*cx.newest_map().await, pool)
}
