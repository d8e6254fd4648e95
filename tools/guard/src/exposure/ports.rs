//! Lists the TCP ports that are open on a public address (proc_net(5)). Firewalls and NAT are invisible here.

use std::collections::BTreeSet;
use std::io::{self, BufRead, BufReader};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

const LISTEN: &str = "0A";

/// Returns the name of a service that only the cluster's own network should reach.
pub fn service(port: u16) -> Option<&'static str> {
    Some(match port {
        2049 => "NFS",
        3260 => "iSCSI",
        4420 => "NVMe over TCP",
        5900..=5999 => "VNC",
        6640 => "Open vSwitch",
        7400 | 7401 => "Holdfast's traffic between nodes",
        10809 => "NBD",
        16509 => "libvirt without TLS",
        _ => return None,
    })
}

/// Returns true for an address that the internet may route (RFC 1918, RFC 6598, RFC 4291).
pub fn is_public(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(v4) => {
            let is_shared = matches!(v4.octets(), [100, 64..=127, ..] | [198, 18..=19, ..]);
            !(v4.is_private() || v4.is_loopback() || v4.is_link_local() || v4.is_unspecified() || is_shared)
        }
        IpAddr::V6(v6) => v6.segments()[0] & 0xe000 == 0x2000,
    }
}

pub fn public_listeners() -> io::Result<BTreeSet<u16>> {
    let own = nix::ifaddrs::getifaddrs()?.filter_map(|interface| {
        let address = interface.address?;
        address
            .as_sockaddr_in()
            .map(|v4| IpAddr::V4(v4.ip()))
            .or(address.as_sockaddr_in6().map(|v6| IpAddr::V6(v6.ip())))
    });
    let (public, mut ports) = (Vec::from_iter(own.filter(|address| is_public(*address))), BTreeSet::new());
    // Reading the tables is slow on a host with many connections.
    let tables = ["/proc/self/net/tcp", "/proc/self/net/tcp6"].into_iter().filter(|_| !public.is_empty());
    for table in tables.flat_map(std::fs::File::open) {
        // The kernel lists the listeners first.
        for (address, port) in BufReader::new(table).lines().skip(1).map_while(|line| listener(&line.ok()?)) {
            let is_wildcard =
                address.is_unspecified() && public.iter().any(|own| address.is_ipv6() || own.is_ipv4());
            ports.extend((is_wildcard || is_public(address)).then_some(port));
        }
    }
    Ok(ports)
}

fn listener(line: &str) -> Option<(IpAddr, u16)> {
    let [_, local, _, LISTEN, ..] = Vec::from_iter(line.split_whitespace())[..] else { return None };
    let (address, port) = local.split_once(':')?;
    // The address consists of 32-bit words in the host's byte order.
    let words = hex::decode(address).ok()?;
    let bytes =
        Vec::from_iter(words.as_chunks().0.iter().flat_map(|word| u32::from_be_bytes(*word).to_ne_bytes()));
    let address = match <[u8; 4]>::try_from(&bytes[..]) {
        Ok(v4) => Ipv4Addr::from(v4).into(),
        Err(_) => Ipv6Addr::from(<[u8; 16]>::try_from(&bytes[..]).ok()?).into(),
    };
    Some((address, u16::from_str_radix(port, 16).ok()?))
}
