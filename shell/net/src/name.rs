//! The DNS names in certificates.
//!
//! A host certificate contains `host-<id>.<cluster>.holdfast` and `api.<cluster>.holdfast`, with the cluster
//! ID as 32 hex digits. Peers verify the first name. API clients verify the second, because any host can
//! serve them. Certificates never contain addresses.

use holdfast_types::{ClusterId, HostId};
use rustls_pki_types::ServerName;

const SUFFIX: &str = "holdfast";

/// Returns the name that identifies a host to its peers.
pub fn host_name(cluster: ClusterId, host: HostId) -> String {
    format!("host-{host}.{cluster}.{SUFFIX}")
}

/// Returns the API name, which all hosts of a cluster share.
pub fn api_name(cluster: ClusterId) -> String {
    format!("api.{cluster}.{SUFFIX}")
}

/// Parses a name created by [`host_name`].
pub fn parse_host_name(name: &str) -> Option<(ClusterId, HostId)> {
    let (first, cluster) = split(name)?;
    let digits = first.strip_prefix("host-")?;
    let host = digits.parse::<u16>().ok().filter(|n| *n > 0 && n.to_string() == digits)?;
    Some((cluster, HostId(host)))
}

/// Parses a name created by [`api_name`].
pub fn parse_api_name(name: &str) -> Option<ClusterId> {
    split(name).filter(|(first, _)| *first == "api").map(|(_, cluster)| cluster)
}

fn split(name: &str) -> Option<(&str, ClusterId)> {
    let mut parts = name.split('.');
    let first = parts.next()?;
    let cluster = parts.next()?;
    let suffix = parts.next()?;
    let well_formed = cluster.len() == 32 && cluster.bytes().all(|b| b.is_ascii_hexdigit());
    if suffix != SUFFIX || parts.next().is_some() || !well_formed {
        return None;
    }
    Some((first, ClusterId(u128::from_str_radix(cluster, 16).ok()?)))
}

/// Converts `name` to a TLS server name. Names created by this module are always valid.
pub(crate) fn server_name(name: String) -> ServerName<'static> {
    // Each label has at most 32 letters, digits and inner hyphens, so this is a valid DNS name.
    ServerName::try_from(name).expect("names of this module are DNS names")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_name_round_trips() {
        let cluster = ClusterId(0x00ab);
        assert_eq!(parse_host_name(&host_name(cluster, HostId(7))), Some((cluster, HostId(7))));
        assert_eq!(parse_api_name(&api_name(cluster)), Some(cluster));
        let _ = server_name(host_name(ClusterId(u128::MAX), HostId(u16::MAX)));
    }

    #[test]
    fn foreign_names_are_not_parsed() {
        let c = "000000000000000000000000000000ab";
        for bad in [
            format!("host-0.{c}.holdfast"),
            format!("host-07.{c}.holdfast"),
            format!("host-65536.{c}.holdfast"),
            format!("host-1.{c}.example"),
            format!("host-1.{c}.holdfast.example"),
            "host-1.ab.holdfast".into(),
            format!("host-1.+{}.holdfast", &c[1..]),
            String::new(),
        ] {
            assert_eq!(parse_host_name(&bad), None, "{bad}");
        }
    }
}
