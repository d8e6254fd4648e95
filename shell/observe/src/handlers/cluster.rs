//! API handler for the cluster status.

use crate::health::{self, Findings};
use holdfast_api::cluster::{STATUS, Status};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_health::SegmentHealth;
use holdfast_host::request::{Context, Routes};
use holdfast_host::view;
use holdfast_storage::handlers::preparing::preparing_first_disks;
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::time::timeout;

/// Time for which the status waits for a new host's admission.
const JOIN_WAIT: Duration = Duration::from_secs(15);

pub(super) fn routes(routes: Routes) -> Routes {
    routes.on(&STATUS, |ask| status(ask.host))
}

/// Waits until a new host has started in the map. Before that, its map describes no cluster, or calls it dead.
async fn wait_until_joined(cx: &Context) -> Result<(), ApiError> {
    let shared = &cx.shared;
    let mut maps = cx.shared.control.map();
    let joined = maps.wait_for(|map| map.hosts.get(&shared.host).is_some_and(|host| host.incarnation.0 > 0));
    if !cx.shared.is_new.load(Ordering::Relaxed) || timeout(JOIN_WAIT, joined).await.is_ok() {
        return Ok(());
    }
    shared.check_membership()?;
    Err(ApiError::new(ErrorKind::Unavailable, "this host is still joining its cluster").hint(
        "try again; if this lasts, check that the other hosts run, and reach this host's ports 7400 and 7401",
    ))
}

/// Returns the state of the cluster.
pub async fn status(cx: Context) -> Result<Status, ApiError> {
    wait_until_joined(&cx).await?;
    let shared = &cx.shared;

    // Skip the linearizable read if this host has no quorum or cannot write its Raft state, because
    // the read would only wait.
    let fresh = if view::Connectivity::now(shared).lost_majority() {
        None
    } else if shared.control.write_stall_reason().is_some() {
        Some(shared.map())
    } else {
        shared.control.linearizable_map().await
    };

    // Without a fresh map, use the local one and show silent hosts as down. `isolation` then says which hosts this one
    // reaches.
    let (map, isolation) = match fresh {
        Some(map) => (map, None),
        None => {
            let isolation = view::Connectivity::now(shared);
            (view::map_with_silent_down(shared, &isolation), Some(isolation))
        }
    };

    let preparing = if isolation.is_none() { preparing_first_disks(&cx, &map).await } else { Vec::new() };
    let segments = SegmentHealth::new(&map);
    let problems =
        health::problems(shared, &cx.state::<Findings>(), &map, &segments, isolation.as_ref(), preparing);

    let voters = shared.control.metrics().voters;
    let mut status = view::status(
        &map,
        &segments,
        shared.control.leader(),
        &voters,
        isolation.as_ref(),
        shared.host,
        problems,
    );
    let broken = shared.peers.heartbeats().broken_paths();
    status.whole.domains =
        view::domains::promise(&map, &segments.exposure, &voters, &broken, isolation.is_none());
    health::add_rebuild(&cx.state::<Findings>(), &segments, &mut status.whole);
    cx.state::<Findings>().forecasts.add_to(&map, &mut status.pools);
    Ok(status)
}
