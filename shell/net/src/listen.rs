//! Accepts connections from peers.
//!
//! Handshakes run concurrently and are limited in number and duration. At the limit the oldest is dropped, so
//! that silent connections cannot lock out a real peer. A client that is not a cluster member gets only a TLS
//! alert or a short rejection, and is counted (`refusals.rs`). Relay connections are handled here and never
//! reach the caller.

use crate::ca::dns_names;
use crate::connect::{PeerMismatch, mismatch, tls_error};
use crate::hello::{BadHello, HELLO_BYTES, Hello, HelloResponse, Purpose};
use crate::refusals::{RefusalReason, Refusals};
use crate::roster::{Membership, key_of};
use crate::stream::between_hosts;
use crate::{HostStream, Identity, name, relay};
use holdfast_types::{HostId, PeerPath, ProcessIncarnation};
use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use thiserror::Error;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc;
use tokio::task::{AbortHandle, JoinHandle};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;

/// Maximum number of concurrent handshakes.
pub const MAX_HANDSHAKES: usize = 128;
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of authenticated connections waiting for [`Listener::accept`].
const ACCEPT_QUEUE: usize = 64;
/// Delay after a failed accept. If descriptors or memory are exhausted, only waiting helps.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Returns the advice for an error in binding `port`.
pub fn bind_advice(port: u16) -> String {
    format!("the port must be free; `ss -tuanpe sport = :{port}` shows its owner")
}

/// Returns true if this host does not have `address`, or cannot bind it yet.
pub fn host_lacks(address: std::net::IpAddr) -> bool {
    match std::net::UdpSocket::bind((address, 0)) {
        Err(error) => error.kind() == io::ErrorKind::AddrNotAvailable,
        // With `ip_nonlocal_bind`, as beside keepalived, any address can be bound.
        Ok(_) => {
            let address = address.to_canonical();
            !address.is_unspecified() && crate::netlink::is_local((address, 0).into()).is_ok_and(|is| !is)
        }
    }
}

/// An error in binding a listening socket.
#[derive(Debug, Error)]
#[error("cannot listen on {address} ({})", bind_advice(.address.port()))]
pub struct ListenError {
    pub address: SocketAddr,
    pub source: io::Error,
}

/// An authenticated incoming connection.
pub struct Accepted {
    /// The host named in the peer's certificate.
    pub host: HostId,
    pub purpose: Purpose,
    /// The daemon incarnation that the peer reported.
    pub incarnation: ProcessIncarnation,
    /// The kind of path that the connection takes: direct or relayed.
    pub path: PeerPath,
    /// The connection's sequence number. It exceeds that of every connection whose handshake was complete when this
    /// connection was dialled.
    pub number: u64,
    pub stream: HostStream,
}

/// A listening socket for peers, with its running handshakes. Dropping it closes the socket.
pub struct Listener {
    address: SocketAddr,
    accepted: tokio::sync::Mutex<mpsc::Receiver<Accepted>>,
    task: JoinHandle<()>,
}

impl Listener {
    /// Listens on `address` and counts rejected connections in `refusals`. Must be called inside a tokio
    /// runtime.
    pub fn bind(address: SocketAddr, identity: &Identity, refusals: &Refusals) -> Result<Self, ListenError> {
        Self::new(Self::bind_socket(address)?, identity, refusals)
            .map_err(|source| ListenError { address, source })
    }

    /// Returns a listening socket, whose duplicates several runtimes can pass to [`Self::new`].
    pub fn bind_socket(address: SocketAddr) -> Result<std::net::TcpListener, ListenError> {
        crate::activation::bind_beside(address, &[]).map_err(|source| ListenError { address, source })
    }

    /// Accepts on a socket from [`Self::bind_socket`]. Must be called inside a tokio runtime.
    pub fn new(socket: std::net::TcpListener, identity: &Identity, refusals: &Refusals) -> io::Result<Self> {
        let address = socket.local_addr()?;
        let socket = TcpListener::from_std(socket)?;
        let (sender, receiver) = mpsc::channel(ACCEPT_QUEUE);
        let task = tokio::spawn(accept_loop(socket, identity.clone(), sender, refusals.clone()));
        Ok(Self { address, accepted: tokio::sync::Mutex::new(receiver), task })
    }

    /// Returns the bound address, with the actual port.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Waits for the next authenticated connection. Cancel safe.
    pub async fn accept(&self) -> Accepted {
        match self.accepted.lock().await.recv().await {
            Some(accepted) => accepted,
            // The channel cannot close while `self` exists: the task that feeds it ends only when `drop`
            // aborts it.
            None => std::future::pending().await,
        }
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The handshakes in progress, oldest first. Dropping this aborts them.
struct Handshakes(VecDeque<AbortHandle>);

impl Drop for Handshakes {
    fn drop(&mut self) {
        self.0.iter().for_each(AbortHandle::abort);
    }
}

/// Accepts connections from peers, and runs each handshake in a task. This host serves requests for a relay itself, and
/// passes other connections to `sender`. Failed handshakes are counted in `refusals`.
async fn accept_loop(
    socket: TcpListener,
    identity: Identity,
    sender: mpsc::Sender<Accepted>,
    refusals: Refusals,
) {
    let mut running = Handshakes(VecDeque::new());
    loop {
        let (stream, from) = match socket.accept().await {
            Ok(accepted) => accepted,
            Err(error) => {
                tracing::warn!(%error, "cannot accept connections from peers");
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            }
        };

        // At the limit, the oldest handshake makes room, so that idle connections cannot lock peers out.
        running.0.retain(|h| !h.is_finished());
        if running.0.len() >= MAX_HANDSHAKES
            && let Some(oldest) = running.0.pop_front()
        {
            oldest.abort();
            refusals.count(RefusalReason::TooSlow, from);
        }

        let identity = identity.clone();
        let sender = sender.clone();
        let refusals = refusals.clone();
        let is_starting = identity.members().roster().is_none();
        let task = tokio::spawn(async move {
            let result = timeout(HANDSHAKE_TIMEOUT, async {
                let accepted = handshake(stream, &identity).await?;
                if accepted.purpose == Purpose::Relay {
                    let identity = identity.clone();
                    tokio::spawn(async move { relay::serve(accepted.stream, &identity).await });
                } else {
                    // Sending fails only if the listener was dropped.
                    let _ = sender.send(accepted).await;
                }
                Ok(())
            });
            match result.await {
                Ok(Ok(())) => {}

                // Without the roster of members, this host cannot judge the peer, so the refusal is not counted.
                Ok(Err(RefusalReason::NotAMember)) if is_starting => {}
                Ok(Err(refusal)) => refusals.count(refusal, from),
                Err(_) => refusals.count(RefusalReason::TooSlow, from),
            }
        });
        running.0.push_back(task.abort_handle());
    }
}

/// Authenticates an incoming connection. The certificate must name a host of this cluster, the peer's hello must name the
/// same host, and the roster of members must have its key.
async fn handshake(socket: TcpStream, identity: &Identity) -> Result<Accepted, RefusalReason> {
    static HANDSHAKES: AtomicU64 = AtomicU64::new(0);
    let number = HANDSHAKES.fetch_add(1, Ordering::Relaxed);

    let socket = between_hosts(socket).map_err(|_| RefusalReason::Closed)?;
    let acceptor = TlsAcceptor::from(identity.acceptor());
    let mut stream = acceptor.accept(socket).await.map_err(|e| refusal(&e))?;

    let (_, tls_session) = stream.get_ref();
    let certificate = tls_session.peer_certificates().and_then(|chain| chain.first().cloned());
    let certificate = certificate.ok_or(RefusalReason::NoCertificate)?;
    let (cluster, host) = dns_names(&certificate)
        .iter()
        .find_map(|n| name::parse_host_name(n))
        .ok_or(RefusalReason::OtherHost)?;
    if cluster != identity.cluster() {
        return Err(RefusalReason::OtherCluster);
    }

    let mut bytes = [0; HELLO_BYTES];
    stream.read_exact(&mut bytes).await.map_err(|e| refusal(&e))?;
    let key = key_of(&certificate);
    let (answer, result) = match Hello::decode(&bytes) {
        Ok(hello) if hello.host == host => match identity.members().membership(host, key).await {
            Membership::Member => (HelloResponse::Welcome, Ok(hello)),
            Membership::Removed => (HelloResponse::Removed, Err(RefusalReason::NotAMember)),
            // A daemon that has not loaded its roster yet cannot judge. It hangs up, and the peer tries again.
            Membership::Unknown if identity.members().roster().is_none() => {
                return Err(RefusalReason::NotAMember);
            }
            Membership::Unknown => (HelloResponse::NotAMember, Err(RefusalReason::NotAMember)),
            Membership::OtherKey => (HelloResponse::NotAMember, Err(RefusalReason::OtherKey)),
        },
        Ok(_) => (HelloResponse::OtherHost, Err(RefusalReason::OtherHost)),
        Err(BadHello::Version(_)) => {
            (HelloResponse::OtherVersion(crate::hello::WIRE_VERSION), Err(RefusalReason::OtherVersion))
        }
        Err(BadHello::Garbage | BadHello::Purpose(_)) => {
            (HelloResponse::Garbage, Err(RefusalReason::NotHoldfast))
        }
    };

    // A refused peer gets the answer too, so that it can report the reason.
    stream.write_all(&answer.encode()).await.map_err(|e| refusal(&e))?;
    stream.flush().await.map_err(|e| refusal(&e))?;

    let hello = result?;
    let stream =
        HostStream::new(tokio_rustls::TlsStream::Server(stream), identity.members().admit(host, key));
    let Hello { purpose, incarnation, path, .. } = hello;
    stream.suit(purpose).map_err(|_| RefusalReason::Closed)?;
    Ok(Accepted { host, purpose, incarnation, path, number, stream })
}

fn refusal(error: &io::Error) -> RefusalReason {
    match tls_error(error) {
        None => RefusalReason::Closed,
        Some(rustls::Error::NoCertificatesPresented) => RefusalReason::NoCertificate,
        Some(rustls::Error::InvalidCertificate(e)) => match mismatch(e) {
            PeerMismatch::OtherCluster => RefusalReason::OtherCluster,
            PeerMismatch::OtherHost => RefusalReason::OtherHost,
            PeerMismatch::OtherKey => RefusalReason::OtherKey,
            PeerMismatch::NotAMember => RefusalReason::NotAMember,
            PeerMismatch::Expired => RefusalReason::Expired,
            PeerMismatch::NotHoldfast(_) => RefusalReason::NotHoldfast,
        },
        Some(_) => RefusalReason::NotHoldfast,
    }
}
