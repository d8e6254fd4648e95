//! Decides which addresses QEMU may reach, and thus a guest on the built-in network (decision 0081).
//!
//! The filter denies every subnet in which a host of the cluster has an address. It knows no ports.

use alloc::collections::BTreeSet;
use core::fmt;
use core::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The loopback, link-local, multicast and broadcast ranges. In any network, they lead to the host or its neighbours.
const ALWAYS_DENIED: [Cidr; 7] = [
    Cidr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 8),
    Cidr::new(IpAddr::V4(Ipv4Addr::new(169, 254, 0, 0)), 16),
    Cidr::new(IpAddr::V4(Ipv4Addr::new(224, 0, 0, 0)), 4),
    Cidr::new(IpAddr::V4(Ipv4Addr::BROADCAST), 32),
    Cidr::new(IpAddr::V6(Ipv6Addr::LOCALHOST), 128),
    Cidr::new(IpAddr::V6(Ipv6Addr::new(0xfe80, 0, 0, 0, 0, 0, 0, 0)), 10),
    Cidr::new(IpAddr::V6(Ipv6Addr::new(0xff00, 0, 0, 0, 0, 0, 0, 0)), 8),
];

/// An address with the prefix length of its subnet, such as `192.0.2.1/24`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Cidr {
    address: IpAddr,
    prefix: u8,
}

impl Cidr {
    /// Creates the subnet. A prefix that is longer than the address is cut to the address's length.
    pub const fn new(address: IpAddr, prefix: u8) -> Self {
        let bits = if address.is_ipv4() { 32 } else { 128 };
        Self { address, prefix: if prefix < bits { prefix } else { bits } }
    }

    /// Parses `ADDRESS/PREFIX`, or a single address.
    pub fn parse(text: &str) -> Option<Self> {
        let (address, prefix) = text.split_once('/').unwrap_or((text, "128"));
        Some(Self::new(address.parse().ok()?, prefix.parse().ok()?))
    }

    pub fn address(self) -> IpAddr {
        self.address
    }

    fn subnet(self) -> Self {
        let mask = !u128::MAX.checked_shr(self.prefix.into()).unwrap_or(0);
        let address = match self.address {
            IpAddr::V4(ip) => Ipv4Addr::from_bits(ip.to_bits() & (mask >> 96) as u32).into(),
            IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() & mask).into(),
        };
        Self { address, ..self }
    }
}

impl fmt::Display for Cidr {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.address, self.prefix)
    }
}

/// The subnets that QEMU may not reach, and the exceptions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AddressFilter {
    denied: BTreeSet<Cidr>,
    exceptions: BTreeSet<IpAddr>,
}

impl AddressFilter {
    /// Creates the filter for the addresses of all `hosts`. The name servers in the text `resolv_conf` stay reachable. A
    /// name server that is a host of the cluster does not, because an exception opens all ports.
    pub fn new(hosts: &[Cidr], resolv_conf: &str) -> Self {
        let server =
            |line: &str| line.strip_prefix("nameserver")?.split_whitespace().next()?.parse::<IpAddr>().ok();
        let is_elsewhere =
            |ip: &IpAddr| !Self::always_denies(*ip) && hosts.iter().all(|host| host.address != *ip);
        Self {
            denied: hosts.iter().chain(&ALWAYS_DENIED).map(|host| host.subnet()).collect(),
            exceptions: resolv_conf.lines().filter_map(server).filter(is_elsewhere).collect(),
        }
    }

    /// Creates a filter that denies every address.
    pub fn closed() -> Self {
        Self::new(
            &[Cidr::new(Ipv4Addr::UNSPECIFIED.into(), 0), Cidr::new(Ipv6Addr::UNSPECIFIED.into(), 0)],
            "",
        )
    }

    /// Returns true if every filter denies `address`.
    pub fn always_denies(address: IpAddr) -> bool {
        ALWAYS_DENIED.iter().any(|range| Cidr::new(address, range.prefix).subnet() == range.subnet())
    }

    pub fn denied(&self) -> impl Iterator<Item = &Cidr> {
        self.denied.iter()
    }

    pub fn exceptions(&self) -> impl Iterator<Item = &IpAddr> {
        self.exceptions.iter()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString;

    #[test]
    fn the_subnets_of_hosts_are_denied_except_for_name_servers_that_are_no_hosts() {
        let hosts =
            ["192.0.2.1/24", "192.0.2.2/24", "198.51.100.7", "fd00::3/64"].map(|it| Cidr::parse(it).unwrap());
        let servers = ["127.0.0.53", "192.0.2.2", "192.0.2.53 # ours", "169.254.169.254", "fe80::1%eth0", ""];
        let filter =
            AddressFilter::new(&hosts, &servers.map(|it| alloc::format!("nameserver {it}\n")).concat());
        let subnets = filter.denied().filter(|it| !AddressFilter::always_denies(it.address));
        assert!(
            subnets.map(ToString::to_string).eq(["192.0.2.0/24", "198.51.100.7/32", "fd00::/64"]),
            "{filter:?}"
        );
        assert!(filter.exceptions().map(ToString::to_string).eq(["192.0.2.53"]), "{filter:?}");
    }
}
