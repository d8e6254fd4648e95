//! The API handlers for people, tokens, clients and joining hosts.

pub mod certificate;
mod clients;
mod creators;
pub mod credentials;
mod expel;
mod joining;
pub mod login;
mod login_providers;
mod tokens;
mod trust;
mod users;

use holdfast_host::request::Routes;

/// Adds the endpoints of this crate.
pub fn routes(routes: Routes) -> Routes {
    let nouns = [
        expel::routes,
        tokens::routes,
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
    nouns.into_iter().fold(routes, |routes, add| add(routes))
}
