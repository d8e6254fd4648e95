//! Asks the kernel for the owner of a TCP socket, and for this host's addresses. No query needs privileges.
//!
//! Source: netlink(7), sock_diag(7) and rtnetlink(7).

use rustix::io::Errno;
use rustix::net::{AddressFamily, Protocol, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};
use std::io;
use std::net::{IpAddr, SocketAddr};

/// Size of `struct nlmsghdr`.
const HEADER_BYTES: usize = 16;
/// Size of the receive buffer. The kernel fits the parts of a dump into it.
const BUFFER_BYTES: usize = 8192;
const ALIGNMENT: usize = 4;
const SOCK_DIAG_BY_FAMILY: u16 = 20;
const TCP_ESTABLISHED: u8 = 1;
/// Offsets in `struct inet_diag_msg`.
const STATE_AT: usize = 1;
const UID_AT: usize = 64;
const INODE_AT: usize = 68;
/// Size of `struct rtmsg`, and the offset of the route's type.
const ROUTE_BYTES: usize = 12;
const ROUTE_TYPE_AT: usize = 7;
/// Size of `struct ifaddrmsg`.
const ADDRESS_BYTES: usize = 8;

/// A TCP socket of this host.
pub(crate) enum Socket {
    Established {
        uid: u32,
    },
    /// A socket in any other state. Its user ID means nothing: a closed socket shows that of root.
    Other,
}

/// Finds the socket with the address `own` that is connected to `peer`, or else one that listens on `own`.
pub(crate) fn find_socket(own: SocketAddr, peer: SocketAddr) -> io::Result<Option<Socket>> {
    // The request is a `struct inet_diag_req_v2`, for all states and any cookie.
    let mut request = vec![encode(own).0, libc::IPPROTO_TCP as u8, 0, 0];
    request.extend(u32::MAX.to_ne_bytes());
    request.extend([own, peer].iter().flat_map(|end| end.port().to_be_bytes()));
    for end in [own, peer] {
        request.extend(encode(end).1.into_iter().chain([0; 16]).take(16));
    }
    request.extend(device(own).max(device(peer)).to_ne_bytes());
    request.extend(u64::MAX.to_ne_bytes());
    let found = match ask(Some(netlink::SOCK_DIAG), SOCK_DIAG_BY_FAMILY, 0, &request) {
        Err(Errno::NOENT) => return Ok(None),
        answer => answer?.concat(),
    };
    let is_open = field(&found, STATE_AT)? == [TCP_ESTABLISHED] && field(&found, INODE_AT)? != [0; 4];
    let uid = u32::from_ne_bytes(field(&found, UID_AT)?);
    Ok(Some(if is_open { Socket::Established { uid } } else { Socket::Other }))
}

/// Returns true if packets to `address` stay on this host.
pub fn is_local(address: SocketAddr) -> io::Result<bool> {
    let (family, octets) = encode(address);
    let mut request = vec![family, 8 * octets.len() as u8];
    request.resize(ROUTE_BYTES, 0);
    for (kind, value) in [(libc::RTA_DST, &octets[..]), (libc::RTA_OIF, &device(address).to_ne_bytes())] {
        request.extend([4 + value.len() as u16, kind].into_iter().flat_map(u16::to_ne_bytes));
        request.extend(value);
    }
    match ask(None, libc::RTM_GETROUTE, 0, &request) {
        // With routing by source address, the main table may have no route to a client.
        Err(Errno::NETUNREACH | Errno::HOSTUNREACH) => Ok(false),
        answer => Ok(field(&answer?.concat(), ROUTE_TYPE_AT)? == [libc::RTN_LOCAL]),
    }
}

/// Returns the addresses of all network devices, each with its prefix length. This may wait for a kernel lock.
pub fn host_addresses() -> io::Result<Vec<(IpAddr, u8)>> {
    let mut found = Vec::new();
    for message in ask(None, libc::RTM_GETADDR, libc::NLM_F_DUMP, &[0; ADDRESS_BYTES])? {
        let [family, prefix] = field(&message, 0)?;
        let mut at = ADDRESS_BYTES;
        while at < message.len() {
            // The two attributes differ only on a point-to-point link.
            if matches!(u16::from_ne_bytes(field(&message, at + 2)?), libc::IFA_ADDRESS | libc::IFA_LOCAL) {
                match i32::from(family) {
                    libc::AF_INET => found.push((field::<4>(&message, at + 4)?.into(), prefix)),
                    libc::AF_INET6 => found.push((field::<16>(&message, at + 4)?.into(), prefix)),
                    _ => {}
                }
            }
            at += usize::from(u16::from_ne_bytes(field(&message, at)?)).max(1).next_multiple_of(ALIGNMENT);
        }
    }
    found.dedup();
    Ok(found)
}

/// Sends a request, and returns the bodies of the answers. The protocol `None` means `NETLINK_ROUTE`.
fn ask(protocol: Option<Protocol>, kind: u16, flags: i32, body: &[u8]) -> Result<Vec<Vec<u8>>, Errno> {
    // The kernel has queued its answer when `send` returns.
    let options = SocketFlags::CLOEXEC | SocketFlags::NONBLOCK;
    let socket = rustix::net::socket_with(AddressFamily::NETLINK, SocketType::DGRAM, options, protocol)?;

    // The header has the length, the type and the flags. Its sequence number and its port are zero.
    let mut request = ((HEADER_BYTES + body.len()) as u32).to_ne_bytes().to_vec();
    request.extend([kind, (libc::NLM_F_REQUEST | flags) as u16].into_iter().flat_map(u16::to_ne_bytes));
    request.resize(HEADER_BYTES, 0);
    request.extend(body);
    rustix::net::send(&socket, &request, SendFlags::empty())?;

    // A datagram may hold several messages. Each header has the length at offset 0 and the type at offset 4. A final
    // message begins with zero or a negated errno.
    let mut answers = Vec::new();
    let mut buffer = [0; BUFFER_BYTES];
    loop {
        let (received, _) = rustix::net::recv(&socket, &mut buffer[..], RecvFlags::empty())?;
        let mut rest = &buffer[..received];
        while !rest.is_empty() {
            let length = u32::from_ne_bytes(field(rest, 0)?) as usize;
            let body = rest.get(HEADER_BYTES..length).ok_or(Errno::BADMSG)?;
            let message_type = i32::from(u16::from_ne_bytes(field(rest, 4)?));
            let is_final = matches!(message_type, libc::NLMSG_DONE | libc::NLMSG_ERROR);
            if is_final {
                let code = i32::from_ne_bytes(field(body, 0)?);
                return if code < 0 { Err(Errno::from_raw_os_error(-code)) } else { Ok(answers) };
            }
            answers.push(body.to_vec());
            rest = rest.get(length.next_multiple_of(ALIGNMENT)..).unwrap_or_default();
        }

        // Only the answer to a dump continues in further datagrams.
        if flags & libc::NLM_F_DUMP == 0 {
            return Ok(answers);
        }
    }
}

fn field<const N: usize>(bytes: &[u8], at: usize) -> Result<[u8; N], Errno> {
    bytes.get(at..).and_then(<[u8]>::first_chunk).copied().ok_or(Errno::BADMSG)
}

/// Returns the family and the octets. An IPv4 address of a dual-stack socket counts as IPv4.
fn encode(address: SocketAddr) -> (u8, Vec<u8>) {
    match address.ip().to_canonical() {
        IpAddr::V4(ip) => (libc::AF_INET as u8, ip.octets().into()),
        IpAddr::V6(ip) => (libc::AF_INET6 as u8, ip.octets().into()),
    }
}

/// Returns the device index of a link-local address, or else zero.
fn device(address: SocketAddr) -> u32 {
    match address {
        SocketAddr::V4(_) => 0,
        SocketAddr::V6(address) => address.scope_id(),
    }
}
