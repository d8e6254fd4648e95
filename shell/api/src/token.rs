//! The secrets of the API. A join token lets one host join, once, within a day: where the API is, the hash
//! of the cluster's authority, and a secret. A token of the API lets its holder ask it from anywhere: the
//! same hash and a secret; the admin's is for everything. The hash is why neither host nor certificate needs to be trusted beforehand.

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

/// How long a join token can be used.
pub const JOIN_TOKEN_HOURS: u64 = 24;
const PREFIX: &str = "hf1";

/// A secret of 128 bits that cannot be guessed. Never printed by `Debug`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Secret([u8; 16]);

impl Secret {
    /// A new one.
    pub fn generate() -> Self {
        let mut bytes = [0; 16];
        random(&mut bytes);
        Self(bytes)
    }
    /// From 32 hexadecimal digits.
    pub fn from_hex(text: &str) -> Option<Self> {
        Some(Self(from_hex(text)?.try_into().ok()?))
    }
    /// As 32 hexadecimal digits.
    pub fn to_hex(self) -> String {
        to_hex(&self.0)
    }
    /// What the cluster keeps of it: its SHA-256.
    pub fn hash(self) -> [u8; 32] {
        sha256(&self.0)
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

/// Why a text is no token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum TokenError {
    /// It is something else.
    #[error("this is not a token of ours (it starts with {PREFIX} and has only digits and a-f after it)")]
    Shape,
    /// Some of it is missing or changed.
    #[error("the token is damaged: copy the whole of it")]
    Damaged,
    /// An admin token is two fields with a dot between.
    #[error("this is not an admin token (the content of admin.token in the data folder of a node)")]
    NotAdmin,
}

/// A join token.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JoinToken {
    /// Where the API of a node of the cluster listens.
    pub address: SocketAddr,
    /// The hash of the cluster's authority.
    pub pin: CaPin,
    /// The secret.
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

/// The token of the API: the content of `admin.token`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AdminToken {
    /// The hash of the cluster's authority.
    pub pin: CaPin,
    /// The secret.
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

/// The tokens that a server takes, by the hashes of their secrets. They may be replaced while it runs. Cheap to clone; the clones are one.
#[derive(Clone, Debug)]
pub struct AcceptedTokens(Arc<RwLock<TokenState>>);

/// Who holds a token.
#[derive(Debug)]
struct TokenState {
    admin: [u8; 32],
    named: Vec<NamedToken>,
    /// When each was used since that was asked for.
    used: BTreeMap<String, u64>,
    /// What the keys of the web console's sessions are made of.
    session_secret: String,
    /// How often each kind of stranger came since that was asked for, and from where the last one did.
    rejections: BTreeMap<SessionRejection, (u64, Option<IpAddr>)>,
    /// Tells when another token is taken, or one is not any more.
    changes: watch::Sender<()>,
}

/// A token with a name, as a server takes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedToken {
    /// Its name.
    pub name: String,
    /// What its secret hashes to.
    pub hash: [u8; 32],
    /// What its holder may do.
    pub role: Role,
    /// It is not taken from then on, in seconds since 1970.
    pub expires: Option<u64>,
}

impl AcceptedTokens {
    /// That admin token, and no other.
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
    /// The same, which takes the sessions of the web console that any server with this secret began.
    pub fn with_sessions(self, secret: String) -> Self {
        self.write().session_secret = secret;
        self
    }
    /// What sessions are signed with: something else once the admin token was replaced.
    pub(crate) fn session_key(&self) -> String {
        let holders = self.write();
        hmac_sha256(holders.session_secret.as_bytes(), &holders.admin)
    }
    /// Hears when another token is taken, or one is not any more.
    pub(crate) fn changes(&self) -> watch::Receiver<()> {
        self.write().changes.subscribe()
    }
    /// Whether there still is a token of that name, and with what role.
    pub(crate) fn role_of(&self, name: &str) -> Option<Role> {
        let now = now_seconds();
        let holders = self.write();
        let token = holders.named.iter().find(|token| token.name == name);
        token.filter(|token| token.expires.is_none_or(|expires| expires > now)).map(|token| token.role)
    }
    /// Takes note of somebody who was not let in.
    pub(crate) fn record_rejection(&self, stranger: SessionRejection, from: Option<IpAddr>) {
        let mut holders = self.write();
        let (count, last) = holders.rejections.entry(stranger).or_default();
        (*count, *last) = (*count + 1, from);
    }
    /// Who was not let in since this was asked last: how often, and from where the last one came.
    pub fn take_rejections(&self) -> BTreeMap<SessionRejection, (u64, Option<IpAddr>)> {
        std::mem::take(&mut self.write().rejections)
    }
    /// Takes the admin token whose secret has that hash from now on, and the one before no more.
    pub fn set_admin_hash(&self, hash: [u8; 32]) {
        let mut holders = self.write();
        if std::mem::replace(&mut holders.admin, hash) != hash {
            holders.changes.send_replace(());
        }
    }
    /// Takes these tokens with a name, and no others.
    pub fn set_named_tokens(&self, tokens: Vec<NamedToken>) {
        let mut holders = self.write();
        if holders.named != tokens {
            holders.named = tokens;
            holders.changes.send_replace(());
        }
    }
    /// When tokens were used since this was asked last, by their names, in seconds since 1970.
    pub fn take_used(&self) -> BTreeMap<String, u64> {
        std::mem::take(&mut self.write().used)
    }
    /// Who holds that token, or why it is not taken.
    pub fn authenticate(&self, text: &str) -> Result<Caller, ApiError> {
        let refused = |what: &str, hint: &str| Err(ApiError::new(ErrorKind::Unauthorized, what).hint(hint));
        let help = "it is in the file admin.token in the data folder of each node; `holdfast api-token create` makes others";
        if text.is_empty() {
            return refused("no token was given", help);
        }
        let Ok(AdminToken { secret, .. }) = text.parse() else {
            return refused("this is not a token", help);
        };
        let hash = secret.hash();
        let mut holders = self.write();
        if same_secret(&hash, &holders.admin) {
            return Ok(Caller { who: "admin".into(), role: Role::Admin, ..Caller::default() });
        }
        let Some(token) = holders.named.iter().find(|token| same_secret(&hash, &token.hash)).cloned() else {
            return refused("this is not the token", help);
        };
        let now = now_seconds();
        if token.expires.is_some_and(|expires| expires <= now) {
            return refused(&format!("the token {} has expired", token.name), "ask an admin for another one");
        }
        holders.used.insert(token.name.clone(), now);
        Ok(Caller { who: token.name.clone(), role: token.role, token: Some(token.name), ..Caller::default() })
    }
    fn write(&self) -> RwLockWriteGuard<'_, TokenState> {
        // Nothing panics while holding it, and it is whole at any moment.
        self.0.write().unwrap_or_else(|e| e.into_inner())
    }
}

/// Seconds since 1970.
pub(crate) fn now_seconds() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs()
}

/// Bytes as hexadecimal digits.
pub fn to_hex(bytes: &[u8]) -> String {
    bytes.iter().map(|b| format!("{b:02x}")).collect()
}

/// Hexadecimal digits as bytes.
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
    fn a_token_with_a_name_has_its_role_until_it_ends() {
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
