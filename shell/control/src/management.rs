//! Binds the ports of the API and the metrics page. A failure never stops the daemon: the node retries, and reports it.

use holdfast_net::listen::bind_advice;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::net::TcpListener;

const BIND_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The addresses on which the node cannot listen yet.
#[derive(Default)]
pub struct ManagementListeners {
    errors: Mutex<BTreeMap<SocketAddr, String>>,
}

impl ManagementListeners {
    /// Returns the addresses and their errors while the node cannot listen.
    pub fn error(&self) -> Option<String> {
        self.errors().values().cloned().reduce(|all, next| format!("{all} and on {next}"))
    }

    fn errors(&self) -> MutexGuard<'_, BTreeMap<SocketAddr, String>> {
        self.errors.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub async fn bind(&self, address: SocketAddr) -> TcpListener {
        loop {
            match TcpListener::bind(address).await {
                Ok(listener) => {
                    if self.errors().remove(&address).is_some() {
                        tracing::info!(%address, "the node listens now");
                    }
                    return listener;
                }
                Err(error) => {
                    let error = format!("{address}: {error} ({})", bind_advice(address.port()));
                    if self.errors().insert(address, error.clone()).is_none() {
                        tracing::warn!(%error, "cannot listen; retrying");
                    }
                }
            }
            tokio::time::sleep(BIND_RETRY_DELAY).await;
        }
    }
}
