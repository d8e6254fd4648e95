//! Tells on which of its addresses a host cannot listen, and binds the ports of the API, the metrics page and the pings.
//!
//! A socket for clients is bound even if the host lacks its address, and works as soon as the address appears. A taken port of
//! these three never stops the daemon: the host retries.

use crate::config::Config;
use holdfast_net::activation::bind_beside;
use holdfast_net::listen::bind_advice;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::TcpListener;

const BIND_RETRY_DELAY: Duration = Duration::from_secs(1);

/// The sockets that the host could not bind yet.
#[derive(Default)]
pub struct Listeners {
    errors: Mutex<BTreeMap<SocketAddr, String>>,
}

impl Listeners {
    /// Returns the addresses on which the host cannot listen now, each with the reason.
    pub fn error(&self, config: &Config) -> Option<String> {
        let missing = config.missing_listen_addresses();
        let missing = missing.iter().map(|address| format!("{address}, because it lacks this address"));
        missing.chain(self.errors().values().cloned()).reduce(|all, next| format!("{all}, and on {next}"))
    }

    fn errors(&self) -> MutexGuard<'_, BTreeMap<SocketAddr, String>> {
        self.errors.lock()
    }

    /// Waits until the port is free, and listens on it.
    pub async fn bind(&self, address: SocketAddr) -> TcpListener {
        self.bind_with(address, |address| bind_beside(address, &[]).and_then(TcpListener::from_std)).await
    }

    /// Works like [`Self::bind`] for the kind of socket that `open` makes.
    pub async fn bind_with<T>(&self, address: SocketAddr, open: fn(SocketAddr) -> io::Result<T>) -> T {
        loop {
            match open(address) {
                Ok(listener) => {
                    if self.errors().remove(&address).is_some() {
                        tracing::info!(%address, "the host listens now");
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
