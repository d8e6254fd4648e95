//! Initiator transports: TCP, or the Unix sockets for this host's VMs.

use crate::PortalSocket;
use holdfast_net::acknowledged;
use holdfast_net::stream::configure_initiator;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::io::{self, IoSlice};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::{AsFd, OwnedFd};
use tokio::io::Interest;
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};

/// An asynchronous TCP or Unix listener.
pub(crate) enum Acceptor {
    Tcp(TcpListener),
    Unix(UnixListener),
}

impl Acceptor {
    /// Duplicates a listening socket. Must be called on the runtime that will accept from it.
    pub(crate) fn new(listener: &PortalSocket) -> io::Result<Self> {
        match listener {
            PortalSocket::Tcp(listener) => {
                listener.set_nonblocking(true)?;
                TcpListener::from_std(listener.try_clone()?).map(Acceptor::Tcp)
            }
            PortalSocket::Unix(listener) => {
                listener.set_nonblocking(true)?;
                UnixListener::from_std(listener.try_clone()?).map(Acceptor::Unix)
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

/// A connection to an initiator.
pub(crate) enum Stream {
    Tcp(TcpStream),
    Unix(UnixStream),
}

/// A connection that belongs to no runtime.
pub(crate) enum UnregisteredStream {
    Tcp(OwnedFd),
    Unix(OwnedFd),
}

impl UnregisteredStream {
    /// Registers the connection with the calling thread's runtime.
    pub(crate) fn register(self) -> io::Result<Stream> {
        match self {
            Self::Tcp(socket) => TcpStream::from_std(socket.into()).map(Stream::Tcp),
            Self::Unix(socket) => UnixStream::from_std(socket.into()).map(Stream::Unix),
        }
    }
}

impl Stream {
    pub(crate) fn duplicate(&self) -> io::Result<UnregisteredStream> {
        match self {
            Stream::Tcp(stream) => stream.as_fd().try_clone_to_owned().map(UnregisteredStream::Tcp),
            Stream::Unix(stream) => stream.as_fd().try_clone_to_owned().map(UnregisteredStream::Unix),
        }
    }

    /// Configures a TCP socket to detect a peer host that has lost power. A Unix socket needs no
    /// configuration, because its peer is local.
    pub(crate) fn configure(&self) -> io::Result<()> {
        match self {
            Stream::Tcp(stream) => configure_initiator(stream),
            Stream::Unix(_) => Ok(()),
        }
    }

    /// Returns the initiator's address and the local address that it connected to.
    pub(crate) fn addresses(&self) -> io::Result<(SocketAddr, SocketAddr)> {
        match self {
            // Convert an IPv4-mapped local address to plain IPv4 with `to_canonical`. An IPv4 initiator must
            // be given an IPv4 portal address, even on a dual-stack socket.
            Stream::Tcp(stream) => {
                let portal = stream.local_addr()?;
                Ok((stream.peer_addr()?, SocketAddr::new(portal.ip().to_canonical(), portal.port())))
            }
            Stream::Unix(_) => Ok([SocketAddr::from((Ipv4Addr::LOCALHOST, 0)); 2].into()),
        }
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

    /// Returns true if the peer has acknowledged more than `than` bytes. Always true for a Unix socket, whose
    /// peer is alive until it disconnects.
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

    /// Makes [`Self::readable`] wait for new data. Call it right after a read that has emptied the socket.
    pub(crate) fn mark_drained(&self) {
        let empty = || Err::<(), _>(io::ErrorKind::WouldBlock.into());
        let _ = match self {
            Stream::Tcp(stream) => stream.try_io(Interest::READABLE, empty),
            Stream::Unix(stream) => stream.try_io(Interest::READABLE, empty),
        };
    }

    pub(crate) fn try_write_vectored(&self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        match self {
            Stream::Tcp(stream) => stream.try_write_vectored(slices),
            Stream::Unix(stream) => stream.try_write_vectored(slices),
        }
    }
}
