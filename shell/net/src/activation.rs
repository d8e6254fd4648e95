//! systemd socket activation (sd_listen_fds(3)). Initiators that connect during a daemon restart wait in the
//! kernel instead of being refused.
//!
//! Take the sockets once at startup, before spawning any thread. A socket belongs to a service by its
//! name (`FileDescriptorName=` in the unit) or its address. The unit need not list every address of the service,
//! because the others are bound beside the inherited sockets.

use crate::ListenError;
use listenfd::ListenFd;
use rustix::net::sockopt::{set_ip_freebind, set_socket_reuseport};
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

    /// Returns non-blocking listeners for a service. These are all inherited sockets with this `name` or with
    /// a configured or loopback address, and a new socket for each address that no earlier listener covers.
    pub fn listen(&mut self, name: &str, addresses: &[SocketAddr]) -> io::Result<Vec<TcpListener>> {
        let is_wanted = |bound: SocketAddr| {
            let is_local = |a: SocketAddr| bound.ip().is_loopback() && a.port() == bound.port();
            addresses.iter().any(|a| is_local(*a) || covers(*a, bound) || covers(bound, *a))
        };
        let belongs = |s: &mut Socket| s.name == name || s.listener.local_addr().is_ok_and(is_wanted);
        let mut listeners: Vec<_> = self.sockets.extract_if(.., belongs).map(|s| s.listener).collect();
        for address in addresses {
            if !listeners.iter().any(|l| l.local_addr().is_ok_and(|bound| covers(bound, *address))) {
                let explain = |source: io::Error| {
                    io::Error::new(source.kind(), ListenError { address: *address, source })
                };
                listeners.push(bind_beside(*address, &listeners).map_err(explain)?);
            }
        }
        listeners.iter().try_for_each(|listener| listener.set_nonblocking(true))?;
        Ok(listeners)
    }

    /// Describes the sockets that belong to no service, for logging.
    pub fn left_over(&self) -> Vec<String> {
        let name = |s: &Socket| match s.listener.local_addr() {
            Ok(address) => format!("{} ({address})", s.name),
            Err(_) => s.name.clone(),
        };
        self.sockets.iter().map(name).collect()
    }
}

/// Returns true if a socket bound to `bound` receives the connections to `address`. The IPv6 wildcard also
/// receives IPv4 connections.
fn covers(bound: SocketAddr, address: SocketAddr) -> bool {
    let is_wildcard = bound.ip().is_unspecified() && (bound.is_ipv6() || address.is_ipv4());
    bound.port() == address.port() && (is_wildcard || bound.ip() == address.ip())
}

/// Binds `address`, even if it is a wildcard that overlaps some of the `others`.
///
/// Linux allows the overlap only if both sockets have SO_REUSEPORT. It then passes each connection to the
/// socket with the more specific address, so local clients still wait in systemd's socket during a restart.
///
/// The host need not have the address yet. A bond or a switch may come up late, and must not end the daemon.
pub fn bind_beside(address: SocketAddr, others: &[TcpListener]) -> io::Result<TcpListener> {
    let socket = match address {
        SocketAddr::V4(_) => tokio::net::TcpSocket::new_v4()?,
        SocketAddr::V6(_) => tokio::net::TcpSocket::new_v6()?,
    };
    socket.set_reuseaddr(true)?;
    for other in others.iter().filter(|other| other.local_addr().is_ok_and(|bound| covers(address, bound))) {
        set_socket_reuseport(other, true)?;
        socket.set_reuseport(true)?;
    }
    match socket.bind(address) {
        Err(error) if error.kind() == io::ErrorKind::AddrNotAvailable => {
            tracing::warn!(%address, "this host lacks an address of holdfast.toml; it is served as soon as it appears");
            // The option applies to IPv6 too.
            set_ip_freebind(&socket, true)?;
            socket.bind(address)?;
        }
        bound => bound?,
    }
    socket.listen(BACKLOG)?.into_std()
}

/// Length of the kernel's accept queue.
const BACKLOG: u32 = 1024;
