//! Connects to a peer.
//!
//! A connection succeeds only if the peer's certificate names the intended host and the peer accepts the
//! hello. Errors distinguish the causes: a refused connection shows that the process is not running, while a
//! timeout shows nothing.

use crate::hello::{ANSWER_BYTES, Hello, HelloResponse, Purpose};
use crate::roster::{Membership, key_of};
use crate::stream::{Socket, between_hosts};
use crate::{HostStream, Identity, name};
use holdfast_types::{HostId, KeyHash, PeerPath, ProcessIncarnation};
use rustls::{AlertDescription, CertificateError};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use thiserror::Error;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsConnector;

/// Timeout for the TCP connection, and separately for the handshake.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The reason why connecting to a host failed. In each variant, `host` and `address` identify the intended
/// peer.
#[derive(Debug, Error)]
pub enum ConnectError {
    /// The host refused the TCP connection, so the daemon is not running.
    #[error("the host at {address}: connection refused")]
    Refused { host: HostId, address: SocketAddr },
    /// The attempt timed out. The daemon may or may not be running.
    #[error("the host at {address}: no answer in time ({stage})")]
    TimedOut { host: HostId, address: SocketAddr, stage: ConnectStage },
    /// Any other network error.
    #[error("the host at {address}: {source}")]
    Network { host: HostId, address: SocketAddr, source: io::Error },
    /// The peer at this address is not the intended host.
    #[error("the host at {address}: {reason}")]
    NotThePeer { host: HostId, address: SocketAddr, reason: PeerMismatch },
    /// The direct path is broken, and none of the relays that were tried can reach the host.
    #[error("the host at {address}: unreachable, both directly and through other hosts")]
    NoRelay { host: HostId, address: SocketAddr },
    /// The peer rejected this host.
    #[error("the host at {address} refuses this host: {reason}")]
    PeerRefuses { host: HostId, address: SocketAddr, reason: Rejection },
}

/// The stage at which a connection attempt timed out.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ConnectStage {
    /// The TCP connection.
    #[error("connecting")]
    Connect,
    /// The TLS handshake and the hello exchange.
    #[error("handshake")]
    Handshake,
}

/// The reason why a peer is not accepted as the intended host.
#[derive(Clone, Debug, PartialEq, Error)]
pub enum PeerMismatch {
    /// The peer's certificate was not issued by this cluster.
    #[error("its certificate does not belong to this cluster")]
    OtherCluster,
    /// The peer's certificate names another host of this cluster.
    #[error("its certificate names another host")]
    OtherHost,
    /// The certificate names the intended host, but its key is not the one recorded in the member list.
    #[error("its key does not match the host named in its certificate")]
    OtherKey,
    /// The intended host is not in this host's member list.
    #[error("it is not a member of this cluster")]
    NotAMember,
    /// The peer's certificate has expired or is not valid yet. A host's clock may be wrong.
    #[error("its certificate has expired or is not valid yet (check the clocks of both hosts)")]
    Expired,
    /// The peer does not speak the Holdfast protocol.
    #[error("it does not speak this protocol: {0}")]
    NotHoldfast(rustls::Error),
}

/// The reason why the peer rejected this host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Rejection {
    /// This host's certificate belongs to another cluster.
    #[error("this host's certificate belongs to another cluster")]
    OtherCluster,
    /// This host's certificate has expired or is not valid yet.
    #[error("this host's certificate has expired or is not valid yet (check the clocks of both hosts)")]
    Expired,
    /// This host's certificate and its `Hello` message name different hosts.
    #[error("this host's certificate names another host")]
    OtherHost,
    /// The peer's member list has no entry with this host's ID and key.
    #[error("it does not know this host as a member, or has a different key for it")]
    NotAMember,
    #[error("this host was expelled or removed from the cluster")]
    Removed,
    /// The peer uses another protocol version.
    #[error("it speaks version {0} of the protocol; run the same version of Holdfast on every host")]
    Version(u16),
    /// Any other TLS alert.
    #[error("TLS alert {0:?}")]
    Alert(AlertDescription),
    /// The peer did not understand the hello, or its response was invalid.
    #[error("its answer is garbled")]
    Garbled,
}

/// Connects directly to host `to` at `address`. `incarnation` identifies this host's daemon incarnation.
pub async fn connect(
    identity: &Identity,
    to: HostId,
    address: SocketAddr,
    purpose: Purpose,
    incarnation: ProcessIncarnation,
) -> Result<HostStream, ConnectError> {
    check_not_removed(identity, to, address)?;
    let attempt = Attempt { host: to, address };
    let socket = timeout(CONNECT_TIMEOUT, TcpStream::connect(address))
        .await
        .map_err(|_| attempt.timed_out(ConnectStage::Connect))?
        .map_err(|e| attempt.network(e))?;
    let socket = between_hosts(socket).map_err(|e| attempt.network(e))?;
    let hello = Hello { purpose, host: identity.host(), incarnation, path: PeerPath::Direct };
    connect_over(identity, to, address, socket, hello).await
}

/// Refuses to contact a former member. Its address may belong to an intruder, or to a new host.
pub(crate) fn check_not_removed(
    identity: &Identity,
    host: HostId,
    address: SocketAddr,
) -> Result<(), ConnectError> {
    match identity.members().roster().is_some_and(|roster| roster.has_removed(host)) {
        true => Err(Attempt { host, address }.mismatch(PeerMismatch::NotAMember)),
        false => Ok(()),
    }
}

/// Performs the handshake with host `to` over an already connected `socket`.
pub(crate) async fn connect_over(
    identity: &Identity,
    to: HostId,
    address: SocketAddr,
    socket: Socket,
    hello: Hello,
) -> Result<HostStream, ConnectError> {
    let attempt = Attempt { host: to, address };
    // These connections need more time, because nothing retries them, and a host that starts a guest for them is busy.
    let is_single =
        matches!(hello.purpose, Purpose::Console | Purpose::Memory | Purpose::Screen | Purpose::Throughput);
    let limit = if is_single { crate::listen::HANDSHAKE_TIMEOUT } else { CONNECT_TIMEOUT };
    let purpose = hello.purpose;
    let stream = timeout(limit, attempt.handshake(identity, socket, hello))
        .await
        .map_err(|_| attempt.timed_out(ConnectStage::Handshake))??;
    stream.suit(purpose).map_err(|e| attempt.network(e))?;
    Ok(stream)
}

/// The intended peer of a connection attempt, used as context for errors.
#[derive(Clone, Copy)]
struct Attempt {
    host: HostId,
    address: SocketAddr,
}

impl Attempt {
    /// Sets up TLS, checks that the peer's key belongs to the wanted member of the cluster, and then sends `hello`.
    /// Returns the stream if the peer welcomes this host.
    async fn handshake(
        self,
        identity: &Identity,
        socket: Socket,
        hello: Hello,
    ) -> Result<HostStream, ConnectError> {
        let name = name::server_name(name::host_name(identity.cluster(), self.host));
        let connector = TlsConnector::from(identity.connector());
        let mut stream = connector.connect(name, socket).await.map_err(|e| self.tls(e))?;

        let (_, tls_session) = stream.get_ref();
        let certificate = tls_session.peer_certificates().and_then(|chain| chain.first());
        let key = certificate.map_or(KeyHash::default(), |c| key_of(c));
        match identity.members().membership(self.host, key).await {
            Membership::Member => {}
            Membership::OtherKey => return Err(self.mismatch(PeerMismatch::OtherKey)),
            Membership::Removed | Membership::Unknown => return Err(self.mismatch(PeerMismatch::NotAMember)),
        }

        stream.write_all(&hello.encode()).await.map_err(|e| self.tls(e))?;
        stream.flush().await.map_err(|e| self.tls(e))?;

        let mut answer = [0; ANSWER_BYTES];
        stream.read_exact(&mut answer).await.map_err(|e| self.tls(e))?;
        match HelloResponse::decode(&answer) {
            Some(HelloResponse::Welcome) => Ok(HostStream::new(
                tokio_rustls::TlsStream::Client(stream),
                identity.members().admit(self.host, key),
            )),
            Some(HelloResponse::OtherVersion(v)) => Err(self.refused(Rejection::Version(v))),
            Some(HelloResponse::OtherHost) => Err(self.refused(Rejection::OtherHost)),
            Some(HelloResponse::Removed) => Err(self.refused(Rejection::Removed)),
            Some(HelloResponse::NotAMember) => Err(self.refused(Rejection::NotAMember)),
            Some(HelloResponse::Garbage | HelloResponse::Unreachable) | None => {
                Err(self.refused(Rejection::Garbled))
            }
        }
    }

    fn timed_out(self, stage: ConnectStage) -> ConnectError {
        ConnectError::TimedOut { host: self.host, address: self.address, stage }
    }
    fn network(self, source: io::Error) -> ConnectError {
        let Attempt { host, address } = self;
        match source.kind() {
            io::ErrorKind::ConnectionRefused => ConnectError::Refused { host, address },
            io::ErrorKind::TimedOut => self.timed_out(ConnectStage::Connect),
            _ => ConnectError::Network { host, address, source },
        }
    }
    fn refused(self, reason: Rejection) -> ConnectError {
        ConnectError::PeerRefuses { host: self.host, address: self.address, reason }
    }
    fn mismatch(self, reason: PeerMismatch) -> ConnectError {
        ConnectError::NotThePeer { host: self.host, address: self.address, reason }
    }

    /// Classifies an I/O error from a TLS stream, which may wrap a TLS error.
    fn tls(self, error: io::Error) -> ConnectError {
        let Some(tls) = tls_error(&error) else {
            return ConnectError::Network { host: self.host, address: self.address, source: error };
        };
        match tls {
            rustls::Error::AlertReceived(alert) => self.refused(rejection(*alert)),
            rustls::Error::InvalidCertificate(e) => self.mismatch(mismatch(e)),
            other => self.mismatch(PeerMismatch::NotHoldfast(other.clone())),
        }
    }
}

/// Returns the TLS error that an I/O error wraps, if any.
pub(crate) fn tls_error(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}

fn rejection(alert: AlertDescription) -> Rejection {
    match alert {
        // The peer sends one of these alerts if this host's certificate comes from a CA other than its own.
        // The exact alert depends on whether the two CAs have the same name.
        AlertDescription::UnknownCA | AlertDescription::DecryptError | AlertDescription::BadCertificate => {
            Rejection::OtherCluster
        }
        AlertDescription::CertificateExpired => Rejection::Expired,
        other => Rejection::Alert(other),
    }
}

/// Classifies an error in a peer's certificate.
pub(crate) fn mismatch(error: &CertificateError) -> PeerMismatch {
    match error {
        CertificateError::Expired
        | CertificateError::ExpiredContext { .. }
        | CertificateError::NotValidYet
        | CertificateError::NotValidYetContext { .. } => PeerMismatch::Expired,
        CertificateError::NotValidForName | CertificateError::NotValidForNameContext { .. } => {
            PeerMismatch::OtherHost
        }
        CertificateError::UnknownIssuer | CertificateError::BadSignature => PeerMismatch::OtherCluster,
        other => PeerMismatch::NotHoldfast(rustls::Error::InvalidCertificate(other.clone())),
    }
}
