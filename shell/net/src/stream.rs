//! A mutual TLS stream between two hosts. Nagle's algorithm is disabled, so small frames are sent
//! immediately. TCP keepalive detects a dead host within seconds, even on an idle connection.
//!
//! The TLS library reads only 4 KiB at a time, so the socket is buffered. A single system call then fetches
//! all available data.

use crate::admission::{Admission, Half};
use crate::hello::Purpose;
use crate::tcp_info::{self, Delivery};
use rustix::net::sockopt;
use std::io::{self, IoSlice};
use std::os::fd::AsFd;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncWrite, BufReader, ReadBuf, ReadHalf, WriteHalf};
use tokio::net::TcpStream;
use tokio_rustls::TlsStream;

/// Time after which unacknowledged data breaks the connection (`TCP_USER_TIMEOUT`). The failure detector
/// notices a dead host sooner, but watches only its own connections. This timeout catches a single broken TCP
/// flow to a host that is otherwise reachable.
const USER_TIMEOUT_MS: u32 = 2_000;
/// The same limit for a peer that may stop reading, because Linux also applies it while the peer's window is closed. A
/// migration's target stalls while its host reclaims memory, and a viewer while its VPN reconnects.
const SLOW_READER_TIMEOUT_MS: u32 = 30_000;
/// The same limit for browsers and API clients, whose downloads nothing repeats.
const CLIENT_TIMEOUT_MS: u32 = 120_000;
/// Idle time before the first keepalive probe. Further probes follow every [`KEEPALIVE_INTERVAL`].
const KEEPALIVE_IDLE: Duration = Duration::from_secs(5);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(1);
/// Number of unanswered probes that breaks the connection.
const KEEPALIVE_COUNT: u32 = 5;
/// Idle time before the first keepalive probe to an initiator. Together with the probes, this breaks a dead
/// connection only after two minutes, so that the initiator survives a brief network outage.
///
/// Keepalive does not apply while data is in flight. The kernel then retransmits for about 15 minutes
/// (`tcp_retries2`).
const INITIATOR_IDLE: Duration = Duration::from_secs(60);
/// Interval between keepalive probes to an initiator.
const INITIATOR_INTERVAL: Duration = Duration::from_secs(10);
/// Number of unanswered probes that breaks an initiator's connection.
const INITIATOR_COUNT: u32 = 6;
/// Maximum number of bytes read from a socket per system call.
const RECEIVE_BYTES: usize = 64 << 10;
/// Maximum number of bytes that are encrypted for one system call. They take memory only until they are sent.
const SEND_BYTES: usize = 320 << 10;

/// The transport underneath TLS between two hosts.
pub(crate) enum Wire {
    Tcp(TcpStream),
    /// A stream to a relay, which forwards the data and sees only ciphertext.
    Relayed(Box<HostStream>),
}

/// A [`Wire`] with a read buffer.
pub(crate) type Socket = BufReader<Wire>;

/// A verified stream to a host of this cluster.
pub struct HostStream {
    tls: TlsStream<Socket>,
    admission: Arc<Admission>,
}

impl HostStream {
    pub(crate) fn new(stream: impl Into<TlsStream<Socket>>, admission: Arc<Admission>) -> Self {
        let mut tls = stream.into();
        match &mut tls {
            TlsStream::Client(stream) => stream.get_mut().1.set_buffer_limit(Some(SEND_BYTES)),
            TlsStream::Server(stream) => stream.get_mut().1.set_buffer_limit(Some(SEND_BYTES)),
        }
        Self { tls, admission }
    }

    /// Returns what the kernel has sent and the peer has acknowledged, or `None` for a relayed connection.
    pub fn delivery(&self) -> Option<Delivery> {
        match self.tls.get_ref().0.get_ref() {
            Wire::Tcp(socket) => tcp_info::delivery(socket).ok(),
            Wire::Relayed(_) => None,
        }
    }

    /// Gives the peer more time to read, if the `purpose` needs that.
    pub(crate) fn suit(&self, purpose: Purpose) -> io::Result<()> {
        match self.tls.get_ref().0.get_ref() {
            Wire::Tcp(socket) => suit(socket, purpose),
            Wire::Relayed(to_relay) => to_relay.suit(purpose),
        }
    }

    /// Returns a second handle of an accepted connection's socket.
    pub fn duplicate_socket(&self) -> io::Result<std::net::TcpStream> {
        match self.tls.get_ref().0.get_ref() {
            Wire::Tcp(socket) => Ok(socket.as_fd().try_clone_to_owned()?.into()),
            Wire::Relayed(_) => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    /// Makes the calling thread's runtime poll a connection that another runtime has opened.
    pub fn move_to_this_runtime(&mut self) -> io::Result<()> {
        if let Wire::Relayed(to_relay) = self.tls.get_mut().0.get_mut() {
            return to_relay.move_to_this_runtime();
        }
        let socket = TcpStream::from_std(self.duplicate_socket()?)?;
        *self.tls.get_mut().0.get_mut() = Wire::Tcp(socket);
        Ok(())
    }

    /// Splits the stream into a read half and a write half for use by separate tasks.
    pub fn into_split(self) -> (ReadHalf<HostStream>, WriteHalf<HostStream>) {
        tokio::io::split(self)
    }
}

/// Sets the socket options for a connection between hosts.
pub(crate) fn configure(socket: &TcpStream) -> io::Result<()> {
    keep_alive(socket, KEEPALIVE_IDLE, KEEPALIVE_INTERVAL, KEEPALIVE_COUNT)?;
    sockopt::set_tcp_user_timeout(socket, USER_TIMEOUT_MS)?;
    Ok(())
}

/// Works like [`HostStream::suit`].
pub(crate) fn suit(socket: &TcpStream, purpose: Purpose) -> io::Result<()> {
    if matches!(purpose, Purpose::Console | Purpose::Screen | Purpose::Memory) {
        sockopt::set_tcp_user_timeout(socket, SLOW_READER_TIMEOUT_MS)?;
    }
    Ok(())
}

/// Sets the socket options for the connection of a browser or an API client.
pub fn configure_client(socket: &TcpStream) -> io::Result<()> {
    keep_alive(socket, INITIATOR_IDLE, INITIATOR_INTERVAL, INITIATOR_COUNT)?;
    Ok(sockopt::set_tcp_user_timeout(socket, CLIENT_TIMEOUT_MS)?)
}

/// Sets the socket options for an initiator's connection. Keepalive is needed because a host that loses power
/// does not close its connections.
pub fn configure_initiator(socket: &TcpStream) -> io::Result<()> {
    keep_alive(socket, INITIATOR_IDLE, INITIATOR_INTERVAL, INITIATOR_COUNT)
}

fn keep_alive(socket: &TcpStream, idle: Duration, interval: Duration, count: u32) -> io::Result<()> {
    socket.set_nodelay(true)?;
    sockopt::set_socket_keepalive(socket, true)?;
    sockopt::set_tcp_keepidle(socket, idle)?;
    sockopt::set_tcp_keepintvl(socket, interval)?;
    sockopt::set_tcp_keepcnt(socket, count)?;
    Ok(())
}

/// Prepares a direct TCP connection as the transport for TLS between hosts.
pub(crate) fn between_hosts(socket: TcpStream) -> io::Result<Socket> {
    configure(&socket)?;
    Ok(BufReader::with_capacity(RECEIVE_BYTES, Wire::Tcp(socket)))
}

/// Wraps a stream to a relay as the transport for TLS with the destination.
pub(crate) fn relayed(stream: HostStream) -> Socket {
    BufReader::with_capacity(RECEIVE_BYTES, Wire::Relayed(Box::new(stream)))
}

impl AsyncRead for Wire {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Wire::Tcp(socket) => Pin::new(socket).poll_read(cx, buf),
            Wire::Relayed(stream) => Pin::new(stream).poll_read(cx, buf),
        }
    }
}

impl AsyncWrite for Wire {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Wire::Tcp(socket) => Pin::new(socket).poll_write(cx, buf),
            Wire::Relayed(stream) => Pin::new(stream).poll_write(cx, buf),
        }
    }
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Wire::Tcp(socket) => Pin::new(socket).poll_write_vectored(cx, bufs),
            Wire::Relayed(stream) => Pin::new(stream).poll_write_vectored(cx, bufs),
        }
    }
    fn is_write_vectored(&self) -> bool {
        match self {
            Wire::Tcp(socket) => socket.is_write_vectored(),
            Wire::Relayed(stream) => stream.is_write_vectored(),
        }
    }
    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Wire::Tcp(socket) => Pin::new(socket).poll_flush(cx),
            Wire::Relayed(stream) => Pin::new(stream).poll_flush(cx),
        }
    }
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Wire::Tcp(socket) => Pin::new(socket).poll_shutdown(cx),
            Wire::Relayed(stream) => Pin::new(stream).poll_shutdown(cx),
        }
    }
}

impl AsyncRead for HostStream {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let Self { tls, admission } = self.get_mut();
        admission.poll(Half::Read, cx, |cx| Pin::new(tls).poll_read(cx, buf))
    }
}

impl AsyncWrite for HostStream {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let Self { tls, admission } = self.get_mut();
        admission.poll(Half::Write, cx, |cx| Pin::new(tls).poll_write(cx, buf))
    }
    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let Self { tls, admission } = self.get_mut();
        admission.poll(Half::Write, cx, |cx| Pin::new(tls).poll_write_vectored(cx, bufs))
    }
    fn is_write_vectored(&self) -> bool {
        self.tls.is_write_vectored()
    }
    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { tls, admission } = self.get_mut();
        admission.poll(Half::Write, cx, |cx| Pin::new(tls).poll_flush(cx))
    }
    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { tls, admission } = self.get_mut();
        admission.poll(Half::Write, cx, |cx| Pin::new(tls).poll_shutdown(cx))
    }
}
