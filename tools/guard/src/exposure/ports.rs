//! Lists the TCP ports that are open on a public address (proc_net(5)). Firewalls and NAT are invisible here.

use crate::proc;
use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;

/// Returns the name of a service that only the cluster's own network should reach.
pub fn service(port: u16) -> Option<&'static str> {
    Some(match port {
        2049 => "NFS",
        3260 => "iSCSI",
        4420 => "NVMe over TCP",
        5900..=5999 => "VNC",
        6640 => "Open vSwitch",
        7400 | 7401 => "Holdfast's traffic between hosts",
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
    let public = Vec::from_iter(own.filter(|address| is_public(*address)));
    let mut ports = BTreeSet::new();
    if !public.is_empty() {
        for (address, port) in proc::tcp_listeners().map(|it| (it.local.ip(), it.local.port())) {
            let is_wildcard =
                address.is_unspecified() && public.iter().any(|own| address.is_ipv6() || own.is_ipv4());
            ports.extend((is_wildcard || is_public(address)).then_some(port));
        }
    }
    Ok(ports)
}
