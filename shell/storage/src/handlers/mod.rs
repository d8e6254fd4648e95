//! The API handlers for disks, pools and volumes.

pub mod disks;
pub mod lost;
mod pools;
pub mod preparing;
mod rebalancing;
mod reservations;
pub mod volumes;

use holdfast_host::request::Routes;

/// Adds the endpoints of this crate.
pub fn routes(routes: Routes) -> Routes {
    let nouns = [disks::routes, pools::routes, rebalancing::routes, volumes::routes, reservations::routes];
    nouns.into_iter().fold(routes, |routes, add| add(routes))
}
