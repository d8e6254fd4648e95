//! API handlers for the rebalancing of pools. The leader starts the actual moves (holdfast-director).

use super::NodeBackend;
use crate::control::view;
use holdfast_api::ApiError;
use holdfast_api::backend::Answer;
use holdfast_api::rebalancing::{
    BalanceState, CopyMove, DiskFill, Rebalancing, Rebalancings, SetRebalancing,
};
use holdfast_cluster::{BalanceMove, ClusterMap, Command, Disk, MoveObstacle, PoolCommand, plan_balance};
use holdfast_events::ClusterAction;
use holdfast_types::SegmentId;
use std::cmp::Reverse;

/// Maximum number of planned moves in a preview.
const MAX_PREVIEW_MOVES: usize = 20;

/// Returns the state of a pool's rebalancing, and its explanation.
pub(in crate::control) fn state(map: &ClusterMap, pool: &str) -> (BalanceState, String) {
    let moving = (BalanceState::Rebalancing, "copies move from fuller disks to emptier ones".into());
    if map.is_balancing_paused(pool) {
        let reason = format!("no further moves start until `holdfast pool rebalance {pool} --resume`");
        return (BalanceState::Paused, reason);
    }
    if map.running_moves(pool).next().is_some() {
        return moving;
    }
    if !map.is_uneven(pool) {
        return (BalanceState::Balanced, "the disks are about equally full".into());
    }
    if plan_balance(map, pool, 0, 1).is_empty() {
        let reason = "no move would help: the emptier disks are too small for the copies, slow or failing, or \
                      their nodes already have a copy of each segment; add a disk to the node with the fullest disk";
        return (BalanceState::Uneven, reason.into());
    }
    let reason = match map.move_obstacle(pool) {
        None => return moving,
        Some(MoveObstacle::NodeAway(node)) => format!("node {node} is not up, or is in maintenance"),
        Some(MoveObstacle::Repair) => "copies must first be rebuilt or evacuated".into(),
    };
    (BalanceState::Waiting, reason)
}

fn rebalancing(map: &ClusterMap, pool: String) -> Result<Rebalancing, ApiError> {
    if !map.pools.contains_key(&pool) {
        return Err(ApiError::not_found("pool", &pool));
    }
    let (state, reason) = state(map, &pool);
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
    let (used, size) = (total(|d| d.used), total(|d| d.size).max(1));
    disks.iter().map(|d| d.used.saturating_sub((used * u128::from(d.size) / size) as u64)).sum()
}

fn disk_fill(d: &Disk) -> DiskFill {
    DiskFill { id: d.id.to_string(), node: d.node.0, path: d.path.clone(), size: d.size, used: d.used() }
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

impl Rebalancings for NodeBackend {
    fn rebalancing(&self, pool: String) -> Answer<'_, Rebalancing> {
        Box::pin(async move { rebalancing(&view::observed_map(&self.0), pool) })
    }
    fn set_rebalancing(&self, pool: String, request: SetRebalancing) -> Answer<'_, Rebalancing> {
        Box::pin(async move {
            let SetRebalancing { paused } = request;
            self.propose(Command::Pool(PoolCommand::PauseBalancing { pool: pool.clone(), paused })).await?;
            self.audit(ClusterAction::Rebalancing { pool: pool.clone(), paused });
            rebalancing(&*self.newest_map().await, pool)
        })
    }
}
