//! The value of `--connect`: an IP address or a DNS name, with an optional port.
//!
//! A name only locates the host. The pin in the token verifies it, so an expired or untrusted console certificate
//! never locks the operator out.

use holdfast_api::local::Ports;
use holdfast_api::{ApiError, ErrorKind};
use std::net::{IpAddr, SocketAddr, TcpStream, ToSocketAddrs};
use std::sync::OnceLock;
use std::time::Duration;

/// Time after which the next address of a name is tried.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);

/// A host that is reached over the network.
#[derive(Clone)]
pub struct Remote {
    host: String,
    port: u16,
    /// The address that all requests of this command use.
    chosen: OnceLock<Result<SocketAddr, ApiError>>,
}

impl std::fmt::Display for Remote {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}:{}", self.host, self.port)
    }
}

impl Remote {
    pub fn parse(text: &str) -> Result<Self, String> {
        let new = |host: String, port| Self { host, port, chosen: OnceLock::new() };
        if let Ok(address) = text.parse::<SocketAddr>() {
            return Ok(Self { chosen: Ok(address).into(), ..new(address.ip().to_string(), address.port()) });
        }
        if text.parse::<IpAddr>().is_ok() {
            return Ok(new(text.into(), Ports::default().api));
        }
        let (host, port) = text
            .split_once(':')
            .map_or((text, Ok(Ports::default().api)), |(host, port)| (host, port.parse()));
        // The resolver would read a host ID such as `2` as the address 0.0.0.2.
        let is_name = host.bytes().any(|b| b.is_ascii_alphabetic())
            && host.bytes().all(|b| b.is_ascii_alphanumeric() || b"-._".contains(&b));
        match port {
            Ok(port) if is_name => Ok(new(host.into(), port)),
            _ => Err("not an IP address or a DNS name, like 192.0.2.1, [::1]:7402 or hf.example.org".into()),
        }
    }

    /// Returns the first address that accepts connections, or else the last address.
    pub fn address(&self) -> Result<SocketAddr, ApiError> {
        let choose = || {
            let (others, last) = self.resolve()?;
            let accepts = |address: &SocketAddr| TcpStream::connect_timeout(address, PROBE_TIMEOUT).is_ok();
            Ok(others.into_iter().find(accepts).unwrap_or(last))
        };
        self.chosen.get_or_init(choose).clone()
    }

    /// Fails unless the host was given by its IP address. A name may lead to any host of the cluster.
    pub fn require_ip_address(&self) -> Result<(), ApiError> {
        self.host.parse::<IpAddr>().map(drop).map_err(|_| {
            let what =
                format!("this command acts on the host that answers, and {} may be any host", self.host);
            ApiError::new(ErrorKind::Invalid, what).hint("give --connect the IP address of the host")
        })
    }

    fn resolve(&self) -> Result<(Vec<SocketAddr>, SocketAddr), ApiError> {
        let unknown = |reason: String| {
            ApiError::new(ErrorKind::Unreachable, format!("cannot resolve {}: {reason}", self.host))
                .hint("check the name, or use the host's IP address")
        };
        let addresses = (self.host.as_str(), self.port).to_socket_addrs();
        let mut addresses = Vec::from_iter(addresses.map_err(|error| unknown(error.to_string()))?);
        let last = addresses.pop().ok_or_else(|| unknown("it has no address".into()))?;
        Ok((addresses, last))
    }
}
