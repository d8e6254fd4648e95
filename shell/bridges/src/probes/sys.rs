//! Taps and packet sockets with a filter in the kernel. No task waits on them. They are drained once in each round, so a
//! flood costs the daemon no more than reading one full queue.
#![allow(unsafe_code)]

use holdfast_netcheck::{MAX_FRAMES_PER_TAP, Pattern};
use rustix::net::{AddressFamily, SocketFlags, SocketType, socket_with};
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::OpenOptionsExt;

/// Number of bytes that are kept of each received frame.
const KEPT_BYTES: usize = 96;

/// A source and sink of Ethernet frames.
#[derive(Debug)]
pub(crate) struct Wire(File);

impl Wire {
    /// Opens the guest's end of a tap.
    pub fn tap(name: &str) -> io::Result<Wire> {
        let file =
            File::options().read(true).write(true).custom_flags(libc::O_NONBLOCK).open("/dev/net/tun")?;
        let mut request = [0_u8; size_of::<libc::ifreq>()];
        (&mut request[..libc::IFNAMSIZ - 1]).write_all(name.as_bytes())?;
        // Without IFF_NOFILTER, the kernel would read the last filter from its address in an earlier daemon.
        let flags = (libc::IFF_TAP | libc::IFF_NO_PI | libc::IFF_NOFILTER) as u16;
        request[libc::IFNAMSIZ..][..2].copy_from_slice(&flags.to_ne_bytes());
        // SAFETY: The kernel reads and writes one `ifreq`, and `request` has that size.
        check(unsafe { libc::ioctl(file.as_raw_fd(), libc::TUNSETIFF, request.as_mut_ptr()) })?;
        Ok(Wire(file))
    }

    /// Replaces the filter of a tap.
    pub fn filter_tap(&self, pattern: Pattern) -> io::Result<()> {
        // SAFETY: `program` and its instructions outlive the call, in which the kernel copies them.
        with_filter(pattern, |program| unsafe {
            libc::ioctl(self.0.as_raw_fd(), libc::TUNATTACHFILTER, program)
        })
    }

    /// Opens a packet socket on the device with this index (packet(7)).
    pub fn device(index: i32, ether_type: u16, pattern: Pattern) -> io::Result<Wire> {
        let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
        let socket = socket_with(AddressFamily::PACKET, SocketType::RAW, flags, None)?;
        let fd = socket.as_raw_fd();
        let len = size_of::<libc::sock_fprog>() as libc::socklen_t;
        // SAFETY: `program` is `len` bytes long. It and its instructions outlive the call.
        with_filter(pattern, |program| unsafe {
            libc::setsockopt(fd, libc::SOL_SOCKET, libc::SO_ATTACH_FILTER, program.cast(), len)
        })?;
        let address = libc::sockaddr_ll {
            sll_family: libc::AF_PACKET as u16,
            sll_protocol: ether_type.to_be(),
            sll_ifindex: index,
            sll_hatype: 0,
            sll_pkttype: 0,
            sll_halen: 0,
            sll_addr: [0; 8],
        };
        // SAFETY: The kernel reads no more than the size of `address`, which outlives the call.
        check(unsafe {
            libc::bind(fd, (&raw const address).cast(), size_of_val(&address) as libc::socklen_t)
        })?;
        Ok(Wire(socket.into()))
    }

    pub fn send(&self, frame: &[u8]) -> io::Result<()> {
        (&self.0).write(frame).map(drop)
    }

    /// Returns the beginnings of the queued frames. The limit covers the default queue of a tap.
    pub fn drain(&self) -> io::Result<Vec<Vec<u8>>> {
        let mut buffer = [0; KEPT_BYTES];
        let next = || match (&self.0).read(&mut buffer) {
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => None,
            read => Some(read.map(|len| buffer[..len.min(KEPT_BYTES)].to_vec())),
        };
        std::iter::from_fn(next).take(2 * MAX_FRAMES_PER_TAP).collect()
    }
}

/// Calls `attach` with a classic BPF program that accepts only the frames that match.
fn with_filter(pattern: Pattern, attach: impl FnOnce(*const libc::sock_fprog) -> i32) -> io::Result<()> {
    let instruction = |code: u32, jt, k| libc::sock_filter { code: code as u16, jt, jf: 0, k };
    let load = |offset: usize| instruction(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, offset as u32);
    let skip_if_equal =
        |count| instruction(libc::BPF_JMP | libc::BPF_JEQ, count, u32::from_be_bytes(pattern.bytes));
    let keep = |bytes| instruction(libc::BPF_RET, 0, bytes);
    let [first, second] = pattern.offsets;
    let mut code = [load(first), skip_if_equal(3), load(second), skip_if_equal(1), keep(0), keep(u32::MAX)];
    check(attach(&libc::sock_fprog { len: code.len() as u16, filter: code.as_mut_ptr() }))
}

fn check(result: i32) -> io::Result<()> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(()) }
}
