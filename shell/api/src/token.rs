//! Join tokens and API tokens.
//!
//! A join token admits one host within a day. It contains an API address, the hash of the cluster's
//! certificate authority, and a secret. An API token grants remote access and contains that hash and a
//! secret. The admin token permits every operation.
//!
//! The hash lets a client verify the server without trusting any host or certificate in advance.

use holdfast_net::pin::{CaPin, random, sha256};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::str::FromStr;
use thiserror::Error;

/// Lifetime of a join token.
pub const JOIN_TOKEN_HOURS: u64 = 24;
const PREFIX: &str = "hf1";

/// A random 128-bit secret. `Debug` never prints it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Secret([u8; 16]);

impl Secret {
    pub fn generate() -> Self {
        let mut bytes = [0; 16];
        random(&mut bytes);
        Self(bytes)
    }
    /// Parses 32 hexadecimal digits.
    pub fn from_hex(text: &str) -> Option<Self> {
        Some(Self(from_hex(text)?.try_into().ok()?))
    }
    /// Formats the secret as 32 hexadecimal digits.
    pub fn to_hex(self) -> String {
        to_hex(&self.0)
    }
    /// Returns the SHA-256 hash, which the cluster stores instead of the secret.
    pub fn hash(self) -> [u8; 32] {
        sha256(&self.0)
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

/// An error from parsing a token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum TokenError {
    /// The text does not have the format of a join token.
    #[error("this is not a Holdfast token (expected {PREFIX} followed by hexadecimal digits)")]
    Shape,
    /// The token is truncated or altered.
    #[error("the token is damaged: check that you copied all of it")]
    Damaged,
    /// The text is not an admin token, which consists of two fields separated by a dot.
    #[error("this is not an admin token (the content of admin.token in a host's data directory)")]
    NotAdmin,
}

/// A single-use token that lets a host join the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JoinToken {
    /// API address of a host of the cluster.
    pub address: SocketAddr,
    /// Hash of the cluster's certificate authority.
    pub pin: CaPin,
    pub secret: Secret,
}

impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut bytes = Vec::with_capacity(80);
        match self.address.ip() {
            IpAddr::V4(ip) => bytes.extend([&[4][..], &ip.octets()].concat()),
            IpAddr::V6(ip) => bytes.extend([&[6][..], &ip.octets()].concat()),
        }
        bytes.extend(self.address.port().to_le_bytes());
        bytes.extend(self.pin.0);
        bytes.extend(self.secret.0);
        bytes.extend(holdfast_checksum::crc32c(&bytes).to_le_bytes());
        write!(f, "{PREFIX}{}", to_hex(&bytes))
    }
}

impl FromStr for JoinToken {
    type Err = TokenError;
    fn from_str(text: &str) -> Result<Self, TokenError> {
        let digits = text.trim().strip_prefix(PREFIX).ok_or(TokenError::Shape)?;
        if digits.len() > 256 || !digits.bytes().all(|b| b.is_ascii_hexdigit()) {
            return Err(TokenError::Shape);
        }
        let bytes = from_hex(digits).ok_or(TokenError::Damaged)?;
        let (body, crc) = bytes.split_last_chunk::<4>().ok_or(TokenError::Damaged)?;
        if u32::from_le_bytes(*crc) != holdfast_checksum::crc32c(body) {
            return Err(TokenError::Damaged);
        }
        decode(body).ok_or(TokenError::Damaged)
    }
}

fn decode(body: &[u8]) -> Option<JoinToken> {
    let (family, rest) = body.split_first()?;
    let (ip, rest) = match family {
        4 => rest.split_first_chunk::<4>().map(|(o, r)| (IpAddr::V4(Ipv4Addr::from(*o)), r))?,
        6 => rest.split_first_chunk::<16>().map(|(o, r)| (IpAddr::V6(Ipv6Addr::from(*o)), r))?,
        _ => return None,
    };
    let (port, rest) = rest.split_first_chunk::<2>()?;
    let (pin, rest) = rest.split_first_chunk::<32>()?;
    let secret: [u8; 16] = rest.try_into().ok()?;
    let address = SocketAddr::new(ip, u16::from_le_bytes(*port));
    Some(JoinToken { address, pin: CaPin(*pin), secret: Secret(secret) })
}

/// An API token, in the format of the `admin.token` file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AdminToken {
    /// Hash of the cluster's certificate authority.
    pub pin: CaPin,
    pub secret: Secret,
}

impl fmt::Display for AdminToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.pin, self.secret.to_hex())
    }
}

impl FromStr for AdminToken {
    type Err = TokenError;
    fn from_str(text: &str) -> Result<Self, TokenError> {
        let (pin, secret) = text.trim().split_once('.').ok_or(TokenError::NotAdmin)?;
        let pin = pin.parse().map_err(|_| TokenError::NotAdmin)?;
        Ok(Self { pin, secret: Secret::from_hex(secret).ok_or(TokenError::NotAdmin)? })
    }
}

/// The beginning of a signed session.
pub const SESSION_PREFIX: &str = "hfs1";

/// Splits a person's token into the hash of the certificate authority and the signed session.
pub fn personal_parts(token: &str) -> Option<(CaPin, &str)> {
    let (pin, session) = token.split_once('.').filter(|(_, rest)| rest.starts_with(SESSION_PREFIX))?;
    session.bytes().all(|byte| byte.is_ascii_graphic()).then_some((pin.parse().ok()?, session))
}

pub fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|b| format!("{b:02x}")).collect()
}

/// Decodes hexadecimal digits. Returns `None` for malformed input.
pub fn from_hex(text: &str) -> Option<Vec<u8>> {
    hex::decode(text).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(address: &str) -> JoinToken {
        JoinToken { address: address.parse().unwrap(), pin: CaPin([7; 32]), secret: Secret([9; 16]) }
    }

    #[test]
    fn a_join_token_reads_back_as_it_was_printed() {
        for address in ["127.0.0.1:7402", "[fe80::1]:1"] {
            assert_eq!(token(address).to_string().parse(), Ok(token(address)));
        }
    }

    #[test]
    fn a_join_token_that_was_cut_or_changed_is_refused_by_name() {
        let text = token("10.0.0.1:7402").to_string();
        assert_eq!(text[..text.len() - 2].parse::<JoinToken>(), Err(TokenError::Damaged));
        let changed = text.replacen("07", "08", 1);
        assert_eq!(changed.parse::<JoinToken>(), Err(TokenError::Damaged));
        assert_eq!("hello".parse::<JoinToken>(), Err(TokenError::Shape));
        assert_eq!("hf1zz".parse::<JoinToken>(), Err(TokenError::Shape));
        assert_eq!("hf1".parse::<JoinToken>(), Err(TokenError::Damaged));
    }

    #[test]
    fn an_admin_token_reads_back_and_shows_no_secret_in_debug() {
        let token = AdminToken { pin: CaPin([1; 32]), secret: Secret([0xab; 16]) };
        assert_eq!(token.to_string().parse(), Ok(token));
        assert!(!format!("{token:?}").contains("abab"));
        assert_eq!("x.y".parse::<AdminToken>(), Err(TokenError::NotAdmin));
    }
}
