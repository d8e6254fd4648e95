//! Decides which addresses QEMU may reach, and thus a guest on the built-in network (docs/design/vms.md#built-in-network).
//!
//! Every filter denies the subnets in which a host of the cluster has an address. A narrow one also denies the private
//! ranges that no admin has listed. A filter knows no ports, so the host limits the name servers to DNS by other means.

use alloc::{collections::BTreeSet, vec, vec::Vec};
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

/// The ranges that a site uses internally: those of RFC 1918, RFC 6598 and RFC 4193.
const PRIVATE: [Cidr; 5] = [
    Cidr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 0, 0)), 8),
    Cidr::new(IpAddr::V4(Ipv4Addr::new(172, 16, 0, 0)), 12),
    Cidr::new(IpAddr::V4(Ipv4Addr::new(192, 168, 0, 0)), 16),
    Cidr::new(IpAddr::V4(Ipv4Addr::new(100, 64, 0, 0)), 10),
    Cidr::new(IpAddr::V6(Ipv6Addr::new(0xfc00, 0, 0, 0, 0, 0, 0, 0)), 7),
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

    /// Returns true if every address of `other` lies in this subnet.
    pub fn contains(self, other: Self) -> bool {
        self.prefix <= other.prefix && Self::new(other.address, self.prefix).subnet() == self.subnet()
    }

    /// Returns the subnet by its first address.
    #[must_use]
    pub fn subnet(self) -> Self {
        let mask = !u128::MAX.checked_shr(self.prefix.into()).unwrap_or(0);
        let address = match self.address {
            IpAddr::V4(ip) => Ipv4Addr::from_bits(ip.to_bits() & (mask >> 96) as u32).into(),
            IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() & mask).into(),
        };
        Self { address, ..self }
    }

    /// Returns the subnets that cover this one except for the `holes`.
    fn without(self, holes: &[Self]) -> Vec<Self> {
        if holes.iter().any(|hole| hole.contains(self)) {
            return Vec::new();
        }
        if !holes.iter().any(|hole| self.contains(*hole)) {
            return vec![self];
        }

        // A hole is smaller than this subnet, so the subnet has two halves.
        let bit = 1_u128 << (127 - self.prefix);
        let upper: IpAddr = match self.address {
            IpAddr::V4(ip) => Ipv4Addr::from_bits(ip.to_bits() | (bit >> 96) as u32).into(),
            IpAddr::V6(ip) => Ipv6Addr::from_bits(ip.to_bits() | bit).into(),
        };
        [self.address, upper].map(|start| Self::new(start, self.prefix + 1).without(holes)).concat()
    }
}

impl From<IpAddr> for Cidr {
    fn from(address: IpAddr) -> Self {
        Self::new(address, u8::MAX)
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
    /// Creates the wide filter for the addresses of all `hosts`. The name servers in the text `resolv_conf` stay reachable.
    /// A name server that is a host of the cluster does not, because an exception opens all ports.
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

    /// Returns this filter with the private ranges denied too, except for those that are `listed`.
    #[must_use]
    pub fn narrowed(&self, listed: &[Cidr]) -> Self {
        // An exception would override the hosts' subnets, so the listed ranges are cut out instead.
        let mut narrow = self.clone();
        narrow.denied.extend(PRIVATE.iter().flat_map(|range| range.without(listed)));
        narrow
    }

    /// Returns this filter without a way to the name servers in its denied subnets.
    #[must_use]
    pub fn without_exceptions(&self) -> Self {
        Self { denied: self.denied.clone(), exceptions: BTreeSet::new() }
    }

    /// Returns the name servers that must be limited to DNS. A `listed` range opens a server, unless it is in a host's subnet.
    pub fn dns_only(&self, listed: &[Cidr]) -> BTreeSet<IpAddr> {
        let is_open = |server: Cidr| {
            listed.iter().any(|range| range.contains(server)) && self.denier_of(server).is_none()
        };
        self.exceptions.iter().copied().filter(|server| !is_open((*server).into())).collect()
    }

    /// Returns the denied subnet that contains all of `range`, if there is one.
    pub fn denier_of(&self, range: Cidr) -> Option<Cidr> {
        self.denied.iter().copied().find(|denied| denied.contains(range))
    }

    /// Returns true if every filter denies `address`.
    pub fn always_denies(address: IpAddr) -> bool {
        ALWAYS_DENIED.iter().any(|range| range.contains(address.into()))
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

    fn parsed(all: &str) -> Vec<Cidr> {
        all.split_whitespace().map(|it| Cidr::parse(it).unwrap()).collect()
    }

    #[test]
    fn a_narrow_filter_opens_only_listed_private_ranges_and_never_the_subnet_of_a_host() {
        let wide = AddressFilter::new(&parsed("10.20.1.1/24"), "");
        for (listed, open, closed) in [
            (
                "",
                "9.255.255.255 11.0.0.0 172.32.0.0 100.128.0.0 2001:db8::1",
                "10.0.0.0 10.255.255.255 172.31.255.255 192.168.0.1 100.64.0.1 fc00::1 fdff::1",
            ),
            (
                "10.20.0.0/16 192.168.1.7 fd00:1::/32 fd00:2::9",
                "10.20.0.0 10.20.255.255 192.168.1.7 fd00:1:ffff::1 fd00:2::9",
                "10.20.1.9 10.19.255.255 10.21.0.0 192.168.1.6 192.168.1.8 fd00:2::8 fd00:2::a",
            ),
            ("0.0.0.0/0", "10.0.0.1 172.16.0.1 192.168.0.1", "10.20.1.9 127.0.0.1 169.254.0.1 fd00::1"),
        ] {
            let narrow = wide.narrowed(&parsed(listed));
            for address in parsed(open) {
                assert_eq!(narrow.denier_of(address), None, "{address} with {listed}");
            }
            for address in parsed(closed) {
                assert!(narrow.denier_of(address).is_some(), "{address} with {listed}");
            }
        }
        assert_eq!(wide.denier_of(parsed("10.0.0.1")[0]), None);
    }

    #[test]
    fn a_name_server_is_limited_to_dns_unless_it_is_listed_and_outside_the_subnets_of_hosts() {
        let servers = ["10.20.1.53", "10.20.2.53", "10.30.0.53", "203.0.113.53"];
        let resolv_conf = servers.map(|it| alloc::format!("nameserver {it}\n")).concat();
        let wide = AddressFilter::new(&parsed("10.20.1.1/24"), &resolv_conf);
        let limited = wide.dns_only(&parsed("10.20.0.0/16"));
        assert!(
            limited.iter().map(ToString::to_string).eq([servers[0], servers[2], servers[3]]),
            "{limited:?}"
        );
    }
}
