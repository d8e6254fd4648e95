//! The API handlers, with one file for each kind of object.

mod access;
mod alarms;
mod backup_files;
mod backup_policies;
pub(crate) mod backup_queries;
mod backups;
mod bin;
pub(crate) mod certificate;
mod clients;
mod clones;
mod cloud_init;
mod cluster;
mod cluster_settings;
pub(crate) mod cluster_test;
mod cpu;
mod creators;
pub(crate) mod credentials;
mod diagnosis;
mod disks;
mod domains;
mod events;
mod expel;
mod ha;
mod hosts;
mod images;
pub(crate) mod imports;
pub(crate) mod joining;
pub(crate) mod login;
mod login_providers;
mod lost;
mod maintenance;
mod named;
mod network_check;
mod networks;
mod placement;
mod pools;
mod preparing;
mod races;
mod rebalancing;
mod rehearsals;
mod reservations;
mod restores;
mod salvage;
mod shutdown;
mod site_restore;
mod snapshots;
mod stated;
mod stats;
mod summary;
mod tasks;
mod trust;
mod update;
mod user_network;
mod users;
pub(crate) mod vm_batch;
pub(crate) mod vm_creation;
mod vm_devices;
mod vm_refusals;
mod vms;
mod volumes;
pub mod watch;
mod why;

use crate::routes::Routes;

/// Returns the routes of all endpoints.
pub(crate) fn routes() -> Routes {
    let nouns = [
        cluster::routes,
        cluster_settings::routes,
        cluster_test::routes,
        cpu::routes,
        hosts::routes,
        expel::routes,
        domains::routes,
        disks::routes,
        pools::routes,
        rebalancing::routes,
        volumes::routes,
        reservations::routes,
        salvage::routes,
        vms::routes,
        vm_batch::routes,
        vm_devices::routes,
        cloud_init::routes,
        snapshots::routes,
        bin::routes,
        backup_files::routes,
        backups::routes,
        backup_policies::routes,
        site_restore::routes,
        rehearsals::routes,
        images::routes,
        imports::routes,
        networks::routes,
        user_network::routes,
        network_check::routes,
        tasks::routes,
        events::routes,
        maintenance::routes,
        ha::routes,
        placement::routes,
        shutdown::routes,
        update::routes,
        watch::routes,
        why::routes,
        diagnosis::routes,
        stats::routes,
        summary::routes,
        alarms::routes,
        access::routes,
        users::routes,
        credentials::routes,
        creators::routes,
        joining::routes,
        login::routes,
        clients::routes,
        login_providers::routes,
        certificate::routes,
        trust::routes,
    ];
    nouns.into_iter().fold(Routes::default(), |routes, add| add(routes))
}
