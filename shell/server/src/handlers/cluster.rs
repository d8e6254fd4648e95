//! API handler for the cluster status.

use crate::context::Context;
use crate::routes::Routes;
use holdfast_api::ApiError;
use holdfast_api::cluster::{STATUS, Status};
use holdfast_control::{health, view};
use holdfast_health::SegmentHealth;

pub(super) fn routes(routes: Routes) -> Routes {
    routes.on(&STATUS, |ask| ask.node.status())
}

impl Context {
    /// Returns the state of the cluster.
    async fn status(self) -> Result<Status, ApiError> {
        let services = &self.services;
        // Skip the linearizable read if this node has no quorum or cannot write its Raft state, because
        // the read would only wait.
        let fresh = match view::Connectivity::now(services).lost_majority() {
            true => None,
            false if services.control.write_stall_reason().is_some() => Some(services.map()),
            false => services.control.linearizable_map().await,
        };
        let (map, alone) = match fresh {
            Some(map) => (map, None),
            None => {
                let alone = view::Connectivity::now(services);
                (view::map_with_silent_down(services, &alone), Some(alone))
            }
        };
        let preparing = if alone.is_none() { self.preparing_first_disks(&map).await } else { Vec::new() };
        let segments = SegmentHealth::new(&map);
        let problems = health::problems(services, &map, &segments, alone.as_ref(), preparing);
        let mut status = view::status(
            &map,
            &segments,
            services.control.leader(),
            &services.control.metrics().voters,
            alone.as_ref(),
            services.node,
            problems,
        );
        view::add_forecasts(services, &map, &mut status.pools);
        Ok(status)
    }
}
