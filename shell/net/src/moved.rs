//! Finds hosts whose addresses changed while the cluster had no leader.
//!
//! A host announces its address through the leader. If most hosts have moved, they must first reach each other
//! to elect one. They then also try the addresses that the operator lists, or a guess. A wrong address does no
//! harm, because a host is identified by its key.

use crate::Roster;
use holdfast_types::HostId;
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

/// The addresses to which other hosts may have moved.
#[derive(Clone, Debug, Default)]
pub struct MovedHosts(BTreeMap<(HostId, SocketAddr), IpAddr>);

impl MovedHosts {
    /// Collects the addresses when host `me` starts at `own`. Entries in `listed` take precedence over guesses.
    pub fn new(roster: &Roster, (me, own): (HostId, IpAddr), listed: &BTreeMap<HostId, IpAddr>) -> Self {
        let known = |host: &HostId| roster.members.get(host)?.address.parse::<SocketAddr>().ok();
        let moved = |host: &HostId| {
            let old = known(host)?;
            let new = listed.get(host).copied().or_else(|| renumbered(old.ip(), known(&me)?.ip(), own))?;
            (new != old.ip()).then_some(((*host, old), new))
        };
        Self(roster.members.keys().filter_map(moved).collect())
    }

    /// Returns another address to try for `host`, unless that host has announced an address since this daemon started.
    pub fn other_address(&self, host: HostId, known: SocketAddr) -> Option<SocketAddr> {
        self.0.get(&(host, known)).map(|new| SocketAddr::new(*new, known.port()))
    }
}

/// Returns the address of `peer` if its network was renumbered like this host's, which moved from `old` to
/// `new`. Returns `None` if the last byte changed too, because the hosts then did not keep their numbers.
fn renumbered(peer: IpAddr, old: IpAddr, new: IpAddr) -> Option<IpAddr> {
    match (peer, old, new) {
        (IpAddr::V4(peer), IpAddr::V4(old), IpAddr::V4(new)) if old.octets()[3] == new.octets()[3] => {
            Some(Ipv4Addr::from_bits(peer.to_bits() ^ old.to_bits() ^ new.to_bits()).into())
        }
        (IpAddr::V6(peer), IpAddr::V6(old), IpAddr::V6(new)) if old.octets()[15] == new.octets()[15] => {
            Some(Ipv6Addr::from_bits(peer.to_bits() ^ old.to_bits() ^ new.to_bits()).into())
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Member;
    use holdfast_types::KeyHash;

    #[test]
    fn a_listed_address_beats_the_guess_and_an_announced_one_beats_both() {
        let member = |n| {
            (
                HostId(n),
                Member { address: format!("10.0.0.{n}:7400"), key: KeyHash::default(), next_key: None },
            )
        };
        let roster = Roster { members: [1, 2, 3].map(member).into(), ..Roster::default() };
        let listed = [(HostId(3), "192.0.2.9".parse().unwrap())].into();
        let other = |own: &str, host, known: &str| {
            let moved = MovedHosts::new(&roster, (HostId(1), own.parse().unwrap()), &listed);
            moved.other_address(HostId(host), known.parse().unwrap()).map(|address| address.to_string())
        };
        assert_eq!(other("172.16.5.1", 2, "10.0.0.2:7400").as_deref(), Some("172.16.5.2:7400"));
        assert_eq!(other("172.16.5.1", 3, "10.0.0.3:7400").as_deref(), Some("192.0.2.9:7400"));
        assert_eq!(other("172.16.5.1", 3, "172.16.5.7:7400"), None);
        for own in ["10.0.0.1", "10.0.0.11", "fd00::1"] {
            assert_eq!(other(own, 2, "10.0.0.2:7400"), None, "{own}");
        }
    }
}
