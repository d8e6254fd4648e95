//! Lists the features that have endpoints.

use holdfast_host::request::Routes;

/// Returns the routes of all endpoints.
pub fn routes() -> Routes {
    let features = [
        holdfast_host::request::tasks::routes,
        holdfast_storage::handlers::routes,
        holdfast_access::handlers::routes,
        holdfast_vms::handlers::routes,
        holdfast_imports::handlers::routes,
        holdfast_backups::handlers::routes,
        holdfast_observe::handlers::routes,
        holdfast_operations::handlers::routes,
        crate::vm_batch::routes,
    ];
    features.into_iter().fold(Routes::default(), |routes, add| add(routes))
}

/// Returns the OpenAPI document.
pub fn document() -> serde_json::Value {
    holdfast_server::openapi::document(routes())
}

#[cfg(test)]
mod tests;
