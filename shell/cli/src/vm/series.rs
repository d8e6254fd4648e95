//! Gives each VM of `--count` its own name, address, tags and files.

use crate::value;
use holdfast_api::{ApiError, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// A virtual machine that a command creates or changes.
pub struct Member {
    pub(super) name: String,
    /// The position in the series, counted from 1.
    pub(super) number: u16,
}

impl Member {
    pub(super) fn only(name: &str) -> Self {
        Self { name: name.into(), number: 1 }
    }

    pub(super) fn numbered(stem: &str, number: u16) -> Self {
        Self { name: format!("{stem}-{number}"), number }
    }

    /// Replaces `{name}` and `{n}`.
    pub(super) fn fill(&self, pattern: &str) -> String {
        pattern.replace("{name}", &self.name).replace("{n}", &self.number.to_string())
    }

    /// Returns this VM's address with its prefix length, given that of number 1. Fails if it would leave the network,
    /// or be the gateway's.
    pub(super) fn address(&self, first: &str, gateway: Option<&str>) -> Result<String, ApiError> {
        // The server explains what is wrong with a text that is no address.
        let parse =
            |(address, prefix): (&str, &str)| address.parse::<IpAddr>().ok().zip(prefix.parse::<u32>().ok());
        let Some((address, prefix)) = first.split_once('/').and_then(parse).filter(|_| self.number > 1)
        else {
            return Ok(first.into());
        };

        let (bits, width) = match address {
            IpAddr::V4(address) => (u128::from(address.to_bits()), Ipv4Addr::BITS),
            IpAddr::V6(address) => (address.to_bits(), Ipv6Addr::BITS),
        };
        // The highest address of a network is reserved.
        let highest = bits | !u128::MAX.checked_shl(width.saturating_sub(prefix)).unwrap_or(0);
        let Some(own) = bits.checked_add(u128::from(self.number - 1)).filter(|own| *own < highest) else {
            let what = format!("the network of {first} has no address left for {}", self.name);
            return Err(ApiError::new(ErrorKind::Invalid, what)
                .hint("begin with a lower address, or create fewer VMs"));
        };

        let own: IpAddr = match address {
            IpAddr::V4(_) => Ipv4Addr::from_bits(own as u32).into(),
            IpAddr::V6(_) => Ipv6Addr::from_bits(own).into(),
        };
        if gateway.is_some_and(|gateway| gateway.parse() == Ok(own)) {
            let what = format!("{} would get the address of the gateway, {own}", self.name);
            return Err(ApiError::new(ErrorKind::Invalid, what)
                .hint("begin with another address, or create fewer VMs"));
        }
        Ok(format!("{own}/{prefix}"))
    }
}

/// Validates a tag that may have placeholders.
pub(super) fn tag(pattern: &str) -> Result<String, String> {
    value::name(&Member::only("a").fill(pattern)).map(|_| pattern.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_count_up_within_their_network() {
        for (first, number, expected) in [
            ("192.0.2.11/24", 10, Some("192.0.2.20/24")),
            ("192.0.2.250/24", 6, None),
            ("192.0.2.7/24", 2, None),
            ("192.0.2.250/23", 8, Some("192.0.3.1/23")),
            ("2001:db8::9/64", 2, Some("2001:db8::a/64")),
            ("192.0.2.1/32", 1, Some("192.0.2.1/32")),
        ] {
            let address = Member::numbered("web", number).address(first, Some("192.0.2.8"));
            assert_eq!(address.ok().as_deref(), expected, "{first}");
        }
    }
}
