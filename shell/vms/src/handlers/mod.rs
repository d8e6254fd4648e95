//! The API handlers for VMs, images, snapshots and networks.

mod bin;
mod clones;
mod cloud_init;
mod images;
mod networks;
mod salvage;
mod shutdown;
pub mod snapshots;
mod stated;
mod user_network;
pub mod vm_creation;
pub mod vm_devices;
pub mod vm_refusals;
pub mod vms;

use holdfast_host::request::Routes;

/// Adds the endpoints of this crate.
pub fn routes(routes: Routes) -> Routes {
    let nouns = [
        salvage::routes,
        vms::routes,
        vm_devices::routes,
        cloud_init::routes,
        snapshots::routes,
        bin::routes,
        images::routes,
        networks::routes,
        user_network::routes,
        shutdown::routes,
    ];
    nouns.into_iter().fold(routes, |routes, add| add(routes))
}
