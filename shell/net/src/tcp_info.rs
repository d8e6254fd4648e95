//! The kernel's statistics for a TCP connection: `TCP_INFO` in tcp(7).
#![allow(unsafe_code)]

use holdfast_types::Packets;
use std::io;
use std::mem::{MaybeUninit, size_of};
use std::os::fd::AsRawFd;
use tokio::net::TcpStream;

/// Returns the number of data packets sent and lost on a connection. A retransmission counts as a loss,
/// unless the peer reported it as a duplicate (D-SACK).
pub(crate) fn packets(socket: &TcpStream) -> io::Result<Packets> {
    let info = info(socket)?;
    let lost = info.tcpi_total_retrans.saturating_sub(info.tcpi_dsack_dups);
    Ok(Packets { sent: info.tcpi_data_segs_out, lost })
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
