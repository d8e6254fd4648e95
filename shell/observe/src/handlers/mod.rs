//! The API handlers for the status, alarms, events and explanations.

pub mod alarms;
pub mod cluster;
mod diagnosis;
mod events;
mod named;
mod network_check;
mod stats;
pub mod watch;
mod why;

use holdfast_host::request::Routes;

/// Adds the endpoints of this crate.
pub fn routes(routes: Routes) -> Routes {
    let nouns = [
        cluster::routes,
        network_check::routes,
        events::routes,
        watch::routes,
        why::routes,
        diagnosis::routes,
        stats::routes,
        alarms::routes,
    ];
    nouns.into_iter().fold(routes, |routes, add| add(routes))
}
