//! The fake's rebalancing: a half-full disk, an empty one, and two moves between them.

use super::{Fake, POOL_BYTES, answer};
use crate::backend::Answer;
use crate::error::ApiError;
use crate::rebalancing::{BalanceState, CopyMove, DiskFill, Rebalancing, Rebalancings, SetRebalancing};

fn rebalancing(pool: String, paused: bool) -> Result<Rebalancing, ApiError> {
    if pool != "default" {
        return Err(ApiError::not_found("pool", &pool));
    }
    let disk = |id: &str, path: &str, used| DiskFill {
        id: id.repeat(8),
        node: 1,
        path: path.into(),
        size: POOL_BYTES,
        used,
    };
    let (from, to) = (disk("3fa2", "/dev/sdb", POOL_BYTES / 2), disk("8888", "/dev/sdc", 0));
    let copy = |segment| CopyMove {
        volume: "demo".into(),
        segment,
        from: from.clone(),
        to: to.clone(),
        max_bytes: 1 << 30,
        running: segment == 0,
    };
    let (state, reason) = match paused {
        true => (BalanceState::Paused, "no further moves start"),
        false => (BalanceState::Rebalancing, "copies move from fuller disks to emptier ones"),
    };
    let (reason, moves) = (reason.into(), vec![copy(0), copy(1)]);
    Ok(Rebalancing { pool, state, reason, disks: vec![from, to], excess: POOL_BYTES / 4, moves })
}

impl Rebalancings for Fake {
    fn rebalancing(&self, pool: String) -> Answer<'_, Rebalancing> {
        answer(rebalancing(pool, false))
    }
    fn set_rebalancing(&self, pool: String, request: SetRebalancing) -> Answer<'_, Rebalancing> {
        answer(rebalancing(pool, request.paused))
    }
}
