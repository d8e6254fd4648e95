//! systemd socket activation (sd_listen_fds(3)). Initiators that connect during a daemon restart wait in the
//! kernel instead of being refused.
//!
//! Take the sockets once at startup, before spawning any thread. Then pick each by its name
//! (`FileDescriptorName=` in the unit) or its address.

use listenfd::ListenFd;
use std::io;
use std::net::{SocketAddr, TcpListener};

/// The listening sockets that systemd passed to this process.
#[derive(Debug, Default)]
pub struct ActivatedSockets {
    sockets: Vec<Socket>,
}

#[derive(Debug)]
struct Socket {
    name: String,
    listener: TcpListener,
}

impl ActivatedSockets {
    /// Takes the sockets listed in the environment, unless they are meant for another process. Descriptors
    /// other than TCP listeners are skipped with a warning.
    pub fn take() -> Self {
        let names = std::env::var("LISTEN_FDNAMES").unwrap_or_default();
        let mut names = names.split(':');
        let mut handed = ListenFd::from_env();
        let mut sockets = Vec::new();
        for index in 0..handed.len() {
            let name = names.next().unwrap_or_default().to_owned();
            match handed.take_tcp_listener(index) {
                Ok(Some(listener)) => sockets.push(Socket { name, listener }),
                Ok(None) => {}
                Err(error) => {
                    tracing::warn!(index, name, %error, "ignoring a file descriptor passed by systemd")
                }
            }
        }
        Self { sockets }
    }

    /// Removes and returns a socket, set to non-blocking mode. Matches first by `name`, then by exact
    /// `address`, then by a wildcard address with the same port.
    pub fn pick(&mut self, name: &str, address: SocketAddr) -> Option<TcpListener> {
        let bound = |s: &Socket| s.listener.local_addr().ok();
        let by_name = |s: &Socket| !name.is_empty() && s.name == name;
        let exact = |s: &Socket| bound(s) == Some(address);
        let wildcard =
            |s: &Socket| bound(s).is_some_and(|b| b.port() == address.port() && b.ip().is_unspecified());
        let index = self
            .sockets
            .iter()
            .position(by_name)
            .or_else(|| self.sockets.iter().position(exact))
            .or_else(|| self.sockets.iter().position(wildcard))?;
        let listener = self.sockets.swap_remove(index).listener;
        match listener.set_nonblocking(true) {
            Ok(()) => Some(listener),
            Err(error) => {
                tracing::warn!(%address, %error, "cannot use a socket passed by systemd");
                None
            }
        }
    }

    /// Returns the socket that systemd passed for `address`, or binds a new one.
    pub fn listen(&mut self, name: &str, address: SocketAddr) -> io::Result<tokio::net::TcpListener> {
        if let Some(listener) = self.pick(name, address) {
            return tokio::net::TcpListener::from_std(listener);
        }
        let socket = match address {
            SocketAddr::V4(_) => tokio::net::TcpSocket::new_v4()?,
            SocketAddr::V6(_) => tokio::net::TcpSocket::new_v6()?,
        };
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        socket.listen(BACKLOG)
    }

    /// Describes the sockets that were not picked, for logging.
    pub fn left_over(&self) -> Vec<String> {
        let name = |s: &Socket| match s.listener.local_addr() {
            Ok(address) => format!("{} ({address})", s.name),
            Err(_) => s.name.clone(),
        };
        self.sockets.iter().map(name).collect()
    }
}

/// Length of the kernel's accept queue.
const BACKLOG: u32 = 1024;
