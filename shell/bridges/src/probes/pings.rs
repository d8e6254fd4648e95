//! The UDP socket of the storage network's pings. Its port number is the same as that of the host's control port.

use holdfast_netcheck::Pinger;
use holdfast_types::HostId;
use parking_lot::Mutex;
use rustix::net::sockopt::{self, Ipv4PathMtuDiscovery, Ipv6PathMtuDiscovery};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use tokio::net::UdpSocket;
use tokio::time::{Duration, Instant, sleep, sleep_until, timeout_at};

const ROUND: Duration = Duration::from_secs(3);
/// Maximum number of datagrams that are read in one round, so that a flood cannot occupy the thread.
const MAX_DATAGRAMS: usize = 4096;
/// Number of pings that are sent without a pause. The socket's buffer holds as many jumbo frames.
const BURST: usize = 8;

/// Opens the socket for [`super::HostProbes::ping`].
pub fn ping_socket(address: SocketAddr) -> io::Result<UdpSocket> {
    let socket = std::net::UdpSocket::bind(address)?;
    // Fragments would hide a small MTU.
    match address {
        SocketAddr::V4(_) => sockopt::set_ip_mtu_discover(&socket, Ipv4PathMtuDiscovery::DO)?,
        SocketAddr::V6(_) => sockopt::set_ipv6_mtu_discover(&socket, Ipv6PathMtuDiscovery::DO)?,
    }
    socket.set_nonblocking(true)?;
    UdpSocket::from_std(socket)
}

/// Pings the `peers` and answers them for ever.
///
/// Each round sends its pings in short bursts, and then receives until the round ends. After `MAX_DATAGRAMS` it only
/// waits, so that a flood cannot keep it busy.
pub(crate) async fn run(
    socket: UdpSocket,
    address: SocketAddr,
    pinger: &Mutex<Pinger>,
    mut round: u64,
    peers: impl Fn() -> BTreeMap<HostId, SocketAddr>,
) {
    // This fails only while the runtime shuts down.
    let _ = socket.writable().await;

    loop {
        round = round.wrapping_add(1);
        let peers = peers();
        // A datagram that this host's firewall refuses is lost like any other.
        let send = |(host, datagram): &(HostId, Vec<u8>)| {
            drop(peers.get(host).map(|to| socket.try_send_to(datagram, *to)))
        };

        let mtus =
            peers.iter().filter_map(|(host, to)| Some((*host, route_mtu(address, *to).ok()?))).collect();
        let pings = pinger.lock().begin_round(round, &mtus);
        for burst in pings.chunks(BURST) {
            burst.iter().for_each(send);
            sleep(Duration::from_millis(1)).await;
        }

        let end = Instant::now() + ROUND;
        let mut buffer = [0; 128];
        for _ in 0..MAX_DATAGRAMS {
            let Ok(received) = timeout_at(end, socket.recv_from(&mut buffer)).await else { break };
            let Ok((len, _)) = received else { continue };
            let answer = pinger.lock().receive(&buffer[..len]);
            if let Some(answer) = &answer {
                send(answer);
            }
        }
        sleep_until(end).await;
    }
}

/// Returns the size of the largest packet that the kernel would send to a peer.
fn route_mtu(from: SocketAddr, to: SocketAddr) -> io::Result<u16> {
    let socket = std::net::UdpSocket::bind((from.ip(), 0))?;
    socket.connect(to)?;
    let mtu = if to.is_ipv4() { sockopt::ip_mtu(&socket)? } else { sockopt::ipv6_mtu(&socket)? };
    Ok(mtu.try_into().unwrap_or(u16::MAX))
}
