//! What an initiator is connected by: TCP, or the Unix socket for this host's virtual machines.

use crate::PortalSocket;
use holdfast_net::acknowledged;
use holdfast_net::stream::configure_initiator;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::io::{self, IoSlice};
use std::net::{Ipv4Addr, SocketAddr};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};

/// A listener that can be awaited.
pub(crate) enum Acceptor {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl Acceptor {
    /// To be called on the runtime that awaits it.
    pub(crate) fn new(listener: PortalSocket) -> io::Result<Self> {
        match listener {
            PortalSocket::Tcp(listener) => {
                listener.set_nonblocking(true)?;
                TcpListener::from_std(listener).map(Acceptor::Tcp)
            }
            PortalSocket::Vms(listener) => {
                listener.set_nonblocking(true)?;
                UnixListener::from_std(listener).map(Acceptor::Unix)
            }
        }
    }

    pub(crate) async fn accept(&self) -> io::Result<Stream> {
        match self {
            Acceptor::Tcp(listener) => listener.accept().await.map(|(stream, _)| Stream::Tcp(stream)),
            Acceptor::Unix(listener) => listener.accept().await.map(|(stream, _)| Stream::Unix(stream)),
        }
    }
}

/// A connection.
pub(crate) enum Stream {
    Tcp(TcpStream),
    Unix(UnixStream),
}

impl Stream {
    /// Sees to it that a host which lost its power is noticed. That of a Unix socket is this one.
    pub(crate) fn configure(&self) -> io::Result<()> {
        match self {
            Stream::Tcp(stream) => configure_initiator(stream),
            Stream::Unix(_) => Ok(()),
        }
    }

    /// Where the initiator is, and the address that it connected to.
    pub(crate) fn addresses(&self) -> io::Result<(SocketAddr, SocketAddr)> {
        match self {
            // An initiator over IPv4 is told an IPv4 address, also where one socket serves both.
            Stream::Tcp(stream) => {
                let portal = stream.local_addr()?;
                Ok((stream.peer_addr()?, SocketAddr::new(portal.ip().to_canonical(), portal.port())))
            }
            Stream::Unix(_) => Ok([SocketAddr::from((Ipv4Addr::LOCALHOST, 0)); 2].into()),
        }
    }

    pub(crate) fn is_unix(&self) -> bool {
        matches!(self, Stream::Unix(_))
    }

    pub(crate) fn hung_up(&self) -> bool {
        let look = |stream| {
            let mut look = [stream];
            poll(&mut look, Some(&Timespec::default())).is_ok_and(|found| found > 0)
        };
        match self {
            Stream::Tcp(stream) => look(PollFd::new(stream, PollFlags::RDHUP)),
            Stream::Unix(stream) => look(PollFd::new(stream, PollFlags::RDHUP)),
        }
    }

    /// Whether the other end has acknowledged more than so many bytes. One on this host is there for as long as it has not hung up.
    pub(crate) fn acknowledges_more(&self, than: u64) -> bool {
        match self {
            Stream::Tcp(stream) => acknowledged(stream).is_ok_and(|bytes| bytes > than),
            Stream::Unix(_) => true,
        }
    }

    pub(crate) async fn readable(&self) -> io::Result<()> {
        match self {
            Stream::Tcp(stream) => stream.readable().await,
            Stream::Unix(stream) => stream.readable().await,
        }
    }

    pub(crate) async fn writable(&self) -> io::Result<()> {
        match self {
            Stream::Tcp(stream) => stream.writable().await,
            Stream::Unix(stream) => stream.writable().await,
        }
    }

    pub(crate) fn try_read_buf(&self, buffer: &mut bytes::BytesMut) -> io::Result<usize> {
        match self {
            Stream::Tcp(stream) => stream.try_read_buf(buffer),
            Stream::Unix(stream) => stream.try_read_buf(buffer),
        }
    }

    pub(crate) fn try_write_vectored(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match self {
            Stream::Tcp(stream) => stream.try_write_vectored(slices),
            Stream::Unix(stream) => stream.try_write_vectored(slices),
        }
    }
}
