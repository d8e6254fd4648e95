//! The kernel's statistics for a TCP connection: `TCP_INFO` in tcp(7).
#![allow(unsafe_code)]

use holdfast_types::Packets;
use std::io;
use std::mem::{MaybeUninit, size_of};
use std::os::fd::AsRawFd;
use tokio::net::TcpStream;

/// The kernel's record of the data sent on a connection.
#[derive(Clone, Copy, Debug, Default)]
pub struct Delivery {
    /// Data packets sent and lost. A retransmission counts as a loss, unless the peer reported it as a
    /// duplicate (D-SACK).
    pub packets: Packets,
    /// The MTU of the path, in bytes.
    pub mtu: u32,
    acknowledged_bytes: u64,
    is_waiting: bool,
}

impl Delivery {
    /// Returns true if the peer's kernel has acknowledged everything, or at least more than at `before`.
    pub fn progressed_since(&self, before: &Delivery) -> bool {
        !self.is_waiting || self.acknowledged_bytes > before.acknowledged_bytes
    }
}

pub(crate) fn delivery(socket: &TcpStream) -> io::Result<Delivery> {
    let info = info(socket)?;
    let lost = info.tcpi_total_retrans.saturating_sub(info.tcpi_dsack_dups);
    Ok(Delivery {
        packets: Packets { sent: info.tcpi_data_segs_out, lost },
        mtu: info.tcpi_pmtu,
        acknowledged_bytes: info.tcpi_bytes_acked,
        // Data stays unsent if this host's own firewall drops it, or the route is gone.
        is_waiting: info.tcpi_unacked > 0 || info.tcpi_notsent_bytes > 0,
    })
}

/// Returns the number of bytes that the peer has acknowledged. A peer acknowledges no data that arrives after
/// it closed its socket.
pub fn acknowledged(socket: &TcpStream) -> io::Result<u64> {
    Ok(info(socket)?.tcpi_bytes_acked)
}

fn info(socket: &TcpStream) -> io::Result<libc::tcp_info> {
    let mut info = MaybeUninit::<libc::tcp_info>::zeroed();
    let mut len = size_of::<libc::tcp_info>() as libc::socklen_t;
    let fd = socket.as_raw_fd();
    // SAFETY: `info` is `len` bytes long, and the kernel writes no more than that. Both outlive the call.
    let result = unsafe {
        libc::getsockopt(fd, libc::IPPROTO_TCP, libc::TCP_INFO, info.as_mut_ptr().cast(), &mut len)
    };
    if result != 0 {
        return Err(io::Error::last_os_error());
    }
    // SAFETY: The struct holds only integers and was zeroed, so it is valid even if an older kernel fills in
    // fewer fields.
    Ok(unsafe { info.assume_init() })
}
