//! Binds the management address. A missing address never stops the daemon: the node retries, and reports the error.

use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};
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

    pub async fn bind(&self, address: SocketAddr) -> TcpListener {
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
