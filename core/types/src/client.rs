//! The clients to which a volume is open, and what a host knows about the client of a connection.
//!
//! Root and the daemon's account on a host may open every volume. Every other client needs an entry in the volume's list.

use alloc::{string::String, vec::Vec};
use core::fmt;
use core::net::IpAddr;
use core::str::FromStr;
use ipnet::IpNet;
use serde::{Deserialize, Serialize};
use thiserror::Error;

/// Maximum length of the name of a CHAP account or of a local account.
const MAX_NAME_BYTES: usize = 255;

/// An entry in a volume's list of clients. The order of variants is part of the map's format.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum VolumeClient {
    /// The iSCSI initiators that log in with this CHAP account.
    Chap(String),
    /// The NBD clients on other hosts with this address, or in this network.
    Nbd(String),
    /// An account on any host, as that host's `local_users` spells it.
    Local(String),
}

/// The reason why a text names no client.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum BadClient {
    #[error("write chap:USER, nbd:ADDRESS, nbd:NETWORK/PREFIX or local:ACCOUNT")]
    Kind,
    #[error("a name has 1 to {MAX_NAME_BYTES} printable characters, without spaces")]
    Name,
    #[error("NBD clients are known by an IP address or a network, such as nbd:192.0.2.7 or nbd:192.0.2.0/24")]
    Address,
    #[error("write nbd:{} for one host, or nbd:{} for its whole network", .0.addr(), .0.trunc())]
    HostBits(IpNet),
    #[error("a client on the same host is known by its account; write local:ACCOUNT")]
    Loopback,
}

fn network(text: &str) -> Option<IpNet> {
    text.parse().or_else(|_| text.parse::<IpAddr>().map(|it| it.to_canonical().into())).ok()
}

impl FromStr for VolumeClient {
    type Err = BadClient;

    fn from_str(text: &str) -> Result<Self, BadClient> {
        let (kind, name) = text.split_once(':').ok_or(BadClient::Kind)?;
        let is_name =
            (1..=MAX_NAME_BYTES).contains(&name.len()) && name.bytes().all(|it| it.is_ascii_graphic());

        match kind {
            "chap" | "local" if !is_name => Err(BadClient::Name),
            "chap" => Ok(Self::Chap(name.into())),
            "local" => Ok(Self::Local(name.into())),
            "nbd" => match network(name).ok_or(BadClient::Address)? {
                net if net.addr().is_loopback() => Err(BadClient::Loopback),
                // `ip address` prints a host in this form, which would open the volume to all its neighbours.
                net if net != net.trunc() => Err(BadClient::HostBits(net)),
                _ => Ok(Self::Nbd(name.into())),
            },
            _ => Err(BadClient::Kind),
        }
    }
}

impl fmt::Display for VolumeClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Chap(user) => write!(f, "chap:{user}"),
            Self::Nbd(network) => write!(f, "nbd:{network}"),
            Self::Local(account) => write!(f, "local:{account}"),
        }
    }
}

/// The other end of a connection, as the host's kernel names it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientOrigin {
    /// Root or the daemon's account on this host, or a socket that only they or a VM's process can reach.
    Privileged,
    /// Another account on this host, with each of its spellings in `local_users`.
    Account(Vec<String>),
    /// Another host, or another network namespace.
    Remote(IpAddr),
}

/// A connected client.
#[derive(Clone, Copy, Debug)]
pub struct ConnectedClient<'a> {
    pub origin: &'a ClientOrigin,
    /// The CHAP account whose secret the client has proven.
    pub chap_user: Option<&'a str>,
}

impl VolumeClient {
    pub fn matches(&self, connected: ConnectedClient<'_>) -> bool {
        match (self, connected.origin) {
            (Self::Chap(user), _) => connected.chap_user == Some(user),
            (Self::Local(account), ClientOrigin::Account(names)) => names.contains(account),
            // An iSCSI login gets nothing through its address, which its neighbours may share.
            (Self::Nbd(text), ClientOrigin::Remote(address)) => {
                connected.chap_user.is_none()
                    && network(text).is_some_and(|net| net.contains(&address.to_canonical()))
            }
            (Self::Local(_) | Self::Nbd(_), _) => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString;
    use alloc::vec;

    #[test]
    fn a_client_is_shown_as_it_was_typed_or_is_refused_with_advice() {
        for text in
            ["chap:iqn.1991-05.com.microsoft:a", "local:1000", "nbd:192.0.2.7", "nbd:FD00::/64", "nbd:::/0"]
        {
            assert_eq!(text.parse::<VolumeClient>().map(|it| it.to_string()).as_deref(), Ok(text));
        }
        for (text, advice) in [
            ("files", "write chap:USER"),
            ("iscsi:files", "write chap:USER"),
            ("chap:", "1 to 255"),
            ("local:a b", "without spaces"),
            ("nbd:files.example.org", "IP address"),
            ("nbd:192.0.2.0/33", "IP address"),
            ("nbd:192.0.2.7/24", "nbd:192.0.2.7 for one host, or nbd:192.0.2.0/24 for"),
            ("nbd:127.0.0.1", "local:ACCOUNT"),
        ] {
            let said = text.parse::<VolumeClient>().expect_err(text).to_string();
            assert!(said.contains(advice), "{text}: {said}");
        }
    }

    #[test]
    fn an_entry_matches_only_its_own_kind_of_client() {
        let remote = |address: &str| ClientOrigin::Remote(address.parse().unwrap());
        let account = ClientOrigin::Account(vec!["qemu".into(), "64055".into()]);
        let entries = ["chap:a", "local:64055", "nbd:192.0.2.0/24", "nbd:fd00::7", "chap:qemu", "local:a"];
        for (origin, chap_user, expected) in [
            (remote("192.0.2.7"), None, vec!["nbd:192.0.2.0/24"]),
            (remote("::ffff:192.0.2.7"), None, vec!["nbd:192.0.2.0/24"]),
            (remote("192.0.3.7"), None, vec![]),
            (remote("fd00::7"), None, vec!["nbd:fd00::7"]),
            (remote("192.0.2.7"), Some("a"), vec!["chap:a"]),
            (remote("192.0.2.7"), Some("b"), vec![]),
            (account.clone(), None, vec!["local:64055"]),
            (account, Some("a"), vec!["chap:a", "local:64055"]),
        ] {
            let connected = ConnectedClient { origin: &origin, chap_user };
            let matches = |text: &&str| text.parse::<VolumeClient>().unwrap().matches(connected);
            assert_eq!(entries.into_iter().filter(matches).collect::<Vec<_>>(), expected, "{connected:?}");
        }
    }
}
