//! API handler for the cluster status.

use super::NodeBackend;
use crate::control::{health, view};
use holdfast_api::backend::Answer;
use holdfast_api::cluster::{Clusters, Status};
use holdfast_health::SegmentHealth;

impl Clusters for NodeBackend {
    fn status(&self) -> Answer<'_, Status> {
        Box::pin(async move {
            let shared = &self.0;
            // Skip the linearizable read if this node has no quorum or cannot write its Raft state, because
            // the read would only wait.
            let fresh = match view::Connectivity::now(shared).lost_majority() {
                true => None,
                false if shared.control.write_stall_reason().is_some() => Some(shared.map()),
                false => shared.control.linearizable_map().await,
            };
            let (map, alone) = match fresh {
                Some(map) => (map, None),
                None => {
                    let alone = view::Connectivity::now(shared);
                    (view::map_with_silent_down(shared, &alone), Some(alone))
                }
            };
            let preparing = if alone.is_none() { self.preparing_first_disks(&map).await } else { Vec::new() };
            let segments = SegmentHealth::new(&map);
            let problems = health::problems(shared, &map, &segments, alone.as_ref(), preparing);
            let mut status = view::status(
                &map,
                &segments,
                shared.control.leader(),
                &shared.control.metrics().voters,
                alone.as_ref(),
                shared.node,
                problems,
            );
            view::add_forecasts(shared, &map, &mut status.pools);
            Ok(status)
        })
    }
}
