//! Opens the listeners of the API and the metrics page.
//!
//! A management address that is missing or in use never stops the daemon. The node retries, and reports the error.

use super::{NodeBackend, certificate};
use crate::control::{Shared, metrics};
use holdfast_api::Backend;
use holdfast_api::server::{self, Access};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;
use tokio::net::TcpListener;

const BIND_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The state of the listener on the management address.
#[derive(Default)]
pub struct ManagementListener {
    error: Mutex<Option<String>>,
}

impl ManagementListener {
    /// Returns the address and the error while the node cannot listen.
    pub fn error(&self) -> Option<String> {
        self.error.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    async fn bind(&self, address: SocketAddr) -> TcpListener {
        loop {
            let bound = TcpListener::bind(address).await;
            let error = bound.as_ref().err().map(|error| format!("{address}: {error}"));
            let is_first = self.error().is_none();
            *self.error.lock().unwrap_or_else(PoisonError::into_inner) = error;
            match bound {
                Ok(listener) => {
                    tracing::info!(%address, "the console and the API listen on the management address");
                    return listener;
                }
                Err(error) if is_first => {
                    tracing::warn!(%address, %error, "cannot listen on the management address; retrying");
                }
                Err(_) => {}
            }
            tokio::time::sleep(BIND_RETRY_DELAY).await;
        }
    }
}

/// Serves the API on the Unix socket and over TLS, and serves the metrics page.
pub async fn serve(shared: Arc<Shared>) -> anyhow::Result<()> {
    let config = &shared.config;
    let backend: Arc<dyn Backend> = Arc::new(NodeBackend::new(&shared));
    let unix = server::bind_unix(&shared.dir.api_socket()).await?;
    let storage = TcpListener::bind(config.join_address()).await?;
    let page = TcpListener::bind(config.metrics_address()).await?;
    let tls = shared.identity.api_acceptor()?;
    let router = server::router(backend.clone(), Access::Token(shared.accepted.clone()));
    let remote = async {
        if config.api_address() == config.join_address() {
            return server::serve_tls(storage, tls, router).await;
        }
        let joins = server::serve_tls(storage, tls.clone(), server::only_joins(router.clone()));
        let management = async {
            server::serve_tls(shared.management.bind(config.api_address()).await, tls, router).await;
        };
        tokio::join!(joins, management);
    };
    tokio::join!(
        certificate::follow_map(&shared),
        remote,
        server::serve_unix(unix, server::router(backend, Access::Socket)),
        server::serve_plain(page, server::metrics_router(metrics::make(&shared))),
    );
    Ok(())
}
