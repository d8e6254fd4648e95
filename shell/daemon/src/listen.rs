//! Opens the listeners of the API and the metrics page.
//!
//! An address that is missing or in use never stops the daemon. The host retries, and reports the error.

use crate::host_metrics;
use crate::routes::routes;
use crate::services::Services;
use anyhow::Context as _;
use holdfast_access::handlers::certificate;
use holdfast_host::request::Context;
use holdfast_net::LocalUsers;
use holdfast_server::http::{self, Access};
use std::sync::Arc;

/// Serves the API on the Unix socket and over TLS, and serves the metrics page.
pub async fn serve(services: Arc<Services>, host: Context) -> anyhow::Result<()> {
    let shared = &services.shared;
    let config = &shared.config;

    let readers = config.metrics_users.clone();
    let readers = tokio::task::spawn_blocking(move || LocalUsers::resolve(&readers)).await?;

    let socket = shared.dir.api_socket();
    let unix =
        http::bind_unix(&socket).await.with_context(|| format!("cannot listen on {}", socket.display()))?;

    let tls = shared.identity.api_acceptor()?;
    let router = http::router(host.clone(), routes, Access::Token(services.accepted.clone()));
    let serve_tls = |address, router| {
        let bound = services.listeners.bind(address);
        let tls = tls.clone();
        async move { http::serve_tls(bound.await, tls, router).await }
    };

    // If the API has another address, joining hosts get a listener that serves only them.
    let joins = async {
        if config.api_address() != config.join_address() {
            serve_tls(config.join_address(), http::only_joins(router.clone())).await;
        }
    };
    let metrics = async {
        let page = services.listeners.bind(config.metrics_address()).await;
        http::serve_metrics(page, http::metrics_router(host_metrics::make(&services)), readers).await;
    };

    tokio::join!(
        certificate::follow_map(shared),
        serve_tls(config.api_address(), router.clone()),
        joins,
        http::serve_unix(unix, http::router(host, routes, Access::Socket)),
        metrics,
    );
    Ok(())
}
