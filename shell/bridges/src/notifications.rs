//! Tells when one of Holdfast's tables in nftables has changed, as by `nft flush ruleset`.
//!
//! The kernel can protect a table from such a flush, but only while the socket that made it stays open. Before Linux 6.9
//! the table then ends with that socket, and the filters must outlive the daemon. They are therefore loaded again instead.
//!
//! Source: netlink(7), and the kernel's `linux/netfilter/nfnetlink.h`.

use crate::filter::TABLE_PREFIX;
use rustix::io::Errno;
use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType, netlink};
use std::io;
use std::os::fd::OwnedFd;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

/// Size of the receive buffer. The kernel joins notifications into datagrams of at most this size.
const BUFFER_BYTES: usize = 8192;

/// A subscription to the changes of nftables in this network namespace.
pub(crate) struct Notifications(AsyncFd<OwnedFd>);

impl Notifications {
    /// Subscribes, which needs CAP_NET_ADMIN.
    // The deprecation of `with_interest` concerns types that can change their descriptor, and its replacement is `unsafe`.
    #[allow(deprecated)]
    pub(crate) fn open() -> io::Result<Self> {
        let options = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
        let socket = rustix::net::socket_with(
            AddressFamily::NETLINK,
            SocketType::RAW,
            options,
            Some(netlink::NETFILTER),
        )?;
        let groups = 1 << (libc::NFNLGRP_NFTABLES - 1);
        rustix::net::bind(&socket, &netlink::SocketAddrNetlink::new(0, groups))?;
        Ok(Self(AsyncFd::with_interest(socket, Interest::READABLE)?))
    }

    /// Waits for a change, and discards all notifications up to now. The daemon's own changes count too.
    pub(crate) async fn changed(&self) -> io::Result<()> {
        loop {
            let mut ready = self.0.readable().await?;
            let has_changed = self.drain()?;
            ready.clear_ready();
            if has_changed {
                return Ok(());
            }
        }
    }

    /// Reads all waiting notifications. Returns true if one may concern a table of Holdfast.
    fn drain(&self) -> io::Result<bool> {
        let prefix = TABLE_PREFIX.as_bytes();
        let mut buffer = [0; BUFFER_BYTES];
        let mut has_changed = false;
        loop {
            match rustix::net::recv(self.0.get_ref(), &mut buffer[..], RecvFlags::empty()) {
                // Each notification about a table, a chain or a rule has the name of the table.
                Ok((length, _)) => {
                    has_changed |= buffer[..length].windows(prefix.len()).any(|it| it == prefix)
                }
                // The socket has overflowed, as in the flush of many tables.
                Err(Errno::NOBUFS) => has_changed = true,
                Err(Errno::AGAIN) => return Ok(has_changed),
                Err(error) => return Err(error.into()),
            }
        }
    }
}
