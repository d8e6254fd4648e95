//! The API handlers for backups.

mod backup_files;
mod backup_policies;
pub mod backup_queries;
pub mod backups;
mod rehearsals;
mod restores;
mod site_restore;

use holdfast_host::request::Routes;

/// Adds the endpoints of this crate.
pub fn routes(routes: Routes) -> Routes {
    let nouns = [
        backup_files::routes,
        backups::routes,
        backup_policies::routes,
        site_restore::routes,
        rehearsals::routes,
    ];
    nouns.into_iter().fold(routes, |routes, add| add(routes))
}
