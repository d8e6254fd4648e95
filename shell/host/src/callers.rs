//! The tokens that this host accepts, and the callers that they identify.

use holdfast_api::endpoint::Role;
use holdfast_api::token::{AdminToken, Secret, from_hex, to_hex};
use holdfast_api::{ApiError, ErrorKind};
use holdfast_cluster::{
    ClusterMap, ConsoleSession, HeldGrants, Logouts, People, Person, Rights, UnixSeconds,
};
use holdfast_net::pin::{hmac_sha256, same_secret, sha256};
use holdfast_types::Growing;
use parking_lot::{RwLock, RwLockWriteGuard};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::SystemTime;
use tokio::sync::watch;

/// Number of bytes of a named token's hash that form its ID.
const ID_BYTES: usize = 8;

/// The reason why a web console request was rejected as suspicious. These rejections are reported to
/// operators.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SessionRejection {
    /// The cookie was forged, or signed before the admin token was rotated.
    ForgedSession,
    /// A page of another site sent a request through a logged-in browser.
    CrossOrigin,
}

/// The identity of an API caller and the options of its request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Caller {
    /// The caller's name in the event log. It is `local-admin` on the Unix socket, `admin` for the admin token,
    /// the name of a person or of another token, and `console (NAME)` for the session of a login link.
    pub who: String,
    pub rights: Rights,
    /// ID of the caller's API token; `None` for the admin token and on the Unix socket. Web console
    /// sessions created with a named token end when it expires or is revoked.
    pub token: Option<String>,
    /// Expiry time of the caller's web console session, if any, in seconds since 1970.
    pub session_until: Option<u64>,
    /// The user who opened the web console session, if any.
    pub session_user: Option<String>,
    /// The random ID of the web console session, if any.
    pub session_id: Option<u64>,
    /// The login of a person, if the caller is one.
    pub login: Option<Login>,
    /// Source address; `None` on the Unix socket.
    pub from: Option<std::net::IpAddr>,
    /// True on the Unix socket, whose callers may name any path of this host.
    pub is_at_socket: bool,
    /// True if the request must only report its outcome and change nothing.
    pub dry_run: bool,
}

/// A person's session, as one request sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    pub person: Person,
    /// The person's grants at the time of the request.
    pub held: HeldGrants,
    /// True if the cluster had no majority at the login.
    pub is_read_only: bool,
    /// True if the person has no rights until they have enrolled a second factor.
    pub must_enrol: bool,
}

impl Caller {
    /// Fails if the caller logged in while the cluster had no majority.
    pub fn check_not_read_only(&self) -> Result<(), ApiError> {
        if self.login.as_ref().is_some_and(|login| login.is_read_only) {
            let what =
                "this session has only the role viewer, because the cluster had no majority at the login";
            return Err(
                ApiError::new(ErrorKind::Forbidden, what).hint("log in again when the majority is back")
            );
        }
        Ok(())
    }

    /// Returns the caller for the Unix socket. Anyone who can open the socket is an admin.
    pub fn at_socket() -> Self {
        Self {
            who: "local-admin".into(),
            rights: holdfast_cluster::Role::Admin.into(),
            is_at_socket: true,
            ..Self::default()
        }
    }

    /// Returns the caller's highest role, which may be limited to a tag.
    pub fn role(&self) -> Role {
        self.rights.highest().map(api_role).unwrap_or_default()
    }

    /// Returns true for an admin of the whole cluster.
    pub fn is_admin(&self) -> bool {
        self.rights.cluster_role() == Some(holdfast_cluster::Role::Admin)
    }

    /// Returns the name under which the caller's use of resources is counted. A named token or a person has one name for
    /// all its sessions. All other callers with the same role share a name.
    pub fn account(&self) -> String {
        match self.login.as_ref().map(|login| &login.person) {
            Some(Person::Local { id, .. }) => format!("user-{}", id.0),
            Some(Person::Provided { provider, subject, .. }) => {
                to_hex(&sha256(format!("{provider}:{subject}").as_bytes())[..2 * ID_BYTES])
            }
            None => self.token.clone().unwrap_or_else(|| self.role().to_string()),
        }
    }

    /// Returns the caller's web console session, if any.
    pub fn session(&self) -> Option<ConsoleSession> {
        Some(ConsoleSession {
            id: self.session_id?,
            expires: UnixSeconds(self.session_until?),
            issuer: self.account(),
        })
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
    logouts: Logouts,
    /// The source of users and grants. `None` while this host's map is known to be outdated.
    maps: Option<watch::Receiver<Arc<ClusterMap>>>,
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
    /// Limits the role to the VMs with this tag.
    pub tag: Option<String>,
    /// Expiry time, in seconds since 1970.
    pub expires: Option<u64>,
}

impl NamedToken {
    /// Returns a text that identifies this token, and not a later one with the same name.
    pub fn id(&self) -> String {
        token_id(&self.hash)
    }
}

/// Returns the ID of the named token or join token whose secret has this hash.
pub fn token_id(hash: &[u8; 32]) -> String {
    to_hex(&hash[..ID_BYTES])
}

impl AcceptedTokens {
    /// Creates a set that accepts only this admin token.
    pub fn new(token: AdminToken) -> Self {
        let sessions = Secret::generate().to_hex();
        let admin = token.secret.hash();
        let named = Vec::new();
        let used = BTreeMap::new();
        let strangers = BTreeMap::new();
        let changes = watch::Sender::new(());
        Self(Arc::new(RwLock::new(TokenState {
            admin,
            named,
            used,
            session_secret: sessions,
            rejections: strangers,
            logouts: Logouts::default(),
            maps: None,
            changes,
        })))
    }
    /// Sets the session secret. Servers with the same secret accept each other's console sessions.
    pub fn with_sessions(self, secret: String) -> Self {
        self.set_session_secret(secret);
        self
    }
    pub fn set_session_secret(&self, secret: String) {
        let mut holders = self.write();
        holders.session_secret = secret;
        holders.changes.send_replace(());
    }
    /// Returns the signing key for sessions. The key changes when the admin token is rotated.
    pub fn session_key(&self) -> String {
        let holders = self.write();
        hmac_sha256(holders.session_secret.as_bytes(), &holders.admin)
    }
    /// Returns the signing key that belongs to the admin token of `map`.
    pub fn session_key_in(&self, map: &ClusterMap) -> String {
        let holders = self.write();
        hmac_sha256(holders.session_secret.as_bytes(), &map.admin_token.map_or(holders.admin, |hash| hash.0))
    }
    /// Subscribes to changes in the set of accepted tokens.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.write().changes.subscribe()
    }
    /// Returns the role of the named token with this ID, or `None` if it does not exist or has expired.
    pub fn role_of(&self, id: &str) -> Option<Role> {
        let now = now_seconds();
        let holders = self.write();
        let prefix = from_hex(id)?;
        let token = holders.named.iter().find(|token| token.hash[..ID_BYTES] == prefix);
        token.filter(|token| token.expires.is_none_or(|expires| expires > now)).map(|token| token.role)
    }
    pub fn follow_people(&self, maps: watch::Receiver<Arc<ClusterMap>>) {
        self.write().maps = Some(maps);
    }
    pub fn announce_change(&self) {
        self.write().changes.send_replace(());
    }
    /// Returns the users and grants in this host's map.
    pub fn people(&self) -> Result<Growing<People>, ApiError> {
        self.write().maps.as_ref().map(|maps| maps.borrow().people.clone()).ok_or_else(|| {
            ApiError::new(ErrorKind::Unavailable, "this host does not know the cluster's users yet")
                .hint("try again in a moment, or use another host")
        })
    }
    /// Records a rejected console request.
    pub fn record_rejection(&self, stranger: SessionRejection, from: Option<IpAddr>) {
        let mut holders = self.write();
        let (count, last) = holders.rejections.entry(stranger).or_default();
        *count += 1;
        *last = from;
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
    /// Replaces the list of sessions that were ended by a logout.
    pub fn set_logouts(&self, logouts: &Logouts) {
        let mut holders = self.write();
        if holders.logouts != *logouts {
            holders.logouts = logouts.clone();
            holders.changes.send_replace(());
        }
    }
    /// Returns true if a logout has ended this session.
    pub fn is_logged_out(&self, session: &ConsoleSession) -> bool {
        self.write().logouts.has_ended(session)
    }
    /// Returns the tokens used since the last call, with their time of last use in seconds since 1970.
    pub fn take_used(&self) -> BTreeMap<String, u64> {
        std::mem::take(&mut self.write().used)
    }
    /// Validates a token and returns the caller that it identifies.
    pub fn authenticate(&self, text: &str) -> Result<Caller, ApiError> {
        let refused = |what: &str, hint: &str| Err(ApiError::new(ErrorKind::Unauthorized, what).hint(hint));
        let help = "use admin.token from a host's data directory, or create a token with `holdfast api-token create`";

        if text.is_empty() {
            return refused("no token was given", help);
        }
        let Ok(AdminToken { secret, .. }) = text.parse() else {
            return refused("the token is malformed", help);
        };

        let hash = secret.hash();
        let mut holders = self.write();
        if same_secret(&hash, &holders.admin) {
            return Ok(Caller {
                who: "admin".into(),
                rights: holdfast_cluster::Role::Admin.into(),
                ..Caller::default()
            });
        }

        let Some(token) = holders.named.iter().find(|token| same_secret(&hash, &token.hash)).cloned() else {
            return refused("the token is unknown or has been revoked", help);
        };
        let now = now_seconds();
        if token.expires.is_some_and(|expires| expires <= now) {
            return refused(&format!("the token {} has expired", token.name), "ask an admin for another one");
        }

        holders.used.insert(token.name.clone(), now);
        let rights = Rights::from_iter([(stored_role(token.role), token.tag.clone())]);
        Ok(Caller { who: token.name.clone(), rights, token: Some(token.id()), ..Caller::default() })
    }
    fn write(&self) -> RwLockWriteGuard<'_, TokenState> {
        self.0.write()
    }
}

pub const fn api_role(value: holdfast_cluster::Role) -> Role {
    match value {
        holdfast_cluster::Role::Viewer => Role::Viewer,
        holdfast_cluster::Role::Operator => Role::Operator,
        holdfast_cluster::Role::Admin => Role::Admin,
    }
}

pub const fn stored_role(value: Role) -> holdfast_cluster::Role {
    match value {
        Role::Viewer => holdfast_cluster::Role::Viewer,
        Role::Operator => holdfast_cluster::Role::Operator,
        Role::Admin => holdfast_cluster::Role::Admin,
    }
}

/// Returns the address under which a client is counted. A machine can choose among all addresses of its IPv6 network.
pub fn network_of(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V6(ip) => std::net::Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into(),
        IpAddr::V4(_) => address,
    }
}

/// Returns the current time in seconds since 1970.
pub fn now_seconds() -> u64 {
    SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs()
}

#[cfg(test)]
mod tests {
    use super::*;
    use holdfast_net::CaPin;

    fn secret(byte: u8) -> Secret {
        Secret::from_hex(&to_hex(&[byte; 16])).unwrap()
    }

    #[test]
    fn a_new_admin_token_replaces_the_old_one() {
        let token = AdminToken { pin: CaPin([1; 32]), secret: secret(0xab) };
        let accepted = AcceptedTokens::new(token);
        let other = AdminToken { secret: secret(0xac), ..token };
        let takes = |text: &str| accepted.authenticate(text).is_ok();
        assert!(takes(&token.to_string()) && !takes(&other.to_string()));
        accepted.clone().set_admin_hash(other.secret.hash());
        assert!(takes(&other.to_string()) && !takes(&token.to_string()));
        assert!(!takes("") && !takes(&other.secret.to_hex()));
    }

    #[test]
    fn a_named_token_has_its_role_until_it_expires() {
        let token = |byte| AdminToken { pin: CaPin([1; 32]), secret: secret(byte) };
        let accepted = AcceptedTokens::new(token(0));
        let named = |name: &str, byte, expires| NamedToken {
            name: name.into(),
            hash: token(byte).secret.hash(),
            role: Role::Viewer,
            tag: None,
            expires,
        };
        accepted.set_named_tokens(vec![named("graphs", 1, None), named("old", 2, Some(1000))]);
        let holder = accepted.authenticate(&token(1).to_string()).unwrap();
        assert_eq!((holder.who.as_str(), holder.role()), ("graphs", Role::Viewer));
        let refused = accepted.authenticate(&token(2).to_string()).unwrap_err();
        assert_eq!(refused.message, "the token old has expired");
        assert_eq!(accepted.take_used().into_keys().collect::<Vec<_>>(), ["graphs"]);
        assert!(accepted.take_used().is_empty());
    }
}
