//! Join tokens and API tokens.
//!
//! A join token admits one host within a day. It contains an API address, the hash of the cluster's
//! certificate authority, and a secret. An API token grants remote access and contains that hash and a
//! secret. The admin token permits every operation.
//!
//! The hash lets a client verify the server without trusting any host or certificate in advance.

use crate::endpoint::{Caller, Role};
use crate::error::{ApiError, ErrorKind};
use crate::session::SessionRejection;
use holdfast_net::pin::{CaPin, hmac_sha256, random, same_secret, sha256};
use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::str::FromStr;
use std::sync::{Arc, RwLock, RwLockWriteGuard};
use std::time::SystemTime;
use thiserror::Error;
use tokio::sync::watch;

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
    #[error("this is not an admin token (the content of admin.token in a node's data directory)")]
    NotAdmin,
}

/// A single-use token that lets a host join the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JoinToken {
    /// API address of a node of the cluster.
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

/// The tokens that a server accepts, stored as hashes of their secrets. The set can change at run time.
/// Clones are cheap and share their state.
#[derive(Clone, Debug)]
pub struct AcceptedTokens(Arc<RwLock<TokenState>>);

/// The shared state of [`AcceptedTokens`].
#[derive(Debug)]
struct TokenState {
    admin: [u8; 32],
    named: Vec<NamedToken>,
    /// Time of last use by token name, in seconds since 1970. `take_used` returns and clears these entries.
    used: BTreeMap<String, u64>,
    /// The secret from which the signing key for console sessions is derived.
    session_secret: String,
    /// Count and latest source address for each kind of rejection since the last `take_rejections`.
    rejections: BTreeMap<SessionRejection, (u64, Option<IpAddr>)>,
    /// Notifies subscribers when the set of accepted tokens changes.
    changes: watch::Sender<()>,
}

/// The server's record of a named API token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedToken {
    pub name: String,
    /// Hash of the token's secret.
    pub hash: [u8; 32],
    pub role: Role,
    /// Expiry time, in seconds since 1970.
    pub expires: Option<u64>,
}

impl NamedToken {
    /// Returns a text that identifies this token, and not a later one with the same name.
    pub(crate) fn id(&self) -> String {
        to_hex(&self.hash[..8])
    }
}

impl AcceptedTokens {
    /// Creates a set that accepts only this admin token.
    pub fn new(token: AdminToken) -> Self {
        let sessions = Secret::generate().to_hex();
        let (admin, named) = (token.secret.hash(), Vec::new());
        let (used, strangers, changes) = (BTreeMap::new(), BTreeMap::new(), watch::Sender::new(()));
        Self(Arc::new(RwLock::new(TokenState {
            admin,
            named,
            used,
            session_secret: sessions,
            rejections: strangers,
            changes,
        })))
    }
    /// Sets the session secret. Servers with the same secret accept each other's console sessions.
    pub fn with_sessions(self, secret: String) -> Self {
        self.write().session_secret = secret;
        self
    }
    /// Returns the signing key for sessions. The key changes when the admin token is rotated.
    pub(crate) fn session_key(&self) -> String {
        let holders = self.write();
        hmac_sha256(holders.session_secret.as_bytes(), &holders.admin)
    }
    /// Subscribes to changes in the set of accepted tokens.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.write().changes.subscribe()
    }
    /// Returns the role of the named token with this ID, or `None` if it does not exist or has expired.
    pub(crate) fn role_of(&self, id: &str) -> Option<Role> {
        let now = now_seconds();
        let holders = self.write();
        let token = holders.named.iter().find(|token| token.id() == id);
        token.filter(|token| token.expires.is_none_or(|expires| expires > now)).map(|token| token.role)
    }
    /// Records a rejected console request.
    pub(crate) fn record_rejection(&self, stranger: SessionRejection, from: Option<IpAddr>) {
        let mut holders = self.write();
        let (count, last) = holders.rejections.entry(stranger).or_default();
        (*count, *last) = (*count + 1, from);
    }
    /// Returns the rejections since the last call, with the count and latest source address of each kind.
    pub fn take_rejections(&self) -> BTreeMap<SessionRejection, (u64, Option<IpAddr>)> {
        std::mem::take(&mut self.write().rejections)
    }
    /// Replaces the admin token with the token whose secret has this hash.
    pub fn set_admin_hash(&self, hash: [u8; 32]) {
        let mut holders = self.write();
        if std::mem::replace(&mut holders.admin, hash) != hash {
            holders.changes.send_replace(());
        }
    }
    /// Replaces the set of named tokens.
    pub fn set_named_tokens(&self, tokens: Vec<NamedToken>) {
        let mut holders = self.write();
        if holders.named != tokens {
            holders.named = tokens;
            holders.changes.send_replace(());
        }
    }
    /// Returns the tokens used since the last call, with their time of last use in seconds since 1970.
    pub fn take_used(&self) -> BTreeMap<String, u64> {
        std::mem::take(&mut self.write().used)
    }
    /// Validates a token and returns the caller that it identifies.
    pub fn authenticate(&self, text: &str) -> Result<Caller, ApiError> {
        let refused = |what: &str, hint: &str| Err(ApiError::new(ErrorKind::Unauthorized, what).hint(hint));
        let help = "use admin.token from a node's data directory, or create a token with `holdfast api-token create`";
        if text.is_empty() {
            return refused("no token was given", help);
        }
        let Ok(AdminToken { secret, .. }) = text.parse() else {
            return refused("the token is malformed", help);
        };
        let hash = secret.hash();
        let mut holders = self.write();
        if same_secret(&hash, &holders.admin) {
            return Ok(Caller { who: "admin".into(), role: Role::Admin, ..Caller::default() });
        }
        let Some(token) = holders.named.iter().find(|token| same_secret(&hash, &token.hash)).cloned() else {
            return refused("the token is unknown or has been revoked", help);
        };
        let now = now_seconds();
        if token.expires.is_some_and(|expires| expires <= now) {
            return refused(&format!("the token {} has expired", token.name), "ask an admin for another one");
        }
        holders.used.insert(token.name.clone(), now);
        Ok(Caller { who: token.name.clone(), role: token.role, token: Some(token.id()), ..Caller::default() })
    }
    fn write(&self) -> RwLockWriteGuard<'_, TokenState> {
        // Ignore poisoning, because no code panics while holding this lock and the state is always
        // consistent.
        self.0.write().unwrap_or_else(|e| e.into_inner())
    }
}

/// Returns the current time in seconds since 1970.
pub(crate) fn now_seconds() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs()
}

pub fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|b| format!("{b:02x}")).collect()
}

/// Decodes hexadecimal digits. Returns `None` for malformed input.
pub fn from_hex(text: &str) -> Option<Vec<u8>> {
    if !text.len().is_multiple_of(2) || !text.bytes().all(|b| b.is_ascii_hexdigit()) {
        return None;
    }
    (0..text.len()).step_by(2).map(|i| u8::from_str_radix(&text[i..i + 2], 16).ok()).collect()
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
        let accepted = AcceptedTokens::new(token);
        let other = AdminToken { secret: Secret([0xac; 16]), ..token };
        let takes = |text: &str| accepted.authenticate(text).is_ok();
        assert!(takes(&token.to_string()) && !takes(&other.to_string()));
        accepted.clone().set_admin_hash(other.secret.hash());
        assert!(takes(&other.to_string()) && !takes(&token.to_string()));
        assert!(!takes("") && !takes(&other.secret.to_hex()));
    }

    #[test]
    fn a_named_token_has_its_role_until_it_expires() {
        let token = |byte| AdminToken { pin: CaPin([1; 32]), secret: Secret([byte; 16]) };
        let accepted = AcceptedTokens::new(token(0));
        let named = |name: &str, byte, expires| NamedToken {
            name: name.into(),
            hash: token(byte).secret.hash(),
            role: Role::Viewer,
            expires,
        };
        accepted.set_named_tokens(vec![named("graphs", 1, None), named("old", 2, Some(1000))]);
        let holder = accepted.authenticate(&token(1).to_string()).unwrap();
        assert_eq!((holder.who.as_str(), holder.role), ("graphs", Role::Viewer));
        let refused = accepted.authenticate(&token(2).to_string()).unwrap_err();
        assert_eq!(refused.message, "the token old has expired");
        assert_eq!(accepted.take_used().into_keys().collect::<Vec<_>>(), ["graphs"]);
        assert!(accepted.take_used().is_empty());
    }
}
