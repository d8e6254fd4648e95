//! Opens the listeners of the API and the metrics page.
//!
//! A management address that is missing or in use never stops the daemon. The node retries, and reports the error.

use crate::context::Context;
use crate::handlers::certificate;
use crate::http::{self, Access};
use crate::node_metrics;
use holdfast_control::services::Services;
use holdfast_net::LocalUsers;
use std::sync::Arc;
use tokio::net::TcpListener;

/// Serves the API on the Unix socket and over TLS, and serves the metrics page.
pub async fn serve(services: Arc<Services>) -> anyhow::Result<()> {
    let config = &services.config;
    let node = Context::new(&services);
    let readers = config.metrics_users.clone();
    let readers = tokio::task::spawn_blocking(move || LocalUsers::resolve(&readers)).await?;
    let unix = http::bind_unix(&services.dir.api_socket()).await?;
    let storage = TcpListener::bind(config.join_address()).await?;
    let page = TcpListener::bind(config.metrics_address()).await?;
    let tls = services.identity.api_acceptor()?;
    let router = http::router(node.clone(), Access::Token(services.accepted.clone()));
    let remote = async {
        if config.api_address() == config.join_address() {
            return http::serve_tls(storage, tls, router).await;
        }
        let joins = http::serve_tls(storage, tls.clone(), http::only_joins(router.clone()));
        let management = async {
            http::serve_tls(services.management.bind(config.api_address()).await, tls, router).await;
        };
        tokio::join!(joins, management);
    };
    tokio::join!(
        certificate::follow_map(&services),
        remote,
        http::serve_unix(unix, http::router(node, Access::Socket)),
        http::serve_metrics(page, http::metrics_router(node_metrics::make(&services)), readers),
    );
    Ok(())
}
