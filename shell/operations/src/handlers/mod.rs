//! The API handlers for hosts, maintenance, placement and updates.

mod cluster_settings;
pub mod cluster_test;
mod cpu;
mod domains;
mod ha;
mod hosts;
mod maintenance;
mod placement;
mod summary;
mod update;

use holdfast_host::request::Routes;

/// Adds the endpoints of this crate.
pub fn routes(routes: Routes) -> Routes {
    let nouns = [
        cluster_settings::routes,
        cluster_test::routes,
        cpu::routes,
        hosts::routes,
        domains::routes,
        maintenance::routes,
        ha::routes,
        placement::routes,
        update::routes,
        summary::routes,
    ];
    nouns.into_iter().fold(routes, |routes, add| add(routes))
}
